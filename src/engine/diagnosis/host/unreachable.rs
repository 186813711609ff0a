//! An unresponsive host: not even its kernel responds, so its VMs may be down too.
//!
//! If only the hypervisor API fails or rejects defib, the host's kernel still responds. The host is then not
//! unreachable, but what the hypervisor would report is unknown.

use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag};
use crate::finding::{RuleVerdict, Severity};
use crate::observation::{NodeName, ProbeKind};
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "host-unreachable",
    description: "the node's Proxmox host is not responding. The host is powered off or disconnected from the \
                  network, which probably also affects its VMs",
    title: "{node}'s Proxmox host is unreachable",
    past_title: "{node}'s Proxmox host was unreachable",
    component: Component::Host,
    failure_mode: FailureMode::Unavailable,
    severity: Severity::Risk,
    tags: &[RuleTag::PluralTitle(
        "{node} are affected by an unreachable Proxmox host",
        "{node} were affected by an unreachable Proxmox host",
    )],
    probe_kinds: &[ProbeKind::HypervisorHost],
    debounce_timing: DebounceTiming::open_after_ms(1_000).close_after_ms(5_000),
    thresholds: &[],
    assessor: Assessor::Node(assess),
};

fn assess(view: &ClusterView<'_>, node: &NodeName, _finding_was_open: bool) -> RuleVerdict {
    let lookup = view.lookup_node_probe(node, ProbeKind::HypervisorHost);
    if lookup.has_target_process_responded() {
        return RuleVerdict::ConditionAbsent;
    }
    match lookup.failure() {
        Some(failure) if !failure.proves_machine_up() => {
            RuleVerdict::raised(format!("the last probe failed ({failure})"))
        }
        Some(_) => RuleVerdict::ConditionAbsent,
        None => RuleVerdict::Unknown(view.missing_data_reason(node, ProbeKind::HypervisorHost)),
    }
}
