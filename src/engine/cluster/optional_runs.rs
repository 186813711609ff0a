//! The playbooks that repair no fault themselves: a leadership transfer that prepares a repair, and routine work. The
//! status lists them only if they can start.

use super::ClusterEngine;
use super::playbook_selection::PlaybookEvaluation;
use crate::action::Action;
use crate::finding::FindingKey;
use crate::playbook::Playbook;

fn is_optional(playbook: &Playbook) -> bool {
    playbook.is_preparatory_leader_move() || playbook.mutating_step().is_some_and(Action::is_routine)
}

impl ClusterEngine {
    /// Whether the evaluation is of an optional run that cannot start automatically.
    pub(super) fn is_non_automatic_optional_run(&self, evaluation: &PlaybookEvaluation) -> bool {
        let PlaybookEvaluation { playbook, node, .. } = evaluation;
        is_optional(playbook)
            && self.current_run_of(playbook, node).is_none()
            && (evaluation.is_unneeded_optional_run() || !self.settings.allowed_playbooks.contains(&playbook.name))
    }

    /// Routine work waits while the cluster has any fault.
    pub(super) fn fault_that_postpones(&self, playbook: &Playbook) -> Option<&FindingKey> {
        playbook.mutating_step().filter(|action| action.is_routine())?;
        let mut findings = self.tracked_findings.active_or_recent();
        findings
            .find(|(_, tracked)| tracked.rule.severity.is_outage_or_degraded() && tracked.open_since().is_some())
            .map(|(key, _)| key)
    }
}

impl PlaybookEvaluation {
    pub(super) fn is_unneeded_optional_run(&self) -> bool {
        is_optional(&self.playbook) && self.check_results.is_not_applicable()
    }
}
