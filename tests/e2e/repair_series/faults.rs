//! Faults that last until the repair under test ends them.

use std::fs::File;
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use defib_lab::layout::LAB_NAME_VAR;
use defib_lab::{LabComponent, LabFault, LabNode};
use etcd_client::{Client, StatusResponse};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::json;

use crate::etcd_quota::EtcdTestClient;
use crate::support::{E2eContext, wait_until};

const TIMEOUT: Duration = Duration::from_secs(120);

fn manifest_dir(e2e: &E2eContext, node: LabNode) -> PathBuf {
    e2e.lab.layout().node_dir(node).join("manifests")
}

/// Blocks the kubelet in a read from a deleted named pipe, so that it misses the return of the API server's manifest.
/// Its health check still passes. The read lasts until the kubelet restarts or the returned file is closed.
pub(super) fn block_manifest_reader(e2e: &E2eContext, node: LabNode) -> File {
    let manifest_path = manifest_dir(e2e, node).join("kube-apiserver.yaml");
    let manifest = std::fs::read(&manifest_path).unwrap();
    std::fs::remove_file(&manifest_path).unwrap();
    wait_until("the API server stops", TIMEOUT, || !e2e.lab.is_component_running(node, LabComponent::KubeApiserver));
    let pipe_path = manifest_dir(e2e, node).join("pipe");
    assert!(Command::new("mkfifo").arg(&pipe_path).status().unwrap().success());
    let mut pipe = None;
    wait_until("the kubelet opens the pipe", TIMEOUT, || {
        pipe = File::options().write(true).custom_flags(nix::libc::O_NONBLOCK).open(&pipe_path).ok();
        pipe.is_some()
    });
    std::fs::remove_file(pipe_path).unwrap();
    std::fs::write(manifest_path, manifest).unwrap();
    pipe.unwrap()
}

/// An empty file system over a node's static pod manifests. It survives a kubelet restart, but not a reboot.
pub(super) struct HiddenManifests(PathBuf);

impl HiddenManifests {
    pub(super) fn mount(e2e: &E2eContext, node: LabNode) -> Self {
        let dir = manifest_dir(e2e, node);
        assert!(Command::new("mount").args(["-t", "tmpfs", "empty"]).arg(&dir).status().unwrap().success());
        Self(dir)
    }
}

impl Drop for HiddenManifests {
    fn drop(&mut self) {
        // Fails if the node has rebooted.
        let _ = Command::new("umount").arg("--lazy").arg(&self.0).output();
    }
}

/// Runs the lab's VIP agent in a static pod named kube-vip, and suspends the agents that run outside a container.
pub(super) struct KubeVipPod {
    node: LabNode,
    manifest_path: PathBuf,
    pid: Pid,
}

impl KubeVipPod {
    /// Each `round` gets a new pod, which has no restart backoff.
    pub(super) fn start(e2e: &E2eContext, node: LabNode, round: usize) -> Self {
        for node in LabNode::CONTROL_PLANES {
            e2e.lab.inject_fault(LabFault::RemoveVipAndSuspendAgent(node)).unwrap();
        }
        let binary = defib_lab::find_defib_lab_executable().unwrap();
        let pid_dir = e2e.lab.layout().node_dir(node).join("kube-vip");
        std::fs::create_dir_all(&pid_dir).unwrap();
        let pid_file = pid_dir.join(format!("{}-{round}.pid", std::process::id()));
        let system_dirs = ["/usr", "/bin", "/sbin", "/lib", "/lib64"].map(PathBuf::from);
        let paths = system_dirs.into_iter().chain([binary.clone(), e2e.lab.layout().pki_dir(), pid_dir.clone()]);
        let mut mounts = Vec::new();
        let mut volumes = Vec::new();
        for (index, path) in paths.filter(|path| path.exists()).enumerate() {
            mounts.push(json!({ "name": format!("v{index}"), "mountPath": path, "readOnly": path != pid_dir }));
            volumes.push(json!({ "name": format!("v{index}"), "hostPath": { "path": path } }));
        }
        let container = json!({
            "name": "kube-vip",
            "image": "docker.io/lab/kube-apiserver:1",
            "imagePullPolicy": "Never",
            // The kubelet turns each `$$` into `$`.
            "command": ["/bin/sh", "-c", r#"echo $$$$ > "$0"; exec "$@""#, pid_file, binary, "vip-agent", node.name()],
            "env": [{ "name": LAB_NAME_VAR, "value": std::env::var(LAB_NAME_VAR).unwrap_or_default() }],
            "securityContext": { "capabilities": { "add": ["NET_ADMIN", "NET_RAW"] } },
            "volumeMounts": mounts,
        });
        let pod = json!({
            "apiVersion": "v1",
            "kind": "Pod",
            "metadata": { "name": "kube-vip", "namespace": "kube-system" },
            "spec": { "hostNetwork": true, "hostPID": true, "containers": [container], "volumes": volumes },
        });
        let manifest_path = manifest_dir(e2e, node).join("kube-vip.json");
        std::fs::write(&manifest_path, pod.to_string()).unwrap();
        let read_pid = || std::fs::read_to_string(&pid_file).ok()?.trim().parse().ok().map(Pid::from_raw);
        wait_until("the pod starts", TIMEOUT, || read_pid().is_some());
        Self { node, manifest_path, pid: read_pid().unwrap() }
    }

    /// A frozen holder keeps the address, so its loss is a second fault.
    pub(super) fn hang_without_vip(&self, e2e: &E2eContext) {
        kill(self.pid, Signal::SIGSTOP).unwrap();
        e2e.lab.inject_fault(LabFault::RemoveVipAndSuspendAgent(self.node)).unwrap();
    }
}

impl Drop for KubeVipPod {
    fn drop(&mut self) {
        let _ = std::fs::remove_file(&self.manifest_path);
    }
}

/// Keeps suspending etcd for three heartbeat intervals. The lab's slow disk can exceed the election timeout, and etcd
/// would then replace its leader without defib.
pub(super) fn stall_etcd_during(e2e: &E2eContext, node: LabNode, test: impl FnOnce() + Send) {
    std::thread::scope(|scope| {
        let test = scope.spawn(test);
        while !test.is_finished() {
            for (signal, duration_ms) in [(Signal::SIGSTOP, 300), (Signal::SIGCONT, 1_000)] {
                e2e.lab.signal_component(node, LabComponent::Etcd, signal).unwrap();
                std::thread::sleep(Duration::from_millis(duration_ms));
            }
        }
    });
}

fn etcd_status(e2e: &E2eContext, node: LabNode) -> StatusResponse {
    let status = |client: Client| async move { client.maintenance_client().status().await };
    e2e.run_on_defib_host(async || EtcdTestClient::new(e2e, node).request(status).await.unwrap())
}

pub(super) fn etcd_member_id(e2e: &E2eContext, node: LabNode) -> u64 {
    etcd_status(e2e, node).header().unwrap().member_id()
}

pub(super) fn etcd_leader(e2e: &E2eContext) -> LabNode {
    let leader_id = etcd_status(e2e, LabNode::Cp1).leader();
    LabNode::CONTROL_PLANES.into_iter().find(|node| etcd_member_id(e2e, *node) == leader_id).unwrap()
}

pub(super) fn move_etcd_leader(e2e: &E2eContext, node: LabNode) {
    let leader = etcd_leader(e2e);
    let id = etcd_member_id(e2e, node);
    let transfer = |client: Client| async move { client.maintenance_client().move_leader(id).await };
    e2e.run_on_defib_host(async || EtcdTestClient::new(e2e, leader).request(transfer).await.unwrap());
}

pub(super) fn remove_etcd_member(e2e: &E2eContext, id: u64) {
    let remove = |client: Client| async move { client.cluster_client().member_remove(id).await };
    e2e.run_on_defib_host(async || EtcdTestClient::new(e2e, LabNode::Cp1).request(remove).await.unwrap());
}
