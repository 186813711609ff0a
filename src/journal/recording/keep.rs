//! Writes recordings on a separate thread, so that a slow disk never delays a decision.
//!
//! If the queue is full, the recording ends there: a recording with a gap would be misleading. Only the owner can read
//! the files. The newest ones are kept.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};

use defib_base::private_files;

use super::EXTENSION;

/// Lines that wait for the disk: a large fleet writes this many in some seconds.
const WAITING_MAX: usize = 1024;
/// The most recordings that are kept.
const FILES_MAX: usize = 64;
/// The most bytes that all recordings may take together.
const BYTES_MAX: u64 = 512 * 1024 * 1024;

/// A task for the thread that writes.
#[derive(Debug)]
enum Order {
    Begin { cluster: String, name: String, bytes: Vec<u8> },
    More { cluster: String, bytes: Vec<u8> },
    End { cluster: String },
}

/// The queue to the thread that writes.
#[derive(Debug)]
pub struct Keeper {
    orders: Option<SyncSender<Order>>,
    thread: Option<std::thread::JoinHandle<()>>,
}

impl Keeper {
    /// Starts the thread. The folder is created with the first recording.
    ///
    /// # Errors
    /// The system cannot start a thread.
    pub fn start(folder: &Path) -> std::io::Result<Keeper> {
        let (orders, incoming) = sync_channel(WAITING_MAX);
        let folder = folder.to_owned();
        let thread = std::thread::Builder::new().name("recordings".to_owned());
        let thread = thread.spawn(move || write(&folder, &incoming))?;
        Ok(Keeper { orders: Some(orders), thread: Some(thread) })
    }

    /// Begins a cluster's file. False if the queue is full.
    pub(super) fn begin(&self, cluster: &str, name: String, bytes: Vec<u8>) -> bool {
        self.order(Order::Begin { cluster: cluster.to_owned(), name, bytes })
    }

    /// Adds to a cluster's file. False if the queue is full.
    pub(super) fn more(&self, cluster: &str, bytes: Vec<u8>) -> bool {
        self.order(Order::More { cluster: cluster.to_owned(), bytes })
    }

    /// Completes a cluster's file. If the queue is full, the result is false, and the file is closed when the program
    /// ends.
    pub(super) fn end(&self, cluster: &str) -> bool {
        self.order(Order::End { cluster: cluster.to_owned() })
    }

    fn order(&self, order: Order) -> bool {
        self.orders.as_ref().is_some_and(|orders| orders.try_send(order).is_ok())
    }
}

impl Drop for Keeper {
    /// Waits until the queue is written.
    fn drop(&mut self) {
        self.orders = None;
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

fn write(folder: &Path, incoming: &Receiver<Order>) {
    let mut open: BTreeMap<String, (PathBuf, File)> = BTreeMap::new();
    for order in incoming {
        let (cluster, done) = match order {
            Order::Begin { cluster, name, bytes } => {
                let begun = begin(folder, &name).and_then(|(path, mut file)| {
                    file.write_all(&bytes)?;
                    file.sync_data()?;
                    Ok((path, file))
                });
                match begun {
                    Ok((path, file)) => {
                        tracing::info!(cluster, file = %path.display(), "recording");
                        open.insert(cluster, (path, file));
                    }
                    Err(error) => tracing::warn!(cluster, %error, "no recording: its file cannot be begun"),
                }
                continue;
            }
            Order::More { cluster, bytes } => {
                let Some((_, file)) = open.get_mut(&cluster) else { continue };
                let done = file.write_all(&bytes);
                (cluster, done)
            }
            Order::End { cluster } => {
                let Some((_, file)) = open.remove(&cluster) else { continue };
                let done = file.sync_all();
                (cluster, done)
            }
        };
        if let Err(error) = done {
            // The recording can be played up to this place.
            tracing::warn!(cluster, %error, "the recording ends early");
            open.remove(&cluster);
        }
    }
}

/// Deletes old recordings if necessary, and creates the file.
fn begin(folder: &Path, name: &str) -> std::io::Result<(PathBuf, File)> {
    private_files::create_dir_all(folder)?;
    prune(folder)?;
    let path = folder.join(name).with_extension(EXTENSION);
    let file = private_files::create_new(&path)?;
    Ok((path, file))
}

/// Deletes the oldest recordings until there is room for one more.
fn prune(folder: &Path) -> std::io::Result<()> {
    let mut files = Vec::new();
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        let about = entry.metadata()?;
        if about.is_file() && entry.path().extension().is_some_and(|extension| extension == EXTENSION) {
            files.push((about.modified()?, about.len(), entry.path()));
        }
    }
    files.sort();
    let mut bytes: u64 = files.iter().map(|(_, length, _)| length).sum();
    let mut left = files.len();
    for (_, length, path) in files {
        if left < FILES_MAX && bytes <= BYTES_MAX {
            break;
        }
        fs::remove_file(path)?;
        (left, bytes) = (left - 1, bytes - length);
    }
    Ok(())
}
