//! How long ago the active scheduler and the active controller manager renewed their leases.
//!
//! Only one copy of each is active at a time. It renews its lease every 2 s by a write to an API server. Another copy
//! takes over when the lease has expired, after 15 s (`--leader-elect-lease-duration`). So a lease shows whether some
//! copy is active, also when defib cannot see which containers run.

use std::time::Duration;

use super::{CONTROLLER_MANAGER, SCHEDULER};

/// The leases of both, as one member of etcd has them; `None`: there is no such lease.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LeaderLeases {
    /// How long ago the scheduler's lease was renewed.
    pub scheduler: Option<Duration>,
    /// How long ago the controller manager's lease was renewed.
    pub controller_manager: Option<Duration>,
}

impl LeaderLeases {
    /// Returns how long ago this component's lease was renewed. `name` is the name of its container.
    pub fn renewed_ago(&self, name: &str) -> Option<Duration> {
        match name {
            SCHEDULER => self.scheduler,
            CONTROLLER_MANAGER => self.controller_manager,
            _ => None,
        }
    }
}
