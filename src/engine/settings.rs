//! What the operator allows in a cluster, and which probes the configuration makes possible. Addresses and files are
//! not here.
//!
//! Left out: the settings for all clusters (`fleet`).

use std::collections::BTreeSet;
use std::fmt;

use crate::maintenance::Maintenance;
use crate::observation::{NodeName, ProbeKind};
use crate::threshold::Thresholds;

/// Whether defib may act.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Mode {
    /// It shows what it would do, and changes nothing.
    #[default]
    Observe,
    /// It proposes the allowed playbooks, and runs one after an operator's approval, within every guard and limit.
    Ask,
    /// It runs the allowed playbooks, within every guard and limit.
    Act,
}

impl fmt::Display for Mode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Mode::Observe => "observe",
            Mode::Ask => "ask",
            Mode::Act => "act",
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

/// The settings of one cluster.
#[derive(Clone, Debug, Default)]
pub struct ClusterSettings {
    /// Its control-plane nodes.
    pub nodes: Vec<NodeName>,
    /// The kinds of probe for which the configuration has a credential and an address. Everything that needs another
    /// kind is shown as missing.
    pub sources: BTreeSet<ProbeKind>,
    /// The playbooks that may run here in modes `ask` and `act`.
    pub armed: BTreeSet<String>,
    /// For each playbook that the configuration lists and that may not run here: a sentence with the reason.
    pub not_armed: Vec<String>,
    /// The maintenance windows.
    pub maintenance: Vec<Maintenance>,
    /// Changed thresholds and waiting times of findings.
    pub thresholds: Thresholds,
    /// What provides the control plane endpoint; `None`: the configuration does not say.
    pub vip_provider: Option<VipProvider>,
}
