//! A client for a single etcd member.
//!
//! etcd-client speaks the protocol over defib's own connection ([`CachedGrpcConnection`]), because its own would
//! balance over several members and reconnect automatically. defib builds the client once per connection, because it
//! contains a client for each of etcd's services. The size of a response is limited. Calls that modify etcd are in
//! `maintenance`.

mod kubernetes_key_prefix;
mod leader_election_leases;
mod maintenance;
pub mod new_workloads;
mod node_leases;
mod node_object_reads;
mod storage_encoding;

pub use node_object_reads::stored_node_address;

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use defib_engine::observation::{
    ClusterUid, EtcdDataVersion, EtcdMember, EtcdMembers, EtcdStatus, ProbeFailure, TimeoutStage,
};
use defib_formats::sanitize::sanitize_server_text;
use defib_system::timeout_clock;
use defib_transport::ProbeError;
use defib_transport::credential_cache::CredentialCache;
use etcd_client::{Channel, Client, Error, GetOptions, GetResponse};
use http_body_util::{LengthLimitError, Limited};
use tonic::body::Body;
use tonic::codegen::http;
use tonic::{Code, Status};
use tower::util::BoxCloneSyncService;
use tower::{Service, service_fn};

use super::disconnect_detection::DisconnectCallback;
use super::grpc_connection::{CachedGrpcConnection, GrpcChannel, classify_grpc_status};

/// The key that probes read, whose UID identifies the cluster. With another key prefix, it does not exist.
const CLUSTER_IDENTITY_KEY: &str = "/registry/namespaces/kube-system";
/// Takes its place if it cannot be read. It need not exist, because any response proves that reads work.
const READ_PROBE_KEY: &str = "defib/probe";
/// The maximum size of a response. A Node object that lists fifty images takes a quarter of it.
const MAX_RESPONSE_BYTES: usize = 256 * 1024;
/// At most this many errors of a member are kept.
const MAX_MEMBER_ERRORS: usize = 16;
/// At most this many members of a cluster are kept; etcd recommends seven at most.
pub(super) const MAX_MEMBERS: usize = 64;
/// At most this many addresses of one member are kept.
const MAX_URLS: usize = 16;

/// The consistency level of a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadConsistency {
    /// Served from this member's own store.
    Serializable,
    /// A quorum confirms that the response is up to date.
    Linearizable,
}

/// A client for one member of an etcd cluster.
#[derive(Debug)]
pub struct EtcdMemberClient {
    credential: Arc<CredentialCache>,
    connection: CachedGrpcConnection<Arc<Client>>,
    node_lease_tracker: Mutex<node_leases::NodeLeaseTracker>,
    leader_lease_tracker: Mutex<leader_election_leases::LeaderLeaseTracker>,
    /// Whether Kubernetes keys were found under the default prefix.
    has_registry_keys: AtomicBool,
    /// etcd's own authorization forbids reading [`CLUSTER_IDENTITY_KEY`], or its value is too large.
    is_identity_unreadable: AtomicBool,
}

impl EtcdMemberClient {
    /// Creates a client for the member with this client address. Does not dial yet.
    pub fn new(credential: Arc<CredentialCache>, address: SocketAddr) -> EtcdMemberClient {
        let connection = CachedGrpcConnection::with_client_factory(address, |channel| Box::pin(build_client(channel)));
        EtcdMemberClient {
            credential,
            connection,
            node_lease_tracker: Mutex::default(),
            leader_lease_tracker: Mutex::default(),
            has_registry_keys: AtomicBool::new(false),
            is_identity_unreadable: AtomicBool::new(false),
        }
    }

    /// Sets the callback for when the cached connection ends unexpectedly.
    pub fn with_disconnect_callback(self, on_disconnect: DisconnectCallback) -> EtcdMemberClient {
        EtcdMemberClient { connection: self.connection.with_disconnect_callback(on_disconnect), ..self }
    }

    /// Sends a request over the cached connection, or over a new one.
    async fn send_request<T, F: Future<Output = Result<T, Status>>>(
        &self,
        timeout: Duration,
        request: impl Fn(Arc<Client>) -> F,
    ) -> Result<T, ProbeError> {
        self.connection.call(|deadline| self.credential.client_config(deadline), timeout, request).await
    }

    /// Returns the member's status. Works without a quorum.
    ///
    /// # Errors
    /// [`ProbeError`].
    pub async fn status(&self, timeout: Duration) -> Result<EtcdStatus, ProbeError> {
        self.send_request(timeout, |client| async move {
            let response = client.maintenance_client().status().await.map_err(to_grpc_status)?;
            let header = response.header();
            Ok(EtcdStatus {
                cluster_id: header.map_or(0, etcd_client::ResponseHeader::cluster_id),
                member_id: header.map_or(0, etcd_client::ResponseHeader::member_id),
                leader_id: response.leader(),
                raft_term: response.raft_term(),
                raft_index: response.raft_index(),
                raft_applied_index: response.raft_applied_index(),
                db_size_bytes: u64::try_from(response.db_size()).unwrap_or(0),
                db_in_use_bytes: u64::try_from(response.raft_used_db_size()).unwrap_or(0),
                is_learner: response.is_learner(),
                errors: truncate_member_errors(response.errors()),
                version: sanitize_server_text(response.version()),
            })
        })
        .await
    }

    /// Asks for the status as a new client would. In TLS 1.3, only a response shows that the server has accepted it.
    pub(crate) async fn status_over_new_connection(&self, timeout: Duration) -> Result<(), ProbeError> {
        EtcdMemberClient::new(Arc::clone(&self.credential), self.connection.address).status(timeout).await.map(drop)
    }

    /// The members of the cluster, from this member's own store. This works without a quorum.
    ///
    /// # Errors
    /// [`ProbeError`].
    pub async fn list_members(&self, timeout: Duration) -> Result<EtcdMembers, ProbeError> {
        self.send_request(timeout, |client| async move {
            // etcd-client asks for the serializable form.
            let response = client.cluster_client().member_list().await.map_err(to_grpc_status)?;
            let member = |member: &etcd_client::Member| EtcdMember {
                id: member.id(),
                name: sanitize_server_text(member.name()),
                is_learner: member.is_learner(),
                peer_urls: truncate_member_urls(member.peer_urls()),
                client_urls: truncate_member_urls(member.client_urls()),
            };
            Ok(EtcdMembers {
                cluster_id: response.header().map_or(0, etcd_client::ResponseHeader::cluster_id),
                members: response.members().iter().take(MAX_MEMBERS).map(member).collect(),
                probed_address: Some(self.connection.host()),
            })
        })
        .await
    }

    /// Returns the address of the member's host.
    pub(crate) fn host(&self) -> String {
        self.connection.host()
    }

    /// Reads one key, and returns the version of the member's data.
    ///
    /// # Errors
    /// [`ProbeError`]. A lost quorum shows as a timeout or, if `timeout` is longer than etcd's own 7 s, as etcd's
    /// error.
    pub async fn read_data_version(
        &self,
        consistency: ReadConsistency,
        timeout: Duration,
    ) -> Result<EtcdDataVersion, ProbeError> {
        self.send_request(timeout, |client| async move {
            let get = async |key: &'static str| {
                let options =
                    (consistency == ReadConsistency::Serializable).then(|| GetOptions::new().with_serializable());
                client.kv_client().get(key, options).await.map_err(to_grpc_status)
            };
            let version = |response: &GetResponse, cluster_uid| {
                let revision = response.header().and_then(|header| u64::try_from(header.revision()).ok());
                EtcdDataVersion { cluster_uid, revision: revision.unwrap_or(0) }
            };
            if !self.is_identity_unreadable.load(Ordering::Relaxed) {
                match get(CLUSTER_IDENTITY_KEY).await {
                    Ok(response) => {
                        let uid =
                            response.kvs().first().map(|stored| ClusterUid::from_stored_namespace(stored.value()));
                        return Ok(version(&response, uid.unwrap_or(ClusterUid::Missing)));
                    }
                    Err(status) if status.code() == Code::PermissionDenied || is_response_too_large(&status) => {
                        self.is_identity_unreadable.store(true, Ordering::Relaxed);
                    }
                    Err(status) => return Err(status),
                }
            }
            Ok(version(&get(READ_PROBE_KEY).await?, ClusterUid::Unknown))
        })
        .await
    }

    /// The newest revision that a quorum confirms, by a read through this member.
    ///
    /// # Errors
    /// [`ProbeError`].
    pub async fn linearizable_revision(&self, timeout: Duration) -> Result<i64, ProbeError> {
        self.send_request(timeout, |client| async move {
            let options = GetOptions::new().with_count_only();
            let response = client.kv_client().get(READ_PROBE_KEY, Some(options)).await.map_err(to_grpc_status)?;
            Ok(response.header().map_or(0, etcd_client::ResponseHeader::revision))
        })
        .await
    }

    /// A hash of the member's own store up to this revision. The member reads its whole store for it.
    ///
    /// # Errors
    /// [`ProbeError`].
    pub async fn hash_store(&self, revision: i64, timeout: Duration) -> Result<EtcdStoreHash, ProbeError> {
        self.send_request(timeout, |client| async move {
            let response = client.maintenance_client().hash_kv(revision).await.map_err(to_grpc_status)?;
            Ok(EtcdStoreHash { hash: response.hash(), compact_revision: response.compact_version() })
        })
        .await
    }

    /// Starts a snapshot of the member's own store. Works without a quorum. `timeout` applies to the start of the
    /// stream.
    ///
    /// # Errors
    /// [`ProbeError`].
    pub async fn start_snapshot(&self, timeout: Duration) -> Result<EtcdSnapshotStream, ProbeError> {
        let stream = self
            .send_request(timeout, |client| async move {
                client.maintenance_client().snapshot().await.map_err(to_grpc_status)
            })
            .await?;
        Ok(EtcdSnapshotStream { stream })
    }
}

/// The hash of one member's store; comparable only where both were compacted at the same revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EtcdStoreHash {
    /// The hash of every key and value that is left, up to the requested revision.
    pub hash: u32,
    /// The revision at which the store was last compacted.
    pub compact_revision: i64,
}

/// A snapshot that is being received: the store's file, then the SHA-256 of it.
#[derive(Debug)]
pub struct EtcdSnapshotStream {
    stream: etcd_client::SnapshotStreaming,
}

impl EtcdSnapshotStream {
    /// Returns the next chunk, or `None` at the end.
    ///
    /// # Errors
    /// [`ProbeError`], also if no chunk arrives within `timeout`.
    pub async fn next_chunk(&mut self, timeout: Duration) -> Result<Option<Vec<u8>>, ProbeError> {
        match timeout_clock::timeout(timeout, self.stream.message()).await {
            Ok(Ok(chunk)) => Ok(chunk.map(|chunk| chunk.blob().to_vec())),
            Ok(Err(error)) => Err(classify_grpc_status(&to_grpc_status(error))),
            Err(_) => Err(ProbeFailure::Timeout(TimeoutStage::Response).into()),
        }
    }
}

/// Returns the first few errors that a member reports, each truncated.
pub(crate) fn truncate_member_errors(errors: &[String]) -> Vec<String> {
    errors.iter().take(MAX_MEMBER_ERRORS).map(|error| sanitize_server_text(error)).collect()
}

/// Returns a member's URLs, each truncated.
pub(super) fn truncate_member_urls(urls: &[String]) -> Vec<String> {
    urls.iter().take(MAX_URLS).map(|url| sanitize_server_text(url)).collect()
}

async fn build_client(channel: GrpcChannel) -> Result<Arc<Client>, Status> {
    Client::from_channel(limit_responses(channel), None).await.map(Arc::new).map_err(to_grpc_status)
}

/// Wraps the channel to limit responses to [`MAX_RESPONSE_BYTES`]. A snapshot has no limit, because it is as large as
/// the store and arrives in large chunks.
fn limit_responses(channel: GrpcChannel) -> Channel {
    Channel::Custom(BoxCloneSyncService::new(service_fn(move |request: http::Request<Body>| {
        let is_snapshot = request.uri().path().ends_with("/Snapshot");
        let response = channel.clone().call(request);
        async move {
            let response = response.await?;
            Ok(if is_snapshot {
                response
            } else {
                response.map(|body| Body::new(Limited::new(body, MAX_RESPONSE_BYTES)))
            })
        }
    })))
}

fn is_response_too_large(status: &Status) -> bool {
    std::iter::successors(std::error::Error::source(status), |error| error.source())
        .any(|error| error.is::<LengthLimitError>())
}

fn to_grpc_status(error: Error) -> Status {
    match error {
        Error::GRpcStatus(status) => status,
        other => Status::from_error(Box::new(other)),
    }
}
