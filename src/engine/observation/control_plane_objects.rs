//! What the Kubernetes API says about the control plane itself: its leases, Node conditions and mirror pods.
//!
//! These objects show the state of a node without access to it. They describe the past once their writer has stopped,
//! so no safety check passes because of them, except for a lease that is still being renewed.

use std::collections::BTreeMap;
use std::time::Duration;

use super::{LeaderElectionLeases, NodeLeases, NodeName};

/// The objects as one ready API server has them. Whatever defib may not read is missing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ControlPlaneObjects {
    /// `None` also if defib reads them from etcd.
    pub leader_leases: Option<LeaderElectionLeases>,
    /// The leases of the control plane nodes and, if most of those have stopped, of a sample of the other nodes. `None`
    /// also if defib reads them from etcd.
    pub node_leases: Option<NodeLeases>,
    /// By the configured name of the node.
    pub kubelets: BTreeMap<NodeName, KubeletReport>,
    /// `None` if the cluster has no VIP or no such lease.
    pub vip_lease: Option<VipLease>,
}

/// The lease with which kube-vip elects the holder of the VIP.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VipLease {
    /// How long ago it was renewed or released.
    pub renewal_age: Duration,
    /// `None` if its last holder has released it.
    pub duration: Option<Duration>,
    /// How often it has got a new holder.
    pub transitions: u64,
}

impl VipLease {
    pub fn is_expired(&self) -> bool {
        self.duration.is_none_or(|duration| self.renewal_age >= duration)
    }
}

/// What the kubelet of a control plane node last wrote to the API.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KubeletReport {
    /// The Node's Ready condition. If the kubelet stops, only the controller manager changes it.
    pub is_node_ready: Option<bool>,
    /// Whether the Node is marked as unschedulable.
    pub is_cordoned: bool,
    /// The message of the Ready condition, if the kubelet itself has set it to False.
    pub not_ready_message: Option<String>,
    /// How long ago the kubelet renewed its lease.
    pub lease_age: Option<Duration>,
    /// How long ago the API server on the same node renewed its identity lease.
    pub apiserver_lease_age: Option<Duration>,
    /// Whether kube-vip on this node holds an unexpired lease for the VIP.
    pub holds_vip_lease: bool,
    /// kube-vip's static pod, or that of its DaemonSet. Read only if there is a lease for the VIP.
    pub kube_vip_pod: Option<MirrorPod>,
    /// The static pods of etcd, the API server, the controller manager and the scheduler.
    pub mirror_pods: Vec<MirrorPod>,
}

impl KubeletReport {
    /// Returns the age of the kubelet's lease if the kubelet has stopped renewing it.
    pub fn stale_lease_age(&self) -> Option<Duration> {
        self.lease_age.filter(|age| *age >= NodeLeases::STALE_AFTER)
    }
}

/// The status of a static pod's main container. Ages are measured on the node's own clock.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MirrorPod {
    /// The container's name, such as `kube-scheduler`.
    pub name: String,
    pub is_ready: bool,
    /// `None` if the container is not running.
    pub running_for: Option<Duration>,
    /// Why the container is waiting, such as `CrashLoopBackOff`.
    pub waiting_reason: Option<String>,
    /// The restarts since the pod was created.
    pub restart_count: u64,
    pub last_exit: Option<PodExit>,
    /// The message of the newest recent Warning event, such as a failed liveness probe.
    pub last_warning: Option<String>,
}

/// How a container last exited.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PodExit {
    pub exit_code: i64,
    /// The container runtime's reason, such as `Error` or `OOMKilled`.
    pub reason: String,
    pub age: Duration,
    /// How long the container had run.
    pub run_duration: Duration,
}
