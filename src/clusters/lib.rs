//! Everything that talks to a cluster: clients, probes, actions, snapshots, the API fallback.
//!
//! This crate makes no decisions, and does not depend on the journal or the user interfaces.

pub mod api_fallback;
pub mod ca;
pub mod client;
pub mod clients;
pub mod execute;
pub mod hypervisor;
pub mod node;
pub mod observe;
pub mod snapshot;
