//! Finds failing disks in the kernel log.
//!
//! Parses the messages about failed disk requests from the block layer (`I/O error, dev sda, sector …`, `critical
//! medium error, dev …`, `Buffer I/O error on dev …`), ext4, XFS, and the NVMe and ATA drivers. The text after the
//! device name differs between kernel versions. Ignores devices that the node does not depend on: floppies, optical
//! drives, loop devices, and network volumes, which belong to pods. The engine decides how long an error stays
//! relevant.

use std::time::Duration;

use defib_engine::observation::DiskError;
use defib_formats::sanitize::sanitize_server_text;

use super::log_time::{age_at, parse_dmesg_line};

/// At most this many devices are reported.
const MAX_DEVICES: usize = 16;
/// Maximum length of a device name. Kernel device names are short.
const MAX_NAME_LEN: usize = 32;

/// Collects failing disks and filesystems from kernel log lines, each with its last error's time in Unix milliseconds.
#[derive(Clone, Debug, Default)]
pub struct DiskErrorCollector(Vec<(DiskError, i64)>);

impl DiskErrorCollector {
    pub fn push_line(&mut self, line: &str) {
        let Some((error, at_ms)) = parse_disk_error(line) else { return };
        let has_room = self.0.len() < MAX_DEVICES;
        match self.0.iter_mut().find(|(known, _)| known.device == error.device) {
            // Keep the line about a persistent failure rather than a later one that may be transient.
            Some((known, last_ms)) if known.is_persistent && !error.is_persistent => *last_ms = at_ms,
            // The I/O error shows that the disk, and not only its filesystem, has failed.
            Some((known, last_ms)) if known.is_io_error() && !error.is_io_error() => {
                known.is_persistent |= error.is_persistent;
                *last_ms = at_ms;
            }
            Some(known) => *known = (error, at_ms),
            None if has_room => self.0.push((error, at_ms)),
            None => {}
        }
    }

    /// Removes the devices whose last error was before `before_ms` (Unix milliseconds).
    pub fn remove_older_than(&mut self, before_ms: i64) {
        self.0.retain(|(_, at_ms)| *at_ms >= before_ms);
    }

    /// Returns one error per device, with its most important line. Ages are relative to `now_unix_ms`. A timestamp in
    /// the future has age 0.
    pub fn finish(self, now_unix_ms: i64) -> Vec<DiskError> {
        self.0.into_iter().map(|(error, at_ms)| DiskError { age: age_at(at_ms, now_unix_ms), ..error }).collect()
    }
}

/// Returns whether the line reports a disk error.
pub fn reports_disk_error(line: &str) -> bool {
    parse_disk_error(line).is_some()
}

fn parse_disk_error(line: &str) -> Option<(DiskError, i64)> {
    let (at_ms, message) = parse_dmesg_line(line)?;
    let (device, is_persistent) = parse_failing_device(message)?;
    let is_ignored = ["fd", "sr", "loop", "ram", "zram", "rbd", "nbd", "drbd", "zd"].iter().any(|kind| {
        device.strip_prefix(kind).is_some_and(|number| number.starts_with(|first: char| first.is_ascii_digit()))
    });
    if is_ignored || device.is_empty() || device.len() > MAX_NAME_LEN {
        return None;
    }
    Some((
        DiskError {
            device: sanitize_server_text(device),
            log_line: sanitize_server_text(message),
            age: Duration::ZERO,
            is_persistent,
        },
        at_ms,
    ))
}

/// Returns the failing device in a kernel message, and whether the failure is persistent.
fn parse_failing_device(message: &str) -> Option<(&str, bool)> {
    let take_until = |text, end: fn(char) -> bool| str::split(text, end).next();
    // Page cache and block layer messages. Older kernels prefix them with the function name.
    let markers =
        ["I/O error, dev ", "critical medium error, dev ", "Buffer I/O error on dev ", "Buffer I/O error on device "];
    for marker in markers {
        if let Some((_, device)) = message.split_once(marker) {
            return Some((take_until(device, |c| c == ',' || c == ' ')?, false));
        }
    }
    if let Some(rest) = message.strip_prefix("EXT4-fs error (device ") {
        return Some((take_until(rest, |c| c == ')')?, false));
    }
    if let Some(rest) = message.strip_prefix("EXT4-fs (") {
        let (device, text) = rest.split_once("): ")?;
        return if text.starts_with("Remounting filesystem read-only") { Some((device, true)) } else { None };
    }
    if let Some((device, text)) = message.strip_prefix("XFS (").and_then(|rest| rest.split_once("): ")) {
        // The kernel writes both `Shutting` and `shutting`.
        let is_persistent =
            text.contains("hutting down filesystem") || text.starts_with("Filesystem has been shut down");
        let error_prefixes =
            ["log I/O error", "metadata I/O error", "Corruption ", "Metadata corruption", "Metadata CRC error"];
        let is_error = is_persistent || error_prefixes.iter().any(|prefix| text.starts_with(prefix));
        return if is_error { Some((device, is_persistent)) } else { None };
    }
    if let Some((device, text)) = message.strip_prefix("nvme ").and_then(|rest| rest.split_once(": ")) {
        let fatal_prefixes = ["Disabling device after reset failure", "Removing after probe failure"];
        let is_persistent = fatal_prefixes.iter().any(|prefix| text.starts_with(prefix));
        let times_out = text.starts_with("I/O ") && text.contains(" timeout, ");
        let is_error = is_persistent || times_out || text.starts_with("controller is down");
        return if is_error { Some((device, is_persistent)) } else { None };
    }
    // Optical drives get PACKET commands.
    let (device, command) = message.split_once(": failed command: ")?;
    if device.starts_with("ata") && !command.contains("PACKET") { Some((device, false)) } else { None }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 2024-05-13T15:14:11Z.
    const NOW: i64 = 1_715_613_251_000;

    fn parse_lines(lines: &[String]) -> Vec<DiskError> {
        let mut disks = DiskErrorCollector::default();
        lines.iter().for_each(|line| disks.push_line(line));
        disks.finish(NOW)
    }

    fn parse_messages(messages: &[&str]) -> Vec<(String, bool)> {
        let line = |message: &&str| format!("kern:     err: [2024-05-13T15:13:11.99476118Z]: {message}\n");
        let lines: Vec<String> = messages.iter().map(line).collect();
        parse_lines(&lines).into_iter().map(|error| (error.device, error.is_persistent)).collect()
    }

    #[test]
    fn parses_errors_of_all_subsystems_and_kernel_versions() {
        let cases = [
            ("I/O error, dev sdb, sector 0 op 0x1:(WRITE) flags 0x800 phys_seg 0 prio class 2", "sdb", false),
            ("blk_update_request: I/O error, dev vda, sector 123456 op 0x0:(READ)", "vda", false),
            ("print_req_error: I/O error, dev nvme0n1, sector 195060096", "nvme0n1", false),
            ("end_request: I/O error, dev sda, sector 267353088", "sda", false),
            (
                "critical medium error, dev sdx, sector 2615107192 op 0x0:(READ) flags 0x1000 phys_seg 1 prio class 2",
                "sdx",
                false,
            ),
            ("Buffer I/O error on dev nvme0n1p1, logical block 0, lost sync page write", "nvme0n1p1", false),
            ("Buffer I/O error on device sda3, logical block 33274551", "sda3", false),
            (
                "EXT4-fs error (device sda1): ext4_journal_check_start:83: comm kworker: Detected aborted journal",
                "sda1",
                false,
            ),
            ("EXT4-fs (sda1): Remounting filesystem read-only", "sda1", true),
            ("XFS (sdb6): log I/O error -5", "sdb6", false),
            (
                "XFS (vdb): metadata I/O error in \"xfs_trans_read_buf_map\" at daddr 0x200028 len 8 error 74",
                "vdb",
                false,
            ),
            ("XFS (dm-4): Corruption detected. Unmount and run xfs_repair", "dm-4", false),
            ("XFS (sdb6): Filesystem has been shut down due to log error (0x2).", "sdb6", true),
            ("XFS (dm-4): I/O Error Detected. Shutting down filesystem", "dm-4", true),
            ("nvme nvme0: controller is down; will reset: CSTS=0xffffffff, PCI_STATUS=0xffff", "nvme0", false),
            (
                "nvme nvme0: I/O tag 792 (4318) opcode 0x1 (I/O Cmd) QID 3 timeout, aborting req_op:WRITE(1) size:20480",
                "nvme0",
                false,
            ),
            ("nvme nvme0: Disabling device after reset failure: -19", "nvme0", true),
            ("ata8.00: failed command: WRITE FPDMA QUEUED", "ata8.00", false),
        ];
        for (message, device, is_persistent) in cases {
            assert_eq!(parse_messages(&[message]), [(device.to_owned(), is_persistent)], "{message}");
        }
    }

    #[test]
    fn ignores_irrelevant_devices_and_messages() {
        let messages = [
            "blk_update_request: I/O error, dev fd0, sector 0 op 0x0:(READ) flags 0x0 phys_seg 1 prio class 0",
            "I/O error, dev sr0, sector 0",
            "I/O error, dev loop7, sector 0",
            "XFS (sdb5): Mounting V5 Filesystem",
            "XFS (sdb5): Ending clean mount",
            "EXT4-fs (vda): mounted filesystem with ordered data mode. Quota mode: none.",
            "nvme nvme0: 4/0/0 default/read/poll queues",
            "ata6.00: failed command: IDENTIFY PACKET DEVICE",
            "",
        ];
        assert!(parse_messages(&messages).is_empty());
        let user_line = "user: warning: [2024-05-13T15:13:11Z]: I/O error, dev sda, sector 1".to_owned();
        assert!(parse_lines(&[user_line]).is_empty());
    }

    #[test]
    fn reports_each_device_once_with_its_most_severe_line() {
        let line = |at: &str, message: &str| format!("kern:   alert: [2024-05-13T15:{at}Z]: {message}");
        let lines = [
            line("13:11.99476118", "XFS (sdb6): log I/O error -5"),
            line("13:11.99477118", "XFS (sdb6): Filesystem has been shut down due to log error (0x2)."),
            line("14:01", "XFS (sdb6): log I/O error -5"),
        ];
        let errors = parse_lines(&lines);
        assert_eq!(errors.len(), 1);
        assert_eq!(errors[0].log_line, "XFS (sdb6): Filesystem has been shut down due to log error (0x2).");
        assert_eq!((errors[0].age.as_secs(), errors[0].is_persistent), (10, true));
        let many: Vec<String> =
            (0..100).map(|disk| line("13:11", &format!("I/O error, dev sd{disk}, sector 0"))).collect();
        assert_eq!(parse_lines(&many).len(), MAX_DEVICES);
    }

    proptest::proptest! {
        #[test]
        fn never_panics(text in "\\PC{0,200}") {
            let _ = parse_lines(&[text.clone(), format!("kern: err: [2024-05-13T15:13:11Z]: XFS ({text}"), format!("kern: [{text}]: {text}")]);
        }
    }
}
