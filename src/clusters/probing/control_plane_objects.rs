//! The `apiserver.objects` probe: the control plane's leases, Node conditions and mirror pods.
//!
//! All requests go to one API server that the `apiserver` probe has found ready. One that has lost etcd would still
//! respond from its cache, with leases that seem to have stopped. [`object_poller`] sends the requests.

pub(super) mod api_types;
mod lease_ages;
mod object_poller;
#[cfg(test)]
mod tests;

use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use defib_engine::observation::{ControlPlaneObjects, NodeName, ProbeData, ProbeOutcome};
use defib_system::timeout_clock::StallExcludingInstant;
use tokio::sync::Mutex;

pub(crate) use self::api_types::Lease;
pub(crate) use self::object_poller::vip_lease_path;
use self::object_poller::{ConfiguredNode, ObjectPoller};
use super::readiness::Readiness;
use crate::client::kubernetes::ApiServerClient;
use crate::client::object_reads::ObjectReader;
use crate::fleet_clients::ClusterClients;

/// etcd shows how old a lease is only from defib's first read on. Until it has watched this long, the API is read too.
const LEASE_HANDOVER_TIME: Duration = Duration::from_secs(120);

#[derive(Debug)]
struct ApiServerNode {
    name: NodeName,
    address: IpAddr,
    client: Arc<ApiServerClient>,
}

/// Probes one cluster.
#[derive(Debug)]
pub(super) struct ControlPlaneObjectsProbe {
    apiservers: Vec<ApiServerNode>,
    readiness: Arc<Readiness>,
    /// The poller, and the index of the API server to try first.
    state: Mutex<(ObjectPoller, usize)>,
    etcd_reports_leases_from: Option<Instant>,
}

impl ControlPlaneObjectsProbe {
    pub(super) fn new(cluster: &ClusterClients, readiness: Arc<Readiness>) -> ControlPlaneObjectsProbe {
        let with_client = |node: &defib_config::NodeConfig| {
            let client = cluster.nodes.get(&node.name)?.apiserver.clone()?;
            Some(ApiServerNode { name: node.name.clone(), address: node.address, client })
        };
        ControlPlaneObjectsProbe {
            apiservers: cluster.config.nodes.iter().filter_map(with_client).collect(),
            readiness,
            state: Mutex::new((ObjectPoller::new(cluster.config.vip.is_some()), 0)),
            etcd_reports_leases_from: cluster.etcd_credential.as_ref().map(|_| Instant::now() + LEASE_HANDOVER_TIME),
        }
    }

    /// Runs the probe once.
    pub(super) async fn probe_objects(&self, timeout: Duration) -> ProbeOutcome {
        let started = StallExcludingInstant::now();
        let (poller, first_index) = &mut *self.state.lock().await;
        if poller.is_in_rbac_denial_backoff(Instant::now()) {
            return ProbeOutcome::Succeeded(ProbeData::ControlPlaneObjects(ControlPlaneObjects::default()));
        }
        poller.reads_leases_from_etcd = self.etcd_reports_leases_from.is_some_and(|from| Instant::now() >= from);
        let readiness = self.readiness.wait(started, timeout).await;
        let is_ready = |name: &NodeName| readiness.is_apiserver_ready(name);
        let mut rotated = self.apiservers.iter().enumerate().cycle().skip(*first_index).take(self.apiservers.len());
        let Some((index, ApiServerNode { client, .. })) = rotated.find(|(_, node)| is_ready(&node.name)) else {
            return readiness.failure();
        };
        let nodes: Vec<ConfiguredNode<'_>> = self
            .apiservers
            .iter()
            .map(|ApiServerNode { name, address, .. }| ConfiguredNode {
                name,
                address: *address,
                is_apiserver_ready: is_ready(name),
            })
            .collect();
        let result = poller.read_objects(&mut ObjectReader::new(client, started + timeout), &nodes).await;
        *first_index = if result.is_ok() { index } else { index + 1 };
        result.map(ProbeData::ControlPlaneObjects).map_or_else(ProbeOutcome::from, ProbeOutcome::Succeeded)
    }
}
