//! What few scenarios say of a node: the events and the health of Talos's services, an old container, a lease that a
//! running pod does not renew, and the address of its member.

use std::collections::{BTreeMap, BTreeSet};

use defib_engine::time::MonotonicTime;

#[derive(Default)]
pub(super) struct Rare {
    /// The last event of a service, until its state changes.
    pub(super) events: BTreeMap<String, String>,
    /// Services that fail Talos's own check.
    pub(super) unhealthy: BTreeSet<String>,
    pub(super) peer_address: Option<String>,
    /// The API server of an older pod still runs.
    pub(super) old_container: bool,
    pub(super) not_live: bool,
    /// Since when a pod that runs does not renew its lease.
    hangs: BTreeMap<String, MonotonicTime>,
}

impl Rare {
    /// False: these words are for somebody else, too.
    pub(super) fn set(&mut self, part: &str, clause: &str, now: MonotonicTime) -> bool {
        match (part, clause, clause.split_once(' ')) {
            ("etcd" | "kubelet" | "containerd", "unhealthy", _) => drop(self.unhealthy.insert(part.to_owned())),
            ("etcd" | "kubelet" | "containerd", "healthy", _) => drop(self.unhealthy.remove(part)),
            ("etcd" | "kubelet" | "containerd", _, Some(("event", words))) => {
                self.events.insert(part.to_owned(), words.to_owned());
            }
            ("etcd", _, Some(("peer", rest))) if rest.starts_with("address ") => {
                self.peer_address = rest.strip_prefix("address ").map(str::to_owned);
            }
            ("apiserver", "old container runs" | "old container ends", _) => {
                self.old_container = clause.ends_with("runs")
            }
            ("apiserver", "not live" | "live", _) => self.not_live = clause != "live",
            ("scheduler" | "controller-manager", "hangs", _) => drop(self.hangs.insert(part.to_owned(), now)),
            _ => {
                if matches!(clause, "runs" | "well" | "Running") {
                    self.hangs.remove(part);
                    self.events.remove(part);
                }
                return false;
            }
        }
        true
    }

    /// Whether a pod renews its lease, and since when that is so, from whether it runs and since when.
    pub(super) fn renews(&self, pod: &str, runs: (Option<bool>, MonotonicTime)) -> (Option<bool>, MonotonicTime) {
        self.hangs.get(pod).map_or(runs, |since| (Some(false), *since))
    }
}
