//! Reuses the results of SSH probes while a node is healthy, because each request starts processes on the node.
//!
//! A reused result keeps the time of its request, so no safety check takes it for a new one. Any sign of a fault
//! restores the normal probe intervals.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use defib_engine::observation::{
    LifecycleStage, NodeService, Observation, ProbeAccessRoute, ProbeData, ProbeKind, ProbeOutcome, ProbeTarget,
    apiserver_runs_without_port_conflict,
};
use defib_engine::time::MonotonicTime;

/// The last result of each probe, and when it expires.
#[derive(Debug, Default)]
pub(super) struct SshResultCache(Mutex<BTreeMap<(ProbeTarget, ProbeKind), (Observation, MonotonicTime)>>);

impl SshResultCache {
    pub(super) fn get(&self, target: &ProbeTarget, kind: ProbeKind, now: MonotonicTime) -> Option<Observation> {
        let results = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let (observation, _) = results.get(&(target.clone(), kind)).filter(|(_, expires_at)| now < *expires_at)?;
        Some(Observation { access_route: ProbeAccessRoute::Cached, finished_at: now, ..observation.clone() })
    }

    /// Records any observation, including those of the API servers, etcd and the VIP.
    pub(super) fn record(&self, observation: &Observation) {
        let Observation { target, kind, outcome, .. } = observation;
        let mut results = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if is_sign_of_fault(observation) {
            let is_affected = |node: &ProbeTarget| match target {
                ProbeTarget::Vip(cluster) => node.cluster() == Some(cluster),
                _ => node == target,
            };
            results.retain(|(node, _), _| !is_affected(node));
        } else if observation.access_route == ProbeAccessRoute::Ssh {
            results.insert((target.clone(), *kind), (observation.clone(), observation.sent_at + reuse_period(outcome)));
        }
    }
}

fn is_sign_of_fault(observation: &Observation) -> bool {
    let works = |service: &NodeService| service.is_running() && service.is_healthy != Some(false);
    match &observation.outcome {
        ProbeOutcome::Healthy(ProbeData::Apiserver(status)) => !status.is_ready,
        ProbeOutcome::Healthy(ProbeData::NodeServices(listed)) => !listed.services.iter().all(works),
        ProbeOutcome::Healthy(_) => false,
        _ if observation.kind == ProbeKind::NodeServices => true,
        ProbeOutcome::Unhealthy(_) => {
            matches!(observation.kind, ProbeKind::Apiserver | ProbeKind::EtcdStatus | ProbeKind::Vip)
        }
        ProbeOutcome::Unknown(_) => false,
    }
}

/// Returns how long a result is reused. The odd values make it expire between two scheduled probes, not just at one.
fn reuse_period(outcome: &ProbeOutcome) -> Duration {
    let ProbeOutcome::Healthy(data) = outcome else { return Duration::ZERO };
    Duration::from_secs(match data {
        ProbeData::NodeServices(_) => 12,
        ProbeData::NodeContainers(containers) if apiserver_runs_without_port_conflict(containers) => 57,
        ProbeData::LifecycleStage(LifecycleStage::Running)
        | ProbeData::MachineIdentity(_)
        | ProbeData::KernelLog(_) => 57,
        _ => 0,
    })
}

#[cfg(test)]
mod tests {
    use defib_engine::observation::ProbeFailure;

    use super::*;

    #[test]
    fn result_keeps_its_request_time_until_it_expires_or_a_fault_appears() {
        let node = |name: &str| ProbeTarget::Node("prod".to_owned(), name.to_owned());
        let kind = ProbeKind::NodeServices;
        let healthy = Observation {
            target: node("cp1"),
            access_route: ProbeAccessRoute::Ssh,
            kind,
            sent_at: MonotonicTime(1_000),
            finished_at: MonotonicTime(1_100),
            outcome: ProbeOutcome::Healthy(kind.empty_probe_data()),
        };
        for (target, failed_kind, is_kept) in [
            (node("cp2"), ProbeKind::Apiserver, true),
            (node("cp1"), ProbeKind::Apiserver, false),
            (node("cp1"), ProbeKind::NodeServices, false),
            (ProbeTarget::Vip("prod".to_owned()), ProbeKind::Vip, false),
        ] {
            let cache = SshResultCache::default();
            let sent_at = |now_ms| cache.get(&node("cp1"), kind, MonotonicTime(now_ms)).map(|cached| cached.sent_at);
            cache.record(&healthy);
            assert_eq!((sent_at(6_000), sent_at(60_000)), (Some(healthy.sent_at), None));
            let outcome = ProbeOutcome::Unhealthy(ProbeFailure::ConnectionRefused);
            cache.record(&Observation { target, kind: failed_kind, outcome, ..healthy.clone() });
            assert_eq!(sent_at(6_000).is_some(), is_kept, "{failed_kind:?}");
        }
    }
}
