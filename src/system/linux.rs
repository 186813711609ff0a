//! What defib reads from Linux's `/proc` and `/sys`. No other module names these file systems. On other systems, such
//! as macOS, the files do not exist, and each function returns its documented fallback.

use std::path::Path;
use std::time::Duration;

fn read_line(path: impl AsRef<Path>) -> Option<String> {
    let line = std::fs::read_to_string(path).ok()?.trim().to_owned();
    if line.is_empty() { None } else { Some(line) }
}

/// Returns the random ID of this boot, or `None`.
pub fn boot_id() -> Option<String> {
    read_line("/proc/sys/kernel/random/boot_id")
}

/// Returns the time since the boot, including sleep, or `None`.
pub fn uptime() -> Option<Duration> {
    let seconds: f64 = read_line("/proc/uptime")?.split(' ').next()?.parse().ok()?;
    Duration::try_from_secs_f64(seconds).ok()
}

/// Returns the firmware's UUID in lowercase, or `None`. Only root can read it.
pub fn firmware_uuid() -> Option<String> {
    Some(read_line("/sys/class/dmi/id/product_uuid")?.to_ascii_lowercase())
}

/// Returns the MAC addresses of all network interfaces, or an empty list.
pub fn mac_addresses() -> Vec<String> {
    let interfaces = std::fs::read_dir("/sys/class/net").into_iter().flatten().flatten();
    interfaces.filter_map(|interface| read_line(interface.path().join("address"))).collect()
}

/// Returns whether this process ignores a signal, as it does SIGHUP under `nohup`. `false` if that is unknown.
pub fn is_signal_ignored(signal_number: i32) -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let mask = mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok()).unwrap_or(0);
    mask >> (signal_number - 1) & 1 == 1
}
