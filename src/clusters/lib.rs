//! Everything that talks to a cluster: clients, probes, actions, snapshots, the API fallback.
//!
//! It decides nothing, and knows nothing of the journal or of what people see.

pub mod authority;
pub mod client;
pub mod clients;
pub mod execute;
pub mod hypervisor;
pub mod keys;
pub mod lifeline;
pub mod logs;
pub mod observe;
pub mod snapshot;
