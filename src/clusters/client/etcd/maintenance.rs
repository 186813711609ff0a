//! Calls that modify etcd's store, members or leader. Each is idempotent, except that a second leader move or promotion
//! fails. `action_execution` decides when they are called.
//!
//! `ProbeError` is the error of any request to a node, not only of a probe.

use std::time::Duration;

use defib_system::timeout_clock::StallExcludingInstant;
use defib_transport::ProbeError;
use etcd_client::{AlarmAction, AlarmOptions, AlarmType, CompactionOptions, GetOptions};
use tonic::{Code, Status};

use super::{EtcdMemberClient, MAX_MEMBERS, READ_PROBE_KEY, to_grpc_status};

impl EtcdMemberClient {
    /// Compacts the store: drops every revision but the newest of each key, physically. Defragmentation can then free
    /// the space. Returns the revision.
    ///
    /// # Errors
    /// [`ProbeError`].
    pub async fn compact(&self, deadline: StallExcludingInstant) -> Result<i64, ProbeError> {
        self.send_request(time_left(deadline), |client| async move {
            let mut kv = client.kv_client();
            let newest =
                kv.get(READ_PROBE_KEY, Some(GetOptions::new().with_count_only())).await.map_err(to_grpc_status)?;
            let revision = newest.header().map_or(0, etcd_client::ResponseHeader::revision);
            let options = CompactionOptions::new().with_physical();
            match kv.compact(revision, Some(options)).await.map_err(to_grpc_status) {
                Ok(_) => Ok(revision),
                Err(status) if is_already_compacted(&status) => Ok(revision),
                Err(status) => Err(status),
            }
        })
        .await
    }

    /// Rewrites the member's database without its free pages. The member serves no requests meanwhile.
    ///
    /// # Errors
    /// [`ProbeError`].
    pub async fn defragment(&self, deadline: StallExcludingInstant) -> Result<(), ProbeError> {
        self.send_request(time_left(deadline), |client| async move {
            client.maintenance_client().defragment().await.map(drop).map_err(to_grpc_status)
        })
        .await
    }

    /// Transfers leadership from this member, which must be the leader, to the member with ID `target_id`.
    ///
    /// # Errors
    /// [`ProbeError`], also if this member is not the leader.
    pub async fn move_leader(&self, target_id: u64, deadline: StallExcludingInstant) -> Result<(), ProbeError> {
        self.send_request(time_left(deadline), |client| async move {
            client.maintenance_client().move_leader(target_id).await.map(drop).map_err(to_grpc_status)
        })
        .await
    }

    /// Removes the member with this id from the cluster. The request must go to another member. Succeeds if the
    /// member was already removed.
    ///
    /// # Errors
    /// [`ProbeError`].
    pub async fn remove_member(&self, id: u64, deadline: StallExcludingInstant) -> Result<(), ProbeError> {
        self.send_request(time_left(deadline), |client| async move {
            match client.cluster_client().member_remove(id).await.map_err(to_grpc_status) {
                Err(status) if status.code() == Code::NotFound => Ok(()),
                result => result.map(drop),
            }
        })
        .await
    }

    /// Promotes the learner with this ID to a voting member.
    ///
    /// # Errors
    /// [`ProbeError`], also if the member is not a learner or has not caught up.
    pub async fn promote_member(&self, id: u64, deadline: StallExcludingInstant) -> Result<(), ProbeError> {
        self.send_request(time_left(deadline), |client| async move {
            client.cluster_client().member_promote(id).await.map(drop).map_err(to_grpc_status)
        })
        .await
    }

    /// Disarms the CORRUPT alarm of the member with this ID.
    ///
    /// # Errors
    /// [`ProbeError`].
    pub async fn disarm_corrupt_alarm(&self, id: u64, deadline: StallExcludingInstant) -> Result<(), ProbeError> {
        self.send_request(time_left(deadline), |client| async move {
            let mut options = AlarmOptions::new();
            options.with_member(id);
            let mut maintenance = client.maintenance_client();
            maintenance
                .alarm(AlarmAction::Deactivate, AlarmType::Corrupt, Some(options))
                .await
                .map(drop)
                .map_err(to_grpc_status)
        })
        .await
    }

    /// Disarms the NOSPACE alarm of every member that raised it. Returns the number of those members.
    ///
    /// # Errors
    /// [`ProbeError`].
    pub async fn disarm_no_space_alarms(&self, deadline: StallExcludingInstant) -> Result<usize, ProbeError> {
        self.send_request(time_left(deadline), |client| async move {
            let mut maintenance = client.maintenance_client();
            let raised = maintenance.alarm(AlarmAction::Get, AlarmType::Nospace, None).await;
            let raised = raised.map_err(to_grpc_status)?;
            let is_no_space = |alarm: &&etcd_client::AlarmMember| alarm.alarm() == AlarmType::Nospace;
            let members: Vec<u64> =
                raised.alarms().iter().filter(is_no_space).take(MAX_MEMBERS).map(|alarm| alarm.member_id()).collect();
            for member in &members {
                let mut options = AlarmOptions::new();
                options.with_member(*member);
                maintenance
                    .alarm(AlarmAction::Deactivate, AlarmType::Nospace, Some(options))
                    .await
                    .map_err(to_grpc_status)?;
            }
            Ok(members.len())
        })
        .await
    }
}

/// Nothing is left to compact, because the API server compacted at this very revision.
fn is_already_compacted(status: &Status) -> bool {
    status.code() == Code::OutOfRange && status.message().contains("compacted")
}

fn time_left(deadline: StallExcludingInstant) -> Duration {
    deadline.saturating_duration_since(StallExcludingInstant::now())
}
