//! The types that cross the engine's boundary: its inputs, its outputs, and the state that survives a restart.

pub mod command;
pub mod component_evidence;
pub mod event;
pub mod maintenance_gate;
pub mod record;
pub mod saved_state;
pub mod settings;
pub mod status;
pub mod verdict;
pub mod vip_manager;
