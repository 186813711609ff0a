//! Reclaims space in etcd's database, in the order of etcd's maintenance guide: compact, defragment, disarm. Takes a
//! snapshot first.
//!
//! Nothing is changed until every member has responded and the snapshot is complete. Members are defragmented one at a
//! time, the leader last, and only while every member responds and follows a leader.
//!
//! The alarm is disarmed only if the largest database has shrunk by a fifth. Otherwise the data is in use and the alarm
//! would return. etcd raises the alarm at the quota, so the largest database before the step is the baseline.
//!
//! Does not raise the quota or delete keys.

use std::path::Path;
use std::time::Duration;

use defib_engine::interface::event::StepExecutionPermit;
use defib_engine::interface::record::StepOutcome;
use defib_engine::observation::EtcdStatus;
use defib_system::timeout_clock::StallExcludingInstant;

use super::NodeNameAndEtcdClient;
use super::step_outcome::{self, StepError};
use crate::etcd_snapshot;

const STATUS_TIMEOUT: Duration = Duration::from_secs(5);
/// The largest database must shrink to this percentage of its earlier size.
const MAX_SIZE_AFTER_DEFRAG_PERCENT: u64 = 80;
const MIB: u64 = 1024 * 1024;

pub(super) async fn run(
    members: &[NodeNameAndEtcdClient],
    step: &StepExecutionPermit,
    evidence_dir: &Path,
    timeout: Duration,
) -> StepOutcome {
    let deadline = StallExcludingInstant::now() + timeout;
    step_outcome::run_multi_part_step(timeout, async |completed_parts| {
        reclaim(members, step, evidence_dir, deadline, completed_parts).await
    })
    .await
}

/// Only defragments one member.
pub(super) async fn defragment(members: &[NodeNameAndEtcdClient], node: &str, timeout: Duration) -> StepOutcome {
    let deadline = StallExcludingInstant::now() + timeout;
    step_outcome::run_multi_part_step(timeout, async |completed_parts| {
        completed_parts.push(defragment_if_all_healthy(members, node, deadline).await?);
        Ok(())
    })
    .await
}

async fn defragment_if_all_healthy(
    members: &[NodeNameAndEtcdClient],
    node: &str,
    deadline: StallExcludingInstant,
) -> Result<String, StepError> {
    fetch_statuses(members).await.map_err(StepError::Failed)?;
    let result = super::find_member(members, node)?.defragment(deadline).await;
    result.map_err(|error| StepError::from_etcd_error(&format!("defragmentation on {node}"), &error))?;
    Ok(format!("defragmented {node}"))
}

async fn reclaim(
    members: &[NodeNameAndEtcdClient],
    step: &StepExecutionPermit,
    evidence_dir: &Path,
    deadline: StallExcludingInstant,
    completed_parts: &mut Vec<String>,
) -> Result<(), StepError> {
    let before = fetch_statuses(members).await.map_err(StepError::Failed)?;
    let source = etcd_snapshot::select_snapshot_source_member(&before.iter().collect::<Vec<_>>());
    let (name, member) = source
        .and_then(|index| members.get(index))
        .ok_or_else(|| StepError::Failed("no etcd member can provide a snapshot".to_owned()))?;
    completed_parts.push(super::save_etcd_snapshot(name, member, step, evidence_dir).await?);

    // Check again, because the snapshot may have taken minutes.
    fetch_statuses(members).await.map_err(StepError::Failed)?;
    let revision = member
        .compact(deadline)
        .await
        .map_err(|error| StepError::from_etcd_error(&format!("compaction on {name}"), &error))?;
    completed_parts.push(format!("compacted at revision {revision}"));
    for (name, _) in leader_last(members, &before) {
        completed_parts.push(defragment_if_all_healthy(members, name, deadline).await?);
    }
    let after = fetch_statuses(members).await.map_err(StepError::Failed)?;
    let size_before = largest_db_size(&before);
    let size_after = largest_db_size(&after);
    let sizes = format!("database size is now {} MiB (was {} MiB)", size_after / MIB, size_before / MIB);
    if size_after.saturating_mul(100) > size_before.saturating_mul(MAX_SIZE_AFTER_DEFRAG_PERCENT) {
        let reason = format!(
            "{sizes}; the remaining space is in use, so the NOSPACE alarm stays active. Delete data or raise the quota"
        );
        return Err(StepError::Failed(reason));
    }
    completed_parts.push(sizes);
    let disarmed = member
        .disarm_no_space_alarms(deadline)
        .await
        .map_err(|error| StepError::from_etcd_error(&format!("disarming the NOSPACE alarm on {name}"), &error))?;
    completed_parts.push(format!("disarmed the NOSPACE alarm on {disarmed} of the members"));
    Ok(())
}

/// Returns the status of every member. Fails if a member is unhealthy or belongs to a different cluster.
async fn fetch_statuses(members: &[NodeNameAndEtcdClient]) -> Result<Vec<EtcdStatus>, String> {
    let mut statuses = Vec::new();
    for (name, member) in members {
        let status = member
            .status(STATUS_TIMEOUT)
            .await
            .map_err(|error| format!("etcd on {name} is not responding ({error})"))?;
        statuses.push(require_healthy(name, status)?);
    }
    if statuses.is_empty() {
        return Err("no etcd credential is configured; add `etcd` to the cluster".to_owned());
    }
    let cluster_id = statuses.first().map(|status| status.cluster_id);
    if statuses.iter().any(|status| Some(status.cluster_id) != cluster_id) {
        return Err("the etcd members belong to different clusters".to_owned());
    }
    Ok(statuses)
}

fn require_healthy(name: &str, status: EtcdStatus) -> Result<EtcdStatus, String> {
    if let Some(error) = etcd_snapshot::corruption_error(&status) {
        return Err(format!("etcd on {name} reports an error ({})", error.trim_end()));
    }
    if status.is_learner {
        return Err(format!("etcd on {name} is a learner"));
    }
    if status.leader_id == 0 {
        return Err(format!("etcd on {name} has no leader"));
    }
    Ok(status)
}

/// Orders the followers first, because no write succeeds while the leader is being defragmented.
fn leader_last<'a>(members: &'a [NodeNameAndEtcdClient], statuses: &[EtcdStatus]) -> Vec<&'a NodeNameAndEtcdClient> {
    let mut order: Vec<_> = members.iter().zip(statuses).collect();
    order.sort_by_key(|(_, status)| status.member_id == status.leader_id);
    order.into_iter().map(|(member, _)| member).collect()
}

fn largest_db_size(statuses: &[EtcdStatus]) -> u64 {
    statuses.iter().map(|status| status.db_size_bytes).max().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(member_id: u64, leader_id: u64) -> EtcdStatus {
        EtcdStatus {
            cluster_id: 1,
            member_id,
            leader_id,
            raft_term: 2,
            raft_index: 9,
            raft_applied_index: 9,
            db_size_bytes: member_id * MIB,
            version: "3.6.0".to_owned(),
            ..EtcdStatus::default()
        }
    }

    #[test]
    fn rejects_corrupt_learner_or_leaderless_member() {
        let corrupt = EtcdStatus { errors: vec!["memberID:1 alarm:CORRUPT ".to_owned()], ..status(1, 1) };
        let cases = [
            (corrupt, "etcd on cp1 reports an error (memberID:1 alarm:CORRUPT)"),
            (EtcdStatus { is_learner: true, ..status(1, 1) }, "etcd on cp1 is a learner"),
            (status(1, 0), "etcd on cp1 has no leader"),
        ];
        for (status, expected) in cases {
            assert_eq!(require_healthy("cp1", status).err().as_deref(), Some(expected));
        }
        let full = EtcdStatus { errors: vec!["memberID:1 alarm:NOSPACE ".to_owned()], ..status(1, 1) };
        assert!(require_healthy("cp1", full).is_ok());
    }

    #[test]
    fn picks_largest_db_size() {
        assert_eq!(largest_db_size(&[status(1, 1), status(3, 1), status(2, 1)]), 3 * MIB);
    }
}
