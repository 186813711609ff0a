//! The calls with which `defib init` makes defib's own credentials from an `os:admin` talosconfig.

use std::time::Duration;

use defib_config::TalosCredential;
use defib_engine::observation::NodeAccessLevel;
use defib_engine::platform::talos;
use defib_transport::ProbeError;
use defib_transport::credential_cache::CredentialSource;

use super::{ConfigFileCredential, TalosClient, single_reply_message, wire};

/// Returns what the roles of a talosconfig allow, or `None` if it cannot be read.
pub fn read_talos_access_level(talos: &TalosCredential) -> Option<NodeAccessLevel> {
    let credential = ConfigFileCredential::from_talosconfig(talos);
    credential.read().ok()?;
    talos::access_of_roles(&credential.metadata().roles_or_groups)
}

impl TalosClient {
    /// Returns a new talosconfig with the role for this access. The machine keeps no record of it.
    pub async fn generate_talosconfig(
        &self,
        access: NodeAccessLevel,
        validity: Duration,
        timeout: Duration,
    ) -> Result<String, ProbeError> {
        let messages = self
            .query_machine_service(timeout, |mut machine| async move {
                let seconds = i64::try_from(validity.as_secs()).unwrap_or(i64::MAX);
                let request = wire::GenerateClientConfigurationRequest {
                    roles: vec![talos::role_name(access).to_owned()],
                    crt_ttl: Some(wire::Duration { seconds }),
                };
                Ok(machine.generate_client_configuration(request).await?.into_inner().messages)
            })
            .await?;
        let message = single_reply_message(messages, |message| message.metadata.as_ref())?;
        Ok(String::from_utf8_lossy(&message.talosconfig).into_owned())
    }

    /// Returns the root secrets of Kubernetes and of etcd, as two YAML documents. They include the CA keys.
    pub async fn root_secrets(&self, timeout: Duration) -> Result<String, ProbeError> {
        let kubernetes = self.resource_yaml(["secrets", "KubernetesRootSecrets.secrets.talos.dev", "k8s"], timeout);
        let kubernetes = kubernetes.await?.0;
        let etcd = self.resource_yaml(["secrets", "EtcdRootSecrets.secrets.talos.dev", "etcd"], timeout).await?.0;
        Ok(format!("{kubernetes}\n---\n{etcd}"))
    }
}
