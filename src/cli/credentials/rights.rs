//! Rights that defib's tokens for a hypervisor need and do not have. Proxmox does not refuse a token with too few
//! rights to see everything: it answers with less.

use std::collections::BTreeSet;

use defib_engine::observation::{Observation, ProbeData, ProbeOutcome, ProbePath, UnknownCause};

use crate::clients::{ClusterClients, FleetClients};

/// A sentence for each missing privilege. `seen`: the observations of each cluster's machines.
pub(in crate::cli) async fn lacking(clients: &FleetClients, seen: &[Observation]) -> Vec<String> {
    let mut lacking = BTreeSet::new();
    for cluster in clients.clusters() {
        lacking.extend(of(cluster, seen).await);
    }
    lacking.into_iter().collect()
}

async fn of(cluster: &ClusterClients, seen: &[Observation]) -> Vec<String> {
    let Some((named, driver)) = cluster.config.hypervisor.as_ref().zip(cluster.hypervisor.as_ref()) else {
        return Vec::new();
    };
    let beneath = || {
        let own = seen.iter().filter(|one| one.target.cluster() == Some(&cluster.config.name));
        own.filter(|one| one.path == ProbePath::Hypervisor)
    };
    // If the hypervisor does not answer, or refuses a token, a finding reports it.
    if !beneath()
        .any(|one| matches!(one.outcome, ProbeOutcome::Healthy(_) | ProbeOutcome::Unknown(UnknownCause::LocalError(_))))
    {
        return Vec::new();
    }
    let machine = |one: &Observation| match &one.outcome {
        ProbeOutcome::Healthy(ProbeData::HypervisorVm(vm)) => Some(vm.id),
        _ => None,
    };
    driver.missing_privileges(named, &Vec::from_iter(beneath().filter_map(machine))).await
}
