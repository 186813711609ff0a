//! Offers the repairs that change etcd's data. `defib recover` runs them only if the operator names them.

use defib_engine::platform::Platform;
use defib_presentation::api::{ClusterStateJson, ClusterTopologyJson, FindingKeyJson};

pub(super) struct EtcdRepairHint {
    /// When the repair is the right one.
    pub(super) condition: &'static str,
    /// The arguments of `defib recover`.
    pub(super) arguments: String,
}

impl EtcdRepairHint {
    pub(super) fn for_cluster(state: &ClusterStateJson) -> Option<EtcdRepairHint> {
        let findings = state.open_findings.iter().filter(|finding| !finding.is_flapping_and_currently_clear);
        let mut hint = select(&state.topology, &Vec::from_iter(findings.map(|finding| &finding.key)))?;
        hint.arguments += &format!(" --cluster {}", state.cluster);
        Some(hint)
    }
}

fn select(topology: &ClusterTopologyJson, findings: &[&FindingKeyJson]) -> Option<EtcdRepairHint> {
    let is_stacked = topology.roles.values().all(|roles| roles.len() == 2);
    let is_on = |platform: Platform| is_stacked && topology.distribution == platform.keyword();
    let scope_of = |name| findings.iter().find(|key| key.finding == name).map(|key| key.scope.as_str());
    if scope_of("etcd-quorum-lost").is_some() {
        let condition = "the missing etcd members cannot return";
        return is_on(Platform::Kubeadm).then(|| EtcdRepairHint { condition, arguments: "--restore-etcd".to_owned() });
    }
    let (condition, node, talos_playbook) = if scope_of("etcd-corrupt").is_some() {
        ("NODE has the corrupt etcd member", "NODE", Some("replace-corrupt-member"))
    } else if let Some(node) = scope_of("etcd-member-removed") {
        ("the removed etcd member should rejoin", node, Some("replace-removed-member"))
    } else {
        ("the etcd member's data is damaged or lost", scope_of("etcd-member-down")?, None)
    };
    let arguments = match talos_playbook {
        _ if is_on(Platform::Kubeadm) => format!("--replace-etcd-member {node}"),
        Some(playbook) if is_on(Platform::Talos) => format!("--playbook {playbook} --node {node}"),
        _ => return None,
    };
    Some(EtcdRepairHint { condition, arguments })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn arguments(distribution: &str, roles: &[&str], findings: &[&str]) -> String {
        let roles = [("cp2".to_owned(), roles.iter().map(ToString::to_string).collect())].into();
        let topology = ClusterTopologyJson { distribution: distribution.into(), datastore: "etcd".into(), roles };
        let keys =
            Vec::from_iter(findings.iter().map(|name| FindingKeyJson { finding: (*name).into(), scope: "cp2".into() }));
        select(&topology, &Vec::from_iter(&keys)).map(|hint| hint.arguments).unwrap_or_default()
    }

    #[test]
    fn offers_only_repairs_that_the_cluster_supports() {
        for (distribution, findings, expected) in [
            ("kubeadm", &["etcd-member-down", "etcd-quorum-lost"][..], "--restore-etcd"),
            ("kubeadm", &["etcd-member-down"], "--replace-etcd-member cp2"),
            ("kubeadm", &["vip-lost"], ""),
            ("talos", &["etcd-member-removed"], "--playbook replace-removed-member --node cp2"),
            ("talos", &["etcd-corrupt"], "--playbook replace-corrupt-member --node NODE"),
            ("talos", &["etcd-corrupt", "etcd-quorum-lost"], ""),
            ("talos", &["etcd-member-down"], ""),
            ("k3s", &["etcd-corrupt"], ""),
        ] {
            assert_eq!(arguments(distribution, &["apiserver", "etcd"], findings), expected);
            assert_eq!(arguments(distribution, &["etcd"], findings), "");
        }
    }
}
