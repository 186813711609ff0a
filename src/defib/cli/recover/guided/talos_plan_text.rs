//! What the text of a restore says differently on Talos.

use defib_config::ClusterConfig;
use defib_engine::reason::join_with_and;

use super::etcd_plan_text::join_names;
use crate::cli::{print_line, print_wrapped_text};
use crate::guided_recovery::etcd::plan::{Erasure, RecoveryPlan, RecoveryStep, RestoreSource};
use crate::guided_recovery::etcd::planner::Repair;
use crate::guided_recovery::etcd::refusal::{ManualAction, NextStep, Purpose, Refusal};

const UNTESTED_CALLS: &str = "  Not tested: defib's reset, reboot and restart of a worker's kubelet have never run on a \
    real machine in a restore. The other calls have run on Talos 1.13 in containers";

pub(super) fn partition_name(erasure: &Erasure) -> &'static str {
    match erasure {
        Erasure::EtcdPartition => "ETCD",
        Erasure::EphemeralPartition { .. } => "EPHEMERAL",
    }
}

pub(super) fn consequence_lines(plan: &RecoveryPlan) -> Vec<String> {
    let mut lines = Vec::new();
    for step in &plan.steps {
        if let RecoveryStep::EraseNode { node, erasure: Some(Erasure::EphemeralPartition { local_data }) } = step {
            let volumes = match local_data.as_slice() {
                [] => "; defib found no local volumes".to_owned(),
                paths => format!(", and THIS LOCAL DATA, which defib does not save: {}", paths.join(", ")),
            };
            lines.push(format!("  Erased on {}: images, logs and emptyDir volumes{volumes}", node.name));
        }
    }
    if !lines.is_empty() {
        lines.push("  Needed afterwards: the image registries, which must work without this cluster".to_owned());
    }
    lines.extend(["  Undo: none, except another restore from a saved database", UNTESTED_CALLS].map(str::to_owned));
    lines
}

pub(super) fn print_result(
    plan: &RecoveryPlan,
    data: &RestoreSource,
    unchecked_apiservers: &[String],
    cluster: &ClusterConfig,
    talosctl: &str,
) {
    print_wrapped_text(&format!("✓ etcd is healthy on {}, and accepts writes.", join_names(plan.all_nodes())));
    if !unchecked_apiservers.is_empty() {
        let nodes = join_with_and(unchecked_apiservers);
        print_wrapped_text(&format!(
            "defib has no usable credential for the API server on {nodes}, so check it yourself."
        ));
    }
    for worker in &plan.workers_not_restarted {
        print_wrapped_text(&format!(
            "defib could not restart the kubelet on {}. If that node exists, run:",
            worker.name
        ));
        let target = worker.address.map_or_else(|| "ADDRESS".to_owned(), |address| address.to_string());
        print_line(&format!("    {talosctl} -e {} -n {target} service kubelet restart", plan.source.address));
    }
    print_wrapped_text(
        "The revision has gone back, so other clients may have wrong caches. Restart your operators, CoreDNS and the \
         CNI, and the kubelet of any node that joined after the restored data was written.",
    );
    for node in cluster.nodes.iter().filter(|node| data.powered_off_nodes.contains(&node.name)) {
        print_wrapped_text(&format!(
            "To rejoin {}, power on only that node, and erase its etcd data at once.",
            node.name
        ));
        print_erase_commands(talosctl, &node.address.to_string());
    }
}

/// A reset wipes only the volume that it names, and since Talos 1.14, etcd may have its own.
fn print_erase_commands(talosctl: &str, address: &str) {
    let talosctl = format!("    {talosctl} -e {address} -n {address}");
    print_line(&format!("{talosctl} get volumestatus"));
    for (condition, label) in [
        ("If ETCD is listed as a partition:", "ETCD"),
        ("Otherwise, which also erases the local volumes:", "EPHEMERAL"),
    ] {
        print_wrapped_text(condition);
        print_line(&format!("{talosctl} reset --graceful=false --reboot --system-labels-to-wipe {label}"));
    }
}

fn print_manual_restore(talosctl: &str) {
    print_wrapped_text(
        "Upgrade defib, or restore etcd yourself, after checking these steps against the release notes. Continue only \
         if quorum cannot return. Unless you have a snapshot, save the database of the node with the newest data:",
    );
    print_line(&format!("    {talosctl} -e ADDRESS -n ADDRESS cp /var/lib/etcd/member/snap/db ."));
    print_wrapped_text("Erase etcd's data on every control plane node. First look at its volumes:");
    print_erase_commands(talosctl, "ADDRESS");
    print_wrapped_text("When all have booted, restore on one of them. For a snapshot, omit the last flag:");
    print_line(&format!("    {talosctl} -e ADDRESS -n ADDRESS bootstrap --recover-from db --recover-skip-hash-check"));
}

/// Prints the Talos form of a step that is written for kubeadm. Returns `false` for every other step.
pub(super) fn print_own_step(reason: &Refusal, step: &NextStep, cluster: &ClusterConfig, talosctl: &str) -> bool {
    let print_commands = |nodes: &[String], command: &str| {
        for node in cluster.nodes.iter().filter(|node| nodes.contains(&node.name)) {
            let address = node.address;
            print_line(&format!("    {talosctl} -e {address} -n {address} {command}"));
        }
    };
    match (reason, step) {
        (_, NextStep::Manual(ManualAction::RepairManually)) => print_manual_restore(talosctl),
        (Refusal::SnapshotWouldReplaceLiveData(nodes), NextStep::Manual(ManualAction::StopMembers(_))) => {
            print_wrapped_text(
                "To restore anyway, save the present data with `defib snapshot`. Then shrink etcd to one member, which \
                 erases only the etcd data of the others, and run the command again:",
            );
            print_commands(nodes.get(1..).unwrap_or_default(), "etcd leave");
        }
        (_, NextStep::Manual(ManualAction::StopMembers(_))) => print_wrapped_text(
            "Talos cannot stop etcd. To restore anyway, power off the nodes with the oldest data until a minority is \
             left, and add --declare-failed NODE for each.",
        ),
        (_, NextStep::Run(Purpose::ReplaceMember(node), _)) => {
            print_wrapped_text(&format!("Only the member on {node} needs a repair. `defib explain` shows the steps."));
        }
        (_, NextStep::Run(Purpose::KeepDataOf { node, revision }, request)) if request.repair != Repair::Restore => {
            print_wrapped_text(&format!(
                "To keep the data on {node} (revision {revision}), replace the other members. `defib explain` shows \
                 the steps."
            ));
        }
        _ => return false,
    }
    true
}
