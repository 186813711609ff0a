//! The lab's credentials: three CAs and all their certificates, generated at each start by Talos's own code.
//!
//! This module decides who gets which certificate. The `lab-talos` binary generates them, with the key types, labels
//! and subjects of a real cluster. Each process gets only what its component needs, and key files are readable only by
//! root. As on Talos, the Talos API certificate is valid for a day and all others for a year. Nothing is renewed, so
//! defib rightly warns about a lab that has been up for 18 hours.

use std::io::Write;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use rustls::pki_types::PrivateKeyDer;
use rustls::pki_types::pem::PemObject;
use serde::Serialize;

use crate::layout::{KUBERNETES_SERVICE_IP, LabLayout, LabNode, VIP};

/// The binary that generates the credentials.
const GENERATOR_BINARY: &str = "lab-talos";

/// Why the credentials were not generated.
#[derive(Debug, thiserror::Error)]
pub enum LabPkiError {
    /// The generator could not be run.
    #[error("cannot run {}", binary.display())]
    Run { binary: PathBuf, source: std::io::Error },
    /// The generator ran and failed.
    #[error("cannot generate the lab's credentials: {0}")]
    Generate(String),
}

/// Why a private key could not be loaded.
#[derive(Debug, thiserror::Error)]
pub(crate) enum PrivateKeyError {
    /// The file could not be read.
    #[error(transparent)]
    Read(#[from] std::io::Error),
    /// The file holds no key.
    #[error(transparent)]
    Pem(#[from] rustls::pki_types::pem::Error),
}

/// The input of the generator.
#[derive(Serialize)]
struct PkiRequest {
    #[serde(rename = "holders")]
    certificates: Vec<CertificateSpec>,
    talosconfig: PathBuf,
    endpoints: Vec<IpAddr>,
    /// The first is the current context.
    contexts: Vec<TalosconfigContextSpec>,
}

/// A talosconfig context and the role of its client certificate.
#[derive(Serialize)]
struct TalosconfigContextSpec {
    name: &'static str,
    role: &'static str,
}

/// A certificate to generate.
#[derive(Serialize)]
struct CertificateSpec {
    name: String,
    /// The CA that signs it: `talos`, `etcd` or `kubernetes`.
    authority: &'static str,
    common_name: String,
    organization: &'static str,
    addresses: Vec<IpAddr>,
    hosts: Vec<&'static str>,
    /// Whether it is valid for server authentication.
    server: bool,
    /// Whether it is valid for client authentication.
    client: bool,
}

/// Generates all certificates and keys of the lab in [`LabLayout::pki_dir`], which must exist, and the talosconfig.
pub(crate) fn generate_credentials(layout: &LabLayout) -> Result<(), LabPkiError> {
    let mut certificates = Vec::new();
    for node in LabNode::CONTROL_PLANES {
        certificates.extend(node_certificates(node));
    }
    for worker in LabNode::WORKERS {
        let [_, machined, _, kubelet] = node_certificates(worker);
        certificates.extend([machined, kubelet]);
    }
    certificates.extend([
        // A control plane node uses this to proxy a call on behalf of its caller.
        client_certificate("talos", "apid", "apid", "os:impersonator"),
        client_certificate("etcd", "apiserver-etcd", "kube-apiserver-etcd-client", ""),
        client_certificate("etcd", "machined-etcd", "machined", ""),
        client_certificate("etcd", "defib-etcd", "defib", ""),
        client_certificate("kubernetes", "admin", "lab-admin", "system:masters"),
        client_certificate("kubernetes", "vip", "vip-agent", "system:masters"),
        client_certificate("kubernetes", "controller-manager", "system:kube-controller-manager", ""),
        // Kubernetes' own roles let this group read the health endpoints and the metrics, and nothing else.
        client_certificate("kubernetes", "defib-kubernetes", "defib", "system:monitoring"),
    ]);
    let request = PkiRequest {
        certificates,
        talosconfig: layout.talosconfig_file(),
        endpoints: LabNode::CONTROL_PLANES.map(|node| node.address().into()).to_vec(),
        contexts: vec![
            TalosconfigContextSpec { name: "lab", role: "os:operator" },
            TalosconfigContextSpec { name: "reader", role: "os:reader" },
            TalosconfigContextSpec { name: "admin", role: "os:admin" },
        ],
    };
    run_generator(&layout.binary_symlink(GENERATOR_BINARY), &layout.pki_dir(), &request)
}

fn node_certificates(node: LabNode) -> [CertificateSpec; 4] {
    let addresses = vec![node.address().into(), IpAddr::from([127, 0, 0, 1])];
    let hosts = vec![node.name(), "localhost"];
    let server = |authority, component: &str, common_name: &str| CertificateSpec {
        name: format!("{component}-{node}"),
        authority,
        common_name: common_name.to_owned(),
        organization: "",
        addresses: addresses.clone(),
        hosts: hosts.clone(),
        server: true,
        client: false,
    };
    // An etcd member is both a server and a client of its peers.
    let etcd = CertificateSpec { client: true, ..server("etcd", "etcd", node.name()) };
    let mut apiserver = server("kubernetes", "apiserver", "kube-apiserver");
    apiserver.addresses.extend([IpAddr::from(VIP), IpAddr::from(KUBERNETES_SERVICE_IP)]);
    apiserver.hosts.extend([
        "kubernetes",
        "kubernetes.default",
        "kubernetes.default.svc",
        "kubernetes.default.svc.cluster.local",
    ]);
    let kubelet =
        client_certificate("kubernetes", &format!("kubelet-{node}"), &format!("system:node:{node}"), "system:nodes");
    [etcd, server("talos", "machined", node.name()), apiserver, kubelet]
}

fn client_certificate(
    authority: &'static str,
    name: &str,
    common_name: &str,
    organization: &'static str,
) -> CertificateSpec {
    CertificateSpec {
        name: name.to_owned(),
        authority,
        common_name: common_name.to_owned(),
        organization,
        addresses: Vec::new(),
        hosts: Vec::new(),
        server: false,
        client: true,
    }
}

fn run_generator(binary: &Path, directory: &Path, request: &PkiRequest) -> Result<(), LabPkiError> {
    let run_error = |source| LabPkiError::Run { binary: binary.to_owned(), source };
    let mut child = Command::new(binary)
        .arg("credentials")
        .arg(directory)
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .map_err(run_error)?;
    let input = serde_json::to_vec(request).map_err(|e| run_error(e.into()))?;
    // Ignore a broken pipe: the generator's own error says more. Dropping `stdin` closes the pipe.
    let _ = child.stdin.take().map(|mut stdin| stdin.write_all(&input));
    let output = child.wait_with_output().map_err(run_error)?;
    if output.status.success() {
        return Ok(());
    }
    Err(LabPkiError::Generate(String::from_utf8_lossy(&output.stderr).trim().to_owned()))
}

/// Reads a private key as Talos writes it: PKCS#8 under the label `ED25519 PRIVATE KEY`, which rustls does not know.
pub(crate) fn load_private_key(path: &Path) -> Result<PrivateKeyDer<'static>, PrivateKeyError> {
    let text = std::fs::read_to_string(path)?.replace("ED25519 PRIVATE KEY", "PRIVATE KEY");
    Ok(PrivateKeyDer::from_pem_slice(text.as_bytes())?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_talos_key() {
        // Generated by `secrets.NewBundle` of Talos 1.13.9.
        let key = "-----BEGIN ED25519 PRIVATE KEY-----\nMC4CAQAwBQYDK2VwBCIEIAHOcdxUxqqquRi4g1M6j7hNeVWAp4SpZn6q8jzRGeQP\n-----END ED25519 PRIVATE KEY-----\n";
        let path = std::env::temp_dir().join(format!("defib-lab-key-{}", std::process::id()));
        std::fs::write(&path, key).unwrap();
        let read = load_private_key(&path);
        std::fs::remove_file(&path).unwrap();
        assert!(matches!(read, Ok(PrivateKeyDer::Pkcs8(_))), "{read:?}");
    }
}
