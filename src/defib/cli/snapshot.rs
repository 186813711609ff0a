//! `defib snapshot`: saves the database of one etcd member to a file, without the daemon.
//!
//! Queries every member's status and picks the most up-to-date follower, because the leader is busier.

mod stored;

use std::path::PathBuf;

use defib_backups::names::{BackupId, FileKind};
use defib_clusters::etcd_snapshot::{self, RespondingMember, SnapshotError, SnapshotSource};
use defib_config::{ClusterConfig, Config};
use defib_system::clock::Clock;

use super::{
    CliExit, OutputFormat, build_tokio_runtime, print_error, print_error_chain, print_line, report_usage_error,
    require_configured_node, select_cluster,
};
use crate::backup_identity::IdentitySource;

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
                  # Save a snapshot to the current directory\n  \
                  defib snapshot\n\n  \
                  # Save a snapshot from a specific member\n  \
                  defib snapshot --cluster prod --node cp2 prod.db\n\n  \
                  # List the scheduled backups on this host and in the bucket\n  \
                  defib snapshot --list\n\nThe snapshot is not encrypted and contains every Secret in the \
                  cluster, so defib makes the file readable only by you. The format is the same as that of `etcdctl \
                  snapshot save`, including the hash. On kubeadm and Talos, restore it with \
                  `defib recover --restore-etcd --snapshot FILE`.\n\nExit codes:\n  \
                  0  success\n  \
                  2  usage error\n  \
                  3  the backup is empty or damaged, and cannot be accepted\n  \
                  4  no etcd member is available, or the file, the directory or the bucket failed")]
pub(super) struct SnapshotArgs {
    /// Output file (default: `CLUSTER-TIME.db` in the current directory). Existing files are never overwritten
    file: Option<PathBuf>,
    /// Cluster name (required if multiple clusters are configured)
    #[arg(long, value_name = "NAME")]
    cluster: Option<String>,
    /// Use the etcd member on this node, regardless of its status
    #[arg(long, value_name = "NAME")]
    node: Option<String>,
    /// List the scheduled backups and the results of their checks. Reads every backup on this host
    #[arg(long, conflicts_with_all = ["file", "node", "accept"])]
    list: bool,
    /// Count the newest backup as good, after you have deleted many objects or rebuilt the cluster on purpose
    #[arg(long, conflicts_with_all = ["file", "node"])]
    accept: bool,
    /// Output format of --list
    #[arg(short, long, value_enum, default_value_t, requires = "list")]
    output: OutputFormat,
}

pub(super) fn main(args: &SnapshotArgs, config: &Config) -> CliExit {
    let cluster = match select_cluster(args.cluster.as_deref(), config) {
        Ok(cluster) => cluster,
        Err(exit) => return exit,
    };
    if args.list || args.accept {
        let Some(directory) = IdentitySource::new(config).read(&cluster.name).open_directory(cluster) else {
            return report_usage_error(&format!("cluster \"{}\" has no backups; add `snapshots` to it", cluster.name));
        };
        if args.accept {
            return stored::accept_newest(&directory);
        }
        return build_tokio_runtime()
            .map_or_else(|exit| exit, |runtime| runtime.block_on(stored::list(&directory, args.output)));
    }
    if let Some(name) = args.node.as_deref()
        && let Err(exit) = require_configured_node(name, cluster)
    {
        return exit;
    }
    if !cluster.has_etcd() {
        return report_usage_error(&format!(
            "cannot save a snapshot because cluster \"{}\" has no etcd that defib can reach",
            cluster.name
        ));
    }
    if let Some(node) =
        cluster.nodes.iter().find(|node| Some(&node.name) == args.node.as_ref() && !cluster.runs_etcd(node))
    {
        return report_usage_error(&format!("{} does not run etcd; choose a node with the role `etcd`", node.name));
    }
    match build_tokio_runtime() {
        Ok(runtime) => runtime.block_on(take_snapshot(cluster, args.node.as_ref(), args.file.clone())),
        Err(exit) => exit,
    }
}

/// Prints the result. Selects the node and the file name unless they are given.
pub(super) async fn take_snapshot(
    cluster: &ClusterConfig,
    node_name: Option<&String>,
    file: Option<PathBuf>,
) -> CliExit {
    if cluster.nodes.iter().all(|node| SnapshotSource::for_node(cluster, node).is_none()) {
        return report_usage_error(&format!(
            "a snapshot requires an etcd client certificate or a talosconfig; add `etcd` or `talos` to cluster \"{}\"",
            cluster.name
        ));
    }
    let (member, errors) = etcd_snapshot::choose_source(cluster, node_name).await;
    for (node, error) in errors {
        print_error(&format!("defib: skipping {node} ({error})"));
    }
    let Some(RespondingMember { node: name, source, status }) = member else {
        print_error(&format!("defib: no etcd member in {} can provide a snapshot", cluster.name));
        return CliExit::StateUnknown;
    };
    for member_error in &status.errors {
        print_error(&format!("defib: etcd on {name} reports an error ({member_error})"));
    }
    if status.leader_id == 0 {
        print_error(&format!("defib: etcd on {name} has no leader, so another member may have newer data"));
    }
    let id = BackupId { taken_at: Clock::start().now().wall, cluster: cluster.name.clone() };
    let file = file.unwrap_or_else(|| id.file_name(FileKind::Snapshot).into());
    match async { source.start_snapshot().await?.save(&file).await }.await {
        Ok(saved) => {
            let bytes = saved.size_bytes;
            let sha256 = saved.sha256;
            print_line(&format!("saved {} from {name} ({bytes} bytes, verified SHA-256 {sha256})", file.display()));
            CliExit::Success
        }
        Err(error) => {
            print_error_chain(&error);
            if matches!(error, SnapshotError::AlreadyExists(_)) { CliExit::UsageError } else { CliExit::StateUnknown }
        }
    }
}
