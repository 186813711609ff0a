//! `defib credentials issue`: issues least-privilege client certificates for defib.
//!
//! The CA key is only read for signing and never written. All files are generated before the first is written, and only
//! their owner can read them. Existing files are replaced only with `--force`.

mod talos_ca;

use std::path::{Path, PathBuf};
use std::time::SystemTime;

use clap::Args;
use defib_clusters::certificate_authority::{
    CaError, CertificateAuthority, IssuedCertificate, read_certificates_as_pem,
};
use defib_clusters::client::config_file_credential::CredentialError;
use defib_clusters::credential_setup::DEFIB_KUBERNETES_USER;
use defib_system::private_files;
use defib_transport::tls::PemSource;

use super::super::{CliExit, format_error_chain, print_error, print_line, report_usage_error};
use super::certificate_request::MONITORING_GROUP;

#[derive(Debug, Args)]
pub(super) struct IssueCredentialsArgs {
    /// Talos control plane machine configuration, or secrets from talosctl or Terraform
    #[arg(long, value_name = "FILE", required_unless_present_any = ["kubernetes", "etcd"])]
    from: Option<PathBuf>,
    /// Certificate and key of the Kubernetes CA that signs client certificates
    #[arg(long, num_args = 2, value_names = ["CERTIFICATE", "KEY"], conflicts_with = "from")]
    kubernetes: Vec<PathBuf>,
    /// CA certificate that verifies the API servers, if different from the client CA (default on k3s and RKE2:
    /// server-ca.crt next to the client CA)
    #[arg(long, value_name = "CERTIFICATE", requires = "kubernetes", conflicts_with = "from")]
    server_ca: Option<PathBuf>,
    /// etcd CA certificate and key
    #[arg(long, num_args = 2, value_names = ["CERTIFICATE", "KEY"], conflicts_with = "from")]
    etcd: Vec<PathBuf>,
    /// Output directory (created if it does not exist)
    #[arg(long, value_name = "DIR")]
    out: PathBuf,
    /// Certificate lifetime in days, capped at the CA's expiration date
    #[arg(long, value_name = "DAYS", default_value_t = 365, value_parser = clap::value_parser!(u32).range(1..=3650))]
    days: u32,
    /// Overwrite existing files
    #[arg(long)]
    force: bool,
}

/// The service that a client certificate is issued for.
struct CertificateProfile {
    /// The key in `defib.yaml` and the file stem.
    name: &'static str,
    group: Option<&'static str>,
    /// What the owner of the certificate may do.
    permissions: &'static str,
    /// Substrings of the names that Talos, kubeadm and k3s give to their other CAs.
    other_ca_keywords: &'static [&'static str],
}

const KUBERNETES_PROFILE: CertificateProfile = CertificateProfile {
    name: "kubernetes",
    group: Some(MONITORING_GROUP),
    permissions: "can only read API server health and metrics",
    other_ca_keywords: &["etcd", "front-proxy", "request-header", "talos", "k3s-server-ca", "rke2-server-ca"],
};

/// Not indented, because scripts copy the indented output lines into `defib.yaml`.
const RBAC_HINT: [&str; 3] = [
    "To let defib also read nodes, leases and the pods in kube-system, run this as a cluster admin:",
    "defib credentials rbac | kubectl apply -f -",
    "",
];

/// k3s and RKE2 keep the CA of their API servers in this file, next to the CA that signs client certificates.
const SERVER_CA_FILE: &str = "server-ca.crt";

const ETCD_PROFILE: CertificateProfile = CertificateProfile {
    name: "etcd",
    group: None,
    permissions: "has FULL read and write access to etcd unless you have configured etcd roles, so protect its key \
                  like a cluster admin credential",
    other_ca_keywords: &["kubernetes", "front-proxy", "request-header", "talos", "k3s-", "rke2-"],
};

impl CertificateProfile {
    /// Returns whether a CA with this name probably belongs to another service. CA names are arbitrary, so this is a
    /// guess.
    fn is_likely_wrong_ca(&self, name: &str) -> bool {
        let name = name.to_ascii_lowercase();
        // On k3s and RKE2, this CA signs only the certificates that etcd members present to each other.
        if name.starts_with("etcd-peer-ca") {
            return true;
        }
        !name.contains(self.name) && self.other_ca_keywords.iter().any(|keyword| name.contains(keyword))
    }
}

/// A new certificate, with the CA that verifies the service's servers.
struct CertificateBundle {
    profile: &'static CertificateProfile,
    ca_pem: String,
    issued: IssuedCertificate,
}

impl CertificateBundle {
    /// Returns file names and contents, with the key last.
    fn files(&self) -> [(String, &str); 3] {
        let name = self.profile.name;
        [
            (format!("{name}-ca.crt"), self.ca_pem.as_str()),
            (format!("{name}.crt"), &self.issued.certificate_pem),
            (format!("{name}.key"), &self.issued.key_pem),
        ]
    }
}

pub(super) fn main(args: &IssueCredentialsArgs) -> CliExit {
    match issue_certificates(args) {
        Ok(lines) => {
            lines.iter().for_each(|line| print_line(line));
            CliExit::Success
        }
        Err(reason) => report_usage_error(&reason),
    }
}

fn issue_certificates(args: &IssueCredentialsArgs) -> Result<Vec<String>, String> {
    let key_pair = |files: &[PathBuf]| match files {
        [certificate, key, ..] => Some((PemSource::File(certificate.clone()), PemSource::File(key.clone()))),
        _ => None,
    };
    let ca_key_pairs = match &args.from {
        Some(file) => talos_ca::read_ca_key_pairs(file)
            .map_err(|problems| format_error_chain(&CredentialError::from(problems)))?,
        None => talos_ca::ClusterCaKeyPairs { kubernetes: key_pair(&args.kubernetes), etcd: key_pair(&args.etcd) },
    };
    if let (Some(file), None) = (&args.from, &ca_key_pairs.etcd) {
        print_error(&format!("defib: {} contains no etcd CA, so no etcd certificate is issued", file.display()));
    }
    let now = SystemTime::now();
    let mut bundles = Vec::new();
    for (profile, ca) in [(&KUBERNETES_PROFILE, ca_key_pairs.kubernetes), (&ETCD_PROFILE, ca_key_pairs.etcd)] {
        let Some((certificate, key)) = ca else { continue };
        let to_message =
            |error: CaError| format!("cannot issue a certificate for {}: {}", profile.name, format_error_chain(&error));
        let ca = CertificateAuthority::load(certificate, key, now).map_err(to_message)?;
        if let Some(name) = ca.subject_name()
            && profile.is_likely_wrong_ca(&name)
        {
            let service = profile.name;
            print_error(&format!(
                "defib: the CA given for {service} is named {name:?}. If this CA belongs to another component, \
                 {service} will reject the certificate"
            ));
        }
        let server_ca_file = if profile.name == KUBERNETES_PROFILE.name { find_server_ca(args, &ca)? } else { None };
        let ca_pem = match server_ca_file {
            Some(file) => read_certificates_as_pem(&PemSource::File(file)).map_err(|error| to_message(error.into()))?,
            None => ca.certificate_pem(),
        };
        let issued =
            ca.issue_client_certificate(DEFIB_KUBERNETES_USER, profile.group, args.days, now).map_err(to_message)?;
        bundles.push(CertificateBundle { profile, ca_pem, issued });
    }
    write_files(args, &bundles)?;
    Ok(render_summary(&args.out, &bundles))
}

/// Issues both certificates with the root secrets of a Talos node. Returns the CA, the certificate and the key for
/// Kubernetes, and then for etcd.
pub(in crate::cli) fn issue_from_talos_secrets(origin: &Path, secrets: &str, days: u32) -> Result<Vec<String>, String> {
    let now = SystemTime::now();
    let mut contents = Vec::new();
    for (profile, ca) in [KUBERNETES_PROFILE, ETCD_PROFILE].iter().zip(talos_ca::parse_root_secrets(origin, secrets)) {
        let (certificate, key) = ca.ok_or_else(|| format!("the node has no {} CA", profile.name))?;
        let ca = CertificateAuthority::load(certificate, key, now).map_err(|error| format_error_chain(&error))?;
        let issued = ca.issue_client_certificate(DEFIB_KUBERNETES_USER, profile.group, days, now);
        let issued = issued.map_err(|error| format_error_chain(&error))?;
        contents.extend([ca.certificate_pem(), issued.certificate_pem, issued.key_pem]);
    }
    Ok(contents)
}

/// Returns the CA file that verifies the API servers. `None` if `client_ca` does that too.
fn find_server_ca(args: &IssueCredentialsArgs, client_ca: &CertificateAuthority) -> Result<Option<PathBuf>, String> {
    if args.server_ca.is_some() {
        return Ok(args.server_ca.clone());
    }
    let Some(client_ca_file) = args.kubernetes.first() else { return Ok(None) };
    let name = client_ca.subject_name().unwrap_or_default();
    if !name.starts_with("k3s-client-ca") && !name.starts_with("rke2-client-ca") {
        return Ok(None);
    }
    let sibling = client_ca_file.with_file_name(SERVER_CA_FILE);
    if sibling.exists() {
        print_error(&format!("defib: using {} to verify the API servers", sibling.display()));
        return Ok(Some(sibling));
    }
    // The certificate is still valid, and the CA file can be replaced later.
    print_error(&format!(
        "defib: the CA {name:?} signs only client certificates, so defib cannot verify the API servers with it. Run \
         this command again with --force and --server-ca, and specify the cluster's {SERVER_CA_FILE}"
    ));
    Ok(None)
}

/// Writes all files. If one of them exists, none is written, unless `--force` is given.
fn write_files(args: &IssueCredentialsArgs, bundles: &[CertificateBundle]) -> Result<(), String> {
    let files: Vec<(PathBuf, &str)> =
        bundles.iter().flat_map(CertificateBundle::files).map(|(name, text)| (args.out.join(name), text)).collect();
    let existing: Vec<String> =
        files.iter().filter(|(file, _)| file.exists()).map(|(file, _)| file.display().to_string()).collect();
    if !existing.is_empty() && !args.force {
        return Err(format!(
            "refusing to overwrite {}; choose another directory with --out, or use --force",
            existing.join(", ")
        ));
    }
    private_files::create_private_dir_all(&args.out)
        .map_err(|error| format!("cannot create directory {}: {error}", args.out.display()))?;
    private_files::write_all_or_none(&files)
        .map_err(|(file, error)| format!("cannot write {}: {error}", file.display()))
}

/// Lists the new files, each certificate's permissions, and the configuration to add.
fn render_summary(dir: &Path, bundles: &[CertificateBundle]) -> Vec<String> {
    let display_path = |name: &str| dir.join(name).display().to_string();
    let mut lines = Vec::new();
    for CertificateBundle { profile, issued, .. } in bundles {
        let expiry = humantime::format_rfc3339_seconds(issued.not_after).to_string();
        let day = expiry.split('T').next().unwrap_or_default();
        lines.push(format!(
            "{}: {}; expires on {day}",
            display_path(&format!("{}.crt", profile.name)),
            profile.permissions
        ));
    }
    if bundles.iter().any(|bundle| bundle.profile.name == KUBERNETES_PROFILE.name) {
        lines.extend(RBAC_HINT.map(str::to_owned));
    }
    lines.push(
        "The CA keys were only used for signing and were not saved. Add this to the cluster in defib.yaml:".to_owned(),
    );
    for bundle in bundles {
        let [ca, certificate, key] =
            bundle.files().map(|(name, _)| serde_json::Value::from(display_path(&name)).to_string());
        lines.push(format!("    {}: {{ ca: {ca}, certificate: {certificate}, key: {key} }}", bundle.profile.name));
    }
    lines
}
