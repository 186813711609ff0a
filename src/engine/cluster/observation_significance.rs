//! Decides whether an observation is significant enough to trigger an immediate *poll* (a re-evaluation of the
//! cluster by the engine).
//!
//! Every observation triggers a poll while a fault awaits confirmation or a repair is in progress. At other times only
//! a significant one does, and the others wait for the next regular poll. A lasting outage therefore costs little more
//! than a healthy cluster.
//!
//! Values that change constantly (raft index, latency, bytes, load) are not significant by themselves: the rules that
//! read them wait for seconds anyway.

use std::time::Duration;

use crate::diagnosis::DiagnosisRule;
use crate::observation::{JobResult, KernelLog, KubeletLog, Observation, ProbeData, ProbeKind, ProbeOutcome};

/// Most rules read one of the probes that run at least this often.
const LIVENESS_PROBE_INTERVAL: Duration = Duration::from_secs(2);

/// How an observation differs from the previous one of the same probe, from least to most.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ObservationChange {
    Unchanged,
    /// Only values that change constantly differ.
    VolatileValues,
    /// The ages of leases differ. They change constantly too, but the rules that read them do not wait long.
    LeaseAges,
    /// There is no previous observation, or defib was too overloaded to take one of the two.
    NotComparable,
    Significant,
}

pub(crate) fn classify_change(previous: Option<&Observation>, current: &Observation) -> ObservationChange {
    let Some(previous) = previous else { return ObservationChange::NotComparable };
    match (&previous.outcome, &current.outcome) {
        (previous, current) if previous == current => ObservationChange::Unchanged,
        (
            ProbeOutcome::Succeeded(_),
            ProbeOutcome::Succeeded(ProbeData::EtcdNodeLeases(_) | ProbeData::LeaderLeasesFromEtcd(_)),
        ) => ObservationChange::LeaseAges,
        (ProbeOutcome::Succeeded(previous), ProbeOutcome::Succeeded(current))
            if !probe_data_differs_significantly(previous, current) =>
        {
            ObservationChange::VolatileValues
        }
        (previous, current) if previous.is_due_to_defib_overload() || current.is_due_to_defib_overload() => {
            ObservationChange::NotComparable
        }
        _ => ObservationChange::Significant,
    }
}

/// Whether an observation needs a poll at once outside the steady state: more than its volatile values changed, or the
/// previous observation was stale when it arrived.
pub(crate) fn is_significant(change: ObservationChange, previous: Option<&Observation>, current: &Observation) -> bool {
    let was_stale =
        |previous: &Observation| current.finished_at.duration_since(previous.finished_at) > current.kind.max_age();
    change > ObservationChange::VolatileValues || previous.is_some_and(was_stale)
}

/// Whether a change that is not significant, in a probe of this kind, can change the rule's verdict. The volatile
/// values of the liveness probes matter only to rules that compare them with a threshold.
pub(crate) fn depends_on_volatile_values(rule: &DiagnosisRule, kind: ProbeKind) -> bool {
    rule.probe_kinds.contains(&kind) && (kind.interval() > LIVENESS_PROBE_INTERVAL || !rule.thresholds.is_empty())
}

fn probe_data_differs_significantly(previous: &ProbeData, current: &ProbeData) -> bool {
    match (previous, current) {
        (ProbeData::EtcdRead { .. }, ProbeData::EtcdRead { .. })
        | (ProbeData::EtcdMetrics(_), ProbeData::EtcdMetrics(_))
        | (ProbeData::MachineMetrics(_), ProbeData::MachineMetrics(_))
        | (ProbeData::ControlPlaneObjects(_), ProbeData::ControlPlaneObjects(_))
        | (ProbeData::ReceivedLogs(_), ProbeData::ReceivedLogs(_))
        | (ProbeData::Counters(_), ProbeData::Counters(_))
        | (ProbeData::DatastoreCompaction(_), ProbeData::DatastoreCompaction(_))
        | (ProbeData::NodeConsistency(_), ProbeData::NodeConsistency(_))
        | (ProbeData::HypervisorHost(_), ProbeData::HypervisorHost(_)) => false,
        (ProbeData::EtcdStatus(old), ProbeData::EtcdStatus(new)) => {
            (old.cluster_id, old.member_id, old.leader_id, old.raft_term, old.is_learner)
                != (new.cluster_id, new.member_id, new.leader_id, new.raft_term, new.is_learner)
                || old.errors != new.errors
                || old.version != new.version
        }
        (ProbeData::Apiserver(old), ProbeData::Apiserver(new)) => {
            (old.is_ready, old.is_live, old.certificate_not_after)
                != (new.is_ready, new.is_live, new.certificate_not_after)
                || old.failing_checks != new.failing_checks
                || old.certificate_sha256 != new.certificate_sha256
        }
        (ProbeData::Vip(old), ProbeData::Vip(new)) => {
            (old.is_ready, old.certificate_not_after) != (new.is_ready, new.certificate_not_after)
                || old.certificate_sha256 != new.certificate_sha256
        }
        (ProbeData::KubeletLog(old), ProbeData::KubeletLog(new)) => {
            let backoff_duration =
                |log: &KubeletLog| log.apiserver_back_off.as_ref().map(|back_off| back_off.wait_duration);
            let start_failure_kind = |log: &KubeletLog| log.pod_start_failure.as_ref().map(|failure| failure.kind);
            let exit_cause = |log: &KubeletLog| log.last_container_exit.as_ref().map(|exit| exit.cause);
            backoff_duration(old) != backoff_duration(new)
                || start_failure_kind(old) != start_failure_kind(new)
                || exit_cause(old) != exit_cause(new)
        }
        (ProbeData::KernelLog(old), ProbeData::KernelLog(new)) => {
            let counts = |log: &KernelLog| (log.oom_kills.len(), log.disk_errors.len(), log.kernel_faults.len());
            counts(old) != counts(new)
        }
        (ProbeData::Jobs(old), ProbeData::Jobs(new)) => {
            old.iter().map(JobResult::miss).ne(new.iter().map(JobResult::miss))
        }
        (ProbeData::Workers(old), ProbeData::Workers(new)) => {
            (old.total_count, old.lost_count) != (new.total_count, new.lost_count)
        }
        (ProbeData::HypervisorVm(old), ProbeData::HypervisorVm(new)) => {
            (&old.host, &old.state, &old.config_lock, &old.running_task, &old.ha_state, old.cpu_units)
                != (&new.host, &new.state, &new.config_lock, &new.running_task, &new.ha_state, new.cpu_units)
                || (old.is_qemu_responding, &old.stopped_by) != (new.is_qemu_responding, &new.stopped_by)
                || old.describe_if_down_or_hung().is_some() != new.describe_if_down_or_hung().is_some()
        }
        (previous, current) => previous != current,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::observation::{ApiserverStatus, EtcdStatus, ProbeFailure, UnknownStateCause};
    use crate::testing::node_observation;
    use crate::time::MonotonicTime;

    fn observation_at(at_ms: u64, kind: ProbeKind, outcome: ProbeOutcome) -> Observation {
        node_observation("cp1", kind, MonotonicTime(at_ms), outcome)
    }

    fn is_significant_change(previous: Option<&Observation>, current: &Observation) -> bool {
        is_significant(classify_change(previous, current), previous, current)
    }

    fn etcd_status(raft_index: u64, leader_id: u64) -> ProbeOutcome {
        ProbeOutcome::Succeeded(ProbeData::EtcdStatus(EtcdStatus { raft_index, leader_id, ..EtcdStatus::default() }))
    }

    #[test]
    fn first_late_and_changed_observations_are_significant() {
        let kind = ProbeKind::EtcdStatus;
        let first = observation_at(0, kind, etcd_status(1, 7));
        assert!(is_significant_change(None, &first));
        assert!(!is_significant_change(Some(&first), &observation_at(1_000, kind, etcd_status(2, 7))));
        assert!(is_significant_change(Some(&first), &observation_at(1_000, kind, etcd_status(2, 8))));
        assert!(is_significant_change(Some(&first), &observation_at(60_000, kind, etcd_status(2, 7))));
        let refused = observation_at(1_000, kind, ProbeOutcome::Failed(ProbeFailure::ConnectionRefused));
        assert!(is_significant_change(Some(&first), &refused));
        assert!(!is_significant_change(
            Some(&refused),
            &observation_at(2_000, kind, ProbeOutcome::Failed(ProbeFailure::ConnectionRefused))
        ));
        assert!(is_significant_change(
            Some(&refused),
            &observation_at(2_000, kind, ProbeOutcome::Failed(ProbeFailure::ConnectionReset))
        ));
        assert!(is_significant_change(
            Some(&refused),
            &observation_at(2_000, kind, ProbeOutcome::Unknown(UnknownStateCause::Unauthorized(String::new())))
        ));
    }

    #[test]
    fn readiness_is_significant_and_latency_is_not() {
        let kind = ProbeKind::Apiserver;
        let apiserver_status = |is_ready, latency_ms| {
            let readyz_latency = Duration::from_millis(latency_ms);
            ProbeOutcome::Succeeded(ProbeData::Apiserver(ApiserverStatus {
                is_ready,
                readyz_latency,
                ..ApiserverStatus::default()
            }))
        };
        let before = observation_at(0, kind, apiserver_status(true, 1));
        assert!(!is_significant_change(Some(&before), &observation_at(1_000, kind, apiserver_status(true, 900))));
        assert!(is_significant_change(Some(&before), &observation_at(1_000, kind, apiserver_status(false, 1))));
    }
}
