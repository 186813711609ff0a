//! systemd notifications for `Type=notify`: readiness, the watchdog, and the state of the least healthy cluster.
//!
//! The main loop itself sends the watchdog ping, so systemd restarts a daemon whose loop hangs. Never blocks. Protocol:
//! sd_notify(3). Does not support abstract sockets, which systemd no longer uses.

use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::time::Duration;

use defib_engine::time::MonotonicTime;

/// Short enough for a watchdog of ten seconds or more.
const WATCHDOG_INTERVAL: Duration = Duration::from_secs(5);
/// Readiness is reported after this time at the latest, because `systemctl start` blocks until then.
const READY_TIMEOUT: Duration = Duration::from_secs(10);

/// Sends sd_notify messages. Does nothing without a notification socket.
#[derive(Debug, Default)]
pub(super) struct SystemdNotifier {
    socket: Option<UnixDatagram>,
    first_loop_iteration_at: Option<MonotonicTime>,
    last_ping_at: Option<MonotonicTime>,
    ready_sent: bool,
}

impl SystemdNotifier {
    /// Connects to `NOTIFY_SOCKET`, if it is set.
    pub(super) fn from_env() -> SystemdNotifier {
        let Some(path) = std::env::var_os("NOTIFY_SOCKET") else { return SystemdNotifier::default() };
        match connect(Path::new(&path)) {
            Ok(socket) => SystemdNotifier { socket: Some(socket), ..SystemdNotifier::default() },
            Err(error) => {
                tracing::warn!(%error, "cannot connect to the systemd notification socket");
                SystemdNotifier::default()
            }
        }
    }

    /// Called after each iteration. The daemon is ready once every cluster has been evaluated.
    pub(super) fn notify_after_loop_iteration(
        &mut self,
        now: MonotonicTime,
        is_evaluated: impl FnOnce() -> bool,
        status_text: impl FnOnce() -> String,
    ) {
        if self.socket.is_none() {
            return;
        }
        let started = *self.first_loop_iteration_at.get_or_insert(now);
        let ready = !self.ready_sent && (now.duration_since(started) >= READY_TIMEOUT || is_evaluated());
        if !ready && self.last_ping_at.is_some_and(|last_ping| now.duration_since(last_ping) < WATCHDOG_INTERVAL) {
            return;
        }
        let ready_line = if ready { "READY=1\n" } else { "" };
        if self.send(&format!("{ready_line}WATCHDOG=1\nSTATUS={}", status_text().replace('\n', " "))) {
            self.last_ping_at = Some(now);
            self.ready_sent |= ready;
        }
    }

    /// Reports the start of shutdown, which may take two minutes without a running loop.
    pub(super) fn notify_stopping(&self) {
        self.send("STOPPING=1");
    }

    /// Sends a message. Returns whether that worked.
    fn send(&self, text: &str) -> bool {
        let Some(socket) = &self.socket else { return false };
        let result = socket.send(text.as_bytes());
        if let Err(error) = &result {
            tracing::debug!(%error, "failed to notify systemd");
        }
        result.is_ok()
    }
}

fn connect(path: &Path) -> std::io::Result<UnixDatagram> {
    let socket = UnixDatagram::unbound()?;
    socket.set_nonblocking(true)?;
    socket.connect(path)?;
    Ok(socket)
}
