//! `defib snapshot`: saves the database of one etcd member to a file, without the daemon.
//!
//! Queries every member's status and picks the most up-to-date follower, because the leader is busier. Does not support
//! schedules, or members that are reachable only through Talos.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use defib_clusters::client::etcd::EtcdMemberClient;
use defib_clusters::etcd_snapshot;
use defib_config::{ClusterConfig, Config};
use defib_system::clock::Clock;
use defib_transport::credential_cache::CredentialCache;
use defib_transport::tls::PemCredentialLoader;

use super::{
    CliExit, build_tokio_runtime, print_error, print_error_chain, print_line, report_usage_error,
    require_configured_node, select_cluster,
};

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
                  # Save a snapshot to the current directory\n  \
                  defib snapshot\n\n  \
                  # Save a snapshot from a specific member\n  \
                  defib snapshot --cluster prod --node cp2 prod.db\n\nThe snapshot contains every Secret in the \
                  cluster, so defib makes the file readable only by you. The format is the same as that of `etcdctl \
                  snapshot save`, including the hash. On kubeadm, restore it with \
                  `defib recover --restore-etcd --snapshot FILE`.\n\nExit codes:\n  \
                  0  snapshot saved\n  \
                  2  usage error\n  \
                  4  no etcd member is available, or the snapshot could not be saved")]
pub(super) struct SnapshotArgs {
    /// Output file (default: `CLUSTER-TIME.db` in the current directory). Existing files are never overwritten
    file: Option<PathBuf>,
    /// Cluster name (required if multiple clusters are configured)
    #[arg(long, value_name = "NAME")]
    cluster: Option<String>,
    /// Use the etcd member on this node, regardless of its status
    #[arg(long, value_name = "NAME")]
    node: Option<String>,
}

const STATUS_TIMEOUT: Duration = Duration::from_secs(3);

pub(super) fn main(args: &SnapshotArgs, config: &Config) -> CliExit {
    let cluster = match select_cluster(args.cluster.as_deref(), config) {
        Ok(cluster) => cluster,
        Err(exit) => return exit,
    };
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
    let Some(credential) = &cluster.etcd_credential else {
        return report_usage_error(&format!(
            "a snapshot requires an etcd client certificate; add the `etcd` key to cluster \"{}\"",
            cluster.name
        ));
    };
    let credential = Arc::new(CredentialCache::new(PemCredentialLoader::new(credential)));
    let mut members = Vec::new();
    let etcd_nodes = cluster.nodes.iter().filter(|node| cluster.runs_etcd(node));
    for node in etcd_nodes.filter(|node| node_name.is_none_or(|name| *name == node.name)) {
        let member = EtcdMemberClient::new(Arc::clone(&credential), SocketAddr::new(node.address, cluster.ports.etcd));
        match member.status(STATUS_TIMEOUT).await {
            Ok(status) => members.push((&node.name, member, status)),
            Err(error) => print_error(&format!("defib: skipping {} ({error})", node.name)),
        }
    }
    let statuses: Vec<_> = members.iter().map(|(_, _, status)| status).collect();
    let node_requested = node_name.is_some() && !members.is_empty();
    // With --node, that member is the only one in the list.
    let source = if node_requested { Some(0) } else { etcd_snapshot::select_snapshot_source_member(&statuses) };
    let Some((name, member, status)) = source.map(|index| &members[index]) else {
        print_error(&format!("defib: no etcd member in {} can provide a snapshot", cluster.name));
        return CliExit::StateUnknown;
    };
    for member_error in &status.errors {
        print_error(&format!("defib: etcd on {name} reports an error ({member_error})"));
    }
    if status.leader_id == 0 {
        print_error(&format!("defib: etcd on {name} has no leader, so another member may have newer data"));
    }
    let file =
        file.unwrap_or_else(|| etcd_snapshot::snapshot_file_name(&cluster.name, Clock::start().now().wall).into());
    match etcd_snapshot::save_snapshot(member, &file).await {
        Ok(saved) => {
            let bytes = saved.size_bytes;
            let sha256 = saved.sha256;
            print_line(&format!("saved {} from {name} ({bytes} bytes, verified SHA-256 {sha256})", file.display()));
            CliExit::Success
        }
        Err(error) => {
            print_error_chain(&error);
            if matches!(error, etcd_snapshot::SnapshotError::AlreadyExists(_)) {
                CliExit::UsageError
            } else {
                CliExit::StateUnknown
            }
        }
    }
}
