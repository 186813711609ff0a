//! Serves requests: the socket beside the journal, and the configured listeners.
//!
//! Each has its own thread. So a large request delays no probe, and many requests to the listener delay no command.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use super::DaemonError;
use super::thread::Thread;
use crate::api;
use crate::hub::StatusHub;
use crate::web::socket::ControlSocket;
use crate::web::{self, DashboardSite, MonitoringEndpoints, WebListener};

/// If the socket could not be made, it is tried again this often.
const TRY_SOCKET_EVERY: Duration = Duration::from_secs(5);

/// The threads that serve requests. Dropping them ends the service.
pub(super) type Served = Vec<Thread>;

/// Serves requests: over the socket beside the journal, and through the listener if there is one. Without the socket, a
/// daemon continues, and tries again. If the journal is not `kept`, a failure is neither reported nor tried again,
/// because it is to be expected.
pub(super) fn serve(
    hub: &Arc<StatusHub>,
    journal: &Path,
    listening: Option<WebListener>,
    kept: bool,
) -> Result<Served, DaemonError> {
    let mut served = Vec::new();
    let door = listening.as_ref().map(|listening| Arc::clone(&listening.logins));
    let (hub_of_socket, folder) = (Arc::clone(hub), journal.to_owned());
    match ControlSocket::bind(journal) {
        Ok(socket) => served.push(apart("socket", socket.serve(hub_of_socket, door))?),
        Err(source) if listening.is_none() => {
            return Err(DaemonError::Socket { path: api::socket_path(journal), source });
        }
        Err(error) if kept => {
            tracing::error!(%error, journal = %journal.display(), "no socket: commands cannot reach this daemon");
            let tries = async move {
                loop {
                    tokio::time::sleep(TRY_SOCKET_EVERY).await;
                    if let Ok(socket) = ControlSocket::bind(&folder) {
                        tracing::warn!("the socket is there: commands reach this daemon again");
                        return socket.serve(hub_of_socket, door).await;
                    }
                }
            };
            served.push(apart("socket", tries)?);
        }
        Err(_) => {}
    }
    if let Some(WebListener { listener, metrics, guard, logins: door, metrics_listen }) = listening {
        let programs = Arc::new(MonitoringEndpoints::new(Arc::clone(hub), metrics));
        if let Some(listen) = metrics_listen {
            served.push(apart("metrics", web::serve_metrics(listen, Arc::clone(&programs)))?);
        }
        let site = DashboardSite::new(Arc::clone(hub), programs, (guard, door), journal.to_owned());
        served.push(apart("listener", web::serve(listener, Arc::new(site)))?);
    }
    Ok(served)
}

fn apart(name: &str, work: impl Future<Output = ()> + Send + 'static) -> Result<Thread, DaemonError> {
    Thread::start(name, work).map_err(DaemonError::Serve)
}
