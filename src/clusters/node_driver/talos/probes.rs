//! Probes the Talos API for a node's state, containers, logs and identity. Without an etcd credential, the node's etcd
//! member is probed through Talos too.
//!
//! Talos waits for etcd as long as defib does, so a dead etcd appears as a timeout, never as a refused connection.
//! Talos's service list distinguishes the two. A member list proves that etcd has quorum
//! ([`TalosClient::check_etcd_quorum`]).

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use defib_engine::observation::{
    APISERVER_POD_NAME, ContainerExit, KernelLog, KubeletLog, ProbeData, ProbeFailure, ProbeKind, ProbeOutcome,
    TimeoutStage, UnknownStateCause, apiserver_runs_without_port_conflict,
};
use defib_node_logs::parsers::{apiserver_exit_reason, image_pull, klog};
use defib_system::timeout_clock::StallExcludingInstant;
use defib_transport::ProbeError;

use super::component_report::fetch_component_report;
use super::consistency::fetch_consistency;
use crate::client::talos::TalosClient;
use crate::node_driver::kernel_log::KernelLogParsers;

/// Lines to read from the kubelet log. A failing kubelet writes a few lines per second, and repeats its back-off at
/// least every 90 s.
const KUBELET_LOG_LINES: u16 = 800;
/// Lines to read from the container runtime's log. It logs the start of a pull once, and a pull can take 15 minutes.
const RUNTIME_LOG_LINES: u16 = 1_000;
/// Lines to read from an exited API server's log. The reason is on the last line, unless a panic's stack traces follow.
const EXIT_LOG_LINES: u16 = 200;
/// Maximum number of exited API server containers to read. The kubelet keeps one, and briefly the previous one.
const MAX_EXITED_CONTAINERS: usize = 3;

/// Runs one probe against one node. With `bypass_cache`, no cached response is used.
pub(super) async fn run_talos_probe(
    client: &TalosClient,
    kind: ProbeKind,
    bypass_cache: bool,
    timeout: Duration,
) -> ProbeOutcome {
    if bypass_cache {
        client.invalidate_caches();
    }
    let result = fetch_probe_data(client, kind, timeout).await;
    // The machine may be rebooting.
    if result.is_err() && kind == ProbeKind::NodeServices {
        client.invalidate_caches();
    }
    result.map_or_else(ProbeOutcome::from, ProbeOutcome::Succeeded)
}

async fn fetch_probe_data(client: &TalosClient, kind: ProbeKind, timeout: Duration) -> Result<ProbeData, ProbeError> {
    match kind {
        ProbeKind::NodeContainers => client.kube_system_containers(timeout).await.map(ProbeData::NodeContainers),
        ProbeKind::KubeletLog => fetch_kubelet_log(client, timeout).await.map(ProbeData::KubeletLog),
        ProbeKind::ComponentReport => {
            fetch_component_report(client, current_unix_ms(), timeout).await.map(ProbeData::ComponentReport)
        }
        ProbeKind::NodeConsistency => {
            Ok(ProbeData::NodeConsistency(Box::new(fetch_consistency(client, current_unix_ms(), timeout).await?)))
        }
        ProbeKind::KernelLog => fetch_kernel_log(client, timeout).await.map(ProbeData::KernelLog),
        ProbeKind::EtcdStatus => client.etcd_status(timeout).await.map(ProbeData::EtcdStatus).map_err(to_etcd_error),
        ProbeKind::EtcdReadLinearizable => {
            let sent_at = StallExcludingInstant::now();
            client.check_etcd_quorum(timeout).await.map_err(to_etcd_error)?;
            Ok(ProbeData::EtcdRead { latency: sent_at.elapsed(), version: None })
        }
        ProbeKind::LifecycleStage => Ok(ProbeData::LifecycleStage(client.lifecycle_stage(timeout).await?)),
        ProbeKind::MachineIdentity => Ok(ProbeData::MachineIdentity(client.machine_identity(timeout).await?)),
        ProbeKind::EtcdMembers => client.etcd_members(timeout).await.map(ProbeData::EtcdMembers).map_err(to_etcd_error),
        ProbeKind::MachineMetrics => {
            client.machine_metrics(timeout).await.map(|metrics| ProbeData::MachineMetrics(Box::new(metrics)))
        }
        _ => client.services(timeout).await.map(ProbeData::NodeServices),
    }
}

/// Returns the current time in Unix milliseconds. The ages of log lines are relative to the time of the request.
fn current_unix_ms() -> i64 {
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since_epoch.as_millis()).unwrap_or(i64::MAX)
}

async fn fetch_kubelet_log(client: &TalosClient, timeout: Duration) -> Result<KubeletLog, ProbeError> {
    let sent_unix_ms = current_unix_ms();
    let (text, runtime_log, last_container_exit) = tokio::join!(
        client.kubelet_log(KUBELET_LOG_LINES, timeout),
        client.container_runtime_log(RUNTIME_LOG_LINES, timeout),
        last_apiserver_exit(client, sent_unix_ms, timeout),
    );
    // The kubelet log is required. The other logs are optional.
    let runtime_log = runtime_log.unwrap_or_default();
    let last_container_exit = last_container_exit
        .map(|(id, exit)| apiserver_exit_reason::correct_cause_from_runtime_log(exit, &id, &runtime_log));
    let kubelet_log = KubeletLog { last_container_exit, ..klog::parse_kubelet_log(&text?, sent_unix_ms) };
    Ok(image_pull::merge_runtime_log(kubelet_log, &runtime_log, sent_unix_ms))
}

async fn fetch_kernel_log(client: &TalosClient, timeout: Duration) -> Result<KernelLog, ProbeError> {
    let sent_unix_ms = current_unix_ms();
    let deadline = StallExcludingInstant::now() + timeout;
    let parsers = client.fold_kernel_log(KernelLogParsers::push_line, timeout).await?;
    // The names of the killed processes are required: without them, a kill of the API server would go unnoticed.
    let remaining = deadline.saturating_duration_since(StallExcludingInstant::now());
    let pods = if parsers.oom_kills.has_kills_naming_only_a_cgroup() {
        client.kube_system_containers(remaining).await?
    } else {
        Vec::new()
    };
    Ok(parsers.finish(&pods, sent_unix_ms))
}

/// Returns the ID and exit cause of the last exited API server container. Returns `None` if an API server is running
/// with no exited one, or if no log can be read.
async fn last_apiserver_exit(
    client: &TalosClient,
    now_unix_ms: i64,
    timeout: Duration,
) -> Option<(String, ContainerExit)> {
    let deadline = StallExcludingInstant::now() + timeout;
    let containers = client.kube_system_containers(timeout).await.ok()?;
    if apiserver_runs_without_port_conflict(&containers) {
        return None;
    }
    let exited_apiservers =
        containers.iter().filter(|container| container.name == APISERVER_POD_NAME && !container.is_running);
    let mut exits = Vec::new();
    for exited in exited_apiservers.take(MAX_EXITED_CONTAINERS) {
        let remaining = deadline.saturating_duration_since(StallExcludingInstant::now());
        let log = client.container_log(exited, EXIT_LOG_LINES, remaining).await.ok();
        if let Some(log) = log
            && let Some(exit) = apiserver_exit_reason::parse_container_exit(&log, now_unix_ms)
        {
            exits.push((exited.id.clone(), exit));
        }
    }
    exits.into_iter().min_by_key(|(_, exit)| exit.age)
}

/// Maps a Talos error to an etcd error. A failure of Talos itself leaves etcd's state unknown.
fn to_etcd_error(error: ProbeError) -> ProbeError {
    match error {
        // If the machine is unresponsive, so is etcd. A response timeout may come from either etcd or Talos.
        ProbeError::ServerFailed(
            ProbeFailure::ErrorStatus { .. }
            | ProbeFailure::Unreachable
            | ProbeFailure::Timeout(TimeoutStage::Connect | TimeoutStage::Response),
        )
        | ProbeError::ServerStateUnknown(_) => error,
        ProbeError::ServerFailed(failure) => ProbeError::ServerStateUnknown(UnknownStateCause::LocalError(format!(
            "the query through Talos failed ({failure})"
        ))),
    }
}
