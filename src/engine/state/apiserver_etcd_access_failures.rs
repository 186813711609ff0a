//! API servers that cannot use etcd although the etcd member on their own node, or an external etcd, works.
//!
//! An API server exits when its etcd client certificate has expired, or when a firewall blocks its connection to etcd.
//! A restart by the kubelet does not help. After the exit, `/readyz` no longer reports the cause, so defib remembers
//! the earlier response. After an election, or when quorum returns, an API server lags by seconds, so a failure counts
//! only if it lasts. Bounded to one entry per node.

use std::time::Duration;

use crate::observation::{ApiserverStatus, NodeName, Observation, ProbeData};
use crate::state::node_map::NodeMap;
use crate::time::{MonotonicTime, SignedMonotonicTime};

/// A failure counts when it has lasted this long.
pub(crate) const MIN_ETCD_ACCESS_FAILURE_DURATION: Duration = Duration::from_secs(30);
/// A failure is remembered this long. An operator should replace a certificate within it, and after a repair the next
/// start of the API server shows the result.
const RETENTION: Duration = Duration::from_secs(3_600);

/// For each node: since when, and until when, its API server failed to use etcd while etcd worked.
#[derive(Clone, Debug, Default)]
pub struct EtcdAccessFailures(NodeMap<(SignedMonotonicTime, SignedMonotonicTime)>);

impl EtcdAccessFailures {
    /// Updates the failures from one observation. `etcd_serves` tells whether a linearizable read through the same
    /// node's member just succeeded.
    pub fn record(&mut self, observation: &Observation, etcd_serves: bool) {
        let Some((node, ProbeData::Apiserver(apiserver))) = observation.node_and_data() else { return };
        if !etcd_serves || !has_failing_etcd_check(apiserver) {
            self.0.remove(node);
            return;
        }
        let at = observation.finished_at.into();
        let (_, until) = self.0.get_or_insert_with(node, || (at, at));
        *until = at.max(*until);
    }

    /// Returns how long ago a node's API server last failed to use a working etcd. `None` if the failure was too short,
    /// or the API server has worked since.
    pub fn last_failure_age(&self, node: &NodeName, now: MonotonicTime) -> Option<Duration> {
        Some(self.last_lasting_failure_at(node)?.age_at(now)).filter(|age| *age < RETENTION)
    }

    pub(crate) fn last_lasting_failure_at(&self, node: &NodeName) -> Option<SignedMonotonicTime> {
        let (since, until) = *self.0.get(node)?;
        (until.abs_diff(since) >= MIN_ETCD_ACCESS_FAILURE_DURATION).then_some(until)
    }

    pub(crate) fn restore_failure(&mut self, node: NodeName, at: SignedMonotonicTime) {
        self.0.insert(node, (at.earlier_by(MIN_ETCD_ACCESS_FAILURE_DURATION), at));
    }
}

/// Whether the API server reports etcd among its failing checks.
pub(crate) fn has_failing_etcd_check(apiserver: &ApiserverStatus) -> bool {
    !apiserver.is_ready && apiserver.failing_checks.iter().any(|check| is_etcd_readyz_check(check))
}

/// Whether this `/readyz` check queries etcd.
pub(crate) fn is_etcd_readyz_check(check: &str) -> bool {
    matches!(check, "etcd" | "etcd-readiness")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::observation::{ProbeKind, ProbeOutcome};
    use crate::testing::node_observation;

    #[test]
    fn only_lasting_failures_while_etcd_serves_count() {
        let failure_age = |samples: &[(u64, bool, &str)], at_s: u64| {
            let mut access = EtcdAccessFailures::default();
            for (at_s, serves, failing) in samples {
                let at = MonotonicTime(at_s * 1_000);
                let status = ApiserverStatus {
                    is_ready: failing.is_empty(),
                    failing_checks: failing.split_whitespace().map(str::to_owned).collect(),
                    ..ApiserverStatus::default()
                };
                let outcome = ProbeOutcome::Succeeded(ProbeData::Apiserver(status));
                access.record(&node_observation("cp1", ProbeKind::Apiserver, at, outcome), *serves);
            }
            access.last_failure_age(&"cp1".to_owned(), MonotonicTime(at_s * 1_000)).map(|age| age.as_secs())
        };
        assert_eq!(failure_age(&[(0, true, "etcd"), (31, true, "etcd etcd-readiness")], 100), Some(69));
        assert_eq!(failure_age(&[(0, true, "etcd"), (5, true, "etcd")], 100), None, "an election");
        assert_eq!(failure_age(&[(0, false, "etcd"), (31, true, "etcd")], 100), None, "etcd was not serving");
        assert_eq!(failure_age(&[(0, true, "etcd"), (31, true, "etcd"), (32, true, "")], 100), None, "recovered");
        assert_eq!(failure_age(&[(0, true, "informer-sync"), (31, true, "informer-sync")], 100), None);
        assert_eq!(failure_age(&[(0, true, "etcd"), (31, true, "etcd")], 4_000), None, "the failure has expired");
    }
}
