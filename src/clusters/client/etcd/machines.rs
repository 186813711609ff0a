//! A Kubernetes node as its own object describes it, with the UUID that its kubelet read from the firmware.
//!
//! Any etcd member gives it without a quorum, also for a dead node. A kubelet writes it again at each start.

use std::time::{Duration, Instant};

use defib_engine::observation::UnknownCause;
use etcd_client::GetOptions;
use prost::Message;

use super::{Member, Trouble, detail, object, status_of};
use crate::client::nodes;

/// Where Kubernetes keeps its nodes.
const PREFIX: &str = "/registry/minions/";
const UNREADABLE: &str =
    "the Node objects in etcd are encrypted or not protobuf, so defib needs the role to list nodes";

// `k8s.io/api/core/v1`.

#[derive(Clone, PartialEq, Message)]
struct Node {
    #[prost(message, optional, tag = "2")]
    spec: Option<NodeSpec>,
    #[prost(message, optional, tag = "3")]
    status: Option<NodeStatus>,
}

#[derive(Clone, PartialEq, Message)]
struct NodeSpec {
    #[prost(bool, tag = "4")]
    unschedulable: bool,
}

#[derive(Clone, PartialEq, Message)]
struct NodeStatus {
    #[prost(message, repeated, tag = "4")]
    conditions: Vec<NodeCondition>,
    #[prost(message, repeated, tag = "5")]
    addresses: Vec<NodeAddress>,
    #[prost(message, optional, tag = "7")]
    node_info: Option<NodeInfo>,
}

#[derive(Clone, PartialEq, Message)]
struct NodeCondition {
    #[prost(string, tag = "1")]
    r#type: String,
    #[prost(string, tag = "2")]
    status: String,
}

#[derive(Clone, PartialEq, Message)]
struct NodeAddress {
    #[prost(string, tag = "1")]
    r#type: String,
    #[prost(string, tag = "2")]
    address: String,
}

#[derive(Clone, PartialEq, Message)]
struct NodeInfo {
    #[prost(string, tag = "2")]
    system_uuid: String,
    #[prost(string, tag = "7")]
    kubelet_version: String,
}

impl Member {
    /// The UUID of a node's machine, in lower case. None if Kubernetes does not know the node or its UUID.
    ///
    /// # Errors
    /// [`Trouble`].
    pub async fn system_uuid(&self, node: &str, deadline: Duration) -> Result<Option<String>, Trouble> {
        Ok(self.node(node, deadline).await?.map(|(_, uuid)| uuid).filter(|uuid| !uuid.is_empty()))
    }

    /// A node with that UUID, which may be empty. None if Kubernetes does not know the node.
    ///
    /// # Errors
    /// [`Trouble`], also if the object is encrypted.
    pub async fn node(&self, node: &str, deadline: Duration) -> Result<Option<(nodes::Node, String)>, Trouble> {
        Ok(self.node_object(node, deadline).await?.and_then(|object| read(&object)))
    }

    /// Whether the node's condition `Ready` is true. None if Kubernetes does not know the node.
    ///
    /// # Errors
    /// [`Trouble`].
    pub async fn is_node_ready(&self, node: &str, deadline: Duration) -> Result<Option<bool>, Trouble> {
        Ok(self.node_object(node, deadline).await?.and_then(|object| is_ready(&object)))
    }

    async fn node_object(&self, node: &str, deadline: Duration) -> Result<Option<Vec<u8>>, Trouble> {
        let (key, began) = (format!("{PREFIX}{node}"), Instant::now());
        let answer = self.ask(deadline, |client| {
            let key = key.clone();
            async move {
                let options = GetOptions::new().with_serializable();
                let answer = client.kv_client().get(key, Some(options)).await.map_err(status_of)?;
                Ok(answer.kvs().first().map(|one| one.value().to_vec()))
            }
        });
        let value = answer.await?;
        self.confirm_registry(value.is_some(), deadline.saturating_sub(began.elapsed())).await?;
        if value.as_ref().is_some_and(|value| !object::is_protobuf(value)) {
            return Err(Trouble::Unknown(UnknownCause::Unreadable(UNREADABLE.to_owned())));
        }
        Ok(value)
    }
}

fn is_ready(object: &[u8]) -> Option<bool> {
    let conditions = object::read::<Node>(object)?.status?.conditions;
    Some(conditions.iter().find(|condition| condition.r#type == "Ready")?.status == "True")
}

fn read(object: &[u8]) -> Option<(nodes::Node, String)> {
    let Node { spec, status } = object::read(object)?;
    let NodeStatus { addresses, node_info, .. } = status?;
    let info = node_info.unwrap_or_default();
    let node = nodes::Node {
        address: addresses.iter().find(|one| one.r#type == "InternalIP").and_then(|one| one.address.parse().ok()),
        version: Some(detail(&info.kubelet_version)).filter(|version| !version.is_empty()),
        cordoned: spec.is_some_and(|spec| spec.unschedulable),
        control_plane: false,
    };
    Some((node, detail(&info.system_uuid).to_ascii_lowercase()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_no_node_has_no_uuid() {
        let uuid = |object: &[u8]| read(object).map(|(_, uuid)| uuid);
        let info = NodeInfo { system_uuid: "00000000-0000-4000-8000-0000000000AB".to_owned(), ..NodeInfo::default() };
        let status = Some(NodeStatus { node_info: Some(info), ..NodeStatus::default() });
        let object = object::written(&Node { spec: None, status });
        assert_eq!(uuid(&object).as_deref(), Some("00000000-0000-4000-8000-0000000000ab"));
        for other in [&b"{}"[..], b"k8s\0", b"k8s\0\xff\xff", b""] {
            assert_eq!(uuid(other), None);
        }
    }
}
