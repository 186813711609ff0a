//! Reads a Node object from etcd, including the UUID that its kubelet read from the firmware.
//!
//! Any etcd member serves it without a quorum, even for a dead node. A kubelet rewrites it at each start.

use std::time::{Duration, Instant};

use defib_engine::observation::UnknownStateCause;
use etcd_client::GetOptions;
use prost::Message;

use super::{EtcdMemberClient, ProbeError, sanitize_server_text, storage_encoding, to_grpc_status};
use crate::client::node_list;

/// Where Kubernetes keeps its nodes.
const NODE_KEY_PREFIX: &str = "/registry/minions/";
const UNREADABLE_MESSAGE: &str =
    "the Node objects in etcd are encrypted or not protobuf, so defib needs RBAC permission to list nodes";

// `k8s.io/api/core/v1`.

#[derive(Clone, PartialEq, Message)]
struct NodeProto {
    #[prost(message, optional, tag = "2")]
    spec: Option<NodeSpecProto>,
    #[prost(message, optional, tag = "3")]
    status: Option<NodeStatusProto>,
}

#[derive(Clone, PartialEq, Message)]
struct NodeSpecProto {
    #[prost(bool, tag = "4")]
    unschedulable: bool,
}

#[derive(Clone, PartialEq, Message)]
struct NodeStatusProto {
    #[prost(message, repeated, tag = "4")]
    conditions: Vec<NodeConditionProto>,
    #[prost(message, repeated, tag = "5")]
    addresses: Vec<NodeAddressProto>,
    #[prost(message, optional, tag = "7")]
    node_info: Option<NodeInfoProto>,
}

#[derive(Clone, PartialEq, Message)]
struct NodeConditionProto {
    #[prost(string, tag = "1")]
    r#type: String,
    #[prost(string, tag = "2")]
    status: String,
}

#[derive(Clone, PartialEq, Message)]
struct NodeAddressProto {
    #[prost(string, tag = "1")]
    r#type: String,
    #[prost(string, tag = "2")]
    address: String,
}

#[derive(Clone, PartialEq, Message)]
struct NodeInfoProto {
    #[prost(string, tag = "2")]
    system_uuid: String,
    #[prost(string, tag = "7")]
    kubelet_version: String,
}

impl EtcdMemberClient {
    /// The UUID of a node's machine, in lower case. None if Kubernetes does not know the node or its UUID.
    ///
    /// # Errors
    /// [`ProbeError`].
    pub async fn node_system_uuid(&self, node: &str, timeout: Duration) -> Result<Option<String>, ProbeError> {
        match self.read_node_object(node, timeout).await? {
            Some((_, uuid)) if !uuid.is_empty() => Ok(Some(uuid)),
            _ => Ok(None),
        }
    }

    /// Returns a node and its system UUID, which may be empty. `None` if Kubernetes does not know the node.
    ///
    /// # Errors
    /// [`ProbeError`], also if the object is encrypted.
    pub async fn read_node_object(
        &self,
        node: &str,
        timeout: Duration,
    ) -> Result<Option<(node_list::KubernetesNodeDetails, String)>, ProbeError> {
        Ok(self.read_raw_node_object(node, timeout).await?.and_then(|object| decode_node(&object)))
    }

    /// Whether the node's condition `Ready` is true. None if Kubernetes does not know the node.
    ///
    /// # Errors
    /// [`ProbeError`].
    pub async fn is_node_ready(&self, node: &str, timeout: Duration) -> Result<Option<bool>, ProbeError> {
        Ok(self.read_raw_node_object(node, timeout).await?.and_then(|object| is_ready(&object)))
    }

    async fn read_raw_node_object(&self, node: &str, timeout: Duration) -> Result<Option<Vec<u8>>, ProbeError> {
        let key = format!("{NODE_KEY_PREFIX}{node}");
        let start = Instant::now();
        let response = self.send_request(timeout, |client| {
            let key = key.clone();
            async move {
                let options = GetOptions::new().with_serializable();
                let response = client.kv_client().get(key, Some(options)).await.map_err(to_grpc_status)?;
                Ok(response.kvs().first().map(|kv| kv.value().to_vec()))
            }
        });
        let value = response.await?;
        self.check_kubernetes_key_prefix_exists(value.is_some(), timeout.saturating_sub(start.elapsed())).await?;
        if value.as_ref().is_some_and(|value| !storage_encoding::is_protobuf(value)) {
            return Err(ProbeError::ServerStateUnknown(UnknownStateCause::UnsupportedStorageFormat(
                UNREADABLE_MESSAGE.to_owned(),
            )));
        }
        Ok(value)
    }
}

/// Returns the internal address in a stored Node object, unless that is encrypted.
pub fn stored_node_address(object: &[u8]) -> Option<std::net::IpAddr> {
    decode_node(object)?.0.internal_ip
}

fn is_ready(object: &[u8]) -> Option<bool> {
    let conditions = storage_encoding::decode_stored_object::<NodeProto>(object)?.status?.conditions;
    Some(conditions.iter().find(|condition| condition.r#type == "Ready")?.status == "True")
}

fn decode_node(object: &[u8]) -> Option<(node_list::KubernetesNodeDetails, String)> {
    let NodeProto { spec, status } = storage_encoding::decode_stored_object(object)?;
    let NodeStatusProto { addresses, node_info, .. } = status?;
    let info = node_info.unwrap_or_default();
    let version = sanitize_server_text(&info.kubelet_version);
    let node = node_list::KubernetesNodeDetails {
        internal_ip: addresses
            .iter()
            .find(|entry| entry.r#type == "InternalIP")
            .and_then(|entry| entry.address.parse().ok()),
        kubelet_version: if version.is_empty() { None } else { Some(version) },
        is_cordoned: spec.is_some_and(|spec| spec.unschedulable),
        is_control_plane: false,
    };
    Some((node, sanitize_server_text(&info.system_uuid).to_ascii_lowercase()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_object_has_no_uuid() {
        let uuid = |object: &[u8]| decode_node(object).map(|(_, uuid)| uuid);
        let info = NodeInfoProto {
            system_uuid: "00000000-0000-4000-8000-0000000000AB".to_owned(),
            ..NodeInfoProto::default()
        };
        let status = Some(NodeStatusProto { node_info: Some(info), ..NodeStatusProto::default() });
        let object = storage_encoding::encode_stored_object(&NodeProto { spec: None, status });
        assert_eq!(uuid(&object).as_deref(), Some("00000000-0000-4000-8000-0000000000ab"));
        for invalid in [&b"{}"[..], b"k8s\0", b"k8s\0\xff\xff", b""] {
            assert_eq!(uuid(invalid), None);
        }
    }
}
