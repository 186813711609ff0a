//! Verifies that a node works with its renewed certificates, beyond the findings that the playbook lists.
//!
//! After an expiry, etcd may have no quorum until other nodes have been renewed too, and defib's own certificates may
//! have expired as well. So the API server must come back only if it was ready before, or if its etcd member serves.

use super::ClusterEngine;
use super::active_run::ActiveRun;
use crate::diagnosis::apiserver::{certificate_expiring, controller_manager_down, scheduler_down};
use crate::diagnosis::{DiagnosisRule, tls_endpoints, vip};
use crate::observation::{
    CONTROLLER_MANAGER_POD_NAME, NodeName, PodContainer, ProbeKind, SCHEDULER_POD_NAME, TlsServer,
};
use crate::platform::Platform;
use crate::state::view::ClusterView;

/// The probes of the target node that the verification reads besides those of the playbook's findings.
pub(super) const RENEWAL_PROBE_KINDS: [ProbeKind; 2] = [ProbeKind::Certificates, ProbeKind::NodeContainers];

/// The state of the target node just before a step.
#[derive(Clone, Debug, Default)]
pub(crate) struct NodeStateBeforeStep {
    is_apiserver_ready: bool,
    pub(super) holds_vip_lease: bool,
    container_ids: Vec<String>,
}

impl NodeStateBeforeStep {
    pub(super) fn of_node(view: &ClusterView<'_>, node: &NodeName) -> NodeStateBeforeStep {
        let container_ids = running_containers(view, node).map(|container| container.id.clone()).collect();
        NodeStateBeforeStep {
            is_apiserver_ready: view.is_apiserver_ready(node),
            holds_vip_lease: view.holds_vip_lease(node),
            container_ids,
        }
    }
}

fn running_containers<'a>(view: &ClusterView<'a>, node: &NodeName) -> impl Iterator<Item = &'a PodContainer> + use<'a> {
    view.node_probe_data::<Vec<PodContainer>>(node).into_iter().flatten().filter(|container| container.is_running)
}

impl ClusterEngine {
    /// While this holds, defib acts even if its own certificates have expired.
    pub(super) fn is_renewing_certificates(&self) -> bool {
        self.run_state.active_run.as_ref().is_some_and(|run| run.playbook.renews_certificates())
    }

    /// Returns why the renewal is not complete, as text to append to the node's name.
    pub(super) fn remaining_renewal_problem(&self, view: &ClusterView<'_>, run: &ActiveRun) -> Option<&'static str> {
        let node = &run.target_node;
        let is_present = |rule: &DiagnosisRule| {
            let finding = self.tracked_findings.get(&rule.finding_key(node));
            finding.is_some_and(|finding| finding.is_present_in_last_evaluation())
        };
        if is_present(&certificate_expiring::RULE) || tls_endpoints::APISERVER.has_expired_certificate(view, node) {
            return Some("still serves an old certificate");
        }
        if view.platform().is_k3s_or_rke2() && !view.etcd_serves_linearizable_reads(node) {
            return Some("is still waiting for etcd");
        }
        let before = &run.node_state_before_step;
        let controllers = || {
            let names = [CONTROLLER_MANAGER_POD_NAME, SCHEDULER_POD_NAME];
            running_containers(view, node).filter(move |container| names.contains(&container.name.as_str()))
        };
        if controllers().any(|container| before.container_ids.contains(&container.id)) {
            return Some("still runs a controller manager or scheduler with the old certificates");
        }
        if !is_apiserver_back(view, node) {
            let must_serve = before.is_apiserver_ready || view.etcd_serves_linearizable_reads(node);
            return must_serve.then_some("still has no ready API server");
        }
        // kube-vip takes its lease through the local API server, with the renewed admin.conf.
        let has_kube_vip = view.is_kube_vip_container_running(node).is_some();
        if view.is_apiserver_ready(node) && has_kube_vip && is_present(&vip::lost::RULE) {
            return Some("has new certificates, but the VIP is still down");
        }
        let is_lease_stale = is_present(&controller_manager_down::RULE) || is_present(&scheduler_down::RULE);
        // k3s runs both in its own process.
        let lacks_container = view.platform() != Platform::K3s && controllers().count() < 2;
        (lacks_container || is_lease_stale).then_some("still has no working controller manager or scheduler")
    }
}

/// Whether the API server is ready, or shows as much as it can to a defib without a valid credential.
fn is_apiserver_back(view: &ClusterView<'_>, node: &NodeName) -> bool {
    let lookup = view.lookup_node_probe(node, ProbeKind::Apiserver);
    let is_readiness_hidden = lookup.probe_data().is_none() && lookup.failure().is_none();
    // An API server completes TLS handshakes only after it has connected to etcd.
    let completes_handshake = lookup.has_target_process_responded()
        || tls_endpoints::is_served_cert_unexpired(view, node, TlsServer::Apiserver) == Some(true);
    let is_listening = lookup.is_port_open_without_credential() && view.etcd_serves_linearizable_reads(node);
    view.is_apiserver_ready(node) || is_readiness_hidden && (completes_handshake || is_listening)
}
