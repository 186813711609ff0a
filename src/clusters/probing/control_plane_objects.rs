//! The `apiserver.objects` probe: the control plane's leases, Node conditions and mirror pods.
//!
//! All requests go to one API server that the `apiserver` probe has found ready. One that has lost etcd would still
//! respond from its cache, with leases that seem to have stopped. [`object_poller`] sends the requests.

mod api_types;
mod lease_ages;
mod object_poller;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use defib_engine::observation::{
    ControlPlaneObjects, NodeAccessLevel, NodeName, Observation, ProbeData, ProbeFailure, ProbeKind, ProbeOutcome,
    TimeoutStage,
};
use defib_system::timeout_clock::{StallExcludingInstant, timeout_at};
use tokio::sync::{Mutex, watch};

use self::object_poller::{ConfiguredNode, ObjectPoller};
use crate::client::kubernetes::ApiServerClient;
use crate::client::object_reads::ObjectReader;
use crate::fleet_clients::ClusterClients;

/// etcd shows how old a lease is only from defib's first read on. Until it has watched this long, the API is read too.
const LEASE_HANDOVER_TIME: Duration = Duration::from_secs(120);
/// An older `apiserver` probe result is stale: it is from an earlier pass of a one-shot check, or the next probe hangs.
const READINESS_MAX_AGE: Duration = Duration::from_secs(2);

/// The newest result of the `apiserver` probe for each node: when it arrived, and its outcome unless it was ready.
type ReadinessByNode = BTreeMap<NodeName, (Instant, Option<ProbeOutcome>)>;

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
    readiness: watch::Sender<ReadinessByNode>,
    /// The poller, and the index of the API server to try first.
    state: Mutex<(ObjectPoller, usize)>,
    etcd_reports_leases_from: Option<Instant>,
}

impl ControlPlaneObjectsProbe {
    pub(super) fn new(cluster: &ClusterClients) -> ControlPlaneObjectsProbe {
        let with_client = |node: &defib_config::NodeConfig| {
            let client = cluster.nodes.get(&node.name)?.apiserver.clone()?;
            Some(ApiServerNode { name: node.name.clone(), address: node.address, client })
        };
        let ssh_access = cluster.config.ssh.as_ref().map(defib_config::SshConfig::access_level);
        let can_remove_vip = cluster.config.vip.is_some() && ssh_access > Some(NodeAccessLevel::Read);
        ControlPlaneObjectsProbe {
            apiservers: cluster.config.nodes.iter().filter_map(with_client).collect(),
            readiness: watch::Sender::new(BTreeMap::new()),
            state: Mutex::new((ObjectPoller::new(can_remove_vip), 0)),
            etcd_reports_leases_from: cluster.etcd_credential.as_ref().map(|_| Instant::now() + LEASE_HANDOVER_TIME),
        }
    }

    /// Records whether an API server is ready.
    pub(super) fn record_apiserver_readiness(&self, observation: &Observation) {
        let (Some(node), ProbeKind::Apiserver) = (observation.target.node(), observation.kind) else { return };
        let failure = match &observation.outcome {
            ProbeOutcome::Succeeded(ProbeData::Apiserver(status)) if status.is_ready => None,
            ProbeOutcome::Succeeded(_) => Some(ProbeOutcome::Failed(ProbeFailure::ErrorStatus {
                code: 500,
                detail: "no API server is ready".to_owned(),
            })),
            outcome => Some(outcome.clone()),
        };
        self.readiness.send_modify(|nodes| drop(nodes.insert(node.clone(), (Instant::now(), failure))));
    }

    /// Runs the probe once.
    pub(super) async fn probe_objects(&self, timeout: Duration) -> ProbeOutcome {
        let started = StallExcludingInstant::now();
        let (poller, first_index) = &mut *self.state.lock().await;
        if poller.is_in_rbac_denial_backoff(Instant::now()) {
            return ProbeOutcome::Succeeded(ProbeData::ControlPlaneObjects(ControlPlaneObjects::default()));
        }
        poller.reads_leases_from_etcd = self.etcd_reports_leases_from.is_some_and(|from| Instant::now() >= from);
        let readiness = self.wait_for_readiness(started, timeout).await;
        let is_ready = |name: &NodeName| readiness.get(name).is_some_and(|(_, failure)| failure.is_none());
        let mut rotated = self.apiservers.iter().enumerate().cycle().skip(*first_index).take(self.apiservers.len());
        let Some((index, ApiServerNode { client, .. })) = rotated.find(|(_, node)| is_ready(&node.name)) else {
            let failure = readiness.values().find_map(|(_, failure)| failure.clone());
            return failure.unwrap_or(ProbeOutcome::Failed(ProbeFailure::Timeout(TimeoutStage::Response)));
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

    /// A one-shot check starts all probes at once. Waits briefly for every API server, then for the first ready one.
    async fn wait_for_readiness(&self, started: StallExcludingInstant, timeout: Duration) -> ReadinessByNode {
        let mut receiver = self.readiness.subscribe();
        let now = Instant::now();
        let are_all_recent = |nodes: &ReadinessByNode| {
            let recent = nodes.values().filter(|(at, _)| now.saturating_duration_since(*at) < READINESS_MAX_AGE);
            recent.count() == self.apiservers.len()
        };
        let is_decided =
            |nodes: &ReadinessByNode| are_all_recent(nodes) || nodes.values().any(|(_, failure)| failure.is_none());
        // After a timeout, the results so far are used.
        let _ = timeout_at(started + timeout / 4, async { receiver.wait_for(are_all_recent).await.is_ok() }).await;
        let _ = timeout_at(started + timeout * 3 / 4, async { receiver.wait_for(is_decided).await.is_ok() }).await;
        self.readiness.borrow().clone()
    }
}
