//! Reads the crash-loop back-off of a node's API server from its kubelet's log during a drill (a scripted outage).
//!
//! The kubelet logs it at every restart that it skips: `back-off 2m40s restarting failed container=kube-apiserver
//! pod=…`. The log is followed from where it ended when the drill began, so that an older back-off does not count. Does
//! not compute the remaining time; the drill needs only the length.

use std::fs::File;
use std::io::{Read, Seek, SeekFrom};
use std::path::PathBuf;

/// The maximum number of bytes that one poll reads; the rest waits for the next one.
const MAX_READ_BYTES: u64 = 1024 * 1024;
/// The most bytes of an unfinished line that are kept.
const MAX_LINE_BYTES: usize = 64 * 1024;

/// Follows a kubelet's log.
pub(super) struct KubeletLogFollower {
    path: PathBuf,
    offset: u64,
    partial_line: Vec<u8>,
    max_back_off_s: u64,
}

impl KubeletLogFollower {
    /// Follows the log at `path` from its present end; a log that is not there is followed from its beginning.
    pub(super) fn follow_from_end(path: PathBuf) -> Self {
        let offset = std::fs::metadata(&path).map_or(0, |data| data.len());
        Self { path, offset, partial_line: Vec::new(), max_back_off_s: 0 }
    }

    /// Reads new lines and returns the longest back-off of the API server's container so far, in seconds; 0 if there
    /// was none.
    pub(super) fn poll_max_back_off_s(&mut self) -> std::io::Result<u64> {
        let mut file = File::open(&self.path)?;
        if file.metadata()?.len() < self.offset {
            self.offset = 0;
            self.partial_line.clear();
        }
        file.seek(SeekFrom::Start(self.offset))?;
        let read = file.take(MAX_READ_BYTES).read_to_end(&mut self.partial_line)?;
        self.offset += read as u64;
        let complete_len = self.partial_line.iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1);
        let lines: Vec<u8> = self.partial_line.drain(..complete_len).collect();
        self.partial_line.truncate(MAX_LINE_BYTES);
        for line in String::from_utf8_lossy(&lines).lines() {
            self.max_back_off_s = self.max_back_off_s.max(parse_back_off_s(line).unwrap_or_default());
        }
        Ok(self.max_back_off_s)
    }
}

/// Parses the back-off of a `kube-apiserver` container from a kubelet log line, in whole seconds.
fn parse_back_off_s(line: &str) -> Option<u64> {
    let (_, suffix) = line.split_once("back-off ")?;
    let (duration, rest) = suffix.split_once(" restarting failed container=")?;
    if !rest.starts_with("kube-apiserver ") {
        return None;
    }
    parse_go_seconds(duration)
}

/// Parses a Go duration of whole seconds: `2m40s`, `10s`, `1h0m0s`.
fn parse_go_seconds(text: &str) -> Option<u64> {
    let mut seconds = 0;
    let mut rest = text;
    while !rest.is_empty() {
        let digits = rest.find(|c: char| !c.is_ascii_digit())?;
        let number: u64 = rest[..digits].parse().ok()?;
        let unit = match rest.as_bytes()[digits] {
            b'h' => 3600,
            b'm' => 60,
            b's' => 1,
            _ => return None,
        };
        seconds += number.checked_mul(unit)?;
        rest = &rest[digits + 1..];
    }
    Some(seconds)
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    const LINE: &str = r#"E1123 01:00:00.000000 12 pod_workers.go:1324] "Error syncing pod, skipping" err="failed to \"StartContainer\" for \"kube-apiserver\" with CrashLoopBackOff: \"back-off 2m40s restarting failed container=kube-apiserver pod=kube-apiserver-cp1_kube-system(8f)\"""#;

    #[test]
    fn parses_back_off_from_line() {
        assert_eq!(parse_back_off_s(LINE), Some(160));
        assert_eq!(parse_back_off_s(&LINE.replace("2m40s", "10s")), Some(10));
        assert_eq!(parse_back_off_s(&LINE.replace("2m40s", "5m0s")), Some(300));
        assert_eq!(
            parse_back_off_s(&LINE.replace("container=kube-apiserver", "container=kube-controller-manager")),
            None
        );
        assert_eq!(parse_back_off_s("back-off soon restarting failed container=kube-apiserver pod=x"), None);
        assert_eq!(parse_back_off_s("nothing"), None);
        // The kubelets of the lab and of Talos log JSON.
        let json = r#"{"ts":1766004671123.25,"caller":"kubelet/pod_workers.go:1324","msg":"Error syncing pod, skipping","err":"failed to \"StartContainer\" for \"kube-apiserver\" with CrashLoopBackOff: \"back-off 2m40s restarting failed container=kube-apiserver pod=kube-apiserver-cp1_kube-system(8f)\""}"#;
        assert_eq!(parse_back_off_s(json), Some(160));
    }

    #[test]
    fn follows_from_the_end_and_waits_for_whole_lines() {
        let path = std::env::temp_dir().join(format!("defib-lab-kubelet-log-{}", std::process::id()));
        let mut file = File::create(&path).expect("a file");
        writeln!(file, "{LINE}").expect("written");
        let mut log = KubeletLogFollower::follow_from_end(path.clone());
        assert_eq!(log.poll_max_back_off_s().expect("read"), 0, "what was there before does not count");
        let (first, second) = LINE.split_at(150);
        write!(file, "{first}").expect("written");
        assert_eq!(log.poll_max_back_off_s().expect("read"), 0, "not a whole line yet");
        writeln!(file, "{second}").expect("written");
        assert_eq!(log.poll_max_back_off_s().expect("read"), 160);
        std::fs::remove_file(&path).expect("gone");
    }
}
