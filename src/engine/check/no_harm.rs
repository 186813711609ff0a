//! Guard: nothing got worse after defib's last step in this cluster. See [`crate::harm`].

use super::{Blocker, CheckContext, SafetyCheck, UnblockCondition, no_probes};
use crate::reason::{ReasonMessage, reason};

pub(crate) static CHECK: SafetyCheck = SafetyCheck {
    name: "no-harm",
    description: "no etcd member and no API availability was lost during a repair or in the five minutes after it. \
                  After such a loss, defib stops all repairs in the cluster until an operator acknowledges it \
                  (`defib ack`)",
    takes_duration: false,
    required_probes: no_probes,
    evaluate,
};

fn evaluate(ctx: &CheckContext<'_>) -> Result<ReasonMessage, Blocker> {
    match ctx.harm {
        _ if ctx.playbook.is_read_only() => Ok(reason!("the playbook is read-only")),
        None => Ok(reason!("no regression followed the last repair")),
        Some(harm) => CHECK.block(
            reason!(
                "{harm}. Check the cluster, then run `{command}`",
                harm = harm.to_string(),
                command = harm.ack_command(ctx.view.cluster)
            ),
            UnblockCondition::Ack,
        ),
    }
}
