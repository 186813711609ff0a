//! The text of an etcd restore or member replacement.

use defib_clusters::guided_recovery::etcd_node_state::DatabaseState;
use defib_engine::observation::ClusterUid;
use defib_engine::reason::join_with_and;
use defib_engine::time::{HumanDuration, UnixMs};
use defib_presentation::plural::pluralize;
use defib_system::clock::Clock;
use defib_system::wall_clock;

use super::talos_plan_text;
use crate::cli::shell_quote;
use crate::guided_recovery::etcd::plan::{PlannedNode, Procedure, RecoveryPlan, RecoveryStep, RestoreSource};
use crate::guided_recovery::etcd::plan_store::PlanStore;
use crate::guided_recovery::etcd::planner::{Repair, Request};
use crate::guided_recovery::etcd::replacement::ProofOfDamage;
use crate::guided_recovery::etcd::survey::{InspectedNode, Survey};

pub(super) const UNPAUSE_CLUSTER_API: &str = "Before you unpause the Cluster in Cluster API, check that every Machine has a Ready \
    Node. After a restore from a snapshot, first restart the kubelet on every node, so that it registers again. \
    Otherwise, a MachineHealthCheck deletes the Machine.";

/// Returns the arguments of `defib recover` for a request.
pub(super) fn request_flags(request: &Request) -> String {
    let mut flags = vec![match &request.repair {
        Repair::Restore => "--restore-etcd".to_owned(),
        Repair::ReplaceMember(node) => format!("--replace-etcd-member {node}"),
    }];
    flags.extend(request.source_node.iter().map(|node| format!("--from {node}")));
    flags.extend(request.snapshot_file.iter().map(|file| format!("--snapshot {}", shell_quote(file))));
    flags.extend(request.declared_failed_nodes.iter().map(|node| format!("--declare-failed {node}")));
    flags.extend(request.skips_wait.then(|| "--skip-wait".to_owned()));
    flags.extend(request.is_cluster_api_declared_paused.then(|| "--cluster-api-paused".to_owned()));
    flags.extend(request.allows_other_cluster.then(|| "--allow-other-cluster".to_owned()));
    flags.join(" ")
}

pub(super) fn node_lines(survey: &Survey) -> Vec<String> {
    let comparison = survey.compare_copies();
    let mut lines = Vec::new();
    for InspectedNode { identity, state } in &survey.nodes {
        let process = match state.damaged_data_error {
            _ if state.report.has_quorum => "etcd has quorum".to_owned(),
            _ if state.is_running => "etcd is running".to_owned(),
            Some(error) => format!("etcd crashed with \"{error}\""),
            None => "etcd is not running".to_owned(),
        };
        let database = match state.database {
            DatabaseState::Intact(summary) => {
                let age = HumanDuration(state.time_since_last_write.unwrap_or_default());
                format!("is at revision {}, modified {age} ago", summary.revision)
            }
            DatabaseState::Damaged => "failed its integrity check".to_owned(),
            DatabaseState::Missing => "is missing or empty".to_owned(),
            DatabaseState::InUse => format!("is at revision {}", state.revision()),
        };
        let verdict = match comparison.history_of(&identity.name) {
            Some(history) if history.version.cluster_uid == ClusterUid::Missing => ", but has no namespace kube-system",
            _ if comparison.is_superseded(&identity.name) => ", but belongs to another or an earlier cluster",
            _ => "",
        };
        lines.push(format!("  {}: {process}; its database {database}{verdict}", identity.name));
    }
    lines.extend(survey.absent_nodes().map(|node| format!("  {}: not reachable; its revision is unknown", node.name)));
    if survey.nodes.iter().all(|node| node.state.report.members.is_empty()) {
        lines.push("No member provides a member list. Make sure that defib.yaml lists every etcd node.".to_owned());
    }
    lines
}

pub(super) fn describe_proof_of_damage(node: &str, proof: ProofOfDamage) -> String {
    let evidence = match proof {
        ProofOfDamage::NotAMember => format!("etcd on {node} is not a member of the running cluster"),
        ProofOfDamage::HashDiffers => format!("The data hash of etcd on {node} differs from that of all other members"),
        ProofOfDamage::DatabaseMissing => format!("The etcd database on {node} is missing or empty"),
        ProofOfDamage::DatabaseDamaged => format!("The etcd database on {node} failed its integrity check"),
        ProofOfDamage::FatalError(error) => format!("etcd on {node} crashed with \"{error}\""),
    };
    format!("{evidence}. The other members are healthy and have identical data.")
}

pub(super) fn summary_lines(plan: &RecoveryPlan) -> Vec<String> {
    let mut lines = vec![String::new()];
    match &plan.procedure {
        Procedure::Restore(data) => lines.extend(restore_lines(plan, data)),
        Procedure::ReplaceMember { node } => lines.extend([
            format!("Replace the etcd member on {node}"),
            format!("  Risk: etcd may have no failure tolerance until {node} has rejoined"),
            "  Undo: none; a removed member cannot use its old data again".to_owned(),
        ]),
    }
    lines.extend(plan.discarded.iter().map(|history| {
        let nodes = join_with_and(&history.nodes);
        format!("  Discarded: the other data on {nodes} (revision {}), after a backup", history.revision)
    }));
    let changed = plan.changed_nodes.iter().map(|node| format!("{} ({})", node.name, node.address));
    lines.extend([format!("  Nodes changed: {}", Vec::from_iter(changed).join(", ")), String::new()]);
    lines
}

pub(super) fn step_lines(plan: &RecoveryPlan, store: &PlanStore) -> Vec<String> {
    let mut lines = Vec::new();
    for (index, step) in plan.steps.iter().enumerate() {
        let state = if index < plan.completed_steps { " (done)" } else { "" };
        lines.push(format!("  {:2}. {}{state}", index + 1, describe_step(plan, step, store)));
    }
    lines.push(String::new());
    lines
}

fn describe_loss(data: &RestoreSource, now: UnixMs) -> String {
    let RestoreSource { revision, newest_revision, .. } = *data;
    let period = data.taken_at_ms.map(UnixMs).filter(|at| *at <= now).map(|at| {
        let age = HumanDuration(now.duration_since(at));
        format!("of the last {age} (since {}, revision {revision})", wall_clock::format_utc_date_time(at.0))
    });
    match period {
        Some(period) if newest_revision > revision => {
            format!("ALL CHANGES {period}; a node has reached revision {newest_revision}")
        }
        Some(period) => format!("all changes {period}"),
        None if newest_revision > revision => {
            format!("ALL CHANGES after revision {revision}; a node has reached revision {newest_revision}")
        }
        None => format!("any change after revision {revision}, such as the last writes before the outage"),
    }
}

fn restore_lines(plan: &RecoveryPlan, data: &RestoreSource) -> Vec<String> {
    let revision = data.revision;
    let source = match &data.snapshot_file {
        None => format!("the database on {}", plan.source.name),
        Some(file) => match file.metadata().ok().and_then(|metadata| metadata.modified().ok()?.elapsed().ok()) {
            Some(age) => format!("{}, modified {} ago", file.display(), HumanDuration(age)),
            None => file.display().to_string(),
        },
    };
    let loss = describe_loss(data, Clock::start().now().wall);
    let mut lines = vec![
        format!("Restore etcd to revision {revision}"),
        format!("  Source: {source}"),
        format!("  Data loss: {loss}"),
    ];
    if plan.is_talos {
        lines.extend(talos_plan_text::consequence_lines(plan));
    } else {
        lines.push("  Undo: the old data stays on each node; see docs/recovery.md".to_owned());
    }
    if !data.powered_off_nodes.is_empty() {
        lines.push(format!(
            "  Declared powered off: {}. Such a node may have newer data. If it is running, the restore can split the \
             cluster in two",
            join_with_and(&data.powered_off_nodes)
        ));
    }
    lines
}

pub(super) fn describe_step(plan: &RecoveryPlan, step: &RecoveryStep, store: &PlanStore) -> String {
    let source = &plan.source.name;
    let changed = join_names(plan.changed_nodes.iter());
    match step {
        RecoveryStep::SaveBackup if plan.is_talos => {
            let example = PlannedNode { name: "NODE".to_owned(), ..plan.source.clone() };
            format!("Save the database of each node to {}", store.node_data_file(plan, &example).display())
        }
        RecoveryStep::EraseNode { node, erasure: Some(erasure) } => {
            format!(
                "Repeat the checks, wipe {} on {}, and reboot it",
                talos_plan_text::partition_name(erasure),
                node.name
            )
        }
        RecoveryStep::EraseNode { node, erasure: None } => {
            format!("Reboot {}, which has no etcd data, unless it is waiting to join", node.name)
        }
        RecoveryStep::JoinMember(node) if plan.is_talos => format!("Wait for {} to join", node.name),
        RecoveryStep::StartControlPlane(node) if plan.is_talos => {
            format!("Restart the control plane pods and the kubelet on {}", node.name)
        }
        RecoveryStep::RestartWorkerKubelets(workers) => {
            format!("Restart the kubelet on {}", pluralize(workers.len(), "worker"))
        }
        RecoveryStep::Verify if plan.is_talos => "Verify the API servers, the members and new writes".to_owned(),
        RecoveryStep::TakeSnapshot => format!("Take a snapshot on {source}"),
        RecoveryStep::SaveBackup => format!("Save a verified copy to {}", store.backup_file(plan).display()),
        RecoveryStep::SaveDiscardedData { node, .. } => {
            format!("Save the other data on {} to {}", node.name, store.node_data_file(plan, node).display())
        }
        RecoveryStep::PrepareRestore { .. } => format!("Build the new data directory on {source}"),
        RecoveryStep::StopControlPlane => format!("Repeat the checks, and stop the control plane pods on {changed}"),
        RecoveryStep::RemoveMember { member_id } => format!("Remove the member {member_id:x} and clear etcd's alarms"),
        RecoveryStep::MoveDataAside => format!("Move the old data on {changed} to {}", old_data_dirs(plan)),
        RecoveryStep::StartRestoredEtcd { .. } => format!("Start etcd on {source} as a new cluster"),
        RecoveryStep::JoinMember(node) => format!("Add {} as a learner, then promote it", node.name),
        RecoveryStep::StartControlPlane(node) => {
            format!("Start the other control plane pods and restart the kubelet on {}", node.name)
        }
        RecoveryStep::Verify => "Verify the API servers, node leases, member lists and data hashes".to_owned(),
    }
}

pub(super) fn result_lines(plan: &RecoveryPlan) -> Vec<String> {
    let mut lines = vec![
        format!("✓ etcd is healthy on {}, and the Kubernetes API accepts writes.", join_names(plan.all_nodes())),
        format!("After you have checked your Kubernetes objects, delete {} on the changed nodes.", old_data_dirs(plan)),
    ];
    if let Procedure::Restore(data) = &plan.procedure {
        lines.extend(data.powered_off_nodes.iter().map(|node| {
            format!("To rejoin {node}, power on only that node and recover it with --replace-etcd-member {node}.")
        }));
    }
    lines
}

fn old_data_dirs(plan: &RecoveryPlan) -> String {
    let name = plan.old_data_dir_name();
    let mut dirs = Vec::from_iter(plan.changed_nodes.iter().map(|node| format!("{}/{name}", node.data_dir)));
    dirs.dedup();
    dirs.join(" or ")
}

pub(super) fn join_names<'a>(nodes: impl Iterator<Item = &'a PlannedNode>) -> String {
    let mut names = Vec::from_iter(nodes.map(|node| node.name.clone()));
    names.sort();
    join_with_and(&names)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loss_is_a_time_unless_the_date_of_the_backup_is_unknown_or_in_the_future() {
        let older_plan = r#"{"revision": 5901, "newest_revision": 142, "powered_off_nodes": []}"#;
        let loss = |taken_at_ms| {
            describe_loss(&RestoreSource { taken_at_ms, ..serde_json::from_str(older_plan).unwrap() }, UnixMs(125_000))
        };
        assert!(loss(Some(0)).starts_with("all changes of the last 2m05s (since 1970-01-01"), "{}", loss(Some(0)));
        for unusable in [None, Some(126_000)] {
            assert!(loss(unusable).starts_with("any change after revision 5901"));
        }
    }
}
