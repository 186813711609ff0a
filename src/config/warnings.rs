//! Warnings about a valid configuration. A released version accepted these cases, so they do not stop the daemon.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use super::{BucketConfig, ClusterConfig, Config, VipConfig};

impl Config {
    /// Returns the warnings, each with advice on how to fix it.
    pub fn warnings(&self) -> Vec<String> {
        let mut messages = Vec::new();
        for cluster in &self.clusters {
            let nodes = cluster.nodes.iter().map(|node| ("node", &node.name));
            let names = [("cluster", &cluster.name)].into_iter().chain(nodes);
            for (kind, name) in names {
                if let Some(problem) = name_problem(name) {
                    messages.push(format!("rename {kind} {name:?} because {problem}"));
                }
            }
        }
        for cluster in &self.clusters {
            let Some(schedule) = &cluster.snapshot_schedule else { continue };
            let name = &cluster.name;
            if schedule.withholds_uploads() {
                messages.push(format!(
                    "defib uploads no backups of cluster \"{name}\", because they contain every Secret; add \
                     `encrypt-to` to `snapshots`, or `unencrypted: allow` to `s3`"
                ));
            }
            let repeats_name = |bucket: &&BucketConfig| {
                let endpoint = bucket.endpoint.trim_end_matches('/');
                endpoint.ends_with(&format!("/{}", bucket.name)) && !endpoint.ends_with(&format!("//{}", bucket.name))
            };
            if let Some(BucketConfig { name: bucket, .. }) = schedule.bucket.as_ref().filter(repeats_name) {
                messages.push(format!(
                    "the `endpoint` of cluster \"{name}\" ends with the bucket's name, so defib asks for \
                     /{bucket}/{bucket}; remove the name from it"
                ));
            }
        }
        messages.extend(shared_server_warnings(&self.clusters));
        messages.extend(defib_formats::yaml::value_parsed_as_comment_warnings(&self.file, &self.source_text));
        messages
    }
}

/// Warns once per pair of clusters that probe the same server.
fn shared_server_warnings(clusters: &[ClusterConfig]) -> Vec<String> {
    let mut owners = BTreeMap::new();
    let mut warned_pairs = BTreeSet::new();
    let mut messages = Vec::new();
    for cluster in clusters {
        let mut servers: Vec<SocketAddr> = Vec::new();
        servers.extend(cluster.vip.as_ref().and_then(VipConfig::socket_addr));
        for node in &cluster.nodes {
            if node.runs_apiserver() {
                servers.push(SocketAddr::new(node.address, cluster.ports.apiserver));
            }
            if cluster.runs_etcd(node) {
                servers.push(SocketAddr::new(node.address, cluster.ports.etcd));
            }
        }
        for server in servers {
            let name = &cluster.name;
            let owner = *owners.entry(server).or_insert(&cluster.name);
            if owner != name && warned_pairs.insert((owner, name)) {
                messages.push(format!(
                    "clusters \"{owner}\" and \"{name}\" both use {server}, which can belong to only one of them. \
                     Correct the address or `ports` in one cluster"
                ));
            }
        }
    }
    messages
}

/// Returns the reason why `name` does not work everywhere, if any.
fn name_problem(name: &str) -> Option<&'static str> {
    if matches!(name, "." | "..") {
        return Some("browsers treat the name as a relative path, so the dashboard cannot show it");
    }
    if name.starts_with('-') {
        return Some("commands treat a name that starts with a dash as an option");
    }
    None
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use crate::UnvalidatedConfig;

    #[test]
    fn clusters_may_share_an_address_and_are_warned_if_they_share_a_port_too() {
        let warnings = |node: u8, lines: &str| {
            let text = format!(
                "clusters:\n  - {{ name: a, vip: 192.0.2.100, nodes: [{{ name: n, address: 192.0.2.1 }}] }}\n  \
                 - {{ name: b, nodes: [{{ name: n, address: 192.0.2.{node} }}], {lines} }}\n"
            );
            UnvalidatedConfig::new(Path::new("defib.yaml"), &text).into_validated().unwrap().warnings()
        };
        assert_eq!(warnings(2, "vip: 192.0.2.100:6444"), [""; 0], "a load balancer");
        assert_eq!(warnings(1, "ports: { apiserver: 6444, etcd: 2479, talos: 50001 }"), [""; 0], "forwarded ports");
        for (node, lines, server) in [
            (1, "ports: { talos: 50001 }", "192.0.2.1:6443"),
            (2, "vip: \"[::ffff:c000:201]:6443\"", "192.0.2.1:6443"),
            // The node has the address of the other cluster's VIP. `arm: []` allows no playbook and is only a filler.
            (100, "arm: []", "192.0.2.100:6443"),
        ] {
            let messages = warnings(node, lines);
            assert!(
                messages.len() == 1 && messages[0].starts_with(&format!("clusters \"a\" and \"b\" both use {server}")),
                "{messages:?}"
            );
        }
    }
}
