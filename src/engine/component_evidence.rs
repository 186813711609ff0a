//! Evidence for operators: quotes from the logs of the failing components, and what differs on the failing node.
//!
//! The reports are kept outside the observation store, so they cannot open a finding, or start or block an action.

mod differences;
mod fault_scope;
mod log_quotes;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use self::fault_scope::FaultScope;
use crate::interface::component_evidence::ComponentEvidence;
use crate::interface::status::ClusterStatus;
use crate::observation::{
    ClusterChange, ComponentReport, ConfigSummary, ErrorClass, EtcdStatus, LogMessage, LogSummary, NodeName,
    NodeProgram, NodeServices, ProbeKind, ServiceState,
};
use crate::state::store::ObservationStore;
use crate::time::{ClockReading, MonotonicTime, UnixMs};

/// After a fault changes, the interval between two reports grows from the minimum to the maximum.
const MIN_INTERVAL_DURING_FAULT: Duration = Duration::from_secs(10);
const MAX_INTERVAL_DURING_FAULT: Duration = Duration::from_secs(300);
/// Some rules wait minutes after a reboot or an outage, so their errors begin with the preceding fault.
const MAX_GAP_IN_SERIES: Duration = Duration::from_secs(300);
/// Exceeds the longest restart backoff plus the longest interval between two reports.
const MAX_AGE_OF_MISSING_DATA_ERROR: Duration = Duration::from_secs(900);
/// The probes that confirm a new fault go first.
const DELAY_AFTER_NEW_FAULT: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
pub(crate) struct EvidenceTracker {
    nodes: BTreeMap<NodeName, NodeLogsAndConfigs>,
    monitored_since: Option<UnixMs>,
    fault: Option<FaultScope>,
    fault_changed_at: MonotonicTime,
    /// When the current or last series of faults began, and when one of them was last present.
    fault_series: Option<(UnixMs, UnixMs)>,
    last_outage_or_degradation_at: Option<UnixMs>,
    has_new_report: bool,
    evidence: Arc<ComponentEvidence>,
}

/// The last readable summary of each program. It stays when the log is deleted or the node stops responding.
#[derive(Debug, Default)]
struct NodeLogsAndConfigs {
    /// Each log with the time at which it was read.
    logs: BTreeMap<NodeProgram, (UnixMs, LogSummary)>,
    /// Each configuration with the time at which it was read.
    configs: BTreeMap<NodeProgram, (UnixMs, ConfigSummary)>,
    /// When each message in the last report of the healthy node was first logged, by fingerprint.
    first_logged_at_while_healthy: BTreeMap<u64, UnixMs>,
    last_read_while_healthy_at: Option<UnixMs>,
    requested_at: Option<MonotonicTime>,
}

impl EvidenceTracker {
    /// Stores a report, and returns the configuration changes since the previous one.
    pub(crate) fn record_report(
        &mut self,
        node: &NodeName,
        report: ComponentReport,
        read_at: UnixMs,
    ) -> Vec<ClusterChange> {
        self.has_new_report = true;
        let reports = self.nodes.entry(node.clone()).or_default();
        if self.fault.is_none() {
            reports.last_read_while_healthy_at = Some(read_at);
            let messages = report.logs.iter().flat_map(|log| &log.messages);
            reports.first_logged_at_while_healthy = messages
                .filter(|message| {
                    Some(read_at.earlier_by(message.last_occurrence_age)) > self.last_outage_or_degradation_at
                })
                .map(|message| (message.fingerprint, read_at.earlier_by(message.first_occurrence_age)))
                .collect();
        }
        reports.logs.extend(report.logs.into_iter().map(|log| (log.program, (read_at, log))));
        let mut changes = Vec::new();
        for config in report.configs {
            if let Some(previous) = reports.configs.get(&config.program) {
                changes.extend(differences::find_config_change(node, previous, &config, read_at));
            }
            reports.configs.insert(config.program, (read_at, config));
        }
        changes
    }

    /// Returns the evidence for the root cause of `status`.
    pub(crate) fn update(&mut self, status: &ClusterStatus, store: &ObservationStore) -> Arc<ComponentEvidence> {
        let now = status.evaluated_at;
        let fault = FaultScope::from_status(status, *self.monitored_since.get_or_insert(now.wall));
        if status.has_outage_or_degradation() {
            self.last_outage_or_degradation_at = Some(now.wall);
        }
        let has_fault_changed =
            fault.as_ref().map(|new| &new.relevant_logs) != self.fault.as_ref().map(|old| &old.relevant_logs);
        if has_fault_changed {
            self.fault_changed_at = now.monotonic;
        }
        if fault.is_some() {
            let series = self.fault_series.filter(|(_, last_at)| now.wall <= last_at.later_by(MAX_GAP_IN_SERIES));
            self.fault_series = Some((series.map_or(now.wall, |(began_at, _)| began_at), now.wall));
        }
        self.fault = fault;
        if std::mem::take(&mut self.has_new_report) || has_fault_changed {
            let (fault_series_began_at, _) = self.fault_series.unwrap_or_default();
            let collect = |fault| ComponentEvidence {
                log_quotes: log_quotes::select_quotes(fault, fault_series_began_at, &self.nodes, store),
                differences: differences::compare_with_healthy_nodes(fault, &self.nodes, store),
            };
            self.evidence = Arc::new(self.fault.as_ref().map(collect).unwrap_or_default());
        }
        Arc::clone(&self.evidence)
    }

    /// Returns the nodes whose logs say that etcd has no data, unless it has responded since.
    pub(crate) fn nodes_without_etcd_data(&self, store: &ObservationStore, now: ClockReading) -> Vec<&NodeName> {
        let has_no_data = |(node, reports): &(&NodeName, &NodeLogsAndConfigs)| {
            let last_response = store.etcd_membership.last_member_status(node).map(|status| status.reported_at);
            let down_for = last_response.map_or(Duration::MAX, |at| now.monotonic.duration_since(at));
            let since = now.wall.earlier_by(down_for.min(MAX_AGE_OF_MISSING_DATA_ERROR));
            let is_proof = |read_at: &UnixMs, message: &LogMessage| {
                message.class == ErrorClass::EtcdDataMissing && read_at.earlier_by(message.last_occurrence_age) > since
            };
            store.latest_node_data::<EtcdStatus>(node).is_none()
                && reports.logs.values().any(|(read_at, log)| log.messages.iter().any(|line| is_proof(read_at, line)))
        };
        self.nodes.iter().filter(has_no_data).map(|(node, _)| node).collect()
    }

    /// Returns whether to request a report from this node now, and records the request.
    pub(crate) fn take_due_report_request(
        &mut self,
        node: &NodeName,
        store: &ObservationStore,
        is_one_shot_check: bool,
        now: MonotonicTime,
    ) -> bool {
        if store.latest_node_data::<NodeServices>(node).is_none() {
            return false;
        }
        let is_due = match self.nodes.get(node).and_then(|reports| reports.requested_at) {
            None => self.fault.is_some() || !is_one_shot_check,
            Some(requested_at) => now >= self.next_request_at(node, requested_at),
        };
        if is_due {
            self.nodes.entry(node.clone()).or_default().requested_at = Some(now);
        }
        is_due
    }

    fn next_request_at(&self, node: &NodeName, requested_at: MonotonicTime) -> MonotonicTime {
        if requested_at < self.fault_changed_at {
            return (requested_at + MIN_INTERVAL_DURING_FAULT).max(self.fault_changed_at + DELAY_AFTER_NEW_FAULT);
        }
        if self.fault.as_ref().is_some_and(|fault| fault.relevant_logs.keys().any(|(affected, _)| affected == node)) {
            let interval = requested_at.duration_since(self.fault_changed_at) / 4;
            return requested_at + interval.clamp(MIN_INTERVAL_DURING_FAULT, MAX_INTERVAL_DURING_FAULT);
        }
        requested_at + ProbeKind::ComponentReport.interval()
    }
}

/// Returns `None` if the program has no systemd unit, or the node does not respond.
fn systemd_unit_state(store: &ObservationStore, node: &NodeName, program: NodeProgram) -> Option<ServiceState> {
    let listed = store.latest_node_data::<NodeServices>(node)?;
    Some(listed.services.iter().find(|service| service.id.strip_suffix(".service") == Some(program.name()))?.state)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::observation::{ProbeFailure, ProbeOutcome};
    use crate::testing::node_observation;

    fn requests_in_an_hour(services: ProbeOutcome, fault: Option<FaultScope>) -> usize {
        let mut store = ObservationStore::default();
        store.observe(node_observation("cp1", ProbeKind::NodeServices, MonotonicTime(0), services));
        let mut tracker = EvidenceTracker { fault, ..EvidenceTracker::default() };
        let times = (0..3_600).map(|second| MonotonicTime(second * 1_000));
        times.filter(|now| tracker.take_due_report_request(&"cp1".to_owned(), &store, false, *now)).count()
    }

    #[test]
    fn deleted_file_is_dated_between_two_reports() {
        let mut tracker = EvidenceTracker::default();
        let mut record = |checksum: &str, modified_s: i64, read_s: i64| {
            let config = ConfigSummary {
                program: NodeProgram::Kubelet,
                image: String::new(),
                option_names: [].into(),
                checksum: checksum.to_owned(),
                modified_age: Duration::from_secs(read_s.abs_diff(modified_s)),
            };
            let report = ComponentReport { logs: Vec::new(), configs: vec![config] };
            let change = tracker.record_report(&"cp1".to_owned(), report, UnixMs(read_s * 1_000)).pop();
            change.map(|change| (change.earliest_at.0 / 1_000, change.latest_at.0 / 1_000))
        };
        assert_eq!(record("one file", 0, 1_000), None);
        assert_eq!(record("two files", 1_500, 2_000), Some((1_440, 1_500)));
        assert_eq!(record("one file", 0, 3_000), Some((2_000, 3_000)));
    }

    #[test]
    fn requests_are_rare_and_go_only_to_responding_nodes() {
        let responding = || ProbeOutcome::Succeeded(ProbeKind::NodeServices.empty_probe_data());
        let fault = || FaultScope {
            failing_nodes: ["cp1".to_owned()].into(),
            healthy_nodes: [].into(),
            nodes_without_apiserver: [].into(),
            relevant_logs: [(("cp1".to_owned(), NodeProgram::Etcd), fault_scope::LogRelevance::RootCause)].into(),
            began_at: UnixMs(0),
            predates_monitoring: false,
        };
        assert_eq!(requests_in_an_hour(responding(), None), 1);
        assert!((20..=30).contains(&requests_in_an_hour(responding(), Some(fault()))));
        assert_eq!(requests_in_an_hour(ProbeOutcome::Failed(ProbeFailure::ConnectionRefused), Some(fault())), 0);
    }
}
