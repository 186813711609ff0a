//! Escalations: which playbook failed on which node, and which one follows.
//!
//! A playbook can name the next level of its escalation (`on-failure`). When its verification fails, the next level may
//! run, subject to every safety check and rate limit. The failed playbook does not run again if the configuration
//! allows the next level. Once the last level has failed, no level runs on that node until an operator acknowledges it
//! (`defib ack`). A read-only playbook runs once per node.
//!
//! This state ends when the finding closes or is acknowledged. It survives a restart of defib because the journal
//! records how each run ended. A playbook without an escalation runs again as often as its limits allow.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::finding::FindingKey;
use crate::interface::record::FindingsLeftOpenByPlaybook;
use crate::observation::NodeName;
use crate::playbook::Playbook;
use crate::reason::reason;
use crate::safety::blocker::{Blocker, UnblockCondition};

/// The failed playbooks per node, with the findings that each left open.
#[derive(Debug, Default)]
pub(crate) struct EscalationTracker {
    open_findings_by_failed_playbook: BTreeMap<(String, NodeName), BTreeSet<FindingKey>>,
    /// Failures from an earlier process, held here until one of their findings is seen open.
    unconfirmed_restored_failures: BTreeMap<(String, NodeName), BTreeSet<FindingKey>>,
}

/// A playbook's position in its escalation.
pub(crate) enum EscalationPosition {
    Eligible,
    /// The playbook follows another one that has not failed.
    PredecessorHasNotFailed(Blocker),
    /// The playbook has already run. The blocker says what comes next.
    AlreadyRun(Blocker),
}

impl EscalationTracker {
    /// Creates a tracker with the failures from earlier processes.
    pub(crate) fn from_unresolved_findings(unresolved: Vec<FindingsLeftOpenByPlaybook>) -> EscalationTracker {
        let restored = unresolved
            .into_iter()
            .map(|unresolved| ((unresolved.playbook, unresolved.node), unresolved.findings))
            .collect();
        EscalationTracker { open_findings_by_failed_playbook: BTreeMap::new(), unconfirmed_restored_failures: restored }
    }

    /// Treats all failures as restored, as after a restart of defib, because the observations were discarded.
    pub(crate) fn mark_failures_unconfirmed(&mut self) {
        self.unconfirmed_restored_failures.append(&mut self.open_findings_by_failed_playbook);
    }

    /// Records a failed verification and returns the findings left open.
    pub(crate) fn record_failure(&mut self, playbook: &Playbook, node: &NodeName) -> FindingsLeftOpenByPlaybook {
        self.record_unresolved(playbook, node, playbook.verification.finding_keys(node).collect())
    }

    /// Records that a read-only playbook has run and returns the finding that triggered it.
    pub(crate) fn record_read_only_run(&mut self, playbook: &Playbook, node: &NodeName) -> FindingsLeftOpenByPlaybook {
        self.record_unresolved(playbook, node, BTreeSet::from([playbook.trigger.rule.finding_key(node)]))
    }

    fn record_unresolved(
        &mut self,
        playbook: &Playbook,
        node: &NodeName,
        findings: BTreeSet<FindingKey>,
    ) -> FindingsLeftOpenByPlaybook {
        self.open_findings_by_failed_playbook.insert((playbook.name.clone(), node.clone()), findings.clone());
        FindingsLeftOpenByPlaybook { playbook: playbook.name.clone(), node: node.clone(), findings }
    }

    /// Drops the entries whose findings have closed. A restored entry is also kept while `is_open_pending_or_unknown`
    /// holds for one of its findings, because this process may not have observed it yet.
    pub(crate) fn retain_runs_with_open_findings(
        &mut self,
        is_open: impl Fn(&FindingKey) -> bool,
        is_open_pending_or_unknown: impl Fn(&FindingKey) -> bool,
    ) {
        self.unconfirmed_restored_failures.retain(|key, findings| {
            let is_seen_open = findings.iter().any(&is_open);
            if is_seen_open {
                self.open_findings_by_failed_playbook.entry(key.clone()).or_insert_with(|| findings.clone());
            }
            !is_seen_open && findings.iter().any(&is_open_pending_or_unknown)
        });
        self.open_findings_by_failed_playbook.retain(|_, findings| findings.iter().any(&is_open));
    }

    /// Acknowledges an escalation on a node. Returns `false` if none of its levels had failed there.
    pub(crate) fn acknowledge(&mut self, playbook: &Playbook, node: &NodeName) -> bool {
        let count = |escalations: &EscalationTracker| {
            escalations.open_findings_by_failed_playbook.len() + escalations.unconfirmed_restored_failures.len()
        };
        let before = count(self);
        let trigger = playbook.trigger.rule.finding_key(node);
        for entries in [&mut self.open_findings_by_failed_playbook, &mut self.unconfirmed_restored_failures] {
            entries.retain(|(_, target_node), findings| target_node != node || !findings.contains(&trigger));
        }
        count(self) < before
    }

    /// Returns this playbook's position in its escalation on this node. `is_allowed` tells whether the configuration
    /// lets a playbook run.
    pub(crate) fn playbook_position(
        &self,
        playbooks: &[Arc<Playbook>],
        playbook: &Playbook,
        node: &NodeName,
        is_allowed: impl Fn(&str) -> bool,
    ) -> EscalationPosition {
        let failed = |name: &str| self.open_findings_by_failed_playbook.contains_key(&(name.to_owned(), node.clone()));
        let name = playbook.name.as_str();
        let predecessors: Vec<&Arc<Playbook>> =
            playbooks.iter().filter(|candidate| candidate.next_playbook_on_failure.as_deref() == Some(name)).collect();
        if let Some(previous) = predecessors.first()
            && !predecessors.iter().any(|candidate| failed(&candidate.name))
        {
            return EscalationPosition::PredecessorHasNotFailed(Blocker::not_triggered(
                reason!("this playbook runs only after {lower} has failed on {node}", lower = previous.name, node),
                UnblockCondition::ClusterStateChange,
            ));
        }
        if !failed(name) {
            return EscalationPosition::Eligible;
        }
        if playbook.is_read_only() {
            let finding = playbook.trigger.rule.name;
            let reason = reason!("the logs from {node} have already been saved", node);
            return EscalationPosition::AlreadyRun(Blocker::not_triggered(
                reason,
                UnblockCondition::WhenFindingResolves(finding),
            ));
        }
        let exhausted = || {
            let reason = reason!(
                "{name} did not fix the problem on {node}, and there is no playbook to escalate to",
                name,
                node
            );
            EscalationPosition::AlreadyRun(Blocker::not_triggered(reason, UnblockCondition::OperatorAck))
        };
        let next_level =
            playbooks.iter().find(|candidate| playbook.next_playbook_on_failure.as_ref() == Some(&candidate.name));
        match next_level.map(|next| next.name.as_str()) {
            // A next level that is not allowed is treated as absent.
            Some(next) if !is_allowed(next) => EscalationPosition::Eligible,
            Some(next) if failed(next) => exhausted(),
            Some(next) => EscalationPosition::AlreadyRun(Blocker::not_triggered(
                reason!("{name} did not fix the problem on {node}; the next playbook is {next}", name, node, next),
                UnblockCondition::ClusterStateChange,
            )),
            None if !predecessors.is_empty() => exhausted(),
            None => EscalationPosition::Eligible,
        }
    }
}
