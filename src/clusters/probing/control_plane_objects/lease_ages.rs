//! Works out how long ago leases were renewed, without comparing defib's clock with the clock of a node.
//!
//! From the second read on, a changed renewal time shows a renewal. At the first read, the renewal time is compared
//! with the identity lease of the ready API server on the same node, which the same clock wrote at most 10 s ago. If
//! there is none, it is compared with the newest of the control plane's leases. If all writes fail, all leases stop
//! together, and only the time in the API server's response shows for how long.

use std::collections::BTreeMap;
use std::time::{Duration, Instant, SystemTime};

use defib_engine::observation::NodeLeases;

use super::api_types::{Lease, time_between};

/// An API server renews its identity lease at least this often.
const IDENTITY_RENEWAL_INTERVAL: Duration = Duration::from_secs(11);

/// The leases of one probe.
#[derive(Debug, Default)]
pub(super) struct ControlPlaneLeases {
    /// The identity leases of the API servers.
    pub(super) apiservers: Vec<Lease>,
    pub(super) leaders: Vec<Lease>,
    pub(super) kubelets: Vec<Lease>,
    /// The time of the API server that returned them.
    pub(super) server_time: Option<SystemTime>,
}

/// The three groups of [`ControlPlaneLeases`]. Names are unique only within a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum LeaseKind {
    Apiserver,
    Leader,
    Kubelet,
}

impl ControlPlaneLeases {
    fn iter(&self) -> impl Iterator<Item = (LeaseKind, &Lease)> {
        let groups = [
            (LeaseKind::Apiserver, &self.apiservers),
            (LeaseKind::Leader, &self.leaders),
            (LeaseKind::Kubelet, &self.kubelets),
        ];
        groups.into_iter().flat_map(|(kind, leases)| leases.iter().map(move |lease| (kind, lease)))
    }

    /// Returns the identity lease of the API server on a node.
    pub(super) fn apiserver_on(&self, node: &str) -> Option<&Lease> {
        self.apiservers.iter().filter(|lease| lease.is_written_by(node)).max_by_key(|lease| lease.spec.renew_time.0)
    }

    /// Returns the best estimate of the current time on the clock that wrote `lease`.
    fn writer_time(&self, lease: &Lease, ready_nodes: &[&str]) -> Option<SystemTime> {
        let writer = ready_nodes.iter().find(|node| lease.is_written_by(node));
        let same_clock = writer.and_then(|node| self.apiserver_on(node)?.spec.renew_time.0);
        let newest = self.iter().filter_map(|(_, lease)| lease.spec.renew_time.0).max()?;
        let since_newest = time_between(newest, self.server_time.unwrap_or(newest));
        same_clock.unwrap_or(newest).checked_add(since_newest.saturating_sub(IDENTITY_RENEWAL_INTERVAL))
    }
}

/// Tracks the leases of the last successful probe.
#[derive(Debug, Default)]
pub(super) struct LeaseAgeTracker {
    leases: BTreeMap<(LeaseKind, String), TrackedLease>,
    observed_at: Option<Instant>,
}

#[derive(Clone, Copy, Debug)]
struct TrackedLease {
    renew_time: SystemTime,
    age: Duration,
    lease_duration: Duration,
}

impl LeaseAgeTracker {
    /// Records one probe. `ready_nodes` has the Node names of the ready API servers.
    pub(super) fn observe(&mut self, leases: &ControlPlaneLeases, ready_nodes: &[&str], now: Instant) {
        let elapsed = self.observed_at.replace(now).map_or(Duration::ZERO, |at| now.saturating_duration_since(at));
        let before = std::mem::take(&mut self.leases);
        for (kind, lease) in leases.iter() {
            let Some(renew_time) = lease.spec.renew_time.0 else { continue };
            let key = (kind, lease.metadata.name.clone());
            let age = match before.get(&key) {
                Some(known) if known.renew_time == renew_time => known.age.saturating_add(elapsed),
                Some(_) => Duration::ZERO,
                None => time_between(renew_time, leases.writer_time(lease, ready_nodes).unwrap_or(renew_time)),
            };
            let lease_duration = Duration::from_secs(lease.spec.lease_duration_seconds);
            self.leases.insert(key, TrackedLease { renew_time, age, lease_duration });
        }
    }

    /// Returns the time since the renewal. A kubelet or leader may be configured with a long lease, which it renews
    /// rarely. Such a lease counts as just renewed until it expires.
    pub(super) fn age(&self, kind: LeaseKind, name: &str) -> Option<Duration> {
        let lease = self.leases.get(&(kind, name.to_owned()))?;
        let is_long = kind != LeaseKind::Apiserver && lease.lease_duration > NodeLeases::STALE_AFTER;
        Some(if is_long && lease.age < lease.lease_duration { Duration::ZERO } else { lease.age })
    }

    /// Whether the node holds the leader lease with this name, and the lease has not expired.
    pub(super) fn is_leader(&self, leases: &ControlPlaneLeases, name: &str, node: &str) -> bool {
        let tracked = self.leases.get(&(LeaseKind::Leader, name.to_owned()));
        tracked.is_some_and(|lease| lease.age < lease.lease_duration)
            && leases.leaders.iter().any(|lease| lease.metadata.name == name && lease.is_written_by(node))
    }

    /// Returns the current time on a node's clock, up to 10 s too early.
    pub(super) fn estimated_node_clock(&self, node: &str) -> Option<SystemTime> {
        let lease = self.leases.get(&(LeaseKind::Kubelet, node.to_owned()))?;
        lease.renew_time.checked_add(lease.age)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lease(name: &str, holder: &str, minute_and_second: &str, duration_s: u64) -> Lease {
        let renew_time = format!("2026-01-01T00:{minute_and_second}.000000Z");
        let spec = serde_json::json!({
            "holderIdentity": holder, "renewTime": renew_time, "leaseDurationSeconds": duration_s
        });
        serde_json::from_value(serde_json::json!({"metadata": {"name": name}, "spec": spec})).unwrap()
    }

    /// The clock of cp2 is 20 minutes behind.
    fn leases(cp2_kubelet: &str, leader: &str) -> ControlPlaneLeases {
        ControlPlaneLeases {
            apiservers: vec![lease("a1", "cp1", "30:00", 3_600), lease("a2", "CP2.example.org", "10:00", 3_600)],
            leaders: vec![lease("kube-scheduler", "cp2_4f1c", leader, 15)],
            kubelets: vec![lease("cp2", "cp2", cp2_kubelet, 40)],
            server_time: None,
        }
    }

    fn ages(tracker: &LeaseAgeTracker) -> [Option<u64>; 2] {
        [(LeaseKind::Kubelet, "cp2"), (LeaseKind::Leader, "kube-scheduler")]
            .map(|(kind, name)| Some(tracker.age(kind, name)?.as_secs()))
    }

    #[test]
    fn first_read_uses_the_clock_of_the_writer() {
        let first_read = |leases: ControlPlaneLeases, ready: &[&str]| {
            let mut tracker = LeaseAgeTracker::default();
            tracker.observe(&leases, ready, Instant::now());
            ages(&tracker)
        };
        assert_eq!(first_read(leases("09:55", "10:04"), &["cp1", "cp2"]), [Some(5), Some(0)]);
        assert_eq!(first_read(leases("08:00", "09:00"), &["cp1", "cp2"]), [Some(120), Some(60)]);
        // The identity lease of an API server that is down has stopped, too.
        assert_eq!(first_read(leases("10:00", "10:00"), &["cp1"]), [Some(1_200), Some(1_200)]);
        // No lease has been renewed for 91 s.
        let server_time = humantime::parse_rfc3339("2026-01-01T00:31:31Z").ok();
        let stalled = ControlPlaneLeases { server_time, ..leases("10:00", "10:00") };
        assert_eq!(first_read(stalled, &["cp1", "cp2"]), [Some(80), Some(80)]);
    }

    #[test]
    fn later_reads_count_only_changes() {
        let mut tracker = LeaseAgeTracker::default();
        let start = Instant::now();
        tracker.observe(&leases("10:00", "10:00"), &["cp1", "cp2"], start);
        tracker.observe(&leases("10:00", "09:00"), &["cp1"], start + Duration::from_secs(50));
        assert_eq!(ages(&tracker), [Some(50), Some(0)]);
        assert_eq!(tracker.estimated_node_clock("cp2"), humantime::parse_rfc3339("2026-01-01T00:10:50Z").ok());
        tracker.observe(&ControlPlaneLeases::default(), &[], start + Duration::from_secs(60));
        assert_eq!(ages(&tracker), [None, None]);
    }

    #[test]
    fn holder_is_the_leader_until_its_lease_expires() {
        let leases = leases("10:00", "10:00");
        let mut tracker = LeaseAgeTracker::default();
        let start = Instant::now();
        for (elapsed_s, expected) in [(0, [false, true]), (15, [false, false])] {
            tracker.observe(&leases, &["cp2"], start + Duration::from_secs(elapsed_s));
            assert_eq!(["cp1", "cp2"].map(|node| tracker.is_leader(&leases, "kube-scheduler", node)), expected);
        }
    }

    #[test]
    fn long_lease_is_fresh_until_it_expires() {
        let kubelets = vec![lease("cp2", "cp2", "09:00", 200)];
        let leases = ControlPlaneLeases { kubelets, ..leases("10:00", "10:00") };
        let mut tracker = LeaseAgeTracker::default();
        let start = Instant::now();
        tracker.observe(&leases, &["cp2"], start);
        assert_eq!(ages(&tracker)[0], Some(0));
        tracker.observe(&leases, &["cp2"], start + Duration::from_secs(140));
        assert_eq!(ages(&tracker)[0], Some(200));
    }
}
