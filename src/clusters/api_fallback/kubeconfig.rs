//! Keeps a kubeconfig for operators in sync with the route. It points to the API fallback if there is one. Otherwise it
//! points directly to a node while the VIP is down, and to the usual server while the VIP works.
//!
//! The context, user and CA come from a source kubeconfig that the operator names, and are reread each time. defib
//! changes only the server and the name that its certificate is verified against. The file is checked whenever the
//! route changes and every minute, and is written only if it differs. An error is reported as subsystem health and
//! stops nothing. defib never overwrites a file that it did not write.
//!
//! The *route* ranks the ready API servers and says whether to bypass the VIP. The *API fallback* is defib's local TCP
//! proxy to the best of them (`lifeline` in the configuration).

mod atomic_file;
mod source_context;
mod yaml_emitter;

#[cfg(test)]
mod tests;

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use defib_config::{ClusterConfig, FallbackKubeconfigSettings, KubernetesCredential};
use defib_engine::observation::NodeName;
use defib_engine::state::apiserver_route::ApiRoute;
use defib_formats::kubeconfig::MAX_KUBECONFIG_BYTES;
use defib_formats::sanitize::format_error_chain;
use defib_system::subsystem_health::{SubsystemHealthReporter, SubsystemKind};
use source_context::SourceKubeconfigContext;
use tokio::sync::watch;

/// How often the file is checked without a new route: somebody may have removed it, or changed its source.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// How soon it is checked again after an error.
const RETRY_DELAY: Duration = Duration::from_secs(5);

const OTHER_CLUSTER_REASON: &str = "its server is neither the VIP nor a node, and it does not trust this cluster's CA";
const OTHER_CLUSTER_HINT: &str =
    "Set `from` to a kubeconfig for this cluster, or set `context` to this cluster's context";

/// Why the kubeconfig for operators was not written.
#[derive(Debug, thiserror::Error)]
pub enum FallbackKubeconfigError {
    /// The source is missing, or may not be read.
    #[error("cannot read \"{}\"", .file.display())]
    ReadSource {
        /// The source's file.
        file: PathBuf,
        /// The system's error.
        source: std::io::Error,
    },
    /// The source is not a valid kubeconfig. The message lists every problem with its position, but omits the lines,
    /// which may contain a key.
    #[error("{0}")]
    InvalidSource(String),
    /// The source points to other servers and trusts another CA. Its user's credential must not be sent to this
    /// cluster.
    #[error("{} is for a different cluster ({OTHER_CLUSTER_REASON}). {OTHER_CLUSTER_HINT}", .0.display())]
    WrongCluster(PathBuf),
    /// Like `WrongCluster`, but an API server may have a certificate from another CA for the source's server name. Only
    /// a warning.
    #[error("{} may be for a different cluster ({OTHER_CLUSTER_REASON}). {OTHER_CLUSTER_HINT}", .0.display())]
    PossiblyWrongCluster(PathBuf),
    /// There is a file that defib did not write.
    #[error("refusing to overwrite {} because defib did not create it; move the file or change \
             `lifeline.kubeconfig.file`", .0.display())]
    NotWrittenByDefib(PathBuf),
    /// The file cannot be written.
    #[error("cannot write {}", .file.display())]
    WriteDestination {
        /// The file, or the temporary one beside it.
        file: PathBuf,
        /// The system's error.
        source: std::io::Error,
    },
}

/// The server in the written kubeconfig.
#[derive(Clone, Debug, PartialEq, Eq)]
enum KubeconfigServerChoice {
    /// The server of the source kubeconfig, or the VIP if there is no source.
    UsualEndpoint,
    /// This address, with an explanation for the file's header comment.
    Address(SocketAddr, String),
}

/// Keeps one cluster's kubeconfig up to date.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct KubeconfigWriter {
    cluster: String,
    kubeconfig: FallbackKubeconfigSettings,
    fallback_address: Option<SocketAddr>,
    vip: Option<defib_config::VipConfig>,
    nodes: Vec<(NodeName, SocketAddr)>,
    /// Where to find the CA for a kubeconfig without a source.
    ca_source: Option<KubernetesCredential>,
}

impl KubeconfigWriter {
    /// `None` if the cluster has no kubeconfig to write.
    pub(super) fn new(cluster: &ClusterConfig) -> Option<KubeconfigWriter> {
        let fallback = cluster.api_fallback.as_ref()?;
        let node = |node: &defib_config::NodeConfig| {
            (node.name.clone(), SocketAddr::new(node.address, cluster.ports.apiserver))
        };
        Some(KubeconfigWriter {
            cluster: cluster.name.clone(),
            kubeconfig: fallback.kubeconfig.clone()?,
            fallback_address: fallback.listen_address,
            vip: cluster.vip.clone(),
            nodes: cluster.apiserver_nodes().map(node).collect(),
            ca_source: cluster.kubernetes_credential.clone(),
        })
    }

    /// Keeps the file up to date until the route sender is dropped.
    pub(super) async fn run(self, mut routes: watch::Receiver<ApiRoute>) {
        let mut previous_server = None;
        let health = SubsystemHealthReporter::new(SubsystemKind::FallbackKubeconfig, &self.cluster);
        loop {
            let server = self.choose_server(&routes.borrow_and_update(), previous_server);
            previous_server = Some(server.clone());
            let writer = self.clone();
            let result = tokio::task::spawn_blocking(move || writer.write_if_outdated(&server)).await;
            let delay = match result {
                Ok(Ok(())) => {
                    health.set_failure_reason(None);
                    CHECK_INTERVAL
                }
                Ok(Err(error)) => {
                    let text = format_error_chain(&error);
                    if health.set_failure_reason(Some(text.clone())) {
                        tracing::error!(cluster = self.cluster, "failed to write the API fallback kubeconfig: {text}");
                    }
                    RETRY_DELAY
                }
                Err(_) => RETRY_DELAY,
            };
            tokio::select! {
                changed = routes.changed() => if changed.is_err() { return },
                () = tokio::time::sleep(delay) => {}
            }
        }
    }

    /// Chooses the server. Keeps `previous` if no better one is known.
    fn choose_server(&self, route: &ApiRoute, previous: Option<KubeconfigServerChoice>) -> KubeconfigServerChoice {
        if let Some(address) = self.fallback_address {
            return KubeconfigServerChoice::Address(
                address,
                "through the API fallback, which forwards to a ready API server".to_owned(),
            );
        }
        let has_usual_server = self.vip.is_some() || self.kubeconfig.source_file.is_some();
        if has_usual_server && !route.bypasses_vip {
            return KubeconfigServerChoice::UsualEndpoint;
        }
        let find_node = |name: &NodeName| self.nodes.iter().find(|(node, _)| node == name);
        match (route.ready_apiserver_nodes.iter().find_map(find_node), previous) {
            (Some((name, address)), _) if has_usual_server => {
                KubeconfigServerChoice::Address(*address, format!("directly to {name} because the VIP is down"))
            }
            (Some((name, address)), _) => {
                KubeconfigServerChoice::Address(*address, format!("to {name}, which is ready"))
            }
            (None, Some(previous)) => previous,
            (None, None) => match self.nodes.first() {
                Some((name, address)) => KubeconfigServerChoice::Address(*address, format!("to {name}")),
                None => KubeconfigServerChoice::UsualEndpoint,
            },
        }
    }

    /// Loads the context to copy into the file, with an optional warning about it.
    fn load_source(
        &self,
    ) -> Result<(SourceKubeconfigContext, Option<FallbackKubeconfigError>), FallbackKubeconfigError> {
        let context_without_user = || {
            SourceKubeconfigContext::without_user(
                &self.cluster,
                self.vip.as_ref(),
                &self.nodes,
                self.ca_source.as_ref(),
            )
        };
        let Some(source_file) = &self.kubeconfig.source_file else { return Ok((context_without_user()?, None)) };
        let source = SourceKubeconfigContext::read(source_file, self.kubeconfig.source_context.as_deref())?;
        // The source belongs to this cluster if its server is one of the cluster's addresses, or if it trusts its CA.
        let address =
            source.server_host().and_then(|host| host.parse::<IpAddr>().ok()).map(|address| address.to_canonical());
        let vip = self.vip.as_ref().and_then(defib_config::VipConfig::socket_addr);
        let mut known_addresses = self.nodes.iter().map(|(_, node)| *node).chain(vip).chain(self.fallback_address);
        if known_addresses.any(|known| Some(known.ip()) == address) {
            return Ok((source, None));
        }
        let cluster_cas = context_without_user().map(|context| context.ca_public_keys()).unwrap_or_default();
        let source_cas = source.ca_public_keys();
        if cluster_cas.is_empty() || cluster_cas.iter().any(|key| source_cas.contains(key)) {
            return Ok((source, None));
        }
        let is_verified_by_name =
            address.is_none() || source.has_tls_server_name() || self.kubeconfig.tls_server_name.is_some();
        if is_verified_by_name || source_cas.is_empty() {
            return Ok((source, Some(FallbackKubeconfigError::PossiblyWrongCluster(source_file.clone()))));
        }
        Err(FallbackKubeconfigError::WrongCluster(source_file.clone()))
    }

    /// Writes the file, unless it is up to date.
    fn write_if_outdated(&self, server: &KubeconfigServerChoice) -> Result<(), FallbackKubeconfigError> {
        let (mut source, _) = self.load_source()?;
        if let Some(name) = &self.kubeconfig.tls_server_name {
            source.set_tls_server_name(name);
        }
        let explanation = match server {
            KubeconfigServerChoice::UsualEndpoint => "as configured",
            KubeconfigServerChoice::Address(address, explanation) => {
                if let Some(usual_host) = source.server_host()
                    && !source.has_tls_server_name()
                {
                    source.set_tls_server_name(&usual_host);
                }
                source.set_server(*address);
                explanation
            }
        };
        let header = format!(
            "{} for cluster \"{}\". Connects {explanation}. Manual changes will be overwritten.\n",
            atomic_file::WRITTEN_BY_DEFIB_HEADER,
            self.cluster
        );
        atomic_file::write_if_changed(&self.kubeconfig.output_file, &(header + &source.to_yaml()))
    }
}

/// Returns the problem with the source kubeconfig, or `None` if it is valid or not configured.
pub fn source_kubeconfig_error(cluster: &ClusterConfig) -> Option<FallbackKubeconfigError> {
    let writer = KubeconfigWriter::new(cluster)?;
    let has_source = writer.kubeconfig.source_file.is_some();
    if !has_source {
        return None;
    }
    match writer.load_source() {
        Ok((_, warning)) => warning,
        Err(error) => Some(error),
    }
}

/// Returns why the kubeconfig cannot be written, as far as that is detectable without writing.
pub fn kubeconfig_destination_error(cluster: &ClusterConfig) -> Option<FallbackKubeconfigError> {
    atomic_file::predict_write_error(&cluster.api_fallback.as_ref()?.kubeconfig.as_ref()?.output_file)
}
