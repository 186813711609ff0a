//! A changed configuration reaches a daemon that runs: taken whole, or refused whole.

use std::process::{Command, Stdio};

use defib::journal::{IntentOutcome, IntentRow, Journal, WriteBatch};
use defib_engine::time::UnixMs;
use nix::sys::signal::Signal;
use serde_json::Value;

use crate::{DEFIB, Daemon, Stage, await_that, read};

/// The file with one piece replaced.
fn edit(stage: &Stage, from: &str, to: &str) {
    let file = stage.path("defib.yaml");
    let text = read(&file);
    assert!(text.contains(from), "{from}: {text}");
    std::fs::write(file, text.replacen(from, to, 1)).unwrap();
}

/// A cluster whose only API server has a closed port, where a kubelet was restarted a moment ago.
fn stage() -> Stage {
    let stage = Stage::new();
    let closed = crate::reserve_port();
    let text = read(&stage.path("defib.yaml"));
    let port = text.split_once("apiserver: ").unwrap().1.split_once(',').unwrap().0;
    edit(&stage, &format!("apiserver: {port}"), &format!("apiserver: {closed}"));
    let now = defib::clock::Clock::start().now().wall;
    let words = ["prod/R-1/2", "R-1", "prod", "restart-kubelet", "restart-service kubelet", "cp1", "service"];
    let [step, run, cluster, playbook, action, node, class] = words.map(str::to_owned);
    let outcome = Some(IntentOutcome::Done);
    let at = now.0 - 60_000;
    let spent = IntentRow {
        step,
        run,
        cluster,
        playbook,
        action,
        node,
        class,
        reserved_at_ms: at,
        outcome,
        ..IntentRow::default()
    };
    let journal = Journal::open(&stage.journal(), UnixMs(now.0)).unwrap().journal;
    let (told, written) = std::sync::mpsc::channel();
    let batch = WriteBatch { intents: vec![spent], ..WriteBatch::default() };
    journal.append(batch, move |result| told.send(result).unwrap());
    written.recv().unwrap().unwrap();
    stage
}

/// What must not change with the configuration: since when findings are open, what is left of the limits, the pauses.
fn kept(stage: &Stage) -> (Vec<Value>, Value, Value) {
    let (_, status) = stage.json(&["status", "--output", "json"]);
    let prod = status["clusters"].as_array().unwrap().iter().find(|one| one["cluster"] == "prod").unwrap().clone();
    let ages = prod["findings"].as_array().unwrap().iter().map(|one| one["since_ms"].clone()).collect();
    let used = prod["limits"]
        .as_array()
        .unwrap()
        .iter()
        .find(|one| one["scope"] == "cp1" && one["playbook"] == "restart-kubelet");
    (ages, used.map_or(Value::Null, |one| one["used"].clone()), prod["pauses"].clone())
}

fn history(stage: &Stage, what: &str) -> usize {
    stage.run(&["history", "--limit", "1000"]).1.matches(what).count()
}

#[test]
fn a_changed_file_is_taken_whole_and_ages_limits_and_pauses_stay() {
    let stage = stage();
    let daemon = stage.daemon();
    await_that("the outage is known", || !kept(&stage).0.is_empty());
    assert_eq!(stage.run(&["pause", "--reason", "moving racks", "--for", "1h"]).0, 0);
    let before = kept(&stage);
    assert_eq!(before.1, 1, "{before:?}");

    edit(&stage, "mode: act", "mode: observe\ncanaries: [\"127.0.0.9:9\"]");
    let more = "  - name: staging\n    nodes: [{ name: st1, address: 127.0.0.2 }]\n";
    std::fs::write(stage.path("defib.yaml"), read(&stage.path("defib.yaml")) + more).unwrap();
    let (code, said, complained) = stage.run(&["reload"]);
    assert_eq!(code, 0, "{said}{complained}");
    for change in ["mode: act → observe", "canaries: not set → [127.0.0.9:9]", "clusters.staging: not set → "] {
        assert!(said.contains(change), "{change}: {said}");
    }
    let (_, status) = stage.json(&["status", "--output", "json"]);
    assert_eq!((status["clusters"].as_array().unwrap().len(), &status["clusters"][0]["mode"]), (2, &"observe".into()));
    assert_eq!(kept(&stage), before);
    assert_eq!(history(&stage, "reload    "), 1);
    assert!(stage.run(&["reload"]).1.contains("nothing has changed"));

    // The cluster goes and comes back, by the signal.
    let whole = read(&stage.path("defib.yaml"));
    let (head, _) = whole.split_once("  - name: prod").unwrap();
    std::fs::write(stage.path("defib.yaml"), format!("{head}{more}")).unwrap();
    daemon.signal(Signal::SIGHUP);
    await_that("only staging is watched", || {
        stage.json(&["status", "--output", "json"]).1["clusters"].as_array().is_some_and(|all| all.len() == 1)
    });
    std::fs::write(stage.path("defib.yaml"), whole).unwrap();
    assert_eq!(stage.run(&["reload"]).0, 0);
    await_that("the outage is known again", || !kept(&stage).0.is_empty());
    let after = kept(&stage);
    assert_eq!((after.1, after.2), (before.1, before.2));
    assert_eq!(daemon.end().1, 0);
}

#[test]
fn a_wrong_file_changes_nothing_and_every_mistake_has_its_line() {
    let stage = Stage::new();
    let daemon = stage.daemon();
    let is_as_it_was = || stage.json(&["status", "--output", "json"]).1["clusters"][0]["mode"] == "act";
    let right = read(&stage.path("defib.yaml"));
    edit(&stage, "mode: act", "mode: observ\ncanaries: [nonsense]");
    let (code, said, complained) = stage.run(&["reload"]);
    assert_eq!((code, said.as_str()), (2, ""), "{complained}");
    for part in ["defib.yaml:1:7: mode \"observ\"", "defib.yaml:2:12: canary \"nonsense\"", "goes on as it was"] {
        assert!(complained.contains(part), "{part}: {complained}");
    }
    daemon.signal(Signal::SIGHUP);
    await_that("the signal is answered in the story", || history(&stage, "SIGHUP could not load") == 1);
    assert_eq!(history(&stage, "defib.yaml:2:12: canary"), 1);
    // Whoever edits the file can pause the daemon all the same, even where it is no YAML any more.
    for broken in [read(&stage.path("defib.yaml")), right.replace("nodes:", "nodes: [")] {
        std::fs::write(stage.path("defib.yaml"), broken).unwrap();
        let (code, said, complained) = stage.run(&["pause", "--reason", "editing", "--for", "1m"]);
        assert!(code == 0 && complained.contains("defib.yaml has mistakes. A daemon"), "{said}{complained}");
        assert!(stage.run(&["status"]).1.contains("PAUSED") && stage.run(&["resume"]).0 == 0);
    }
    std::fs::write(stage.path("defib.yaml"), &right).unwrap();
    assert!(is_as_it_was());

    // What only a start can change, and a credential that the daemon cannot read.
    for (from, to, part) in [
        (
            "journal: journal\n",
            "journal: journal\nnames: [ops.example]\n",
            "defib.yaml:3:8: `names` cannot change while defib",
        ),
        ("    arm:", "    talos: { talosconfig: gone }\n    arm:", "defib.yaml:6:27: talos of prod: cannot read"),
    ] {
        std::fs::write(stage.path("defib.yaml"), &right).unwrap();
        edit(&stage, from, to);
        let (code, _, complained) = stage.run(&["reload"]);
        assert!(code == 3 && complained.contains(part), "{code}: {complained}");
        assert!(complained.contains("nothing has changed") && is_as_it_was(), "{complained}");
    }
    assert_eq!(daemon.end().1, 0);
}

#[test]
fn without_a_daemon_nothing_is_reloaded() {
    let stage = Stage::new();
    let (code, _, complained) = stage.run(&["reload"]);
    assert!(code == 4 && complained.contains("defib run"), "{code}: {complained}");
}

#[test]
fn a_daemon_ends_with_its_terminal() {
    if !defib_harness::has_program("script") {
        return;
    }
    let stage = Stage::new();
    let run = format!("exec {DEFIB} --config {} run", stage.path("defib.yaml").display());
    // Whoever runs the tests may have left that signal out.
    let mut terminal = Command::new("env");
    terminal
        .args(["--default-signal=HUP", "script", "--quiet", "--command", &run, "/dev/null"])
        .stdin(Stdio::piped())
        .stdout(Stdio::null());
    let terminal = Daemon(terminal.spawn().unwrap());
    await_that("it runs", || stage.run(&["status"]).1.contains("defib runs"));
    terminal.signal(Signal::SIGKILL);
    await_that("it has ended", || defib::journal::writer_pid(&stage.journal()).is_none());
    assert_eq!(history(&stage, "ended by SIGHUP"), 1);
}
