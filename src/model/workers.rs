//! The workers of a modelled cluster, and what is installed on them.
//!
//! They report all the time, except beside a control plane whose machines are too small. Then they are too small as
//! well, as in incident B: the kernel of the first one kills its kubelet every few minutes. The status version is the
//! incident's; the sizes and the rhythm are made up.

use std::time::Duration;

use defib_engine::observation::{NewWorkloads, OomKill, ProbeKind, WorkerMachine, WorkerNode, WorkerPool};
use defib_engine::time::MonotonicTime;

use super::{Model, WORKERS};

const GIB: u64 = 1 << 30;
/// The first worker reports for this long, and then is lost for as long.
const HALF: Duration = Duration::from_secs(75);
const STATUS_VERSION: u64 = 170;

impl Model {
    /// Counts the changes of the first worker.
    pub(super) fn advance_workers(&mut self) {
        let small = self.small_since();
        let lost = small.is_some_and(|since| self.now.since(since).as_secs() / HALF.as_secs() % 2 == 1);
        self.flapper.small = small.is_some();
        if lost != self.flapper.is_lost() {
            (self.flapper.changes, self.flapper.changed) = (self.flapper.changes + 1, self.now);
        }
    }

    /// The monitoring stack of incident B, in the one answer after it was installed.
    pub(crate) fn new_workloads(&self) -> NewWorkloads {
        let within = ProbeKind::EtcdWorkloads.interval();
        let is_new = self.small_since().is_some_and(|since| self.now.since(since) < within);
        let named = is_new.then(|| "Helm release monitoring/stack".to_owned()).into_iter().collect();
        NewWorkloads { names: named, more: 0, within }
    }

    fn small_since(&self) -> Option<MonotonicTime> {
        self.nodes.values().filter_map(|node| node.ills.small_since).min()
    }

    pub(crate) fn workers(&self) -> WorkerPool {
        let Flapper { changes, changed, small } = self.flapper;
        let (lost, changed_ago) = (self.flapper.is_lost(), self.now.since(changed));
        let ago = if lost { changed_ago } else { changed_ago + HALF };
        let kill = OomKill { process: "kubelet".to_owned(), age: ago, ..OomKill::default() };
        let machine = WorkerMachine {
            memory_total_bytes: if small { 2 * GIB } else { 4 * GIB },
            memory_available_bytes: if small { GIB / 4 } else { 2 * GIB },
            booted_ago: WorkerPool::HISTORY_WINDOW,
            oom_kills: small.then_some(kill).into_iter().collect(),
            status_versions: Some((STATUS_VERSION, STATUS_VERSION + changes)),
        };
        let (name, address) = ("worker1".to_owned(), Some("192.0.2.21".to_owned()));
        let first = WorkerNode {
            name,
            address,
            lost,
            transitions: changes,
            changed_ago,
            machine: Some(machine),
            ..WorkerNode::default()
        };
        let troubled = (changes > 0 && changed_ago < WorkerPool::HISTORY_WINDOW).then_some(first);
        WorkerPool {
            total: Some(WORKERS),
            lost: lost.into(),
            unhealthy: troubled.into_iter().collect(),
            ..WorkerPool::default()
        }
    }
}

/// The first worker.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Flapper {
    changes: u64,
    changed: MonotonicTime,
    small: bool,
}

impl Flapper {
    fn is_lost(self) -> bool {
        self.changes % 2 == 1
    }
}
