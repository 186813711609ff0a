//! Opt-in safety check: an operator requested the run, so the playbook never starts automatically.

use super::{Blocker, SafetyCheck, SafetyCheckContext, UnblockCondition, no_required_probes};
use crate::reason::{ReasonMessage, reason};

pub(crate) static CHECK: SafetyCheck = SafetyCheck {
    name: "operator-confirmed",
    description: "an operator started the run, for example with `defib recover`",
    takes_duration_argument: false,
    required_probes: no_required_probes,
    evaluate,
};

fn evaluate(ctx: &SafetyCheckContext<'_>) -> Result<ReasonMessage, Blocker> {
    if ctx.operator_request.is_some() {
        return Ok(reason!("an operator requested this repair"));
    }
    let reason = reason!("this repair needs a confirmation. To review and start it, run `defib recover`");
    CHECK.fail_with_blocker(reason, UnblockCondition::OperatorIntervention)
}
