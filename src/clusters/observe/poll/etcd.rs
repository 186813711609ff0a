//! etcd.status, etcd.read-serializable, etcd.read-linearizable, etcd.members, etcd.node-leases and etcd.leaders of one
//! member.

use std::time::{Duration, Instant};

use defib_engine::observation::{ProbeData, ProbeKind, ProbeOutcome};

use crate::client::etcd::{Member, Read};

/// Asks one member.
pub async fn poll(client: &Member, kind: ProbeKind, deadline: Duration) -> ProbeOutcome {
    let sent = Instant::now();
    let answer = match kind {
        ProbeKind::EtcdReadSerializable => client.read(Read::Serializable, deadline).await.map(|()| read(sent)),
        ProbeKind::EtcdReadLinearizable => client.read(Read::Linearizable, deadline).await.map(|()| read(sent)),
        ProbeKind::EtcdMembers => client.members(deadline).await.map(ProbeData::EtcdMembers),
        ProbeKind::EtcdNodeLeases => client.node_leases(deadline).await.map(ProbeData::EtcdNodeLeases),
        ProbeKind::EtcdLeaders => client.leaders(deadline).await.map(ProbeData::EtcdLeaders),
        _ => client.status(deadline).await.map(ProbeData::EtcdStatus),
    };
    answer.map_or_else(ProbeOutcome::from, ProbeOutcome::Healthy)
}

fn read(sent: Instant) -> ProbeData {
    ProbeData::EtcdRead { latency: sent.elapsed() }
}
