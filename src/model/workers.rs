//! The workers of a modelled cluster, and what is installed on them.
//!
//! They report all the time, except beside a control plane whose machines are too small. Then they are too small as
//! well, as in incident B: the kernel of the first one kills its kubelet every few minutes. The status version is the
//! incident's; the sizes and the rhythm are made up.

use std::time::Duration;

use defib_engine::observation::{OomKill, ProbeKind, Worker, WorkerMachine, Workers, Workloads};
use defib_engine::time::Tick;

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
    pub(crate) fn new_workloads(&self) -> Workloads {
        let within = ProbeKind::EtcdWorkloads.every();
        let is_new = self.small_since().is_some_and(|since| self.now.since(since) < within);
        let named = is_new.then(|| "Helm release monitoring/stack".to_owned()).into_iter().collect();
        Workloads { named, more: 0, within }
    }

    fn small_since(&self) -> Option<Tick> {
        self.nodes.values().filter_map(|node| node.ills.small_since).min()
    }

    pub(crate) fn workers(&self) -> Workers {
        let Flapper { changes, changed, small } = self.flapper;
        let (lost, changed_ago) = (self.flapper.is_lost(), self.now.since(changed));
        let ago = if lost { changed_ago } else { changed_ago + HALF };
        let kill = OomKill { process: "kubelet".to_owned(), ago, ..OomKill::default() };
        let machine = WorkerMachine {
            memory_total_bytes: if small { 2 * GIB } else { 4 * GIB },
            memory_available_bytes: if small { GIB / 4 } else { 2 * GIB },
            booted_ago: Workers::REMEMBERED_FOR,
            oom_kills: small.then_some(kill).into_iter().collect(),
            status_versions: Some((STATUS_VERSION, STATUS_VERSION + changes)),
        };
        let (name, address) = ("worker1".to_owned(), Some("192.0.2.21".to_owned()));
        let first = Worker { name, address, lost, changes, changed_ago, machine: Some(machine), ..Worker::default() };
        let troubled = (changes > 0 && changed_ago < Workers::REMEMBERED_FOR).then_some(first);
        Workers {
            all: Some(WORKERS),
            lost: lost.into(),
            troubled: troubled.into_iter().collect(),
            ..Workers::default()
        }
    }
}

/// The first worker.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Flapper {
    changes: u64,
    changed: Tick,
    small: bool,
}

impl Flapper {
    fn is_lost(self) -> bool {
        self.changes % 2 == 1
    }
}
