//! One etcd member, asked directly.
//!
//! etcd-client speaks the protocol over a connection of defib's ([`Held`]), because its own connection would balance
//! over several members and reconnect by itself. defib makes the client once a connection, because it contains a client
//! for each of etcd's services. The size of an answer has a limit. Calls that change etcd are in `change`.

mod change;
mod leaders;
mod leases;
mod machines;
mod object;
mod registry;
pub mod workloads;

use std::net::SocketAddr;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use defib_base::awake_time;
use defib_engine::observation::{EtcdMember, EtcdMembers, EtcdStatus, ProbeFailure, TimeoutStage};
use etcd_client::{Channel, Client, Error, GetOptions};
use http_body_util::Limited;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http;
use tower::service_fn;
use tower::util::{BoxCloneSyncService, ServiceExt};

use super::channel::{Held, of_status};
use super::disconnect::OnDisconnect;
use super::kept::Kept;
use super::{Trouble, detail};

/// The key that is read. It need not exist: the answer proves the same without it.
const KEY: &str = "defib/probe";
/// The limit of an answer. The object of a Kubernetes node, which lists fifty images, takes a quarter of it.
const ANSWER_BYTES_MAX: usize = 256 * 1024;
/// At most this many errors of a member are kept.
const COMPLAINTS_MAX: usize = 16;
/// At most this many members of a cluster are kept; etcd recommends seven at most.
pub(super) const MEMBERS_MAX: usize = 64;
/// At most this many addresses of one member are kept.
const URLS_MAX: usize = 16;

/// Which store a read uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Read {
    /// This member's own store.
    Serializable,
    /// A quorum confirms that the answer is the newest.
    Linearizable,
}

/// One member of one etcd cluster.
#[derive(Debug)]
pub struct Member {
    credential: Arc<Kept>,
    held: Held<Arc<Client>>,
    leases: Mutex<leases::Leases>,
    leaders: Mutex<leaders::Seen>,
    /// Kubernetes' keys were found below the default prefix.
    has_registry: AtomicBool,
}

impl Member {
    /// The member that serves its clients at this address. Nothing is dialled yet.
    #[must_use]
    pub fn new(credential: Arc<Kept>, address: SocketAddr) -> Member {
        let held = Held::speaking(address, |channel| Box::pin(client(channel)));
        let has_registry = AtomicBool::new(false);
        Member { credential, held, leases: Mutex::default(), leaders: Mutex::default(), has_registry }
    }

    /// Calls this when the held connection ends by itself.
    #[must_use]
    pub fn on_disconnect(self, on_disconnect: OnDisconnect) -> Member {
        Member { held: self.held.on_disconnect(on_disconnect), ..self }
    }

    /// Asks over the held connection, or over a new one.
    async fn ask<T, F: Future<Output = Result<T, Status>>>(
        &self,
        deadline: Duration,
        question: impl Fn(Arc<Client>) -> F,
    ) -> Result<T, Trouble> {
        self.held.ask(|until| self.credential.client_config(until), deadline, question).await
    }

    /// The member's status. The member answers alone, also without a quorum.
    ///
    /// # Errors
    /// [`Trouble`].
    pub async fn status(&self, deadline: Duration) -> Result<EtcdStatus, Trouble> {
        self.ask(deadline, |client| async move {
            let answer = client.maintenance_client().status().await.map_err(status_of)?;
            let header = answer.header();
            Ok(EtcdStatus {
                cluster_id: header.map_or(0, etcd_client::ResponseHeader::cluster_id),
                member_id: header.map_or(0, etcd_client::ResponseHeader::member_id),
                leader: answer.leader(),
                term: answer.raft_term(),
                index: answer.raft_index(),
                applied_index: answer.raft_applied_index(),
                db_size_bytes: u64::try_from(answer.db_size()).unwrap_or(0),
                db_in_use_bytes: u64::try_from(answer.raft_used_db_size()).unwrap_or(0),
                learner: answer.is_learner(),
                errors: complaints(answer.errors()),
                version: detail(answer.version()),
            })
        })
        .await
    }

    /// The members of the cluster, from this member's own store. This works without a quorum.
    ///
    /// # Errors
    /// [`Trouble`].
    pub async fn members(&self, deadline: Duration) -> Result<EtcdMembers, Trouble> {
        self.ask(deadline, |client| async move {
            // etcd-client asks for the serializable form.
            let answer = client.cluster_client().member_list().await.map_err(status_of)?;
            let member = |member: &etcd_client::Member| EtcdMember {
                id: member.id(),
                name: detail(member.name()),
                learner: member.is_learner(),
                peer_urls: urls(member.peer_urls()),
                client_urls: urls(member.client_urls()),
            };
            Ok(EtcdMembers {
                cluster_id: answer.header().map_or(0, etcd_client::ResponseHeader::cluster_id),
                members: answer.members().iter().take(MEMBERS_MAX).map(member).collect(),
                probed_address: Some(self.held.host()),
            })
        })
        .await
    }

    /// Reads one key.
    ///
    /// # Errors
    /// [`Trouble`]. A lost quorum shows as a deadline that passed. If `deadline` is longer than etcd's own 7 s, it
    /// shows as etcd's error.
    pub async fn read(&self, read: Read, deadline: Duration) -> Result<(), Trouble> {
        let options = match read {
            Read::Serializable => GetOptions::new().with_serializable(),
            Read::Linearizable => GetOptions::new(),
        };
        // defib needs no value: the answer is the proof.
        let options = options.with_count_only();
        self.ask(deadline, |client| {
            let options = Some(options.clone());
            async move { client.kv_client().get(KEY, options).await.map(drop).map_err(status_of) }
        })
        .await
    }

    /// The newest revision that a quorum confirms, by a read through this member.
    ///
    /// # Errors
    /// [`Trouble`].
    pub async fn revision(&self, deadline: Duration) -> Result<i64, Trouble> {
        self.ask(deadline, |client| async move {
            let options = GetOptions::new().with_count_only();
            let answer = client.kv_client().get(KEY, Some(options)).await.map_err(status_of)?;
            Ok(answer.header().map_or(0, etcd_client::ResponseHeader::revision))
        })
        .await
    }

    /// A hash of the member's own store up to this revision. The member reads its whole store for it.
    ///
    /// # Errors
    /// [`Trouble`].
    pub async fn hash(&self, revision: i64, deadline: Duration) -> Result<StoreHash, Trouble> {
        self.ask(deadline, |client| async move {
            let answer = client.maintenance_client().hash_kv(revision).await.map_err(status_of)?;
            Ok(StoreHash { hash: answer.hash(), compacted: answer.compact_version() })
        })
        .await
    }

    /// Begins a snapshot of the member's own store. This works without a quorum. `deadline` is for the beginning of the
    /// stream.
    ///
    /// # Errors
    /// [`Trouble`].
    pub async fn snapshot(&self, deadline: Duration) -> Result<Snapshot, Trouble> {
        let stream = self
            .ask(deadline, |client| async move { client.maintenance_client().snapshot().await.map_err(status_of) })
            .await?;
        Ok(Snapshot { stream })
    }
}

/// The hash of one member's store; comparable only where both were compacted at the same revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoreHash {
    /// The hash of every key and value that is left, up to the requested revision.
    pub hash: u32,
    /// The revision at which the store was last compacted.
    pub compacted: i64,
}

/// A snapshot that is being received: the store's file, then the SHA-256 of it.
#[derive(Debug)]
pub struct Snapshot {
    stream: etcd_client::SnapshotStreaming,
}

impl Snapshot {
    /// The next part, or none at the end.
    ///
    /// # Errors
    /// [`Trouble`], also if no part comes within `deadline`.
    pub async fn part(&mut self, deadline: Duration) -> Result<Option<Vec<u8>>, Trouble> {
        match awake_time::timeout(deadline, self.stream.message()).await {
            Ok(Ok(part)) => Ok(part.map(|part| part.blob().to_vec())),
            Ok(Err(error)) => Err(of_status(&status_of(error))),
            Err(_) => Err(ProbeFailure::Timeout(TimeoutStage::Response).into()),
        }
    }
}

/// The errors that a member reports: the first few, each shortened.
pub(crate) fn complaints(said: &[String]) -> Vec<String> {
    said.iter().take(COMPLAINTS_MAX).map(|one| detail(one)).collect()
}

/// A member's addresses, each shortened.
pub(super) fn urls(said: &[String]) -> Vec<String> {
    said.iter().take(URLS_MAX).map(|one| detail(one)).collect()
}

async fn client(channel: tonic::transport::Channel) -> Result<Arc<Client>, Status> {
    Client::from_channel(bounded(channel), None).await.map(Arc::new).map_err(status_of)
}

/// The same channel with answers of at most [`ANSWER_BYTES_MAX`]. A snapshot has no limit, because it is as large as
/// the store and comes in large pieces.
fn bounded(channel: tonic::transport::Channel) -> Channel {
    Channel::Custom(BoxCloneSyncService::new(service_fn(move |request: http::Request<Body>| {
        let is_store = request.uri().path().ends_with("/Snapshot");
        let answer = channel.clone().oneshot(request);
        async move {
            let answer = answer.await?;
            Ok(if is_store { answer } else { answer.map(|body| Body::new(Limited::new(body, ANSWER_BYTES_MAX))) })
        }
    })))
}

fn status_of(error: Error) -> Status {
    match error {
        Error::GRpcStatus(status) => status,
        other => Status::from_error(Box::new(other)),
    }
}
