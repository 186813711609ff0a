//! Words the repairs that `defib recover` runs only if the operator names them.

use defib_engine::interface::verdict::{ApplicableRepair, MemberFault};
use defib_journal::GuidedRepairOffer;

pub(super) fn describe(repair: &ApplicableRepair) -> GuidedRepairOffer {
    let (condition, arguments) = match repair {
        ApplicableRepair::RevertConfig(node) => {
            ("a configuration change caused this", format!("--revert-config {node}"))
        }
        ApplicableRepair::ReissueCertificates => (
            "a certificate has incorrect SANs, or a kubelet certificate has expired",
            "--reissue-certificates".to_owned(),
        ),
        ApplicableRepair::RestoreLostData => ("the data was not lost on purpose", "--restore-etcd".to_owned()),
        ApplicableRepair::RestoreQuorum => {
            ("the missing members cannot return and you accept losing any newer data", "--restore-etcd".to_owned())
        }
        ApplicableRepair::ReplaceEtcdMember { node, fault, playbook } => {
            let condition = match fault {
                MemberFault::Corrupt => "NODE has the corrupt etcd member",
                MemberFault::Removed => "the removed etcd member should rejoin",
                MemberFault::Down => "the etcd member's data is damaged or lost",
            };
            let node = node.as_deref().unwrap_or("NODE");
            match playbook {
                Some(playbook) => (condition, format!("--playbook {playbook} --node {node}")),
                None => (condition, format!("--replace-etcd-member {node}")),
            }
        }
    };
    GuidedRepairOffer { condition: condition.to_owned(), arguments }
}

#[cfg(test)]
mod tests {
    use defib_engine::diagnosis;
    use defib_engine::incident::etcd_restore_plan::{EtcdRestorePlan, QuorumOutlook};
    use defib_engine::interface::status::{ClusterStatus, NodeMetrics};
    use defib_engine::platform::Platform::{self, K3s, Kubeadm, Talos};

    use crate::testing::open_finding;

    fn status_with(names: &[&str]) -> ClusterStatus {
        let finding =
            |name: &&str| open_finding(diagnosis::find_rule(name).unwrap().finding_key(&"cp2".to_owned()), "");
        let node_metrics = [("cp2".to_owned(), NodeMetrics::default())].into();
        ClusterStatus { findings: names.iter().map(finding).collect(), node_metrics, ..ClusterStatus::default() }
    }

    fn arguments(status: ClusterStatus, platform: Platform) -> String {
        let repairs = status.with_verdict(platform).verdict.guided_repairs;
        Vec::from_iter(repairs.iter().map(|repair| super::describe(repair).arguments)).join(", ")
    }

    #[test]
    fn offers_only_etcd_repairs_that_the_cluster_supports() {
        let plan = EtcdRestorePlan {
            outlook: QuorumOutlook::CanReturn,
            voters_short_of_quorum: 1,
            unresponsive_nodes: Vec::new(),
            data_copies: Vec::new(),
            source_node: Ok("cp1".to_owned()),
        };
        for (platform, names, expected) in [
            (Kubeadm, &["etcd-member-down", "etcd-quorum-lost"][..], "--restore-etcd"),
            (Kubeadm, &["etcd-member-down"], "--replace-etcd-member cp2"),
            (Kubeadm, &["etcd-member-down", "etcd-data-lost"], "--restore-etcd"),
            (Kubeadm, &["vip-lost"], ""),
            (Talos, &["etcd-member-removed"], "--playbook replace-removed-member --node cp2"),
            (Talos, &["etcd-corrupt"], "--playbook replace-corrupt-member --node NODE"),
            (Talos, &["etcd-corrupt", "etcd-quorum-lost"], "--restore-etcd"),
            (Talos, &["etcd-member-down"], ""),
            (K3s, &["etcd-corrupt"], ""),
        ] {
            let mut status = ClusterStatus { etcd_restore_plan: Some(plan.clone()), ..status_with(names) };
            assert_eq!(arguments(status.clone(), platform), expected);
            status.topology.is_etcd_service = true;
            assert_eq!(arguments(status, platform), "");
        }
    }

    #[test]
    fn running_majority_gets_no_restore_offer() {
        assert_eq!(arguments(status_with(&["etcd-quorum-lost"]), Kubeadm), "--reissue-certificates");
    }
}
