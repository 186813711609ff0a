//! A machine that does not respond on any port, not even at the kernel level.

use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag};
use crate::finding::{NodeImpact, RuleVerdict, Severity};
use crate::observation::{LifecycleStage, NodeName, ProbeKind, ProbeOutcome};
use crate::reason::reason;
use crate::state::view::{ClusterView, ProbeLookup};
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "machine-unreachable",
    description: "connections to Talos or SSH, etcd (port 2379) and the API server (6443) time out. The node is \
                  powered off or frozen, or a firewall is dropping the traffic",
    title: "{node} is unreachable",
    past_title: "{node} was unreachable",
    component: Component::Machine,
    failure_mode: FailureMode::Exited,
    severity: Severity::Degraded(NodeImpact::LosesApiServer),
    tags: &[RuleTag::PluralTitle("{node} are unreachable", "{node} were unreachable")],
    probe_kinds: DIRECT_PROBES,
    // Three protocols have failed by then: all are probed as soon as the first one fails.
    debounce_timing: DebounceTiming::open_after_ms(700).close_after_ms(2_000),
    thresholds: &[],
    assessor: Assessor::Node(assess),
};

/// The probes that dial the machine's own address.
const DIRECT_PROBES: &[ProbeKind] = &[ProbeKind::NodeServices, ProbeKind::EtcdStatus, ProbeKind::Apiserver];

pub(crate) fn assess(view: &ClusterView<'_>, node: &NodeName, _finding_was_open: bool) -> RuleVerdict {
    let mut failures = Vec::new();
    let mut unknown = None;
    for &kind in DIRECT_PROBES {
        match view.lookup_node_probe(node, kind) {
            ProbeLookup::NotConfigured => {}
            _ if kind == ProbeKind::NodeServices && view.is_ssh_failing(node) => {}
            ProbeLookup::Fresh(observation) if observation.outcome.proves_machine_up() => {
                return RuleVerdict::ConditionAbsent;
            }
            ProbeLookup::Fresh(observation) => match &observation.outcome {
                ProbeOutcome::Failed(failure) => failures.push(failure.to_string()),
                _ => unknown = unknown.or(view.lookup_node_probe(node, kind).reason_if_state_unknown(kind)),
            },
            lookup => unknown = unknown.or(lookup.reason_if_state_unknown(kind)),
        }
    }
    match unknown {
        None if !failures.is_empty() => {
            let stage_note = match view.last_known_lifecycle_stage(node) {
                Some(LifecycleStage::Running) | None => String::new(),
                Some(stage) if view.uses_ssh() => format!("; the node was last seen {stage}"),
                Some(stage) => format!("; Talos last reported the node as \"{stage}\""),
            };
            // A node that was last seen rebooting or upgrading explains its own absence.
            let is_planned = !stage_note.is_empty();
            failures.sort_unstable();
            failures.dedup();
            let power_note = view.power_on_note(node);
            RuleVerdict::raised(format!("all port probes failed ({}){stage_note}{power_note}", failures.join(", ")))
                .mark_evidence_names_cause_if(is_planned)
        }
        None => RuleVerdict::Unknown(reason!("defib has no credentials to probe the node").into()),
        Some(reason) => RuleVerdict::Unknown(reason),
    }
}
