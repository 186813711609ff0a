//! Calls for other machines, which a control plane passes on as Talos's apid does (internal/app/apid).
//!
//! It calls the other machine's API with a certificate of its own, and names its caller's roles. With `node` the answer
//! comes back as it is. With `nodes` each machine's answer carries its name, and a failure comes inside an OK reply.
//! Messages are passed as bytes. Left out: kept connections, and machines that are not the lab's.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::{Context, Poll};

use hyper::http::{self, Uri, uri::PathAndQuery};
use hyper_util::rt::TokioIo;
use prost::Message;
use prost::bytes::{Buf, BufMut};
use rustls::ClientConfig;
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_stream::StreamExt;
use tokio_stream::wrappers::ReceiverStream;
use tonic::body::Body;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder, Streaming};
use tonic::codegen::{BoxFuture, Service};
use tonic::metadata::MetadataMap;
use tonic::server::{NamedService, ServerStreamingService};
use tonic::transport::Endpoint;
use tonic::{Request, Response, Status};

use super::addressed::{self, is_called};
use super::follow::Stream;
use super::{Caller, MachinedError, certificates, roots, wire};
use crate::layout::{Layout, Node, TALOS_PORT};
use crate::pki;

/// The role that may call in the name of others.
const IMPERSONATOR: &str = "os:impersonator";
/// The metadata with the roles of the first caller, and with the machine that passed the call on.
const ROLE: &str = "talos-role";
const FROM: &str = "proxyfrom";
/// The lab's calls of the machine API that answer with a stream.
const STREAMED: [&str; 2] = ["/machine.MachineService/Dmesg", "/machine.MachineService/Logs"];

/// The control plane that passed this call on, if one did. The caller then gets the roles of the first caller.
pub(super) fn passed_on(caller: &mut Caller, metadata: &MetadataMap) -> Option<String> {
    if !caller.roles.iter().any(|role| role == IMPERSONATOR) {
        return None;
    }
    caller.roles = values(metadata, ROLE);
    values(metadata, FROM).pop()
}

fn values(metadata: &MetadataMap, key: &str) -> Vec<String> {
    metadata.get_all(key).iter().map(|value| value.to_str().unwrap_or_default().to_owned()).collect()
}

/// A node's way to the other machines.
#[derive(Clone)]
pub(super) struct Others {
    node: Node,
    tls: TlsConnector,
}

impl Others {
    pub(super) fn of(layout: &Layout, node: Node) -> Result<Self, MachinedError> {
        let tls = |e: rustls::Error| MachinedError::Tls(e.into());
        let path = layout.key("apid");
        let key = pki::private_key(&path).map_err(|e| MachinedError::File { path, source: e.into() })?;
        let mut config = ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
            .with_safe_default_protocol_versions()
            .map_err(tls)?
            .with_root_certificates(roots(layout)?)
            .with_client_auth_cert(certificates(&layout.certificate("apid"))?, key)
            .map_err(tls)?;
        config.alpn_protocols = vec![b"h2".to_vec()];
        Ok(Self { node, tls: TlsConnector::from(Arc::new(config)) })
    }

    /// Puts it in front of one of the node's own services.
    pub(super) fn before<S>(&self, own: S) -> Apid<S> {
        Apid { others: self.clone(), own }
    }

    /// Makes the call at one machine.
    async fn ask(&self, target: &str, call: &Call) -> Result<Streaming<Vec<u8>>, Status> {
        let failed =
            |why: String| Status::unavailable(format!("connection error: Error while dialing {target}: {why}"));
        let node = Node::every().find(|node| is_called(*node, target));
        let node = node.ok_or_else(|| failed("the lab has no such machine".to_owned()))?;
        let dial = Dial { tls: self.tls.clone(), address: (node.address(), TALOS_PORT).into() };
        let endpoint = Endpoint::from_shared(format!("http://{}", dial.address)).map_err(|e| failed(e.to_string()))?;
        let channel = endpoint.connect_with_connector(dial).await.map_err(|e| failed(e.to_string()))?;
        let mut client = tonic::client::Grpc::new(channel);
        client.ready().await.map_err(|e| failed(e.to_string()))?;
        let mut request = Request::new(call.message.clone());
        for (key, value) in call.roles.iter().map(|role| (ROLE, role.as_str())).chain([(FROM, self.node.name())]) {
            request.metadata_mut().append(key, value.parse().map_err(|_| Status::internal("a role is not ASCII"))?);
        }
        Ok(client.server_streaming(request, call.path.clone(), Raw).await?.into_inner())
    }

    /// The messages of one of several machines, each with its name. A failure is its last message.
    async fn ask_one_of_several(&self, target: &str, call: &Call, send: &mpsc::Sender<Vec<u8>>) {
        let streamed = STREAMED.contains(&call.path.path());
        let name = wire::Metadata { hostname: target.to_owned(), ..wire::Metadata::default() };
        let name = wire::Restart { metadata: Some(name) }.encode_to_vec();
        let relay = async {
            let mut answer = self.ask(target, call).await?;
            while let Some(message) = answer.message().await? {
                let named = if streamed {
                    Some([&message[..], &name].concat())
                } else {
                    addressed::with_metadata(&message, target)
                };
                // A caller who is gone ends this work.
                let _ = send.send(named.ok_or_else(|| Status::internal("unexpected message format"))?).await;
            }
            Ok(())
        };
        if let Err(status) = relay.await {
            // A message that is nothing but metadata can be read as any other.
            let failure = wire::Restart { metadata: Some(addressed::failed(target, &status)) };
            let reply = |failure| wire::RestartResponse { messages: vec![failure] }.encode_to_vec();
            let _ = send.send(if streamed { failure.encode_to_vec() } else { reply(failure) }).await;
        }
    }

    async fn ask_several(self, targets: Vec<String>, call: Call) -> Stream<Vec<u8>> {
        let (send, sent) = mpsc::channel(1);
        for target in targets {
            let (own, call, send) = (self.clone(), call.clone(), send.clone());
            tokio::spawn(async move {
                tokio::select! {
                    () = own.ask_one_of_several(&target, &call, &send) => {}
                    () = send.closed() => {}
                }
            });
        }
        drop(send);
        let messages = ReceiverStream::new(sent);
        if STREAMED.contains(&call.path.path()) {
            return Box::pin(messages.map(Ok));
        }
        // Replies that are joined are one reply with all their messages.
        Box::pin(tokio_stream::once(Ok(messages.collect::<Vec<_>>().await.concat())))
    }
}

/// What is passed on.
#[derive(Clone)]
struct Call {
    path: PathAndQuery,
    roles: Vec<String>,
    message: Vec<u8>,
}

/// Whom a call is passed on to.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Targets {
    One(String),
    Several(Vec<String>),
}

impl Targets {
    /// None where the node's own service answers, or refuses.
    fn of(node: Node, path: &str, metadata: &MetadataMap) -> Option<Self> {
        let (several, one) = (values(metadata, "nodes"), values(metadata, "node"));
        match (several.as_slice(), one.as_slice()) {
            _ if node.is_worker() => None,
            ([], []) | (_, [_, _, ..]) => None,
            ([], [name]) | ([name], _) if is_called(node, name) => None,
            ([], [name]) => Some(Self::One(name.clone())),
            _ if path.starts_with("/cosi.") => None,
            _ => Some(Self::Several(several)),
        }
    }
}

/// A service of a node, and in front of it the way to the others.
#[derive(Clone)]
pub(super) struct Apid<S> {
    others: Others,
    own: S,
}

impl<S: NamedService> NamedService for Apid<S> {
    const NAME: &'static str = S::NAME;
}

type Answering = BoxFuture<http::Response<Body>, Infallible>;

impl<S> Service<http::Request<Body>> for Apid<S>
where
    S: Service<http::Request<Body>, Error = Infallible, Future = Answering>,
{
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = Answering;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.own.poll_ready(cx)
    }

    fn call(&mut self, request: http::Request<Body>) -> Answering {
        let metadata = MetadataMap::from_headers(request.headers().clone());
        let targets = Targets::of(self.others.node, request.uri().path(), &metadata);
        let Some((targets, path)) = targets.zip(request.uri().path_and_query().cloned()) else {
            return self.own.call(request);
        };
        let passing = Passing { others: self.others.clone(), targets, path };
        Box::pin(async move { Ok(tonic::server::Grpc::new(Raw).server_streaming(passing, request).await) })
    }
}

/// One call on its way. On the wire a single reply is a stream of one message.
struct Passing {
    others: Others,
    targets: Targets,
    path: PathAndQuery,
}

impl ServerStreamingService<Vec<u8>> for Passing {
    type Response = Vec<u8>;
    type ResponseStream = Stream<Vec<u8>>;
    type Future = BoxFuture<Response<Self::ResponseStream>, Status>;

    fn call(&mut self, request: Request<Vec<u8>>) -> Self::Future {
        let roles = request.extensions().get::<Caller>().map(|caller| caller.roles.clone()).unwrap_or_default();
        let call = Call { path: self.path.clone(), roles, message: request.into_inner() };
        let (others, targets) = (self.others.clone(), self.targets.clone());
        Box::pin(async move {
            Ok(Response::new(match targets {
                Targets::One(target) => Box::pin(others.ask(&target, &call).await?) as Stream<Vec<u8>>,
                Targets::Several(targets) => others.ask_several(targets, call).await,
            }))
        })
    }
}

/// Makes the connection to one machine.
struct Dial {
    tls: TlsConnector,
    address: SocketAddr,
}

impl Service<Uri> for Dial {
    type Response = TokioIo<TlsStream<TcpStream>>;
    type Error = std::io::Error;
    type Future = BoxFuture<Self::Response, Self::Error>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<std::io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Uri) -> Self::Future {
        let (tls, address) = (self.tls.clone(), self.address);
        Box::pin(async move {
            let stream = TcpStream::connect(address).await?;
            stream.set_nodelay(true)?;
            Ok(TokioIo::new(tls.connect(address.ip().into(), stream).await?))
        })
    }
}

/// Messages as their bytes.
struct Raw;

impl Codec for Raw {
    type Encode = Vec<u8>;
    type Decode = Vec<u8>;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for Raw {
    type Item = Vec<u8>;
    type Error = Status;

    fn encode(&mut self, message: Vec<u8>, to: &mut EncodeBuf<'_>) -> Result<(), Status> {
        to.put_slice(&message);
        Ok(())
    }
}

impl Decoder for Raw {
    type Item = Vec<u8>;
    type Error = Status;

    fn decode(&mut self, from: &mut DecodeBuf<'_>) -> Result<Option<Vec<u8>>, Status> {
        Ok(Some(from.copy_to_bytes(from.remaining()).into()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn metadata(pairs: &[(&'static str, &str)]) -> MetadataMap {
        let mut metadata = MetadataMap::new();
        for (key, value) in pairs {
            metadata.append(*key, value.parse().unwrap());
        }
        metadata
    }

    #[test]
    fn only_a_control_plane_passes_on_and_only_calls_for_others() {
        let of = |node, pairs: &[_]| Targets::of(node, STREAMED[0], &metadata(pairs));
        assert_eq!(of(Node::Cp1, &[("node", "192.0.2.21")]), Some(Targets::One("192.0.2.21".to_owned())));
        let both = Targets::Several(vec!["cp1".to_owned(), "worker1".to_owned()]);
        assert_eq!(of(Node::Cp1, &[("nodes", "cp1"), ("nodes", "worker1")]), Some(both));
        for own in [&[][..], &[("node", "cp1")], &[("nodes", "192.0.2.1")], &[("node", "cp2"), ("node", "cp3")]] {
            assert_eq!(of(Node::Cp1, own), None, "{own:?}");
        }
        assert_eq!(of(Node::Worker1, &[("node", "cp1")]), None);
    }

    #[test]
    fn only_a_control_plane_calls_in_the_name_of_others() {
        let named = metadata(&[(ROLE, "os:admin"), (FROM, "cp2")]);
        let mut caller = Caller { roles: vec!["os:reader".to_owned()], peer: String::new() };
        assert_eq!((passed_on(&mut caller, &named), caller.roles.concat()), (None, "os:reader".to_owned()));
        caller.roles = vec![IMPERSONATOR.to_owned()];
        assert_eq!(passed_on(&mut caller, &named).as_deref(), Some("cp2"));
        assert_eq!(caller.roles, ["os:admin"]);
    }
}
