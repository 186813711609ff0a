//! Kernel log lines that a machine sent to defib, used while the Talos API does not return the kernel log.
//!
//! Anybody on the network can send such a line. An ordinary view therefore omits them: a caller must request them
//! explicitly, and may use them only to name a cause or to block an action.

use super::{ClusterView, ProbeLookup};
use crate::observation::{NodeName, Observation, ProbeData, ProbeKind, ProbeOutcome};

impl<'a> ClusterView<'a> {
    /// Calls `read` with a view in which the lines sent from this node's address substitute for its kernel log. Returns
    /// `None` if the lines show nothing, or if Talos returns the log itself or has not been probed yet.
    pub(crate) fn with_unauthenticated_kernel_log<T>(
        &self,
        node: &NodeName,
        read: impl FnOnce(&ClusterView<'_>) -> Option<T>,
    ) -> Option<T> {
        let talos_log = self.lookup_node_probe(node, ProbeKind::KernelLog);
        if talos_log.probe_data().is_some()
            || matches!(talos_log, ProbeLookup::NoResultYet)
            || !self.settings.enabled_probes.contains(&ProbeKind::ReceivedLogs)
        {
            return None;
        }
        let ProbeLookup::Fresh(Observation {
            outcome: ProbeOutcome::Succeeded(ProbeData::ReceivedLogs(logs)),
            access_route,
            sent_at,
            finished_at,
            ..
        }) = self.lookup_cluster_probe(ProbeKind::ReceivedLogs)
        else {
            return None;
        };
        let outcome =
            ProbeOutcome::Succeeded(ProbeData::KernelLog(logs.unauthenticated_kernel_logs.get(node)?.clone()));
        let target = self.node_probe_target(node);
        let kind = ProbeKind::KernelLog;
        let observation = Observation {
            target,
            access_route: *access_route,
            kind,
            sent_at: *sent_at,
            finished_at: *finished_at,
            outcome,
        };
        read(&ClusterView { unauthenticated_kernel_log: Some(&observation), ..*self })
    }

    /// Returns the received lines that substitute for this probe of this node, if any.
    pub(super) fn unauthenticated_kernel_log_for(&self, node: &NodeName, kind: ProbeKind) -> Option<&'a Observation> {
        let log = self.unauthenticated_kernel_log?;
        if log.kind == kind && log.target.node() == Some(node) { Some(log) } else { None }
    }
}
