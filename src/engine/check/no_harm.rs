//! Guard: nothing got worse after defib's last step in this cluster. See [`crate::harm`].

use super::{Blocker, CheckContext, SafetyCheck, UnblockCondition, no_probes};
use crate::reason::{ReasonMessage, reason};

pub(crate) static CHECK: SafetyCheck = SafetyCheck {
    name: "no-harm",
    description: "no member of etcd and no API was lost during a repair or within five minutes after it. If one was, defib does nothing more in the cluster until an operator acknowledges it (`defib ack`)",
    takes_duration: false,
    required_probes: no_probes,
    evaluate,
};

fn evaluate(ctx: &CheckContext<'_>) -> Result<ReasonMessage, Blocker> {
    match ctx.harm {
        _ if ctx.playbook.is_read_only() => Ok(reason!("it changes nothing")),
        None => Ok(reason!("nothing got worse after the last repair")),
        Some(harm) => CHECK.block(
            reason!(
                "{harm}. Check the cluster, then run: {command}",
                harm = harm.to_string(),
                command = harm.ack_command(ctx.view.cluster)
            ),
            UnblockCondition::Ack,
        ),
    }
}
