//! Pauses, rate limits and regressions after a repair follow their nodes when the configuration renames them.

use defib_engine::interface::saved_state::SavedState;

use super::*;
use crate::DailyUptime;
use crate::state_transfer_on_rename::KnownNode;

/// A journal and the process that has it open.
pub(super) struct JournalFixture {
    pub(super) dir: TempJournalDir,
    opened: Option<OpenedJournal>,
}

impl JournalFixture {
    pub(super) fn new(config: &str) -> JournalFixture {
        let dir = temp_journal_dir();
        let fixture = JournalFixture { opened: Some(open_journal(dir.path())), dir };
        fixture.configure(config);
        fixture
    }

    pub(super) fn write(&self, batch: WriteBatch) -> &JournalFixture {
        write_batch(&self.opened.as_ref().unwrap().journal, batch).unwrap();
        self
    }

    /// `config` is a space-separated list of `cluster/node@address`. A suffix such as `#7` is the end of a UUID that
    /// the machine reports.
    pub(super) fn configure(&self, config: &str) -> &JournalFixture {
        let parse_node = |spec: &str| {
            let mut parts = spec.split('#');
            let spec = parts.next().unwrap();
            let firmware_uuids = parts.map(|end| format!("00000000-0000-0000-0000-{end:0>12}")).collect();
            let [cluster, node, address] = spec.split(['/', '@']).collect::<Vec<_>>()[..] else { panic!("{spec}") };
            KnownNode {
                cluster: cluster.to_owned(),
                node_name: node.to_owned(),
                apiserver_address: Some(address.to_owned()),
                is_in_current_config: true,
                host_name: None,
                firmware_uuids,
            }
        };
        let known_nodes_update = Some((NOW.0, config.split(' ').map(parse_node).collect()));
        self.write(WriteBatch { known_nodes_update, ..WriteBatch::default() })
    }

    pub(super) fn write_record(&self, cluster: &str, kind: &str, body: Value) -> &JournalFixture {
        self.write(record_batch(vec![NewRecord {
            at_ms: NOW.0,
            cluster: cluster.to_owned(),
            body: raw_body(kind, body),
        }]))
    }

    pub(super) fn pause_for_hours(&self, cluster: &str, hours: i64) -> &JournalFixture {
        self.write_pause(cluster, hours, false)
    }

    /// Writes this cluster's record of a pause that applies to all clusters.
    pub(super) fn pause_globally_for_hours(&self, cluster: &str, hours: i64) -> &JournalFixture {
        self.write_pause(cluster, hours, true)
    }

    fn write_pause(&self, cluster: &str, hours: i64, is_global: bool) -> &JournalFixture {
        let until_ms = NOW.0 + hours * 3_600_000;
        self.write_record(
            cluster,
            "command",
            json!({"command": "pause", "reason": hours.to_string(), "until_ms": until_ms, "all": is_global}),
        )
    }

    pub(super) fn resume(&self, cluster: &str) -> &JournalFixture {
        self.write_record(cluster, "command", json!({"command": "resume"}))
    }

    pub(super) fn record_regression(&self, cluster: &str, node: &str) -> &JournalFixture {
        self.write_record(cluster, REGRESSION_KIND, json!({"run": "R-1", "playbook": "reboot", "node": node}))
    }

    /// Records `defib ack`, which unblocks repairs after a regression or after repeated runs (an *exhausted* playbook).
    pub(super) fn ack(&self, cluster: &str, node: &str) -> &JournalFixture {
        self.write_record(cluster, "command", json!({"command": "ack", "playbook": "reboot", "node": node}))
    }

    /// Records a run of `restart` or `reboot` that left its finding open.
    pub(super) fn record_failed_run(&self, cluster: &str, node: &str, run: &str, playbook: &str) -> &JournalFixture {
        let risk_level = if playbook == "reboot" { "disruptive" } else { "service" };
        // Runs of different clusters get different times, or a merge would treat those with the same ID as one run.
        let base = step_intent_row(&format!("{cluster}/{run}/1"), NOW.0 - i64::from(cluster.as_bytes()[0]));
        self.write(step_intent_batch(vec![StepIntentRow {
            cluster: cluster.to_owned(),
            node: node.to_owned(),
            run_id: run.to_owned(),
            playbook: playbook.to_owned(),
            risk_level: risk_level.to_owned(),
            ..base
        }]));
        let unresolved =
            json!({"playbook": playbook, "node": node, "findings": [{"finding": "kubelet-down", "scope": node}]});
        // `left` is the stored key of the findings that the run left open.
        self.write_record(cluster, RUN_END_KIND, json!({"run": run, "state": "failed", "left": unresolved}))
    }

    pub(super) fn restart(&mut self) -> SavedState {
        self.opened = None;
        restore::load_saved_state(self.opened.insert(open_journal(self.dir.path())), None)
    }

    /// Restarts and describes the restrictions in effect: pauses with their hours, regressions and runs.
    fn restrictions_after_restart(&mut self) -> String {
        let saved = self.restart();
        let pauses =
            saved.per_cluster_pauses.iter().map(|(cluster, pause)| format!("{cluster} paused {}", pause.value.reason));
        let regressions = saved
            .unacknowledged_regressions
            .iter()
            .map(|(cluster, regression)| format!("{cluster}/{} regressed", regression.node));
        let mut runs: Vec<_> = saved
            .rate_limit_reservations
            .iter()
            .map(|reservation| format!("{}/{} {}", reservation.cluster, reservation.node, reservation.run_id))
            .collect();
        runs.sort();
        pauses.chain(regressions).chain(runs).collect::<Vec<_>>().join(", ")
    }
}

#[test]
fn restrictions_follow_name_or_address_and_both_if_ambiguous() {
    for (new_config, expected) in [
        ("a/x@1 a/y@2 z/x@9", "a paused 2, a/x regressed, a/x R-1"),
        ("b/x@1 b/y@2 z/x@9", "b paused 2, b/x regressed, b/x R-1"),
        ("a/n@1 a/y@2 z/x@9", "a paused 2, a/n regressed, a/n R-1"),
        ("b/n@1 b/m@2 z/x@9 new/x@5", "b paused 2, b/n regressed, b/n R-1"),
        ("a/x@3 a/y@4 z/x@9", "a paused 2, a/x regressed, a/x R-1"),
        // Swapped addresses, and a cluster that was split.
        ("a/x@2 a/y@1 z/x@9", "a paused 2, a/x regressed, a/x R-1, a/y R-1"),
        ("a/y@2 b/n@1 z/x@9", "a paused 2, b paused 2, a/x regressed, b/n regressed, a/x R-1, b/n R-1"),
        // A new name and a new address at once.
        ("a/n@3 a/y@2 z/x@9", "a paused 2, a/x regressed, a/n R-1, a/x R-1"),
        ("b/n@3 z/x@9", "a paused 2, b paused 2, a/x regressed, b/x regressed, a/x R-1, b/n R-1, b/x R-1"),
        // Other clusters often have nodes of the same name.
        ("a/x@1 a/y@2 z/x@9 new/x@5", "a paused 2, a/x regressed, a/x R-1"),
    ] {
        let mut fixture = JournalFixture::new("a/x@1 a/y@2 z/x@9");
        fixture
            .pause_for_hours("a", 2)
            .record_failed_run("a", "x", "R-1", "reboot")
            .record_regression("a", "x")
            .configure(new_config);
        assert_eq!(fixture.restrictions_after_restart(), expected, "{new_config}");
    }
}

#[test]
fn name_match_is_uncertain_in_journal_without_addresses() {
    let reused = "a paused 2, old paused 2, a/x R-1, old/x R-1";
    for (new_config, expected, history_cluster) in [
        ("a/x@1 b/y@2 new/n@3", "a paused 2, a/x R-1", "a"),
        ("c/x@1 b/y@2", "a paused 2, c paused 2, a/x R-1, c/x R-1", "c"),
        // The name is reused.
        ("old/x@1 a/x@3 b/y@2", reused, "a"),
        ("old/x@1 a/n@3 b/y@2", "a paused 2, old paused 2, a/n R-1, a/x R-1, old/x R-1", "old"),
        // The names are swapped.
        ("b/x@1 a/y@2", "a paused 2, b paused 2, a/x R-1, a/y R-1, b/x R-1", "b"),
    ] {
        let dir = temp_journal_dir();
        let mut fixture = JournalFixture { opened: Some(open_journal(dir.path())), dir };
        fixture.pause_for_hours("a", 2).record_failed_run("a", "x", "R-1", "reboot");
        let migrated = "INSERT INTO machine (cluster, node, watched) VALUES ('a', 'x', 1), ('b', 'y', 1)";
        rusqlite::Connection::open(fixture.dir.path().join("journal.sqlite")).unwrap().execute(migrated, []).unwrap();
        fixture.configure(new_config);
        assert_eq!(fixture.restrictions_after_restart(), expected, "{new_config}");
        let runs = JournalReader::open(fixture.dir.path())
            .unwrap()
            .recent_records(9, Some(history_cluster), &[RUN_END_KIND])
            .unwrap();
        assert_eq!(runs.rows.len(), 1, "{new_config}");
    }
}

#[test]
fn rows_and_incident_numbers_follow_the_machines_of_a_renamed_cluster() {
    for (changes, name) in [
        (&["b/x@1 z/x@9"][..], "b"),
        (&["b/x@1 z/x@9", "c/n@1 z/x@9", "a/n@1 z/x@9"], "a"),
        (&["old/x@1 a/x@2 z/x@9"], "old"),
        (&["z/x@1 a/x@9"], "z"),
        // A merged cluster and a replaced cluster keep their rows.
        (&["z/n@1 z/x@9"], "a"),
        (&["b/x@2 z/x@9"], "a"),
    ] {
        let mut fixture = JournalFixture::new("a/x@1 z/x@9");
        fixture.write_record("a", "incident", json!({"incident": "I-7"})).write_record(
            "z",
            "incident",
            json!({"incident": "I-2"}),
        );
        for change in changes {
            fixture.configure(change);
        }
        let reader = JournalReader::open(fixture.dir.path()).unwrap();
        let rows = ["a", "b", "c", "old", "z"].map(|name| reader.recent_records(9, Some(name), &["incident"]).unwrap());
        let rows = rows.iter().flat_map(|page| &page.rows).filter(|row| row.raw_body["incident"] == "I-7");
        assert_eq!(rows.map(|row| &row.cluster).collect::<Vec<_>>(), [name], "{changes:?}");
        assert_eq!(fixture.restart().last_incident_number[name], 7, "{changes:?}");
    }
}

#[test]
fn repeated_renames_do_not_revive_lifted_restrictions() {
    let mut fixture = JournalFixture::new("a/x@1");
    fixture.pause_for_hours("a", 2).record_failed_run("a", "x", "R-7", "reboot").record_regression("a", "x");
    fixture.configure("b/x@1").configure("b/x@2").configure("c/n@2");
    assert_eq!(fixture.restrictions_after_restart(), "c paused 2, c/n regressed, c/n R-7");
    assert_eq!(fixture.restart().last_run_number["c"], 7, "no id is used twice in a cluster");
    fixture.resume("c").ack("c", "n").record_failed_run("c", "n", "R-8", "reboot").configure("a/x@2");
    assert_eq!(fixture.restrictions_after_restart(), "a/x R-7, a/x R-8");
    // Another cluster gets a name that is free again.
    fixture.configure("a/x@2 c/n@5").record_failed_run("c", "n", "R-9", "reboot");
    assert_eq!(fixture.restrictions_after_restart(), "a/x R-7, a/x R-8, c/n R-9");
}

#[test]
fn recognizes_machine_readded_under_new_name() {
    let mut fixture = JournalFixture::new("a/x@1 a/y@2 z/x@9");
    fixture.record_failed_run("a", "x", "R-1", "reboot").pause_for_hours("a", 2);
    fixture.configure("a/y@2 z/x@9").configure("z/x@9").configure("z/x@9 b/n@1");
    assert_eq!(fixture.restrictions_after_restart(), "b paused 2, b/n R-1");
}

#[test]
fn merged_clusters_keep_longer_pause_and_all_runs() {
    let mut fixture = JournalFixture::new("a/x@1 b/y@2");
    fixture.pause_for_hours("a", 5).record_failed_run("a", "x", "R-1", "reboot");
    fixture.pause_for_hours("b", 2).record_failed_run("b", "y", "R-1", "reboot").configure("b/x@1 b/y@2");
    assert_eq!(fixture.restrictions_after_restart(), "b paused 5, b/x a/R-1, b/y R-1");
}

#[test]
fn only_certain_successor_inherits_acks_and_escalation() {
    for (new_config, ack_count, failed_playbooks) in
        [("b/n@1 b/y@2", 1, "restart n, reboot n"), ("a/x@2 a/y@1", 0, "reboot x, reboot y")]
    {
        let mut fixture = JournalFixture::new("a/x@1 a/y@2");
        fixture
            .ack("a", "x")
            .record_failed_run("a", "x", "R-1", "restart")
            .record_failed_run("a", "x", "R-2", "reboot")
            .configure(new_config);
        let saved = fixture.restart();
        let unresolved: Vec<_> = saved.findings_unresolved_by_runs.values().flatten().collect();
        assert!(unresolved.iter().all(|run| run.findings.iter().all(|key| key.subject.node() == Some(&run.node))));
        let unresolved: Vec<_> = unresolved.iter().map(|run| format!("{} {}", run.playbook, run.node)).collect();
        assert_eq!(
            (saved.exhausted_playbook_acks.len(), unresolved.join(", ").as_str()),
            (ack_count, failed_playbooks),
            "{new_config}"
        );
    }
}

#[test]
fn global_pause_covers_new_clusters_until_all_are_resumed() {
    let mut fixture = JournalFixture::new("a/x@1 b/x@2");
    fixture
        .pause_globally_for_hours("a", 2)
        .pause_globally_for_hours("b", 2)
        .resume("b")
        .pause_for_hours("a", 9)
        .configure("a/x@1 b/x@2 c/x@3");
    assert_eq!(fixture.restrictions_after_restart(), "a paused 9, c paused 2");
    fixture.configure("e/x@2 f/x@3").configure("e/x@2 f/x@3 g/y@5");
    assert_eq!(fixture.restrictions_after_restart(), "a paused 9, f paused 2, g paused 2");
    fixture.resume("f").resume("g").configure("e/x@2 f/x@3 g/y@5 d/y@4");
    assert_eq!(fixture.restrictions_after_restart(), "a paused 9");
}

#[test]
fn pruning_keeps_inherited_restrictions() {
    let dir = temp_journal_dir();
    let limits = RetentionLimits { max_records: 5, max_operator_commands: 3, ..RetentionLimits::default() };
    let mut fixture = JournalFixture { opened: Some(open_with_limits(dir.path(), NOW, limits)), dir };
    fixture
        .configure("a/x@1")
        .record_regression("a", "x")
        .configure("b/x@1")
        .configure("b/x@1 a/y@2")
        .record_regression("a", "y");
    for _ in 0..4 {
        fixture.resume("a");
    }
    fixture.write(record_batch((0..600).map(|number| test_record(number, NOW.0)).collect())).resume("a");
    assert_eq!(fixture.restrictions_after_restart(), "a/y regressed, b/x regressed");
}

#[test]
fn a_host_name_stays_with_the_address_or_else_with_the_name() {
    for (new_config, is_retained) in [("a/x@1", true), ("b/n@1", true), ("a/x@2", true), ("a/n@2", false)] {
        let mut fixture = JournalFixture::new("a/x@1");
        fixture.restart();
        let known = fixture.opened.as_ref().unwrap().startup_state.known_nodes[0].clone();
        let named = KnownNode { host_name: Some("talos-7f1".to_owned()), ..known };
        fixture
            .write(WriteBatch { known_nodes_update: Some((NOW.0, vec![named])), ..WriteBatch::default() })
            .configure(new_config);
        fixture.restart();
        let host_name = fixture.opened.unwrap().startup_state.known_nodes.remove(0).host_name;
        assert_eq!(host_name.as_deref(), is_retained.then_some("talos-7f1"), "{new_config}");
    }
}

#[test]
fn restrictions_follow_uuid_to_new_name_and_address() {
    for (changes, expected) in [
        // The machine is removed in one change and added back in a later one.
        (&["a/y@2 z/x@9", "a/y@2 a/n@3#1 z/x@9"][..], "a paused 2, a/n regressed, a/n R-1, a/x R-1"),
        (&["z/x@9", "b/n@3#1 z/x@9"], "b paused 2, b/n regressed, b/n R-1, b/x R-1"),
        (&["z/x@9", "b/n@3 b/m@4#2 z/x@9", "b/n@3#1 b/m@4 z/x@9"], "b paused 2, b/n regressed, b/n R-1, b/x R-1"),
        // The machine moves to another cluster.
        (&["a/y@2 z/x@9 z/n@3#1"], "a paused 2, z paused 2, a/x regressed, z/n regressed, a/x R-1, z/n R-1, z/x R-1"),
        // A new machine has taken over the name and the address.
        (&["a/x@1#5 a/y@2 z/x@9", "a/x@1 a/y@2 a/n@3#1 z/x@9"], "a paused 2, a/n regressed, a/n R-1, a/x R-1"),
        // Another machine.
        (&["z/x@9", "b/n@3#5 z/x@9"], "a paused 2, a/x regressed, a/x R-1"),
    ] {
        let mut fixture = JournalFixture::new("a/x@1#1 a/y@2#2 z/x@9#9");
        fixture.pause_for_hours("a", 2).record_failed_run("a", "x", "R-1", "reboot").record_regression("a", "x");
        for change in changes {
            fixture.configure(change);
        }
        assert_eq!(fixture.restrictions_after_restart(), expected, "{changes:?}");
    }
}

#[test]
fn nonzero_uuid_transfers_restrictions_once_and_no_permissions() {
    let mut fixture = JournalFixture::new("a/x@1#1 a/y@2#2 a/z@3#0");
    fixture.pause_for_hours("a", 2).ack("a", "x").record_failed_run("a", "x", "R-1", "restart").configure("k/k@9");
    fixture.resume("k").configure("k/k@9 b/n@4#1 b/m@5 c/o@6#0");
    let saved = fixture.restart();
    assert!(saved.per_cluster_pauses.contains_key("b") && !saved.per_cluster_pauses.contains_key("c"));
    assert!(saved.exhausted_playbook_acks.is_empty() && saved.findings_unresolved_by_runs.is_empty());
    fixture.resume("b").configure("k/k@9 b/n@4#1 b/m@5#2 c/o@6");
    assert!(fixture.restart().per_cluster_pauses.is_empty(), "the second node does not bring the pause back");
}

#[test]
fn a_journal_of_format_4_without_uuids_opens() {
    let mut fixture = JournalFixture::new("a/x@1");
    fixture.pause_for_hours("a", 2);
    fixture.opened = None;
    let file = fixture.dir.path().join("journal.sqlite");
    rusqlite::Connection::open(file).unwrap().execute_batch("ALTER TABLE machine DROP COLUMN uuids").unwrap();
    assert_eq!(JournalReader::open(fixture.dir.path()).unwrap().known_nodes().unwrap().len(), 1);
    fixture.restart();
    fixture.configure("a/x@1#1").configure("b/x@1");
    assert_eq!(fixture.restrictions_after_restart(), "b paused 2");
    assert_eq!(fixture.opened.unwrap().startup_state.known_nodes[0].firmware_uuids.len(), 1);
}

#[test]
fn daily_uptime_accumulates_outlives_records_and_follows_renames() {
    let dir = temp_journal_dir();
    let limits = RetentionLimits { max_records: 5, max_uptime_rows: 6, ..RetentionLimits::default() };
    let mut fixture = JournalFixture { opened: Some(open_with_limits(dir.path(), NOW, limits)), dir };
    let add = |fixture: &JournalFixture, cluster: &str, day, watched_minutes| {
        let days = vec![DailyUptime {
            cluster: cluster.to_owned(),
            days_since_epoch: day,
            watched_minutes,
            outage_minutes: 1.0,
        }];
        fixture.write(WriteBatch { uptime_increments: days, ..WriteBatch::default() });
    };
    let days = |fixture: &JournalFixture, cluster: &str, since| -> Vec<_> {
        let days = JournalReader::open(fixture.dir.path()).unwrap().daily_uptime_since(cluster, since).unwrap();
        days.iter().map(|uptime| (uptime.days_since_epoch, uptime.watched_minutes, uptime.outage_minutes)).collect()
    };
    fixture.configure("a/x@1");
    (1..=7).for_each(|day| add(&fixture, "a", day, 1_000.0));
    assert_eq!(days(&fixture, "a", 0).len(), 6, "the oldest day is gone");
    fixture.write(record_batch((0..600).map(|number| test_record(number, NOW.0)).collect()));
    fixture.restart();
    add(&fixture, "a", 6, 1_000.0);
    fixture.configure("b/x@1");
    add(&fixture, "b", 7, 2.5);
    assert_eq!(days(&fixture, "b", 6), [(6, 1_440.0, 2.0), (7, 1_002.5, 2.0)]);
    assert_eq!((days(&fixture, "a", 0).len(), days(&fixture, "b", 0).len()), (0, 6));
}
