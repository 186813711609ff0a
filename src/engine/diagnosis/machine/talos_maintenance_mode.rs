//! A Talos node that runs without the cluster's configuration: it waits in maintenance mode.
//!
//! It generates a new CA at each boot, and runs neither etcd nor an API server. A machine enters this mode after a
//! reset, or if it finds its disk too late (siderolabs/talos 9927). defib does not query an untrusted server, so the
//! first suggested step confirms the diagnosis.

use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag};
use crate::finding::{NodeImpact, RuleVerdict, Severity};
use crate::observation::{NodeName, ProbeFailure, ProbeKind, TlsFault};
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "machine-unconfigured",
    description: "Talos on this node presents a certificate from an unknown CA, and the etcd and API server ports \
                  are closed. Either Talos is in maintenance mode or another machine has taken this address",
    title: "{node} is in Talos maintenance mode without a machine configuration",
    past_title: "{node} was in Talos maintenance mode without a machine configuration",
    component: Component::Machine,
    failure_mode: FailureMode::AlwaysRootCause,
    severity: Severity::Degraded(NodeImpact::LosesApiServer),
    tags: &[
        RuleTag::Label("maintenance mode"),
        RuleTag::Implies(&[
            crate::diagnosis::etcd::member_down::RULE.name,
            crate::diagnosis::apiserver::down::RULE.name,
        ]),
        RuleTag::RequiresTalos,
        RuleTag::PluralTitle(
            "{node} are in Talos maintenance mode without a machine configuration",
            "{node} were in Talos maintenance mode without a machine configuration",
        ),
    ],
    probe_kinds: &[ProbeKind::NodeServices, ProbeKind::EtcdStatus, ProbeKind::Apiserver],
    debounce_timing: DebounceTiming::open_after_ms(5_000).close_after_ms(2_000),
    thresholds: &[],
    assessor: Assessor::Node(assess),
};

fn assess(view: &ClusterView<'_>, node: &NodeName, _finding_was_open: bool) -> RuleVerdict {
    let failure = |kind| view.lookup_node_probe(node, kind).failure();
    // Without an etcd credential, defib probes etcd through this Talos.
    let ports_closed = failure(ProbeKind::Apiserver) == Some(&ProbeFailure::ConnectionRefused)
        && !view.lookup_node_probe(node, ProbeKind::EtcdStatus).has_target_process_responded();
    if !ports_closed {
        return RuleVerdict::ConditionAbsent;
    }
    let talos = view.lookup_node_probe(node, ProbeKind::NodeServices);
    match (talos.failure(), talos.reason_if_state_unknown(ProbeKind::NodeServices)) {
        (Some(ProbeFailure::Tls { fault: TlsFault::UnknownAuthority(_), detail }), _) => RuleVerdict::raised(format!(
            "the TLS handshake with Talos fails because {detail}. etcd and the API server are not running"
        )),
        (_, Some(reason)) => RuleVerdict::Unknown(reason),
        _ => RuleVerdict::ConditionAbsent,
    }
}
