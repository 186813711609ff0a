//! Mandatory safety check: no etcd member or API availability was lost after defib's last step in this cluster. Such a
//! loss is a *regression* (`harm` in the check's published name and JSON keys).

use super::{Blocker, SafetyCheck, SafetyCheckContext, UnblockCondition, no_required_probes};
use crate::reason::{ReasonMessage, reason};

pub(crate) static CHECK: SafetyCheck = SafetyCheck {
    name: "no-harm",
    description: "neither an etcd member nor the API went down during a repair or in the five minutes after it. If \
        that happens, defib stops all repairs in the cluster until an operator acknowledges it \
                  (`defib ack`)",
    takes_duration_argument: false,
    required_probes: no_required_probes,
    evaluate,
};

fn evaluate(ctx: &SafetyCheckContext<'_>) -> Result<ReasonMessage, Blocker> {
    if ctx.playbook.is_read_only() {
        return Ok(reason!("not needed for a read-only playbook"));
    }
    let Some(regression) = ctx.unacknowledged_regression else {
        return Ok(reason!("no earlier repair made the cluster worse"));
    };
    let reason = reason!(
        "{harm}. Check the cluster, then run `{command}`",
        harm = regression.to_string(),
        command = regression.ack_command(ctx.view.cluster)
    );
    CHECK.fail_with_blocker(reason, UnblockCondition::OperatorAck)
}
