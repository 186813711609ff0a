//! A node's VM is under maintenance: a backup, a migration, a snapshot or an HA manager operation.
//!
//! The task may stall the guest (a backup freezes its filesystems). defib does not touch the VM meanwhile.

use std::time::Duration;

use super::assess_hypervisor_report;
use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag};
use crate::finding::{RuleVerdict, Severity};
use crate::observation::{NodeName, ProbeKind, VirtualMachine, VmActivity};
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "vm-busy",
    description: "the VM is locked by a backup or migration, or another Proxmox task is running on the VM or its \
                  host. The node may pause briefly, and defib takes no action on it until the task finishes",
    title: "{node}'s VM is locked by a backup, migration or other task",
    past_title: "{node}'s VM was locked by a backup, migration or other task",
    component: Component::HostTask,
    failure_mode: FailureMode::ResourceExhaustedOrFaulty,
    severity: Severity::Risk,
    tags: &[RuleTag::PluralTitle(
        "the VMs for {node} are locked by a backup, migration or other task",
        "the VMs for {node} were locked by a backup, migration or other task",
    )],
    probe_kinds: &[ProbeKind::HypervisorVm],
    debounce_timing: DebounceTiming::IMMEDIATE,
    thresholds: &[],
    assessor: Assessor::Node(assess),
};

/// A task may have begun at any time since the last probe, and stalls the guest immediately.
const PROBE_INTERVAL: Duration = Duration::from_secs(10);

fn assess(view: &ClusterView<'_>, node: &NodeName, _finding_was_open: bool) -> RuleVerdict {
    assess_hypervisor_report(view, node, |vm: &VirtualMachine| {
        let Some(task) = vm.active_operations().next() else { return RuleVerdict::ConditionAbsent };
        let activity = match task {
            VmActivity::Lock(lock) => format!("is locked for {lock}"),
            VmActivity::Task(task) => format!("has a {task} task in progress"),
            VmActivity::HaManager(state) => format!("is in the HA state {state}"),
            VmActivity::QemuMigrationOrSave(state) => format!("is being migrated or saved ({state})"),
        };
        RuleVerdict::raised(format!("VM {} on {} {activity}", vm.id, vm.host)).with_time_since_onset(PROBE_INTERVAL)
    })
}
