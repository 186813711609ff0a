//! The known hosts file that pins each node's host keys. The comment after a key pins the node's hostname.

use std::io;
use std::net::IpAddr;

use defib_config::{DEFAULT_SSH_PORT, SshConfig};
use defib_system::input_file::read_with_size_limit;

const MAX_FILE_BYTES: u64 = 1 << 20;

/// What a node reports about itself during the installation.
#[derive(Debug)]
pub struct HostIdentity {
    /// The type and the Base64 data of each host key.
    pub(super) keys: Vec<String>,
    pub hostname: String,
}

impl HostIdentity {
    /// Whether the lines pin keys for this address, and the node has none of them.
    pub fn conflicts_with(&self, lines: &[String], address: IpAddr, port: u16) -> bool {
        let pinned = Vec::from_iter(lines.iter().filter(|line| is_line_for(line, address, port)));
        !pinned.is_empty() && !pinned.iter().any(|line| self.keys.iter().any(|key| line.contains(key)))
    }

    /// Replaces the lines for this address.
    pub fn pin(&self, lines: &mut Vec<String>, address: IpAddr, port: u16) {
        lines.retain(|line| !is_line_for(line, address, port));
        lines.extend(self.keys.iter().map(|key| format!("{} {key} {}", host_pattern(address, port), self.hostname)));
    }
}

pub(super) fn pinned_hostname(config: &SshConfig, address: IpAddr) -> io::Result<Option<String>> {
    let bytes = read_with_size_limit(&config.known_hosts_file, MAX_FILE_BYTES)?;
    let text = String::from_utf8_lossy(&bytes);
    let lines = text.lines().filter(|line| is_line_for(line, address, config.port));
    Ok(lines.filter_map(|line| line.split_whitespace().nth(3)).map(str::to_owned).next())
}

fn is_line_for(line: &str, address: IpAddr, port: u16) -> bool {
    line.split_whitespace().next() == Some(&host_pattern(address, port))
}

fn host_pattern(address: IpAddr, port: u16) -> String {
    if port == DEFAULT_SSH_PORT { address.to_string() } else { format!("[{address}]:{port}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pinning_replaces_only_the_lines_of_one_node() {
        let address = IpAddr::from([192, 0, 2, 1]);
        let identity = |key: &str| HostIdentity { keys: vec![format!("ssh-ed25519 {key}")], hostname: "new".into() };
        let mut lines = vec!["[192.0.2.1]:2222 ssh-ed25519 A old".to_owned(), "192.0.2.1 ssh-ed25519 B".to_owned()];
        assert!(!identity("A").conflicts_with(&lines, address, 2222));
        assert!(identity("B").conflicts_with(&lines, address, 2222));
        assert!(!identity("B").conflicts_with(&[], address, 2222));
        identity("C").pin(&mut lines, address, 2222);
        assert_eq!(lines, ["192.0.2.1 ssh-ed25519 B", "[192.0.2.1]:2222 ssh-ed25519 C new"]);
    }
}
