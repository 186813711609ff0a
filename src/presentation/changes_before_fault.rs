//! Ranks the changes in the hour before a fault and marks suspects, for `status` and the incident report.
//!
//! A suspect is a change that preceded the fault and is of a kind that can cause it. That proves nothing, so it is
//! never called the cause.

use std::cmp::Reverse;
use std::time::Duration;

use defib_engine::diagnosis::{self, Component};
use defib_engine::finding::{FindingKey, StackLayer};
use defib_engine::interface::component_evidence::DifferenceKind;
use defib_engine::interface::status::ClusterStatus;
use defib_engine::observation::{ClusterChange, ClusterChangeKind};
use defib_engine::time::{HumanDuration, UnixMs};

/// The components that workloads cannot affect.
const UNAFFECTED_BY_WORKLOADS: [Component; 9] = [
    Component::Host,
    Component::ProxmoxCluster,
    Component::HostTask,
    Component::Vm,
    Component::VmNetwork,
    Component::Clock,
    Component::EtcdCerts,
    Component::ApiserverCerts,
    Component::EtcdPeers,
];

/// If the time of a change is less certain than this, only its earliest time is shown.
const MAX_TIME_UNCERTAINTY: Duration = Duration::from_secs(600);

/// The root cause of a fault, and when the fault began.
pub(crate) struct FaultOnset<'a> {
    /// The root finding's name.
    pub(crate) root_finding: &'a str,
    /// The affected nodes. Empty for a cluster-wide finding.
    pub(crate) nodes: Vec<&'a str>,
    pub(crate) began_at: UnixMs,
}

impl FaultOnset<'_> {
    /// Returns whether a change of this kind, on this node, can cause the root finding.
    pub(crate) fn may_be_caused_by(&self, change: &ClusterChange) -> bool {
        let Some(rule) = diagnosis::find_rule(self.root_finding) else { return false };
        if rule.layer() == StackLayer::Defib {
            return false;
        }
        let same_node = self.nodes.is_empty() || change.node.as_deref().is_none_or(|node| self.nodes.contains(&node));
        let workload_independent = UNAFFECTED_BY_WORKLOADS.contains(&rule.component);
        match change.kind {
            ClusterChangeKind::NewWorkloads => !workload_independent,
            // The shorter member list of a new cluster is an effect.
            ClusterChangeKind::EtcdMembership => {
                rule.layer() >= StackLayer::Etcd && rule.name != diagnosis::ETCD_DATA_LOST_FINDING
            }
            ClusterChangeKind::MachineConfig | ClusterChangeKind::SoftwareVersion => {
                same_node && rule.layer() != StackLayer::Host
            }
            // A task for one guest loads the disks that all guests share.
            ClusterChangeKind::HypervisorTask => {
                rule.layer() <= StackLayer::Machine
                    || rule.component == Component::EtcdWal
                    || same_node && change.node.is_some()
            }
            ClusterChangeKind::DefibAction => true,
        }
    }

    /// Returns the change to examine first: the latest suspect, or else the latest change.
    pub(crate) fn most_relevant_change<'c, T>(
        &self,
        changes: &'c [T],
        change_of: impl Fn(&T) -> &ClusterChange,
    ) -> Option<&'c T> {
        let rank = |item: &&T| {
            let change = change_of(item);
            // A change that certainly preceded the fault outranks one that may be a reaction to it.
            (
                self.may_be_caused_by(change),
                change.latest_at <= self.began_at,
                Reverse(self.began_at.duration_since(change.latest_at)),
            )
        };
        changes.iter().max_by_key(rank)
    }

    /// Formats how long before the fault a change happened, such as `12m before the problem began`.
    pub(crate) fn format_time_before_fault(&self, change: &ClusterChange) -> String {
        if change.latest_at.min(self.began_at).duration_since(change.earliest_at) > MAX_TIME_UNCERTAINTY {
            let minutes = self.began_at.duration_since(change.earliest_at).as_secs().div_ceil(60);
            return format!("at most {} before the problem began", HumanDuration(Duration::from_secs(minutes * 60)));
        }
        match self.began_at.duration_since(change.latest_at).as_secs() {
            0 => "around the time the problem began".to_owned(),
            seconds @ ..60 => format!("{seconds}s before the problem began"),
            seconds => format!("{} before the problem began", HumanDuration(Duration::from_secs(seconds / 60 * 60))),
        }
    }
}

/// Summarizes the hour before `since_ms`: `Helm release a/b appeared 2m before the problem began`.
/// Returns `None` if nothing is wrong or no change is known.
pub(crate) fn summarize_changes(
    status: &ClusterStatus,
    root: Option<&FindingKey>,
    since_ms: Option<i64>,
) -> Option<String> {
    let (fault, preceding_changes) = find_preceding_changes(status, root?, UnixMs(since_ms?));
    let top_change = fault.most_relevant_change(&preceding_changes, |change| *change)?;
    let suspect = if fault.may_be_caused_by(top_change) { " (possible trigger)" } else { "" };
    let others = match preceding_changes.len() - 1 {
        0 => String::new(),
        1 => "; there was 1 other change".to_owned(),
        count => format!("; there were {count} other changes"),
    };
    Some(format!("{} {}{suspect}{others}", top_change.description, fault.format_time_before_fault(top_change)))
}

/// Describes the last change of a configuration or version that may have caused the fault.
pub(crate) fn describe_suspect_config_change(
    status: &ClusterStatus,
    root: Option<&FindingKey>,
    since_ms: Option<i64>,
) -> Option<String> {
    let (fault, mut changes) = find_preceding_changes(status, root?, UnixMs(since_ms?));
    changes.retain(|change| is_suspect_config_change(change, &fault));
    let change = fault.most_relevant_change(&changes, |change| *change)?;
    Some(format!("{} {} (possible trigger)", change.description, fault.format_time_before_fault(change)))
}

/// Returns the failing nodes on which a revert may help, sorted. A reboot or a clock offset cannot be reverted.
pub(crate) fn find_reconfigured_nodes(
    status: &ClusterStatus,
    root: Option<&FindingKey>,
    since_ms: Option<i64>,
) -> Vec<String> {
    let (Some(root), Some(since_ms)) = (root, since_ms) else { return Vec::new() };
    let mut nodes = Vec::new();
    for difference in &status.component_evidence.differences {
        if matches!(difference.kind, DifferenceKind::Config(..) | DifferenceKind::Version { .. }) {
            nodes.push(difference.node.clone());
        }
    }
    let (fault, changes) = find_preceding_changes(status, root, UnixMs(since_ms));
    for change in changes.into_iter().filter(|change| is_suspect_config_change(change, &fault)) {
        match &change.node {
            Some(node) => nodes.push(node.clone()),
            None => nodes.extend(fault.nodes.iter().map(ToString::to_string)),
        }
    }
    nodes.sort();
    nodes.dedup();
    nodes
}

fn is_suspect_config_change(change: &ClusterChange, fault: &FaultOnset<'_>) -> bool {
    matches!(change.kind, ClusterChangeKind::MachineConfig | ClusterChangeKind::SoftwareVersion)
        && fault.may_be_caused_by(change)
}

fn find_preceding_changes<'a>(
    status: &'a ClusterStatus,
    root: &'a FindingKey,
    began_at: UnixMs,
) -> (FaultOnset<'a>, Vec<&'a ClusterChange>) {
    let keys =
        status.findings.iter().map(|finding| &finding.key).filter(|key| key.rule_name == root.rule_name).chain([root]);
    let nodes = keys.filter_map(|key| key.subject.node()).map(String::as_str).collect();
    let changes = status.recent_changes.iter().filter(|change| change.may_have_occurred_in_hour_before(began_at));
    (FaultOnset { root_finding: root.rule_name, nodes, began_at }, changes.collect())
}

#[cfg(test)]
mod tests {
    use defib_engine::finding::FindingSubject;

    use super::*;

    const FAULT_BEGAN_AT_S: i64 = 10_000;

    fn change(
        kind: ClusterChangeKind,
        node: Option<&str>,
        earliest_offset_s: i64,
        latest_offset_s: i64,
    ) -> ClusterChange {
        let at = |after_s: i64| UnixMs((FAULT_BEGAN_AT_S + after_s) * 1_000);
        let node = node.map(str::to_owned);
        let description = kind.name().to_owned();
        ClusterChange { kind, node, earliest_at: at(earliest_offset_s), latest_at: at(latest_offset_s), description }
    }

    fn summary_for(root: &'static str, changes: &[ClusterChange]) -> Option<String> {
        assert!(diagnosis::find_rule(root).is_some(), "{root}");
        let root = FindingKey { rule_name: root, subject: FindingSubject::Node("cp1".to_owned()) };
        summarize_changes(
            &ClusterStatus { recent_changes: changes.into(), ..ClusterStatus::default() },
            Some(&root),
            Some(FAULT_BEGAN_AT_S * 1_000),
        )
    }

    #[test]
    fn suspect_outranks_later_unrelated_change() {
        let changes = [
            change(ClusterChangeKind::NewWorkloads, None, -800, -740),
            change(ClusterChangeKind::SoftwareVersion, Some("cp2"), -40, -30),
        ];
        assert_eq!(
            summary_for("apiserver-oom-killed", &changes).unwrap(),
            "workloads 12m before the problem began (possible trigger); there was 1 other change"
        );
        assert_eq!(
            summary_for("vm-stopped", &changes).unwrap(),
            "version 30s before the problem began; there was 1 other change"
        );
        assert_eq!(summary_for("observer-isolated", &changes[..1]).unwrap(), "workloads 12m before the problem began");
    }

    #[test]
    fn uncertain_time_is_shown_as_a_bound() {
        let upgrade = change(ClusterChangeKind::SoftwareVersion, Some("cp1"), -3_270, 5);
        assert_eq!(
            summary_for("apiserver-down", &[upgrade]).unwrap(),
            "version at most 55m before the problem began (possible trigger)"
        );
    }

    #[test]
    fn only_changes_in_the_preceding_hour_count() {
        let old = change(ClusterChangeKind::DefibAction, None, -3_700, -3_601);
        let later = change(ClusterChangeKind::DefibAction, None, 1, 1);
        assert_eq!(summary_for("apiserver-down", &[old, later]), None);
        let upgrade = change(ClusterChangeKind::SoftwareVersion, Some("cp1"), -2, 200);
        assert_eq!(
            summary_for("apiserver-down", &[upgrade]).unwrap(),
            "version around the time the problem began (possible trigger)"
        );
        let status = ClusterStatus {
            recent_changes: [change(ClusterChangeKind::DefibAction, None, -1, -1)].into(),
            ..ClusterStatus::default()
        };
        assert_eq!(summarize_changes(&status, None, None), None, "a healthy cluster has no summary");
    }
}
