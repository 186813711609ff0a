//! Workers whose virtual machine exited although nobody stopped it.
//!
//! A host without memory kills its largest process, which is a VM, and leaves no task. A machine that was shut down
//! from inside leaves none either, so the host's own log decides.

use super::{assess_workers, format_worker_list};
use crate::diagnosis::{Component, DiagnosisRule, FailureMode};
use crate::finding::{FindingSubject, RuleScope, RuleVerdict, Severity};
use crate::observation::{ProbeKind, VmState, VmStopInitiator, WorkerNode};
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "workers-vm-ended",
    description: "a worker is lost, and its VM has crashed or is off although no task of the hypervisor stopped it. A host that is short of memory kills VMs in this way",
    title: "the virtual machines of workers were killed or crashed",
    next_steps: &[
        "On {own-host}, see whether it ran out of memory: `journalctl -k --grep 'Killed process' --no-pager`.",
        "If it did, make room first. Then start the VM on {own-host}: `qm start {worker-vm}`.",
    ],
    kubeadm_steps: &[],
    component: Component::Leases,
    failure_mode: FailureMode::Standalone,
    class: Severity::Risk,
    tags: &[],
    scope: RuleScope::Cluster,
    probe_kinds: &[ProbeKind::Workers],
    timing: DebounceTiming::from_millis(0, 0),
    thresholds: &[],
    assess,
};

pub(super) fn vm_has_exited(worker: &WorkerNode) -> bool {
    let Some(vm) = &worker.vm else { return false };
    vm.stopped_by == Some(VmStopInitiator::Guest) || matches!(vm.state, VmState::Crashed(_))
}

fn assess(view: &ClusterView<'_>, _: &FindingSubject, _: bool) -> RuleVerdict {
    assess_workers(view, |workers| {
        let affected: Vec<&WorkerNode> = workers.lost_workers().filter(|worker| vm_has_exited(worker)).collect();
        if affected.is_empty() {
            return RuleVerdict::Clear;
        }
        let describe = |worker: &WorkerNode| {
            let vm = worker.vm.as_ref().map(|vm| format!(" (VM {} on {}) is {}", vm.id, vm.host, vm.state));
            format!("{}{}", worker.name, vm.unwrap_or_default())
        };
        RuleVerdict::raised(format!(
            "{}, and nobody stopped it",
            format_worker_list(&affected, affected.len() as u64, describe)
        ))
    })
}
