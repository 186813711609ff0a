//! Routes calls to a machine. A control plane's Talos API proxies a call to the machine in its `node` header.

use std::net::{IpAddr, SocketAddr};

use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::{Request, Status};

use super::hung_calls::HungCallLimiter;
use super::{TALOS_API_PORT, TalosClient};
use crate::client::grpc_connection::GrpcChannel;

/// A gRPC channel whose calls all go to one machine.
pub(super) type TalosTransport = InterceptedService<GrpcChannel, ProxyTarget>;

/// The value of the `node` header. `None` addresses the connected machine, which would dial itself if given its own
/// address.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ProxyTarget(Option<IpAddr>);

impl Interceptor for ProxyTarget {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        if let Some(node) = self.0 {
            let node = node.to_string().parse().map_err(|_| Status::invalid_argument("invalid node address"))?;
            request.metadata_mut().insert("node", node);
        }
        Ok(request)
    }
}

impl TalosClient {
    /// Makes this control plane proxy every call to `node`.
    pub fn with_proxy_target(self, node: IpAddr) -> TalosClient {
        TalosClient {
            proxy_target: ProxyTarget(Some(node)),
            hung_call_limiter: HungCallLimiter::shared_for_address(SocketAddr::new(node, TALOS_API_PORT)),
            ..self
        }
    }

    pub(super) fn transport_for_channel(&self, channel: GrpcChannel) -> TalosTransport {
        InterceptedService::new(channel, self.proxy_target)
    }
}
