//! Finds privileges that defib's hypervisor tokens lack. Proxmox does not reject an underprivileged token: it returns
//! fewer results.

use std::collections::BTreeSet;

use defib_clusters::fleet_clients::{ClusterClients, FleetClients};
use defib_engine::observation::{Observation, ProbeAccessRoute, ProbeData, ProbeOutcome, UnknownStateCause};

/// Returns one message per missing privilege.
pub(in crate::cli) async fn missing_hypervisor_privileges(
    clients: &FleetClients,
    observations: &[Observation],
) -> Vec<String> {
    let mut missing = BTreeSet::new();
    for cluster in clients.clusters() {
        missing.extend(missing_for_cluster(cluster, observations).await);
    }
    missing.into_iter().collect()
}

async fn missing_for_cluster(cluster: &ClusterClients, observations: &[Observation]) -> Vec<String> {
    let Some(config) = cluster.config.hypervisor.as_ref() else { return Vec::new() };
    let Some(driver) = cluster.hypervisor.as_ref() else { return Vec::new() };
    let hypervisor_observations = || {
        let in_cluster =
            observations.iter().filter(|observation| observation.target.cluster() == Some(&cluster.config.name));
        in_cluster.filter(|observation| observation.access_route == ProbeAccessRoute::Hypervisor)
    };
    // If the hypervisor is unreachable or rejects a token, that is reported as a finding instead.
    let is_reachable = hypervisor_observations().any(|observation| {
        matches!(
            observation.outcome,
            ProbeOutcome::Succeeded(_) | ProbeOutcome::Unknown(UnknownStateCause::LocalError(_))
        )
    });
    if !is_reachable {
        return Vec::new();
    }
    let vm_id = |observation: &Observation| match &observation.outcome {
        ProbeOutcome::Succeeded(ProbeData::HypervisorVm(vm)) => Some(vm.id),
        _ => None,
    };
    driver.missing_privileges(config, &Vec::from_iter(hypervisor_observations().filter_map(vm_id))).await
}
