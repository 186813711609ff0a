//! An operator's name, as stored with their command: `root@ops1`.

/// Returns the user's name, or the UID if it has none, with this machine's host name.
pub fn user_at_host(uid: u32) -> String {
    let passwd = std::fs::read_to_string("/etc/passwd").unwrap_or_default();
    let name = passwd.lines().find_map(|line| {
        let mut fields = line.split(':');
        let name = fields.next()?;
        if fields.nth(1)?.parse() == Ok(uid) { Some(name.to_owned()) } else { None }
    });
    let host = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    let name = name.unwrap_or_else(|| format!("uid {uid}"));
    match host.trim() {
        "" => name,
        host => format!("{name}@{host}"),
    }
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
