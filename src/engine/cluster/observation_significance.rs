//! Decides whether an observation is significant enough to trigger an immediate poll.
//!
//! While no outage is pending and nothing is in progress, only a significant observation does. Otherwise the cluster is
//! polled when a wait or a blocker ends, or after a second. A lasting outage therefore costs little more than none.
//!
//! Values that change constantly (raft index, latency, bytes, load) are not significant by themselves: the rules that
//! read them wait for seconds anyway. `diagnosis` interprets observations, and `cluster` decides when all of them
//! count.

use crate::observation::{KernelLog, KubeletLog, Observation, ProbeData, ProbeOutcome};

/// Whether the observation differs from the previous one in more than volatile values, or the previous one was stale.
pub(crate) fn is_significant_change(previous: Option<&Observation>, current: &Observation) -> bool {
    let Some(previous) = previous else { return true };
    if current.finished_at.duration_since(previous.finished_at) > current.kind.max_age() {
        return true;
    }
    match (&previous.outcome, &current.outcome) {
        (ProbeOutcome::Healthy(previous), ProbeOutcome::Healthy(current)) => {
            probe_data_differs_significantly(previous, current)
        }
        (previous, current) => previous != current,
    }
}

fn probe_data_differs_significantly(previous: &ProbeData, current: &ProbeData) -> bool {
    match (previous, current) {
        (ProbeData::EtcdRead { .. }, ProbeData::EtcdRead { .. })
        | (ProbeData::EtcdMetrics(_), ProbeData::EtcdMetrics(_))
        | (ProbeData::MachineMetrics(_), ProbeData::MachineMetrics(_))
        | (ProbeData::ControlPlaneObjects(_), ProbeData::ControlPlaneObjects(_))
        | (ProbeData::HypervisorHost(_), ProbeData::HypervisorHost(_)) => false,
        (ProbeData::EtcdStatus(a), ProbeData::EtcdStatus(b)) => {
            (a.cluster_id, a.member_id, a.leader_id, a.raft_term, a.is_learner)
                != (b.cluster_id, b.member_id, b.leader_id, b.raft_term, b.is_learner)
                || a.errors != b.errors
                || a.version != b.version
        }
        (ProbeData::Apiserver(a), ProbeData::Apiserver(b)) => {
            (a.is_ready, a.is_live, a.certificate_not_after) != (b.is_ready, b.is_live, b.certificate_not_after)
                || a.failing_checks != b.failing_checks
                || a.certificate_sha256 != b.certificate_sha256
        }
        (ProbeData::Vip(a), ProbeData::Vip(b)) => {
            (a.is_ready, a.certificate_not_after) != (b.is_ready, b.certificate_not_after)
                || a.certificate_sha256 != b.certificate_sha256
        }
        (ProbeData::KubeletLog(a), ProbeData::KubeletLog(b)) => {
            let length = |log: &KubeletLog| log.apiserver_back_off.as_ref().map(|back_off| back_off.wait_duration);
            let problem = |log: &KubeletLog| log.pod_start_failure.as_ref().map(|problem| problem.kind);
            let exit_cause = |log: &KubeletLog| log.last_container_exit.as_ref().map(|exit| exit.cause);
            length(a) != length(b) || problem(a) != problem(b) || exit_cause(a) != exit_cause(b)
        }
        (ProbeData::KernelLog(a), ProbeData::KernelLog(b)) => {
            let counts = |log: &KernelLog| (log.oom_kills.len(), log.disk_errors.len(), log.stalls.len());
            counts(a) != counts(b)
        }
        (ProbeData::Workers(a), ProbeData::Workers(b)) => {
            (a.total_count, a.lost_count) != (b.total_count, b.lost_count)
        }
        (ProbeData::Logs(_), ProbeData::Logs(_)) => false,
        (ProbeData::HypervisorVm(a), ProbeData::HypervisorVm(b)) => {
            (&a.host, &a.state, &a.config_lock, &a.running_task, &a.ha_state, a.cpu_units)
                != (&b.host, &b.state, &b.config_lock, &b.running_task, &b.ha_state, b.cpu_units)
                || (a.qmp_responds, &a.stopped_by) != (b.qmp_responds, &b.stopped_by)
                || a.describe_problem().is_some() != b.describe_problem().is_some()
        }
        (previous, current) => previous != current,
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::observation::{
        ApiserverStatus, EtcdStatus, ProbeAccessRoute, ProbeFailure, ProbeKind, ProbeTarget, UnknownStateCause,
    };
    use crate::time::MonotonicTime;

    fn outcome(at_ms: u64, kind: ProbeKind, outcome: ProbeOutcome) -> Observation {
        let target = ProbeTarget::Node("prod".to_owned(), "cp1".to_owned());
        Observation {
            target,
            path: ProbeAccessRoute::NodeAddress,
            kind,
            sent_at: MonotonicTime(at_ms),
            finished_at: MonotonicTime(at_ms),
            outcome,
        }
    }

    fn status(index: u64, leader: u64) -> ProbeOutcome {
        ProbeOutcome::Healthy(ProbeData::EtcdStatus(EtcdStatus {
            raft_index: index,
            leader_id: leader,
            ..EtcdStatus::default()
        }))
    }

    #[test]
    fn first_late_and_changed_observations_are_significant() {
        let kind = ProbeKind::EtcdStatus;
        let first = outcome(0, kind, status(1, 7));
        assert!(is_significant_change(None, &first));
        assert!(!is_significant_change(Some(&first), &outcome(1_000, kind, status(2, 7))));
        assert!(is_significant_change(Some(&first), &outcome(1_000, kind, status(2, 8))));
        assert!(is_significant_change(Some(&first), &outcome(60_000, kind, status(2, 7))));
        let refused = outcome(1_000, kind, ProbeOutcome::Unhealthy(ProbeFailure::ConnectionRefused));
        assert!(is_significant_change(Some(&first), &refused));
        assert!(!is_significant_change(
            Some(&refused),
            &outcome(2_000, kind, ProbeOutcome::Unhealthy(ProbeFailure::ConnectionRefused))
        ));
        assert!(is_significant_change(
            Some(&refused),
            &outcome(2_000, kind, ProbeOutcome::Unhealthy(ProbeFailure::ConnectionReset))
        ));
        assert!(is_significant_change(
            Some(&refused),
            &outcome(2_000, kind, ProbeOutcome::Unknown(UnknownStateCause::Unauthorized(String::new())))
        ));
    }

    #[test]
    fn readiness_is_significant_and_latency_is_not() {
        let kind = ProbeKind::Apiserver;
        let ready = |ready, took_ms| {
            let took = Duration::from_millis(took_ms);
            ProbeOutcome::Healthy(ProbeData::Apiserver(ApiserverStatus {
                is_ready: ready,
                readyz_latency: took,
                ..ApiserverStatus::default()
            }))
        };
        let before = outcome(0, kind, ready(true, 1));
        assert!(!is_significant_change(Some(&before), &outcome(1_000, kind, ready(true, 900))));
        assert!(is_significant_change(Some(&before), &outcome(1_000, kind, ready(false, 1))));
    }
}
