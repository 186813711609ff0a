//! Saves a drill's artifacts (timeline, verdict, journal and logs) to a directory that the caller names.
//!
//! Does not save pod logs or the state of etcd and containerd. A missing file (there is no journal without defib) is
//! skipped silently; a file that cannot be copied is an error.
//!
//! A *drill* is a scripted outage in the test lab. The *journal* is defib's database.

use std::io::{ErrorKind, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};

use super::context;
use super::verdict::DrillVerdict;
use crate::layout::{LabComponent, LabLayout};

/// At most this many bytes from the end of each file are saved.
const MAX_FILE_BYTES: u64 = 64 * 1024 * 1024;

/// Why an artifact could not be saved.
#[derive(Debug, thiserror::Error)]
#[error("cannot save {}", path.display())]
pub struct ArtifactError {
    path: PathBuf,
    source: std::io::Error,
}

/// Writes the timeline to `story.txt` and the verdict to `result.json`, in `dir`.
pub(super) fn save_timeline_and_verdict(
    dir: &Path,
    timeline: &str,
    verdict: Option<&DrillVerdict>,
) -> Result<(), ArtifactError> {
    write_file(&dir.join("story.txt"), timeline.as_bytes())?;
    let Some(verdict) = verdict else { return Ok(()) };
    let path = dir.join("result.json");
    match serde_json::to_vec_pretty(verdict) {
        Ok(json) => write_file(&path, &json),
        Err(error) => Err(ArtifactError { path, source: error.into() }),
    }
}

/// Copies the drill's journal with its evidence and flight recordings, the configuration, the playbooks and all logs to
/// `dir`. The first three keep the paths that the configuration names, so that `defib history` can read the copy.
pub(super) fn save_journal_config_and_logs(dir: &Path, layout: &LabLayout) -> Result<(), ArtifactError> {
    copy_tail(&layout.outage_drill_config_file(), &saved_config_path(dir))?;
    let journal = layout.drill_journal_dir();
    for from in [&journal, &journal.join("evidence"), &journal.join("recordings"), &layout.drill_playbooks_dir()] {
        let name = from.strip_prefix(layout.run_dir()).unwrap_or(from);
        copy_files(from, &dir.join(name))?;
    }
    let logs = dir.join("logs");
    copy_tail(&context::defib_log_path(layout), &logs.join("defib.log"))?;
    for node in layout.nodes() {
        copy_tail(&layout.talos_call_log_file(node), &logs.join(format!("{node}-calls.jsonl")))?;
        for component in LabComponent::ALL.into_iter().filter(|component| component.has_own_cgroup()) {
            copy_tail(&layout.component_log_file(node, component), &logs.join(format!("{node}-{component}.log")))?;
        }
    }
    Ok(())
}

/// Returns the path of the saved drill configuration.
pub(super) fn saved_config_path(dir: &Path) -> PathBuf {
    dir.join("defib-drill.yaml")
}

fn copy_files(from: &Path, to: &Path) -> Result<(), ArtifactError> {
    let Ok(entries) = std::fs::read_dir(from) else { return Ok(()) };
    for entry in entries.flatten().filter(|entry| entry.path().is_file()) {
        copy_tail(&entry.path(), &to.join(entry.file_name()))?;
    }
    Ok(())
}

fn copy_tail(from: &Path, to: &Path) -> Result<(), ArtifactError> {
    let to_error = |source| ArtifactError { path: from.to_owned(), source };
    match read_tail(from) {
        Ok(bytes) => write_file(to, &bytes),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        Err(error) => Err(to_error(error)),
    }
}

fn read_tail(path: &Path) -> std::io::Result<Vec<u8>> {
    let mut file = std::fs::File::open(path)?;
    let length = file.metadata()?.len();
    file.seek(SeekFrom::Start(length.saturating_sub(MAX_FILE_BYTES)))?;
    let mut bytes = Vec::new();
    file.take(MAX_FILE_BYTES).read_to_end(&mut bytes)?;
    Ok(bytes)
}

fn write_file(path: &Path, bytes: &[u8]) -> Result<(), ArtifactError> {
    let created = path.parent().map_or(Ok(()), std::fs::create_dir_all);
    created.and_then(|()| std::fs::write(path, bytes)).map_err(|source| ArtifactError { path: path.to_owned(), source })
}
