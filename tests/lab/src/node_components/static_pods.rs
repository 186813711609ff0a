//! A node's static pods, the API server and the controller manager, as Talos up to 1.13 writes them: no probes and no
//! anonymous access.
//!
//! Their binaries, shared libraries and certificates are mounted from the machine; see [`super::image`].

use std::path::PathBuf;

use super::{NodeFileError, render_kubeconfig, write_file};
use crate::lab::LabUpOptions;
use crate::layout::{API_SERVER_PORT, ETCD_PORT, LabLayout, LabNode};
use crate::system::shared_libraries::loader_and_libraries;
use crate::workers::NODE_GRACE_PERIOD_S;

pub(super) fn write_manifests(layout: &LabLayout, node: LabNode, options: &LabUpOptions) -> Result<(), NodeFileError> {
    let manager_kubeconfig = layout.node_dir(node).join("controller-manager.conf");
    let server = format!("https://127.0.0.1:{API_SERVER_PORT}");
    write_file(&manager_kubeconfig, &render_kubeconfig(layout, &server, "controller-manager"))?;
    let apiserver =
        LabStaticPod { name: "kube-apiserver", arguments: apiserver_args(layout, node), files: vec![layout.pki_dir()] };
    let files = vec![layout.pki_dir(), manager_kubeconfig.clone()];
    let mut arguments = controller_manager_args(layout, manager_kubeconfig);
    if options.has_workers {
        arguments.extend([
            "--controllers=node-lifecycle-controller".to_owned(),
            format!("--node-monitor-grace-period={NODE_GRACE_PERIOD_S}s"),
            "--node-monitor-period=1s".to_owned(),
        ]);
    } else {
        // The only controller whose requests are allowed without the role that the workers add.
        arguments.push("--controllers=serviceaccount-token-controller".to_owned());
    }
    let manager = LabStaticPod { name: "kube-controller-manager", arguments, files };
    for mut pod in [apiserver, manager] {
        let binary = layout.binary_symlink(pod.name);
        let libraries = loader_and_libraries(&binary);
        pod.files
            .extend(libraries.map_err(|error| NodeFileError { path: binary, source: std::io::Error::other(error) })?);
        write_file(&layout.node_dir(node).join("manifests").join(format!("{}.yaml", pod.name)), &pod.manifest(layout))?;
    }
    Ok(())
}

struct LabStaticPod {
    name: &'static str,
    arguments: Vec<String>,
    /// Mounted read-only at the same paths as on the machine.
    files: Vec<PathBuf>,
}

impl LabStaticPod {
    fn manifest(&self, layout: &LabLayout) -> String {
        let name = self.name;
        let binary = format!("/usr/local/bin/{name}");
        let arguments: String = self.arguments.iter().map(|argument| format!("    - {argument}\n")).collect();
        let mut mounts = format!("    - {{ name: program, mountPath: {binary}, readOnly: true }}\n");
        // Resolve the symlink here, because its target directory is not in the container.
        let link = layout.binary_symlink(name);
        let source = link.canonicalize().unwrap_or(link);
        let mut volumes = format!("  - {{ name: program, hostPath: {{ path: {} }} }}\n", source.display());
        for (index, file) in self.files.iter().enumerate() {
            let path = file.display();
            mounts.push_str(&format!("    - {{ name: file-{index}, mountPath: {path}, readOnly: true }}\n"));
            volumes.push_str(&format!("  - {{ name: file-{index}, hostPath: {{ path: {path} }} }}\n"));
        }
        format!(
            "apiVersion: v1
kind: Pod
metadata: {{ name: {name}, namespace: kube-system, labels: {{ component: {name}, tier: control-plane }} }}
spec:
  hostNetwork: true
  priorityClassName: system-node-critical
  containers:
  - name: {name}
    image: docker.io/lab/{name}:1
    imagePullPolicy: Never
    command:
    - {binary}
{arguments}    volumeMounts:
{mounts}  volumes:
{volumes}"
        )
    }
}

/// Returns the command line of an API server outside a pod, starting with the binary.
pub(crate) fn apiserver_command_line(layout: &LabLayout, node: LabNode) -> Vec<String> {
    let mut command_line = vec![layout.binary_symlink("kube-apiserver").display().to_string()];
    command_line.extend(apiserver_args(layout, node));
    command_line
}

fn apiserver_args(layout: &LabLayout, node: LabNode) -> Vec<String> {
    let certificate = |name: &str| layout.certificate_file(name).display().to_string();
    let key = |name: &str| layout.key_file(name).display().to_string();
    let serving_name = format!("apiserver-{node}");
    [
        ("etcd-servers", format!("https://127.0.0.1:{ETCD_PORT}")),
        ("etcd-cafile", certificate("etcd-ca")),
        ("etcd-certfile", certificate("apiserver-etcd")),
        ("etcd-keyfile", key("apiserver-etcd")),
        ("advertise-address", node.address().to_string()),
        ("tls-cert-file", certificate(&serving_name)),
        ("tls-private-key-file", key(&serving_name)),
        ("client-ca-file", certificate("kubernetes-ca")),
        ("service-account-issuer", "https://lab.invalid".to_owned()),
        ("service-account-key-file", layout.pki_dir().join("service-account.pub").display().to_string()),
        ("service-account-signing-key-file", key("service-account")),
        ("service-cluster-ip-range", "10.96.0.0/16".to_owned()),
        ("authorization-mode", "Node,RBAC".to_owned()),
        ("anonymous-auth", "false".to_owned()),
        ("cert-dir", "/tmp".to_owned()),
    ]
    .map(|(name, value)| format!("--{name}={value}"))
    .to_vec()
}

/// The caller enables one controller: the lab runs no workloads, and idle controllers only cost resources.
fn controller_manager_args(layout: &LabLayout, kubeconfig: PathBuf) -> Vec<String> {
    [
        ("kubeconfig", kubeconfig.display().to_string()),
        ("service-account-private-key-file", layout.key_file("service-account").display().to_string()),
        ("root-ca-file", layout.certificate_file("kubernetes-ca").display().to_string()),
        ("use-service-account-credentials", "false".to_owned()),
        ("cert-dir", "/tmp".to_owned()),
    ]
    .map(|(name, value)| format!("--{name}={value}"))
    .to_vec()
}
