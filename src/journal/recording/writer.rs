//! Writes recordings on a separate thread, so that a slow disk never delays a decision.
//!
//! If the queue is full, the recording ends there: a recording with a gap would be misleading. Only the owner can read
//! the files. The newest ones are kept.
//!
//! A *recording* holds the engine's input and output around an incident, for `defib replay`.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};

use defib_system::private_files;

use super::line_buffer::LineSnapshot;
use super::{RECORDING_EXTENSION, numbered_checksummed_line};

/// The queue capacity in lines: a large fleet writes this many within seconds.
const QUEUE_CAPACITY: usize = 1024;
/// The maximum number of recordings to keep.
const MAX_FILES: usize = 64;
/// The maximum size of all recordings together.
const MAX_TOTAL_BYTES: u64 = 512 * 1024 * 1024;

/// A command for the writer thread.
#[derive(Debug)]
enum WriterCommand {
    Begin { cluster: String, name: String, start: RecordingStart },
    Append { cluster: String, bytes: Vec<u8> },
    End { cluster: String },
}

/// The beginning of a file.
#[derive(Debug)]
pub(super) struct RecordingStart {
    /// The first line as a JSON object.
    pub(super) header: Vec<u8>,
    pub(super) header_line_number: u64,
    pub(super) lines: LineSnapshot,
}

/// The queue to the writer thread.
#[derive(Debug)]
pub struct RecordingWriter {
    commands: Option<SyncSender<WriterCommand>>,
    thread: Option<std::thread::JoinHandle<()>>,
}

impl RecordingWriter {
    /// Starts the thread. The directory is created with the first recording.
    ///
    /// # Errors
    /// The system cannot start a thread.
    pub fn start(dir: &Path) -> std::io::Result<RecordingWriter> {
        let (commands, incoming) = sync_channel(QUEUE_CAPACITY);
        let dir = dir.to_owned();
        let thread = std::thread::Builder::new().name("recordings".to_owned());
        let thread = thread.spawn(move || run_writer(&dir, &incoming))?;
        Ok(RecordingWriter { commands: Some(commands), thread: Some(thread) })
    }

    /// Begins a cluster's file. Returns `false` if the queue is full.
    pub(super) fn queue_begin_file(&self, cluster: &str, name: String, start: RecordingStart) -> bool {
        self.try_send(WriterCommand::Begin { cluster: cluster.to_owned(), name, start })
    }

    /// Adds to a cluster's file. Returns `false` if the queue is full.
    pub(super) fn queue_append(&self, cluster: &str, bytes: Vec<u8>) -> bool {
        self.try_send(WriterCommand::Append { cluster: cluster.to_owned(), bytes })
    }

    /// Completes a cluster's file. If the queue is full, returns `false`, and the file is closed when the process
    /// exits.
    pub(super) fn queue_end_file(&self, cluster: &str) -> bool {
        self.try_send(WriterCommand::End { cluster: cluster.to_owned() })
    }

    fn try_send(&self, command: WriterCommand) -> bool {
        self.commands.as_ref().is_some_and(|commands| commands.try_send(command).is_ok())
    }
}

impl Drop for RecordingWriter {
    /// Waits until the queue is written.
    fn drop(&mut self) {
        self.commands = None;
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

fn run_writer(dir: &Path, incoming: &Receiver<WriterCommand>) {
    let mut open_files: BTreeMap<String, (PathBuf, File)> = BTreeMap::new();
    for command in incoming {
        let (cluster, result) = match command {
            WriterCommand::Begin { cluster, name, start } => {
                match begin_file(dir, &name, &start) {
                    Ok((path, file)) => {
                        tracing::info!(cluster, file = %path.display(), "recording started");
                        open_files.insert(cluster, (path, file));
                    }
                    Err(error) => tracing::warn!(cluster, %error, "cannot create the recording file"),
                }
                continue;
            }
            WriterCommand::Append { cluster, bytes } => {
                let Some((_, file)) = open_files.get_mut(&cluster) else { continue };
                let result = file.write_all(&bytes);
                (cluster, result)
            }
            WriterCommand::End { cluster } => {
                let Some((_, file)) = open_files.remove(&cluster) else { continue };
                let result = file.sync_all();
                (cluster, result)
            }
        };
        if let Err(error) = result {
            // The recording can be replayed up to this point.
            tracing::warn!(cluster, %error, "recording stopped early");
            open_files.remove(&cluster);
        }
    }
}

/// Deletes old recordings if necessary, and creates the file with its first lines.
fn begin_file(dir: &Path, name: &str, start: &RecordingStart) -> std::io::Result<(PathBuf, File)> {
    private_files::create_private_dir_all(dir)?;
    prune(dir)?;
    let path = dir.join(name).with_extension(RECORDING_EXTENSION);
    let mut file = private_files::create_new_private_file(&path)?;
    file.write_all(&numbered_checksummed_line(&start.header, start.header_line_number))?;
    start.lines.write_to(&mut file, start.header_line_number)?;
    file.sync_data()?;
    Ok((path, file))
}

/// Deletes the oldest recordings until there is room for one more.
fn prune(dir: &Path) -> std::io::Result<()> {
    let mut files = Vec::new();
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let metadata = entry.metadata()?;
        if metadata.is_file() && entry.path().extension().is_some_and(|extension| extension == RECORDING_EXTENSION) {
            files.push((metadata.modified()?, metadata.len(), entry.path()));
        }
    }
    files.sort();
    let mut bytes: u64 = files.iter().map(|(_, length, _)| length).sum();
    let mut remaining = files.len();
    for (_, length, path) in files {
        if remaining < MAX_FILES && bytes <= MAX_TOTAL_BYTES {
            break;
        }
        fs::remove_file(path)?;
        remaining -= 1;
        bytes -= length;
    }
    Ok(())
}
