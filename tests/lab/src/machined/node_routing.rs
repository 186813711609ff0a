//! Handles the `node` and `nodes` metadata, by which a control plane's Talos API proxies calls to other machines.
//!
//! With `nodes` (which `talosctl -n` sends), the response carries the requested name, and a failure is embedded in an
//! OK reply. With `node` or with neither, the response is the machine's own, unchanged. A control plane proxies a call
//! for another machine before it gets here (`apid`). A worker rejects it.

use prost::Message;
use prost::encoding::{WireType, decode_key, decode_varint, encode_key, encode_varint};
use tonic::Status;
use tonic::metadata::MetadataMap;

use super::proto;
use crate::layout::LabNode;

/// The format of a reply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum ReplyFormat {
    /// The reply is sent unchanged.
    Direct,
    /// The reply is sent as one of several, under this hostname.
    Proxied(String),
}

/// Returns the reply format that a call asks for, or the status that rejects the call.
pub(super) fn reply_format(node: LabNode, metadata: &MetadataMap) -> Result<ReplyFormat, Status> {
    let values = |key| metadata.get_all(key).iter().map(|value| value.to_str().unwrap_or_default()).collect::<Vec<_>>();
    let is_this_node = |name: &&str| matches_node(node, name);
    match (values("nodes").as_slice(), values("node").as_slice()) {
        ([], []) => Ok(ReplyFormat::Direct),
        (_, [_, _, ..]) => Err(Status::invalid_argument("node metadata must be single-valued")),
        ([], [name]) if is_this_node(name) => Ok(ReplyFormat::Direct),
        ([name], _) if is_this_node(name) => Ok(ReplyFormat::Proxied((*name).to_owned())),
        _ => Err(Status::permission_denied("no request forwarding")),
    }
}

/// Returns whether `name` is the node's name or address.
pub(super) fn matches_node(node: LabNode, name: &str) -> bool {
    name == node.name() || name == node.address().to_string()
}

/// Rejects a call with `nodes` for a method that Talos cannot fan out.
pub(super) fn reject_multi_node_request(metadata: &MetadataMap, method: &str) -> Result<(), Status> {
    if metadata.contains_key("nodes") {
        return Err(Status::invalid_argument(format!("one-2-many proxying is not supported for method {method}")));
    }
    Ok(())
}

impl ReplyFormat {
    /// Formats a reply with one message as Talos does.
    pub(super) fn format_reply<T: Message + Default>(&self, result: Result<T, Status>) -> Result<T, Status> {
        let ReplyFormat::Proxied(name) = self else { return result };
        let bytes = match result {
            Ok(reply) => add_reply_metadata(&reply.encode_to_vec(), name),
            // `Restart` has only the metadata field, so it decodes as any other message type.
            Err(status) => {
                let metadata = Some(failure_metadata(name, &status));
                Some(proto::RestartResponse { messages: vec![proto::Restart { metadata }] }.encode_to_vec())
            }
        };
        let empty_reply = || Status::internal("a reply without a message cannot be told");
        T::decode(bytes.ok_or_else(empty_reply)?.as_slice()).map_err(|e| Status::internal(e.to_string()))
    }

    /// Formats the chunks of a stream.
    pub(super) fn format_stream_chunks(
        &self,
        result: Result<Vec<Vec<u8>>, Status>,
    ) -> Result<Vec<proto::Data>, Status> {
        let plain = |bytes| proto::Data { metadata: None, bytes };
        let ReplyFormat::Proxied(name) = self else { return Ok(result?.into_iter().map(plain).collect()) };
        Ok(match result {
            Ok(chunks) => {
                let metadata = proto::Metadata { hostname: name.clone(), ..proto::Metadata::default() };
                chunks.into_iter().map(|bytes| proto::Data { metadata: Some(metadata.clone()), bytes }).collect()
            }
            Err(status) => vec![proto::Data { metadata: Some(failure_metadata(name, &status)), bytes: Vec::new() }],
        })
    }
}

/// Builds the metadata that embeds a failure of the machine `name` in an OK reply.
pub(super) fn failure_metadata(name: &str, status: &Status) -> proto::Metadata {
    let code = i32::from(status.code());
    proto::Metadata {
        hostname: name.to_owned(),
        error: format!("rpc error: code = {:?} desc = {}", status.code(), status.message()),
        status: Some(proto::Status { code, message: status.message().to_owned() }),
    }
}

/// Adds metadata to the only message of an encoded reply, as Talos's apid does: field 1 of a reply holds the
/// messages, field 1 of a message the metadata.
pub(super) fn add_reply_metadata(reply: &[u8], name: &str) -> Option<Vec<u8>> {
    let mut message = reply;
    decode_key(&mut message).ok().filter(|(field, _)| *field == 1)?;
    decode_varint(&mut message).ok()?;
    let hostname = proto::Metadata { hostname: name.to_owned(), ..proto::Metadata::default() };
    // `Restart` has only the metadata field that all Talos messages share, so it can be appended to any of them.
    let metadata = proto::Restart { metadata: Some(hostname) }.encode_to_vec();
    let mut encoded = Vec::with_capacity(reply.len() + metadata.len() + 4);
    encode_key(1, WireType::LengthDelimited, &mut encoded);
    encode_varint((message.len() + metadata.len()) as u64, &mut encoded);
    encoded.extend_from_slice(message);
    encoded.extend(metadata);
    Some(encoded)
}

#[cfg(test)]
mod tests {
    use tonic::Code;

    use super::*;

    fn format_for(pairs: &[(&'static str, &str)]) -> Result<ReplyFormat, Code> {
        let mut metadata = MetadataMap::new();
        for (key, value) in pairs {
            metadata.append(*key, value.parse().unwrap());
        }
        reply_format(LabNode::Cp1, &metadata).map_err(|status| status.code())
    }

    #[test]
    fn answers_only_calls_for_this_node() {
        assert_eq!(format_for(&[]), Ok(ReplyFormat::Direct));
        assert_eq!(format_for(&[("node", "192.0.2.1")]), Ok(ReplyFormat::Direct));
        assert_eq!(format_for(&[("nodes", "192.0.2.1")]), Ok(ReplyFormat::Proxied("192.0.2.1".to_owned())));
        assert_eq!(format_for(&[("nodes", "cp1")]), Ok(ReplyFormat::Proxied("cp1".to_owned())));
        assert_eq!(format_for(&[("nodes", "192.0.2.2")]), Err(Code::PermissionDenied));
        assert_eq!(format_for(&[("nodes", "192.0.2.1"), ("nodes", "192.0.2.2")]), Err(Code::PermissionDenied));
        assert_eq!(format_for(&[("node", "cp1"), ("node", "cp1")]), Err(Code::InvalidArgument));
    }

    #[test]
    fn proxied_reply_names_node_and_embeds_failure() {
        let format = ReplyFormat::Proxied("192.0.2.1".to_owned());
        let reply = proto::ServiceRestartResponse {
            messages: vec![proto::ServiceRestart { metadata: None, resp: "x".repeat(300) }],
        };
        let message = format.format_reply(Ok(reply.clone())).unwrap().messages.remove(0);
        assert_eq!((message.metadata.unwrap().hostname.as_str(), message.resp.len()), ("192.0.2.1", 300));
        assert_eq!(ReplyFormat::Direct.format_reply(Ok(reply.clone())).unwrap(), reply);

        let refused = Status::permission_denied("not authorized");
        let reply: proto::ServiceRestartResponse = format.format_reply(Err(refused.clone())).unwrap();
        let metadata = reply.messages[0].metadata.clone().unwrap();
        assert_eq!(metadata.error, "rpc error: code = PermissionDenied desc = not authorized");
        assert_eq!(metadata.status.unwrap().code, 7);
        assert!(ReplyFormat::Direct.format_reply::<proto::ServiceRestartResponse>(Err(refused)).is_err());
    }
}
