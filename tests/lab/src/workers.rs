//! What a lab with workers has besides: their start, a node controller that may mark nodes, and memory limits.

use std::time::Instant;

use serde_json::json;

use crate::api::{Api, ApiError};
use crate::lab::{LOOK_AGAIN, Lab, LabError, WHOLE_DEADLINE};
use crate::layout::{Layout, Node, cgroup};
use crate::programs::Program;
use crate::proxmox;
use crate::system::process::on_path;
use crate::system::throttle;

/// How often a kubelet renews its lease and looks at its node's status, in seconds. Kubernetes's own is 10.
pub(crate) const REPORTS_EVERY_S: u64 = 2;
/// After how many seconds without a report the node controller marks a node NotReady. Kubernetes's own is 50.
pub(crate) const GRACE_S: u64 = 10;

const RBAC: &str = "/apis/rbac.authorization.k8s.io/v1";

/// Brings the programs into the page cache before a node starts one. All nodes share these pages, and the kernel counts
/// them for the first reader. A node with a memory limit would evict them for everybody.
pub(crate) fn read_programs(programs: &[Program]) {
    let of_system = ["containerd", "containerd-shim-runc-v2", "runc"].into_iter().filter_map(on_path);
    for path in programs.iter().map(|program| program.path.clone()).chain(of_system) {
        // A program that cannot be read fails at its start, with a better message.
        let _ = std::fs::File::open(path).and_then(|mut file| std::io::copy(&mut file, &mut std::io::sink()));
    }
}

/// Starts the workers of a lab whose control planes serve, and waits until every node is Ready.
pub(crate) fn raise(lab: &Lab) -> Result<(), LabError> {
    let api = Api::at(lab.layout(), Node::Cp1.api())?;
    grant(&api)?;
    for worker in Node::WORKERS {
        lab.settle(worker)?;
        lab.boot(worker)?;
    }
    let began = Instant::now();
    while !api.nodes().is_ok_and(|nodes| Node::every().all(|node| nodes.get(node.name()) == Some(&true))) {
        if began.elapsed() > WHOLE_DEADLINE {
            return Err(LabError::NodesNotReady(lab.layout().run().to_owned()));
        }
        std::thread::sleep(5 * LOOK_AGAIN);
    }
    Ok(())
}

/// Lets the node controller change nodes, and defib read them. The lab's controller manager uses no service accounts.
fn grant(api: &Api) -> Result<(), ApiError> {
    let rule = json!({ "apiGroups": [""], "resources": ["nodes"], "verbs": ["get", "list"] });
    api.create(&format!("{RBAC}/clusterroles"), &json!({ "metadata": { "name": "defib" }, "rules": [rule] }))?;
    for (user, role) in [("system:kube-controller-manager", "system:controller:node-controller"), ("defib", "defib")] {
        let binding = json!({
            "metadata": { "name": format!("lab:{user}") },
            "roleRef": { "kind": "ClusterRole", "name": role },
            "subjects": [{ "kind": "User", "name": user }],
        });
        api.create(&format!("{RBAC}/clusterrolebindings"), &binding)?;
    }
    Ok(())
}

/// Whether a node's controller manager has become the leader. Its lease does not say: all nodes share one host name.
pub(crate) fn has_led(layout: &Layout, node: Node) -> bool {
    let entries = |folder: std::path::PathBuf| std::fs::read_dir(folder).into_iter().flatten().flatten();
    let pods = entries(layout.node(node).join("pods"));
    let mut logs = pods.flat_map(|pod| entries(pod.path().join("kube-controller-manager")));
    logs.any(|log| std::fs::read_to_string(log.path()).is_ok_and(|text| text.contains("uccessfully acquired lease")))
}

impl Lab {
    /// Gives a running machine so much memory. The kernel enforces it, and Talos and the Proxmox report it.
    pub(crate) fn give_memory(&self, node: Node, mib: u64) -> Result<(), LabError> {
        throttle::memory(self.cgroups(), &cgroup(node, None), mib << 20)?;
        proxmox::change(self, |estate| {
            if let Some(guest) = estate.guests.get_mut(&node.vm()) {
                guest.config.insert("memory".to_owned(), mib.to_string().into());
            }
        })
    }
}
