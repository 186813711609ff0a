//! Whether the scheduler and the controller manager renew their leases.
//!
//! From the second poll on, a changed revision shows that a lease was renewed. The first poll compares the time in the
//! lease with the newest time among the leases of the API servers and these two leaders. The cluster's clocks wrote all
//! of these times, so defib's own clock is irrelevant. The engine interprets the result.

use std::collections::BTreeMap;
use std::sync::PoisonError;
use std::time::{Duration, Instant};

use defib_engine::observation::{CONTROLLER_MANAGER_POD_NAME, LeaderElectionLeases, SCHEDULER_POD_NAME};
use etcd_client::{GetOptions, SortOrder, SortTarget};
use prost::Message;

use super::{EtcdMemberClient, ProbeError, storage_encoding, to_grpc_status};

/// Where Kubernetes keeps the leases of its own components.
const LEASE_KEY_PREFIX: &str = "/registry/leases/kube-system/";
/// The leases of API servers (`apiserver-…`) come first, the scheduler's last.
const RANGE_START: &str = "/registry/leases/kube-system/apiserver-";
/// The first key after the scheduler's.
const RANGE_END: &str = "/registry/leases/kube-system/kube-scheduler\0";
/// At most this many leases are read, the scheduler's first. A lease has a few hundred bytes.
const MAX_LEASES: i64 = 256;

/// The prefixes of the API servers' leases, which depend on the version of Kubernetes.
const APISERVER_PREFIXES: [&str; 2] = ["apiserver-", "kube-apiserver-"];
const LEADER_LEASES: [&str; 2] = [SCHEDULER_POD_NAME, CONTROLLER_MANAGER_POD_NAME];

// `k8s.io/api/coordination/v1`, `k8s.io/apimachinery/pkg/apis/meta/v1`.

#[derive(Clone, PartialEq, Message)]
struct LeaseProto {
    #[prost(message, optional, tag = "2")]
    spec: Option<LeaseSpecProto>,
}

#[derive(Clone, PartialEq, Message)]
struct LeaseSpecProto {
    #[prost(message, optional, tag = "4")]
    renew_time: Option<MicroTime>,
}

#[derive(Clone, PartialEq, Message)]
struct MicroTime {
    #[prost(int64, tag = "1")]
    seconds: i64,
}

/// A lease from etcd.
struct LeaderLease {
    name: String,
    revision: i64,
    /// Unix seconds by the clock of the component that renewed it. None if the lease has no time.
    renewed_unix_s: Option<i64>,
}

/// Tracks each lease between polls: its revision, and when it was renewed.
#[derive(Debug, Default)]
pub(super) struct LeaderLeaseTracker(BTreeMap<&'static str, (i64, Instant)>);

impl LeaderLeaseTracker {
    /// Records the next poll.
    fn observe(&mut self, leases: &[LeaderLease], now: Instant) -> LeaderElectionLeases {
        // Other leases may be renewed from any machine, whose clock defib does not check.
        let is_control_plane = |name: &str| {
            APISERVER_PREFIXES.iter().any(|prefix| name.starts_with(prefix)) || LEADER_LEASES.contains(&name)
        };
        let newest_unix_s =
            leases.iter().filter(|lease| is_control_plane(&lease.name)).filter_map(|lease| lease.renewed_unix_s).max();
        LeaderElectionLeases {
            scheduler_renewal_age: self.record_lease(SCHEDULER_POD_NAME, leases, newest_unix_s, now),
            controller_manager_renewal_age: self.record_lease(CONTROLLER_MANAGER_POD_NAME, leases, newest_unix_s, now),
        }
    }

    /// Records the lease with this name, and returns the time since its renewal. `newest_unix_s` is the latest renewal
    /// of any control plane lease.
    fn record_lease(
        &mut self,
        name: &'static str,
        leases: &[LeaderLease],
        newest_unix_s: Option<i64>,
        now: Instant,
    ) -> Option<Duration> {
        let Some(lease) = leases.iter().find(|lease| lease.name == name) else {
            self.0.remove(name);
            return None;
        };
        let estimate_renewal = || {
            let lag_s = newest_unix_s?.checked_sub(lease.renewed_unix_s?)?;
            now.checked_sub(Duration::from_secs(u64::try_from(lag_s).ok()?))
        };
        let renewed = match self.0.get(name) {
            Some((revision, renewed)) if *revision == lease.revision => *renewed,
            Some(_) => now,
            None => estimate_renewal().unwrap_or(now),
        };
        self.0.insert(name, (lease.revision, renewed));
        Some(now.saturating_duration_since(renewed))
    }
}

impl EtcdMemberClient {
    /// How long ago the scheduler and the controller manager renewed their leases, by a read that a quorum confirms.
    ///
    /// # Errors
    /// [`ProbeError`]; nothing of this poll is then recorded.
    pub async fn leader_election_leases(&self, timeout: Duration) -> Result<LeaderElectionLeases, ProbeError> {
        let start = Instant::now();
        let leases = self.send_request(timeout, |client| async move {
            let options = GetOptions::new().with_range(RANGE_END).with_limit(MAX_LEASES);
            let options = options.with_sort(SortTarget::Key, SortOrder::Descend);
            let response = client.kv_client().get(RANGE_START, Some(options)).await.map_err(to_grpc_status)?;
            let lease = |kv: &etcd_client::KeyValue| {
                let spec =
                    storage_encoding::decode_stored_object::<LeaseProto>(kv.value()).and_then(|lease| lease.spec);
                Some(LeaderLease {
                    name: kv.key_str().ok()?.strip_prefix(LEASE_KEY_PREFIX)?.to_owned(),
                    revision: kv.mod_revision(),
                    renewed_unix_s: spec.and_then(|spec| spec.renew_time).map(|time| time.seconds),
                })
            };
            Ok(response.kvs().iter().filter_map(lease).collect::<Vec<_>>())
        });
        let leases = leases.await?;
        self.check_kubernetes_key_prefix_exists(!leases.is_empty(), timeout.saturating_sub(start.elapsed())).await?;
        let mut tracker = self.leader_lease_tracker.lock().unwrap_or_else(PoisonError::into_inner);
        Ok(tracker.observe(&leases, Instant::now()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn make_leases(leases: &[(&str, i64, Option<i64>)]) -> Vec<LeaderLease> {
        let lease = |(name, revision, renewed_unix_s): &(&str, i64, Option<i64>)| LeaderLease {
            name: (*name).to_owned(),
            revision: *revision,
            renewed_unix_s: *renewed_unix_s,
        };
        leases.iter().map(lease).collect()
    }

    fn ages(leaders: &LeaderElectionLeases) -> [Option<u64>; 2] {
        [leaders.scheduler_renewal_age, leaders.controller_manager_renewal_age].map(|age| Some(age?.as_secs()))
    }

    #[test]
    fn first_poll_compares_timestamps_and_later_polls_revisions() {
        let mut tracker = LeaderLeaseTracker::default();
        // Late enough that earlier instants exist.
        let start = Instant::now() + Duration::from_secs(3_600);
        let mut poll = |after_s: u64, leases: &[(&str, i64, Option<i64>)]| {
            ages(&tracker.observe(&make_leases(leases), start + Duration::from_secs(after_s)))
        };
        let apiserver = ("apiserver-abc", 9, Some(1_000));
        assert_eq!(poll(0, &[apiserver, (SCHEDULER_POD_NAME, 5, Some(910))]), [Some(90), None]);
        assert_eq!(
            poll(10, &[apiserver, (SCHEDULER_POD_NAME, 5, Some(910)), (CONTROLLER_MANAGER_POD_NAME, 7, None)]),
            [Some(100), Some(0)]
        );
        // A renewed lease counts as alive, even if its writer's clock is behind.
        assert_eq!(
            poll(20, &[apiserver, (SCHEDULER_POD_NAME, 6, Some(912)), (CONTROLLER_MANAGER_POD_NAME, 7, None)]),
            [Some(0), Some(10)]
        );
        assert_eq!(poll(30, &[apiserver]), [None, None]);
    }

    #[test]
    fn decodes_renew_time_from_stored_lease() {
        let spec = LeaseSpecProto { renew_time: Some(MicroTime { seconds: 1_797_000_000 }) };
        let lease = LeaseProto { spec: Some(spec) };
        assert_eq!(
            storage_encoding::decode_stored_object::<LeaseProto>(&storage_encoding::encode_stored_object(&lease)),
            Some(lease)
        );
        assert_eq!(storage_encoding::decode_stored_object::<LeaseProto>(b"{}"), None);
    }
}
