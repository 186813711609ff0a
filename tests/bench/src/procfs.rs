//! Reads a process's memory and CPU time from `/proc`.

use std::time::{Duration, Instant};

use crate::error::BenchError;

/// Clock ticks per second in /proc/PID/stat. 100 on every Linux that Rust runs on.
const TICKS_PER_SECOND: u64 = 100;

/// Memory of a process, in KiB.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ProcessMemory {
    /// RSS, which includes shared pages.
    pub(crate) resident_kib: u64,
    /// PSS, which divides each shared page among the processes that use it.
    pub(crate) proportional_kib: u64,
    /// Resident and not file-backed: heap and stacks.
    pub(crate) anonymous_kib: u64,
}

impl ProcessMemory {
    pub(crate) fn resident_mb(self) -> f64 {
        self.resident_kib as f64 * 1024.0 / 1e6
    }
}

pub(crate) fn process_memory(pid: u32) -> Result<ProcessMemory, BenchError> {
    let rollup = read(&format!("/proc/{pid}/smaps_rollup"))?;
    Ok(ProcessMemory {
        resident_kib: field(&rollup, "Rss:"),
        proportional_kib: field(&rollup, "Pss:"),
        anonymous_kib: field(&rollup, "Anonymous:"),
    })
}

/// User and system time of a process so far, exact to 10 ms.
pub(crate) fn cpu_time(pid: u32) -> Result<Duration, BenchError> {
    let stat = read(&format!("/proc/{pid}/stat"))?;
    // The name may hold spaces and brackets; the last bracket ends it.
    let fields = stat.rsplit_once(')').map_or("", |(_, rest)| rest).split_whitespace();
    let ticks: u64 = fields.skip(11).take(2).filter_map(|field| field.parse::<u64>().ok()).sum();
    Ok(Duration::from_millis(ticks * 1_000 / TICKS_PER_SECOND))
}

pub(crate) struct ProcessCost {
    pub(crate) cpu_percent: f64,
    pub(crate) resident_mb: f64,
}

/// Measures the CPU usage of all processes over the same period, and their memory at its end.
pub(crate) fn measure_costs(pids: &[u32], duration: Duration) -> Result<Vec<ProcessCost>, BenchError> {
    let before = pids.iter().map(|pid| cpu_time(*pid)).collect::<Result<Vec<_>, _>>()?;
    let measuring_since = Instant::now();
    std::thread::sleep(duration);
    let cost = |(pid, before): (&u32, Duration)| {
        let cpu_percent = cpu_time(*pid)?.saturating_sub(before).div_duration_f64(measuring_since.elapsed()) * 100.0;
        Ok(ProcessCost { cpu_percent, resident_mb: process_memory(*pid)?.resident_mb() })
    };
    pids.iter().zip(before).map(cost).collect()
}

/// Returns the number of threads of a process.
pub(crate) fn thread_count(pid: u32) -> Result<u64, BenchError> {
    Ok(field(&read(&format!("/proc/{pid}/status"))?, "Threads:"))
}

/// Describes the machine: CPU model and count, memory and kernel.
pub(crate) fn describe_machine() -> Result<String, BenchError> {
    let cpu = read("/proc/cpuinfo")?;
    let model = cpu.lines().find_map(|line| line.strip_prefix("model name")?.split_once(':'));
    let model = model.map_or("unknown CPU", |(_, name)| name.trim()).to_owned();
    let cpus = std::thread::available_parallelism().map_or(0, std::num::NonZero::get);
    let gib = field(&read("/proc/meminfo")?, "MemTotal:") / 1024 / 1024;
    let kernel = read("/proc/sys/kernel/osrelease")?;
    Ok(format!("{model}, {cpus} processors, {gib} GiB, Linux {}", kernel.trim()))
}

/// The machine's load over the last minute.
pub(crate) fn load_average() -> Result<f64, BenchError> {
    Ok(read("/proc/loadavg")?.split(' ').next().and_then(|load| load.parse().ok()).unwrap_or(f64::NAN))
}

fn read(path: &str) -> Result<String, BenchError> {
    std::fs::read_to_string(path).map_err(BenchError::wrap_io_error(path))
}

/// Returns the number after `key` in a `/proc` table.
fn field(text: &str, key: &str) -> u64 {
    let line = text.lines().find_map(|line| line.strip_prefix(key));
    line.and_then(|rest| rest.split_whitespace().next()?.parse().ok()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_its_own_process() {
        let pid = std::process::id();
        let usage = process_memory(pid).expect("memory");
        assert!(usage.resident_kib >= usage.anonymous_kib && usage.anonymous_kib > 0);
        assert!(thread_count(pid).expect("threads") > 0);
        let began = std::time::Instant::now();
        while cpu_time(pid).expect("time") == Duration::ZERO && began.elapsed() < Duration::from_secs(10) {}
        assert!(cpu_time(pid).expect("time") > Duration::ZERO);
    }
}
