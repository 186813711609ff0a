//! The configuration of the machines, made by the real talosctl from the lab's secrets.

use super::TalosError;
use crate::layout::{API_PORT, GATEWAY, Layout, Node, VIP};
use crate::node::{FilesError, put};
use crate::programs::reported_version;
use crate::system::cgroup::Cgroups;
use crate::system::process::run;

/// Makes the one configuration of all nodes: [`Layout::talos_config`].
pub(super) fn make(layout: &Layout, cgroups: &Cgroups) -> Result<(), TalosError> {
    let folder = layout.run().join("talos");
    let patch = folder.join("patch.yaml");
    let kubernetes = reported_version(&layout.program("kubelet"))?;
    let etcd = reported_version(&layout.program("etcd"))?;
    put(&patch, &changes(cgroups, &kubernetes, &etcd))?;
    let (secrets, patch) = (layout.pki().join("secrets.yaml"), format!("@{}", patch.display()));
    let made = layout.talos_config();
    let (endpoint, names) = (format!("https://{VIP}:{API_PORT}"), Node::ALL.map(|node| node.address().to_string()));
    let arguments = [
        "gen",
        "config",
        "lab",
        &endpoint,
        "--with-secrets",
        &secrets.to_string_lossy(),
        "--talos-version",
        "v1.13",
        "--kubernetes-version",
        &kubernetes,
        "--with-docs=false",
        "--with-examples=false",
        "--additional-sans",
        &names.join(","),
        "--config-patch",
        &patch,
        "--output-types",
        "controlplane",
        "--output",
        &made.to_string_lossy(),
        "--force",
    ];
    run(&layout.program("talosctl").to_string_lossy(), &arguments)?;
    std::fs::metadata(&made).map(drop).map_err(|source| FilesError { path: made, source }.into())
}

/// What differs from a cluster as `talosctl gen config` makes it: the images are the lab's, nothing of it reaches
/// another network, and Talos's own VIP is on.
fn changes(cgroups: &Cgroups, kubernetes: &str, etcd: &str) -> String {
    // On cgroup v1 Talos gives its kubelet the folder of the trees, and not what is mounted in it.
    let mount = |name: &String| {
        let path = format!("/sys/fs/cgroup/{name}");
        format!("      - {{ destination: {path}, type: bind, source: {path}, options: [rbind, rw] }}\n")
    };
    let trees: String = cgroups.trees().iter().map(|(name, _)| mount(name)).collect();
    let mounts = if trees.is_empty() { String::new() } else { format!("    extraMounts:\n{trees}") };
    format!(
        "machine:
  kubelet:
    image: lab.test/kubelet:v{kubernetes}
    nodeIP: {{ validSubnets: [192.0.2.0/24] }}
{mounts}  time: {{ disabled: true }}
  controlPlane: {{ scheduler: {{ disabled: true }} }}
cluster:
  etcd: {{ image: \"lab.test/etcd:v{etcd}\", advertisedSubnets: [192.0.2.0/24] }}
  apiServer: {{ image: \"lab.test/kube-apiserver:v{kubernetes}\" }}
  controllerManager: {{ image: \"lab.test/kube-controller-manager:v{kubernetes}\" }}
  proxy: {{ disabled: true }}
  coreDNS: {{ disabled: true }}
  network: {{ cni: {{ name: none }} }}
  discovery: {{ enabled: false }}
---
apiVersion: v1alpha1
kind: RegistryMirrorConfig
name: \"*\"
endpoints: [{{ url: \"http://{GATEWAY}:{port}\" }}]
skipFallback: true
---
apiVersion: v1alpha1
kind: Layer2VIPConfig
name: {VIP}
link: eth0
",
        port = super::images::PORT,
    )
}
