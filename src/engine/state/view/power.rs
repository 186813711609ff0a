//! The power state of a node, according to its fence agent.

use std::time::Duration;

use super::{ClusterView, ProbeLookup};
use crate::observation::{NodeName, PowerState, ProbeData, ProbeKind};
use crate::reason::UnknownVerdictReason;

/// The probe's own interval only tests the agent. A machine can lose its power at any time.
const MAX_POWER_STATE_AGE: Duration = Duration::from_secs(45);

impl<'a> ClusterView<'a> {
    pub(crate) fn has_fence_agent(&self, node: &NodeName) -> bool {
        self.settings.topology.nodes_with_fence_agent.contains(node)
    }

    /// Returns the current power state. It is current only while the node does not respond, or just before a repair.
    pub(crate) fn power_state(&self, node: &NodeName) -> Result<&'a PowerState, UnknownVerdictReason> {
        let lookup = match self.lookup_node_probe(node, ProbeKind::Power) {
            ProbeLookup::Fresh(observation)
                if self.now.duration_since(observation.finished_at) > MAX_POWER_STATE_AGE =>
            {
                ProbeLookup::Stale(self.now.duration_since(observation.finished_at))
            }
            lookup => lookup,
        };
        match lookup.probe_data() {
            Some(ProbeData::Power(state)) => Ok(state),
            _ => Err(lookup.missing_data_reason(ProbeKind::Power)),
        }
    }

    /// Returns the agent's report that the node is off, unless the node itself disproves it.
    pub(crate) fn power_off_report(&self, node: &NodeName) -> Option<&'a PowerState> {
        self.power_state(node).ok().filter(|state| !state.is_on && self.is_machine_silent(node))
    }

    /// Whether no process on the node responds, and none of its ports is refused.
    pub(crate) fn is_machine_silent(&self, node: &NodeName) -> bool {
        let kinds = [ProbeKind::Apiserver, ProbeKind::EtcdStatus, ProbeKind::NodeServices];
        let lookups = kinds.map(|kind| self.lookup_node_probe(node, kind));
        lookups.iter().any(|lookup| lookup.failure().is_some())
            && !lookups.iter().any(|lookup| lookup.has_target_process_responded() || lookup.is_connection_refused())
    }

    /// Returns the power state as the end of a finding's evidence, or nothing.
    pub(crate) fn power_on_note(&self, node: &NodeName) -> String {
        let state = self.power_state(node).ok().filter(|state| state.is_on);
        state.map(|state| format!("; {} reports that the power is on", state.device)).unwrap_or_default()
    }
}
