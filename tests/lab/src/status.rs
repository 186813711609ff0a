//! A lab's current status: which components run, what is ready, and which faults are active.

use std::collections::BTreeMap;

use serde::Serialize;

use crate::fault::LabFault;
use crate::lab::{Lab, LabError, LabMetadata};
use crate::layout::{LabComponent, LabNamespace, LabNode, NETWORK_DEVICE, VIP};
use crate::system::namespace;
use crate::system::process::run_for_stdout;
use crate::{kubeadm, readiness};

#[derive(Clone, Debug, Serialize)]
pub struct LabStatus {
    /// The lab's start time, cgroup version and binaries.
    #[serde(rename = "about")]
    pub info: Option<LabMetadata>,
    pub nodes: Vec<LabNodeStatus>,
    /// The nodes that hold the VIP. Exactly one in a healthy lab.
    pub vip_holders: Vec<String>,
    /// The result of `/readyz` through the VIP: a status code or an error.
    #[serde(rename = "vip")]
    pub vip_readyz_result: String,
    /// The active faults.
    pub faults: Vec<String>,
}

#[derive(Clone, Debug, Serialize)]
pub struct LabNodeStatus {
    pub node: String,
    pub address: String,
    /// Whether each component has a process. A frozen process counts as running.
    #[serde(rename = "runs")]
    pub running: BTreeMap<&'static str, bool>,
    /// The result of its API server's `/readyz`: a status code or an error.
    #[serde(rename = "readyz")]
    pub readyz_result: String,
}

pub fn collect_lab_status(lab: &Lab) -> Result<LabStatus, LabError> {
    let mut addresses: Vec<_> = LabNode::CONTROL_PLANES.map(LabNode::api_server_address).to_vec();
    let uses_kubeadm = lab.layout().uses_kubeadm();
    addresses.push((VIP, lab.layout().endpoint_port()).into());
    let results = readiness::readyz_statuses(lab.layout(), &addresses)?;
    let mut results = results.into_iter().map(|result| match result {
        Ok(status) => status.to_string(),
        Err(error) => error,
    });
    let mut next_result = || results.next().unwrap_or_default();
    // Real Talos manages the VIP itself, without the lab's agent.
    let is_present = |component: &LabComponent| *component != LabComponent::VipAgent || !lab.layout().uses_real_talos();
    let node_status = |node: LabNode| LabNodeStatus {
        node: node.to_string(),
        address: node.address().to_string(),
        running: if uses_kubeadm {
            kubeadm::running_services(lab, node)
        } else {
            node.components()
                .iter()
                .copied()
                .filter(is_present)
                .map(|component| (component.name(), lab.is_component_running(node, component)))
                .collect()
        },
        readyz_result: if node.is_worker() { "-".to_owned() } else { next_result() },
    };
    let nodes = lab.layout().nodes().map(node_status).collect();
    let mut vip_holders = Vec::new();
    for node in LabNode::CONTROL_PLANES {
        if holds_vip(lab, node)? {
            vip_holders.push(node.to_string());
        }
    }
    let faults = if uses_kubeadm { Vec::new() } else { lab.active_faults()? };
    Ok(LabStatus {
        info: lab.metadata(),
        nodes,
        vip_holders,
        vip_readyz_result: next_result(),
        faults: faults.iter().map(LabFault::to_string).collect(),
    })
}

/// Returns whether a node holds the VIP.
pub(crate) fn holds_vip(lab: &Lab, node: LabNode) -> Result<bool, LabError> {
    let netns = lab.layout().namespace_file(LabNamespace::Node(node));
    let output =
        namespace::run_in_namespace(&netns, || run_for_stdout("ip", &["-o", "address", "show", "dev", NETWORK_DEVICE]));
    let output = output.map_err(crate::system::network::LabNetworkError::from)??;
    Ok(output.contains(&format!(" {VIP}/")))
}

impl LabStatus {
    /// Renders the status as a table.
    pub fn render_table(&self) -> String {
        let mut text = String::new();
        if let Some(info) = &self.info {
            let binaries: Vec<String> =
                info.binaries.iter().map(|binary| format!("{} {}", binary.name, binary.version)).collect();
            text.push_str(&format!("cgroup {}; {}\n\n", info.cgroup_version, binaries.join(", ")));
        }
        text.push_str("node    address    not running                readyz\n");
        for node in &self.nodes {
            let stopped: Vec<&str> =
                node.running.iter().filter(|(_, running)| !**running).map(|(component, _)| *component).collect();
            let stopped = if stopped.is_empty() { "-".to_owned() } else { stopped.join(", ") };
            text.push_str(&format!("{:<7} {:<10} {stopped:<26} {}\n", node.node, node.address, node.readyz_result));
        }
        let vip_holders =
            if self.vip_holders.is_empty() { "no node".to_owned() } else { self.vip_holders.join(" and ") };
        let faults = if self.faults.is_empty() { "none".to_owned() } else { self.faults.join(", ") };
        text.push_str(&format!("\nvip {VIP} on {vip_holders}: readyz {}\nfaults: {faults}\n", self.vip_readyz_result));
        text
    }
}
