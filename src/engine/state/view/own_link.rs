//! How much of a response time is spent on the way between defib and the cluster.

use std::time::Duration;

use super::{ClusterView, ProbeLookup};
use crate::observation::{ProbeData, ProbeKind};

/// A shorter time is mostly the servers' own work.
const MIN_LINK_DELAY: Duration = Duration::from_millis(50);

impl ClusterView<'_> {
    /// Returns the round-trip time of defib's link, or zero if it is negligible or unknown.
    ///
    /// The link delays every request, so its delay is at most the fastest response that needs no API server. A single
    /// response does not tell a slow link from a slow server.
    pub(crate) fn own_link_delay(&self) -> Duration {
        let response_time = |lookup: ProbeLookup<'_>| {
            let ProbeLookup::Fresh(observation) = lookup else { return None };
            let has_responded = lookup.has_target_process_responded() || lookup.is_port_open_without_credential();
            has_responded.then(|| observation.finished_at.duration_since(observation.sent_at))
        };
        let lookups = self.nodes().iter().flat_map(|node| {
            [ProbeKind::EtcdStatus, ProbeKind::NodeServices].map(|kind| self.lookup_node_probe(node, kind))
        });
        let mut times = Vec::from_iter(lookups.filter_map(response_time));
        if let Some(ProbeData::Vip(vip)) = self.lookup_vip_probe().probe_data() {
            times.push(vip.connect_duration);
        }
        let fastest = times.iter().min().copied().unwrap_or_default();
        if times.len() > 1 && fastest >= MIN_LINK_DELAY { fastest } else { Duration::ZERO }
    }
}
