//! Selects the cluster's context in a kubeconfig, and detects whether its server is a proxy.
//!
//! A kubeconfig that was not passed explicitly supplies only its server address, never its credential, and only if a
//! context or its cluster has the cluster's name.

use std::path::{Path, PathBuf};

use defib_clusters::client::talos::TalosEndpoint;
use defib_formats::yaml::{YamlErrors, YamlReader};
use defib_formats::{kubeconfig, yaml};

use super::template::sanitize_cluster_name;
use super::{path_in_home_dir, print_error};

#[derive(Debug)]
pub(super) struct SelectedKubeContext {
    pub(super) name: String,
    /// The context or its cluster has the name of the talosconfig's cluster.
    name_matches: bool,
    /// The API server's host and port (`TalosEndpoint` is reused for its parser). `Ok(None)` if missing or invalid.
    pub(super) server: Result<Option<TalosEndpoint>, ProxiedServerError>,
}

/// The evidence that a server is a proxy or a tunnel.
#[derive(Clone, Copy, Debug, thiserror::Error)]
pub(super) enum ProxiedServerError {
    /// As with Rancher.
    #[error("its server URL has a path")]
    UrlPath,
    #[error("it sets {0}")]
    ProxySetting(&'static str),
    /// As with Omni. A Talos cluster's own API servers have a private CA.
    #[error("it has neither a cluster CA nor a client certificate")]
    PublicCa,
}

impl SelectedKubeContext {
    /// Returns the server unless it is a proxy. Prints what the user should verify.
    pub(super) fn server_address_unless_proxied(&self) -> Option<TalosEndpoint> {
        let name = self.name.escape_debug();
        if !self.name_matches {
            print_error(&format!(
                "defib: no kubeconfig context matches the cluster name; using the current context {name}"
            ));
        }
        self.server.clone().unwrap_or_else(|proxy| {
            print_error(&format!("defib: context {name} points to a proxy rather than the VIP ({proxy})"));
            None
        })
    }
}

/// The context of `cluster` in the kubeconfigs that `kubectl` would read.
pub(super) fn context_from_default_kubeconfigs(cluster: &str) -> Option<SelectedKubeContext> {
    let files: Vec<PathBuf> = match std::env::var_os("KUBECONFIG").filter(|files| !files.is_empty()) {
        Some(files) => std::env::split_paths(&files).collect(),
        None => path_in_home_dir(".kube/config").into_iter().collect(),
    };
    let contexts = files.iter().filter_map(|file| read_cluster_context(file, cluster).ok());
    contexts.filter(|context| context.name_matches).min_by_key(|context| context.server.is_err())
}

/// The context of `cluster`, or else the current context. Among several matches, prefers an unproxied context, then the
/// current context.
pub(super) fn read_cluster_context(file: &Path, cluster: &str) -> Result<SelectedKubeContext, YamlErrors> {
    let source = yaml::read_text_file(file, kubeconfig::MAX_KUBECONFIG_BYTES)?;
    let reader = YamlReader::new(file, &source);
    let cluster = sanitize_cluster_name(cluster);
    let selected = yaml::parse_yaml(&reader).and_then(|root| {
        let rank = |candidate: &&str| {
            // The problems of a context that is not chosen are not reported.
            let context = kubeconfig::resolve_context(&YamlReader::new(file, ""), &root, Some(candidate));
            let is_direct = context.is_some_and(|context| server_endpoint(&context).is_ok());
            (!is_direct, root.get_str("current-context") != Some(candidate))
        };
        let matches = |(context, context_cluster): &(&str, Option<&str>)| {
            sanitize_cluster_name(context) == cluster
                || context_cluster.is_some_and(|context_cluster| sanitize_cluster_name(context_cluster) == cluster)
        };
        let chosen = kubeconfig::list_contexts(&root).filter(matches).map(|(context, _)| context).min_by_key(rank);
        let context = kubeconfig::resolve_context(&reader, &root, chosen)?;
        Some(SelectedKubeContext {
            name: context.name.to_owned(),
            name_matches: chosen.is_some(),
            server: server_endpoint(&context),
        })
    });
    reader.into_result(selected)
}

fn server_endpoint(context: &kubeconfig::KubeconfigContext<'_>) -> Result<Option<TalosEndpoint>, ProxiedServerError> {
    let (_, cluster) = context.cluster;
    let Some(url) = cluster.get_str("server") else { return Ok(None) };
    if url.split_once("://").map_or(url, |(_, rest)| rest).trim_end_matches('/').contains('/') {
        return Err(ProxiedServerError::UrlPath);
    }
    if let Some(key) = ["proxy-url", "tls-server-name"].into_iter().find(|key| cluster.get(key).is_some()) {
        return Err(ProxiedServerError::ProxySetting(key));
    }
    let has_any = |node: &yaml::YamlNode, keys: &[&str]| keys.iter().any(|key| node.get(key).is_some());
    let has_ca = has_any(cluster, &["certificate-authority", "certificate-authority-data"]);
    let is_unverified = cluster.get_str("insecure-skip-tls-verify").and_then(kubeconfig::parse_bool) == Some(true);
    let has_token = context.user.is_some_and(|(_, user)| has_any(user, &["exec", "token", "tokenFile"]));
    if has_token && !has_ca && !is_unverified {
        return Err(ProxiedServerError::PublicCa);
    }
    Ok(TalosEndpoint::parse(url))
}
