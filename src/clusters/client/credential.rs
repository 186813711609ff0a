//! A credential that the file of another program contains or names: a talosconfig, a kubeconfig.
//!
//! defib reads the file when it first needs the credential, and again when the file changes. It does not use the
//! endpoints in the file, because its own configuration has the addresses. It does report them, because people use the
//! same file.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use defib_base::file::{self, FileStamp};
use defib_base::yaml::{YamlError, YamlErrors};
use defib_config::{KubeconfigUser, KubernetesCredential, TalosCredential};
use rustls::ClientConfig;

use super::kept::{Access, Holds, Kept, Source};
use super::tls::{Files, TlsError};
use super::{Trouble, kubeconfig, talos};

/// At most this many endpoints are reported.
const ENDPOINTS_MAX: usize = 32;

/// Why a file has no usable credential. The problem is always on defib's side.
#[derive(Debug, thiserror::Error)]
pub enum CredentialError {
    /// The file is missing, or may not be read.
    #[error("cannot read {}", .file.display())]
    Read {
        /// Which file.
        file: PathBuf,
        /// Why.
        source: std::io::Error,
    },
    /// The file's content is wrong. The text has every problem and its place, without the lines themselves, which may
    /// contain a key.
    #[error("{0}")]
    Content(String),
    /// The file's content is not a usable credential.
    #[error(transparent)]
    Tls(#[from] TlsError),
}

impl From<YamlErrors> for CredentialError {
    fn from(problems: YamlErrors) -> CredentialError {
        let line =
            |problem: YamlError| YamlError { snippet: String::new(), ..problem }.to_string().trim_end().to_owned();
        CredentialError::Content(problems.0.into_iter().map(line).collect::<Vec<_>>().join("; "))
    }
}

/// The content of one context of a file: the credential, and the endpoints that it names.
pub(super) type Given = (Files, Vec<String>);

/// The credential in one context of one file.
pub struct Credential {
    file: PathBuf,
    context: Option<String>,
    read: fn(&Path, Option<&str>) -> Result<Given, CredentialError>,
    made: Mutex<Option<Made>>,
}

/// The result of a reading, and the stamp of the file at that time.
type Made = (FileStamp, Arc<Files>, Vec<String>);

impl fmt::Debug for Credential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Never the key.
        f.debug_tuple("Credential").field(&self.file).field(&self.context).finish()
    }
}

impl Credential {
    /// The credential in a talosconfig. Nothing is opened yet.
    #[must_use]
    pub fn new(talos: &TalosCredential) -> Credential {
        let (file, context) = (talos.talosconfig.clone(), talos.context.clone());
        Credential { file, context, read: talos::credential, made: Mutex::default() }
    }

    /// The credential of a kubeconfig's user. Nothing is opened yet.
    #[must_use]
    pub fn of_kubeconfig(user: &KubeconfigUser) -> Credential {
        let (file, context) = (user.kubeconfig.clone(), user.context.clone());
        Credential { file, context, read: kubeconfig::credential, made: Mutex::default() }
    }

    /// The same, with the kubeconfig's server as its endpoint.
    #[must_use]
    pub fn with_server(user: &KubeconfigUser) -> Credential {
        Credential { read: kubeconfig::with_server, ..Credential::of_kubeconfig(user) }
    }

    /// The configuration for one connection; see [`Files::client_config`].
    ///
    /// # Errors
    /// [`CredentialError`], at every call until the file is corrected.
    pub fn client_config(&self) -> Result<Arc<ClientConfig>, CredentialError> {
        Ok(self.files()?.client_config()?)
    }

    /// All current problems of the credential. Empty if it can be used.
    #[must_use]
    pub fn faults(&self) -> Vec<CredentialError> {
        match self.files() {
            Ok(files) => files.faults().into_iter().map(CredentialError::Tls).collect(),
            Err(fault) => vec![fault],
        }
    }

    fn files(&self) -> Result<Arc<Files>, CredentialError> {
        let stamp =
            file::file_stamp(&self.file).map_err(|source| CredentialError::Read { file: self.file.clone(), source })?;
        let mut made = self.made.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((seen, files, _)) = made.as_ref()
            && *seen == stamp
        {
            return Ok(Arc::clone(files));
        }
        let (files, endpoints) = (self.read)(&self.file, self.context.as_deref())?;
        let files = Arc::new(files);
        *made = Some((stamp, Arc::clone(&files), endpoints));
        Ok(files)
    }
}

/// The credential for API servers, kept in memory.
#[must_use]
pub fn for_kubernetes(access: &KubernetesCredential) -> Kept {
    match access {
        KubernetesCredential::Pem(credential) => Kept::new(Files::new(credential)),
        KubernetesCredential::Kubeconfig(user) => Kept::new(Credential::of_kubeconfig(user)),
    }
}

impl Source for Credential {
    fn read(&self) -> Result<Access, Trouble> {
        self.client_config().map(Access::from).map_err(Trouble::own_side)
    }

    fn holds(&self) -> Holds {
        let made = self.made.lock().unwrap_or_else(PoisonError::into_inner);
        let holds = |(_, files, endpoints): &Made| {
            let endpoints = endpoints.iter().take(ENDPOINTS_MAX).cloned().collect();
            Holds { endpoints, ..files.holds() }
        };
        made.as_ref().map(holds).unwrap_or_default()
    }
}
