//! Reads the component logs and static pod manifests of a Talos node, one request at a time.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::time::Duration;

use defib_engine::observation::ComponentReport;
use defib_engine::observation::NodeProgram::{
    Apiserver, Containerd, ControllerManager, Etcd, Kernel, KubeVip, Kubelet, Scheduler, Talos,
};
use defib_engine::time::UnixMs;
use defib_node_logs::parsers::log_summary::NodeClock;
use defib_system::timeout_clock::StallExcludingInstant;
use defib_transport::ProbeError;

use crate::client::talos::TalosClient;
use crate::node_driver::component_report::{build_report, summarize_config};

const LOG_LINES: u16 = 600;
/// No request gets less time, because a timeout closes the connection that the other probes share.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

/// Skips whatever cannot be read: a service that never started has no log.
pub(super) async fn fetch_component_report(
    client: &TalosClient,
    now_ms: i64,
    timeout: Duration,
) -> Result<ComponentReport, ProbeError> {
    let started = StallExcludingInstant::now();
    let has_time_left = || started.elapsed() + REQUEST_TIMEOUT < timeout;
    let mut logs = Vec::new();
    let append = |[kernel, talos]: &mut [String; 2], line: &str| {
        if line.contains("]: [talos] ") { talos } else { kernel }.extend([line, "\n"]);
    };
    let kernel_log = client.fold_kernel_log(append, REQUEST_TIMEOUT).await;
    let kernel_log_error = kernel_log.map(|texts| logs.extend([Kernel, Talos].into_iter().zip(texts))).err();
    let services = [(Etcd, "etcd"), (Kubelet, "kubelet"), (Containerd, "cri")];
    for (program, service) in services.into_iter().take_while(|_| has_time_left()) {
        logs.extend(client.service_log(service, LOG_LINES, REQUEST_TIMEOUT).await.ok().map(|log| (program, log)));
    }
    if let Some(error) = kernel_log_error.filter(|_| logs.is_empty()) {
        return Err(error);
    }
    let mut configs = Vec::new();
    for program in [Apiserver, ControllerManager, Scheduler].into_iter().take_while(|_| has_time_left()) {
        let Ok((manifest, updated_at)) = client.static_pod(program.name(), REQUEST_TIMEOUT).await else { continue };
        // The annotations before the spec hold counters that start again at each boot.
        let Some((_, spec)) = manifest.split_once("\nspec:") else { continue };
        let checksum = format!("{:04x}", BuildHasherDefault::<DefaultHasher>::new().hash_one(spec) & 0xffff);
        configs.push(summarize_config(program, spec, &checksum, UnixMs(now_ms).duration_since(updated_at)));
    }
    let mut containers = Vec::new();
    if has_time_left() {
        containers = client.kube_system_containers(REQUEST_TIMEOUT).await.unwrap_or_default();
    }
    // An exited container's log precedes that of its successor.
    containers.sort_by_key(|container| container.is_running);
    for program in [Apiserver, ControllerManager, Scheduler, KubeVip] {
        let mut log = String::new();
        let instances = containers.iter().filter(|container| container.name == program.name());
        for container in instances.take(3).take_while(|_| has_time_left()) {
            log += &client.container_log(container, LOG_LINES, REQUEST_TIMEOUT).await.unwrap_or_default();
        }
        logs.push((program, log));
    }
    build_report(logs, configs, NodeClock { now_ms, utc_offset_ms: 0 }).await
}
