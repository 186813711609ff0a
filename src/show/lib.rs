//! What people and programs see of defib: JSON, terminal, page, metrics, messages.
//!
//! It reads the engine's status and the journal's rows, never the engine's own state.

pub mod api;
mod changed;
pub mod hub;
pub mod metrics;
pub mod notify;
pub mod past;
pub mod report;
pub mod web;

#[cfg(test)]
#[expect(dead_code, reason = "the receivers' tests need a part of the clients' servers")]
#[path = "../clusters/client/testing.rs"]
mod testing;
