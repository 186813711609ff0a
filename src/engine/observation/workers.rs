//! The workers of a cluster: every node that is not a control plane. defib discovers them, and never repairs one.
//!
//! A healthy worker is only counted. Every age counts from the observation's `sent_at`.

use std::collections::BTreeMap;
use std::time::Duration;

use super::{NodeName, OomKill, VmState, VmStopInitiator};

/// What defib knows of the workers.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct WorkerPool {
    /// `None` if defib is not permitted to read the node leases or the Nodes.
    pub total_count: Option<u64>,
    /// How many workers are NotReady or not renewing their lease. Cordoned workers do not count.
    pub lost_count: u64,
    /// The workers that are lost, or were within [`Self::READINESS_HISTORY_WINDOW`]: worst first, at most
    /// [`Self::MAX_UNHEALTHY_WORKERS`].
    pub unhealthy_workers: Vec<WorkerNode>,
    /// The kubelet versions of the healthy workers.
    pub healthy_kubelet_versions: Vec<String>,
    /// Whether each configured control-plane node is Ready, as far as the same sources show it.
    pub control_plane_readiness: BTreeMap<NodeName, bool>,
}

impl WorkerPool {
    /// The largest number of workers in [`Self::unhealthy_workers`].
    pub const MAX_UNHEALTHY_WORKERS: usize = 32;
    /// A change between Ready and NotReady counts for this long.
    pub const READINESS_HISTORY_WINDOW: Duration = Duration::from_secs(3_600);
    /// A worker that has reported for this long is stable again.
    pub const RECENT_INSTABILITY_WINDOW: Duration = Duration::from_secs(600);

    /// Returns the workers that do not report.
    pub fn lost_workers(&self) -> impl Iterator<Item = &WorkerNode> {
        self.unhealthy_workers.iter().filter(|worker| worker.is_lost)
    }

    /// Returns the workers that are lost, or changed state recently.
    pub fn not_ready_or_flapping_workers(&self) -> impl Iterator<Item = &WorkerNode> {
        self.unhealthy_workers
            .iter()
            .filter(|worker| worker.is_lost || worker.last_readiness_change_age < Self::RECENT_INSTABILITY_WINDOW)
    }
}

/// A worker that is lost, or was a short time ago.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct WorkerNode {
    /// Its name in Kubernetes.
    pub name: String,
    pub address: Option<String>,
    pub kubelet_version: Option<String>,
    /// The worker is NotReady or has stopped renewing its lease.
    pub is_lost: bool,
    /// How often it was lost or came back within [`WorkerPool::READINESS_HISTORY_WINDOW`].
    pub readiness_change_count: u64,
    /// How long ago the last change was.
    pub last_readiness_change_age: Duration,
    /// The last report from its Talos; `None` if it was not probed yet, or did not respond.
    pub talos_report: Option<WorkerTalosReport>,
    /// What its hypervisor reports; `None` if there is none, or it does not know the worker.
    pub vm: Option<WorkerVm>,
}

/// What a worker's Talos reported.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct WorkerTalosReport {
    pub memory_total_bytes: u64,
    pub memory_available_bytes: u64,
    pub uptime: Duration,
    /// Oldest first.
    pub oom_kills: Vec<OomKill>,
    /// The first and the latest observed version of the Talos NodeStatus resource. Each change increments it.
    pub node_status_resource_version_range: Option<(u64, u64)>,
}

/// The virtual machine of a worker.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct WorkerVm {
    pub id: u64,
    /// The host that runs it.
    pub host: String,
    pub state: VmState,
    /// Who stopped it; `None`: it is not stopped, or this is unknown.
    pub stopped_by: Option<VmStopInitiator>,
    /// The share of time, in percent, in which it waited for a CPU; `None` if not reported, or the host is not busy.
    pub pressure_cpu_percent: Option<f64>,
}
