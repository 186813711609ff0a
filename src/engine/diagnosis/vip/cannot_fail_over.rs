//! The VIP works, but no other node could take it. If no other API server is ready, their findings say so.

use std::collections::BTreeMap;

use crate::diagnosis::apiserver::is_vip_ready;
use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag};
use crate::finding::{RuleVerdict, Severity};
use crate::interface::settings::VipProvider;
use crate::observation::{NodeName, ProbeKind};
use crate::reason::join_with_and;
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "vip-cannot-fail-over",
    description: "the VIP works and another API server is ready, but for 25s no other node has had a working \
                  kube-vip, keepalived with its HAProxy, or Talos VIP. No repair then disturbs the holder",
    title: "the VIP cannot fail over",
    past_title: "the VIP could not fail over",
    component: Component::VipManager,
    failure_mode: FailureMode::SymptomOfOtherFault,
    severity: Severity::Risk,
    tags: &[RuleTag::Label("no failover")],
    probe_kinds: &[ProbeKind::Vip, ProbeKind::Apiserver, ProbeKind::NodeContainers, ProbeKind::ControlPlaneObjects],
    debounce_timing: DebounceTiming::open_after_ms(25_000).close_after_ms(6_000),
    thresholds: &[],
    assessor: Assessor::Cluster(assess),
};

fn assess(view: &ClusterView<'_>, _finding_was_open: bool) -> RuleVerdict {
    if view.vip_manager().is_none() || !is_vip_ready(view) {
        return RuleVerdict::ConditionAbsent;
    }
    let holder = view.apiserver_nodes().find(|node| view.is_vip_tied_to(node));
    RuleVerdict::raised_if_any(holder.map(|holder| describe_obstacles(view, holder)))
}

/// Says why the other nodes with a ready API server could not take the VIP from `holder`.
pub(crate) fn describe_obstacles(view: &ClusterView<'_>, holder: &NodeName) -> String {
    let Some(provider) = view.vip_manager() else { return String::new() };
    let mut nodes_by_obstacle = BTreeMap::<String, Vec<&NodeName>>::new();
    for node in view.apiserver_nodes().filter(|node| *node != holder && view.is_apiserver_ready(node)) {
        let obstacle = match view.vip_manager_state(provider, node) {
            state if state.is_failing() => format!("{} is {}", provider.program_name(), state.label()),
            _ if provider == VipProvider::KubeVip => "kube-vip has not taken its expired lease".to_owned(),
            _ => "HAProxy is not running".to_owned(),
        };
        nodes_by_obstacle.entry(obstacle).or_default().push(node);
    }
    let clauses = nodes_by_obstacle.iter().map(|(obstacle, nodes)| format!("{obstacle} on {}", join_with_and(nodes)));
    Vec::from_iter(clauses).join(", and ")
}
