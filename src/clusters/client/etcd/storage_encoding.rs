//! Objects as Kubernetes stores them in etcd: four magic bytes, then protobuf in an envelope.
//!
//! A message here names only the fields that its reader needs, by Kubernetes' own numbers
//! (`k8s.io/apimachinery/pkg/runtime`, `k8s.io/api`). The decoder skips the others.

use prost::Message;

/// The bytes before an object that is stored as protobuf.
const MAGIC: &[u8] = b"k8s\0";

#[derive(Clone, PartialEq, Message)]
struct StorageEnvelope {
    #[prost(bytes = "vec", tag = "2")]
    raw: Vec<u8>,
}

/// Whether a value is stored as protobuf. Otherwise it is encrypted, or JSON.
pub(super) fn is_protobuf(value: &[u8]) -> bool {
    value.starts_with(MAGIC)
}

/// Decodes the object in an etcd value. `None` if it is stored as JSON, or is something else.
pub(super) fn decode_stored_object<T: Message + Default>(value: &[u8]) -> Option<T> {
    let envelope = StorageEnvelope::decode(value.strip_prefix(MAGIC)?).ok()?;
    T::decode(envelope.raw.as_slice()).ok()
}

/// Encodes the object as Kubernetes would.
#[cfg(test)]
pub(super) fn encode_stored_object(object: &impl Message) -> Vec<u8> {
    [MAGIC, &StorageEnvelope { raw: object.encode_to_vec() }.encode_to_vec()].concat()
}
