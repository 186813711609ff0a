//! Offers the repairs that `defib recover` runs only if the operator names them. Each repair makes its own checks on
//! the nodes, so an offer only says that it may apply.

use defib_engine::diagnosis;
use defib_engine::platform::Platform;
use defib_presentation::api::ClusterStateJson;

/// A repair that the operator can request.
pub struct RepairOffer {
    /// When the repair is the right one.
    pub(super) condition: &'static str,
    /// The arguments of `defib recover`.
    pub arguments: String,
}

/// Returns the offers, with the least destructive first.
pub fn applicable_guided_repairs(state: &ClusterStateJson) -> Vec<RepairOffer> {
    let findings = state.open_findings.iter().filter(|finding| !finding.is_flapping_and_currently_clear);
    let headline = &state.headline;

    Symptoms {
        distribution: &state.topology.distribution,
        is_stacked: !state.topology.etcd_service && state.topology.roles.values().all(|roles| roles.len() == 2),
        findings: findings.map(|finding| (finding.key.finding.as_str(), finding.key.scope.as_str())).collect(),
        reconfigured_node: state.root_cause.as_ref().and(headline.reconfigured_nodes.first()).map(String::as_str),
        has_certificate_error: headline.has_certificate_error,
        is_majority_missing: state.etcd_restore_plan.is_some(),
    }
    .offers()
}

#[derive(Default)]
struct Symptoms<'a> {
    distribution: &'a str,
    is_stacked: bool,
    /// The name and scope of each open finding.
    findings: Vec<(&'a str, &'a str)>,
    reconfigured_node: Option<&'a str>,
    has_certificate_error: bool,
    is_majority_missing: bool,
}

impl Symptoms<'_> {
    fn offers(&self) -> Vec<RepairOffer> {
        let offers = [self.revert(), self.reissue(), self.etcd_repair()].into_iter().flatten();
        offers.map(|(condition, arguments)| RepairOffer { condition, arguments }).collect()
    }

    fn is_on(&self, platforms: &[Platform]) -> bool {
        platforms.iter().any(|platform| self.distribution == platform.keyword())
    }

    fn scope_of(&self, finding: &str) -> Option<&str> {
        self.findings.iter().find(|(name, _)| *name == finding).map(|(_, scope)| *scope)
    }

    fn revert(&self) -> Option<(&'static str, String)> {
        let arguments = format!("--revert-config {}", self.reconfigured_node?);
        self.is_on(&[Platform::Kubeadm, Platform::K3s, Platform::Rke2, Platform::Talos])
            .then_some(("a configuration change caused this", arguments))
    }

    fn reissue(&self) -> Option<(&'static str, String)> {
        let members_cannot_connect =
            self.scope_of(diagnosis::ETCD_QUORUM_LOST_FINDING).is_some() && !self.is_majority_missing;
        let is_kubelet_affected = self.scope_of(diagnosis::KUBELET_CERTIFICATE_EXPIRING_FINDING).is_some()
            && self.scope_of(diagnosis::KUBELET_DOWN_FINDING).is_some();
        let condition = "a certificate has incorrect SANs, or a kubelet certificate has expired";
        (self.is_on(&[Platform::Kubeadm])
            && (self.has_certificate_error || members_cannot_connect || is_kubelet_affected))
            .then(|| (condition, "--reissue-certificates".to_owned()))
    }

    fn etcd_repair(&self) -> Option<(&'static str, String)> {
        if !self.is_stacked || !self.is_on(&[Platform::Kubeadm, Platform::Talos]) {
            return None;
        }
        if self.scope_of(diagnosis::ETCD_DATA_LOST_FINDING).is_some() {
            return Some(("the data was not lost on purpose", "--restore-etcd".to_owned()));
        }
        if self.scope_of(diagnosis::ETCD_QUORUM_LOST_FINDING).is_some() {
            let is_needed =
                self.is_majority_missing || self.scope_of(diagnosis::ETCD_VOTER_NEVER_STARTED_FINDING).is_some();
            let condition = "the missing members cannot return and you accept losing any newer data";
            return is_needed.then(|| (condition, "--restore-etcd".to_owned()));
        }
        let (condition, node, talos_playbook) = if self.scope_of(diagnosis::ETCD_CORRUPT_FINDING).is_some() {
            ("NODE has the corrupt etcd member", "NODE", Some("replace-corrupt-member"))
        } else if let Some(node) = self.scope_of(diagnosis::ETCD_MEMBER_REMOVED_FINDING) {
            ("the removed etcd member should rejoin", node, Some("replace-removed-member"))
        } else {
            ("the etcd member's data is damaged or lost", self.scope_of(diagnosis::ETCD_MEMBER_DOWN_FINDING)?, None)
        };
        if self.is_on(&[Platform::Kubeadm]) {
            return Some((condition, format!("--replace-etcd-member {node}")));
        }
        Some((condition, format!("--playbook {} --node {node}", talos_playbook?)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn arguments(symptoms: &Symptoms<'_>) -> String {
        Vec::from_iter(symptoms.offers().into_iter().map(|offer| offer.arguments)).join(", ")
    }

    #[test]
    fn offers_only_etcd_repairs_that_the_cluster_supports() {
        for (distribution, names, expected) in [
            ("kubeadm", &["etcd-member-down", "etcd-quorum-lost"][..], "--restore-etcd"),
            ("kubeadm", &["etcd-member-down"], "--replace-etcd-member cp2"),
            ("kubeadm", &["etcd-member-down", "etcd-data-lost"], "--restore-etcd"),
            ("kubeadm", &["vip-lost"], ""),
            ("talos", &["etcd-member-removed"], "--playbook replace-removed-member --node cp2"),
            ("talos", &["etcd-corrupt"], "--playbook replace-corrupt-member --node NODE"),
            ("talos", &["etcd-corrupt", "etcd-quorum-lost"], "--restore-etcd"),
            ("talos", &["etcd-member-down"], ""),
            ("k3s", &["etcd-corrupt"], ""),
        ] {
            let findings = names.iter().map(|name| (*name, "cp2")).collect();
            let external_etcd = Symptoms { distribution, findings, is_majority_missing: true, ..Default::default() };
            assert_eq!(arguments(&external_etcd), "");
            assert_eq!(arguments(&Symptoms { is_stacked: true, ..external_etcd }), expected);
        }
    }

    #[test]
    fn running_majority_gets_no_restore_offer() {
        let findings = vec![("etcd-quorum-lost", "cluster")];
        let symptoms = Symptoms { distribution: "kubeadm", is_stacked: true, findings, ..Default::default() };
        assert_eq!(arguments(&symptoms), "--reissue-certificates");
        let changed = Symptoms { distribution: "rke2", reconfigured_node: Some("cp2"), ..symptoms };
        assert_eq!(arguments(&changed), "--revert-config cp2");
    }
}
