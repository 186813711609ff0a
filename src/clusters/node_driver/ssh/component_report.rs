//! Reads the component logs and configurations of a node over SSH, one request at a time.

use std::time::Duration;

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

use super::{SshDriver, responses};
use crate::node_driver::component_report::{build_report, summarize_config};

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
        let mut logs = Vec::new();
        let kernel_log = self.query(&self.slow_query_session, "kernel-log", deadline).await.unwrap_or_default();
        logs.extend(responses::to_dmesg_lines(&kernel_log).ok().map(|lines| (Kernel, lines.join("\n"))));
        for program in programs_on(self.platform) {
            let request = format!("component-log {}", program.name());
            // After a timeout, the disk probably hangs, and each further request would leave a blocked process.
            let Ok(log) = self.query(&self.slow_query_session, &request, deadline).await else { break };
            logs.push((program, log));
        }
        build_report(logs, parse_configs(&output, self.platform, clock.now_ms), clock).await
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
