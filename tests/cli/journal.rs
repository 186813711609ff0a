//! What a daemon keeps in its journal: through an upgrade, through new names, and when the journal is taken away.

use std::io::{Read, Write};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Stdio};

use serde_json::Value;

use crate::{DEFIB, Daemon, Stage, await_that, has_root, read};

/// What the daemon itself says of its journal.
fn observes_only(stage: &Stage, why: &str) {
    await_that(why, || {
        let listens = std::net::TcpStream::connect(("127.0.0.1", stage.port)).is_ok();
        listens && stage.readyz().contains("observing only") && stage.readyz().contains(why)
    });
}

#[test]
fn a_daemon_whose_journal_was_moved_away_acts_no_more_until_a_person_acknowledges_it() {
    let stage = Stage::new();
    let log = std::fs::File::create(stage.path("log")).unwrap();
    let child = stage.command(&["run"]).stdout(Stdio::null()).stderr(log).spawn().unwrap();
    let daemon = Daemon(child);
    let pause = |reason: &str| stage.run(&["pause", "--reason", reason, "--for", "1h"]).0;
    await_that("a pause is durable", || pause("racks") == 0);

    std::fs::rename(stage.journal(), stage.path("moved")).unwrap();
    observes_only(&stage, "is gone, with 1 entries that bind");
    assert_ne!(pause("nothing durable can be promised"), 0);
    let complained = stage.run(&["resume"]).2;
    assert!(complained.contains("only observes") && !complained.contains("start it"), "{complained}");
    let (code, said, complained) = stage.run(&["status"]);
    assert!(code == 4 && complained.contains("defib ack --journal"), "{code}: {said}{complained}");
    let (code, _, complained) = stage.run(&["recover", "--dry-run"]);
    assert!(code != 0 && complained.contains("defib ack --journal"), "{code}: {complained}");

    let (code, said, complained) = stage.run(&["ack", "--journal"]);
    assert!(code == 0 && said.contains("is gone, with 1 entries"), "{said}{complained}");
    assert!(stage.run(&["ack", "--journal"]).1.contains("nothing"), "once is enough");
    await_that("the daemon keeps a journal again", || pause("racks again") == 0);
    assert!(stage.run(&["history"]).1.contains("acknowledged by"));
    assert!(
        std::fs::read_to_string(stage.path("log")).unwrap().contains("defib ack --journal"),
        "the log says it, too"
    );
    assert_eq!(daemon.end().1, 0);
}

fn edit(stage: &Stage, from: &str, to: &str) {
    std::fs::write(stage.path("defib.yaml"), read(&stage.path("defib.yaml")).replace(from, to)).unwrap();
}

/// The reason of a cluster's pause, and how often the playbook has run on a node.
fn binds(stage: &Stage, cluster: &str, (playbook, node): (&str, &str)) -> (Value, Value) {
    let mut state = Value::Null;
    await_that("the cluster is judged", || {
        let (_, status) = stage.json(&["status", "--output", "json"]);
        let mut all = status["clusters"].as_array().into_iter().flatten();
        state = all.find(|one| one["cluster"] == cluster).cloned().unwrap_or_default();
        state["limits"].as_array().is_some_and(|limits| limits.iter().any(|one| one["scope"] == node))
    });
    let mut limits = state["limits"].as_array().unwrap().iter();
    let limit = limits.find(|one| one["scope"] == node && one["playbook"] == playbook).unwrap();
    (state["pauses"][0]["reason"].clone(), limit["used"].clone())
}

/// The journal of a released version, as if its restart on cp2 and its pause were a minute old.
fn released(stage: &Stage, commit: &str) {
    std::fs::create_dir(stage.journal()).unwrap();
    let file = stage.journal().join("journal.sqlite");
    std::fs::copy(format!("{}/tests/older/{commit}/journal/journal.sqlite", env!("CARGO_MANIFEST_DIR")), &file)
        .unwrap();
    let then = defib::clock::Clock::start().now().wall.0 - 60_000;
    let mut lately = format!(
        "UPDATE intent SET reserved_at_ms = {then}, boot = NULL;
         UPDATE record SET at_ms = {then}, body = json_set(body, '$.until_ms', {then} + 3600000, '$.boot', NULL)
         WHERE kind = 'command';"
    );
    if commit != "360212b" {
        lately += "UPDATE intent SET sum = NULL; UPDATE record SET sum = NULL WHERE kind = 'command';";
    }
    rusqlite::Connection::open(file).unwrap().execute_batch(&lately).unwrap();
}

#[test]
fn the_pause_and_the_limits_of_each_released_version_bind_renamed_or_not() {
    for commit in ["360212b", "bdcaaef6"] {
        for (cluster, node) in [("lab", "cp2"), ("lab", "second"), ("production", "cp2"), ("production", "second")] {
            let stage = Stage::new();
            released(&stage, commit);
            edit(&stage, "name: prod", &format!("name: {cluster}"));
            edit(&stage, "name: cp1", &format!("name: {node}"));
            // The second start reads what the first one wrote.
            for _ in 0..2 {
                let daemon = stage.daemon();
                let binds = binds(&stage, cluster, ("restart-apiserver", node));
                assert_eq!(binds, ("change of disks in rack 2".into(), 1.into()), "{commit} {cluster} {node}");
                assert_eq!(daemon.end().1, 0);
            }
        }
    }
}

#[test]
fn a_name_that_is_reused_during_an_upgrade_takes_nothing_from_the_renamed_cluster() {
    let stage = Stage::new();
    released(&stage, "bdcaaef6");
    edit(&stage, "name: prod", "name: lab-old");
    edit(&stage, "name: cp1", "name: cp2");
    stage.configure("  - { name: lab, nodes: [{ name: new, address: 127.0.0.2 }] }\n");
    for _ in 0..2 {
        let daemon = stage.daemon();
        let binds = binds(&stage, "lab-old", ("restart-apiserver", "cp2"));
        assert_eq!(binds, ("change of disks in rack 2".into(), 1.into()));
        assert_eq!(stage.json(&["report", "I-1", "--cluster", "lab-old", "--output", "json"]).1["incident"], "I-1");
        assert_eq!(daemon.end().1, 0);
    }
}

#[test]
fn a_reload_and_a_restart_keep_what_binds_under_every_new_name() {
    let stage = Stage::new();
    released(&stage, "bdcaaef6");
    edit(&stage, "name: prod", "name: lab");
    edit(&stage, "name: cp1", "name: cp2");
    let daemon = stage.daemon();
    let of = |cluster: &str, node: &str| binds(&stage, cluster, ("restart-apiserver", node));
    let reload = |from: &str, to: &str| {
        edit(&stage, from, to);
        assert_eq!(stage.run(&["reload"]).0, 0);
    };
    assert_eq!(stage.run(&["pause", "--reason", "racks", "--for", "2h"]).0, 0);
    let (spent, unspent) = (("racks".into(), 1.into()), ("racks".into(), 0.into()));
    reload("name: lab", "name: production");
    assert_eq!(of("production", "cp2"), spent);
    reload("name: cp2", "name: second");
    assert_eq!(of("production", "second"), spent);
    reload("clusters:\n", "clusters:\n  - { name: staging, nodes: [{ name: second, address: 127.0.0.2 }] }\n");
    assert_eq!(of("staging", "second"), unspent, "a pause of all");
    assert_eq!(stage.run(&["resume", "--cluster", "production"]).0, 0);
    reload("name: production", "name: lab");
    assert_eq!(of("lab", "second"), (Value::Null, 1.into()), "the pause under that name has ended, too");
    assert_eq!(daemon.end().1, 0);

    // Without a daemon, a command for one cluster leaves the others as they are.
    edit(&stage, "name: staging", "name: test");
    stage.run(&["recover", "--cluster", "test", "--dry-run"]);
    let daemon = stage.daemon();
    assert_eq!((of("lab", "second"), of("test", "second")), ((Value::Null, 1.into()), unspent));
    assert_eq!(daemon.end().1, 0);
}

#[test]
fn a_volume_of_root_that_only_its_group_may_write_holds_a_journal() {
    if !has_root() {
        return;
    }
    let (stage, nobody) = (Stage::new(), 65_534);
    let mode = |path: &Path, mode| std::fs::set_permissions(path, std::fs::Permissions::from_mode(mode)).unwrap();
    std::fs::create_dir(stage.journal()).unwrap();
    std::os::unix::fs::chown(stage.journal(), None, Some(nobody)).unwrap();
    mode(stage.folder.path(), 0o755);
    mode(&stage.path("defib.yaml"), 0o644);
    mode(&stage.journal(), 0o2775);
    // The program may lie where only root may go.
    let program = stage.path("defib");
    std::fs::hard_link(DEFIB, &program).or_else(|_| std::fs::copy(DEFIB, &program).map(drop)).unwrap();
    let theirs = |arguments: &[&str]| {
        let mut command = Command::new(&program);
        command.args(stage.command(arguments).get_args()).uid(nobody).gid(nobody);
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        command
    };
    for _ in 0..2 {
        let _daemon = Daemon(theirs(&["run"]).spawn().unwrap());
        await_that("a pause is durable", || theirs(&["pause", "--reason", "racks"]).status().unwrap().success());
    }
    std::fs::remove_file(stage.journal().join("journal.sqlite")).unwrap();
    let _daemon = Daemon(theirs(&["run"]).spawn().unwrap());
    observes_only(&stage, "is gone, with 2 entries that bind");
}

#[test]
fn a_socket_that_was_deleted_is_made_again() {
    let stage = Stage::new();
    let daemon = stage.daemon();
    std::fs::remove_file(stage.journal().join("defib.sock")).unwrap();
    assert_eq!(stage.run(&["pause", "--reason", "racks"]).0, 0);
    assert_eq!(daemon.end().1, 0);
    assert!(!stage.journal().join("defib.sock").exists());
}

#[test]
fn a_command_beside_an_older_daemon_says_so() {
    let stage = Stage::new();
    released(&stage, "360212b");
    let listener = std::os::unix::net::UnixListener::bind(stage.journal().join("defib.sock")).unwrap();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let body = r#"[{"cluster": "prod", "verdict": "healthy"}]"#;
            assert!(stream.read(&mut [0; 4096]).unwrap() > 0);
            write!(stream, "HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{body}", body.len()).unwrap();
        }
    });
    for command in [&["status"][..], &["explain"], &["recover", "--dry-run"]] {
        let (code, said, complained) = stage.run(command);
        let told = complained.contains("of another version") && complained.contains("systemctl restart defib");
        assert!(code == 4 && told && !said.contains("does not"), "{command:?} {code}: {said}{complained}");
    }
}

#[test]
fn the_minutes_of_an_outage_add_up_over_restarts() {
    let (stage, mut before) = (Stage::in_an_outage(), 0.0);
    for _ in 0..2 {
        let daemon = stage.daemon();
        await_that("the outage is known", || stage.run(&["status"]).0 == 1);
        // A command is a turn of the loop, up to which the time counts.
        assert_eq!(stage.run(&["pause", "--reason", "racks"]).0, 0);
        assert_eq!(daemon.end().1, 0);
        let days = defib::journal::JournalReader::open(&stage.journal()).unwrap().days("prod", 0).unwrap();
        let outage: f64 = days.iter().map(|day| day.outage_minutes).sum();
        assert!(outage > before && days.iter().all(|day| day.outage_minutes <= day.watched_minutes), "{days:?}");
        before = outage;
    }
}
