//! A control-plane machine that gets no more CPU time than any other guest when its host is busy.
//!
//! A weight (`cpuunits`) counts only against the weights of other guests on the same host. 1024 is no priority if every
//! guest has 1024, as Terraform's provider wrote it for years. If the other guests' weights are unknown, the default
//! counts (100, or 1024 under cgroup v1). In incident A (see `docs/incidents`) the control planes had 100 like all
//! others. They were given 1024, and the workers kept 100.

use super::assess_hypervisor_report;
use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag, VmSetting};
use crate::finding::{RuleVerdict, Severity};
use crate::observation::{NodeName, ProbeKind, VirtualMachine};
use crate::reason::{UnknownVerdictReason, reason};
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "vm-unprioritised",
    description: "another VM on the same host has an equal or higher CPU weight (cpuunits) than the node's VM. Under \
                  CPU contention, the control plane gets no priority over that VM",
    title: "{node}'s VM has no higher CPU weight (cpuunits) than other VMs",
    past_title: "{node}'s VM had no higher CPU weight (cpuunits) than other VMs",
    component: Component::Vm,
    failure_mode: FailureMode::UnrelatedToOtherFindings,
    severity: Severity::Advice,
    tags: &[
        RuleTag::FixedByVmSetting(VmSetting::CpuWeight),
        RuleTag::PluralTitle(
            "the VMs for {node} have no higher CPU weight (cpuunits) than other VMs",
            "the VMs for {node} had no higher CPU weight (cpuunits) than other VMs",
        ),
    ],
    probe_kinds: &[ProbeKind::HypervisorVm],
    debounce_timing: DebounceTiming::open_after_ms(30_000),
    thresholds: &[],
    assessor: Assessor::Node(assess),
};

/// Returns the CPU weight to compare with and its label: the largest of the other guests, or else the default.
fn competing_weight(vm: &VirtualMachine) -> Option<(u64, &'static str)> {
    match vm.max_neighbor_cpu_units {
        Some(units) => Some((units, "another VM has")),
        None => vm.cpu_units_default.map(|units| (units, "the default is")),
    }
}

/// Whether the VM has a larger CPU weight than any other guest on its host, as far as the host reports.
pub(crate) fn has_cpu_priority(vm: &VirtualMachine) -> bool {
    let (Some(units), Some((competing, _))) = (vm.cpu_units, competing_weight(vm)) else { return false };
    vm.cpu_limit.is_none() && units > competing
}

fn assess(view: &ClusterView<'_>, node: &NodeName, _finding_was_open: bool) -> RuleVerdict {
    assess_hypervisor_report(view, node, |vm: &VirtualMachine| {
        let (Some(units), Some((competing, label))) = (vm.cpu_units, competing_weight(vm)) else {
            let reason = reason!("{host} does not report the VM's CPU weight", host = &vm.host);
            return RuleVerdict::Unknown(UnknownVerdictReason::MissingData(ProbeKind::HypervisorVm, reason));
        };
        if units > competing {
            return RuleVerdict::ConditionAbsent;
        }
        let limit = vm.cpu_limit.map(|limit| format!("; cpulimit {limit} throttles the VM regardless of its weight"));
        RuleVerdict::raised(format!(
            "the VM's CPU weight (cpuunits) is {units} on {}, while {label} {competing}{}",
            vm.host,
            limit.unwrap_or_default()
        ))
    })
}
