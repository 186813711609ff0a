//! Detects repairs that do not last: if a finding recurs within minutes, the run did not fix it.
//!
//! For example, a kubelet restart starts the API server again, but with a slow disk or too little memory it is killed
//! again before it is useful. Another restart would do the same, so the rate limits then delay the playbook.
//!
//! A *run* is one execution of a playbook.

use std::sync::Arc;
use std::time::Duration;

use crate::finding::FindingKey;
use crate::observation::NodeName;
use crate::playbook::Playbook;
use crate::safety::blocking_evidence::{BlockingFact, FactKind};
use crate::time::episodes::RECURRENCE_WINDOW;
use crate::time::{MonotonicTime, SignedMonotonicTime};

/// The runs that succeeded recently. Bounded by the run limits.
#[derive(Debug, Default)]
pub(crate) struct RecentRepairs(Vec<RecentRepair>);

#[derive(Debug)]
struct RecentRepair {
    run_id: String,
    playbook: Arc<Playbook>,
    node: NodeName,
    run_ended_at: SignedMonotonicTime,
}

/// A repair that did not last.
pub(crate) struct Recurrence {
    pub(crate) run_id: String,
    /// The finding that recurred.
    pub(crate) finding: FindingKey,
    /// The time from the run's end to the recurrence.
    pub(crate) time_after_run: Duration,
}

impl RecentRepairs {
    /// Records a successful run.
    pub(crate) fn record_successful_run(
        &mut self,
        run_id: &str,
        playbook: &Arc<Playbook>,
        node: &NodeName,
        now: MonotonicTime,
    ) {
        self.0.push(RecentRepair {
            run_id: run_id.to_owned(),
            playbook: Arc::clone(playbook),
            node: node.clone(),
            run_ended_at: now.into(),
        });
    }

    pub(crate) fn blocking_facts(&self) -> impl Iterator<Item = BlockingFact> {
        self.0.iter().map(|repair| BlockingFact {
            node: Some(repair.node.clone()),
            kind: FactKind::Repaired { run_id: repair.run_id.clone(), playbook: repair.playbook.name.clone() },
            at: repair.run_ended_at,
        })
    }

    /// Continues to watch a repair, unless its playbook is no longer one of `playbooks`.
    pub(crate) fn restore_fact(&mut self, fact: &BlockingFact, playbooks: &[Arc<Playbook>]) {
        if let (Some(node), FactKind::Repaired { run_id, playbook: name }) = (&fact.node, &fact.kind)
            && self.0.iter().all(|repair| repair.run_id != *run_id)
            && let Some(playbook) = playbooks.iter().find(|playbook| playbook.name == *name)
        {
            let playbook = Arc::clone(playbook);
            self.0.push(RecentRepair { run_id: run_id.clone(), playbook, node: node.clone(), run_ended_at: fact.at });
        }
    }

    /// Forgets the repairs on nodes that are being taken down on purpose, where a failure says nothing about the
    /// repair.
    pub(crate) fn forget_repairs_on_nodes(&mut self, taken_down: impl Fn(&NodeName) -> bool) {
        self.0.retain(|repair| !taken_down(&repair.node));
    }

    /// Returns a run of this playbook whose repair may not last: its finding is pending again or unknown.
    pub(crate) fn find_unconfirmed_repair(
        &self,
        playbook: &str,
        is_open_pending_or_unknown: impl Fn(&FindingKey) -> bool,
    ) -> Option<(&str, FindingKey)> {
        for repair in self.0.iter().filter(|repair| repair.playbook.name == playbook) {
            if let Some(finding) =
                repair.playbook.verification.finding_keys(&repair.node).find(&is_open_pending_or_unknown)
            {
                return Some((repair.run_id.as_str(), finding));
            }
        }
        None
    }

    /// Removes and returns the repairs whose finding has recurred. `open_since` returns when a finding opened.
    pub(crate) fn take_recurrences(
        &mut self,
        open_since: impl Fn(&FindingKey) -> Option<MonotonicTime>,
        now: MonotonicTime,
    ) -> Vec<Recurrence> {
        self.0.retain(|repair| repair.run_ended_at.age_at(now) <= RECURRENCE_WINDOW);
        let mut recurrences = Vec::new();
        self.0.retain(|repair| {
            let recurred =
                repair.playbook.verification.finding_keys(&repair.node).find(|key| open_since(key).is_some());
            let Some(finding) = recurred else { return true };
            recurrences.push(Recurrence {
                run_id: repair.run_id.clone(),
                finding,
                time_after_run: repair.run_ended_at.age_at(now),
            });
            false
        });
        recurrences
    }
}
