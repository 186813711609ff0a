//! One Talos machine, asked at its own address, or [through a control plane](Talos::passing_on_to).
//!
//! A reply is a list with one message a machine. A reply with the status OK may still contain a failure, in the
//! message's metadata, and defib reads it as a failure. The calls that change something are [`Talos::restart_service`],
//! [`Talos::start_service`], [`Talos::restart_container`], [`Talos::reboot`] and [`Talos::erase`]. Each of them dials a
//! connection of its own, so that it is sent at most once.

mod credential;
mod endpoint;
mod hanging;
mod identity;
mod lately;
mod link;
mod logs;
mod machine;
mod mounts;
mod quorum;
mod refusal;
pub mod state;
pub(crate) mod watch;
mod wire;
mod worker;

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use defib_base::awake_time;
use defib_engine::action::{MIN_RESTART_TIMEOUT, RebootMode};
use defib_engine::observation::{
    EtcdMember, EtcdMembers, EtcdStatus, PodContainer, ProbeFailure, TalosService, TalosServices, TimeoutStage,
};
use defib_engine::time::UnixMs;
use tokio::time::Instant;
use tonic::{Code, Status};

pub(super) use self::credential::credential;
pub use self::credential::{Outline, outline};
pub use self::endpoint::{Endpoint, PORT};
use super::channel::{Held, said};
pub use super::credential::{Credential, CredentialError};
use super::kept::Kept;
use super::{Trouble, detail, etcd};
use hanging::Hanging;
use lately::Lately;
use link::{Addressee, Link};
use state::{ReadError, VolumeStatus};
use wire::machine_service_client::MachineServiceClient;

/// At most this many services, or containers, of one machine are kept.
const ITEMS_MAX: usize = 1_024;
/// The limit of an answer. The largest answer of a control plane is a tenth of it. Empty items, which no real machine
/// has, take two bytes in the answer and a hundred times that in memory.
const ANSWER_BYTES_MAX: usize = 64 * 1024;
/// The limit of answers that grow with the pods of a machine.
const LIST_BYTES_MAX: usize = 512 * 1024;
/// The version changes only with a reboot, after which defib asks anew.
const VERSION_FOR: Duration = Duration::from_secs(3_600);

/// The names of volumes. Some of these volumes are partitions of the same name.
const ETCD: &str = "ETCD";
const EPHEMERAL: &str = "EPHEMERAL";
/// The type of a volume that is a folder of another volume (Talos, `BlockVolumeType`).
const DIRECTORY: i32 = 3;

/// The namespace of pods.
const PODS: &str = "k8s.io";
/// Talos uses this many characters of a container's id in its name.
const ID_FRAGMENT: usize = 12;

/// Some calls Talos finishes only while the caller waits. defib waits at least this long for them. A kubelet has 10 s
/// to end, and its volumes have another 10 s; the rest is for an overloaded machine.
pub const CALLS_FOR: Duration = MIN_RESTART_TIMEOUT;

/// The Talos API of one machine.
#[derive(Debug)]
pub struct Talos {
    credential: Arc<Kept>,
    held: Held,
    /// The host name that the machine must have. None: any machine at the address is accepted.
    name: Option<String>,
    /// The host name that the machine showed at first. It is accepted, too.
    first_name: Mutex<Option<String>>,
    /// The cluster's VIP, which one of its machines has.
    vip: Option<IpAddr>,
    addressee: Addressee,
    hanging: Arc<Hanging>,
    version: Lately<wire::VersionResponse>,
    slow: machine::Slow,
}

/// Where a machine keeps etcd's data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EtcdDisk {
    /// In a folder on the partition EPHEMERAL.
    Ephemeral,
    /// On a separate partition, which a configuration may ask for from Talos 1.14 on. It remains when EPHEMERAL is
    /// erased.
    Own,
}

impl EtcdDisk {
    /// The partitions to erase with the data. Talos refuses the name ETCD if it is not a partition.
    fn partitions(self) -> &'static [&'static str] {
        match self {
            EtcdDisk::Ephemeral => &[EPHEMERAL],
            EtcdDisk::Own => &[ETCD, EPHEMERAL],
        }
    }
}

/// Why a change did not succeed.
#[derive(Debug, thiserror::Error)]
pub enum ActError {
    /// The request was never sent: nothing was done.
    #[error("nothing was sent: {0}")]
    NotSent(Trouble),
    /// Another machine answered than the intended one: nothing was done.
    #[error("nothing was sent: {answers} answers at the address of {meant}")]
    AnotherMachine {
        /// The name under which defib knows the machine.
        meant: String,
        /// The host name of the machine that answered.
        answers: String,
    },
    /// Talos refused: nothing was done.
    #[error("refused: {0}")]
    Refused(Trouble),
    /// There is no clear answer: the change may have been made.
    #[error("no clear answer: {0}")]
    Unanswered(Trouble),
}

impl Talos {
    /// The machine at this address. Nothing is dialled yet.
    #[must_use]
    pub fn new(credential: Arc<Kept>, address: SocketAddr) -> Talos {
        Talos {
            credential,
            held: Held::new(address),
            name: None,
            first_name: Mutex::default(),
            vip: None,
            addressee: Addressee::default(),
            hanging: Hanging::of(address),
            version: Lately::default(),
            slow: machine::Slow::default(),
        }
    }

    /// The same client, which sends a change only if the machine has this host name.
    #[must_use]
    pub fn called(self, name: &str) -> Talos {
        Talos { name: Some(name.to_owned()), ..self }
    }

    /// From now on, also sends a change to the machine with this host name, which the journal has for the node.
    pub fn known_as(&self, host_name: Option<&str>) {
        *self.first_name.lock().unwrap_or_else(PoisonError::into_inner) = host_name.map(str::to_owned);
    }

    /// The same client, which also asks whether the machine has this address.
    #[must_use]
    pub fn with_vip(self, vip: Option<IpAddr>) -> Talos {
        Talos { vip, ..self }
    }

    /// The next questions also ask for what changes slowly: the version, the load, the clock.
    pub fn ask_everything_anew(&self) {
        self.version.forget();
        self.slow.forget();
    }

    /// The machine's services and its version.
    ///
    /// # Errors
    /// [`Trouble`].
    pub async fn services(&self, deadline: Duration) -> Result<TalosServices, Trouble> {
        let ask = |mut machine: MachineServiceClient<Link>| async move {
            let mut other = machine.clone().max_decoding_message_size(LIST_BYTES_MAX);
            let version = async { Ok(machine.version(wire::Empty {}).await?.into_inner()) };
            tokio::try_join!(other.service_list(wire::Empty {}), self.version.or(VERSION_FOR, version))
        };
        let (list, version) = self.ask(deadline, ask).await?;
        let list = only(list.into_inner().messages, |list| list.metadata.as_ref())?;
        let version = only(version.messages, |version| version.metadata.as_ref())?;
        let version = detail(&version.version.unwrap_or_default().tag);
        Ok(TalosServices { version, services: list.services.into_iter().take(ITEMS_MAX).map(service).collect() })
    }

    /// The ready sandboxes of the pods in `kube-system`, and their containers, dead ones included.
    ///
    /// # Errors
    /// [`Trouble`].
    pub async fn containers(&self, deadline: Duration) -> Result<Vec<PodContainer>, Trouble> {
        let messages = self
            .ask(deadline, |machine| async move {
                let driver = wire::ContainerDriver::Cri.into();
                let request = wire::ContainersRequest { namespace: PODS.to_owned(), driver };
                Ok(machine.max_decoding_message_size(LIST_BYTES_MAX).containers(request).await?.into_inner().messages)
            })
            .await?;
        Ok(containers(only(messages, |message| message.metadata.as_ref())?.containers))
    }

    /// etcd's `Status` of the member on this machine, as Talos relays it. It lacks the cluster's id.
    ///
    /// # Errors
    /// [`Trouble`].
    pub async fn etcd_status(&self, deadline: Duration) -> Result<EtcdStatus, Trouble> {
        let messages =
            self.ask(deadline, |mut machine| async move {
                Ok(machine.etcd_status(wire::Empty {}).await?.into_inner().messages)
            })
            .await?;
        let status = only(messages, |message| message.metadata.as_ref())?.member_status.unwrap_or_default();
        Ok(EtcdStatus {
            cluster_id: 0,
            member_id: status.member_id,
            leader: status.leader,
            term: status.raft_term,
            index: status.raft_index,
            applied_index: status.raft_applied_index,
            db_size_bytes: u64::try_from(status.db_size).unwrap_or(0),
            db_in_use_bytes: u64::try_from(status.db_size_in_use).unwrap_or(0),
            learner: status.is_learner,
            errors: etcd::complaints(&status.errors),
            version: detail(&status.protocol_version),
        })
    }

    /// The members of etcd, as Talos relays them. The list lacks the cluster's id. Talos always asks a quorum, also
    /// when the request says otherwise. So without a quorum there is no answer, which says nothing about this machine.
    ///
    /// # Errors
    /// [`Trouble`].
    pub async fn etcd_members(&self, deadline: Duration) -> Result<EtcdMembers, Trouble> {
        let messages = self
            .ask(deadline, |mut machine| async move {
                let request = wire::EtcdMemberListRequest { query_local: true };
                Ok(machine.etcd_member_list(request).await?.into_inner().messages)
            })
            .await?;
        let list = only(messages, |message| message.metadata.as_ref())?;
        let member = |member: wire::EtcdMember| EtcdMember {
            id: member.id,
            name: detail(&member.hostname),
            learner: member.is_learner,
            peer_urls: etcd::urls(&member.peer_urls),
            client_urls: etcd::urls(&member.client_urls),
        };
        let members = list.members.into_iter().take(etcd::MEMBERS_MAX).map(member).collect();
        Ok(EtcdMembers { cluster_id: 0, members, probed_address: Some(self.held.host()) })
    }

    /// Restarts a service, and returns Talos's answer. The request is sent at most once, over a connection made for it.
    /// It is not sent if there is no connection by `send_before`, because a slow handshake must not outlast the
    /// permission. Talos answers when the start has begun, not when the service is healthy.
    ///
    /// Talos stops the service, and starts it again only if its caller still waits. So defib waits at least
    /// [`CALLS_FOR`] for the answer, whatever `deadline` says. The call goes on by itself if this future is dropped.
    ///
    /// # Errors
    /// [`ActError`] says whether the service may have been restarted.
    pub async fn restart_service(
        &self,
        id: &str,
        send_before: Instant,
        deadline: Duration,
    ) -> Result<String, ActError> {
        let request = wire::ServiceRestartRequest { id: id.to_owned() };
        let messages = self
            .call(send_before, deadline, |mut machine| async move {
                Ok(machine.service_restart(request).await?.into_inner().messages)
            })
            .await?;
        accepted(messages, |message| message.metadata.as_ref(), |message| &message.resp)
    }

    /// Starts a service. A running service is not changed. The request is sent at most once, as in
    /// [`Talos::restart_service`].
    ///
    /// # Errors
    /// [`ActError`] says whether the service may have been started.
    pub async fn start_service(&self, id: &str, send_before: Instant, deadline: Duration) -> Result<String, ActError> {
        let messages = self
            .act(send_before, deadline, |mut machine| async move {
                let request = wire::ServiceStartRequest { id: id.to_owned() };
                Ok(machine.service_start(request).await?.into_inner().messages)
            })
            .await?;
        accepted(messages, |message| message.metadata.as_ref(), |message| &message.resp)
    }

    /// Stops one container of a pod, with Talos's own grace period of 10 s. The kubelet starts another. defib sends the
    /// request at most once and waits for the answer, as in [`Talos::restart_service`]: without its caller, Talos does
    /// not kill a container that does not end by itself.
    ///
    /// # Errors
    /// [`ActError`] says whether the container may have been stopped.
    pub async fn restart_container(
        &self,
        container: &PodContainer,
        send_before: Instant,
        deadline: Duration,
    ) -> Result<(), ActError> {
        let id = id_in_talos(container);
        let messages = self
            .call(send_before, deadline, |mut machine| async move {
                let driver = wire::ContainerDriver::Cri.into();
                let request = wire::RestartRequest { namespace: PODS.to_owned(), id, driver };
                Ok(machine.restart(request).await?.into_inner().messages)
            })
            .await?;
        accepted(messages, |message| message.metadata.as_ref(), |_| "").map(drop)
    }

    /// Reboots the machine. The request is sent at most once, as in [`Talos::restart_service`]. Talos answers when the
    /// reboot has begun. If the connection breaks instead, the result is unknown.
    ///
    /// # Errors
    /// [`ActError`] says whether the machine may reboot.
    pub async fn reboot(&self, mode: RebootMode, send_before: Instant, deadline: Duration) -> Result<String, ActError> {
        let mode = match mode {
            RebootMode::Default => wire::reboot_request::Mode::Default,
            RebootMode::Powercycle => wire::reboot_request::Mode::Powercycle,
        };
        let messages = self
            .act(send_before, deadline, |mut machine| async move {
                let request = wire::RebootRequest { mode: mode.into() };
                Ok(machine.reboot(request).await?.into_inner().messages)
            })
            .await?;
        accepted(messages, |message| message.metadata.as_ref(), |message| &message.actor_id)
    }

    /// Where the machine keeps etcd's data. Ask this before erasing the machine.
    ///
    /// # Errors
    /// [`ReadError`]: the place is unknown, so nothing may be erased.
    pub async fn etcd_disk(&self, deadline: Duration) -> Result<EtcdDisk, ReadError> {
        etcd_disk(self.resource(ETCD, deadline).await)
    }

    /// Has Talos erase the machine's partition EPHEMERAL, and etcd's own partition if there is one, and reboot.
    /// EPHEMERAL contains images, the volumes of pods and, usually, etcd's data. Talos erases nothing else. It neither
    /// drains the node nor leaves etcd first. Returns the id under which Talos reports the erasure, empty if there is
    /// none. Talos answers when it has begun.
    ///
    /// # Errors
    /// [`ActError`] says whether the partitions may have been erased.
    pub async fn erase(&self, etcd: EtcdDisk, send_before: Instant, deadline: Duration) -> Result<String, ActError> {
        let messages = self
            .act(send_before, deadline, |mut machine| async move {
                // If no partition is named, Talos erases all of them.
                let wiped = |label: &&str| wire::ResetPartitionSpec { label: (*label).to_owned(), wipe: true };
                let system_partitions_to_wipe = etcd.partitions().iter().map(wiped).collect();
                let request = wire::ResetRequest { graceful: false, reboot: true, system_partitions_to_wipe };
                Ok(machine.reset(request).await?.into_inner().messages)
            })
            .await?;
        accepted(messages, |message| message.metadata.as_ref(), |message| &message.actor_id)
    }

    /// The roles of our own certificate. Empty if it cannot be read.
    pub async fn roles(&self, until: awake_time::AwakeInstant) -> Vec<String> {
        self.credential.look(until).await.holds.groups
    }

    /// One call over a connection made for it.
    async fn act<T, F: Future<Output = Result<T, Status>>>(
        &self,
        send_before: Instant,
        deadline: Duration,
        call: impl FnOnce(MachineServiceClient<Link>) -> F,
    ) -> Result<T, ActError> {
        let now = awake_time::AwakeInstant::now();
        let until = now + deadline;
        let connect_by = until.min(now + send_before.saturating_duration_since(Instant::now()));
        let config = self.credential.client_config(connect_by).await.map_err(ActError::NotSent)?;
        let link = self.link(self.held.connect(config, connect_by).await.map_err(ActError::NotSent)?);
        self.is_meant(&link, connect_by).await?;
        // While defib itself stands still, its deadlines get longer. The permission does not.
        if Instant::now() > send_before {
            return Err(ActError::NotSent(ProbeFailure::Timeout(TimeoutStage::Handshake).into()));
        }
        self.held.answer(until, call(machine(link))).await.map_err(refused_or_unanswered)
    }

    /// The same for calls that Talos finishes only while the caller waits.
    async fn call<T: Send + 'static, F: Future<Output = Result<T, Status>> + Send + 'static>(
        &self,
        send_before: Instant,
        deadline: Duration,
        call: impl FnOnce(MachineServiceClient<Link>) -> F,
    ) -> Result<T, ActError> {
        let deadline = deadline.max(CALLS_FOR);
        self.act(send_before, deadline, |machine| on_its_own(deadline, call(machine))).await
    }

    async fn ask<T, F: Future<Output = Result<T, Status>>>(
        &self,
        deadline: Duration,
        question: impl Fn(MachineServiceClient<Link>) -> F,
    ) -> Result<T, Trouble> {
        self.over_link(deadline, |link| question(machine(link))).await
    }

    async fn over_link<T, F: Future<Output = Result<T, Status>>>(
        &self,
        deadline: Duration,
        question: impl Fn(Link) -> F,
    ) -> Result<T, Trouble> {
        self.held
            .ask(|until| self.credential.client_config(until), deadline, |channel| question(self.link(channel)))
            .await
    }
}

/// The id as `Containers` lists it. Without the fragment Talos takes the first container of that name, which may be a
/// dead one.
fn id_in_talos(container: &PodContainer) -> String {
    let fragment = container.id.get(..ID_FRAGMENT).unwrap_or(&container.id);
    format!("{}:{}:{fragment}", container.pod, container.name)
}

fn machine(link: Link) -> MachineServiceClient<Link> {
    MachineServiceClient::new(link).max_decoding_message_size(ANSWER_BYTES_MAX)
}

/// Reads the place of etcd's data from Talos's volume ETCD. A Talos without this volume uses a folder.
fn etcd_disk(volume: Result<VolumeStatus, ReadError>) -> Result<EtcdDisk, ReadError> {
    match volume {
        Ok(volume) if !volume.location.is_empty() => Ok(EtcdDisk::Own),
        Ok(volume) if volume.r#type == DIRECTORY => Ok(EtcdDisk::Ephemeral),
        Ok(_) => Err(ReadError::Trouble(ProbeFailure::Protocol(format!("the partition {ETCD} is nowhere yet")).into())),
        Err(ReadError::Absent(_)) => Ok(EtcdDisk::Ephemeral),
        Err(error) => Err(error),
    }
}

/// Runs a call in a task of its own, so that it continues when its caller stops waiting.
fn on_its_own<T: Send + 'static>(
    within: Duration,
    call: impl Future<Output = Result<T, Status>> + Send + 'static,
) -> impl Future<Output = Result<T, Status>> {
    let call = tokio::spawn(awake_time::timeout(within, call));
    async move {
        let late = |_| Err(Status::deadline_exceeded("no answer"));
        let gone = |error: tokio::task::JoinError| Err(Status::unknown(error.to_string()));
        call.await.map_or_else(gone, |answer| answer.unwrap_or_else(late))
    }
}

/// The one message of a reply, or the failure in its metadata.
fn only<T>(messages: Vec<T>, metadata: impl Fn(&T) -> Option<&wire::Metadata>) -> Result<T, Trouble> {
    let Some(message) = messages.into_iter().next() else {
        return Err(ProbeFailure::Protocol("a reply without a message".to_owned()).into());
    };
    let failure = metadata(&message).and_then(|metadata| {
        let status = metadata.status.clone().unwrap_or_default();
        let text = if metadata.error.is_empty() { &status.message } else { &metadata.error };
        let code = if status.code == 0 { Code::Unknown } else { Code::from_i32(status.code) };
        (!metadata.error.is_empty() || status.code != 0).then(|| said(code, text))
    });
    failure.map_or(Ok(message), Err)
}

/// Talos's text when it accepted an order. The text may be empty.
fn accepted<T>(
    messages: Vec<T>,
    metadata: impl Fn(&T) -> Option<&wire::Metadata>,
    said: impl Fn(&T) -> &str,
) -> Result<String, ActError> {
    if messages.is_empty() {
        return Ok(String::new());
    }
    only(messages, metadata).map(|message| detail(said(&message))).map_err(refused_or_unanswered)
}

/// Only a refusal proves that nothing was done.
fn refused_or_unanswered(trouble: Trouble) -> ActError {
    if refusal::is_refusal(&trouble) { ActError::Refused(trouble) } else { ActError::Unanswered(trouble) }
}

fn service(info: wire::ServiceInfo) -> TalosService {
    let healthy = info.health.filter(|health| !health.unknown).map(|health| health.healthy);
    let events = info.events.unwrap_or_default().events;
    let times = |runs: bool| {
        let events = events.iter().filter(move |event| (event.state == "Running") == runs);
        events.filter_map(|event| unix_ms(event.ts?))
    };
    // Each event marks the beginning of a state. So a run ended at the first other event after it.
    let began = times(true).max();
    let left = times(false).filter(|at| began.is_some_and(|began| *at >= began)).min();
    let newest = events.iter().max_by_key(|event| event.ts.and_then(unix_ms));
    let said = newest.map(|event| detail(&event.msg)).unwrap_or_default();
    let mut this_run = events.iter().rev().take_while(|event| event.state == "Running");
    let was_healthy = this_run.any(|event| event.msg == "Health check successful");
    TalosService {
        was_healthy,
        id: detail(&info.id),
        state: detail(&info.state),
        healthy,
        ran_at: left.or(began).map(UnixMs),
        last_event: said,
    }
}

fn unix_ms(stamp: wire::Timestamp) -> Option<i64> {
    stamp.seconds.checked_mul(1_000)?.checked_add(i64::from(stamp.nanos) / 1_000_000)
}

/// The rows of pods in `kube-system`. Only the row of a pod's sandbox has the pod's UID; its id names no container. The
/// rows of the pod's containers follow it.
fn containers(rows: Vec<wire::ContainerInfo>) -> Vec<PodContainer> {
    let mut uids: BTreeMap<String, String> = BTreeMap::new();
    let container = |row: wire::ContainerInfo| {
        if !row.id.contains(':') {
            uids.insert(row.pod_id.clone(), row.uid.clone());
        }
        PodContainer {
            running: matches!(row.status.as_str(), "CONTAINER_RUNNING" | "SANDBOX_READY"),
            name: detail(&row.name),
            pod: detail(&row.pod_id),
            pod_uid: uids.get(&row.pod_id).map(|uid| detail(uid)).unwrap_or_default(),
            id: detail(&row.internal_id),
        }
    };
    let ours = rows.into_iter().filter(|row| row.pod_id.starts_with("kube-system/"));
    ours.take(ITEMS_MAX).map(container).collect()
}
