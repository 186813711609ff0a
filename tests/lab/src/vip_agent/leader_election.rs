//! kube-vip's leader election over a Lease, as a pure function of what was read and when.
//!
//! The rules are those of Kubernetes' own leader election, which kube-vip uses. A candidate takes over a lease only
//! after it has itself observed the record unchanged for the whole lease duration (clocks of different nodes are never
//! compared). The holder named in the record renews at once, and a released lease is free at once. Does not implement
//! retry jitter.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// The lease duration, renew deadline and retry period.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseTiming {
    /// How long a record must stay unchanged before somebody else may take it; 15 s in kube-vip.
    pub lease_duration: Duration,
    /// How long a holder may fail to renew before it gives up; 10 s.
    pub renew_deadline: Duration,
    /// Between two attempts; 2 s.
    pub retry_period: Duration,
}

impl LeaseTiming {
    /// kube-vip's defaults: 15, 10 and 2 s.
    pub const KUBE_VIP_DEFAULTS: Self = Self {
        lease_duration: Duration::from_secs(15),
        renew_deadline: Duration::from_secs(10),
        retry_period: Duration::from_secs(2),
    };
}

/// The `spec` of a `coordination.k8s.io/v1` Lease. Times are RFC 3339 with microseconds, and are never parsed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct LeaseSpec {
    /// Absent or empty if nobody holds the lease.
    pub holder_identity: Option<String>,
    pub lease_duration_seconds: Option<u64>,
    /// When the present holder took it.
    pub acquire_time: Option<String>,
    pub renew_time: Option<String>,
    /// Number of changes of holder.
    pub lease_transitions: Option<u64>,
}

impl LeaseSpec {
    fn holder(&self) -> &str {
        self.holder_identity.as_deref().unwrap_or_default()
    }
}

/// A candidate for the lease, with its state between attempts. Instants are durations since a fixed point of a
/// monotonic clock.
#[derive(Debug)]
pub struct LeaseCandidate {
    identity: String,
    timing: LeaseTiming,
    /// The last record that was read, and when it was first observed.
    observed: Option<(LeaseSpec, Duration)>,
}

impl LeaseCandidate {
    pub fn new(identity: impl Into<String>, timing: LeaseTiming) -> Self {
        Self { identity: identity.into(), timing, observed: None }
    }

    /// Returns the record to write after reading `current` (`None` if the Lease does not exist), or `None` if another
    /// candidate holds it. `timestamp` is the wall clock in RFC 3339 with microseconds.
    pub fn propose_lease_spec(
        &mut self,
        current: Option<&LeaseSpec>,
        now: Duration,
        timestamp: &str,
    ) -> Option<LeaseSpec> {
        let own_lease = |transitions| LeaseSpec {
            holder_identity: Some(self.identity.clone()),
            lease_duration_seconds: Some(self.timing.lease_duration.as_secs()),
            acquire_time: Some(timestamp.to_owned()),
            renew_time: Some(timestamp.to_owned()),
            lease_transitions: Some(transitions),
        };
        let Some(current) = current else { return Some(own_lease(0)) };
        let transitions = current.lease_transitions.unwrap_or_default();
        let proposal = if current.holder() == self.identity {
            Some(LeaseSpec { acquire_time: current.acquire_time.clone(), ..own_lease(transitions) })
        } else if current.holder().is_empty() || self.unchanged_for(current, now) >= self.timing.lease_duration {
            Some(own_lease(transitions + 1))
        } else {
            None
        };
        if self.observed.as_ref().is_none_or(|(record, _)| record != current) {
            self.observed = Some((current.clone(), now));
        }
        proposal
    }

    fn unchanged_for(&self, current: &LeaseSpec, now: Duration) -> Duration {
        match &self.observed {
            Some((record, since)) if record == current => now.saturating_sub(*since),
            _ => Duration::ZERO,
        }
    }

    /// Returns the record that frees the lease, if this candidate holds it.
    pub fn propose_release(&self, current: &LeaseSpec, timestamp: &str) -> Option<LeaseSpec> {
        (current.holder() == self.identity).then(|| LeaseSpec {
            holder_identity: Some(String::new()),
            lease_duration_seconds: Some(1),
            renew_time: Some(timestamp.to_owned()),
            ..current.clone()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn secs(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    fn candidate(name: &str) -> LeaseCandidate {
        LeaseCandidate::new(name, LeaseTiming::KUBE_VIP_DEFAULTS)
    }

    fn held_by(name: &str, renewed_at: &str) -> LeaseSpec {
        LeaseSpec {
            holder_identity: Some(name.into()),
            lease_duration_seconds: Some(15),
            acquire_time: Some("a".into()),
            renew_time: Some(renewed_at.into()),
            lease_transitions: Some(3),
        }
    }

    #[test]
    fn creates_a_lease_that_is_not_there() {
        let mut cp1 = candidate("cp1");
        let record = cp1.propose_lease_spec(None, secs(0), "t0").expect("the lease has no holder");
        assert_eq!((record.holder(), record.lease_transitions), ("cp1", Some(0)));
    }

    #[test]
    fn takes_over_only_what_it_saw_unchanged_for_the_whole_duration() {
        let mut cp2 = candidate("cp2");
        let old = held_by("cp1", "r1");
        assert_eq!(
            cp2.propose_lease_spec(Some(&old), secs(100), "t"),
            None,
            "the lease duration counts from the first observation"
        );
        assert_eq!(cp2.propose_lease_spec(Some(&old), secs(114), "t"), None);
        assert_eq!(
            cp2.propose_lease_spec(Some(&held_by("cp1", "r2")), secs(115), "t"),
            None,
            "renewed: the wait begins again"
        );
        assert_eq!(cp2.propose_lease_spec(Some(&held_by("cp1", "r2")), secs(129), "t"), None);
        let taken = cp2.propose_lease_spec(Some(&held_by("cp1", "r2")), secs(130), "t9").expect("15 s unchanged");
        assert_eq!((taken.holder(), taken.lease_transitions), ("cp2", Some(4)));
        assert_eq!(taken.acquire_time.as_deref(), Some("t9"));
    }

    #[test]
    fn the_same_identity_renews_at_once() {
        let mut cp1 = candidate("cp1");
        let renewed = cp1.propose_lease_spec(Some(&held_by("cp1", "r1")), secs(0), "t5").expect("cp1 is the holder");
        assert_eq!(renewed.acquire_time.as_deref(), Some("a"), "a renewal keeps the acquire time");
        assert_eq!((renewed.renew_time.as_deref(), renewed.lease_transitions), (Some("t5"), Some(3)));
    }

    #[test]
    fn only_the_holder_releases_the_lease_and_another_takes_it_at_once() {
        let held = held_by("cp1", "r");
        assert_eq!(candidate("cp2").propose_release(&held, "t"), None);
        let free = candidate("cp1").propose_release(&held, "t").expect("cp1 is the holder");
        assert!(candidate("cp3").propose_lease_spec(Some(&free), secs(0), "t").is_some());
    }
}
