//! Workers whose virtual machine exited although nobody stopped it.
//!
//! When the worker's hypervisor host (`{own-host}`) runs out of memory, it kills its largest process, which is a VM.
//! Neither that nor a shutdown from inside the guest creates a Proxmox task, so only the host's log tells them apart.

use super::{assess_workers, format_worker_list};
use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag};
use crate::finding::{RuleVerdict, Severity};
use crate::observation::{ProbeKind, VmState, VmStopInitiator, WorkerNode};
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "workers-vm-ended",
    description: "a worker is NotReady or not reporting, and its VM crashed or stopped without a Proxmox stop task. \
                  This happens when a host runs out of memory and OOM-kills VMs",
    title: "worker VMs stopped unexpectedly",
    past_title: "worker VMs stopped unexpectedly",
    // Workers have no component of their own: the control plane sees them through their leases.
    component: Component::NodeLeases,
    failure_mode: FailureMode::UnrelatedToOtherFindings,
    severity: Severity::Risk,
    tags: &[RuleTag::Label("worker VMs stopped")],
    probe_kinds: &[ProbeKind::Workers],
    debounce_timing: DebounceTiming::IMMEDIATE,
    thresholds: &[],
    assessor: Assessor::Cluster(assess),
};

pub(super) fn vm_has_exited(worker: &WorkerNode) -> bool {
    let Some(vm) = &worker.vm else { return false };
    vm.stopped_by == Some(VmStopInitiator::GuestOrCrash) || matches!(vm.state, VmState::Crashed(_))
}

fn assess(view: &ClusterView<'_>, _finding_was_open: bool) -> RuleVerdict {
    assess_workers(view, |workers| {
        let affected: Vec<&WorkerNode> = workers.lost_workers().filter(|worker| vm_has_exited(worker)).collect();
        if affected.is_empty() {
            return RuleVerdict::ConditionAbsent;
        }
        let describe = |worker: &WorkerNode| {
            let vm = worker.vm.as_ref().map(|vm| format!(" (VM {} on {}) is {}", vm.id, vm.host, vm.state));
            format!("{}{}", worker.name, vm.unwrap_or_default())
        };
        RuleVerdict::raised(format!(
            "{}; no stop was requested in Proxmox",
            format_worker_list(&affected, affected.len() as u64, describe)
        ))
    })
}
