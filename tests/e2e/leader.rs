//! Real etcd members transfer leadership once, and only from the current leader.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use defib_clusters::client::etcd::EtcdMemberClient;
use defib_engine::observation::EtcdStatus;
use defib_system::awake_time::AwakeInstant;
use defib_transport::credential_cache::CredentialCache;
use defib_transport::tls::PemCredentialLoader;

use crate::support::E2eContext;

const TIMEOUT: Duration = Duration::from_secs(20);

async fn status(member: &EtcdMemberClient) -> EtcdStatus {
    member.status(TIMEOUT).await.unwrap()
}

pub(crate) fn moves_leader(stage: &E2eContext) {
    let config = defib_config::load_config(&stage.lab.layout().config()).unwrap();
    let cluster = &config.clusters[0];
    let credential = Arc::new(CredentialCache::new(PemCredentialLoader::new(cluster.etcd.as_ref().unwrap())));
    stage.in_ops(async || {
        let connect = |node: &defib_config::NodeConfig| {
            EtcdMemberClient::new(Arc::clone(&credential), SocketAddr::new(node.address, cluster.ports.etcd))
        };
        let members: Vec<EtcdMemberClient> = cluster.nodes.iter().map(connect).collect();
        let leader_id = status(&members[0]).await.leader;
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

        leader.move_leader(before.member_id, AwakeInstant::now() + TIMEOUT).await.unwrap();
        let after = status(successor).await;
        assert_eq!(after.leader, after.member_id, "it leads");
        assert!(after.term > before.term && after.index >= before.index, "by an election, and with everything");
        assert_eq!(status(leader).await.leader, after.member_id, "the other follows");

        let again = leader.move_leader(before.member_id, AwakeInstant::now() + TIMEOUT).await.unwrap_err();
        assert!(again.to_string().contains("not leader"), "{again}");
        assert_eq!(status(successor).await.term, after.term, "nothing more happened");
    });
}
