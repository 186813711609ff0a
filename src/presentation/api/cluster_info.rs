//! The configured facts about a cluster that output text depends on.

use defib_advice::{CommandScope, CustomAdvice, TemplateVars};
use defib_config::KubeconfigSelection;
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
    /// The kubeconfig in which defib found the cluster, if there is no `defib.yaml`.
    pub discovered_from: Option<KubeconfigSelection>,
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
            command_scope: self.command_scope(),
            ..TemplateVars::default()
        }
    }

    fn command_scope(&self) -> CommandScope<'_> {
        match &self.discovered_from {
            Some(selection) => CommandScope::Kubeconfig {
                kubectl_flags: &selection.kubectl_flags,
                has_talosconfig: selection.has_talosconfig,
            },
            None if self.has_other_clusters => CommandScope::NamedCluster(&self.name),
            None => CommandScope::OnlyCluster,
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

impl ClusterWithOperatingMode<'_> {
    /// Completes a command so that it works as typed: adds the cluster's name if the command needs it.
    pub(crate) fn add_cluster_flag_if_needed(&self, command: &str) -> String {
        self.cluster.command_scope().complete(command).unwrap_or_else(|| command.to_owned())
    }
}
