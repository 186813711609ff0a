//! The workers of a cluster: every node that is no control plane. defib finds them by itself, and never repairs one.
//!
//! A worker that is well is only counted. Every age counts from the observation's `sent`.

use std::collections::BTreeMap;
use std::time::Duration;

use super::{NodeName, OomKill, StoppedBy, VmState};

/// What defib knows of the workers.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Workers {
    /// How many there are; `None`: defib may read neither their leases nor the nodes.
    pub all: Option<u64>,
    /// How many of them do not report. A cordoned worker does not count: somebody works on it.
    pub lost: u64,
    /// Those that are lost, or were within [`Self::REMEMBERED_FOR`]: the worst first, at most [`Self::TROUBLED_MAX`].
    pub troubled: Vec<Worker>,
    /// The versions of the kubelets on the others.
    pub well_versions: Vec<String>,
    /// Whether each configured control-plane node is Ready, as far as the same sources show it.
    pub control_plane_ready: BTreeMap<NodeName, bool>,
}

impl Workers {
    /// The largest number of workers in [`Self::troubled`].
    pub const TROUBLED_MAX: usize = 32;
    /// A change between Ready and NotReady counts for this long.
    pub const REMEMBERED_FOR: Duration = Duration::from_secs(3_600);
    /// A worker that has reported for this long is steady again.
    pub const STEADY_AFTER: Duration = Duration::from_secs(600);

    /// Those that do not report.
    pub fn lost(&self) -> impl Iterator<Item = &Worker> {
        self.troubled.iter().filter(|worker| worker.lost)
    }

    /// Those that are lost, or changed a short time ago.
    pub fn unsteady(&self) -> impl Iterator<Item = &Worker> {
        self.troubled.iter().filter(|worker| worker.lost || worker.changed_ago < Self::STEADY_AFTER)
    }
}

/// A worker that is lost, or was a short time ago.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Worker {
    /// Its name in Kubernetes.
    pub name: String,
    /// Its address.
    pub address: Option<String>,
    /// The version of its kubelet.
    pub version: Option<String>,
    /// Its lease is not renewed, or Kubernetes calls it NotReady.
    pub lost: bool,
    /// How often it was lost or came back within [`Workers::REMEMBERED_FOR`].
    pub changes: u64,
    /// How long ago the last change was.
    pub changed_ago: Duration,
    /// What its Talos said last; `None`: it was not asked yet, or did not answer.
    pub machine: Option<WorkerMachine>,
    /// What its hypervisor says; `None`: there is none, or it does not know the worker.
    pub vm: Option<WorkerVm>,
}

/// What the Talos of a worker said.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct WorkerMachine {
    /// Its memory.
    pub memory_total_bytes: u64,
    /// How much of it was available.
    pub memory_available_bytes: u64,
    /// How long ago it booted.
    pub booted_ago: Duration,
    /// The processes that were killed for lack of memory, the oldest first.
    pub oom_kills: Vec<OomKill>,
    /// The version of Talos's own record of the node, when defib first asked and now. Each change raises it.
    pub status_versions: Option<(u64, u64)>,
}

/// The virtual machine of a worker.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct WorkerVm {
    /// Its number.
    pub id: u64,
    /// The host that runs it.
    pub host: String,
    /// Its state.
    pub state: VmState,
    /// Who stopped it; `None`: it is not stopped, or this is unknown.
    pub stopped_by: Option<StoppedBy>,
    /// The share of time, in percent, in which it waited for a processor; `None`: not reported, or the host is calm.
    pub pressure_cpu_percent: Option<f64>,
}
