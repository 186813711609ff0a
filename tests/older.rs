//! What an older program left behind is opened by this one: nobody loses a limit, a pause or a configuration by an
//! upgrade.
//!
//! `tests/older/COMMIT/` holds what the program at that commit really wrote. `360212b`: on the lab, while an API server
//! hung and was restarted, its journal, its flight recording, the `defib.yaml` that it ran with, and playbooks of a
//! person's own. `bdcaaef6`: the same, and its public surface, which `tests/cli/surface.rs` reads, and the start of the
//! recording of `rehearse incident-a`. `6ca263c`: in a rehearsal in which a person stops a virtual machine, the seconds
//! around that. `d08f6dbb`: as `bdcaaef6`, with a hypervisor, evidence and received logs (two lines that a script
//! sent); its example configuration and shipped playbooks; and the start of a rehearsal's recording, which has workers
//! and OOM kills. None of it is ever changed. Each released version gets a folder.

#![expect(clippy::unwrap_used, reason = "a test says what went wrong by panicking")]

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use defib::journal::recording::{Recording, RecordingLine};
use defib::journal::{Journal, JournalReader, RecordBody, restore};
use defib::{compose, daemon::replay, playbook, report::line};
use defib_engine::event::EngineEvent;
use defib_engine::ledger::RunEffect;
use defib_engine::observation::{ProbeData, ProbeOutcome, VmState, VmStopInitiator};
use defib_engine::time::UnixMs;

/// What a released version left on the lab.
struct Left {
    commit: &'static str,
    /// A minute after its journal's last row.
    now: UnixMs,
    /// The node whose API server hung, and how the run ended by its journal.
    helped: (&'static str, RunEffect),
    last_run: u64,
    last_incident: u64,
}

const RELEASED: [Left; 3] = [
    Left {
        commit: "360212b",
        now: UnixMs(1_797_543_700_000),
        helped: ("cp2", RunEffect::Ended),
        last_run: 1,
        last_incident: 5,
    },
    Left {
        commit: "bdcaaef6",
        now: UnixMs(1_797_941_700_000),
        helped: ("cp2", RunEffect::Ended),
        last_run: 1,
        last_incident: 3,
    },
    Left {
        commit: "d08f6dbb",
        now: UnixMs(1_798_304_750_000),
        helped: ("cp2", RunEffect::Ended),
        last_run: 1,
        last_incident: 2,
    },
];

fn older(commit: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/older").join(commit)
}

#[test]
fn a_journal_keeps_its_reservations_pauses_and_runs() {
    for left in RELEASED {
        let room = tempfile::tempdir().unwrap();
        let folder = room.path().join("journal");
        std::fs::create_dir(&folder).unwrap();
        std::fs::copy(older(left.commit).join("journal/journal.sqlite"), folder.join("journal.sqlite")).unwrap();
        let told = |reader: &JournalReader| {
            let rows = reader.query_records(1_000, &defib::journal::RecordFilter::default()).unwrap().rows;
            // States are shown on screens, and have no line.
            let rows: Vec<_> = rows.iter().filter(|row| !matches!(row.body, RecordBody::State(_))).collect();
            (rows.len(), rows.iter().filter(|row| line::from_body(&row.body).is_some()).count())
        };
        let (rows, lines) = told(&JournalReader::open(&folder).unwrap());
        assert!(rows > 20 && lines >= rows - 10, "{}: {lines} of {rows} rows can be told", left.commit);

        let opened = Journal::open(&folder, left.now).unwrap();
        assert_eq!((opened.memory.damaged_intents.count, opened.memory.damaged_records.count), (0, 0));
        let saved = restore::load_saved_state(&opened, None);
        let [spent] = saved.reservations.as_slice() else { unreachable!("one restart was reserved") };
        assert_eq!((spent.playbook.as_str(), (spent.node.as_str(), spent.effect)), ("restart-apiserver", left.helped));
        assert_eq!((saved.last_run["lab"], saved.last_incident["lab"]), (left.last_run, left.last_incident));
        assert_eq!(saved.pauses["lab"].value.reason, "change of disks in rack 2");
        assert!(saved.harm.is_empty());
    }
}

#[test]
fn before_a_journal_gets_the_new_format_it_is_copied_for_the_older_program() {
    for (commit, format) in [("360212b", 2), ("bdcaaef6", 3)] {
        let room = tempfile::tempdir().unwrap();
        let file = room.path().join("journal/journal.sqlite");
        std::fs::create_dir(room.path().join("journal")).unwrap();
        std::fs::copy(older(commit).join("journal/journal.sqlite"), &file).unwrap();
        let held = |file: &Path| {
            let query = "SELECT user_version, (SELECT count(*) FROM intent), (SELECT group_concat(body) FROM record)
                         FROM pragma_user_version";
            let read = |row: &rusqlite::Row<'_>| <(i64, i64, String)>::try_from(row);
            rusqlite::Connection::open(file).unwrap().query_row(query, [], read).unwrap()
        };
        let before = held(&file);
        drop(Journal::open(&room.path().join("journal"), UnixMs(0)).unwrap());
        let copy = file.with_file_name(format!("journal-format-{format}.sqlite"));
        assert_eq!(copy.metadata().unwrap().mode() & 0o777, 0o600);
        assert_eq!((before.0, held(&file).0), (format, 4));
        assert_eq!(held(&copy), before);
    }
}

#[test]
fn a_flight_recording_is_led_through_the_engine_again() {
    for left in RELEASED {
        let recording = Recording::read(&older(left.commit).join("lab-I-1.recording")).unwrap();
        let texts: Vec<_> = recording.header.playbooks.iter().map(|(name, text)| (&**name, &**text)).collect();
        let settings = replay::settings(&recording.header, playbook::load_recorded(&texts, None).unwrap());
        let played = replay::play(&recording, &settings, &settings);
        assert!(played.turns > 100 && !played.same.is_empty() && played.differs.is_none(), "{played:?}");
        assert_eq!(played.left_out, (left.commit == "360212b").then_some("identity"));
    }
}

#[test]
fn what_a_hypervisor_told_of_a_machine_is_read_with_who_stopped_it() {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/older/6ca263c/vm-stopped-by-person.recording");
    let recording = Recording::read(&file).unwrap();
    let turns =
        recording.lines.iter().filter_map(|line| if let RecordingLine::Turn(turn) = line { Some(turn) } else { None });
    let vm = |event: &EngineEvent| match event {
        EngineEvent::Observed(observation) => match &observation.outcome {
            ProbeOutcome::Healthy(ProbeData::HypervisorVm(vm)) if vm.state == VmState::Stopped => Some((**vm).clone()),
            _ => None,
        },
        _ => None,
    };
    let stopped = turns.flat_map(|turn| &turn.events).find_map(vm).unwrap();
    assert_eq!(stopped.stopped_by, Some(VmStopInitiator::User("root@pam".to_owned())));
    assert_eq!((stopped.id, stopped.cpu_units, stopped.qmp_responds), (0, Some(1_024), None));
}

/// The program's settings from a configuration that a released version ran with, and what it warns of.
fn configured(commit: &str) -> (Vec<String>, Vec<String>, Vec<String>) {
    let load = |folder: Option<&Path>| playbook::load_playbooks(playbook::BUILTIN_PLAYBOOKS, folder);
    let (config, playbooks) = compose::read(&older(commit).join("defib.yaml"), load).unwrap();
    let armed = compose::armed(&config.clusters[0], &playbooks).map(|one| one.name.clone()).collect();
    let told = compose::not_armed(&config, &playbooks);
    let renamed: Vec<_> = playbooks.iter().filter_map(playbook::deprecation_warning).collect();
    assert_eq!(compose::warnings(&config, &playbooks), [told.clone(), renamed.clone()].concat());
    (armed, told, renamed)
}

#[test]
fn a_configuration_with_playbooks_of_ones_own_is_read_and_what_is_no_longer_armed_is_told() {
    let (armed, told, renamed) = configured("360212b");
    assert_eq!(armed, ["restart-kubelet"], "both others are a person's own");
    assert_eq!(told.len(), 2, "{told:?}");
    assert!(told.iter().all(|text| text.contains("move it from `arm` to `arm-unproven`")), "{told:?}");
    assert_eq!(renamed.len(), 2, "{renamed:?}");
    assert!(renamed.iter().all(|text| text.contains("`otherwise` is now called `on-failure`")), "{renamed:?}");

    let (armed, told, renamed) = configured("bdcaaef6");
    assert_eq!(armed, ["start-kubelet", "restart-kubelet", "restart-apiserver"]);
    assert!(told.is_empty() && renamed.is_empty(), "{told:?} {renamed:?}");

    let (armed, told, renamed) = configured("d08f6dbb");
    assert_eq!(armed, ["restart-kubelet", "restart-apiserver"]);
    assert!(told.is_empty() && renamed.is_empty(), "{told:?} {renamed:?}");
}

#[test]
fn the_example_configuration_and_the_shipped_playbooks_still_load() {
    let config = defib::config::load_config(&older("d08f6dbb").join("defib.example.yaml")).unwrap();
    assert!(!config.clusters.is_empty());
    let playbooks = playbook::load_playbooks(&[], Some(&older("d08f6dbb").join("shipped-playbooks"))).unwrap();
    assert_eq!(playbooks.len(), 19);
}

#[test]
fn a_recording_with_workers_and_oom_kills_replays_the_same() {
    let recording = Recording::read(&older("d08f6dbb").join("rehearsal-incident-b.recording")).unwrap();
    let texts: Vec<_> = recording.header.playbooks.iter().map(|(name, text)| (&**name, &**text)).collect();
    let settings = replay::settings(&recording.header, playbook::load_recorded(&texts, None).unwrap());
    let played = replay::play(&recording, &settings, &settings);
    assert!(played.turns > 1_000 && played.differs.is_none(), "{played:?}");
}

/// `bdcaaef6` ignored a VM's CPU pressure as soon as its guest reported any steal time, and so acted later.
#[test]
fn a_replay_says_when_a_corrected_rule_decides_differently() {
    let replay = |arguments: &[&str]| {
        let file = older("bdcaaef6").join("rehearsal-incident-a.recording");
        let output =
            Command::new(env!("CARGO_BIN_EXE_defib")).arg("replay").arg(file).args(arguments).output().unwrap();
        let words = String::from_utf8(output.stdout).unwrap().split_whitespace().collect::<Vec<_>>().join(" ");
        (output.status.code().unwrap(), words)
    };
    let (code, text) = replay(&[]);
    assert!(code == 1 && text.contains("this version of defib decides differently from the one"), "{text}");
    let (code, text) = replay(&["--set", "host-starved.pressure-from-percent=100"]);
    assert!(code == 0 && text.contains("all 2 actions are the same"), "{text}");
}

#[test]
fn evidence_and_received_logs_are_shown() {
    let room = tempfile::tempdir().unwrap();
    let mut copy = Command::new("cp");
    assert!(copy.arg("-R").arg(older("d08f6dbb").join(".")).arg(room.path()).status().unwrap().success());
    let defib = |arguments: &[&str]| {
        let output = Command::new(env!("CARGO_BIN_EXE_defib")).args(arguments).current_dir(&room).output().unwrap();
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
