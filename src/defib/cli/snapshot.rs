//! `defib snapshot`: saves the database of one etcd member to a file, without the daemon.
//!
//! Queries every member's status and picks the most up-to-date follower, because the leader is busier. Does not support
//! schedules, or members that are reachable only through Talos.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use defib_clusters::client::etcd::EtcdMemberClient;
use defib_clusters::snapshot;
use defib_config::{ClusterConfig, Config};
use defib_system::clock::Clock;
use defib_transport::credential_cache::CredentialCache;
use defib_transport::tls::PemCredentialLoader;

use super::{CliExit, build_runtime, print_error, print_error_chain, print_line, require_node, select_cluster};

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    defib snapshot\n  \
    defib snapshot --cluster prod --node cp2 prod.db\n\n\
    It holds every secret of the cluster: it is readable by its owner alone. \
    It is what etcd sends, as `etcdctl snapshot\n\
    save` keeps it, hash included; restoring it with `etcdutl` is yours, and was not tried here.\n\n\
    Exit codes: 0 saved, 2 misuse, 4 no member can be asked or it could not be saved")]
pub(super) struct SnapshotArgs {
    /// Where it is saved; without it `CLUSTER-TIME.db` in this folder. No file is written over
    file: Option<PathBuf>,
    /// Of this cluster; needed where there are several
    #[arg(long, value_name = "NAME")]
    cluster: Option<String>,
    /// Of this node's member, whatever it says of itself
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
        && let Err(exit) = require_node(name, cluster)
    {
        return exit;
    }
    let Some(credential) = &cluster.etcd else {
        print_error(&format!(
            "defib: {} has no certificate for etcd, and a snapshot needs one; give the cluster the key `etcd`",
            cluster.name
        ));
        return CliExit::UsageError;
    };
    let credential = Arc::new(CredentialCache::new(PemCredentialLoader::new(credential)));
    match build_runtime() {
        Ok(runtime) => runtime.block_on(take_snapshot(args, cluster, &credential)),
        Err(exit) => exit,
    }
}

async fn take_snapshot(args: &SnapshotArgs, cluster: &ClusterConfig, credential: &Arc<CredentialCache>) -> CliExit {
    let mut members = Vec::new();
    for node in cluster.nodes.iter().filter(|node| args.node.as_ref().is_none_or(|name| *name == node.name)) {
        let member = EtcdMemberClient::new(Arc::clone(credential), SocketAddr::new(node.address, cluster.ports.etcd));
        match member.status(STATUS_TIMEOUT).await {
            Ok(status) => members.push((&node.name, member, status)),
            Err(error) => print_error(&format!("defib: {} is left out: {error}", node.name)),
        }
    }
    let statuses: Vec<_> = members.iter().map(|(_, _, status)| status).collect();
    let node_requested = args.node.is_some() && !members.is_empty();
    let source = if node_requested { Some(0) } else { snapshot::select_source_member(&statuses) };
    let Some((name, member, status)) = source.map(|index| &members[index]) else {
        print_error(&format!("defib: no member of {} can give a snapshot", cluster.name));
        return CliExit::Unknown;
    };
    for member_error in &status.errors {
        print_error(&format!("defib: {name} complains: {member_error}"));
    }
    if status.leader == 0 {
        print_error(&format!("defib: {name} follows no leader: another member may have what it lacks"));
    }
    let file = args
        .file
        .clone()
        .unwrap_or_else(|| snapshot::snapshot_file_name(&cluster.name, Clock::start().now().wall).into());
    match snapshot::save_snapshot(member, &file).await {
        Ok(saved) => {
            let bytes = saved.bytes;
            let sha256 = saved.sha256;
            print_line(&format!("{}: {bytes} bytes of {name}, checked against SHA-256 {sha256}", file.display()));
            CliExit::Success
        }
        Err(error) => {
            print_error_chain(&error);
            if matches!(error, snapshot::SnapshotError::AlreadyExists(_)) {
                CliExit::UsageError
            } else {
                CliExit::Unknown
            }
        }
    }
}
