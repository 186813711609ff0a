//! The engine of defib: it takes observations and returns decisions.
//!
//! [`fleet::FleetEngine`] is the interface. Each round works like this:
//!
//! - An [`observation::Observation`] is recorded in a cluster's [`store::ObservationStore`].
//! - Every rule of [`diagnosis::ALL_RULES`] is re-evaluated over the [`view::ClusterView`].
//! - A [`debounce::Debouncer`] decides when a finding opens and closes.
//! - Open findings are grouped into [`incident`]s with a root cause.
//! - Every [`check`] is evaluated for every [`playbook`] that a finding triggers.
//! - If no check blocks it, a run requests fresh probes, makes a reservation in the [`ledger`], waits until that is
//!   durable, and is evaluated again. Then it returns an [`event::StepPermit`]: a one-time permit for one action.
//!
//! [`route`] selects the API server to use while the VIP is down.
//!
//! The engine uses no clock, I/O or randomness, and never panics on input. It is deterministic, its memory is bounded
//! by the configuration, and it depends on no other crate.

pub mod action;
pub mod apiserver_exits;
mod apiserver_failures;
pub mod blocker;
pub mod check;
mod cluster;
pub mod command;
pub mod debounce;
pub mod diagnosis;
pub mod etcd_access;
pub mod event;
pub mod finding;
mod flapping;
pub mod fleet;
pub mod incident;
pub mod ledger;
pub mod limit;
pub mod maintenance;
mod member_liveness;
pub mod membership;
pub mod observation;
pub mod pause;
pub mod playbook;
pub mod pod_start_failures;
mod probe_lookup;
pub mod proof;
pub mod quantile;
pub mod reason;
pub mod record;
pub mod regression;
mod repair;
pub mod restoration;
pub mod route;
pub mod saved;
pub mod schedule;
pub mod settings;
pub mod status;
pub mod store;
pub mod threshold;
pub mod time;
pub mod view;
pub mod window;
