//! Opt-in safety check: every etcd member answers, and none reports corrupt data. If the members' data differs, a
//! change to it may leave the wrong copy.
//!
//! The value names in `reason!` are stable JSON keys: `mute` is the node that does not respond, and `asked` is the
//! number of members that were queried.

use super::no_corruption_or_full_storage::check_no_etcd_alarm;
use super::{Blocker, SafetyCheck, SafetyCheckContext};
use crate::diagnosis::etcd::corrupt;
use crate::observation::{EtcdStatus, ProbeKind, RequiredProbes};
use crate::reason::{ReasonMessage, reason};

pub(crate) static CHECK: SafetyCheck = SafetyCheck {
    name: "etcd-not-corrupt",
    description: "every etcd member responds and none reports a CORRUPT alarm",
    takes_duration_argument: false,
    required_probes,
    evaluate,
};

const PROBE: ProbeKind = ProbeKind::EtcdStatus;

fn required_probes<'a>(ctx: &SafetyCheckContext<'a>) -> RequiredProbes<'a> {
    ctx.probes_on_all_nodes(&[PROBE])
}

fn evaluate(ctx: &SafetyCheckContext<'_>) -> Result<ReasonMessage, Blocker> {
    check_no_etcd_alarm(ctx, &CHECK, "CORRUPT", corrupt::RULE.name)?;
    match ctx.view.etcd_nodes().find(|node| ctx.view.node_probe_data::<EtcdStatus>(node).is_err()) {
        Some(unresponsive) => {
            let reason = reason!("the etcd status on {mute} cannot be read", mute = unresponsive);
            CHECK.fail_with_blocker(reason, ctx.unblock_condition_for_probe(PROBE))
        }
        None => Ok(reason!(
            "all etcd members respond and none reports data corruption ({asked} checked)",
            asked = ctx.view.etcd_nodes().count()
        )),
    }
}
