//! `defib credentials issue`: client certificates for defib, with the least rights that it needs.
//!
//! The CA's key is read and used to sign; defib never writes it. All files are made before the first is written. Only
//! their owner can read them. An existing file is replaced only on request.

mod authorities;

use std::path::{Path, PathBuf};
use std::time::SystemTime;

use clap::Args;

use super::super::{Exit, error_line, format_error_chain, out};
use crate::ca::{CaError, CertificateAuthority, IssuedCertificate};
use crate::client::credential::CredentialError;
use crate::client::tls::PemSource;
use crate::private_files;

#[derive(Debug, Args)]
pub(super) struct Issue {
    /// A control plane's machine configuration of Talos, or its secrets
    #[arg(long, value_name = "FILE", required_unless_present_any = ["kubernetes", "etcd"])]
    from: Option<PathBuf>,
    /// The CA of Kubernetes: its certificate and its key
    #[arg(long, num_args = 2, value_names = ["CERTIFICATE", "KEY"], conflicts_with = "from")]
    kubernetes: Vec<PathBuf>,
    /// The CA of etcd: its certificate and its key
    #[arg(long, num_args = 2, value_names = ["CERTIFICATE", "KEY"], conflicts_with = "from")]
    etcd: Vec<PathBuf>,
    /// The folder in which they are written; made where it is missing
    #[arg(long, value_name = "DIR")]
    out: PathBuf,
    /// How long they are valid; never longer than their CA
    #[arg(long, value_name = "DAYS", default_value_t = 365, value_parser = clap::value_parser!(u32).range(1..=3650))]
    days: u32,
    /// Write over files that are there
    #[arg(long)]
    force: bool,
}

/// The purpose of a certificate.
struct Purpose {
    /// The key in `defib.yaml`, and the files' name.
    name: &'static str,
    group: Option<&'static str>,
    /// What the owner of the certificate may do.
    may: &'static str,
    /// Words in the names that Talos, kubeadm and k3s give to their other CAs.
    others: &'static [&'static str],
}

const KUBERNETES: Purpose = Purpose {
    name: "kubernetes",
    // Kubernetes' own roles let this group read the health endpoints and the metrics, and nothing else.
    group: Some("system:monitoring"),
    may: "may read health and metrics of the API servers, and nothing else",
    others: &["etcd", "front-proxy", "request-header", "talos"],
};

/// The role with which the certificate for Kubernetes also shows the workers. Scripts take the indented lines of
/// the output for `defib.yaml`, so these are not indented.
const NODES_ROLE: [&str; 4] = [
    "To let defib see which workers are Ready, allow it to list the nodes:",
    "kubectl create clusterrole defib --verb=list --resource=nodes",
    "kubectl create clusterrolebinding defib --clusterrole=defib --user=defib",
    "",
];

const ETCD: Purpose = Purpose {
    name: "etcd",
    group: None,
    may: "may read and change ALL of etcd, for etcd has no lesser client unless you made roles: guard its key as you guard the cluster",
    others: &["kubernetes", "front-proxy", "request-header", "talos"],
};

impl Purpose {
    /// Whether a CA of this name is probably for something else. People may give a CA any name.
    fn is_not_for(&self, name: &str) -> bool {
        let name = name.to_ascii_lowercase();
        !name.contains(self.name) && self.others.iter().any(|other| name.contains(other))
    }
}

/// A new certificate with its CA's certificate.
struct Made {
    purpose: &'static Purpose,
    authority: String,
    issued: IssuedCertificate,
}

impl Made {
    /// The files by their names, the key last.
    fn files(&self) -> [(String, &str); 3] {
        let name = self.purpose.name;
        [
            (format!("{name}-ca.crt"), self.authority.as_str()),
            (format!("{name}.crt"), &self.issued.certificate),
            (format!("{name}.key"), &self.issued.key),
        ]
    }
}

pub(super) fn main(typed: &Issue) -> Exit {
    match issue(typed) {
        Ok(lines) => {
            lines.iter().for_each(|line| out(line));
            Exit::Well
        }
        Err(why) => {
            error_line(&format!("defib: {why}"));
            Exit::Misuse
        }
    }
}

fn issue(typed: &Issue) -> Result<Vec<String>, String> {
    let pair = |files: &[PathBuf]| match files {
        [certificate, key, ..] => Some((PemSource::File(certificate.clone()), PemSource::File(key.clone()))),
        _ => None,
    };
    let found = match &typed.from {
        Some(file) => {
            authorities::read(file).map_err(|problems| format_error_chain(&CredentialError::from(problems)))?
        }
        None => authorities::Authorities { kubernetes: pair(&typed.kubernetes), etcd: pair(&typed.etcd) },
    };
    let now = SystemTime::now();
    let mut made = Vec::new();
    for (purpose, authority) in [(&KUBERNETES, found.kubernetes), (&ETCD, found.etcd)] {
        let Some((certificate, key)) = authority else { continue };
        let said = |error: CaError| format!("no certificate for {}: {}", purpose.name, format_error_chain(&error));
        let authority = CertificateAuthority::load(certificate, key, now).map_err(said)?;
        if let Some(name) = authority.name().filter(|name| purpose.is_not_for(name)) {
            let what = purpose.name;
            error_line(&format!(
                "defib: the CA for {what} has the name {name:?}. If it belongs to another part of the cluster, {what} \
                 will refuse the certificate"
            ));
        }
        let issued = authority.issue("defib", purpose.group, typed.days, now).map_err(said)?;
        made.push(Made { purpose, authority: authority.certificate_pem(), issued });
    }
    write(typed, &made)?;
    Ok(told(&typed.out, &made))
}

/// Writes all files. If one of them exists, none is written, unless `--force` is given.
fn write(typed: &Issue, made: &[Made]) -> Result<(), String> {
    let files: Vec<(PathBuf, &str)> =
        made.iter().flat_map(Made::files).map(|(name, text)| (typed.out.join(name), text)).collect();
    let standing: Vec<String> =
        files.iter().filter(|(file, _)| file.exists()).map(|(file, _)| file.display().to_string()).collect();
    if !standing.is_empty() && !typed.force {
        return Err(format!("there already: {}; name another folder with --out, or say --force", standing.join(", ")));
    }
    private_files::create_dir_all(&typed.out)
        .map_err(|error| format!("cannot make the folder {}: {error}", typed.out.display()))?;
    private_files::write_files(&files).map_err(|(file, error)| format!("cannot write {}: {error}", file.display()))
}

/// The new files, what each certificate may do, and how to use them.
fn told(folder: &Path, made: &[Made]) -> Vec<String> {
    let shown = |name: &str| folder.join(name).display().to_string();
    let mut lines = Vec::new();
    for Made { purpose, issued, .. } in made {
        let until = humantime::format_rfc3339_seconds(issued.not_after).to_string();
        let day = until.split('T').next().unwrap_or_default();
        lines.push(format!("{}: {}; until {day}", shown(&format!("{}.crt", purpose.name)), purpose.may));
    }
    if made.iter().any(|one| one.purpose.name == KUBERNETES.name) {
        lines.extend(NODES_ROLE.map(str::to_owned));
    }
    lines
        .push("The authorities' keys were used once and written nowhere. In defib.yaml, under the cluster:".to_owned());
    for one in made {
        let [ca, certificate, key] = one.files().map(|(name, _)| serde_json::Value::from(shown(&name)).to_string());
        lines.push(format!("    {}: {{ ca: {ca}, certificate: {certificate}, key: {key} }}", one.purpose.name));
    }
    lines
}
