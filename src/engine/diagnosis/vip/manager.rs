//! What the nodes report about the VIP and the program that manages it, as evidence for a lost or moving VIP.

use super::flapping::VIP_MOVE_WINDOW;
use super::kube_vip::describe_short_lease;
use crate::diagnosis::ObservedNodeCondition;
use crate::interface::settings::VipProvider;
use crate::observation::{NodeName, NodeProgram, ProbeFailure, TimeoutStage, TlsFault};
use crate::reason::join_with_and;
use crate::state::view::ClusterView;

/// Says where kube-vip has restarted repeatedly, if it manages the VIP.
pub(crate) fn describe_kube_vip_restarts(view: &ClusterView<'_>) -> Option<String> {
    view.vip_manager().filter(|provider| *provider == VipProvider::KubeVip)?;
    let since = view.now - view.threshold_duration(&VIP_MOVE_WINDOW);
    let history = &view.observations.probe_history;
    let starts = |node: &NodeName| history.static_pod_starts_since(node, NodeProgram::KubeVip.name(), since).count();
    let nodes = Vec::from_iter(view.nodes().iter().filter(|node| starts(node) > 0));
    let count: usize = view.nodes().iter().map(starts).sum();
    // A rollout restarts kube-vip once on each node.
    (count > nodes.len())
        .then(|| format!("kube-vip keeps restarting on {} ({count} recent restarts)", join_with_and(&nodes)))
}

fn address_holders<'a>(view: &ClusterView<'a>) -> Vec<&'a NodeName> {
    view.nodes().iter().filter(|node| view.reports_holding_vip(node) == Some(true)).collect()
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
    } else if address_holders(view).into_iter().map(|node| view.is_apiserver_ready(node)).min() == Some(true) {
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
        Some(ObservedNodeCondition::VipHolderReady) => Some(match &address_holders(view)[..] {
            [holder] => format!("{holder} holds the VIP"),
            holders => format!("{} have the address", join_with_and(holders)),
        }),
        Some(ObservedNodeCondition::NoVipHolder) => Some("no control plane node holds the VIP".to_owned()),
        _ => None,
    };
    let facts = [describe_kube_vip_restarts(view), describe_short_lease(view), location];
    facts.into_iter().flatten().reduce(|first, second| format!("{first}; {second}"))
}
