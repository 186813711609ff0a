//! Tests what the journal prunes, and that pruning does not depend on any clock.
//!
//! A *step intent* is the write-ahead row of a playbook step. It counts against the rate limits as a *reservation*.

use std::collections::BTreeSet;
use std::time::Duration;

use defib_engine::interface::record::{JournalRecord, RecordedCommand};
use defib_engine::safety::action_ledger::MAX_RATE_LIMIT_WINDOW;
use defib_engine::safety::post_repair_regression::{PostRepairRegression, RegressionKind};
use defib_system::clock::BootRelativeTime;
use proptest::collection::vec;
use proptest::prelude::*;

use super::*;

#[test]
fn prunes_rows_over_the_limit_incrementally() {
    let limits = RetentionLimits {
        max_records: 50,
        max_operator_commands: 10,
        max_step_intents: 20,
        ..RetentionLimits::default()
    };
    let dir = temp_journal_dir();
    let opened = open_with_limits(dir.path(), NOW, limits);
    write_batch(&opened.journal, record_batch((0..600).map(|number| test_record(number, NOW.0)).collect())).unwrap();
    let finished = |number| StepIntentRow {
        outcome: Some(StepIntentOutcome::Done),
        ..step_intent_row(&format!("s{number}"), NOW.0)
    };
    write_batch(&opened.journal, step_intent_batch((0..600).map(finished).collect())).unwrap();
    drop(opened);
    (0..2).for_each(|_| drop(open_with_limits(dir.path(), NOW, limits)));
    let reader = JournalReader::open(dir.path()).unwrap();
    assert_eq!(reader.recent_records(1_000, None, &[]).unwrap().rows.len(), 50);
    let remaining = reader.recent_step_intents(1_000).unwrap().rows;
    assert_eq!((remaining.len(), remaining[0].step_id.as_str()), (20, "s599"), "the newest intents should remain");
}

#[test]
fn nearly_full_file_is_pruned_for_new_rows() {
    let dir = temp_journal_dir();
    let opened = open_with_limits(dir.path(), NOW, RetentionLimits { max_pages: 400, ..RetentionLimits::default() });
    for number in 0..2_000 {
        let row = NewRecord {
            body: raw_body("finding", json!({ "number": number, "fill": "x".repeat(1_000) })),
            ..test_record(number, NOW.0)
        };
        write_batch(&opened.journal, record_batch(vec![row])).unwrap();
    }
    let reader = JournalReader::open(dir.path()).unwrap();
    let page = reader.recent_records(10_000, None, &[]).unwrap();
    assert!((256..1_500).contains(&page.rows.len()), "{}", page.rows.len());
    assert_eq!(page.rows[0].raw_body["number"], 1_999);
}

#[test]
fn a_clock_that_is_ahead_hides_no_reservation_of_another_boot() {
    let dir = temp_journal_dir();
    let opened = open_journal(dir.path());
    let row = |run: &str, at_ms| StepIntentRow { run_id: run.to_owned(), ..step_intent_row(run, at_ms) };
    // A raised VM priority lasts until it is removed explicitly, so its reservation never expires.
    let vm_priority = StepIntentRow { action: "prioritise-vm".to_owned(), ..row("R-0", NOW.0 - 400 * DAY_MS) };
    write_batch(
        &opened.journal,
        step_intent_batch(vec![vm_priority, row("R-1", NOW.0 - 40 * DAY_MS), row("R-2", NOW.0)]),
    )
    .unwrap();
    drop(opened);
    let restored_runs = |now: i64| {
        let saved = restore::load_saved_state(&Journal::open(dir.path(), UnixMs(now)).unwrap(), None);
        saved.rate_limit_reservations.iter().map(|reservation| reservation.run_id.clone()).collect::<Vec<_>>()
    };
    assert_eq!(restored_runs(NOW.0 + 300 * DAY_MS), ["R-0", "R-2"]);
    assert_eq!(restored_runs(NOW.0 - 300 * DAY_MS), ["R-0", "R-1", "R-2"]);
}

/// An event that affects a journal or its clocks. Each `u8` is a cluster number.
#[derive(Clone, Debug)]
enum JournalTestEvent {
    /// Offsets the wall clock from the true time by this many days.
    SetClockSkewDays(i64),
    AdvanceHours(u64),
    /// A playbook step is counted against this cluster's rate limits.
    ReserveStep(u8),
    Pause(u8),
    Resume(u8),
    RecordRegression(u8),
    AcknowledgeRegression(u8),
    WriteFillerRecords(usize),
    /// The process restarts.
    Restart,
}

fn arb_event() -> impl Strategy<Value = JournalTestEvent> {
    prop_oneof![
        2 => (-1_000_i64..1_000).prop_map(JournalTestEvent::SetClockSkewDays),
        2 => (0_u64..200).prop_map(JournalTestEvent::AdvanceHours),
        3 => (0_u8..3).prop_map(JournalTestEvent::ReserveStep),
        2 => (0_u8..3).prop_map(JournalTestEvent::Pause),
        1 => (0_u8..3).prop_map(JournalTestEvent::Resume),
        2 => (0_u8..3).prop_map(JournalTestEvent::RecordRegression),
        1 => (0_u8..3).prop_map(JournalTestEvent::AcknowledgeRegression),
        1 => (256_usize..300).prop_map(JournalTestEvent::WriteFillerRecords),
        3 => Just(JournalTestEvent::Restart),
    ]
}

/// The state that a restart must restore. Times are true elapsed hours.
#[derive(Default)]
struct ExpectedState {
    hours: u64,
    /// The error of the wall clock, in days.
    clock_skew_days: i64,
    runs_with_start_hour: Vec<(String, u64)>,
    paused_clusters: BTreeSet<String>,
    clusters_with_regression: BTreeSet<String>,
}

impl ExpectedState {
    fn wall_time(&self) -> UnixMs {
        UnixMs(NOW.0 + self.clock_skew_days * DAY_MS + i64::try_from(self.hours).unwrap() * 3_600_000)
    }

    fn host_uptime(&self) -> BootRelativeTime {
        BootRelativeTime { boot_id: "b".to_owned(), uptime: Duration::from_secs(self.hours * 3_600) }
    }

    /// Asserts that everything still in effect is restored, regardless of the clocks.
    fn assert_restored(&self, opened: &OpenedJournal) {
        let saved = restore::load_saved_state(opened, Some(&self.host_uptime()));
        let restored: BTreeSet<&str> =
            saved.rate_limit_reservations.iter().map(|reservation| reservation.run_id.as_str()).collect();
        for (run, at) in &self.runs_with_start_hour {
            let is_in_rate_limit_window = Duration::from_secs((self.hours - at) * 3_600) <= MAX_RATE_LIMIT_WINDOW;
            assert_eq!(
                restored.contains(run.as_str()),
                is_in_rate_limit_window,
                "{run}, of hour {at}, at hour {}",
                self.hours
            );
        }
        assert_eq!(saved.per_cluster_pauses.keys().cloned().collect::<BTreeSet<_>>(), self.paused_clusters, "pauses");
        assert_eq!(
            saved.unacknowledged_regressions.keys().cloned().collect::<BTreeSet<_>>(),
            self.clusters_with_regression,
            "regressions"
        );
    }

    fn apply(&mut self, journal: &Journal, event: &JournalTestEvent) {
        let at = self.wall_time();
        let host_uptime = self.host_uptime();
        let write_record = |cluster: u8, entry: &JournalRecord| {
            let row = engine_output_to_rows::to_row(entry, &format!("c{cluster}"), at, Some(&host_uptime));
            write_batch(journal, record_batch(vec![row])).unwrap();
            format!("c{cluster}")
        };
        let command = |command| JournalRecord::OperatorCommand { operator: "kim".to_owned(), command };
        let playbook = "restart-kubelet".to_owned();
        let node = "cp1".to_owned();
        match *event {
            JournalTestEvent::SetClockSkewDays(days) => self.clock_skew_days = days,
            JournalTestEvent::AdvanceHours(hours) => self.hours += hours,
            JournalTestEvent::ReserveStep(cluster) => {
                let run = format!("R-{}", self.runs_with_start_hour.len() + 1);
                let row = StepIntentRow {
                    run_id: run.clone(),
                    cluster: format!("c{cluster}"),
                    reserved_at_uptime: Some(host_uptime),
                    ..step_intent_row(&format!("c{cluster}/{run}/1"), at.0)
                };
                write_batch(journal, step_intent_batch(vec![row])).unwrap();
                self.runs_with_start_hour.push((run, self.hours));
            }
            JournalTestEvent::Pause(cluster) => {
                let reason = "racks".to_owned();
                let expires_at = at.later_by(Duration::from_secs(60));
                self.paused_clusters.insert(write_record(
                    cluster,
                    &command(RecordedCommand::Pause { reason, expires_at, applies_to_all_clusters: false }),
                ));
            }
            JournalTestEvent::Resume(cluster) => {
                self.paused_clusters.remove(&write_record(cluster, &command(RecordedCommand::Resume)));
            }
            JournalTestEvent::RecordRegression(cluster) => {
                let regression = PostRepairRegression {
                    run_id: "R-1".to_owned(),
                    playbook,
                    node,
                    kind: RegressionKind::ApiAvailabilityLost,
                };
                self.clusters_with_regression
                    .insert(write_record(cluster, &JournalRecord::PostRepairRegression(regression)));
            }
            JournalTestEvent::AcknowledgeRegression(cluster) => {
                self.clusters_with_regression
                    .remove(&write_record(cluster, &command(RecordedCommand::Ack { playbook, node })));
            }
            JournalTestEvent::WriteFillerRecords(count) => {
                write_batch(journal, record_batch((0..count).map(|number| test_record(number, at.0)).collect()))
                    .unwrap();
            }
            JournalTestEvent::Restart => {}
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 24, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn active_restrictions_survive_clock_changes(events in vec(arb_event(), 1..40)) {
        let limits = RetentionLimits {
            max_records: 30,
            max_operator_commands: 2,
            max_step_intents: 1_000,
            ..RetentionLimits::default()
        };
        let dir = temp_journal_dir();
        let mut expected = ExpectedState::default();
        let mut opened = open_with_limits(dir.path(), NOW, limits);
        for event in events {
            expected.apply(&opened.journal, &event);
            if matches!(event, JournalTestEvent::Restart) {
                drop(opened);
                opened = open_with_limits(dir.path(), expected.wall_time(), limits);
                expected.assert_restored(&opened);
            }
        }
        drop(opened);
        expected.assert_restored(&open_with_limits(dir.path(), expected.wall_time(), limits));
    }
}
