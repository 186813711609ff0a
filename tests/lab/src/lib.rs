//! A control plane of real components on one Linux machine, for injecting faults and observing the recovery.
//!
//! [`Lab`] is the entry point: start, find, break, heal and tear down a lab. Each node is a network namespace and a
//! cgroup with a real etcd, containerd, kubelet, API server and controller manager. Talos's machined and the agent that
//! moves the VIP ([`vip_agent`]) are simulated. A [`drill`] injects an outage and evaluates the recovery. A lab's
//! processes run the `defib-lab` binary, which [`find_defib_lab_executable`] locates. Requires root.
//!
//! The `provide_*` functions download or build a tool unless it is cached. axe-core checks web pages for accessibility.
//!
//! The lab tests defib, so it deliberately shares no code with it.

mod binaries;
mod client_config_files;
mod cpu_quota;
pub mod drill;
mod etcd_and_apiservers_only;
mod etcd_rejoin;
mod exec;
pub mod fault;
mod https;
mod kube_api;
mod kubeadm;
mod lab;
pub mod layout;
mod machined;
mod node_components;
mod node_power;
mod pki;
mod port_relay;
pub mod proxmox;
mod readiness;
pub mod status;
mod system;
mod talos;
mod teardown;
pub mod traffic;
pub mod vip_agent;
mod workers;

pub use binaries::{
    AvailableLabBinary, ProvideBinaryError, provide_axe_core, provide_control_plane_binaries, provide_helm,
    provide_kine, provide_kubeadm_node_binaries, provide_kubernetes_and_etcd_clis, provide_mcp_client,
    provide_newest_talos_library, provide_proxmox_clients, provide_seaweedfs, provide_talos_node_binaries,
    provide_talosctl,
};
pub use cpu_quota::ProcessCpuQuota;
pub use etcd_rejoin::{EtcdJoinError, rejoin_as_learner};
pub use exec::{ExecError, ExecTarget, exec_in_lab_namespace};
pub use fault::LabFault;
pub use https::LabHttpsError;
pub use kube_api::KubeApiError;
pub use kubeadm::node_init::exec_systemd;
pub use kubeadm::{IGNORE_PREFLIGHT_ERRORS_FLAG, KubeadmLabError};
pub use lab::{ExclusiveLabLock, Lab, LabError, LabMetadata, LabUpOptions, find_defib_lab_executable};
pub use layout::{LabComponent, LabLayout, LabNamespace, LabNode};
pub use machined::{MachinedError, TalosCallRecord, run_machined};
pub use port_relay::{PortRelayError, run_port_relay};
pub use talos::cpu_times::run_proc_stat_updater;
pub use talos::image_registry::serve_talos_image_registry;
pub use talos::node_init::exec_machined;
pub use talos::{ImageRegistryError, TalosLabError, TalosNodeInitError};
