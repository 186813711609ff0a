//! Describes a safety check that passes only because an operator requested the run.
//!
//! Such a check skips a condition, so its usual message, such as "no maintenance is in progress", would be false.

use super::{
    SafetyCheck, SafetyCheckContext, api_availability_preserved, leadership_blocks_repair, operator_confirmed,
    playbook_permitted, two_sources_confirm_fault, within_rate_limits,
};
use crate::reason::{ReasonMessage, reason};

/// An operator's request satisfies these checks, so it overrides nothing.
static PERMISSION_CHECKS: [&SafetyCheck; 2] = [&operator_confirmed::CHECK, &playbook_permitted::CHECK];
/// The messages of these checks already say what the operator accepts.
static SELF_DESCRIBING_CHECKS: [&SafetyCheck; 2] = [&api_availability_preserved::CHECK, &within_rate_limits::CHECK];

/// For a check that passed, returns the reason why it would block an automatic run.
pub(super) fn describe_override(
    check: &SafetyCheck,
    ctx: &SafetyCheckContext<'_>,
    pass_reason: &ReasonMessage,
) -> Option<ReasonMessage> {
    let request = ctx.operator_request?;
    let is_declared_failed_by_operator =
        check.name == two_sources_confirm_fault::CHECK.name && request.declared_failed_nodes.contains(ctx.target_node);
    // This check passes or fails with another playbook's checks, and `defib recover` reads its values.
    let depends_on_other_playbook = check.name == leadership_blocks_repair::CHECK.name;
    let is_one_of = |checks: &[&SafetyCheck]| checks.iter().any(|other| other.name == check.name);
    if is_declared_failed_by_operator || depends_on_other_playbook || is_one_of(&PERMISSION_CHECKS) {
        return None;
    }
    let blocker = (check.evaluate)(&SafetyCheckContext { operator_request: None, ..*ctx }).err()?;
    if is_one_of(&SELF_DESCRIBING_CHECKS) {
        return Some(pass_reason.clone());
    }
    Some(reason!("overridden by the operator; {why}", why = blocker.reason))
}
