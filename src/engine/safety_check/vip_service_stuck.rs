//! Opt-in safety checks: HAProxy or keepalived runs on the node, but does not do its job.
//!
//! Neither has a health endpoint by default, so the evidence is the way in which the control plane endpoint fails.

use super::{Blocker, SafetyCheck, SafetyCheckContext, UnblockCondition};
use crate::observation::{NodeName, ProbeFailure, ProbeKind, RequiredProbes, ServiceRole, TimeoutStage};
use crate::reason::{ReasonMessage, reason};
use crate::state::view::ProbeLookup;

pub(crate) static HAPROXY_CHECK: SafetyCheck = SafetyCheck {
    name: "haproxy-stuck",
    description: "HAProxy is running on the only node that holds the VIP, the VIP accepts connections without \
                  responding, and no API server hangs",
    takes_duration_argument: false,
    required_probes,
    evaluate: evaluate_haproxy,
};

pub(crate) static KEEPALIVED_CHECK: SafetyCheck = SafetyCheck {
    name: "keepalived-stuck",
    description: "keepalived is running on the node, but no node reports holding the VIP and no host responds there",
    takes_duration_argument: false,
    required_probes,
    evaluate: evaluate_keepalived,
};

fn required_probes<'a>(ctx: &SafetyCheckContext<'a>) -> RequiredProbes<'a> {
    let on_all_nodes = ctx.probes_on_all_nodes(&[ProbeKind::MachineIdentity, ProbeKind::Apiserver]);
    [ctx.probes_on_vip(), ctx.probes_on_target(&[ProbeKind::NodeServices]), on_all_nodes].concat()
}

fn evaluate_haproxy(ctx: &SafetyCheckContext<'_>) -> Result<ReasonMessage, Blocker> {
    let view = &ctx.view;
    let node = ctx.target_node;
    let not_applicable = |reason| HAPROXY_CHECK.fail_with_blocker(reason, UnblockCondition::NotApplicableToNode);
    if !view.is_service_running(node, ServiceRole::Haproxy) {
        return not_applicable(reason!("{node} does not report a running HAProxy", node));
    }
    if view.sole_self_reported_vip_holder() != Some(node) {
        return not_applicable(reason!("{node} is not known to be the only holder of the VIP", node));
    }
    if !hangs(view.lookup_vip_probe()) {
        return not_applicable(reason!("the VIP fails in a way that a hung HAProxy would not cause"));
    }
    // HAProxy skips an API server that accepts no connections.
    let backend_hangs = |backend: &&NodeName| hangs(view.lookup_node_probe(backend, ProbeKind::Apiserver));
    if let Some(backend) = view.apiserver_nodes().find(backend_hangs) {
        let reason =
            reason!("the API server on {node} is unresponsive, and HAProxy may be waiting for it", node = backend);
        return HAPROXY_CHECK.fail_with_blocker(reason, UnblockCondition::ClusterStateChange);
    }
    Ok(reason!("{node} holds the VIP, but its HAProxy is not responding", node))
}

fn evaluate_keepalived(ctx: &SafetyCheckContext<'_>) -> Result<ReasonMessage, Blocker> {
    let view = &ctx.view;
    let node = ctx.target_node;
    let not_applicable = |reason| KEEPALIVED_CHECK.fail_with_blocker(reason, UnblockCondition::NotApplicableToNode);
    if !KEEPALIVED_CHECK.fits_vip_provider(view.settings.vip_provider) {
        return not_applicable(reason!("`vip-provider` is not keepalived, so this playbook does not apply"));
    }
    if !view.is_service_running(node, ServiceRole::Keepalived) {
        return not_applicable(reason!("{node} does not report a running keepalived", node));
    }
    if let Some(holder) = view.nodes().iter().find(|holder| view.reports_holding_vip(holder) == Some(true)) {
        return not_applicable(reason!("{holder} holds the VIP", holder));
    }
    if view.reports_holding_vip(node).is_none() {
        return not_applicable(reason!("it is unclear whether {node} holds the VIP", node));
    }
    if view.lookup_vip_probe().failure().is_none_or(ProbeFailure::proves_machine_up) {
        return not_applicable(reason!("another host may hold the VIP"));
    }
    Ok(reason!("keepalived is running on {node}, but no node holds the VIP", node))
}

/// Whether the server accepts connections without responding. A connect timeout may be a fault of the network.
fn hangs(lookup: ProbeLookup<'_>) -> bool {
    matches!(lookup.failure(), Some(ProbeFailure::Timeout(stage)) if *stage != TimeoutStage::Connect)
}
