//! Opt-in safety check: the VM is frozen. It is running, its QEMU responds, and its CPU usage is nearly 0 % or 100 %.
//! Its etcd member is not serving, and the serving peers cannot reach it either, because a machine that only defib
//! cannot reach may be healthy. Resetting a machine that is only slow would lose its work in progress.
//!
//! Two other faults look the same from outside and a reset fixes neither: a hung QEMU, which no reset reaches, and a
//! CPU-starved VM.
//!
//! The value names in `reason!` are stable JSON keys: `patient` is the target node.

use super::{Blocker, SafetyCheck, SafetyCheckContext, UnblockCondition};
use crate::diagnosis::host::high_resource_usage;
use crate::diagnosis::machine::cpu_starved_by_host::{self, CPU_PRESSURE_CLEAR_THRESHOLD};
use crate::observation::{HypervisorHost, ProbeKind, RequiredProbes, VirtualMachine, VmState};
use crate::reason::{ReasonMessage, reason};
use crate::safety::blocker::FROZEN_VM_CHECK_NAME;

pub(crate) static CHECK: SafetyCheck = SafetyCheck {
    name: FROZEN_VM_CHECK_NAME,
    description: "the node's VM is frozen. Its QEMU process responds, its CPU usage is below 1% or at least 98%, it \
                  is not waiting for CPU, its host is not overloaded, and etcd on the node responds to neither defib \
                  nor the other members",
    takes_duration_argument: false,
    required_probes,
    evaluate,
};

const VM_PROBE: ProbeKind = ProbeKind::HypervisorVm;

fn required_probes<'a>(ctx: &SafetyCheckContext<'a>) -> RequiredProbes<'a> {
    let etcd_probes = ctx.probes_on_all_nodes(&[ProbeKind::EtcdReadLinearizable, ProbeKind::EtcdMetrics]);
    [ctx.probes_on_target(&[VM_PROBE, ProbeKind::HypervisorHost]), etcd_probes].concat()
}

fn evaluate(ctx: &SafetyCheckContext<'_>) -> Result<ReasonMessage, Blocker> {
    let view = &ctx.view;
    let target_node = ctx.target_node;
    let vm = ctx.target_vm(&CHECK)?;
    check_qemu_responds(ctx, vm)?;
    if view.etcd_serves_linearizable_reads(target_node) {
        return CHECK.fail_with_blocker(
            reason!("etcd on {patient} is serving reads", patient = target_node),
            UnblockCondition::ClusterStateChange,
        );
    }
    check_cpu_not_starved(ctx, vm)?;
    check_peers_lost_contact(ctx)?;
    match view.vm_down_or_hung_reason(target_node) {
        Some(symptom) => Ok(reason!(
            "{patient} {what}, and its etcd member is not responding",
            patient = target_node,
            what = symptom
        )),
        None if vm.nonzero_cpu_percent().is_none() => {
            let reason = reason!(
                "{host} does not report whether {patient}'s VM is healthy",
                host = vm.host,
                patient = target_node
            );
            CHECK.fail_with_blocker(reason, ctx.unblock_condition_for_probe(VM_PROBE))
        }
        None => CHECK.fail_with_blocker(
            reason!("{host} reports that {patient}'s VM is running normally", host = vm.host, patient = target_node),
            UnblockCondition::ClusterStateChange,
        ),
    }
}

/// Checks that the VM is running and that its QEMU can receive a reset.
fn check_qemu_responds(ctx: &SafetyCheckContext<'_>, vm: &VirtualMachine) -> Result<(), Blocker> {
    let target_node = ctx.target_node;
    let host = &vm.host;
    let id = vm.id;
    match (&vm.state, vm.is_qemu_responding) {
        (VmState::Running, Some(true)) => Ok(()),
        (VmState::Running, Some(false)) => CHECK.fail_with_blocker(
            reason!(
                "the QEMU process for {patient} on {host} is unresponsive, so the VM cannot be reset. Check the \
                 storage on {host}, then run `qm stop {id}` and `qm start {id}`",
                patient = target_node,
                host,
                id
            ),
            UnblockCondition::OperatorIntervention,
        ),
        (VmState::Running, None) => {
            let reason = reason!(
                "{host} does not report whether the QEMU process for {patient} is responding",
                host,
                patient = target_node
            );
            CHECK.fail_with_blocker(reason, ctx.unblock_condition_for_probe(VM_PROBE))
        }
        (state, _) => {
            let state = state.to_string();
            CHECK.fail_with_blocker(
                reason!("{host} reports {patient}'s VM as {state}", host, patient = target_node, state),
                UnblockCondition::ClusterStateChange,
            )
        }
    }
}

/// An idle-looking guest may only be starved of CPU.
fn check_cpu_not_starved(ctx: &SafetyCheckContext<'_>, vm: &VirtualMachine) -> Result<(), Blocker> {
    let view = &ctx.view;
    let target_node = ctx.target_node;
    let format_percent = |percent: f64| format!("{percent:.0}");
    if let Some(pressure) = vm.nonzero_cpu_pressure_percent()
        && pressure >= view.threshold_value(&CPU_PRESSURE_CLEAR_THRESHOLD)
    {
        let reason = reason!(
            "{patient}'s VM is waiting for CPU {pressure}% of the time, so it may be CPU-starved rather than frozen",
            patient = target_node,
            pressure = format_percent(pressure)
        );
        return CHECK.fail_with_blocker(reason, UnblockCondition::WhenFindingResolves(cpu_starved_by_host::RULE.name));
    }
    let kind = ProbeKind::HypervisorHost;
    let host = match view.node_probe_data::<HypervisorHost>(target_node) {
        Ok(host) => host,
        Err(cause) => {
            let reason =
                reason!("the state of {patient}'s host is unknown ({why})", patient = target_node, why = cause);
            return CHECK.fail_with_blocker(reason, ctx.unblock_condition_for_probe(kind));
        }
    };
    match host.cpu_percent {
        None => {
            let reason = reason!(
                "{host} does not report its CPU usage, so {patient} may be slow rather than frozen",
                host = host.name,
                patient = target_node
            );
            CHECK.fail_with_blocker(reason, ctx.unblock_condition_for_probe(kind))
        }
        Some(percent) if percent >= view.threshold_value(&high_resource_usage::CPU_USAGE_OPEN_THRESHOLD) => {
            let reason = reason!(
                "CPU usage on {host} is {cpu_percent}%, so {patient} may be slow rather than frozen",
                host = host.name,
                cpu_percent = format_percent(percent),
                patient = target_node
            );
            CHECK.fail_with_blocker(reason, UnblockCondition::ClusterStateChange)
        }
        Some(_) => Ok(()),
    }
}

/// Passes if the leader, which receives messages from every live member, receives none from this one. Otherwise fails
/// if a serving peer reaches all members, or if its metrics are configured but missing.
fn check_peers_lost_contact(ctx: &SafetyCheckContext<'_>) -> Result<(), Blocker> {
    let view = &ctx.view;
    let kind = ProbeKind::EtcdMetrics;
    if !view.runs_etcd(ctx.target_node) || view.leader_receiving_nothing_from(ctx.target_node).is_some() {
        return Ok(());
    }
    for peer in view.serving_etcd_nodes().filter(|node| *node != ctx.target_node) {
        match view.etcd_metrics_window(peer).map(|window| window.peer_send_failure_count()) {
            Ok(Some(failures)) if failures > 0.0 => {}
            Ok(Some(_)) => {
                return CHECK.fail_with_blocker(
                    reason!("etcd on {peer} can reach all other members", peer),
                    UnblockCondition::ClusterStateChange,
                );
            }
            Err(cause) if view.settings.enabled_probes.contains(&kind) => {
                return CHECK.fail_with_blocker(cause.into(), UnblockCondition::ProbeReturnsResult(kind));
            }
            Ok(None) | Err(_) => {}
        }
    }
    Ok(())
}
