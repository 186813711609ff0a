//! A credential that another tool's file contains or refers to: a talosconfig or a kubeconfig.
//!
//! defib reads the file when it first needs the credential, and again when the file changes. It does not use the
//! endpoints in the file, because its own configuration has the addresses. It does report them, because operators use
//! the same file.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use defib_config::{KubeconfigUser, KubernetesCredential, TalosCredential};
use defib_formats::yaml::{YamlError, YamlErrors};
use defib_system::input_file;
use defib_system::input_file::FileMtimeAndSize;
use defib_transport::ProbeError;
use defib_transport::credential_cache::{
    CredentialCache, CredentialMetadata, CredentialSource, TlsConfigAndAuthHeader,
};
use defib_transport::tls::{PemCredentialLoader, TlsCredentialError};
use rustls::ClientConfig;

use super::{kubeconfig, kubectl, talos};

/// At most this many endpoints are reported.
const MAX_ENDPOINTS: usize = 32;

/// Why a file has no usable credential. The problem is always on defib's side.
#[derive(Debug, thiserror::Error)]
pub enum CredentialError {
    /// The file is missing, or may not be read.
    #[error("cannot read \"{}\"", .file.display())]
    Read { file: PathBuf, source: std::io::Error },
    /// The file's content is invalid. The text has every error and its position, without the source lines, which may
    /// contain a key.
    #[error("{0}")]
    InvalidContent(String),
    /// The file's content is not a usable credential.
    #[error(transparent)]
    Tls(#[from] TlsCredentialError),
}

impl From<YamlErrors> for CredentialError {
    fn from(problems: YamlErrors) -> CredentialError {
        let line =
            |problem: YamlError| YamlError { snippet: String::new(), ..problem }.to_string().trim_end().to_owned();
        CredentialError::InvalidContent(problems.0.into_iter().map(line).collect::<Vec<_>>().join("; "))
    }
}

/// The content of one context of a file: the credential, and the endpoints that it names.
pub(super) type CredentialWithEndpoints = (PemCredentialLoader, Vec<String>);

/// The credential in one context of one file.
pub struct ConfigFileCredential {
    file: PathBuf,
    context: Option<String>,
    load: fn(&Path, Option<&str>) -> Result<CredentialWithEndpoints, CredentialError>,
    cached: Mutex<Option<LoadedContext>>,
}

struct LoadedContext {
    /// The state of the file when it was loaded.
    file_stamp: FileMtimeAndSize,
    loader: Arc<PemCredentialLoader>,
    endpoints: Vec<String>,
}

impl fmt::Debug for ConfigFileCredential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Never print the key.
        f.debug_tuple("ConfigFileCredential").field(&self.file).field(&self.context).finish()
    }
}

impl ConfigFileCredential {
    /// The credential in a talosconfig. Nothing is opened yet.
    pub fn from_talosconfig(talos: &TalosCredential) -> ConfigFileCredential {
        let file = talos.talosconfig_file.clone();
        let context = talos.context.clone();
        ConfigFileCredential { file, context, load: talos::load_credential, cached: Mutex::default() }
    }

    /// The credential of a kubeconfig's user. Nothing is opened yet.
    pub fn from_kubeconfig(user: &KubeconfigUser) -> ConfigFileCredential {
        let file = user.kubeconfig_file.clone();
        let context = user.context.clone();
        ConfigFileCredential { file, context, load: kubeconfig::load_credential, cached: Mutex::default() }
    }

    /// Like [`Self::from_kubeconfig`], with the kubeconfig's server as the endpoint.
    pub fn from_kubeconfig_with_server(user: &KubeconfigUser) -> ConfigFileCredential {
        ConfigFileCredential {
            load: kubeconfig::load_credential_with_server,
            ..ConfigFileCredential::from_kubeconfig(user)
        }
    }

    /// The configuration for one connection; see [`PemCredentialLoader::client_config`].
    ///
    /// # Errors
    /// [`CredentialError`], at every call until the file is corrected.
    pub fn tls_client_config(&self) -> Result<Arc<ClientConfig>, CredentialError> {
        Ok(self.credential_loader()?.client_config()?)
    }

    /// Returns all current errors of the credential; empty if it is usable.
    pub fn errors(&self) -> Vec<CredentialError> {
        match self.credential_loader() {
            Ok(loader) => loader.validation_errors().into_iter().map(CredentialError::Tls).collect(),
            Err(error) => vec![error],
        }
    }

    fn credential_loader(&self) -> Result<Arc<PemCredentialLoader>, CredentialError> {
        let file_stamp = input_file::file_mtime_and_size(&self.file)
            .map_err(|source| CredentialError::Read { file: self.file.clone(), source })?;
        let mut cached = self.cached.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(loaded) = cached.as_ref()
            && loaded.file_stamp == file_stamp
        {
            return Ok(Arc::clone(&loaded.loader));
        }
        let (loader, endpoints) = (self.load)(&self.file, self.context.as_deref())?;
        let loader = Arc::new(loader);
        *cached = Some(LoadedContext { file_stamp, loader: Arc::clone(&loader), endpoints });
        Ok(loader)
    }
}

/// Returns the in-memory credential cache for API servers. Opens no file, except for the operator's kubeconfig if
/// [`kubectl::KubectlClient::load`] has not loaded it yet.
pub fn kubernetes_credential_cache(credential: &KubernetesCredential) -> CredentialCache {
    match credential {
        KubernetesCredential::Pem(credential) => CredentialCache::new(PemCredentialLoader::new(credential)),
        KubernetesCredential::KubeconfigCertificate(user) => {
            CredentialCache::new(ConfigFileCredential::from_kubeconfig(user))
        }
        KubernetesCredential::KubectlContext(selection) => kubectl::credential_cache(selection),
    }
}

impl CredentialSource for ConfigFileCredential {
    fn read(&self) -> Result<TlsConfigAndAuthHeader, ProbeError> {
        self.tls_client_config().map(TlsConfigAndAuthHeader::from).map_err(ProbeError::from_local_error)
    }

    fn metadata(&self) -> CredentialMetadata {
        let cached = self.cached.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(LoadedContext { loader, endpoints, .. }) = cached.as_ref() else {
            return CredentialMetadata::default();
        };
        let endpoints = endpoints.iter().take(MAX_ENDPOINTS).cloned().collect();
        CredentialMetadata { endpoints, ..loader.metadata() }
    }
}
