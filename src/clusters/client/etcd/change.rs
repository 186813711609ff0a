//! Calls that change the store of etcd or its leader: compaction, defragmentation, the end of an alarm, a move of the
//! leader. Each can be repeated with the same result. Only a second move of the leader fails, because the member that
//! gets the call no longer leads. Not here: when defib calls them (`execute`).

use std::time::Duration;

use defib_base::awake_time::AwakeInstant;
use etcd_client::{AlarmAction, AlarmOptions, AlarmType, CompactionOptions, GetOptions};
use tonic::{Code, Status};

use super::{KEY, MEMBERS_MAX, Member, status_of};
use crate::client::Trouble;

impl Member {
    /// Compacts the store: drops every revision but the newest of each key, physically. Defragmentation can then free
    /// the space. Returns the revision.
    ///
    /// # Errors
    /// [`Trouble`].
    pub async fn compact(&self, until: AwakeInstant) -> Result<i64, Trouble> {
        self.ask(left(until), |client| async move {
            let mut kv = client.kv_client();
            let newest = kv.get(KEY, Some(GetOptions::new().with_count_only())).await.map_err(status_of)?;
            let revision = newest.header().map_or(0, etcd_client::ResponseHeader::revision);
            let options = CompactionOptions::new().with_physical();
            match kv.compact(revision, Some(options)).await.map_err(status_of) {
                Ok(_) => Ok(revision),
                Err(status) if is_compacted(&status) => Ok(revision),
                Err(status) => Err(status),
            }
        })
        .await
    }

    /// Rewrites the member's database without its holes. The member answers no requests meanwhile.
    ///
    /// # Errors
    /// [`Trouble`].
    pub async fn defragment(&self, until: AwakeInstant) -> Result<(), Trouble> {
        self.ask(left(until), |client| async move {
            client.maintenance_client().defragment().await.map(drop).map_err(status_of)
        })
        .await
    }

    /// Lets this member, which must be the leader, move the leadership to the member with this id.
    ///
    /// # Errors
    /// [`Trouble`], also if this member is not the leader.
    pub async fn move_leader(&self, to: u64, until: AwakeInstant) -> Result<(), Trouble> {
        self.ask(left(until), |client| async move {
            client.maintenance_client().move_leader(to).await.map(drop).map_err(status_of)
        })
        .await
    }

    /// Removes the member with this id from the cluster. The request must go to another member. It is no error if the
    /// member was already removed.
    ///
    /// # Errors
    /// [`Trouble`].
    pub async fn remove(&self, id: u64, until: AwakeInstant) -> Result<(), Trouble> {
        self.ask(left(until), |client| async move {
            match client.cluster_client().member_remove(id).await.map_err(status_of) {
                Err(status) if status.code() == Code::NotFound => Ok(()),
                answer => answer.map(drop),
            }
        })
        .await
    }

    /// Ends the alarm CORRUPT that names this member.
    ///
    /// # Errors
    /// [`Trouble`].
    pub async fn disarm_corrupt(&self, id: u64, until: AwakeInstant) -> Result<(), Trouble> {
        self.ask(left(until), |client| async move {
            let mut of = AlarmOptions::new();
            of.with_member(id);
            let mut maintenance = client.maintenance_client();
            maintenance.alarm(AlarmAction::Deactivate, AlarmType::Corrupt, Some(of)).await.map(drop).map_err(status_of)
        })
        .await
    }

    /// Ends the alarm NOSPACE of every member that raised it. Returns their number.
    ///
    /// # Errors
    /// [`Trouble`].
    pub async fn disarm_no_space(&self, until: AwakeInstant) -> Result<usize, Trouble> {
        self.ask(left(until), |client| async move {
            let mut maintenance = client.maintenance_client();
            let raised = maintenance.alarm(AlarmAction::Get, AlarmType::Nospace, None).await;
            let raised = raised.map_err(status_of)?;
            let full = |alarm: &&etcd_client::AlarmMember| alarm.alarm() == AlarmType::Nospace;
            let members: Vec<u64> =
                raised.alarms().iter().filter(full).take(MEMBERS_MAX).map(|one| one.member_id()).collect();
            for member in &members {
                let mut of = AlarmOptions::new();
                of.with_member(*member);
                maintenance.alarm(AlarmAction::Deactivate, AlarmType::Nospace, Some(of)).await.map_err(status_of)?;
            }
            Ok(members.len())
        })
        .await
    }
}

/// Nothing is left to compact, because the API server compacted at this very revision.
fn is_compacted(status: &Status) -> bool {
    status.code() == Code::OutOfRange && status.message().contains("compacted")
}

fn left(until: AwakeInstant) -> Duration {
    until.saturating_duration_since(AwakeInstant::now())
}
