//! Diagnosis rules for the VIP.

pub(crate) mod flapping;
pub(crate) mod hidden;
pub(super) mod load_balancer_down;
pub(crate) mod lost;
pub(crate) mod on_sick_node;
pub(super) mod refuses;
pub(super) mod split;
