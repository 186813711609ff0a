//! Talos API client for one machine, reached at its own address or [through a control
//! plane](TalosClient::with_proxy_target).
//!
//! A reply is a list with one message per machine. A reply with status OK can still carry a failure in the message's
//! metadata, which defib treats as a failure. The mutating calls are [`TalosClient::restart_service`],
//! [`TalosClient::start_service`], [`TalosClient::restart_container`], [`TalosClient::reboot`],
//! [`TalosClient::wipe_and_reboot`] and those in `etcd_recovery`. Each opens a dedicated connection, so that it is sent
//! at most once.
//!
//! `wire` holds the protobuf messages of the Talos API. COSI is the resource API behind `talosctl get`. `timeout_clock`
//! is a clock that stops while defib is stalled.

mod codec;
mod container_stats;
pub mod cosi_resources;
mod credentials;
mod endpoint;
mod etcd_quorum;
mod etcd_recovery;
mod etcd_service;
mod hung_calls;
mod identity;
mod logs;
mod machine_metrics;
mod mounts;
mod refusal;
mod reset;
mod talosconfig;
mod transport;
mod ttl_cache;
pub(crate) mod watch;
mod wire;
mod worker_queries;

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use defib_engine::action::{MIN_RESTART_RESPONSE_TIMEOUT, RebootMode};
use defib_engine::observation::{
    EtcdMember, EtcdMembers, EtcdStatus, NodeService, NodeServices, PodContainer, ProbeFailure, TimeoutStage,
};
use defib_engine::platform::talos;
use defib_engine::time::UnixMs;
use defib_engine::version_traits::VersionTrait;
use defib_formats::sanitize::sanitize_server_text;
use defib_node_logs::parsers::image_pull;
use defib_node_logs::parsers::secrets::mask_secrets_and_shorten;
use defib_system::timeout_clock;
use defib_transport::ProbeError;
use defib_transport::credential_cache::CredentialCache;
use hung_calls::HungCallLimiter;
use tokio::time::Instant;
use tonic::{Code, Status};
use transport::{ProxyTarget, TalosTransport};
use ttl_cache::TtlCache;
use wire::machine_service_client::MachineServiceClient;

pub use self::credentials::read_talos_access_level;
pub use self::endpoint::{TALOS_API_PORT, TalosEndpoint};
pub use self::etcd_recovery::{DirectoryEntry, TalosFileStream};
pub use self::reset::EtcdDataLocation;
pub(super) use self::talosconfig::load_credential;
pub use self::talosconfig::{TalosconfigSummary, read_talosconfig_summary};
pub use super::config_file_credential::{ConfigFileCredential, CredentialError};
use super::etcd;
use super::grpc_connection::{CachedGrpcConnection, classify_grpc_code};

/// Maximum number of services or containers kept per machine.
const MAX_SERVICES_OR_CONTAINERS: usize = 1_024;
/// Maximum size of a response. A control plane's largest response is a tenth of this. Empty items, which no real
/// machine sends, take two bytes on the wire and a hundred times that in memory.
const RESPONSE_BYTES_MAX: usize = 64 * 1024;
/// Maximum size of responses that grow with the machine's pod count.
const LIST_RESPONSE_BYTES_MAX: usize = 512 * 1024;
/// The version changes only with a reboot, after which defib queries it again.
const VERSION_TTL: Duration = Duration::from_secs(3_600);

/// The containerd namespace of Kubernetes pods.
const CRI_NAMESPACE: &str = "k8s.io";
/// Talos uses this many characters of a container's id in its name.
const SHORT_ID_CHARS: usize = 12;

/// Minimum wait for calls that Talos completes only while the caller stays connected. A kubelet has 10 s to exit and
/// its volumes another 10 s; the rest is a margin for an overloaded machine.
pub const MIN_BLOCKING_CALL_TIMEOUT: Duration = MIN_RESTART_RESPONSE_TIMEOUT;

/// Client for the Talos API of one machine.
#[derive(Debug)]
pub struct TalosClient {
    credential: Arc<CredentialCache>,
    connection: CachedGrpcConnection,
    /// The hostname that the machine must have. If `None`, any machine at the address is accepted.
    expected_hostname: Option<String>,
    /// Accepted in addition to `expected_hostname`: the hostname that the journal recorded for the node.
    accepted_hostname: Mutex<Option<String>>,
    /// The cluster's VIP, which one of its machines holds.
    vip: Option<IpAddr>,
    /// The node to which this machine forwards the calls, if any.
    proxy_target: ProxyTarget,
    /// Limits the calls that can stay open indefinitely, such as reads from a hung disk.
    hung_call_limiter: Arc<HungCallLimiter>,
    version_cache: TtlCache<wire::VersionResponse>,
    pending_etcd_settings_cache: TtlCache<bool>,
    infrequent_metrics_cache: machine_metrics::InfrequentMetricsCache,
}

/// The error of a mutating Talos call.
#[derive(Debug, thiserror::Error)]
pub enum TalosActionError {
    /// The request was never sent: nothing was done.
    #[error("request not sent: {0}")]
    NotSent(ProbeError),
    /// The wrong machine responded: nothing was done.
    #[error("request not sent because the address of {expected_hostname} belongs to {actual_hostname}")]
    WrongMachine {
        /// The name under which defib knows the machine.
        expected_hostname: String,
        /// The host name of the machine that answered.
        actual_hostname: String,
    },
    /// Talos refused: nothing was done.
    #[error("request rejected: {0}")]
    Refused(ProbeError),
    /// There was no definite response: the change may have been made.
    #[error("no definite response: {0}")]
    OutcomeUnknown(ProbeError),
}

impl TalosClient {
    /// Creates a client for the machine at `address`, without connecting.
    pub fn new(credential: Arc<CredentialCache>, address: SocketAddr) -> TalosClient {
        TalosClient {
            credential,
            connection: CachedGrpcConnection::new(address),
            expected_hostname: None,
            accepted_hostname: Mutex::default(),
            vip: None,
            proxy_target: ProxyTarget::default(),
            hung_call_limiter: HungCallLimiter::shared_for_address(address),
            version_cache: TtlCache::default(),
            pending_etcd_settings_cache: TtlCache::default(),
            infrequent_metrics_cache: machine_metrics::InfrequentMetricsCache::default(),
        }
    }

    /// Restricts mutating calls to a machine with this hostname.
    pub fn with_expected_hostname(self, name: &str) -> TalosClient {
        TalosClient { expected_hostname: Some(name.to_owned()), ..self }
    }

    /// Also allows mutating calls to a machine with this hostname.
    pub fn set_accepted_hostname(&self, hostname: Option<&str>) {
        *self.accepted_hostname.lock().unwrap_or_else(PoisonError::into_inner) = hostname.map(str::to_owned);
    }

    /// Makes the client also check whether the machine holds this VIP.
    pub fn with_vip(self, vip: Option<IpAddr>) -> TalosClient {
        TalosClient { vip, ..self }
    }

    /// Makes the next requests also fetch the slowly changing values: version, load and clock.
    pub fn invalidate_caches(&self) {
        self.version_cache.clear();
        self.pending_etcd_settings_cache.clear();
        self.infrequent_metrics_cache.clear();
    }

    /// Returns the machine's services and Talos version.
    ///
    /// # Errors
    /// [`ProbeError`].
    pub async fn services(&self, timeout: Duration) -> Result<NodeServices, ProbeError> {
        let deadline = timeout_clock::StallExcludingInstant::now() + timeout;
        let request = |mut machine: MachineServiceClient<TalosTransport>| async move {
            let mut list_client = machine.clone().max_decoding_message_size(LIST_RESPONSE_BYTES_MAX);
            let version = async { Ok(machine.version(wire::Empty {}).await?.into_inner()) };
            tokio::try_join!(
                list_client.service_list(wire::Empty {}),
                self.version_cache.get_or_fetch(VERSION_TTL, version)
            )
        };
        let (list, version) = self.query_machine_service(timeout, request).await?;
        let list = single_reply_message(list.into_inner().messages, |list| list.metadata.as_ref())?;
        let version = single_reply_message(version.messages, |version| version.metadata.as_ref())?;
        let os_version = sanitize_server_text(&version.version.unwrap_or_default().tag);
        let mut listed = NodeServices {
            os_version,
            services: list.services.into_iter().take(MAX_SERVICES_OR_CONTAINERS).map(parse_service).collect(),
            forces_new_etcd_cluster: false,
        };
        if listed.etcd().is_none() && VersionTrait::EtcdMembershipStatus.is_in(&listed.os_version) {
            let remaining = deadline.saturating_duration_since(timeout_clock::StallExcludingInstant::now());
            listed.services.extend(self.unregistered_etcd_service(remaining).await);
        }
        Ok(listed)
    }

    /// Returns the ready sandboxes of the pods in `kube-system` and their containers, including exited ones.
    ///
    /// # Errors
    /// [`ProbeError`].
    pub async fn kube_system_containers(&self, timeout: Duration) -> Result<Vec<PodContainer>, ProbeError> {
        let messages = self
            .query_machine_service(timeout, |machine| async move {
                let driver = wire::ContainerDriver::Cri.into();
                let request = wire::ContainersRequest { namespace: CRI_NAMESPACE.to_owned(), driver };
                Ok(machine
                    .max_decoding_message_size(LIST_RESPONSE_BYTES_MAX)
                    .containers(request)
                    .await?
                    .into_inner()
                    .messages)
            })
            .await?;
        Ok(parse_containers(single_reply_message(messages, |message| message.metadata.as_ref())?.containers))
    }

    /// Returns the `Status` of this machine's etcd member, as relayed by Talos. It lacks the cluster ID.
    ///
    /// # Errors
    /// [`ProbeError`].
    pub async fn etcd_status(&self, timeout: Duration) -> Result<EtcdStatus, ProbeError> {
        let messages = self
            .query_machine_service(timeout, |mut machine| async move {
                Ok(machine.etcd_status(wire::Empty {}).await?.into_inner().messages)
            })
            .await?;
        let status =
            single_reply_message(messages, |message| message.metadata.as_ref())?.member_status.unwrap_or_default();
        Ok(EtcdStatus {
            cluster_id: 0,
            member_id: status.member_id,
            leader_id: status.leader,
            raft_term: status.raft_term,
            raft_index: status.raft_index,
            raft_applied_index: status.raft_applied_index,
            db_size_bytes: u64::try_from(status.db_size).unwrap_or(0),
            db_in_use_bytes: u64::try_from(status.db_size_in_use).unwrap_or(0),
            is_learner: status.is_learner,
            errors: etcd::truncate_member_errors(&status.errors),
            version: sanitize_server_text(&status.protocol_version),
        })
    }

    /// Returns the etcd members, as relayed by Talos, without the cluster ID. Talos always does a quorum read, whatever
    /// the request says. Without quorum there is no response, which says nothing about this machine.
    ///
    /// # Errors
    /// [`ProbeError`].
    pub async fn etcd_members(&self, timeout: Duration) -> Result<EtcdMembers, ProbeError> {
        let messages = self
            .query_machine_service(timeout, |mut machine| async move {
                let request = wire::EtcdMemberListRequest { query_local: true };
                Ok(machine.etcd_member_list(request).await?.into_inner().messages)
            })
            .await?;
        let list = single_reply_message(messages, |message| message.metadata.as_ref())?;
        let member = |member: wire::EtcdMember| EtcdMember {
            id: member.id,
            name: sanitize_server_text(&member.hostname),
            is_learner: member.is_learner,
            peer_urls: etcd::truncate_member_urls(&member.peer_urls),
            client_urls: etcd::truncate_member_urls(&member.client_urls),
        };
        let members = list.members.into_iter().take(etcd::MAX_MEMBERS).map(member).collect();
        Ok(EtcdMembers { cluster_id: 0, members, probed_address: Some(self.connection.host()) })
    }

    /// Restarts a service and returns Talos's response. The request is sent at most once, on a dedicated connection. It
    /// is not sent unless the connection is up by `send_before`, when the safety checks' approval of the step
    /// expires. Talos responds when the start has begun, not when the service is healthy.
    ///
    /// Talos stops the service and starts it again only if the caller is still waiting. So this waits at least
    /// [`MIN_BLOCKING_CALL_TIMEOUT`], regardless of `timeout`, and the call continues if this future is dropped.
    ///
    /// # Errors
    /// [`TalosActionError`] says whether the service may have been restarted.
    pub async fn restart_service(
        &self,
        id: &str,
        send_before: Instant,
        timeout: Duration,
    ) -> Result<String, TalosActionError> {
        let request = wire::ServiceRestartRequest { id: id.to_owned() };
        let messages = self
            .send_blocking_action(send_before, timeout, |mut machine| async move {
                Ok(machine.service_restart(request).await?.into_inner().messages)
            })
            .await?;
        action_reply_text(messages, |message| message.metadata.as_ref(), |message| &message.resp)
    }

    /// Starts a service. A running service is not changed. The request is sent at most once, as in
    /// [`TalosClient::restart_service`].
    ///
    /// # Errors
    /// [`TalosActionError`] says whether the service may have been started.
    pub async fn start_service(
        &self,
        id: &str,
        send_before: Instant,
        timeout: Duration,
    ) -> Result<String, TalosActionError> {
        let messages = self
            .send_action(send_before, timeout, |mut machine| async move {
                let request = wire::ServiceStartRequest { id: id.to_owned() };
                Ok(machine.service_start(request).await?.into_inner().messages)
            })
            .await?;
        action_reply_text(messages, |message| message.metadata.as_ref(), |message| &message.resp)
    }

    /// Stops one container of a pod, with Talos's grace period of 10 s. The kubelet starts a replacement. Sends the
    /// request at most once and waits for the response, like [`TalosClient::restart_service`]: if the caller
    /// disconnects, Talos does not kill a container that fails to exit.
    ///
    /// # Errors
    /// [`TalosActionError`] says whether the container may have been stopped.
    pub async fn restart_container(
        &self,
        container: &PodContainer,
        send_before: Instant,
        timeout: Duration,
    ) -> Result<(), TalosActionError> {
        let id = talos_container_id(container);
        let messages = self
            .send_blocking_action(send_before, timeout, |mut machine| async move {
                let driver = wire::ContainerDriver::Cri.into();
                let request = wire::RestartRequest { namespace: CRI_NAMESPACE.to_owned(), id, driver };
                Ok(machine.restart(request).await?.into_inner().messages)
            })
            .await?;
        action_reply_text(messages, |message| message.metadata.as_ref(), |_| "").map(drop)
    }

    /// Reboots the machine. The request is sent at most once, as in [`TalosClient::restart_service`]. Talos answers
    /// when the reboot has begun. If the connection breaks instead, the result is unknown.
    ///
    /// # Errors
    /// [`TalosActionError`] says whether the machine may reboot.
    pub async fn reboot(
        &self,
        mode: RebootMode,
        send_before: Instant,
        timeout: Duration,
    ) -> Result<String, TalosActionError> {
        let mode = match mode {
            RebootMode::Default => wire::reboot_request::Mode::Default,
            RebootMode::Powercycle => wire::reboot_request::Mode::Powercycle,
        };
        let messages = self
            .send_action(send_before, timeout, |mut machine| async move {
                let request = wire::RebootRequest { mode: mode.into() };
                Ok(machine.reboot(request).await?.into_inner().messages)
            })
            .await?;
        action_reply_text(messages, |message| message.metadata.as_ref(), |message| &message.actor_id)
    }

    /// Returns the roles in defib's client certificate, or none if it cannot be read.
    pub async fn certificate_roles(&self, deadline: timeout_clock::StallExcludingInstant) -> Vec<String> {
        self.credential.reload_and_get_status(deadline).await.metadata.roles_or_groups
    }

    /// Sends one mutating call on a dedicated connection.
    async fn send_action<T, F: Future<Output = Result<T, Status>>>(
        &self,
        send_before: Instant,
        timeout: Duration,
        call: impl FnOnce(MachineServiceClient<TalosTransport>) -> F,
    ) -> Result<T, TalosActionError> {
        let now = timeout_clock::StallExcludingInstant::now();
        let deadline = now + timeout;
        let connect_by = deadline.min(now + send_before.saturating_duration_since(Instant::now()));
        let config = self.credential.client_config(connect_by).await.map_err(TalosActionError::NotSent)?;
        let transport = self.transport_for_channel(
            self.connection.connect_and_cache(config, connect_by).await.map_err(TalosActionError::NotSent)?,
        );
        self.verify_hostname(&transport, connect_by).await?;
        // Deadlines are extended while defib itself is suspended, but `send_before` is not.
        if Instant::now() > send_before {
            return Err(TalosActionError::NotSent(ProbeFailure::Timeout(TimeoutStage::Handshake).into()));
        }
        self.connection
            .await_response(deadline, call(machine_service_client(transport)))
            .await
            .map_err(classify_action_error)
    }

    /// Like `send_action`, for calls that Talos completes only while the caller waits.
    async fn send_blocking_action<T: Send + 'static, F: Future<Output = Result<T, Status>> + Send + 'static>(
        &self,
        send_before: Instant,
        timeout: Duration,
        call: impl FnOnce(MachineServiceClient<TalosTransport>) -> F,
    ) -> Result<T, TalosActionError> {
        let timeout = timeout.max(MIN_BLOCKING_CALL_TIMEOUT);
        self.send_action(send_before, timeout, |machine| spawn_detached(timeout, call(machine))).await
    }

    async fn query_machine_service<T, F: Future<Output = Result<T, Status>>>(
        &self,
        timeout: Duration,
        request: impl Fn(MachineServiceClient<TalosTransport>) -> F,
    ) -> Result<T, ProbeError> {
        self.query_with_transport(timeout, |transport| request(machine_service_client(transport))).await
    }

    async fn query_with_transport<T, F: Future<Output = Result<T, Status>>>(
        &self,
        timeout: Duration,
        request: impl Fn(TalosTransport) -> F,
    ) -> Result<T, ProbeError> {
        self.connection
            .call(
                |deadline| self.credential.client_config(deadline),
                timeout,
                |channel| request(self.transport_for_channel(channel)),
            )
            .await
    }
}

/// Returns the ID as `Containers` lists it. Without the short ID, Talos picks the first container with that name, which
/// may have exited.
fn talos_container_id(container: &PodContainer) -> String {
    let short_id = container.id.get(..SHORT_ID_CHARS).unwrap_or(&container.id);
    format!("{}:{}:{short_id}", container.pod, container.name)
}

fn machine_service_client(transport: TalosTransport) -> MachineServiceClient<TalosTransport> {
    MachineServiceClient::new(transport).max_decoding_message_size(RESPONSE_BYTES_MAX)
}

/// Spawns a call as its own task, so that it continues if the caller stops waiting.
fn spawn_detached<T: Send + 'static>(
    timeout: Duration,
    call: impl Future<Output = Result<T, Status>> + Send + 'static,
) -> impl Future<Output = Result<T, Status>> {
    let call = tokio::spawn(timeout_clock::timeout(timeout, call));
    async move {
        match call.await {
            Ok(Ok(result)) => result,
            Ok(Err(_)) => Err(Status::deadline_exceeded("no response")),
            Err(error) => Err(Status::unknown(error.to_string())),
        }
    }
}

/// Returns the single message of a reply, or the failure in its metadata.
fn single_reply_message<T>(
    messages: Vec<T>,
    metadata: impl Fn(&T) -> Option<&wire::Metadata>,
) -> Result<T, ProbeError> {
    let Some(message) = messages.into_iter().next() else {
        return Err(ProbeFailure::ProtocolViolation("the reply contains no message".to_owned()).into());
    };
    if let Some(metadata) = metadata(&message) {
        let status = metadata.status.clone().unwrap_or_default();
        let text = if metadata.error.is_empty() { &status.message } else { &metadata.error };
        let code = if status.code == 0 { Code::Unknown } else { Code::from_i32(status.code) };
        if !metadata.error.is_empty() || status.code != 0 {
            return Err(classify_grpc_code(code, text));
        }
    }
    Ok(message)
}

/// Returns the text with which Talos accepted an action. The text may be empty.
fn action_reply_text<T>(
    messages: Vec<T>,
    metadata: impl Fn(&T) -> Option<&wire::Metadata>,
    text: impl Fn(&T) -> &str,
) -> Result<String, TalosActionError> {
    if messages.is_empty() {
        return Ok(String::new());
    }
    single_reply_message(messages, metadata)
        .map(|message| sanitize_server_text(text(&message)))
        .map_err(classify_action_error)
}

/// Only a refusal proves that nothing was done.
fn classify_action_error(error: ProbeError) -> TalosActionError {
    if refusal::is_refusal(&error) { TalosActionError::Refused(error) } else { TalosActionError::OutcomeUnknown(error) }
}

fn parse_service(info: wire::ServiceInfo) -> NodeService {
    let is_healthy = match info.health {
        Some(health) if !health.unknown => Some(health.healthy),
        _ => None,
    };
    let events = info.events.unwrap_or_default().events;
    let event_times = |running: bool| {
        let events = events.iter().filter(move |event| (event.state == "Running") == running);
        events.filter_map(|event| timestamp_to_unix_ms(event.ts?))
    };
    // Each event marks the start of a state, so a run ended at the first later event of another state.
    let started_at = event_times(true).max();
    let stopped_at = event_times(false).filter(|at| started_at.is_some_and(|started_at| *at >= started_at)).min();
    let newest = events.iter().max_by_key(|event| event.ts.and_then(timestamp_to_unix_ms));
    let last_event_message = newest.map(|event| mask_secrets_and_shorten(&event.msg)).unwrap_or_default();
    let mut this_run = events.iter().rev().take_while(|event| event.state == "Running");
    let was_healthy_since_start = this_run.any(|event| event.msg == "Health check successful");
    talos::with_derived_role_and_state(NodeService {
        was_healthy_since_start,
        id: sanitize_server_text(&info.id),
        state_name: sanitize_server_text(&info.state),
        is_healthy,
        started_or_exited_at: stopped_at.or(started_at).map(UnixMs),
        is_image_missing: image_pull::reports_missing_image(&last_event_message),
        last_event_message,
        ..NodeService::default()
    })
}

fn timestamp_to_unix_ms(stamp: wire::Timestamp) -> Option<i64> {
    stamp.seconds.checked_mul(1_000)?.checked_add(i64::from(stamp.nanos) / 1_000_000)
}

/// Converts the rows of pods in `kube-system`. Only a pod's sandbox row has the pod UID, and its ID names no container.
/// The pod's container rows follow it.
fn parse_containers(rows: Vec<wire::ContainerInfo>) -> Vec<PodContainer> {
    let mut uids: BTreeMap<String, String> = BTreeMap::new();
    let to_container = |row: wire::ContainerInfo| {
        if !row.id.contains(':') {
            uids.insert(row.pod_id.clone(), row.uid.clone());
        }
        PodContainer {
            is_running: matches!(row.status.as_str(), "CONTAINER_RUNNING" | "SANDBOX_READY"),
            name: sanitize_server_text(&row.name),
            pod: sanitize_server_text(&row.pod_id),
            pod_uid: uids.get(&row.pod_id).map(|uid| sanitize_server_text(uid)).unwrap_or_default(),
            id: sanitize_server_text(&row.internal_id),
        }
    };
    let system_rows = rows.into_iter().filter(|row| row.pod_id.starts_with("kube-system/"));
    system_rows.take(MAX_SERVICES_OR_CONTAINERS).map(to_container).collect()
}
