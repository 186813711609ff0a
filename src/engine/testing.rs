//! Fixtures that the unit tests of several modules share.

use std::time::Duration;

use crate::action::Action;
use crate::interface::settings::ClusterSettings;
use crate::observation::{
    ClusterId, NodeService, Observation, ProbeAccessRoute, ProbeData, ProbeKind, ProbeOutcome, ProbeTarget,
};
use crate::platform::talos;
use crate::playbook::{Playbook, Verification};
use crate::safety::action_ledger::ActionLedger;
use crate::safety::rate_limit::PlaybookLimits;
use crate::state::store::ObservationStore;
use crate::state::view::{ClusterView, CrossClusterContext};
use crate::time::{ClockReading, MonotonicTime};

/// Builds the result of a probe that was sent and finished at `at`.
pub(crate) fn observation_at(
    target: ProbeTarget,
    kind: ProbeKind,
    at: MonotonicTime,
    outcome: ProbeOutcome,
) -> Observation {
    Observation { target, access_route: ProbeAccessRoute::NodeAddress, kind, sent_at: at, finished_at: at, outcome }
}

/// Like [`observation_at`], for a node of the cluster `prod`.
pub(crate) fn node_observation(node: &str, kind: ProbeKind, at: MonotonicTime, outcome: ProbeOutcome) -> Observation {
    observation_at(ProbeTarget::Node("prod".to_owned(), node.to_owned()), kind, at, outcome)
}

/// Builds a response of the Talos API on `cp1`.
pub(crate) fn cp1_talos_response(kind: ProbeKind, at: MonotonicTime, data: ProbeData) -> Observation {
    let observation = node_observation("cp1", kind, at, ProbeOutcome::Succeeded(data));
    Observation { access_route: ProbeAccessRoute::TalosApi, ..observation }
}

/// Builds a Talos service that has passed its health check since it last started.
pub(crate) fn talos_service(id: &str, state: &str, is_healthy: Option<bool>) -> NodeService {
    talos::with_derived_role_and_state(NodeService {
        was_healthy_since_start: true,
        id: id.to_owned(),
        state_name: state.to_owned(),
        is_healthy,
        ..NodeService::default()
    })
}

/// Builds a playbook named `p` that requires no opt-in checks.
pub(crate) fn single_step_playbook(step: Action, limits: PlaybookLimits) -> Playbook {
    let rule = crate::diagnosis::ALL_RULES[0];
    Playbook {
        limits,
        verification: Verification {
            rules_to_clear: vec![rule],
            clear_timeout: Duration::from_secs(180),
            stay_clear_duration: Duration::from_secs(20),
        },
        ..Playbook::with_single_step("p", rule, step)
    }
}

/// Builds the daemon's view of the only monitored cluster.
pub(crate) fn cluster_view<'a>(
    cluster: &'a ClusterId,
    settings: &'a ClusterSettings,
    observations: &'a ObservationStore,
    action_ledger: &'a ActionLedger,
    now: ClockReading,
) -> ClusterView<'a> {
    ClusterView {
        cluster,
        settings,
        observations,
        action_ledger,
        fleet: CrossClusterContext::default(),
        now: now.monotonic,
        wall_clock_now: now.wall,
        rejects_stale_observations: true,
        extends_max_age_of_timeouts: false,
        unauthenticated_kernel_log: None,
    }
}
