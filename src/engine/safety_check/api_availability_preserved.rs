//! Mandatory safety check: no step disrupts the last working API server or a working VIP that cannot fail over.
//!
//! `Platform::disruption_caused_by` says whether a step takes down the node's API server or makes the node release the
//! VIP. If either is working, another node must be able to take over, with a ready API server and a working VIP
//! manager. An unknown holder may be this node.

use super::certificates_renewable::renews_expired_certificate_file;
use super::{Blocker, SafetyCheck, SafetyCheckContext, UnblockCondition};
use crate::action::ActionRiskLevel;
use crate::diagnosis::apiserver::is_vip_ready;
use crate::diagnosis::tls_endpoints;
use crate::diagnosis::vip::cannot_fail_over;
use crate::interface::settings::VipProvider;
use crate::observation::{
    ApiserverStatus, CertificateFile, NodeName, ProbeData, ProbeFailure, ProbeKind, RequiredProbes, TargetInCluster,
    TlsServer, VipStatus,
};
use crate::reason::{ReasonMessage, UnknownVerdictReason, reason, recover_command};
use crate::state::apiserver_etcd_access_failures::has_failing_etcd_check;
use crate::state::view::ProbeLookup;

pub(crate) static CHECK: SafetyCheck = SafetyCheck {
    name: "service",
    description: "the repair does not disrupt the only ready API server, or a working VIP that no other node can take \
                  over. If no API server responds but kubelets still renew their leases, only an operator can restart \
                  one that appears hung. Certificates may be renewed anyway if the API server's certificate has \
                  expired, or if an operator requests the renewal and the cluster has only one API server",
    takes_duration_argument: false,
    required_probes,
    evaluate,
};

fn disrupts_apiserver_or_vip(ctx: &SafetyCheckContext<'_>) -> bool {
    let disruption = ctx.playbook_disruption();
    disruption.stops_apiserver || disruption.releases_vip
}

fn required_probes<'a>(ctx: &SafetyCheckContext<'a>) -> RequiredProbes<'a> {
    if ctx.playbook.risk_level() == ActionRiskLevel::ReadOnly || !disrupts_apiserver_or_vip(ctx) {
        return Vec::new();
    }
    let mut probes = [ctx.probes_on_all_nodes(&[ProbeKind::Apiserver]), ctx.probes_on_vip()].concat();
    probes.extend(probes_of_vip_managers(ctx));
    if renews_expired_certificate_file(ctx, CertificateFile::is_kubeadm_apiserver_certificate) {
        probes.extend(ctx.probes_on_target(&[ProbeKind::Certificates]));
    }
    probes
}

/// Returns the probes that show whether another node could take a working VIP from the target.
fn probes_of_vip_managers<'a>(ctx: &SafetyCheckContext<'a>) -> RequiredProbes<'a> {
    let view = &ctx.view;
    let kind = match view.vip_manager() {
        _ if !is_vip_ready(view) || view.vip_holder().is_some_and(|holder| holder != ctx.target_node) => None,
        Some(VipProvider::KubeVip) => Some(ProbeKind::NodeContainers),
        Some(VipProvider::Keepalived) => Some(ProbeKind::NodeServices),
        _ => None,
    };
    let ready_peers = ctx.peers().filter(|peer| view.is_apiserver_ready(peer));
    let on_peers = ready_peers.filter_map(|peer| Some((TargetInCluster::Node(peer), kind?)));
    let lease = view.vip_lease().and(kind).map(|_| (TargetInCluster::WholeCluster, ProbeKind::ControlPlaneObjects));
    on_peers.chain(lease).collect()
}

fn evaluate(ctx: &SafetyCheckContext<'_>) -> Result<ReasonMessage, Blocker> {
    if !disrupts_apiserver_or_vip(ctx) {
        return Ok(reason!("this repair does not disrupt an API server or the VIP"));
    }
    let view = &ctx.view;
    if view.is_vip_tied_to(ctx.target_node) {
        let obstacles = cannot_fail_over::describe_obstacles(view, ctx.target_node);
        let reason = reason!("no other node could take the VIP ({why})", why = obstacles);
        return CHECK.fail_with_blocker(reason, UnblockCondition::ClusterStateChange);
    }
    if let Some(peer) = ctx.peers().find(|node| view.is_apiserver_ready(node)) {
        return Ok(reason!("the API server on {other} is ready and can take over", other = peer));
    }
    if let Some(result) = evaluate_renewal(ctx) {
        return result;
    }
    if ctx.playbook_disruption().stops_apiserver {
        check_apiserver_not_serving(ctx)?;
    }
    let pass_reason = check_vip_not_lost(ctx)?;
    if !ctx.playbook_disruption().stops_apiserver || !may_serve_other_clients(ctx) {
        return Ok(pass_reason);
    }
    let reason = reason!(
        "kubelets still renew their leases, so the API server on {node} may be serving other clients",
        node = ctx.target_node
    );
    if ctx.operator_request.is_some() {
        return Ok(reason);
    }
    let reason = reason!("{why}. To restart it anyway, run `{command}`", why = reason, command = recover_command(""));
    CHECK.fail_with_blocker(reason, UnblockCondition::ClusterStateChange)
}

/// Whether the target's API server appears hung, but leases are renewed and no other API server explains that. A
/// firewall or proxy may be dropping the responses to defib.
fn may_serve_other_clients(ctx: &SafetyCheckContext<'_>) -> bool {
    let view = &ctx.view;
    let lookup = |node: &NodeName| view.lookup_node_probe(node, ProbeKind::Apiserver);
    let can_write = |node: &NodeName| {
        lookup(node).has_target_process_responded()
            && !view.node_probe_data::<ApiserverStatus>(node).is_ok_and(has_failing_etcd_check)
    };
    let last_ready_at =
        view.apiserver_nodes().filter_map(|node| view.observations.apiserver_failures.get(node)?.last_ready_at).max();
    lookup(ctx.target_node).failure().is_some_and(ProbeFailure::is_process_unresponsive)
        && !view.apiserver_nodes().any(can_write)
        && view.observations.probe_history.control_plane_endpoint.are_leases_renewed_since(last_ready_at, view.now)
}

/// Decides the two cases in which a renewal of certificates needs no other API server. `None` in any other case.
fn evaluate_renewal(ctx: &SafetyCheckContext<'_>) -> Option<Result<ReasonMessage, Blocker>> {
    let node = ctx.target_node;
    let is_ready = ctx.view.is_apiserver_ready(node);
    // The API server may be configured with another certificate, so the file alone proves nothing.
    if renews_expired_certificate_file(ctx, CertificateFile::is_kubeadm_apiserver_certificate)
        && fails_tls_handshake(ctx)
    {
        return Some(Ok(reason!("the API server certificate on {node} has expired, so clients cannot connect", node)));
    }
    if !is_ready || !ctx.playbook.renews_certificates() || ctx.view.apiserver_nodes().count() > 1 {
        return None;
    }
    if ctx.operator_request.is_some() {
        return Some(Ok(reason!("{node} has the only API server, so the API is down while it restarts", node)));
    }
    let reason = reason!(
        "the renewal restarts the cluster's only API server. To accept that interruption, run `{command}`",
        command = recover_command("")
    );
    Some(CHECK.fail_with_blocker(reason, UnblockCondition::OperatorIntervention))
}

/// Whether no client can complete a TLS handshake with the target node's API server.
fn fails_tls_handshake(ctx: &SafetyCheckContext<'_>) -> bool {
    let view = &ctx.view;
    let node = ctx.target_node;
    let lookup = view.lookup_node_probe(node, ProbeKind::Apiserver);
    // That probe needs no credential.
    let presents_no_certificate =
        matches!(view.lookup_node_probe(node, ProbeKind::Certificates), ProbeLookup::Fresh(_))
            && tls_endpoints::is_served_cert_unexpired(view, node, TlsServer::Apiserver).is_none();
    lookup.is_connection_refused()
        || tls_endpoints::APISERVER.has_expired_certificate(view, node)
        || presents_no_certificate && !lookup.has_target_process_responded()
}

/// Checks that the target node's API server is known not to be ready, given that no other is.
fn check_apiserver_not_serving(ctx: &SafetyCheckContext<'_>) -> Result<(), Blocker> {
    let view = &ctx.view;
    let lookup = view.lookup_node_probe(ctx.target_node, ProbeKind::Apiserver);
    if view.is_apiserver_ready(ctx.target_node) {
        return CHECK.fail_with_blocker(
            reason!("{node} has the only ready API server", node = ctx.target_node),
            UnblockCondition::ClusterStateChange,
        );
    }
    if let Some(cause) = unknown_serving_state_reason(lookup, ProbeKind::Apiserver)
        && !matches!(lookup, ProbeLookup::NotConfigured)
    {
        return CHECK.fail_with_blocker(
            reason!(
                "the readiness of the API server on {node} is unknown ({why})",
                node = ctx.target_node,
                why = cause
            ),
            ctx.unblock_condition_for_probe(ProbeKind::Apiserver),
        );
    }
    Ok(())
}

/// Checks that the target node does not hold a working VIP, given that no other node can take it over.
fn check_vip_not_lost(ctx: &SafetyCheckContext<'_>) -> Result<ReasonMessage, Blocker> {
    let view = &ctx.view;
    let lookup = view.lookup_vip_probe();
    if let Some(ProbeData::Vip(VipStatus { is_ready: true, certificate_sha256: vip_certificate, .. })) =
        lookup.probe_data()
    {
        let has_vip_certificate = |node: &&NodeName| {
            view.node_probe_data::<ApiserverStatus>(node)
                .is_ok_and(|server| !vip_certificate.is_empty() && server.certificate_sha256 == *vip_certificate)
        };
        return match view.nodes().iter().find(has_vip_certificate) {
            Some(holder) if holder != ctx.target_node => Ok(reason!("{holder} holds the VIP", holder)),
            Some(_) => {
                let reason =
                    reason!("the VIP is working on {node}, and no other node can take it over", node = ctx.target_node);
                CHECK.fail_with_blocker(reason, UnblockCondition::ClusterStateChange)
            }
            None => {
                let reason = reason!(
                    "the VIP is working and may be on {node}, and no other node can take it over",
                    node = ctx.target_node
                );
                CHECK.fail_with_blocker(reason, UnblockCondition::ClusterStateChange)
            }
        };
    }
    match (lookup, unknown_serving_state_reason(lookup, ProbeKind::Vip)) {
        (ProbeLookup::NotConfigured, _) => {
            Ok(reason!("no API server is ready and no VIP is configured, so there is no service to disrupt"))
        }
        (_, Some(cause)) => CHECK.fail_with_blocker(
            reason!("the state of the VIP is unknown ({why})", why = cause),
            UnblockCondition::ProbeReturnsResult(ProbeKind::Vip),
        ),
        (_, None) => {
            Ok(reason!("no API server is ready and the VIP is not working, so there is no service to disrupt"))
        }
    }
}

/// Returns why a server's state is unknown. A server that rejects defib, or that defib does not trust, may still serve
/// other clients.
fn unknown_serving_state_reason(lookup: ProbeLookup<'_>, probe: ProbeKind) -> Option<UnknownVerdictReason> {
    let is_unreadable = lookup.failure().is_some_and(ProbeFailure::is_unusable_response);
    match lookup.reason_if_state_unknown(probe) {
        None if is_unreadable => Some(lookup.missing_data_reason(probe)),
        cause => cause,
    }
}
