//! Keeps a kubeconfig for people up to date with the route. It leads through the API fallback if there is one. Without
//! one, it leads straight to a node while the VIP is dead, and to the usual server while the VIP works.
//!
//! Context, user and CA come from a kubeconfig that the operator names, and are read again each time. defib changes
//! only the server, and the name against which its certificate is checked. The file is checked whenever the route
//! changes, and every minute. It is written only if it differs. An error is reported (`nets`), and stops nothing. defib
//! never overwrites a file that it did not write.

mod file;
mod origin;
mod text;

#[cfg(test)]
mod tests;

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use defib_base::kubeconfig::MAX_BYTES;
use defib_base::sanitize::format_error_chain;
use defib_base::subsystem_health::{SubsystemHealthReporter, SubsystemKind};
use defib_config::{ClusterConfig, FallbackKubeconfig, KubernetesCredential};
use defib_engine::observation::NodeName;
use defib_engine::route::ApiRoute;
use tokio::sync::watch;

use origin::Origin;

/// How often the file is checked without a new route: somebody may have removed it, or changed its source.
const EVERY: Duration = Duration::from_secs(60);
/// How soon it is checked again after an error.
const AGAIN_AFTER: Duration = Duration::from_secs(5);

const OTHER: &str = "its server is neither the VIP nor a node, and it does not trust this cluster's CA";
const RIGHT_ONE: &str = "Name a kubeconfig of this cluster in `from`, or its context in `context`";

/// Why no kubeconfig for people was written.
#[derive(Debug, thiserror::Error)]
pub enum KubeconfigError {
    /// The source is missing, or may not be read.
    #[error("cannot read {}", .file.display())]
    Read {
        /// The source's file.
        file: PathBuf,
        /// The system's error.
        source: std::io::Error,
    },
    /// The source is not a valid kubeconfig. The text has every problem with its place, but not the lines, which may
    /// contain a key.
    #[error("{0}")]
    Content(String),
    /// The source leads to other servers, and trusts another CA. Its user must not be sent to this cluster.
    #[error("{} is for another cluster: {OTHER}. {RIGHT_ONE}", .0.display())]
    Elsewhere(PathBuf),
    /// The same, but an API server may have a certificate from another CA for the name in it. It is only a warning.
    #[error("{} may be for another cluster: {OTHER}. {RIGHT_ONE}", .0.display())]
    Doubtful(PathBuf),
    /// There is a file that defib did not write.
    #[error("{} was not written by defib; move it away, or name another file for the lifeline's kubeconfig", .0.display())]
    Foreign(PathBuf),
    /// The file cannot be written.
    #[error("cannot write {}", .file.display())]
    Write {
        /// The file, or the temporary one beside it.
        file: PathBuf,
        /// The system's error.
        source: std::io::Error,
    },
}

/// The server in the written kubeconfig.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Goal {
    /// The usual server.
    AsConfigured,
    /// This address, and the reason for people who read the file.
    There(SocketAddr, String),
}

/// Keeps one cluster's kubeconfig up to date.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Keeper {
    cluster: String,
    kubeconfig: FallbackKubeconfig,
    lifeline: Option<SocketAddr>,
    vip: Option<defib_config::VipConfig>,
    nodes: Vec<(NodeName, SocketAddr)>,
    /// Where to find the CA for a kubeconfig without a source.
    authority: Option<KubernetesCredential>,
}

impl Keeper {
    /// `None` if the cluster has no kubeconfig to write.
    pub(super) fn new(cluster: &ClusterConfig) -> Option<Keeper> {
        let lifeline = cluster.api_fallback.as_ref()?;
        let node = |node: &defib_config::NodeConfig| {
            (node.name.clone(), SocketAddr::new(node.address, cluster.ports.apiserver))
        };
        Some(Keeper {
            cluster: cluster.name.clone(),
            kubeconfig: lifeline.kubeconfig.clone()?,
            lifeline: lifeline.listen,
            vip: cluster.vip.clone(),
            nodes: cluster.nodes.iter().map(node).collect(),
            authority: cluster.kubernetes.clone(),
        })
    }

    /// Keeps the file up to date until the program ends.
    pub(super) async fn keep(self, mut routes: watch::Receiver<ApiRoute>) {
        let mut goal = None;
        let net = SubsystemHealthReporter::new(SubsystemKind::Kubeconfig, &self.cluster);
        loop {
            goal = Some(self.goal(&routes.borrow_and_update(), goal));
            let (keeper, now) = (self.clone(), goal.clone().unwrap_or(Goal::AsConfigured));
            let wrote = tokio::task::spawn_blocking(move || keeper.write(&now)).await;
            let pause = match wrote {
                Ok(Ok(())) => {
                    net.report(None);
                    EVERY
                }
                Ok(Err(error)) => {
                    let text = format_error_chain(&error);
                    if net.report(Some(text.clone())) {
                        tracing::error!(cluster = self.cluster, "no kubeconfig for people: {text}");
                    }
                    AGAIN_AFTER
                }
                Err(_) => AGAIN_AFTER,
            };
            tokio::select! {
                changed = routes.changed() => if changed.is_err() { return },
                () = tokio::time::sleep(pause) => {}
            }
        }
    }

    /// `before` is the previous server. It stays if no better one is known.
    fn goal(&self, route: &ApiRoute, before: Option<Goal>) -> Goal {
        if let Some(address) = self.lifeline {
            return Goal::There(address, "through the lifeline, which leads to a ready API server".to_owned());
        }
        let usual = self.vip.is_some() || self.kubeconfig.source.is_some();
        if usual && !route.direct {
            return Goal::AsConfigured;
        }
        let named = |name: &NodeName| self.nodes.iter().find(|(node, _)| node == name);
        match (route.ready.iter().find_map(named), before) {
            (Some((name, address)), _) if usual => {
                Goal::There(*address, format!("straight to {name}, since the VIP is dead"))
            }
            (Some((name, address)), _) => Goal::There(*address, format!("to {name}, which is ready")),
            (None, Some(before)) => before,
            (None, None) => match self.nodes.first() {
                Some((name, address)) => Goal::There(*address, format!("to {name}")),
                None => Goal::AsConfigured,
            },
        }
    }

    /// What is copied into the file, and a warning about it.
    fn origin(&self) -> Result<(Origin, Option<KubeconfigError>), KubeconfigError> {
        let bare = || Origin::bare(&self.cluster, self.vip.as_ref(), &self.nodes, self.authority.as_ref());
        let Some(from) = &self.kubeconfig.source else { return Ok((bare()?, None)) };
        let origin = Origin::read(from, self.kubeconfig.context.as_deref())?;
        let address = origin.host().and_then(|host| host.parse::<IpAddr>().ok()).map(|address| address.to_canonical());
        let vip = self.vip.as_ref().and_then(defib_config::VipConfig::socket_addr);
        let mut own = self.nodes.iter().map(|(_, node)| *node).chain(vip).chain(self.lifeline);
        if own.any(|own| Some(own.ip()) == address) {
            return Ok((origin, None));
        }
        let (ours, theirs) = (bare().map(|bare| bare.authorities()).unwrap_or_default(), origin.authorities());
        if ours.is_empty() || ours.iter().any(|one| theirs.contains(one)) {
            return Ok((origin, None));
        }
        let by_name = address.is_none() || origin.names_server() || self.kubeconfig.server_name.is_some();
        if by_name || theirs.is_empty() {
            return Ok((origin, Some(KubeconfigError::Doubtful(from.clone()))));
        }
        Err(KubeconfigError::Elsewhere(from.clone()))
    }

    /// Writes the file, unless it is up to date.
    fn write(&self, goal: &Goal) -> Result<(), KubeconfigError> {
        let (mut origin, _) = self.origin()?;
        if let Some(name) = &self.kubeconfig.server_name {
            origin.check_against(name);
        }
        let why = match goal {
            Goal::AsConfigured => "as configured",
            Goal::There(address, why) => {
                if let Some(usual) = origin.host().filter(|_| !origin.names_server()) {
                    origin.check_against(&usual);
                }
                origin.lead_to(*address);
                why
            }
        };
        let head = format!("{} for the cluster {}: leads {why}. Changes are written over.\n", file::MARK, self.cluster);
        file::keep(&self.kubeconfig.file, &(head + &origin.text()))
    }
}

/// The problem with the source of the written kubeconfig; `None` if it is valid, or if none is named.
#[must_use]
pub fn fault(cluster: &ClusterConfig) -> Option<KubeconfigError> {
    let keeper = Keeper::new(cluster).filter(|keeper| keeper.kubeconfig.source.is_some())?;
    keeper.origin().map_or_else(Some, |(_, warning)| warning)
}

/// Why the kubeconfig could not be written, as far as that shows without writing; `None` if nothing shows.
#[must_use]
pub fn obstacle(cluster: &ClusterConfig) -> Option<KubeconfigError> {
    file::obstacle(&cluster.api_fallback.as_ref()?.kubeconfig.as_ref()?.file)
}
