//! The settings for all clusters, with which [`super::FleetEngine`] starts.

use std::collections::BTreeMap;

use crate::interface::settings::{ClusterSettings, OperatingMode};
use crate::observation::ClusterId;
use crate::playbook::Playbook;
use crate::safety::rate_limit::DisruptiveRepairLimits;
use crate::safety_check::EnabledSafetyChecks;

/// Everything that is set before the first observation.
#[derive(Clone, Debug, Default)]
pub struct FleetSettings {
    /// Whether defib may act.
    pub mode: OperatingMode,
    /// The clusters by name.
    pub clusters: BTreeMap<ClusterId, ClusterSettings>,
    /// Addresses outside the clusters that test defib's own connectivity. If empty, only the clusters' responses do.
    pub network_check_addresses: Vec<String>,
    /// The playbooks, in the order in which they are considered.
    pub playbooks: Vec<Playbook>,
    /// How often machines may be rebooted, whatever the playbooks say.
    pub disruption_limits: DisruptiveRepairLimits,
    /// The built-in safety checks that apply. Only tests and replays of old recordings disable one.
    pub enabled_safety_checks: EnabledSafetyChecks,
}
