//! The kernel log in Talos's format, `FACILITY: PRIORITY: [TIME]: MESSAGE`. Each message is one whole record, with its
//! trailing newline and its continuation lines (` SUBSYSTEM=net`).
//!
//! The kernel keeps one log for all namespaces. A node gets the OOM killer's reports about its own processes since its
//! boot, and the host's records below the priority `warning`, so a problem of the host never fails a test.
//!
//! Reads `/dev/kmsg`, which returns one `PRIORITY,NUMBER,MICROSECONDS,FLAGS;MESSAGE` record per read and would block
//! when there are no more.

use std::fs::{File, OpenOptions};
use std::io::{ErrorKind, Read, Seek, SeekFrom};
use std::os::unix::fs::OpenOptionsExt;
use std::time::{Duration, SystemTime};

use nix::fcntl::OFlag;

use crate::layout::{LabNode, node_cgroup};

/// The syslog facility names, by number.
const FACILITIES: [&str; 19] = [
    "kern", "user", "mail", "daemon", "auth", "syslog", "lpr", "news", "uucp", "cron", "authpriv", "local0", "local1",
    "local2", "local3", "local4", "local5", "local6", "local7",
];
const PRIORITIES: [&str; 8] = ["emerg", "alert", "crit", "err", "warning", "notice", "info", "debug"];
/// The kernel's size limit for a record, including its continuation lines.
const RECORD_BYTES_MAX: usize = 8 * 1024;
/// Maximum number of records read at once. The ring buffer holds fewer.
const RECORDS_MAX: usize = 100_000;

/// The OOM killer writes a report within milliseconds. A report that is incomplete after this time killed no process.
const OOM_REPORT_TIMEOUT: Duration = Duration::from_secs(5);

/// The kernel log of one node.
pub(crate) struct NodeKernelLog {
    file: File,
    filter: KmsgFilter,
}

impl NodeKernelLog {
    /// Opens the log at its oldest record, or at its end.
    pub(crate) fn open(node: LabNode, booted_at: SystemTime, at_end: bool) -> std::io::Result<Self> {
        let mut file = OpenOptions::new().read(true).custom_flags(OFlag::O_NONBLOCK.bits()).open("/dev/kmsg")?;
        if at_end {
            file.seek(SeekFrom::End(0))?;
        }
        Ok(Self { file, filter: KmsgFilter::new(&node_cgroup(node, None), booted_at) })
    }

    /// Returns all unread records, oldest first. An OOM report is returned once it is complete.
    pub(crate) fn read_new_records(&mut self) -> std::io::Result<Vec<Vec<u8>>> {
        Ok(read_records(&self.file)?.into_iter().flat_map(|record| self.filter.feed(record)).collect())
    }
}

/// Splits a record into its time and its message.
pub(crate) fn parse_time_and_message(record: &str) -> Option<(SystemTime, &str)> {
    let (time, message) = record.split_once('[')?.1.split_once("]: ")?;
    Some((humantime::parse_rfc3339(time).ok()?, message))
}

/// Whether a record has the priority `warning` or a more severe one.
fn is_warning_or_worse(record: &str) -> bool {
    record.split(':').nth(1).is_some_and(|priority| PRIORITIES[..=4].contains(&priority.trim()))
}

/// Filters out the host's warnings and errors, and OOM reports about other machines. A report names its cgroup only
/// near its end, so it is buffered until then.
struct KmsgFilter {
    /// The substring that the cgroup path of each of this machine's processes contains.
    cgroup_fragment: String,
    booted_at: SystemTime,
    /// The start time and the records of the OOM report that is being read.
    pending_oom_report: Option<(SystemTime, Vec<Vec<u8>>)>,
    /// Whether the latest report is about this machine.
    is_own_report: bool,
}

impl KmsgFilter {
    fn new(cgroup: &str, booted_at: SystemTime) -> Self {
        Self { cgroup_fragment: format!("/{cgroup}/"), booted_at, pending_oom_report: None, is_own_report: false }
    }

    /// Feeds one record, and returns the records that can now be emitted.
    fn feed(&mut self, record: Vec<u8>) -> Vec<Vec<u8>> {
        let text = String::from_utf8_lossy(&record).into_owned();
        let Some((time, message)) = parse_time_and_message(&text) else { return vec![record] };
        self.pending_oom_report.take_if(|(started_at, _)| *started_at + OOM_REPORT_TIMEOUT < time);
        if message.contains(" invoked oom-killer: ") {
            self.pending_oom_report = Some((time, Vec::new()));
            self.is_own_report = false;
        } else if message.starts_with("oom-kill:") {
            self.is_own_report = time >= self.booted_at && message.contains(&self.cgroup_fragment);
            self.pending_oom_report.get_or_insert((time, Vec::new()));
        } else if message.contains("Killed process ") {
            // In a storm of kills the kernel writes only this line, which does not name the cgroup.
            self.is_own_report &= self.pending_oom_report.is_some();
            let report = self.pending_oom_report.take().into_iter().flat_map(|(_, records)| records);
            return report.chain([record]).filter(|_| self.is_own_report).collect();
        } else if message.starts_with("oom_reaper: ") && !self.is_own_report {
            return Vec::new();
        }
        let Some((_, report)) = &mut self.pending_oom_report else {
            return if is_warning_or_worse(&text) { Vec::new() } else { vec![record] };
        };
        report.push(record);
        Vec::new()
    }
}

fn read_records(mut log: &File) -> std::io::Result<Vec<Vec<u8>>> {
    let uptime = std::fs::read_to_string("/proc/uptime")?;
    let uptime_s: f64 = uptime.split_whitespace().next().and_then(|field| field.parse().ok()).unwrap_or(0.0);
    let booted_at = SystemTime::now() - Duration::try_from_secs_f64(uptime_s).unwrap_or_default();
    let mut records = Vec::new();
    let mut record = vec![0; RECORD_BYTES_MAX];
    while records.len() < RECORDS_MAX {
        match log.read(&mut record) {
            Ok(0) => break,
            Ok(length) => records.extend(format_record(&record[..length], booted_at)),
            Err(error) if error.kind() == ErrorKind::WouldBlock => break,
            // The ring buffer overwrote unread records. The next read starts at its new beginning.
            Err(error) if error.kind() == ErrorKind::BrokenPipe => {}
            Err(error) => return Err(error),
        }
    }
    Ok(records)
}

fn format_record(record: &[u8], booted_at: SystemTime) -> Option<Vec<u8>> {
    let end = record.iter().position(|byte| *byte == b';')?;
    let head = std::str::from_utf8(&record[..end]).ok()?;
    let message = &record[end + 1..];
    let mut fields = head.split(',');
    let priority: usize = fields.next()?.parse().ok()?;
    let micros: u64 = fields.nth(1)?.parse().ok()?;
    let facility = FACILITIES.get(priority >> 3)?;
    let level = PRIORITIES[priority & 7];
    let time = humantime::format_rfc3339_nanos(booted_at + Duration::from_micros(micros)).to_string();
    // Go leaves out zeros at the end of a fraction.
    let time = time.trim_end_matches('Z').trim_end_matches('0').trim_end_matches('.');
    let mut formatted = format!("{facility}: {level:>7}: [{time}Z]: ").into_bytes();
    formatted.extend(unescape(message));
    Some(formatted)
}

/// Decodes the kernel's escapes for unprintable bytes, such as `\x0a`.
fn unescape(message: &[u8]) -> Vec<u8> {
    let mut decoded = Vec::with_capacity(message.len());
    let mut rest = message;
    while let Some((first, after)) = rest.split_first() {
        let escaped = match (first, after) {
            (b'\\', [b'x', digits @ ..]) => digits.get(..2).and_then(|two| std::str::from_utf8(two).ok()),
            _ => None,
        };
        match escaped.and_then(|digits| u8::from_str_radix(digits, 16).ok()) {
            Some(byte) => {
                decoded.push(byte);
                rest = &after[3..];
            }
            None => {
                decoded.push(*first);
                rest = after;
            }
        }
    }
    decoded
}

#[cfg(test)]
mod tests {
    use super::*;

    fn format_text(record: &str, booted: SystemTime) -> Option<String> {
        format_record(record.as_bytes(), booted).map(|bytes| String::from_utf8(bytes).unwrap())
    }

    #[test]
    fn keeps_only_own_oom_kills_since_boot() {
        let line = |second: u32, text: &str| format!("kern: warning: [1970-01-01T00:00:{second:02}.5Z]: {text}\n");
        let report = |second, node: &str| {
            let constraint = format!("oom-kill:constraint=CONSTRAINT_MEMCG,task_memcg=/lab/pve1/{node}/etcd,task=etcd");
            let killed = "Memory cgroup out of memory: Killed process 7 (etcd) total-vm:1kB";
            ["etcd invoked oom-killer: order=0", "Tasks state", &constraint, killed]
                .map(|text| line(second, text))
                .to_vec()
        };
        let lone_kill = vec![report(21, "cp1").remove(3)];
        let host_info = vec![line(40, "br0: port 1(ops) entered").replace("warning", "   info")];
        let host_error = vec![line(41, "I/O error, dev sda, sector 2048")];
        let incomplete = report(30, "cp1")[..2].to_vec();
        let log = [report(5, "cp1"), report(15, "cp10"), report(20, "cp1"), lone_kill, incomplete, host_info.clone()];
        let log = [log.concat(), host_error].concat();
        let mut filter = KmsgFilter::new("lab/pve1/cp1", SystemTime::UNIX_EPOCH + Duration::from_secs(10));
        let passed = log.into_iter().flat_map(|record| filter.feed(record.into_bytes()));
        let passed: Vec<_> = passed.map(|record| String::from_utf8(record).unwrap()).collect();
        assert_eq!(passed, [report(20, "cp1"), host_info].concat());
    }

    #[test]
    fn formats_whole_record_like_talos() {
        let booted = SystemTime::UNIX_EPOCH + Duration::from_secs(1_771_322_400);
        let record = "4,976,9513427160,-;br0: port 1(ops) entered\n SUBSYSTEM=net\n DEVICE=n4\n";
        let expected =
            "kern: warning: [2026-02-17T12:38:33.42716Z]: br0: port 1(ops) entered\n SUBSYSTEM=net\n DEVICE=n4\n";
        assert_eq!(format_text(record, booted).as_deref(), Some(expected));
        let record = "30,7,2000000,-;a\\x0ab \\ c\\xzz\n";
        assert_eq!(
            format_text(record, booted).as_deref(),
            Some("daemon:    info: [2026-02-17T10:00:02Z]: a\nb \\ c\\xzz\n")
        );
        assert_eq!(format_text("4,976", booted), None);
        assert_eq!(format_text("x,976,1,-;text", booted), None);
        assert_eq!(format_text("9999,976,1,-;text", booted), None);
    }
}
