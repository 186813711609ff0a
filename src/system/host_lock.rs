//! A lock by name that all users of this host share, and that ends with its process.
//!
//! On Linux it is an abstract socket, which needs no writable directory and belongs to one network namespace, as the
//! addresses in its name do. Elsewhere it is a file in the user's temporary directory, and binds only that user.

use std::io;
use std::os::fd::OwnedFd;

/// Released when it is dropped.
#[derive(Debug)]
pub struct HostLock {
    _descriptor: OwnedFd,
}

impl HostLock {
    /// Returns `None` if the lock is held. The name must not contain a slash.
    pub fn try_acquire(name: &str) -> io::Result<Option<HostLock>> {
        match open(name) {
            Err(error) if matches!(error.kind(), io::ErrorKind::AddrInUse | io::ErrorKind::WouldBlock) => Ok(None),
            descriptor => Ok(Some(HostLock { _descriptor: descriptor? })),
        }
    }
}

#[cfg(target_os = "linux")]
fn open(name: &str) -> io::Result<OwnedFd> {
    use std::os::linux::net::SocketAddrExt;
    use std::os::unix::net::{SocketAddr, UnixListener};

    Ok(UnixListener::bind_addr(&SocketAddr::from_abstract_name(name)?)?.into())
}

#[cfg(not(target_os = "linux"))]
fn open(name: &str) -> io::Result<OwnedFd> {
    let path = std::env::temp_dir().join(name);
    let file = crate::private_files::create_new_private_file(&path).or_else(|_| std::fs::File::open(&path))?;
    file.try_lock()?;
    Ok(file.into())
}
