//! Parses and validates the operator's configuration once: `defib.yaml` → [`Config`].
//!
//! Everything here is validated: addresses are well-formed and names are unique. Files are only referenced by path; the
//! code that uses a file opens and rereads it. All errors are reported at once, each with its position. Does not cover
//! the playbook language (`playbook`) or the effect of the values (`engine`).

mod api_fallback;
mod cluster;
pub mod config_diff;
mod cross_cluster_checks;
mod enabled_probes;
mod fence;
mod field_parsers;
mod hypervisors;
mod key_definitions;
mod log_receiver;
mod maintenance_windows;
mod metrics;
mod notify;
mod parse;
pub mod playbook;
mod recommended_playbooks;
mod schema;
mod snapshots;
mod ssh;
mod thresholds;
mod time_zone;
mod topology;
mod vip;
mod warnings;

#[cfg(test)]
mod example_tests;
#[cfg(test)]
mod tests;

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

pub use api_fallback::{ApiFallbackConfig, FallbackKubeconfigSettings};
pub use cluster::MAX_CONTROL_PLANE_NODES;
use defib_engine::finding::threshold::ThresholdOverrides;
use defib_engine::interface::settings::{Datastore, NodeRoles, OperatingMode};
use defib_engine::platform::Platform;
use defib_engine::safety::maintenance_window::MaintenanceWindow;
use defib_engine::safety::rate_limit::DisruptiveRepairLimits;
pub use fence::FenceConfig;
pub use hypervisors::{
    HypervisorConfig, ProxmoxCertificateTrust, ProxmoxConfig, ProxmoxEndpointConfig, ProxmoxTokenConfig, is_uuid,
};
pub use log_receiver::LogReceiverConfig;
pub use metrics::MetricsListenerConfig;
pub use notify::{
    CommandInputFormat, NotificationReceiverConfig, NotificationReceiverKind, ProxyFallback,
    SYSTEMD_CREDENTIALS_PATH_PREFIX,
};
pub use parse::{
    AllowedPlaybook, UnvalidatedConfig, load_config, load_config_lenient, load_config_without_clusters,
    override_disruption_limit, read_config_text,
};
pub use schema::config_schema;
pub use snapshots::{AgeRecipients, BucketConfig, SnapshotSchedule};
pub use ssh::{DEFAULT_SSH_PORT, SshConfig};
pub use thresholds::override_threshold;
pub use vip::{VipAddress, VipConfig};

/// A complete, validated `defib.yaml`.
#[derive(Clone, Debug)]
pub struct Config {
    /// The path of the file, as given.
    pub file: PathBuf,
    /// The text of the file.
    pub source_text: String,
    /// Whether defib may act.
    pub mode: OperatingMode,
    /// The journal directory.
    pub journal_dir: PathBuf,
    /// The loopback address of the dashboard, `/metrics`, `/healthz` and `/readyz`.
    pub dashboard_address: SocketAddr,
    /// The metrics listener for a Prometheus on another host, if any.
    pub metrics_listener: Option<MetricsListenerConfig>,
    /// Whether the metrics include the high-cardinality series.
    pub has_high_cardinality_metrics: bool,
    /// Additional host names of the dashboard, for a proxy or a tunnel.
    pub dashboard_host_names: Vec<String>,
    /// A directory of playbooks that extend the built-in ones or replace them by name.
    pub playbooks_dir: Option<PathBuf>,
    /// A directory of known log messages and runbook links.
    pub advice_dir: Option<PathBuf>,
    /// The entries of `advice_dir`. Empty until the caller has loaded them.
    pub custom_advice: defib_advice::CustomAdvice,
    /// Connectivity test addresses, which are outside the clusters and show whether defib's own network works.
    pub network_check_addresses: Vec<SocketAddr>,
    /// How often machines may be rebooted, across all playbooks.
    pub disruption_limits: DisruptiveRepairLimits,
    /// The notification receivers, at most 16.
    pub notification_receivers: Vec<NotificationReceiverConfig>,
    /// The receiver for the machines' logs, if enabled.
    pub log_receiver: Option<LogReceiverConfig>,
    /// The hypervisors of the nodes' VMs, at most 64, names unique.
    pub hypervisors: Vec<HypervisorConfig>,
    /// The monitored clusters; at least one, names unique.
    pub clusters: Vec<ClusterConfig>,
}

/// One cluster to monitor.
#[derive(Clone, Debug, PartialEq)]
pub struct ClusterConfig {
    /// Unique within the file.
    pub name: String,
    /// `None` if the file does not specify it; see [`ClusterConfig::platform`].
    pub distribution: Option<Platform>,
    /// `None` if the file does not specify it; see [`ClusterConfig::topology`].
    pub datastore: Option<Datastore>,
    /// `etcd-deployment` is `service`.
    pub is_etcd_service: bool,
    /// The control plane endpoint, if any.
    pub vip: Option<VipConfig>,
    /// The control-plane nodes: 1 to 9, with unique names and addresses.
    pub nodes: Vec<NodeConfig>,
    /// The ports of every node.
    pub ports: NodePorts,
    /// The credential for the API servers. If `None`, defib does not probe them.
    pub kubernetes_credential: Option<KubernetesCredential>,
    /// The credential for etcd. If `None`, defib queries etcd through Talos, if that is configured.
    pub etcd_credential: Option<PemFilePaths>,
    /// Where etcd serves its metrics. If `None`, defib does not scrape them.
    pub etcd_metrics: Option<EtcdMetricsConfig>,
    /// The credential to probe Talos nodes and act on them.
    pub talos_credential: Option<TalosCredential>,
    /// The same for kubeadm, k3s and RKE2 nodes.
    pub ssh: Option<SshConfig>,
    /// The hypervisor of the nodes' VMs. If `None`, defib does not probe it.
    pub hypervisor: Option<HypervisorConfig>,
    /// The playbooks that may run here in modes `ask` and `act`, and that were tested on real components.
    pub allowed_playbooks: Vec<String>,
    /// The playbooks that may run here although they were tested only in simulation.
    pub allowed_simulation_only_playbooks: Vec<String>,
    /// Windows in which no playbook, or no disruptive playbook, starts automatically; at most 16.
    pub maintenance_windows: Vec<MaintenanceWindow>,
    /// When etcd may be defragmented automatically.
    pub defragment_window: Option<MaintenanceWindow>,
    /// Overridden thresholds and delays of findings. Per-cluster values take precedence over file-wide ones.
    pub threshold_overrides: ThresholdOverrides,
    /// The schedule and location of etcd snapshots, if enabled.
    pub snapshot_schedule: Option<SnapshotSchedule>,
    /// The TCP proxy and kubeconfig that reach the API servers while the VIP is down, if enabled.
    pub api_fallback: Option<ApiFallbackConfig>,
    /// The journal directory, in which defib stores the machines' logs. `None` if the log receiver is disabled.
    pub journal_dir_if_receiving_logs: Option<PathBuf>,
    /// `None` if Cluster API does not manage the cluster.
    pub cluster_api: Option<ClusterApiConfig>,
    /// Whom to call when the cluster fails.
    pub owner_contact: Option<String>,
    /// Where the operator's outage instructions are.
    pub runbook: Option<String>,
}

/// A reference to a cluster's object in Cluster API.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterApiConfig {
    /// The management cluster: its server, and a user with a client certificate.
    pub management_cluster_user: KubeconfigUser,
    /// The namespace of the `Cluster` object.
    pub namespace: String,
    /// The name of that object.
    pub name: String,
}

/// One control-plane node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeConfig {
    /// The display name, usually the host name.
    pub name: String,
    /// The node's own address, never the VIP.
    pub address: IpAddr,
    /// The VM ID. If `None`, defib finds the VM by the machine's UUID.
    pub vm_id: Option<u64>,
    /// The servers that the node runs.
    pub roles: NodeRoles,
    /// If `None`, defib neither reads nor switches the node's power.
    pub fence: Option<FenceConfig>,
}

/// The ports of a node's services.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NodePorts {
    /// kube-apiserver: 6443.
    pub apiserver: u16,
    /// etcd's clients: 2379.
    pub etcd: u16,
    /// Talos: 50000.
    pub talos: u16,
}

/// A client certificate, and the CA of the servers. These are paths to PEM files, which are reread so that
/// certificate rotation takes effect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PemFilePaths {
    /// The CA that must have signed the server's certificate.
    pub ca_file: PathBuf,
    /// defib's certificate.
    pub certificate_file: PathBuf,
    /// The key of that certificate.
    pub key_file: PathBuf,
}

/// The credential for the API servers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KubernetesCredential {
    /// In PEM files.
    Pem(PemFilePaths),
    /// The certificate of a kubeconfig's user.
    KubeconfigCertificate(KubeconfigUser),
    /// Any credential that `kubectl` would use. No key of `defib.yaml` selects it.
    KubectlContext(KubeconfigSelection),
}

/// The kubeconfig files and the context that `kubectl` would use.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KubeconfigSelection {
    /// In order of precedence, as in `$KUBECONFIG`.
    pub files: Vec<PathBuf>,
    /// The context to use; `None` for the current context.
    pub context: Option<String>,
    /// The cluster has one node, which stands for the kubeconfig's server. Every request goes to that server as
    /// `kubectl` would send it, and no other port is probed.
    pub is_endpoint_only: bool,
    /// Discovery found that a provider runs the control plane, so an unreachable endpoint does not prove an outage.
    pub has_managed_control_plane: bool,
    /// The flags that select the same cluster in `kubectl`, each after a space.
    pub kubectl_flags: String,
    /// `talosctl` has a configuration too, which may be another cluster's.
    pub has_talosconfig: bool,
}

impl From<PemFilePaths> for KubernetesCredential {
    fn from(credential: PemFilePaths) -> KubernetesCredential {
        KubernetesCredential::Pem(credential)
    }
}

/// The user of a kubeconfig with a client certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KubeconfigUser {
    /// A kubeconfig, as `kubectl` reads it.
    pub kubeconfig_file: PathBuf,
    /// The context to use; `None` for the current context.
    pub context: Option<String>,
}

/// Where every node's etcd serves its metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EtcdMetricsConfig {
    /// Over TLS with etcd's credential; otherwise unencrypted.
    pub uses_tls: bool,
    pub port: u16,
}

/// The credential for Talos.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TalosCredential {
    /// A talosconfig, as `talosctl` writes it.
    pub talosconfig_file: PathBuf,
    /// The context to use; `None` for the current context.
    pub context: Option<String>,
}
