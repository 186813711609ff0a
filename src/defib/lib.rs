//! The `defib` program: its command line and its daemon, which combine the other crates.
//!
//! `defib_clusters` probes the clusters. The loop in [`driver`] passes the observations to `defib_engine`, writes the
//! engine's decisions to the journal, and then has the actions executed.

pub mod cli;
pub mod compose;
pub mod daemon;
pub mod driver;
pub mod file_checks;
mod wording;
