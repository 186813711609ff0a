//! Removes a voting member that is gone. Just before that, every configured member is asked who it is, so that neither
//! a member that has returned nor the leader is removed.

use std::time::Duration;

use defib_engine::interface::record::StepOutcome;
use defib_system::timeout_clock::StallExcludingInstant;
use tokio::task::JoinSet;

use super::NodeNameAndEtcdClient;
use super::step_outcome::{StepError, run_multi_part_step};

const READ_TIMEOUT: Duration = Duration::from_millis(1_500);

pub(super) async fn run(members: &[NodeNameAndEtcdClient], id: u64, timeout: Duration) -> StepOutcome {
    let deadline = StallExcludingInstant::now() + timeout;
    run_multi_part_step(timeout, async |completed| {
        completed.push(remove(members, id, deadline).await?);
        Ok(())
    })
    .await
}

async fn remove(
    members: &[NodeNameAndEtcdClient],
    id: u64,
    deadline: StallExcludingInstant,
) -> Result<String, StepError> {
    let queries = members.iter().cloned().map(|(name, member)| async move {
        let status = member.status(READ_TIMEOUT).await.ok()?;
        Some((name, member, status))
    });
    let responses = Vec::from_iter(JoinSet::from_iter(queries).join_all().await.into_iter().flatten());
    if responses.iter().any(|(.., status)| status.member_id == id || status.leader_id == id) {
        return Err(StepError::Refused(format!("member {id:x} is running again")));
    }
    let Some((name, member, _)) = responses.iter().find(|(.., status)| status.leader_id != 0 && !status.is_learner)
    else {
        return Err(StepError::Failed("no etcd member has a leader".to_owned()));
    };
    // etcd itself rejects a removal that would leave too few connected members for quorum.
    let result = member.remove_member(id, deadline).await;
    result.map_err(|error| StepError::from_etcd_error(&format!("removal through {name}"), &error))?;
    Ok(format!("removed member {id:x}"))
}
