//! What changed in the hour before a fault, and which of it is a suspect: for `status` and for the report alike.
//!
//! A suspect came before the fault, and is of a sort that can cause it. That proves nothing, so it is never called the
//! cause.

use std::cmp::Reverse;
use std::time::Duration;

use defib_engine::diagnosis::{self, Component};
use defib_engine::finding::{FindingKey, StackLayer};
use defib_engine::observation::{ChangeKind, ClusterChange};
use defib_engine::status::ClusterStatus;
use defib_engine::time::{HumanDuration, UnixMs};

/// No workload reaches these parts.
const BEYOND_WORKLOADS: [Component; 9] = [
    Component::Host,
    Component::HostCluster,
    Component::HostTask,
    Component::Vm,
    Component::VmNetwork,
    Component::Clock,
    Component::EtcdCerts,
    Component::ApiCerts,
    Component::EtcdPeers,
];

/// The root of a fault, and when the fault began.
pub(crate) struct Fault<'a> {
    /// The root's finding.
    pub(crate) finding: &'a str,
    /// The nodes that have it; empty if it is the cluster's.
    pub(crate) nodes: Vec<&'a str>,
    pub(crate) began: UnixMs,
}

impl Fault<'_> {
    /// Whether a change of this sort, in this place, can cause the root.
    pub(crate) fn suspects(&self, change: &ClusterChange) -> bool {
        let Some(rule) = diagnosis::find_rule(self.finding).filter(|rule| rule.layer() != StackLayer::Observer) else {
            return false;
        };
        let there = self.nodes.is_empty() || change.node.as_deref().is_none_or(|node| self.nodes.contains(&node));
        let beyond = BEYOND_WORKLOADS.contains(&rule.component);
        match change.kind {
            ChangeKind::Workloads => !beyond,
            ChangeKind::Member => rule.layer() >= StackLayer::Etcd,
            ChangeKind::Configuration | ChangeKind::Version => there && rule.layer() != StackLayer::Host,
            // A task for one guest loads the disks of all.
            ChangeKind::Task => {
                rule.layer() <= StackLayer::Machine
                    || rule.component == Component::Wal
                    || there && change.node.is_some()
            }
            ChangeKind::Action => true,
        }
    }

    /// The change to look at first: the last suspect, or else the last change.
    pub(crate) fn first<'c, T>(&self, all: &'c [T], change: impl Fn(&T) -> &ClusterChange) -> Option<&'c T> {
        let rank = |one: &&T| {
            let one = change(one);
            // One that surely came before the fault says more than one that may be an answer to it.
            (self.suspects(one), one.latest <= self.began, Reverse(self.began.since(one.latest)))
        };
        all.iter().max_by_key(rank)
    }

    /// `12m before`: how long before the fault a change had happened.
    pub(crate) fn distance(&self, change: &ClusterChange) -> String {
        match self.began.since(change.latest).as_secs() {
            0 => "at about that time".to_owned(),
            seconds @ ..60 => format!("{seconds}s before"),
            seconds => format!("{} before", HumanDuration(Duration::from_secs(seconds / 60 * 60))),
        }
    }
}

/// One line about the hour before `since_ms`: `suspect, 12m before: new Helm release a/b; 2 other changes`. `None`:
/// nothing is wrong, or no change is known.
pub(crate) fn line(status: &ClusterStatus, root: Option<&FindingKey>, since_ms: Option<i64>) -> Option<String> {
    let (root, began) = (root?, UnixMs(since_ms?));
    let alike = status.findings.iter().map(|one| &one.key).filter(|key| key.rule == root.rule).chain([root]);
    let nodes = alike.filter_map(|key| key.subject.node()).map(String::as_str).collect();
    let fault = Fault { finding: root.rule, nodes, began };
    let before: Vec<&ClusterChange> = status.changes.iter().filter(|one| one.may_precede(began)).collect();
    let first = fault.first(&before, |one| *one)?;
    let suspect = if fault.suspects(first) { "suspect, " } else { "" };
    let others = match before.len() - 1 {
        0 => String::new(),
        1 => "; 1 other change".to_owned(),
        many => format!("; {many} other changes"),
    };
    Some(format!("{suspect}{}: {}{others}", fault.distance(first), first.text))
}

#[cfg(test)]
mod tests {
    use defib_engine::finding::FindingSubject;

    use super::*;

    const BEGAN_S: i64 = 10_000;

    fn change(sort: ChangeKind, node: Option<&str>, from_s: i64, until_s: i64) -> ClusterChange {
        let at = |after_s: i64| UnixMs((BEGAN_S + after_s) * 1_000);
        let (node, text) = (node.map(str::to_owned), sort.name().to_owned());
        ClusterChange { kind: sort, node, earliest: at(from_s), latest: at(until_s), text }
    }

    fn told(root: &'static str, changes: &[ClusterChange]) -> Option<String> {
        assert!(diagnosis::find_rule(root).is_some(), "{root}");
        let root = FindingKey { rule: root, subject: FindingSubject::Node("cp1".to_owned()) };
        line(&ClusterStatus { changes: changes.into(), ..ClusterStatus::default() }, Some(&root), Some(BEGAN_S * 1_000))
    }

    #[test]
    fn a_suspect_comes_before_a_later_change_that_cannot_be_the_cause() {
        let all = [change(ChangeKind::Workloads, None, -800, -740), change(ChangeKind::Version, Some("cp2"), -40, -30)];
        assert_eq!(told("apiserver-oom-killed", &all).unwrap(), "suspect, 12m before: workloads; 1 other change");
        assert_eq!(told("vm-stopped", &all).unwrap(), "30s before: version; 1 other change");
        assert_eq!(told("observer-isolated", &all[..1]).unwrap(), "12m before: workloads");
    }

    #[test]
    fn only_what_may_have_happened_in_the_hour_before_counts() {
        let (old, later) = (change(ChangeKind::Action, None, -3_700, -3_601), change(ChangeKind::Action, None, 1, 1));
        assert_eq!(told("apiserver-down", &[old, later]), None);
        let upgrade = change(ChangeKind::Version, Some("cp1"), -2, 200);
        assert_eq!(told("apiserver-down", &[upgrade]).unwrap(), "suspect, at about that time: version");
        let status =
            ClusterStatus { changes: [change(ChangeKind::Action, None, -1, -1)].into(), ..ClusterStatus::default() };
        assert_eq!(line(&status, None, None), None, "all is well");
    }
}
