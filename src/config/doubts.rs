//! What is doubtful in a valid configuration. A released version accepted it, so it does not stop the daemon.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use super::{Cluster, Config, Node, Vip};

impl Config {
    /// A warning for each doubt, with what to do.
    #[must_use]
    pub fn doubts(&self) -> Vec<String> {
        let mut told = Vec::new();
        for cluster in &self.clusters {
            let nodes = cluster.nodes.iter().map(|node| ("node", &node.name));
            let names = [("cluster", &cluster.name)].into_iter().chain(nodes);
            told.extend(names.filter_map(|(what, name)| {
                Some(format!("the {what} {name:?} needs another name: {}", awkward(name)?))
            }));
        }
        told.extend(shared(&self.clusters));
        told.extend(defib_base::yaml::commented_value_warnings(&self.file, &self.text));
        told
    }
}

/// Clusters that ask the same server, each pair once.
fn shared(clusters: &[Cluster]) -> Vec<String> {
    let (mut owners, mut pairs, mut told) = (BTreeMap::new(), BTreeSet::new(), Vec::new());
    for cluster in clusters {
        let ports = [cluster.ports.apiserver, cluster.ports.etcd];
        let servers = |node: &Node| ports.map(|port| SocketAddr::new(node.address, port));
        for server in cluster.vip.iter().filter_map(Vip::socket).chain(cluster.nodes.iter().flat_map(servers)) {
            let (name, owner) = (&cluster.name, *owners.entry(server).or_insert(&cluster.name));
            if owner != name && pairs.insert((owner, name)) {
                told.push(format!(
                    "{owner} and {name} both ask {server}, which can belong to only one of them. Correct the address, \
                     or the `ports` of one cluster"
                ));
            }
        }
    }
    told
}

/// Why the name does not work everywhere.
fn awkward(name: &str) -> Option<&'static str> {
    match name {
        "." | ".." => Some("a browser takes it for a folder, so the dashboard cannot show it"),
        _ => name.starts_with('-').then_some("a command takes it for an option, because it begins with a dash"),
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use crate::Draft;

    #[test]
    fn clusters_may_share_an_address_and_are_warned_if_they_share_a_port_too() {
        let doubts = |node: u8, lines: &str| {
            let text = format!(
                "clusters:\n  - {{ name: a, vip: 192.0.2.100, nodes: [{{ name: n, address: 192.0.2.1 }}] }}\n  \
                 - {{ name: b, nodes: [{{ name: n, address: 192.0.2.{node} }}], {lines} }}\n"
            );
            Draft::new(Path::new("defib.yaml"), &text).end().unwrap().doubts()
        };
        assert_eq!(doubts(2, "vip: 192.0.2.100:6444"), [""; 0], "a load balancer");
        assert_eq!(doubts(1, "ports: { apiserver: 6444, etcd: 2479, talos: 50001 }"), [""; 0], "forwarded ports");
        for (node, lines, server) in [
            (1, "ports: { talos: 50001 }", "192.0.2.1:6443"),
            (2, "vip: \"[::ffff:c000:201]:6443\"", "192.0.2.1:6443"),
            (100, "arm: []", "192.0.2.100:6443"),
        ] {
            let told = doubts(node, lines);
            assert!(told.len() == 1 && told[0].starts_with(&format!("a and b both ask {server}")), "{told:?}");
        }
    }
}
