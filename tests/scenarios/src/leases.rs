//! The simulated leases of a scenario: the kubelets' node leases, and the leader election leases of control plane
//! components.

use std::collections::BTreeMap;
use std::time::Duration;

use defib_engine::observation::NodeLeases;
use defib_engine::time::MonotonicTime;

/// The workers' node leases, of which `stopped_count` have not been renewed since `stopped_at`.
#[derive(Default)]
pub(super) struct SimNodeLeases {
    pub(super) stopped_count: u64,
    pub(super) total_count: u64,
    pub(super) stopped_at: MonotonicTime,
    /// When the leases of individual workers or control plane nodes stopped.
    pub(super) renewal_stopped_at_by_node: BTreeMap<String, MonotonicTime>,
    /// The scenario has said `node leases: renewed`. Otherwise no renewal time is reported, because these leases do not
    /// stop when the API servers fail.
    pub(super) has_scripted_renewals: bool,
}

impl SimNodeLeases {
    /// Returns the time since each lease was renewed, with the name of its node.
    pub(super) fn renewal_ages(&self, now: MonotonicTime) -> Vec<(Duration, String)> {
        let age =
            |index: u64| if index < self.stopped_count { now.duration_since(self.stopped_at) } else { Duration::ZERO };
        let workers = (0..self.total_count).map(|index| (age(index), format!("node{}", self.total_count - index)));
        let named = self.renewal_stopped_at_by_node.iter().map(|(name, at)| (now.duration_since(*at), name.clone()));
        workers.filter(|(_, name)| !self.renewal_stopped_at_by_node.contains_key(name)).chain(named).collect()
    }

    /// Applies `lease stops` or `lease renewed`. Returns `false` for any other clause.
    pub(super) fn apply_node_clause(&mut self, node: &str, clause: &str, now: MonotonicTime) -> bool {
        match clause {
            "lease stops" => self.renewal_stopped_at_by_node.insert(node.to_owned(), now),
            "lease renewed" => self.renewal_stopped_at_by_node.remove(node),
            _ => return false,
        };
        true
    }

    pub(super) fn probe_data_at(&self, now: MonotonicTime) -> NodeLeases {
        let ages = self.renewal_ages(now);
        let mut leases = NodeLeases::from_renewal_ages(ages.iter().map(|(age, name)| (*age, name.as_str())));
        if !self.has_scripted_renewals {
            leases.time_since_last_renewal = None;
        }
        leases
    }
}

/// One node's scheduler, controller manager or kube-vip.
#[derive(Clone, Copy)]
pub(super) struct LeaderElectedPod {
    /// `None` if the node has no such pod.
    pub(super) is_running: Option<bool>,
    pub(super) start_count: u64,
    started_or_exited_at: MonotonicTime,
}

impl LeaderElectedPod {
    pub(super) const RUNNING: Self =
        Self { is_running: Some(true), start_count: 1, started_or_exited_at: MonotonicTime(0) };
    pub(super) const ABSENT: Self = Self { is_running: None, start_count: 0, ..Self::RUNNING };

    pub(super) fn set_running(&mut self, is_running: bool, now: MonotonicTime) {
        if is_running && self.is_running != Some(true) {
            self.start_count += 1;
        }
        self.is_running = Some(is_running);
        self.started_or_exited_at = now;
    }

    /// Returns the time since this pod could last renew the leader lease, or `None` if the pod does not exist.
    pub(super) fn lease_age(self, now: MonotonicTime) -> Option<Duration> {
        Some(if self.is_running? { Duration::ZERO } else { now.duration_since(self.started_or_exited_at) })
    }
}
