//! The configured facts about a cluster that output text depends on.

use defib_advice::{CustomAdvice, TemplateVars};
use defib_engine::diagnosis::ClusterEnvironment;
use defib_engine::interface::settings::{ControlPlaneTopology, OperatingMode};
use defib_engine::interface::status::ClusterStatus;

use super::PlaybookCatalog;

/// The facts about a monitored cluster that come from its configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MonitoredClusterInfo {
    /// The cluster's name.
    pub name: String,
    /// Its nodes, in the configuration's order.
    pub nodes: Vec<String>,
    /// Their addresses, in the same order.
    pub node_addresses: Vec<String>,
    /// Where their API servers listen, in the same order.
    pub apiserver_addresses: Vec<String>,
    /// The VIP, if it has one.
    pub vip: Option<String>,
    /// Its distribution, datastore, hypervisor and credentials, which decide the next steps.
    pub environment: ClusterEnvironment,
    /// Its configured datastore and node roles.
    pub topology: ControlPlaneTopology,
    /// The playbooks that may run in mode act.
    pub allowed_playbooks: Vec<String>,
    /// All loaded playbooks.
    pub playbooks: PlaybookCatalog,
    /// Whether other clusters are monitored too, so that some commands must name this one.
    pub has_other_clusters: bool,
    /// The contact to call during an outage.
    pub owner_contact: Option<String>,
    /// The location of the cluster's runbook.
    pub runbook: Option<String>,
    /// The operator's known log messages and runbook links.
    pub custom_advice: CustomAdvice,
}

impl MonitoredClusterInfo {
    pub(super) fn node_address(&self, node: &str) -> Option<&str> {
        self.node_addresses.get(self.nodes.iter().position(|name| name == node)?).map(String::as_str)
    }

    /// Returns the configured values for a rule's placeholders. `addresses` is the comma-separated list of all
    /// addresses.
    pub(crate) fn template_vars<'a>(&'a self, node: Option<&'a str>, addresses: &'a str) -> TemplateVars<'a> {
        TemplateVars {
            node,
            node_address: node.and_then(|node| self.node_address(node)),
            control_plane_addresses: if addresses.is_empty() { None } else { Some(addresses) },
            apiserver_port: self.apiserver_addresses.first().map(String::as_str).and_then(port_of),
            vip: self.vip.as_deref().map(host_of),
            vip_port: self.vip.as_deref().and_then(port_of),
            ..TemplateVars::default()
        }
    }

    /// Returns the environment, with the distribution and the datastore that the engine has detected.
    pub(crate) fn detected_environment(&self, status: &ClusterStatus) -> ClusterEnvironment {
        let platform = status.detected_platform.unwrap_or(self.environment.platform);
        let datastore_location = match status.topology.datastore {
            Some(_) => ClusterEnvironment::new(platform, &status.topology).datastore_location,
            None => self.environment.datastore_location,
        };
        ClusterEnvironment { platform, datastore_location, ..self.environment }
    }

    /// The control plane endpoint with the port that defib probes.
    pub(super) fn control_plane_endpoint(&self, status: &ClusterStatus) -> Option<String> {
        let vip = self.vip.as_deref()?;
        match status.load_balancer_port {
            Some(port) => Some(format!("{}:{port}", host_of(vip))),
            None => Some(vip.to_owned()),
        }
    }

    /// Combines the cluster with the global mode. Output text depends on both.
    pub fn with_operating_mode(&self, mode: OperatingMode) -> ClusterWithOperatingMode<'_> {
        ClusterWithOperatingMode { cluster: self, mode }
    }
}

fn host_of(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(host, _)| host)
}

fn port_of(address: &str) -> Option<u16> {
    address.rsplit_once(':').and_then(|(_, port)| port.parse().ok())
}

/// The cluster that a text describes, and the global mode.
#[derive(Clone, Copy, Debug)]
pub struct ClusterWithOperatingMode<'a> {
    pub(crate) cluster: &'a MonitoredClusterInfo,
    pub mode: OperatingMode,
}

/// The commands that apply to one cluster. With several clusters they need its name.
const SINGLE_CLUSTER_COMMANDS: [&str; 5] = ["ack", "approve", "credentials renew", "recover", "snapshot"];

impl ClusterWithOperatingMode<'_> {
    /// Completes a command so that it works as typed: adds the cluster's name if the command needs it.
    pub(crate) fn add_cluster_flag_if_needed(&self, command: &str) -> String {
        let is_single_cluster =
            SINGLE_CLUSTER_COMMANDS.iter().any(|name| format!("{command} ").starts_with(&format!("defib {name} ")));
        let names_cluster = command.split(' ').any(|arg| arg == "--cluster");
        let needs_cluster_flag = self.cluster.has_other_clusters && is_single_cluster && !names_cluster;
        if needs_cluster_flag { format!("{command} --cluster {}", self.cluster.name) } else { command.to_owned() }
    }

    /// Completes the commands in backticks in a text.
    pub(crate) fn add_cluster_flag_to_commands(&self, text: &str) -> String {
        let parts = text.split('`').enumerate();
        let parts = parts
            .map(|(index, part)| if index % 2 == 1 { self.add_cluster_flag_if_needed(part) } else { part.to_owned() });
        parts.collect::<Vec<_>>().join("`")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn adds_cluster_flag_if_several_clusters_are_monitored() {
        let single = MonitoredClusterInfo { name: "prod".to_owned(), ..MonitoredClusterInfo::default() };
        let several = MonitoredClusterInfo { has_other_clusters: true, ..single.clone() };
        let qualify = |cluster: &MonitoredClusterInfo, text: &str| {
            cluster.with_operating_mode(OperatingMode::Ask).add_cluster_flag_to_commands(text)
        };
        assert_eq!(
            qualify(&several, "Run `defib snapshot`, or `defib check`."),
            "Run `defib snapshot --cluster prod`, or `defib check`."
        );
        assert_eq!(qualify(&several, "`defib ack --cluster prod --node a`"), "`defib ack --cluster prod --node a`");
        assert_eq!(qualify(&several, "`defib credentials renew`"), "`defib credentials renew --cluster prod`");
        assert_eq!(qualify(&single, "`defib snapshot`"), "`defib snapshot`");
    }
}
