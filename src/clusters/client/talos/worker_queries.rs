//! Queries for worker nodes, which a control plane node [proxies](TalosClient::with_proxy_target). Each is one call.

use std::time::Duration;

use super::wire::state::GetRequest;
use super::wire::state::state_client::StateClient;
use super::{ProbeError, RESPONSE_BYTES_MAX, TalosClient, single_reply_message, wire};

impl TalosClient {
    /// Returns the machine's total and available memory, in bytes.
    ///
    /// # Errors
    /// [`ProbeError`].
    pub async fn total_and_available_memory(&self, timeout: Duration) -> Result<(u64, u64), ProbeError> {
        let response = self
            .query_machine_service(timeout, |mut machine| async move { machine.memory(wire::Empty {}).await })
            .await?;
        let memory = single_reply_message(response.into_inner().messages, |memory| memory.metadata.as_ref())?
            .meminfo
            .unwrap_or_default();
        Ok((memory.memtotal.saturating_mul(1024), memory.memavailable.saturating_mul(1024)))
    }

    /// Returns the machine's boot time, in Unix seconds by its own clock.
    ///
    /// # Errors
    /// [`ProbeError`].
    pub async fn boot_time_unix_s(&self, timeout: Duration) -> Result<u64, ProbeError> {
        let response = self
            .query_machine_service(timeout, |mut machine| async move { machine.system_stat(wire::Empty {}).await })
            .await?;
        Ok(single_reply_message(response.into_inner().messages, |stat| stat.metadata.as_ref())?.boot_time)
    }

    /// Returns the version of Talos's NodeStatus resource for `node`, as `talosctl get nodestatus` shows it.
    ///
    /// # Errors
    /// [`ProbeError`].
    pub async fn node_status_resource_version(&self, node: &str, timeout: Duration) -> Result<Option<u64>, ProbeError> {
        let namespace = "k8s".to_owned();
        let r#type = "NodeStatuses.kubernetes.talos.dev".to_owned();
        let request = &GetRequest { namespace, r#type, id: node.to_owned() };
        let response = self.query_with_transport(timeout, |transport| async move {
            StateClient::new(transport).max_decoding_message_size(RESPONSE_BYTES_MAX).get(request.clone()).await
        });
        Ok(response.await?.into_inner().resource.and_then(|resource| resource.metadata?.version.parse().ok()))
    }
}
