//! Pauses, limits and stops stay with their machines, whatever the configuration calls them.

use defib_engine::saved::SavedState;

use super::*;
use crate::Day;
use crate::heirs::Machine;

/// A journal, and the process that has it open.
struct Host {
    folder: Folder,
    opened: Option<Opened>,
}

impl Host {
    fn new(config: &str) -> Host {
        let folder = folder();
        let host = Host { opened: Some(open(folder.path())), folder };
        host.watch(config);
        host
    }

    fn write(&self, batch: WriteBatch) -> &Host {
        write(&self.opened.as_ref().unwrap().journal, batch).unwrap();
        self
    }

    /// `cluster/node@address`, with blanks between them. `#7` behind one is the end of the UUID that it shows.
    fn watch(&self, config: &str) -> &Host {
        let machine = |word: &str| {
            let mut parts = word.split('#');
            let word = parts.next().unwrap();
            let uuids = parts.map(|end| format!("00000000-0000-0000-0000-{end:0>12}")).collect();
            let [cluster, node, address] = word.split(['/', '@']).collect::<Vec<_>>()[..] else { panic!("{word}") };
            let (cluster, node, address) = (cluster.to_owned(), node.to_owned(), Some(address.to_owned()));
            Machine { cluster, node, address, watched: true, host_name: None, uuids }
        };
        let watched = Some((NOW.0, config.split(' ').map(machine).collect()));
        self.write(WriteBatch { watched, ..WriteBatch::default() })
    }

    fn row(&self, cluster: &str, kind: &str, body: Value) -> &Host {
        self.write(records(vec![NewRecord { at_ms: NOW.0, cluster: cluster.to_owned(), body: raw(kind, body) }]))
    }

    fn pause(&self, cluster: &str, hours: i64, all: bool) -> &Host {
        let until_ms = NOW.0 + hours * 3_600_000;
        self.row(
            cluster,
            "command",
            json!({"command": "pause", "reason": hours.to_string(), "until_ms": until_ms, "all": all}),
        )
    }

    fn resume(&self, cluster: &str) -> &Host {
        self.row(cluster, "command", json!({"command": "resume"}))
    }

    fn harm(&self, cluster: &str, node: &str) -> &Host {
        self.row(cluster, "harm", json!({"run": "R-1", "playbook": "reboot", "node": node}))
    }

    fn ack(&self, cluster: &str, node: &str) -> &Host {
        self.row(cluster, "command", json!({"command": "ack", "playbook": "reboot", "node": node}))
    }

    /// A run of `restart` or of `reboot`, which left its finding open.
    fn ran(&self, cluster: &str, node: &str, run: &str, playbook: &str) -> &Host {
        let class = if playbook == "reboot" { "disruptive" } else { "service" };
        let [of, on, id, name, class] = [cluster, node, run, playbook, class].map(str::to_owned);
        let row = intent(&format!("{cluster}/{run}/1"), NOW.0 - i64::from(cluster.as_bytes()[0]));
        self.write(intents(vec![IntentRow { cluster: of, node: on, run: id, playbook: name, class, ..row }]));
        let left =
            json!({"playbook": playbook, "node": node, "findings": [{"finding": "kubelet-down", "scope": node}]});
        self.row(cluster, "run", json!({"run": run, "state": "failed", "left": left}))
    }

    fn restart(&mut self) -> SavedState {
        self.opened = None;
        restore::saved(self.opened.insert(open(self.folder.path())), None)
    }

    /// What binds after a restart: the pauses with their hours, the harms, and the runs.
    fn binds(&mut self) -> String {
        let saved = self.restart();
        let pauses = saved.pauses.iter().map(|(cluster, pause)| format!("{cluster} paused {}", pause.value.reason));
        let harms = saved.harm.iter().map(|(cluster, harm)| format!("{cluster}/{} harmed", harm.node));
        let mut runs: Vec<_> =
            saved.reservations.iter().map(|one| format!("{}/{} {}", one.cluster, one.node, one.run)).collect();
        runs.sort();
        pauses.chain(harms).chain(runs).collect::<Vec<_>>().join(", ")
    }
}

#[test]
fn what_binds_follows_a_name_or_an_address_and_in_doubt_both() {
    for (after, binds) in [
        ("a/x@1 a/y@2 z/x@9", "a paused 2, a/x harmed, a/x R-1"),
        ("b/x@1 b/y@2 z/x@9", "b paused 2, b/x harmed, b/x R-1"),
        ("a/n@1 a/y@2 z/x@9", "a paused 2, a/n harmed, a/n R-1"),
        ("b/n@1 b/m@2 z/x@9 new/x@5", "b paused 2, b/n harmed, b/n R-1"),
        ("a/x@3 a/y@4 z/x@9", "a paused 2, a/x harmed, a/x R-1"),
        // Swapped addresses, and a cluster that was split.
        ("a/x@2 a/y@1 z/x@9", "a paused 2, a/x harmed, a/x R-1, a/y R-1"),
        ("a/y@2 b/n@1 z/x@9", "a paused 2, b paused 2, a/x harmed, b/n harmed, a/x R-1, b/n R-1"),
        // A new name and a new address at once.
        ("a/n@3 a/y@2 z/x@9", "a paused 2, a/x harmed, a/n R-1, a/x R-1"),
        ("b/n@3 z/x@9", "a paused 2, b paused 2, a/x harmed, b/x harmed, a/x R-1, b/n R-1, b/x R-1"),
        // Other clusters often have nodes of the same name.
        ("a/x@1 a/y@2 z/x@9 new/x@5", "a paused 2, a/x harmed, a/x R-1"),
    ] {
        let mut host = Host::new("a/x@1 a/y@2 z/x@9");
        host.pause("a", 2, false).ran("a", "x", "R-1", "reboot").harm("a", "x").watch(after);
        assert_eq!(host.binds(), binds, "{after}");
    }
}

#[test]
fn in_a_journal_without_addresses_a_name_alone_is_not_certain() {
    let reused = "a paused 2, old paused 2, a/x R-1, old/x R-1";
    for (after, binds, history_of) in [
        ("a/x@1 b/y@2 new/n@3", "a paused 2, a/x R-1", "a"),
        ("c/x@1 b/y@2", "a paused 2, c paused 2, a/x R-1, c/x R-1", "c"),
        // The name is reused.
        ("old/x@1 a/x@3 b/y@2", reused, "a"),
        ("old/x@1 a/n@3 b/y@2", "a paused 2, old paused 2, a/n R-1, a/x R-1, old/x R-1", "old"),
        // The names are swapped.
        ("b/x@1 a/y@2", "a paused 2, b paused 2, a/x R-1, a/y R-1, b/x R-1", "b"),
    ] {
        let folder = folder();
        let mut host = Host { opened: Some(open(folder.path())), folder };
        host.pause("a", 2, false).ran("a", "x", "R-1", "reboot");
        let migrated = "INSERT INTO machine (cluster, node, watched) VALUES ('a', 'x', 1), ('b', 'y', 1)";
        rusqlite::Connection::open(host.folder.path().join("journal.sqlite")).unwrap().execute(migrated, []).unwrap();
        host.watch(after);
        assert_eq!(host.binds(), binds, "{after}");
        let runs = Reader::open(host.folder.path()).unwrap().recent_records(9, Some(history_of), &["run"]).unwrap();
        assert_eq!(runs.rows.len(), 1, "{after}");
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
        let mut host = Host::new("a/x@1 z/x@9");
        host.row("a", "incident", json!({"incident": "I-7"})).row("z", "incident", json!({"incident": "I-2"}));
        for change in changes {
            host.watch(change);
        }
        let reader = Reader::open(host.folder.path()).unwrap();
        let rows = ["a", "b", "c", "old", "z"].map(|name| reader.recent_records(9, Some(name), &["incident"]).unwrap());
        let rows = rows.iter().flat_map(|page| &page.rows).filter(|row| row.json["incident"] == "I-7");
        assert_eq!(rows.map(|row| &row.cluster).collect::<Vec<_>>(), [name], "{changes:?}");
        assert_eq!(host.restart().last_incident[name], 7, "{changes:?}");
    }
}

#[test]
fn names_may_change_again_and_what_was_ended_stays_ended() {
    let mut host = Host::new("a/x@1");
    host.pause("a", 2, false).ran("a", "x", "R-7", "reboot").harm("a", "x");
    host.watch("b/x@1").watch("b/x@2").watch("c/n@2");
    assert_eq!(host.binds(), "c paused 2, c/n harmed, c/n R-7");
    assert_eq!(host.restart().last_run["c"], 7, "no id is used twice in a cluster");
    host.resume("c").ack("c", "n").ran("c", "n", "R-8", "reboot").watch("a/x@2");
    assert_eq!(host.binds(), "a/x R-7, a/x R-8");
    // Another cluster gets a name that is free again.
    host.watch("a/x@2 c/n@5").ran("c", "n", "R-9", "reboot");
    assert_eq!(host.binds(), "a/x R-7, a/x R-8, c/n R-9");
}

#[test]
fn a_machine_that_was_left_out_for_a_while_is_known_under_its_next_name() {
    let mut host = Host::new("a/x@1 a/y@2 z/x@9");
    host.ran("a", "x", "R-1", "reboot").pause("a", 2, false);
    host.watch("a/y@2 z/x@9").watch("z/x@9").watch("z/x@9 b/n@1");
    assert_eq!(host.binds(), "b paused 2, b/n R-1");
}

#[test]
fn two_clusters_that_become_one_keep_the_longer_pause_and_all_their_runs() {
    let mut host = Host::new("a/x@1 b/y@2");
    host.pause("a", 5, false).ran("a", "x", "R-1", "reboot");
    host.pause("b", 2, false).ran("b", "y", "R-1", "reboot").watch("b/x@1 b/y@2");
    assert_eq!(host.binds(), "b paused 5, b/x a/R-1, b/y R-1");
}

#[test]
fn only_a_node_that_is_certainly_the_same_inherits_what_allows_an_action() {
    for (after, acks, levels) in [("b/n@1 b/y@2", 1, "restart n, reboot n"), ("a/x@2 a/y@1", 0, "reboot x, reboot y")] {
        let mut host = Host::new("a/x@1 a/y@2");
        host.ack("a", "x").ran("a", "x", "R-1", "restart").ran("a", "x", "R-2", "reboot").watch(after);
        let saved = host.restart();
        let left: Vec<_> = saved.unresolved.values().flatten().collect();
        assert!(left.iter().all(|one| one.findings.iter().all(|key| key.subject.node() == Some(&one.node))));
        let left: Vec<_> = left.iter().map(|one| format!("{} {}", one.playbook, one.node)).collect();
        assert_eq!((saved.acks.len(), left.join(", ").as_str()), (acks, levels), "{after}");
    }
}

#[test]
fn a_pause_of_all_is_for_every_cluster_that_comes_until_all_are_resumed() {
    let mut host = Host::new("a/x@1 b/x@2");
    host.pause("a", 2, true).pause("b", 2, true).resume("b").pause("a", 9, false).watch("a/x@1 b/x@2 c/x@3");
    assert_eq!(host.binds(), "a paused 9, c paused 2");
    host.watch("e/x@2 f/x@3").watch("e/x@2 f/x@3 g/y@5");
    assert_eq!(host.binds(), "a paused 9, f paused 2, g paused 2");
    host.resume("f").resume("g").watch("e/x@2 f/x@3 g/y@5 d/y@4");
    assert_eq!(host.binds(), "a paused 9");
}

#[test]
fn no_number_of_later_rows_deletes_what_an_heir_inherited() {
    let folder = folder();
    let limits = Limits { records: 5, commands: 3, ..Limits::default() };
    let mut host = Host { opened: Some(keeps(folder.path(), NOW, limits)), folder };
    host.watch("a/x@1").harm("a", "x").watch("b/x@1").watch("b/x@1 a/y@2").harm("a", "y");
    for _ in 0..4 {
        host.resume("a");
    }
    host.write(records((0..600).map(|number| record(number, NOW.0)).collect())).resume("a");
    assert_eq!(host.binds(), "a/y harmed, b/x harmed");
}

#[test]
fn a_host_name_stays_with_the_address_or_else_with_the_name() {
    for (after, kept) in [("a/x@1", true), ("b/n@1", true), ("a/x@2", true), ("a/n@2", false)] {
        let mut host = Host::new("a/x@1");
        host.restart();
        let known = host.opened.as_ref().unwrap().memory.machines[0].clone();
        let named = Machine { host_name: Some("talos-7f1".to_owned()), ..known };
        host.write(WriteBatch { watched: Some((NOW.0, vec![named])), ..WriteBatch::default() }).watch(after);
        host.restart();
        let host_name = host.opened.unwrap().memory.machines.remove(0).host_name;
        assert_eq!(host_name.as_deref(), kept.then_some("talos-7f1"), "{after}");
    }
}

#[test]
fn what_binds_follows_a_uuid_to_a_new_name_and_a_new_address() {
    for (changes, binds) in [
        // It leaves in one change, and returns in a later one.
        (&["a/y@2 z/x@9", "a/y@2 a/n@3#1 z/x@9"][..], "a paused 2, a/n harmed, a/n R-1, a/x R-1"),
        (&["z/x@9", "b/n@3#1 z/x@9"], "b paused 2, b/n harmed, b/n R-1, b/x R-1"),
        (&["z/x@9", "b/n@3 b/m@4#2 z/x@9", "b/n@3#1 b/m@4 z/x@9"], "b paused 2, b/n harmed, b/n R-1, b/x R-1"),
        // It goes to another cluster.
        (&["a/y@2 z/x@9 z/n@3#1"], "a paused 2, z paused 2, a/x harmed, z/n harmed, a/x R-1, z/n R-1, z/x R-1"),
        // A new machine has taken its name and its address.
        (&["a/x@1#5 a/y@2 z/x@9", "a/x@1 a/y@2 a/n@3#1 z/x@9"], "a paused 2, a/n harmed, a/n R-1, a/x R-1"),
        // Another machine.
        (&["z/x@9", "b/n@3#5 z/x@9"], "a paused 2, a/x harmed, a/x R-1"),
    ] {
        let mut host = Host::new("a/x@1#1 a/y@2#2 z/x@9#9");
        host.pause("a", 2, false).ran("a", "x", "R-1", "reboot").harm("a", "x");
        for change in changes {
            host.watch(change);
        }
        assert_eq!(host.binds(), binds, "{changes:?}");
    }
}

#[test]
fn a_uuid_binds_once_allows_nothing_and_counts_only_if_it_is_set() {
    let mut host = Host::new("a/x@1#1 a/y@2#2 a/z@3#0");
    host.pause("a", 2, false).ack("a", "x").ran("a", "x", "R-1", "restart").watch("k/k@9");
    host.resume("k").watch("k/k@9 b/n@4#1 b/m@5 c/o@6#0");
    let saved = host.restart();
    assert!(saved.pauses.contains_key("b") && !saved.pauses.contains_key("c"));
    assert!(saved.acks.is_empty() && saved.unresolved.is_empty());
    host.resume("b").watch("k/k@9 b/n@4#1 b/m@5#2 c/o@6");
    assert!(host.restart().pauses.is_empty(), "the second node does not bring the pause back");
}

#[test]
fn a_journal_of_format_4_without_uuids_opens() {
    let mut host = Host::new("a/x@1");
    host.pause("a", 2, false);
    host.opened = None;
    let file = host.folder.path().join("journal.sqlite");
    rusqlite::Connection::open(file).unwrap().execute_batch("ALTER TABLE machine DROP COLUMN uuids").unwrap();
    assert_eq!(Reader::open(host.folder.path()).unwrap().machines().unwrap().len(), 1);
    host.restart();
    host.watch("a/x@1#1").watch("b/x@1");
    assert_eq!(host.binds(), "b paused 2");
    assert_eq!(host.opened.unwrap().memory.machines[0].uuids.len(), 1);
}

#[test]
fn days_add_up_outlive_the_records_and_follow_a_new_name() {
    let folder = folder();
    let limits = Limits { records: 5, days: 6, ..Limits::default() };
    let mut host = Host { opened: Some(keeps(folder.path(), NOW, limits)), folder };
    let add = |host: &Host, cluster: &str, day, watched_minutes| {
        let days = vec![Day { cluster: cluster.to_owned(), day, watched_minutes, outage_minutes: 1.0 }];
        host.write(WriteBatch { days, ..WriteBatch::default() });
    };
    let days = |host: &Host, cluster: &str, since| -> Vec<_> {
        let days = Reader::open(host.folder.path()).unwrap().days(cluster, since).unwrap();
        days.iter().map(|one| (one.day, one.watched_minutes, one.outage_minutes)).collect()
    };
    host.watch("a/x@1");
    (1..=7).for_each(|day| add(&host, "a", day, 1_000.0));
    assert_eq!(days(&host, "a", 0).len(), 6, "the oldest day is gone");
    host.write(records((0..600).map(|number| record(number, NOW.0)).collect()));
    host.restart();
    add(&host, "a", 6, 1_000.0);
    host.watch("b/x@1");
    add(&host, "b", 7, 2.5);
    assert_eq!(days(&host, "b", 6), [(6, 1_440.0, 2.0), (7, 1_002.5, 2.0)]);
    assert_eq!((days(&host, "a", 0).len(), days(&host, "b", 0).len()), (0, 6));
}
