//! Requirement: the hypervisor reports on the node's VM and is not known to reject defib's requests.

use super::{Blocker, CheckContext, SafetyCheck, UnblockCondition};
use crate::observation::{HypervisorHost, ProbeKind, ProbeTarget, VirtualMachine, VmPermissions};
use crate::reason::{ReasonMessage, reason};

pub(crate) static CHECK: SafetyCheck = SafetyCheck {
    name: "hypervisor-reachable",
    description: "the hypervisor answers about the node's VM, and accepts the token that acts (`hypervisors` in defib.yaml)",
    takes_duration: false,
    required_probes,
    evaluate,
};

const PROBE: ProbeKind = ProbeKind::HypervisorVm;

fn required_probes(ctx: &CheckContext<'_>) -> Vec<(ProbeTarget, ProbeKind)> {
    vec![(ctx.probe_target(), PROBE)]
}

fn evaluate(ctx: &CheckContext<'_>) -> Result<ReasonMessage, Blocker> {
    match ctx.view.get::<HypervisorHost>(ctx.target_node).map(|host| &host.permissions) {
        Ok(VmPermissions::NoToken) => {
            let reason = reason!(
                "defib has no token that may act on the VM of {node}. Set `act` under `hypervisors:`",
                node = ctx.target_node
            );
            return CHECK.block(reason, UnblockCondition::OperatorChange);
        }
        Ok(VmPermissions::Denied(message)) => {
            let reason = reason!(
                "the hypervisor of {node} refuses defib's token that acts: {said}",
                node = ctx.target_node,
                said = message
            );
            return CHECK.block(reason, UnblockCondition::OperatorChange);
        }
        Ok(VmPermissions::PowerOnly) if ctx.playbook.only_raises_cpu_share() => {
            let reason =
                reason!("defib's token that acts lacks VM.Config.CPU on the VM of {node}", node = ctx.target_node);
            return CHECK.block(reason, UnblockCondition::OperatorChange);
        }
        Ok(VmPermissions::Full | VmPermissions::PowerOnly) | Err(_) => {}
    }
    match ctx.view.get::<VirtualMachine>(ctx.target_node) {
        Ok(vm) => Ok(reason!("{host} answers about the VM of {node}", host = vm.host, node = ctx.target_node)),
        Err(cause) if cause.unconfigured_probe().is_some() => {
            let reason = reason!("defib has no access to the hypervisor of {node}", node = ctx.target_node);
            CHECK.block(reason, ctx.wait_for_probe(PROBE))
        }
        Err(cause) => CHECK.block(
            reason!("the hypervisor of {node} does not answer: {why}", node = ctx.target_node, why = cause),
            ctx.wait_for_probe(PROBE),
        ),
    }
}
