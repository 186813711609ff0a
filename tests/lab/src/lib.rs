//! A control plane of real components on one Linux machine, for injecting faults and observing the recovery.
//!
//! [`Lab`] is the entry point: start, find, break, heal and tear down a lab. Each node is a network namespace and a
//! cgroup with a real etcd, containerd, kubelet, API server and controller manager. Talos's machined and the agent that
//! moves the VIP ([`vip`]) are simulated. A [`drill`] injects an outage and evaluates the recovery. A lab's processes
//! run the `defib-lab` binary, which [`find_lab_binary`] locates. Requires root.
//!
//! The lab tests defib, so it deliberately shares no code with it.

mod api;
mod bare;
mod binaries;
pub mod drill;
mod exec;
pub mod fault;
mod files;
mod https;
mod join;
mod lab;
pub mod layout;
mod machined;
mod node;
mod pki;
mod power;
pub mod proxmox;
mod ready;
mod relay;
pub mod status;
mod system;
mod talos;
mod teardown;
pub mod traffic;
pub mod vip;
mod workers;

pub use api::KubeApiError;
pub use binaries::{
    ProvideBinaryError, ProvidedBinary, provide as provide_programs, provide_axe, provide_clients,
    provide_proxmox_clients, provide_reference_clients, provide_talos,
};
pub use exec::{ExecError, ExecTarget, exec};
pub use fault::LabFault;
pub use https::LabHttpsError;
pub use join::{EtcdJoinError, rejoin as run_join};
pub use lab::{Lab, LabClaim, LabError, LabMetadata, LabUpOptions, find_lab_binary};
pub use layout::{LabComponent, LabLayout, LabNamespace, LabNode};
pub use machined::{CallRecord, MachinedError, run as run_machined};
pub use relay::{PortRelayError, relay};
pub use talos::enter::enter as become_talos_node;
pub use talos::images::serve as serve_images;
pub use talos::{EnterError, ImageRegistryError, TalosLabError};
