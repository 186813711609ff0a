//! Two nodes respond at the VIP in turn, because both have the address assigned (split brain).
//!
//! defib detects this from the certificates of new connections, if each API server has its own. The finding opens at
//! [`CHANGES_OPEN_THRESHOLD`] changes within [`HOLDER_CHANGE_WINDOW`] and closes below [`CHANGES_CLEAR_THRESHOLD`].
//! A failover and a failback are not enough. defib's connections may never reach the second holder, and one whose
//! kube-vip is dead sends no ARP. So with access to the nodes, a second rule compares their addresses.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::diagnosis::apiserver::mirror_pods::control_plane_objects;
use crate::diagnosis::placeholders::{PlaceholderValues, STALE_VIP_HOLDER, VIP_INTERFACE, collect_placeholder_values};
use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag};
use crate::finding::threshold::{Threshold, ThresholdConstraint, ThresholdUnit};
use crate::finding::{RuleVerdict, Severity};
use crate::interface::settings::VipProvider;
use crate::interface::vip_manager::VipManagerState;
use crate::observation::{MachineIdentity, NodeName, ProbeKind};
use crate::reason::{UnknownVerdictReason, join_with_and};
use crate::state::view::{ClusterView, ProbeLookup};
use crate::time::debounce::DebounceTiming;
use crate::time::{HumanDuration, MonotonicTime};

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "vip-split",
    description: "new connections to the VIP alternate between nodes, with at least 4 switches in 30 s (resolves \
                  below 2)",
    title: "more than one node holds the VIP",
    past_title: "more than one node held the VIP",
    component: Component::Vip,
    failure_mode: FailureMode::AlwaysRootCause,
    severity: Severity::Risk,
    tags: &[RuleTag::Label("IP conflict")],
    probe_kinds: &[ProbeKind::Vip, ProbeKind::Apiserver],
    debounce_timing: DebounceTiming::IMMEDIATE,
    thresholds: &[&CHANGES_OPEN_THRESHOLD, &CHANGES_CLEAR_THRESHOLD, &HOLDER_CHANGE_WINDOW],
    assessor: Assessor::Cluster(assess),
};

pub(crate) static ADDRESS_RULE: DiagnosisRule = DiagnosisRule {
    name: "vip-assigned-twice",
    description: "more than one node has had the VIP on a network interface for 20s",
    title: "the VIP is assigned to more than one node",
    past_title: "the VIP was assigned to more than one node",
    component: Component::Vip,
    failure_mode: FailureMode::UnrelatedToOtherFindings,
    severity: Severity::Risk,
    tags: &[RuleTag::Label("IP conflict"), RuleTag::RequiresNodeAccess],
    probe_kinds: &[ProbeKind::MachineIdentity],
    debounce_timing: DebounceTiming::IMMEDIATE,
    thresholds: &[],
    assessor: Assessor::Cluster(assess_addresses),
};

/// After a failover, the previous holder's last report is replaced within this time.
const FAILOVER_OVERLAP: Duration = Duration::from_secs(20);

pub(crate) static CHANGES_OPEN_THRESHOLD: Threshold = Threshold {
    finding_name: "vip-split",
    name: "changes",
    default_value: 4.0,
    unit: ThresholdUnit::Count,
    min: 2.0,
    max: 64.0,
    relative_constraint: None,
    default_value_source: "a failover and a failback count as two switches",
};

pub(crate) static CHANGES_CLEAR_THRESHOLD: Threshold = Threshold {
    finding_name: "vip-split",
    name: "clear-below",
    default_value: 2.0,
    unit: ThresholdUnit::Count,
    min: 1.0,
    max: 64.0,
    relative_constraint: Some(ThresholdConstraint::AtMost(&CHANGES_OPEN_THRESHOLD)),
    default_value_source: "half of the threshold that opens the finding",
};

pub(crate) static HOLDER_CHANGE_WINDOW: Threshold = Threshold {
    finding_name: "vip-split",
    name: "within",
    default_value: 30.0,
    unit: ThresholdUnit::Seconds,
    min: 5.0,
    max: 3_600.0,
    relative_constraint: None,
    default_value_source: "long enough to show a pattern at one probe per second",
};

fn assess(view: &ClusterView<'_>, finding_was_open: bool) -> RuleVerdict {
    if view.endpoint_is_load_balancer() || has_one_holder_since_last_switch(view) {
        return RuleVerdict::ConditionAbsent;
    }
    let window = view.threshold_duration(&HOLDER_CHANGE_WINDOW);
    let holders: Vec<_> = view.observations.probe_history.vip_holders_since(view.now - window).collect();
    let nodes: BTreeSet<_> = holders.iter().map(|node| node.as_str()).collect();
    let changes = holders.windows(2).filter(|pair| pair.first() != pair.last()).count();
    let limit =
        view.threshold_as_integer(if finding_was_open { &CHANGES_CLEAR_THRESHOLD } else { &CHANGES_OPEN_THRESHOLD });
    // More entries than distinct nodes means that the VIP returned to a node, and did not just move on.
    if changes as u64 >= limit && holders.len() > nodes.len() {
        let nodes = Vec::from_iter(nodes).join(" and ");
        let plural = if changes == 1 { "" } else { "es" };
        return RuleVerdict::raised(format!(
            "connections to the VIP alternate between {nodes} ({changes} switch{plural} in the last {})",
            HumanDuration(window)
        ));
    }
    super::absent_if_vip_holder_known(view)
}

/// Whether all nodes have listed their addresses since the last switch, and only one has the VIP.
fn has_one_holder_since_last_switch(view: &ClusterView<'_>) -> bool {
    let switched_at = view.observations.probe_history.vip_moves_since(MonotonicTime(0)).last();
    let holds_vip = |node| match view.lookup_node_probe(node, ProbeKind::MachineIdentity) {
        ProbeLookup::Fresh(latest) if Some(latest.sent_at) > switched_at => {
            view.node_probe_data::<MachineIdentity>(node).ok()?.holds_vip.map(usize::from)
        }
        _ => None,
    };
    view.apiserver_nodes().map(holds_vip).sum::<Option<usize>>() == Some(1)
}

fn assess_addresses(view: &ClusterView<'_>, finding_was_open: bool) -> RuleVerdict {
    if is_shared_on_purpose(view) {
        return RuleVerdict::ConditionAbsent;
    }
    let mut holders = Vec::new();
    let mut overlap = Duration::MAX;
    let mut unknown = None;
    for node in view.nodes() {
        let since = view.observations.node_baselines.get(node).and_then(|baseline| baseline.holds_vip_since);
        match (view.node_probe_data::<MachineIdentity>(node), since) {
            (Ok(_), Some(since)) => {
                holders.push(node);
                overlap = overlap.min(view.now.duration_since(since));
            }
            (Ok(_), None) => {}
            (Err(reason), _) => unknown = Some(reason),
        }
    }
    match unknown {
        _ if holders.len() > 1
            && (finding_was_open || view.time_until_settled(view.now - overlap, FAILOVER_OVERLAP).is_zero()) =>
        {
            RuleVerdict::raised(describe_holders(view, &holders)).with_time_since_onset(overlap)
        }
        _ if holders.len() > 1 => RuleVerdict::Unknown(UnknownVerdictReason::SingleSample(ProbeKind::MachineIdentity)),
        Some(reason) => RuleVerdict::Unknown(reason),
        None => RuleVerdict::ConditionAbsent,
    }
}

/// With BGP, a router may spread the connections over all nodes. kube-vip then holds no election.
fn is_shared_on_purpose(view: &ClusterView<'_>) -> bool {
    match view.vip_manager() {
        None => view.settings.vip_provider == Some(VipProvider::LoadBalancer),
        Some(VipProvider::KubeVip) => {
            control_plane_objects(view).is_some_and(|all| all.vip_lease.is_none() && !all.kubelets.is_empty())
                && view.apiserver_nodes().all(|node| view.reports_holding_vip(node) == Some(true))
        }
        Some(_) => false,
    }
}

/// Returns a node that has the address without kube-vip's lease, and the node that has both.
fn stale_and_rightful_holder<'a>(view: &ClusterView<'a>) -> Option<(&'a NodeName, &'a NodeName)> {
    view.nodes().iter().find_map(|node| Some((node, view.rightful_vip_holder_besides(node)?)))
}

fn describe_holders(view: &ClusterView<'_>, holders: &[&NodeName]) -> String {
    let text = format!("{} have the address", join_with_and(holders));
    let Some((stale, holder)) = stale_and_rightful_holder(view) else { return text };
    let state = match view.vip_manager_state(VipProvider::KubeVip, stale) {
        VipManagerState::Unknown => String::new(),
        state => format!(". On {stale}, kube-vip is {}", state.label()),
    };
    format!("{text}, but only {holder} holds kube-vip's lease{state}")
}

/// Names the stale holder and its interface for the step that removes the address.
pub(crate) fn placeholder_values(view: &ClusterView<'_>) -> PlaceholderValues {
    let values = stale_and_rightful_holder(view).and_then(|(stale, _)| {
        let interface = view.node_probe_data::<MachineIdentity>(stale).ok()?.vip_interface.clone()?;
        Some([(STALE_VIP_HOLDER, stale.clone()), (VIP_INTERFACE, interface)])
    });
    collect_placeholder_values(values.into_iter().flatten())
}
