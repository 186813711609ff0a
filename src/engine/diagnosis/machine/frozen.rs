//! A machine whose kernel accepts connections while no process on it responds.
//!
//! Only the hypervisor can see the cause: from outside, a guest that lacks CPU time, waits for its disk, or is out of
//! memory looks the same. So every probed process, at least [`MIN_UNRESPONSIVE`], must be unresponsive at the same
//! time. If the kernel does not respond either, the finding is `machine-unreachable`. Source: incident A (see
//! `docs/incidents`), in which one node froze completely while its address still responded.
//!
//! A frozen process accepts no connection, so its accept queue fills, and then the kernel drops new ones. A port on
//! which connections time out therefore does not rule out a freeze while the kernel answers on another.

use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag};
use crate::finding::{NodeImpact, RuleVerdict, Severity};
use crate::observation::{NodeName, ProbeFailure, ProbeKind, TimeoutStage};
use crate::reason::{join_with_and, reason};
use crate::state::view::{ClusterView, ProbeLookup};
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "machine-frozen",
    description: "the node accepts TCP connections, but its OS, etcd and the API server are not responding. The node \
                  is frozen, starved of CPU or blocked on disk I/O",
    title: "{node} accepts TCP connections but is unresponsive",
    past_title: "{node} accepted TCP connections but was unresponsive",
    component: Component::Machine,
    failure_mode: FailureMode::Unresponsive,
    severity: Severity::Degraded(NodeImpact::LosesApiServer),
    tags: &[
        RuleTag::Implies(&[
            crate::diagnosis::etcd::member_hung::RULE.name,
            crate::diagnosis::apiserver::hung::RULE.name,
        ]),
        RuleTag::RequiresStackedEtcd,
        RuleTag::PluralTitle(
            "{node} accept TCP connections but are unresponsive",
            "{node} accepted TCP connections but were unresponsive",
        ),
    ],
    probe_kinds: PROCESS_PROBES,
    debounce_timing: DebounceTiming::open_after_ms(1_000).close_after_ms(2_000),
    thresholds: &[],
    assessor: Assessor::Node(assess),
};

/// One probe per process: Talos or SSH, etcd and the API server.
const PROCESS_PROBES: &[ProbeKind] = &[ProbeKind::NodeServices, ProbeKind::EtcdStatus, ProbeKind::Apiserver];

/// One unresponsive process is a hung process. Two at once indicate a frozen machine.
const MIN_UNRESPONSIVE: usize = 2;

fn process_name(kind: ProbeKind) -> &'static str {
    match kind {
        ProbeKind::NodeServices => "the OS",
        ProbeKind::EtcdStatus => "etcd",
        _ => "the API server",
    }
}

fn assess(view: &ClusterView<'_>, node: &NodeName, finding_was_open: bool) -> RuleVerdict {
    let mut unresponsive = Vec::new();
    let mut stages = Vec::new();
    let mut unknown = None;
    for &kind in PROCESS_PROBES {
        let lookup = view.lookup_node_probe(node, kind);
        // An open port shows only that the kernel works.
        if matches!(lookup, ProbeLookup::NotConfigured) || lookup.is_port_open_without_credential() {
            continue;
        }
        if kind == ProbeKind::NodeServices && view.is_ssh_failing(node) {
            continue;
        }
        match lookup.failure() {
            Some(ProbeFailure::Timeout(stage)) => {
                // An etcd probe proxied through a hung Talos also times out: that is one hung process, not two.
                let is_proxied = kind == ProbeKind::EtcdStatus && lookup.is_via_talos();
                if !is_proxied {
                    unresponsive.push(process_name(kind));
                    stages.push(*stage);
                }
            }
            // A process responds, or there is no route to the node, which is a separate finding.
            Some(_) => return RuleVerdict::ConditionAbsent,
            None if lookup.has_target_process_responded() => return RuleVerdict::ConditionAbsent,
            None => unknown = unknown.or(lookup.reason_if_state_unknown(kind)),
        }
    }
    if stages.contains(&TimeoutStage::Connect) && !may_be_full_accept_queue(&stages, finding_was_open) {
        return RuleVerdict::ConditionAbsent;
    }
    match unknown {
        Some(reason) => RuleVerdict::Unknown(reason),
        None if unresponsive.len() >= MIN_UNRESPONSIVE => RuleVerdict::raised(format!(
            "{} are not responding{}",
            join_with_and(&unresponsive),
            view.power_on_note(node)
        )),
        None => {
            let reason = reason!(
                "too few services timed out to confirm a freeze ({silent} of {needed} required)",
                silent = unresponsive.len(),
                needed = MIN_UNRESPONSIVE
            );
            RuleVerdict::Unknown(reason.into())
        }
    }
}

/// Whether a freeze can explain a connection timeout, given the stages at which the node's probes timed out.
fn may_be_full_accept_queue(stages: &[TimeoutStage], finding_was_open: bool) -> bool {
    if finding_was_open {
        return stages.iter().any(|stage| *stage != TimeoutStage::Connect);
    }
    // Requests on established connections also time out when a node has just become unreachable.
    stages.iter().filter(|stage| **stage == TimeoutStage::Handshake).count() >= MIN_UNRESPONSIVE
}
