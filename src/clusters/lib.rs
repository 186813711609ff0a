//! Everything that talks to a cluster: clients, discovery, probes, actions, snapshots, the API fallback.
//!
//! This crate makes no decisions, and does not depend on the journal or the user interfaces.
//!
//! The *API fallback* is a proxy to the ready API servers, for use while the VIP is down. The *fleet* is all monitored
//! clusters. A *node driver* observes and changes a node through Talos or SSH.

pub mod action_execution;
pub mod api_fallback;
pub mod certificate_authority;
pub mod client;
mod counter_deltas;
pub mod credential_setup;
pub mod discovery;
pub mod etcd_snapshot;
pub mod fence_agent;
pub mod fleet_clients;
pub mod guided_recovery;
pub mod hypervisor;
pub mod node_driver;
pub mod probing;
