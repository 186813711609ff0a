//! How connections reach the API servers of the operator's kubeconfig: its server URL, proxy and TLS server name.
//!
//! The kubeconfig's server is dialed and verified as kubectl does it. Connections to a node use the same proxy and
//! send the same server name, as if a load balancer had passed them on.

use std::fmt;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::num::NonZeroU16;
use std::sync::Arc;

use defib_engine::observation::UnknownStateCause;
use defib_system::timeout_clock::StallExcludingInstant;
use hyper::HeaderMap;
use hyper::http::uri::PathAndQuery;
use rustls::ClientConfig;
use rustls::client::danger::ServerCertVerifier;
use rustls::pki_types::ServerName;

use crate::ProbeError;
use crate::dns::DnsCache;
use crate::hosting_provider::HostingProvider;
use crate::io_errors::dial;
use crate::proxy::{BoxedStream, ProxyClient};
use crate::tls::{TlsCredentialError, anonymous_client_config, custom_verifier};

/// The name of the `kubernetes` Service, which distributions put into every API server's certificate.
const KUBERNETES_SERVICE_NAME: &str = "kubernetes";

/// A kubeconfig's `server`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerUrl {
    /// A host name in lowercase, or an IP address without brackets.
    pub host: String,
    pub port: u16,
    /// Precedes the path of every request. Empty, or starts with a slash and ends without one.
    pub path_prefix: String,
}

impl ServerUrl {
    /// Parses `[https://]HOST[:PORT][/PATH]`, and drops a query or a fragment.
    pub fn parse(url: &str) -> Option<ServerUrl> {
        let (scheme, rest) = url.split_once("://").unwrap_or(("https", url));
        if !scheme.eq_ignore_ascii_case("https") {
            return None;
        }
        let rest = rest.split(['?', '#']).next()?;
        let (address, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        let (host, port) = split_host_port(address)?;
        PathAndQuery::try_from(format!("{path}/")).ok()?;
        Some(ServerUrl { host, port: port.unwrap_or(443), path_prefix: path.trim_end_matches('/').to_owned() })
    }

    /// The value of the `Host` header.
    pub fn authority(&self) -> String {
        let authority = join_host_port(&self.host, self.port);
        authority.strip_suffix(":443").unwrap_or(&authority).to_owned()
    }
}

impl fmt::Display for ServerUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "https://{}{}", self.authority(), self.path_prefix)
    }
}

/// Parses `HOST`, `HOST:PORT`, or either with an IPv6 address in brackets.
pub(crate) fn split_host_port(text: &str) -> Option<(String, Option<u16>)> {
    let (host, port) = match text.rsplit_once(':') {
        Some((host, port)) if !text.ends_with(']') => (host, Some(port.parse::<NonZeroU16>().ok()?.get())),
        _ => (text, None),
    };
    if let Some(address) = host.strip_prefix('[') {
        return Some((address.strip_suffix(']')?.parse::<Ipv6Addr>().ok()?.to_string(), port));
    }
    if host.contains(':') || ServerName::try_from(host).is_err() {
        return None;
    }
    Some((host.to_ascii_lowercase(), port))
}

/// Returns `HOST:PORT`, with brackets around an IPv6 address.
pub fn join_host_port(host: &str, port: u16) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

/// The route to the API servers of one cluster.
#[derive(Clone, Debug)]
pub struct KubeconfigRoute {
    pub server: ServerUrl,
    /// The name for which the server's certificate must be valid: `tls-server-name`, or else the host.
    pub tls_name: ServerName<'static>,
    /// Every connection goes to `server`, whichever node it is meant for.
    pub is_endpoint_only: bool,
    /// The server is a reverse proxy, such as Rancher. An API server has no path prefix.
    pub is_reverse_proxy: bool,
    /// The hosting service, such as EKS or Sidero's Omni, if the kubeconfig reveals one.
    pub hosting_provider: Option<HostingProvider>,
    /// Discovery found that a provider runs the control plane.
    pub has_managed_control_plane: bool,
    /// Further headers for every request.
    pub headers: HeaderMap,
    proxy: Option<Arc<ProxyClient>>,
    verifier: Arc<dyn ServerCertVerifier>,
    /// Like kubectl, verifies an HTTPS proxy with the cluster's CA.
    proxy_tls_config: Arc<ClientConfig>,
    dns_cache: Arc<DnsCache>,
}

impl KubeconfigRoute {
    /// `proxy` is the proxy for the server. Without one, the nodes are dialed directly too.
    ///
    /// # Errors
    /// [`TlsCredentialError::NoCryptoProvider`].
    pub fn new(
        server: ServerUrl,
        tls_name: ServerName<'static>,
        verifier: Arc<dyn ServerCertVerifier>,
        proxy: Option<ProxyClient>,
    ) -> Result<KubeconfigRoute, TlsCredentialError> {
        Ok(KubeconfigRoute {
            proxy: proxy.map(Arc::new),
            is_reverse_proxy: !server.path_prefix.is_empty(),
            hosting_provider: HostingProvider::from_host(&server.host),
            server,
            tls_name,
            is_endpoint_only: false,
            has_managed_control_plane: false,
            headers: HeaderMap::new(),
            proxy_tls_config: anonymous_client_config(Arc::clone(&verifier))?,
            verifier,
            dns_cache: Arc::default(),
        })
    }

    /// The proxy through which the server is reached.
    pub fn proxy(&self) -> Option<&ProxyClient> {
        self.proxy.as_deref()
    }

    /// Connects to the kubeconfig's server.
    ///
    /// # Errors
    /// [`ProbeError`]. The failure of a proxy is [`ProbeError::ServerStateUnknown`].
    pub async fn dial_server(&self, deadline: StallExcludingInstant) -> Result<BoxedStream, ProbeError> {
        let ServerUrl { host, port, .. } = &self.server;
        if let Some(proxy) = &self.proxy {
            let tunnel = proxy.connect((host, *port), &self.proxy_tls_config, deadline).await;
            return tunnel.map_err(|error| self.proxy_failure_to_unknown_state(error));
        }
        match self.dns_cache.dial(host, *port, deadline).await {
            Ok(stream) => Ok(Box::new(stream)),
            Err(error) => Err(self.proxy_failure_to_unknown_state(error)),
        }
    }

    /// Returns whether the server can fail, or reject this host, while the cluster is healthy.
    pub fn can_fail_while_cluster_is_healthy(&self) -> bool {
        self.is_reverse_proxy || self.has_managed_control_plane || self.hosting_provider.is_some()
    }

    /// Turns a failure of a proxy or a provider's endpoint into "state unknown": the cluster may still be healthy.
    pub fn proxy_failure_to_unknown_state(&self, error: ProbeError) -> ProbeError {
        match error {
            ProbeError::ServerFailed(failure) if self.can_fail_while_cluster_is_healthy() => {
                let is_provider = self.has_managed_control_plane
                    || self.hosting_provider.is_some_and(|service| service != HostingProvider::Omni);
                let server = if is_provider { "its provider's endpoint" } else { "proxy" };
                let text = format!("cannot reach the cluster through {server} {} ({failure})", self.server.authority());
                ProbeError::ServerStateUnknown(UnknownStateCause::LocalError(text))
            }
            error => error,
        }
    }

    /// Returns the name to send in a handshake with the node at `address`.
    pub fn server_name_indication(&self, address: IpAddr) -> ServerName<'static> {
        match self.tls_name {
            ServerName::DnsName(_) => self.tls_name.clone(),
            _ => ServerName::from(address),
        }
    }

    /// Adapts `config` to the node at `address`. Its certificate may lack that address, so one for the kubeconfig's
    /// server or for `kubernetes` is accepted too.
    pub fn node_tls_config(&self, config: &ClientConfig, address: IpAddr) -> Arc<ClientConfig> {
        let verifier = Arc::clone(&self.verifier);
        let other_names = [Some(self.tls_name.clone()), ServerName::try_from(KUBERNETES_SERVICE_NAME).ok()];
        let node_verifier = custom_verifier::verifier_from_fn(move |leaf, intermediates, _, now| {
            let verify = |name: &ServerName<'_>| verifier.verify_server_cert(leaf, intermediates, name, &[], now);
            match verify(&ServerName::from(address)) {
                Err(error) if other_names.iter().flatten().all(|name| verify(name).is_err()) => Err(error),
                _ => Ok(()),
            }
        });
        let mut config = config.clone();
        config.dangerous().set_certificate_verifier(node_verifier);
        Arc::new(config)
    }
}

/// Connects to a node's address: by `route`, or directly if there is none.
///
/// # Errors
/// As [`KubeconfigRoute::dial_server`].
pub async fn dial_address(
    address: SocketAddr,
    route: Option<&KubeconfigRoute>,
    deadline: StallExcludingInstant,
) -> Result<BoxedStream, ProbeError> {
    if let Some(route) = route {
        if route.is_endpoint_only {
            return route.dial_server(deadline).await;
        }
        let host = address.ip().to_string();
        if let Some(proxy) = route.proxy().filter(|proxy| proxy.applies_to(&host, address.port())) {
            return proxy.connect_to_node((&host, address.port()), &route.proxy_tls_config, deadline).await;
        }
    }
    Ok(Box::new(dial(address, deadline).await?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failure_of_a_hosting_provider_leaves_the_state_unknown() {
        for (url, is_unknown) in [
            ("a.kubernetes.omni.siderolabs.io", true),
            ("A1.gr7.eu-west-1.eks.amazonaws.com", true),
            ("a.europe-west1.gke.goog", true),
            ("a.hcp.westeurope.azmk8s.io", true),
            ("api.example.org", false),
        ] {
            let verifier = custom_verifier::verifier_from_fn(|_, _, _, _| Ok(()));
            let name = ServerName::try_from(KUBERNETES_SERVICE_NAME).unwrap();
            let route = KubeconfigRoute::new(ServerUrl::parse(url).unwrap(), name, verifier, None).unwrap();
            let error =
                route.proxy_failure_to_unknown_state(defib_engine::observation::ProbeFailure::ConnectionRefused.into());
            assert_eq!(matches!(error, ProbeError::ServerStateUnknown(_)), is_unknown, "{url}");
        }
    }

    #[test]
    fn parses_server_urls() {
        for (url, expected) in [
            ("https://192.0.2.1:6443/", "https://192.0.2.1:6443"),
            ("API.example.org:443", "https://api.example.org"),
            ("https://[2001:db8:0::1]", "https://[2001:db8::1]"),
            ("https://rancher.example.org/k8s/clusters/c-1/?a=b", "https://rancher.example.org/k8s/clusters/c-1"),
        ] {
            assert_eq!(ServerUrl::parse(url).unwrap().to_string(), expected);
        }
        for url in ["", "http://a", "https://", "https://a:0", "https://u:p@a:1", "https://2001:db8::1", "a/b c"] {
            assert_eq!(ServerUrl::parse(url), None, "{url}");
        }
    }
}
