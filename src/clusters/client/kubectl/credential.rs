//! Keeps the credential of a kubeconfig's user current, for all clients of a process.
//!
//! Files are reread, as client-go does. A credential plugin runs again only when its credential is about to expire or
//! was rejected, with exponential backoff while it keeps failing.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime};

use defib_system::input_file;
use defib_transport::credential_cache::{CredentialMetadata, CredentialSource, TlsConfigAndAuthHeader};
use defib_transport::server_route::KubeconfigRoute;
use defib_transport::tls::{
    PemSource, TlsCredentialError, anonymous_client_config, load_certified_key, mtls_client_config,
};
use defib_transport::{ProbeError, certificate};
use hyper::header::HeaderValue;
use rustls::ClientConfig;
use rustls::client::danger::ServerCertVerifier;

use super::KubectlError;
use super::exec_plugin::{ExecCredential, ExecPlugin, ExecPluginError, ExecRunOptions};
use super::settings::UserSettings;

/// A plugin's credential is renewed this long before it expires. Longer than the time for which clients cache it.
const RENEW_BEFORE_EXPIRY: Duration = Duration::from_secs(20);
/// The minimum time between two runs of a plugin. It doubles after each unsuccessful run.
const MIN_RUN_INTERVAL: Duration = Duration::from_secs(10);
/// This makes the longest interval about 10 minutes.
const MAX_BACKOFF_DOUBLINGS: u32 = 6;
/// The size limit of a token file. An OIDC token with many groups has tens of KiB.
const MAX_TOKEN_BYTES: u64 = 256 * 1024;

/// The credential of one user.
pub(super) struct UserCredential {
    settings: UserSettings,
    verifier: Arc<dyn ServerCertVerifier>,
    ca_file: PathBuf,
    ca_not_after: Option<SystemTime>,
    /// A server has responded with 401 since the plugin last ran.
    is_rejected: AtomicBool,
    /// Locked while the plugin runs, so that it runs once for all clients.
    last_run: Mutex<Option<PluginRun>>,
    tls: Mutex<Option<ClientTls>>,
}

/// The most recent run of the plugin.
struct PluginRun {
    result: Result<ExecCredential, ExecPluginError>,
    /// Consecutive runs that failed, followed a rejection, or gave an expired credential.
    failure_count: u32,
    /// By the wall clock, like the credential's expiry, so that a suspend counts.
    finished_at: SystemTime,
}

/// The TLS configuration for one key pair, or for none.
struct ClientTls {
    key_pair_pem: Option<(Vec<u8>, Vec<u8>)>,
    config: Arc<ClientConfig>,
    metadata: CredentialMetadata,
}

impl UserCredential {
    /// Runs the plugin in the foreground, if there is one, and checks that the credential can be read.
    pub(super) fn log_in(
        settings: UserSettings,
        verifier: Arc<dyn ServerCertVerifier>,
        ca_file: PathBuf,
        ca_not_after: Option<SystemTime>,
    ) -> Result<UserCredential, KubectlError> {
        let credential = UserCredential {
            settings,
            verifier,
            ca_file,
            ca_not_after,
            is_rejected: AtomicBool::new(false),
            last_run: Mutex::default(),
            tls: Mutex::default(),
        };
        match credential.read_at(SystemTime::now()) {
            Ok(_) | Err(KubectlError::Tls(TlsCredentialError::Expired { .. })) => Ok(credential),
            Err(error) => Err(error),
        }
    }

    /// Returns the credential that is current at `now`. Blocks while the plugin runs.
    pub(super) fn read_at(&self, now: SystemTime) -> Result<TlsConfigAndAuthHeader, KubectlError> {
        let (authorization, key_pair) = match &self.settings.exec_plugin {
            Some(plugin) => {
                let ExecCredential { token, key_pair, .. } = self.plugin_credential(plugin, now)?;
                let inline = |pem: String| PemSource::Inline(plugin.command.clone(), pem.into_bytes());
                let key_pair = key_pair.map(|(certificate, key)| (inline(certificate), inline(key)));
                (token.map(|token| format!("Bearer {}", token.trim())), key_pair)
            }
            None => (self.static_authorization()?, self.settings.key_pair.clone()),
        };
        let (tls_config, not_after) = self.tls_config(key_pair.as_ref())?;
        // An API server that gets a valid token ignores an expired certificate.
        if let Some((certificate, _)) = &key_pair
            && let Some(not_after) = not_after
            && not_after < now
            && authorization.is_none()
        {
            return Err(TlsCredentialError::Expired { file: certificate.path().clone(), not_after }.into());
        }
        let mut authorization_header =
            authorization.map(HeaderValue::try_from).transpose().map_err(|_| KubectlError::InvalidToken)?;
        if let Some(header) = &mut authorization_header {
            header.set_sensitive(true);
        }
        Ok(TlsConfigAndAuthHeader { tls_config, authorization_header })
    }

    /// `tokenFile` takes precedence over `token` if it can be read.
    fn static_authorization(&self) -> Result<Option<String>, KubectlError> {
        match (self.settings.token_file.as_deref().map(read_token_file), &self.settings.authorization) {
            (Some(Ok(token)), _) => Ok(Some(format!("Bearer {token}"))),
            (Some(Err(error)), None) => Err(error),
            (_, authorization) => Ok(authorization.clone()),
        }
    }

    fn plugin_credential(&self, plugin: &ExecPlugin, now: SystemTime) -> Result<ExecCredential, KubectlError> {
        let mut last_run = lock(&self.last_run);
        let is_rejected = self.is_rejected.load(Ordering::Relaxed);
        let run = match last_run.take() {
            Some(run) if !run.is_renewal_due(is_rejected, now) => run,
            previous => {
                let options =
                    if previous.is_some() { ExecRunOptions::BACKGROUND } else { ExecRunOptions::foreground() };
                let result = plugin.run(options);
                self.is_rejected.store(false, Ordering::Relaxed);
                let finished_at = now.max(SystemTime::now());
                let is_valid = |credential: &ExecCredential| credential.expires_at.is_none_or(|at| at > finished_at);
                let failure_count = match previous {
                    Some(previous) if is_rejected || !result.as_ref().is_ok_and(is_valid) => previous.failure_count + 1,
                    _ => 0,
                };
                PluginRun { result, failure_count: failure_count.min(MAX_BACKOFF_DOUBLINGS), finished_at }
            }
        };
        let result = last_run.insert(run).result.clone();
        result.map_err(|reason| KubectlError::ExecPlugin { command: plugin.command.display().to_string(), reason })
    }

    /// Returns the same configuration for as long as the key pair is unchanged, so that connections stay open. Also
    /// returns the certificate's expiry time.
    fn tls_config(
        &self,
        key_pair: Option<&(PemSource, PemSource)>,
    ) -> Result<(Arc<ClientConfig>, Option<SystemTime>), TlsCredentialError> {
        let key_pair_pem = match key_pair {
            Some((certificate, key)) => Some((certificate.read_bytes()?, key.read_bytes()?)),
            None => None,
        };
        let mut cached = lock(&self.tls);
        if let Some(tls) = cached.as_ref().filter(|tls| tls.key_pair_pem == key_pair_pem) {
            return Ok((Arc::clone(&tls.config), tls.metadata.not_after));
        }
        let verifier = Arc::clone(&self.verifier);
        let mut metadata = CredentialMetadata::default();
        let config = match key_pair {
            None => anonymous_client_config(verifier)?,
            Some((certificate, key)) => {
                let certified_key = load_certified_key(certificate.clone(), key.clone())?;
                if let Some(leaf) = certified_key.cert.first() {
                    metadata = describe_certificate(leaf);
                }
                metadata.certificate_and_ca_paths = Some((certificate.path().clone(), self.ca_file.clone()));
                mtls_client_config(verifier, certified_key)?
            }
        };
        let tls = cached.insert(ClientTls { key_pair_pem, config, metadata });
        Ok((Arc::clone(&tls.config), tls.metadata.not_after))
    }
}

impl PluginRun {
    fn is_renewal_due(&self, is_rejected: bool, now: SystemTime) -> bool {
        let interval = MIN_RUN_INTERVAL * (1 << self.failure_count);
        if now < self.finished_at + interval {
            return false;
        }
        let Ok(credential) = &self.result else { return true };
        is_rejected || credential.expires_at.is_some_and(|at| at <= now + RENEW_BEFORE_EXPIRY)
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn read_token_file(file: &Path) -> Result<String, KubectlError> {
    let bytes = input_file::read_with_size_limit(file, MAX_TOKEN_BYTES)
        .map_err(|reason| KubectlError::TokenFile { file: file.to_owned(), reason })?;
    let token = input_file::decode_utf8_or_utf16(&bytes).unwrap_or_default().trim().to_owned();
    if token.is_empty() || bytes.len() as u64 > MAX_TOKEN_BYTES {
        let reason = std::io::Error::other("it is empty, too large or not text");
        return Err(KubectlError::TokenFile { file: file.to_owned(), reason });
    }
    Ok(token)
}

fn describe_certificate(der: &[u8]) -> CredentialMetadata {
    let validity = certificate::validity_period(der);
    CredentialMetadata {
        not_after: validity.map(|(_, not_after)| not_after),
        lifetime: validity.and_then(|(not_before, not_after)| not_after.duration_since(not_before).ok()),
        roles_or_groups: certificate::subject_organizations(der),
        ..CredentialMetadata::default()
    }
}

/// A user's credential, together with the route: how the kubeconfig says to reach the cluster's API servers.
pub(super) struct RoutedCredential {
    pub(super) user: Arc<UserCredential>,
    pub(super) route: Arc<KubeconfigRoute>,
}

impl fmt::Debug for RoutedCredential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Never print the credential.
        f.debug_tuple("RoutedCredential").field(&self.route.server).finish()
    }
}

impl CredentialSource for RoutedCredential {
    fn read(&self) -> Result<TlsConfigAndAuthHeader, ProbeError> {
        self.user.read_at(SystemTime::now()).map_err(ProbeError::from_local_error)
    }

    fn metadata(&self) -> CredentialMetadata {
        let metadata = match lock(&self.user.tls).as_ref() {
            // A plugin's certificate is meant to expire soon, so its expiry is no risk.
            Some(tls) if self.user.settings.exec_plugin.is_none() => tls.metadata.clone(),
            _ => CredentialMetadata::default(),
        };
        CredentialMetadata { ca_not_after: self.user.ca_not_after, ..metadata }
    }

    fn route(&self) -> Option<Arc<KubeconfigRoute>> {
        Some(Arc::clone(&self.route))
    }

    fn mark_rejected(&self) {
        self.user.is_rejected.store(true, Ordering::Relaxed);
    }

    fn blocking_dependency_name(&self) -> &'static str {
        if self.user.settings.exec_plugin.is_some() { "the credential plugin" } else { "the disk" }
    }
}

/// A kubeconfig that could not be loaded.
#[derive(Debug)]
pub(super) struct FailedCredential(pub(super) ProbeError);

impl CredentialSource for FailedCredential {
    fn read(&self) -> Result<TlsConfigAndAuthHeader, ProbeError> {
        Err(self.0.clone())
    }

    fn metadata(&self) -> CredentialMetadata {
        CredentialMetadata::default()
    }
}
