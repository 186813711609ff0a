//! Supports the playbooks that transfer etcd leadership before another playbook repairs the leader's node.

use super::ClusterEngine;
use super::escalation::EscalationPosition;
use crate::interface::command::ManualRunOptions;
use crate::observation::{EtcdStatus, NodeName};
use crate::playbook::Playbook;
use crate::state::view::ClusterView;
use crate::time::ClockReading;

impl ClusterEngine {
    /// Returns the playbooks for the finding of `transfer` whose trigger is met and whose escalation level is reached.
    pub(super) fn repairs_awaiting_leader_move(
        &self,
        transfer: &Playbook,
        node: &NodeName,
        request: Option<&ManualRunOptions>,
        now: ClockReading,
    ) -> Vec<&Playbook> {
        if !transfer.is_preparatory_leader_move() {
            return Vec::new();
        }
        let Some(tracked) = self.tracked_findings.get(&transfer.trigger.rule.finding_key(node)) else {
            return Vec::new();
        };
        let Some(since) = tracked.debouncer().open_since_excluding_unknown() else { return Vec::new() };
        let skips_escalation = request.is_some_and(|request| request.skip_trigger_wait);
        let is_due = |repair: &&Playbook| {
            repair.trigger.rule.name == transfer.trigger.rule.name
                && !repair.is_preparatory_leader_move()
                && !repair.is_manual_only()
                && self.trigger_blocker(repair, tracked, since, request, now).is_none()
                && (skips_escalation || matches!(self.escalation_position(repair, node), EscalationPosition::Eligible))
        };
        self.action_policy.playbooks.iter().map(|playbook| &**playbook).filter(is_due).collect()
    }
}

/// Returns why the transfer is not verified, as text to append to the node's name.
pub(super) fn remaining_leader_move_problem(view: &ClusterView<'_>, node: &NodeName) -> Option<&'static str> {
    let is_follower = |status: &EtcdStatus| status.leader_id != 0 && status.leader_id != status.member_id;
    if view.node_probe_data::<EtcdStatus>(node).is_ok_and(is_follower) && view.etcd_serves_linearizable_reads(node) {
        return None;
    }
    Some("is still not a healthy etcd follower")
}
