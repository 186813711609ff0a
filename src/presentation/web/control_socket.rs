//! The Unix control socket in the journal directory, through which the CLI talks to the daemon.
//!
//! Only the file mode protects it: 0600 before anybody can reach it, whatever the umask. Anybody who can open it can
//! send commands. The journal records the user by the UID that the kernel reports. The socket is bound while the
//! journal lock is held, so an existing socket file is stale and is removed. Limits: [`MAX_CONNECTIONS`], with the
//! oldest evicted for the newest so that `defib pause` always gets through; [`HEADER_TIMEOUT`]; and the size of a
//! command.

use std::convert::Infallible;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt};
use std::os::unix::net::UnixListener as StdUnixListener;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use defib_system::operator_name;
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use hyper::{Method, Request, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::{UnixListener, UnixStream};
use tokio::time::MissedTickBehavior;

use super::blocking_pool::BlockingPool;
use super::connection_limit::ConnectionLimiter;
use super::{LoginTokens, api_routes};
use crate::api;
use crate::status_hub::StatusHub;

/// The private directory in which the socket is bound.
const STAGING_DIR: &str = ".defib.sock.new";
/// How often defib checks that the socket file still exists.
const FILE_CHECK_INTERVAL: Duration = Duration::from_secs(1);
const MAX_CONNECTIONS: usize = 32;
const HEADER_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a command's body may take to arrive.
const BODY_TIMEOUT: Duration = Duration::from_secs(5);

/// The control socket. Dropping it removes its file.
#[derive(Debug)]
pub struct ControlSocket {
    listener: StdUnixListener,
    path: PathBuf,
    /// The identity of its file: device and inode.
    file_id: (u64, u64),
}

impl ControlSocket {
    /// Binds the socket in the journal directory. The caller must hold the journal lock, because an existing file is
    /// removed.
    ///
    /// # Errors
    /// The system's error.
    pub fn bind(journal_dir: &Path) -> std::io::Result<ControlSocket> {
        let path = api::control_socket_path(journal_dir);
        match std::fs::remove_file(&path) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        // A new socket's mode depends on the umask, so bind it in a private directory and move it once its mode is set.
        let staging_dir = journal_dir.join(STAGING_DIR);
        match std::fs::remove_dir_all(&staging_dir) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        std::fs::DirBuilder::new().mode(0o700).create(&staging_dir)?;
        let staged_path = staging_dir.join("s");
        let listener = StdUnixListener::bind(&staged_path)?;
        listener.set_nonblocking(true)?;
        std::fs::set_permissions(&staged_path, std::fs::Permissions::from_mode(0o600))?;
        let metadata = std::fs::metadata(&staged_path)?;
        std::fs::rename(&staged_path, &path)?;
        std::fs::remove_dir(&staging_dir)?;
        Ok(ControlSocket { listener, path, file_id: (metadata.dev(), metadata.ino()) })
    }

    /// Serves until dropped. Recreates the socket file if it is deleted.
    pub async fn serve(mut self, hub: Arc<StatusHub>, login_tokens: Option<Arc<LoginTokens>>) {
        let mut listener = match self.tokio_listener() {
            Ok(listener) => listener,
            Err(error) => {
                return tracing::error!(%error, "cannot serve the control socket, so commands cannot reach this daemon");
            }
        };
        let state = Arc::new(SocketState { hub, login_tokens, blocking_pool: BlockingPool::default() });
        let mut connections = ConnectionLimiter::new(MAX_CONNECTIONS);
        let mut file_check = tokio::time::interval(FILE_CHECK_INTERVAL);
        file_check.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let accepted = tokio::select! {
                accepted = listener.accept() => accepted,
                _ = file_check.tick() => {
                    if let Some(rebound) = self.rebind_if_deleted() {
                        tracing::warn!("{} was deleted and has been recreated", self.path.display());
                        listener = rebound;
                    }
                    continue;
                }
            };
            match accepted {
                Ok((stream, _)) => connections.spawn(handle_connection(stream, Arc::clone(&state))).await,
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a connection on the control socket");
                    // Most likely there are no file descriptors left, so other connections must end first.
                    tokio::time::sleep(Duration::from_millis(100)).await;
                }
            }
        }
    }

    fn tokio_listener(&self) -> std::io::Result<UnixListener> {
        self.listener.try_clone().and_then(UnixListener::from_std)
    }

    /// Rebinds if the file is gone. Leaves another process's file alone, and a directory whose lock this process no
    /// longer holds.
    fn rebind_if_deleted(&mut self) -> Option<UnixListener> {
        if !matches!(self.path.try_exists(), Ok(false)) {
            return None;
        }
        let dir = self.path.parent()?;
        if defib_journal::writer_pid(dir) != Some(std::process::id()) {
            return None;
        }
        // The old listener still holds its inode, so the new file gets a different inode and survives the drop.
        *self = ControlSocket::bind(dir).ok()?;
        self.tokio_listener().ok()
    }
}

/// State shared by the socket's request handlers.
struct SocketState {
    hub: Arc<StatusHub>,
    login_tokens: Option<Arc<LoginTokens>>,
    blocking_pool: BlockingPool,
}

async fn handle_connection(stream: UnixStream, state: Arc<SocketState>) {
    let username = match stream.peer_cred() {
        Ok(peer) => operator_name::user_at_host(peer.uid()),
        Err(_) => "unknown".to_owned(),
    };
    let service = hyper::service::service_fn(move |request| {
        let state = Arc::clone(&state);
        let username = username.clone();
        async move { Ok::<_, Infallible>(respond(&state, username, request).await) }
    });
    let connection = hyper::server::conn::http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEADER_TIMEOUT)
        .serve_connection(TokioIo::new(stream), service);
    if let Err(error) = connection.await {
        tracing::debug!(%error, "control socket connection failed");
    }
}

impl Drop for ControlSocket {
    fn drop(&mut self) {
        // By now another process may have the journal, and its own socket at this path.
        if std::fs::metadata(&self.path).is_ok_and(|found| (found.dev(), found.ino()) == self.file_id) {
            let _ = std::fs::remove_file(&self.path);
        }
    }
}

async fn respond(state: &SocketState, username: String, request: Request<Incoming>) -> api_routes::ApiResponse {
    let SocketState { hub, login_tokens, blocking_pool } = state;
    let (head, body) = request.into_parts();
    let path = head.uri.path();
    match head.method {
        Method::POST if path.strip_prefix(api::API_PATH_PREFIX) == Some("reload") => {
            api_routes::handle_reload(hub, username).await
        }
        Method::GET => {
            api_routes::handle_get(hub, blocking_pool, username, path, &api_routes::parse_query(head.uri.query())).await
        }
        Method::POST => {
            let read_body = Limited::new(body, api_routes::MAX_COMMAND_BYTES).collect();
            match tokio::time::timeout(BODY_TIMEOUT, read_body).await {
                Ok(Ok(body)) if path.strip_prefix(api::API_PATH_PREFIX) == Some("dashboard") => {
                    api_routes::handle_login(hub, blocking_pool, login_tokens.clone(), username, &body.to_bytes()).await
                }
                Ok(Ok(body)) => api_routes::handle_post(hub, username, path, &body.to_bytes()).await,
                _ => api_routes::error_response(
                    hub,
                    StatusCode::PAYLOAD_TOO_LARGE,
                    "the request was too large or timed out",
                ),
            }
        }
        _ => api_routes::error_response(hub, StatusCode::METHOD_NOT_ALLOWED, "only GET and POST are allowed"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn socket_is_owner_only_and_replaces_stale_file() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(api::control_socket_path(dir.path()), "left behind").unwrap();
        let socket = ControlSocket::bind(dir.path()).unwrap();
        let mode = std::fs::metadata(api::control_socket_path(dir.path())).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        drop(socket);
        assert!(!api::control_socket_path(dir.path()).exists(), "dropping the socket removes its file");
    }
}
