//! API servers report that they are ready, but the kubelets' writes fail.
//!
//! `/readyz` only reads. The kubelets' writes can still fail: their certificates have expired, a webhook refuses every
//! write, requests wait in a queue forever, or their endpoint is unreachable. After 40 to 50 s Kubernetes
//! marks all of these nodes NotReady, and takes their pods out of Services. If one lease alone stops, only that kubelet
//! has a fault, and this rule does not report it.

use std::time::Duration;

use super::mirror_pods::control_plane_objects;
use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, OutageImpact, RuleTag};
use crate::finding::{RuleVerdict, Severity};
use crate::observation::{ApiserverStatus, NodeLeases, NodeName, ProbeKind};
use crate::reason::{UnknownVerdictReason, reason};
use crate::state::endpoint_history::MAX_LEASE_RENEWAL_DELAY;
use crate::state::view::ClusterView;
use crate::time::HumanDuration;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "node-leases-stopped",
    description: "an API server is ready, but two thirds of the nodes stopped renewing their leases at the same \
                  time, at least 45 s ago. Kubernetes marks these nodes NotReady and removes their pods from Service \
                  endpoints",
    title: "most nodes stopped sending heartbeats to the API server",
    past_title: "most nodes stopped sending heartbeats to the API server",
    component: Component::NodeLeases,
    failure_mode: FailureMode::Unavailable,
    severity: Severity::Outage,
    tags: &[
        RuleTag::Label("stale node leases"),
        RuleTag::Outage(OutageImpact::NodesNotReady, "kubelets cannot renew their node leases"),
    ],
    probe_kinds: &[ProbeKind::EtcdNodeLeases, ProbeKind::Apiserver, ProbeKind::ControlPlaneObjects],
    // No delay is needed, because a lease counts as stale only after 45 s.
    debounce_timing: DebounceTiming::open_after_ms(0).close_after_ms(1_000),
    thresholds: &[],
    assessor: Assessor::Cluster(assess),
};

/// A kubelet renews its lease every 10 s, so on average it last did this long before its fault.
const MEAN_LEASE_AGE: Duration = Duration::from_secs(5);

fn assess(view: &ClusterView<'_>, finding_was_open: bool) -> RuleVerdict {
    let reported = control_plane_objects(view).and_then(|objects| objects.node_leases.as_ref());
    if view.is_first_look()
        && reported.is_some_and(NodeLeases::have_most_leases_stopped)
        && leases_from_api(view).is_none()
    {
        return RuleVerdict::Unknown(UnknownVerdictReason::SingleSample(ProbeKind::ControlPlaneObjects));
    }
    if !view.settings.enabled_probes.contains(&ProbeKind::EtcdNodeLeases) && leases_from_api(view).is_none() {
        if finding_was_open {
            return RuleVerdict::Unknown(reason!("no API server is reporting the node leases").into());
        }
        return RuleVerdict::ConditionAbsent;
    }
    if remaining_lease_grace_period(view).is_some() {
        return RuleVerdict::Unknown(
            reason!("an API server just became ready, so the kubelets may still be reconnecting").into(),
        );
    }
    match leases_if_most_stopped(view) {
        Ok(None) if finding_was_open && is_hidden_by_later_outage(view) => RuleVerdict::Unknown(
            reason!("the kubelets cannot renew their leases while their API server is down").into(),
        ),
        Ok(None) => match best_node_lease_summary(view) {
            Err(reason) if finding_was_open => RuleVerdict::Unknown(reason),
            _ => RuleVerdict::ConditionAbsent,
        },
        Ok(Some(leases)) => stopped_leases_verdict(leases),
        Err(reason) => RuleVerdict::Unknown(reason),
    }
}

/// Whether the leases are still stale, and already were while the endpoint worked. Without an endpoint to probe, the
/// open finding itself shows that they were stale while an API server was ready.
fn is_hidden_by_later_outage(view: &ClusterView<'_>) -> bool {
    let has_endpoint = view.settings.enabled_probes.contains(&ProbeKind::Vip);
    (!has_endpoint || view.observations.probe_history.control_plane_endpoint.leases_stale_despite_endpoint_up())
        && matches!(best_node_lease_summary(view), Ok(Some(leases)) if leases.have_most_leases_stopped())
}

fn stopped_leases_verdict(leases: &NodeLeases) -> RuleVerdict {
    let NodeLeases {
        stale_lease_count,
        lease_count_before_renewals_stopped: total_leases,
        time_since_renewals_stopped,
        nodes_with_stale_lease,
        ..
    } = leases;
    let time = HumanDuration(*time_since_renewals_stopped);
    let ellipsis = if *stale_lease_count > nodes_with_stale_lease.len() as u64 { ", …" } else { "" };
    let text = format!(
        "{stale_lease_count} of {total_leases} nodes have not renewed their leases for {time} ({}{ellipsis})",
        nodes_with_stale_lease.join(", ")
    );
    RuleVerdict::raised(text).with_time_since_onset(time_since_renewals_stopped.saturating_sub(MEAN_LEASE_AGE))
}

/// Returns how much longer the kubelets get to renew their leases, if most have stopped and an API server just became
/// ready. This includes an API server that was ready all along but that defib could not reach.
pub(crate) fn remaining_lease_grace_period(view: &ClusterView<'_>) -> Option<Duration> {
    let ready_nodes = view.nodes().iter().filter(|node| view.is_apiserver_ready(node));
    let ready_since =
        ready_nodes.filter_map(|node| view.observations.probe_history.apiserver_ready_since(node)).min()?;
    let remaining = view.time_until_settled(ready_since, MAX_LEASE_RENEWAL_DELAY);
    if remaining.is_zero() {
        return None;
    }
    match best_node_lease_summary(view) {
        Ok(Some(leases)) if most_stopped_despite_working_apiserver(view, leases) => Some(remaining),
        _ => None,
    }
}

/// Returns the leases if most of them stopped together while an API server is ready.
///
/// # Errors
/// Returns the reason if that is unknown.
pub(crate) fn leases_if_most_stopped<'a>(
    view: &ClusterView<'a>,
) -> Result<Option<&'a NodeLeases>, UnknownVerdictReason> {
    // If the API servers were down a moment ago, the kubelets have not caught up yet.
    let is_ready_long_enough = |node: &NodeName| {
        view.node_probe_data::<ApiserverStatus>(node).is_ok()
            && view.has_apiserver_been_ready_for(node, MAX_LEASE_RENEWAL_DELAY)
    };
    if !view.nodes().iter().any(is_ready_long_enough) {
        // Some API servers just became ready. Give the kubelets time.
        if view.nodes().iter().any(|node| view.is_apiserver_ready(node)) {
            return Ok(None);
        }
        let unknown_reason = |node: &NodeName| {
            view.lookup_node_probe(node, ProbeKind::Apiserver).reason_if_state_unknown(ProbeKind::Apiserver)
        };
        return view.apiserver_nodes().find_map(unknown_reason).map_or(Ok(None), Err);
    }
    match best_node_lease_summary(view)? {
        Some(leases) if most_stopped_despite_working_apiserver(view, leases) => Ok(Some(leases)),
        _ => Ok(None),
    }
}

/// Whether most leases have stopped, and not because their kubelets use a broken API server: the one behind the VIP, or
/// the local one on a control-plane node.
fn most_stopped_despite_working_apiserver(view: &ClusterView<'_>, leases: &NodeLeases) -> bool {
    let history = &view.observations.probe_history;
    let is_recent = |at| view.now.duration_since(at) < MAX_LEASE_RENEWAL_DELAY;
    let lacks_local_apiserver = |node: &&NodeName| {
        view.nodes().contains(node) && !view.has_apiserver_been_ready_for(node, MAX_LEASE_RENEWAL_DELAY)
    };
    let is_explained_by_endpoint = history.control_plane_endpoint.last_refused_or_unready_at.is_some_and(is_recent)
        && !history.control_plane_endpoint.leases_stale_despite_endpoint_up();
    leases.have_most_leases_stopped()
        && !is_explained_by_endpoint
        && (leases.nodes_with_stale_lease.iter().filter(lacks_local_apiserver).count() as u64)
            < leases.stale_lease_count
}

/// Returns the leases that the API reports, once an API server has been ready for long enough for the kubelets to renew
/// them. Until then, each stale lease is left to `node-not-ready`.
fn leases_from_api<'a>(view: &ClusterView<'a>) -> Option<&'a NodeLeases> {
    let leases = control_plane_objects(view)?.node_leases.as_ref()?;
    view.nodes().iter().any(|node| view.has_apiserver_been_ready_for(node, MAX_LEASE_RENEWAL_DELAY)).then_some(leases)
}

/// Each etcd member is probed separately. Returns the report that has seen the most leases renewed.
pub(crate) fn best_node_lease_summary<'a>(
    view: &ClusterView<'a>,
) -> Result<Option<&'a NodeLeases>, UnknownVerdictReason> {
    let mut first_error = None;
    let mut reports = Vec::from_iter(leases_from_api(view));
    for node in view.etcd_nodes() {
        match view.node_probe_data::<NodeLeases>(node) {
            Ok(leases) => reports.push(leases),
            Err(reason) => {
                first_error.get_or_insert(reason);
            }
        }
    }
    match reports.into_iter().max_by_key(|leases| leases.lease_count_before_renewals_stopped) {
        Some(leases) => Ok(Some(leases)),
        None => first_error.map_or(Ok(None), Err),
    }
}
