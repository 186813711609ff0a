//! Which disks fail, according to a kernel's log.
//!
//! This module reads the lines for failed disk requests. They come from the block layer (`I/O error, dev sda, sector
//! …`, `critical medium error, dev …`, `Buffer I/O error on dev …`), from ext4 and XFS, and from the drivers of
//! NVMe and ATA disks. The text after the device's name differs between older and newer kernels. It ignores disks that
//! a machine does not need: floppies, optical drives, files that are used as disks, and network volumes, which belong
//! to pods. Not here: for how long an error counts (the engine).

use std::time::Duration;

use defib_engine::observation::DiskError;

use super::log_time::{ago, kernel_line};
use crate::client::detail;

/// At most this many devices are reported.
const DEVICES_MAX: usize = 16;
/// The limit of a device's name. The kernel's names are short.
const NAME_MAX: usize = 32;

/// The failing disks and filesystems, while a log is read line by line.
#[derive(Clone, Debug, Default)]
pub struct Disks(Vec<(DiskError, i64)>);

impl Disks {
    /// Takes the next line.
    pub fn hear(&mut self, line: &str) {
        let Some((error, at_ms)) = error(line) else { return };
        let has_room = self.0.len() < DEVICES_MAX;
        match self.0.iter_mut().find(|(known, _)| known.device == error.device) {
            // A line about a lasting failure is shown rather than a later one that may pass.
            Some((known, at)) if known.persistent && !error.persistent => *at = at_ms,
            Some(known) => *known = (error, at_ms),
            None if has_room => self.0.push((error, at_ms)),
            None => {}
        }
    }

    /// Forgets the devices whose last error was before this time, in milliseconds since 1970.
    pub(super) fn expire(&mut self, before_ms: i64) {
        self.0.retain(|(_, at_ms)| *at_ms >= before_ms);
    }

    /// Each device once, with its most important line. Ages count from `now_unix_ms`, milliseconds since 1970. A time
    /// in the future, by the machine's clock, has the age 0.
    #[must_use]
    pub fn finish(self, now_unix_ms: i64) -> Vec<DiskError> {
        self.0.into_iter().map(|(error, at_ms)| DiskError { age: ago(at_ms, now_unix_ms), ..error }).collect()
    }
}

/// Whether this module reads such a line.
pub(super) fn reads(line: &str) -> bool {
    error(line).is_some()
}

fn error(line: &str) -> Option<(DiskError, i64)> {
    let (at_ms, message) = kernel_line(line)?;
    let (device, lasts) = failing(message)?;
    let spared = ["fd", "sr", "loop", "ram", "zram", "rbd", "nbd", "drbd", "zd"].iter().any(|kind| {
        device.strip_prefix(kind).is_some_and(|number| number.starts_with(|first: char| first.is_ascii_digit()))
    });
    if spared || device.is_empty() || device.len() > NAME_MAX {
        return None;
    }
    Some((DiskError { device: detail(device), line: detail(message), age: Duration::ZERO, persistent: lasts }, at_ms))
}

/// The failing device in a kernel message, and whether the failure lasts.
fn failing(message: &str) -> Option<(&str, bool)> {
    let until = |text, end: fn(char) -> bool| str::split(text, end).next();
    // Messages of the page cache and of the block layer. Older kernels write the name of the function before them.
    for words in
        ["I/O error, dev ", "critical medium error, dev ", "Buffer I/O error on dev ", "Buffer I/O error on device "]
    {
        if let Some((_, device)) = message.split_once(words) {
            return Some((until(device, |c| c == ',' || c == ' ')?, false));
        }
    }
    if let Some(rest) = message.strip_prefix("EXT4-fs error (device ") {
        return Some((until(rest, |c| c == ')')?, false));
    }
    if let Some(rest) = message.strip_prefix("EXT4-fs (") {
        return rest
            .split_once("): ")
            .filter(|(_, said)| said.starts_with("Remounting filesystem read-only"))
            .map(|(device, _)| (device, true));
    }
    if let Some((device, said)) = message.strip_prefix("XFS (").and_then(|rest| rest.split_once("): ")) {
        let lasts = said.contains("hutting down filesystem") || said.starts_with("Filesystem has been shut down");
        let errs = ["log I/O error", "metadata I/O error", "Corruption ", "Metadata corruption", "Metadata CRC error"];
        return (lasts || errs.iter().any(|start| said.starts_with(start))).then_some((device, lasts));
    }
    if let Some((device, said)) = message.strip_prefix("nvme ").and_then(|rest| rest.split_once(": ")) {
        let given_up = ["Disabling device after reset failure", "Removing after probe failure"];
        let lasts = given_up.iter().any(|start| said.starts_with(start));
        let times_out = said.starts_with("I/O ") && said.contains(" timeout, ");
        return (lasts || times_out || said.starts_with("controller is down")).then_some((device, lasts));
    }
    // Optical drives get PACKET commands.
    let (device, command) = message.split_once(": failed command: ")?;
    (device.starts_with("ata") && !command.contains("PACKET")).then_some((device, false))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 2024-05-13T15:14:11Z.
    const NOW: i64 = 1_715_613_251_000;

    fn read(lines: &[String]) -> Vec<DiskError> {
        let mut disks = Disks::default();
        lines.iter().for_each(|line| disks.hear(line));
        disks.finish(NOW)
    }

    fn told(messages: &[&str]) -> Vec<(String, bool)> {
        let line = |message: &&str| format!("kern:     err: [2024-05-13T15:13:11.99476118Z]: {message}\n");
        let lines: Vec<String> = messages.iter().map(line).collect();
        read(&lines).into_iter().map(|error| (error.device, error.persistent)).collect()
    }

    #[test]
    fn every_part_of_the_kernel_is_read_in_the_words_of_its_generations() {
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
        for (message, device, lasts) in cases {
            assert_eq!(told(&[message]), [(device.to_owned(), lasts)], "{message}");
        }
    }

    #[test]
    fn what_is_no_failure_of_a_disk_that_matters_is_none() {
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
        assert!(told(&messages).is_empty());
        let others = "user: warning: [2024-05-13T15:13:11Z]: I/O error, dev sda, sector 1".to_owned();
        assert!(read(&[others]).is_empty());
    }

    #[test]
    fn each_device_is_told_once_with_the_line_that_says_most() {
        let line = |at: &str, message: &str| format!("kern:   alert: [2024-05-13T15:{at}Z]: {message}");
        let lines = [
            line("13:11.99476118", "XFS (sdb6): log I/O error -5"),
            line("13:11.99477118", "XFS (sdb6): Filesystem has been shut down due to log error (0x2)."),
            line("14:01", "XFS (sdb6): log I/O error -5"),
        ];
        let found = read(&lines);
        assert_eq!(found.len(), 1);
        assert_eq!(found[0].line, "XFS (sdb6): Filesystem has been shut down due to log error (0x2).");
        assert_eq!((found[0].age.as_secs(), found[0].persistent), (10, true));
        let many: Vec<String> = (0..100).map(|n| line("13:11", &format!("I/O error, dev sd{n}, sector 0"))).collect();
        assert_eq!(read(&many).len(), DEVICES_MAX);
    }

    proptest::proptest! {
        #[test]
        fn never_panics(text in "\\PC{0,200}") {
            let _ = read(&[text.clone(), format!("kern: err: [2024-05-13T15:13:11Z]: XFS ({text}"), format!("kern: [{text}]: {text}")]);
        }
    }
}
