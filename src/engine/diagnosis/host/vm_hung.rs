//! A VM whose QEMU process is running but does not respond to its host.
//!
//! Usually the host's storage hangs. The guest may stall with it and look frozen, but no reset reaches it, because a
//! reset goes through the same QEMU. Only an operator should kill the process, after checking the storage.
//!
//! In the troubleshooting steps, `{own-host}` is the node's Proxmox host.

use super::assess_hypervisor_report;
use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag};
use crate::finding::{RuleVerdict, Severity};
use crate::observation::{NodeName, ProbeKind, VirtualMachine, VmState};
use crate::reason::{UnknownVerdictReason, reason};
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "vm-hung",
    description: "the node's VM is running, but its QEMU process has not responded to the host for 10s. The usual \
                  cause is hung storage on the host. The VM may be stalled and cannot be reset",
    title: "the QEMU process for {node} is unresponsive",
    past_title: "the QEMU process for {node} was unresponsive",
    component: Component::Vm,
    failure_mode: FailureMode::Unresponsive,
    severity: Severity::Risk,
    tags: &[RuleTag::PluralTitle(
        "the QEMU processes for {node} are unresponsive",
        "the QEMU processes for {node} were unresponsive",
    )],
    probe_kinds: &[ProbeKind::HypervisorVm],
    // One response may be late while a snapshot is taken; the next probe is ten seconds later.
    debounce_timing: DebounceTiming::open_after_ms(10_000).close_after_ms(5_000),
    thresholds: &[],
    assessor: Assessor::Node(assess),
};

fn assess(view: &ClusterView<'_>, node: &NodeName, _finding_was_open: bool) -> RuleVerdict {
    assess_hypervisor_report(view, node, |vm: &VirtualMachine| {
        if vm.state != VmState::Running {
            return RuleVerdict::ConditionAbsent;
        }
        match vm.is_qemu_responding {
            Some(true) => RuleVerdict::ConditionAbsent,
            Some(false) => {
                RuleVerdict::raised(format!("VM {} is running on {}, but QEMU is not responding", vm.id, vm.host))
            }
            None => {
                let reason = reason!("{host} does not report whether QEMU is responding", host = &vm.host);
                RuleVerdict::Unknown(UnknownVerdictReason::MissingData(ProbeKind::HypervisorVm, reason))
            }
        }
    })
}
