//! The journal's `state` rows: what `status` showed, written when it changes. `history` reads them.
//!
//! Findings alone do not determine the state: no other record says what was unknown, when an intermittent finding was
//! present, or which incident was the worst. A change of metrics alone is not recorded.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::discriminant;
use std::time::Duration;

use defib_engine::finding::StackLayer;
use defib_engine::interface::status::ClusterStatus;
use defib_engine::safety::blocker::UnblockCondition;
use defib_engine::safety::pause::PauseKind;
use defib_engine::time::{ClockReading, MonotonicTime};
use defib_journal::{NewRecord, RecordBody, body};

use crate::api::{self, FindingKeyJson, StateContext, TextContext};
use crate::hub::HubSettings;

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
pub struct StateRecorder {
    clusters: BTreeMap<String, LastRecorded>,
    /// The clusters whose newest status is not written yet.
    dirty: BTreeSet<String>,
    /// When the batches so far would have been written at the sustained rate.
    virtual_time: MonotonicTime,
}

#[derive(Debug, Default)]
struct LastRecorded {
    /// The status at the last change.
    status: Option<ClusterStatus>,
    written: Option<body::StateBody>,
    /// When the records so far would have been written at the sustained rate.
    virtual_time: MonotonicTime,
}

impl StateRecorder {
    /// Notes a cluster's new status.
    pub fn observe(&mut self, cluster: &str, status: &ClusterStatus) {
        let previous = self.clusters.get(cluster).and_then(|last| last.status.as_ref());
        if previous.is_some_and(|previous| renders_same(previous, status)) {
            return;
        }
        let status = ClusterStatus { limits: Default::default(), ..status.clone() };
        let last = self.clusters.entry(cluster.to_owned()).or_default();
        // An unresponsive journal may have lost the last record.
        if last.status.replace(status).is_some_and(|before| !before.journal_available) {
            last.written = None;
        }
        self.dirty.insert(cluster.to_owned());
    }

    /// Forgets the clusters that are no longer watched, and marks the others dirty: new settings may change their text.
    pub fn reconfigure(&mut self, config: &HubSettings) {
        self.clusters.retain(|name, _| config.clusters.iter().any(|cluster| cluster.name == *name));
        self.dirty = self.clusters.keys().cloned().collect();
    }

    /// The rows to write now.
    pub fn take_due_records(&mut self, config: &HubSettings, now: ClockReading) -> Vec<NewRecord> {
        let mut rows = Vec::new();
        if self.virtual_time.since(now.mono) > BATCH_INTERVAL * BATCH_BURST {
            return rows;
        }
        self.dirty.retain(|name| {
            let Some(LastRecorded { status: Some(status), written, virtual_time }) = self.clusters.get_mut(name) else {
                return false;
            };
            if virtual_time.since(now.mono) > ROW_INTERVAL * ROW_BURST {
                return true;
            }
            let Some(watched) = config.clusters.iter().find(|cluster| cluster.name == *name) else { return false };
            let row = state_record(watched.text_context(config.mode), status);
            if written.as_ref() != Some(&row) {
                *written = Some(row.clone());
                *virtual_time = now.mono.max(*virtual_time) + ROW_INTERVAL;
                rows.push(NewRecord {
                    at_ms: now.wall.0,
                    cluster: name.clone(),
                    body: RecordBody::State(Box::new(row)),
                });
            }
            false
        });
        if !rows.is_empty() {
            self.virtual_time = now.mono.max(self.virtual_time) + BATCH_INTERVAL;
        }
        rows
    }
}

/// Whether both statuses render the same, apart from metrics. Runs on every evaluation.
fn renders_same(a: &ClusterStatus, b: &ClusterStatus) -> bool {
    fn summary(status: &ClusterStatus) -> impl PartialEq {
        let worst = (
            status.worst_incident().map(|incident| (&incident.id, incident.open_count)),
            status.root_cause(),
            status.shared_fault.is_some(),
        );
        (
            worst,
            &status.flapping_absent,
            &status.unverified,
            status.self_isolated,
            status.recent_outages,
            status.outage,
            &status.vip_holder,
            &status.route.ready,
        )
    }
    fn findings(status: &ClusterStatus) -> impl Iterator<Item = impl PartialEq> {
        status.findings.iter().map(|finding| {
            (&finding.key, finding.class, finding.since, &finding.explained_by, finding.last_seen.is_some())
        })
    }
    fn unknown(status: &ClusterStatus) -> impl Iterator<Item = impl PartialEq> {
        // An emerging risk lowers the confidence in the cause.
        let relevant = status.unknown.iter().filter(|entry| entry.class.is_failure() || api::is_early(&entry.reason));
        relevant.map(|entry| (&entry.key, discriminant(&entry.reason)))
    }
    fn machines(status: &ClusterStatus) -> impl Iterator<Item = impl PartialEq> {
        status.node_metrics.iter().map(|(node, metrics)| (node, metrics.vm_id, metrics.has_priority))
    }
    fn workers(status: &ClusterStatus) -> impl Iterator<Item = impl PartialEq> {
        status
            .workers
            .iter()
            .flat_map(|group| group.unstable_workers().map(|worker| (&worker.name, worker.lost, group.total)))
    }
    fn blockers(status: &ClusterStatus) -> impl Iterator<Item = impl PartialEq> {
        let pairs = status
            .decisions
            .iter()
            .flat_map(|plan| plan.check_results.blockers.iter().map(move |blocker| (plan, blocker)));
        // The time at which a blocker expires counts as a metric.
        pairs.map(|(plan, blocker)| {
            let condition = match &blocker.unblock_condition {
                UnblockCondition::At(_) => None,
                condition => Some(condition),
            };
            (&plan.playbook, &plan.node, blocker.check, condition)
        })
    }
    summary(a) == summary(b)
        && blockers(a).eq(blockers(b))
        && a.pauses == b.pauses
        && a.changes == b.changes
        && findings(a).eq(findings(b))
        && unknown(a).eq(unknown(b))
        && a.journal_available == b.journal_available
        && workers(a).eq(workers(b))
        && machines(a).eq(machines(b))
}

fn state_record(context: TextContext<'_>, status: &ClusterStatus) -> body::StateBody {
    let playbooks =
        api::build_cluster_state(StateContext::without_daemon(context, status.now), Some(status)).playbook_lines();
    // defib's runs end with the process, so the operator's steps must not rely on them.
    let idle = ClusterStatus { run: None, decisions: Vec::new(), ..status.clone() };
    let state = api::build_cluster_state(StateContext::without_daemon(context, status.now), Some(&idle));
    let named = |key: &FindingKeyJson| body::FindingRef { finding: key.finding.clone(), scope: key.scope.clone() };
    let cell = |layer: StackLayer, scope: &str| {
        let cell = state.cell(layer, scope);
        (scope.to_owned(), (cell.level.name().to_owned(), cell.label))
    };
    let node_cells = |layer: StackLayer| (layer, state.nodes.iter().map(|node| cell(layer, node)).collect());
    let vip = (StackLayer::Vip, BTreeMap::from([cell(StackLayer::Vip, "cluster")]));
    let cells = state.layers().into_iter().map(node_cells).chain([vip]);
    body::StateBody {
        state: state.headline.state.name().to_owned(),
        incident: status.worst_incident().map(|incident| incident.id.clone()),
        root: state.root.as_ref().map(named),
        effects: state.effects().iter().map(named).collect(),
        flapping_absent: status.flapping_absent.iter().map(|key| named(&key.into())).collect(),
        cells: cells.map(|(layer, cells)| (layer.name().to_owned(), cells)).collect(),
        unchecked: state.unchecked_outages(),
        workers: state.unstable_workers(),
        summary: state.headline.sentence,
        since_ms: state.headline.since_ms,
        cause: state.headline.cause,
        changed: state.headline.recent_changes,
        confidence: state.headline.confidence,
        affected: state.headline.affected,
        other_causes: state.headline.other_problems,
        next_steps: state.headline.next_steps,
        vip_holder: state.vip_holder,
        ready: state.route.ready,
        playbooks,
        pauses: state.pauses.into_iter().filter(|pause| pause.kind != PauseKind::Command.name()).collect(),
    }
}

#[cfg(test)]
mod tests {
    use defib_engine::action::ActionClass;
    use defib_engine::interface::settings::OperatingMode;
    use defib_engine::safety::pause::ClusterPause;
    use defib_engine::time::UnixMs;

    use super::*;
    use crate::api::WatchedCluster;
    use crate::history::{JournalHistory, RecordStamp};

    fn test_config(clusters: usize) -> HubSettings {
        let watched =
            (0..clusters).map(|number| WatchedCluster { name: format!("c{number}"), ..WatchedCluster::default() });
        HubSettings { mode: OperatingMode::Act, clusters: watched.collect(), ..HubSettings::default() }
    }

    fn at(ms: u64) -> ClockReading {
        ClockReading { mono: MonotonicTime(ms), ..ClockReading::default() }
    }

    #[test]
    fn many_clusters_that_change_at_once_take_few_batches() {
        let config = test_config(500);
        let mut recorder = StateRecorder::default();
        let mut batches = Vec::new();
        for (ms, watched) in (0..).zip(&config.clusters) {
            recorder.observe(&watched.name, &ClusterStatus::default());
            batches.push(recorder.take_due_records(&config, at(ms)).len());
        }
        batches.push(recorder.take_due_records(&config, at(600)).len());
        assert_eq!(batches.iter().sum::<usize>(), 500);
        assert!(batches.iter().filter(|rows| **rows > 0).count() <= 40, "{batches:?}");
    }

    #[test]
    fn a_pause_by_a_window_is_shown_without_a_daemon_until_it_ends() {
        let config = test_config(1);
        let mut recorder = StateRecorder::default();
        let mut history = JournalHistory::default();
        let by = "defib.yaml".to_owned();
        let reason = "a window".to_owned();
        let blocked_class = ActionClass::Harmless;
        let pause = ClusterPause {
            kind: PauseKind::Window,
            by,
            reason,
            since: UnixMs(0),
            until: Some(UnixMs(9)),
            blocks_from: blocked_class,
        };
        for pauses in [Vec::new(), vec![pause]] {
            recorder.observe("c0", &ClusterStatus { pauses, ..ClusterStatus::default() });
            recorder
                .take_due_records(&config, at(0))
                .iter()
                .for_each(|row| _ = history.apply_and_prune(RecordStamp::default(), "c0", &row.body));
        }
        let pauses = |at_ms| {
            history.cluster("c0").state_at(config.clusters[0].text_context(OperatingMode::Act), false, at_ms).pauses
        };
        assert_eq!((&*pauses(8)[0].kind, pauses(9)), ("window", Vec::new()));
    }

    #[test]
    fn state_is_rewritten_after_journal_recovers() {
        let config = test_config(1);
        let mut recorder = StateRecorder::default();
        let rows = [true, true, false, true, true].map(|store_answers| {
            recorder.observe("c0", &ClusterStatus { journal_available: store_answers, ..ClusterStatus::default() });
            recorder.take_due_records(&config, at(0)).len()
        });
        assert_eq!(rows, [1, 0, 0, 1, 0]);
    }

    #[test]
    fn a_cluster_that_flaps_cannot_fill_the_journal_and_its_last_state_is_written() {
        let config = test_config(1);
        let mut recorder = StateRecorder::default();
        let mut rows = Vec::new();
        for second in 0..3_700 {
            let now = at(second * 1_000);
            recorder.observe(
                "c0",
                &ClusterStatus { now, self_isolated: second % 2 == 0 || second >= 3_600, ..ClusterStatus::default() },
            );
            rows.extend(recorder.take_due_records(&config, now));
        }
        assert!((720..=720 + ROW_BURST as usize + 3).contains(&rows.len()), "{}", rows.len());
        assert!(matches!(&rows.last().unwrap().body, RecordBody::State(last) if last.state == "unknown"));
    }
}
