//! Validates the files that a configuration refers to, and reports every problem with its position.
//!
//! If a cluster's credentials cannot be read, defib only observes that cluster until they can. The other clusters are
//! not affected. An expired certificate, or one that is not valid yet, is only a warning: the servers decide.

use std::fmt;
use std::path::{Path, PathBuf};

use defib_backups::bucket::{BackupBucket, BucketError};
use defib_clusters::api_fallback::kubeconfig;
use defib_clusters::api_fallback::kubeconfig::FallbackKubeconfigError;
use defib_clusters::client::config_file_credential::{ConfigFileCredential, CredentialError};
use defib_clusters::fence_agent;
use defib_clusters::hypervisor::proxmox::api as proxmox;
use defib_config::{
    ClusterConfig, Config, FenceConfig, HypervisorConfig, KubernetesCredential, NotificationReceiverConfig,
    ProxmoxCertificateTrust, ProxmoxTokenConfig, SYSTEMD_CREDENTIALS_PATH_PREFIX,
};
use defib_formats::masking::mask_line;
use defib_formats::sanitize::format_error_chain;
use defib_presentation::notify;
use defib_presentation::notify::NotificationSendError;
use defib_system::secret::{SecretError, SecretKind};
use defib_system::{input_file, private_files, secret};
use defib_transport::metrics_auth;
use defib_transport::metrics_auth::MetricsAuthError;
use defib_transport::tls::{PemCredentialLoader, TlsCredentialError};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigFileProblem {
    /// Where the configuration names the file: `defib.yaml:12:25`.
    position: String,
    /// What the file is for: `etcd credentials for cluster "prod"`.
    purpose: String,
    message: String,
    /// The cluster that is only observed because of this problem. `None` if repairs are unaffected.
    pub cluster_with_repairs_disabled: Option<String>,
    /// The configuration may be right: a certificate has expired or is not valid yet, a file may be the wrong one, or
    /// a file cannot be written now.
    pub is_warning: bool,
}

impl ConfigFileProblem {
    /// Whether both are the same problem, wherever the configuration names the file.
    pub fn is_same_problem(&self, other: &ConfigFileProblem) -> bool {
        (&self.purpose, &self.message) == (&other.purpose, &other.message)
    }
}

impl fmt::Display for ConfigFileProblem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let prefix = if self.is_warning { "warning: " } else { "" };
        // A path that cannot be read may be the secret itself.
        write!(f, "{}: {prefix}{}: {}", self.position, self.purpose, mask_line(&self.message))
    }
}

/// Checks the files of cluster credentials, `metrics-listen`, receivers and hypervisors, and the kubeconfigs from which
/// users' kubeconfigs are generated.
pub fn check_referenced_files(config: &Config) -> Vec<ConfigFileProblem> {
    let to_problem =
        |cluster: &ClusterConfig, purpose: &str, path: &Path, error: &dyn std::error::Error| ConfigFileProblem {
            position: position_or_config_file(config, path),
            purpose: format!("{purpose} for cluster \"{}\"", cluster.name),
            message: format_error_chain(error),
            cluster_with_repairs_disabled: None,
            is_warning: false,
        };
    let mut problems: Vec<ConfigFileProblem> = check_metrics_listener(config).into_iter().collect();
    problems.extend(config.notification_receivers.iter().flat_map(|receiver| check_receiver_files(config, receiver)));
    problems.extend(config.notification_receivers.iter().flat_map(|receiver| receiver_warnings(config, receiver)));
    problems.extend(config.hypervisors.iter().flat_map(|hypervisor| check_hypervisor(config, hypervisor)));
    for cluster in &config.clusters {
        for (key, path) in cluster.ssh.iter().flat_map(defib_config::SshConfig::files) {
            if let Err(error) = defib_system::input_file::absolute_path_if_readable(path) {
                problems.push(to_problem(cluster, &format!("SSH {key}"), path, &error));
            }
        }
        for (purpose, path, error) in check_credentials(cluster) {
            let is_warning = is_validity_error(&error);
            let cluster_with_repairs_disabled = if is_warning { None } else { Some(cluster.name.clone()) };
            let purpose = format!("{purpose} credentials");
            let problem = to_problem(cluster, &purpose, &error_file(&error).unwrap_or(path), &error);
            problems.push(ConfigFileProblem { is_warning, cluster_with_repairs_disabled, ..problem });
        }
        for (path, error) in cluster.nodes.iter().filter_map(|node| node.fence.as_ref()).flat_map(check_fence_agent) {
            problems.push(to_problem(cluster, "fence agent", path, &error));
        }
        for (path, error) in check_backup_files(cluster) {
            problems.push(to_problem(cluster, "backups", path, error.as_ref()));
        }
        // An unusable Cluster API credential does not disable repairs: defib continues as if none were configured.
        if let Some(user) = cluster.cluster_api.as_ref().map(|cluster_api| &cluster_api.management_cluster_user) {
            for error in ConfigFileCredential::from_kubeconfig_with_server(user).errors() {
                let problem = to_problem(cluster, "cluster-api credentials", &user.kubeconfig_file, &error);
                problems.push(ConfigFileProblem { is_warning: is_validity_error(&error), ..problem });
            }
        }
        if let Some(error) = &kubeconfig::kubeconfig_destination_error(cluster)
            && let FallbackKubeconfigError::NotWrittenByDefib(file)
            | FallbackKubeconfigError::WriteDestination { file, .. } = error
        {
            // Only a warning, because the directory may not exist until the service starts.
            problems.push(ConfigFileProblem { is_warning: true, ..to_problem(cluster, "API fallback", file, error) });
        }
        if let Some(error) = kubeconfig::source_kubeconfig_error(cluster) {
            let source_file =
                cluster.api_fallback.as_ref().and_then(|fallback| fallback.kubeconfig.as_ref()?.source_file.clone());
            let is_warning = matches!(error, FallbackKubeconfigError::PossiblyWrongCluster(_));
            problems.push(ConfigFileProblem {
                is_warning,
                ..to_problem(cluster, "API fallback", &source_file.unwrap_or_default(), &error)
            });
        }
    }
    problems
}

/// Otherwise a problem would only show when the next backup is due.
fn check_backup_files(cluster: &ClusterConfig) -> Vec<(&Path, Box<dyn std::error::Error>)> {
    let Some(schedule) = &cluster.snapshot_schedule else { return Vec::new() };
    let mut errors: Vec<(&Path, Box<dyn std::error::Error>)> = Vec::new();
    if let Some(bucket) = &schedule.bucket
        && let Err(error) = BackupBucket::new(Default::default(), bucket)
    {
        let ca_file = bucket.ca_file.as_ref().filter(|_| matches!(error, BucketError::Connect(_)));
        errors.push((ca_file.unwrap_or(&bucket.secret_key_file), error.into()));
    }
    if let Some(talos) = &schedule.talos_credential {
        for error in ConfigFileCredential::from_talosconfig(talos).errors() {
            errors.push((&talos.talosconfig_file, error.into()));
        }
    }
    errors
}

/// Returns whether the certificate has expired or is not valid yet.
fn is_validity_error(error: &CredentialError) -> bool {
    matches!(error, CredentialError::Tls(TlsCredentialError::Expired { .. } | TlsCredentialError::NotYetValid { .. }))
}

fn check_metrics_listener(config: &Config) -> Option<ConfigFileProblem> {
    let listener = config.metrics_listener.as_ref()?;
    let error = metrics_auth::find_metrics_auth_error(listener)?;
    let is_warning = matches!(
        error,
        MetricsAuthError::Tls(TlsCredentialError::Expired { .. } | TlsCredentialError::NotYetValid { .. })
    );
    let message = format_error_chain(&error);
    let path = match error {
        MetricsAuthError::Tls(error) => error_file(&CredentialError::Tls(error)),
        MetricsAuthError::Token(_) => listener.token_file.clone(),
    };
    let position =
        path.and_then(|file| find_position(config, &file)).unwrap_or_else(|| config.file.display().to_string());
    Some(ConfigFileProblem {
        position,
        purpose: "metrics-listen cannot serve any client".to_owned(),
        message,
        cluster_with_repairs_disabled: None,
        is_warning,
    })
}

/// Checks a receiver's files. Otherwise a problem would only show when an outage notification fails.
pub(crate) fn check_receiver_files(config: &Config, receiver: &NotificationReceiverConfig) -> Vec<ConfigFileProblem> {
    let unusable = |error: SecretError| {
        let hint = match &error {
            SecretError::Read(error) if error.kind() == std::io::ErrorKind::PermissionDenied => {
                ". systemd passes root-owned files to the service only at startup, so run `sudo systemctl restart \
                 defib`"
            }
            _ => "",
        };
        // Do not print the path: an operator may have written the secret URL there instead of a file name.
        format!("cannot use the file: {error}{hint}")
    };
    let read_secret = |path: &Path, usage| secret::read_secret(path, usage).map_err(unusable);
    let to_result = |error: Option<NotificationSendError>| error.map_or(Ok(()), |error| Err(error.to_string()));
    let check_url =
        |path: &Path| to_result(notify::find_url_error(receiver, &read_secret(path, SecretKind::UnicodeText)?));
    let check_ack_topic =
        |path: &Path| to_result(notify::find_ntfy_ack_topic_error(&read_secret(path, SecretKind::UnicodeText)?));
    let check_ca = |path: &Path| {
        // A limit of zero bytes only tests that the file is readable.
        input_file::read_with_size_limit(path, 0).map_err(|error| unusable(error.into()))?;
        to_result(notify::find_ca_file_error(path))
    };
    let binary = receiver.command_argv.first().map(PathBuf::from);
    let files: [(Option<&PathBuf>, &FileCheck<'_>); 6] = [
        (receiver.url_file.as_ref(), &check_url),
        (receiver.ack_topic_url_file.as_ref(), &check_ack_topic),
        (binary.as_ref(), &|path| to_result(notify::find_program_error(path))),
        (receiver.token_file.as_ref(), &|path| read_secret(path, SecretKind::HttpHeaderToken).map(drop)),
        (receiver.signing_secret_file.as_ref(), &|path| {
            input_file::read_first_line(path).map(drop).map_err(|error| unusable(error.into()))
        }),
        (receiver.ca_file.as_ref(), &check_ca),
    ];
    files.into_iter().filter_map(|(path, check)| check_receiver_file(config, receiver, path?, check)).collect()
}

/// Returns warnings about a receiver that can still send messages.
pub(crate) fn receiver_warnings(config: &Config, receiver: &NotificationReceiverConfig) -> Vec<ConfigFileProblem> {
    let signing_secret = |path: &Path| match secret::read_secret(path, SecretKind::UnicodeText) {
        Ok(_) | Err(SecretError::Read(_)) => Ok(()),
        Err(error) => {
            Err(format!("defib uses the entire first line of `secret-file` as the signing secret, but {error}"))
        }
    };
    let proxy = |path: &Path| {
        let error =
            input_file::read_first_line(path).ok().and_then(|address| notify::find_proxy_error(receiver, &address));
        error.map_or(Ok(()), |error| Err(error.to_string()))
    };
    let files: [(Option<&PathBuf>, &FileCheck<'_>); 2] =
        [(receiver.signing_secret_file.as_ref(), &signing_secret), (receiver.url_file.as_ref(), &proxy)];
    let problems = files.into_iter().filter_map(|(path, check)| check_receiver_file(config, receiver, path?, check));
    problems.map(|problem| ConfigFileProblem { is_warning: true, ..problem }).collect()
}

fn check_receiver_file(
    config: &Config,
    receiver: &NotificationReceiverConfig,
    path: &Path,
    check: &FileCheck<'_>,
) -> Option<ConfigFileProblem> {
    // Only the service itself can read systemd's credentials.
    if path.starts_with(SYSTEMD_CREDENTIALS_PATH_PREFIX) {
        return None;
    }
    let message = check(path).err()?;
    let position = position_or_config_file(config, path);
    Some(ConfigFileProblem {
        position,
        purpose: format!("receiver {}", receiver.name),
        message,
        cluster_with_repairs_disabled: None,
        is_warning: false,
    })
}

/// The error does not name a secret's path, because an operator may have written the secret there.
fn check_fence_agent(fence: &FenceConfig) -> impl Iterator<Item = (&PathBuf, std::io::Error)> {
    let missing_agent = notify::find_program_error(&fence_agent::agent_program(fence));
    let not_found = || std::io::Error::other(format!("{} was not found or is not executable", fence.agent.display()));
    let files = fence.secret_files.values().filter(|file| !file.starts_with(SYSTEMD_CREDENTIALS_PATH_PREFIX));
    let unreadable = files.filter_map(|file| Some((file, input_file::read_first_line(file).err()?)));
    missing_agent.map(|_| (&fence.agent, not_found())).into_iter().chain(unreadable)
}

/// Reads a file, and says what is wrong with it.
type FileCheck<'a> = dyn Fn(&Path) -> Result<(), String> + 'a;

/// Checks a hypervisor's files. defib still monitors and repairs its clusters without the hypervisor.
fn check_hypervisor(config: &Config, HypervisorConfig { name, proxmox }: &HypervisorConfig) -> Vec<ConfigFileProblem> {
    let to_problem = |path: &Path, message: String| ConfigFileProblem {
        position: position_or_config_file(config, path),
        purpose: format!("hypervisor {name}"),
        message,
        cluster_with_repairs_disabled: None,
        is_warning: false,
    };
    let mut problems = Vec::new();
    if let ProxmoxCertificateTrust::CaFile(file) = &proxmox.certificate_trust
        && let Err(error) = proxmox::tls_config_for_trust(&proxmox.certificate_trust)
    {
        problems.push(to_problem(file, format_error_chain(&error)));
    }
    let check_token = |token: &ProxmoxTokenConfig| {
        let ProxmoxTokenConfig { id, secret_file } = token;
        let text = match proxmox::authorization_header(token) {
            Err(error) => format_error_chain(&error),
            Ok(_) if private_files::is_world_readable(secret_file) => {
                format!("the secret for {id} is world-readable; run chmod 600 {}", secret_file.display())
            }
            Ok(_) => return None,
        };
        Some(to_problem(secret_file, text))
    };
    // Only the service itself can read systemd's credentials.
    let tokens = std::iter::once(&proxmox.read_token).chain(&proxmox.write_token);
    let tokens = tokens.filter(|token| !token.secret_file.starts_with(SYSTEMD_CREDENTIALS_PATH_PREFIX));
    problems.extend(tokens.filter_map(check_token));
    problems
}

/// Checks a cluster's credentials. Returns each error with the credential's purpose and its configured file.
fn check_credentials(cluster: &ClusterConfig) -> Vec<(&'static str, PathBuf, CredentialError)> {
    let pem = |credential: &defib_config::PemFilePaths| {
        let errors: Vec<CredentialError> =
            PemCredentialLoader::new(credential).validation_errors().into_iter().map(CredentialError::Tls).collect();
        (credential.certificate_file.clone(), errors)
    };
    let kubernetes = cluster.kubernetes_credential.as_ref().and_then(|access| match access {
        KubernetesCredential::Pem(credential) => Some(pem(credential)),
        KubernetesCredential::KubeconfigCertificate(user) => {
            Some((user.kubeconfig_file.clone(), ConfigFileCredential::from_kubeconfig(user).errors()))
        }
        // Discovery has already loaded it.
        KubernetesCredential::KubectlContext(_) => None,
    });
    let talos = cluster
        .talos_credential
        .as_ref()
        .map(|talos| (talos.talosconfig_file.clone(), ConfigFileCredential::from_talosconfig(talos).errors()));
    let sources = [("kubernetes", kubernetes), ("etcd", cluster.etcd_credential.as_ref().map(pem)), ("talos", talos)];
    let mut all_errors = Vec::new();
    for (purpose, source) in sources {
        let Some((path, errors)) = source else { continue };
        for error in errors {
            all_errors.push((purpose, path.clone(), error));
        }
    }
    all_errors
}

/// Returns the file that caused the error. `None` means the file that the configuration names.
fn error_file(error: &CredentialError) -> Option<PathBuf> {
    match error {
        CredentialError::InvalidContent(_) | CredentialError::Tls(TlsCredentialError::NoCryptoProvider) => None,
        CredentialError::Read { file, .. } => Some(file.clone()),
        CredentialError::Tls(error) => match error {
            TlsCredentialError::Read { file, .. }
            | TlsCredentialError::TooLarge(file)
            | TlsCredentialError::NotPem(file)
            | TlsCredentialError::DerEncoded(file)
            | TlsCredentialError::MalformedPem { file, .. }
            | TlsCredentialError::MissingPemBlock { file, .. }
            | TlsCredentialError::UnparsableCertificate(file)
            | TlsCredentialError::EncryptedKey(file)
            | TlsCredentialError::PostQuantumKey(file)
            | TlsCredentialError::UnsupportedKey { file, .. }
            | TlsCredentialError::Expired { file, .. }
            | TlsCredentialError::NotYetValid { file, .. }
            | TlsCredentialError::KeyMismatch { key_file: file, .. } => Some(file.clone()),
            TlsCredentialError::NoCryptoProvider => None,
        },
    }
}

/// Where the configuration names this file: `defib.yaml:12:25`.
fn find_position(config: &Config, file: &Path) -> Option<String> {
    let dir = config.file.parent().unwrap_or(Path::new(""));
    let path_as_written = file.strip_prefix(dir).unwrap_or(file).to_str()?;
    let is_boundary = |letter: Option<char>| letter.is_none_or(|letter| " \t\"',{}[]:".contains(letter));
    for (index, text) in config.source_text.lines().enumerate() {
        let code = text.split(" #").next().unwrap_or_default();
        for (offset, _) in code.match_indices(path_as_written) {
            let before = &code[..offset];
            let after = &code[offset + path_as_written.len()..];
            if is_boundary(before.chars().next_back()) && is_boundary(after.chars().next()) {
                let line = index + 1;
                let column = before.chars().count() + 1;
                return Some(format!("{}:{line}:{column}", config.file.display()));
            }
        }
    }
    None
}

/// Like [`find_position`], but falls back to the configuration's path.
fn position_or_config_file(config: &Config, file: &Path) -> String {
    find_position(config, file).unwrap_or_else(|| config.file.display().to_string())
}
