//! Which servers of a cluster work, according to their liveness probes. The probes of the whole cluster use only those.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use defib_engine::observation::{
    NodeName, Observation, ProbeData, ProbeFailure, ProbeKind, ProbeOutcome, TimeoutStage,
};
use defib_system::timeout_clock::{StallExcludingInstant, timeout_at};
use tokio::sync::watch;

/// An older result is stale: it is from an earlier pass of a one-shot check, or the next probe hangs.
const MAX_AGE: Duration = Duration::from_secs(2);

/// The newest result for each server.
#[derive(Clone, Debug, Default)]
pub(super) struct ServerStates {
    /// When the result arrived, and its outcome unless the server was ready.
    apiservers: BTreeMap<NodeName, (Instant, Option<ProbeOutcome>)>,
    etcd_responses: BTreeMap<NodeName, bool>,
}

impl ServerStates {
    pub(super) fn is_apiserver_ready(&self, node: &NodeName) -> bool {
        self.apiservers.get(node).is_some_and(|(_, failure)| failure.is_none())
    }

    pub(super) fn is_etcd_responding(&self, node: &NodeName) -> bool {
        self.etcd_responses.get(node) == Some(&true)
    }

    /// Returns the outcome for a probe that has found no ready API server.
    pub(super) fn failure(&self) -> ProbeOutcome {
        let failure = self.apiservers.values().find_map(|(_, failure)| failure.clone());
        failure.unwrap_or(ProbeOutcome::Failed(ProbeFailure::Timeout(TimeoutStage::Response)))
    }
}

#[derive(Debug)]
pub(super) struct Readiness {
    apiserver_count: usize,
    states: watch::Sender<ServerStates>,
}

impl Readiness {
    pub(super) fn new(apiserver_count: usize) -> Readiness {
        Readiness { apiserver_count, states: watch::Sender::default() }
    }

    pub(super) fn record(&self, observation: &Observation) {
        let Some(node) = observation.target.node() else { return };
        let failure = match (observation.kind, &observation.outcome) {
            (ProbeKind::EtcdStatus, outcome) => {
                let responds = matches!(outcome, ProbeOutcome::Succeeded(_));
                return self.states.send_modify(|states| states.etcd_responses.extend([(node.clone(), responds)]));
            }
            (ProbeKind::Apiserver, ProbeOutcome::Succeeded(ProbeData::Apiserver(status))) if status.is_ready => None,
            (ProbeKind::Apiserver, ProbeOutcome::Succeeded(_)) => {
                Some(ProbeOutcome::Failed(ProbeFailure::ErrorStatus {
                    code: 500,
                    detail: "no API server is ready".to_owned(),
                }))
            }
            (ProbeKind::Apiserver, outcome) => Some(outcome.clone()),
            _ => return,
        };
        self.states.send_modify(|states| drop(states.apiservers.insert(node.clone(), (Instant::now(), failure))));
    }

    /// A one-shot check starts all probes at once. Waits briefly for every API server, then for the first ready one,
    /// and leaves a quarter of `timeout` to the caller.
    pub(super) async fn wait(&self, started: StallExcludingInstant, timeout: Duration) -> ServerStates {
        let mut receiver = self.states.subscribe();
        let now = Instant::now();
        let are_all_recent = |states: &ServerStates| {
            let recent = states.apiservers.values().filter(|(at, _)| now.saturating_duration_since(*at) < MAX_AGE);
            recent.count() == self.apiserver_count
        };
        let is_decided = |states: &ServerStates| {
            are_all_recent(states) || states.apiservers.values().any(|(_, failure)| failure.is_none())
        };
        // After a timeout, the results so far are used.
        let _ = timeout_at(started + timeout / 4, async { receiver.wait_for(are_all_recent).await.is_ok() }).await;
        let _ = timeout_at(started + timeout * 3 / 4, async { receiver.wait_for(is_decided).await.is_ok() }).await;
        self.states.borrow().clone()
    }
}
