//! Upgrade tests: this version opens what older versions wrote, so that an upgrade loses no limit, pause or
//! configuration.
//!
//! `tests/older/COMMIT/` holds what the binary at that commit really wrote. These files never change, and each released
//! version gets a directory.
//!
//! - `360212b`: from the lab, while cp2's API server hung and was restarted: the journal, the flight recording, the
//!   `defib.yaml` that it ran with, and user-written playbooks.
//! - `bdcaaef6`: the same, plus its public interface, which `tests/cli/backward_compatibility.rs` reads, and the start
//!   of the recording of a simulated outage (`defib rehearse incident-a`).
//! - `6ca263c`: the seconds of a rehearsal in which an operator stops a VM.
//! - `d08f6dbb`: like `bdcaaef6`, with a hypervisor, evidence and received logs (two lines that a script sent); its
//!   example configuration and shipped playbooks; and the start of a rehearsal's recording with workers and OOM kills.
//! - `861a9884`: like `d08f6dbb` without the rehearsal, plus the metric history and the journal's export.
//!
//! The *journal* is defib's SQLite database, and a *flight recording* holds the engine's inputs, for replay. A *run* is
//! one execution of a playbook. Before a repair step starts, it is journaled as an *intent*, and counts against the
//! rate limits as a *reservation*. A *regression* is a problem that appeared after a repair step.

#![expect(clippy::unwrap_used, reason = "tests report failures by panicking")]

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use defib::daemon::replay;
use defib::engine_settings_from_config;
use defib_config::playbook;
use defib_engine::interface::event::EngineEvent;
use defib_engine::observation::{ProbeData, ProbeOutcome, VmState, VmStopInitiator};
use defib_engine::safety::action_ledger::RepairStatus;
use defib_engine::time::UnixMs;
use defib_journal::cluster_transfer::{self, ClusterExport};
use defib_journal::metric_history::{Metric, MetricHistory};
use defib_journal::recording::{Recording, RecordingLine};
use defib_journal::{Journal, JournalReader, RecordBody, restore};
use defib_presentation::report::journal_record_line;

/// The expected contents of a released version's fixture.
struct ReleaseFixture {
    commit: &'static str,
    /// A minute after its journal's last row.
    reopened_at: UnixMs,
    last_run_number: u64,
    last_incident_number: u64,
}

const RELEASES: [ReleaseFixture; 5] = [
    ReleaseFixture {
        commit: "360212b",
        reopened_at: UnixMs(1_797_543_700_000),
        last_run_number: 1,
        last_incident_number: 5,
    },
    ReleaseFixture {
        commit: "bdcaaef6",
        reopened_at: UnixMs(1_797_941_700_000),
        last_run_number: 1,
        last_incident_number: 3,
    },
    ReleaseFixture {
        commit: "d08f6dbb",
        reopened_at: UnixMs(1_798_304_750_000),
        last_run_number: 1,
        last_incident_number: 2,
    },
    ReleaseFixture {
        commit: "861a9884",
        reopened_at: UnixMs(1_798_994_284_000),
        last_run_number: 1,
        last_incident_number: 2,
    },
    ReleaseFixture {
        commit: "3b99c0c9",
        reopened_at: UnixMs(1_799_421_950_000),
        last_run_number: 1,
        last_incident_number: 1,
    },
];

fn fixture_dir(commit: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/older").join(commit)
}

/// Returns a copy of a release's files, because opening a database changes it.
fn copy_of_fixture(commit: &str) -> tempfile::TempDir {
    let tempdir = tempfile::tempdir().unwrap();
    let mut copy = Command::new("cp");
    assert!(copy.arg("-R").arg(fixture_dir(commit).join(".")).arg(tempdir.path()).status().unwrap().success());
    tempdir
}

#[test]
fn a_journal_keeps_its_reservations_pauses_and_runs() {
    for release in RELEASES {
        let tempdir = tempfile::tempdir().unwrap();
        let dir = tempdir.path().join("journal");
        std::fs::create_dir(&dir).unwrap();
        std::fs::copy(fixture_dir(release.commit).join("journal/journal.sqlite"), dir.join("journal.sqlite")).unwrap();
        let count_rows = |reader: &JournalReader| {
            let rows = reader.query_records(1_000, &defib_journal::RecordFilter::default()).unwrap().rows;
            // Cluster state records are not rendered as log lines.
            let rows: Vec<_> = rows.iter().filter(|row| !matches!(row.body, RecordBody::ClusterState(_))).collect();
            (rows.len(), rows.iter().filter(|row| journal_record_line::render_record_line(&row.body).is_some()).count())
        };
        let (rows, lines) = count_rows(&JournalReader::open(&dir).unwrap());
        assert!(rows > 20 && lines >= rows - 10, "{}: {lines} of {rows} rows were rendered", release.commit);

        let opened = Journal::open(&dir, release.reopened_at).unwrap();
        assert_eq!(
            (opened.startup_state.damaged_step_intents.count, opened.startup_state.damaged_records.count),
            (0, 0)
        );
        let saved = restore::load_saved_state(&opened, None);
        let [reservation] = saved.rate_limit_reservations.as_slice() else { unreachable!("one restart was reserved") };
        assert_eq!(
            (reservation.playbook.as_str(), reservation.node.as_str(), reservation.repair_status),
            ("restart-apiserver", "cp2", RepairStatus::FixedOrNotApplied)
        );
        assert_eq!(
            (saved.last_run_number["lab"], saved.last_incident_number["lab"]),
            (release.last_run_number, release.last_incident_number)
        );
        assert_eq!(saved.per_cluster_pauses["lab"].value.reason, "change of disks in rack 2");
        assert!(saved.unacknowledged_regressions.is_empty());
    }
}

#[test]
fn journal_is_backed_up_before_migration() {
    for (commit, format) in [("360212b", 2), ("bdcaaef6", 3)] {
        let tempdir = tempfile::tempdir().unwrap();
        let file = tempdir.path().join("journal/journal.sqlite");
        std::fs::create_dir(tempdir.path().join("journal")).unwrap();
        std::fs::copy(fixture_dir(commit).join("journal/journal.sqlite"), &file).unwrap();
        let contents = |file: &Path| {
            let query = "SELECT user_version, (SELECT count(*) FROM intent), (SELECT group_concat(body) FROM record)
                         FROM pragma_user_version";
            let read = |row: &rusqlite::Row<'_>| <(i64, i64, String)>::try_from(row);
            rusqlite::Connection::open(file).unwrap().query_row(query, [], read).unwrap()
        };
        let before = contents(&file);
        drop(Journal::open(&tempdir.path().join("journal"), UnixMs(0)).unwrap());
        let copy = file.with_file_name(format!("journal-format-{format}.sqlite"));
        assert_eq!(copy.metadata().unwrap().mode() & 0o777, 0o600);
        let (version_before, ..) = before;
        let (version_after, ..) = contents(&file);
        assert_eq!((version_before, version_after), (format, 4));
        assert_eq!(contents(&copy), before);
    }
}

#[test]
fn old_flight_recordings_replay() {
    for release in RELEASES {
        let recording = Recording::read(&fixture_dir(release.commit).join("lab-I-1.recording")).unwrap();
        let sources: Vec<_> = recording.header.playbook_sources.iter().map(|(name, text)| (&**name, &**text)).collect();
        let settings = replay::settings_from_recording(
            &recording.header,
            playbook::load_playbooks_from_recording(&sources, None).unwrap(),
        );
        let result = replay::replay_recording(&recording, &settings, &settings);
        assert!(
            result.engine_iteration_count > 100
                && !result.actions_matching_recording.is_empty()
                && result.first_action_diff.is_none(),
            "{result:?}"
        );
        // The oldest recording lacks the probe results that the `identity` check needs.
        assert_eq!(result.skipped_safety_check, (release.commit == "360212b").then_some("identity"));
    }
}

#[test]
fn old_vm_observation_keeps_who_stopped_it() {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/older/6ca263c/vm-stopped-by-person.recording");
    let recording = Recording::read(&file).unwrap();
    let inputs = recording
        .lines
        .iter()
        .filter_map(|line| if let RecordingLine::EngineInput(input) = line { Some(input) } else { None });
    let vm = |event: &EngineEvent| match event {
        EngineEvent::ProbeCompleted(observation) => match &observation.outcome {
            ProbeOutcome::Succeeded(ProbeData::HypervisorVm(vm)) if vm.state == VmState::Stopped => {
                Some((**vm).clone())
            }
            _ => None,
        },
        _ => None,
    };
    let stopped = inputs.flat_map(|input| &input.events).find_map(vm).unwrap();
    assert_eq!(stopped.stopped_by, Some(VmStopInitiator::User("root@pam".to_owned())));
    assert_eq!((stopped.id, stopped.cpu_units, stopped.is_qemu_responding), (0, Some(1_024), None));
}

struct LoadedConfig {
    /// The names of the playbooks that may run.
    allowed: Vec<String>,
    /// Warnings about playbooks that are no longer allowed.
    warnings: Vec<String>,
}

fn load_release_config(dir: &Path) -> LoadedConfig {
    let load = |dir: Option<&Path>| playbook::load_playbooks(playbook::BUILTIN_PLAYBOOKS, dir);
    let (config, playbooks) =
        engine_settings_from_config::load_config_and_playbooks(&dir.join("defib.yaml"), load).unwrap();
    let allowed = engine_settings_from_config::allowed_playbooks(&config.clusters[0], &playbooks)
        .map(|playbook| playbook.name.clone())
        .collect();
    let warnings = engine_settings_from_config::disallowed_playbook_warnings(&config, &playbooks);
    assert_eq!(engine_settings_from_config::config_warnings(&config, &playbooks), warnings);
    LoadedConfig { allowed, warnings }
}

#[test]
fn old_config_loads_and_warns_about_disallowed_playbooks() {
    let dir = tempfile::tempdir().unwrap();
    let fixture = fixture_dir("360212b");
    let errors = playbook::load_playbooks(&[], Some(&fixture.join("playbooks"))).unwrap_err().to_string();
    assert_eq!(errors.matches("unknown key `otherwise`").count(), 2, "no playbook is dropped silently: {errors}");
    // The upgrade step.
    std::fs::create_dir(dir.path().join("playbooks")).unwrap();
    for file in ["defib.yaml", "playbooks/wake-kubelet.yaml", "playbooks/restart-apiserver.yaml"] {
        let text = std::fs::read_to_string(fixture.join(file)).unwrap();
        std::fs::write(dir.path().join(file), text.replace("otherwise:", "on-failure:")).unwrap();
    }
    let LoadedConfig { allowed, warnings } = load_release_config(dir.path());
    assert_eq!(allowed, ["restart-kubelet"], "the other two playbooks are user-defined");
    assert_eq!(warnings.len(), 2, "{warnings:?}");
    // `arm` allows only playbooks that were tested on real components, and `arm-unproven` allows any other.
    assert!(warnings.iter().all(|text| text.contains("move it from `arm` to `arm-unproven`")), "{warnings:?}");

    let LoadedConfig { allowed, warnings } = load_release_config(&fixture_dir("bdcaaef6"));
    assert_eq!(allowed, ["start-kubelet", "restart-kubelet", "restart-apiserver"]);
    assert!(warnings.is_empty(), "{warnings:?}");

    let LoadedConfig { allowed, warnings } = load_release_config(&fixture_dir("d08f6dbb"));
    assert_eq!(allowed, ["restart-kubelet", "restart-apiserver"]);
    assert!(warnings.is_empty(), "{warnings:?}");

    let LoadedConfig { mut allowed, warnings } = load_release_config(&fixture_dir("861a9884"));
    allowed.sort();
    assert_eq!(allowed, ["reclaim-space", "restart-apiserver", "restart-kubelet", "start-kubelet"]);
    assert!(warnings.is_empty(), "{warnings:?}");
}

#[test]
fn the_example_configuration_and_the_shipped_playbooks_still_load() {
    for (commit, playbook_count) in [("d08f6dbb", 19), ("861a9884", 38), ("3b99c0c9", 43)] {
        let dir = copy_of_fixture(commit);
        let file = dir.path().join("defib.example.yaml");
        let public_key = "age14c5ld09cxw2pmcvvj3xeyu7t8qpl7us8cjkyl3hcr3hqze8mhucqy80rrg";
        std::fs::write(&file, std::fs::read_to_string(&file).unwrap().replace("age1...", public_key)).unwrap();
        let config = defib_config::load_config(&file).unwrap();
        assert!(!config.clusters.is_empty());
        let playbooks = playbook::load_playbooks(&[], Some(&fixture_dir(commit).join("shipped-playbooks"))).unwrap();
        assert_eq!(playbooks.len(), playbook_count);
        let changed_since = playbooks.iter().find(|playbook| playbook.name == "release-vip").unwrap();
        assert!(changed_since.test_evidence.is_lab_tested_or_read_only(), "`arm` must still accept the released text");
    }
}

#[test]
fn a_recording_with_workers_and_oom_kills_replays_the_same() {
    let recording = Recording::read(&fixture_dir("d08f6dbb").join("rehearsal-incident-b.recording")).unwrap();
    let sources: Vec<_> = recording.header.playbook_sources.iter().map(|(name, text)| (&**name, &**text)).collect();
    let settings = replay::settings_from_recording(
        &recording.header,
        playbook::load_playbooks_from_recording(&sources, None).unwrap(),
    );
    let result = replay::replay_recording(&recording, &settings, &settings);
    assert!(result.engine_iteration_count > 1_000 && result.first_action_diff.is_none(), "{result:?}");
}

/// `bdcaaef6` ignored a VM's CPU pressure as soon as its guest reported any steal time, and so acted later.
#[test]
fn a_replay_says_when_a_corrected_rule_decides_differently() {
    let replay = |arguments: &[&str]| {
        let file = fixture_dir("bdcaaef6").join("rehearsal-incident-a.recording");
        let output =
            Command::new(env!("CARGO_BIN_EXE_defib")).arg("replay").arg(file).args(arguments).output().unwrap();
        let text = String::from_utf8(output.stdout).unwrap().split_whitespace().collect::<Vec<_>>().join(" ");
        (output.status.code().unwrap(), text)
    };
    let (code, text) = replay(&[]);
    assert!(code == 1 && text.contains("this version of defib decides differently than the version"), "{text}");
    let (code, text) = replay(&["--set", "host-starved.pressure-from-percent=100"]);
    assert!(code == 0 && text.contains("all 2 actions match the recording"), "{text}");
}

#[test]
fn evidence_and_received_logs_are_shown() {
    for commit in ["d08f6dbb", "861a9884"] {
        let dir = copy_of_fixture(commit);
        let defib = |arguments: &[&str]| {
            let output = Command::new(env!("CARGO_BIN_EXE_defib")).args(arguments).current_dir(&dir).output().unwrap();
            String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
        };
        let logs = defib(&["--config", "defib.yaml", "logs", "cp2"]);
        assert!(logs.contains("kubelet info: a line of the kubelet before the fault"), "{logs}");
        let evidence = defib(&["--config", "defib.yaml", "evidence", "I-1", "--full"]);
        assert!(
            evidence.contains("lab_R-1_1.txt") && evidence.contains("a line of the kernel during the fault"),
            "{evidence}"
        );
    }
}

/// The expected values were read from the file with `sqlite3`.
#[test]
fn metric_history_keeps_every_sample() {
    let dir = copy_of_fixture("861a9884");
    let history = MetricHistory::in_journal_dir(&dir.path().join("journal"));
    let read_last_hours = |hours: i64| {
        let until_ms = 1_798_994_284_000;
        history.read("lab", until_ms - hours * 3_600_000, until_ms).unwrap()
    };
    let shapes = [1, 24, 7 * 24].map(read_last_hours).map(|series| (series.interval_ms, series.samples.len()));
    assert_eq!(shapes, [(10_000, 33), (120_000, 6), (900_000, 3)]);

    let samples = read_last_hours(1).samples;
    let hung = samples.iter().find(|sample| sample.at_ms == 1_798_994_150_000 && sample.node == "cp2").unwrap();
    for (metric, expected) in [
        (Metric::FsyncP99Ms, Some("0.99")),
        (Metric::CommitP99Ms, Some("3.02")),
        (Metric::ReadyzLatencyMs, None),
        (Metric::DbSizeBytes, Some("479232.00")),
        (Metric::DbQuotaBytes, Some("134217728.00")),
        (Metric::RecentElections, Some("0.00")),
        (Metric::MemoryUsagePercent, Some("8.77")),
        (Metric::CpuUsagePercent, Some("4.41")),
        (Metric::CpuStealPercent, Some("0.00")),
    ] {
        assert_eq!(hung.value(metric).map(|value| format!("{value:.2}")).as_deref(), expected, "{metric:?}");
    }
}

#[test]
fn an_export_adds_its_pause_and_reservation_to_another_journal() {
    let export =
        ClusterExport::parse(&std::fs::read(fixture_dir("861a9884").join("lab-export.json")).unwrap()).unwrap();
    let destination = copy_of_fixture("d08f6dbb");
    let dir = destination.path().join("journal");
    cluster_transfer::stage_import(&dir, &export).unwrap();
    let saved = restore::load_saved_state(&Journal::open(&dir, UnixMs(1_798_994_284_000)).unwrap(), None);
    assert_eq!(saved.per_cluster_pauses["lab"].value.expires_at, Some(UnixMs(1_799_080_624_139)));
    let imported =
        saved.rate_limit_reservations.iter().find(|reservation| reservation.reserved_at == UnixMs(1_798_994_178_903));
    let imported = imported.unwrap();
    assert_eq!((imported.playbook.as_str(), imported.node.as_str()), ("restart-apiserver", "cp2"));
}

/// Runs defib in a copy of the fixture, and returns all that it prints.
fn run_in(dir: &Path, arguments: &[&str]) -> String {
    let mut command = Command::new(env!("CARGO_BIN_EXE_defib"));
    let output = command.args(arguments).current_dir(dir).env("XDG_STATE_HOME", dir.join("home")).output().unwrap();
    String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
}

#[test]
fn backups_keep_their_records_and_an_unencrypted_one_is_checked_without_a_checksum() {
    let dir = copy_of_fixture("3b99c0c9");
    let config = std::fs::read_to_string(dir.path().join("defib.yaml")).unwrap();
    std::fs::write(dir.path().join("defib.yaml"), config + "    snapshots: { every: 6h, folder: snapshots }\n")
        .unwrap();
    let list = || {
        let listing = run_in(dir.path(), &["snapshot", "--list", "--output", "json"]);
        // Warnings about the missing credentials follow it.
        let listing: serde_json::Value =
            serde_json::Deserializer::from_str(&listing).into_iter().next().unwrap().unwrap();
        let summarize = |backup: &serde_json::Value| {
            assert!(backup["record"]["verdict"] == "good" && backup["other_cluster"] == false, "{backup}");
            (backup["record"]["counts"]["objects"].as_u64().unwrap(), backup["damaged_in_directory"] == true)
        };
        Vec::from_iter(listing["backups"].as_array().unwrap().iter().map(summarize))
    };
    assert_eq!(list(), [(4, false), (4, false), (13, false)], "the second was accepted");
    let oldest = dir.path().join("snapshots/lab-2027-01-08T01-35-00Z.db");
    let mut bytes = std::fs::read(&oldest).unwrap();
    bytes[20_000] ^= 1;
    std::fs::write(oldest, bytes).unwrap();
    assert_eq!(list(), [(4, false), (4, false), (13, true)]);
}

#[test]
fn an_unfinished_restore_resumes() {
    let dir = copy_of_fixture("3b99c0c9");
    let state = dir.path().join("home/defib/etcd-recovery/lab");
    std::fs::create_dir_all(&state).unwrap();
    std::fs::rename(dir.path().join("state/unfinished.json"), state.join("unfinished.json")).unwrap();
    std::fs::write(dir.path().join("etcd.db"), "").unwrap();
    // No connection leaves this host.
    std::fs::write(dir.path().join("ssh-config"), "ProxyCommand false\n").unwrap();
    let restore = ["recover", "--restore-etcd", "--snapshot", "etcd.db", "--dry-run", "--ssh-config", "ssh-config"];
    let screen = run_in(dir.path(), &restore);
    assert!(screen.contains("Resuming the recovery that began at 20270108T152501Z"), "{screen}");
    assert!(screen.contains("revision 1839") && screen.contains("Start etcd on cp1 as a new cluster"), "{screen}");
}
