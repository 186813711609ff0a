//! Pauses, rate limit usage and disabled repairs follow a cluster to another journal.

use defib_engine::interface::saved_state::SavedState;

use super::cluster_and_node_renames::JournalFixture;
use super::*;
use crate::cluster_transfer::{
    ClusterExport, ClusterTransferError, export_cluster, is_already_imported, stage_import, staged_imports,
};

const PROD: &str = "prod/cp1@1 prod/cp2@2";

fn export_prod(source: &JournalFixture) -> ClusterExport {
    let text = export_cluster(source.dir.path(), "prod", NOW, None).unwrap().to_json().unwrap();
    ClusterExport::parse(text.as_bytes()).unwrap()
}

fn import(export: &ClusterExport, destination: &mut JournalFixture) -> SavedState {
    stage_import(destination.dir.path(), export).unwrap();
    destination.restart()
}

/// Describes everything that restricts the repairs of a cluster.
fn restrictions(saved: &SavedState, cluster: &str) -> String {
    let steps = Vec::from_iter(saved.rate_limit_reservations.iter().filter(|step| step.cluster == cluster));
    let acks = Vec::from_iter(saved.exhausted_playbook_acks.iter().filter(|ack| ack.value.cluster == cluster));
    let pause = saved.per_cluster_pauses.get(cluster);
    let unresolved = saved.findings_unresolved_by_runs.get(cluster);
    format!("{:?}", (steps, acks, pause, unresolved, saved.unacknowledged_regressions.get(cluster)))
}

fn write_finished_step(journal: &JournalFixture, cluster: &str, run: &str, at_ms: i64, outcome: StepIntentOutcome) {
    let step = step_intent_row(&format!("{cluster}/{run}/1"), at_ms);
    let step = StepIntentRow { cluster: cluster.to_owned(), run_id: run.to_owned(), outcome: Some(outcome), ..step };
    journal.write(step_intent_batch(vec![step]));
}

#[test]
fn destination_restores_the_same_state_and_keeps_its_other_clusters() {
    let mut source = JournalFixture::new("old/first@1 old/cp2@2 test/cp1@7");
    source.ack("old", "first").record_failed_run("old", "first", "R-1", "reboot").record_regression("old", "first");
    source.record_failed_run("test", "cp1", "R-1", "restart").configure(&format!("{PROD} test/cp1@7"));
    source.pause_globally_for_hours("prod", 2);
    for (run, outcome, state) in [
        ("R-2", StepIntentOutcome::Done, "came-back"),
        ("R-3", StepIntentOutcome::Refused, "refused"),
        ("R-4", StepIntentOutcome::Done, "recovered"),
    ] {
        write_finished_step(&source, "prod", run, NOW.0 - 10, outcome);
        source.write_record("prod", RUN_END_KIND, json!({"run": run, "state": state}));
    }
    write_finished_step(&source, "prod", "R-5", NOW.0 + 1, StepIntentOutcome::Unknown);
    let export = export_prod(&source);
    let expected = source.restart();
    assert_eq!(expected.rate_limit_reservations.len(), 6);
    assert!(expected.unacknowledged_regressions.contains_key("prod"));

    let mut destination = JournalFixture::new("edge/cp1@9");
    destination.record_failed_run("edge", "cp1", "R-1", "reboot").pause_for_hours("edge", 1);
    destination.configure(&format!("edge/cp1@9 {PROD}"));
    let before = destination.restart();
    for saved in [import(&export, &mut destination), destination.restart()] {
        assert_eq!(restrictions(&saved, "prod"), restrictions(&expected, "prod"));
        assert_eq!(restrictions(&saved, "edge"), restrictions(&before, "edge"));
        assert_eq!(saved.rate_limit_reservations.len(), 6, "each step counts once in the limits across clusters");
        assert_eq!(saved.last_run_number["prod"], 5);
        assert!(saved.global_pauses.is_empty(), "the pause does not spread to new clusters");
    }
}

#[test]
fn restart_that_was_interrupted_before_a_resumed_pause_is_not_completed() {
    let source = JournalFixture::new(PROD);
    write_finished_step(&source, "prod", "R-1", NOW.0 - 1, StepIntentOutcome::Unknown);
    source.pause_for_hours("prod", 1).resume("prod");
    let saved = import(&export_prod(&source), &mut JournalFixture::new(PROD));
    assert!(saved.rate_limit_reservations[0].restart_with_unknown_outcome.unwrap().was_cluster_paused_since);
    assert!(saved.per_cluster_pauses["prod"].value.expires_at.unwrap() < NOW, "the cluster is not paused");
}

#[test]
fn repeated_import_does_not_undo_later_commands() {
    let source = JournalFixture::new(PROD);
    source
        .record_failed_run("prod", "cp1", "R-1", "reboot")
        .record_regression("prod", "cp1")
        .pause_for_hours("prod", 1);
    let mut destination = JournalFixture::new(PROD);
    stage_import(destination.dir.path(), &export_prod(&source)).unwrap();
    assert!(!is_already_imported(destination.dir.path(), &export_prod(&source)).unwrap());
    let saved = import(&export_prod(&source), &mut destination);
    assert_eq!((saved.per_cluster_pauses.len(), saved.unacknowledged_regressions.len()), (1, 1));
    assert!(is_already_imported(destination.dir.path(), &export_prod(&source)).unwrap());

    destination.resume("prod").ack("prod", "cp1");
    // A crash after the commit also leaves the staged file behind.
    let saved = import(&export_prod(&source), &mut destination);
    assert_eq!((saved.per_cluster_pauses.len(), saved.unacknowledged_regressions.len()), (0, 0));
    assert_eq!(saved.rate_limit_reservations.len(), 1);
    assert_eq!(staged_imports(destination.dir.path()).unwrap(), []);
}

#[test]
fn each_run_counts_once_after_moving_back_with_equal_run_ids() {
    let mut east = JournalFixture::new(PROD);
    let mut west = JournalFixture::new(PROD);
    write_finished_step(&east, "prod", "R-1", NOW.0 - 2, StepIntentOutcome::Done);
    write_finished_step(&west, "prod", "R-1", NOW.0 - 1, StepIntentOutcome::Done);
    let on_west = import(&export_prod(&east), &mut west);
    east.configure("test/cp1@7").configure(&format!("test/cp1@7 {PROD}"));
    let on_east = import(&export_prod(&west), &mut east);
    for saved in [on_west, on_east] {
        let steps = saved.rate_limit_reservations.iter().filter(|step| step.cluster == "prod");
        let runs = Vec::from_iter(steps.map(|step| &step.run_id));
        assert!(runs.len() == 2 && runs[0] != runs[1], "{runs:?}");
    }
}

#[test]
fn removed_cluster_is_exported_and_its_nodes_are_matched_by_address() {
    let source = JournalFixture::new(&format!("{PROD} test/cp1@7"));
    source.record_failed_run("prod", "cp2", "R-1", "reboot").record_regression("prod", "cp2").configure("test/cp1@7");
    let saved = import(&export_prod(&source), &mut JournalFixture::new("prod/first@1 prod/second@2"));
    assert_eq!(saved.rate_limit_reservations[0].node, "second");
    assert_eq!(saved.unacknowledged_regressions["prod"].node, "second");
}

#[test]
fn export_of_another_cluster_is_not_staged() {
    let export = export_prod(&JournalFixture::new(PROD));
    for (config, reason) in [("edge/cp1@1", "is not monitored"), ("prod/cp1@9", "no node address in common")] {
        let destination = JournalFixture::new(config);
        let error = stage_import(destination.dir.path(), &export).unwrap_err().to_string();
        assert!(error.contains(reason), "{error}");
        assert_eq!(staged_imports(destination.dir.path()).unwrap(), []);
    }
}

#[test]
fn damaged_staged_file_prevents_opening_until_it_is_imported_again() {
    let source = JournalFixture::new(PROD);
    let export = export_prod(source.pause_for_hours("prod", 1));
    let destination = JournalFixture::new(PROD);
    stage_import(destination.dir.path(), &export).unwrap();
    let pending = export_cluster(destination.dir.path(), "prod", NOW, None);
    assert!(matches!(pending, Err(ClusterTransferError::ImportPending(_))), "{pending:?}");

    let dir = copy_as_after_crash(destination.dir.path());
    let mut files = fs::read_dir(dir.path()).unwrap().map(|entry| entry.unwrap().path());
    fs::write(files.find(|file| file.extension().is_some_and(|extension| extension == "json")).unwrap(), "{").unwrap();
    assert!(matches!(Journal::open(dir.path(), NOW), Err(JournalError::StagedImport { .. })));
    stage_import(dir.path(), &export).unwrap();
    assert!(restore::load_saved_state(&open_journal(dir.path()), None).per_cluster_pauses.contains_key("prod"));
}

#[test]
fn outdated_copy_of_a_journal_is_not_exported() {
    let source = JournalFixture::new(PROD);
    let copy = copy_as_after_crash(source.dir.path());
    source.record_failed_run("prod", "cp1", "R-1", "reboot");
    fs::copy(source.dir.path().with_extension("mark"), copy.path().with_extension("mark")).unwrap();
    let result = export_cluster(copy.path(), "prod", NOW, None);
    assert!(matches!(result, Err(ClusterTransferError::Journal(JournalError::DataLost { .. }))), "{result:?}");
}

#[test]
fn export_saved_on_windows_is_accepted() {
    let source = JournalFixture::new(PROD);
    source.pause_for_hours("prod", 1);
    let original = export_prod(&source).to_json().unwrap();
    let text = format!("\u{feff}{}", original.replace('\n', "\r\n"));
    for bytes in [text.encode_utf16().flat_map(u16::to_le_bytes).collect(), text.into_bytes()] {
        assert_eq!(ClusterExport::parse(&bytes).unwrap().to_json().unwrap(), original);
    }
}

#[test]
fn file_with_too_many_values_is_rejected_before_parsing() {
    for item in [r#"{"a":0},"#, "0,", r#"{"":{"":{"":0}}},"#] {
        let text = format!(r#"{{"format": 1, "checksum": "", "state": [{}0]}}"#, item.repeat(200_000));
        assert!(matches!(ClusterExport::parse(text.as_bytes()), Err(ClusterTransferError::TooManyValues)), "{item}");
    }
}
