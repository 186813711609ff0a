//! How long ago the active scheduler and the active controller manager renewed their leases.
//!
//! Only one replica of each is active at a time, and renews its lease every 2 s. Another replica takes over when the
//! lease expires after 15 s (`--leader-elect-lease-duration`). A lease therefore shows whether any replica is active,
//! even if defib cannot see the containers.

use std::time::Duration;

use super::{CONTROLLER_MANAGER_POD_NAME, SCHEDULER_POD_NAME};

/// The two leases, as read from one etcd member or API server. A field is `None` if the lease does not exist.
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
