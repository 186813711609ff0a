//! `defib snapshot`: saves the database of one etcd member to a file, without the daemon.
//!
//! Every member is asked for its status. The newest follower is taken, because a leader has more to do. Left out: a
//! schedule, and members that can only be reached through Talos.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use super::{Exit, complain, error_line, known_node, out, runtime, the_one};
use crate::client::credential_cache::CredentialCache;
use crate::client::etcd::EtcdMemberClient;
use crate::client::tls::PemCredentialLoader;
use crate::clock::Clock;
use crate::config::{ClusterConfig, Config};
use crate::snapshot;

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    defib snapshot\n  \
    defib snapshot --cluster prod --node cp2 prod.db\n\n\
    It holds every secret of the cluster: it is readable by its owner alone. \
    It is what etcd sends, as `etcdctl snapshot\n\
    save` keeps it, hash included; restoring it with `etcdutl` is yours, and was not tried here.\n\n\
    Exit codes: 0 saved, 2 misuse, 4 no member can be asked or it could not be saved")]
pub(super) struct Typed {
    /// Where it is saved; without it `CLUSTER-TIME.db` in this folder. No file is written over
    file: Option<PathBuf>,
    /// Of this cluster; needed where there are several
    #[arg(long, value_name = "NAME")]
    cluster: Option<String>,
    /// Of this node's member, whatever it says of itself
    #[arg(long, value_name = "NAME")]
    node: Option<String>,
}

/// How long a member may take to report its status.
const ASK_WITHIN: Duration = Duration::from_secs(3);

pub(super) fn main(typed: &Typed, config: &Config) -> Exit {
    let cluster = match the_one(typed.cluster.as_deref(), config) {
        Ok(cluster) => cluster,
        Err(exit) => return exit,
    };
    if let Some(Err(exit)) = typed.node.as_deref().map(|name| known_node(name, cluster)) {
        return exit;
    }
    let Some(credential) = &cluster.etcd else {
        error_line(&format!(
            "defib: {} has no certificate for etcd, and a snapshot needs one; give the cluster the key `etcd`",
            cluster.name
        ));
        return Exit::Misuse;
    };
    let credential = Arc::new(CredentialCache::new(PemCredentialLoader::new(credential)));
    match runtime() {
        Ok(runtime) => runtime.block_on(take(typed, cluster, &credential)),
        Err(exit) => exit,
    }
}

async fn take(typed: &Typed, cluster: &ClusterConfig, credential: &Arc<CredentialCache>) -> Exit {
    let mut members = Vec::new();
    for node in cluster.nodes.iter().filter(|node| typed.node.as_ref().is_none_or(|name| *name == node.name)) {
        let member = EtcdMemberClient::new(Arc::clone(credential), SocketAddr::new(node.address, cluster.ports.etcd));
        match member.status(ASK_WITHIN).await {
            Ok(status) => members.push((&node.name, member, status)),
            Err(trouble) => error_line(&format!("defib: {} is left out: {trouble}", node.name)),
        }
    }
    let statuses: Vec<_> = members.iter().map(|(_, _, status)| status).collect();
    let named = typed.node.is_some() && !members.is_empty();
    let Some((name, member, status)) =
        (if named { Some(0) } else { snapshot::select_source_member(&statuses) }).map(|at| &members[at])
    else {
        error_line(&format!("defib: no member of {} can give a snapshot", cluster.name));
        return Exit::CannotTell;
    };
    for complaint in &status.errors {
        error_line(&format!("defib: {name} complains: {complaint}"));
    }
    if status.leader == 0 {
        error_line(&format!("defib: {name} follows no leader: another member may have what it lacks"));
    }
    let file = typed
        .file
        .clone()
        .unwrap_or_else(|| snapshot::snapshot_file_name(&cluster.name, Clock::start().now().wall).into());
    match snapshot::save_snapshot(member, &file).await {
        Ok(saved) => {
            let (bytes, sha256) = (saved.bytes, saved.sha256);
            out(&format!("{}: {bytes} bytes of {name}, checked against SHA-256 {sha256}", file.display()));
            Exit::Well
        }
        Err(error) => {
            complain(&error);
            if matches!(error, snapshot::SnapshotError::AlreadyExists(_)) { Exit::Misuse } else { Exit::CannotTell }
        }
    }
}
