//! Parsers that extract evidence from the logs of the kernel, the kubelet, containers and Talos.

pub mod config_apply;
pub mod disk_errors;
pub mod dmesg;
pub mod exit_logs;
pub mod image_pull;
pub mod kernel_stalls;
pub mod klog;
mod log_time;
mod pod_errors;

use std::time::{Duration, UNIX_EPOCH};

use crate::LogLine;

/// Returns whether a finding can be based on this line: it reports an OOM kill, a disk error or a stall.
pub fn is_relevant_line(line: &LogLine) -> bool {
    to_dmesg_line(line).is_some_and(|text| reports_cause(&text))
}

/// Formats a kernel line like Talos's `Dmesg`. Returns `None` for a service line.
pub fn to_dmesg_line(line: &LogLine) -> Option<String> {
    // The time is never before 1970 (such timestamps are not stored) or after the line's arrival.
    let time = UNIX_EPOCH + Duration::from_millis(line.event_time_ms().unsigned_abs());
    let facility = &line.kernel.as_ref()?.facility;
    Some(format!("{facility}: {}: [{}]: {}", line.level, humantime::format_rfc3339_millis(time), line.text))
}

/// Returns whether a line in the format of Talos's `Dmesg` reports an OOM kill, a disk error or a stall.
pub fn reports_cause(text: &str) -> bool {
    dmesg::is_relevant(text) || disk_errors::is_relevant(text) || kernel_stalls::is_relevant(text)
}
