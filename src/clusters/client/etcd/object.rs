//! Objects as Kubernetes stores them in etcd: protobuf behind four bytes and an envelope.
//!
//! A message here names only the fields that its reader needs, by Kubernetes' own numbers
//! (`k8s.io/apimachinery/pkg/runtime`, `k8s.io/api`). The decoder skips the others.

use prost::Message;

/// The bytes before an object that is stored as protobuf.
const MAGIC: &[u8] = b"k8s\0";

#[derive(Clone, PartialEq, Message)]
struct Kept {
    #[prost(bytes = "vec", tag = "2")]
    raw: Vec<u8>,
}

/// Whether a value is stored as protobuf. Otherwise it is encrypted, or JSON.
pub(super) fn is_protobuf(value: &[u8]) -> bool {
    value.starts_with(MAGIC)
}

/// The object in a value from etcd. None if it is stored as JSON, or is something else.
pub(super) fn read<T: Message + Default>(value: &[u8]) -> Option<T> {
    let kept = Kept::decode(value.strip_prefix(MAGIC)?).ok()?;
    T::decode(kept.raw.as_slice()).ok()
}

/// The object as Kubernetes would write it.
#[cfg(test)]
pub(super) fn written(object: &impl Message) -> Vec<u8> {
    [MAGIC, &Kept { raw: object.encode_to_vec() }.encode_to_vec()].concat()
}
