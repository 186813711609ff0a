//! Opt-in safety check: the hypervisor reports on the node's VM and is not known to reject defib's requests.
//!
//! The value names in `reason!` are stable JSON keys: `said` is a quoted message.

use super::{Blocker, SafetyCheck, SafetyCheckContext, UnblockCondition};
use crate::observation::{HypervisorHost, ProbeKind, RequiredProbes, VirtualMachine, VmPermissions};
use crate::reason::{ReasonMessage, reason};

pub(crate) static CHECK: SafetyCheck = SafetyCheck {
    name: "hypervisor-reachable",
    description: "the hypervisor reports the state of the node's VM and accepts defib's `act` token (`hypervisors` \
                  in defib.yaml)",
    takes_duration_argument: false,
    required_probes,
    evaluate,
};

const PROBE: ProbeKind = ProbeKind::HypervisorVm;

fn required_probes<'a>(ctx: &SafetyCheckContext<'a>) -> RequiredProbes<'a> {
    ctx.probes_on_target(&[PROBE])
}

fn evaluate(ctx: &SafetyCheckContext<'_>) -> Result<ReasonMessage, Blocker> {
    match ctx.view.node_probe_data::<HypervisorHost>(ctx.target_node).map(|host| &host.vm_permissions) {
        Ok(VmPermissions::NoWriteToken) => {
            let reason = reason!(
                "defib has no API token to control {node}'s VM. Set `act` under `hypervisors:`",
                node = ctx.target_node
            );
            return CHECK.fail_with_blocker(reason, UnblockCondition::OperatorIntervention);
        }
        Ok(VmPermissions::TokenRejected(message)) => {
            let reason = reason!(
                "the hypervisor for {node} rejects defib's `act` token ({said})",
                node = ctx.target_node,
                said = message
            );
            return CHECK.fail_with_blocker(reason, UnblockCondition::OperatorIntervention);
        }
        Ok(VmPermissions::StartAndStopOnly) if ctx.playbook.only_raises_cpu_weight() => {
            let reason = reason!(
                "defib's `act` token is missing the VM.Config.CPU privilege on {node}'s VM",
                node = ctx.target_node
            );
            return CHECK.fail_with_blocker(reason, UnblockCondition::OperatorIntervention);
        }
        Ok(VmPermissions::Full | VmPermissions::StartAndStopOnly) | Err(_) => {}
    }
    match ctx.view.node_probe_data::<VirtualMachine>(ctx.target_node) {
        Ok(vm) => Ok(reason!("defib can query {node}'s VM on {host}", host = vm.host, node = ctx.target_node)),
        Err(cause) if cause.unconfigured_probe().is_some() => {
            let reason = reason!("hypervisor access is not configured for {node}", node = ctx.target_node);
            CHECK.fail_with_blocker(reason, ctx.unblock_condition_for_probe(PROBE))
        }
        Err(cause) => CHECK.fail_with_blocker(
            reason!("{node}'s hypervisor cannot be queried ({why})", node = ctx.target_node, why = cause),
            ctx.unblock_condition_for_probe(PROBE),
        ),
    }
}
