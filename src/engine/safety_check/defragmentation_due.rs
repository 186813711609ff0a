//! Opt-in safety check: the member may be defragmented now. This is routine work, so any doubt postpones it.

use super::{Blocker, SafetyCheck, SafetyCheckContext, UnblockCondition};
use crate::diagnosis::etcd::fragmented;
use crate::diagnosis::machine::disk_space_low::describe_free_space;
use crate::finding::{FindingSubject, RuleVerdict};
use crate::observation::{EtcdStatus, NodeName, ProbeKind, RequiredProbes};
use crate::reason::{ReasonMessage, reason};

pub(crate) static CHECK: SafetyCheck = SafetyCheck {
    name: "defragmentation-due",
    description: "the cluster's `defragment-window` is open, or an operator has named the playbook and the node. Every \
                  API server is ready, and the disk has room for twice the data in use. The leader waits until no \
                  follower is fragmented",
    takes_duration_argument: false,
    required_probes,
    evaluate,
};

/// The data directory on Talos and kubeadm. k3s and RKE2 also use a directory below `/var/lib`.
const ETCD_DATA_DIR: &str = "/var/lib/etcd";

fn required_probes<'a>(ctx: &SafetyCheckContext<'a>) -> RequiredProbes<'a> {
    let on_all_nodes = ctx.probes_on_all_nodes(&[ProbeKind::EtcdStatus, ProbeKind::Apiserver]);
    [on_all_nodes, ctx.probes_on_target(&[ProbeKind::MachineMetrics])].concat()
}

fn evaluate(ctx: &SafetyCheckContext<'_>) -> Result<ReasonMessage, Blocker> {
    let view = &ctx.view;
    let window = view.settings.defragment_window.as_ref();
    let is_window_open = window.is_some_and(|window| window.time_left_if_active(view.wall_clock_now).is_some());
    if !is_window_open && !ctx.operator_request.is_some_and(|request| request.allows_manual_only_playbook) {
        let reason = reason!("outside `defragment-window`, an operator must name the playbook and the node");
        return CHECK.fail_with_blocker(reason, UnblockCondition::NotApplicableToNode);
    }
    if !view.settings.enabled_probes.contains(&ProbeKind::EtcdReadSerializable) {
        let reason = reason!("a defragmentation requires an etcd credential");
        return CHECK.fail_with_blocker(reason, UnblockCondition::ProbeConfigured(ProbeKind::EtcdReadSerializable));
    }
    if let Some(node) = view.apiserver_nodes().find(|node| !view.is_apiserver_ready(node)) {
        let reason = reason!("the API server on {node} is not known to be ready", node);
        return CHECK.fail_with_blocker(reason, UnblockCondition::ClusterStateChange);
    }
    let status = ctx.target_probe_data::<EtcdStatus>(&CHECK)?;
    check_free_space(ctx, status)?;
    let is_fragmented = |peer: &&NodeName| {
        let finding_was_open = false;
        let verdict = fragmented::RULE.assess(view, &FindingSubject::Node((*peer).clone()), finding_was_open);
        verdict != RuleVerdict::ConditionAbsent
    };
    if status.member_id == status.leader_id
        && let Some(follower) = ctx.peers().find(is_fragmented)
    {
        let reason = reason!("{node} is the leader, so {follower} comes first", node = ctx.target_node, follower);
        return CHECK.fail_with_blocker(reason, UnblockCondition::ClusterStateChange);
    }
    Ok(reason!("it is the turn of {node}, and every API server is ready", node = ctx.target_node))
}

/// etcd writes a new file before it deletes the old one.
fn check_free_space(ctx: &SafetyCheckContext<'_>, status: &EtcdStatus) -> Result<(), Blocker> {
    let node = ctx.target_node;
    let filesystems = ctx.view.filesystems(node).unwrap_or_default().iter();
    let parents = filesystems.clone().filter(|filesystem| ETCD_DATA_DIR.starts_with(&filesystem.mount_point));
    let holding_data = parents.max_by_key(|filesystem| filesystem.mount_point.len());
    let Some(filesystem) = holding_data.or_else(|| filesystems.min_by_key(|filesystem| filesystem.available_bytes))
    else {
        let reason = reason!("the free disk space on {node} is unknown", node);
        return CHECK.fail_with_blocker(reason, ctx.unblock_condition_for_probe(ProbeKind::MachineMetrics));
    };
    if filesystem.available_bytes < status.db_in_use_bytes.saturating_mul(2) {
        let disk = describe_free_space(filesystem);
        let reason = reason!("{node} has too little room for a second copy of the data ({disk})", node, disk);
        return CHECK.fail_with_blocker(reason, UnblockCondition::OperatorIntervention);
    }
    Ok(())
}
