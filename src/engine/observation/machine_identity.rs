//! Identifies the machine at a node's address: three names of one machine, read over one connection.
//!
//! A node is configured under its machine's host name. Domains and upper or lower case do not matter.

/// How the machine at an address identifies itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MachineIdentity {
    pub host_name: String,
    /// The name in its certificate; empty if there is none.
    pub certificate_common_name: String,
    /// The ID of the machine's etcd member; `None` while Talos reports etcd as unhealthy.
    pub etcd_member_id: Option<u64>,
    /// Whether the machine has the cluster's VIP; `None`: unknown, or the cluster has none.
    pub holds_vip: Option<bool>,
    /// The VIP is on the loopback interface, where all nodes have it with BGP or direct server return.
    pub is_vip_on_loopback: bool,
    /// The interface that has the VIP. Known only over SSH, and only if its name is safe in a command.
    pub vip_interface: Option<String>,
    /// The UUID in its firmware, in lower case; `None`: it has none, or does not report it.
    pub firmware_uuid: Option<String>,
}

impl MachineIdentity {
    /// Whether its host name is that of this node.
    pub fn has_hostname_of_node(&self, node: &str) -> bool {
        is_same_hostname(&self.host_name, node)
    }

    /// Whether its certificate names the machine itself, or has no name.
    pub fn certificate_matches_host_name(&self) -> bool {
        self.certificate_common_name.is_empty() || is_same_hostname(&self.certificate_common_name, &self.host_name)
    }
}

/// Whether both names mean the same host, with or without a domain.
pub fn is_same_hostname(left: &str, right: &str) -> bool {
    let first = left.split('.').next().unwrap_or_default();
    first.eq_ignore_ascii_case(right.split('.').next().unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_names_match_ignoring_domain_and_case() {
        let identity =
            |host_name: &str| MachineIdentity { host_name: host_name.to_owned(), ..MachineIdentity::default() };
        for (host_name, node) in [("cp1", "cp1"), ("cp1", "cp1.example.com"), ("CP1.example.com", "cp1")] {
            assert!(identity(host_name).has_hostname_of_node(node), "{host_name} {node}");
        }
        for (host_name, node) in [("cp1", "cp2"), ("cp1", "cp10"), ("", "cp1"), ("example.com", "cp1.example.com")] {
            assert!(!identity(host_name).has_hostname_of_node(node), "{host_name} {node}");
        }
        let matches_certificate = |name: &str| {
            MachineIdentity { certificate_common_name: name.to_owned(), ..identity("cp1") }
                .certificate_matches_host_name()
        };
        assert!(matches_certificate("") && matches_certificate("cp1.example.com") && !matches_certificate("cp2"));
    }
}
