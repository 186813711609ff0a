//! Requests to the daemon over the socket beside its journal.
//!
//! Each question has its own connection, one deadline and a limit of bytes. "No daemon listens" is a result of its own,
//! because the command may then do its work itself. A daemon locks the journal before it listens. So while the journal
//! is locked, a daemon may listen *soon*, and the command waits for it.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Bytes;
use hyper::{Method, Request, StatusCode};
use hyper_util::rt::TokioIo;
use serde::de::DeserializeOwned;
use thiserror::Error;
use tokio::net::UnixStream;

use super::{Exit, error_line};
use crate::api::{self, API_PATH_PREFIX, CONFIG_MISMATCH_HINT, CommandOutcome, CommandRequest, CommandResponse};
use crate::config::Config;
use crate::journal;
use crate::user;

/// Longer than the daemon itself waits for its loop.
const ANSWER_WITHIN: Duration = Duration::from_secs(20);
/// After this wait a message says that the daemon has not answered yet.
const PATIENCE: Duration = Duration::from_secs(3);
/// How long a process that has locked the journal may take until it listens. In between it reads the journal. This
/// takes seconds if the journal is long and the machine is busy.
const LISTENS_WITHIN: Duration = Duration::from_secs(10);
const LISTENS_EVERY: Duration = Duration::from_millis(100);
const ANSWER_BYTES_MAX: usize = 16 * 1024 * 1024;

/// Why the daemon did not answer.
#[derive(Debug, Error)]
pub(super) enum CallError {
    /// No daemon listens: there is none, or it has just died.
    #[error("no daemon listens on {}", .0.display())]
    Absent(PathBuf),
    /// This user may not open the socket.
    #[error("{} is not yours to open: run this with sudo", .0.display())]
    Denied(PathBuf),
    /// Another user's process listens there. Its answers prove nothing, so it gets no request.
    #[error(
        "{} is answered by {by}, who is neither root, nor you, nor shown to own the journal's folder: nothing was asked; \
         see who may write in that folder, and in the one above it",
        socket.display()
    )]
    Stranger {
        /// The socket.
        socket: PathBuf,
        /// The user who listens.
        by: String,
    },
    /// The daemon's answer is whole, but does not have the keys that this program needs.
    #[error(
        "the daemon that runs is of another version than this command. It still watches, and `defib pause` works. \
         Restart it, as a service with `sudo systemctl restart defib` ({0})"
    )]
    OtherVersion(serde_json::Error),
    /// The daemon refuses the request.
    #[error("the daemon refuses: {0}")]
    Refused(String),
    /// There was no answer, or it came too late, or it could not be read.
    #[error("the daemon behind {} did not answer: {why}", socket.display())]
    Failed {
        /// The socket.
        socket: PathBuf,
        /// Why.
        why: String,
    },
}

/// Sends requests to the daemon of one journal.
#[derive(Debug)]
pub(super) struct Caller {
    journal: PathBuf,
    socket: PathBuf,
    /// It prints nothing while it waits.
    silent: bool,
}

impl Caller {
    pub(super) fn new(journal: &Path) -> Caller {
        Caller { journal: journal.to_owned(), socket: api::socket_path(journal), silent: false }
    }

    /// The same for a screen, which says by itself that the daemon is late.
    pub(super) fn silent(self) -> Caller {
        Caller { silent: true, ..self }
    }

    /// The journal's folder.
    pub(super) fn journal(&self) -> &Path {
        &self.journal
    }

    /// Reads what is at this path below the root.
    pub(super) async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, CallError> {
        self.call(Method::GET, path, Bytes::new()).await
    }

    /// Sends a command, and waits until it is done or refused.
    pub(super) async fn command(&self, name: &str, asked: &CommandRequest) -> Result<CommandResponse, CallError> {
        let body = serde_json::to_vec(asked).map_err(|error| self.failed(error.to_string()))?;
        self.call(Method::POST, name, Bytes::from(body)).await
    }

    /// Requests a preview of the plans. A refusal is an error, because it has no plans.
    pub(super) async fn preview(&self, asked: &CommandRequest) -> Result<CommandResponse, CallError> {
        let answer = self.command("recover", asked).await?;
        match answer.outcome {
            CommandOutcome::Refused | CommandOutcome::Unknown => Err(CallError::Refused(answer.text)),
            _ => Ok(answer),
        }
    }

    async fn call<T: DeserializeOwned>(&self, method: Method, path: &str, body: Bytes) -> Result<T, CallError> {
        let began = tokio::time::Instant::now();
        loop {
            let exchange = self.exchange(method.clone(), path, body.clone());
            let exchange = async { if self.silent { exchange.await } else { told_while_waiting(exchange).await } };
            match tokio::time::timeout(ANSWER_WITHIN, exchange).await {
                Ok(Err(CallError::Absent(_))) if self.starting(began.elapsed()) => {
                    tokio::time::sleep(LISTENS_EVERY).await;
                }
                Ok(answer) => {
                    return serde_json::from_slice(&answer?).map_err(|error| match error.is_data() {
                        true => CallError::OtherVersion(error),
                        false => self.failed(error.to_string()),
                    });
                }
                Err(_) => return Err(self.failed(format!("nothing came within {} s", ANSWER_WITHIN.as_secs()))),
            }
        }
    }

    /// Whether a process has locked the journal and may listen soon.
    fn starting(&self, waited: Duration) -> bool {
        waited < LISTENS_WITHIN && journal::writer_pid(&self.journal).is_some()
    }

    async fn exchange(&self, method: Method, path: &str, body: Bytes) -> Result<Bytes, CallError> {
        use std::io::ErrorKind::{ConnectionRefused, InvalidInput, NotFound, PermissionDenied};
        let failed = |error: &dyn std::error::Error| self.failed(error.to_string());
        let asks = method == Method::GET;
        let stream = UnixStream::connect(&self.socket).await.map_err(|error| match error.kind() {
            // `InvalidInput`: the path is too long for a socket, so no daemon can listen there.
            NotFound | ConnectionRefused | InvalidInput => CallError::Absent(self.socket.clone()),
            PermissionDenied => CallError::Denied(self.socket.clone()),
            _ => failed(&error),
        })?;
        let by = stream.peer_cred().map_err(|error| failed(&error))?.uid();
        if !believed(by, own_id(), &self.journal) {
            return Err(CallError::Stranger { socket: self.socket.clone(), by: user::user_at_host(by) });
        }
        let (mut sender, connection) =
            hyper::client::conn::http1::handshake(TokioIo::new(stream)).await.map_err(|error| failed(&error))?;
        tokio::spawn(connection);
        let request = Request::builder()
            .method(method)
            .uri(format!("{API_PATH_PREFIX}{path}"))
            .header(hyper::header::HOST, "defib")
            .body(Full::new(body))
            .map_err(|error| failed(&error))?;
        let response = sender.send_request(request).await.map_err(|error| failed(&error))?;
        let missing = asks && response.status() == StatusCode::NOT_FOUND;
        let body = Limited::new(response.into_body(), ANSWER_BYTES_MAX).collect().await;
        let body = body.map(http_body_util::Collected::to_bytes).map_err(|error| self.failed(error.to_string()))?;
        if !missing {
            return Ok(body);
        }
        let answer: CommandResponse = serde_json::from_slice(&body).map_err(|error| failed(&error))?;
        Err(CallError::Refused(answer.text))
    }

    fn failed(&self, why: String) -> CallError {
        CallError::Failed { socket: self.socket.clone(), why }
    }
}

/// Prints once that the daemon has not answered yet.
async fn told_while_waiting<T>(answer: impl Future<Output = T>) -> T {
    let mut answer = std::pin::pin!(answer);
    if let Ok(answered) = tokio::time::timeout(PATIENCE, answer.as_mut()).await {
        return answered;
    }
    let more = ANSWER_WITHIN.saturating_sub(PATIENCE).as_secs();
    error_line(&format!("defib: the daemon has not answered yet; waiting up to {more} s more"));
    answer.await
}

/// Whether the answers of this user count: root, our own user, or the owner of the journal's folder. If everybody may
/// create folders next to it, its owner proves nothing.
fn believed(by: u32, own: Option<u32>, journal: &Path) -> bool {
    let folder = std::path::absolute(journal).and_then(std::fs::canonicalize);
    let above = folder.as_deref().ok().and_then(Path::parent).map(std::fs::metadata);
    let open_to_all = above.is_none_or(|above| above.is_ok_and(|above| above.mode() & 0o002 != 0));
    let owner = folder.and_then(std::fs::metadata).map(|folder| folder.uid());
    by == 0 || own == Some(by) || !open_to_all && owner.is_ok_and(|owner| owner == by)
}

/// The user id of this process.
fn own_id() -> Option<u32> {
    std::fs::metadata("/proc/self").ok().map(|own| own.uid())
}

/// The clusters of the configuration that the answering process does not watch, a line for each.
pub(super) fn unwatched<'a>(config: &Config, watched: impl Iterator<Item = &'a str> + Clone) -> Vec<String> {
    let names = config.clusters.iter().map(|cluster| cluster.name.as_str());
    let missing = names.filter(|name| !watched.clone().any(|one| one == *name));
    missing
        .map(|name| format!("? {name}: the process that answers does not watch it: {CONFIG_MISMATCH_HINT}"))
        .collect()
}

/// Reports why a command did not reach the daemon that it needs.
pub(super) fn unreached(error: &CallError, config: &Config) -> Exit {
    match (error, journal::writer_pid(&config.journal_dir)) {
        (CallError::Absent(_), Some(pid)) => held(config, pid),
        (CallError::Absent(_), None) if listens(config) => {
            error_line(&format!("defib: {}", without_journal(config)));
            Exit::CannotTell
        }
        (CallError::Absent(socket), None) => {
            error_line(&format!("defib: no daemon runs: nobody listens on {}; start it: defib run", socket.display()));
            Exit::CannotTell
        }
        (error, _) => {
            error_line(&format!("defib: {error}"));
            Exit::CannotTell
        }
    }
}

/// Whether anything accepts connections at the daemon's own address, which is on the loopback.
pub(super) fn listens(config: &Config) -> bool {
    std::net::TcpStream::connect_timeout(&config.listen, LISTENS_EVERY).is_ok()
}

/// No process has locked the journal, but one [`listens`].
pub(super) fn without_journal(config: &Config) -> String {
    let (journal, listen) = (config.journal_dir.display(), config.listen);
    format!(
        "no daemon runs with the journal {journal}, but a program listens on {listen}. A defib that cannot use its \
         journal only observes, and takes no commands. It shows the reason at http://{listen}/readyz"
    )
}

/// A process has locked the journal and does not listen.
fn held(config: &Config, pid: u32) -> Exit {
    let journal = config.journal_dir.display();
    error_line(&format!(
        "defib: process {pid} holds {journal} and does not answer; nothing was done. It may still be reading a long journal, \
         or have no socket: its log tells. Look at it before you end it"
    ));
    Exit::Held
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::UnixListener;

    use super::*;
    use crate::journal::Journal;
    use defib_engine::time::UnixMs;

    #[tokio::test]
    async fn whoever_holds_the_journal_is_given_time_to_listen() {
        let folder = tempfile::tempdir().unwrap();
        let caller = Caller::new(folder.path());
        let absent = caller.get::<u32>("status").await;
        assert!(matches!(absent, Err(CallError::Absent(_))), "{absent:?}");

        let _held = Journal::open_simulated(folder.path(), UnixMs(0)).unwrap();
        let listens = async {
            let listener = UnixListener::bind(api::socket_path(folder.path())).unwrap();
            let (mut stream, _) = listener.accept().await.unwrap();
            assert!(stream.read(&mut [0; 1024]).await.unwrap() > 0);
            stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 1\r\n\r\n7").await.unwrap();
        };
        // The order matters: the first attempt must find no listener.
        let (answer, ()) = tokio::join!(biased; caller.get::<u32>("status"), listens);
        assert_eq!(answer.unwrap(), 7);
    }
}
