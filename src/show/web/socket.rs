//! The Unix socket beside the journal: the command line's connection to the daemon.
//!
//! Only the file's mode protects it: 0600 before anybody can reach it, whatever the umask. Everybody who may open it
//! may send commands. The journal records the user by the id that the kernel reports. The socket is made while the
//! journal's lock is held, so an old socket file belongs to no running process and is removed. Bounded:
//! [`CONNECTIONS_MAX`], of which the oldest is closed for the newest, so that `defib pause` always gets a place;
//! [`HEADER_WITHIN`], and the bytes of a command.

use std::convert::Infallible;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt};
use std::os::unix::net::UnixListener as Bound;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use defib_base::user;
use defib_journal as journal;
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use hyper::{Method, Request, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::{UnixListener, UnixStream};
use tokio::time::MissedTickBehavior;

use super::connections::Connections;
use super::workers::Workers;
use super::{Door, routes};
use crate::api;
use crate::hub::Hub;

/// The private folder in which the socket is created.
const HIDDEN: &str = ".defib.sock.new";
/// How often defib looks whether the socket's file is still there.
const LOOK_EVERY: Duration = Duration::from_secs(1);
const CONNECTIONS_MAX: usize = 32;
const HEADER_WITHIN: Duration = Duration::from_secs(5);
/// How long a command's body may take to arrive.
const BODY_WITHIN: Duration = Duration::from_secs(5);

/// The socket. Its file is removed when this is dropped.
#[derive(Debug)]
pub struct Socket {
    listener: Bound,
    path: PathBuf,
    /// The identity of its file: device and inode.
    file: (u64, u64),
}

impl Socket {
    /// Binds the socket in the journal's folder. The caller must hold the journal's lock, because an existing file is
    /// removed.
    ///
    /// # Errors
    /// The system's error.
    pub fn bind(journal: &Path) -> std::io::Result<Socket> {
        let path = api::socket(journal);
        match std::fs::remove_file(&path) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        // A new socket's mode depends on the umask. So the socket is bound in a private folder, and moved once its mode
        // is set.
        let hidden = journal.join(HIDDEN);
        match std::fs::remove_dir_all(&hidden) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        std::fs::DirBuilder::new().mode(0o700).create(&hidden)?;
        let bound = hidden.join("s");
        let listener = Bound::bind(&bound)?;
        listener.set_nonblocking(true)?;
        std::fs::set_permissions(&bound, std::fs::Permissions::from_mode(0o600))?;
        let own = std::fs::metadata(&bound)?;
        std::fs::rename(&bound, &path)?;
        std::fs::remove_dir(&hidden)?;
        Ok(Socket { listener, path, file: (own.dev(), own.ino()) })
    }

    /// Serves until it is dropped. If somebody deletes its file, it is made again.
    pub async fn serve(mut self, hub: Arc<Hub>, door: Option<Arc<Door>>) {
        let mut listener = match self.listens() {
            Ok(listener) => listener,
            Err(error) => return tracing::error!(%error, "commands cannot reach this daemon"),
        };
        let room = Arc::new(Room { hub, door, workers: Workers::default() });
        let mut connections = Connections::new(CONNECTIONS_MAX);
        let mut looks = tokio::time::interval(LOOK_EVERY);
        looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let accepted = tokio::select! {
                accepted = listener.accept() => accepted,
                _ = looks.tick() => {
                    if let Some(again) = self.again() {
                        tracing::warn!("{} was deleted, and is made again", self.path.display());
                        listener = again;
                    }
                    continue;
                }
            };
            match accepted {
                Ok((stream, _)) => connections.enter(connection(stream, Arc::clone(&room))).await,
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a connection to the socket");
                    // Most likely there are no file descriptors left, so other connections must end first.
                    tokio::time::sleep(Duration::from_millis(100)).await;
                }
            }
        }
    }

    fn listens(&self) -> std::io::Result<UnixListener> {
        self.listener.try_clone().and_then(UnixListener::from_std)
    }

    /// Binds anew if the file is gone. A file of another process stays, and so does a folder that is not ours any more.
    fn again(&mut self) -> Option<UnixListener> {
        let folder = self.path.parent().filter(|_| matches!(self.path.try_exists(), Ok(false)))?;
        if journal::writer_pid(folder) != Some(std::process::id()) {
            return None;
        }
        // The old listener keeps its inode until now, so the new file has another one, and is not removed with it.
        *self = Socket::bind(folder).ok()?;
        self.listens().ok()
    }
}

/// Everything that is needed to answer.
struct Room {
    hub: Arc<Hub>,
    door: Option<Arc<Door>>,
    workers: Workers,
}

async fn connection(stream: UnixStream, room: Arc<Room>) {
    let by = stream.peer_cred().map_or_else(|_| "unknown".to_owned(), |peer| user::user_at_host(peer.uid()));
    let answer = hyper::service::service_fn(move |request| {
        let (room, by) = (Arc::clone(&room), by.clone());
        async move { Ok::<_, Infallible>(respond(&room, by, request).await) }
    });
    let connection = hyper::server::conn::http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEADER_WITHIN)
        .serve_connection(TokioIo::new(stream), answer);
    if let Err(error) = connection.await {
        tracing::debug!(%error, "a connection to the socket ended badly");
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        // By now another process may have the journal, and its own socket at this path.
        if std::fs::metadata(&self.path).is_ok_and(|found| (found.dev(), found.ino()) == self.file) {
            let _ = std::fs::remove_file(&self.path);
        }
    }
}

async fn respond(room: &Room, by: String, request: Request<Incoming>) -> routes::Reply {
    let Room { hub, door, workers } = room;
    let (head, body) = request.into_parts();
    let path = head.uri.path();
    match head.method {
        Method::POST if path.strip_prefix(api::ROOT) == Some("dashboard") => {
            let absent = "this daemon serves no dashboard";
            routes::linked(hub, door.as_ref().map(|door| door.link(&by)).ok_or(absent))
        }
        Method::POST if path.strip_prefix(api::ROOT) == Some("reload") => routes::reload(hub, by).await,
        Method::GET => routes::get(hub, workers, by, path, &routes::query(head.uri.query())).await,
        Method::POST => {
            let whole = Limited::new(body, routes::COMMAND_BYTES_MAX).collect();
            match tokio::time::timeout(BODY_WITHIN, whole).await {
                Ok(Ok(body)) => routes::post(hub, by, path, &body.to_bytes()).await,
                _ => routes::refused(hub, StatusCode::PAYLOAD_TOO_LARGE, "the command is too large or too slow"),
            }
        }
        _ => routes::refused(hub, StatusCode::METHOD_NOT_ALLOWED, "only GET and POST"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn it_is_for_its_owner_alone_and_replaces_one_that_was_left_behind() {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(api::socket(folder.path()), "left behind").unwrap();
        let socket = Socket::bind(folder.path()).unwrap();
        let mode = std::fs::metadata(api::socket(folder.path())).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        drop(socket);
        assert!(!api::socket(folder.path()).exists(), "it goes with the daemon");
    }
}
