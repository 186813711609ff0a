//! The requests of one `apiserver.objects` probe, and what is remembered between probes.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use defib_engine::observation::{
    CONTROLLER_MANAGER_POD_NAME, ControlPlaneObjects, KubeletReport, LeaderElectionLeases, MirrorPod, NodeLeases,
    NodeName, SCHEDULER_POD_NAME, UnknownStateCause, VipLease,
};
use defib_formats::sanitize::sanitize_server_text;
use defib_transport::ProbeError;
use serde::de::DeserializeOwned;

use super::api_types::{
    Event, Lease, Node, ObjectList, Pod, kube_vip_pod_on_node, mirror_pods_on_node, newest_warning, time_between,
};
use super::lease_ages::{ControlPlaneLeases, LeaseAgeTracker, LeaseKind};
use crate::client::object_reads::ObjectReader;
use crate::probing::api_permissions::RBAC_DENIAL_RETRY_DELAY;

const KUBE_SYSTEM_LEASES_PATH: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases";
const NODE_LEASES_PATH: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases";
const NODES_PATH: &str = "/api/v1/nodes";
const PODS_PATH: &str = "/api/v1/namespaces/kube-system/pods";
const EVENTS_PATH: &str = "/api/v1/namespaces/kube-system/events";
/// The default name of kube-vip's lease for the control plane VIP.
const VIP_LEASE_NAME: &str = "plndr-cp-lock";
/// Most clusters do not have that lease.
const MISSING_VIP_LEASE_RETRY_DELAY: Duration = Duration::from_secs(60);

pub(crate) fn vip_lease_path() -> String {
    format!("{KUBE_SYSTEM_LEASES_PATH}/{VIP_LEASE_NAME}")
}

// With `resourceVersion=0`, the API server responds from its watch cache, without a request to etcd.
const APISERVER_LEASES_QUERY: &str =
    "?resourceVersion=0&labelSelector=apiserver.kubernetes.io%2Fidentity%3Dkube-apiserver";
const NODES_QUERY: &str = "?resourceVersion=0&labelSelector=node-role.kubernetes.io%2Fcontrol-plane";
const PODS_QUERY: &str = "?resourceVersion=0&labelSelector=tier%3Dcontrol-plane";
/// The labels of kube-vip's generated DaemonSet and of its Helm chart. Its static pod has none.
const KUBE_VIP_PODS_QUERY: &str = "?resourceVersion=0&labelSelector=app.kubernetes.io%2Fname+in+(kube-vip-ds,kube-vip)";
/// The watch cache would ignore the limit.
const NODE_LEASE_SAMPLE_QUERY: &str = "?limit=200";

/// A lease that is this much older than those of the control plane stopped for another reason.
const UNRELATED_LEASE_MARGIN: Duration = Duration::from_secs(30);
/// Exits and events older than this do not matter.
const RECENT_FAILURE_WINDOW: Duration = Duration::from_secs(600);
/// Events have no watch cache, so those of a pod are read at most this often, and for one pod per probe.
const EVENTS_INTERVAL: Duration = Duration::from_secs(60);

/// A configured node that runs an API server.
#[derive(Debug)]
pub(super) struct ConfiguredNode<'a> {
    pub(super) name: &'a NodeName,
    pub(super) address: IpAddr,
    pub(super) is_apiserver_ready: bool,
}

/// A configured node and its Node object.
struct MatchedNode<'a> {
    configured: &'a ConfiguredNode<'a>,
    object: &'a Node,
    /// The name of the Node object.
    name: &'a str,
}

/// Reads the objects of one cluster.
#[derive(Debug, Default)]
pub(super) struct ObjectPoller {
    /// The etcd probes report the leader leases and the leases of all nodes.
    pub(super) reads_leases_from_etcd: bool,
    /// When kube-vip's lease is read next. `None` if the cluster has no VIP.
    reads_vip_lease_from: Option<Instant>,
    /// When each denied collection may be requested again.
    denied_until: BTreeMap<&'static str, Instant>,
    lease_ages: LeaseAgeTracker,
    /// By pod name: when its events were read, and the warning among them.
    warnings: BTreeMap<String, (Instant, Option<String>)>,
}

impl ObjectPoller {
    pub(super) fn new(has_vip: bool) -> ObjectPoller {
        ObjectPoller { reads_vip_lease_from: has_vip.then(Instant::now), ..ObjectPoller::default() }
    }

    /// Whether the first request was denied recently. No other request is sent then.
    pub(super) fn is_in_rbac_denial_backoff(&self, now: Instant) -> bool {
        self.denied_until.get(KUBE_SYSTEM_LEASES_PATH).is_some_and(|until| now < *until)
    }

    /// Reads everything that defib is allowed to read.
    pub(super) async fn read_objects(
        &mut self,
        reader: &mut ObjectReader<'_>,
        configured: &[ConfiguredNode<'_>],
    ) -> Result<ControlPlaneObjects, ProbeError> {
        let Some(apiservers) = self.list(reader, KUBE_SYSTEM_LEASES_PATH, APISERVER_LEASES_QUERY).await? else {
            return Ok(ControlPlaneObjects::default());
        };
        let mut leases =
            ControlPlaneLeases { apiservers, server_time: reader.server_time(), ..ControlPlaneLeases::default() };
        if !self.reads_leases_from_etcd {
            for name in [CONTROLLER_MANAGER_POD_NAME, SCHEDULER_POD_NAME] {
                leases.leaders.extend(self.get_lease(reader, KUBE_SYSTEM_LEASES_PATH, name).await?);
            }
        }
        let node_objects: Vec<Node> = self.list(reader, NODES_PATH, NODES_QUERY).await?.unwrap_or_default();
        let nodes: Vec<_> = configured.iter().filter_map(|node| match_node(node, &node_objects)).collect();
        for node in &nodes {
            leases.kubelets.extend(self.get_lease(reader, NODE_LEASES_PATH, node.name).await?);
        }
        if self.reads_vip_lease_from.is_some_and(|from| Instant::now() >= from) {
            match self.get_lease(reader, KUBE_SYSTEM_LEASES_PATH, VIP_LEASE_NAME).await? {
                Some(lease) => leases.leaders.push(lease),
                None => self.reads_vip_lease_from = Some(Instant::now() + MISSING_VIP_LEASE_RETRY_DELAY),
            }
        }
        let ready: Vec<&str> =
            nodes.iter().filter(|node| node.configured.is_apiserver_ready).map(|node| node.name).collect();
        self.lease_ages.observe(&leases, &ready, Instant::now());
        let mut objects = ControlPlaneObjects { vip_lease: self.vip_lease(&leases), ..ControlPlaneObjects::default() };
        for node in &nodes {
            objects.kubelets.insert(node.configured.name.clone(), self.kubelet_report(node, &leases));
        }
        if !self.reads_leases_from_etcd {
            objects.leader_leases = Some(LeaderElectionLeases {
                scheduler_renewal_age: self.lease_ages.age(LeaseKind::Leader, SCHEDULER_POD_NAME),
                controller_manager_renewal_age: self.lease_ages.age(LeaseKind::Leader, CONTROLLER_MANAGER_POD_NAME),
            });
        }
        // The leases are worth reporting even if one of the remaining requests fails.
        if let Err(error) = self.read_details(reader, &nodes, &mut objects).await {
            tracing::debug!(%error, "cannot read the control plane pods or the node leases");
        }
        Ok(objects)
    }

    fn vip_lease(&self, leases: &ControlPlaneLeases) -> Option<VipLease> {
        let lease = leases.leaders.iter().find(|lease| lease.metadata.name == VIP_LEASE_NAME)?;
        Some(VipLease {
            renewal_age: self.lease_ages.age(LeaseKind::Leader, VIP_LEASE_NAME)?,
            duration: lease.duration_unless_released(),
            transitions: lease.spec.lease_transitions,
        })
    }

    fn kubelet_report(&self, node: &MatchedNode<'_>, leases: &ControlPlaneLeases) -> KubeletReport {
        let apiserver_lease = leases.apiserver_on(node.name).map(|lease| &lease.metadata.name);
        KubeletReport {
            is_node_ready: node.object.is_ready(),
            is_cordoned: node.object.spec.unschedulable,
            not_ready_message: node.object.not_ready_message(),
            lease_age: self.lease_ages.age(LeaseKind::Kubelet, node.name),
            apiserver_lease_age: apiserver_lease.and_then(|name| self.lease_ages.age(LeaseKind::Apiserver, name)),
            holds_vip_lease: self.lease_ages.is_leader(leases, VIP_LEASE_NAME, node.name),
            ..KubeletReport::default()
        }
    }

    /// Adds the summary of the node leases, the mirror pods and their warnings.
    async fn read_details(
        &mut self,
        reader: &mut ObjectReader<'_>,
        nodes: &[MatchedNode<'_>],
        objects: &mut ControlPlaneObjects,
    ) -> Result<(), ProbeError> {
        if nodes.is_empty() {
            return Ok(());
        }
        if !self.reads_leases_from_etcd {
            objects.node_leases = self.summarize_node_leases(reader, nodes).await?;
        }
        let pods: Vec<Pod> = self.list(reader, PODS_PATH, PODS_QUERY).await?.unwrap_or_default();
        let kube_vip_pods =
            if objects.vip_lease.is_some() { self.read_kube_vip_pods(reader, nodes).await? } else { Vec::new() };
        let mut failing = Vec::new();
        for node in nodes {
            let Some(report) = objects.kubelets.get_mut(node.configured.name) else { continue };
            let Some(node_time) = self.lease_ages.estimated_node_clock(node.name) else { continue };
            report.mirror_pods = mirror_pods_on_node(&pods, node.name, node_time);
            report.kube_vip_pod = kube_vip_pod_on_node(&kube_vip_pods, node.name, node_time);
            if report.stale_lease_age().is_none() {
                let recent = report.mirror_pods.iter().filter(|pod| has_failed_recently(pod));
                failing.extend(recent.map(|pod| (format!("{}-{}", pod.name, node.name), node_time)));
            }
        }
        self.warnings.retain(|name, _| failing.iter().any(|(failing_name, _)| failing_name == name));
        let read_at = |name: &String| self.warnings.get(name).map(|(at, _)| *at);
        let due = failing.iter().filter(|(name, _)| read_at(name).is_none_or(|at| at.elapsed() >= EVENTS_INTERVAL));
        if let Some((name, node_time)) = due.min_by_key(|(name, _)| read_at(name)) {
            // A request that fails is not repeated sooner.
            self.warnings.insert(name.clone(), (Instant::now(), None));
            let query = format!("?limit=50&fieldSelector=type%3DWarning,involvedObject.name%3D{name}");
            let events: Vec<Event> = self.list(reader, EVENTS_PATH, &query).await?.unwrap_or_default();
            let warning = newest_warning(&events, *node_time, RECENT_FAILURE_WINDOW);
            self.warnings.insert(name.clone(), (Instant::now(), warning));
        }
        for node in nodes {
            let Some(report) = objects.kubelets.get_mut(node.configured.name) else { continue };
            for pod in &mut report.mirror_pods {
                let known = self.warnings.get(&format!("{}-{}", pod.name, node.name));
                pod.last_warning = known.and_then(|(_, warning)| warning.clone());
            }
        }
        Ok(())
    }

    async fn read_kube_vip_pods(
        &mut self,
        reader: &mut ObjectReader<'_>,
        nodes: &[MatchedNode<'_>],
    ) -> Result<Vec<Pod>, ProbeError> {
        let mut pods: Vec<Pod> = self.list(reader, PODS_PATH, KUBE_VIP_PODS_QUERY).await?.unwrap_or_default();
        for node in nodes {
            if !pods.iter().any(|pod| pod.is_on_node(node.name)) {
                pods.extend(
                    self.read::<Pod>(reader, PODS_PATH, &format!("/kube-vip-{}?resourceVersion=0", node.name)).await?,
                );
            }
        }
        Ok(pods)
    }

    /// Summarizes the leases of the control plane nodes. If at least two thirds of them are stale, also samples the
    /// other nodes' leases to see whether those are stale too.
    async fn summarize_node_leases(
        &mut self,
        reader: &mut ObjectReader<'_>,
        nodes: &[MatchedNode<'_>],
    ) -> Result<Option<NodeLeases>, ProbeError> {
        let age_and_name = |node: &MatchedNode<'_>| {
            Some((self.lease_ages.age(LeaseKind::Kubelet, node.name)?, node.configured.name.clone()))
        };
        let mut ages: Vec<(Duration, String)> = nodes.iter().filter_map(age_and_name).collect();
        let Some(oldest) = ages.iter().map(|(age, _)| *age).max() else { return Ok(None) };
        let stale_count = ages.iter().filter(|(age, _)| *age >= NodeLeases::STALE_AFTER).count();
        if stale_count * 3 >= ages.len() * 2 {
            let sample = self.list::<Lease>(reader, NODE_LEASES_PATH, NODE_LEASE_SAMPLE_QUERY).await?;
            let cluster_time = nodes.iter().filter_map(|node| self.lease_ages.estimated_node_clock(node.name)).min();
            let (Some(sample), Some(cluster_time)) = (sample, cluster_time) else { return Ok(None) };
            for lease in sample.iter().filter(|lease| nodes.iter().all(|node| node.name != lease.metadata.name)) {
                let Some(renew_time) = lease.spec.renew_time.0 else { continue };
                let age = time_between(renew_time, cluster_time);
                if age <= oldest.saturating_add(UNRELATED_LEASE_MARGIN) {
                    ages.push((age, sanitize_server_text(&lease.metadata.name)));
                }
            }
        }
        Ok(Some(NodeLeases::from_renewal_ages(ages.iter().map(|(age, name)| (*age, name.as_str())))))
    }

    async fn get_lease(
        &mut self,
        reader: &mut ObjectReader<'_>,
        collection: &'static str,
        name: &str,
    ) -> Result<Option<Lease>, ProbeError> {
        self.read(reader, collection, &format!("/{name}?resourceVersion=0")).await
    }

    async fn list<T: DeserializeOwned>(
        &mut self,
        reader: &mut ObjectReader<'_>,
        collection: &'static str,
        query: &str,
    ) -> Result<Option<Vec<T>>, ProbeError> {
        Ok(self.read(reader, collection, query).await?.map(ObjectList::into_items))
    }

    /// Returns `None` if the object does not exist, or if the request is denied or was denied recently.
    async fn read<T: DeserializeOwned>(
        &mut self,
        reader: &mut ObjectReader<'_>,
        collection: &'static str,
        name_and_query: &str,
    ) -> Result<Option<T>, ProbeError> {
        if self.denied_until.get(collection).is_some_and(|until| Instant::now() < *until) {
            return Ok(None);
        }
        match reader.read(&format!("{collection}{name_and_query}")).await {
            Err(ProbeError::ServerStateUnknown(UnknownStateCause::Unauthorized(_))) => {
                self.denied_until.insert(collection, Instant::now() + RBAC_DENIAL_RETRY_DELAY);
                Ok(None)
            }
            result => result,
        }
    }
}

/// Finds a configured node's object by name, or else by address. A k0s controller has none.
fn match_node<'a>(configured: &'a ConfiguredNode<'a>, objects: &'a [Node]) -> Option<MatchedNode<'a>> {
    let by_name = objects.iter().find(|object| object.metadata.name == *configured.name);
    let object = by_name.or_else(|| objects.iter().find(|object| object.has_address(configured.address)))?;
    Some(MatchedNode { configured, object, name: object.metadata.url_safe_name()? })
}

fn has_failed_recently(pod: &MirrorPod) -> bool {
    !pod.is_ready || pod.last_exit.as_ref().is_some_and(|exit| exit.age < RECENT_FAILURE_WINDOW)
}
