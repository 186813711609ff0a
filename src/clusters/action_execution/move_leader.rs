//! Transfers etcd leadership to another voter. Writes are delayed briefly, and none is lost.
//!
//! Changes nothing if the node's member is no longer the leader, or if the other voter does not follow it. The engine
//! chooses the successor.

use std::time::Duration;

use defib_engine::interface::record::StepOutcome;
use defib_engine::observation::EtcdStatus;
use defib_engine::time::HumanDuration;
use defib_system::timeout_clock;
use defib_system::timeout_clock::StallExcludingInstant;
use defib_transport::ProbeError;

use super::step_outcome::StepError;
use super::{NodeNameAndEtcdClient, find_member};
use crate::client::etcd::EtcdMemberClient;

const STATUS_TIMEOUT: Duration = Duration::from_secs(3);

pub(super) async fn run(members: &[NodeNameAndEtcdClient], from: &str, to: &str, timeout: Duration) -> StepOutcome {
    let deadline = StallExcludingInstant::now() + timeout;
    let transfer = async || -> Result<StepOutcome, StepOutcome> {
        let leader = find_member(members, from)?;
        let successor = find_member(members, to)?;
        let fetch_status = async |name: &str, member: &EtcdMemberClient| {
            let status = member.status(STATUS_TIMEOUT).await;
            status.map_err(|error| StepOutcome::Failed(format!("etcd on {name} is not responding ({error})")))
        };
        let leader_status = fetch_status(from, leader).await?;
        let successor_status = fetch_status(to, successor).await?;
        check_preconditions(from, &leader_status, to, &successor_status).map_err(StepOutcome::Failed)?;
        Ok(match leader.move_leader(successor_status.member_id, deadline).await {
            Ok(()) => StepOutcome::Done(format!("{to} is now the leader")),
            Err(error) => failure_outcome(from, to, &error),
        })
    };
    match timeout_clock::timeout(timeout, transfer()).await {
        Ok(result) => result.unwrap_or_else(|not_started| not_started),
        Err(_) => StepOutcome::Unknown(format!("timed out after {}", HumanDuration(timeout))),
    }
}

/// Checks that `from` is still the leader and that `to` is a voting member that follows it.
fn check_preconditions(from: &str, leader: &EtcdStatus, to: &str, successor: &EtcdStatus) -> Result<(), String> {
    if leader.leader_id != leader.member_id {
        return Err(format!("{from} is no longer the leader"));
    }
    if successor.is_learner || successor.leader_id != leader.member_id || successor.cluster_id != leader.cluster_id {
        return Err(format!("{to} is not a voting member that follows {from}"));
    }
    Ok(())
}

fn failure_outcome(from: &str, to: &str, error: &ProbeError) -> StepOutcome {
    StepError::from_etcd_error(&format!("leadership transfer from {from} to {to}"), error).into()
}

#[cfg(test)]
mod tests {
    use defib_engine::observation::{ProbeFailure, TimeoutStage};

    use super::*;

    fn status(member_id: u64, leader_id: u64) -> EtcdStatus {
        EtcdStatus { cluster_id: 1, member_id, leader_id, ..EtcdStatus::default() }
    }

    #[test]
    fn transfers_only_from_leader_to_following_voter() {
        let check = |leader, successor| check_preconditions("cp1", &leader, "cp2", &successor).err();
        assert_eq!(check(status(1, 1), status(2, 1)), None);
        assert_eq!(check(status(1, 2), status(2, 2)).as_deref(), Some("cp1 is no longer the leader"));
        let expected = "cp2 is not a voting member that follows cp1";
        for successor in [
            status(2, 3),
            EtcdStatus { is_learner: true, ..status(2, 1) },
            EtcdStatus { cluster_id: 9, ..status(2, 1) },
        ] {
            assert_eq!(check(status(1, 1), successor).as_deref(), Some(expected));
        }
    }

    #[test]
    fn timed_out_call_has_unknown_outcome() {
        let timeout = ProbeError::ServerFailed(ProbeFailure::Timeout(TimeoutStage::Response));
        assert!(matches!(failure_outcome("cp1", "cp2", &timeout), StepOutcome::Unknown(_)));
        assert!(matches!(
            failure_outcome("cp1", "cp2", &ProbeError::ServerFailed(ProbeFailure::ConnectionRefused)),
            StepOutcome::Failed(_)
        ));
    }
}
