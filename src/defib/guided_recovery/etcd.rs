//! Restores etcd after quorum loss, on kubeadm and Talos, or replaces one member on kubeadm.
//!
//! `inspection` reads the nodes into a `survey`. Without I/O, `planner` decides on a repair, or returns a `refusal`
//! with the next step. `execution` runs the steps of a `plan`. The plan is stored before each change, and each step can
//! be repeated, so an interrupted recovery can resume. Talos has its own inspection and execution.

#[cfg(test)]
mod enumeration_tests;
pub(crate) mod execution;
pub(crate) mod inspection;
pub(crate) mod plan;
pub(crate) mod plan_store;
pub(crate) mod planner;
pub(crate) mod refusal;
pub(crate) mod replacement;
pub(crate) mod snapshot;
pub(crate) mod survey;
pub(crate) mod talos_execution;
pub(crate) mod talos_inspection;
#[cfg(test)]
mod tests;
