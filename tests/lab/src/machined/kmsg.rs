//! The kernel's log in Talos's words: `FACILITY: PRIORITY: [TIME]: MESSAGE`, a record a message, whole: with the
//! newline at its end and the lines that continue it (` SUBSYSTEM=net`).
//!
//! A kernel keeps one log for all namespaces. A node gets the OOM killer's reports about its own processes since its
//! boot, and the host's records below the priority `warning`. So a problem of the host never fails a test.
//!
//! Read from `/dev/kmsg`, whose records are `PRIORITY,NUMBER,MICROSECONDS,FLAGS;MESSAGE`, each by one read; when there
//! is no more, the read would block.

use std::fs::{File, OpenOptions};
use std::io::{ErrorKind, Read, Seek, SeekFrom};
use std::os::unix::fs::OpenOptionsExt;
use std::time::{Duration, SystemTime};

use nix::fcntl::OFlag;

use crate::layout::{Node, cgroup};

/// As syslog names them, by their numbers.
const FACILITIES: [&str; 19] = [
    "kern", "user", "mail", "daemon", "auth", "syslog", "lpr", "news", "uucp", "cron", "authpriv", "local0", "local1",
    "local2", "local3", "local4", "local5", "local6", "local7",
];
const PRIORITIES: [&str; 8] = ["emerg", "alert", "crit", "err", "warning", "notice", "info", "debug"];
/// The kernel's own bound for a record, with its continuation lines.
const RECORD_BYTES: usize = 8 * 1024;
/// So many records are read at most; a ring holds fewer.
const RECORDS_MAX: usize = 100_000;

/// A report of the OOM killer is written within milliseconds. One that has no end after this time killed nobody.
const REPORT_WITHIN: Duration = Duration::from_secs(5);

/// The log of one node.
pub(crate) struct Log {
    file: File,
    sieve: Sieve,
}

impl Log {
    /// From its oldest record on, or from its end on.
    pub(crate) fn open(node: Node, booted: SystemTime, at_end: bool) -> std::io::Result<Self> {
        let mut file = OpenOptions::new().read(true).custom_flags(OFlag::O_NONBLOCK.bits()).open("/dev/kmsg")?;
        if at_end {
            file.seek(SeekFrom::End(0))?;
        }
        Ok(Self { file, sieve: Sieve::new(&cgroup(node, None), booted) })
    }

    /// Every record that was not read yet, the oldest first. A report of the OOM killer comes when it is complete.
    pub(crate) fn records(&mut self) -> std::io::Result<Vec<Vec<u8>>> {
        Ok(records(&self.file)?.into_iter().flat_map(|record| self.sieve.pass(record)).collect())
    }
}

/// The time and the message of a record.
pub(crate) fn parts(record: &str) -> Option<(SystemTime, &str)> {
    let (time, message) = record.split_once('[')?.1.split_once("]: ")?;
    Some((humantime::parse_rfc3339(time).ok()?, message))
}

/// Whether a record has the priority `warning` or a more severe one.
fn is_warning_or_worse(record: &str) -> bool {
    record.split(':').nth(1).is_some_and(|priority| PRIORITIES[..=4].contains(&priority.trim()))
}

/// Takes out the host's warnings and errors, and the OOM killer's reports about other machines. A report names its
/// cgroup only near its end, so it is held back until then.
struct Sieve {
    /// What the cgroup of each of the machine's processes has in its path.
    own: String,
    booted: SystemTime,
    /// When the report that is being read began, and its records.
    report: Option<(SystemTime, Vec<Vec<u8>>)>,
    /// Whether the latest report is about this machine.
    ours: bool,
}

impl Sieve {
    fn new(cgroup: &str, booted: SystemTime) -> Self {
        Self { own: format!("/{cgroup}/"), booted, report: None, ours: false }
    }

    /// The records that are due after this one.
    fn pass(&mut self, record: Vec<u8>) -> Vec<Vec<u8>> {
        let text = String::from_utf8_lossy(&record).into_owned();
        let Some((at, message)) = parts(&text) else { return vec![record] };
        self.report.take_if(|(began, _)| *began + REPORT_WITHIN < at);
        if message.contains(" invoked oom-killer: ") {
            (self.report, self.ours) = (Some((at, Vec::new())), false);
        } else if message.starts_with("oom-kill:") {
            self.ours = at >= self.booted && message.contains(&self.own);
            self.report.get_or_insert((at, Vec::new()));
        } else if message.contains("Killed process ") {
            // Of a storm of kills the kernel writes only this line. Nothing says whose it is.
            self.ours &= self.report.is_some();
            let report = self.report.take().into_iter().flat_map(|(_, records)| records);
            return report.chain([record]).filter(|_| self.ours).collect();
        } else if message.starts_with("oom_reaper: ") && !self.ours {
            return Vec::new();
        }
        let Some((_, report)) = &mut self.report else {
            return if is_warning_or_worse(&text) { Vec::new() } else { vec![record] };
        };
        report.push(record);
        Vec::new()
    }
}

fn records(mut log: &File) -> std::io::Result<Vec<Vec<u8>>> {
    let uptime = std::fs::read_to_string("/proc/uptime")?;
    let up_s: f64 = uptime.split_whitespace().next().and_then(|word| word.parse().ok()).unwrap_or(0.0);
    let booted = SystemTime::now() - Duration::try_from_secs_f64(up_s).unwrap_or_default();
    let (mut records, mut record) = (Vec::new(), vec![0; RECORD_BYTES]);
    while records.len() < RECORDS_MAX {
        match log.read(&mut record) {
            Ok(0) => break,
            Ok(length) => records.extend(told(&record[..length], booted)),
            Err(error) if error.kind() == ErrorKind::WouldBlock => break,
            // The ring went on while it was read: the next read is at its new beginning.
            Err(error) if error.kind() == ErrorKind::BrokenPipe => {}
            Err(error) => return Err(error),
        }
    }
    Ok(records)
}

fn told(record: &[u8], booted: SystemTime) -> Option<Vec<u8>> {
    let end = record.iter().position(|byte| *byte == b';')?;
    let (head, message) = (std::str::from_utf8(&record[..end]).ok()?, &record[end + 1..]);
    let mut fields = head.split(',');
    let priority: usize = fields.next()?.parse().ok()?;
    let micros: u64 = fields.nth(1)?.parse().ok()?;
    let (facility, word) = (FACILITIES.get(priority >> 3)?, PRIORITIES[priority & 7]);
    let time = humantime::format_rfc3339_nanos(booted + Duration::from_micros(micros)).to_string();
    // Go leaves out zeros at the end of a fraction.
    let time = time.trim_end_matches('Z').trim_end_matches('0').trim_end_matches('.');
    let mut told = format!("{facility}: {word:>7}: [{time}Z]: ").into_bytes();
    told.extend(unescaped(message));
    Some(told)
}

/// The kernel writes what is not printable as `\x0a`.
fn unescaped(message: &[u8]) -> Vec<u8> {
    let (mut told, mut rest) = (Vec::with_capacity(message.len()), message);
    while let Some((first, after)) = rest.split_first() {
        let escaped = match (first, after) {
            (b'\\', [b'x', digits @ ..]) => digits.get(..2).and_then(|two| std::str::from_utf8(two).ok()),
            _ => None,
        };
        match escaped.and_then(|digits| u8::from_str_radix(digits, 16).ok()) {
            Some(byte) => {
                told.push(byte);
                rest = &after[3..];
            }
            None => {
                told.push(*first);
                rest = after;
            }
        }
    }
    told
}

#[cfg(test)]
mod tests {
    use super::*;

    fn said(record: &str, booted: SystemTime) -> Option<String> {
        told(record.as_bytes(), booted).map(|told| String::from_utf8(told).unwrap())
    }

    #[test]
    fn a_node_has_the_kills_of_its_own_processes_since_its_boot() {
        let line = |second: u32, text: &str| format!("kern: warning: [1970-01-01T00:00:{second:02}.5Z]: {text}\n");
        let report = |second, node: &str| {
            let place = format!("oom-kill:constraint=CONSTRAINT_MEMCG,task_memcg=/lab/pve1/{node}/etcd,task=etcd");
            let killed = "Memory cgroup out of memory: Killed process 7 (etcd) total-vm:1kB";
            ["etcd invoked oom-killer: order=0", "Tasks state", &place, killed].map(|text| line(second, text)).to_vec()
        };
        let alone = vec![report(21, "cp1").remove(3)];
        let other = vec![line(40, "br0: port 1(ops) entered").replace("warning", "   info")];
        let host_trouble = vec![line(41, "I/O error, dev sda, sector 2048")];
        let endless = report(30, "cp1")[..2].to_vec();
        let log = [report(5, "cp1"), report(15, "cp10"), report(20, "cp1"), alone, endless, other.clone()];
        let log = [log.concat(), host_trouble].concat();
        let mut sieve = Sieve::new("lab/pve1/cp1", SystemTime::UNIX_EPOCH + Duration::from_secs(10));
        let passed = log.into_iter().flat_map(|record| sieve.pass(record.into_bytes()));
        let passed: Vec<_> = passed.map(|record| String::from_utf8(record).unwrap()).collect();
        assert_eq!(passed, [report(20, "cp1"), other].concat());
    }

    #[test]
    fn a_record_is_told_whole_as_talos_tells_it() {
        let booted = SystemTime::UNIX_EPOCH + Duration::from_secs(1_771_322_400);
        let record = "4,976,9513427160,-;br0: port 1(ops) entered\n SUBSYSTEM=net\n DEVICE=n4\n";
        let expected =
            "kern: warning: [2026-02-17T12:38:33.42716Z]: br0: port 1(ops) entered\n SUBSYSTEM=net\n DEVICE=n4\n";
        assert_eq!(said(record, booted).as_deref(), Some(expected));
        let record = "30,7,2000000,-;a\\x0ab \\ c\\xzz\n";
        assert_eq!(said(record, booted).as_deref(), Some("daemon:    info: [2026-02-17T10:00:02Z]: a\nb \\ c\\xzz\n"));
        assert_eq!(said("4,976", booted), None);
        assert_eq!(said("x,976,1,-;text", booted), None);
        assert_eq!(said("9999,976,1,-;text", booted), None);
    }
}
