//! Facts about a node that do not depend on its platform. Each node driver translates its platform's terms into these.

use std::fmt;

use crate::time::UnixMs;

/// The system services of one node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeServices {
    /// The Talos version, such as `v1.13.2`, or the kernel release on other systems.
    pub os_version: String,
    pub services: Vec<NodeService>,
    /// etcd's static pod manifest has `--force-new-cluster`.
    pub forces_new_etcd_cluster: bool,
}

impl NodeServices {
    /// Returns the service that runs the kubelet.
    pub fn kubelet(&self) -> Option<&NodeService> {
        self.with_role(ServiceRole::Kubelet).or_else(|| self.with_role(ServiceRole::K3sServer))
    }

    /// Returns the service that runs etcd. A static pod is listed only while it is not running.
    pub fn etcd(&self) -> Option<&NodeService> {
        // While k3s is starting, its etcd may or may not be running.
        let all_in_one =
            self.with_role(ServiceRole::K3sServer).filter(|service| service.state != ServiceState::Starting);
        self.with_role(ServiceRole::Etcd).or(all_in_one)
    }

    /// Returns the container runtimes, starting with the one that runs pods.
    pub fn container_runtimes(&self) -> impl Iterator<Item = &NodeService> {
        [ServiceRole::PodContainerRuntime, ServiceRole::SystemContainerRuntime]
            .into_iter()
            .filter_map(|role| self.with_role(role))
    }

    /// Returns the services that run etcd and the kubelet, in this order.
    pub fn etcd_and_kubelet(&self) -> impl Iterator<Item = &NodeService> {
        [self.etcd(), self.kubelet()].into_iter().flatten()
    }

    pub fn with_role(&self, role: ServiceRole) -> Option<&NodeService> {
        self.services.iter().find(|service| service.role == role)
    }
}

/// One system service. Decisions read `role` and `state`. `id` and `state_name` are for messages.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeService {
    /// The platform's name for the service.
    pub id: String,
    pub role: ServiceRole,
    pub state: ServiceState,
    /// The platform's name for the state.
    pub state_name: String,
    /// The result of the platform's own health check; `None` if there is no result.
    pub is_healthy: Option<bool>,
    /// When the service started or exited, by the node's clock; `None` if its history does not say.
    pub started_or_exited_at: Option<UnixMs>,
    /// The message of the last event in its history; empty if there is none.
    pub last_event_message: String,
    /// The number of automatic restarts since the last manual start; `None` on Talos.
    pub restart_count: Option<u64>,
    /// Whether it has passed the health check since it last started.
    pub was_healthy_since_start: bool,
    /// Whether its last start failed because the registry does not have its image.
    pub is_image_missing: bool,
}

impl NodeService {
    pub fn is_running(&self) -> bool {
        self.state == ServiceState::Running
    }

    /// Whether it crashed or could not be started.
    pub fn has_failed(&self) -> bool {
        matches!(self.state, ServiceState::Restarting | ServiceState::Failed)
    }

    /// Whether it has exited and the platform does not restart it.
    pub fn is_stopped(&self) -> bool {
        matches!(self.state, ServiceState::Stopped | ServiceState::Failed)
    }

    /// Whether it is being started or stopped. A restart after a crash does not count.
    pub fn is_starting_or_stopping(&self) -> bool {
        matches!(
            self.state,
            ServiceState::Waiting | ServiceState::Preparing | ServiceState::Starting | ServiceState::Stopping
        )
    }
}

/// What a service runs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ServiceRole {
    Kubelet,
    Etcd,
    /// The kubelet, the API server and etcd in one process, as on k3s.
    K3sServer,
    /// The container runtime for pods.
    PodContainerRuntime,
    /// The container runtime for the operating system's own services.
    SystemContainerRuntime,
    Haproxy,
    Keepalived,
    #[default]
    Other,
}

/// The lifecycle state of a service.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ServiceState {
    /// Waits for another service or a condition before it starts.
    Waiting,
    /// Runs its setup. For etcd, this includes joining the cluster.
    Preparing,
    Starting,
    Running,
    Stopping,
    /// Crashed, and is restarted shortly.
    Restarting,
    Stopped,
    /// Failed, and is not restarted.
    Failed,
    #[default]
    Other,
}

/// Where a node is in its lifecycle: starting, running, being changed or going down.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LifecycleStage {
    Installing,
    /// Talos's maintenance mode: the node waits for its first configuration.
    Maintenance,
    Booting,
    Running,
    Rebooting,
    ShuttingDown,
    Upgrading,
    Resetting,
    /// The node is running, and an administrator is changing it. Detected only over SSH.
    ManualChange(ManualChange),
    /// A stage that defib does not know, with its description.
    Other(String),
}

/// A sign that an administrator is working on a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ManualChange {
    /// kubeadm, etcdutl or a package manager is running.
    ToolRunning,
    /// A control plane static pod manifest is missing.
    ManifestMissing(MissingManifests),
    /// A static pod manifest changed recently.
    ManifestChanged,
}

/// Which of a node's control plane manifests are missing. Of several but not all, the first in this order is named.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MissingManifests {
    All,
    Etcd,
    Apiserver,
    /// That of the controller manager or the scheduler. In the recordings of older versions, any.
    Other,
}

impl LifecycleStage {
    const KNOWN: [LifecycleStage; 14] = [
        LifecycleStage::Installing,
        LifecycleStage::Maintenance,
        LifecycleStage::Booting,
        LifecycleStage::Running,
        LifecycleStage::Rebooting,
        LifecycleStage::ShuttingDown,
        LifecycleStage::Upgrading,
        LifecycleStage::Resetting,
        LifecycleStage::ManualChange(ManualChange::ToolRunning),
        LifecycleStage::ManualChange(ManualChange::ManifestMissing(MissingManifests::All)),
        LifecycleStage::ManualChange(ManualChange::ManifestMissing(MissingManifests::Etcd)),
        LifecycleStage::ManualChange(ManualChange::ManifestMissing(MissingManifests::Apiserver)),
        LifecycleStage::ManualChange(ManualChange::ManifestMissing(MissingManifests::Other)),
        LifecycleStage::ManualChange(ManualChange::ManifestChanged),
    ];

    /// Returns the name used in messages and recordings.
    pub fn name(&self) -> &str {
        match self {
            LifecycleStage::Installing => "installing",
            LifecycleStage::Maintenance => "maintenance",
            LifecycleStage::Booting => "booting",
            LifecycleStage::Running => "running",
            LifecycleStage::Rebooting => "rebooting",
            LifecycleStage::ShuttingDown => "shutting down",
            LifecycleStage::Upgrading => "upgrading",
            LifecycleStage::Resetting => "resetting",
            LifecycleStage::ManualChange(ManualChange::ToolRunning) => {
                "kubeadm, etcdutl or a package manager is running"
            }
            LifecycleStage::ManualChange(ManualChange::ManifestMissing(missing)) => match missing {
                MissingManifests::All => "the manifest directory is missing or empty",
                MissingManifests::Etcd => "the etcd manifest is missing",
                MissingManifests::Apiserver => "the API server manifest is missing",
                MissingManifests::Other => "a control plane manifest is missing",
            },
            LifecycleStage::ManualChange(ManualChange::ManifestChanged) => "a static pod manifest changed recently",
            LifecycleStage::Other(name) => name,
        }
    }

    pub fn from_name(name: &str) -> LifecycleStage {
        let known = LifecycleStage::KNOWN.into_iter().find(|stage| stage.name() == name);
        known.unwrap_or_else(|| LifecycleStage::Other(name.to_owned()))
    }

    /// Whether the node is booting or running, and not being shut down or reinstalled.
    pub fn is_booting_or_running(&self) -> bool {
        matches!(self, LifecycleStage::Booting | LifecycleStage::Running | LifecycleStage::ManualChange(_))
    }

    /// Whether the node is going down on request.
    pub fn is_going_down(&self) -> bool {
        matches!(
            self,
            LifecycleStage::Rebooting
                | LifecycleStage::ShuttingDown
                | LifecycleStage::Upgrading
                | LifecycleStage::Resetting
        )
    }
}

impl fmt::Display for LifecycleStage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// What a credential lets defib do on a node, in ascending order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum NodeAccessLevel {
    Read,
    /// Restart services and containers, and reboot.
    RestartAndReboot,
    /// Also erase data.
    Admin,
}
