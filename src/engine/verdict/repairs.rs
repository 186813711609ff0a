//! Decides which of the repairs apply that `defib recover` runs only if the operator names them.

use super::component_of;
use crate::diagnosis::{self, Component, ObservedNodeCondition};
use crate::interface::status::ClusterStatus;
use crate::interface::verdict::{ApplicableRepair, MemberFault, Verdict};
use crate::observation::{ErrorClass, NodeName};
use crate::platform::Platform;

pub(super) fn add_guided_repairs(status: &ClusterStatus, platform: Platform, verdict: &mut Verdict) {
    use Platform::{K3s, Kubeadm, Rke2, Talos};
    verdict.has_certificate_error = has_certificate_error(status);
    let can_revert = status.root_cause().is_some() && matches!(platform, Kubeadm | K3s | Rke2 | Talos);
    let revert = verdict.reconfigured_nodes.first().filter(|_| can_revert).cloned().map(ApplicableRepair::RevertConfig);
    let is_present = |name| find_present(status, name).is_some();
    let members_cannot_connect = is_present(diagnosis::ETCD_QUORUM_LOST_FINDING) && status.etcd_restore_plan.is_none();
    let is_kubelet_affected =
        is_present(diagnosis::KUBELET_CERTIFICATE_EXPIRING_FINDING) && is_present(diagnosis::KUBELET_DOWN_FINDING);
    let may_reissue = verdict.has_certificate_error || members_cannot_connect || is_kubelet_affected;
    let reissue = (platform == Kubeadm && may_reissue).then_some(ApplicableRepair::ReissueCertificates);
    verdict.guided_repairs = [revert, reissue, etcd_repair(status, platform)].into_iter().flatten().collect();
}

/// Returns the node of the finding, if it is present.
fn find_present<'a>(status: &'a ClusterStatus, name: &str) -> Option<Option<&'a NodeName>> {
    let finding = status.currently_occurring_findings().find(|finding| finding.key.rule_name == name)?;
    Some(finding.key.subject.node())
}

fn has_certificate_error(status: &ClusterStatus) -> bool {
    use ErrorClass::{CertificateName, CertificateTrust, CertificateValidity, KubeletCredential};
    let Some(root) = status.root_cause() else { return false };
    let mut classes = status.component_evidence.log_quotes.iter().map(|quote| quote.class);
    let lacks_vip = |node: &String| status.has_condition(node, ObservedNodeCondition::VipMissingFromCertificate);
    matches!(component_of(root), Some(Component::EtcdCerts | Component::ApiserverCerts))
        || classes
            .any(|class| matches!(class, CertificateName | CertificateTrust | CertificateValidity | KubeletCredential))
        || status.node_metrics.keys().any(lacks_vip)
}

fn etcd_repair(status: &ClusterStatus, platform: Platform) -> Option<ApplicableRepair> {
    let topology = &status.topology;
    let runs_both = |node: &NodeName| topology.runs_apiserver(node) && topology.runs_etcd(node);
    if topology.is_etcd_service
        || !status.node_metrics.keys().all(runs_both)
        || !matches!(platform, Platform::Kubeadm | Platform::Talos)
    {
        return None;
    }
    if find_present(status, diagnosis::ETCD_DATA_LOST_FINDING).is_some() {
        return Some(ApplicableRepair::RestoreLostData);
    }
    if find_present(status, diagnosis::ETCD_QUORUM_LOST_FINDING).is_some() {
        let is_needed = status.etcd_restore_plan.is_some()
            || find_present(status, diagnosis::ETCD_VOTER_NEVER_STARTED_FINDING).is_some();
        return is_needed.then_some(ApplicableRepair::RestoreQuorum);
    }
    let faults = [
        (diagnosis::ETCD_CORRUPT_FINDING, MemberFault::Corrupt, Some("replace-corrupt-member")),
        (diagnosis::ETCD_MEMBER_REMOVED_FINDING, MemberFault::Removed, Some("replace-removed-member")),
        (diagnosis::ETCD_MEMBER_DOWN_FINDING, MemberFault::Down, None),
    ];
    let (node, fault, talos_playbook) =
        faults.into_iter().find_map(|(name, fault, playbook)| Some((find_present(status, name)?, fault, playbook)))?;
    let playbook = if platform == Platform::Talos { Some(talos_playbook?) } else { None };
    Some(ApplicableRepair::ReplaceEtcdMember { node: node.cloned(), fault, playbook })
}
