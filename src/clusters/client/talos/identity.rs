//! Which machine answers at an address. defib checks this before it sends an order there.
//!
//! For an observation defib asks over a separate connection. For an order it asks again, over the same connection that
//! carries the order: behind a load balancer, or at an address that moves, two connections may lead to two machines.

use std::net::IpAddr;
use std::sync::PoisonError;
use std::time::Duration;

use defib_base::awake_time::{AwakeInstant, timeout_at};
use defib_engine::observation::{MachineIdentity, ProbeFailure, TimeoutStage};

use super::link::Link;
use super::state::{HostnameStatus, LocalMember, NodeAddresses, ReadError, SYSTEM, SystemInformation, content, told};
use super::{ActError, Talos, Trouble, detail};
use crate::client::certificate;

const HOST_NAME: &str = "hostname";

impl Talos {
    /// The identity of the machine at this address. Each call makes a new connection, because a held one still leads to
    /// the machine that answered when it was made.
    ///
    /// # Errors
    /// [`ReadError`].
    pub async fn identity(&self, deadline: Duration) -> Result<MachineIdentity, ReadError> {
        let until = AwakeInstant::now() + deadline;
        let config = self.credential.client_config(until).await?;
        let (channel, shown) = self.held.apart(&config, until).await?;
        let link = self.link(channel);
        let asked = async {
            tokio::join!(
                content::<HostnameStatus>(link.clone(), HOST_NAME),
                content::<LocalMember>(link.clone(), "local"),
                content::<SystemInformation>(link.clone(), SYSTEM),
                self.has_vip(link),
            )
        };
        let (host, member, system, holds_vip) = timeout_at(until, asked).await.map_err(|_| silent())?;
        let host: HostnameStatus = told(host)?;
        let member_id = match told::<LocalMember>(member) {
            Ok(member) => u64::from_str_radix(&member.member_id, 16).ok(),
            // Talos has no such resource while it finds its etcd unhealthy, and had none before version 1.3.
            Err(ReadError::Absent(_) | ReadError::Denied(_)) => None,
            Err(error) => return Err(error),
        };
        let certificate_name = certificate::common_name(&shown).unwrap_or_default();
        // Talos in a container has no firmware.
        let uuid = told::<SystemInformation>(system).ok().map(|system| detail(&system.uuid).to_ascii_lowercase());
        let uuid = uuid.filter(|uuid| !uuid.is_empty());
        Ok(MachineIdentity { host_name: detail(&host.hostname), certificate_name, member_id, holds_vip, uuid })
    }

    /// Whether the machine has the cluster's VIP now. None if the cluster has none, or if the machine does not say.
    async fn has_vip(&self, link: Link) -> Option<bool> {
        let vip = match self.vip? {
            IpAddr::V4(vip) => vip.octets().to_vec(),
            IpAddr::V6(vip) => vip.octets().to_vec(),
        };
        let addresses = told::<NodeAddresses>(content::<NodeAddresses>(link, "current").await).ok()?;
        Some(addresses.addresses.iter().any(|one| one.ip == vip))
    }

    /// Checks that the machine at the other end of this connection is the intended one, if its name is configured.
    pub(super) async fn is_meant(&self, link: &Link, until: AwakeInstant) -> Result<(), ActError> {
        let Some(meant) = &self.name else { return Ok(()) };
        let asked = timeout_at(until, content::<HostnameStatus>(link.clone(), HOST_NAME)).await;
        let host = asked.map_err(|_| silent()).and_then(told::<HostnameStatus>);
        let host = host.map_err(|error| ActError::NotSent(error.into()))?;
        let who = MachineIdentity { host_name: detail(&host.hostname), ..MachineIdentity::default() };
        let first = self.first_name.lock().unwrap_or_else(PoisonError::into_inner).clone();
        if who.matches_node(meant) || first.is_some_and(|first| who.matches_node(&first)) {
            return Ok(());
        }
        Err(ActError::AnotherMachine { meant: meant.clone(), answers: who.host_name })
    }
}

fn silent() -> ReadError {
    Trouble::from(ProbeFailure::Timeout(TimeoutStage::Response)).into()
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;
    use std::sync::{Arc, Mutex};

    use http_body_util::{BodyExt, Full};
    use hyper::body::{Bytes, Incoming};
    use hyper::server::conn::http2;
    use hyper::service::service_fn;
    use hyper::{HeaderMap, Request, Response};
    use hyper_util::rt::{TokioExecutor, TokioIo};
    use prost::Message;

    use super::super::wire::state::{GetRequest, GetResponse, Resource, Spec};
    use super::*;
    use crate::client::kept::Kept;
    use crate::client::testing::{Authority, LOOPBACK, Server};
    use crate::client::tls::Files;

    const WITHIN: Duration = Duration::from_secs(10);

    /// A machine that gives its identity, and records every other request.
    async fn cp1(authority: &Authority) -> (Server, Arc<Mutex<Vec<String>>>) {
        let others = Arc::new(Mutex::new(Vec::new()));
        let heard = Arc::clone(&others);
        let server = Server::tls(authority.server(LOOPBACK, 2100), move |stream| {
            let heard = Arc::clone(&heard);
            let answer = service_fn(move |request| answer(request, Arc::clone(&heard)));
            // Each connection has a task of its own, because one is held while the next is made.
            tokio::spawn(http2::Builder::new(TokioExecutor::new()).serve_connection(TokioIo::new(stream), answer));
            std::future::ready(())
        })
        .await;
        (server, others)
    }

    async fn answer(
        request: Request<Incoming>,
        others: Arc<Mutex<Vec<String>>>,
    ) -> Result<Response<impl hyper::body::Body<Data = Bytes, Error = Infallible>>, Infallible> {
        let path = request.uri().path().to_owned();
        let body = request.into_body().collect().await.map(|body| body.to_bytes()).unwrap_or_default();
        let asked = GetRequest::decode(body.get(5..).unwrap_or_default()).unwrap_or_default();
        // As Talos's own code writes them.
        let (code, content) = match (path.as_str(), asked.id.as_str()) {
            ("/cosi.resource.State/Get", HOST_NAME) => (0, &b"\x0a\x03cp1"[..]),
            ("/cosi.resource.State/Get", "local") => (0, &b"\x0a\x100000000052c0d3c9"[..]),
            ("/cosi.resource.State/Get", SYSTEM) => (0, &b"\x2a\x2400000000-0000-4000-8000-0000000001AB"[..]),
            _ => {
                others.lock().unwrap().push(path);
                (12, &[][..])
            }
        };
        let spec = Some(Spec { proto_spec: content.to_vec(), yaml_spec: String::new() });
        let message = GetResponse { resource: Some(Resource { spec, ..Resource::default() }) }.encode_to_vec();
        let length = u32::try_from(message.len()).unwrap().to_be_bytes();
        let trailers = HeaderMap::from_iter([("grpc-status".parse().unwrap(), code.into())]);
        let body = Full::new(Bytes::from([&[0][..], &length, &message].concat()));
        let response = Response::builder().header("content-type", "application/grpc");
        Ok(response.body(body.with_trailers(std::future::ready(Some(Ok(trailers))))).unwrap())
    }

    fn talos(authority: &Authority, server: &Server) -> (Talos, tempfile::TempDir) {
        let folder = tempfile::tempdir().unwrap();
        let files = Files::new(&authority.credential(folder.path()));
        (Talos::new(Arc::new(Kept::new(files)), server.address), folder)
    }

    #[tokio::test]
    async fn a_machine_says_who_it_is() {
        let authority = Authority::new();
        let (server, _) = cp1(&authority).await;
        let (talos, _folder) = talos(&authority, &server);
        let who = talos.identity(WITHIN).await.unwrap();
        assert_eq!((who.host_name.as_str(), who.member_id), ("cp1", Some(0x52c0_d3c9)));
        assert_eq!(who.uuid.as_deref(), Some("00000000-0000-4000-8000-0000000001ab"));
        assert!(!who.certificate_name.is_empty(), "the certificate is the one of this connection");
    }

    #[tokio::test]
    async fn an_order_is_not_sent_to_another_machine_than_the_one_that_is_meant() {
        let authority = Authority::new();
        let (server, orders) = cp1(&authority).await;
        let (talos, _folder) = talos(&authority, &server);
        let talos = talos.called("cp2");
        let error = talos.restart_service("kubelet", tokio::time::Instant::now() + WITHIN, WITHIN).await.unwrap_err();
        assert_eq!(error.to_string(), "nothing was sent: cp1 answers at the address of cp2");
        assert!(orders.lock().unwrap().is_empty());
        let talos = talos.called("cp1.example.com");
        let error = talos.restart_service("kubelet", tokio::time::Instant::now() + WITHIN, WITHIN).await.unwrap_err();
        assert!(matches!(error, ActError::Refused(_)), "{error:?}");
        assert_eq!(*orders.lock().unwrap(), ["/machine.MachineService/ServiceRestart"]);
    }

    #[tokio::test]
    async fn a_node_with_a_name_of_its_own_gets_orders_under_its_first_host_name() {
        let authority = Authority::new();
        let (server, orders) = cp1(&authority).await;
        let (talos, _folder) = talos(&authority, &server);
        let talos = talos.called("rack-7");
        for (first, sent) in [(None, 0), (Some("cp2"), 0), (Some("cp1"), 1)] {
            talos.known_as(first);
            talos.restart_service("kubelet", tokio::time::Instant::now() + WITHIN, WITHIN).await.unwrap_err();
            assert_eq!(orders.lock().unwrap().len(), sent, "{first:?}");
        }
    }
}
