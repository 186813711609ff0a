//! Evidence for operators: the logs of the failing components, what differs on the failing node, and what has changed.
//!
//! The reports are kept outside the observation store, so they cannot start an action. Only a rejected setting
//! reaches the store, where it blocks a restart, and a repeated denial or the state of the VIP's manager, which are
//! findings.

mod config_changes;
mod consumers;
mod differences;
mod fault_scope;
mod log_quotes;
mod new_log_lines;
mod usual_templates;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use self::fault_scope::FaultScope;
use self::usual_templates::UsualTemplates;
use crate::diagnosis;
use crate::finding::{FindingKey, Severity, StackLayer};
use crate::interface::component_evidence::{ComponentEvidence, DifferenceKind};
use crate::interface::status::ClusterStatus;
use crate::observation::{
    ClusterChange, ClusterChangeKind, ComponentReport, ConfigSummary, Consumers, ErrorClass, EtcdStatus, LogMessage,
    LogSummary, NodeName, NodeProgram, NodeServices, NodeSetting, ProbeKind, ServiceState,
};
use crate::state::node_baselines::NodeBaseline;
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
/// After a boot, a new configuration or a new risk, the node is read again once it has had this long to settle.
const DELAY_AFTER_EVENT: Duration = Duration::from_secs(5);
const MIN_INTERVAL_AFTER_EVENT: Duration = Duration::from_secs(30);
/// While requests are denied, the interval between two reports grows from this to the usual one.
const MIN_INTERVAL_DURING_DENIALS: Duration = Duration::from_secs(60);
const MAX_FIRST_READ_RETRIES: u8 = 4;

#[derive(Debug, Default)]
pub(crate) struct EvidenceTracker {
    nodes: BTreeMap<NodeName, NodeLogsAndConfigs>,
    monitored_since: Option<UnixMs>,
    fault: Option<FaultScope>,
    fault_changed_at: MonotonicTime,
    /// The current or the last one.
    fault_series: Option<FaultSeries>,
    last_outage_or_degradation_at: Option<UnixMs>,
    /// The open findings that have already caused a request.
    noticed_findings: BTreeSet<FindingKey>,
    /// What the evidence knows to have worked: the root cause's component until when, and how many API servers.
    successes: (Option<UnixMs>, usize),
    is_outdated: bool,
    evidence: Arc<ComponentEvidence>,
}

/// Faults with short gaps between them.
#[derive(Debug)]
struct FaultSeries {
    began_at: UnixMs,
    last_present_at: UnixMs,
    failed_nodes: BTreeSet<NodeName>,
}

impl FaultSeries {
    fn beginning_at(began_at: UnixMs) -> FaultSeries {
        FaultSeries { began_at, last_present_at: began_at, failed_nodes: BTreeSet::new() }
    }
}

/// The last readable summary of each program. It stays when the log is deleted or the node stops responding.
#[derive(Debug, Default)]
struct NodeLogsAndConfigs {
    /// Each log with the time at which it was read.
    logs: BTreeMap<NodeProgram, (UnixMs, LogSummary)>,
    /// Each configuration with the time at which it was read.
    configs: BTreeMap<NodeProgram, (UnixMs, ConfigSummary)>,
    /// Empty until they could be read.
    settings: (UnixMs, Vec<NodeSetting>),
    consumers: Vec<Consumers>,
    last_config_apply_at: Option<UnixMs>,
    usual_templates: UsualTemplates,
    /// The changes up to this time have been read, or have caused a request.
    changes_noticed_until: Option<UnixMs>,
    last_read_while_healthy_at: Option<UnixMs>,
    requested_at: Option<MonotonicTime>,
    /// When something happened on the node that the last request was too early for.
    unread_event_at: Option<MonotonicTime>,
    first_read_retries: u8,
}

impl EvidenceTracker {
    /// Without a first report, nothing is known about the healthy node, so that one does not wait for an hour.
    pub(crate) fn record_failed_report(&mut self, node: &NodeName, now: MonotonicTime) {
        let Some(reports) = self.nodes.get_mut(node) else { return };
        if reports.logs.is_empty() && reports.first_read_retries < MAX_FIRST_READ_RETRIES {
            reports.first_read_retries += 1;
            reports.unread_event_at.get_or_insert(now);
        }
    }

    /// Stores a report, and returns the changes since the previous one.
    pub(crate) fn record_report(
        &mut self,
        node: &NodeName,
        report: ComponentReport,
        read_at: UnixMs,
    ) -> Vec<ClusterChange> {
        self.is_outdated = true;
        let reports = self.nodes.entry(node.clone()).or_default();
        let changes = config_changes::find_changes(node, reports, &report, read_at);
        if self.fault.is_none() {
            reports.last_read_while_healthy_at = Some(read_at);
            reports.usual_templates.learn(&report.logs, read_at, self.last_outage_or_degradation_at);
        }
        reports.changes_noticed_until = reports.changes_noticed_until.max(Some(read_at));
        let last_apply_at = report.config_applies.last().map(|apply| read_at.earlier_by(apply.age));
        reports.last_config_apply_at = last_apply_at.or(reports.last_config_apply_at);
        reports.logs.extend(report.logs.into_iter().map(|log| (log.program, (read_at, log))));
        reports.configs.extend(report.configs.into_iter().map(|config| (config.program, (read_at, config))));
        reports.consumers = report.consumers;
        if !report.settings.is_empty() {
            // The proxy variables, for example, are unknown while no program runs.
            let is_unread = |known: &NodeSetting| report.settings.iter().all(|setting| setting.name != known.name);
            let mut settings = std::mem::take(&mut reports.settings.1);
            settings.retain(|known| is_unread(known) && !config_changes::is_deleted_file(known, &report.settings));
            settings.extend(report.settings);
            reports.settings = (read_at, settings);
        }
        changes
    }

    /// Returns the node's programs that exited because of a setting that has not changed since, with their errors.
    pub(crate) fn rejected_settings(&self, node: &NodeName) -> Vec<(NodeProgram, String)> {
        let Some(reports) = self.nodes.get(node) else { return Vec::new() };
        let rejection = |program: &NodeProgram| Some((*program, log_quotes::rejected_setting(reports, *program)?));
        reports.logs.keys().filter_map(rejection).map(|(program, error)| (program, error.text.clone())).collect()
    }

    /// Returns the evidence for the root cause of `status`.
    pub(crate) fn update(&mut self, status: &ClusterStatus, store: &ObservationStore) -> Arc<ComponentEvidence> {
        let now = status.evaluated_at;
        let fault = FaultScope::from_status(status, *self.monitored_since.get_or_insert(now.wall));
        if status.has_outage_or_degradation() {
            self.last_outage_or_degradation_at = Some(now.wall);
        }
        if fault.as_ref().map(|new| &new.relevant_logs) != self.fault.as_ref().map(|old| &old.relevant_logs) {
            self.fault_changed_at = now.monotonic;
            self.is_outdated = true;
        }
        let ready_nodes = &status.api_route.ready_apiserver_nodes;
        if let Some(fault) = &fault {
            let successes = (fault.last_success_at, ready_nodes.len());
            self.is_outdated |= std::mem::replace(&mut self.successes, successes) != successes;
            let is_over = |series: &FaultSeries| now.wall > series.last_present_at.later_by(MAX_GAP_IN_SERIES);
            self.fault_series.take_if(|series| is_over(series));
            let series = self.fault_series.get_or_insert_with(|| FaultSeries::beginning_at(now.wall));
            series.last_present_at = now.wall;
            series.failed_nodes.extend(fault.failing_nodes.iter().cloned());
            // The nodes only seemed healthy until the first probes had found this fault.
            if fault.predates_monitoring {
                self.nodes.values_mut().for_each(|reports| reports.last_read_while_healthy_at = None);
            }
        }
        self.fault = fault;
        self.notice_events(status);
        if std::mem::take(&mut self.is_outdated) {
            let consumers = consumers::find_consumers(status, &self.nodes, store);
            self.evidence =
                Arc::new(ComponentEvidence { consumers, ..self.collect_evidence(store, now).unwrap_or_default() });
        }
        Arc::clone(&self.evidence)
    }

    fn collect_evidence(&self, store: &ObservationStore, now: ClockReading) -> Option<ComponentEvidence> {
        let fault = self.fault.as_ref()?;
        let nodes = &self.nodes;
        let background = usual_templates::find_background(fault, self.fault_series.as_ref()?, nodes);
        let log_quotes = log_quotes::select_quotes(fault, &background, nodes, store, now);
        let mut differences = differences::compare_with_healthy_nodes(fault, nodes, store);
        // That finding's evidence has the offset.
        differences.retain(|difference| {
            !matches!(difference.kind, DifferenceKind::ClockOffset { .. })
                || fault.root.rule_name != diagnosis::CLOCK_SKEWED_FINDING
                || fault.root.subject.node() != Some(&difference.node)
        });
        Some(ComponentEvidence {
            is_cause_invalid_setting: log_quotes.first().is_some_and(|quote| log_quotes::is_cause(quote, fault, nodes)),
            exit: new_log_lines::find_unexplained_exit(fault, &log_quotes, nodes),
            new_log_lines: new_log_lines::select_new_lines(fault, &background, nodes),
            differences,
            log_quotes,
            consumers: Vec::new(),
        })
    }

    /// Marks the nodes that have a new finding, or have booted or got a configuration since they were last read.
    fn notice_events(&mut self, status: &ClusterStatus) {
        let findings =
            status.findings.iter().filter(|found| found.severity != Severity::Advice && found.layer > StackLayer::Host);
        let is_noticed = findings.clone().all(|finding| self.noticed_findings.contains(&finding.key));
        for node in status.node_metrics.keys() {
            let noticed_until = self.nodes.get(node).and_then(|reports| reports.changes_noticed_until);
            let is_unread = |change: &ClusterChange| {
                (change.kind == ClusterChangeKind::Boot || change.is_config_apply())
                    && change.node.as_ref() == Some(node)
                    && Some(change.latest_at) > noticed_until
            };
            let is_new = |key: &FindingKey| {
                key.subject.node().is_none_or(|subject| subject == node) && !self.noticed_findings.contains(key)
            };
            if status.recent_changes.iter().any(is_unread)
                || !is_noticed && findings.clone().any(|new| is_new(&new.key))
            {
                let reports = self.nodes.entry(node.clone()).or_default();
                reports.unread_event_at.get_or_insert(status.evaluated_at.monotonic);
                reports.changes_noticed_until = Some(status.evaluated_at.wall);
            }
        }
        if !is_noticed || findings.clone().count() != self.noticed_findings.len() {
            self.noticed_findings = findings.map(|finding| finding.key.clone()).collect();
            self.is_outdated = true;
        }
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
        now: MonotonicTime,
    ) -> bool {
        if store.latest_node_data::<NodeServices>(node).is_none() {
            return false;
        }
        let reports = self.nodes.get(node);
        let event_at = reports.and_then(|reports| reports.unread_event_at);
        let has_failed_once = |reports: &NodeLogsAndConfigs| reports.first_read_retries == 1 && reports.logs.is_empty();
        let is_due = match reports.and_then(|reports| reports.requested_at) {
            None => true,
            // All probes begin together, so the first read may only have been crowded out.
            Some(_) if event_at.is_some() && store.is_first_look(now) && reports.is_some_and(has_failed_once) => true,
            Some(requested_at) => {
                let after_event =
                    |at: MonotonicTime| (at + DELAY_AFTER_EVENT).max(requested_at + MIN_INTERVAL_AFTER_EVENT);
                now >= self.next_request_at(node, requested_at)
                    || event_at.is_some_and(|at| now >= after_event(at))
                    || next_request_for_denials(store, node, requested_at).is_some_and(|at| now >= at)
            }
        };
        if is_due {
            let reports = self.nodes.entry(node.clone()).or_default();
            (reports.requested_at, reports.unread_event_at) = (Some(now), None);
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

/// Only the logs show whose requests the API servers deny. Returns `None` if they seem to have stopped.
fn next_request_for_denials(
    store: &ObservationStore,
    node: &NodeName,
    requested_at: MonotonicTime,
) -> Option<MonotonicTime> {
    let counted_since = store.denials.onset_if_counted_after(requested_at);
    let replacements = store.node_baselines.get(node).into_iter().flat_map(NodeBaseline::token_replacements);
    let since = replacements.map(|(_, replacement)| replacement.at).chain(counted_since).max()?;
    let since = since.max(store.containers_changed_at.unwrap_or_default());
    Some(requested_at + requested_at.duration_since(since).max(MIN_INTERVAL_DURING_DENIALS))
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
        times.filter(|now| tracker.take_due_report_request(&"cp1".to_owned(), &store, *now)).count()
    }

    #[test]
    fn failed_first_read_is_repeated_a_few_times() {
        let node = "cp1".to_owned();
        let mut store = ObservationStore::default();
        let services = ProbeOutcome::Succeeded(crate::observation::ProbeData::NodeServices(NodeServices::default()));
        store.observe(node_observation("cp1", ProbeKind::NodeServices, MonotonicTime(0), services));
        let mut tracker = EvidenceTracker::default();
        let requests = (0..600).filter(|second| {
            let now = MonotonicTime(second * 1_000);
            tracker
                .take_due_report_request(&node, &store, now)
                .then(|| tracker.record_failed_report(&node, now))
                .is_some()
        });
        assert_eq!(Vec::from_iter(requests), [0, 1, 31, 61, 91]);
    }

    #[test]
    fn logs_are_read_only_while_denials_continue() {
        let requests_with_denials_until = |last_second: u64| {
            let mut store = ObservationStore::default();
            let services = ProbeOutcome::Succeeded(ProbeKind::NodeServices.empty_probe_data());
            store.observe(node_observation("cp1", ProbeKind::NodeServices, MonotonicTime(0), services));
            let mut tracker = EvidenceTracker::default();
            Vec::from_iter((0..600).filter(|second| {
                let now = MonotonicTime(second * 1_000);
                if second % 60 == 0 && (60..=last_second).contains(second) {
                    store.denials.record_count(12, now);
                }
                tracker.take_due_report_request(&"cp1".to_owned(), &store, now)
            }))
        };
        // As after one `defib check` with a narrow role.
        assert_eq!(requests_with_denials_until(60), [0, 60]);
        assert_eq!(requests_with_denials_until(600), [0, 60, 120, 180, 300, 540]);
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
            let report = ComponentReport { configs: vec![config], ..ComponentReport::default() };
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
            last_success_at: None,
            root: diagnosis::machine::kubelet_down::RULE.finding_key(&"cp1".to_owned()),
        };
        assert_eq!(requests_in_an_hour(responding(), None), 1);
        assert!((20..=30).contains(&requests_in_an_hour(responding(), Some(fault()))));
        assert_eq!(requests_in_an_hour(ProbeOutcome::Failed(ProbeFailure::ConnectionRefused), Some(fault())), 0);
    }
}
