//! The operator's configuration, read and checked once: `defib.yaml` → [`Config`].
//!
//! Everything here is validated: addresses are addresses, and names are unique. Files are only named here; the code
//! that uses a file opens and rereads it. All errors are found at once, each with its place. Left out: the playbooks'
//! language (`playbook`), and what the values do (`engine`).

pub mod changes;
mod cluster;
mod doubts;
mod fields;
mod hypervisors;
mod keys;
mod lifeline;
mod logs;
mod machines;
mod maintenance;
mod metrics;
mod notify;
pub mod playbook;
mod read;
mod schema;
mod snapshots;
mod sources;
mod thresholds;
mod vip;
mod zone;

#[cfg(test)]
mod example_tests;
#[cfg(test)]
mod tests;

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

use defib_engine::limit::DisruptionLimits;
pub use defib_engine::maintenance::MaintenanceWindow;
pub use defib_engine::settings::OperatingMode;
use defib_engine::threshold::ThresholdOverrides;
pub use hypervisors::is_uuid;
pub use hypervisors::{Endpoint, Hypervisor, Proxmox, Token, Trust};
pub use lifeline::{Kubeconfig, Lifeline};
pub use logs::Logs;
pub use metrics::MetricsListen;
pub use notify::CREDENTIALS;
pub use notify::{Input, Kind, Receiver};
pub use read::set_disruptive;
pub use read::{Armed, Draft, in_spite_of_mistakes, read, read_without_clusters, text};
pub use schema::schema;
pub use snapshots::Schedule;
pub use thresholds::set as set_threshold;
pub use vip::{Vip, VipAddress};

/// A whole `defib.yaml`, validated.
#[derive(Clone, Debug)]
pub struct Config {
    /// The path of the file, as given.
    pub file: PathBuf,
    /// The text of the file.
    pub text: String,
    /// Whether defib may act.
    pub mode: OperatingMode,
    /// The folder of the journal.
    pub journal: PathBuf,
    /// The loopback address of the dashboard, `/metrics`, `/healthz` and `/readyz`.
    pub listen: SocketAddr,
    /// Where a Prometheus on another host reads the metrics; none: nowhere.
    pub metrics_listen: Option<MetricsListen>,
    /// The metrics also have the series that take much room.
    pub full_metrics: bool,
    /// Additional host names of the dashboard, for a proxy or a tunnel.
    pub names: Vec<String>,
    /// A folder of playbooks that add to the shipped ones, or replace them by name.
    pub playbooks: Option<PathBuf>,
    /// Network check addresses: addresses outside the clusters that show whether defib's own network works.
    pub canaries: Vec<SocketAddr>,
    /// How often machines may be rebooted, whatever the playbooks say.
    pub disruptive: DisruptionLimits,
    /// Who gets messages, at most 16.
    pub notify: Vec<Receiver>,
    /// Where machines send their logs; none: defib receives none.
    pub logs: Option<Logs>,
    /// The hypervisors of the nodes' VMs, at most 64, names unique.
    pub hypervisors: Vec<Hypervisor>,
    /// The watched clusters; at least one, names unique.
    pub clusters: Vec<Cluster>,
}

/// One cluster to watch.
#[derive(Clone, Debug, PartialEq)]
pub struct Cluster {
    /// Its name, unique in the file.
    pub name: String,
    /// Its control plane endpoint, if it has one.
    pub vip: Option<Vip>,
    /// Its control-plane nodes; 1 to 9, names and addresses unique.
    pub nodes: Vec<Node>,
    /// The ports of every node.
    pub ports: Ports,
    /// The credential for the API servers; none: defib does not probe them.
    pub kubernetes: Option<Kubernetes>,
    /// The credential for etcd; none: defib reads etcd through Talos if that is configured.
    pub etcd: Option<Credential>,
    /// Where etcd serves its metrics; none: defib does not read them.
    pub etcd_metrics: Option<EtcdMetrics>,
    /// The credential to read the machines and act on them; none: defib does neither.
    pub talos: Option<Talos>,
    /// The hypervisor of the nodes' VMs; none: defib does not probe it.
    pub hypervisor: Option<Hypervisor>,
    /// The playbooks that may run here in modes `ask` and `act`, and that were tested on real components.
    pub arm: Vec<String>,
    /// The same for playbooks that were not tested on real components.
    pub arm_unproven: Vec<String>,
    /// Windows in which no playbook, or no disruptive playbook, starts by itself; at most 16.
    pub maintenance: Vec<MaintenanceWindow>,
    /// Changed thresholds and waits of findings. The cluster's own values override those of the file.
    pub thresholds: ThresholdOverrides,
    /// When snapshots of etcd are taken, and where they are kept; none: no snapshots.
    pub snapshots: Option<Schedule>,
    /// The API fallback; none: there is none.
    pub lifeline: Option<Lifeline>,
    /// The journal's folder, in which defib keeps the logs of its machines; none: it receives none.
    pub logs: Option<PathBuf>,
    /// Where Cluster API keeps its objects; none: Cluster API does not manage it.
    pub cluster_api: Option<ClusterApi>,
    /// Whom to call when it fails.
    pub owner: Option<String>,
    /// Where its own instructions for an outage are.
    pub runbook: Option<String>,
}

/// A cluster's place in Cluster API.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterApi {
    /// The management cluster: its server, and a user with a client certificate.
    pub management: KubeconfigUser,
    /// The namespace of the object `Cluster`.
    pub namespace: String,
    /// The name of that object.
    pub name: String,
}

/// One control-plane node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Node {
    /// Its name on every screen; usually its host name.
    pub name: String,
    /// Its own address, never the VIP.
    pub address: IpAddr,
    /// The id of its VM; none: defib finds the VM by the machine's UUID.
    pub vm: Option<u64>,
}

/// The ports of a node's services.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ports {
    /// kube-apiserver: 6443.
    pub apiserver: u16,
    /// etcd's clients: 2379.
    pub etcd: u16,
    /// Talos: 50000.
    pub talos: u16,
}

/// A client certificate, and the CA of the servers. These are paths to PEM files, which are read again for each use, so
/// that a rotated certificate is noticed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Credential {
    /// The CA that must have signed the server's certificate.
    pub ca: PathBuf,
    /// defib's certificate.
    pub certificate: PathBuf,
    /// The key of that certificate.
    pub key: PathBuf,
}

/// The client certificate for the API servers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Kubernetes {
    /// In PEM files.
    Pem(Credential),
    /// The certificate of a kubeconfig's user.
    Kubeconfig(KubeconfigUser),
}

impl From<Credential> for Kubernetes {
    fn from(credential: Credential) -> Kubernetes {
        Kubernetes::Pem(credential)
    }
}

/// The user of a kubeconfig with a client certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KubeconfigUser {
    /// A kubeconfig, as `kubectl` reads it.
    pub kubeconfig: PathBuf,
    /// One of its contexts; none: its current context.
    pub context: Option<String>,
}

/// Where every node's etcd serves its metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EtcdMetrics {
    /// Over TLS with etcd's credential; otherwise unencrypted.
    pub tls: bool,
    /// The port.
    pub port: u16,
}

/// The credential for Talos.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Talos {
    /// A talosconfig, as `talosctl` writes it.
    pub talosconfig: PathBuf,
    /// One of its contexts; none: its current context.
    pub context: Option<String>,
}
