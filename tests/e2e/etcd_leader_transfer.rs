//! Real etcd members transfer leadership once, and only from the current leader.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use defib_clusters::client::etcd::EtcdMemberClient;
use defib_engine::observation::EtcdStatus;
use defib_system::timeout_clock::StallExcludingInstant;
use defib_transport::credential_cache::CredentialCache;
use defib_transport::tls::PemCredentialLoader;

use crate::support::E2eContext;

const TIMEOUT: Duration = Duration::from_secs(20);

async fn status(member: &EtcdMemberClient) -> EtcdStatus {
    member.status(TIMEOUT).await.unwrap()
}

pub(crate) fn transfers_leadership(e2e: &E2eContext) {
    let config = defib_config::load_config(&e2e.lab.layout().observe_mode_config_file()).unwrap();
    let cluster = &config.clusters[0];
    let credential =
        Arc::new(CredentialCache::new(PemCredentialLoader::new(cluster.etcd_credential.as_ref().unwrap())));
    e2e.run_on_defib_host(async || {
        let connect = |node: &defib_config::NodeConfig| {
            EtcdMemberClient::new(Arc::clone(&credential), SocketAddr::new(node.address, cluster.ports.etcd))
        };
        let members: Vec<EtcdMemberClient> = cluster.nodes.iter().map(connect).collect();
        let leader_id = status(&members[0]).await.leader_id;
        let mut leader = None;
        let mut successor = None;
        for member in &members {
            let member_status = status(member).await;
            if member_status.member_id == leader_id {
                leader = Some(member)
            } else {
                successor = Some((member, member_status))
            }
        }
        let leader = leader.unwrap();
        let (successor, before) = successor.unwrap();

        leader.move_leader(before.member_id, StallExcludingInstant::now() + TIMEOUT).await.unwrap();
        let after = status(successor).await;
        assert_eq!(after.leader_id, after.member_id, "the successor is the leader");
        assert!(
            after.raft_term > before.raft_term && after.raft_index >= before.raft_index,
            "the term advanced and no entry was lost"
        );
        assert_eq!(status(leader).await.leader_id, after.member_id, "the old leader follows the successor");

        let again = leader.move_leader(before.member_id, StallExcludingInstant::now() + TIMEOUT).await.unwrap_err();
        assert!(again.to_string().contains("not leader"), "{again}");
        assert_eq!(status(successor).await.raft_term, after.raft_term, "no further election took place");
    });
}
