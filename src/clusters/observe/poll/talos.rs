//! Probes the Talos API for a node's state, containers, logs and identity. Without an etcd credential, the node's etcd
//! member is probed through Talos too.
//!
//! Talos waits for etcd as long as defib does, so a dead etcd appears as a timeout, never as a refused connection.
//! Talos's service list distinguishes the two. A member list proves that etcd has quorum
//! ([`TalosClient::check_etcd_quorum`]).

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use defib_base::awake_time::AwakeInstant;
use defib_engine::observation::{
    APISERVER, ContainerExit, KernelLog, KubeletLog, ProbeData, ProbeFailure, ProbeKind, ProbeOutcome, TimeoutStage,
    UnknownCause, is_sole_apiserver_running,
};

use crate::client::ProbeError;
use crate::client::talos::TalosClient;
use crate::observe::disk_errors::DiskErrorCollector;
use crate::observe::dmesg::OomKillCollector;
use crate::observe::kernel_stalls::StallCollector;
use crate::observe::{config_apply, exit_logs, image_pull, klog};

/// Lines to read from the kubelet log. A failing kubelet writes a few lines per second, and repeats its back-off at
/// least every 90 s.
const KUBELET_LOG_LINES: u16 = 800;
/// Lines to read from the container runtime's log. It logs the start of a pull once, and a pull can take 15 minutes.
const RUNTIME_LOG_LINES: u16 = 1_000;
/// Lines to read from an exited API server's log. The reason is on the last line, unless a panic's stack traces follow.
const EXIT_LOG_LINES: u16 = 200;
/// Maximum number of exited API server containers to read. The kubelet keeps one, and briefly the previous one.
const MAX_EXITED_CONTAINERS: usize = 3;

/// Deadline for the quorum check through Talos. If etcd has no leader, Talos retries for 2.6 s before it reports that.
/// Healthy members took up to 1.3 s during an election.
pub const QUORUM_READ_DEADLINE: Duration = Duration::from_secs(3);

/// Runs one probe against one node. With `bypass_cache`, no cached response is used.
pub async fn poll(client: &TalosClient, kind: ProbeKind, bypass_cache: bool, deadline: Duration) -> ProbeOutcome {
    if bypass_cache {
        client.invalidate_caches();
    }
    let result = fetch_facts(client, kind, deadline).await;
    // The machine may be rebooting.
    if result.is_err() && kind == ProbeKind::TalosServices {
        client.invalidate_caches();
    }
    result.map_or_else(ProbeOutcome::from, ProbeOutcome::Healthy)
}

async fn fetch_facts(client: &TalosClient, kind: ProbeKind, deadline: Duration) -> Result<ProbeData, ProbeError> {
    match kind {
        ProbeKind::TalosContainers => client.containers(deadline).await.map(ProbeData::TalosContainers),
        ProbeKind::TalosKubeletLog => {
            // Ages are relative to the time of the request.
            let sent = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since_epoch| since_epoch.as_millis());
            let sent_unix_ms = i64::try_from(sent).unwrap_or(i64::MAX);
            let (text, runtime, last_exit) = tokio::join!(
                client.kubelet_log(KUBELET_LOG_LINES, deadline),
                client.runtime_log(RUNTIME_LOG_LINES, deadline),
                last_apiserver_exit(client, sent_unix_ms, deadline),
            );
            // The kubelet log is required. The other logs are optional.
            let runtime = runtime.unwrap_or_default();
            let last_exit = last_exit.map(|(id, exit)| exit_logs::apply_exit_code(exit, &id, &runtime));
            let kubelet_log = KubeletLog { last_exit, ..klog::parse_kubelet_log(&text?, sent_unix_ms) };
            Ok(ProbeData::TalosKubeletLog(image_pull::merge_runtime_log(kubelet_log, &runtime, sent_unix_ms)))
        }
        ProbeKind::TalosDmesg => {
            let sent = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since_epoch| since_epoch.as_millis());
            let until = AwakeInstant::now() + deadline;
            let parse_line = |(kills, disks, stalls, configured): &mut (
                OomKillCollector,
                DiskErrorCollector,
                StallCollector,
                Option<_>,
            ),
                              line: &str| {
                *configured = config_apply::parse_apply_time(line).or(*configured);
                kills.push_line(line);
                disks.push_line(line);
                stalls.push_line(line);
            };
            let (kills, disks, stalls, configured) = client.kernel_log(parse_line, deadline).await?;
            // The names of the killed processes are required: without them, a kill of the API server would go
            // unnoticed.
            let remaining = until.saturating_duration_since(AwakeInstant::now());
            let pods = if kills.has_cgroup_victims() { client.containers(remaining).await? } else { Vec::new() };
            let sent_unix_ms = i64::try_from(sent).unwrap_or(i64::MAX);
            let disk_errors = disks.finish(sent_unix_ms);
            let stalls = stalls.finish(sent_unix_ms);
            Ok(ProbeData::TalosDmesg(KernelLog {
                disk_errors,
                stalls,
                configured_at: configured,
                ..kills.finish(&pods, sent_unix_ms)
            }))
        }
        ProbeKind::EtcdStatus => client.etcd_status(deadline).await.map(ProbeData::EtcdStatus).map_err(to_etcd_error),
        ProbeKind::EtcdReadLinearizable => {
            let sent = AwakeInstant::now();
            client.check_etcd_quorum(deadline).await.map_err(to_etcd_error)?;
            Ok(ProbeData::EtcdRead { latency: sent.elapsed() })
        }
        ProbeKind::TalosStage => Ok(ProbeData::TalosStage(client.stage(deadline).await?)),
        ProbeKind::TalosIdentity => Ok(ProbeData::TalosIdentity(client.identity(deadline).await?)),
        ProbeKind::EtcdMembers => {
            client.etcd_members(deadline).await.map(ProbeData::EtcdMembers).map_err(to_etcd_error)
        }
        ProbeKind::TalosMachine => {
            client.machine_metrics(deadline).await.map(|facts| ProbeData::TalosMachine(Box::new(facts)))
        }
        _ => client.services(deadline).await.map(ProbeData::TalosServices),
    }
}

/// Returns the ID and exit cause of the last exited API server container. Returns `None` if an API server is running
/// with no exited one, or if no log can be read.
async fn last_apiserver_exit(
    client: &TalosClient,
    now_unix_ms: i64,
    deadline: Duration,
) -> Option<(String, ContainerExit)> {
    let until = AwakeInstant::now() + deadline;
    let containers =
        client.containers(deadline).await.ok().filter(|containers| !is_sole_apiserver_running(containers))?;
    let mut newest = None;
    for exited in containers
        .iter()
        .filter(|container| container.name == APISERVER && !container.running)
        .take(MAX_EXITED_CONTAINERS)
    {
        let remaining = until.saturating_duration_since(AwakeInstant::now());
        let log = client.container_log(exited, EXIT_LOG_LINES, remaining).await.ok();
        let exit = log.and_then(|log| exit_logs::parse_exit(&log, now_unix_ms));
        newest = newest.into_iter().chain(exit.map(|exit| (exited.id.clone(), exit))).min_by_key(|(_, exit)| exit.age);
    }
    newest
}

/// Maps a Talos error to an etcd error. A failure of Talos itself leaves etcd's state unknown.
fn to_etcd_error(error: ProbeError) -> ProbeError {
    match error {
        // If the machine is unresponsive, so is etcd. A response timeout may come from either etcd or Talos.
        ProbeError::Failed(
            ProbeFailure::Status { .. }
            | ProbeFailure::Unreachable
            | ProbeFailure::Timeout(TimeoutStage::Connect | TimeoutStage::Response),
        )
        | ProbeError::Unknown(_) => error,
        ProbeError::Failed(failure) => {
            ProbeError::Unknown(UnknownCause::LocalError(format!("asked through Talos, which failed: {failure}")))
        }
    }
}
