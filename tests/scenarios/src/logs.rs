//! Generates the kubelet, containerd and kernel log lines of a scenario (pods that do not start, failing disks), and
//! parses them with defib's own parsers.

use std::time::Duration;

use defib_engine::observation::{KernelLog, KubeletLog};
use defib_engine::time::MonotonicTime;
use defib_node_logs::parsers::disk_errors::DiskErrorCollector;
use defib_node_logs::parsers::dmesg::OomKillCollector;
use defib_node_logs::parsers::kernel_faults::KernelLogFaultCollector;
use defib_node_logs::parsers::{apiserver_exit_reason, image_pull, klog};

use super::world::{parse_duration, wall_clock_at};

/// The contents of a node's logs, each with its start time.
#[derive(Default)]
pub(crate) struct NodeLogs {
    /// The reason that the kubelet gives for not running the API server's pod.
    pod_failure_reason: Option<(String, MonotonicTime)>,
    /// The last line of the API server's dead container.
    last_container_line: Option<(String, MonotonicTime)>,
    /// The API server's image is being pulled.
    pulling_since: Option<MonotonicTime>,
    /// How often the kubelet logs its restart backoff. `None` means every ten seconds.
    pub(crate) back_off_log_interval_s: Option<u64>,
    kernel_lines: Vec<(String, MonotonicTime)>,
    /// Kernel lines received from the node's address. They need not be in its kernel log.
    forwarded_kernel_lines: Vec<(String, MonotonicTime)>,
}

impl NodeLogs {
    /// Applies one clause of the scenario line `NODE COMPONENT: clause, …`. Returns `false` if it is not about logs.
    pub(crate) fn apply_clause(&mut self, component: &str, clause: &str, now: MonotonicTime) -> bool {
        match (component, clause) {
            ("kernel", _) => self.kernel_lines.push((clause.to_owned(), now)),
            ("sends", _) => self.forwarded_kernel_lines.push((clause.to_owned(), now)),
            ("apiserver", _) => {
                self.last_container_line = clause.strip_prefix("says ").map(|line| (line.to_owned(), now))
            }
            (_, "says nothing") => (self.pod_failure_reason, self.pulling_since) = (None, None),
            (_, "is 1.35") => self.back_off_log_interval_s = Some(90),
            (_, "pulls the image") => self.pulling_since = Some(now),
            _ => match clause.strip_prefix("says ") {
                Some(reason) => self.pod_failure_reason = Some((reason.to_owned(), now)),
                None => return false,
            },
        }
        true
    }

    /// Renders the kubelet's and the runtime's lines about the API server's pod, and parses them.
    pub(crate) fn kubelet_log(&self, probe_sent_at: MonotonicTime) -> KubeletLog {
        let line = self.pod_failure_reason.as_ref().map(|(reason, since)| {
            // The kubelet retries about once a minute.
            let since_last_retry = Duration::from_secs(probe_sent_at.duration_since(*since).as_secs() % 75);
            let at = log_timestamp(probe_sent_at - since_last_retry);
            let month = &at[5..7];
            let day = &at[8..10];
            let time = &at[11..19];
            let pod = r#"pod="kube-system/kube-apiserver-cp1" podUID="e2c7""#;
            if reason == "DiskPressure" {
                return format!(r#"I{month}{day} {time}.653716    1641 eviction_manager.go:167] "Failed to admit pod to node" {pod} nodeCondition=["DiskPressure"]"#);
            }
            let (action, target, message) = match reason.as_str() {
                "CreatePodSandboxError" => ("CreatePodSandbox", "kube-apiserver-cp1_kube-system(e2c7)", "Failed to \
                    create sandbox for pod: rpc error: code = Unknown desc = failed to get sandbox image"),
                "CrashLoopBackOff" => ("StartContainer", "kube-apiserver", "back-off 10s restarting failed container"),
                _ => ("StartContainer", "kube-apiserver", "Back-off pulling image: ErrImagePull: connection refused"),
            };
            format!(r#"E{month}{day} {time}.653716    1641 pod_workers.go:1324] "Error syncing pod, skipping" err="failed to \"{action}\" for \"{target}\" with {reason}: \"{message}\"" {pod}"#)
        });
        let pull = self.pulling_since.map(|since| {
            let image = r#"PullImage \"registry.k8s.io/kube-apiserver:v1.34.4\""#;
            format!(r#"{{"level":"info","msg":"{image}","time":"{}"}}"#, log_timestamp(since))
        });
        let now = wall_clock_at(probe_sent_at).0;
        let last =
            self.last_container_line.as_ref().map(|(line, at)| format!("{} stderr F {line}", log_timestamp(*at)));
        let exit_code =
            self.last_container_line.as_ref().and_then(|(line, _)| line.strip_prefix("nothing, and exits with "));
        let event = exit_code.map_or_else(String::new, |code| format!("exit event c0ffee c0ffee exit_status:{code} "));
        let last_container_exit = last.and_then(|line| apiserver_exit_reason::parse_container_exit(&line, now));
        let last_container_exit = last_container_exit
            .map(|last_exit| apiserver_exit_reason::correct_cause_from_runtime_log(last_exit, "c0ffee", &event));
        let log = KubeletLog { last_container_exit, ..klog::parse_kubelet_log(&line.unwrap_or_default(), now) };
        image_pull::merge_runtime_log(log, &pull.unwrap_or_default(), now)
    }

    /// Parses the kernel lines received within the last hour. `None` if there are none.
    pub(crate) fn forwarded_kernel_log(&self, probe_sent_at: MonotonicTime) -> Option<KernelLog> {
        let kernel_lines = self
            .forwarded_kernel_lines
            .iter()
            .filter(|(_, at)| probe_sent_at.duration_since(*at).as_secs() < 3_600)
            .cloned()
            .collect();
        let received = NodeLogs { kernel_lines, ..NodeLogs::default() };
        if received.kernel_lines.is_empty() { None } else { Some(received.kernel_log(probe_sent_at)) }
    }

    /// Parses the node's kernel log.
    pub(crate) fn kernel_log(&self, probe_sent_at: MonotonicTime) -> KernelLog {
        let mut kills = OomKillCollector::default();
        let mut disks = DiskErrorCollector::default();
        let mut kernel_faults = KernelLogFaultCollector::default();
        for (message, at) in &self.kernel_lines {
            let facility_and_level = if message.starts_with("[talos]") { "user: warning" } else { "kern:     err" };
            let line = format!("{facility_and_level}: [{}]: {message}", log_timestamp(*at));
            kills.push_line(&line);
            disks.push_line(&line);
            kernel_faults.push_line(&line);
        }
        let now = wall_clock_at(probe_sent_at).0;
        KernelLog { disk_errors: disks.finish(now), kernel_faults: kernel_faults.finish(now), ..kills.finish(&[], now) }
    }
}

/// Formats a log timestamp: `2026-01-01T00:06:00Z`.
fn log_timestamp(at: MonotonicTime) -> String {
    let since = Duration::from_millis(wall_clock_at(at).0.unsigned_abs());
    humantime::format_rfc3339_seconds(std::time::UNIX_EPOCH + since).to_string()
}

/// Parses `back-off 2m40s just begun` or `back-off 2m40s begun 1m ago` into the duration and the start time.
pub(crate) fn parse_back_off(clause: &str, now: MonotonicTime) -> Result<(Duration, MonotonicTime), String> {
    match clause.split(' ').collect::<Vec<_>>().as_slice() {
        [_, length, "just", "begun"] => Ok((parse_duration(length)?, now)),
        [_, length, "begun", ago, "ago"] => Ok((parse_duration(length)?, now - parse_duration(ago)?)),
        _ => Err(format!("expected `back-off 40s just begun` or `back-off 40s begun 10s ago`, not `{clause}`")),
    }
}

/// The last event of a service in this state. A kubelet waits for other services. The others wait after a crash.
pub(crate) fn last_service_event(service: &str, state: &str) -> String {
    match (service, state) {
        ("kubelet", "Waiting") => "Waiting for service \"cri\" to be \"up\"".to_owned(),
        (_, "Waiting") => format!("Error running Containerd({service}), going to restart forever: exit code 1"),
        _ => String::new(),
    }
}

/// Validates the name of a Talos service state.
pub(crate) fn parse_talos_service_state(name: &str) -> Result<String, String> {
    let known = ["Initialized", "Preparing", "Waiting", "Pre", "Running", "Stopping", "Finished", "Failed", "Skipped"];
    match known.into_iter().find(|state| *state == name) {
        Some(state) => Ok(state.to_owned()),
        None => Err(format!("unknown Talos service state `{name}`")),
    }
}
