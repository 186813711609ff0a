//! Maintains the `/proc/stat` that real Talos nodes see: a copy of the host's, with steal counted as idle time.
//!
//! The host may be a VM on a busy hypervisor. defib would correctly report that steal on every node, although no test
//! injected it.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::{TalosLabError, UPTIME_OFFSET_S};
use crate::exec::detached_exec_command;
use crate::lab::Lab;
use crate::layout::{LabLayout, LabNamespace};
use crate::node_components::NodeFileError;
use crate::system::process::spawn_detached;

const UPDATE_INTERVAL: Duration = Duration::from_millis(500);

/// The file that each node mounts over `/proc/stat`.
pub(super) fn proc_stat_file(layout: &LabLayout) -> PathBuf {
    layout.run_dir().join("proc-stat")
}

/// Writes the file, and starts the process that updates it.
pub(super) fn spawn_updater(lab: &Lab) -> Result<(), TalosLabError> {
    update(&proc_stat_file(lab.layout()))?;
    let mut command = detached_exec_command(lab.defib_lab_executable(), LabNamespace::Bridge, None);
    command.arg(lab.defib_lab_executable()).arg("talos-cpu-times");
    spawn_detached(command, &lab.layout().run_dir().join("cpu-times.log"))?;
    Ok(())
}

/// Updates the file until the process is killed.
///
/// # Errors
/// The file cannot be written.
pub fn run_proc_stat_updater() -> Result<(), TalosLabError> {
    let path = proc_stat_file(&LabLayout::default());
    loop {
        update(&path)?;
        std::thread::sleep(UPDATE_INTERVAL);
    }
}

/// Overwrites the file in place, because a bind mount does not follow a rename.
fn update(path: &Path) -> Result<(), NodeFileError> {
    let copy = || {
        let text = node_proc_stat(&std::fs::read_to_string("/proc/stat")?);
        File::options().write(true).create(true).truncate(false).open(path)?.write_all_at(text.as_bytes(), 0)
    };
    copy().map_err(|source| NodeFileError { path: path.to_owned(), source })
}

/// Numbers have a fixed width, so that the file keeps its length and layout during a concurrent read.
fn node_proc_stat(host_proc_stat: &str) -> String {
    let mut text = String::new();
    for (label, fields) in host_proc_stat.lines().filter_map(|line| line.split_once(' ')) {
        let mut values: Vec<u64> = fields.split_whitespace().filter_map(|field| field.parse().ok()).collect();
        match values.as_mut_slice() {
            [_, _, _, idle, _, _, _, steal, ..] if label.starts_with("cpu") => *idle += std::mem::take(steal),
            // A node's time namespace adds this offset to its uptime.
            [boot_time] if label == "btime" => *boot_time = boot_time.saturating_sub(UPTIME_OFFSET_S.into()),
            // The number of interrupt sources can change.
            _ if label == "intr" => values.truncate(1),
            _ => {}
        }
        let columns: String = values.iter().map(|value| format!(" {value:20}")).collect();
        text += &format!("{label}{columns}\n");
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_steal_as_idle_and_backdates_the_boot() {
        let text = node_proc_stat("cpu  1 2 3 40 5 6 7 800 9 0\nintr 7 3 4\nbtime 2592005\nsoftirq 1 2 3 4 5 6 7 8\n");
        let lines: Vec<_> = text.lines().map(|line| line.split_whitespace().collect::<Vec<_>>().join(" ")).collect();
        assert_eq!(lines, ["cpu 1 2 3 840 5 6 7 0 9 0", "intr 7", "btime 5", "softirq 1 2 3 4 5 6 7 8"]);
        assert_eq!(node_proc_stat("procs_running 9").len(), node_proc_stat("procs_running 10").len());
    }
}
