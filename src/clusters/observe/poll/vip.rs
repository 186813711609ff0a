//! The VIP, always over a fresh connection: a held connection would still lead to a node that has lost the VIP.
//!
//! defib measures each stage separately. The certificate shows which node answered, because each node has its own.
//! `/readyz` may wait for etcd, and the node may lose the VIP meanwhile. So defib keeps checking that the VIP takes
//! connections while it waits for the answer, as often as it probes the VIP anyway.

use defib_base::awake_time::{AwakeInstant, sleep};
use defib_engine::observation::{ProbeData, ProbeFailure, ProbeKind, ProbeOutcome, VipStatus};

use crate::client::Trouble;
use crate::client::endpoint::ControlPlaneEndpoint;
use crate::client::kubernetes::{Answer, Connection};
use crate::observe::patience::Deadlines;

/// Connects, asks `/readyz`, and closes. 200 and 500 are answers; every other status is a failure.
pub async fn poll(client: &ControlPlaneEndpoint, kind: ProbeKind, deadlines: Deadlines) -> ProbeOutcome {
    match ask(client, kind, deadlines).await {
        Ok(facts) => ProbeOutcome::Healthy(ProbeData::Vip(facts)),
        Err(trouble) => trouble.into(),
    }
}

async fn ask(client: &ControlPlaneEndpoint, kind: ProbeKind, deadlines: Deadlines) -> Result<VipStatus, Trouble> {
    let until = AwakeInstant::now() + deadlines.whole;
    client.prepare(AwakeInstant::now() + deadlines.whole / 2).await;
    // A finished handshake shows that a node has the VIP. `/readyz` may wait for etcd.
    let sign_by = || until.min(AwakeInstant::now() + deadlines.sign);
    let mut connection = client.open(sign_by()).await?;
    let leads_elsewhere = client.leads_elsewhere(&connection, sign_by()).await;
    let mut asked = AwakeInstant::now();
    let mut answer = readyz(client, &mut connection, (kind, deadlines), until).await;
    match &answer {
        Ok(_) if leads_elsewhere => client.confirm_load_balancer(),
        // The address has moved to another node meanwhile.
        Err(Trouble::Failed(ProbeFailure::Reset)) if leads_elsewhere => {
            (connection, asked) = (client.open(sign_by()).await?, AwakeInstant::now());
            answer = readyz(client, &mut connection, (kind, deadlines), until).await;
        }
        _ => {}
    }
    let answer = answer?.authorized()?;
    let response = asked.elapsed();
    if !matches!(answer.status, 200 | 500) {
        return Err(answer.into_failure().into());
    }
    Ok(VipStatus {
        ready: answer.status == 200,
        certificate_sha256: connection.certificate.sha256.clone(),
        certificate_not_after: connection.certificate.not_after,
        connect: connection.connect,
        handshake: connection.handshake,
        response,
    })
}

async fn readyz(
    client: &ControlPlaneEndpoint,
    connection: &mut Connection,
    (kind, deadlines): (ProbeKind, Deadlines),
    until: AwakeInstant,
) -> Result<Answer, Trouble> {
    tokio::select! {
        biased;
        answer = connection.get("/readyz", until) => answer,
        lost = lost(client, kind, deadlines, until) => Err(lost.into()),
    }
}

/// Checks, once an interval of this kind, whether the VIP still takes connections. Ends when it does not.
async fn lost(
    client: &ControlPlaneEndpoint,
    kind: ProbeKind,
    deadlines: Deadlines,
    until: AwakeInstant,
) -> ProbeFailure {
    loop {
        sleep(kind.interval()).await;
        let by = AwakeInstant::now() + deadlines.sign;
        if by >= until {
            return std::future::pending().await;
        }
        match client.open(by).await {
            Ok(_) | Err(Trouble::Unknown(_)) => {}
            Err(Trouble::Failed(failure)) => return failure,
        }
    }
}
