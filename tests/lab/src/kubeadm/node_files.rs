//! Installs a node's disks: Debian, the kubelet's unit, and the configuration of containerd, keepalived and HAProxy.
//!
//! The timing of keepalived and HAProxy is that of kubeadm's guide to high availability (`ha-considerations.md`).

use std::os::unix::fs::symlink;
use std::path::Path;

use super::KubeadmLabError;
use crate::binaries::{find_version, query_binary_version};
use crate::layout::{API_SERVER_PORT, HAPROXY_PORT, LabLayout, LabNode, NETWORK_DEVICE, VIP};
use crate::system::container_root::{ContainerRootError, create_dir, write_file};
use crate::system::mount::mount_tmpfs;
use crate::system::process::run_for_stdout;

/// The lab's binaries that are mounted into a node's `/usr/bin`. As on a real node, etcdctl is only in etcd's image.
pub(super) const NODE_BINARIES: [&str; 4] = ["crictl", "kubeadm", "kubectl", "kubelet"];
/// A node sees this file as `/proc/swaps`. After a line is appended, the kubelet finds swap enabled.
pub(super) const SWAPS_FILE: &str = "etc/lab-swaps";
/// Debian and the images take about 1 GB. The kubelet starts to remove images when the disk is 85% full.
const ROOT_DISK_GB: u8 = 3;
/// etcd has its own disk, which a test can fill.
const ETCD_DISK_GB: u8 = 1;

/// These units would configure the host's kernel or devices, or need a console.
const MASKED_UNITS: [&str; 18] = [
    "console-getty.service",
    "dev-hugepages.mount",
    "e2scrub_all.timer",
    "e2scrub_reap.service",
    "fstrim.timer",
    "getty-static.service",
    "proc-sys-fs-binfmt_misc.automount",
    "proc-sys-fs-binfmt_misc.mount",
    "sys-fs-fuse-connections.mount",
    "sys-kernel-config.mount",
    "sys-kernel-debug.mount",
    "sys-kernel-tracing.mount",
    "systemd-binfmt.service",
    "systemd-journald-audit.socket",
    "systemd-modules-load.service",
    "systemd-pstore.service",
    "systemd-random-seed.service",
    "systemd-sysctl.service",
];

/// Has the effect of the unit and the drop-in in the packages of Kubernetes.
const KUBELET_UNIT: &str = "[Unit]
Description=kubelet
StartLimitIntervalSec=0
[Service]
EnvironmentFile=-/var/lib/kubelet/kubeadm-flags.env
EnvironmentFile=-/etc/default/kubelet
ExecStart=/usr/bin/kubelet --config=/var/lib/kubelet/config.yaml --kubeconfig=/etc/kubernetes/kubelet.conf \\
  --bootstrap-kubeconfig=/etc/kubernetes/bootstrap-kubelet.conf $KUBELET_KUBEADM_ARGS $KUBELET_EXTRA_ARGS
Restart=always
RestartSec=10
[Install]
WantedBy=multi-user.target
";

/// The files that are the same on every node.
const COMMON_FILES: [(&str, &str); 6] = [
    (SWAPS_FILE, "Filename\tType\tSize\tUsed\tPriority\n"),
    ("etc/cni/net.d/10-lab.conflist", r#"{"cniVersion":"0.4.0","name":"lab","plugins":[{"type":"loopback"}]}"#),
    ("etc/crictl.yaml", "runtime-endpoint: unix:///run/containerd/containerd.sock\n"),
    // No name server runs, so lookups fail at once.
    ("etc/resolv.conf", "nameserver 127.0.0.1\n"),
    // The default key exchange takes a quarter of a second of CPU time, and all nodes and defib share the host's cores.
    ("etc/ssh/sshd_config.d/key-exchange.conf", "KexAlgorithms curve25519-sha256\n"),
    ("etc/systemd/system/ssh.service.d/keys.conf", "[Service]\nExecStartPre=\nExecStartPre=/usr/bin/ssh-keygen -A\n"),
];

/// Creates a node's disks in memory and installs everything on them.
pub(super) fn install_node(
    layout: &LabLayout,
    node: LabNode,
    debian_archive: &Path,
    sandbox_image: &str,
) -> Result<(), KubeadmLabError> {
    let root = layout.kubeadm_root_dir(node);
    create_dir(&layout.node_dir(node))?;
    mount_tmpfs(&root, ROOT_DISK_GB)?;
    let archive = debian_archive.to_string_lossy();
    run_for_stdout("tar", &["--extract", "--numeric-owner", "--file", &archive, "-C", &root.to_string_lossy()])?;
    mount_tmpfs(&root.join("var/lib/etcd"), ETCD_DISK_GB)?;
    create_dir(&root.join("dev"))?;
    create_dir(&root.join("etc/kubernetes/manifests"))?;

    let hosts = LabNode::CONTROL_PLANES.map(|peer| format!("{} {peer}\n", peer.address())).concat();
    let node_files = [
        ("etc/containerd/config.toml", containerd_config(sandbox_image)),
        ("etc/haproxy/haproxy.cfg", haproxy_config()),
        ("etc/hostname", format!("{node}\n")),
        ("etc/hosts", format!("127.0.0.1 localhost\n{hosts}")),
        ("etc/keepalived/keepalived.conf", keepalived_config(node)),
        ("etc/machine-id", format!("{}\n", random_uuid()?.replace('-', ""))),
        ("usr/lib/systemd/system/kubelet.service", kubelet_unit(layout)?),
    ];
    for (path, text) in node_files.iter().map(|(path, text)| (*path, text.as_str())).chain(COMMON_FILES) {
        // Debian may have a symlink here, whose target would be resolved on the host.
        let _ = std::fs::remove_file(root.join(path));
        write_file(&root.join(path), text)?;
    }
    for name in NODE_BINARIES {
        write_file(&root.join("usr/bin").join(name), "")?;
    }
    let enabled = ("multi-user.target.wants/kubelet.service", "/usr/lib/systemd/system/kubelet.service");
    for (unit, target) in MASKED_UNITS.map(|unit| (unit, "/dev/null")).into_iter().chain([enabled]) {
        let path = root.join("etc/systemd/system").join(unit);
        symlink(target, &path).map_err(|source| ContainerRootError::File { path, source })?;
    }
    Ok(())
}

/// From 1.35, the kubelet runs on cgroup v1 only with a flag that the oldest versions lack.
fn kubelet_unit(layout: &LabLayout) -> Result<String, KubeadmLabError> {
    let version = find_version(&query_binary_version(&layout.binary_symlink("kube-apiserver"))?);
    let flag = if version.is_some_and(|(_, _, minor)| minor >= 35) { "--fail-cgroupv1=false " } else { "" };
    Ok(KUBELET_UNIT.replace("$KUBELET_KUBEADM_ARGS", &format!("{flag}$KUBELET_KUBEADM_ARGS")))
}

pub(super) fn random_uuid() -> Result<String, ContainerRootError> {
    let path = "/proc/sys/kernel/random/uuid";
    let text =
        std::fs::read_to_string(path).map_err(|source| ContainerRootError::File { path: path.into(), source })?;
    Ok(text.trim().to_owned())
}

fn containerd_config(sandbox_image: &str) -> String {
    format!(
        r#"version = 2
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "{sandbox_image}"
# The host may withhold CAP_SYS_RESOURCE.
restrict_oom_score_adj = true
# AppArmor profiles are host-wide.
disable_apparmor = true
cni.bin_dir = "/usr/lib/cni"
[plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc]
runtime_type = "io.containerd.runc.v2"
options.SystemdCgroup = true
"#
    )
}

/// The VIP leaves a node 30 s after its HAProxy has failed.
fn keepalived_config(node: LabNode) -> String {
    let (state, priority) = if node == LabNode::Cp1 { ("MASTER", 101) } else { ("BACKUP", 100) };
    format!(
        r#"vrrp_script local_haproxy {{
  script "/usr/bin/curl --silent --fail --insecure --max-time 2 https://127.0.0.1:{HAPROXY_PORT}/healthz"
  interval 3
  fall 10
  rise 2
  weight -2
}}
vrrp_instance control_plane {{
  interface {NETWORK_DEVICE}
  virtual_router_id 1
  state {state}
  priority {priority}
  virtual_ipaddress {{
    {VIP}
  }}
  track_script {{
    local_haproxy
  }}
}}
"#
    )
}

fn haproxy_config() -> String {
    let server = |node: LabNode| format!("  server {node} {}:{API_SERVER_PORT}\n", node.address());
    format!(
        "global
  maxconn 1000
listen kubernetes
  bind :{HAPROXY_PORT}
  mode tcp
  balance roundrobin
  retries 1
  option redispatch
  option httpchk GET /healthz
  timeout check 10s
  timeout connect 5s
  timeout client 35s
  timeout server 35s
  default-server check check-ssl verify none
{}",
        LabNode::CONTROL_PLANES.map(server).concat()
    )
}
