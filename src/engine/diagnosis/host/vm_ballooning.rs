//! A control-plane machine from which its host may take memory back (ballooning), whether or not it has done so yet.
//!
//! The host does so when it is short of memory itself. That is in an outage, when an API server needs most. After
//! incident A of 2026-02 its operators pinned the memory of these machines. A `balloon` as large as the memory lets the
//! host take nothing.

use super::{MIB, assess_with};
use crate::diagnosis::{Component, DiagnosisRule, FailureMode};
use crate::finding::{FindingSubject, RuleScope, RuleVerdict, Severity};
use crate::observation::{ProbeKind, VirtualMachine};
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "vm-ballooning",
    description: "the host may take memory back from the node's VM when others need it (ballooning). The API server or etcd may then run out of memory",
    title: "the hypervisor may take memory back from {node}",
    next_steps: &[
        "Turn ballooning off, on {own-host}: `qm set {vm} --balloon 0`. It counts from the next start of the VM.",
        "Restart one node, on {own-host}: `qm reboot {vm}`. Go on with the next one only when etcd works on this one again.",
        "If Terraform or Pulumi manages the VM, turn off ballooning there, too.",
    ],
    kubeadm_steps: &[],
    component: Component::Balloon,
    failure_mode: FailureMode::Standalone,
    class: Severity::Advice,
    tags: &[],
    scope: RuleScope::Node,
    probe_kinds: &[ProbeKind::HypervisorVm],
    timing: DebounceTiming::from_millis(30_000, 0),
    thresholds: &[],
    assess,
};

fn assess(view: &ClusterView<'_>, subject: &FindingSubject, _: bool) -> RuleVerdict {
    assess_with(view, subject, |vm: &VirtualMachine| match (vm.balloon_min_bytes, vm.memory_bytes) {
        (Some(least), Some(memory)) if least < memory => {
            let host = &vm.host;
            let taken = (memory - least) / MIB;
            let memory = memory / MIB;
            RuleVerdict::raised(format!("{host} may take back {taken} of {memory} MiB"))
        }
        _ => RuleVerdict::Clear,
    })
}
