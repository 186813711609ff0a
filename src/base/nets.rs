//! Safety nets that do not work: the API fallback and its kubeconfig, the receivers, and `metrics-listen`.
//!
//! People need them only in an outage, so nobody notices a broken one before. Each part reports its own state here,
//! from its own thread. Like the metrics, the list is one for the process. The probe `safety-nets` hands it to the
//! engine. Left out: snapshots and credentials, which have probes of their own.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use defib_engine::observation::SafetyNets;

/// What a safety net is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// The listener of a cluster's API fallback.
    Lifeline,
    /// The kubeconfig that defib writes for a cluster.
    Kubeconfig,
    /// A receiver of messages, or of the heartbeat.
    Receiver,
    /// The listener for a Prometheus on another host.
    MetricsListen,
    /// The receiver of the machines' logs.
    Logs,
}

impl Kind {
    /// Its keys in the configuration.
    fn name(self) -> &'static str {
        match self {
            Kind::Lifeline => "lifeline.listen",
            Kind::Kubeconfig => "lifeline.kubeconfig",
            Kind::Receiver => "notify",
            Kind::MetricsListen => "metrics-listen",
            Kind::Logs => "logs.listen",
        }
    }
}

/// A safety net that does not work.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Broken {
    /// What it is.
    kind: Kind,
    /// The name of its cluster or receiver, or the address of `metrics-listen`.
    name: String,
    /// The cause. It has no secret.
    why: String,
}

impl Broken {
    /// Whether this cluster lacks it. Receivers and `metrics-listen` serve all clusters.
    fn concerns(&self, cluster: &str) -> bool {
        !matches!(self.kind, Kind::Lifeline | Kind::Kubeconfig) || self.name == cluster
    }
}

impl fmt::Display for Broken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "`{}` of {} does not work: {}", self.kind.name(), self.name, self.why)
    }
}

/// By the number of each [`Net`]. After a reload, an old and a new one may have the same name for a moment.
static BROKEN: Mutex<BTreeMap<u64, Broken>> = Mutex::new(BTreeMap::new());

fn all() -> MutexGuard<'static, BTreeMap<u64, Broken>> {
    BROKEN.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The safety nets of this process that this cluster lacks now.
#[must_use]
pub fn of(cluster: &str) -> SafetyNets {
    SafetyNets { broken: all().values().filter(|net| net.concerns(cluster)).map(ToString::to_string).collect() }
}

/// One safety net. It is not broken any more when it is dropped.
#[derive(Debug)]
pub struct Net {
    number: u64,
    kind: Kind,
    name: String,
}

impl Net {
    /// It counts as working until it reports something else.
    #[must_use]
    pub fn new(kind: Kind, name: &str) -> Net {
        static LAST: AtomicU64 = AtomicU64::new(0);
        Net { number: LAST.fetch_add(1, Ordering::Relaxed), kind, name: name.to_owned() }
    }

    /// Reports why it does not work; `None`: it works. Returns whether that is news.
    pub fn report(&self, why: Option<String>) -> bool {
        let now = why.map(|why| Broken { kind: self.kind, name: self.name.clone(), why });
        let mut all = all();
        let before = all.remove(&self.number);
        let news = before != now;
        all.extend(now.map(|broken| (self.number, broken)));
        news
    }
}

impl Drop for Net {
    fn drop(&mut self) {
        self.report(None);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_net_is_broken_until_it_works_or_is_gone() {
        let ours = |cluster: &str| of(cluster).broken.into_iter().filter(|one| one.contains("this-test"));
        let ours = |cluster| ours(cluster).collect::<Vec<_>>();
        let (old, new) = (Net::new(Kind::Lifeline, "this-test"), Net::new(Kind::Lifeline, "this-test"));
        assert!(old.report(Some("old".to_owned())) && new.report(Some("new".to_owned())));
        assert!(!new.report(Some("new".to_owned())), "it is known");
        drop(old);
        assert_eq!(ours("this-test"), ["`lifeline.listen` of this-test does not work: new"]);
        assert_eq!(ours("another"), [""; 0]);
        new.report(None);
        assert_eq!(ours("this-test"), [""; 0]);
    }
}
