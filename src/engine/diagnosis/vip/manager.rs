//! What the nodes report about the VIP and the program that manages it, as evidence for a lost or moving VIP.

use super::flapping::VIP_MOVE_WINDOW;
use crate::action::RestartableContainer;
use crate::diagnosis::ObservedNodeCondition;
use crate::interface::settings::VipProvider;
use crate::observation::{NodeName, PodContainer, ProbeFailure, TimeoutStage, TlsFault};
use crate::reason::join_with_and;
use crate::state::view::ClusterView;

/// Says where kube-vip has exited or restarted repeatedly. `None` if it has done neither, or does not manage the VIP.
pub(crate) fn describe_kube_vip_fault(view: &ClusterView<'_>) -> Option<String> {
    if view.settings.vip_provider.is_some_and(|provider| provider != VipProvider::KubeVip) {
        return None;
    }
    let name = RestartableContainer::KubeVip.name();
    let since = view.now - view.threshold_duration(&VIP_MOVE_WINDOW);
    let mut exited_on = Vec::new();
    let mut restarted_on = Vec::new();
    let mut restart_count = 0;
    for node in view.nodes() {
        let Ok(containers) = view.node_probe_data::<Vec<PodContainer>>(node) else { continue };
        let instances = containers.iter().filter(|container| container.name == name);
        if instances.map(|container| container.is_running).max() == Some(false) {
            exited_on.push(node.as_str());
        }
        let starts = view.observations.probe_history.static_pod_starts_since(node, name, since).count();
        if starts > 0 {
            restarted_on.push(node.as_str());
            restart_count += starts;
        }
    }
    // A rollout restarts kube-vip once on each node.
    if restart_count > restarted_on.len() {
        let nodes = join_with_and(&restarted_on);
        return Some(format!("kube-vip keeps restarting on {nodes} ({restart_count} recent restarts)"));
    }
    (!exited_on.is_empty()).then(|| format!("kube-vip has exited on {}", join_with_and(&exited_on)))
}

/// Returns where a failing VIP is, if that is known.
pub(crate) fn classify_vip_failure(view: &ClusterView<'_>) -> Option<ObservedNodeCondition> {
    let failure = view.lookup_vip_probe().failure()?;
    let lacks_vip = |node: &NodeName| view.reports_holding_vip(node) == Some(false);
    let are_all_ready = view.apiserver_nodes().all(|node| view.is_apiserver_ready(node));
    let is_refused_by_other_host = failure.is_port_closed() && are_all_ready;
    if matches!(failure, ProbeFailure::Tls { fault: TlsFault::NameMismatch { .. }, .. }) {
        Some(ObservedNodeCondition::VipMissingFromCertificate)
    } else if view.endpoint_is_load_balancer() {
        None
    } else if failure.is_unusable_response() || is_refused_by_other_host {
        Some(ObservedNodeCondition::ForeignServerAtVip)
    } else if are_all_ready && *failure == ProbeFailure::Timeout(TimeoutStage::Handshake) {
        Some(ObservedNodeCondition::VipAcceptsButHangs)
    } else if view.sole_self_reported_vip_holder().is_some_and(|node| view.is_apiserver_ready(node)) {
        Some(ObservedNodeCondition::VipHolderReady)
    } else {
        view.apiserver_nodes().all(lacks_vip).then_some(ObservedNodeCondition::NoVipHolder)
    }
}

/// Describes what bears on a VIP that does not respond.
pub(super) fn describe_failed_vip(view: &ClusterView<'_>) -> Option<String> {
    let location = match classify_vip_failure(view) {
        Some(ObservedNodeCondition::ForeignServerAtVip) => {
            Some("an unidentified host responds at the VIP without serving the Kubernetes API".to_owned())
        }
        Some(ObservedNodeCondition::VipHolderReady) => {
            view.sole_self_reported_vip_holder().map(|node| format!("{node} holds the VIP"))
        }
        Some(ObservedNodeCondition::NoVipHolder) => Some("no control plane node holds the VIP".to_owned()),
        _ => None,
    };
    describe_kube_vip_fault(view).into_iter().chain(location).reduce(|first, second| format!("{first}; {second}"))
}
