//! Identifies the machine that responds at an address. defib checks this before it sends a mutating call.
//!
//! An observation uses a separate connection. A mutating call repeats the check on the connection that carries the
//! call: behind a load balancer or at a floating address, two connections may reach different machines.
//!
//! COSI is Talos's resource API.

use std::net::IpAddr;
use std::sync::PoisonError;
use std::time::Duration;

use defib_engine::observation::{MachineIdentity, ProbeFailure, TimeoutStage};
use defib_system::timeout_clock::{StallExcludingInstant, timeout_at};
use defib_transport::certificate;

use super::cosi_resources::{
    AddressStatus, CosiReadError, HostnameStatus, LocalMember, NodeAddresses, SYSTEM_INFO_ID, SystemInformation,
    decode_resource_spec, fetch_resource_spec,
};
use super::transport::TalosTransport;
use super::{ProbeError, TalosActionError, TalosClient, sanitize_server_text};

// The IDs of COSI resources.
const HOSTNAME_ID: &str = "hostname";
const LOCAL_MEMBER_ID: &str = "local";
const CURRENT_ADDRESSES_ID: &str = "current";

#[derive(Clone, Copy, PartialEq)]
enum VipLocation {
    Interface,
    Loopback,
    Elsewhere,
}

impl TalosClient {
    /// Returns the identity of the machine at this address. Opens a new connection for each call, because a cached one
    /// still leads to the machine that accepted it.
    ///
    /// # Errors
    /// [`CosiReadError`].
    pub async fn machine_identity(&self, timeout: Duration) -> Result<MachineIdentity, CosiReadError> {
        let deadline = StallExcludingInstant::now() + timeout;
        let config = self.credential.client_config(deadline).await?;
        let (channel, server_certificate) = self.connection.connect_uncached(&config, deadline).await?;
        let transport = self.transport_for_channel(channel);
        let query = async {
            tokio::join!(
                fetch_resource_spec::<HostnameStatus>(transport.clone(), HOSTNAME_ID),
                fetch_resource_spec::<LocalMember>(transport.clone(), LOCAL_MEMBER_ID),
                fetch_resource_spec::<SystemInformation>(transport.clone(), SYSTEM_INFO_ID),
                self.locate_vip(transport),
            )
        };
        let (host, member, system, vip_location) = timeout_at(deadline, query).await.map_err(|_| response_timeout())?;
        let host: HostnameStatus = decode_resource_spec(host)?;
        // `LocalMember` is Talos's resource for this machine's own etcd member.
        let etcd_member_id = match decode_resource_spec::<LocalMember>(member) {
            Ok(member) => u64::from_str_radix(&member.member_id, 16).ok(),
            // Talos has no such resource while it finds its etcd unhealthy, and had none before version 1.3.
            Err(CosiReadError::NotFound(_) | CosiReadError::DeniedOrUnknownType(_)) => None,
            Err(error) => return Err(error),
        };
        let certificate_common_name = certificate::common_name(&server_certificate).unwrap_or_default();
        // Talos in a container has no firmware.
        let system = decode_resource_spec::<SystemInformation>(system).unwrap_or_default();
        let firmware_uuid = sanitize_server_text(&system.uuid).to_ascii_lowercase();
        let firmware_uuid = if firmware_uuid.is_empty() { None } else { Some(firmware_uuid) };
        Ok(MachineIdentity {
            host_name: sanitize_server_text(&host.hostname),
            certificate_common_name,
            etcd_member_id,
            holds_vip: vip_location.map(|location| location != VipLocation::Elsewhere),
            is_vip_on_loopback: vip_location == Some(VipLocation::Loopback),
            vip_interface: None,
            firmware_uuid,
        })
    }

    /// `None` if there is no VIP or the query fails.
    async fn locate_vip(&self, transport: TalosTransport) -> Option<VipLocation> {
        let address = self.vip?;
        let vip = match address {
            IpAddr::V4(vip) => vip.octets().to_vec(),
            IpAddr::V6(vip) => vip.octets().to_vec(),
        };
        let addresses = decode_resource_spec::<NodeAddresses>(
            fetch_resource_spec::<NodeAddresses>(transport.clone(), CURRENT_ADDRESSES_ID).await,
        )
        .ok()?;
        if addresses.addresses.iter().any(|address| address.ip == vip) {
            return Some(VipLocation::Interface);
        }
        // That list omits an address with host scope, as kube-vip adds it for BGP.
        let id = format!("lo/{address}/{}", vip.len() * 8);
        let is_on_loopback = fetch_resource_spec::<AddressStatus>(transport, &id).await.is_ok();
        Some(if is_on_loopback { VipLocation::Loopback } else { VipLocation::Elsewhere })
    }

    /// Verifies that this connection leads to the expected machine, if a hostname is configured.
    pub(super) async fn verify_hostname(
        &self,
        transport: &TalosTransport,
        deadline: StallExcludingInstant,
    ) -> Result<(), TalosActionError> {
        let Some(expected) = &self.expected_hostname else { return Ok(()) };
        let query = timeout_at(deadline, fetch_resource_spec::<HostnameStatus>(transport.clone(), HOSTNAME_ID)).await;
        let host = query.map_err(|_| response_timeout()).and_then(decode_resource_spec::<HostnameStatus>);
        let host = host.map_err(|error| TalosActionError::NotSent(error.into()))?;
        let identity =
            MachineIdentity { host_name: sanitize_server_text(&host.hostname), ..MachineIdentity::default() };
        let accepted = self.accepted_hostname.lock().unwrap_or_else(PoisonError::into_inner).clone();
        if identity.has_hostname_of_node(expected) || accepted.is_some_and(|name| identity.has_hostname_of_node(&name))
        {
            return Ok(());
        }
        Err(TalosActionError::WrongMachine { expected_hostname: expected.clone(), actual_hostname: identity.host_name })
    }
}

fn response_timeout() -> CosiReadError {
    ProbeError::from(ProbeFailure::Timeout(TimeoutStage::Response)).into()
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;
    use std::sync::{Arc, Mutex};

    use defib_transport::credential_cache::CredentialCache;
    use defib_transport::testing::{LOOPBACK, LoopbackServer, TestCa};
    use defib_transport::tls::PemCredentialLoader;
    use http_body_util::{BodyExt, Full};
    use hyper::body::{Bytes, Incoming};
    use hyper::server::conn::http2;
    use hyper::service::service_fn;
    use hyper::{HeaderMap, Request, Response};
    use hyper_util::rt::{TokioExecutor, TokioIo};
    use prost::Message;

    use super::super::wire::state::{GetRequest, GetResponse, Resource, Spec};
    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(10);
    const CERTIFICATE_EXPIRY_YEAR: i32 = 2100;
    const GRPC_OK: i32 = 0;
    const GRPC_UNIMPLEMENTED: i32 = 12;

    /// Starts a fake machine named cp1 that serves its identity and records every other request.
    async fn start_cp1(ca: &TestCa) -> (LoopbackServer, Arc<Mutex<Vec<String>>>) {
        let other_calls = Arc::new(Mutex::new(Vec::new()));
        let recorder = Arc::clone(&other_calls);
        let server = LoopbackServer::start_tls(ca.mtls_acceptor(LOOPBACK, CERTIFICATE_EXPIRY_YEAR), move |stream| {
            let recorder = Arc::clone(&recorder);
            let service = service_fn(move |request| respond(request, Arc::clone(&recorder)));
            // Each connection gets its own task, because one stays open while the next is made.
            tokio::spawn(http2::Builder::new(TokioExecutor::new()).serve_connection(TokioIo::new(stream), service));
            std::future::ready(())
        })
        .await;
        (server, other_calls)
    }

    async fn respond(
        request: Request<Incoming>,
        other_calls: Arc<Mutex<Vec<String>>>,
    ) -> Result<Response<impl hyper::body::Body<Data = Bytes, Error = Infallible>>, Infallible> {
        let path = request.uri().path().to_owned();
        let body = request.into_body().collect().await.map(|body| body.to_bytes()).unwrap_or_default();
        // A gRPC message follows a five-byte prefix: a compression flag and the length.
        let get_request = GetRequest::decode(body.get(5..).unwrap_or_default()).unwrap_or_default();
        // The bytes as Talos encodes them.
        let (code, content) = match (path.as_str(), get_request.id.as_str()) {
            ("/cosi.resource.State/Get", HOSTNAME_ID) => (GRPC_OK, &b"\x0a\x03cp1"[..]),
            ("/cosi.resource.State/Get", LOCAL_MEMBER_ID) => (GRPC_OK, &b"\x0a\x100000000052c0d3c9"[..]),
            ("/cosi.resource.State/Get", SYSTEM_INFO_ID) => {
                (GRPC_OK, &b"\x2a\x2400000000-0000-4000-8000-0000000001AB"[..])
            }
            _ => {
                other_calls.lock().unwrap().push(path);
                (GRPC_UNIMPLEMENTED, &[][..])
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

    fn talos_client(ca: &TestCa, server: &LoopbackServer) -> (TalosClient, tempfile::TempDir) {
        let directory = tempfile::tempdir().unwrap();
        let loader = PemCredentialLoader::new(&ca.write_client_credential(directory.path()));
        (TalosClient::new(Arc::new(CredentialCache::new(loader)), server.address), directory)
    }

    #[tokio::test]
    async fn reads_machine_identity() {
        let ca = TestCa::new();
        let (server, _) = start_cp1(&ca).await;
        let (talos, _directory) = talos_client(&ca, &server);
        let identity = talos.machine_identity(TIMEOUT).await.unwrap();
        assert_eq!((identity.host_name.as_str(), identity.etcd_member_id), ("cp1", Some(0x52c0_d3c9)));
        assert_eq!(identity.firmware_uuid.as_deref(), Some("00000000-0000-4000-8000-0000000001ab"));
        assert!(!identity.certificate_common_name.is_empty(), "the server certificate should be read");
    }

    #[tokio::test]
    async fn does_not_send_action_to_wrong_machine() {
        let ca = TestCa::new();
        let (server, calls) = start_cp1(&ca).await;
        let (talos, _directory) = talos_client(&ca, &server);
        let talos = talos.with_expected_hostname("cp2");
        let error = talos.restart_service("kubelet", tokio::time::Instant::now() + TIMEOUT, TIMEOUT).await.unwrap_err();
        assert_eq!(error.to_string(), "request not sent because the address of cp2 belongs to cp1");
        assert!(calls.lock().unwrap().is_empty());
        let talos = talos.with_expected_hostname("cp1.example.com");
        let error = talos.restart_service("kubelet", tokio::time::Instant::now() + TIMEOUT, TIMEOUT).await.unwrap_err();
        assert!(matches!(error, TalosActionError::Refused(_)), "{error:?}");
        assert_eq!(*calls.lock().unwrap(), ["/machine.MachineService/ServiceRestart"]);
    }

    #[tokio::test]
    async fn sends_action_to_node_with_recorded_hostname() {
        let ca = TestCa::new();
        let (server, calls) = start_cp1(&ca).await;
        let (talos, _directory) = talos_client(&ca, &server);
        let talos = talos.with_expected_hostname("rack-7");
        for (recorded, sent) in [(None, 0), (Some("cp2"), 0), (Some("cp1"), 1)] {
            talos.set_accepted_hostname(recorded);
            talos.restart_service("kubelet", tokio::time::Instant::now() + TIMEOUT, TIMEOUT).await.unwrap_err();
            assert_eq!(calls.lock().unwrap().len(), sent, "{recorded:?}");
        }
    }
}
