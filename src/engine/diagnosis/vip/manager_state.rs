//! Determines which program moves the VIP, its state on each node, and whether the VIP could leave its holder.

use std::time::Duration;

use crate::diagnosis::apiserver::is_vip_ready;
use crate::diagnosis::apiserver::mirror_pods::{control_plane_objects, current_kubelet_report, node_state_from_api};
use crate::interface::settings::VipProvider::{self, Keepalived, KubeVip, LoadBalancer, Talos};
use crate::interface::vip_manager::{VipManagerOnNode, VipManagerState, VipManagerStatus};
use crate::observation::{
    MirrorPod, NodeName, NodeProgram, NodeServices, PodContainer, ProbeKind, ServiceRole, VipLease,
};
use crate::state::denials::RepeatedDenial;
use crate::state::view::ClusterView;
use crate::state::vip_manager_history::{is_overdue, takeover_time, takeover_time_after_outage};

/// A lease that had expired for longer when defib began to watch is left over from an earlier setup.
const MAX_AGE_OF_LEASE_IN_USE: Duration = Duration::from_secs(3_600);
/// A kube-vip that is denied tries again within this time.
const MAX_PAUSE_BETWEEN_DENIALS: Duration = Duration::from_secs(15);

impl<'a> ClusterView<'a> {
    /// Returns the program that moves the endpoint's address among the nodes, if there is one.
    pub(crate) fn vip_manager(&self) -> Option<VipProvider> {
        let runs_keepalived = || self.nodes().iter().any(|node| self.is_service_running(node, ServiceRole::Keepalived));
        match self.settings.vip_provider {
            Some(LoadBalancer) => return runs_keepalived().then_some(Keepalived),
            Some(provider) => return Some(provider),
            None if !self.settings.enabled_probes.contains(&ProbeKind::Vip) => return None,
            None => {}
        }
        let history = &self.observations.vip_manager_history;
        let lease = self.vip_lease();
        if lease.is_some_and(|lease| !lease.is_expired()) {
            return Some(KubeVip);
        }
        // These programs may serve other addresses.
        if is_vip_ready(self) && self.apiserver_nodes().all(|node| self.reports_holding_vip(node) == Some(false)) {
            return None;
        }
        let has_container = self.nodes().iter().any(|node| self.has_kube_vip_container(node));
        if has_container && history.was_lease_renewed {
            return Some(KubeVip);
        }
        if runs_keepalived() {
            return Some(Keepalived);
        }
        if history.has_talos_vip.values().any(|has_vip| *has_vip) {
            return Some(Talos);
        }
        let is_lease_in_use =
            history.was_lease_renewed || lease.is_some_and(|lease| lease.renewal_age < MAX_AGE_OF_LEASE_IN_USE);
        (is_lease_in_use || has_container && !self.endpoint_is_load_balancer()).then_some(KubeVip)
    }

    pub(crate) fn vip_manager_status(&self) -> Option<VipManagerStatus> {
        let provider = self.vip_manager()?;
        let on_node = |node: &NodeName| VipManagerOnNode {
            state: self.vip_manager_state(provider, node),
            renews_lease: self.vip_lease().filter(|_| provider == KubeVip).map(|_| self.holds_vip_lease(node)),
            holds_address: self.reports_holding_vip(node),
        };
        let nodes = self.apiserver_nodes().map(|node| (node.clone(), on_node(node))).collect();
        Some(VipManagerStatus { provider, nodes })
    }

    pub(crate) fn vip_manager_state(&self, provider: VipProvider, node: &NodeName) -> VipManagerState {
        use VipManagerState::{Denied, Missing, Running, Stuck, Unknown};
        let is_present = |node| {
            self.run_state(provider, node).is_some_and(|state| state != Missing)
                || provider == KubeVip && self.has_kube_vip_container(node)
        };
        // kube-vip releases its lease when it is stopped.
        let was_stopped = || provider == KubeVip && self.vip_lease().is_some_and(|lease| lease.duration.is_none());
        let is_stuck = || {
            self.ignores_expired_vip_lease(node)
                || self.observations.vip_manager_history.kube_vip_hung_since(node).is_some()
                || self.rightful_vip_holder_besides(node).is_some()
        };
        match self.run_state(provider, node) {
            // A kube-vip in another namespace, or a keepalived on other machines, is on no node.
            Some(Missing) if !self.apiserver_nodes().any(is_present) && !was_stopped() => Unknown,
            Some(Running) if provider == KubeVip && self.kube_vip_denial(node).is_some() => Denied,
            Some(Running) if provider == KubeVip && is_stuck() => Stuck,
            state => state.unwrap_or(Unknown),
        }
    }

    /// Returns `Running`, `Stopped` or `Missing`, if that is known.
    fn run_state(&self, provider: VipProvider, node: &NodeName) -> Option<VipManagerState> {
        let is_running = match provider {
            KubeVip => {
                let are_pods_known = || self.apiserver_nodes().any(|node| self.kube_vip_pod(node).is_some());
                if self.node_probe_data::<Vec<PodContainer>>(node).is_err() {
                    current_kubelet_report(self, node).filter(|_| are_pods_known())?;
                }
                // A pod without its image has no container.
                let is_pod_running = || Some(self.kube_vip_pod(node)?.running_for.is_some());
                self.is_kube_vip_container_running(node).or_else(is_pod_running)
            }
            Keepalived => {
                let services = self.node_probe_data::<NodeServices>(node).ok()?;
                services.with_role(ServiceRole::Keepalived).map(|service| service.is_running())
            }
            Talos => self.observations.vip_manager_history.has_talos_vip.get(node)?.then_some(true),
            LoadBalancer => return None,
        };
        Some(match is_running {
            Some(true) => VipManagerState::Running,
            Some(false) => VipManagerState::Stopped,
            None => VipManagerState::Missing,
        })
    }

    /// A node that no longer responds counts with its last list of containers.
    fn has_kube_vip_container(&self, node: &NodeName) -> bool {
        self.is_kube_vip_container_running(node).is_some() || self.observations.vip_manager_history.ran_kube_vip(node)
    }

    /// `None` if the node lists no such container.
    pub(crate) fn is_kube_vip_container_running(&self, node: &NodeName) -> Option<bool> {
        let containers = self.node_probe_data::<Vec<PodContainer>>(node).ok()?.iter();
        containers.filter(|container| container.name == NodeProgram::KubeVip.name()).map(|it| it.is_running).max()
    }

    pub(crate) fn kube_vip_pod(&self, node: &NodeName) -> Option<&'a MirrorPod> {
        current_kubelet_report(self, node)?.kube_vip_pod.as_ref()
    }

    pub(crate) fn kube_vip_denial(&self, node: &NodeName) -> Option<&'a RepeatedDenial> {
        let denial = self.repeated_denial(node, NodeProgram::KubeVip)?;
        (denial.pause <= MAX_PAUSE_BETWEEN_DENIALS && !self.holds_vip_lease(node)).then_some(denial)
    }

    pub(crate) fn vip_lease(&self) -> Option<&'a VipLease> {
        control_plane_objects(self)?.vip_lease.as_ref()
    }

    pub(crate) fn holds_vip_lease(&self, node: &NodeName) -> bool {
        node_state_from_api(self, node).is_some_and(|report| report.holds_vip_lease)
    }

    pub(super) fn is_vip_lease_overdue(&self, node: &NodeName) -> bool {
        self.vip_lease().zip(node_state_from_api(self, node)).is_some_and(|(lease, report)| is_overdue(lease, report))
    }

    /// Whether a working kube-vip on this node would have taken the lease by now.
    pub(crate) fn ignores_expired_vip_lease(&self, node: &NodeName) -> bool {
        let Some(lease) = self.vip_lease() else { return false };
        let patience = takeover_time(lease);
        let history = &self.observations.probe_history;
        self.is_vip_lease_overdue(node)
            && history.static_pod_starts_since(node, NodeProgram::KubeVip.name(), self.now - patience).next().is_none()
            && self.kube_vip_pod(node).and_then(|pod| pod.running_for).is_none_or(|time| time >= patience)
            && self.has_apiserver_been_ready_for(node, takeover_time_after_outage(Some(lease)))
    }

    /// If the node has the VIP on a network interface, returns the other node that has both that and kube-vip's lease.
    pub(crate) fn rightful_vip_holder_besides(&self, node: &NodeName) -> Option<&'a NodeName> {
        let has_address = |node: &NodeName| {
            self.reports_holding_vip(node) == Some(true)
                && self.observations.node_baselines.get(node).is_some_and(|known| known.holds_vip_since.is_some())
        };
        let holder = self.apiserver_nodes().find(|holder| *holder != node && self.holds_vip_lease(holder))?;
        (has_address(node) && has_address(holder)).then_some(holder)
    }

    /// Whether the node could serve the VIP, unless it has a fault that defib cannot see.
    pub(crate) fn can_take_vip(&self, node: &NodeName) -> bool {
        let services = self.node_probe_data::<NodeServices>(node).ok();
        let haproxy = services.and_then(|services| services.with_role(ServiceRole::Haproxy));
        self.is_apiserver_ready(node)
            && self.vip_manager().is_none_or(|provider| {
                !self.vip_manager_state(provider, node).is_failing()
                    && match provider {
                        // No outage explains an unused lease while the VIP works, so nothing has to settle.
                        KubeVip if is_vip_ready(self) => !self.is_vip_lease_overdue(node),
                        KubeVip => !self.ignores_expired_vip_lease(node),
                        Keepalived => haproxy.is_none_or(|haproxy| haproxy.is_running()),
                        Talos | LoadBalancer => true,
                    }
            })
    }

    /// Returns a node that could take the VIP from this one.
    pub(crate) fn vip_successor(&self, node: &NodeName) -> Option<&'a NodeName> {
        self.apiserver_nodes().find(|peer| *peer != node && self.can_take_vip(peer))
    }

    /// Whether the VIP works, and may stop working without this node although another API server is ready.
    pub(crate) fn is_vip_tied_to(&self, node: &NodeName) -> bool {
        let holder = || self.vip_holder().or_else(|| self.sole_self_reported_vip_holder());
        is_vip_ready(self)
            && self.vip_successor(node).is_none()
            && self.apiserver_nodes().any(|peer| peer != node && self.is_apiserver_ready(peer))
            && holder().is_none_or(|holder| holder == node)
    }
}
