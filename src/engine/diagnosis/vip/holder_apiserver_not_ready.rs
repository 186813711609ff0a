//! The VIP is on a node whose API server is not ready, while another node's is.
//!
//! defib identifies the holder by the certificate presented at the VIP, if each API server has its own. If the VIP's
//! port is closed, Talos reports which machine has the address. Without Talos, the holder is the only node whose own
//! port is closed. Neither kube-vip nor Talos checks the API server behind the VIP, so a node whose API server is in
//! CrashLoopBackOff keeps the VIP for up to five minutes (seen on Talos 1.13.9).

use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, OutageImpact, RuleTag};
use crate::finding::{RuleVerdict, Severity};
use crate::observation::{NodeName, ProbeData, ProbeKind};
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "vip-on-sick-node",
    description: "the API server behind the VIP is not ready, while the API server on another node is ready",
    title: "the VIP is on a node whose API server is not ready",
    past_title: "the VIP was on a node whose API server was not ready",
    component: Component::Vip,
    failure_mode: FailureMode::Unavailable,
    severity: Severity::Outage,
    tags: &[
        RuleTag::Label("API server not ready"),
        RuleTag::Outage(OutageImpact::VipRequestsFail, "the VIP is on a node whose API server is not ready"),
    ],
    probe_kinds: &[ProbeKind::Vip, ProbeKind::Apiserver, ProbeKind::MachineIdentity],
    debounce_timing: DebounceTiming::open_after_ms(3_000).close_after_ms(1_000),
    thresholds: &[],
    assessor: Assessor::Cluster(assess),
};

fn assess(view: &ClusterView<'_>, _finding_was_open: bool) -> RuleVerdict {
    if view.endpoint_is_load_balancer() {
        return RuleVerdict::ConditionAbsent;
    }
    let lookup = view.lookup_vip_probe();
    if lookup.is_connection_refused() {
        let is_ready = |node: &&NodeName| view.is_apiserver_ready(node);
        return match (view.holder_of_unresponsive_vip(), view.nodes().iter().find(is_ready)) {
            (Some(holder), Some(ready_node)) if !is_ready(&holder) => RuleVerdict::raised(format!(
                "the API server is down on {holder} (the VIP holder) but ready on {ready_node}"
            )),
            _ => RuleVerdict::ConditionAbsent,
        };
    }
    let Some(ProbeData::Vip(vip)) = lookup.probe_data() else {
        // `vip-lost` covers a VIP that does not respond.
        return lookup
            .reason_if_state_unknown(ProbeKind::Vip)
            .map_or(RuleVerdict::ConditionAbsent, RuleVerdict::Unknown);
    };
    if vip.is_ready {
        return RuleVerdict::ConditionAbsent;
    }
    let ready: Vec<_> = view.nodes().iter().filter(|node| view.is_apiserver_ready(node)).collect();
    match (ready.as_slice(), view.observations.probe_history.last_vip_holder_by_certificate()) {
        ([], _) => RuleVerdict::ConditionAbsent,
        ([ready_node, ..], Some(holder)) if !ready.contains(&holder) => {
            RuleVerdict::raised(format!("/readyz fails on {holder} (the VIP holder) but passes on {ready_node}"))
        }
        ([ready_node, ..], None) => RuleVerdict::raised(format!("/readyz fails at the VIP but passes on {ready_node}")),
        // The node's API server became ready between the two probes.
        (_, Some(_)) => RuleVerdict::ConditionAbsent,
    }
}
