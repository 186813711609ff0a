//! How long ago the active scheduler and the active controller manager renewed their leases.
//!
//! Only one copy of each is active at a time. It renews its lease every 2 s by a write to an API server. Another copy
//! takes over when the lease has expired, after 15 s (`--leader-elect-lease-duration`). So a lease shows whether some
//! copy is active, also when defib cannot see which containers run.

use std::time::Duration;

use super::{CONTROLLER_MANAGER_POD_NAME, SCHEDULER_POD_NAME};

/// The leases of both, as one etcd member or API server has them; `None`: there is no such lease.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LeaderElectionLeases {
    /// How long ago the scheduler's lease was renewed.
    pub scheduler_renewal_age: Option<Duration>,
    /// How long ago the controller manager's lease was renewed.
    pub controller_manager_renewal_age: Option<Duration>,
}

impl LeaderElectionLeases {
    /// Returns how long ago this component's lease was renewed. `name` is the name of its container.
    pub fn renewal_age(&self, name: &str) -> Option<Duration> {
        match name {
            SCHEDULER_POD_NAME => self.scheduler_renewal_age,
            CONTROLLER_MANAGER_POD_NAME => self.controller_manager_renewal_age,
            _ => None,
        }
    }
}
