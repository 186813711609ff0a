//! Per-cluster settings: what the operator allows, and which probes the configuration enables. Contains no addresses or
//! files.
//!
//! The settings for all clusters are in `fleet`.

mod topology;

use std::collections::BTreeSet;
use std::fmt;

pub(crate) use self::topology::queries_etcd;
pub use self::topology::{ControlPlaneTopology, Datastore, NodeRoles};
use crate::finding::threshold::ThresholdOverrides;
use crate::observation::{NodeAccessLevel, NodeName, ProbeKind};
use crate::platform::Platform;
use crate::safety::maintenance_window::MaintenanceWindow;

/// Whether defib may act.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OperatingMode {
    /// Shows what defib would do and changes nothing.
    #[default]
    Observe,
    /// Proposes the allowed playbooks and runs one after an operator's approval, subject to all safety checks.
    Ask,
    /// Runs the allowed playbooks, subject to all safety checks.
    Act,
}

impl OperatingMode {
    /// Parses the name that the configuration and the journal use.
    pub fn from_name(name: &str) -> Option<OperatingMode> {
        [OperatingMode::Observe, OperatingMode::Ask, OperatingMode::Act]
            .into_iter()
            .find(|mode| mode.to_string() == name)
    }

    /// Describes the setting for readers who do not know its name. A pause or a safety check can still block repairs.
    pub fn description(self) -> &'static str {
        match self {
            OperatingMode::Observe => "monitor-only mode",
            OperatingMode::Ask => "approval mode",
            OperatingMode::Act => "auto-repair mode",
        }
    }
}

impl fmt::Display for OperatingMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            OperatingMode::Observe => "observe",
            OperatingMode::Ask => "ask",
            OperatingMode::Act => "act",
        })
    }
}

/// What provides the control plane endpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VipProvider {
    /// Talos moves a floating address.
    Talos,
    /// kube-vip moves a floating address.
    KubeVip,
    /// keepalived, or another program that defib does not restart, moves a floating address.
    Keepalived,
    /// A load balancer forwards to the API servers.
    LoadBalancer,
}

impl VipProvider {
    pub fn program_name(self) -> &'static str {
        match self {
            VipProvider::Talos => "Talos VIP",
            VipProvider::KubeVip => "kube-vip",
            VipProvider::Keepalived => "keepalived",
            VipProvider::LoadBalancer => "load balancer",
        }
    }

    /// Whether keepalived can have a part in the endpoint.
    pub(crate) fn may_use_keepalived(self) -> bool {
        matches!(self, VipProvider::Keepalived | VipProvider::LoadBalancer)
    }
}

#[derive(Clone, Debug, Default)]
pub struct ClusterSettings {
    /// The configured or assumed Kubernetes distribution. `ClusterView::platform` also considers the API server's
    /// version.
    pub platform: Platform,
    /// The datastore, and which nodes run etcd or an API server.
    pub topology: ControlPlaneTopology,
    /// The control plane nodes.
    pub nodes: Vec<NodeName>,
    /// The probe kinds for which the configuration has a credential and an address. A rule that needs any other kind
    /// is reported as not configured.
    pub enabled_probes: BTreeSet<ProbeKind>,
    /// What defib's SSH keys allow. `None` if the cluster has no `ssh` configuration.
    pub ssh_access: Option<NodeAccessLevel>,
    /// The playbooks that may run here in modes `ask` and `act`.
    pub allowed_playbooks: BTreeSet<String>,
    /// For each playbook that the configuration lists and that may not run here: a sentence with the reason.
    pub disallowed_playbook_reasons: Vec<String>,
    pub maintenance_windows: Vec<MaintenanceWindow>,
    /// When etcd may be defragmented automatically; `None` for never.
    pub defragment_window: Option<MaintenanceWindow>,
    /// Overrides of finding thresholds and debounce times.
    pub threshold_overrides: ThresholdOverrides,
    /// `None` if the configuration does not specify it.
    pub vip_provider: Option<VipProvider>,
}
