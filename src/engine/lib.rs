//! The engine of defib: it takes observations and returns decisions.
//!
//! [`fleet::FleetEngine`] is the interface. Each round works like this:
//!
//! - An [`observation::Observation`] is recorded in a cluster's [`state::store::ObservationStore`].
//! - Every rule of [`diagnosis::ALL_RULES`] is re-evaluated over the [`state::view::ClusterView`].
//! - A [`time::debounce::Debouncer`] decides when a finding opens and closes.
//! - Open findings are grouped into [`incident`]s with a root cause.
//! - Every [`safety_check`] is evaluated for every [`playbook`] that a finding triggers.
//! - If no check blocks it, a run requests fresh probes, makes a reservation in the [`safety::action_ledger`], waits
//!   until that is durable, and is evaluated again. Then it returns an [`interface::event::StepExecutionPermit`]: a
//!   one-time permit for one action.
//!
//! [`state::apiserver_route`] selects the API server to use while the VIP is down. [`reason`] holds the messages that
//! say why a verdict is unknown or a repair is blocked. `component_evidence` selects the log lines and configuration
//! differences that operators see for a root cause.
//!
//! The engine uses no clock, I/O or randomness, and never panics on input. It is deterministic, its memory is bounded
//! by the configuration, and it depends on no other crate.

/// Defines an enum without fields, and the constant `ALL` with its variants.
macro_rules! listed_enum {
    ($(#[$meta:meta])* pub enum $name:ident { $($(#[$variant_meta:meta])* $variant:ident,)+ }) => {
        $(#[$meta])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum $name {
            $($(#[$variant_meta])* $variant,)+
        }

        impl $name {
            pub const ALL: &[$name] = &[$($name::$variant,)+];
        }
    };
}

pub mod action;
mod cluster;
mod component_evidence;
pub mod diagnosis;
pub mod etcd_copies;
pub mod finding;
pub mod fleet;
pub mod incident;
pub mod interface;
mod maintenance_gate;
pub mod observation;
pub mod platform;
pub mod playbook;
pub mod reason;
pub mod reviewed_versions;
pub mod safety;
pub mod safety_check;
pub mod state;
#[cfg(test)]
mod testing;
pub mod time;
pub mod verdict;
pub mod version_traits;
