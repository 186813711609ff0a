//! Verifies that a node works with its renewed certificates, beyond the findings that the playbook lists.
//!
//! After an expiry, a node may not serve until other nodes have been renewed too, and defib's own certificates may have
//! expired as well. So only what is known counts against the renewal, except for an API server that worked before.

use super::ClusterEngine;
use super::active_run::ActiveRun;
use crate::diagnosis::DiagnosisRule;
use crate::diagnosis::apiserver::{certificate_expiring, controller_manager_down, scheduler_down};
use crate::observation::{NodeName, ProbeKind};
use crate::state::view::ClusterView;

/// The state of a node's API server before a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ApiserverState {
    Ready,
    /// Accepts connections, but is not known to be ready.
    Listening,
    Down,
}

impl ApiserverState {
    pub(super) fn of_node(view: &ClusterView<'_>, node: &NodeName) -> ApiserverState {
        if view.is_apiserver_ready(node) {
            ApiserverState::Ready
        } else if view.lookup_node_probe(node, ProbeKind::Apiserver).is_connection_refused() {
            ApiserverState::Down
        } else {
            ApiserverState::Listening
        }
    }
}

impl ClusterEngine {
    /// Returns why the renewal is not complete, as text to append to the node's name.
    pub(super) fn remaining_renewal_problem(&self, view: &ClusterView<'_>, run: &ActiveRun) -> Option<&'static str> {
        let node = &run.target_node;
        let is_present = |rule: &DiagnosisRule| {
            let finding = self.tracked_findings.get(&rule.finding_key(node));
            finding.is_some_and(|finding| finding.is_present_in_last_evaluation())
        };
        if is_present(&certificate_expiring::RULE) {
            return Some("still serves an old certificate");
        }
        if view.is_apiserver_ready(node) {
            let is_lease_stale = is_present(&controller_manager_down::RULE) || is_present(&scheduler_down::RULE);
            return is_lease_stale.then_some("still has no active controller manager or scheduler");
        }
        let lookup = view.lookup_node_probe(node, ProbeKind::Apiserver);
        let rejects_defib = lookup.has_target_process_responded() && lookup.probe_data().is_none();
        let must_serve = match run.pre_step_apiserver_state {
            ApiserverState::Ready => true,
            ApiserverState::Listening => view.nodes().iter().any(|peer| view.etcd_serves_linearizable_reads(peer)),
            ApiserverState::Down => false,
        };
        (must_serve && !rejects_defib).then_some("still has no ready API server")
    }
}
