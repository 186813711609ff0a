//! The API fallback: a local address that works whatever happens to the VIP. It forwards each connection directly to
//! the best ready API server, so the loss of the VIP does not hurt connected clients.
//!
//! Bytes are forwarded unchanged. TLS is between the client and the API server: this code cannot read it, and neither
//! needs nor adds credentials. It promises:
//!
//! - A new connection goes to the first API server of the [`ApiRoute`] that accepts it. If one is slow to answer,
//!   others are tried at the same time. API servers that are not ready are tried last: a running one can best say
//!   itself what is wrong. If none accepts within [`dial::WITHIN`], the connection is reset, and `kubectl get` tries
//!   again by itself.
//! - The client must send its first bytes within ten seconds. Otherwise the connection ends before any API server sees
//!   it.
//! - A connection is cut only if its API server has been given up while another is ready. This takes ten seconds if the
//!   API server has sent nothing to any client in that time, and a minute otherwise. The connection is then reset, so
//!   that the client reconnects at once, to another API server. An idle connection is never cut for being idle: watches
//!   are idle.
//! - It runs on its own thread, so that no amount of traffic delays a probe. The number of connections is limited (one
//!   more is reset). Each direction uses [`relay::CHUNK`] of memory while it has bytes to forward, and none otherwise.
//! - Before the first probe it uses the route of the process before.
//!
//! [`kubeconfig`] writes the file for people. Left out: the choice of the route (the engine's [`ApiRoute`]).

mod dial;
mod figures;
pub mod kubeconfig;
mod line;
mod relay;
mod tally;

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use defib_config::ClusterConfig;
use defib_engine::observation::ClusterId;
use defib_engine::route::ApiRoute;
use tokio::sync::watch;

pub use figures::describe_metrics;
use kubeconfig::Keeper;
use line::{Line, Plan};

/// File descriptors that are reserved for the rest of the program.
const DESCRIPTORS_FOR_US: usize = 256;
/// How long new tasks wait for the end of those that they replace. An old one may wait for a disk that hangs.
const ENDS_WITHIN: Duration = Duration::from_secs(1);

/// The API fallbacks of all clusters. They end when this is dropped.
#[derive(Debug, Default)]
pub struct Lifelines {
    lines: BTreeMap<ClusterId, Parts>,
}

/// One cluster's listener and kubeconfig. Each goes on through a reload unless its own settings change.
#[derive(Debug, Default)]
struct Parts {
    line: Option<Running<Plan>>,
    keeper: Option<Running<Keeper>>,
}

/// A task with its settings. It ends with the last copy of this.
#[derive(Clone, Debug)]
struct Running<Settings> {
    settings: Settings,
    routes: watch::Sender<ApiRoute>,
    /// Closed when the task has ended.
    runs: watch::Receiver<()>,
}

/// A task that is not started yet.
struct Task<Settings> {
    settings: Settings,
    routes: watch::Receiver<ApiRoute>,
    runs: watch::Sender<()>,
}

/// The tasks that a configuration starts, and those that it ends.
#[derive(Default)]
struct Change {
    lines: Vec<Task<Plan>>,
    keepers: Vec<Task<Keeper>>,
    ending: Vec<watch::Receiver<()>>,
}

impl Parts {
    fn routes(&self) -> impl Iterator<Item = &watch::Sender<ApiRoute>> {
        self.line.iter().map(|line| &line.routes).chain(self.keeper.iter().map(|keeper| &keeper.routes))
    }

    fn runs(&self) -> impl Iterator<Item = &watch::Receiver<()>> {
        self.line.iter().map(|line| &line.runs).chain(self.keeper.iter().map(|keeper| &keeper.runs))
    }
}

/// The `old` task if its settings are the same. Otherwise a new one, which is added to `tasks`.
fn kept<Settings: Clone + PartialEq>(
    old: Option<&Running<Settings>>,
    settings: Settings,
    route: &ApiRoute,
    tasks: &mut Vec<Task<Settings>>,
) -> Running<Settings> {
    old.filter(|old| old.settings == settings).cloned().unwrap_or_else(|| {
        let (routes, runs) = (watch::channel(route.clone()), watch::channel(()));
        tasks.push(Task { settings: settings.clone(), routes: routes.1, runs: runs.0 });
        Running { settings, routes: routes.0, runs: runs.1 }
    })
}

impl Lifelines {
    /// Starts the thread that forwards connections, with the routes that an earlier process left. If it cannot listen
    /// on an address, that is logged once and tried again. Nothing else stops.
    ///
    /// # Errors
    /// The system cannot start a thread or an event loop.
    pub fn start(clusters: &[ClusterConfig], saved: &BTreeMap<ClusterId, ApiRoute>) -> std::io::Result<Lifelines> {
        Lifelines::default().settled(clusters, saved)
    }

    /// The API fallbacks for these clusters. A listener whose own settings and nodes are the same continues, with its
    /// connections. The others end when `self` is dropped, and the new ones begin after that.
    ///
    /// # Errors
    /// As [`Lifelines::start`].
    pub fn settled(
        &self,
        clusters: &[ClusterConfig],
        saved: &BTreeMap<ClusterId, ApiRoute>,
    ) -> std::io::Result<Lifelines> {
        let (mut lifelines, mut change, none) = (Lifelines::default(), Change::default(), Parts::default());
        for cluster in clusters.iter().filter(|cluster| cluster.api_fallback.is_some()) {
            let old = self.lines.get(&cluster.name).unwrap_or(&none);
            let route = old.routes().next().map(|routes| routes.borrow().clone());
            let route = route.or_else(|| saved.get(&cluster.name).cloned()).unwrap_or_default();
            let line = Plan::of(cluster).map(|plan| kept(old.line.as_ref(), plan, &route, &mut change.lines));
            let keeper = Keeper::new(cluster).map(|new| kept(old.keeper.as_ref(), new, &route, &mut change.keepers));
            lifelines.lines.insert(cluster.name.clone(), Parts { line, keeper });
        }
        if change.lines.is_empty() && change.keepers.is_empty() {
            return Ok(lifelines);
        }
        for (name, old) in &self.lines {
            let new = lifelines.lines.get(name).unwrap_or(&none);
            change.ending.extend(old.runs().filter(|old| !new.runs().any(|new| new.same_channel(old))).cloned());
        }
        within_descriptors(&mut change.lines);
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        std::thread::Builder::new().name("lifeline".to_owned()).spawn(move || runtime.block_on(carry(change)))?;
        Ok(lifelines)
    }

    /// Sends a cluster's clients this way from now on.
    pub fn lead(&self, cluster: &str, route: ApiRoute) {
        for routes in self.lines.get(cluster).into_iter().flat_map(Parts::routes) {
            routes.send_replace(route.clone());
        }
    }
}

/// Lowers the connection limits if the process has too few file descriptors. Probes and the journal must always get
/// one, however many connections people open.
fn within_descriptors(lines: &mut [Task<Plan>]) {
    let Some(limit) = descriptors() else { return };
    // One for the client, and one for each server that is tried at the same time.
    let at_once = 1 + lines.iter().map(|line| line.settings.servers.len()).max().unwrap_or(1);
    let each = limit.saturating_sub(DESCRIPTORS_FOR_US) / at_once / lines.len().max(1);
    for plan in lines.iter_mut().map(|line| &mut line.settings).filter(|plan| plan.connections > each) {
        let (cluster, asked) = (&plan.cluster, plan.connections);
        tracing::warn!(cluster, asked, each, limit, "the lifeline takes fewer connections: too few file descriptors");
        plan.connections = each;
    }
}

/// How many files this process may open; `None` if the system does not report it.
fn descriptors() -> Option<usize> {
    let limits = std::fs::read_to_string("/proc/self/limits").ok()?;
    let line = limits.lines().find_map(|line| line.strip_prefix("Max open files"))?;
    line.split_whitespace().next()?.parse().ok()
}

/// Runs the new tasks until their senders are gone. An old task may have the address or the file of a new one.
async fn carry(Change { lines, keepers, ending }: Change) {
    let all_ended = async {
        for mut old in ending {
            ended(&mut old).await;
        }
    };
    let _ = tokio::time::timeout(ENDS_WITHIN, all_ended).await;
    let mut tasks = tokio::task::JoinSet::new();
    for Task { settings, routes, runs } in lines {
        tasks.spawn(async move {
            line::serve(Arc::new(Line::new(settings)), routes).await;
            drop(runs);
        });
    }
    for Task { settings, routes, runs } in keepers {
        tasks.spawn(async move {
            settings.keep(routes).await;
            drop(runs);
        });
    }
    tasks.join_all().await;
}

/// Waits until the senders are gone.
async fn ended<T>(channel: &mut watch::Receiver<T>) {
    while channel.changed().await.is_ok() {}
}
