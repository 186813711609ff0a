//! Probes one etcd member: etcd.status, etcd.read-serializable, etcd.read-linearizable, etcd.members, etcd.node-leases
//! and etcd.leaders.

use std::time::{Duration, Instant};

use defib_engine::observation::{ProbeData, ProbeKind, ProbeOutcome};

use crate::client::etcd::{EtcdMemberClient, ReadConsistency};

/// Runs one probe against one etcd member.
pub async fn probe_etcd_member(client: &EtcdMemberClient, kind: ProbeKind, timeout: Duration) -> ProbeOutcome {
    let sent_at = Instant::now();
    let read_data = |version| ProbeData::EtcdRead { latency: sent_at.elapsed(), version: Some(version) };
    let result = match kind {
        ProbeKind::EtcdReadSerializable => {
            client.read_data_version(ReadConsistency::Serializable, timeout).await.map(read_data)
        }
        ProbeKind::EtcdReadLinearizable => {
            client.read_data_version(ReadConsistency::Linearizable, timeout).await.map(read_data)
        }
        ProbeKind::EtcdMembers => client.list_members(timeout).await.map(ProbeData::EtcdMembers),
        ProbeKind::EtcdNodeLeases => client.poll_node_leases(timeout).await.map(ProbeData::EtcdNodeLeases),
        ProbeKind::LeaderLeasesFromEtcd => {
            client.leader_election_leases(timeout).await.map(ProbeData::LeaderLeasesFromEtcd)
        }
        _ => client.status(timeout).await.map(ProbeData::EtcdStatus),
    };
    result.map_or_else(ProbeOutcome::from, ProbeOutcome::Succeeded)
}
