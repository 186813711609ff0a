//! The lab's credentials, made anew at each start by Talos's own code: three authorities and everybody who is somebody.
//!
//! Who gets which certificate is said here; the program `lab-talos` makes them, with the kinds of key, the labels and
//! the subjects that a real cluster has. Promised: each program gets only what its own part needs, and a key file is
//! readable by root alone. As on Talos, the certificate of its API is valid for a day, and all others for a year. Left
//! out: renewal, so defib rightly warns of a lab that has been up for 18 hours.

use std::io::Write;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use rustls::pki_types::PrivateKeyDer;
use rustls::pki_types::pem::PemObject;
use serde::Serialize;

use crate::layout::{Layout, Node, SERVICE, VIP};

/// The program that makes them.
const MAKER: &str = "lab-talos";

/// Why there are no credentials.
#[derive(Debug, thiserror::Error)]
pub enum PkiError {
    /// The program that makes them could not be run.
    #[error("cannot run {}", program.display())]
    Run {
        /// The program.
        program: PathBuf,
        /// The system's reason.
        source: std::io::Error,
    },
    /// It ran and made none.
    #[error("the lab's credentials were not made: {0}")]
    Make(String),
}

/// Why a key is not to be had.
#[derive(Debug, thiserror::Error)]
pub(crate) enum KeyError {
    /// The file could not be read.
    #[error(transparent)]
    Read(#[from] std::io::Error),
    /// It holds no key.
    #[error(transparent)]
    Pem(#[from] rustls::pki_types::pem::Error),
}

/// What is asked of the program that makes them.
#[derive(Serialize)]
struct Wanted {
    holders: Vec<Holder>,
    talosconfig: PathBuf,
    endpoints: Vec<IpAddr>,
    /// The first is the current one.
    contexts: Vec<Context>,
}

/// A context of the talosconfig: its client and what it may do.
#[derive(Serialize)]
struct Context {
    name: &'static str,
    role: &'static str,
}

/// Who a certificate is for.
#[derive(Serialize)]
struct Holder {
    name: String,
    authority: &'static str,
    common_name: String,
    organization: &'static str,
    addresses: Vec<IpAddr>,
    hosts: Vec<&'static str>,
    server: bool,
    client: bool,
}

/// Makes every certificate and key of the lab in [`Layout::pki`], which must be there, and the talosconfig.
pub(crate) fn make(layout: &Layout) -> Result<(), PkiError> {
    let mut holders = Vec::new();
    for node in Node::ALL {
        holders.extend(of_node(node));
    }
    for worker in Node::WORKERS {
        let [_, machined, _, kubelet] = of_node(worker);
        holders.extend([machined, kubelet]);
    }
    holders.extend([
        // With it a control plane passes a call on, in the name of its caller.
        client("talos", "apid", "apid", "os:impersonator"),
        client("etcd", "apiserver-etcd", "kube-apiserver-etcd-client", ""),
        client("etcd", "machined-etcd", "machined", ""),
        client("etcd", "defib-etcd", "defib", ""),
        client("kubernetes", "admin", "lab-admin", "system:masters"),
        client("kubernetes", "vip", "vip-agent", "system:masters"),
        client("kubernetes", "controller-manager", "system:kube-controller-manager", ""),
        // Kubernetes' own roles let this group read the health endpoints and the metrics, and nothing else.
        client("kubernetes", "defib-kubernetes", "defib", "system:monitoring"),
    ]);
    let wanted = Wanted {
        holders,
        talosconfig: layout.talosconfig(),
        endpoints: Node::ALL.map(|node| node.address().into()).to_vec(),
        contexts: vec![
            Context { name: "lab", role: "os:operator" },
            Context { name: "reader", role: "os:reader" },
            Context { name: "admin", role: "os:admin" },
        ],
    };
    have_made(&layout.program(MAKER), &layout.pki(), &wanted)
}

fn of_node(node: Node) -> [Holder; 4] {
    let addresses = vec![node.address().into(), IpAddr::from([127, 0, 0, 1])];
    let hosts = vec![node.name(), "localhost"];
    let server = |authority, part: &str, common_name: &str| Holder {
        name: format!("{part}-{node}"),
        authority,
        common_name: common_name.to_owned(),
        organization: "",
        addresses: addresses.clone(),
        hosts: hosts.clone(),
        server: true,
        client: false,
    };
    // An etcd member is its peers' server and their client.
    let etcd = Holder { client: true, ..server("etcd", "etcd", node.name()) };
    let mut apiserver = server("kubernetes", "apiserver", "kube-apiserver");
    apiserver.addresses.extend([IpAddr::from(VIP), IpAddr::from(SERVICE)]);
    apiserver.hosts.extend([
        "kubernetes",
        "kubernetes.default",
        "kubernetes.default.svc",
        "kubernetes.default.svc.cluster.local",
    ]);
    let kubelet = client("kubernetes", &format!("kubelet-{node}"), &format!("system:node:{node}"), "system:nodes");
    [etcd, server("talos", "machined", node.name()), apiserver, kubelet]
}

fn client(authority: &'static str, name: &str, common_name: &str, organization: &'static str) -> Holder {
    Holder {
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

fn have_made(program: &Path, folder: &Path, wanted: &Wanted) -> Result<(), PkiError> {
    let run = |source| PkiError::Run { program: program.to_owned(), source };
    let mut child = Command::new(program)
        .arg("credentials")
        .arg(folder)
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .map_err(run)?;
    let orders = serde_json::to_vec(wanted).map_err(|e| run(e.into()))?;
    // What it did not read it says itself, better than a broken pipe does. Dropped, the pipe ends.
    let _ = child.stdin.take().map(|mut stdin| stdin.write_all(&orders));
    let output = child.wait_with_output().map_err(run)?;
    if output.status.success() {
        return Ok(());
    }
    Err(PkiError::Make(String::from_utf8_lossy(&output.stderr).trim().to_owned()))
}

/// Reads a private key as Talos writes it: PKCS#8 behind the label `ED25519 PRIVATE KEY`, which rustls does not know.
pub(crate) fn private_key(path: &Path) -> Result<PrivateKeyDer<'static>, KeyError> {
    let text = std::fs::read_to_string(path)?.replace("ED25519 PRIVATE KEY", "PRIVATE KEY");
    Ok(PrivateKeyDer::from_pem_slice(text.as_bytes())?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_of_talos_is_read() {
        // `secrets.NewBundle` of Talos 1.13.9 wrote it.
        let key = "-----BEGIN ED25519 PRIVATE KEY-----\nMC4CAQAwBQYDK2VwBCIEIAHOcdxUxqqquRi4g1M6j7hNeVWAp4SpZn6q8jzRGeQP\n-----END ED25519 PRIVATE KEY-----\n";
        let folder = std::env::temp_dir().join(format!("defib-lab-key-{}", std::process::id()));
        std::fs::write(&folder, key).unwrap();
        let read = private_key(&folder);
        std::fs::remove_file(&folder).unwrap();
        assert!(matches!(read, Ok(PrivateKeyDer::Pkcs8(_))), "{read:?}");
    }
}
