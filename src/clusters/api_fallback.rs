//! The API fallback: a local address that works whatever happens to the VIP. It forwards each connection directly to
//! the best ready API server, so the loss of the VIP does not hurt connected clients.
//!
//! Bytes are forwarded unchanged. TLS is between the client and the API server: this code cannot read it, and neither
//! needs nor adds credentials. Guarantees:
//!
//! - A new connection goes to the first API server of the [`ApiRoute`] that accepts it. If one is slow to answer,
//!   others are tried concurrently. API servers that are not ready are tried last, because their error responses
//!   still help the client. If none accepts within [`dial::DIAL_TIMEOUT`], the connection is reset, and `kubectl get`
//!   retries automatically.
//! - The client must send its first bytes within ten seconds. Otherwise the connection ends before any API server sees
//!   the connection.
//! - A connection is cut only if its API server has left the route and another is ready. This takes ten seconds if the
//!   API server has sent nothing to any client in that time, and a minute otherwise. The connection is then reset, so
//!   that the client reconnects at once, to another API server. An idle connection is never cut for being idle: watches
//!   are idle.
//! - Forwarding runs on its own thread, so that traffic never delays a probe. Connections over the limit are reset.
//!   Each direction uses [`tcp_relay::RELAY_BUFFER_BYTES`] of memory only while it has bytes to forward.
//! - Until the first probe, the route that the previous process saved is used.
//!
//! [`kubeconfig`] writes the kubeconfig for operators. The engine chooses the [`ApiRoute`], which ranks the ready API
//! servers. The config key for this feature is `lifeline`.

mod dial;
mod fallback_metrics;
pub mod kubeconfig;
mod listener;
mod log_throttle;
mod tcp_relay;

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use defib_config::ClusterConfig;
use defib_engine::observation::ClusterId;
use defib_engine::state::apiserver_route::ApiRoute;
pub use fallback_metrics::describe_metrics;
use kubeconfig::KubeconfigWriter;
use listener::{FallbackListener, FallbackListenerSettings};
use tokio::sync::watch;

/// File descriptors that are reserved for the rest of the process.
const RESERVED_DESCRIPTORS: usize = 256;
/// How long new tasks wait for the tasks that they replace. An old task may be blocked on a hung disk.
const OLD_TASK_SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);

/// The API fallbacks of all clusters. They stop when this is dropped.
#[derive(Debug, Default)]
pub struct ApiFallbackProxies {
    clusters: BTreeMap<ClusterId, ClusterFallback>,
}

/// One cluster's listener and kubeconfig writer. Each survives a reload unless its own settings change.
#[derive(Debug, Default)]
struct ClusterFallback {
    listener: Option<FallbackTaskHandle<FallbackListenerSettings>>,
    kubeconfig_writer: Option<FallbackTaskHandle<KubeconfigWriter>>,
}

/// A handle to a running task and its settings. The task stops when the last clone is dropped.
#[derive(Clone, Debug)]
struct FallbackTaskHandle<Settings> {
    settings: Settings,
    route_tx: watch::Sender<ApiRoute>,
    /// Closed when the task has ended.
    task_alive_rx: watch::Receiver<()>,
}

/// A task that is not started yet.
struct PendingFallbackTask<Settings> {
    settings: Settings,
    route_rx: watch::Receiver<ApiRoute>,
    task_alive_tx: watch::Sender<()>,
}

/// The tasks that a new configuration starts and stops.
#[derive(Default)]
struct FallbackTaskChanges {
    listeners_to_start: Vec<PendingFallbackTask<FallbackListenerSettings>>,
    kubeconfig_writers_to_start: Vec<PendingFallbackTask<KubeconfigWriter>>,
    stopping_tasks: Vec<watch::Receiver<()>>,
}

impl ClusterFallback {
    fn route_senders(&self) -> impl Iterator<Item = &watch::Sender<ApiRoute>> {
        self.listener
            .iter()
            .map(|listener| &listener.route_tx)
            .chain(self.kubeconfig_writer.iter().map(|writer| &writer.route_tx))
    }

    fn alive_receivers(&self) -> impl Iterator<Item = &watch::Receiver<()>> {
        self.listener
            .iter()
            .map(|listener| &listener.task_alive_rx)
            .chain(self.kubeconfig_writer.iter().map(|writer| &writer.task_alive_rx))
    }
}

/// Returns the `old` task if its settings are unchanged. Otherwise creates a new one and adds it to `tasks`.
fn reuse_or_create<Settings: Clone + PartialEq>(
    old: Option<&FallbackTaskHandle<Settings>>,
    settings: Settings,
    route: &ApiRoute,
    tasks: &mut Vec<PendingFallbackTask<Settings>>,
) -> FallbackTaskHandle<Settings> {
    if let Some(old) = old
        && old.settings == settings
    {
        return old.clone();
    }
    let (route_tx, route_rx) = watch::channel(route.clone());
    let (task_alive_tx, task_alive_rx) = watch::channel(());
    tasks.push(PendingFallbackTask { settings: settings.clone(), route_rx, task_alive_tx });
    FallbackTaskHandle { settings, route_tx, task_alive_rx }
}

impl ApiFallbackProxies {
    /// Starts the thread that forwards connections, with the routes that the previous process saved. A failure to
    /// listen on an address is logged once and retried, and affects nothing else.
    ///
    /// # Errors
    /// The system cannot start a thread or an event loop.
    pub fn start(
        clusters: &[ClusterConfig],
        saved_routes: &BTreeMap<ClusterId, ApiRoute>,
    ) -> std::io::Result<ApiFallbackProxies> {
        ApiFallbackProxies::default().with_new_config(clusters, saved_routes)
    }

    /// Returns the API fallbacks for these clusters. A listener whose settings and nodes are unchanged keeps running,
    /// with its connections. The others stop when `self` is dropped, and the new ones start after that.
    ///
    /// # Errors
    /// As [`ApiFallbackProxies::start`].
    pub fn with_new_config(
        &self,
        clusters: &[ClusterConfig],
        saved_routes: &BTreeMap<ClusterId, ApiRoute>,
    ) -> std::io::Result<ApiFallbackProxies> {
        let mut fallbacks = ApiFallbackProxies::default();
        let mut changes = FallbackTaskChanges::default();
        let empty = ClusterFallback::default();
        for cluster in clusters.iter().filter(|cluster| cluster.api_fallback.is_some()) {
            let old = self.clusters.get(&cluster.name).unwrap_or(&empty);
            let route = old.route_senders().next().map(|route_tx| route_tx.borrow().clone());
            let route = route.or_else(|| saved_routes.get(&cluster.name).cloned()).unwrap_or_default();
            let listener = FallbackListenerSettings::from_cluster(cluster).map(|settings| {
                reuse_or_create(old.listener.as_ref(), settings, &route, &mut changes.listeners_to_start)
            });
            let kubeconfig_writer = KubeconfigWriter::new(cluster).map(|settings| {
                reuse_or_create(
                    old.kubeconfig_writer.as_ref(),
                    settings,
                    &route,
                    &mut changes.kubeconfig_writers_to_start,
                )
            });
            fallbacks.clusters.insert(cluster.name.clone(), ClusterFallback { listener, kubeconfig_writer });
        }
        if changes.listeners_to_start.is_empty() && changes.kubeconfig_writers_to_start.is_empty() {
            return Ok(fallbacks);
        }
        for (name, old) in &self.clusters {
            let new = fallbacks.clusters.get(name).unwrap_or(&empty);
            changes.stopping_tasks.extend(
                old.alive_receivers().filter(|old| !new.alive_receivers().any(|new| new.same_channel(old))).cloned(),
            );
        }
        cap_connections_to_descriptors(&mut changes.listeners_to_start);
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        std::thread::Builder::new()
            .name("lifeline".to_owned())
            .spawn(move || runtime.block_on(run_fallback_tasks(changes)))?;
        Ok(fallbacks)
    }

    /// Routes a cluster's clients along `route` from now on.
    pub fn set_route(&self, cluster: &str, route: ApiRoute) {
        let Some(fallback) = self.clusters.get(cluster) else { return };
        for route_tx in fallback.route_senders() {
            route_tx.send_replace(route.clone());
        }
    }
}

/// Lowers the connection limits if the process has too few file descriptors. Probes and the journal must always get
/// one, however many connections clients open.
fn cap_connections_to_descriptors(listeners: &mut [PendingFallbackTask<FallbackListenerSettings>]) {
    let Some(limit) = defib_system::descriptor_limit::current() else { return };
    // One for the client, and one for each server that is tried at the same time.
    let per_connection = 1 + listeners.iter().map(|listener| listener.settings.apiservers.len()).max().unwrap_or(1);
    let per_listener = limit.saturating_sub(RESERVED_DESCRIPTORS) / per_connection / listeners.len().max(1);
    for listener in listeners {
        let settings = &mut listener.settings;
        if settings.max_connections <= per_listener {
            continue;
        }
        let cluster = &settings.cluster;
        let configured = settings.max_connections;
        tracing::warn!(
            cluster,
            asked = configured,
            each = per_listener,
            limit,
            "reduced the API fallback's connection limit because the file descriptor limit is too low"
        );
        settings.max_connections = per_listener;
    }
}

/// Runs the new tasks until their senders are dropped. First waits for the old tasks, which may still hold the same
/// address or file.
async fn run_fallback_tasks(changes: FallbackTaskChanges) {
    let all_stopped = async {
        for mut old in changes.stopping_tasks {
            wait_for_senders_dropped(&mut old).await;
        }
    };
    let _ = tokio::time::timeout(OLD_TASK_SHUTDOWN_TIMEOUT, all_stopped).await;
    let mut tasks = tokio::task::JoinSet::new();
    for PendingFallbackTask { settings, route_rx, task_alive_tx } in changes.listeners_to_start {
        tasks.spawn(async move {
            listener::accept_connections(Arc::new(FallbackListener::new(settings)), route_rx).await;
            drop(task_alive_tx);
        });
    }
    for PendingFallbackTask { settings: writer, route_rx, task_alive_tx } in changes.kubeconfig_writers_to_start {
        tasks.spawn(async move {
            writer.run(route_rx).await;
            drop(task_alive_tx);
        });
    }
    tasks.join_all().await;
}

async fn wait_for_senders_dropped<T>(channel: &mut watch::Receiver<T>) {
    while channel.changed().await.is_ok() {}
}
