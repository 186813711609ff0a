//! Opt-in safety check: no etcd member reports corrupt or full data, and no disk of the node is full. A reboot fixes
//! neither, and takes one copy of the data away for a while.
//!
//! The value names in `reason!` are stable JSON keys: `asked` is the number of members that responded.

use super::{Blocker, SafetyCheck, SafetyCheckContext, UnblockCondition};
use crate::diagnosis::machine::{disk_full, disk_space_low};
use crate::observation::{ProbeKind, RequiredProbes};
use crate::reason::{ReasonMessage, reason};

pub(crate) static CHECK: SafetyCheck = SafetyCheck {
    name: "etcd-data-sound",
    description: "etcd has no CORRUPT or NOSPACE alarm, at least one member responds, and no disk on the node is \
                  known to be full. Only the disks count if there is no etcd, or if an operator restarts its only \
                  member",
    takes_duration_argument: false,
    required_probes,
    evaluate,
};

const PROBE: ProbeKind = ProbeKind::EtcdStatus;
const ALARMS_AND_FINDINGS: [(&str, &str); 2] = [("CORRUPT", "etcd-corrupt"), ("NOSPACE", "etcd-no-space")];

fn required_probes<'a>(ctx: &SafetyCheckContext<'a>) -> RequiredProbes<'a> {
    [ctx.probes_on_all_nodes(&[PROBE]), ctx.probes_on_target(&[ProbeKind::MachineMetrics])].concat()
}

fn evaluate(ctx: &SafetyCheckContext<'_>) -> Result<ReasonMessage, Blocker> {
    for (alarm, finding) in ALARMS_AND_FINDINGS {
        check_no_etcd_alarm(ctx, &CHECK, alarm, finding)?;
    }
    let filesystems = ctx.view.filesystems(ctx.target_node).unwrap_or_default();
    if let Some(full) = filesystems.iter().find(|filesystem| disk_full::is_filesystem_full(&ctx.view, filesystem)) {
        let reason = reason!(
            "a disk on {node} is full ({disk})",
            node = ctx.target_node,
            disk = disk_space_low::describe_free_space(full)
        );
        return CHECK.fail_with_blocker(reason, UnblockCondition::WhenFindingResolves(disk_full::RULE.name));
    }
    let responding = ctx.view.etcd_statuses().count();
    if !ctx.view.settings.topology.has_etcd() || ctx.restarts_only_member_on_request() {
        return Ok(reason!("no disk on {node} is known to be full", node = ctx.target_node));
    }
    if responding == 0 {
        let reason = reason!("no etcd member is responding");
        return CHECK.fail_with_blocker(reason, ctx.unblock_condition_for_probe(PROBE));
    }
    Ok(reason!("no etcd member reports an alarm ({asked} checked)", asked = responding))
}

/// Fails `check` if any etcd member reports this alarm.
pub(super) fn check_no_etcd_alarm(
    ctx: &SafetyCheckContext<'_>,
    check: &SafetyCheck,
    alarm: &str,
    finding: &'static str,
) -> Result<(), Blocker> {
    let Some(members) = ctx.view.describe_etcd_alarm(alarm) else { return Ok(()) };
    let reason = reason!("etcd has a {alarm} alarm for {members}", alarm, members);
    check.fail_with_blocker(reason, UnblockCondition::WhenFindingResolves(finding))
}
