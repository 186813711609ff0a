//! The journal's `state` rows: what `status` showed, written when it changes. `journal_replay` reads them.
//!
//! Findings alone do not determine the state: no other record says what was unknown, when an intermittent finding was
//! present, or which incident was the worst. A change of metrics alone is not recorded.
//!
//! A *blocker* is a failed safety check that keeps a playbook from running. The *headline* is the summary at the top of
//! `defib status`.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::discriminant;
use std::time::Duration;

use defib_engine::diagnosis::Component;
use defib_engine::finding::StackLayer;
use defib_engine::interface::status::ClusterStatus;
use defib_engine::reason::ReasonMessage;
use defib_engine::safety::blocker::UnblockCondition;
use defib_engine::safety::pause::PauseKind;
use defib_engine::time::{ClockReading, MonotonicTime};
use defib_journal::{NewRecord, RecordBody, record_body};

use crate::api::{self, CLUSTER_SCOPE, ClusterStateContext, ClusterWithOperatingMode, FindingKeyJson};
use crate::status_hub::StatusHubSettings;

/// Sustained rate limit: one record per cluster in this interval, so that a flapping cluster cannot fill the journal.
const ROW_INTERVAL: Duration = Duration::from_secs(5);
/// Number of records that may be written ahead of that rate. The `back-off` rehearsal writes about 85 in 17 minutes.
const ROW_BURST: u32 = 120;

/// Rate limit for the batches of all clusters together. They share the journal's queue with the engine's batches, which
/// must still fit when hundreds of clusters change at once.
const BATCH_INTERVAL: Duration = Duration::from_millis(100);
const BATCH_BURST: u32 = 32;

/// Decides which `state` rows are due.
#[derive(Debug, Default)]
pub struct ClusterStateRecorder {
    clusters: BTreeMap<String, LastRecorded>,
    /// The clusters whose newest status is not written yet.
    dirty: BTreeSet<String>,
    /// When the batches so far would have been written at the sustained rate.
    batch_rate_limit_time: MonotonicTime,
}

#[derive(Debug, Default)]
struct LastRecorded {
    /// The status at the last change.
    status: Option<ClusterStatus>,
    written_state: Option<record_body::ClusterStateBody>,
    /// When the records so far would have been written at the sustained rate.
    row_rate_limit_time: MonotonicTime,
}

impl ClusterStateRecorder {
    /// Notes a cluster's new status.
    pub fn update_status(&mut self, cluster: &str, status: &ClusterStatus) {
        let previous = self.clusters.get(cluster).and_then(|last| last.status.as_ref());
        if previous.is_some_and(|previous| renders_same(previous, status)) {
            return;
        }
        let status = ClusterStatus { rate_limit_usage: Default::default(), ..status.clone() };
        let last = self.clusters.entry(cluster.to_owned()).or_default();
        // An unresponsive journal may have lost the last record.
        if last.status.replace(status).is_some_and(|before| !before.is_journal_available) {
            last.written_state = None;
        }
        self.dirty.insert(cluster.to_owned());
    }

    /// Forgets the clusters that are no longer monitored, and marks the others dirty: new settings may change their
    /// text.
    pub fn reconfigure(&mut self, config: &StatusHubSettings) {
        self.clusters.retain(|name, _| config.clusters.iter().any(|cluster| cluster.name == *name));
        self.dirty = self.clusters.keys().cloned().collect();
    }

    /// The rows to write now.
    pub fn take_due_records(&mut self, config: &StatusHubSettings, now: ClockReading) -> Vec<NewRecord> {
        let mut rows = Vec::new();
        if self.batch_rate_limit_time.duration_since(now.monotonic) > BATCH_INTERVAL * BATCH_BURST {
            return rows;
        }
        self.dirty.retain(|name| {
            let Some(LastRecorded { status: Some(status), written_state, row_rate_limit_time }) =
                self.clusters.get_mut(name)
            else {
                return false;
            };
            if row_rate_limit_time.duration_since(now.monotonic) > ROW_INTERVAL * ROW_BURST {
                return true;
            }
            let Some(cluster_info) = config.clusters.iter().find(|cluster| cluster.name == *name) else { return false };
            let row = state_record(cluster_info.with_operating_mode(config.mode), status);
            if written_state.as_ref() != Some(&row) {
                *written_state = Some(row.clone());
                *row_rate_limit_time = now.monotonic.max(*row_rate_limit_time) + ROW_INTERVAL;
                rows.push(NewRecord {
                    at_ms: now.wall.0,
                    cluster: name.clone(),
                    body: RecordBody::ClusterState(Box::new(row)),
                });
            }
            false
        });
        if !rows.is_empty() {
            self.batch_rate_limit_time = now.monotonic.max(self.batch_rate_limit_time) + BATCH_INTERVAL;
        }
        rows
    }
}

/// Whether both statuses render the same, apart from metrics. Runs on every evaluation.
fn renders_same(a: &ClusterStatus, b: &ClusterStatus) -> bool {
    fn summary(status: &ClusterStatus) -> impl PartialEq {
        let worst = (
            status.worst_incident().map(|incident| {
                (
                    &incident.id,
                    incident.times_opened,
                    &incident.explanation.cause,
                    incident.explanation.cause_occurrences(),
                )
            }),
            status.root_cause(),
            status.fault_on_node_majority.is_some(),
            status.active_run.as_ref().map(|run| &run.id),
        );
        (
            worst,
            status.recovered_findings.len(),
            &status.findings_from_unauthenticated_logs,
            status.is_own_network_down,
            (status.verdict.evidence_against_outage, &status.verdict.leading, &status.verdict.guided_repairs),
            status.recent_outage_count,
            status.latest_outage,
            &status.vip_holder,
            &status.api_route.ready_apiserver_nodes,
        )
    }
    fn findings(status: &ClusterStatus) -> impl Iterator<Item = impl PartialEq> {
        status.findings.iter().map(|finding| {
            (&finding.key, finding.severity, finding.started_at, &finding.explained_by, discriminant(&finding.standing))
        })
    }
    fn unknown(status: &ClusterStatus) -> impl Iterator<Item = impl PartialEq> {
        // A risk that is about to open matters too, because it lowers the confidence in the root cause.
        let relevant = status
            .unevaluated_findings
            .iter()
            .filter(|entry| entry.severity.is_outage_or_degraded() || entry.is_pending());
        relevant.map(|entry| (&entry.key, discriminant(&entry.reason)))
    }
    fn machines(status: &ClusterStatus) -> impl Iterator<Item = impl PartialEq> {
        status.node_metrics.iter().map(|(node, metrics)| (node, metrics.vm_id, metrics.has_cpu_priority))
    }
    fn workers(status: &ClusterStatus) -> impl Iterator<Item = impl PartialEq> {
        status.workers.iter().flat_map(|pool| {
            pool.not_ready_or_flapping_workers().map(|worker| (&worker.name, worker.is_lost, pool.total_count))
        })
    }
    summary(a) == summary(b)
        && blockers(a).eq(blockers(b))
        && a.active_pauses == b.active_pauses
        && a.recent_changes == b.recent_changes
        && logs(a).eq(logs(b))
        && a.component_evidence.consumers.len() == b.component_evidence.consumers.len()
        && findings(a).eq(findings(b))
        && unknown(a).eq(unknown(b))
        && a.is_journal_available == b.is_journal_available
        && workers(a).eq(workers(b))
        && machines(a).eq(machines(b))
}

fn blockers(status: &ClusterStatus) -> impl Iterator<Item = impl PartialEq> {
    let pairs = status
        .playbook_decisions
        .iter()
        .flat_map(|plan| plan.check_results.blockers.iter().map(move |blocker| (plan, blocker)));
    // Like a metric, a blocker's expiry time and numbers may change without causing a new row.
    pairs.map(|(plan, blocker)| {
        let condition = match &blocker.unblock_condition {
            UnblockCondition::AtTime(_) => None,
            condition => Some(condition),
        };
        (&plan.playbook, &plan.node, blocker.check_name, condition, ReasonWithoutNumbers(&blocker.reason))
    })
}

/// Compares the texts of reasons without their numbers. Most reasons are unchanged, and are not rendered.
struct ReasonWithoutNumbers<'a>(&'a ReasonMessage);

impl PartialEq for ReasonWithoutNumbers<'_> {
    fn eq(&self, other: &Self) -> bool {
        self.0 == other.0 || without_numbers(&self.0.to_string()) == without_numbers(&other.0.to_string())
    }
}

/// Removes each word that has a digit, such as a count or a duration.
fn without_numbers(text: &str) -> String {
    text.split(' ').filter(|word| !word.contains(char::is_numeric)).collect()
}

/// Returns the logs that the evidence is from. The text of a repeating line changes with its numbers, which must not
/// cause a new row.
fn logs(status: &ClusterStatus) -> impl Iterator<Item = impl PartialEq> {
    let evidence = &status.component_evidence;
    let quoted = evidence.log_quotes.iter().map(|quote| (&quote.node, quote.program));
    let with_new_lines = evidence.new_log_lines.iter().map(|line| (&line.node, line.program));
    let exited = evidence.exit.iter().map(|(node, program, _)| (node, *program));
    quoted.chain(exited).chain(std::collections::BTreeSet::from_iter(with_new_lines))
}

fn state_record(context: ClusterWithOperatingMode<'_>, status: &ClusterStatus) -> record_body::ClusterStateBody {
    let playbook_decision_lines =
        api::build_cluster_state(ClusterStateContext::without_daemon(context, status.evaluated_at), Some(status))
            .playbook_decision_lines();
    // The record is shown when no daemon runs, so its steps must not tell the operator to wait for a repair.
    let idle = ClusterStatus { active_run: None, playbook_decisions: Vec::new(), ..status.clone() };
    let state =
        api::build_cluster_state(ClusterStateContext::without_daemon(context, status.evaluated_at), Some(&idle));
    let to_finding_ref =
        |key: &FindingKeyJson| record_body::FindingRef { finding: key.finding.clone(), scope: key.scope.clone() };
    let entry = |scope: &str, cell: api::StatusCell| (scope.to_owned(), (cell.level.name().to_owned(), cell.label));
    let cell = |layer: StackLayer, scope: &str| entry(scope, state.status_cell(layer, scope));
    let controllers = [Component::Scheduler, Component::ControllerManager].map(|component| {
        (component.spec().name.to_owned(), [entry(CLUSTER_SCOPE, state.controller_cell(component))].into())
    });
    let node_cells = |layer: StackLayer| (layer, state.nodes.iter().map(|node| cell(layer, node)).collect());
    let vip = (StackLayer::Vip, BTreeMap::from([cell(StackLayer::Vip, CLUSTER_SCOPE)]));
    let cells = state.per_node_stack_layers().into_iter().map(node_cells).chain([vip]);
    let unexplained = state.open_findings.iter().filter(|finding| finding.explained_by.is_empty());
    let finding_steps = unexplained.map(|finding| record_body::FindingSteps {
        finding: to_finding_ref(&finding.key),
        next: finding.next_steps.iter().map(ToString::to_string).collect(),
    });
    record_body::ClusterStateBody {
        finding_steps: finding_steps.collect(),
        health_level: state.headline.health_level.name().to_owned(),
        worst_incident: status.worst_incident().map(|incident| incident.id.clone()),
        root_cause: state.root_cause.as_ref().map(to_finding_ref),
        findings_between_root_and_outage: state.findings_between_root_and_outage().iter().map(to_finding_ref).collect(),
        absent_flapping_findings: status
            .findings_between_episodes()
            .map(|finding| to_finding_ref(&(&finding.key).into()))
            .collect(),
        health_by_layer_and_scope: cells
            .map(|(layer, cells)| (layer.name().to_owned(), cells))
            .chain(controllers)
            .collect(),
        detected_distribution: status.detected_platform.map(|platform| platform.keyword().to_owned()),
        datastore: if state.topology.has_etcd() { None } else { Some(state.topology.datastore.clone()) },
        outages_not_ruled_out: state.outages_not_ruled_out(),
        workers_summary: state.lost_workers_summary(),
        summary: state.headline.state_description,
        headline_text_parts: state.headline.headline_text_parts,
        since_ms: state.headline.since_ms,
        cause_description: state.headline.cause_description.as_ref().map(ToString::to_string),
        cause_text_parts: state.headline.cause_text_parts,
        recent_changes: state.headline.recent_changes,
        log_quotes: state.headline.log_quotes,
        process_exit: state.headline.process_exit,
        new_log_lines: state.headline.new_log_lines,
        differences: state.headline.differences,
        reconfigured_nodes: state.headline.reconfigured_nodes,
        cause_confidence: state.headline.cause_confidence,
        impact: state.headline.impact.as_ref().map(ToString::to_string),
        has_no_impact: state.headline.has_no_impact,
        other_problems: state.headline.other_problems,
        next_steps: state.headline.next_steps.iter().map(ToString::to_string).collect(),
        guided_repairs: state.headline.guided_repairs,
        vip_holder: state.vip_holder,
        ready_apiservers: state.api_route.ready_apiservers,
        playbook_decision_lines,
        pauses: state.pauses.into_iter().filter(|pause| pause.kind != PauseKind::OperatorCommand.name()).collect(),
    }
}

#[cfg(test)]
mod tests {
    use defib_engine::action::ActionRiskLevel;
    use defib_engine::diagnosis::WorkingApiEvidence;
    use defib_engine::interface::settings::OperatingMode;
    use defib_engine::safety::pause::ClusterPause;
    use defib_engine::time::UnixMs;

    use super::*;
    use crate::api::MonitoredClusterInfo;
    use crate::journal_replay::{JournalHistory, RecordSeqAndTime};

    fn test_config(cluster_count: usize) -> StatusHubSettings {
        let clusters = (0..cluster_count)
            .map(|number| MonitoredClusterInfo { name: format!("c{number}"), ..MonitoredClusterInfo::default() });
        StatusHubSettings { mode: OperatingMode::Act, clusters: clusters.collect(), ..StatusHubSettings::default() }
    }

    fn clock_at_ms(ms: u64) -> ClockReading {
        ClockReading { monotonic: MonotonicTime(ms), ..ClockReading::default() }
    }

    #[test]
    fn evidence_of_a_working_api_is_recorded_although_the_findings_are_unchanged() {
        let mut recorder = ClusterStateRecorder::default();
        for (at_ms, evidence) in [(0, None), (60_000, Some(WorkingApiEvidence::NodeLeasesRenewed)), (120_000, None)] {
            recorder.update_status("c0", &crate::testing::status_with_closed_apiserver_port(evidence));
            assert_eq!(recorder.take_due_records(&test_config(1), clock_at_ms(at_ms)).len(), 1, "at {at_ms} ms");
        }
    }

    #[test]
    fn many_clusters_that_change_at_once_take_few_batches() {
        let config = test_config(500);
        let mut recorder = ClusterStateRecorder::default();
        let mut batches = Vec::new();
        for (ms, cluster_info) in (0..).zip(&config.clusters) {
            recorder.update_status(&cluster_info.name, &ClusterStatus::default());
            batches.push(recorder.take_due_records(&config, clock_at_ms(ms)).len());
        }
        batches.push(recorder.take_due_records(&config, clock_at_ms(600)).len());
        assert_eq!(batches.iter().sum::<usize>(), 500);
        assert!(batches.iter().filter(|rows| **rows > 0).count() <= 40, "{batches:?}");
    }

    #[test]
    fn a_pause_by_a_window_is_shown_without_a_daemon_until_it_ends() {
        let config = test_config(1);
        let mut recorder = ClusterStateRecorder::default();
        let mut history = JournalHistory::default();
        let paused_by = "defib.yaml".to_owned();
        let reason = "a window".to_owned();
        let min_blocked_risk_level = ActionRiskLevel::ReadOnly;
        let pause = ClusterPause {
            kind: PauseKind::MaintenanceWindow,
            paused_by,
            reason,
            started_at: UnixMs(0),
            expires_at: Some(UnixMs(9)),
            min_blocked_risk_level,
        };
        for pauses in [Vec::new(), vec![pause]] {
            recorder.update_status("c0", &ClusterStatus { active_pauses: pauses, ..ClusterStatus::default() });
            recorder.take_due_records(&config, clock_at_ms(0)).iter().for_each(|row| {
                _ = history.apply_record_and_prune_history(RecordSeqAndTime::default(), "c0", &row.body)
            });
        }
        let checks_own_connectivity = false;
        let pauses = |at_ms| {
            history
                .cluster("c0")
                .state_at(config.clusters[0].with_operating_mode(OperatingMode::Act), checks_own_connectivity, at_ms)
                .pauses
        };
        assert_eq!((&*pauses(8)[0].kind, pauses(9)), ("window", Vec::new()));
    }

    #[test]
    fn state_is_rewritten_after_journal_recovers() {
        let config = test_config(1);
        let mut recorder = ClusterStateRecorder::default();
        let rows = [true, true, false, true, true].map(|is_journal_available| {
            recorder.update_status("c0", &ClusterStatus { is_journal_available, ..ClusterStatus::default() });
            recorder.take_due_records(&config, clock_at_ms(0)).len()
        });
        assert_eq!(rows, [1, 0, 0, 1, 0]);
    }

    #[test]
    fn a_cluster_that_flaps_cannot_fill_the_journal_and_its_last_state_is_written() {
        let config = test_config(1);
        let mut recorder = ClusterStateRecorder::default();
        let mut rows = Vec::new();
        for second in 0..3_700 {
            let now = clock_at_ms(second * 1_000);
            recorder.update_status(
                "c0",
                &ClusterStatus {
                    evaluated_at: now,
                    is_own_network_down: second % 2 == 0 || second >= 3_600,
                    ..ClusterStatus::default()
                }
                .with_verdict(Default::default()),
            );
            rows.extend(recorder.take_due_records(&config, now));
        }
        assert!((720..=720 + ROW_BURST as usize + 3).contains(&rows.len()), "{}", rows.len());
        assert!(matches!(&rows.last().unwrap().body, RecordBody::ClusterState(last) if last.health_level == "unknown"));
    }

    #[test]
    fn blocker_text_counts_but_its_numbers_do_not() {
        let stale = without_numbers("the data is stale (59s old)");
        assert_eq!(stale, without_numbers("the data is stale (1m02s old)"));
        assert_ne!(stale, without_numbers("the data is missing"));
    }
}
