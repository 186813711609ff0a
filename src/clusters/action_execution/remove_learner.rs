//! Removes a node's etcd learner. etcd has no conditional removal, so the last request before the removal reads the
//! member's role from the leader.

use std::time::Duration;

use defib_engine::interface::record::StepOutcome;
use defib_engine::observation::EtcdMember;
use defib_system::timeout_clock::StallExcludingInstant;

use super::step_outcome::{StepError, run_multi_part_step};
use super::{NodeNameAndEtcdClient, find_member};

const READ_TIMEOUT: Duration = Duration::from_secs(3);

pub(super) async fn run(members: &[NodeNameAndEtcdClient], node: &str, id: u64, timeout: Duration) -> StepOutcome {
    let deadline = StallExcludingInstant::now() + timeout;
    run_multi_part_step(timeout, async |completed| {
        completed.push(remove(members, node, id, deadline).await?);
        Ok(())
    })
    .await
}

async fn remove(
    members: &[NodeNameAndEtcdClient],
    node: &str,
    id: u64,
    deadline: StallExcludingInstant,
) -> Result<String, StepError> {
    let target = find_member(members, node)?;
    for (name, member) in members.iter().filter(|(name, _)| name != node) {
        if !member.status(READ_TIMEOUT).await.is_ok_and(|status| status.member_id == status.leader_id) {
            continue;
        }
        let unresponsive = |error| StepError::Failed(format!("etcd on {name} is not responding ({error})"));
        // After a linearizable read, the member list includes every committed promotion.
        member.linearizable_revision(READ_TIMEOUT).await.map_err(unresponsive)?;
        let list = member.list_members(READ_TIMEOUT).await.map_err(unresponsive)?;
        if !list.members.iter().any(|listed| listed.id == id && is_removable(listed, &target.host())) {
            return Err(StepError::Failed(format!("etcd does not list member {id:x} as a learner on {node}")));
        }
        let result = member.remove_member(id, deadline).await;
        result.map_err(|error| StepError::from_etcd_error(&format!("removal of {node}"), &error))?;
        return Ok(format!("removed learner {id:x}"));
    }
    Err(StepError::Failed("the etcd leader is not responding".to_owned()))
}

/// The engine has matched a named learner to its node. A learner that never started has only its address.
fn is_removable(member: &EtcdMember, host: &str) -> bool {
    let is_on_host = |url: &String| url.contains(&format!("//{host}:")) || url.contains(&format!("//[{host}]:"));
    member.is_learner && (!member.name.is_empty() || member.peer_urls.iter().any(is_on_host))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn voters_and_learners_of_other_hosts_are_not_removable() {
        let peer_urls = vec!["https://192.0.2.13:2380".to_owned()];
        let learner = EtcdMember { is_learner: true, peer_urls, ..EtcdMember::default() };
        assert!(is_removable(&learner, "192.0.2.13"));
        assert!(!is_removable(&learner, "192.0.2.1"));
        assert!(!is_removable(&EtcdMember { is_learner: false, name: "cp3".to_owned(), ..learner }, "192.0.2.13"));
    }
}
