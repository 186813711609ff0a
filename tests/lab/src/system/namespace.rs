//! Network namespaces that are bind-mounted on files of the lab, so that teardown finds them and `ip netns` does not.
//!
//! A namespace is entered per thread: whatever that thread starts runs there, and the rest of the process is
//! unaffected. Only the network changes; `ip netns exec` would also mount a fresh /sys and hide the cgroups.

use std::fs::File;
use std::path::{Path, PathBuf};

use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, setns, unshare};

/// Why a namespace could not be created or entered.
#[derive(Debug, thiserror::Error)]
pub enum NamespaceError {
    /// Its file could not be created or opened.
    #[error("cannot open {}", path.display())]
    File { path: PathBuf, source: std::io::Error },
    /// A system call failed.
    #[error("cannot {operation} network namespace {}", path.display())]
    Syscall {
        /// The attempted operation.
        operation: &'static str,
        /// The namespace's file.
        path: PathBuf,
        source: nix::errno::Errno,
    },
    /// The thread in the namespace panicked.
    #[error("the thread in network namespace {} panicked", .0.display())]
    ThreadPanicked(PathBuf),
}

/// Creates a namespace with only a loopback device, and bind-mounts it on `file`.
pub(crate) fn create_network_namespace(file: &Path) -> Result<(), NamespaceError> {
    File::create(file).map_err(|source| NamespaceError::File { path: file.to_owned(), source })?;
    let syscall_error = |operation| move |source| NamespaceError::Syscall { operation, path: file.to_owned(), source };
    run_on_thread(file, || {
        unshare(CloneFlags::CLONE_NEWNET).map_err(syscall_error("create"))?;
        let thread_netns = Some("/proc/thread-self/ns/net");
        mount(thread_netns, file, None::<&str>, MsFlags::MS_BIND, None::<&str>).map_err(syscall_error("bind-mount"))
    })
}

/// Moves the calling thread into a namespace. Whatever it starts afterwards runs there.
pub(crate) fn enter_network_namespace(file: &Path) -> Result<(), NamespaceError> {
    let opened = File::open(file).map_err(|source| NamespaceError::File { path: file.to_owned(), source })?;
    setns(opened, CloneFlags::CLONE_NEWNET).map_err(|source| NamespaceError::Syscall {
        operation: "enter",
        path: file.to_owned(),
        source,
    })
}

/// Runs `work` in a namespace, on a separate thread.
pub(crate) fn run_in_namespace<T: Send>(file: &Path, work: impl FnOnce() -> T + Send) -> Result<T, NamespaceError> {
    run_on_thread(file, || enter_network_namespace(file).map(|()| work()))
}

fn run_on_thread<T: Send>(
    file: &Path,
    work: impl FnOnce() -> Result<T, NamespaceError> + Send,
) -> Result<T, NamespaceError> {
    std::thread::scope(|scope| scope.spawn(work).join())
        .unwrap_or_else(|_| Err(NamespaceError::ThreadPanicked(file.to_owned())))
}
