//! defib cannot log in to a node over SSH, or cannot run the script that it installed there. The cluster is not
//! affected.

use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag};
use crate::finding::{RuleVerdict, Severity};
use crate::observation::{NodeName, Observation, ProbeKind, ProbeOutcome, UnknownStateCause};
use crate::state::probe_lookup::ProbeLookup;
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "ssh-failing",
    description: "the SSH login or defib's script on the node fails. The cluster is not affected, but defib cannot \
                  fully inspect or repair this node",
    title: "defib cannot inspect {node} over SSH",
    past_title: "defib could not inspect {node} over SSH",
    component: Component::Ssh,
    failure_mode: FailureMode::SymptomOfOtherFault,
    severity: Severity::Risk,
    tags: &[RuleTag::Label("SSH failing"), RuleTag::RequiresSsh],
    probe_kinds: &[ProbeKind::NodeServices, ProbeKind::NodeContainers, ProbeKind::Apiserver, ProbeKind::EtcdStatus],
    // Longer than a reconnect after a reboot.
    debounce_timing: DebounceTiming::open_after_ms(30_000).close_after_ms(5_000),
    thresholds: &[],
    assessor: Assessor::Node(assess),
};

fn assess(view: &ClusterView<'_>, node: &NodeName, _finding_was_open: bool) -> RuleVerdict {
    // The advice for a changed host key would make defib trust the wrong machine.
    if super::address_taken::node_answering_for(view, node).is_some() {
        return RuleVerdict::ConditionAbsent;
    }
    for kind in [ProbeKind::NodeServices, ProbeKind::NodeContainers] {
        if let ProbeLookup::Fresh(Observation { outcome, .. }) = view.lookup_node_probe(node, kind)
            && let ProbeOutcome::Unknown(cause @ (UnknownStateCause::SshSetup(_) | UnknownStateCause::LocalError(_))) =
                outcome
        {
            return RuleVerdict::raised(cause.to_string());
        }
    }
    let services = view.lookup_node_probe(node, ProbeKind::NodeServices);
    let responds = |kind| view.lookup_node_probe(node, kind).has_target_process_responded();
    match services.failure() {
        Some(failure) if responds(ProbeKind::Apiserver) || responds(ProbeKind::EtcdStatus) => {
            RuleVerdict::raised(format!("the node is up, but requests over SSH fail ({failure})"))
        }
        None if services.probe_data().is_some() => RuleVerdict::ConditionAbsent,
        _ => RuleVerdict::Unknown(services.missing_data_reason(ProbeKind::NodeServices)),
    }
}
