//! Opt-in safety check: an operator requested the run, so the playbook never starts automatically.

use super::{Blocker, SafetyCheck, SafetyCheckContext, UnblockCondition};
use crate::observation::ProbeKind;
use crate::reason::{ReasonMessage, reason, recover_command};

pub(crate) static CHECK: SafetyCheck = SafetyCheck {
    name: "operator-confirmed",
    description: "an operator started the run, for example with `defib recover`",
    takes_duration_argument: false,
    // The confirmation is for one machine, so the preflight must identify it again.
    required_probes: |ctx| ctx.probes_on_target(&[ProbeKind::MachineIdentity]),
    evaluate,
};

fn evaluate(ctx: &SafetyCheckContext<'_>) -> Result<ReasonMessage, Blocker> {
    if ctx.operator_request.is_some() {
        return Ok(reason!("an operator requested this repair"));
    }
    let reason = reason!(
        "this repair requires confirmation. To review and start it, run `{command}`",
        command = recover_command("")
    );
    CHECK.fail_with_blocker(reason, UnblockCondition::OperatorIntervention)
}
