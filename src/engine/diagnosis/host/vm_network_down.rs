//! A VM that runs normally according to its host but responds on no port, so power is not the cause.
//!
//! A network plugin can break its node's network, and a rollout then does so on one node after another (cilium/cilium
//! 46010). Normal CPU usage rules out a crashed guest, which uses either no CPU or all of it.

use super::assess_hypervisor_report;
use crate::diagnosis::machine::cpu_starved_by_host::cpu_starvation;
use crate::diagnosis::machine::unreachable;
use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag};
use crate::finding::{NodeImpact, RuleVerdict, Severity};
use crate::observation::{LifecycleStage, NodeName, ProbeKind, VirtualMachine, VmState};
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "vm-network-down",
    description: "the node has been unreachable on all ports for 90s, although its VM is running with normal CPU \
                  usage. Networking is broken inside the VM or on the path to it",
    title: "{node}'s VM is running but has no network connectivity",
    past_title: "{node}'s VM was running but had no network connectivity",
    component: Component::VmNetwork,
    failure_mode: FailureMode::AlwaysRootCause,
    severity: Severity::Degraded(NodeImpact::LosesApiServer),
    tags: &[
        RuleTag::NormalFor(DEBOUNCE_TIMING.open_after),
        RuleTag::PluralTitle(
            "the VMs for {node} are running but have no network connectivity",
            "the VMs for {node} were running but had no network connectivity",
        ),
    ],
    probe_kinds: &[ProbeKind::HypervisorVm, ProbeKind::NodeServices, ProbeKind::EtcdStatus, ProbeKind::Apiserver],
    debounce_timing: DEBOUNCE_TIMING,
    thresholds: &[],
    assessor: Assessor::Node(assess),
};

/// A VM that reboots looks the same for up to a minute.
const DEBOUNCE_TIMING: DebounceTiming = DebounceTiming::open_after_ms(90_000).close_after_ms(2_000);

fn assess(view: &ClusterView<'_>, node: &NodeName, finding_was_open: bool) -> RuleVerdict {
    // A machine that shuts down closes its ports before it leaves the network.
    let port_closed_after_last_ready = view
        .observations
        .apiserver_failures
        .get(node)
        .is_some_and(|failure| failure.port_closed_at > failure.last_ready_at);
    let was_running = view
        .last_known_lifecycle_stage(node)
        .map_or(!port_closed_after_last_ready, |stage| *stage == LifecycleStage::Running);
    // This finding refines `machine-unreachable`, for a node that was not shutting down.
    match unreachable::assess(view, node, finding_was_open) {
        RuleVerdict::Raised(_) if was_running => {}
        RuleVerdict::Unknown(reason) if finding_was_open => return RuleVerdict::Unknown(reason),
        _ => return RuleVerdict::ConditionAbsent,
    }
    assess_hypervisor_report(view, node, |vm: &VirtualMachine| {
        let is_vm_healthy = vm.state == VmState::Running
            && vm.describe_if_down_or_hung().is_none()
            && vm.is_qemu_responding != Some(false);
        let Some(cpu_percent) = vm.nonzero_cpu_percent() else { return RuleVerdict::ConditionAbsent };
        if !is_vm_healthy || vm.active_operations().next().is_some() || is_starved(view, node) {
            return RuleVerdict::ConditionAbsent;
        }
        RuleVerdict::raised(format!("VM {} is running on {} at {cpu_percent:.0}% CPU", vm.id, vm.host))
    })
}

fn is_starved(view: &ClusterView<'_>, node: &NodeName) -> bool {
    cpu_starvation(view, node).is_ok_and(|starvation| starvation.exceeds_open_threshold(view))
}
