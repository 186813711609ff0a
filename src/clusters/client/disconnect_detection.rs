//! Reports immediately when a cached connection ends unexpectedly.
//!
//! When a process dies, the kernel closes its connections. That is the first sign of a failure, seconds before the next
//! probe. It is not proof: servers also close idle or old connections. So it only means that a probe is worthwhile now.
//! It is reported at most once per connection, and never if defib closed the connection itself.

use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

/// The callback for when a cached connection ends unexpectedly. It must not block.
#[derive(Clone, Default)]
pub struct DisconnectCallback(Option<Arc<dyn Fn() + Send + Sync>>);

impl DisconnectCallback {
    /// Calls `report` at every unexpected disconnect.
    pub fn new(report: impl Fn() + Send + Sync + 'static) -> DisconnectCallback {
        DisconnectCallback(Some(Arc::new(report)))
    }

    /// Creates the notifier for a new connection.
    pub(crate) fn new_notifier(&self) -> DisconnectNotifier {
        DisconnectNotifier { on_disconnect: self.clone(), closed: Arc::default(), rejection: Arc::default() }
    }
}

impl fmt::Debug for DisconnectCallback {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.0.is_some() { "OnDisconnect" } else { "OnDisconnect (no listener)" })
    }
}

/// Links one connection to the callback. Clones belong to the same connection.
#[derive(Clone, Debug)]
pub(crate) struct DisconnectNotifier {
    on_disconnect: DisconnectCallback,
    /// The connection has ended, or its end no longer matters.
    closed: Arc<AtomicBool>,
    /// Why the server rejected the client certificate, if it did.
    rejection: Arc<OnceLock<&'static str>>,
}

impl DisconnectNotifier {
    /// Reports that the server or the network ended the connection.
    pub(crate) fn notify_disconnect(&self) {
        if !self.closed.swap(true, Ordering::Relaxed)
            && let Some(report) = &self.on_disconnect.0
        {
            report();
        }
    }

    /// Records that the server rejected the client certificate. The rejection arrives after the handshake, and a
    /// request sent slightly later only sees a closed connection.
    pub(crate) fn set_certificate_rejection(&self, reason: &'static str) {
        let _ = self.rejection.set(reason);
    }

    /// See [`DisconnectNotifier::set_certificate_rejection`].
    pub(crate) fn certificate_rejection(&self) -> Option<&'static str> {
        self.rejection.get().copied()
    }

    /// Returns whether the connection has ended or is no longer used.
    pub(crate) fn is_connection_closed(&self) -> bool {
        self.closed.load(Ordering::Relaxed)
    }

    /// Suppresses the report, because defib closes the connection itself or the server announced the close.
    pub(crate) fn mark_closed_without_notifying(&self) {
        self.closed.store(true, Ordering::Relaxed);
    }
}
