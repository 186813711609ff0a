//! Collects the metrics of one machine: memory, CPU, load, disks and clock. Memory and CPU are queried every time, the
//! others when their cached values expire, all within one timeout.
//!
//! Every Talos version reports memory, CPU and load; the query fails without them. The others get only part of the
//! timeout, and stay empty if the machine rejects the call or does not respond. The filesystems come from a list that
//! is requested rarely ([`super::mounts`]).
//!
//! The machine's time is taken from the start of a watch. Talos's own time call would make the machine query its time
//! server every time.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use defib_engine::observation::{CpuTimes, DiskStats, MachineMetrics};
use defib_system::timeout_clock::{TimeoutError, timeout};
use tonic::Status;

use super::transport::TalosTransport;
use super::ttl_cache::TtlCache;
use super::wire::state::state_client::StateClient;
use super::wire::state::{EventType, Timestamp};
use super::{
    ProbeError, RESPONSE_BYTES_MAX, TalosClient, machine_service_client, sanitize_server_text, single_reply_message,
    watch, wire,
};

/// Maximum number of messages read while a watch bootstraps. A machine has one watchdog.
const BOOTSTRAP_MESSAGES_MAX: usize = 16;

/// Load, clock and watchdog are queried in every third poll, which may come slightly before 30 s have passed.
const INFREQUENT_METRICS_TTL: Duration = Duration::from_secs(25);
/// No rule reads the disk counters. They are for operators who read a recording.
const DISK_STATS_TTL: Duration = Duration::from_secs(5 * 60);

/// Caches the metrics that are not queried every time.
#[derive(Debug, Default)]
pub(super) struct InfrequentMetricsCache {
    load: TtlCache<wire::LoadAvgResponse>,
    disks: TtlCache<wire::DiskStatsResponse>,
    watchdog_and_clock: TtlCache<WatchdogAndClock>,
}

impl InfrequentMetricsCache {
    pub(super) fn clear(&self) {
        self.load.clear();
        self.disks.clear();
        self.watchdog_and_clock.clear();
    }
}

/// The information in the bootstrap events of a watchdog watch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct WatchdogAndClock {
    /// Whether Talos feeds a watchdog. `None` if unknown.
    has_watchdog: Option<bool>,
    /// The machine's clock minus the local clock, and the uncertainty of that offset, both in ms.
    clock_offset: Option<(i64, u64)>,
}

impl TalosClient {
    /// Returns the machine's current metrics.
    ///
    /// # Errors
    /// [`ProbeError`].
    pub async fn machine_metrics(&self, time_limit: Duration) -> Result<MachineMetrics, ProbeError> {
        let optional_timeout = time_limit * 2 / 3;
        let cache = &self.infrequent_metrics_cache;
        let query = |transport: TalosTransport| async move {
            let mut memory_client = machine_service_client(transport.clone());
            let mut stat_client = machine_service_client(transport.clone());
            let load = async {
                machine_service_client(transport.clone())
                    .load_avg(wire::Empty {})
                    .await
                    .map(tonic::Response::into_inner)
            };
            let disks =
                async { Ok(machine_service_client(transport.clone()).disk_stats(wire::Empty {}).await?.into_inner()) };
            let (memory, stat, load, disks, filesystems, watchdog_and_clock) = tokio::join!(
                memory_client.memory(wire::Empty {}),
                stat_client.system_stat(wire::Empty {}),
                cache.load.get_or_fetch(INFREQUENT_METRICS_TTL, load),
                timeout(optional_timeout, cache.disks.get_or_fetch(DISK_STATS_TTL, disks)),
                self.filesystem_usage(transport.clone(), optional_timeout),
                timeout(
                    optional_timeout,
                    cache
                        .watchdog_and_clock
                        .get_or_fetch(INFREQUENT_METRICS_TTL, read_watchdog_and_clock(transport.clone()))
                ),
            );
            let disks = optional_response(disks)?;
            let watchdog_and_clock = optional_response(watchdog_and_clock)?.unwrap_or_default();
            Ok((memory?.into_inner(), stat?.into_inner(), load?, disks, filesystems, watchdog_and_clock))
        };
        let (memory, stat, load, disks, filesystems, watchdog_and_clock) =
            self.query_with_transport(time_limit, query).await?;
        let memory =
            single_reply_message(memory.messages, |memory| memory.metadata.as_ref())?.meminfo.unwrap_or_default();
        let stat = single_reply_message(stat.messages, |stat| stat.metadata.as_ref())?;
        let load = single_reply_message(load.messages, |load| load.metadata.as_ref())?;
        let disks = disks.map(|disks| single_reply_message(disks.messages, |disks| disks.metadata.as_ref()));
        self.hung_call_limiter.record_boot_time(stat.boot_time);
        Ok(MachineMetrics {
            memory_total_bytes: memory.memtotal.saturating_mul(1024),
            memory_available_bytes: memory.memavailable.saturating_mul(1024),
            boot_time_s: stat.boot_time,
            cpu_times: parse_cpu_times(&stat.cpu_total.unwrap_or_default()),
            load_average_1m: load.load1,
            load_average_5m: load.load5,
            load_average_15m: load.load15,
            processes_running: stat.process_running,
            processes_blocked: stat.process_blocked,
            disks: disks.and_then(Result::ok).map_or_else(Vec::new, |disks| parse_disks(disks.devices)),
            filesystems,
            swap: None,
            has_hardware_watchdog: watchdog_and_clock.has_watchdog,
            clock_offset_ms: watchdog_and_clock.clock_offset.map(|(offset_ms, _)| offset_ms),
            clock_uncertainty_ms: watchdog_and_clock.clock_offset.map_or(0, |(_, uncertainty_ms)| uncertainty_ms),
        })
    }
}

/// Starts a watch of the machine's watchdogs. Talos first sends the watchdogs that it feeds, then a marker event with
/// the machine's time.
async fn read_watchdog_and_clock(transport: TalosTransport) -> Result<WatchdogAndClock, Status> {
    let mut client = StateClient::new(transport).max_decoding_message_size(RESPONSE_BYTES_MAX);
    let request = watch::resource_watch_request("runtime", "WatchdogTimerStatuses.runtime.talos.dev", true);
    let sent_at = std::time::Instant::now();
    let mut messages = client.watch(request).await?.into_inner();
    let mut has_watchdog = false;
    for _ in 0..BOOTSTRAP_MESSAGES_MAX {
        let Some(message) = messages.message().await? else { break };
        for event in message.event {
            match event.event_type() {
                EventType::Created => has_watchdog = true,
                EventType::Bootstrapped => {
                    let created = event.resource.and_then(|marker| marker.metadata?.created);
                    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
                    let clock_offset = created.and_then(|created| clock_offset(created, now, sent_at.elapsed()));
                    return Ok(WatchdogAndClock { has_watchdog: Some(has_watchdog), clock_offset });
                }
                _ => {}
            }
        }
    }
    Ok(WatchdogAndClock::default())
}

/// Returns the machine's clock minus the local clock, and the uncertainty, in ms. The machine read its clock at some
/// point during the round trip, which ended at local time `now`. The local wall clock is read only once, because a jump
/// between two readings would look like an error in the machine's clock.
fn clock_offset(machine_time: Timestamp, now: Duration, round_trip: Duration) -> Option<(i64, u64)> {
    let half = round_trip / 2;
    let to_ms = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
    let middle_ms = i64::try_from(to_ms(now.saturating_sub(half))).ok()?;
    let machine_ms = machine_time.seconds.checked_mul(1_000)?.checked_add(i64::from(machine_time.nanos) / 1_000_000)?;
    // Rounded up, because the comparison uses whole milliseconds.
    Some((machine_ms.checked_sub(middle_ms)?, to_ms(half).saturating_add(1)))
}

/// Returns `None` if the machine rejected the call or timed out. A connection failure remains an error.
fn optional_response<T>(response: Result<Result<T, Status>, TimeoutError>) -> Result<Option<T>, Status> {
    match response {
        Ok(Ok(response)) => Ok(Some(response)),
        Ok(Err(status)) if std::error::Error::source(&status).is_some() => Err(status),
        Ok(Err(_)) | Err(_) => Ok(None),
    }
}

fn parse_cpu_times(times: &wire::CpuStat) -> CpuTimes {
    CpuTimes {
        user_s: times.user,
        nice_s: times.nice,
        system_s: times.system,
        idle_s: times.idle,
        iowait_s: times.iowait,
        irq_s: times.irq,
        softirq_s: times.soft_irq,
        steal_s: times.steal,
    }
}

fn parse_disks(devices: Vec<wire::DiskStat>) -> Vec<DiskStats> {
    let disk = |disk: wire::DiskStat| DiskStats {
        name: sanitize_server_text(&disk.name),
        writes_completed: disk.write_completed,
        write_time_ms: disk.write_time_ms,
        io_in_progress: disk.io_in_progress,
        io_time_ms: disk.io_time_ms,
    };
    DiskStats::take_non_virtual_disks(devices.into_iter().map(disk))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clock_offset_uses_midpoint_of_round_trip() {
        let offset_at = |seconds, nanos| {
            clock_offset(Timestamp { seconds, nanos }, Duration::from_millis(1_000_005), Duration::from_millis(10))
        };
        assert_eq!(offset_at(1_000, 0), Some((0, 6)));
        assert_eq!(offset_at(998, 500_000_000), Some((-1_500, 6)));
        assert_eq!(offset_at(i64::MAX, 0), None);
    }

    #[test]
    fn skips_virtual_devices_and_limits_disk_count() {
        let disk = |name: String| wire::DiskStat { name, ..wire::DiskStat::default() };
        let names = parse_disks(["sda", "loop0", "ram3", "dm-0"].map(|name| disk(name.to_owned())).to_vec());
        assert_eq!(names.iter().map(|disk| disk.name.as_str()).collect::<Vec<_>>(), ["sda", "dm-0"]);
        assert_eq!(
            parse_disks((0..1_000).map(|index| disk(format!("sd{index}"))).collect()).len(),
            DiskStats::MAX_PER_MACHINE
        );
    }
}
