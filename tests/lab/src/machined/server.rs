//! The Talos machine API calls that the lab serves, in front of the real components.
//!
//! Each call is authorized by the caller's role, executed for as long as the caller waits, and logged before the
//! response. As in Talos, a caller that disconnects cancels the call where it stands: work that has started continues,
//! but the next step does not start. Codes and messages are Talos's (internal/app/machined/internal/server/v1alpha1).
//!
//! machined is Talos's init process, and apid is the API proxy in front of it. COSI is the resource API behind
//! `talosctl get`.

use std::convert::Infallible;
use std::future::Future;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use prost::Message;
use tokio::sync::oneshot;
use tonic::{Request, Response, Status};

use super::call_log::{TalosCallLog, TalosCallRecord};
use super::cosi_resources::CosiResourceStore;
use super::etcd::EtcdJsonApiClient;
use super::machine_stats::NodeStatsReader;
use super::node_routing::{self, ReplyFormat};
use super::proto::machine_service_server::MachineService;
use super::proto::time::time_service_server::TimeService;
use super::services::{LabMachineStage, NodeServices, ServiceRequestError};
use super::supervisor::{ServiceHistoryEvent, SupervisedService};
use super::watch_and_log_streams::{GrpcMessageStream, polling_stream};
use super::{CallerIdentity, apid, authorization, cri, kmsg, logs, proto};
use crate::lab::now_unix_ms;
use crate::layout::{LabComponent, LabLayout, LabNode};
use crate::node_power;

/// The reported version: a Talos that keeps static pods without etcd, and whose API servers reject anonymous clients.
const TALOS_VERSION: &str = "v1.13.0-lab";
/// The size of one log message, regardless of line boundaries.
const LOG_CHUNK_BYTES: usize = 1024;
/// The delay between the response to a reboot and the reboot.
const REBOOT_DELAY: Duration = Duration::from_millis(500);

/// One node's machined.
#[derive(Clone)]
pub(super) struct MachinedServer {
    pub(super) node: LabNode,
    pub(super) layout: LabLayout,
    pub(super) services: Arc<NodeServices>,
    pub(super) etcd_client: EtcdJsonApiClient,
    pub(super) call_log: Arc<TalosCallLog>,
    pub(super) stats_reader: NodeStatsReader,
    pub(super) cosi_resources: CosiResourceStore,
}

type GrpcResult<T> = Result<Response<T>, Status>;
type DataChunkStream = GrpcMessageStream<proto::Data>;
/// The initial chunks of a log, and a closure that polls for more if the log is followed.
type LogChunks = (Vec<Vec<u8>>, Option<Box<dyn FnMut() -> Vec<Vec<u8>> + Send>>);

impl From<ServiceRequestError> for Status {
    fn from(error: ServiceRequestError) -> Status {
        Status::unknown(error.to_string())
    }
}

impl MachinedServer {
    /// Executes one call and responds with one message.
    pub(super) async fn handle_unary<T, R, W>(
        &self,
        request: &Request<R>,
        rpc: &str,
        argument: &str,
        handler: W,
    ) -> GrpcResult<T>
    where
        T: Message + Default + 'static,
        W: Future<Output = Result<T, Status>> + Send + 'static,
    {
        let (format, result) = self.execute_call(request, rpc, argument, handler).await;
        format.format_reply(result).map(Response::new)
    }

    /// Executes one call and responds with a stream of chunks.
    async fn handle_streaming<R, W>(
        &self,
        request: &Request<R>,
        rpc: &str,
        argument: &str,
        handler: W,
    ) -> GrpcResult<DataChunkStream>
    where
        W: Future<Output = Result<LogChunks, Status>> + Send + 'static,
    {
        let (format, result) = self.execute_call(request, rpc, argument, handler).await;
        Ok(Response::new(match result {
            Ok((initial, Some(mut read_more))) => {
                polling_stream(format.format_stream_chunks(Ok(initial))?, move || {
                    format.format_stream_chunks(Ok(read_more())).unwrap_or_default()
                })
            }
            result => Box::pin(tokio_stream::iter(
                format.format_stream_chunks(result.map(|(chunks, _)| chunks))?.into_iter().map(Ok),
            )),
        }))
    }

    pub(super) async fn execute_call<T, R, W>(
        &self,
        request: &Request<R>,
        rpc: &str,
        argument: &str,
        handler: W,
    ) -> (ReplyFormat, Result<T, Status>)
    where
        T: Send + 'static,
        W: Future<Output = Result<T, Status>> + Send + 'static,
    {
        let mut caller = request.extensions().get::<CallerIdentity>().cloned().unwrap_or_default();
        let proxied_by = apid::apply_impersonation(&mut caller, request.metadata());
        let mut call = TalosCallRecord {
            received_at_ms: now_unix_ms(),
            node: self.node.to_string(),
            rpc: rpc.to_owned(),
            argument: argument.to_owned(),
            caller_roles: caller.roles.join(","),
            caller_address: caller.peer_address,
            proxied_by,
            grpc_status: String::new(),
            is_mutating: authorization::is_mutating(rpc),
        };
        let format = node_routing::reply_format(self.node, request.metadata());
        let routing_error = format.clone().err();
        let is_authorized = authorization::is_authorized(&caller.roles, rpc);
        let lacks_etcd = self.node.is_worker() && rpc.starts_with("Etcd");
        let call_log = Arc::clone(&self.call_log);
        // Dropped with this future when the caller disconnects or its deadline passes.
        let (cancel_guard, cancelled) = oneshot::channel::<Infallible>();
        let task = tokio::spawn(async move {
            let result = match routing_error {
                Some(error) => Err(error),
                None if !is_authorized => Err(Status::permission_denied("not authorized")),
                None if lacks_etcd => Err(Status::unimplemented("etcd is only available on control plane nodes")),
                None => tokio::select! {
                    biased;
                    result = handler => result,
                    _ = cancelled => Err(Status::cancelled("context canceled")),
                },
            };
            call.grpc_status = match &result {
                Ok(_) => "OK".to_owned(),
                Err(e) => format!("{:?}: {}", e.code(), e.message()),
            };
            call_log.append(&call).map_err(|e| Status::internal(format!("cannot write the call log: {e}")))?;
            result
        });
        let result = task.await.unwrap_or_else(|e| Err(Status::internal(e.to_string())));
        drop(cancel_guard);
        (format.unwrap_or(ReplyFormat::Direct), result)
    }

    /// Schedules a reboot of the node, which also erases its etcd data if `stage` is `Resetting`.
    fn schedule_reboot(&self, stage: LabMachineStage) -> Result<(), Status> {
        let binary = crate::lab::find_defib_lab_executable().map_err(|e| Status::internal(e.to_string()))?;
        let node = self.node;
        let layout = self.layout.clone();
        let services = Arc::clone(&self.services);
        let erase = stage == LabMachineStage::Resetting;
        let previous = services.begin_shutdown(stage);
        tokio::spawn(async move {
            // There is no signal that the response has been sent, and Talos takes longer than this to stop its
            // services.
            tokio::time::sleep(REBOOT_DELAY).await;
            if let Err(e) = node_power::spawn_reboot_process(&layout, node, binary, erase) {
                use std::io::Write;
                let _ = writeln!(std::io::stderr(), "cannot reboot: {e}");
                services.transition_stage(stage, previous);
            }
        });
        Ok(())
    }

    /// Returns the ID by which a Talos client correlates events with its reboot or reset request.
    fn new_actor_id(&self) -> String {
        format!("lab-{}-{}", self.node, now_unix_ms())
    }

    /// Returns the file of a log: a service's, which Talos keeps itself, or a pod container's, which the runtime keeps.
    async fn log_path(layout: &LabLayout, node: LabNode, request: &proto::LogsRequest) -> Result<PathBuf, Status> {
        if request.namespace != "system" && request.id != "kubelet" {
            if !cri::targets_kubernetes_pods(&request.namespace, request.driver())? {
                return Err(Status::unimplemented("the lab's machined has no containers of Talos's own"));
            }
            return cri::container_log_file(&layout.containerd_socket(node), &request.id).await;
        }
        let component = match request.id.as_str() {
            "cri" => LabComponent::Containerd,
            "etcd" => LabComponent::Etcd,
            "kubelet" => LabComponent::Kubelet,
            "machined" | "controller-runtime" => LabComponent::Machined,
            id => return Err(Status::unknown(format!("log {id:?} was not registered"))),
        };
        Ok(layout.component_log_file(node, component))
    }
}

fn service_info(service: &SupervisedService) -> proto::ServiceInfo {
    let status = service.status();
    let event = |event: ServiceHistoryEvent| proto::ServiceEvent {
        msg: event.message,
        state: event.state.to_owned(),
        ts: Some(timestamp(event.at_ms)),
    };
    proto::ServiceInfo {
        id: service.id.to_owned(),
        state: status.state.to_owned(),
        events: Some(proto::ServiceEvents { events: status.events.into_iter().map(event).collect() }),
        health: Some(proto::ServiceHealth {
            unknown: status.is_healthy.is_none(),
            healthy: status.is_healthy.unwrap_or(false),
            last_message: status.health_message,
            last_change: Some(timestamp(status.health_changed_at_ms)),
        }),
    }
}

fn timestamp(ms: u64) -> proto::Timestamp {
    let nanos = i32::try_from(ms % 1000 * 1_000_000).unwrap_or(0);
    proto::Timestamp { seconds: i64::try_from(ms / 1000).unwrap_or(i64::MAX), nanos }
}

#[tonic::async_trait]
impl MachineService for MachinedServer {
    async fn version(&self, request: Request<proto::Empty>) -> GrpcResult<proto::VersionResponse> {
        let version = Some(proto::VersionInfo { tag: TALOS_VERSION.to_owned(), sha: "lab".to_owned() });
        let messages = vec![proto::Version { metadata: None, version }];
        self.handle_unary(&request, "Version", "", async { Ok(proto::VersionResponse { messages }) }).await
    }

    async fn service_list(&self, request: Request<proto::Empty>) -> GrpcResult<proto::ServiceListResponse> {
        let services = self.services.list().iter().map(service_info).collect();
        let messages = vec![proto::ServiceList { metadata: None, services }];
        self.handle_unary(&request, "ServiceList", "", async { Ok(proto::ServiceListResponse { messages }) }).await
    }

    async fn service_start(
        &self,
        request: Request<proto::ServiceStartRequest>,
    ) -> GrpcResult<proto::ServiceStartResponse> {
        let services = Arc::clone(&self.services);
        let id = request.get_ref().id.clone();
        let handler = async move {
            services.start(&id)?;
            let resp = format!("Service {id:?} started");
            Ok(proto::ServiceStartResponse { messages: vec![proto::ServiceStart { metadata: None, resp }] })
        };
        self.handle_unary(&request, "ServiceStart", &request.get_ref().id, handler).await
    }

    async fn service_stop(
        &self,
        request: Request<proto::ServiceStopRequest>,
    ) -> GrpcResult<proto::ServiceStopResponse> {
        let services = Arc::clone(&self.services);
        let id = request.get_ref().id.clone();
        let handler = async move {
            services.stop(&id)?;
            let resp = format!("Service {id:?} stopped");
            Ok(proto::ServiceStopResponse { messages: vec![proto::ServiceStop { metadata: None, resp }] })
        };
        self.handle_unary(&request, "ServiceStop", &request.get_ref().id, handler).await
    }

    async fn service_restart(
        &self,
        request: Request<proto::ServiceRestartRequest>,
    ) -> GrpcResult<proto::ServiceRestartResponse> {
        // A test creates the marker file to make one restart request fail before it is executed.
        if std::fs::remove_file(self.layout.drop_next_restart_request_marker_file(self.node)).is_ok() {
            // The caller sees this as a broken connection.
            return Err(Status::unavailable("the lab lost this call"));
        }
        let services = Arc::clone(&self.services);
        let id = request.get_ref().id.clone();
        let handler = async move {
            services.restart(&id).await?;
            let resp = format!("Service {id:?} restarted");
            Ok(proto::ServiceRestartResponse { messages: vec![proto::ServiceRestart { metadata: None, resp }] })
        };
        self.handle_unary(&request, "ServiceRestart", &request.get_ref().id, handler).await
    }

    async fn restart(&self, request: Request<proto::RestartRequest>) -> GrpcResult<proto::RestartResponse> {
        let args = request.get_ref().clone();
        let socket = self.layout.containerd_socket(self.node);
        let handler = async move {
            if !cri::targets_kubernetes_pods(&args.namespace, args.driver())? {
                return Err(Status::unknown(format!("container {:?} not found", args.id)));
            }
            cri::stop_container(&socket, &args.id).await?;
            Ok(proto::RestartResponse { messages: vec![proto::Restart { metadata: None }] })
        };
        self.handle_unary(&request, "Restart", &request.get_ref().id, handler).await
    }

    async fn reboot(&self, request: Request<proto::RebootRequest>) -> GrpcResult<proto::RebootResponse> {
        let mode = request.get_ref().mode().as_str_name();
        let machined = self.clone();
        let handler = async move {
            machined.schedule_reboot(LabMachineStage::Rebooting)?;
            let reboot = proto::Reboot { metadata: None, actor_id: machined.new_actor_id() };
            Ok(proto::RebootResponse { messages: vec![reboot] })
        };
        self.handle_unary(&request, "Reboot", mode, handler).await
    }

    async fn reset(&self, request: Request<proto::ResetRequest>) -> GrpcResult<proto::ResetResponse> {
        let args = request.get_ref();
        let labels: Vec<&str> = args
            .system_partitions_to_wipe
            .iter()
            .filter(|partition| partition.wipe)
            .map(|partition| partition.label.as_str())
            .collect();
        let is_supported = labels == ["EPHEMERAL"] && args.reboot && !args.graceful;
        let machined = self.clone();
        let handler = async move {
            if !is_supported {
                return Err(Status::unimplemented(
                    "the lab's machined erases EPHEMERAL alone, ungracefully, and reboots",
                ));
            }
            machined.schedule_reboot(LabMachineStage::Resetting)?;
            let reset = proto::Reset { metadata: None, actor_id: machined.new_actor_id() };
            Ok(proto::ResetResponse { messages: vec![reset] })
        };
        self.handle_unary(&request, "Reset", &labels.join(","), handler).await
    }

    async fn containers(&self, request: Request<proto::ContainersRequest>) -> GrpcResult<proto::ContainersResponse> {
        let args = request.get_ref().clone();
        let socket = self.layout.containerd_socket(self.node);
        let handler = async move {
            // Talos's own containers, in namespace `system`, have no counterpart here.
            let targets_kubernetes_pods = cri::targets_kubernetes_pods(&args.namespace, args.driver())?;
            let containers = if targets_kubernetes_pods { cri::list_containers(&socket).await? } else { Vec::new() };
            Ok(proto::ContainersResponse { messages: vec![proto::Container { metadata: None, containers }] })
        };
        self.handle_unary(&request, "Containers", &request.get_ref().namespace, handler).await
    }

    async fn logs(&self, request: Request<proto::LogsRequest>) -> GrpcResult<DataChunkStream> {
        let args = request.get_ref();
        let argument = format!("{}/{}", args.namespace, args.id);
        let layout = self.layout.clone();
        let node = self.node;
        let log_request = args.clone();
        // A negative count means the whole log (`None`). Zero means no lines.
        let lines = usize::try_from(args.tail_lines).ok();
        let handler = async move {
            let path = MachinedServer::log_path(&layout, node, &log_request).await?;
            let mut read_more = logs::follow_file(&path).map_err(|e| Status::unknown(e.to_string()))?;
            let text = tokio::task::spawn_blocking(move || logs::read_last_lines(&path, lines)).await;
            let text = text.map_err(|e| Status::internal(e.to_string()))?;
            let text = text.map_err(|e| Status::unknown(e.to_string()))?;
            let split_chunks = |text: Vec<u8>| text.chunks(LOG_CHUNK_BYTES).map(<[u8]>::to_vec).collect();
            Ok((split_chunks(text), log_request.follow.then(|| Box::new(move || split_chunks(read_more())) as _)))
        };
        self.handle_streaming(&request, "Logs", &argument, handler).await
    }

    async fn dmesg(&self, request: Request<proto::DmesgRequest>) -> GrpcResult<DataChunkStream> {
        let args = *request.get_ref();
        let node = self.node;
        let booted_at = self.stats_reader.booted_at;
        let handler = async move {
            let open_error = |e| Status::unknown(format!("error opening /dev/kmsg reader: {e}"));
            let mut log = kmsg::NodeKernelLog::open(node, booted_at, args.tail).map_err(open_error)?;
            let read = tokio::task::spawn_blocking(move || (log.read_new_records(), log)).await;
            let (records, mut log) = read.map_err(|e| Status::internal(e.to_string()))?;
            let read_more = move || log.read_new_records().unwrap_or_default();
            Ok((records.map_err(open_error)?, args.follow.then(|| Box::new(read_more) as _)))
        };
        self.handle_streaming(&request, "Dmesg", "", handler).await
    }

    async fn etcd_status(&self, request: Request<proto::Empty>) -> GrpcResult<proto::EtcdStatusResponse> {
        let etcd = self.etcd_client.clone();
        let handler = async move {
            let member_status = Some(etcd.status().await?);
            Ok(proto::EtcdStatusResponse { messages: vec![proto::EtcdStatus { metadata: None, member_status }] })
        };
        self.handle_unary(&request, "EtcdStatus", "", handler).await
    }

    /// Always queries the node's own member. Without `query_local`, Talos queries any of them.
    async fn etcd_member_list(
        &self,
        request: Request<proto::EtcdMemberListRequest>,
    ) -> GrpcResult<proto::EtcdMemberListResponse> {
        let etcd = self.etcd_client.clone();
        let handler = async move {
            let members = etcd.members().await?;
            let legacy_members = members.iter().map(|member| member.hostname.clone()).collect();
            let message = proto::EtcdMembers { metadata: None, legacy_members, members };
            Ok(proto::EtcdMemberListResponse { messages: vec![message] })
        };
        self.handle_unary(&request, "EtcdMemberList", "", handler).await
    }

    async fn etcd_alarm_list(&self, request: Request<proto::Empty>) -> GrpcResult<proto::EtcdAlarmListResponse> {
        let etcd = self.etcd_client.clone();
        let handler = async move {
            let member_alarms = etcd.alarms().await?;
            Ok(proto::EtcdAlarmListResponse { messages: vec![proto::EtcdAlarm { metadata: None, member_alarms }] })
        };
        self.handle_unary(&request, "EtcdAlarmList", "", handler).await
    }

    async fn memory(&self, request: Request<proto::Empty>) -> GrpcResult<proto::MemoryResponse> {
        let stats = self.stats_reader.clone();
        let handler = async move {
            let meminfo = Some(stats.memory_info()?);
            Ok(proto::MemoryResponse { messages: vec![proto::Memory { metadata: None, meminfo }] })
        };
        self.handle_unary(&request, "Memory", "", handler).await
    }

    async fn system_stat(&self, request: Request<proto::Empty>) -> GrpcResult<proto::SystemStatResponse> {
        let stats = self.stats_reader.clone();
        let handler = async move { Ok(proto::SystemStatResponse { messages: vec![stats.system_stat()?] }) };
        self.handle_unary(&request, "SystemStat", "", handler).await
    }

    async fn load_avg(&self, request: Request<proto::Empty>) -> GrpcResult<proto::LoadAvgResponse> {
        let handler = async {
            let [load1, load5, load15] = NodeStatsReader::load_average()?;
            Ok(proto::LoadAvgResponse { messages: vec![proto::LoadAvg { metadata: None, load1, load5, load15 }] })
        };
        self.handle_unary(&request, "LoadAvg", "", handler).await
    }

    async fn disk_stats(&self, request: Request<proto::Empty>) -> GrpcResult<proto::DiskStatsResponse> {
        let handler = async {
            let (total, devices) = NodeStatsReader::disk_stats()?;
            let message = proto::DiskStats { metadata: None, total: Some(total), devices };
            Ok(proto::DiskStatsResponse { messages: vec![message] })
        };
        self.handle_unary(&request, "DiskStats", "", handler).await
    }

    async fn stats(&self, _: Request<proto::ContainersRequest>) -> GrpcResult<proto::StatsResponse> {
        Err(Status::unimplemented("the lab's machined does not measure containers"))
    }

    async fn mounts(&self, request: Request<proto::Empty>) -> GrpcResult<proto::MountsResponse> {
        let messages = vec![proto::Mounts { metadata: None, stats: vec![NodeStatsReader::fake_var_mount()] }];
        self.handle_unary(&request, "Mounts", "", async { Ok(proto::MountsResponse { messages }) }).await
    }
}

#[tonic::async_trait]
impl TimeService for MachinedServer {
    async fn time(&self, request: Request<proto::Empty>) -> GrpcResult<proto::time::TimeResponse> {
        let (local_ms, reference_ms) = self.stats_reader.node_and_reference_time_ms();
        let localtime = Some(timestamp(local_ms));
        let remotetime = Some(timestamp(reference_ms));
        let messages = vec![proto::time::Time { metadata: None, server: "lab".to_owned(), localtime, remotetime }];
        self.handle_unary(&request, "Time", "", async { Ok(proto::time::TimeResponse { messages }) }).await
    }
}
