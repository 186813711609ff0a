//! Opt-in safety check: a higher CPU weight would help the node's VM, and nothing rules it out.
//!
//! The hypervisor must report CPU pressure for the VM, because what the guest reports may have other causes. A weight
//! has no effect while a CPU limit throttles the VM. defib raises the weight to at most [`CONTROL_PLANE_CPU_WEIGHT`],
//! and never again after an operator has lowered it. The run history records the raise, so this survives a restart of
//! defib.
//!
//! The value names in `reason!` are stable JSON keys: `patient` is the target node, `own` is its VM's weight, `most`
//! is the maximum weight and `least` is the pressure threshold.

use super::{Blocker, SafetyCheck, SafetyCheckContext, UnblockCondition};
use crate::action::CONTROL_PLANE_CPU_WEIGHT;
use crate::diagnosis::machine::cpu_starved_by_host::{self, CPU_PRESSURE_CLEAR_THRESHOLD};
use crate::finding::{FindingSubject, RuleVerdict};
use crate::observation::{ProbeKind, RequiredProbes, VirtualMachine};
use crate::reason::{ReasonMessage, reason};

pub(crate) static CHECK: SafetyCheck = SafetyCheck {
    name: "vm-starved",
    description: "the host-starved condition is met, the host reports that the node's VM waits for CPU at least a \
                  quarter of the time, the VM has a CPU weight (cpuunits) below 1024 and no cpulimit, and the weight \
                  was not lowered after defib raised it",
    takes_duration_argument: false,
    required_probes,
    evaluate,
};

const PROBE: ProbeKind = ProbeKind::HypervisorVm;

fn required_probes<'a>(ctx: &SafetyCheckContext<'a>) -> RequiredProbes<'a> {
    cpu_starved_by_host::RULE.required_probes(&ctx.view, ctx.target_node)
}

fn evaluate(ctx: &SafetyCheckContext<'_>) -> Result<ReasonMessage, Blocker> {
    let view = &ctx.view;
    let target_node = ctx.target_node;
    let vm = ctx.target_vm(&CHECK)?;
    let host = &vm.host;
    let id = vm.id;
    let threshold = view.threshold_value(&CPU_PRESSURE_CLEAR_THRESHOLD);
    let format_percent = |percent: f64| format!("{percent:.0}%");
    let pressure = match vm.nonzero_cpu_pressure_percent() {
        Some(pressure) if pressure >= threshold => format_percent(pressure),
        Some(pressure) => {
            let pressure = format_percent(pressure);
            let threshold = format_percent(threshold);
            let reason = reason!(
                "{patient}'s VM is waiting for CPU only {pressure} of the time (threshold {least})",
                patient = target_node,
                pressure,
                least = threshold
            );
            return CHECK.fail_with_blocker(reason, UnblockCondition::NotApplicableToNode);
        }
        None => {
            let reason = reason!(
                "the CPU pressure metric for {patient}'s VM on {host} is missing or zero",
                host,
                patient = target_node
            );
            return CHECK.fail_with_blocker(reason, ctx.unblock_condition_for_probe(PROBE));
        }
    };
    let subject = FindingSubject::Node(target_node.clone());
    let finding_was_open = true;
    if !matches!(cpu_starved_by_host::RULE.assess(view, &subject, finding_was_open), RuleVerdict::Raised(_)) {
        return CHECK.fail_with_blocker(
            reason!("{patient} has enough CPU time", patient = target_node),
            UnblockCondition::ClusterStateChange,
        );
    }
    if let Some(limit) = vm.cpu_limit {
        let limit = limit.to_string();
        let reason = reason!(
            "VM {id} ({patient}) has a cpulimit of {limit}, so a higher CPU weight would have no effect. Remove the \
             limit with `qm set {id} --delete cpulimit`",
            id,
            patient = target_node,
            limit
        );
        return CHECK.fail_with_blocker(reason, UnblockCondition::OperatorIntervention);
    }
    let units = raisable_cpu_units(ctx, vm)?;
    Ok(reason!(
        "{patient}'s VM is waiting for CPU {pressure} of the time (cpuunits {own})",
        patient = target_node,
        pressure,
        own = units
    ))
}

/// Returns the VM's current CPU weight, or blocks if defib may not raise it.
fn raisable_cpu_units(ctx: &SafetyCheckContext<'_>, vm: &VirtualMachine) -> Result<u64, Blocker> {
    let target_node = ctx.target_node;
    let max_units = CONTROL_PLANE_CPU_WEIGHT;
    let Some(units) = vm.cpu_units else {
        let reason = reason!(
            "{host} does not report the CPU weight (cpuunits) of {patient}'s VM",
            host = vm.host,
            patient = target_node
        );
        return CHECK.fail_with_blocker(reason, ctx.unblock_condition_for_probe(PROBE));
    };
    if units >= max_units {
        let reason = reason!(
            "{patient}'s VM already has cpuunits {own}, and defib never sets more than {most}",
            patient = target_node,
            own = units,
            most = max_units
        );
        return CHECK.fail_with_blocker(reason, UnblockCondition::OperatorIntervention);
    }
    match ctx.run_history.time_since_cpu_weight_raised(ctx.view.cluster, target_node, ctx.now) {
        Some(ago) => {
            let reason = reason!(
                "defib set cpuunits to {most} on {patient}'s VM {ago} ago, and the value has since been changed to \
                 {own}. defib does not override that change",
                patient = target_node,
                most = max_units,
                ago,
                own = units
            );
            CHECK.fail_with_blocker(reason, UnblockCondition::OperatorIntervention)
        }
        None => Ok(units),
    }
}
