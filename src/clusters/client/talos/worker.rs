//! The few questions for a worker, which a control plane [passes on](Talos::passing_on_to). Each is one call.

use std::time::Duration;

use super::wire::state::GetRequest;
use super::wire::state::state_client::StateClient;
use super::{ANSWER_BYTES_MAX, Talos, Trouble, only, wire};

impl Talos {
    /// The machine's memory, and how much of it is available, in bytes.
    ///
    /// # Errors
    /// [`Trouble`].
    pub async fn memory(&self, deadline: Duration) -> Result<(u64, u64), Trouble> {
        let answer = self.ask(deadline, |mut machine| async move { machine.memory(wire::Empty {}).await }).await?;
        let memory = only(answer.into_inner().messages, |memory| memory.metadata.as_ref())?.meminfo.unwrap_or_default();
        Ok((memory.memtotal.saturating_mul(1024), memory.memavailable.saturating_mul(1024)))
    }

    /// When the machine booted, in seconds since 1970 by its own clock.
    ///
    /// # Errors
    /// [`Trouble`].
    pub async fn boot_time(&self, deadline: Duration) -> Result<u64, Trouble> {
        let answer = self.ask(deadline, |mut machine| async move { machine.system_stat(wire::Empty {}).await }).await?;
        Ok(only(answer.into_inner().messages, |stat| stat.metadata.as_ref())?.boot_time)
    }

    /// The version of Talos's own record of its Kubernetes node, as `talosctl get nodestatus` shows it.
    ///
    /// # Errors
    /// [`Trouble`].
    pub async fn node_status_version(&self, node: &str, deadline: Duration) -> Result<Option<u64>, Trouble> {
        let (namespace, r#type) = ("k8s".to_owned(), "NodeStatuses.kubernetes.talos.dev".to_owned());
        let request = &GetRequest { namespace, r#type, id: node.to_owned() };
        let answer = self.over_link(deadline, |link| async move {
            StateClient::new(link).max_decoding_message_size(ANSWER_BYTES_MAX).get(request.clone()).await
        });
        Ok(answer.await?.into_inner().resource.and_then(|resource| resource.metadata?.version.parse().ok()))
    }
}
