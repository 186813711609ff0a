//! Requirement: the hypervisor reports on the node's VM and is not known to reject defib's requests.

use super::{Blocker, CheckContext, SafetyCheck, UnblockCondition};
use crate::observation::{HypervisorHost, ProbeKind, ProbeTarget, VirtualMachine, VmPermissions};
use crate::reason::{ReasonMessage, reason};

pub(crate) static CHECK: SafetyCheck = SafetyCheck {
    name: "hypervisor-reachable",
    description: "the hypervisor reports the state of the node's VM and accepts defib's `act` token (`hypervisors` \
                  in defib.yaml)",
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
                "defib has no API token to control {node}'s VM. Set `act` under `hypervisors:`",
                node = ctx.target_node
            );
            return CHECK.block(reason, UnblockCondition::OperatorChange);
        }
        Ok(VmPermissions::Denied(message)) => {
            let reason = reason!(
                "the hypervisor for {node} rejects defib's `act` token ({said})",
                node = ctx.target_node,
                said = message
            );
            return CHECK.block(reason, UnblockCondition::OperatorChange);
        }
        Ok(VmPermissions::PowerOnly) if ctx.playbook.only_raises_cpu_share() => {
            let reason = reason!(
                "defib's `act` token is missing the VM.Config.CPU privilege on {node}'s VM",
                node = ctx.target_node
            );
            return CHECK.block(reason, UnblockCondition::OperatorChange);
        }
        Ok(VmPermissions::Full | VmPermissions::PowerOnly) | Err(_) => {}
    }
    match ctx.view.get::<VirtualMachine>(ctx.target_node) {
        Ok(vm) => Ok(reason!("{host} reports the state of {node}'s VM", host = vm.host, node = ctx.target_node)),
        Err(cause) if cause.unconfigured_probe().is_some() => {
            let reason = reason!("defib has no access to the hypervisor for {node}", node = ctx.target_node);
            CHECK.block(reason, ctx.wait_for_probe(PROBE))
        }
        Err(cause) => CHECK.block(
            reason!("defib cannot query the hypervisor for {node} ({why})", node = ctx.target_node, why = cause),
            ctx.wait_for_probe(PROBE),
        ),
    }
}
