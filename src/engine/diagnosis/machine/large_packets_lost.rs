//! A node whose small responses arrive immediately while large ones never do: an MTU mismatch between two links.
//!
//! etcd's status and `/readyz` fit into one small packet, over persistent connections. etcd's metrics, Talos's service
//! list and a new TLS handshake do not. A single server that fails this way may just be hung, so two are required.

use std::time::Duration;

use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode};
use crate::finding::{RuleVerdict, Severity};
use crate::observation::{ApiserverStatus, EtcdStatus, NodeName, ProbeFailure, ProbeKind, TimeoutStage};
use crate::state::view::{ClusterView, ProbeLookup};
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "large-packets-lost",
    description: "etcd and the API server respond quickly to small requests, but large responses from two different \
                  services on this node have timed out for 30s. The likely cause is an MTU mismatch on the network \
                  path",
    title: "large packets from {node} appear to be dropped",
    past_title: "large packets from {node} appeared to be dropped",
    component: Component::Network,
    failure_mode: FailureMode::ResourceExhaustedOrFaulty,
    severity: Severity::Risk,
    tags: &[],
    probe_kinds: &[ProbeKind::EtcdStatus, ProbeKind::Apiserver, ProbeKind::EtcdMetrics, ProbeKind::NodeServices],
    debounce_timing: DebounceTiming::open_after_ms(30_000).close_after_ms(10_000),
    thresholds: &[],
    assessor: Assessor::Node(assess),
};

/// A machine that responds within this time is not short of resources.
const FAST_RESPONSE: Duration = Duration::from_millis(100);

fn assess(view: &ClusterView<'_>, node: &NodeName, _finding_was_open: bool) -> RuleVerdict {
    let is_fast = match view.node_probe_data::<EtcdStatus>(node).and(view.node_probe_data::<ApiserverStatus>(node)) {
        Ok(apiserver) => apiserver.readyz_latency < FAST_RESPONSE,
        Err(reason) => return RuleVerdict::Unknown(reason),
    };
    // After a pause of the whole machine, the slower probes still hold their failures from the pause.
    let ready_since = view.observations.probe_history.apiserver_ready_since(node);
    let timed_out = |lookup: ProbeLookup<'_>| {
        let ProbeLookup::Fresh(observation) = lookup else { return false };
        let sent_while_ready = ready_since.is_some_and(|at| at < observation.sent_at);
        lookup.failure().is_some_and(ProbeFailure::is_process_unresponsive) && sent_while_ready
    };
    let holds_vip = view.observations.probe_history.last_vip_holder_by_certificate() == Some(node);
    let vip_lookup = view.lookup_vip_probe();
    let mut timed_out_requests = Vec::new();
    if timed_out(view.lookup_node_probe(node, ProbeKind::EtcdMetrics)) {
        timed_out_requests.push("etcd metrics requests");
    }
    if timed_out(view.lookup_node_probe(node, ProbeKind::NodeServices)) {
        timed_out_requests.push("service status requests");
    }
    if holds_vip
        && timed_out(vip_lookup)
        && vip_lookup.failure() == Some(&ProbeFailure::Timeout(TimeoutStage::Handshake))
    {
        timed_out_requests.push("new connections to the VIP");
    }
    if !is_fast || timed_out_requests.len() < 2 {
        return RuleVerdict::ConditionAbsent;
    }
    RuleVerdict::raised(format!("small requests succeed quickly, but {} time out", timed_out_requests.join(" and ")))
        .mark_severe_if(true)
}
