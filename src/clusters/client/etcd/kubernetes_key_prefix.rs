//! Whether Kubernetes keeps its keys below `/registry`, the default of the API server's `--etcd-prefix`.
//!
//! With another prefix every range is empty, which must not be taken for "nothing is wrong". Every cluster has
//! namespaces, so an empty answer is confirmed by counting them. The check is skipped once any key has been found.

use std::sync::atomic::Ordering;
use std::time::Duration;

use defib_engine::observation::UnknownStateCause;
use etcd_client::GetOptions;

use super::{EtcdMemberClient, ProbeError, to_grpc_status};

const NAMESPACES_PREFIX: &str = "/registry/namespaces/";

/// The error for an etcd without keys below the prefix.
pub(super) fn missing_registry_prefix_error() -> ProbeError {
    let text =
        "etcd has no keys under /registry (the cluster is new, or its API servers use a different --etcd-prefix)";
    ProbeError::ServerStateUnknown(UnknownStateCause::UnsupportedStorageFormat(text.to_owned()))
}

impl EtcdMemberClient {
    /// Confirms that a read under the prefix is meaningful. `found` is whether that read returned a key.
    pub(super) async fn check_kubernetes_key_prefix_exists(
        &self,
        found: bool,
        timeout: Duration,
    ) -> Result<(), ProbeError> {
        if !found && !self.has_registry_keys.load(Ordering::Relaxed) {
            let namespaces = self.send_request(timeout, |client| async move {
                let options = GetOptions::new().with_prefix().with_count_only().with_serializable();
                Ok(client.kv_client().get(NAMESPACES_PREFIX, Some(options)).await.map_err(to_grpc_status)?.count())
            });
            if namespaces.await? == 0 {
                return Err(missing_registry_prefix_error());
            }
        }
        self.has_registry_keys.store(true, Ordering::Relaxed);
        Ok(())
    }
}
