//! A lab's current status: which components run, what is ready, and which faults are active.

use std::collections::BTreeMap;

use serde::Serialize;

use crate::fault::LabFault;
use crate::lab::{Lab, LabError, LabMetadata};
use crate::layout::{API_PORT, LabComponent, LabNamespace, LabNode, NETWORK_DEVICE, VIP};
use crate::ready;
use crate::system::namespace;
use crate::system::process::run;

#[derive(Clone, Debug, Serialize)]
pub struct LabStatus {
    /// Since when it is up, and what it runs.
    #[serde(rename = "about")]
    pub info: Option<LabMetadata>,
    pub nodes: Vec<LabNodeStatus>,
    /// The nodes that hold the VIP. Exactly one in a healthy lab.
    pub vip_holders: Vec<String>,
    /// The result of `/readyz` through the VIP: a status code or an error.
    pub vip: String,
    /// The active faults.
    pub faults: Vec<String>,
}

#[derive(Clone, Debug, Serialize)]
pub struct LabNodeStatus {
    pub node: String,
    pub address: String,
    /// Whether each component has a process. A frozen one does.
    #[serde(rename = "runs")]
    pub running: BTreeMap<&'static str, bool>,
    /// The result of its API server's `/readyz`: a status code or an error.
    pub readyz: String,
}

pub fn collect(lab: &Lab) -> Result<LabStatus, LabError> {
    let mut addresses: Vec<_> = LabNode::CONTROL_PLANES.map(LabNode::api_address).to_vec();
    addresses.push((VIP, API_PORT).into());
    let results = ready::readyz_statuses(lab.layout(), &addresses)?;
    let mut results = results.into_iter().map(|result| match result {
        Ok(status) => status.to_string(),
        Err(error) => error,
    });
    let mut next_result = || results.next().unwrap_or_default();
    // Real Talos holds the VIP by itself.
    let is_present = |component: &LabComponent| *component != LabComponent::Vip || !lab.layout().is_talos();
    let node_status = |node: LabNode| LabNodeStatus {
        node: node.to_string(),
        address: node.address().to_string(),
        running: node
            .components()
            .iter()
            .copied()
            .filter(is_present)
            .map(|component| (component.name(), lab.is_running(node, component)))
            .collect(),
        readyz: if node.is_worker() { "-".to_owned() } else { next_result() },
    };
    let nodes = lab.layout().nodes().map(node_status).collect();
    let mut holders = Vec::new();
    for node in LabNode::CONTROL_PLANES {
        if holds_vip(lab, node)? {
            holders.push(node.to_string());
        }
    }
    Ok(LabStatus {
        info: lab.metadata(),
        nodes,
        vip_holders: holders,
        vip: next_result(),
        faults: lab.faults()?.iter().map(LabFault::to_string).collect(),
    })
}

/// Returns whether a node holds the VIP.
pub(crate) fn holds_vip(lab: &Lab, node: LabNode) -> Result<bool, LabError> {
    let netns = lab.layout().namespace(LabNamespace::Node(node));
    let output = namespace::run_inside(&netns, || run("ip", &["-o", "address", "show", "dev", NETWORK_DEVICE]));
    let output = output.map_err(crate::system::network::LabNetworkError::from)??;
    Ok(output.contains(&format!(" {VIP}/")))
}

impl LabStatus {
    /// Renders the status as a table.
    pub fn render_table(&self) -> String {
        let mut text = String::new();
        if let Some(info) = &self.info {
            let binaries: Vec<String> =
                info.programs.iter().map(|binary| format!("{} {}", binary.name, binary.version)).collect();
            text.push_str(&format!("cgroup {}; {}\n\n", info.cgroups, binaries.join(", ")));
        }
        text.push_str("node    address    not running                readyz\n");
        for node in &self.nodes {
            let stopped: Vec<&str> =
                node.running.iter().filter(|(_, running)| !**running).map(|(component, _)| *component).collect();
            let stopped = if stopped.is_empty() { "-".to_owned() } else { stopped.join(", ") };
            text.push_str(&format!("{:<7} {:<10} {stopped:<26} {}\n", node.node, node.address, node.readyz));
        }
        let holders = if self.vip_holders.is_empty() { "nobody".to_owned() } else { self.vip_holders.join(" and ") };
        let faults = if self.faults.is_empty() { "none".to_owned() } else { self.faults.join(", ") };
        text.push_str(&format!("\nvip {VIP} on {holders}: readyz {}\nfaults: {faults}\n", self.vip));
        text
    }
}
