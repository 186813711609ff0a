//! Connections through an HTTP, HTTPS or SOCKS5 proxy, and the `NO_PROXY` rules, as Go's `net/http` has them.
//!
//! The proxy resolves the target's name. A failure of the proxy leaves the target's state unknown. So does an HTTP
//! proxy's 502 or 503, which may mean a rule of the proxy as well as a dead target. A node counts as
//! unreachable only if the proxy reaches another host at the same time.

pub(crate) mod tunnel;

use std::fmt;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use defib_engine::observation::{ProbeFailure, UnknownStateCause};
use defib_system::timeout_clock::{StallExcludingInstant, timeout_at};
use percent_encoding::percent_decode_str;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;

use self::tunnel::TunnelError;
use crate::ProbeError;
use crate::dns::DnsCache;
use crate::server_route::{join_host_port, split_host_port};

/// If a tunnel to a node takes longer than this, a tunnel to another host tests the proxy.
const PROXY_TEST_DELAY: Duration = Duration::from_millis(500);
/// The number of hosts that are remembered for that test.
const MAX_REACHED_TARGETS: usize = 3;

/// A connection, direct or through a proxy.
pub trait ByteStream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send> ByteStream for S {}

pub type BoxedStream = Box<dyn ByteStream>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ProxyScheme {
    Http,
    Https,
    Socks5,
}

/// The address of a proxy. `Display` and `Debug` omit its credentials.
#[derive(Clone, PartialEq, Eq)]
pub struct ProxyUrl {
    scheme: ProxyScheme,
    host: String,
    port: u16,
    /// The user name and the password.
    credentials: Option<(Vec<u8>, Vec<u8>)>,
}

impl ProxyUrl {
    /// Parses `[SCHEME://][USER[:PASSWORD]@]HOST[:PORT]`. The scheme is `http` (the default), `https` or `socks5`.
    pub fn parse(url: &str) -> Option<ProxyUrl> {
        let (scheme, rest) = url.trim().split_once("://").unwrap_or(("http", url.trim()));
        let (scheme, default_port) = match scheme.to_ascii_lowercase().as_str() {
            "http" => (ProxyScheme::Http, 80),
            "https" => (ProxyScheme::Https, 443),
            "socks5" | "socks5h" => (ProxyScheme::Socks5, 1080),
            _ => return None,
        };
        let (credentials, address) = match rest.rsplit_once('@') {
            Some((user_info, address)) => {
                let (user, password) = user_info.split_once(':').unwrap_or((user_info, ""));
                (Some((percent_decode_str(user).collect(), percent_decode_str(password).collect())), address)
            }
            None => (None, rest),
        };
        let (host, port) = split_host_port(address.split('/').next()?)?;
        Some(ProxyUrl { scheme, host, port: port.unwrap_or(default_port), credentials })
    }
}

impl fmt::Display for ProxyUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = match self.scheme {
            ProxyScheme::Http => "http",
            ProxyScheme::Https => "https",
            ProxyScheme::Socks5 => "socks5",
        };
        write!(f, "{scheme}://{}", join_host_port(&self.host, self.port))
    }
}

impl fmt::Debug for ProxyUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Opens tunnels through one proxy.
#[derive(Debug)]
pub struct ProxyClient {
    url: ProxyUrl,
    /// The value of `NO_PROXY`, if the proxy comes from the environment.
    no_proxy: Option<String>,
    dns_cache: DnsCache,
    /// The targets of the latest tunnels, newest first, one for each host.
    reached_targets: Mutex<Vec<(String, u16)>>,
}

impl ProxyClient {
    /// Without `no_proxy`, the proxy applies to every host, including the loopback.
    pub fn new(url: ProxyUrl, no_proxy: Option<String>) -> ProxyClient {
        ProxyClient { url, no_proxy, dns_cache: DnsCache::default(), reached_targets: Mutex::default() }
    }

    pub fn url(&self) -> &ProxyUrl {
        &self.url
    }

    /// Returns whether connections to this host go through the proxy.
    pub fn applies_to(&self, host: &str, port: u16) -> bool {
        self.no_proxy.as_ref().is_none_or(|no_proxy| !bypasses_proxy(no_proxy, host, port))
    }

    /// Opens a tunnel to the host. `tls_config` is for an HTTPS proxy.
    ///
    /// # Errors
    /// [`ProbeError::ServerStateUnknown`], unless a SOCKS proxy reports that the target refused the connection.
    pub async fn connect(
        &self,
        target: (&str, u16),
        tls_config: &Arc<ClientConfig>,
        deadline: StallExcludingInstant,
    ) -> Result<BoxedStream, ProbeError> {
        self.open_tunnel(target, tls_config, deadline).await.map_err(|error| self.to_probe_error(target, &error))
    }

    /// Like [`ProxyClient::connect`], but reports the node as failed if the proxy can reach another host.
    pub(crate) async fn connect_to_node(
        &self,
        target: (&str, u16),
        tls_config: &Arc<ClientConfig>,
        deadline: StallExcludingInstant,
    ) -> Result<BoxedStream, ProbeError> {
        let mut tunnel = std::pin::pin!(self.open_tunnel(target, tls_config, deadline));
        let (host, _) = target;
        let test_proxy = || self.reaches_other_host(host, tls_config, deadline);
        let delayed_test = async {
            tokio::time::sleep(PROXY_TEST_DELAY).await;
            test_proxy().await
        };
        let (result, passed_delayed_test) = tokio::select! {
            result = &mut tunnel => (result, false),
            is_working = delayed_test => (tunnel.await, is_working),
        };
        let error = match result {
            Ok(stream) => return Ok(stream),
            Err(error) => error,
        };
        if error.may_be_caused_by_target() && (passed_delayed_test || test_proxy().await) {
            // HTTP has no status for a closed port. But a proxy reports one at once, before the delayed test runs.
            let is_refused = !passed_delayed_test && matches!(error, TunnelError::HttpStatus(500 | 502 | 503));
            let failure = if is_refused { ProbeFailure::ConnectionRefused } else { ProbeFailure::Unreachable };
            return Err(failure.into());
        }
        Err(self.to_probe_error(target, &error))
    }

    async fn reaches_other_host(
        &self,
        host: &str,
        tls_config: &Arc<ClientConfig>,
        deadline: StallExcludingInstant,
    ) -> bool {
        let targets = self.reached_targets.lock().unwrap_or_else(PoisonError::into_inner).clone();
        for (other, port) in targets.iter().filter(|(other, _)| other != host) {
            if StallExcludingInstant::now() < deadline
                && self.open_tunnel((other, *port), tls_config, deadline).await.is_ok()
            {
                return true;
            }
        }
        false
    }

    fn to_probe_error(&self, (host, port): (&str, u16), error: &TunnelError) -> ProbeError {
        if matches!(error, TunnelError::TargetRefused) {
            return ProbeFailure::ConnectionRefused.into();
        }
        let text = format!("cannot reach {} through proxy {} ({error})", join_host_port(host, port), self.url);
        ProbeError::ServerStateUnknown(UnknownStateCause::LocalError(text))
    }

    async fn open_tunnel(
        &self,
        (host, port): (&str, u16),
        tls_config: &Arc<ClientConfig>,
        deadline: StallExcludingInstant,
    ) -> Result<BoxedStream, TunnelError> {
        let open = async {
            let mut stream = self.connect_to_proxy(tls_config, deadline).await?;
            let credentials = self.url.credentials.as_ref();
            match self.url.scheme {
                ProxyScheme::Socks5 => tunnel::request_socks5_tunnel(&mut stream, host, port, credentials).await?,
                _ => {
                    let authorization = credentials.map(tunnel::basic_authorization);
                    tunnel::request_http_connect_tunnel(&mut stream, host, port, authorization.as_deref()).await?;
                }
            }
            Ok(stream)
        };
        let stream = timeout_at(deadline, open).await.unwrap_or(Err(TunnelError::TimedOut))?;
        let mut targets = self.reached_targets.lock().unwrap_or_else(PoisonError::into_inner);
        targets.retain(|(other, _)| other != host);
        targets.insert(0, (host.to_owned(), port));
        targets.truncate(MAX_REACHED_TARGETS);
        Ok(stream)
    }

    async fn connect_to_proxy(
        &self,
        tls_config: &Arc<ClientConfig>,
        deadline: StallExcludingInstant,
    ) -> Result<BoxedStream, TunnelError> {
        let ProxyUrl { scheme, host, port, .. } = &self.url;
        let stream = self.dns_cache.dial(host, *port, deadline).await.map_err(TunnelError::from)?;
        if *scheme != ProxyScheme::Https {
            return Ok(Box::new(stream));
        }
        let name = ServerName::try_from(host.clone()).map_err(ProbeError::from_local_error)?;
        Ok(Box::new(TlsConnector::from(Arc::clone(tls_config)).connect(name, stream).await?))
    }
}

/// Returns whether `HTTPS_PROXY` does not apply to this host: it is the loopback, or `no_proxy` lists it.
pub fn bypasses_proxy(no_proxy: &str, host: &str, port: u16) -> bool {
    let host = host.to_ascii_lowercase();
    let is_local = host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.to_canonical().is_loopback());
    is_local || no_proxy.to_ascii_lowercase().split(',').any(|entry| matches_no_proxy(entry.trim(), &host, port))
}

/// An entry is `*`, a CIDR range, or an address or domain with an optional port. `example.org` also covers its
/// subdomains, and `.example.org` covers only them.
fn matches_no_proxy(entry: &str, host: &str, port: u16) -> bool {
    if entry == "*" {
        return true;
    }
    let address = host.parse::<IpAddr>().ok();
    if let Some((network, prefix_len)) = entry.split_once('/') {
        let (Some(address), Ok(network), Ok(prefix_len)) = (address, network.parse(), prefix_len.parse()) else {
            return false;
        };
        return is_in_network(address, network, prefix_len);
    }
    let name = match entry.rsplit_once(':') {
        Some((name, entry_port)) if entry.parse::<IpAddr>().is_err() => {
            if entry_port.parse() != Ok(port) {
                return false;
            }
            name.trim_matches(['[', ']'])
        }
        _ => entry,
    };
    if address.is_some() {
        return name.parse().ok() == address;
    }
    match name.strip_prefix("*.").or(name.strip_prefix('.')) {
        Some(domain) => host.ends_with(&format!(".{domain}")),
        None => !name.is_empty() && (host == name || host.ends_with(&format!(".{name}"))),
    }
}

fn is_in_network(address: IpAddr, network: IpAddr, prefix_len: u32) -> bool {
    let common_prefix_len = match (address, network) {
        (IpAddr::V4(address), IpAddr::V4(network)) => (address.to_bits() ^ network.to_bits()).leading_zeros(),
        (IpAddr::V6(address), IpAddr::V6(network)) => (address.to_bits() ^ network.to_bits()).leading_zeros(),
        _ => return false,
    };
    common_prefix_len >= prefix_len
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_urls_and_never_shows_credentials() {
        for (url, expected) in [
            ("proxy.example:3128", "http://proxy.example:3128"),
            ("HTTPS://user:s3cret@proxy.example/", "https://proxy.example:443"),
            ("socks5://user:s3/c@ret@[2001:db8::1]", "socks5://[2001:db8::1]:1080"),
        ] {
            assert_eq!(format!("{:?}", ProxyUrl::parse(url).unwrap()), expected);
        }
        for url in ["", "ftp://proxy.example", "http://", "http://a:b", "not a proxy"] {
            assert_eq!(ProxyUrl::parse(url), None, "{url}");
        }
    }

    #[test]
    fn follows_no_proxy_rules_of_go() {
        let url = ProxyUrl::parse("proxy.example").unwrap();
        for (no_proxy, host, is_proxied) in [
            ("", "api.example.org", true),
            ("", "127.0.0.2", false),
            ("", "localhost", false),
            ("a, *", "192.0.2.1", false),
            ("Example.org", "example.org", false),
            ("example.org", "api.example.org", false),
            ("example.org", "myexample.org", true),
            (".example.org", "example.org", true),
            ("*.example.org", "api.example.org", false),
            ("example.org:6443", "example.org", false),
            ("example.org:443", "example.org", true),
            ("192.0.2.0/25", "192.0.2.127", false),
            ("192.0.2.0/25", "192.0.2.128", true),
            ("192.0.2.1:6443", "192.0.2.1", false),
            (".2.1", "192.0.2.1", true),
            ("2001:db8::/32", "2001:db8::1", false),
            ("2001:db8:0::1", "2001:db8::1", false),
            ("[2001:db8::1]:6443", "2001:db8::1", false),
        ] {
            let proxy = ProxyClient::new(url.clone(), Some(no_proxy.to_owned()));
            assert_eq!(proxy.applies_to(host, 6443), is_proxied, "{host} with {no_proxy}");
        }
        assert!(ProxyClient::new(url, None).applies_to("localhost", 6443));
    }
}
