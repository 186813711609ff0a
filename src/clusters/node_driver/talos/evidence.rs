//! Reads a Talos node's services, containers, and the log tails of the kubelet and of exited static pod containers.

use std::fmt::Write;
use std::time::Duration;

use defib_engine::observation::PodContainer;
use defib_transport::ProbeError;

use crate::client::talos::TalosClient;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// Lines of the kubelet's log. The client limits their bytes.
const KUBELET_LOG_LINES: u16 = 1_000;
/// The logs of at most this many exited containers are saved, with the last `CONTAINER_LOG_LINES` lines of each.
const EXITED_CONTAINERS_MAX: usize = 4;
const CONTAINER_LOG_LINES: u16 = 200;

pub(super) async fn collect_node_evidence(talos: &TalosClient) -> String {
    let (services, (containers, exited_logs), log) = tokio::join!(
        talos.services(REQUEST_TIMEOUT),
        collect_containers(talos),
        talos.kubelet_log(KUBELET_LOG_LINES, REQUEST_TIMEOUT)
    );
    let mut text = String::new();
    // Writing to a string cannot fail.
    let _ = writeln!(text, "\n== services\n{services:#?}\n\n== containers\n{containers:#?}");
    let _ = writeln!(text, "{exited_logs}\n== kubelet log");
    match log {
        Ok(log) => text.push_str(&log),
        Err(error) => {
            let _ = writeln!(text, "{error}");
        }
    }
    text
}

/// Returns the containers and the log tails of the exited ones. A restarted kubelet soon removes both, so the logs are
/// read immediately after the list.
async fn collect_containers(talos: &TalosClient) -> (Result<Vec<PodContainer>, ProbeError>, String) {
    let containers = talos.kube_system_containers(REQUEST_TIMEOUT).await;
    let mut text = String::new();
    for exited in containers.iter().flatten().filter(|container| !container.is_running).take(EXITED_CONTAINERS_MAX) {
        let log = talos.container_log(exited, CONTAINER_LOG_LINES, REQUEST_TIMEOUT).await;
        let log = log.unwrap_or_else(|error| error.to_string());
        // Writing to a string cannot fail.
        let _ = writeln!(text, "\n== log of {} in {}, {}\n{log}", exited.name, exited.pod, exited.id);
    }
    (containers, text)
}
