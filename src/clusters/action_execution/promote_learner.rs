//! Promotes a node's etcd learner to a voting member. The request goes to the leader, which rejects it unless the
//! learner has caught up.

use std::time::Duration;

use defib_engine::interface::record::StepOutcome;
use defib_system::timeout_clock::StallExcludingInstant;

use super::step_outcome::{StepError, run_multi_part_step};
use super::{NodeNameAndEtcdClient, find_member};

const STATUS_TIMEOUT: Duration = Duration::from_secs(3);

pub(super) async fn run(members: &[NodeNameAndEtcdClient], node: &str, timeout: Duration) -> StepOutcome {
    let deadline = StallExcludingInstant::now() + timeout;
    run_multi_part_step(timeout, async |completed| {
        completed.push(promote(members, node, deadline).await?);
        Ok(())
    })
    .await
}

async fn promote(
    members: &[NodeNameAndEtcdClient],
    node: &str,
    deadline: StallExcludingInstant,
) -> Result<String, StepError> {
    let learner = find_member(members, node)?;
    let status = learner.status(STATUS_TIMEOUT).await;
    let status = status.map_err(|error| StepError::Failed(format!("etcd on {node} is not responding ({error})")))?;
    if !status.is_learner {
        return Err(StepError::Failed(format!("etcd on {node} is no longer a learner")));
    }
    for (_, member) in members {
        if member.status(STATUS_TIMEOUT).await.is_ok_and(|candidate| candidate.member_id == status.leader_id) {
            let result = member.promote_member(status.member_id, deadline).await;
            result.map_err(|error| StepError::from_etcd_error(&format!("promotion of {node}"), &error))?;
            return Ok(format!("promoted member {:x}", status.member_id));
        }
    }
    Err(StepError::Failed("the etcd leader is not responding".to_owned()))
}
