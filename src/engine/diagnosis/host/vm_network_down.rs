//! A VM that runs normally according to its host but responds on no port, so power is not the cause.
//!
//! A network plugin can break its node's network, and a rollout then does so on one node after another (cilium/cilium
//! 46010). A crashed guest uses either no CPU or all of it.

use super::assess_with;
use crate::diagnosis::machine::host_starved::cpu_starvation;
use crate::diagnosis::machine::unreachable;
use crate::diagnosis::{Component, DiagnosisRule, FailureMode};
use crate::finding::{FindingSubject, NodeLoss, RuleScope, RuleVerdict, Severity};
use crate::observation::{BootStage, NodeName, ProbeKind, VirtualMachine, VmState};
use crate::reason::reason;
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "vm-network-down",
    description: "the node answers on no port for 90 s, although its VM runs and uses its processors as usual. The network in the VM or around it is broken",
    title: "the virtual machine of {node} works, but its network does not",
    next_steps: &[
        "If a network plugin or a network setting is being rolled out, stop that roll-out.",
        "Look at the VM's console for its address and its link. Check its bridge, VLAN and firewall on {own-host}: `qm config {vm}`.",
    ],
    kubeadm_steps: &[],
    component: Component::VmNetwork,
    failure_mode: FailureMode::Invalid,
    class: Severity::Degraded(NodeLoss::Api),
    tags: &[],
    scope: RuleScope::Node,
    probe_kinds: &[ProbeKind::HypervisorVm, ProbeKind::NodeServices, ProbeKind::EtcdStatus, ProbeKind::Apiserver],
    // A VM that reboots looks the same for up to a minute.
    timing: DebounceTiming::from_millis(90_000, 2_000),
    thresholds: &[],
    assess,
};

fn assess(view: &ClusterView<'_>, subject: &FindingSubject, was_open: bool) -> RuleVerdict {
    let FindingSubject::Node(node) = subject else { return RuleVerdict::Clear };
    // A machine that shuts down closes its ports before it leaves the network.
    let closed_first =
        view.store.apiserver_failures.get(node).is_some_and(|failure| failure.port_closed_at > failure.last_ready_at);
    match (unreachable::RULE.assess)(view, subject, was_open) {
        RuleVerdict::Raised(_) if view.last_stage(node).map_or(!closed_first, |stage| *stage == BootStage::Running) => {
        }
        RuleVerdict::Unknown(reason) if was_open => return RuleVerdict::Unknown(reason),
        _ => return RuleVerdict::Clear,
    }
    assess_with(view, subject, |vm: &VirtualMachine| {
        let works = vm.state == VmState::Running && vm.describe_problem().is_none() && vm.qmp_responds != Some(false);
        let Some(cpu) = vm.cpu_usage() else { return RuleVerdict::Clear };
        if !works || vm.active_operations().next().is_some() || is_starved(view, node) {
            return RuleVerdict::Clear;
        }
        if view.one_shot {
            return RuleVerdict::Unknown(reason!("its VM works; one look cannot tell whether it reboots").into());
        }
        RuleVerdict::raised(format!("VM {} runs on {} at {cpu:.0} % of its processors", vm.id, vm.host))
    })
}

fn is_starved(view: &ClusterView<'_>, node: &NodeName) -> bool {
    cpu_starvation(view, node).is_ok_and(|starvation| starvation.exceeds_threshold(view))
}
