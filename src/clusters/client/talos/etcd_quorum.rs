//! Checks etcd quorum through Talos. Without an etcd client certificate, this is the only way to check it.

use std::time::Duration;

use defib_engine::observation::UnknownStateCause;
use defib_engine::version_traits::VersionTrait;

use super::{ProbeError, TalosClient, sanitize_server_text, single_reply_message, wire};

impl TalosClient {
    /// Proves that, at some point during this call, a majority of etcd's voters followed a leader that is in contact
    /// with this machine's member. Since 3.5, etcd lists its members only in that case; a status request does not prove
    /// it. With a single voter, the list proves only that the voter is alive. A failure or a timeout proves nothing.
    ///
    /// # Errors
    /// [`ProbeError`]. An older etcd lists its members from its local store. That is reported as a local error, because
    /// defib has no way to check its quorum.
    pub async fn check_etcd_quorum(&self, timeout: Duration) -> Result<(), ProbeError> {
        let (list, status) = self
            .query_machine_service(timeout, |machine| async move {
                let mut list_client = machine.clone();
                let mut status_client = machine;
                let request = wire::EtcdMemberListRequest { query_local: true };
                let (list, status) =
                    tokio::try_join!(list_client.etcd_member_list(request), status_client.etcd_status(wire::Empty {}))?;
                Ok((list.into_inner().messages, status.into_inner().messages))
            })
            .await?;
        single_reply_message(list, |message| message.metadata.as_ref())?;
        let status =
            single_reply_message(status, |message| message.metadata.as_ref())?.member_status.unwrap_or_default();
        if VersionTrait::LinearizableMemberList.is_in(&status.protocol_version) {
            return Ok(());
        }
        let version = sanitize_server_text(&status.protocol_version);
        let reason = format!(
            "cannot check quorum through Talos because etcd {version:?} lists its members without contacting the leader"
        );
        Err(ProbeError::ServerStateUnknown(UnknownStateCause::LocalError(reason)))
    }
}
