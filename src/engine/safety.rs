//! The limits, pauses and records of past runs that safety checks evaluate, and the blockers that they return.

pub mod action_ledger;
pub mod blocker;
pub mod blocking_evidence;
pub mod maintenance_window;
pub mod pause;
pub mod playbook_test_evidence;
pub mod post_repair_regression;
pub mod rate_limit;
