//! Requirement: every etcd member answers, and none reports corrupt data. If the members' data differs, a change to it
//! may leave the wrong copy.

use super::etcd_data_sound::check_no_alarm;
use super::{Blocker, CheckContext, SafetyCheck};
use crate::diagnosis::etcd::corrupt;
use crate::observation::{EtcdStatus, ProbeKind, ProbeTarget};
use crate::reason::{ReasonMessage, reason};

pub(crate) static CHECK: SafetyCheck = SafetyCheck {
    name: "etcd-not-corrupt",
    description: "every etcd member responds and none reports a CORRUPT alarm",
    takes_duration: false,
    required_probes,
    evaluate,
};

const PROBE: ProbeKind = ProbeKind::EtcdStatus;

fn required_probes(ctx: &CheckContext<'_>) -> Vec<(ProbeTarget, ProbeKind)> {
    ctx.on_all_nodes(PROBE).collect()
}

fn evaluate(ctx: &CheckContext<'_>) -> Result<ReasonMessage, Blocker> {
    check_no_alarm(ctx, &CHECK, "CORRUPT", corrupt::RULE.name)?;
    match ctx.view.nodes().iter().find(|node| ctx.view.get::<EtcdStatus>(node).is_err()) {
        Some(unresponsive) => {
            let reason = reason!("defib cannot read the etcd status on {mute}", mute = unresponsive);
            CHECK.block(reason, ctx.wait_for_probe(PROBE))
        }
        None => Ok(reason!(
            "all etcd members respond and none reports data corruption ({asked} checked)",
            asked = ctx.view.nodes().len()
        )),
    }
}
