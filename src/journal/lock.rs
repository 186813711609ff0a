//! Allows one writer per directory. The kernel releases the lock when the process exits, for any reason.
//!
//! The writer holds the lock exclusively. A reader that wants the writer's PID briefly takes a shared lock. The file
//! and its PID remain after the writer has exited; only the lock itself counts.

use std::fs::{File, TryLockError};
use std::io::{self, Read, Seek, Write};
use std::path::Path;

use super::error::JournalError;
use super::permissions;

const LOCK_FILE: &str = "lock";
/// How often defib tries to take the lock. Readers that query the writer's PID hold it for microseconds.
const MAX_ATTEMPTS: usize = 1_000;

/// The lock is held for as long as this value lives.
#[derive(Debug)]
pub(super) struct WriterLock {
    _file: File,
}

impl WriterLock {
    /// Acquires this directory's lock, or returns an error that names the process holding it.
    pub(super) fn acquire(dir: &Path) -> Result<WriterLock, JournalError> {
        let path = dir.join(LOCK_FILE);
        let mut file = permissions::open_owner_only(&path).map_err(JournalError::io("open", &path))?;
        if !try_acquire(&file).map_err(JournalError::io("lock", &path))? {
            return Err(JournalError::Locked { dir: dir.to_owned(), pid: read_pid(&mut file) });
        }
        write_pid(&mut file).map_err(JournalError::io("write", &path))?;
        Ok(WriterLock { _file: file })
    }
}

/// Returns the PID of the process that writes to the journal in this directory. `None` if there is none, if the
/// directory is missing or unreadable, or if a writer that has just started has not written its PID yet.
pub fn writer_pid(dir: &Path) -> Option<u32> {
    let mut file = File::open(dir.join(LOCK_FILE)).ok()?;
    if is_locked_by_writer(&file).ok()? { read_pid(&mut file) } else { None }
}

/// Tries to take the lock and returns whether that worked. Readers that query the writer's PID never make it fail.
fn try_acquire(file: &File) -> io::Result<bool> {
    for _ in 0..MAX_ATTEMPTS {
        match file.try_lock() {
            Ok(()) => return Ok(true),
            Err(TryLockError::Error(error)) => return Err(error),
            Err(TryLockError::WouldBlock) if is_locked_by_writer(file)? => return Ok(false),
            Err(TryLockError::WouldBlock) => std::thread::yield_now(),
        }
    }
    Ok(false)
}

/// Whether a process holds the lock exclusively, so that no shared lock is possible.
fn is_locked_by_writer(file: &File) -> io::Result<bool> {
    match file.try_lock_shared() {
        Ok(()) => file.unlock().map(|()| false),
        Err(TryLockError::WouldBlock) => Ok(true),
        Err(TryLockError::Error(error)) => Err(error),
    }
}

fn write_pid(file: &mut File) -> io::Result<()> {
    file.set_len(0)?;
    file.rewind()?;
    writeln!(file, "{}", std::process::id())
}

fn read_pid(file: &mut File) -> Option<u32> {
    let mut text = String::new();
    file.take(16).read_to_string(&mut text).ok()?;
    text.trim().parse().ok()
}
