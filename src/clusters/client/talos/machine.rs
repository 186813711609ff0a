//! The figures of one machine: memory, processor, load, disks, clock. defib asks for memory and processor each
//! time, and for the others when their last answers are old, all within one deadline.
//!
//! Every Talos gives memory, processor and load; without them there is no answer. The others stay empty when the
//! machine refuses them or does not answer, and get only a part of the deadline. The filesystems come from a list that
//! defib asks for rarely ([`super::mounts`]).
//!
//! The machine's time comes with the beginning of a watch. Talos's own call for the time would make the machine ask its
//! time server each time.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use defib_base::awake_time::{TimeoutError, timeout};
use defib_engine::observation::{CpuTimes, DiskStats, TalosMachine};
use tonic::Status;

use super::lately::Lately;
use super::link::Link;
use super::wire::state::state_client::StateClient;
use super::wire::state::{EventType, Timestamp};
use super::{ANSWER_BYTES_MAX, Talos, Trouble, detail, machine, only, watch, wire};

/// At most this many disks of one machine are kept.
const DISKS_MAX: usize = 64;

/// Devices that are files or memory, not disks.
const NOT_DISKS: [&str; 2] = ["loop", "ram"];

/// At most this many messages are read until a watch has begun. A machine has one watchdog.
const MESSAGES_MAX: usize = 16;

/// Load, clock and watchdog are asked for in every third round, which may come a little before 30 s are over.
const SLOW_FOR: Duration = Duration::from_secs(25);
/// No rule reads the counters of the disks. They are for people who read a recording.
const DISKS_FOR: Duration = Duration::from_secs(5 * 60);

/// The last answers to what is not asked for each time.
#[derive(Debug, Default)]
pub(super) struct Slow {
    load: Lately<wire::LoadAvgResponse>,
    disks: Lately<wire::DiskStatsResponse>,
    begun: Lately<Begun>,
}

impl Slow {
    pub(super) fn forget(&self) {
        self.load.forget();
        self.disks.forget();
        self.begun.forget();
    }
}

/// What the beginning of a watch shows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Begun {
    /// Whether Talos feeds a watchdog; `None`: unknown.
    watchdog: Option<bool>,
    /// The machine's clock minus ours, and the possible error, in ms.
    clock: Option<(i64, u64)>,
}

impl Talos {
    /// The machine's current counters.
    ///
    /// # Errors
    /// [`Trouble`].
    pub async fn machine(&self, deadline: Duration) -> Result<TalosMachine, Trouble> {
        let for_rest = deadline * 2 / 3;
        let ask = |link: Link| async move {
            let (mut one, mut two) = (machine(link.clone()), machine(link.clone()));
            let load = async { machine(link.clone()).load_avg(wire::Empty {}).await.map(tonic::Response::into_inner) };
            let disks = async { Ok(machine(link.clone()).disk_stats(wire::Empty {}).await?.into_inner()) };
            let (memory, stat, load, disks, filesystems, begun) = tokio::join!(
                one.memory(wire::Empty {}),
                two.system_stat(wire::Empty {}),
                self.slow.load.or(SLOW_FOR, load),
                timeout(for_rest, self.slow.disks.or(DISKS_FOR, disks)),
                self.filesystems(link.clone(), for_rest),
                timeout(for_rest, self.slow.begun.or(SLOW_FOR, begun(link.clone()))),
            );
            let (disks, begun) = (told(disks)?, told(begun)?.unwrap_or_default());
            Ok((memory?.into_inner(), stat?.into_inner(), load?, disks, filesystems, begun))
        };
        let (memory, stat, load, disks, filesystems, begun) = self.over_link(deadline, ask).await?;
        let memory = only(memory.messages, |memory| memory.metadata.as_ref())?.meminfo.unwrap_or_default();
        let stat = only(stat.messages, |stat| stat.metadata.as_ref())?;
        let load = only(load.messages, |load| load.metadata.as_ref())?;
        let disks = disks.map(|disks| only(disks.messages, |disks| disks.metadata.as_ref()));
        self.hanging.machine_booted(stat.boot_time);
        Ok(TalosMachine {
            memory_total_bytes: memory.memtotal.saturating_mul(1024),
            memory_available_bytes: memory.memavailable.saturating_mul(1024),
            boot_time_s: stat.boot_time,
            cpu: cpu(&stat.cpu_total.unwrap_or_default()),
            load1: load.load1,
            load5: load.load5,
            load15: load.load15,
            processes_running: stat.process_running,
            processes_blocked: stat.process_blocked,
            disks: disks.and_then(Result::ok).map_or_else(Vec::new, |disks| kept(disks.devices)),
            filesystems,
            watchdog: begun.watchdog,
            clock_offset_ms: begun.clock.map(|(offset_ms, _)| offset_ms),
            clock_uncertainty_ms: begun.clock.map_or(0, |(_, uncertainty_ms)| uncertainty_ms),
        })
    }
}

/// Begins a watch of the machine's watchdogs. Talos first sends those that it feeds, and then a mark with the machine's
/// time.
async fn begun(link: Link) -> Result<Begun, Status> {
    let mut client = StateClient::new(link).max_decoding_message_size(ANSWER_BYTES_MAX);
    let request = watch::request("runtime", "WatchdogTimerStatuses.runtime.talos.dev", true);
    let sent = std::time::Instant::now();
    let mut messages = client.watch(request).await?.into_inner();
    let mut watchdog = false;
    for _ in 0..MESSAGES_MAX {
        let Some(message) = messages.message().await? else { break };
        for event in message.event {
            match event.event_type() {
                EventType::Created => watchdog = true,
                EventType::Bootstrapped => {
                    let created = event.resource.and_then(|mark| mark.metadata?.created);
                    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
                    let clock = created.and_then(|created| offset(created, now, sent.elapsed()));
                    return Ok(Begun { watchdog: Some(watchdog), clock });
                }
                _ => {}
            }
        }
    }
    Ok(Begun::default())
}

/// The machine's clock minus ours, and the possible error, in ms. The machine read its clock at some moment of the
/// exchange, which ended `now` by our clock. With two readings of our clock, a jump between them would look like an
/// error of the machine's clock.
fn offset(machine: Timestamp, now: Duration, took: Duration) -> Option<(i64, u64)> {
    let half = took / 2;
    let ms = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
    let middle_ms = i64::try_from(ms(now.saturating_sub(half))).ok()?;
    let machine_ms = machine.seconds.checked_mul(1_000)?.checked_add(i64::from(machine.nanos) / 1_000_000)?;
    // Rounded up, because the comparison uses whole milliseconds.
    Some((machine_ms.checked_sub(middle_ms)?, ms(half).saturating_add(1)))
}

/// None if the machine refused or did not answer in time. A failed connection stays an error.
fn told<T>(answer: Result<Result<T, Status>, TimeoutError>) -> Result<Option<T>, Status> {
    match answer {
        Ok(Ok(answer)) => Ok(Some(answer)),
        Ok(Err(status)) if std::error::Error::source(&status).is_some() => Err(status),
        Ok(Err(_)) | Err(_) => Ok(None),
    }
}

fn cpu(times: &wire::CpuStat) -> CpuTimes {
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

fn kept(devices: Vec<wire::DiskStat>) -> Vec<DiskStats> {
    let is_disk = |disk: &wire::DiskStat| !NOT_DISKS.iter().any(|name| disk.name.starts_with(name));
    let disk = |disk: wire::DiskStat| DiskStats {
        name: detail(&disk.name),
        write_completed: disk.write_completed,
        write_time_ms: disk.write_time_ms,
        io_in_progress: disk.io_in_progress,
        io_time_ms: disk.io_time_ms,
    };
    devices.into_iter().filter(is_disk).take(DISKS_MAX).map(disk).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_offset_counts_from_the_middle_of_the_exchange() {
        let told = |seconds, nanos| {
            offset(Timestamp { seconds, nanos }, Duration::from_millis(1_000_005), Duration::from_millis(10))
        };
        assert_eq!(told(1_000, 0), Some((0, 6)));
        assert_eq!(told(998, 500_000_000), Some((-1_500, 6)));
        assert_eq!(told(i64::MAX, 0), None);
    }

    #[test]
    fn what_looks_like_a_disk_is_none_and_disks_are_bounded() {
        let disk = |name: String| wire::DiskStat { name, ..wire::DiskStat::default() };
        let names = kept(["sda", "loop0", "ram3", "dm-0"].map(|name| disk(name.to_owned())).to_vec());
        assert_eq!(names.iter().map(|disk| disk.name.as_str()).collect::<Vec<_>>(), ["sda", "dm-0"]);
        assert_eq!(kept((0..1_000).map(|at| disk(format!("sd{at}"))).collect()).len(), DISKS_MAX);
    }
}
