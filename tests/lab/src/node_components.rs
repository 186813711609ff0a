//! The command lines and configuration files of a node's real components. They match a Talos node where that matters:
//! etcd runs next to the kubelet instead of in a pod, static pods have no probes, and anonymous requests are rejected.
//!
//! This module only writes files. The simulated machined starts the components.

pub(crate) mod containerd;
pub(crate) mod etcd;
pub(crate) mod image;
pub(crate) mod kubelet;
pub(crate) mod static_pods;

use std::path::{Path, PathBuf};

use crate::lab::LabUpOptions;
use crate::layout::{LabLayout, LabNode};

/// A node's file could not be written.
#[derive(Debug, thiserror::Error)]
#[error("cannot write {}", path.display())]
pub struct NodeFileError {
    /// The file or directory.
    pub path: PathBuf,
    pub source: std::io::Error,
}

/// Writes all files that a node's components read. `cni_dir` is the directory of the system's CNI plugins.
pub(crate) fn write_config_files(
    layout: &LabLayout,
    node: LabNode,
    cni_dir: &Path,
    options: &LabUpOptions,
) -> Result<(), NodeFileError> {
    containerd::write_config(layout, node, cni_dir)?;
    kubelet::write_config(layout, node, options)?;
    if node.is_worker() { Ok(()) } else { static_pods::write_manifests(layout, node, options) }
}

/// Writes a file, creating its parent directories.
pub(crate) fn write_file(path: &Path, text: &str) -> Result<(), NodeFileError> {
    let to_error = |source| NodeFileError { path: path.to_owned(), source };
    if let Some(directory) = path.parent() {
        std::fs::create_dir_all(directory).map_err(to_error)?;
    }
    std::fs::write(path, text).map_err(to_error)
}

/// Renders a kubeconfig for one server and one lab certificate.
pub(crate) fn render_kubeconfig(layout: &LabLayout, server: &str, certificate: &str) -> String {
    format!(
        "apiVersion: v1
kind: Config
clusters: [{{ name: lab, cluster: {{ server: \"{server}\", certificate-authority: {ca} }} }}]
users: [{{ name: {certificate}, user: {{ client-certificate: {crt}, client-key: {key} }} }}]
contexts: [{{ name: lab, context: {{ cluster: lab, user: {certificate} }} }}]
current-context: lab
",
        ca = layout.certificate_file("kubernetes-ca").display(),
        crt = layout.certificate_file(certificate).display(),
        key = layout.key_file(certificate).display(),
    )
}
