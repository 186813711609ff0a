//! The simulated leases of a scenario: the kubelets' node leases, and the leader election leases of control plane
//! components.

use std::time::Duration;

use defib_engine::observation::NodeLeases;
use defib_engine::time::MonotonicTime;

/// Builds the node leases from the number that stopped, the total that were being renewed, and the time they stopped.
pub(super) fn node_leases(
    (stopped, total, since): (u64, u64, MonotonicTime),
    probe_sent_at: MonotonicTime,
) -> NodeLeases {
    let names: Vec<String> = (1..=total).rev().map(|number| format!("node{number}")).collect();
    let ago =
        |index: usize| if (index as u64) < stopped { probe_sent_at.duration_since(since) } else { Duration::ZERO };
    NodeLeases::from_renewal_ages(names.iter().enumerate().map(|(index, name)| (ago(index), name.as_str())))
}

/// Returns how long nobody has renewed a component's lease. Each item says whether a replica runs, and when that
/// changed.
pub(super) fn leader_lease_age(
    replicas: impl Iterator<Item = (Option<bool>, MonotonicTime)>,
    probe_sent_at: MonotonicTime,
) -> Option<Duration> {
    let ago = replicas
        .filter_map(|(runs, since)| Some(if runs? { Duration::ZERO } else { probe_sent_at.duration_since(since) }));
    ago.min()
}
