//! Restores etcd after quorum loss, or replaces one member, on kubeadm.
//!
//! `inspection` reads the nodes, `preconditions` decides without I/O, and `execution` runs the steps of a `plan`. The
//! plan is stored before each change, and each step can be repeated, so an interrupted recovery can resume.

pub(crate) mod execution;
pub(crate) mod inspection;
pub(crate) mod plan;
pub(crate) mod plan_store;
pub(crate) mod preconditions;
#[cfg(test)]
mod tests;
