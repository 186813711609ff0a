//! The reader of received kernel lines, on files as the receiver writes them.

use std::io::Write;

use super::*;
use crate::logs::Kernel;

const SHUTDOWN: &str = "XFS (sda6): Filesystem has been shut down due to log error (0x2).";
const MINUTE_MS: i64 = 60_000;

struct Stage {
    log: Log,
    reader: KernelReader,
    began_ms: i64,
    _journal: tempfile::TempDir,
}

impl Stage {
    fn new() -> Stage {
        let journal = tempfile::tempdir().unwrap();
        let log = Folder::beside(journal.path()).node("prod", "cp1");
        std::fs::create_dir_all(&log).unwrap();
        Stage { log, reader: KernelReader::default(), began_ms: Clock::start().now().wall.0, _journal: journal }
    }

    /// Appends lines that were written in the first minute and arrived in the second.
    fn receive(&self, (written, arrived): (i64, i64), texts: impl IntoIterator<Item = impl Into<String>>) {
        let line = |(text, seq): (_, u64)| Line {
            at_ms: self.began_ms + arrived * MINUTE_MS,
            from: [192, 0, 2, 1].into(),
            from_vip: false,
            written_ms: Some(self.began_ms + written * MINUTE_MS),
            service: "kernel".to_owned(),
            level: "error".to_owned(),
            text: Into::into(text),
            kernel: Some(Kernel { facility: "kern".to_owned(), seq }),
            dropped: 0,
        };
        let json: String =
            texts.into_iter().zip(0..).map(line).map(|line| serde_json::to_string(&line).unwrap() + "\n").collect();
        let path = self.log.as_ref().join("kernel.1.jsonl");
        std::fs::File::options().create(true).append(true).open(path).unwrap().write_all(json.as_bytes()).unwrap();
    }

    fn read(&mut self, minute: i64) -> KernelLog {
        self.reader.read(&self.log, UnixMs(self.began_ms + minute * MINUTE_MS)).unwrap()
    }

    /// The numbers of disk errors, stalls and kills of the API server.
    fn counts(&mut self, minute: i64) -> [usize; 3] {
        let KernelLog { disk_errors, stalls, oom_kills, .. } = self.read(minute);
        [disk_errors.len(), stalls.len(), oom_kills.iter().filter(|kill| kill.process == "kube-apiserver").count()]
    }
}

fn kill(process: &str) -> String {
    format!("Out of memory: Killed process 2735 ({process}) total-vm:4096kB, anon-rss:1024kB")
}

#[test]
fn a_cause_counts_for_an_hour_whatever_lines_follow() {
    let mut stage = Stage::new();
    let causes = [SHUTDOWN, "watchdog: BUG: soft lockup - CPU#1 stuck for 23s!", &kill("kube-apiserver")];
    stage.receive((0, 0), causes);
    stage.receive((1, 1), vec!["IPv4: martian source 192.0.2.1 from 198.51.100.1, on dev eth0"; 5_000]);
    stage.receive((1, 1), (0..200).map(|number| kill(&format!("job-{number}"))));
    assert_eq!(stage.counts(2), [1, 1, 1]);
    stage.receive((0, 0), causes);
    assert_eq!(stage.counts(3), [1, 1, 1], "a duplicate is no second kill");
    std::fs::remove_dir_all(&stage.log).unwrap();
    assert_eq!(stage.counts(59), [1, 1, 1], "the store has deleted the lines");
    assert_eq!(stage.counts(61), [0, 0, 0]);
    assert_eq!(stage.read(62), KernelLog::default());
}

#[test]
fn the_hour_begins_when_a_line_arrives() {
    let mut stage = Stage::new();
    stage.receive((-180, 0), [SHUTDOWN]);
    assert_eq!(stage.counts(1), [1, 0, 0]);
    stage.receive((-180, 30), [SHUTDOWN]);
    assert_eq!((stage.counts(31), stage.counts(89), stage.counts(91)), ([1, 0, 0], [1, 0, 0], [0, 0, 0]));
}

#[test]
fn no_fact_has_a_backtick() {
    let mut stage = Stage::new();
    let texts = [
        "XFS (`a`): Filesystem has been shut down. Run `b` now",
        "INFO: task `c` blocked for more than 120 seconds.",
        "[  pid  ]   uid  tgid total_vm      rss oom_score_adj name",
        "[   2735]     0  2735     1024      256             0 `d`",
        &kill("`e`"),
        r#"[talos] Sending SIGKILL to cgroup {"cgroup": "/sys/fs/cgroup/`f`"}"#,
        r#"[talos] victim processes: {"processes": [7]}"#,
    ];
    stage.receive((0, 0), texts);
    let facts = format!("{:?}", stage.read(1));
    assert!(!facts.contains('`') && ('a'..='f').all(|name| facts.contains(&format!("'{name}'"))), "{facts}");
}
