//! Follows the node script's `watch` stream. An event only says which probes to repeat, so a forged or garbled line
//! costs one probe and cannot cause a finding.

use std::time::Duration;

use defib_engine::observation::ProbeKind;
use defib_engine::platform::systemd;
use defib_node_logs::parsers::{reports_container_event, reports_kernel_fault};
use defib_system::timeout_clock::StallExcludingInstant;

use super::persistent_session::STUCK_REQUEST_AGE;
use super::units::{CURL_HTTP_ERROR, CURL_TIMEOUT};
use super::{SshDriver, SshRole, responses};

/// The minimum time between two `watch` requests. Shorter than the script's idle limit, so the session stays open.
const MIN_REQUEST_INTERVAL: Duration = Duration::from_secs(30);
/// With the systemd cgroup driver, each container has a scope unit with one of these prefixes.
const CONTAINER_UNIT_PREFIXES: [&str; 3] = ["cri-containerd-", "crio-", "docker-"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SshWatchEvent {
    /// The watch is running. The node sends this every 5 s.
    Heartbeat,
    /// The results of these probes may have changed.
    Changed(&'static [ProbeKind]),
    /// Changes may be missed until the next heartbeat.
    Interrupted,
}

impl SshDriver {
    /// Reports events until the future is dropped.
    pub(crate) async fn watch(&self, on_event: impl Fn(SshWatchEvent)) {
        let session = self.fast_query_session.new_session_to_same_node();
        loop {
            let next_request = tokio::time::sleep(MIN_REQUEST_INTERVAL);
            let deadline = StallExcludingInstant::now() + STUCK_REQUEST_AGE;
            let on_line = |line: &str| parse_watch_line(line).into_iter().for_each(&on_event);
            if let Err(error) = session.stream("watch", deadline, || self.start_session(SshRole::Reader), on_line).await
            {
                tracing::debug!(node = self.node.name, %error, "watch closed; falling back to polling");
                on_event(SshWatchEvent::Interrupted);
            }
            next_request.await;
        }
    }
}

/// Parses a heartbeat, a field in the journal's export format, a curl error, or a line of `ip monitor`.
pub fn parse_watch_line(line: &str) -> Option<SshWatchEvent> {
    if line == "heartbeat" {
        return Some(SshWatchEvent::Heartbeat);
    }
    if line.starts_with("[ADDR]") {
        return Some(SshWatchEvent::Changed(&[ProbeKind::MachineIdentity]));
    }
    if let Some(error) = line.strip_prefix("curl: (") {
        let is_unhealthy = matches!(error.split_once(')'), Some((CURL_HTTP_ERROR | CURL_TIMEOUT, _)));
        return is_unhealthy.then_some(SshWatchEvent::Changed(&[ProbeKind::NodeServices]));
    }
    // The services include etcd's static pod.
    let container_probes = &[ProbeKind::NodeContainers, ProbeKind::NodeServices];
    Some(SshWatchEvent::Changed(match line.split_once('=')? {
        ("UNIT", "multi-user.target") => &[ProbeKind::LifecycleStage],
        ("UNIT", unit) if systemd::role_of(unit).is_some() => &[ProbeKind::NodeServices],
        ("UNIT", unit) if CONTAINER_UNIT_PREFIXES.iter().any(|prefix| unit.starts_with(prefix)) => container_probes,
        ("MESSAGE", text) if reports_container_event(text) => container_probes,
        ("MESSAGE", text) if reports_kernel_fault(&responses::to_dmesg_line(std::time::UNIX_EPOCH, text)) => {
            &[ProbeKind::KernelLog]
        }
        _ => return None,
    }))
}
