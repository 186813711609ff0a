//! A thread with its own runtime, so that work of one kind does not delay other work.
//!
//! The daemon has one for its loop, at least one for the clusters, and one for each socket or listener that serves
//! requests. A slow cluster therefore cannot delay a decision, and a dashboard request cannot delay a probe.

use std::io;
use std::sync::Mutex;
use std::sync::mpsc::{Receiver, sync_channel};
use std::time::Duration;

use tokio::runtime::{Builder, EnterGuard, Handle};
use tokio::sync::oneshot;

/// How long `drop` waits for the thread to exit.
const JOIN_TIMEOUT: Duration = Duration::from_secs(1);

/// Dropping this stops the thread and waits for it, which also closes its connections.
#[derive(Debug)]
pub(super) struct RuntimeThread {
    handle: Handle,
    stop_tx: Option<oneshot::Sender<()>>,
    /// The mutex only lets other threads share this struct.
    exited_rx: Mutex<Receiver<()>>,
}

impl RuntimeThread {
    /// Starts the thread with its first task. The thread ends with that task, or earlier.
    ///
    /// # Errors
    /// The system cannot start a thread.
    pub(super) fn start(name: &str, work: impl Future<Output = ()> + Send + 'static) -> io::Result<RuntimeThread> {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let handle = runtime.handle().clone();
        let (stop_tx, stop_rx) = oneshot::channel::<()>();
        let (exited_tx, exited_rx) = sync_channel::<()>(1);
        let run = move || {
            runtime.block_on(async {
                tokio::select! {
                    () = work => {}
                    _ = stop_rx => {}
                }
            });
            // Does not wait for tasks that wait for a disk.
            runtime.shutdown_background();
            drop(exited_tx);
        };
        std::thread::Builder::new().name(name.to_owned()).spawn(run)?;
        Ok(RuntimeThread { handle, stop_tx: Some(stop_tx), exited_rx: Mutex::new(exited_rx) })
    }

    /// Tasks that are spawned while this guard lives run on that thread.
    pub(super) fn enter_runtime(&self) -> EnterGuard<'_> {
        self.handle.enter()
    }
}

impl Drop for RuntimeThread {
    fn drop(&mut self) {
        self.stop_tx = None;
        let _ = self.exited_rx.get_mut().map(|exited_rx| exited_rx.recv_timeout(JOIN_TIMEOUT));
    }
}
