//! Reports to systemd, if it started the program with `Type=notify`: that the program is ready, that the loop runs, and
//! the state of the cluster that is worst off.
//!
//! The loop itself sends the watchdog signal, so systemd restarts a program whose loop hangs. Nothing waits for
//! systemd. Protocol: sd_notify(3). Left out: sockets without a path, which systemd no longer uses.

use std::os::unix::net::UnixDatagram;
use std::time::Duration;

use defib_engine::time::MonotonicTime;

/// Short enough for a watchdog of ten seconds or more.
const EVERY: Duration = Duration::from_secs(5);
/// After this time, the program reports that it is ready in any case, because somebody waits for the service to start.
const READY_WITHIN: Duration = Duration::from_secs(10);

/// The socket of systemd; `None` if it does not listen.
#[derive(Debug, Default)]
pub(super) struct Systemd {
    socket: Option<UnixDatagram>,
    /// When the loop ran its first turn.
    began: Option<MonotonicTime>,
    /// When the last watchdog signal was sent.
    told: Option<MonotonicTime>,
    /// systemd knows that the program is ready.
    ready: bool,
}

impl Systemd {
    /// Connects to the socket that the environment names.
    pub(super) fn listening() -> Systemd {
        let connect = |place: std::ffi::OsString| {
            let socket = UnixDatagram::unbound()?;
            socket.set_nonblocking(true)?;
            socket.connect(place).map(|()| socket)
        };
        let connected = std::env::var_os("NOTIFY_SOCKET").map(connect).transpose();
        let said = |error: &std::io::Error| tracing::warn!(%error, "systemd cannot be told");
        Systemd { socket: connected.inspect_err(said).ok().flatten(), ..Systemd::default() }
    }

    /// The loop has run a turn. The program is ready once the state of every cluster is known, or known to be unknown.
    pub(super) fn turned(
        &mut self,
        now: MonotonicTime,
        knows: impl FnOnce() -> bool,
        verdict: impl FnOnce() -> String,
    ) {
        if self.socket.is_none() {
            return;
        }
        let began = *self.began.get_or_insert(now);
        let ready = !self.ready && (now.since(began) >= READY_WITHIN || knows());
        if !ready && self.told.is_some_and(|told| now.since(told) < EVERY) {
            return;
        }
        let first = if ready { "READY=1\n" } else { "" };
        if self.say(&format!("{first}WATCHDOG=1\nSTATUS={}", verdict().replace('\n', " "))) {
            self.told = Some(now);
            self.ready |= ready;
        }
    }

    /// The program ends. This may take two minutes, in which the loop does not run.
    pub(super) fn ending(&self) {
        self.say("STOPPING=1");
    }

    /// Sends a message. Returns whether that worked.
    fn say(&self, text: &str) -> bool {
        let sent = self.socket.as_ref().map(|socket| socket.send(text.as_bytes()));
        if let Some(Err(error)) = &sent {
            tracing::debug!(%error, "systemd was not told");
        }
        matches!(sent, Some(Ok(_)))
    }
}
