//! `--kubeconfig`, `--context` and `--node`: select a cluster as `kubectl` does, and discover its control plane.

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::num::NonZeroU16;
use std::path::{Path, PathBuf};
use std::time::Duration;

use defib_clusters::client::kubectl::{KubectlClient, KubectlError, kubeconfig_files};
use defib_clusters::discovery::cache::DiscoveryCache;
use defib_clusters::discovery::{self, DiscoveredCluster, UserSpecifiedNode};
use defib_config::KubeconfigSelection;
use defib_config::MAX_CONTROL_PLANE_NODES;
use defib_system::clock::Clock;
use defib_transport::dns::resolve_host;

use super::invocation::program_name;
use super::{CliExit, print_error, report_usage_error, shell_quote};

const NODE_LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Clone, Debug, Default, clap::Args)]
pub(super) struct KubeconfigArgs {
    /// Use this kubeconfig instead of defib.yaml. If there is no defib.yaml, defaults to KUBECONFIG or ~/.kube/config
    #[arg(long, value_name = "FILE")]
    pub(super) kubeconfig: Option<PathBuf>,
    /// Use this kubeconfig context instead of defib.yaml. If there is no defib.yaml, defaults to the current context
    #[arg(long, value_name = "NAME")]
    pub(super) context: Option<String>,
    /// Control plane node to probe directly using your kubeconfig, as HOST or HOST:PORT (can be repeated)
    #[arg(long = "node", value_name = "ADDRESS", value_parser = NodeArgument::parse)]
    pub(super) nodes: Vec<NodeArgument>,
}

/// The value of `--node`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct NodeArgument {
    /// An IP address without brackets, or a host name.
    host: String,
    port: Option<u16>,
}

impl NodeArgument {
    pub(super) fn parse(text: &str) -> Result<NodeArgument, String> {
        let invalid = || "expected an address such as 192.0.2.1, 192.0.2.1:6443 or cp1.example.org".to_owned();
        let (host, port) = match text.rsplit_once(':') {
            Some((host, port)) if text.parse::<IpAddr>().is_err() && !text.ends_with(']') => {
                (host, Some(port.parse::<NonZeroU16>().map_err(|_| invalid())?.get()))
            }
            _ => (text, None),
        };
        let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
        let is_valid = match host.parse::<IpAddr>() {
            Ok(address) => !address.is_unspecified() && !address.is_multicast(),
            // A mistyped IP address is not a host name.
            Err(_) => {
                host.chars().all(|letter| letter.is_ascii_alphanumeric() || matches!(letter, '.' | '-'))
                    && host.contains(|letter: char| letter.is_ascii_alphabetic())
            }
        };
        if is_valid { Ok(NodeArgument { host: host.to_ascii_lowercase(), port }) } else { Err(invalid()) }
    }

    async fn resolve(&self) -> Result<UserSpecifiedNode, String> {
        let host = &self.host;
        let any_port = 0;
        let lookup = tokio::time::timeout(NODE_LOOKUP_TIMEOUT, resolve_host(host, any_port)).await;
        let addresses = lookup.unwrap_or_else(|elapsed| Err(elapsed.into()));
        let addresses = addresses.map_err(|error| format!("cannot resolve --node {host} ({error})"))?;
        let preferred = addresses.iter().map(SocketAddr::ip).min_by_key(IpAddr::is_ipv6);
        Ok(UserSpecifiedNode {
            host_name: if host.parse::<IpAddr>().is_ok() { None } else { Some(host.clone()) },
            address: preferred.ok_or_else(|| format!("--node {host} has no address"))?.to_canonical(),
            apiserver_port: self.port,
        })
    }
}

impl fmt::Display for NodeArgument {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.port {
            Some(port) if self.host.contains(':') => write!(f, "[{}]:{port}", self.host),
            Some(port) => write!(f, "{}:{port}", self.host),
            None => f.write_str(&self.host),
        }
    }
}

impl KubeconfigArgs {
    pub(super) fn has_any_flag(&self) -> bool {
        self.kubeconfig.is_some() || self.context.is_some() || !self.nodes.is_empty()
    }

    /// Returns the kubeconfig files and the context that the flags select.
    pub(super) fn selection(&self) -> KubeconfigSelection {
        let files = kubeconfig_files(self.kubeconfig.as_deref());
        KubeconfigSelection {
            files,
            context: self.context.clone(),
            kubectl_flags: self.kubectl_flags(),
            has_talosconfig: super::init::default_talosconfig().is_some(),
            ..Default::default()
        }
    }

    /// An inaccessible file counts as existing, so that the error says why it cannot be read.
    pub(super) fn has_kubeconfig_file(&self) -> bool {
        self.selection().files.iter().any(|file| !matches!(file.try_exists(), Ok(false)))
    }

    /// Returns the error that names the kubeconfig files, if none of them exists.
    pub(super) fn missing_kubeconfig_error(&self) -> Option<KubectlError> {
        if self.has_kubeconfig_file() { None } else { Some(KubectlError::NotFound(self.selection().files)) }
    }

    /// Returns the flags that select the same cluster in `kubectl`, each after a space.
    fn kubectl_flags(&self) -> String {
        let file = self.kubeconfig.iter().map(|file| format!(" --kubeconfig {}", shell_quote(file)));
        let context = self.context.iter().map(|name| format!(" --context {}", shell_quote(Path::new(name))));
        file.chain(context).collect()
    }

    /// Returns the command line that invokes defib for the same cluster.
    pub(super) fn command_prefix(&self) -> String {
        let nodes = self.nodes.iter().map(|node| format!(" --node {}", shell_quote(Path::new(&node.to_string()))));
        format!("{}{}{}", program_name(), self.kubectl_flags(), nodes.collect::<String>())
    }

    /// Loads the kubeconfig, discovers its cluster, and remembers the nodes. Blocks while an exec plugin runs.
    pub(super) async fn discover_cluster(&self) -> Result<(KubectlClient, DiscoveredCluster), CliExit> {
        let usage_error = |error: &dyn fmt::Display| report_usage_error(&error.to_string());
        let explicit_nodes = self.resolve_nodes().await.map_err(|error| usage_error(&error))?;
        let client = KubectlClient::load(&self.selection()).map_err(|error| usage_error(&error))?;
        if client.skips_tls_verification() {
            print_error("warning: the kubeconfig sets insecure-skip-tls-verify, so no server's identity is verified");
        }
        let cache =
            cache_dir().filter(|_| !client.skips_tls_verification()).map(|dir| DiscoveryCache::new(&dir, &client));
        let cached_cluster = cache.as_ref().and_then(|cache| {
            cache.load().unwrap_or_else(|error| {
                print_error(&format!("defib: ignoring the nodes saved in {} ({error})", cache.file.display()));
                None
            })
        });
        let now_ms = Clock::start().now().wall.0;
        let cluster = discovery::discover(&client, &explicit_nodes, cached_cluster.as_ref(), now_ms).await;
        // Nodes from --node are never cached: a mistyped address would be used again in the next outage.
        if explicit_nodes.is_empty()
            && let Some(cache) = &cache
            && let Err(error) = cache.store(&cluster)
        {
            print_error(&format!("defib: cannot save the nodes in {} ({error})", cache.file.display()));
        }
        Ok((client, cluster))
    }

    async fn resolve_nodes(&self) -> Result<Vec<UserSpecifiedNode>, String> {
        if self.nodes.len() > MAX_CONTROL_PLANE_NODES {
            return Err(format!("too many --node flags ({}, maximum {MAX_CONTROL_PLANE_NODES})", self.nodes.len()));
        }
        let mut ports = self.nodes.iter().filter_map(|node| node.port);
        if let Some(first) = ports.next()
            && let Some(other) = ports.find(|port| *port != first)
        {
            return Err(format!("--node specifies ports {first} and {other}; all API servers must use the same port"));
        }
        let mut explicit_nodes = Vec::new();
        for node in &self.nodes {
            explicit_nodes.push(node.resolve().await?);
        }
        Ok(explicit_nodes)
    }
}

/// Returns defib's directory in the user's cache. The XDG specification requires ignoring a relative path.
fn cache_dir() -> Option<PathBuf> {
    let absolute_dir = |variable| std::env::var_os(variable).map(PathBuf::from).filter(|dir| dir.is_absolute());
    Some(absolute_dir("XDG_CACHE_HOME").or_else(|| Some(absolute_dir("HOME")?.join(".cache")))?.join("defib"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_is_an_address_or_a_host_name_with_an_optional_port() {
        for text in ["192.0.2.1", "192.0.2.1:443", "2001:db8::1", "[2001:db8::1]:443", "cp1", "cp1.example.org:443"] {
            assert_eq!(NodeArgument::parse(text).unwrap().to_string(), text);
        }
        assert_eq!(NodeArgument::parse("[2001:db8::1]"), NodeArgument::parse("2001:db8::1"));
        for text in ["", "192.0.2", "192.0.2.300", "0.0.0.0", "cp1:0", "cp1:", "https://cp1", "https://cp1:1", "a b"] {
            assert!(NodeArgument::parse(text).is_err(), "{text}");
        }
    }
}
