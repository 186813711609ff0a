//! The leases of a scenario's world: those that kubelets renew, and those of the parts of which one copy works at a
//! time.

use std::time::Duration;

use defib_engine::observation::NodeLeases;
use defib_engine::time::MonotonicTime;

/// How many of a cluster's node leases have stopped, of how many that moved, and since when.
pub(super) fn of_nodes((stopped, all, since): (u64, u64, MonotonicTime), sent: MonotonicTime) -> NodeLeases {
    let names: Vec<String> = (1..=all).rev().map(|number| format!("node{number}")).collect();
    let ago = |place: usize| if (place as u64) < stopped { sent.since(since) } else { Duration::ZERO };
    NodeLeases::from_renewal_ages(names.iter().enumerate().map(|(place, name)| (ago(place), name.as_str())))
}

/// Since when nobody renews the lease of a part: of each copy, whether it runs, and when that changed.
pub(super) fn of_part(
    copies: impl Iterator<Item = (Option<bool>, MonotonicTime)>,
    sent: MonotonicTime,
) -> Option<Duration> {
    let ago = copies.filter_map(|(runs, since)| Some(if runs? { Duration::ZERO } else { sent.since(since) }));
    ago.min()
}
