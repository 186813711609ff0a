//! Whether the scheduler and the controller manager renew their leases.
//!
//! From the second look on, a changed revision of a lease shows that it was renewed. The first look compares the time
//! in the lease with the newest time among the leases of API servers and of these two leaders. The clocks of the
//! cluster wrote all of these times, so defib's own clock plays no part. Not here: what the result means (the engine).

use std::collections::BTreeMap;
use std::sync::PoisonError;
use std::time::{Duration, Instant};

use defib_engine::observation::{CONTROLLER_MANAGER, LeaderLeases, SCHEDULER};
use etcd_client::{GetOptions, SortOrder, SortTarget};
use prost::Message;

use super::{Member, Trouble, object, status_of};

/// Where Kubernetes keeps the leases of its own components.
const PREFIX: &str = "/registry/leases/kube-system/";
/// The leases of API servers (`apiserver-…`) come first, the scheduler's last.
const FROM: &str = "/registry/leases/kube-system/apiserver-";
/// The first key behind the scheduler's.
const END: &str = "/registry/leases/kube-system/kube-scheduler\0";
/// At most this many leases are read, the scheduler's first. A lease has a few hundred bytes.
const LEASES_MAX: i64 = 256;

/// The prefixes of the API servers' leases, which depend on the version of Kubernetes.
const APISERVERS: [&str; 2] = ["apiserver-", "kube-apiserver-"];
const LED: [&str; 2] = [SCHEDULER, CONTROLLER_MANAGER];

// `k8s.io/api/coordination/v1`, `k8s.io/apimachinery/pkg/apis/meta/v1`.

#[derive(Clone, PartialEq, Message)]
struct Lease {
    #[prost(message, optional, tag = "2")]
    spec: Option<LeaseSpec>,
}

#[derive(Clone, PartialEq, Message)]
struct LeaseSpec {
    #[prost(message, optional, tag = "4")]
    renewed: Option<MicroTime>,
}

#[derive(Clone, PartialEq, Message)]
struct MicroTime {
    #[prost(int64, tag = "1")]
    seconds: i64,
}

/// A lease from etcd.
struct Read {
    name: String,
    revision: i64,
    /// Unix seconds by the clock of the component that renewed it. None if the lease has no time.
    renewed_s: Option<i64>,
}

/// What is remembered of each lease between two looks: its revision, and when it was renewed.
#[derive(Debug, Default)]
pub(super) struct Seen(BTreeMap<&'static str, (i64, Instant)>);

impl Seen {
    /// Takes the next look.
    fn see(&mut self, read: &[Read], now: Instant) -> LeaderLeases {
        // Other leases may be renewed from any machine, whose clock defib does not check.
        let ours = |name: &str| APISERVERS.iter().any(|prefix| name.starts_with(prefix)) || LED.contains(&name);
        let newest = read.iter().filter(|lease| ours(&lease.name)).filter_map(|lease| lease.renewed_s).max();
        let mut ago = |name: &'static str| {
            let Some(lease) = read.iter().find(|lease| lease.name == name) else {
                self.0.remove(name);
                return None;
            };
            let behind = || {
                let behind = newest?.checked_sub(lease.renewed_s?)?;
                now.checked_sub(Duration::from_secs(u64::try_from(behind).ok()?))
            };
            let renewed = match self.0.get(name) {
                Some((revision, renewed)) if *revision == lease.revision => *renewed,
                Some(_) => now,
                None => behind().unwrap_or(now),
            };
            self.0.insert(name, (lease.revision, renewed));
            Some(now.saturating_duration_since(renewed))
        };
        LeaderLeases { scheduler: ago(SCHEDULER), controller_manager: ago(CONTROLLER_MANAGER) }
    }
}

impl Member {
    /// How long ago the scheduler and the controller manager renewed their leases, by a read that a quorum confirms.
    ///
    /// # Errors
    /// [`Trouble`]; then nothing of this look is remembered.
    pub async fn leaders(&self, deadline: Duration) -> Result<LeaderLeases, Trouble> {
        let began = Instant::now();
        let read = self.ask(deadline, |client| async move {
            let options = GetOptions::new().with_range(END).with_limit(LEASES_MAX);
            let options = options.with_sort(SortTarget::Key, SortOrder::Descend);
            let answer = client.kv_client().get(FROM, Some(options)).await.map_err(status_of)?;
            let lease = |one: &etcd_client::KeyValue| {
                let spec = object::read::<Lease>(one.value()).and_then(|lease| lease.spec);
                Some(Read {
                    name: one.key_str().ok()?.strip_prefix(PREFIX)?.to_owned(),
                    revision: one.mod_revision(),
                    renewed_s: spec.and_then(|spec| spec.renewed).map(|time| time.seconds),
                })
            };
            Ok(answer.kvs().iter().filter_map(lease).collect::<Vec<_>>())
        });
        let read = read.await?;
        self.confirm_registry(!read.is_empty(), deadline.saturating_sub(began.elapsed())).await?;
        let mut seen = self.leaders.lock().unwrap_or_else(PoisonError::into_inner);
        Ok(seen.see(&read, Instant::now()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(leases: &[(&str, i64, Option<i64>)]) -> Vec<Read> {
        let lease = |(name, revision, renewed_s): &(&str, i64, Option<i64>)| Read {
            name: (*name).to_owned(),
            revision: *revision,
            renewed_s: *renewed_s,
        };
        leases.iter().map(lease).collect()
    }

    fn ago(leaders: &LeaderLeases) -> [Option<u64>; 2] {
        [leaders.scheduler, leaders.controller_manager].map(|ago| Some(ago?.as_secs()))
    }

    #[test]
    fn the_first_look_compares_the_clusters_own_times_and_the_next_ones_revisions() {
        // Late enough that earlier instants exist.
        let (mut seen, began) = (Seen::default(), Instant::now() + Duration::from_secs(3_600));
        let mut look = |after_s: u64, leases: &[(&str, i64, Option<i64>)]| {
            ago(&seen.see(&read(leases), began + Duration::from_secs(after_s)))
        };
        let apiserver = ("apiserver-abc", 9, Some(1_000));
        assert_eq!(look(0, &[apiserver, (SCHEDULER, 5, Some(910))]), [Some(90), None]);
        assert_eq!(
            look(10, &[apiserver, (SCHEDULER, 5, Some(910)), (CONTROLLER_MANAGER, 7, None)]),
            [Some(100), Some(0)]
        );
        // A lease that is renewed counts as alive, also when the clock behind it is late.
        assert_eq!(
            look(20, &[apiserver, (SCHEDULER, 6, Some(912)), (CONTROLLER_MANAGER, 7, None)]),
            [Some(0), Some(10)]
        );
        assert_eq!(look(30, &[apiserver]), [None, None]);
    }

    #[test]
    fn a_time_is_read_from_a_lease_as_kubernetes_keeps_it() {
        let spec = LeaseSpec { renewed: Some(MicroTime { seconds: 1_797_000_000 }) };
        let lease = Lease { spec: Some(spec) };
        assert_eq!(object::read::<Lease>(&object::written(&lease)), Some(lease));
        assert_eq!(object::read::<Lease>(b"{}"), None);
    }
}
