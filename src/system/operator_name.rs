//! An operator's name, as stored with their command: `root@ops1`.

/// Returns the user's name, or the UID if it has none, with this machine's host name.
pub fn user_at_host(uid: u32) -> String {
    let passwd = std::fs::read_to_string("/etc/passwd").unwrap_or_default();
    let name = passwd.lines().find_map(|line| {
        let mut fields = line.split(':');
        let name = fields.next()?;
        if fields.nth(1)?.parse() == Ok(uid) { Some(name.to_owned()) } else { None }
    });
    let name = name.unwrap_or_else(|| format!("uid {uid}"));
    match hostname() {
        Some(host) => format!("{name}@{host}"),
        None => name,
    }
}

/// Returns this machine's host name, or `None` if it has none.
pub fn hostname() -> Option<String> {
    let name = rustix::system::uname().nodename().to_string_lossy().into_owned();
    if name.is_empty() { None } else { Some(name) }
}

/// Returns the effective user ID of this process.
pub fn current_uid() -> u32 {
    rustix::process::geteuid().as_raw()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resolves_user_name_or_falls_back_to_uid() {
        assert!(user_at_host(0).starts_with("root"), "{}", user_at_host(0));
        assert!(user_at_host(4_000_000_000).starts_with("uid 4000000000"));
    }
}
