//! Which node leases are renewed. Every kubelet, also on a worker, renews its lease every 10 s by a write to an API
//! server. So the leases show whether the API servers really accept writes.

use std::time::Duration;

/// Leases that stop at the same moment can appear to stop this far apart: each was renewed within 10 s, and defib reads
/// them every 10 s.
const SIMULTANEOUS_STOP_WINDOW: Duration = Duration::from_secs(30);
/// The largest number of names that are kept.
const MAX_STALE_NODE_NAMES: usize = 5;

/// The leases of the cluster's nodes, as one member of etcd has them. Only leases that defib saw being renewed count,
/// because the lease of a machine that was switched off long ago still exists.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeLeases {
    /// How many leases were still being renewed when the largest group stopped, including that group.
    pub lease_count_before_renewals_stopped: u64,
    /// How many leases stopped together, at least 45 s ago.
    pub stale_lease_count: u64,
    /// How long ago the last of the stopped leases was renewed.
    pub time_since_renewals_stopped: Duration,
    /// The first few node names of the stopped leases.
    pub nodes_with_stale_lease: Vec<String>,
    /// How long ago defib last saw a renewal of any lease.
    pub time_since_last_renewal: Option<Duration>,
}

impl NodeLeases {
    /// A lease without a renewal for this long has missed four renewals. Kubernetes marks its node as lost after 40 to
    /// 50 s.
    pub const STALE_AFTER: Duration = Duration::from_secs(45);

    /// Summarizes the leases that defib saw being renewed, given the time since each one's last renewal.
    pub fn from_renewal_ages<'a>(leases: impl IntoIterator<Item = (Duration, &'a str)>) -> NodeLeases {
        let (mut stale, renewing): (Vec<_>, Vec<_>) =
            leases.into_iter().partition(|(age, _)| *age >= Self::STALE_AFTER);
        stale.sort_unstable();
        // The largest group that stopped together. Leases that stopped before it were already gone.
        let group_starting_at = |start: usize| {
            let rest = stale.get(start..).unwrap_or_default();
            let max_age = rest.first().map_or(Duration::ZERO, |(age, _)| *age + SIMULTANEOUS_STOP_WINDOW);
            (start, rest.partition_point(|(age, _)| *age <= max_age))
        };
        let (start, stopped_count) =
            (0..stale.len()).map(group_starting_at).max_by_key(|(_, count)| *count).unwrap_or_default();
        let largest_group = stale.get(start..start + stopped_count).unwrap_or_default();
        NodeLeases {
            lease_count_before_renewals_stopped: (renewing.len() + start + stopped_count) as u64,
            stale_lease_count: stopped_count as u64,
            time_since_renewals_stopped: largest_group.first().map_or(Duration::ZERO, |(age, _)| *age),
            nodes_with_stale_lease: largest_group
                .iter()
                .take(MAX_STALE_NODE_NAMES)
                .map(|(_, name)| (*name).to_owned())
                .collect(),
            time_since_last_renewal: renewing.iter().chain(&stale).map(|(age, _)| *age).min(),
        }
    }

    /// Whether at least two thirds of the active leases stopped together. If only one stopped, its own kubelet is the
    /// cause.
    pub fn have_most_leases_stopped(&self) -> bool {
        self.stale_lease_count > 1
            && self.stale_lease_count.saturating_mul(3) >= self.lease_count_before_renewals_stopped.saturating_mul(2)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_leases_that_stop_together_are_an_outage() {
        let summarize = |ago_s: &[u64]| {
            let leases = NodeLeases::from_renewal_ages(ago_s.iter().map(|ago_s| (Duration::from_secs(*ago_s), "w")));
            (leases.lease_count_before_renewals_stopped, leases.stale_lease_count, leases.have_most_leases_stopped())
        };
        assert_eq!(summarize(&[]), (0, 0, false));
        assert_eq!(summarize(&[0, 10, 44]), (3, 0, false));
        assert_eq!(summarize(&[50, 55, 70, 3]), (4, 3, true));
        assert_eq!(summarize(&[50, 55, 3, 3]), (4, 2, false), "only half of the leases stopped");
        assert_eq!(summarize(&[600]), (1, 1, false), "a single lease stopped");
        let (_, _, have_most_stopped) = summarize(&[50, 4_000, 8_000, 12_000, 3]);
        assert!(!have_most_stopped, "the leases stopped at different times");
        assert_eq!(summarize(&[60, 900, 905, 910, 920]), (5, 4, true), "a later stop must not hide the group");
        assert_eq!(summarize(&[60, 61, 9_000]), (2, 2, true), "a lease that stopped earlier does not count");
    }
}
