//! Proxmox HA has given up on a node's virtual machine. It neither starts nor moves the machine until an operator
//! disables the resource and enables it again.

use super::assess_with;
use crate::diagnosis::{Component, DiagnosisRule, FailureMode};
use crate::finding::{FindingSubject, RuleScope, RuleVerdict, Severity};
use crate::observation::{HA_ERROR, ProbeKind, VirtualMachine};
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "vm-ha-error",
    description: "Proxmox HA reports the node's VM as `error`. HA neither starts nor moves it until a person resets that state, and defib does not either",
    title: "Proxmox HA has given up on the virtual machine of {node}",
    next_steps: &[
        "See why, on any host: `ha-manager status`, and the last tasks of the VM.",
        "While etcd works on all other nodes, let HA begin again. This stops the VM if it runs: `ha-manager set vm:{vm} --state disabled`, then `ha-manager set vm:{vm} --state started`.",
    ],
    kubeadm_steps: &[],
    component: Component::HostCluster,
    failure_mode: FailureMode::Invalid,
    class: Severity::Risk,
    tags: &[],
    scope: RuleScope::Node,
    probe_kinds: &[ProbeKind::HypervisorVm],
    timing: DebounceTiming::from_millis(0, 0),
    thresholds: &[],
    assess,
};

fn assess(view: &ClusterView<'_>, subject: &FindingSubject, _: bool) -> RuleVerdict {
    assess_with(view, subject, |vm: &VirtualMachine| match vm.ha_state.as_deref() {
        Some(HA_ERROR) => RuleVerdict::raised(format!("HA reports VM {} on {} as {HA_ERROR}", vm.id, vm.host)),
        _ => RuleVerdict::Clear,
    })
}
