//! defib, a defibrillator for Kubernetes control planes.
//!
//! [`observe`] probes the clusters and hands observations to the pure `defib_engine`, through the one loop in
//! [`driver`]. The engine's decisions become durable in the [`journal`] before [`execute`] carries them out.
//! [`metrics`], [`web`] and [`report`] show them, and [`notify`] sends notifications. These modules live in lower-level
//! crates. Only [`daemon`] and [`cli`] combine them.

pub mod cli;
pub mod compose;
pub mod daemon;
pub mod driver;
pub mod file_checks;

// The tests and the benchmarks reach every part through this crate, as its own modules do.
pub use defib_base::{
    awake_time, clock, file, kubeconfig, listener, pem, private_files, promtext, sanitize, secret, subsystem_health,
    user, wall_clock, yaml,
};
pub use defib_clusters::{
    api_fallback, ca, client, clients, execute, hypervisor, logs, metrics_auth, observe, snapshot,
};
pub use defib_config as config;
pub use defib_config::playbook;
pub use defib_journal as journal;
pub use defib_show::{api, history, hub, metrics, notify, report, web};
