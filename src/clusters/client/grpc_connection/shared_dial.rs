//! One dial for all callers that want the same connection.
//!
//! All kinds of requests to a machine begin at once, when defib starts and when the machine has rebooted. Without this
//! module each request would dial separately and abort its handshake at its own deadline. So the first caller spawns a
//! task that dials. The other callers wait for the same task, each until its own deadline, and a late connection serves
//! the next request. Actions do not use this: each has its own connection.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use defib_engine::observation::{ProbeFailure, TimeoutStage};
use defib_system::timeout_clock::{StallExcludingInstant, timeout_at};
use defib_transport::ProbeError;
use tokio::sync::watch;

use crate::client::handshake_queue::HANDSHAKE_QUEUE_TIMEOUT_ERROR;

/// A dial lasts at most this long, whatever the deadlines of its callers are.
pub(super) const DIAL_TIMEOUT: Duration = Duration::from_secs(5);

/// The progress of a dial.
#[derive(Clone, Debug)]
pub(super) enum DialState<Client> {
    /// The machine has not answered yet.
    Connecting,
    /// The machine has accepted. The handshake is queued locally, so a timeout here is not the server's fault.
    HandshakeQueued,
    /// The handshake is in progress, and the server has not finished it.
    Handshaking,
    /// The connection, or the reason why there is none.
    Finished(Result<Client, ProbeError>),
}

/// The latest dial, shared by all callers that wait for it.
#[derive(Debug)]
pub(super) struct SharedDial<Client>(Mutex<Option<watch::Receiver<DialState<Client>>>>);

impl<Client> Default for SharedDial<Client> {
    fn default() -> Self {
        SharedDial(Mutex::new(None))
    }
}

impl<Client: Clone + Send + Sync + 'static> SharedDial<Client> {
    /// Waits for the dial in progress, or starts `dial`.
    ///
    /// # Errors
    /// [`ProbeError`]: why there is no connection, or which stage the dial had reached at `deadline`.
    pub(super) async fn join_or_start<F: Future<Output = Result<Client, ProbeError>> + Send + 'static>(
        &self,
        deadline: StallExcludingInstant,
        dial: impl FnOnce(Arc<watch::Sender<DialState<Client>>>) -> F,
    ) -> Result<Client, ProbeError> {
        let mut progress = {
            let mut latest = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            let progress = match latest.take() {
                Some(running)
                    if !matches!(*running.borrow(), DialState::Finished(_)) && running.has_changed().is_ok() =>
                {
                    running
                }
                _ => {
                    let (sender, receiver) = watch::channel(DialState::Connecting);
                    let sender = Arc::new(sender);
                    let dial_future = dial(Arc::clone(&sender));
                    tokio::spawn(async move { sender.send_replace(DialState::Finished(dial_future.await)) });
                    receiver
                }
            };
            latest.insert(progress).clone()
        };
        let finished =
            async { progress.wait_for(|dial| matches!(dial, DialState::Finished(_))).await.map(|dial| dial.clone()) };
        let state = match timeout_at(deadline, finished).await {
            Ok(Ok(dial)) => dial,
            // The dial task is gone because its runtime is shutting down.
            Ok(Err(_)) => DialState::Finished(Err(ProbeFailure::ConnectionReset.into())),
            Err(_) => progress.borrow().clone(),
        };
        match state {
            DialState::Finished(result) => result,
            DialState::Connecting => Err(ProbeFailure::Timeout(TimeoutStage::Connect).into()),
            DialState::HandshakeQueued => Err(HANDSHAKE_QUEUE_TIMEOUT_ERROR),
            DialState::Handshaking => Err(ProbeFailure::Timeout(TimeoutStage::Handshake).into()),
        }
    }
}
