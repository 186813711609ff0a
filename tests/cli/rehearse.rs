//! Rehearsals from the command line: their output, determinism for one seed, that observing changes nothing, and that
//! every command marks simulated data as such.
//!
//! In the JSON output, `story` is the scenario, `model` marks a simulation, `holds` counts the checks that blocked a
//! repair, and `alone_*` is the baseline without defib. `incident-a` is CPU starvation; `incident-b` is OOM kills.
//! `roots` are the root causes, `away_ms` is the downtime, and `looks` is the symptom group.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{Read, Write};
use std::process::{Command, Stdio};
use std::sync::Mutex;

use defib_harness::exit_codes::{EXIT_ERROR, EXIT_OUTAGE, EXIT_USAGE};
use serde_json::Value;

use super::{
    ChildGuard, DEFIB_BIN, isolated_defib_command, parse_json_output, run_defib_in, run_isolated_defib,
    run_to_completion, wait_until,
};
use crate::collapse_whitespace;

/// Runs a rehearsal at maximum speed, and returns the exit code and the JSON output.
fn rehearse(arguments: &[&str]) -> (i32, Value) {
    parse_json_output(run_isolated_defib(&[&["rehearse"], arguments, &["--speed", "max", "--output", "json"]].concat()))
}

#[test]
fn incident_a_is_traced_to_its_host_and_repaired_through_the_hypervisor() {
    let (code, report) = rehearse(&["incident-a"]);
    let verdict = &report["verdict"];
    assert_eq!((code, &verdict["ok"]), (0, &Value::Bool(true)), "{verdict:#}");
    // The effect on etcd may be detected before the starvation itself.
    let root = verdict["roots"].as_array().unwrap().iter().find(|root| root["finding"] == "host-starved");
    assert!(root.unwrap()["after_ms"].as_u64().unwrap() < 30_000, "{verdict:#}");
    let actions = verdict["actions"].as_array().unwrap().iter();
    let mut completed_actions: Vec<&str> =
        actions.filter(|entry| entry["outcome"] == "done").map(|entry| entry["action"].as_str().unwrap()).collect();
    assert_eq!(completed_actions.pop(), Some("reset-vm on cp3"), "{verdict:#}");
    completed_actions.sort_unstable();
    assert_eq!(
        completed_actions,
        ["prioritise-vm on cp1", "prioritise-vm on cp2", "prioritise-vm on cp3"],
        "{verdict:#}"
    );
    assert!(verdict["ratio"].as_f64().unwrap() >= 10.0, "{verdict:#}");
}

#[test]
fn back_off_scenario_restarts_kubelet() {
    let (code, report) = rehearse(&["back-off"]);
    let verdict = &report["verdict"];
    assert_eq!((code, &report["model"], &verdict["ok"]), (0, &Value::Bool(true), &Value::Bool(true)), "{verdict:#}");
    let actions = verdict["actions"].as_array().unwrap();
    assert_eq!(actions.len(), 1, "{verdict:#}");
    assert_eq!(actions[0]["action"], "restart-service kubelet on cp1");
    assert!(verdict["ratio"].as_f64().unwrap() >= 5.0, "{verdict:#}");
    let lines = report["lines"].as_array().unwrap();
    let count = |source: &str, text: &str| {
        lines.iter().filter(|line| line["who"] == source && line["text"].as_str().unwrap().contains(text)).count()
    };
    assert_eq!((count("model", "BREAK"), count("model", "FIX "), count("model", "DO ")), (2, 1, 1));
    assert!(count("defib", "(SIMULATION)") == 1 && count("defib", " succeeded: ") == 1);
    // Evidence is collected from the two nodes that respond while quorum is lost, which changes nothing.
    for run in ["R-1", "R-2"] {
        assert_eq!(count("defib", &format!("decision  {run} quorum-lost on ")), 1, "{run}");
        assert_eq!(count("defib", &format!("run       {run} completed: ")), 1, "{run}");
    }
    assert_eq!(count("defib", "decision"), 3);
    // The first line names the directory.
    let (_, again) = rehearse(&["back-off"]);
    assert!(again["lines"].as_array().unwrap()[1..] == lines[1..], "the same seed gives the same output");
    assert_eq!(again["verdict"], *verdict);
}

#[test]
fn observe_mode_takes_no_action_and_matches_the_baseline() {
    let (code, report) = rehearse(&["incident-a", "--mode", "observe"]);
    let verdict = &report["verdict"];
    assert_eq!((code, verdict["actions"].as_array().unwrap().len()), (0, 0), "{verdict:#}");
    assert!(verdict["restored_ms"].as_u64().unwrap() > 60_000, "{verdict:#}");
    assert_eq!(verdict["restored_ms"], verdict["alone_restored_ms"]);
    assert_eq!(verdict["away_ms"], verdict["alone_away_ms"]);
    assert!(verdict["holds"]["authority"].as_u64().is_some_and(|times| times > 0), "{verdict:#}");
}

#[test]
fn cluster_is_healthy_again_after_a_cpu_shortage() {
    let (code, report) = rehearse(&["starve"]);
    assert_eq!((code, &report["verdict"]["now"]["state"]), (0, &Value::from("well")), "{:#}", report["verdict"]);
}

#[test]
fn incident_b_is_diagnosed_and_left_to_the_operator() {
    let (code, report) = rehearse(&["incident-b"]);
    let verdict = &report["verdict"];
    assert_eq!(code, 0, "{verdict:#}");
    assert_eq!(verdict["roots"][0]["finding"], "machine-memory-short", "{verdict:#}");
    let now = verdict["now"]["sentence"].as_str().unwrap();
    assert!(
        now.starts_with("The API is up")
            && now.contains(". There were ")
            && now.ends_with(" outages in the last 10 minutes."),
        "{verdict:#}"
    );
    assert_eq!(verdict["actions"], serde_json::json!([]), "no restart helps a machine that is too small");
    let advice = verdict["prevention"].as_str().unwrap();
    let usage = "At the last OOM kill, the API server used 1.5 GiB, etcd 0.4 GiB, ";
    assert!(advice.starts_with(&format!("Give cp1 more memory (3 GiB → 5 GiB). {usage}")), "{advice}");
    assert!(advice.contains("On pve1, run `qm set 101 --memory 5120`"), "{advice}");
    assert!(!verdict["open"].to_string().contains("oom-killed"), "more memory ends the kills: {verdict:#}");
    assert!(!verdict["open"].to_string().contains("vip-flapping"), "the failovers end with it: {verdict:#}");
    let blockers: u64 = verdict["holds"].as_object().unwrap().values().filter_map(Value::as_u64).sum();
    assert!(blockers > 5, "{verdict:#}");
    let lines = report["lines"].as_array().unwrap().iter().filter_map(|line| line["text"].as_str());
    let tokens = lines.flat_map(|text| text.split(|letter: char| !letter.is_alphanumeric() && letter != '-'));
    let incidents: BTreeSet<&str> = tokens.filter(|token| token.starts_with("I-")).collect();
    assert_eq!(incidents, BTreeSet::from(["I-1"]), "one cause is one incident, however often it returns");
}

#[test]
fn broken_playbook_is_reported_with_its_location() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("mine.yaml"), "name: mine\nwhen: { finding: apiserver-gone, for: 20s }\n").unwrap();
    let mut command = isolated_defib_command();
    command.args(["rehearse", "incident-a", "--speed", "max", "--playbooks"]).arg(dir.path());
    let (code, stdout, stderr) = run_to_completion(&mut command);
    assert_eq!((code, stdout.as_str()), (EXIT_USAGE, ""));
    assert!(stderr.contains("mine.yaml:2:18") && stderr.contains("apiserver-gone"), "{stderr}");
}

#[test]
fn rehearsal_journal_is_marked_as_simulated_and_refuses_probes_and_actions() {
    let dir = tempfile::tempdir().unwrap();
    let journal = dir.path().join("rehearsed");
    let name = journal.to_str().unwrap();
    let (code, report) = rehearse(&["kill-kubelet", "--journal", name]);
    assert_eq!((code, report["journal"].as_str()), (0, Some(name)), "{report:#}");
    let config = journal.join("defib.yaml");
    let defib =
        |arguments: &[&str]| run_to_completion(isolated_defib_command().arg("--config").arg(&config).args(arguments));
    for (arguments, expected) in [(["history"], 0), (["status"], 4)] {
        let (code, stdout, stderr) = defib(&arguments);
        assert!(stdout.contains("SIMULATION") && code == expected, "{arguments:?} {code}: {stdout}{stderr}");
    }
    for arguments in [["history", "--output", "json"], ["status", "--output", "json"]] {
        let value: Value = serde_json::from_str(&defib(&arguments).1).unwrap();
        assert_eq!(value["model"], true, "{arguments:?}");
    }
    // Commands that would probe or act report that there is no cluster, and send no request.
    let refused: [&[&str]; 6] = [
        &["check"],
        &["check", "--output", "json"],
        &["explain"],
        &["explain", "model", "--all", "--output", "json"],
        &["recover", "--dry-run"],
        &["recover", "--yes", "--playbook", "restart-kubelet", "--node", "cp1", "--output", "json"],
    ];
    let rows = || serde_json::from_str::<Value>(&defib(&["history", "--output", "json"]).1).unwrap();
    let before = rows();
    for arguments in refused {
        let (code, stdout, stderr) = defib(arguments);
        assert_eq!((code, stdout.as_str()), (EXIT_USAGE, ""), "{arguments:?}: {stderr}");
        for expected in ["SIMULATION", name, "no changes were made", "history", "defib rehearse"] {
            assert!(stderr.contains(expected), "{arguments:?} {expected}: {stderr}");
        }
        assert!(!stderr.contains("one-time check"), "{arguments:?}: {stderr}");
    }
    assert_eq!(rows(), before, "nothing was written");
    let (code, _, stderr) = defib(&["run"]);
    assert!(code == EXIT_USAGE && stderr.contains("belongs to a rehearsal"), "{code}: {stderr}");
    let (code, _, stderr) = run_isolated_defib(&["rehearse", "kill-kubelet", "--journal", name]);
    assert!(code == EXIT_USAGE && stderr.contains("is not empty"), "{code}: {stderr}");
}

#[test]
fn scenario_list_is_marked_simulated() {
    let (code, text, _) = run_isolated_defib(&["rehearse", "--list"]);
    assert!(code == 0 && text.starts_with("SIMULATION: ") && text.contains("\nincident-a "), "{text}");
    let (code, listed) = rehearse(&["--list"]);
    assert_eq!((code, &listed["model"]), (0, &Value::Bool(true)));
}

#[test]
fn kept_rehearsal_serves_like_a_daemon_and_is_marked_as_simulated() {
    let dir = tempfile::tempdir().unwrap();
    let journal = dir.path().join("rehearsed");
    let listen = format!("127.0.0.1:{}", crate::reserve_port());
    let mut command = isolated_defib_command();
    command.args(["rehearse", "vip-lost", "--speed", "max", "--keep", "--listen", &listen, "--journal"]).arg(&journal);
    let (_daemon, mut lines) = ChildGuard::spawn_with_stdout_lines(&mut command);
    let mut output = String::new();
    while let Some(Ok(line)) = lines.next() {
        output.push_str(&line);
        output.push('\n');
        if line.contains("The simulation continues") {
            break;
        }
    }
    assert!(
        collapse_whitespace(&output).contains("directly to an API server from") && output.contains(&listen),
        "{output}"
    );
    let config = journal.join("defib.yaml");
    for command in ["status", "explain"] {
        let (code, stdout, stderr) =
            run_to_completion(isolated_defib_command().arg("--config").arg(&config).arg(command));
        assert!(code == 0 && stdout.contains("SIMULATION"), "{command} {code}: {stdout}{stderr}");
    }
    let mut pause = isolated_defib_command();
    pause.arg("--config").arg(&config).args(["pause", "--reason", "a word", "--for", "1h", "--output", "json"]);
    let paused: Value = serde_json::from_str(&run_to_completion(&mut pause).1).unwrap();
    assert_eq!((&paused["model"], &paused["answer"]), (&Value::Bool(true), &Value::from("done")), "{paused:#}");
    let get = |path: &str| {
        let mut stream = std::net::TcpStream::connect(&listen).unwrap();
        write!(stream, "GET {path} HTTP/1.1\r\nHost: {listen}\r\nConnection: close\r\n\r\n").unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).unwrap();
        response
    };
    let page = get("/clusters/model");
    let metrics = get("/metrics");
    assert!(page.contains("id=\"model\"") && page.contains("SIMULATION: model"), "{page}");
    assert!(metrics.contains("\ndefib_model 1\n"), "{metrics}");
}

#[test]
fn status_looks_the_same_with_and_without_a_daemon() {
    // A node stays frozen, and a cluster is healthy again.
    for (scenario, headline) in
        [("back-off", "▼ DEGRADED (cluster \"model\""), ("vip-lost", "✓ HEALTHY (cluster \"model\"")]
    {
        let dir = tempfile::tempdir().unwrap();
        let mut command = isolated_defib_command();
        command.args(["rehearse", scenario, "--speed", "max", "--keep", "--journal"]).arg(dir.path().join("kept"));
        let (mut daemon, mut lines) = ChildGuard::spawn_with_stdout_lines(&mut command);
        assert!(lines.any(|line| line.unwrap().contains("The simulation continues")));
        let defib = |arguments: &[&str]| run_defib_in(&dir.path().join("kept"), arguments);
        // The reply arrives after all earlier rows are on disk.
        assert_eq!(defib(&["pause", "--reason", "racks", "--for", "1h"]).0, 0);
        let (_, with_daemon, _) = defib(&["status"]);
        daemon.0.kill().unwrap();
        daemon.0.wait().unwrap();
        let (code, without_daemon, _) = defib(&["status"]);
        assert!(code == EXIT_ERROR && without_daemon.starts_with("? The rehearsal has ended"), "{without_daemon}");
        assert!(with_daemon.contains(headline) && with_daemon.contains("PAUSED"), "{with_daemon}");
        // The daemon's own lines leave less room for the list of checks that could not run, which comes last.
        let mut from_journal = stable_status_lines(&without_daemon);
        let from_daemon = stable_status_lines(&with_daemon);
        let omitted = from_journal.split_off(from_daemon.len().min(from_journal.len()));
        assert_eq!(from_daemon, from_journal, "\n{with_daemon}\n{without_daemon}");
        let more = if from_daemon.iter().any(|line| line.starts_with("? ")) { "other " } else { "" };
        let notes_omission = with_daemon.contains(&format!("not shown: {more}skipped checks"));
        assert!(
            omitted.iter().all(|line| notes_omission && line.starts_with("? ")),
            "\n{with_daemon}\n{without_daemon}"
        );
    }
}

/// Returns the lines of `status` without those about the daemon, and without durations and times, which keep changing.
fn stable_status_lines(screen: &str) -> Vec<String> {
    // A wrapped line continues after at least four spaces, as further steps do.
    let screen = screen.replace("\n    ", " ");
    let daemon_prefixes = [
        "? The rehearsal",
        "  defib ",
        "Automatic repairs ",
        "For details, run",
        "For past events, run",
        "Last repair: ",
        "  … not shown",
    ];
    let lines = screen
        .lines()
        .filter(|line| !line.is_empty() && !daemon_prefixes.iter().any(|prefix| line.starts_with(prefix)));
    let strip_numbers = |line: &str| {
        let tokens = line.split_whitespace().filter(|token| !token.starts_with(|first: char| first.is_ascii_digit()));
        tokens.collect::<Vec<_>>().join(" ")
    };
    lines.map(strip_numbers).collect()
}

#[test]
fn an_outage_fits_on_a_terminal() {
    // Quorum and the VIP are lost, one machine is frozen, and defib has a plan.
    assert_fits_on_terminal(&["incident-a", "--mode", "observe"], &["status", "explain"]);
    // The VIP is lost, and it is too early to do anything.
    assert_fits_on_terminal(&["vip-lost"], &["status", "recover", "explain"]);
}

#[test]
fn explain_omits_recommendations_to_fit_during_an_outage() {
    let dir = tempfile::tempdir().unwrap();
    let mut command = isolated_defib_command();
    command.args(["rehearse", "incident-a", "--mode", "observe", "--speed", "5", "--journal"]).arg(dir.path());
    let _daemon = ChildGuard(command.stdin(Stdio::null()).stdout(Stdio::null()).spawn().unwrap());
    let explain = |flags: &[&str]| run_defib_in(dir.path(), &[&["explain"], flags].concat()).1;
    wait_until("the rehearsal has written its configuration", || dir.path().join("defib.yaml").exists());
    wait_until("a recommendation is omitted", || {
        let screen = explain(&[]);
        assert!(screen.lines().count() <= 100, "{screen}");
        screen.contains("(use --all)") && screen.contains("[vip-lost]") && !screen.contains("[voters-share-host]")
    });
    let screen = explain(&["--all"]);
    assert!(screen.contains("[voters-share-host]") && !screen.contains("not shown"), "{screen}");
}

fn assert_fits_on_terminal(arguments: &[&str], commands: &[&str]) {
    let dir = tempfile::tempdir().unwrap();
    let journal = dir.path().join("rehearsed");
    let mut command = isolated_defib_command();
    command.arg("rehearse").args(arguments).args(["--speed", "10", "--journal"]).arg(&journal);
    let (_daemon, lines) = ChildGuard::spawn_with_stdout_lines(&mut command);
    let mut transcript = String::new();
    for line in lines.map_while(Result::ok) {
        transcript.push_str(&format!("{line}\n"));
        if line.contains("detected that the Kubernetes API is unreachable") {
            break;
        }
    }
    let fits = |text: &str| text.lines().all(|line| line.chars().count() <= 80) && !text.contains('\u{1b}');
    assert!(fits(&transcript) && !transcript.contains("(playbook"), "{transcript}");
    let config = journal.join("defib.yaml");
    for command in commands {
        let (flag, expected, max_lines) = match *command {
            "recover" => (Some("--dry-run"), 3, 24),
            "explain" => (None, 1, 100),
            _ => (None, 1, 24),
        };
        let (code, stdout, stderr) =
            run_to_completion(isolated_defib_command().arg("--config").arg(&config).arg(command).args(flag));
        assert_eq!(code, expected, "{command}: {stdout}{stderr}");
        assert!(fits(&stdout) && stdout.lines().count() <= max_lines, "{command}: {stdout}");
        assert!(
            stdout.contains("✗ OUTAGE (cluster \"model\", ") && stdout.contains("  why     "),
            "{command}: {stdout}"
        );
        if *command == "recover" {
            let hint = "is blocked until its waiting period ends. To skip the wait, add --skip-wait";
            assert!(collapse_whitespace(&stdout).contains(hint), "{stdout}");
        }
    }
}

#[test]
fn halted_vms_are_repaired_through_the_hypervisor() {
    let cases = [("vm-stopped", "start-vm"), ("vm-paused", "resume-vm"), ("vm-frozen", "reset-vm")];
    for (scenario, action) in cases {
        let (code, report) = rehearse(&[scenario]);
        let actions = report["verdict"]["actions"].as_array().unwrap();
        assert_eq!((code, actions.len()), (0, 1), "{scenario}: {report}");
        assert_eq!(
            (&actions[0]["action"], &actions[0]["outcome"]),
            (&format!("{action} on cp1").into(), &"done".into()),
            "{scenario}: {report}"
        );
    }
    let (code, report) = rehearse(&["vm-stopped-by-person"]);
    assert_eq!((code, &report["verdict"]["actions"]), (0, &serde_json::json!([])), "{report}");
}

#[test]
fn every_scenario_gets_expected_repairs() {
    let (_, listed) = rehearse(&["--list"]);
    let scenarios: Vec<String> = listed["stories"]
        .as_array()
        .unwrap()
        .iter()
        .map(|scenario| scenario["story"].as_str().unwrap().to_owned())
        .collect();
    assert!(scenarios.len() > 40, "{scenarios:?}");
    let pending = Mutex::new(scenarios.iter());
    let verdicts = Mutex::new(BTreeMap::new());
    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().map_or(2, usize::from) {
            scope.spawn(|| {
                while let Some(scenario) = { pending.lock().unwrap().next() } {
                    let (code, report) = rehearse(&[scenario]);
                    verdicts.lock().unwrap().insert(scenario.clone(), (code, report["verdict"].clone()));
                }
            });
        }
    });
    let verdicts = verdicts.into_inner().unwrap();
    let failed: Vec<_> = verdicts.iter().filter(|(_, (code, _))| *code != 0).collect();
    assert!(failed.is_empty() && verdicts.len() == scenarios.len(), "{failed:#?}");
    let completed_actions = |scenario: &str| -> Vec<&str> {
        let actions = verdicts[scenario].1["actions"].as_array().unwrap().iter();
        actions.filter(|entry| entry["outcome"] == "done").map(|entry| entry["action"].as_str().unwrap()).collect()
    };
    assert_eq!(completed_actions("wedge-kubelet"), ["restart-service kubelet on cp1"]);
    assert_eq!(completed_actions("lose-pods"), ["restart-service kubelet on cp2", "reboot-node default on cp2"]);
    assert_eq!(completed_actions("hang-runtime"), ["reboot-node default on cp2"]);
    assert!(
        matches!(&completed_actions("vip-lost")[..], [entry] if entry.starts_with("restart-container kube-vip on cp"))
    );
    let restored_ms = |scenario: &str| verdicts[scenario].1["restored_ms"].as_u64().unwrap();
    assert!((75_000..110_000).contains(&restored_ms("vip-lost")), "{}", verdicts["vip-lost"].1);
    // Only one agent of three is killed: the others take over the address, and no repair is needed.
    assert!(
        completed_actions("kill-vip-agent").is_empty() && restored_ms("kill-vip-agent") < 30_000,
        "{}",
        verdicts["kill-vip-agent"].1
    );
}

#[test]
fn dashboard_streams_updates_during_outage() {
    let listen = format!("127.0.0.1:{}", crate::reserve_port());
    // At 40x speed, more changes between two heartbeats than in a real outage.
    let mut command = isolated_defib_command();
    command.args(["rehearse", "incident-b", "--speed", "40", "--listen", &listen]);
    let (_daemon, mut lines) = ChildGuard::spawn_with_stdout_lines(&mut command);
    assert!(lines.any(|line| line.unwrap().contains("Simulation dashboard: ")));
    let drain = std::thread::spawn(move || lines.count());
    let mut stream = std::net::TcpStream::connect(&listen).unwrap();
    // HTTP/1.0 avoids chunked encoding.
    write!(stream, "GET /events?cluster=model HTTP/1.0\r\nHost: {listen}\r\n\r\n").unwrap();
    let mut response = Vec::new();
    // The stream ends with the rehearsal.
    let _ = stream.read_to_end(&mut response);
    drain.join().unwrap();
    let events = String::from_utf8_lossy(&response);
    // A page receives one heartbeat per second, along with the parts that changed.
    let beats = events.matches("event: beat").count();
    let parts = events.matches("event: parts").count();
    assert!(beats >= 5 && parts >= 5 && events.contains("<main class=\"outage\""), "{beats} {parts}");
}

#[test]
fn a_node_that_only_defib_cannot_reach_is_left_alone() {
    let (code, report) = rehearse(&["hide-node"]);
    assert_eq!((code, report["verdict"]["actions"].as_array().unwrap().len()), (0, 0), "{:#}", report["verdict"]);
    assert!(report["lines"].to_string().contains("vip-hidden"), "{report:#}");
}

#[test]
fn default_scenario_is_incident_a_and_mode_ask_waits_for_approval() {
    let (code, report) = rehearse(&["--mode", "ask"]);
    assert_eq!((code, report["story"].as_str(), report["mode"].as_str()), (0, Some("incident-a"), Some("ask")));
    assert!(
        report["verdict"]["actions"] == serde_json::json!([]) && report["lines"].to_string().contains(" for approval")
    );
}

#[test]
fn printed_approve_command_works_verbatim() {
    // At this speed the whole scenario would be over before the command is typed.
    let mut command = isolated_defib_command();
    command.args(["rehearse", "vip-lost", "--mode", "ask", "--speed", "100000"]);
    let (mut child, lines) = ChildGuard::spawn_with_stdout_lines(&mut command);
    let mut lines = lines.map(Result::unwrap);
    let printed = lines.find(|line| line.contains(" approve R-")).unwrap();
    let run_in_shell = |line: &str| {
        run_to_completion(Command::new("sh").args(["-c", &format!("defib() {{ \"$0\" \"$@\"; }}; {line}"), DEFIB_BIN]))
    };
    // Suggested steps name `check`, which cannot probe a simulation.
    let (code, text, _) = run_in_shell(&format!("{} check", printed.split(" approve ").next().unwrap()));
    assert!(code == EXIT_OUTAGE && text.contains("SIMULATION") && text.contains("OUTAGE"), "{text}");
    let (code, text, stderr) = run_in_shell(&printed);
    assert_eq!(code, 0, "{text}{stderr}");
    let rest = collapse_whitespace(&lines.collect::<Vec<_>>().join(" "));
    assert!(rest.contains("restarted kube-vip on cp") && !rest.contains("tested only in simulation"), "{rest}");
    assert!(child.0.wait().unwrap().success());
}

#[test]
fn scenarios_are_grouped_by_symptom() {
    let (_, listed) = rehearse(&["--list"]);
    let scenarios = listed["stories"].as_array().unwrap();
    let mut groups: Vec<&str> = scenarios.iter().map(|entry| entry["looks"].as_str().unwrap()).collect();
    groups.dedup();
    assert_eq!(groups, ["down", "flapping", "refused", "brief", "unnoticed"]);
    let symptom_group =
        |name: &str| scenarios.iter().find(|entry| entry["story"] == name).unwrap()["looks"].as_str().unwrap();
    assert_eq!(["incident-a", "incident-b", "wrong-clock"].map(symptom_group), ["down", "flapping", "unnoticed"]);
}

#[test]
fn a_summary_names_what_defib_saw_or_could_not_check_even_without_an_incident() {
    for (scenario, cause) in
        [("wrong-clock", "root cause the clock on cp1"), ("hypervisor-hung", "defib could not run the host-busy check")]
    {
        let (_, text, _) = run_isolated_defib(&["rehearse", scenario, "--speed", "max"]);
        assert!(collapse_whitespace(&text).contains(cause), "{text}");
    }
}
