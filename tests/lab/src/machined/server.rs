//! The calls of Talos's machine API that the lab answers, in front of the real parts.
//!
//! Each call is checked against the caller's role, carried out for as long as the caller waits, and logged before it is
//! answered. A caller who goes away ends the call where it stands, as with Talos: what was begun goes on, what would
//! have come next does not. Codes and texts are Talos's (internal/app/machined/internal/server/v1alpha1).

use std::convert::Infallible;
use std::future::Future;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use prost::Message;
use tokio::sync::oneshot;
use tonic::{Request, Response, Status};

use super::addressed::{self, Told};
use super::calls::{CallLog, CallRecord, now_ms};
use super::etcd::Etcd;
use super::figures::Figures;
use super::follow::{Stream, follow};
use super::resources::Resources;
use super::services::{Refusal, Services, Stage};
use super::supervise::{Event, Service};
use super::wire::machine_service_server::MachineService;
use super::wire::time::time_service_server::TimeService;
use super::{Caller, apid, cri, kmsg, logs, roles, wire};
use crate::layout::{Layout, Node, Part};
use crate::power;

/// What the lab says it is: a Talos that keeps static pods without etcd, and whose API servers take nobody anonymous.
const VERSION: &str = "v1.13.0-lab";
/// How much of a log goes into one message, wherever that cuts it.
const CHUNK: usize = 1024;
/// Between the answer to a reboot and the reboot.
const REBOOT_AFTER: Duration = Duration::from_millis(500);

/// One node's machined.
#[derive(Clone)]
pub(super) struct Machined {
    pub(super) node: Node,
    pub(super) layout: Layout,
    pub(super) services: Arc<Services>,
    pub(super) etcd: Etcd,
    pub(super) calls: Arc<CallLog>,
    pub(super) figures: Figures,
    pub(super) resources: Resources,
}

type Answer<T> = Result<Response<T>, Status>;
type Pieces = Stream<wire::Data>;
/// The pieces of a log, and how to look for more if it is followed.
type Log = (Vec<Vec<u8>>, Option<Box<dyn FnMut() -> Vec<Vec<u8>> + Send>>);

impl From<Refusal> for Status {
    fn from(refusal: Refusal) -> Status {
        Status::unknown(refusal.to_string())
    }
}

impl Machined {
    /// Carries out one call and answers with one message.
    pub(super) async fn answer<T, R, W>(&self, request: &Request<R>, rpc: &str, argument: &str, work: W) -> Answer<T>
    where
        T: Message + Default + 'static,
        W: Future<Output = Result<T, Status>> + Send + 'static,
    {
        let (told, done) = self.carry_out(request, rpc, argument, work).await;
        told.reply(done).map(Response::new)
    }

    /// Carries out one call and answers with pieces.
    async fn answer_in_pieces<R, W>(&self, request: &Request<R>, rpc: &str, argument: &str, work: W) -> Answer<Pieces>
    where
        W: Future<Output = Result<Log, Status>> + Send + 'static,
    {
        let (told, done) = self.carry_out(request, rpc, argument, work).await;
        Ok(Response::new(match done {
            Ok((first, Some(mut more))) => {
                follow(told.pieces(Ok(first))?, move || told.pieces(Ok(more())).unwrap_or_default())
            }
            done => Box::pin(tokio_stream::iter(told.pieces(done.map(|(all, _)| all))?.into_iter().map(Ok))),
        }))
    }

    pub(super) async fn carry_out<T, R, W>(
        &self,
        request: &Request<R>,
        rpc: &str,
        argument: &str,
        work: W,
    ) -> (Told, Result<T, Status>)
    where
        T: Send + 'static,
        W: Future<Output = Result<T, Status>> + Send + 'static,
    {
        let mut caller = request.extensions().get::<Caller>().cloned().unwrap_or_default();
        let through = apid::passed_on(&mut caller, request.metadata());
        let mut call = CallRecord {
            at_ms: now_ms(),
            node: self.node.to_string(),
            rpc: rpc.to_owned(),
            argument: argument.to_owned(),
            role: caller.roles.join(","),
            peer: caller.peer,
            through,
            answer: String::new(),
            mutating: roles::is_mutating(rpc),
        };
        let whom = addressed::whom(self.node, request.metadata());
        let elsewhere = whom.clone().err();
        let may = roles::may(&caller.roles, rpc);
        let lacks_etcd = self.node.is_worker() && rpc.starts_with("Etcd");
        let calls = Arc::clone(&self.calls);
        // Dropped with this very future, when the caller goes away or its deadline passes.
        let (waits, gone) = oneshot::channel::<Infallible>();
        let task = tokio::spawn(async move {
            let result = match elsewhere {
                Some(refusal) => Err(refusal),
                None if !may => Err(Status::permission_denied("not authorized")),
                None if lacks_etcd => Err(Status::unimplemented("etcd is only available on control plane nodes")),
                None => tokio::select! {
                    biased;
                    result = work => result,
                    _ = gone => Err(Status::cancelled("context canceled")),
                },
            };
            call.answer = match &result {
                Ok(_) => "OK".to_owned(),
                Err(e) => format!("{:?}: {}", e.code(), e.message()),
            };
            calls.add(&call).map_err(|e| Status::internal(format!("cannot write the call log: {e}")))?;
            result
        });
        let done = task.await.unwrap_or_else(|e| Err(Status::internal(e.to_string())));
        drop(waits);
        (whom.unwrap_or(Told::Plainly), done)
    }

    /// Has the node rebooted a moment later, and its data erased meanwhile.
    fn boot_soon(&self, erase: bool) -> Result<(), Status> {
        let program = crate::lab::program().map_err(|e| Status::internal(e.to_string()))?;
        let (node, layout, services) = (self.node, self.layout.clone(), Arc::clone(&self.services));
        let stage = if erase { Stage::Resetting } else { Stage::Rebooting };
        let before = services.go_down(stage);
        tokio::spawn(async move {
            // Nothing tells when the answer is out, and Talos takes longer to stop its services.
            tokio::time::sleep(REBOOT_AFTER).await;
            if let Err(e) = power::ask(&layout, node, program, erase) {
                use std::io::Write;
                let _ = writeln!(std::io::stderr(), "cannot reboot: {e}");
                services.turn(stage, before);
            }
        });
        Ok(())
    }

    fn actor(&self) -> String {
        format!("lab-{}-{}", self.node, now_ms())
    }

    /// The file of a log: a service's, which Talos keeps itself, or that of a pod's container, which the runtime keeps.
    async fn log_path(layout: &Layout, node: Node, request: &wire::LogsRequest) -> Result<PathBuf, Status> {
        if request.namespace != "system" && request.id != "kubelet" {
            if !cri::is_about_pods(&request.namespace, request.driver())? {
                return Err(Status::unimplemented("the lab's machined has no containers of Talos's own"));
            }
            return cri::log_file(&layout.containerd_socket(node), &request.id).await;
        }
        let part = match request.id.as_str() {
            "cri" => Part::Containerd,
            "etcd" => Part::Etcd,
            "kubelet" => Part::Kubelet,
            "machined" => Part::Machined,
            id => return Err(Status::unknown(format!("log {id:?} was not registered"))),
        };
        Ok(layout.log(node, part))
    }
}

fn service_info(service: &Service) -> wire::ServiceInfo {
    let told = service.told();
    let event = |event: Event| wire::ServiceEvent {
        msg: event.text,
        state: event.state.to_owned(),
        ts: Some(timestamp(event.at_ms)),
    };
    wire::ServiceInfo {
        id: service.id.to_owned(),
        state: told.state.to_owned(),
        events: Some(wire::ServiceEvents { events: told.events.into_iter().map(event).collect() }),
        health: Some(wire::ServiceHealth {
            unknown: told.healthy.is_none(),
            healthy: told.healthy.unwrap_or(false),
            last_message: told.health_text,
            last_change: Some(timestamp(told.health_changed_ms)),
        }),
    }
}

fn timestamp(ms: u64) -> wire::Timestamp {
    let nanos = i32::try_from(ms % 1000 * 1_000_000).unwrap_or(0);
    wire::Timestamp { seconds: i64::try_from(ms / 1000).unwrap_or(i64::MAX), nanos }
}

#[tonic::async_trait]
impl MachineService for Machined {
    async fn version(&self, request: Request<wire::Empty>) -> Answer<wire::VersionResponse> {
        let version = Some(wire::VersionInfo { tag: VERSION.to_owned(), sha: "lab".to_owned() });
        let messages = vec![wire::Version { metadata: None, version }];
        self.answer(&request, "Version", "", async { Ok(wire::VersionResponse { messages }) }).await
    }

    async fn service_list(&self, request: Request<wire::Empty>) -> Answer<wire::ServiceListResponse> {
        let services = self.services.all().iter().map(service_info).collect();
        let messages = vec![wire::ServiceList { metadata: None, services }];
        self.answer(&request, "ServiceList", "", async { Ok(wire::ServiceListResponse { messages }) }).await
    }

    async fn service_start(&self, request: Request<wire::ServiceStartRequest>) -> Answer<wire::ServiceStartResponse> {
        let (services, id) = (Arc::clone(&self.services), request.get_ref().id.clone());
        let work = async move {
            services.start(&id)?;
            let resp = format!("Service {id:?} started");
            Ok(wire::ServiceStartResponse { messages: vec![wire::ServiceStart { metadata: None, resp }] })
        };
        self.answer(&request, "ServiceStart", &request.get_ref().id, work).await
    }

    async fn service_stop(&self, request: Request<wire::ServiceStopRequest>) -> Answer<wire::ServiceStopResponse> {
        let (services, id) = (Arc::clone(&self.services), request.get_ref().id.clone());
        let work = async move {
            services.stop(&id)?;
            let resp = format!("Service {id:?} stopped");
            Ok(wire::ServiceStopResponse { messages: vec![wire::ServiceStop { metadata: None, resp }] })
        };
        self.answer(&request, "ServiceStop", &request.get_ref().id, work).await
    }

    async fn service_restart(
        &self,
        request: Request<wire::ServiceRestartRequest>,
    ) -> Answer<wire::ServiceRestartResponse> {
        if std::fs::remove_file(self.layout.lost_restart(self.node)).is_ok() {
            // To its caller it is a connection that broke.
            return Err(Status::unavailable("the lab lost this call"));
        }
        let (services, id) = (Arc::clone(&self.services), request.get_ref().id.clone());
        let work = async move {
            services.restart(&id).await?;
            let resp = format!("Service {id:?} restarted");
            Ok(wire::ServiceRestartResponse { messages: vec![wire::ServiceRestart { metadata: None, resp }] })
        };
        self.answer(&request, "ServiceRestart", &request.get_ref().id, work).await
    }

    async fn restart(&self, request: Request<wire::RestartRequest>) -> Answer<wire::RestartResponse> {
        let (asked, socket) = (request.get_ref().clone(), self.layout.containerd_socket(self.node));
        let work = async move {
            if !cri::is_about_pods(&asked.namespace, asked.driver())? {
                return Err(Status::unknown(format!("container {:?} not found", asked.id)));
            }
            cri::stop(&socket, &asked.id).await?;
            Ok(wire::RestartResponse { messages: vec![wire::Restart { metadata: None }] })
        };
        self.answer(&request, "Restart", &request.get_ref().id, work).await
    }

    async fn reboot(&self, request: Request<wire::RebootRequest>) -> Answer<wire::RebootResponse> {
        let mode = request.get_ref().mode().as_str_name();
        let own = self.clone();
        let work = async move {
            own.boot_soon(false)?;
            let reboot = wire::Reboot { metadata: None, actor_id: own.actor() };
            Ok(wire::RebootResponse { messages: vec![reboot] })
        };
        self.answer(&request, "Reboot", mode, work).await
    }

    async fn reset(&self, request: Request<wire::ResetRequest>) -> Answer<wire::ResetResponse> {
        let asked = request.get_ref();
        let labels: Vec<&str> =
            asked.system_partitions_to_wipe.iter().filter(|one| one.wipe).map(|one| one.label.as_str()).collect();
        let ephemeral = labels == ["EPHEMERAL"] && asked.reboot && !asked.graceful;
        let own = self.clone();
        let work = async move {
            if !ephemeral {
                return Err(Status::unimplemented(
                    "the lab's machined erases EPHEMERAL alone, ungracefully, and reboots",
                ));
            }
            own.boot_soon(true)?;
            let reset = wire::Reset { metadata: None, actor_id: own.actor() };
            Ok(wire::ResetResponse { messages: vec![reset] })
        };
        self.answer(&request, "Reset", &labels.join(","), work).await
    }

    async fn containers(&self, request: Request<wire::ContainersRequest>) -> Answer<wire::ContainersResponse> {
        let (asked, socket) = (request.get_ref().clone(), self.layout.containerd_socket(self.node));
        let work = async move {
            // Talos's own containers, in namespace `system`, have no counterpart here.
            let pods = cri::is_about_pods(&asked.namespace, asked.driver())?;
            let containers = if pods { cri::list(&socket).await? } else { Vec::new() };
            Ok(wire::ContainersResponse { messages: vec![wire::Container { metadata: None, containers }] })
        };
        self.answer(&request, "Containers", &request.get_ref().namespace, work).await
    }

    type LogsStream = Pieces;

    async fn logs(&self, request: Request<wire::LogsRequest>) -> Answer<Self::LogsStream> {
        let asked = request.get_ref();
        let argument = format!("{}/{}", asked.namespace, asked.id);
        let (layout, node, wanted) = (self.layout.clone(), self.node, asked.clone());
        // None for less than zero: the whole of it. Zero lines are none.
        let lines = usize::try_from(asked.tail_lines).ok();
        let work = async move {
            let path = Machined::log_path(&layout, node, &wanted).await?;
            let mut news = logs::news(&path).map_err(|e| Status::unknown(e.to_string()))?;
            let text = tokio::task::spawn_blocking(move || logs::tail(&path, lines)).await;
            let text = text.map_err(|e| Status::internal(e.to_string()))?;
            let text = text.map_err(|e| Status::unknown(e.to_string()))?;
            let cut = |text: Vec<u8>| text.chunks(CHUNK).map(<[u8]>::to_vec).collect();
            Ok((cut(text), wanted.follow.then(|| Box::new(move || cut(news())) as _)))
        };
        self.answer_in_pieces(&request, "Logs", &argument, work).await
    }

    type DmesgStream = Pieces;

    async fn dmesg(&self, request: Request<wire::DmesgRequest>) -> Answer<Self::DmesgStream> {
        let (asked, node, booted) = (*request.get_ref(), self.node, self.figures.booted);
        let work = async move {
            let unread = |e| Status::unknown(format!("error opening /dev/kmsg reader: {e}"));
            let mut log = kmsg::Log::open(node, booted, asked.tail).map_err(unread)?;
            let read = tokio::task::spawn_blocking(move || (log.records(), log)).await;
            let (records, mut log) = read.map_err(|e| Status::internal(e.to_string()))?;
            let more = move || log.records().unwrap_or_default();
            Ok((records.map_err(unread)?, asked.follow.then(|| Box::new(more) as _)))
        };
        self.answer_in_pieces(&request, "Dmesg", "", work).await
    }

    async fn etcd_status(&self, request: Request<wire::Empty>) -> Answer<wire::EtcdStatusResponse> {
        let etcd = self.etcd.clone();
        let work = async move {
            let member_status = Some(etcd.status().await?);
            Ok(wire::EtcdStatusResponse { messages: vec![wire::EtcdStatus { metadata: None, member_status }] })
        };
        self.answer(&request, "EtcdStatus", "", work).await
    }

    /// Always of the node's own member; without `query_local` Talos asks any of them.
    async fn etcd_member_list(
        &self,
        request: Request<wire::EtcdMemberListRequest>,
    ) -> Answer<wire::EtcdMemberListResponse> {
        let etcd = self.etcd.clone();
        let work = async move {
            let members = etcd.members().await?;
            let legacy_members = members.iter().map(|member| member.hostname.clone()).collect();
            let message = wire::EtcdMembers { metadata: None, legacy_members, members };
            Ok(wire::EtcdMemberListResponse { messages: vec![message] })
        };
        self.answer(&request, "EtcdMemberList", "", work).await
    }

    async fn etcd_alarm_list(&self, request: Request<wire::Empty>) -> Answer<wire::EtcdAlarmListResponse> {
        let etcd = self.etcd.clone();
        let work = async move {
            let member_alarms = etcd.alarms().await?;
            Ok(wire::EtcdAlarmListResponse { messages: vec![wire::EtcdAlarm { metadata: None, member_alarms }] })
        };
        self.answer(&request, "EtcdAlarmList", "", work).await
    }

    async fn memory(&self, request: Request<wire::Empty>) -> Answer<wire::MemoryResponse> {
        let figures = self.figures.clone();
        let work = async move {
            let meminfo = Some(figures.memory()?);
            Ok(wire::MemoryResponse { messages: vec![wire::Memory { metadata: None, meminfo }] })
        };
        self.answer(&request, "Memory", "", work).await
    }

    async fn system_stat(&self, request: Request<wire::Empty>) -> Answer<wire::SystemStatResponse> {
        let figures = self.figures.clone();
        let work = async move { Ok(wire::SystemStatResponse { messages: vec![figures.stat()?] }) };
        self.answer(&request, "SystemStat", "", work).await
    }

    async fn load_avg(&self, request: Request<wire::Empty>) -> Answer<wire::LoadAvgResponse> {
        let work = async {
            let [load1, load5, load15] = Figures::load()?;
            Ok(wire::LoadAvgResponse { messages: vec![wire::LoadAvg { metadata: None, load1, load5, load15 }] })
        };
        self.answer(&request, "LoadAvg", "", work).await
    }

    async fn disk_stats(&self, request: Request<wire::Empty>) -> Answer<wire::DiskStatsResponse> {
        let work = async {
            let (total, devices) = Figures::disks()?;
            let message = wire::DiskStats { metadata: None, total: Some(total), devices };
            Ok(wire::DiskStatsResponse { messages: vec![message] })
        };
        self.answer(&request, "DiskStats", "", work).await
    }

    async fn mounts(&self, request: Request<wire::Empty>) -> Answer<wire::MountsResponse> {
        let messages = vec![wire::Mounts { metadata: None, stats: vec![Figures::mount()] }];
        self.answer(&request, "Mounts", "", async { Ok(wire::MountsResponse { messages }) }).await
    }
}

#[tonic::async_trait]
impl TimeService for Machined {
    async fn time(&self, request: Request<wire::Empty>) -> Answer<wire::time::TimeResponse> {
        let (local_ms, true_ms) = self.figures.clock();
        let (localtime, remotetime) = (Some(timestamp(local_ms)), Some(timestamp(true_ms)));
        let messages = vec![wire::time::Time { metadata: None, server: "lab".to_owned(), localtime, remotetime }];
        self.answer(&request, "Time", "", async { Ok(wire::time::TimeResponse { messages }) }).await
    }
}
