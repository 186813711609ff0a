//! Reads the component logs and configurations of a node over SSH, one request at a time.

use std::time::{Duration, Instant};

use defib_engine::observation::NodeProgram::{
    self, Apiserver, Containerd, ControllerManager, CriO, Etcd, Haproxy, K3s, Keepalived, Kernel, KubeVip, Kubelet,
    Rke2, Scheduler,
};
use defib_engine::observation::{ComponentReport, ConfigSummary};
use defib_engine::platform::Platform;
use defib_engine::time::UnixMs;
use defib_node_logs::parsers::log_summary::NodeClock;
use defib_system::timeout_clock::StallExcludingInstant;
use defib_transport::ProbeError;

use super::facts::{parse_consumers, parse_settings, parse_terminations};
use super::{SshDriver, responses};
use crate::node_driver::component_report::{RawReport, summarize_config};

/// The node script ends a command after 2 s.
const MAX_COMMAND_TIME: Duration = Duration::from_millis(2_500);
/// An empty response that took this long means that counting the files timed out.
const MIN_FRUITLESS_COUNT_TIME: Duration = Duration::from_millis(1_500);
const DISK_USAGE_TTL: Duration = Duration::from_secs(300);

fn programs_on(platform: Platform) -> impl Iterator<Item = NodeProgram> {
    let programs: &[NodeProgram] = match platform {
        Platform::K3s => &[K3s],
        Platform::Rke2 => &[Rke2, Etcd, Apiserver, Kubelet, ControllerManager, Scheduler],
        _ => &[Etcd, Apiserver, Kubelet, ControllerManager, Scheduler, CriO],
    };
    programs.iter().copied().chain([Containerd, KubeVip, Keepalived, Haproxy])
}

impl SshDriver {
    pub(super) async fn fetch_component_report(
        &self,
        deadline: StallExcludingInstant,
    ) -> Result<ComponentReport, ProbeError> {
        let output = self.query(&self.slow_query_session, "configs", deadline).await?;
        let utc_offset_ms = responses::utc_offset_ms(&output).unwrap_or(0);
        let clock = NodeClock { now_ms: responses::node_time_ms(&output)?, utc_offset_ms };
        let mut raw = RawReport::default();
        raw.report.configs = parse_configs(&output, self.platform, clock.now_ms);
        let kernel_log = self.query(&self.slow_query_session, "kernel-log", deadline).await.unwrap_or_default();
        raw.logs.extend(responses::to_dmesg_lines(&kernel_log).ok().map(|lines| (Kernel, lines.join("\n"))));
        for program in programs_on(self.platform) {
            let request = format!("component-log {}", program.name());
            // After a timeout, the disk probably hangs, and each further request would leave a blocked process.
            let Ok(log) = self.query(&self.slow_query_session, &request, deadline).await else {
                return raw.summarize(clock).await;
            };
            raw.logs.push((program, log));
        }
        if let Some(facts) = self.query_if_time_is_left("facts", deadline).await {
            raw.report.settings = parse_settings(&facts, UnixMs(clock.now_ms));
            let uptime_s = responses::number_for_key(&facts, "uptime");
            raw.report.uptime = uptime_s.and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
            raw.terminations = parse_terminations(&facts, UnixMs(clock.now_ms));
            raw.report.consumers = parse_consumers(&(facts + "\n" + &self.disk_usage(deadline).await));
        }
        raw.summarize(clock).await
    }

    /// A timeout would close the session.
    async fn query_if_time_is_left(&self, request: &str, deadline: StallExcludingInstant) -> Option<String> {
        let has_time = StallExcludingInstant::now() + MAX_COMMAND_TIME < deadline;
        if has_time { self.query_if_supported(request, deadline).await.ok() } else { None }
    }

    /// The node counts files only on a filesystem that is nearly full. That loads the disk, so the result is reused.
    async fn disk_usage(&self, deadline: StallExcludingInstant) -> String {
        let mut last = self.last_disk_usage.lock().await;
        if last.as_ref().is_none_or(|(at, _)| at.elapsed() >= DISK_USAGE_TTL) {
            let started = Instant::now();
            let usage = self.query_if_time_is_left("disk-usage", deadline).await.unwrap_or_default();
            let has_counted = !usage.trim().is_empty() || started.elapsed() >= MIN_FRUITLESS_COUNT_TIME;
            *last = has_counted.then_some((started, usage));
        }
        last.as_ref().map(|(_, usage)| usage.clone()).unwrap_or_default()
    }
}

/// Parses the `configs` response, which has one paragraph per file.
pub fn parse_configs(output: &str, platform: Platform, now_ms: i64) -> Vec<ConfigSummary> {
    let summarize = |program: NodeProgram| {
        let files =
            Vec::from_iter(output.split("\n\n").filter(|file| configured_program(file, platform) == Some(program)));
        let modified_s = files.iter().filter_map(|file| responses::number_for_key(file, "modified")).max()?;
        let modified_age = UnixMs(now_ms).duration_since(UnixMs(0).later_by(Duration::from_secs(modified_s)));
        let checksum = String::from_iter(files.iter().filter_map(|file| responses::value_for_key(file, "checksum")));
        Some(summarize_config(program, &files.join("\n"), &checksum, modified_age))
    };
    programs_on(platform).filter_map(summarize).collect()
}

/// Returns the program that the file is named after, or else its directory.
fn configured_program(paragraph: &str, platform: Platform) -> Option<NodeProgram> {
    responses::value_for_key(paragraph, "file")?.rsplit('/').take(2).find_map(|part| {
        let name = part.split('.').next()?.trim_end_matches("-config");
        programs_on(platform).find(|program| program.name().trim_end_matches("-server") == name)
    })
}
