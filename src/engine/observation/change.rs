//! What somebody changed in a cluster, and the facts that only serve to notice it.
//!
//! A change opens no finding and starts no action. Left out: how defib notices one (`world`), and whether it is a
//! suspect (what shows it decides that).

use std::time::Duration;

use super::NodeName;
use crate::time::UnixMs;

/// Something that a person, a controller or defib did to a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Changed {
    /// What kind of thing changed.
    pub sort: Sort,
    /// The node that it concerns; `None`: it may concern all.
    pub node: Option<NodeName>,
    /// It happened at this time or later, because defib only looks now and then.
    pub earliest: UnixMs,
    /// It had happened by this time.
    pub latest: UnixMs,
    /// In words.
    pub text: String,
}

impl Changed {
    /// A change this long before a fault is shown with it.
    pub const COUNTS_FOR: Duration = Duration::from_secs(3_600);

    /// Whether it may have happened in the hour before this time.
    #[must_use]
    pub fn is_before(&self, fault: UnixMs) -> bool {
        self.earliest <= fault && self.latest >= fault.before(Self::COUNTS_FOR)
    }
}

/// What kind of thing changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sort {
    /// New workloads or releases.
    Workloads,
    /// A member joined etcd, or left.
    Member,
    /// A machine got a configuration.
    Configuration,
    /// Talos, Kubernetes or etcd has another version.
    Version,
    /// The hypervisor began a task.
    Task,
    /// An action of defib.
    Action,
}

impl Sort {
    const ALL: [Sort; 6] =
        [Sort::Workloads, Sort::Member, Sort::Configuration, Sort::Version, Sort::Task, Sort::Action];

    /// Its name in the journal.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Sort::Workloads => "workloads",
            Sort::Member => "member",
            Sort::Configuration => "configuration",
            Sort::Version => "version",
            Sort::Task => "task",
            Sort::Action => "action",
        }
    }

    /// The sort with this name.
    #[must_use]
    pub fn named(name: &str) -> Option<Sort> {
        Sort::ALL.into_iter().find(|sort| sort.name() == name)
    }
}

/// The workloads that were created since the answer before. The first answer has none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Workloads {
    /// The first few, Helm releases first: `Helm release monitoring/stack`, `DaemonSet monitoring/exporter`.
    pub named: Vec<String>,
    /// How many more there are.
    pub more: u64,
    /// None of them existed this long before the observation's `sent`.
    pub within: Duration,
}

/// A task that a hypervisor's host began, whether it still runs or not.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BegunTask {
    /// The hypervisor's name for it, such as `qmstart` or `vzdump`.
    pub kind: String,
    /// Its guest; `None`: the whole host.
    pub guest: Option<u64>,
    /// Who began it.
    pub user: String,
    /// When, by the host's clock.
    pub at: UnixMs,
}
