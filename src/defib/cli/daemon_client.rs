//! Client for the daemon's Unix socket, which is next to the journal (defib's database).
//!
//! Each request has its own connection, deadline and size limit. "No daemon is listening" is a distinct error, because
//! the command may then do the work itself. The daemon locks the journal before it listens, so the client retries while
//! the journal is locked.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use defib_config::Config;
use defib_presentation::api;
use defib_presentation::api::{
    API_PATH_PREFIX, CommandOutcome, CommandResponse, OperatorCommandRequest, RELOAD_CONFIG_HINT,
};
use defib_system::operator_name;
use defib_system::private_files::ROOT_UID;
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Bytes;
use hyper::{Method, Request, StatusCode};
use hyper_util::rt::TokioIo;
use serde::de::DeserializeOwned;
use thiserror::Error;
use tokio::net::UnixStream;

use super::{CliExit, print_error};

/// Longer than the daemon's own timeout for its main loop.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(20);
/// Delay before printing that the daemon has not responded yet.
const SLOW_NOTICE_DELAY: Duration = Duration::from_secs(3);
/// Maximum time between locking the journal and listening. The daemon reads the journal in between, which takes seconds
/// with a long journal on a busy machine.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(10);
const CONNECT_INTERVAL: Duration = Duration::from_millis(100);
const MAX_RESPONSE_BYTES: usize = 16 * 1024 * 1024;

/// A failed request to the daemon.
#[derive(Debug, Error)]
pub(super) enum DaemonClientError {
    /// No daemon is running, or it has just exited.
    #[error("no daemon is listening on {}", .0.display())]
    NotListening(PathBuf),
    /// This user may not open the socket.
    #[error("permission denied on {}; run this command with sudo", .0.display())]
    PermissionDenied(PathBuf),
    /// Another user's process is listening. Its responses cannot be trusted, so no request is sent.
    #[error(
        "refusing to use {} because it is served by {user}, who is not root, the current user or the verified owner \
         of the journal directory; check who can write to that directory and its parent",
        socket.display()
    )]
    UntrustedPeer {
        socket: PathBuf,
        /// The user who owns the listening process.
        user: String,
    },
    /// The response is valid JSON but lacks fields that this version needs.
    #[error(
        "the running daemon is a different version than this command ({0}). Monitoring and `defib pause` still work. \
         Restart the daemon, for example with `sudo systemctl restart defib`"
    )]
    VersionMismatch(serde_json::Error),
    #[error("the daemon rejected the request: {0}")]
    Refused(String),
    /// The response was missing, late or unreadable.
    #[error("no valid response from the daemon at {} ({reason})", socket.display())]
    Failed { socket: PathBuf, reason: String },
}

/// Sends requests to the daemon of one journal.
#[derive(Debug)]
pub(super) struct DaemonClient {
    journal_dir: PathBuf,
    socket: PathBuf,
    hides_slow_notice: bool,
}

impl DaemonClient {
    pub(super) fn new(journal_dir: &Path) -> DaemonClient {
        DaemonClient {
            journal_dir: journal_dir.to_owned(),
            socket: api::control_socket_path(journal_dir),
            hides_slow_notice: false,
        }
    }

    /// Suppresses the notice about a slow response, for live views that show their own.
    pub(super) fn without_slow_response_notice(self) -> DaemonClient {
        DaemonClient { hides_slow_notice: true, ..self }
    }

    pub(super) fn journal_dir(&self) -> &Path {
        &self.journal_dir
    }

    /// Sends a GET request for `path`, relative to the API root.
    pub(super) async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, DaemonClientError> {
        self.request(Method::GET, path, Bytes::new()).await
    }

    /// Sends a command, and waits until it is done or refused.
    pub(super) async fn send_command(
        &self,
        name: &str,
        request: &OperatorCommandRequest,
    ) -> Result<CommandResponse, DaemonClientError> {
        let body = serde_json::to_vec(request).map_err(|error| self.request_failed(error.to_string()))?;
        self.request(Method::POST, name, Bytes::from(body)).await
    }

    /// Requests a preview of the plans. A refusal is an error, because it has no plans.
    pub(super) async fn preview_recovery_plans(
        &self,
        request: &OperatorCommandRequest,
    ) -> Result<CommandResponse, DaemonClientError> {
        let response = self.send_command("recover", request).await?;
        match response.outcome {
            CommandOutcome::Refused | CommandOutcome::Unknown => Err(DaemonClientError::Refused(response.text)),
            _ => Ok(response),
        }
    }

    async fn request<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        body: Bytes,
    ) -> Result<T, DaemonClientError> {
        let started = tokio::time::Instant::now();
        loop {
            let attempt = self.send_once(method.clone(), path, body.clone());
            let attempt =
                async { if self.hides_slow_notice { attempt.await } else { with_slow_notice(attempt).await } };
            match tokio::time::timeout(RESPONSE_TIMEOUT, attempt).await {
                Ok(Err(DaemonClientError::NotListening(_))) if self.is_daemon_starting(started.elapsed()) => {
                    tokio::time::sleep(CONNECT_INTERVAL).await;
                }
                Ok(response) => {
                    return serde_json::from_slice(&response?).map_err(|error| {
                        if error.is_data() {
                            DaemonClientError::VersionMismatch(error)
                        } else {
                            self.request_failed(error.to_string())
                        }
                    });
                }
                Err(_) => {
                    return Err(self.request_failed(format!("timed out after {} s", RESPONSE_TIMEOUT.as_secs())));
                }
            }
        }
    }

    /// Whether a process has locked the journal and may listen soon.
    fn is_daemon_starting(&self, waited: Duration) -> bool {
        waited < STARTUP_TIMEOUT && defib_journal::writer_pid(&self.journal_dir).is_some()
    }

    async fn send_once(&self, method: Method, path: &str, body: Bytes) -> Result<Bytes, DaemonClientError> {
        use std::io::ErrorKind::{ConnectionRefused, InvalidInput, NotFound, PermissionDenied};
        let to_error = |error: &dyn std::error::Error| self.request_failed(error.to_string());
        let is_get = method == Method::GET;
        let stream = UnixStream::connect(&self.socket).await.map_err(|error| match error.kind() {
            // `InvalidInput`: the path is too long for a socket, so no daemon can listen there.
            NotFound | ConnectionRefused | InvalidInput => DaemonClientError::NotListening(self.socket.clone()),
            PermissionDenied => DaemonClientError::PermissionDenied(self.socket.clone()),
            _ => to_error(&error),
        })?;
        let peer_uid = stream.peer_cred().map_err(|error| to_error(&error))?.uid();
        if !is_trusted_peer(peer_uid, defib_system::operator_name::current_uid(), &self.journal_dir) {
            return Err(DaemonClientError::UntrustedPeer {
                socket: self.socket.clone(),
                user: operator_name::user_at_host(peer_uid),
            });
        }
        let (mut sender, connection) =
            hyper::client::conn::http1::handshake(TokioIo::new(stream)).await.map_err(|error| to_error(&error))?;
        tokio::spawn(connection);
        let request = Request::builder()
            .method(method)
            .uri(format!("{API_PATH_PREFIX}{path}"))
            .header(hyper::header::HOST, "defib")
            .body(Full::new(body))
            .map_err(|error| to_error(&error))?;
        let response = sender.send_request(request).await.map_err(|error| to_error(&error))?;
        let not_found = is_get && response.status() == StatusCode::NOT_FOUND;
        let body = Limited::new(response.into_body(), MAX_RESPONSE_BYTES).collect().await;
        let body =
            body.map(http_body_util::Collected::to_bytes).map_err(|error| self.request_failed(error.to_string()))?;
        if !not_found {
            return Ok(body);
        }
        let response: CommandResponse = serde_json::from_slice(&body).map_err(|error| to_error(&error))?;
        Err(DaemonClientError::Refused(response.text))
    }

    fn request_failed(&self, reason: String) -> DaemonClientError {
        DaemonClientError::Failed { socket: self.socket.clone(), reason }
    }
}

/// Awaits the response, and prints one notice if it is slow.
async fn with_slow_notice<T>(response: impl Future<Output = T>) -> T {
    let mut response = std::pin::pin!(response);
    if let Ok(result) = tokio::time::timeout(SLOW_NOTICE_DELAY, response.as_mut()).await {
        return result;
    }
    let remaining_secs = RESPONSE_TIMEOUT.saturating_sub(SLOW_NOTICE_DELAY).as_secs();
    print_error(&format!("defib: the daemon has not responded yet; waiting up to {remaining_secs} s more"));
    response.await
}

/// Returns whether the peer is root, the current user or the owner of the journal directory. The owner is not trusted
/// if the parent directory is world-writable.
fn is_trusted_peer(peer_uid: u32, current_uid: u32, journal_dir: &Path) -> bool {
    let dir = std::path::absolute(journal_dir).and_then(std::fs::canonicalize);
    let parent = dir.as_deref().ok().and_then(Path::parent).map(std::fs::metadata);
    let world_writable = parent.is_none_or(|parent| parent.is_ok_and(|parent| parent.mode() & 0o002 != 0));
    let owner = dir.and_then(std::fs::metadata).map(|dir| dir.uid());
    peer_uid == ROOT_UID || current_uid == peer_uid || !world_writable && owner.is_ok_and(|owner| owner == peer_uid)
}

/// Returns one line for each configured cluster that the daemon does not monitor.
pub(super) fn unmonitored_cluster_lines<'a>(
    config: &Config,
    monitored: impl Iterator<Item = &'a str> + Clone,
) -> Vec<String> {
    let names = config.clusters.iter().map(|cluster| cluster.name.as_str());
    let missing = names.filter(|name| !monitored.clone().any(|monitored_name| monitored_name == *name));
    missing.map(|name| format!("? {name}: not monitored by the running daemon; {RELOAD_CONFIG_HINT}")).collect()
}

/// Prints why the daemon could not be reached, and returns the exit code.
pub(super) fn report_daemon_unreachable(error: &DaemonClientError, config: &Config) -> CliExit {
    match (error, defib_journal::writer_pid(&config.journal_dir)) {
        (DaemonClientError::NotListening(_), Some(pid)) => report_locked_journal(config, pid),
        (DaemonClientError::NotListening(_), None) if is_dashboard_port_in_use(config) => {
            print_error(&format!("defib: {}", daemon_without_journal_message(config)));
            CliExit::StateUnknown
        }
        (DaemonClientError::NotListening(socket), None) => {
            print_error(&format!(
                "defib: the daemon is not running (no listener on {}); start it with `defib run`",
                socket.display()
            ));
            CliExit::StateUnknown
        }
        (error, _) => {
            print_error(&format!("defib: {error}"));
            CliExit::StateUnknown
        }
    }
}

/// Returns whether any process accepts connections on the daemon's loopback listen address.
pub(super) fn is_dashboard_port_in_use(config: &Config) -> bool {
    std::net::TcpStream::connect_timeout(&config.dashboard_address, CONNECT_INTERVAL).is_ok()
}

/// Returns the message for a process that listens on the dashboard address but has not locked the journal. That is
/// probably a daemon that cannot use its journal.
pub(super) fn daemon_without_journal_message(config: &Config) -> String {
    let journal = config.journal_dir.display();
    let listen = config.dashboard_address;
    format!(
        "no daemon is using the journal {journal}, but a process is listening on {listen}. If defib cannot use its \
         journal, it only observes and accepts no commands. See http://{listen}/readyz for the reason"
    )
}

/// Reports a process that holds the journal lock but does not listen.
fn report_locked_journal(config: &Config, pid: u32) -> CliExit {
    let journal = config.journal_dir.display();
    print_error(&format!(
        "defib: process {pid} has locked {journal} but is not responding, so no changes were made. The process may \
         still be loading a large journal, or it may have no socket. Check its log before you stop it"
    ));
    CliExit::Blocked
}

#[cfg(test)]
mod tests {
    use defib_engine::time::UnixMs;
    use defib_journal::Journal;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::UnixListener;

    use super::*;

    #[tokio::test]
    async fn retries_while_journal_is_locked() {
        let dir = tempfile::tempdir().unwrap();
        let client = DaemonClient::new(dir.path());
        let absent = client.get::<u32>("status").await;
        assert!(matches!(absent, Err(DaemonClientError::NotListening(_))), "{absent:?}");

        let _lock = Journal::open_for_simulation(dir.path(), UnixMs(0)).unwrap();
        let server = async {
            let listener = UnixListener::bind(api::control_socket_path(dir.path())).unwrap();
            let (mut stream, _) = listener.accept().await.unwrap();
            assert!(stream.read(&mut [0; 1024]).await.unwrap() > 0);
            stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 1\r\n\r\n7").await.unwrap();
        };
        // The order matters: the first attempt must find no listener.
        let (response, ()) = tokio::join!(biased; client.get::<u32>("status"), server);
        assert_eq!(response.unwrap(), 7);
    }
}
