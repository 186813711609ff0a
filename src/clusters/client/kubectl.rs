//! The operator's own kubeconfig, used as `kubectl` uses it, for commands that run without `defib.yaml`.
//!
//! `settings` interprets the selected cluster and user, `exec_plugin` runs a credential plugin, and `credential` keeps
//! the result current. A process loads each context only once: the kubeconfig may be a pipe, and a plugin may ask the
//! operator to log in.
//!
//! In *endpoint-only* mode, every request goes to the kubeconfig's server, and no node is contacted directly.

mod credential;
mod exec_plugin;
mod settings;
#[cfg(test)]
mod tests;

use std::ffi::OsString;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use defib_config::KubeconfigSelection;
use defib_formats::kubeconfig::merge::{KubeconfigFile, select_context};
use defib_formats::sanitize::format_error_chain;
use defib_formats::yaml::YamlErrors;
use defib_system::timeout_clock::StallExcludingInstant;
use defib_transport::ProbeError;
use defib_transport::credential_cache::CredentialCache;
use defib_transport::hosting_provider::HostingProvider;
use defib_transport::proxy::{ProxyClient, ProxyUrl};
use defib_transport::server_route::{KubeconfigRoute, ServerUrl, dial_address};
use defib_transport::tls::TlsCredentialError;
use hyper::Method;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::ParsedCertificate;

use self::credential::{FailedCredential, RoutedCredential, UserCredential};
pub use self::exec_plugin::ExecPluginError;
use self::settings::{ClusterSettings, UserSettings};
use super::config_file_credential::CredentialError;
use super::kubernetes::{ApiRequest, ApiServerResponse, connect_via_kubeconfig};
use super::server_certificate::{fetch_certificate_chain, read_certificate_chain};

/// The maximum size of a response body. A Node object has about 10 KiB.
const MAX_BODY_BYTES: usize = 16 * 1024 * 1024;

/// The contexts that this process has loaded, with the selection that first asked for each.
static LOADED_CONTEXTS: Mutex<Vec<(KubeconfigSelection, Arc<LoadedContext>)>> = Mutex::new(Vec::new());

/// Why the kubeconfig is unusable. The text is complete and has no secret.
#[derive(Debug, thiserror::Error)]
pub enum KubectlError {
    /// None of these files exists.
    #[error("no kubeconfig found{}", format_searched_paths(.0))]
    NotFound(Vec<PathBuf>),
    /// A file is invalid, or lacks the context. Holds every error with its position.
    #[error("{0}")]
    InvalidContent(String),
    #[error("{}", format_error_chain(.0))]
    Tls(TlsCredentialError),
    #[error("cannot read the token file {}: {reason}", .file.display())]
    TokenFile { file: PathBuf, reason: std::io::Error },
    #[error("the token is empty or contains characters that an HTTP header does not allow")]
    InvalidToken,
    #[error("the kubeconfig has no `certificate-authority`, and this host has no CA certificates")]
    NoSystemCas,
    #[error("invalid HTTPS_PROXY; expected an http, https or socks5 URL")]
    InvalidProxyVariable,
    #[error("the kubeconfig's credential plugin {command} {reason}")]
    ExecPlugin { command: String, reason: ExecPluginError },
}

impl From<YamlErrors> for KubectlError {
    fn from(errors: YamlErrors) -> KubectlError {
        KubectlError::InvalidContent(CredentialError::from(errors).to_string())
    }
}

impl From<TlsCredentialError> for KubectlError {
    fn from(error: TlsCredentialError) -> KubectlError {
        KubectlError::Tls(error)
    }
}

fn format_searched_paths(files: &[PathBuf]) -> String {
    if files.is_empty() {
        return String::new();
    }
    format!(" at {}", Vec::from_iter(files.iter().map(|file| file.display().to_string())).join(" or "))
}

/// Returns the files that `kubectl` would read: `flag`, or those in `$KUBECONFIG`, or `~/.kube/config`. They need not
/// exist.
pub fn kubeconfig_files(flag: Option<&Path>) -> Vec<PathBuf> {
    select_files(flag, std::env::var_os("KUBECONFIG"), std::env::home_dir())
}

fn select_files(flag: Option<&Path>, variable: Option<OsString>, home: Option<PathBuf>) -> Vec<PathBuf> {
    if let Some(file) = flag.filter(|file| !file.as_os_str().is_empty()) {
        return vec![file.to_owned()];
    }
    let Some(variable) = variable.filter(|variable| !variable.is_empty()) else {
        return Vec::from_iter(home.map(|home| home.join(".kube/config")));
    };
    let mut files = Vec::new();
    for file in std::env::split_paths(&variable) {
        if !file.as_os_str().is_empty() && !files.contains(&file) {
            files.push(file);
        }
    }
    files
}

/// One context, ready for use.
struct LoadedContext {
    name: String,
    cluster: ClusterSettings,
    user_name: Option<String>,
    route: KubeconfigRoute,
    credential: Arc<UserCredential>,
}

impl LoadedContext {
    fn get_or_load(selection: &KubeconfigSelection) -> Result<Arc<LoadedContext>, KubectlError> {
        let lock = || LOADED_CONTEXTS.lock().unwrap_or_else(PoisonError::into_inner);
        for (earlier, context) in lock().iter() {
            let is_same_context =
                earlier.context == selection.context || selection.context.as_ref() == Some(&context.name);
            if earlier.files == selection.files && is_same_context {
                return Ok(Arc::clone(context));
            }
        }
        let context = Arc::new(LoadedContext::load(selection)?);
        lock().push((selection.clone(), Arc::clone(&context)));
        Ok(context)
    }

    fn load(selection: &KubeconfigSelection) -> Result<LoadedContext, KubectlError> {
        let mut files = Vec::new();
        // An inaccessible file is not skipped, so that its error is reported.
        for file in selection.files.iter().filter(|file| file.try_exists().unwrap_or(true)) {
            files.push(KubeconfigFile::read(file)?);
        }
        if files.is_empty() {
            return Err(KubectlError::NotFound(selection.files.clone()));
        }
        let context = select_context(&files, selection.context.as_deref().filter(|name| !name.is_empty()))?;
        let cluster = ClusterSettings::read(&context.cluster)?;
        let user = match &context.user {
            Some(user) => UserSettings::read(user, &cluster)?,
            None => UserSettings::default(),
        };
        let proxy = match &cluster.proxy_url {
            Some(url) => Some(ProxyClient::new(url.clone(), None)),
            None => proxy_from_environment(&cluster.server, |name| std::env::var(name).ok())?,
        };
        let (verifier, ca_not_after) = cluster.verifier()?;
        let mut route =
            KubeconfigRoute::new(cluster.server.clone(), cluster.tls_name.clone(), Arc::clone(&verifier), proxy)?;
        route.headers = user.impersonation_headers.clone();
        let exec_command = user.exec_plugin.as_ref().map(|plugin| plugin.command.display().to_string());
        route.hosting_provider = route
            .hosting_provider
            .or(exec_command.as_deref().and_then(HostingProvider::from_plugin))
            .or(HostingProvider::from_cluster_name(&cluster.name));
        Ok(LoadedContext {
            name: context.name.to_owned(),
            user_name: context.user.map(|user| user.name.to_owned()),
            route,
            credential: Arc::new(UserCredential::log_in(user, verifier, cluster.ca_file.clone(), ca_not_after)?),
            cluster,
        })
    }

    fn routed_credential(&self, selection: &KubeconfigSelection) -> RoutedCredential {
        let mut route = self.route.clone();
        route.is_endpoint_only = selection.is_endpoint_only;
        route.has_managed_control_plane = selection.has_managed_control_plane;
        // API servers have a private CA. A self-hosted Omni has a public one.
        let has_public_ca = self.cluster.ca_pem.is_none() && !self.cluster.skips_tls_verification;
        route.is_reverse_proxy |= selection.is_endpoint_only && has_public_ca;
        RoutedCredential { user: Arc::clone(&self.credential), route: Arc::new(route) }
    }
}

/// Returns the proxy that `HTTPS_PROXY` and `NO_PROXY` select. An invalid value is an error only if it would apply.
fn proxy_from_environment(
    server: &ServerUrl,
    read_variable: impl Fn(&str) -> Option<String>,
) -> Result<Option<ProxyClient>, KubectlError> {
    let first_set = |names: [&str; 2]| names.into_iter().filter_map(&read_variable).find(|value| !value.is_empty());
    let Some(url) = first_set(["HTTPS_PROXY", "https_proxy"]) else { return Ok(None) };
    let no_proxy = first_set(["NO_PROXY", "no_proxy"]).unwrap_or_default();
    if defib_transport::proxy::bypasses_proxy(&no_proxy, &server.host, server.port) {
        return Ok(None);
    }
    let url = ProxyUrl::parse(&url).ok_or(KubectlError::InvalidProxyVariable)?;
    Ok(Some(ProxyClient::new(url, Some(no_proxy))))
}

/// Returns the credential for probes. If the kubeconfig is unusable, every request reports why.
pub(super) fn credential_cache(selection: &KubeconfigSelection) -> CredentialCache {
    match LoadedContext::get_or_load(selection) {
        Ok(context) => CredentialCache::new(context.routed_credential(selection)),
        Err(error) => CredentialCache::new(FailedCredential(ProbeError::from_local_error(error))),
    }
}

/// Sends single requests with the operator's kubeconfig, each on a new connection.
#[derive(Clone)]
pub struct KubectlClient {
    context: Arc<LoadedContext>,
    route: Arc<KubeconfigRoute>,
    credential: Arc<CredentialCache>,
}

impl std::fmt::Debug for KubectlClient {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("KubectlClient").field(&self.context.name).finish()
    }
}

impl KubectlClient {
    /// Reads the kubeconfig and runs its credential plugin, if this process has not done so yet. Blocks while the
    /// operator logs in, so it must be called before probing starts and before the terminal changes its mode.
    ///
    /// # Errors
    /// [`KubectlError`]. An expired client certificate is an error only of the requests, because the servers'
    /// certificates, which have probably expired too, can be probed without it.
    pub fn load(selection: &KubeconfigSelection) -> Result<KubectlClient, KubectlError> {
        let context = LoadedContext::get_or_load(selection)?;
        let source = context.routed_credential(selection);
        let route = Arc::clone(&source.route);
        Ok(KubectlClient { context, route, credential: Arc::new(CredentialCache::new(source)) })
    }

    pub fn context_name(&self) -> &str {
        &self.context.name
    }

    pub fn cluster_name(&self) -> &str {
        &self.context.cluster.name
    }

    pub fn user_name(&self) -> Option<&str> {
        self.context.user_name.as_deref()
    }

    pub fn server(&self) -> &ServerUrl {
        &self.route.server
    }

    /// The provider that the kubeconfig names, if its endpoint can be unreachable while the cluster is healthy.
    pub fn hosting_provider(&self) -> Option<HostingProvider> {
        self.route.hosting_provider
    }

    /// The proxy through which the server is reached: `proxy-url`, or else `HTTPS_PROXY`.
    pub fn proxy(&self) -> Option<&ProxyUrl> {
        self.route.proxy().map(ProxyClient::url)
    }

    pub fn tls_server_name(&self) -> Option<&str> {
        self.context.cluster.tls_server_name.as_deref()
    }

    /// The cluster's CA bundle; `None` if the system's CAs are used or nothing is verified.
    pub fn ca_pem(&self) -> Option<&[u8]> {
        self.context.cluster.ca_pem.as_deref()
    }

    /// Whether the cluster has `insecure-skip-tls-verify`.
    pub fn skips_tls_verification(&self) -> bool {
        self.context.cluster.skips_tls_verification
    }

    /// Sends a request with an optional JSON body to the kubeconfig's server.
    ///
    /// # Errors
    /// As [`KubectlClient::send`].
    pub async fn request(
        &self,
        method: Method,
        path: &str,
        body: Option<&serde_json::Value>,
        deadline: StallExcludingInstant,
    ) -> Result<ApiServerResponse, ProbeError> {
        self.send(None, json_request(method, path, body), deadline).await
    }

    /// Like [`KubectlClient::request`], to the API server at `address`.
    ///
    /// # Errors
    /// As [`KubectlClient::send`].
    pub async fn send_to_apiserver_at(
        &self,
        address: SocketAddr,
        method: Method,
        path: &str,
        body: Option<&serde_json::Value>,
        deadline: StallExcludingInstant,
    ) -> Result<ApiServerResponse, ProbeError> {
        self.send(Some(address), json_request(method, path, body), deadline).await
    }

    /// Sends any request to a node, or to the kubeconfig's server if `node` is `None`.
    ///
    /// # Errors
    /// [`ProbeError`] if there is no response. Any HTTP status is returned as `Ok`, except a reverse proxy's own 5xx.
    pub async fn send(
        &self,
        node: Option<SocketAddr>,
        request: ApiRequest<'_>,
        deadline: StallExcludingInstant,
    ) -> Result<ApiServerResponse, ProbeError> {
        // The credential may have expired while the operator read a prompt, so wait for its renewal.
        self.credential.reload_and_get_status(deadline).await;
        let connection = connect_via_kubeconfig(&self.credential, Arc::clone(&self.route), node, deadline).await?;
        connection.with_body_limit(MAX_BODY_BYTES).send(request, deadline).await
    }

    /// Returns whether a node's port accepts a connection, through the proxy if one applies.
    pub async fn accepts_connection(&self, address: SocketAddr, deadline: StallExcludingInstant) -> bool {
        dial_address(address, Some(&self.route), deadline).await.is_ok()
    }

    /// Returns whether the server presents a certificate for the host in its URL, whatever `tls-server-name` says.
    pub async fn has_certificate_for_host(&self, deadline: StallExcludingInstant) -> bool {
        let Ok(name) = ServerName::try_from(self.server().host.clone()) else { return false };
        let Ok(stream) = self.route.dial_server(deadline).await else { return false };
        let chain = read_certificate_chain(stream, name.clone(), deadline).await.unwrap_or_default();
        let Some(leaf) = chain.into_iter().next().map(CertificateDer::from) else { return false };
        ParsedCertificate::try_from(&leaf).is_ok_and(|leaf| rustls::client::verify_server_name(&leaf, &name).is_ok())
    }

    /// Returns the unverified DER certificate chain of a node, or of the kubeconfig's server. Needs no credential.
    ///
    /// # Errors
    /// [`ProbeError`] if the server presents no certificate.
    pub async fn certificate_chain(
        &self,
        node: Option<SocketAddr>,
        deadline: StallExcludingInstant,
    ) -> Result<Vec<Vec<u8>>, ProbeError> {
        if let Some(address) = node {
            return fetch_certificate_chain(address, Some(&self.route), deadline).await;
        }
        read_certificate_chain(self.route.dial_server(deadline).await?, self.route.tls_name.clone(), deadline).await
    }
}

fn json_request<'a>(method: Method, path: &'a str, body: Option<&serde_json::Value>) -> ApiRequest<'a> {
    let body = body.map(|body| body.to_string().into_bytes()).unwrap_or_default();
    ApiRequest { method, body, accept: "application/json, */*", ..ApiRequest::get(path) }
}
