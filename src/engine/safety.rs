//! The limits, pauses and records of past runs that safety checks evaluate, and the blockers that they return.

pub mod blocker;
pub mod ledger;
pub mod limit;
pub mod maintenance;
pub mod pause;
pub mod proof;
pub mod regression;
