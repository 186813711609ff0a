//! Whom a call is for: the metadata `node` and `nodes`, by which a control plane's Talos passes calls on to others.
//!
//! With `nodes` (what `talosctl -n` sends) the answer carries the name that was asked for, and a failure comes inside
//! an OK reply; with `node`, or with neither, it is the machine's own word. A control plane passes a call for
//! another machine on before it comes here (`apid`). A worker refuses it.

use prost::Message;
use prost::encoding::{WireType, decode_key, decode_varint, encode_key, encode_varint};
use tonic::Status;
use tonic::metadata::MetadataMap;

use super::wire;
use crate::layout::Node;

/// How the answer is told.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Told {
    /// As it is.
    Plainly,
    /// As one of several, under this name.
    Under(String),
}

/// How a call wants its answer, or why it gets none.
pub(super) fn whom(node: Node, metadata: &MetadataMap) -> Result<Told, Status> {
    let named = |key| metadata.get_all(key).iter().map(|value| value.to_str().unwrap_or_default()).collect::<Vec<_>>();
    let own = |name: &&str| is_called(node, name);
    match (named("nodes").as_slice(), named("node").as_slice()) {
        ([], []) => Ok(Told::Plainly),
        (_, [_, _, ..]) => Err(Status::invalid_argument("node metadata must be single-valued")),
        ([], [name]) if own(name) => Ok(Told::Plainly),
        ([name], _) if own(name) => Ok(Told::Under((*name).to_owned())),
        _ => Err(Status::permission_denied("no request forwarding")),
    }
}

/// Whether this is a node's name or its address.
pub(super) fn is_called(node: Node, name: &str) -> bool {
    name == node.name() || name == node.address().to_string()
}

/// Refuses a call for several where Talos knows no way to tell several answers.
pub(super) fn to_one(metadata: &MetadataMap, method: &str) -> Result<(), Status> {
    let several = metadata.contains_key("nodes");
    let text = || Status::invalid_argument(format!("one-2-many proxying is not supported for method {method}"));
    if several { Err(text()) } else { Ok(()) }
}

impl Told {
    /// A reply with one message, as Talos tells it.
    pub(super) fn reply<T: Message + Default>(&self, answer: Result<T, Status>) -> Result<T, Status> {
        let Told::Under(name) = self else { return answer };
        let bytes = match answer {
            Ok(reply) => with_metadata(&reply.encode_to_vec(), name),
            // A message that is nothing but metadata can be read as any other.
            Err(status) => {
                let metadata = Some(failed(name, &status));
                Some(wire::RestartResponse { messages: vec![wire::Restart { metadata }] }.encode_to_vec())
            }
        };
        let odd = || Status::internal("a reply without a message cannot be told");
        T::decode(bytes.ok_or_else(odd)?.as_slice()).map_err(|e| Status::internal(e.to_string()))
    }

    /// The pieces of a stream.
    pub(super) fn pieces(&self, answer: Result<Vec<Vec<u8>>, Status>) -> Result<Vec<wire::Data>, Status> {
        let plain = |bytes| wire::Data { metadata: None, bytes };
        let Told::Under(name) = self else { return Ok(answer?.into_iter().map(plain).collect()) };
        Ok(match answer {
            Ok(pieces) => {
                let metadata = wire::Metadata { hostname: name.clone(), ..wire::Metadata::default() };
                pieces.into_iter().map(|bytes| wire::Data { metadata: Some(metadata.clone()), bytes }).collect()
            }
            Err(status) => vec![wire::Data { metadata: Some(failed(name, &status)), bytes: Vec::new() }],
        })
    }
}

/// How a failure of the machine `name` is told inside an OK reply.
pub(super) fn failed(name: &str, status: &Status) -> wire::Metadata {
    let code = i32::from(status.code());
    wire::Metadata {
        hostname: name.to_owned(),
        error: format!("rpc error: code = {:?} desc = {}", status.code(), status.message()),
        status: Some(wire::Status { code, message: status.message().to_owned() }),
    }
}

/// Adds metadata to the one message of a reply, by its bytes, as Talos's apid does: field 1 of a reply holds the
/// messages, field 1 of a message the metadata.
pub(super) fn with_metadata(reply: &[u8], name: &str) -> Option<Vec<u8>> {
    let mut message = reply;
    decode_key(&mut message).ok().filter(|(field, _)| *field == 1)?;
    decode_varint(&mut message).ok()?;
    let hostname = wire::Metadata { hostname: name.to_owned(), ..wire::Metadata::default() };
    let metadata = wire::Restart { metadata: Some(hostname) }.encode_to_vec();
    let mut told = Vec::with_capacity(reply.len() + metadata.len() + 4);
    encode_key(1, WireType::LengthDelimited, &mut told);
    encode_varint((message.len() + metadata.len()) as u64, &mut told);
    told.extend_from_slice(message);
    told.extend(metadata);
    Some(told)
}

#[cfg(test)]
mod tests {
    use tonic::Code;

    use super::*;

    fn of(pairs: &[(&'static str, &str)]) -> Result<Told, Code> {
        let mut metadata = MetadataMap::new();
        for (key, value) in pairs {
            metadata.append(*key, value.parse().unwrap());
        }
        whom(Node::Cp1, &metadata).map_err(|status| status.code())
    }

    #[test]
    fn a_machine_answers_for_itself_alone() {
        assert_eq!(of(&[]), Ok(Told::Plainly));
        assert_eq!(of(&[("node", "192.0.2.1")]), Ok(Told::Plainly));
        assert_eq!(of(&[("nodes", "192.0.2.1")]), Ok(Told::Under("192.0.2.1".to_owned())));
        assert_eq!(of(&[("nodes", "cp1")]), Ok(Told::Under("cp1".to_owned())));
        assert_eq!(of(&[("nodes", "192.0.2.2")]), Err(Code::PermissionDenied));
        assert_eq!(of(&[("nodes", "192.0.2.1"), ("nodes", "192.0.2.2")]), Err(Code::PermissionDenied));
        assert_eq!(of(&[("node", "cp1"), ("node", "cp1")]), Err(Code::InvalidArgument));
    }

    #[test]
    fn one_of_several_says_who_it_is_and_fails_inside_an_ok_reply() {
        let told = Told::Under("192.0.2.1".to_owned());
        let reply = wire::ServiceRestartResponse {
            messages: vec![wire::ServiceRestart { metadata: None, resp: "x".repeat(300) }],
        };
        let message = told.reply(Ok(reply.clone())).unwrap().messages.remove(0);
        assert_eq!((message.metadata.unwrap().hostname.as_str(), message.resp.len()), ("192.0.2.1", 300));
        assert_eq!(Told::Plainly.reply(Ok(reply.clone())).unwrap(), reply);

        let refused = Status::permission_denied("not authorized");
        let reply: wire::ServiceRestartResponse = told.reply(Err(refused.clone())).unwrap();
        let metadata = reply.messages[0].metadata.clone().unwrap();
        assert_eq!(metadata.error, "rpc error: code = PermissionDenied desc = not authorized");
        assert_eq!(metadata.status.unwrap().code, 7);
        assert!(Told::Plainly.reply::<wire::ServiceRestartResponse>(Err(refused)).is_err());
    }
}
