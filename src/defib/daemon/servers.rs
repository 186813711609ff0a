//! Starts the servers: the Unix control socket for the CLI, and the configured HTTP listeners.
//!
//! Each has its own thread, so a large request delays no probe, and HTTP load delays no command.
//!
//! The `StatusHub` gives the servers each cluster's latest status, and queues their commands for the engine.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use defib_journal::metric_history::MetricHistory;
use defib_presentation::status_hub::StatusHub;
use defib_presentation::web::control_socket::ControlSocket;
use defib_presentation::web::{DashboardSite, MonitoringEndpoints, WebServerSetup};
use defib_presentation::{api, web};

use super::DaemonError;
use super::runtime_thread::RuntimeThread;

const SOCKET_RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// Dropping these threads stops the servers.
pub(super) type ServerThreads = Vec<RuntimeThread>;

/// Starts the socket server and, if configured, the listeners. If the socket cannot be bound, a daemon continues and
/// retries. Without a usable journal that failure is expected, so it is neither logged nor retried.
pub(super) fn start_servers(
    hub: &Arc<StatusHub>,
    journal: &Path,
    web_setup: Option<WebServerSetup>,
    metric_history: Option<Arc<MetricHistory>>,
    has_journal: bool,
) -> Result<ServerThreads, DaemonError> {
    let mut threads = Vec::new();
    let login_tokens = web_setup.as_ref().map(|web_setup| Arc::clone(&web_setup.login_tokens));
    login_tokens.iter().for_each(|login_tokens| login_tokens.load_sessions(journal));
    let socket_hub = Arc::clone(hub);
    let journal_dir = journal.to_owned();
    match ControlSocket::bind(journal) {
        Ok(socket) => threads.push(spawn_server("socket", socket.serve(socket_hub, login_tokens))?),
        Err(source) if web_setup.is_none() => {
            return Err(DaemonError::BindUnixSocket { path: api::control_socket_path(journal), source });
        }
        Err(error) if has_journal => {
            tracing::error!(%error, journal = %journal.display(), "cannot create the control socket, so commands \
                cannot reach this daemon");
            let retry = async move {
                loop {
                    tokio::time::sleep(SOCKET_RETRY_INTERVAL).await;
                    if let Ok(socket) = ControlSocket::bind(&journal_dir) {
                        tracing::warn!("created the control socket; commands can reach this daemon again");
                        return socket.serve(socket_hub, login_tokens).await;
                    }
                }
            };
            threads.push(spawn_server("socket", retry)?);
        }
        Err(_) => {}
    }
    if let Some(WebServerSetup { listener, prometheus_handle, request_guard, login_tokens, metrics_listener_config }) =
        web_setup
    {
        let monitoring = Arc::new(MonitoringEndpoints::new(Arc::clone(hub), prometheus_handle));
        if let Some(listen) = metrics_listener_config {
            threads.push(spawn_server("metrics", web::serve_metrics(listen, Arc::clone(&monitoring)))?);
        }
        // `request_guard` decides which HTTP requests are accepted.
        let site = DashboardSite::new(
            Arc::clone(hub),
            monitoring,
            (request_guard, login_tokens),
            journal.to_owned(),
            metric_history,
        );
        threads.push(spawn_server("listener", web::serve_dashboard(listener, Arc::new(site)))?);
    }
    Ok(threads)
}

fn spawn_server(name: &str, work: impl Future<Output = ()> + Send + 'static) -> Result<RuntimeThread, DaemonError> {
    RuntimeThread::start(name, work).map_err(DaemonError::SpawnServerThread)
}
