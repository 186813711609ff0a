//! Tracks the health of auxiliary subsystems: the API fallback and its kubeconfig, the receivers, and `metrics-listen`.
//!
//! These are only needed during an outage, so a failure would otherwise go unnoticed. Each subsystem reports its own
//! state here, from its own thread. Like the metrics, the registry is process-wide. The probe `safety-nets` passes it
//! to the engine. Does not cover snapshots and credentials, which have their own probes.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use defib_engine::observation::DefibSubsystemHealth;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SubsystemKind {
    /// The local address (`lifeline`) that forwards to a ready API server while the VIP is down.
    ApiFallback,
    /// The kubeconfig that defib writes for a cluster.
    FallbackKubeconfig,
    /// A receiver of notifications or heartbeats.
    NotificationReceiver,
    /// The listener for a Prometheus on another host.
    MetricsListener,
    /// The receiver of the machines' logs.
    LogReceiver,
}

impl SubsystemKind {
    /// Returns the subsystem's key in the configuration.
    fn config_key(self) -> &'static str {
        match self {
            SubsystemKind::ApiFallback => "lifeline.listen",
            SubsystemKind::FallbackKubeconfig => "lifeline.kubeconfig",
            SubsystemKind::NotificationReceiver => "notify",
            SubsystemKind::MetricsListener => "metrics-listen",
            SubsystemKind::LogReceiver => "logs.listen",
        }
    }
}

/// A subsystem that does not work.
#[derive(Clone, Debug, PartialEq, Eq)]
struct SubsystemFailure {
    kind: SubsystemKind,
    /// The name of the cluster or receiver, or the address of `metrics-listen`.
    name: String,
    /// The cause. Contains no secret.
    reason: String,
}

impl SubsystemFailure {
    /// Returns whether the failure affects this cluster. Only the API fallback belongs to a single cluster.
    fn affects(&self, cluster: &str) -> bool {
        !matches!(self.kind, SubsystemKind::ApiFallback | SubsystemKind::FallbackKubeconfig) || self.name == cluster
    }
}

impl fmt::Display for SubsystemFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "`{}` ({}) is not working: {}", self.kind.config_key(), self.name, self.reason)
    }
}

/// Keyed by the ID of each [`SubsystemHealthReporter`]. After a reload, an old and a new subsystem may briefly have the
/// same name.
static FAILURES: Mutex<BTreeMap<u64, SubsystemFailure>> = Mutex::new(BTreeMap::new());

fn lock_failures() -> MutexGuard<'static, BTreeMap<u64, SubsystemFailure>> {
    FAILURES.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Returns the failed subsystems of this process that affect `cluster`.
pub fn failed_subsystems_for_cluster(cluster: &str) -> DefibSubsystemHealth {
    DefibSubsystemHealth {
        problems: lock_failures()
            .values()
            .filter(|failure| failure.affects(cluster))
            .map(ToString::to_string)
            .collect(),
    }
}

/// Reports the health of one subsystem. Dropping it clears any failure.
#[derive(Debug)]
pub struct SubsystemHealthReporter {
    id: u64,
    kind: SubsystemKind,
    name: String,
}

impl SubsystemHealthReporter {
    /// The subsystem counts as healthy until it reports a failure.
    pub fn new(kind: SubsystemKind, name: &str) -> SubsystemHealthReporter {
        static NEXT_ID: AtomicU64 = AtomicU64::new(0);
        SubsystemHealthReporter { id: NEXT_ID.fetch_add(1, Ordering::Relaxed), kind, name: name.to_owned() }
    }

    /// Reports a failure, or health for `None`. Returns whether the state changed.
    pub fn set_failure_reason(&self, reason: Option<String>) -> bool {
        let current = reason.map(|reason| SubsystemFailure { kind: self.kind, name: self.name.clone(), reason });
        let mut failures = lock_failures();
        let before = failures.remove(&self.id);
        let changed = before != current;
        if let Some(failure) = current {
            failures.insert(self.id, failure);
        }
        changed
    }
}

impl Drop for SubsystemHealthReporter {
    fn drop(&mut self) {
        self.set_failure_reason(None);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failure_persists_until_recovery_or_drop() {
        let test_failures = |cluster: &str| {
            failed_subsystems_for_cluster(cluster).problems.into_iter().filter(|message| message.contains("this-test"))
        };
        let test_failures = |cluster| test_failures(cluster).collect::<Vec<_>>();
        let old = SubsystemHealthReporter::new(SubsystemKind::ApiFallback, "this-test");
        let new = SubsystemHealthReporter::new(SubsystemKind::ApiFallback, "this-test");
        assert!(old.set_failure_reason(Some("old".to_owned())) && new.set_failure_reason(Some("new".to_owned())));
        assert!(!new.set_failure_reason(Some("new".to_owned())), "repeating a failure is not a change");
        drop(old);
        assert_eq!(test_failures("this-test"), ["`lifeline.listen` (this-test) is not working: new"]);
        assert_eq!(test_failures("another"), [""; 0]);
        new.set_failure_reason(None);
        assert_eq!(test_failures("this-test"), [""; 0]);
    }
}
