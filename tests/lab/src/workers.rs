//! Support for a lab with workers: starting them, RBAC for the node controller, and memory limits.

use std::time::Instant;

use serde_json::json;

use crate::binaries::AvailableLabBinary;
use crate::kube_api::{KubeApiClient, KubeApiError};
use crate::lab::{COMPONENT_STARTUP_TIMEOUT, Lab, LabError, PROCESS_POLL_INTERVAL};
use crate::layout::{LabLayout, LabNode, node_cgroup};
use crate::proxmox;
use crate::system::cgroup_limits;
use crate::system::process::find_in_path;

/// How often a kubelet renews its lease and checks its node's status, in seconds. The Kubernetes default is 10.
pub(crate) const NODE_HEARTBEAT_INTERVAL_S: u64 = 2;
/// Seconds without a heartbeat until the node controller marks a node NotReady. The Kubernetes default is 50.
pub(crate) const NODE_GRACE_PERIOD_S: u64 = 10;

const RBAC_API: &str = "/apis/rbac.authorization.k8s.io/v1";

/// Loads the binaries into the page cache before a node starts one. All nodes share these pages, and the kernel charges
/// them to the first reader. A node with a memory limit would evict them for everybody.
pub(crate) fn read_binaries_into_page_cache(binaries: &[AvailableLabBinary]) {
    let system_binaries = ["containerd", "containerd-shim-runc-v2", "runc"].into_iter().filter_map(find_in_path);
    for path in binaries.iter().map(|binary| binary.path.clone()).chain(system_binaries) {
        // An unreadable binary fails later, at its start, with a better message.
        let _ = std::fs::File::open(path).and_then(|mut file| std::io::copy(&mut file, &mut std::io::sink()));
    }
}

/// Starts the workers of a lab whose control planes serve, and waits until every node is Ready.
pub(crate) fn start_workers(lab: &Lab) -> Result<(), LabError> {
    let api = KubeApiClient::new(lab.layout(), LabNode::Cp1.api_server_address())?;
    grant_rbac_on_nodes(&api)?;
    for worker in LabNode::WORKERS {
        lab.backdate_boot_time(worker)?;
        lab.boot_node(worker)?;
    }
    let started = Instant::now();
    while !api.node_readiness().is_ok_and(|nodes| LabNode::all().all(|node| nodes.get(node.name()) == Some(&true))) {
        if started.elapsed() > COMPONENT_STARTUP_TIMEOUT {
            return Err(LabError::NodesNotReady(lab.layout().run_dir().to_owned()));
        }
        std::thread::sleep(5 * PROCESS_POLL_INTERVAL);
    }
    Ok(())
}

/// Lets the node controller change nodes, and defib read them. The lab's controller manager uses no service accounts.
fn grant_rbac_on_nodes(api: &KubeApiClient) -> Result<(), KubeApiError> {
    let rule = json!({ "apiGroups": [""], "resources": ["nodes"], "verbs": ["get", "list"] });
    api.create(&format!("{RBAC_API}/clusterroles"), &json!({ "metadata": { "name": "defib" }, "rules": [rule] }))?;
    for (user, role) in [("system:kube-controller-manager", "system:controller:node-controller"), ("defib", "defib")] {
        let binding = json!({
            "metadata": { "name": format!("lab:{user}") },
            "roleRef": { "kind": "ClusterRole", "name": role },
            "subjects": [{ "kind": "User", "name": user }],
        });
        api.create(&format!("{RBAC_API}/clusterrolebindings"), &binding)?;
    }
    Ok(())
}

/// Whether a node's controller manager has been the leader. The lease does not show it, because all nodes share one
/// host name.
pub(crate) fn has_been_controller_leader(layout: &LabLayout, node: LabNode) -> bool {
    let entries = |dir: std::path::PathBuf| std::fs::read_dir(dir).into_iter().flatten().flatten();
    let pods = entries(layout.node_dir(node).join("pods"));
    let mut logs = pods.flat_map(|pod| entries(pod.path().join("kube-controller-manager")));
    // The first letter is left out, so that both "Successfully" and "successfully" match.
    logs.any(|log| std::fs::read_to_string(log.path()).is_ok_and(|text| text.contains("uccessfully acquired lease")))
}

impl Lab {
    /// Sets a running machine's memory limit. The kernel enforces it, and the simulated Talos and Proxmox report it.
    pub(crate) fn set_memory_limit(&self, node: LabNode, mib: u64) -> Result<(), LabError> {
        cgroup_limits::set_memory_limit(self.cgroups(), &node_cgroup(node, None), mib << 20)?;
        proxmox::update_and_apply_inventory(self, |inventory| {
            if let Some(guest) = inventory.guests.get_mut(&node.vm_id()) {
                guest.config.insert("memory".to_owned(), mib.to_string().into());
            }
        })
    }
}
