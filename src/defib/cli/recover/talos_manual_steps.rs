//! `--revert-config`, and `--restore-etcd` without `--admin-talosconfig`, on Talos. Both only print the commands that
//! change a node.

use defib_config::{ClusterConfig, NodeConfig};
use defib_engine::incident::etcd_restore_plan::EtcdCopyRetrievalMethod;
use defib_engine::platform::Platform;
use defib_presentation::api::{ClusterHeadline, ClusterStateJson, etcd_backup_file};
use defib_system::wall_clock::format_utc_time_of_day;

use super::RecoverArgs;
use crate::cli::snapshot::take_snapshot;
use crate::cli::{CliExit, print_error, print_line, print_wrapped_lines, print_wrapped_text};

pub(super) fn is_requested(args: &RecoverArgs, cluster: &ClusterConfig) -> bool {
    let has_guided_options = args.snapshot.is_some()
        || args.admin_talosconfig.is_some()
        || args.source_node.is_some()
        || !args.declared_failed_nodes.is_empty()
        || args.login.has_any_flag();
    cluster.platform() == Platform::Talos && (args.restore_etcd || args.revert_config.is_some()) && !has_guided_options
}

pub(super) async fn run(args: &RecoverArgs, cluster: &ClusterConfig, state: &ClusterStateJson) -> CliExit {
    match cluster.nodes.iter().find(|node| args.revert_config.as_ref() == Some(&node.name)) {
        Some(node) => print_revert_steps(node, &state.headline),
        None => prepare_restore(args, cluster, state).await,
    }
    print_error(if args.restore_etcd {
        "defib: no node was changed. To have defib check the nodes and run the restore, add --admin-talosconfig FILE"
    } else {
        "defib: no node was changed, because defib does not run this repair on Talos"
    });
    CliExit::Blocked
}

async fn prepare_restore(args: &RecoverArgs, cluster: &ClusterConfig, state: &ClusterStateJson) {
    let Some(plan) = &state.etcd_restore_plan else {
        print_wrapped_text("Do not restore etcd. defib has not confirmed that a majority of the members are down.");
        return;
    };
    let mut files = plan.copies.iter().map(|copy| etcd_backup_file(&copy.node));
    if let Some(file) = files.find(|file| std::fs::symlink_metadata(file).is_ok()) {
        print_wrapped_lines(plan.render_without_commands(format_utc_time_of_day).into_iter());
        print_error(&format!("defib: the steps could overwrite {file}; run this command in another directory"));
        return;
    }
    let mut commands = plan.commands.clone();
    // A copy is also useful while defib advises against a restore.
    let newest_responding =
        plan.copies.iter().find(|copy| copy.source == EtcdCopyRetrievalMethod::MemberSnapshot.name());
    let source_node = plan.source_node.as_ref().or(newest_responding.map(|copy| &copy.node));
    if let Some(node) = source_node.filter(|_| !args.dry_run) {
        let file = etcd_backup_file(node);
        if take_snapshot(cluster, Some(node), Some(file.clone().into())).await == CliExit::Success {
            commands.retain(|step| !step.command.ends_with(&format!(" {file}")));
        } else {
            print_error("defib: no verified copy was saved, so back up the data before you change a node");
        }
    }
    print_wrapped_lines(plan.render_without_commands(format_utc_time_of_day).into_iter());
    for line in commands.iter().flat_map(|step| step.render_lines()) {
        print_line(&line);
    }
}

fn print_revert_steps(node: &NodeConfig, headline: &ClusterHeadline) {
    if !headline.reconfigured_nodes.contains(&node.name) {
        print_wrapped_text(&format!("defib has seen no configuration change on {} that explains a fault.", node.name));
    }
    let differences = headline.differences.iter().map(String::as_str);
    let changes = Vec::from_iter(differences.chain(headline.recent_changes_unless_shown()));
    if !changes.is_empty() {
        print_line("What changed in the cluster:");
        print_wrapped_lines(changes.iter().map(|change| format!("  {change}")));
    }
    print_wrapped_text(
        "Never revert keys, CAs, tokens, network ranges, or a minor version of etcd or Kubernetes that has been in \
         use. If Omni or Cluster API manages the node, revert the change there.",
    );
    let address = node.address;
    print_wrapped_text("Try your previous machine configuration for ten minutes. If it works, make it permanent:");
    print_line(&format!(
        "    talosctl -n {address} -e {address} apply-config --mode=try --timeout=10m -f controlplane.yaml"
    ));
    print_line(&format!("    talosctl -n {address} -e {address} apply-config --mode=no-reboot -f controlplane.yaml"));
    print_wrapped_text("If etcd has quorum without this node, you can undo a Talos upgrade (this reboots the node):");
    print_line(&format!("    talosctl -n {address} -e {address} rollback"));
}
