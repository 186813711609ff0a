//! Opt-in safety check: the fence agent works, its report fits the step, and defib can verify the boot afterward.

use std::time::Duration;

use super::{Blocker, SafetyCheck, SafetyCheckContext, UnblockCondition};
use crate::action::{Action, PowerOperation};
use crate::observation::ProbeKind;
use crate::reason::{ReasonMessage, reason};

pub(crate) static CHECK: SafetyCheck = SafetyCheck {
    name: "power-controllable",
    description: "no process on the node responds, and its fence agent (`fence` in defib.yaml) reports that the power \
                  is off before `power-on`. Before `power-cycle`, it is on and was not off in the last 10 minutes. \
                  defib has `talos` or `ssh` access, with which it verifies the boot",
    takes_duration_argument: false,
    required_probes: |ctx| ctx.probes_on_target(&[ProbeKind::Power, ProbeKind::Apiserver, ProbeKind::NodeServices]),
    evaluate,
};

/// A server's firmware can take minutes, during which the node is on and silent.
const BOOT_TIME: Duration = Duration::from_secs(600);

fn evaluate(ctx: &SafetyCheckContext<'_>) -> Result<ReasonMessage, Blocker> {
    let view = &ctx.view;
    let node = ctx.target_node;
    let not_applicable = |reason| CHECK.fail_with_blocker(reason, UnblockCondition::NotApplicableToNode);
    if !view.has_fence_agent(node) {
        return not_applicable(reason!("{node} has no fence agent", node));
    }
    if !view.is_machine_silent(node) {
        return not_applicable(reason!("{node} is responding", node));
    }
    let state = view.power_state(node).or_else(|cause| {
        let reason = reason!("the power state of {node} is unknown ({why})", node, why = cause);
        CHECK.fail_with_blocker(reason, UnblockCondition::ProbeReturnsResult(ProbeKind::Power))
    })?;
    let power = if state.is_on { "on" } else { "off" };
    let report = reason!("{device} reports that {node} is {power}", device = state.device, node, power);
    let powers_on =
        matches!(ctx.playbook.mutating_step(), Some(Action::SwitchPower { operation: PowerOperation::On, .. }));
    if powers_on == state.is_on {
        return not_applicable(report);
    }
    let time_on = view.observations.probe_history.powered_off_at.get(node).map(|at| at.age_at(view.now));
    if let Some(time_on) = time_on.filter(|time_on| !powers_on && *time_on < BOOT_TIME) {
        let reason = reason!("{node} was switched on recently, and may still be booting", node);
        return CHECK.fail_with_blocker(reason, UnblockCondition::AtTime(view.now + (BOOT_TIME - time_on)));
    }
    if !view.settings.enabled_probes.contains(&ProbeKind::MachineMetrics) {
        let reason = reason!("defib could not verify that {node} has booted", node);
        return CHECK.fail_with_blocker(reason, UnblockCondition::ProbeConfigured(ProbeKind::MachineMetrics));
    }
    Ok(report)
}
