//! Chooses the cluster's context in a kubeconfig, and decides whether its server is the cluster's own.
//!
//! A kubeconfig that nobody named gives only its server's address, never its credential, and only if a context or its
//! cluster has the cluster's name.

use std::path::{Path, PathBuf};

use super::text::name;
use super::{error_line, home};
use crate::client::talos::TalosEndpoint;
use crate::kubeconfig;
use crate::yaml::{self, YamlErrors, YamlReader};

/// A context of a kubeconfig.
#[derive(Debug)]
pub(super) struct Context {
    pub(super) name: String,
    /// It or its cluster has the name of the talosconfig's cluster.
    matches: bool,
    /// `None`: it has no valid server.
    pub(super) server: Result<Option<TalosEndpoint>, Proxy>,
}

/// What shows that a server is a proxy or a tunnel.
#[derive(Clone, Copy, Debug, thiserror::Error)]
pub(super) enum Proxy {
    /// As with Rancher.
    #[error("its server has a path")]
    Path,
    #[error("it has {0}")]
    Key(&'static str),
    /// As with Omni. A Talos cluster's own API servers have a private CA.
    #[error("it has neither the cluster's CA nor a client certificate")]
    PublicCa,
}

impl Context {
    /// Its server, unless that is a proxy. Prints what the user should verify.
    pub(super) fn direct_server(&self) -> Option<TalosEndpoint> {
        let name = self.name.escape_debug();
        if !self.matches {
            error_line(&format!("defib: no context has the cluster's name, so the current context {name} is taken"));
        }
        self.server.clone().unwrap_or_else(|proxy| {
            error_line(&format!("defib: the context {name} leads to a proxy, which is not the VIP: {proxy}"));
            None
        })
    }
}

/// The context of `cluster` in the kubeconfigs that `kubectl` would read.
pub(super) fn usual(cluster: &str) -> Option<Context> {
    let files: Vec<PathBuf> = match std::env::var_os("KUBECONFIG").filter(|files| !files.is_empty()) {
        Some(files) => std::env::split_paths(&files).collect(),
        None => home(".kube/config").into_iter().collect(),
    };
    let contexts = files.iter().filter_map(|file| read(file, cluster).ok());
    contexts.filter(|context| context.matches).min_by_key(|context| context.server.is_err())
}

/// The context of `cluster`, or else the current context. Of several, a direct one is preferred, then the current one.
pub(super) fn read(file: &Path, cluster: &str) -> Result<Context, YamlErrors> {
    let source = yaml::read_text(file, kubeconfig::MAX_BYTES)?;
    let (walk, cluster) = (YamlReader::new(file, &source), name(cluster));
    let found = yaml::parse(&walk).and_then(|root| {
        let rank = |candidate: &&str| {
            // The problems of a context that is not chosen are not reported.
            let context = kubeconfig::resolve_context(&YamlReader::new(file, ""), &root, Some(candidate));
            let is_direct = context.is_some_and(|context| server(&context).is_ok());
            (!is_direct, root.get_str("current-context") != Some(candidate))
        };
        let matches = |(context, its_cluster): &(&str, Option<&str>)| {
            name(context) == cluster || its_cluster.is_some_and(|its_cluster| name(its_cluster) == cluster)
        };
        let chosen = kubeconfig::list_contexts(&root).filter(matches).map(|(context, _)| context).min_by_key(rank);
        let context = kubeconfig::resolve_context(&walk, &root, chosen)?;
        Some(Context { name: context.name.to_owned(), matches: chosen.is_some(), server: server(&context) })
    });
    walk.finish(found)
}

fn server(context: &kubeconfig::KubeconfigContext<'_>) -> Result<Option<TalosEndpoint>, Proxy> {
    let (_, cluster) = context.cluster;
    let Some(url) = cluster.get_str("server") else { return Ok(None) };
    if url.split_once("://").map_or(url, |(_, rest)| rest).trim_end_matches('/').contains('/') {
        return Err(Proxy::Path);
    }
    if let Some(key) = ["proxy-url", "tls-server-name"].into_iter().find(|key| cluster.get(key).is_some()) {
        return Err(Proxy::Key(key));
    }
    let has_any = |node: &yaml::YamlNode, keys: &[&str]| keys.iter().any(|key| node.get(key).is_some());
    let has_ca = has_any(cluster, &["certificate-authority", "certificate-authority-data"]);
    let is_unverified = cluster.get_str("insecure-skip-tls-verify").and_then(kubeconfig::parse_bool) == Some(true);
    let has_token = context.user.is_some_and(|(_, user)| has_any(user, &["exec", "token", "tokenFile"]));
    if has_token && !has_ca && !is_unverified {
        return Err(Proxy::PublicCa);
    }
    Ok(TalosEndpoint::parse(url))
}
