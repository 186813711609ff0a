//! Rate limits: a number of runs within a sliding window.
//!
//! `action_ledger` tracks how much of a window is used.

use std::time::Duration;

/// How often a playbook may run. Every limit is a sliding window over the recorded runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlaybookLimits {
    /// Runs on one node.
    pub per_node: RateLimit,
    /// Runs in one cluster.
    pub per_cluster: RateLimit,
    /// How long a node must wait after a run of any playbook there.
    pub cooldown: Duration,
}

impl PlaybookLimits {
    /// For playbooks that change nothing.
    pub const NONE: PlaybookLimits = {
        let limit = RateLimit { max_runs: u32::MAX, window: Duration::ZERO };
        PlaybookLimits { per_node: limit, per_cluster: limit, cooldown: Duration::ZERO }
    };
}

/// At most `max_runs` runs within `window`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RateLimit {
    pub max_runs: u32,
    /// The length of the sliding window.
    pub window: Duration,
}

/// How many runs may interrupt a machine, whatever their playbooks. Without these limits, several playbooks, each
/// within its own limits, could reboot one machine all day, or half of all machines in an hour.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DisruptiveRepairLimits {
    /// On one node.
    pub per_node: RateLimit,
    /// In all clusters together. Every cluster's settings hold the same value.
    pub per_fleet: RateLimit,
}

impl Default for DisruptiveRepairLimits {
    fn default() -> DisruptiveRepairLimits {
        const HOUR: Duration = Duration::from_secs(3_600);
        DisruptiveRepairLimits {
            per_node: RateLimit { max_runs: 3, window: HOUR * 24 },
            per_fleet: RateLimit { max_runs: 6, window: HOUR },
        }
    }
}
