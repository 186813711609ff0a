//! A control-plane machine from which its host may take memory back (ballooning), whether or not it has done so yet.
//!
//! The host does so when it is short of memory itself, typically during an outage, when the API server needs the most
//! memory. After incident A (see `docs/incidents`) its operators pinned the memory of these machines. A `balloon` as
//! large as the memory lets the host take nothing.

use super::assess_hypervisor_report;
use crate::diagnosis::oom_analysis::MIB;
use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag, VmSetting};
use crate::finding::{RuleVerdict, Severity};
use crate::observation::{NodeName, ProbeKind, VirtualMachine};
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "vm-ballooning",
    description: "memory ballooning is enabled for the node's VM, so the host can reclaim its memory for other VMs. \
                  The API server or etcd may then run out of memory",
    title: "memory ballooning is enabled for {node}",
    past_title: "memory ballooning was enabled for {node}",
    component: Component::VmBalloon,
    failure_mode: FailureMode::UnrelatedToOtherFindings,
    severity: Severity::Advice,
    tags: &[RuleTag::FixedByVmSetting(VmSetting::Ballooning)],
    probe_kinds: &[ProbeKind::HypervisorVm],
    debounce_timing: DebounceTiming::open_after_ms(30_000),
    thresholds: &[],
    assessor: Assessor::Node(assess),
};

fn assess(view: &ClusterView<'_>, node: &NodeName, _finding_was_open: bool) -> RuleVerdict {
    assess_hypervisor_report(view, node, |vm: &VirtualMachine| match (vm.balloon_min_bytes, vm.memory_bytes) {
        (Some(balloon_min), Some(memory)) if balloon_min < memory => {
            let host = &vm.host;
            let reclaimable = (memory - balloon_min) / MIB;
            let memory = memory / MIB;
            RuleVerdict::raised(format!("{host} can reclaim up to {reclaimable} MiB of the VM's {memory} MiB"))
        }
        _ => RuleVerdict::ConditionAbsent,
    })
}
