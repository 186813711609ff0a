//! Parses the responses of the node script. The ages of log lines are measured on the node's own clock.

#![expect(clippy::missing_errors_doc, reason = "each parser fails if a required value is missing")]

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::str::FromStr;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use defib_engine::observation::{
    APISERVER_POD_NAME, CertificateFile, CpuTimes, DiskStats, FilesystemUsage, KernelLog, KubeletLog, LifecycleStage,
    MachineIdentity, MachineMetrics, ManualChange, MissingManifests, PodContainer, ProbeFailure, SwapStatus,
};
use defib_engine::platform::Platform;
use defib_formats::sanitize::sanitize_server_text;
use defib_node_logs::parsers::{klog, log_time};
use defib_transport::certificate::to_unix_ms;
use serde::Deserialize;

use crate::node_driver::kernel_log::KernelLogParsers;

const MAX_CONTAINERS: usize = 512;
const MAX_CERTIFICATE_FILES: usize = 128;
const MAX_KERNEL_LOG_LINES: usize = 5_000;
const MAX_FILESYSTEMS: usize = 16;
/// The unit of the times in `/proc/stat`.
const TICKS_PER_SECOND: f64 = 100.0;

/// Returns the value of the first line `KEY=VALUE` with this key.
pub(crate) fn value_for_key<'a>(output: &'a str, key: &str) -> Option<&'a str> {
    output.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix('='))
}

pub(crate) fn values_for_key<'a>(output: &'a str, key: &'a str) -> impl Iterator<Item = &'a str> {
    output.lines().filter_map(move |line| value_for_key(line, key))
}

/// Splits each of the key's values after its first word.
pub(super) fn pairs_for_key<'a>(output: &'a str, key: &'a str) -> impl Iterator<Item = (&'a str, &'a str)> {
    values_for_key(output, key).filter_map(|value| value.trim_start().split_once([' ', '\t']))
}

pub(crate) fn number_for_key<T: FromStr>(output: &str, key: &str) -> Option<T> {
    value_for_key(output, key)?.parse().ok()
}

pub(super) fn missing_field(name: &str) -> ProbeFailure {
    ProbeFailure::MalformedResponse(format!("no {name}"))
}

/// Parses `SECONDS.FRACTION`, up to 136 years.
fn parse_seconds(text: &str) -> Option<Duration> {
    Duration::try_from_secs_f64(text.parse().ok()?).ok().filter(|time| u32::try_from(time.as_secs()).is_ok())
}

fn to_ms(time: Duration) -> i64 {
    i64::try_from(time.as_millis()).unwrap_or(i64::MAX)
}

/// Returns the time in the line `time=SECONDS UTC_OFFSET`, in Unix milliseconds.
pub(super) fn node_time_ms(output: &str) -> Result<i64, ProbeFailure> {
    let time = value_for_key(output, "time").and_then(|time| parse_seconds(time.split_once(' ')?.0));
    time.map(to_ms).ok_or_else(|| missing_field("time"))
}

pub fn parse_kubelet_log(output: &str) -> Result<KubeletLog, ProbeFailure> {
    // klog's text format has local times without an offset, so "now" must be local too. Its JSON format has Unix times.
    let is_json = output.lines().any(|line| line.starts_with("{\"ts\":"));
    let offset_ms = utc_offset_ms(output).filter(|_| !is_json).unwrap_or(0);
    Ok(klog::parse_kubelet_log(output, node_time_ms(output)? + offset_ms))
}

pub(super) fn utc_offset_ms(output: &str) -> Option<i64> {
    log_time::parse_utc_offset_ms(value_for_key(output, "time")?.split_once(' ')?.1)
}

pub fn parse_kernel_log(output: &str) -> Result<KernelLog, ProbeFailure> {
    let mut parsers = KernelLogParsers::default();
    to_dmesg_lines(output)?.iter().for_each(|line| parsers.push_line(line));
    Ok(parsers.finish(&[], node_time_ms(output)?))
}

/// Converts lines of the form `[SECONDS_SINCE_BOOT] MESSAGE`.
pub(super) fn to_dmesg_lines(output: &str) -> Result<Vec<String>, ProbeFailure> {
    let uptime = value_for_key(output, "uptime").and_then(parse_seconds).ok_or_else(|| missing_field("uptime"))?;
    let now_ms = node_time_ms(output)?;
    let booted_at = UNIX_EPOCH + Duration::from_millis(now_ms.unsigned_abs()).saturating_sub(uptime);
    let convert = |line: &str| {
        let (time, message) = line.strip_prefix('[')?.split_once("] ")?;
        Some(to_dmesg_line(booted_at + parse_seconds(time.trim())?, message))
    };
    Ok(output.lines().filter_map(convert).take(MAX_KERNEL_LOG_LINES).collect())
}

/// Formats a kernel message as Talos does, which is the format that the kernel log parsers read.
pub(super) fn to_dmesg_line(time: SystemTime, message: &str) -> String {
    format!("kern: info: [{}]: {message}", humantime::format_rfc3339_millis(time))
}

/// Parses the `maintenance` response: systemd's state (`system`), and signs of an operator at work. These are a running
/// kubeadm or package manager (`process`), and a static pod manifest that is `missing` or recently `changed`.
///
/// `required_pods` are the static pods for which this node must have a kubeadm manifest.
pub fn parse_lifecycle_stage(output: &str, required_pods: &[&str]) -> Result<LifecycleStage, ProbeFailure> {
    let has = |key| value_for_key(output, key).is_some();
    let is_missing = |pod: &&str| {
        required_pods.contains(pod) && output.lines().any(|line| line.strip_prefix("missing=") == Some(*pod))
    };
    let missing = if required_pods.iter().all(is_missing) {
        MissingManifests::All
    } else if is_missing(&"etcd") {
        MissingManifests::Etcd
    } else if is_missing(&APISERVER_POD_NAME) {
        MissingManifests::Apiserver
    } else {
        MissingManifests::Other
    };
    Ok(match value_for_key(output, "system").unwrap_or_default() {
        "" => return Err(missing_field("system state")),
        "stopping" => LifecycleStage::ShuttingDown,
        _ if has("process") => LifecycleStage::ManualChange(ManualChange::ToolRunning),
        _ if required_pods.iter().any(is_missing) => {
            LifecycleStage::ManualChange(ManualChange::ManifestMissing(missing))
        }
        _ if has("changed") => LifecycleStage::ManualChange(ManualChange::ManifestChanged),
        "initializing" | "starting" => LifecycleStage::Booting,
        "running" | "degraded" => LifecycleStage::Running,
        other => LifecycleStage::from_name(&sanitize_server_text(other)),
    })
}

pub fn parse_identity(output: &str, vip: Option<IpAddr>) -> Result<MachineIdentity, ProbeFailure> {
    // `ip -o address` prints `INDEX: DEVICE FAMILY ADDRESS/PREFIX …`.
    let parse_address = |line: &str| line.split_whitespace().nth(3)?.split('/').next()?.parse().ok();
    let addresses: Vec<IpAddr> = output.lines().filter_map(parse_address).collect();
    let host_name =
        value_for_key(output, "hostname").filter(|name| !name.is_empty()).ok_or_else(|| missing_field("hostname"))?;
    let vip_line = output.lines().find(|line| vip.is_some() && parse_address(line) == vip);
    let vip_interface = vip_line.and_then(|line| line.split_whitespace().nth(1));
    let is_safe_in_command = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    Ok(MachineIdentity {
        host_name: sanitize_server_text(host_name),
        holds_vip: vip.filter(|_| !addresses.is_empty()).map(|vip| addresses.contains(&vip)),
        is_vip_on_loopback: vip_interface == Some("lo"),
        vip_interface: vip_interface.filter(|name| name.bytes().all(is_safe_in_command)).map(str::to_owned),
        firmware_uuid: value_for_key(output, "uuid").filter(|uuid| defib_config::is_uuid(uuid)).map(str::to_lowercase),
        ..MachineIdentity::default()
    })
}

/// Parses lines from `/proc/meminfo`, `/proc/stat`, `/proc/loadavg`, `/proc/diskstats` and `df -Pk`, in this order.
pub fn parse_metrics(
    output: &str,
    platform: Platform,
    sent_at: SystemTime,
    round_trip: Duration,
) -> Result<MachineMetrics, ProbeFailure> {
    let column = |name: &str, index: usize| {
        let fields = output.lines().find_map(|line| line.strip_prefix(name));
        let number = fields.and_then(|fields| fields.split_whitespace().nth(index)?.parse::<u64>().ok());
        number.ok_or_else(|| missing_field(name.trim_end_matches([' ', ':'])))
    };
    let cpu = |index| column("cpu ", index).map(|ticks| ticks as f64 / TICKS_PER_SECOND);
    let load_line = output.lines().find(|line| line.starts_with(|first: char| first.is_ascii_digit()));
    let load = |index| {
        let load = load_line.and_then(|line| line.split(' ').nth(index)?.parse::<f64>().ok());
        load.filter(|load| load.is_finite()).ok_or_else(|| missing_field("load average"))
    };
    let local_time = sent_at.duration_since(UNIX_EPOCH).unwrap_or_default() + round_trip / 2;
    let by_mount_point: BTreeMap<_, _> = output.lines().filter_map(parse_df_line).collect();
    let [swap_kib, free_swap_kib] = ["SwapTotal:", "SwapFree:"].map(|name| column(name, 0).unwrap_or(0));
    let swap = SwapStatus {
        used_bytes: swap_kib.saturating_sub(free_swap_kib).saturating_mul(1024),
        // k3s and RKE2 configure their kubelet to accept swap.
        is_rejected_by_kubelet: platform == Platform::Kubeadm
            && value_for_key(output, "kubelet_rejects_swap").is_some(),
    };
    let has_active_watchdog = output.lines().any(|line| line == "watchdog=active");
    Ok(MachineMetrics {
        memory_total_bytes: column("MemTotal:", 0)?.saturating_mul(1024),
        memory_available_bytes: column("MemAvailable:", 0)?.saturating_mul(1024),
        boot_time_s: column("btime ", 0)?,
        cpu_times: CpuTimes {
            user_s: cpu(0)?,
            nice_s: cpu(1)?,
            system_s: cpu(2)?,
            idle_s: cpu(3)?,
            iowait_s: cpu(4)?,
            irq_s: cpu(5)?,
            softirq_s: cpu(6)?,
            steal_s: cpu(7)?,
        },
        load_average_1m: load(0)?,
        load_average_5m: load(1)?,
        load_average_15m: load(2)?,
        processes_running: column("procs_running ", 0)?,
        processes_blocked: column("procs_blocked ", 0)?,
        disks: DiskStats::take_non_virtual_disks(output.lines().filter_map(parse_diskstats_line)),
        filesystems: by_mount_point.into_values().take(MAX_FILESYSTEMS).collect(),
        swap: (swap_kib > 0 || swap.is_rejected_by_kubelet).then_some(swap),
        has_hardware_watchdog: value_for_key(output, "watchdog").map(|_| has_active_watchdog),
        clock_offset_ms: Some(node_time_ms(output)? - to_ms(local_time)),
        clock_uncertainty_ms: to_ms(round_trip / 2).unsigned_abs(),
    })
}

fn parse_diskstats_line(line: &str) -> Option<DiskStats> {
    let fields = Vec::from_iter(line.split_whitespace().take(13));
    let number = |index: usize| fields.get(index)?.parse().ok();
    Some(DiskStats {
        name: sanitize_server_text(fields.get(2)?),
        writes_completed: number(7)?,
        write_time_ms: number(10)?,
        io_in_progress: number(11)?,
        io_time_ms: number(12)?,
    })
}

fn parse_df_line(line: &str) -> Option<(&str, FilesystemUsage)> {
    let [_, size, _, available, capacity, mount_point] = Vec::from_iter(line.split_whitespace().take(7))[..] else {
        return None;
    };
    let bytes = |kib: &str| kib.parse::<u64>().ok().map(|kib| kib.saturating_mul(1024));
    let usage = FilesystemUsage {
        mount_point: sanitize_server_text(mount_point),
        size_bytes: bytes(size)?,
        available_bytes: bytes(available)?,
    };
    capacity.ends_with('%').then_some((mount_point, usage))
}

/// Parses paragraphs of a `file` and the output of `openssl x509 -dates`. Skips files without a certificate.
pub fn parse_certificate_files(output: &str) -> Vec<CertificateFile> {
    let parse = |paragraph| {
        let not_before = parse_openssl_time(value_for_key(paragraph, "notBefore")?)?;
        let not_after = parse_openssl_time(value_for_key(paragraph, "notAfter")?)?;
        Some(CertificateFile {
            path: sanitize_server_text(value_for_key(paragraph, "file")?),
            not_after: to_unix_ms(not_after)?,
            validity_period: not_after.duration_since(not_before).unwrap_or_default(),
        })
    };
    output.split("\n\n").filter_map(parse).take(MAX_CERTIFICATE_FILES).collect()
}

/// Parses `Mar  1 10:00:00 2026 GMT`. OpenSSL 1.1 has no other date format.
fn parse_openssl_time(text: &str) -> Option<SystemTime> {
    let [month, day, time, year, "GMT"] = Vec::from_iter(text.split_whitespace().take(6))[..] else { return None };
    let month = "Jan Feb Mar Apr May Jun Jul Aug Sep Oct Nov Dec".split(' ').position(|name| name == month)? + 1;
    humantime::parse_rfc3339(&format!("{year}-{month:02}-{day:0>2}T{time}Z")).ok()
}

#[derive(Deserialize)]
struct CriContainerList {
    containers: Vec<CriContainer>,
}

#[derive(Deserialize)]
struct CriContainer {
    id: String,
    state: String,
    labels: BTreeMap<String, String>,
}

/// Parses the output of `crictl ps -o json`, which may follow warnings.
pub fn parse_containers(output: &str) -> Result<Vec<PodContainer>, ProbeFailure> {
    let json = if output.starts_with('{') { output } else { &output[output.find("\n{").unwrap_or(0)..] };
    let list: CriContainerList = serde_json::from_str(json).map_err(|_| missing_field("container list"))?;
    if list.containers.len() > MAX_CONTAINERS {
        return Err(ProbeFailure::ResponseTooLarge);
    }
    let convert = |container: CriContainer| {
        let label = |name: &str| container.labels.get(name).map(|text| sanitize_server_text(text)).unwrap_or_default();
        PodContainer {
            name: label("io.kubernetes.container.name"),
            pod: format!("kube-system/{}", label("io.kubernetes.pod.name")),
            pod_uid: label("io.kubernetes.pod.uid"),
            id: sanitize_server_text(&container.id),
            is_running: container.state == "CONTAINER_RUNNING",
        }
    };
    Ok(list.containers.into_iter().map(convert).collect())
}
