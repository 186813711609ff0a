//! Determines which node holds the VIP and which server responds there.

use std::time::Duration;

use super::ClusterView;
use crate::observation::{
    ApiserverStatus, MachineIdentity, NodeName, ProbeAccessRoute, ProbeFailure, ProbeKind, ProbeTarget, TlsFault,
};

/// kube-vip's lease expires after 5 s, or after 15 s with the lease settings of Kubernetes. Then an API server that is
/// ready takes the VIP.
const VIP_TAKEOVER_TIME: Duration = Duration::from_secs(20);

/// The other API servers can be unready for this long after the VIP fails, if its holder was also the etcd leader.
const LEADER_ELECTION_ALLOWANCE: Duration = Duration::from_secs(10);

/// A server that responds at the VIP but is not a recognized, working API server of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnexpectedVipServer {
    pub is_cluster_node: bool,
    /// One sentence stating which server responds, and how.
    pub description: String,
}

impl<'a> ClusterView<'a> {
    /// Whether the control plane endpoint is a load balancer. Then no node counts as its holder.
    pub(crate) fn endpoint_is_load_balancer(&self) -> bool {
        self.load_balancer_port().is_some()
    }

    /// The port of the control plane endpoint, if the endpoint is a load balancer.
    pub fn load_balancer_port(&self) -> Option<u16> {
        match self
            .observations
            .latest_observation(&ProbeTarget::Vip(self.cluster.clone()), ProbeKind::Vip)?
            .access_route
        {
            ProbeAccessRoute::LoadBalancer(port) => Some(port),
            _ => None,
        }
    }

    /// Returns the node whose API server would be responsible for a lost VIP. That is the only node with an API
    /// server, or else the last holder once another API server has been ready long enough to have taken over the VIP.
    /// `None` if it could be any node, or is unknown.
    pub fn holder_responsible_for_lost_vip(&self) -> Option<&'a NodeName> {
        if self.apiserver_nodes().count() == 1 {
            return self.apiserver_nodes().next();
        }
        let ready_long_enough = |node: &NodeName| {
            let since = self.observations.probe_history.apiserver_ready_since(node);
            since.is_some_and(|since| self.now.duration_since(since) > VIP_TAKEOVER_TIME)
        };
        if !self.nodes().iter().any(ready_long_enough) {
            return None;
        }
        self.holder_of_unresponsive_vip().or(self.observations.probe_history.last_vip_holder_by_certificate())
    }

    /// Returns the last holder of a lost VIP, if an API server has been ready ever since the election that followed the
    /// loss. Unlike [`Self::holder_responsible_for_lost_vip`], this is known before the VIP fails over.
    pub(crate) fn holder_that_failed_alone(&self) -> Option<&'a NodeName> {
        let history = &self.observations.probe_history;
        let endpoint = &history.control_plane_endpoint;
        let last_ready_at = endpoint.last_ready_at.filter(|at| endpoint.failed_at > Some(*at))?;
        let elected_by = last_ready_at + LEADER_ELECTION_ALLOWANCE;
        let has_stayed_ready = |node| history.apiserver_ready_since(node).is_some_and(|since| since <= elected_by);
        history.last_vip_holder_by_certificate().filter(|_| self.nodes().iter().any(has_stayed_ready))
    }

    /// Returns the node that holds a VIP at which no API server responds, as reported by Talos. Without Talos, returns
    /// the only node that refuses connections as the VIP does.
    pub(crate) fn holder_of_unresponsive_vip(&self) -> Option<&'a NodeName> {
        if self.endpoint_is_load_balancer() {
            return None;
        }
        if self.settings.enabled_probes.contains(&ProbeKind::MachineIdentity) {
            return self.sole_self_reported_vip_holder();
        }
        let vip = self.lookup_vip_probe();
        if !vip.is_connection_refused() {
            return None;
        }
        self.only_node_where(|node| self.apiserver_refuses(node))
    }

    /// Whether a node refuses connections to its API server's port.
    fn apiserver_refuses(&self, node: &NodeName) -> bool {
        self.lookup_node_probe(node, ProbeKind::Apiserver).is_connection_refused()
    }

    /// Returns the node that satisfies `predicate`; `None` if none or several do.
    fn only_node_where(&self, predicate: impl Fn(&NodeName) -> bool) -> Option<&'a NodeName> {
        let mut matching = self.nodes().iter().filter(|node| predicate(node));
        let first = matching.next()?;
        if matching.next().is_none() { Some(first) } else { None }
    }

    /// Returns the current VIP holder, identified by its certificate, or else by the nodes' own reports.
    pub fn vip_holder(&self) -> Option<&'a NodeName> {
        let by_certificate = self.observations.probe_history.last_vip_holder_by_certificate();
        let by_report = || self.sole_self_reported_vip_holder().filter(|_| !self.endpoint_is_load_balancer());
        by_certificate.filter(|_| self.lookup_vip_probe().probe_data().is_some()).or_else(by_report)
    }

    /// Returns the only node that reports having the VIP. `None` if no node does, or several do during a move.
    pub fn sole_self_reported_vip_holder(&self) -> Option<&'a NodeName> {
        self.only_node_where(|node| self.reports_holding_vip(node) == Some(true))
    }

    /// Whether the node lists the VIP among its addresses. `None` if that is unknown.
    pub(crate) fn reports_holding_vip(&self, node: &NodeName) -> Option<bool> {
        self.node_probe_data::<MachineIdentity>(node).ok()?.holds_vip
    }

    /// Returns the server that responds at the VIP if it is not a known API server of this cluster. `None` if it is
    /// one, or if nothing responds.
    pub fn unexpected_vip_server(&self) -> Option<UnexpectedVipServer> {
        let lookup = self.lookup_vip_probe();
        let cluster_node = |description: String| Some(UnexpectedVipServer { is_cluster_node: true, description });
        let foreign = |description: String| Some(UnexpectedVipServer { is_cluster_node: false, description });
        match lookup.failure() {
            Some(failure @ (ProbeFailure::ConnectionRefused | ProbeFailure::ConnectionReset))
                if self.endpoint_is_load_balancer() =>
            {
                cluster_node(format!("the load balancer host is up but is not forwarding traffic ({failure})"))
            }
            Some(ProbeFailure::ConnectionRefused) => {
                let holder = match self.observations.probe_history.last_vip_holder_by_certificate() {
                    Some(last_holder) if self.apiserver_refuses(last_holder) => Some(last_holder),
                    _ => self.only_node_where(|node| self.apiserver_refuses(node)),
                };
                match holder {
                    Some(node) => {
                        cluster_node(format!("the VIP appears to be on {node}, where the API server is not running"))
                    }
                    None => foreign("a host responds at the VIP, but its API server port is closed".to_owned()),
                }
            }
            Some(ProbeFailure::ConnectionReset) => {
                foreign("a host responds at the VIP but closes every connection".to_owned())
            }
            // TLS checks the CA of a certificate before its names. So this certificate comes from the cluster's own CA.
            Some(ProbeFailure::Tls { fault: TlsFault::NameMismatch { .. }, .. }) => cluster_node(
                "the server at the VIP has a certificate from this cluster's CA, but the VIP is not in its SANs"
                    .to_owned(),
            ),
            Some(failure) if failure.is_unusable_response() => {
                let all_known =
                    self.apiserver_nodes().all(|node| self.node_probe_data::<ApiserverStatus>(node).is_ok());
                let verdict = if all_known {
                    "is not one of this cluster's API servers"
                } else {
                    "may belong to another cluster"
                };
                foreign(format!("the server at the VIP {verdict} ({failure})"))
            }
            Some(_) => None,
            None if lookup.probe_data().is_some()
                && self.observations.probe_history.is_vip_certificate_unrecognized(self.apiserver_nodes()) =>
            {
                foreign("the certificate served at the VIP matches none of this cluster's API servers".to_owned())
            }
            None => None,
        }
    }
}
