//! Runs all kernel log parsers on lines in the format of Talos's `Dmesg`.

use defib_engine::observation::{KernelLog, PodContainer};
use defib_engine::time::UnixMs;
use defib_node_logs::parsers::disk_errors::DiskErrorCollector;
use defib_node_logs::parsers::dmesg::OomKillCollector;
use defib_node_logs::parsers::kernel_faults::KernelLogFaultCollector;
use defib_node_logs::parsers::talos_config_apply;

/// The parsers that receive each line of the kernel log.
#[derive(Default)]
pub(super) struct KernelLogParsers {
    pub(super) oom_kills: OomKillCollector,
    disks: DiskErrorCollector,
    kernel_faults: KernelLogFaultCollector,
    machine_config_applied_at: Option<UnixMs>,
}

impl KernelLogParsers {
    pub(super) fn push_line(&mut self, line: &str) {
        self.machine_config_applied_at =
            talos_config_apply::parse_config_apply_time(line).or(self.machine_config_applied_at);
        self.oom_kills.push_line(line);
        self.disks.push_line(line);
        self.kernel_faults.push_line(line);
    }

    /// Ages are relative to `now_unix_ms`. `pods` names the victims that the log identifies only by their cgroup.
    pub(super) fn finish(self, pods: &[PodContainer], now_unix_ms: i64) -> KernelLog {
        KernelLog {
            disk_errors: self.disks.finish(now_unix_ms),
            kernel_faults: self.kernel_faults.finish(now_unix_ms),
            machine_config_applied_at: self.machine_config_applied_at,
            ..self.oom_kills.finish(pods, now_unix_ms)
        }
    }
}
