//! One guided repair at a time: a lock on this host for the operator's own commands, and the ID under which the
//! repair holds the nodes against everyone else's.
//!
//! The ID outlasts the process, so the same operator resumes an interrupted repair without taking anything over.

use std::fs::{File, TryLockError};
use std::hash::{BuildHasher, RandomState};
use std::io;
use std::path::{Path, PathBuf};

use defib_system::{input_file, private_files};

use super::etcd::refusal::Refusal;
use super::{RecoveryError, Result};

const ID_FILE: &str = "lock-id";

pub(crate) struct OperatorLock {
    pub(crate) id: String,
    id_file: PathBuf,
    _directory: File,
}

impl OperatorLock {
    /// Creates and locks the operator's directory for one cluster.
    pub(crate) fn acquire(dir: &Path) -> Result<OperatorLock> {
        let directory = private_files::create_private_dir_all(dir).and_then(|()| File::open(dir));
        let directory = directory.map_err(RecoveryError::for_file(dir))?;
        match directory.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => return Err(Refusal::AlreadyRunning.into()),
            Err(TryLockError::Error(error)) => return Err(RecoveryError::for_file(dir)(error)),
        }
        let id_file = dir.join(ID_FILE);
        let id = match input_file::read_first_line(&id_file) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                let id = format!("{:016x}", RandomState::new().hash_one(dir));
                private_files::write_atomic(&id_file, &id).map(|_| id)
            }
            stored => stored,
        };
        Ok(OperatorLock { id: id.map_err(RecoveryError::for_file(&id_file))?, id_file, _directory: directory })
    }

    /// Gives the next repair a new ID, because the nodes refuse one that was taken over. A failure only keeps the ID.
    pub(crate) fn retire_id(&self) {
        let _ = std::fs::remove_file(&self.id_file);
    }
}
