//! Proxies calls to other machines from a control plane node, like Talos's apid (internal/app/apid).
//!
//! The proxy calls the other machine's API with its own certificate and forwards its caller's roles. With `node`, the
//! response is returned unchanged. With `nodes`, each machine's response carries its name, and a failure is embedded in
//! an OK reply. Messages are forwarded as bytes. Does not reuse connections or reach machines outside the lab.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::{Context, Poll};

use hyper::http::uri::PathAndQuery;
use hyper::http::{self, Uri};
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

use super::node_routing::{self, matches_node};
use super::watch_and_log_streams::GrpcMessageStream;
use super::{CallerIdentity, MachinedError, load_certificates, load_talos_ca_roots, proto};
use crate::layout::{LabLayout, LabNode, TALOS_PORT};
use crate::pki;

/// The role that may call on behalf of others.
const IMPERSONATOR_ROLE: &str = "os:impersonator";
/// The metadata keys for the original caller's roles and for the proxying machine.
const ROLE_KEY: &str = "talos-role";
const PROXY_FROM_KEY: &str = "proxyfrom";
/// The lab's machine API methods that respond with a stream.
const STREAMING_METHODS: [&str; 2] = ["/machine.MachineService/Dmesg", "/machine.MachineService/Logs"];

/// Returns the control plane node that proxied this call, if any, and then gives `caller` the original caller's roles.
pub(super) fn apply_impersonation(caller: &mut CallerIdentity, metadata: &MetadataMap) -> Option<String> {
    if !caller.roles.iter().any(|role| role == IMPERSONATOR_ROLE) {
        return None;
    }
    caller.roles = metadata_values(metadata, ROLE_KEY);
    metadata_values(metadata, PROXY_FROM_KEY).pop()
}

fn metadata_values(metadata: &MetadataMap, key: &str) -> Vec<String> {
    metadata.get_all(key).iter().map(|value| value.to_str().unwrap_or_default().to_owned()).collect()
}

/// A node's client for proxying calls to the other machines.
#[derive(Clone)]
pub(super) struct ApidProxy {
    node: LabNode,
    tls: TlsConnector,
}

impl ApidProxy {
    pub(super) fn new(layout: &LabLayout, node: LabNode) -> Result<Self, MachinedError> {
        let tls_error = |e: rustls::Error| MachinedError::Tls(e.into());
        let path = layout.key_file("apid");
        let key = pki::load_private_key(&path).map_err(|e| MachinedError::File { path, source: e.into() })?;
        let mut config = ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
            .with_safe_default_protocol_versions()
            .map_err(tls_error)?
            .with_root_certificates(load_talos_ca_roots(layout)?)
            .with_client_auth_cert(load_certificates(&layout.certificate_file("apid"))?, key)
            .map_err(tls_error)?;
        config.alpn_protocols = vec![b"h2".to_vec()];
        Ok(Self { node, tls: TlsConnector::from(Arc::new(config)) })
    }

    /// Wraps one of the node's own services with this proxy.
    pub(super) fn wrap_service<S>(&self, inner: S) -> ApidService<S> {
        ApidService { proxy: self.clone(), inner }
    }

    /// Forwards the call to one machine.
    async fn forward(&self, target: &str, call: &ProxiedCall) -> Result<Streaming<Vec<u8>>, Status> {
        let dial_error =
            |reason: String| Status::unavailable(format!("connection error: Error while dialing {target}: {reason}"));
        let node = LabNode::all().find(|node| matches_node(*node, target));
        let node = node.ok_or_else(|| dial_error("the lab has no such machine".to_owned()))?;
        let connector = MachineConnector { tls: self.tls.clone(), address: (node.address(), TALOS_PORT).into() };
        let endpoint =
            Endpoint::from_shared(format!("http://{}", connector.address)).map_err(|e| dial_error(e.to_string()))?;
        let channel = endpoint.connect_with_connector(connector).await.map_err(|e| dial_error(e.to_string()))?;
        let mut client = tonic::client::Grpc::new(channel);
        client.ready().await.map_err(|e| dial_error(e.to_string()))?;
        let mut request = Request::new(call.message.clone());
        for (key, value) in
            call.roles.iter().map(|role| (ROLE_KEY, role.as_str())).chain([(PROXY_FROM_KEY, self.node.name())])
        {
            request.metadata_mut().append(key, value.parse().map_err(|_| Status::internal("a role is not ASCII"))?);
        }
        Ok(client.server_streaming(request, call.path.clone(), RawCodec).await?.into_inner())
    }

    /// Forwards the call to one of several machines and tags each message with its name. A failure becomes its last
    /// message.
    async fn forward_tagged(&self, target: &str, call: &ProxiedCall, sender: &mpsc::Sender<Vec<u8>>) {
        let streamed = STREAMING_METHODS.contains(&call.path.path());
        let metadata = proto::Metadata { hostname: target.to_owned(), ..proto::Metadata::default() };
        // `Restart` has only the metadata field that all Talos messages share, so it can be appended to any of them.
        let encoded_metadata = proto::Restart { metadata: Some(metadata) }.encode_to_vec();
        let relay = async {
            let mut stream = self.forward(target, call).await?;
            while let Some(message) = stream.message().await? {
                let tagged = if streamed {
                    Some([&message[..], &encoded_metadata].concat())
                } else {
                    node_routing::add_reply_metadata(&message, target)
                };
                // If the caller has disconnected, the task is canceled.
                let _ = sender.send(tagged.ok_or_else(|| Status::internal("unexpected message format"))?).await;
            }
            Ok(())
        };
        if let Err(status) = relay.await {
            // A message with only metadata decodes as any other message type.
            let failure = proto::Restart { metadata: Some(node_routing::failure_metadata(target, &status)) };
            let reply = |failure| proto::RestartResponse { messages: vec![failure] }.encode_to_vec();
            let _ = sender.send(if streamed { failure.encode_to_vec() } else { reply(failure) }).await;
        }
    }

    async fn fan_out(self, targets: Vec<String>, call: ProxiedCall) -> GrpcMessageStream<Vec<u8>> {
        let (sender, receiver) = mpsc::channel(1);
        for target in targets {
            let proxy = self.clone();
            let call = call.clone();
            let sender = sender.clone();
            tokio::spawn(async move {
                tokio::select! {
                    () = proxy.forward_tagged(&target, &call, &sender) => {}
                    () = sender.closed() => {}
                }
            });
        }
        drop(sender);
        let messages = ReceiverStream::new(receiver);
        if STREAMING_METHODS.contains(&call.path.path()) {
            return Box::pin(messages.map(Ok));
        }
        // Concatenated replies decode as one reply with all their messages.
        Box::pin(tokio_stream::once(Ok(messages.collect::<Vec<_>>().await.concat())))
    }
}

#[derive(Clone)]
struct ProxiedCall {
    path: PathAndQuery,
    roles: Vec<String>,
    message: Vec<u8>,
}

/// The machines that a call is proxied to.
#[derive(Clone, Debug, PartialEq, Eq)]
enum ProxyTargets {
    One(String),
    Several(Vec<String>),
}

impl ProxyTargets {
    /// Returns `None` if the node's own service handles or rejects the call.
    fn from_metadata(node: LabNode, path: &str, metadata: &MetadataMap) -> Option<Self> {
        let nodes = metadata_values(metadata, "nodes");
        let single = metadata_values(metadata, "node");
        if node.is_worker() {
            return None;
        }
        match (nodes.as_slice(), single.as_slice()) {
            ([], []) | (_, [_, _, ..]) => None,
            ([], [name]) | ([name], _) if matches_node(node, name) => None,
            ([], [name]) => Some(Self::One(name.clone())),
            // Talos does not fan out calls to its resource API (COSI).
            _ if path.starts_with("/cosi.") => None,
            _ => Some(Self::Several(nodes)),
        }
    }
}

/// A node's gRPC service with the proxy in front of it.
#[derive(Clone)]
pub(super) struct ApidService<S> {
    proxy: ApidProxy,
    inner: S,
}

impl<S: NamedService> NamedService for ApidService<S> {
    const NAME: &'static str = S::NAME;
}

type GrpcResponseFuture = BoxFuture<http::Response<Body>, Infallible>;

impl<S> Service<http::Request<Body>> for ApidService<S>
where
    S: Service<http::Request<Body>, Error = Infallible, Future = GrpcResponseFuture>,
{
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = GrpcResponseFuture;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, request: http::Request<Body>) -> GrpcResponseFuture {
        let metadata = MetadataMap::from_headers(request.headers().clone());
        let targets = ProxyTargets::from_metadata(self.proxy.node, request.uri().path(), &metadata);
        let (Some(targets), Some(path)) = (targets, request.uri().path_and_query().cloned()) else {
            return self.inner.call(request);
        };
        let handler = ProxyCallHandler { proxy: self.proxy.clone(), targets, path };
        Box::pin(async move { Ok(tonic::server::Grpc::new(RawCodec).server_streaming(handler, request).await) })
    }
}

/// Handles one proxied call. On the wire, a unary reply is a stream of one message.
struct ProxyCallHandler {
    proxy: ApidProxy,
    targets: ProxyTargets,
    path: PathAndQuery,
}

impl ServerStreamingService<Vec<u8>> for ProxyCallHandler {
    type Response = Vec<u8>;
    type ResponseStream = GrpcMessageStream<Vec<u8>>;
    type Future = BoxFuture<Response<Self::ResponseStream>, Status>;

    fn call(&mut self, request: Request<Vec<u8>>) -> Self::Future {
        let roles = request.extensions().get::<CallerIdentity>().map(|caller| caller.roles.clone()).unwrap_or_default();
        let call = ProxiedCall { path: self.path.clone(), roles, message: request.into_inner() };
        let proxy = self.proxy.clone();
        let targets = self.targets.clone();
        Box::pin(async move {
            Ok(Response::new(match targets {
                ProxyTargets::One(target) => {
                    Box::pin(proxy.forward(&target, &call).await?) as GrpcMessageStream<Vec<u8>>
                }
                ProxyTargets::Several(targets) => proxy.fan_out(targets, call).await,
            }))
        })
    }
}

/// Opens the TLS connection to one machine.
struct MachineConnector {
    tls: TlsConnector,
    address: SocketAddr,
}

impl Service<Uri> for MachineConnector {
    type Response = TokioIo<TlsStream<TcpStream>>;
    type Error = std::io::Error;
    type Future = BoxFuture<Self::Response, Self::Error>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<std::io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Uri) -> Self::Future {
        let tls = self.tls.clone();
        let address = self.address;
        Box::pin(async move {
            let stream = TcpStream::connect(address).await?;
            stream.set_nodelay(true)?;
            Ok(TokioIo::new(tls.connect(address.ip().into(), stream).await?))
        })
    }
}

/// A codec that passes messages through as bytes.
struct RawCodec;

impl Codec for RawCodec {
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

impl Encoder for RawCodec {
    type Item = Vec<u8>;
    type Error = Status;

    fn encode(&mut self, message: Vec<u8>, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.put_slice(&message);
        Ok(())
    }
}

impl Decoder for RawCodec {
    type Item = Vec<u8>;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Vec<u8>>, Status> {
        Ok(Some(buffer.copy_to_bytes(buffer.remaining()).into()))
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
    fn only_control_plane_proxies_and_only_for_other_nodes() {
        let targets_for = |node, pairs: &[_]| ProxyTargets::from_metadata(node, STREAMING_METHODS[0], &metadata(pairs));
        assert_eq!(
            targets_for(LabNode::Cp1, &[("node", "192.0.2.21")]),
            Some(ProxyTargets::One("192.0.2.21".to_owned()))
        );
        let both = ProxyTargets::Several(vec!["cp1".to_owned(), "worker1".to_owned()]);
        assert_eq!(targets_for(LabNode::Cp1, &[("nodes", "cp1"), ("nodes", "worker1")]), Some(both));
        for local in [&[][..], &[("node", "cp1")], &[("nodes", "192.0.2.1")], &[("node", "cp2"), ("node", "cp3")]] {
            assert_eq!(targets_for(LabNode::Cp1, local), None, "{local:?}");
        }
        assert_eq!(targets_for(LabNode::Worker1, &[("node", "cp1")]), None);
    }

    #[test]
    fn only_impersonator_role_may_forward_roles() {
        let forwarded = metadata(&[(ROLE_KEY, "os:admin"), (PROXY_FROM_KEY, "cp2")]);
        let mut caller = CallerIdentity { roles: vec!["os:reader".to_owned()], peer_address: String::new() };
        assert_eq!(
            (apply_impersonation(&mut caller, &forwarded), caller.roles.concat()),
            (None, "os:reader".to_owned())
        );
        caller.roles = vec![IMPERSONATOR_ROLE.to_owned()];
        assert_eq!(apply_impersonation(&mut caller, &forwarded).as_deref(), Some("cp2"));
        assert_eq!(caller.roles, ["os:admin"]);
    }
}
