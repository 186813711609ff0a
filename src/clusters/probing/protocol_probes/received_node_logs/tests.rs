//! Tests the kernel log follower on files in the receiver's format.

use std::io::Write;

use defib_node_logs::KernelLogFields;

use super::*;

const XFS_SHUTDOWN_LINE: &str = "XFS (sda6): Filesystem has been shut down due to log error (0x2).";
const MINUTE_MS: i64 = 60_000;

/// In minutes since the start of the test.
#[derive(Clone, Copy)]
struct LineTimes {
    written_minute: i64,
    arrived_minute: i64,
}

fn at_minute(minute: i64) -> LineTimes {
    LineTimes { written_minute: minute, arrived_minute: minute }
}

struct KernelLogFixture {
    log: NodeLogDirectory,
    follower: KernelLogFollower,
    started_ms: i64,
    _journal: tempfile::TempDir,
}

impl KernelLogFixture {
    fn new() -> KernelLogFixture {
        let journal = tempfile::tempdir().unwrap();
        let log = ReceivedLogsRoot::in_journal_dir(journal.path()).node_log("prod", "cp1");
        std::fs::create_dir_all(&log).unwrap();
        KernelLogFixture {
            log,
            follower: KernelLogFollower::default(),
            started_ms: Clock::start().now().wall.0,
            _journal: journal,
        }
    }

    fn receive(&self, times: LineTimes, texts: impl IntoIterator<Item = impl Into<String>>) {
        let make_line = |(text, seq): (_, u64)| LogLine {
            received_at_ms: self.started_ms + times.arrived_minute * MINUTE_MS,
            source_ip: [192, 0, 2, 1].into(),
            is_from_vip: false,
            sender_timestamp_ms: Some(self.started_ms + times.written_minute * MINUTE_MS),
            service: "kernel".to_owned(),
            level: "error".to_owned(),
            text: Into::into(text),
            kernel_fields: Some(KernelLogFields { facility: "kern".to_owned(), seq }),
            dropped_line_count: 0,
        };
        let json: String = texts
            .into_iter()
            .zip(0..)
            .map(make_line)
            .map(|line| serde_json::to_string(&line).unwrap() + "\n")
            .collect();
        let path = self.log.as_ref().join("kernel.1.jsonl");
        std::fs::File::options().create(true).append(true).open(path).unwrap().write_all(json.as_bytes()).unwrap();
    }

    fn read_at_minute(&mut self, minute: i64) -> KernelLog {
        self.follower.read_new_lines(&self.log, UnixMs(self.started_ms + minute * MINUTE_MS)).unwrap()
    }

    /// The numbers of disk errors, stalls and kills of the API server.
    fn fault_counts_at_minute(&mut self, minute: i64) -> [usize; 3] {
        let KernelLog { disk_errors, kernel_faults, oom_kills, .. } = self.read_at_minute(minute);
        [
            disk_errors.len(),
            kernel_faults.len(),
            oom_kills.iter().filter(|kill| kill.process_name == "kube-apiserver").count(),
        ]
    }
}

fn oom_kill_line(process: &str) -> String {
    format!("Out of memory: Killed process 2735 ({process}) total-vm:4096kB, anon-rss:1024kB")
}

#[test]
fn faults_are_retained_one_hour() {
    let mut fixture = KernelLogFixture::new();
    let fault_lines =
        [XFS_SHUTDOWN_LINE, "watchdog: BUG: soft lockup - CPU#1 stuck for 23s!", &oom_kill_line("kube-apiserver")];
    fixture.receive(at_minute(0), fault_lines);
    fixture.receive(at_minute(1), vec!["IPv4: martian source 192.0.2.1 from 198.51.100.1, on dev eth0"; 5_000]);
    fixture.receive(at_minute(1), (0..200).map(|number| oom_kill_line(&format!("job-{number}"))));
    assert_eq!(fixture.fault_counts_at_minute(2), [1, 1, 1]);
    fixture.receive(at_minute(0), fault_lines);
    assert_eq!(fixture.fault_counts_at_minute(3), [1, 1, 1], "a duplicate line must not count as a second kill");
    std::fs::remove_dir_all(&fixture.log).unwrap();
    assert_eq!(fixture.fault_counts_at_minute(59), [1, 1, 1], "faults must outlive the log files");
    assert_eq!(fixture.fault_counts_at_minute(61), [0, 0, 0]);
    assert_eq!(fixture.read_at_minute(62), KernelLog::default());
}

#[test]
fn retention_starts_at_arrival_time() {
    let mut fixture = KernelLogFixture::new();
    fixture.receive(LineTimes { written_minute: -180, arrived_minute: 0 }, [XFS_SHUTDOWN_LINE]);
    assert_eq!(fixture.fault_counts_at_minute(1), [1, 0, 0]);
    fixture.receive(LineTimes { written_minute: -180, arrived_minute: 30 }, [XFS_SHUTDOWN_LINE]);
    assert_eq!(
        (fixture.fault_counts_at_minute(31), fixture.fault_counts_at_minute(89), fixture.fault_counts_at_minute(91)),
        ([1, 0, 0], [1, 0, 0], [0, 0, 0])
    );
}

#[test]
fn parsed_log_has_no_backticks() {
    let mut fixture = KernelLogFixture::new();
    let texts = [
        "XFS (`a`): Filesystem has been shut down. Run `b` now",
        "INFO: task `c` blocked for more than 120 seconds.",
        "[  pid  ]   uid  tgid total_vm      rss oom_score_adj name",
        "[   2735]     0  2735     1024      256             0 `d`",
        &oom_kill_line("`e`"),
        r#"[talos] Sending SIGKILL to cgroup {"cgroup": "/sys/fs/cgroup/`f`"}"#,
        r#"[talos] victim processes: {"processes": [7]}"#,
    ];
    fixture.receive(at_minute(0), texts);
    let parsed = format!("{:?}", fixture.read_at_minute(1));
    assert!(!parsed.contains('`') && ('a'..='f').all(|name| parsed.contains(&format!("'{name}'"))), "{parsed}");
}
