//! How each API server last failed: since when it has not been ready, and which checks failed before it exited.
//!
//! A dead API server does not serve `/readyz`, so its last response is remembered until it is ready again. Bounded to
//! one entry per node. `diagnosis` draws the conclusions.

use std::time::Duration;

use crate::observation::{NodeName, Observation, ProbeData, ProbeFailure, ProbeKind, ProbeOutcome, UnknownStateCause};
use crate::state::apiserver_etcd_access_failures::is_etcd_readyz_check;
use crate::state::node_map::NodeMap;
use crate::time::MonotonicTime;

/// A starting API server is not ready for some seconds. One that still fails a check after this time is stuck.
const STUCK_AFTER: Duration = Duration::from_secs(20);
/// The check that fails during a graceful shutdown.
const SHUTDOWN_CHECK: &str = "shutdown";

/// The last failure of every API server.
#[derive(Clone, Debug, Default)]
pub(crate) struct ApiserverFailures(NodeMap<ApiserverFailure>);

/// The last failure of one API server.
#[derive(Clone, Debug, Default)]
pub(crate) struct ApiserverFailure {
    /// When it was last ready; without a credential, when its port last accepted a connection.
    pub(crate) last_ready_at: Option<MonotonicTime>,
    /// When it last responded in any way; without a credential, when its port last accepted a connection.
    pub(crate) last_responded_at: Option<MonotonicTime>,
    /// When its port was last closed: any later response comes from a new process.
    pub(crate) port_closed_at: Option<MonotonicTime>,
    /// The checks that failed in its last response.
    failing_checks: Vec<String>,
    /// When that process first reported not ready.
    first_failed_at: MonotonicTime,
    /// When that process last reported not ready.
    last_failed_at: MonotonicTime,
}

impl ApiserverFailure {
    /// Whether its port was closed a moment ago, and it has not been ready since.
    pub(crate) fn is_starting(&self, now: MonotonicTime) -> bool {
        self.last_ready_at < self.port_closed_at
            && self.port_closed_at.is_some_and(|at| now.duration_since(at) < STUCK_AFTER)
    }

    /// Whether its last response listed etcd among the failing checks.
    pub(crate) fn failed_etcd_check(&self) -> bool {
        self.failing_checks.iter().any(|check| is_etcd_readyz_check(check))
    }

    /// Returns the checks on which it was stuck until its last response, unless etcd was among them.
    pub(crate) fn stuck_non_etcd_readyz_checks(&self) -> Option<String> {
        let failed_for = self.last_failed_at.duration_since(self.first_failed_at);
        if failed_for < STUCK_AFTER || self.failed_etcd_check() || self.failing_checks.is_empty() {
            return None;
        }
        Some(self.failing_checks.join(", "))
    }
}

impl ApiserverFailures {
    pub(crate) fn get(&self, node: &NodeName) -> Option<&ApiserverFailure> {
        self.0.get(node)
    }

    /// Updates the failures from one observation.
    pub(crate) fn record(&mut self, observation: &Observation) {
        let (Some(node), ProbeKind::Apiserver) = (observation.target.node(), observation.kind) else { return };
        let failure = self.0.get_or_default(node);
        let at = observation.finished_at;
        if is_response(&observation.outcome) {
            failure.last_responded_at = Some(at);
        }
        match &observation.outcome {
            ProbeOutcome::Succeeded(ProbeData::Apiserver(status)) if status.is_ready => {
                failure.last_ready_at = Some(at);
                failure.failing_checks.clear();
            }
            ProbeOutcome::Succeeded(ProbeData::Apiserver(status))
                if status.failing_checks.iter().all(|check| check != SHUTDOWN_CHECK) =>
            {
                let is_ongoing =
                    !failure.failing_checks.is_empty() && failure.port_closed_at < Some(failure.last_failed_at);
                if !is_ongoing {
                    failure.first_failed_at = at;
                }
                failure.last_failed_at = at;
                failure.failing_checks.clone_from(&status.failing_checks);
            }
            ProbeOutcome::Unknown(UnknownStateCause::NoCredential | UnknownStateCause::Unauthorized(_)) => {
                failure.last_ready_at = Some(at)
            }
            ProbeOutcome::Failed(ProbeFailure::ConnectionRefused) => failure.port_closed_at = Some(at),
            _ => {}
        }
    }
}

fn is_response(outcome: &ProbeOutcome) -> bool {
    match outcome {
        ProbeOutcome::Succeeded(_) => true,
        ProbeOutcome::Failed(failure) => failure.is_unusable_response(),
        ProbeOutcome::Unknown(cause) => {
            matches!(cause, UnknownStateCause::NoCredential | UnknownStateCause::Unauthorized(_))
        }
    }
}
