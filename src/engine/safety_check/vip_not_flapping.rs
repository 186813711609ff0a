//! Opt-in safety check: the VIP is not flapping. If it is, this repair would only add one more move.

use super::{Blocker, SafetyCheck, SafetyCheckContext, UnblockCondition};
use crate::diagnosis::vip::flapping;
use crate::observation::RequiredProbes;
use crate::reason::{ReasonMessage, reason};

pub(crate) static CHECK: SafetyCheck = SafetyCheck {
    name: "vip-settled",
    description: "the VIP moved fewer than 4 times in the last 15 minutes",
    takes_duration_argument: false,
    required_probes,
    evaluate,
};

fn required_probes<'a>(ctx: &SafetyCheckContext<'a>) -> RequiredProbes<'a> {
    ctx.probes_on_vip()
}

fn evaluate(ctx: &SafetyCheckContext<'_>) -> Result<ReasonMessage, Blocker> {
    let move_window = ctx.view.threshold_duration(&flapping::VIP_MOVE_WINDOW);
    let ages = ctx.view.observations.probe_history.known_vip_moves().into_iter().map(|at| at.age_at(ctx.view.now));
    let moves = Vec::from_iter(ages.filter(|age| *age <= move_window));
    let limit =
        usize::try_from(ctx.view.threshold_as_integer(&flapping::VIP_MOVE_OPEN_THRESHOLD)).unwrap_or(usize::MAX);
    let count = moves.len();
    // The check passes again when the oldest of the newest `limit` moves is too old to count.
    match moves.iter().rev().nth(limit.saturating_sub(1)) {
        None => Ok(reason!(
            "the VIP is stable (failover count is {count} for the last {within})",
            count,
            within = move_window
        )),
        Some(age) => {
            let reason = reason!(
                "the VIP moved {count} times in the last {within}, and this repair would move it again",
                count,
                within = move_window
            );
            CHECK.fail_with_blocker(reason, UnblockCondition::AtTime(ctx.view.now + (move_window - *age)))
        }
    }
}
