//! Finds what is wrong with the files that a configuration names: every fault at once, each with its place.
//!
//! If a cluster's credentials cannot be read, defib only observes that cluster until they can. The other clusters are
//! not affected. An expired certificate, or one that is not valid yet, is only a warning: the servers decide.

use std::fmt;
use std::path::{Path, PathBuf};

use crate::api_fallback::kubeconfig::{self, FallbackKubeconfigError};
use crate::client::credential::{ConfigFileCredential, CredentialError};
use crate::client::tls::{PemCredentialLoader, TlsCredentialError};
use crate::config::{
    self, CREDENTIALS_DIR_VAR, ClusterConfig, Config, HypervisorConfig, KubernetesCredential, ProxmoxTokenConfig,
    ProxmoxTrust, ReceiverConfig,
};
use crate::hypervisor::proxmox::api as proxmox;
use crate::metrics_auth::{self, MetricsAuthError};
use crate::notify::{self, SendError};
use crate::sanitize::format_error_chain;
use crate::secret::{self, SecretError, SecretKind};
use crate::{file, private_files};

/// One problem with a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fault {
    /// Where the configuration names the file: `defib.yaml:12:25`.
    place: String,
    /// What the file is for: `etcd of prod`.
    whose: String,
    /// What is wrong with it.
    text: String,
    /// The cluster that is only observed because of this fault. `None`: it is a warning, or it has another effect.
    pub blinds: Option<String>,
    /// The configuration may be right: a certificate has expired or is not valid yet, a file may be the wrong one, or
    /// a file cannot be written now.
    pub is_warning: bool,
}

impl Fault {
    /// Whether both are the same problem, wherever the configuration names the file.
    #[must_use]
    pub fn is(&self, other: &Fault) -> bool {
        (&self.whose, &self.text) == (&other.whose, &other.text)
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let word = if self.is_warning { "warning: " } else { "" };
        write!(f, "{}: {word}{}: {}", self.place, self.whose, self.text)
    }
}

/// All problems with the files of credentials, of `metrics-listen`, of receivers and hypervisors, and of kubeconfigs
/// that are the source for people's.
#[must_use]
pub fn of(config: &Config) -> Vec<Fault> {
    let fault = |cluster: &ClusterConfig, what: &str, named: &Path, fault: &dyn std::error::Error| Fault {
        place: place(config, named).unwrap_or_else(|| config.file.display().to_string()),
        whose: format!("{what} of {}", cluster.name),
        text: format_error_chain(fault),
        blinds: None,
        is_warning: false,
    };
    let mut faults: Vec<Fault> = listener(config).into_iter().collect();
    faults.extend(config.receivers.iter().flat_map(|receiver| of_receiver(config, receiver)));
    faults.extend(config.receivers.iter().flat_map(|receiver| receiver_warnings(config, receiver)));
    faults.extend(config.hypervisors.iter().flat_map(|hypervisor| beneath(config, hypervisor)));
    for cluster in &config.clusters {
        for (what, named, error) in credentials(cluster) {
            let is_warning = is_out_of_time(&error);
            let blinds = (!is_warning).then(|| cluster.name.clone());
            let one = fault(cluster, what, &file_of(&error).unwrap_or(named), &error);
            faults.push(Fault { is_warning, blinds, ..one });
        }
        // Silence of Cluster API blocks nothing, so defib goes on as it would without it.
        if let Some(user) = cluster.cluster_api.as_ref().map(|place| &place.management) {
            for error in ConfigFileCredential::with_server(user).errors() {
                let one = fault(cluster, "cluster-api", &user.kubeconfig, &error);
                faults.push(Fault { is_warning: is_out_of_time(&error), ..one });
            }
        }
        if let Some(
            error @ (FallbackKubeconfigError::ForeignFile(file) | FallbackKubeconfigError::Write { file, .. }),
        ) = &kubeconfig::check_destination(cluster)
        {
            // The service makes its folder when it starts.
            faults.push(Fault { is_warning: true, ..fault(cluster, "lifeline", file, error) });
        }
        if let Some(error) = kubeconfig::check_source(cluster) {
            let from = cluster.api_fallback.as_ref().and_then(|lifeline| lifeline.kubeconfig.as_ref()?.source.clone());
            let is_warning = matches!(error, FallbackKubeconfigError::PossiblyWrongCluster(_));
            faults.push(Fault { is_warning, ..fault(cluster, "lifeline", &from.unwrap_or_default(), &error) });
        }
    }
    faults
}

/// The certificate has expired, or is not valid yet.
fn is_out_of_time(error: &CredentialError) -> bool {
    matches!(error, CredentialError::Tls(TlsCredentialError::Expired { .. } | TlsCredentialError::NotYetValid { .. }))
}

/// Problems with the files of `metrics-listen`.
fn listener(config: &Config) -> Option<Fault> {
    let listen = config.metrics_listen.as_ref()?;
    let error = metrics_auth::check_metrics_auth(listen)?;
    let is_warning = matches!(
        error,
        MetricsAuthError::Tls(TlsCredentialError::Expired { .. } | TlsCredentialError::NotYetValid { .. })
    );
    let text = format_error_chain(&error);
    let named = match error {
        MetricsAuthError::Tls(error) => file_of(&CredentialError::Tls(error)),
        MetricsAuthError::Token(_) => listen.token_file.clone(),
    };
    let place = named.and_then(|file| place(config, &file)).unwrap_or_else(|| config.file.display().to_string());
    Some(Fault { place, whose: "metrics-listen serves nobody".to_owned(), text, blinds: None, is_warning })
}

/// Problems with a receiver's files. Without this check they would only show when a message about an outage is not
/// sent.
pub(crate) fn of_receiver(config: &Config, to: &ReceiverConfig) -> Vec<Fault> {
    let unusable = |error: SecretError| {
        let way_out = match &error {
            SecretError::Read(error) if error.kind() == std::io::ErrorKind::PermissionDenied => {
                ". systemd gives the service root's files only when it starts: `sudo systemctl restart defib`"
            }
            _ => "",
        };
        // A person may have written the address itself instead of its file's path, so the path is not shown.
        format!("the file cannot be used: {error}{way_out}")
    };
    let line = |named: &Path, used| secret::read_secret(named, used).map_err(unusable);
    let said = |error: Option<SendError>| error.map_or(Ok(()), |error| Err(error.to_string()));
    let address = |named: &Path| said(notify::validate_url(to, &line(named, SecretKind::Text)?));
    let topic = |named: &Path| said(notify::validate_ack_topic(&line(named, SecretKind::Text)?));
    let authority = |named: &Path| {
        file::read_limited(named, 0).map_err(|error| unusable(error.into()))?;
        said(notify::validate_ca_file(named))
    };
    let program = to.command.first().map(PathBuf::from);
    let files: [(Option<&PathBuf>, &Check<'_>); 6] = [
        (to.url_file.as_ref(), &address),
        (to.seen_url_file.as_ref(), &topic),
        (program.as_ref(), &|named| said(notify::validate_program(named))),
        (to.token_file.as_ref(), &|named| line(named, SecretKind::Token).map(drop)),
        (to.secret_file.as_ref(), &|named| {
            file::read_first_line(named).map(drop).map_err(|error| unusable(error.into()))
        }),
        (to.ca_file.as_ref(), &authority),
    ];
    files.into_iter().filter_map(|(named, check)| receiver_fault(config, to, named?, check)).collect()
}

/// Doubtful settings of a receiver, with which its messages are still sent.
pub(crate) fn receiver_warnings(config: &Config, to: &ReceiverConfig) -> Vec<Fault> {
    let signing_secret = |named: &Path| match secret::read_secret(named, SecretKind::Text) {
        Ok(_) | Err(SecretError::Read(_)) => Ok(()),
        Err(error) => Err(format!("defib signs with the whole first line of `secret-file`, but {error}")),
    };
    let proxy = |named: &Path| {
        let error = file::read_first_line(named).ok().and_then(|address| notify::validate_proxy(&address));
        error.map_or(Ok(()), |error| Err(error.to_string()))
    };
    let files: [(Option<&PathBuf>, &Check<'_>); 2] =
        [(to.secret_file.as_ref(), &signing_secret), (to.url_file.as_ref(), &proxy)];
    let faults = files.into_iter().filter_map(|(named, check)| receiver_fault(config, to, named?, check));
    faults.map(|fault| Fault { is_warning: true, ..fault }).collect()
}

fn receiver_fault(config: &Config, to: &ReceiverConfig, named: &Path, check: &Check<'_>) -> Option<Fault> {
    // Only the service itself can read systemd's credentials.
    if named.starts_with(CREDENTIALS_DIR_VAR) {
        return None;
    }
    let text = check(named).err()?;
    let place = place(config, named).unwrap_or_else(|| config.file.display().to_string());
    Some(Fault { place, whose: format!("notify {}", to.name), text, blinds: None, is_warning: false })
}

/// Reads a file, and says what is wrong with it.
type Check<'a> = dyn Fn(&Path) -> Result<(), String> + 'a;

/// Problems with the files of a hypervisor. defib watches its clusters, and acts on them, without it.
fn beneath(config: &Config, HypervisorConfig { name, proxmox }: &HypervisorConfig) -> Vec<Fault> {
    let fault = |named: &Path, text: String| Fault {
        place: place(config, named).unwrap_or_else(|| config.file.display().to_string()),
        whose: format!("hypervisor {name}"),
        text,
        blinds: None,
        is_warning: false,
    };
    let ca = match &proxmox.trust {
        ProxmoxTrust::Ca(file) => {
            proxmox::tls_config_for(&proxmox.trust).err().map(|error| fault(file, format_error_chain(&error)))
        }
        ProxmoxTrust::Fingerprints(_) => None,
    };
    let secret = |token: &ProxmoxTokenConfig| {
        let ProxmoxTokenConfig { id, secret_file } = token;
        let text = match proxmox::authorization_header(token) {
            Err(error) => format_error_chain(&error),
            Ok(_) if private_files::is_world_readable(secret_file) => {
                format!("every user of this host can read the secret of {id}: run chmod 600 {}", secret_file.display())
            }
            Ok(_) => return None,
        };
        Some(fault(secret_file, text))
    };
    // Only the service itself can read systemd's credentials.
    let tokens = std::iter::once(&proxmox.read_token).chain(&proxmox.write_token);
    let tokens = tokens.filter(|token| !token.secret_file.starts_with(CREDENTIALS_DIR_VAR));
    ca.into_iter().chain(tokens.filter_map(secret)).collect()
}

/// Problems with the credentials of a cluster: the purpose of each, and the file that the configuration names for it.
fn credentials(cluster: &ClusterConfig) -> Vec<(&'static str, PathBuf, CredentialError)> {
    let pem = |credential: &config::PemFilePaths| {
        let faults = PemCredentialLoader::new(credential).validate().into_iter().map(CredentialError::Tls).collect();
        (credential.certificate.clone(), faults)
    };
    let kubernetes = cluster.kubernetes.as_ref().map(|access| match access {
        KubernetesCredential::Pem(credential) => pem(credential),
        KubernetesCredential::Kubeconfig(user) => {
            (user.kubeconfig.clone(), ConfigFileCredential::from_kubeconfig(user).errors())
        }
    });
    let talos =
        cluster.talos.as_ref().map(|talos| (talos.talosconfig.clone(), ConfigFileCredential::new(talos).errors()));
    let all = [("kubernetes", kubernetes), ("etcd", cluster.etcd.as_ref().map(pem)), ("talos", talos)];
    let each = |(what, found): (&'static str, Option<(PathBuf, Vec<CredentialError>)>)| {
        let (named, faults) = found.unwrap_or_default();
        faults.into_iter().map(move |fault| (what, named.clone(), fault))
    };
    all.into_iter().flat_map(each).collect()
}

/// The file with the fault. `None`: it is the file that the configuration names.
fn file_of(fault: &CredentialError) -> Option<PathBuf> {
    match fault {
        CredentialError::Content(_) | CredentialError::Tls(TlsCredentialError::Provider) => None,
        CredentialError::Read { file, .. } => Some(file.clone()),
        CredentialError::Tls(fault) => match fault {
            TlsCredentialError::Read { file, .. }
            | TlsCredentialError::TooLarge(file)
            | TlsCredentialError::NotPem(file)
            | TlsCredentialError::Binary(file)
            | TlsCredentialError::MalformedPem { file, .. }
            | TlsCredentialError::MissingBlock { file, .. }
            | TlsCredentialError::BadCertificate(file)
            | TlsCredentialError::EncryptedKey(file)
            | TlsCredentialError::UnsupportedKey { file, .. }
            | TlsCredentialError::Expired { file, .. }
            | TlsCredentialError::NotYetValid { file, .. }
            | TlsCredentialError::KeyMismatch { key: file, .. } => Some(file.clone()),
            TlsCredentialError::Provider => None,
        },
    }
}

/// Where the configuration names this file: `defib.yaml:12:25`.
fn place(config: &Config, file: &Path) -> Option<String> {
    let folder = config.file.parent().unwrap_or(Path::new(""));
    let written = file.strip_prefix(folder).unwrap_or(file).to_str()?;
    let found = config.text.lines().enumerate().find_map(|(index, line)| {
        let code = line.split(" #").next().unwrap_or_default();
        let at = code.match_indices(written).find(|(at, _)| {
            let edge = |letter: Option<char>| letter.is_none_or(|letter| " \t\"',{}[]:".contains(letter));
            edge(code[..*at].chars().next_back()) && edge(code[at + written.len()..].chars().next())
        })?;
        Some((index + 1, code[..at.0].chars().count() + 1, line.to_owned()))
    });
    let (line, column, _) = found?;
    Some(format!("{}:{line}:{column}", config.file.display()))
}
