//! Makes repairs respect the VIP's holder: decides when it has its turn, and whether it first hands the VIP over.

use std::time::Duration;

use super::ClusterEngine;
use super::playbook_selection::PlaybookEvaluation;
use crate::action::Action;
use crate::diagnosis::apiserver::is_vip_ready;
use crate::finding::StackLayer;
use crate::observation::NodeName;
use crate::playbook::Playbook;
use crate::reason::reason;
use crate::safety::blocker::{Blocker, UnblockCondition};
use crate::state::view::ClusterView;
use crate::time::MonotonicTime;

/// A node waits this long for one that should go first. A VIP takes longer to leave a holder that has failed.
const MAX_WAIT: Duration = Duration::from_secs(10);
/// After quorum has returned, every probe has had a new result within this time.
const PROBE_CATCH_UP_TIME: Duration = Duration::from_secs(6);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Turn {
    First,
    Any,
    Last,
}

/// The last holder gets a lost VIP back at once, while any other node must wait for it. Work on a node's API server
/// moves a working VIP, so it moves only once if its holder goes last.
pub(super) fn turn_of(view: &ClusterView<'_>, playbook: &Playbook, node: &NodeName) -> Turn {
    if view.vip_holder().or(view.observations.probe_history.last_known_vip_holder()) != Some(node) {
        return Turn::Any;
    }
    let is_api_down = view.apiserver_nodes().all(|node| !view.is_apiserver_ready(node));
    let stops_apiserver = playbook.steps.iter().any(|step| view.platform().disruption_caused_by(step).stops_apiserver);
    match playbook.trigger.rule.layer() {
        _ if is_vip_ready(view) && stops_apiserver => Turn::Last,
        _ if is_vip_ready(view) => Turn::Any,
        StackLayer::Vip => Turn::First,
        StackLayer::Apiserver if is_api_down => Turn::First,
        _ => Turn::Any,
    }
}

/// Whether the action stops the API server behind a working VIP that kube-vip can move first.
pub(super) fn must_hand_over_vip(view: &ClusterView<'_>, action: &Action, node: &NodeName) -> bool {
    view.platform().disruption_caused_by(action).stops_apiserver
        && is_vip_ready(view)
        && view.is_apiserver_ready(node)
        && view.holds_vip_lease(node)
        && view.is_kube_vip_container_running(node) == Some(true)
        && view.vip_successor(node).is_some()
}

/// Returns when nothing will block the playbook, if only time does, or results from before quorum returned.
fn unblocked_at(view: &ClusterView<'_>, evaluation: &PlaybookEvaluation) -> Option<MonotonicTime> {
    let liveness = &view.observations.etcd_member_liveness;
    let has_quorum_since = view.etcd_nodes().filter_map(|node| liveness.get(node).serving_since).min();
    let caught_up_at = has_quorum_since.map(|since| since + PROBE_CATCH_UP_TIME).filter(|at| view.now < *at);
    let blockers = evaluation.check_results.blockers.iter();
    let times = blockers.map(|blocker| match blocker.unblock_condition {
        UnblockCondition::AtTime(at) => Some(at),
        UnblockCondition::ProbeReturnsResult(_) => caught_up_at,
        _ => None,
    });
    times.collect::<Option<Vec<_>>>()?.into_iter().max()
}

impl ClusterEngine {
    /// Sorts the evaluations of one playbook. Blocks those whose predecessor is about to be unblocked.
    pub(super) fn order_by_turn(&self, view: &ClusterView<'_>, evaluations: &mut [PlaybookEvaluation]) {
        let turn = |evaluation: &PlaybookEvaluation| turn_of(view, &evaluation.playbook, &evaluation.node);
        evaluations.sort_by_key(turn);
        let is_imminent = |at: &MonotonicTime| *at <= view.now + MAX_WAIT;
        let imminent =
            |it: &PlaybookEvaluation| Some((turn(it), it.node.clone(), unblocked_at(view, it).filter(is_imminent)?));
        let Some((first_turn, first, at)) = evaluations.iter().find_map(imminent) else { return };
        for evaluation in evaluations {
            let is_running = self.current_run_of(&evaluation.playbook, &evaluation.node).is_some();
            if turn(evaluation) > first_turn && !is_running && evaluation.check_results.blockers.is_empty() {
                let reason = reason!("{node} goes first, because of the VIP", node = &first);
                evaluation.check_results.blockers.push(Blocker::not_triggered(reason, UnblockCondition::AtTime(at)));
            }
        }
    }
}
