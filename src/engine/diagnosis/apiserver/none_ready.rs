//! No API server is ready although etcd works: the connection between them is broken for all.
//!
//! The API servers share one CA for their etcd client certificates, and often one firewall, so a fault there stops all
//! of them and is one cluster outage. A running API server lists etcd among its failing checks. After it has crashed
//! for that reason, defib remembers its last report. API servers are also not ready after quorum returns, because their
//! kubelets are in back-off. Those did not fail while etcd was serving, so they do not count here.

use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, OutageImpact, RuleTag};
use crate::finding::{RuleVerdict, Severity};
use crate::observation::{ApiserverStatus, NodeName, ProbeFailure, ProbeKind};
use crate::reason::{UnknownVerdictReason, join_with_and};
use crate::state::apiserver_etcd_access_failures::has_failing_etcd_check;
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "no-apiserver-ready",
    description: "etcd has quorum and responds to defib, but no API server is ready and most of them fail their etcd \
                  readiness check. The cause is their etcd client certificate or the network path to port 2379",
    title: "API server requests to etcd fail although etcd has quorum",
    past_title: "API server requests to etcd failed although etcd had quorum",
    component: Component::ApiserverEtcdAccess,
    failure_mode: FailureMode::Unresponsive,
    severity: Severity::Outage,
    tags: &[
        RuleTag::Label("etcd requests fail"),
        RuleTag::Outage(OutageImpact::NoApiServer, "API server requests to etcd fail although etcd has quorum"),
    ],
    probe_kinds: &[ProbeKind::Apiserver, ProbeKind::EtcdReadLinearizable],
    // Same as `apiserver-not-ready`, so that both open together and form one incident.
    debounce_timing: DebounceTiming::open_after_ms(4_000).close_after_ms(1_000),
    thresholds: &[],
    assessor: Assessor::Cluster(assess),
};

fn assess(view: &ClusterView<'_>, _finding_was_open: bool) -> RuleVerdict {
    let mut without_etcd = Vec::new();
    let mut unknown = Vec::new();
    for node in view.apiserver_nodes() {
        match apiserver_state(view, node) {
            ApiserverState::Ready => return RuleVerdict::ConditionAbsent,
            ApiserverState::CannotUseEtcd => without_etcd.push(node.as_str()),
            ApiserverState::Unknown(reason) => unknown.push(reason.on_node(node)),
            ApiserverState::OtherFailure => {}
        }
    }
    let is_majority = |count: usize| count * 2 > view.apiserver_nodes().count();
    // The `+ 1` counts the unknown server that `pop` removes.
    match unknown.pop() {
        Some(reason) if is_majority(without_etcd.len() + unknown.len() + 1) => RuleVerdict::Unknown(reason),
        None if is_majority(without_etcd.len()) => {
            RuleVerdict::raised(format!("the /readyz etcd check fails on {}", join_with_and(&without_etcd)))
        }
        _ => RuleVerdict::ConditionAbsent,
    }
}

enum ApiserverState {
    Ready,
    /// Cannot use etcd while the local member serves defib, or could not until it crashed.
    CannotUseEtcd,
    /// Not ready for another reason, or etcd is not serving.
    OtherFailure,
    Unknown(UnknownVerdictReason),
}

fn apiserver_state(view: &ClusterView<'_>, node: &NodeName) -> ApiserverState {
    let failed_or_unknown = |kind| {
        let lookup = view.lookup_node_probe(node, kind);
        let is_inconclusive =
            lookup.failure().map_or(lookup.probe_data().is_none(), ProbeFailure::is_unusable_response);
        if is_inconclusive {
            ApiserverState::Unknown(lookup.missing_data_reason(kind))
        } else {
            ApiserverState::OtherFailure
        }
    };
    let is_etcd_serving = || view.etcd_nodes_used_by(node).any(|member| view.etcd_serves_linearizable_reads(member));
    let recently_failed_etcd_check = view.observations.etcd_access_failures.last_failure_age(node, view.now).is_some();
    match view.node_probe_data::<ApiserverStatus>(node) {
        Ok(server) if server.is_ready => ApiserverState::Ready,
        Ok(server) if has_failing_etcd_check(server) && is_etcd_serving() => ApiserverState::CannotUseEtcd,
        Ok(server) if has_failing_etcd_check(server) && view.runs_etcd(node) => {
            failed_or_unknown(ProbeKind::EtcdReadLinearizable)
        }
        Ok(_) | Err(_) if recently_failed_etcd_check => ApiserverState::CannotUseEtcd,
        Ok(_) => ApiserverState::OtherFailure,
        Err(_) => failed_or_unknown(ProbeKind::Apiserver),
    }
}
