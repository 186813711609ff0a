//! The `defib` program: its command line and its daemon, which combine the other crates.
//!
//! `defib_clusters` probes the clusters. The loop in [`engine_driver`] passes the observations to `defib_engine`,
//! writes the engine's decisions to the journal, and then has the actions executed.

mod backup_identity;
pub mod cli;
pub mod config_file_checks;
pub mod daemon;
pub mod engine_driver;
pub mod engine_settings_from_config;
mod guided_recovery;
