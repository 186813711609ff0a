//! Which node runs which server, and what the observations add to the configured topology.

use super::{ClusterView, ProbeLookup};
use crate::interface::settings::Datastore;
use crate::observation::{NodeName, PodContainer, ProbeKind, TargetInCluster};
use crate::platform::Platform;
use crate::reason::UnknownVerdictReason;

impl<'a> ClusterView<'a> {
    /// The cluster's platform, from the configuration or the API server's version.
    pub fn platform(&self) -> Platform {
        self.detected_platform().unwrap_or(self.settings.platform)
    }

    /// Whether defib reaches the nodes over SSH.
    pub fn uses_ssh(&self) -> bool {
        self.settings.ssh_access.is_some()
    }

    /// Whether SSH is configured and returns no data. That says nothing about the node: a jump host may be the cause.
    pub(crate) fn is_ssh_failing(&self, node: &NodeName) -> bool {
        self.uses_ssh() && self.lookup_node_probe(node, ProbeKind::NodeServices).probe_data().is_none()
    }

    /// The platform that the API server's version shows, if the configuration leaves it open.
    pub(crate) fn detected_platform(&self) -> Option<Platform> {
        if self.settings.topology.distribution.is_some() || self.settings.platform == Platform::Talos {
            return None;
        }
        self.observations.platform_from_version
    }

    /// The cluster's datastore. k3s and k0s often have no etcd that defib can reach, so unless the configuration says
    /// otherwise, theirs counts as unmonitored until an etcd port has accepted a connection.
    pub fn datastore(&self) -> Datastore {
        if matches!(self.platform(), Platform::K3s | Platform::K0s) && !self.has_evidence_of_etcd() {
            return self.settings.topology.datastore.unwrap_or(Datastore::Unmonitored);
        }
        self.settings.topology.datastore.unwrap_or_default()
    }

    /// Whether the datastore has no quorum that a node could break. Other distributions may use dqlite, which has one.
    pub(crate) fn has_datastore_without_quorum(&self) -> bool {
        self.datastore() == Datastore::Sql && self.platform() != Platform::Other
    }

    /// Whether kubeadm's etcd is a systemd service, according to the configuration or to most nodes. A single node may
    /// have an unused unit from a package.
    pub(crate) fn is_etcd_service(&self) -> bool {
        let reports =
            self.etcd_nodes().filter_map(|node| self.observations.etcd_member_liveness.get(node).has_systemd_unit);
        self.platform() == Platform::Kubeadm
            && (self.settings.topology.is_etcd_service
                || reports.clone().filter(|has_unit| *has_unit).count() * 2 > reports.count())
    }

    /// Whether the first version probe, which is due soon after defib starts, may still show that there is no etcd.
    pub(crate) fn is_datastore_detection_pending(&self) -> bool {
        let topology = &self.settings.topology;
        let is_pending =
            |node| matches!(self.lookup_node_probe(node, ProbeKind::ApiserverVersion), ProbeLookup::NoResultYet);
        topology.distribution.is_none()
            && topology.datastore.is_none()
            && !self.has_evidence_of_etcd()
            && self.apiserver_nodes().all(is_pending)
    }

    /// Whether defib has a credential for etcd, or an etcd port has accepted a connection.
    fn has_evidence_of_etcd(&self) -> bool {
        let has_accepted = |node| self.observations.etcd_member_liveness.get(node).has_ever_accepted_connection;
        self.settings.enabled_probes.contains(&ProbeKind::EtcdStatus) || self.nodes().iter().any(has_accepted)
    }

    /// Whether the target is configured, and runs the server that the probe queries.
    pub(crate) fn has_probe_target(&self, target: TargetInCluster<'_>, kind: ProbeKind) -> bool {
        let node = target.node();
        node.is_none_or(|node| self.nodes().contains(node))
            && self.settings.topology.has_probe_target(node.map(String::as_str), kind)
    }

    pub fn runs_apiserver(&self, node: &NodeName) -> bool {
        self.settings.topology.runs_apiserver(node)
    }

    /// Returns the node's containers, or an error on k3s, which has no control plane containers.
    pub(crate) fn control_plane_containers(&self, node: &NodeName) -> Result<&'a [PodContainer], UnknownVerdictReason> {
        if !self.settings.topology.has_control_plane_pods() {
            return Err(UnknownVerdictReason::NotConfigured(ProbeKind::NodeContainers));
        }
        self.node_probe_data::<Vec<PodContainer>>(node).map(Vec::as_slice)
    }

    /// Whether defib probes an etcd member on this node.
    pub fn runs_etcd(&self, node: &NodeName) -> bool {
        self.settings.topology.runs_etcd(node)
    }

    /// The nodes that run an API server.
    pub fn apiserver_nodes(&self) -> impl Iterator<Item = &'a NodeName> + Clone + use<'a> {
        let settings = self.settings;
        settings.nodes.iter().filter(|node| settings.topology.runs_apiserver(node))
    }

    /// The nodes that run an etcd member. Each is a voter unless its own status says that it is a learner.
    pub fn etcd_nodes(&self) -> impl Iterator<Item = &'a NodeName> + Clone + use<'a> {
        let settings = self.settings;
        settings.nodes.iter().filter(|node| settings.topology.runs_etcd(node))
    }

    /// The etcd members that a node's API server uses: the node's own, or all if it has none or etcd is a service.
    pub(crate) fn etcd_nodes_used_by<'n>(
        &self,
        node: &'n NodeName,
    ) -> impl Iterator<Item = &'a NodeName> + use<'a, 'n> {
        let uses_own_member = self.runs_etcd(node) && !self.is_etcd_service();
        self.etcd_nodes().filter(move |member| !uses_own_member || *member == node)
    }
}
