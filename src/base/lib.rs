//! Utilities for all other parts of defib: clocks, files, YAML, PEM and untrusted text.
//!
//! Knows nothing about clusters or the configuration.

pub mod awake_time;
pub mod clock;
pub mod file;
pub mod kubeconfig;
pub mod listener;
pub mod pem;
pub mod private_files;
pub mod promtext;
pub mod sanitize;
pub mod secret;
pub mod subsystem_health;
pub mod user;
pub mod wall_clock;
pub mod yaml;
