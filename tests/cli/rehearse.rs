//! Rehearsals, as people and programs meet them: what must be told, that the same seed tells the same, that watching
//! changes nothing, and that every reader of a model says that it is one.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{Read, Write};
use std::process::{Command, Stdio};
use std::sync::Mutex;

use serde_json::Value;

use super::{DEFIB, Daemon, said};

/// A rehearsal as fast as it goes, as JSON.
fn rehearse(arguments: &[&str]) -> (i32, Value) {
    let mut command = Command::new(DEFIB);
    command.arg("rehearse").args(arguments).args(["--speed", "max", "--output", "json"]).stdin(Stdio::null());
    let (code, said, complained) = said(command.output().unwrap());
    let value = serde_json::from_str(&said).unwrap_or_else(|error| panic!("{error}: {said}{complained}"));
    (code, value)
}

#[test]
fn incident_a_is_rehearsed_its_host_named_and_its_machines_helped_there() {
    let (code, told) = rehearse(&["incident-a"]);
    let verdict = &told["verdict"];
    assert_eq!((code, &verdict["ok"]), (0, &Value::Bool(true)), "{verdict:#}");
    // What it does to etcd may be seen before it is.
    let root = verdict["roots"].as_array().unwrap().iter().find(|root| root["finding"] == "host-starved");
    assert!(root.unwrap()["after_ms"].as_u64().unwrap() < 30_000, "{verdict:#}");
    let actions = verdict["actions"].as_array().unwrap().iter();
    let mut done: Vec<&str> =
        actions.filter(|one| one["outcome"] == "done").map(|one| one["action"].as_str().unwrap()).collect();
    assert_eq!(done.pop(), Some("reset-vm on cp3"), "{verdict:#}");
    done.sort_unstable();
    assert_eq!(done, ["prioritise-vm on cp1", "prioritise-vm on cp2", "prioritise-vm on cp3"], "{verdict:#}");
    assert!(verdict["ratio"].as_f64().unwrap() >= 10.0, "{verdict:#}");
}

#[test]
fn the_labs_first_drill_is_rehearsed_and_one_kubelet_restarted() {
    let (code, told) = rehearse(&["back-off"]);
    let verdict = &told["verdict"];
    assert_eq!((code, &told["model"], &verdict["ok"]), (0, &Value::Bool(true), &Value::Bool(true)), "{verdict:#}");
    let actions = verdict["actions"].as_array().unwrap();
    assert_eq!(actions.len(), 1, "{verdict:#}");
    assert_eq!(actions[0]["action"], "restart-service kubelet on cp2");
    assert!(verdict["ratio"].as_f64().unwrap() >= 5.0, "{verdict:#}");
    let lines = told["lines"].as_array().unwrap();
    let of = |who: &str, text: &str| {
        lines.iter().filter(|line| line["who"] == who && line["text"].as_str().unwrap().contains(text)).count()
    };
    assert_eq!((of("model", "BREAK"), of("model", "MEND"), of("model", "DO ")), (2, 1, 1));
    assert!(of("defib", "a MODEL") == 1 && of("defib", " recovered") == 1);
    // The two that answer while quorum is lost are asked for evidence, and that changes nothing.
    assert!(of("defib", " quorum-lost on ") == 2 && of("defib", " told: ") == 2 && of("defib", "decision") == 3);
    // The first line names the folder.
    let again = rehearse(&["back-off"]).1;
    assert!(again["lines"].as_array().unwrap()[1..] == lines[1..], "the same seed tells the same");
    assert_eq!(again["verdict"], *verdict);
}

#[test]
fn mode_observe_does_nothing_and_the_cluster_fares_as_it_does_alone() {
    let (code, told) = rehearse(&["incident-a", "--mode", "observe"]);
    let verdict = &told["verdict"];
    assert_eq!((code, verdict["actions"].as_array().unwrap().len()), (0, 0), "{verdict:#}");
    assert!(verdict["restored_ms"].as_u64().unwrap() > 60_000, "{verdict:#}");
    assert_eq!(verdict["restored_ms"], verdict["alone_restored_ms"]);
    assert_eq!(verdict["away_ms"], verdict["alone_away_ms"]);
    assert!(verdict["holds"]["authority"].as_u64().is_some_and(|times| times > 0), "{verdict:#}");
}

#[test]
fn incident_b_is_diagnosed_and_left_to_a_person_within_the_limits() {
    let (code, told) = rehearse(&["incident-b"]);
    let verdict = &told["verdict"];
    assert_eq!(code, 0, "{verdict:#}");
    assert_eq!(verdict["roots"][0]["finding"], "machine-memory-short", "{verdict:#}");
    let now = verdict["now"]["sentence"].as_str().unwrap();
    assert!(now.starts_with("People can use the cluster. There were ") && now.contains(" outages "), "{verdict:#}");
    assert_eq!(verdict["actions"], serde_json::json!([]), "no restart helps a machine that is too small");
    let advice = verdict["prevention"].as_str().unwrap();
    assert!(advice.starts_with("Give cp1 more memory, 3 GiB → 5 GiB: API server 1.5, etcd 0.4, "), "{advice}");
    assert!(advice.contains("On pve1: `qm set 101 --memory 5120`"), "{advice}");
    assert!(!verdict["open"].to_string().contains("oom-killed"), "more memory ends the kills: {verdict:#}");
    let holds: u64 = verdict["holds"].as_object().unwrap().values().filter_map(Value::as_u64).sum();
    assert!(holds > 5, "{verdict:#}");
    let lines = told["lines"].as_array().unwrap().iter().filter_map(|line| line["text"].as_str());
    let words = lines.flat_map(|text| text.split(|letter: char| !letter.is_alphanumeric() && letter != '-'));
    let incidents: BTreeSet<&str> = words.filter(|word| word.starts_with("I-")).collect();
    assert_eq!(incidents, BTreeSet::from(["I-1"]), "one cause is one incident, however often it returns");
}

#[test]
fn a_rehearsal_with_a_broken_playbook_says_where() {
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("mine.yaml"), "name: mine\nwhen: { finding: apiserver-gone, for: 20s }\n")
        .unwrap();
    let mut command = Command::new(DEFIB);
    command.args(["rehearse", "incident-a", "--speed", "max", "--playbooks"]).arg(folder.path());
    let (code, said, complained) = said(command.output().unwrap());
    assert_eq!((code, said.as_str()), (2, ""));
    assert!(complained.contains("mine.yaml:2:18") && complained.contains("apiserver-gone"), "{complained}");
}

#[test]
fn what_reads_a_rehearsals_journal_says_that_it_is_a_model_and_nothing_runs_on_it() {
    let folder = tempfile::tempdir().unwrap();
    let journal = folder.path().join("rehearsed");
    let name = journal.to_str().unwrap();
    let (code, told) = rehearse(&["kill-kubelet", "--journal", name]);
    assert_eq!((code, told["journal"].as_str()), (0, Some(name)), "{told:#}");
    let config = journal.join("defib.yaml");
    let defib = |arguments: &[&str]| {
        let mut command = Command::new(DEFIB);
        said(command.arg("--config").arg(&config).args(arguments).stdin(Stdio::null()).output().unwrap())
    };
    for (arguments, expected) in [(["history"], 0), (["status"], 4)] {
        let (code, said, complained) = defib(&arguments);
        assert!(said.contains("MODEL") && code == expected, "{arguments:?} {code}: {said}{complained}");
    }
    for arguments in [["history", "--output", "json"], ["status", "--output", "json"]] {
        let value: Value = serde_json::from_str(&defib(&arguments).1).unwrap();
        assert_eq!(value["model"], true, "{arguments:?}");
    }
    // What would look for itself, or act, says that there is nobody, and asks nobody.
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
        let (code, said, complained) = defib(arguments);
        assert_eq!((code, said.as_str()), (2, ""), "{arguments:?}: {complained}");
        for word in ["MODEL", name, "nothing is done", "history", "defib rehearse"] {
            assert!(complained.contains(word), "{arguments:?} {word}: {complained}");
        }
        assert!(!complained.contains("one look"), "{arguments:?}: {complained}");
    }
    assert_eq!(rows(), before, "nothing was written");
    let (code, _, complained) = defib(&["run"]);
    assert!(code == 2 && complained.contains("a rehearsal's"), "{code}: {complained}");
    let (code, _, complained) = said(
        Command::new(DEFIB)
            .args(["rehearse", "kill-kubelet", "--journal", name])
            .stdin(Stdio::null())
            .output()
            .unwrap(),
    );
    assert!(code == 2 && complained.contains("is not empty"), "{code}: {complained}");
}

#[test]
fn what_can_be_rehearsed_is_said_to_be_a_model() {
    let (code, text, _) = said(Command::new(DEFIB).args(["rehearse", "--list"]).output().unwrap());
    assert!(code == 0 && text.starts_with("MODEL: ") && text.contains("\nincident-a "), "{text}");
    let (code, listed) = rehearse(&["--list"]);
    assert_eq!((code, &listed["model"]), (0, &Value::Bool(true)));
}

#[test]
fn a_rehearsal_that_goes_on_answers_as_a_daemon_does_and_says_that_it_is_a_model() {
    let folder = tempfile::tempdir().unwrap();
    let journal = folder.path().join("rehearsed");
    let free = format!("127.0.0.1:{}", crate::reserve_port());
    let mut child = Command::new(DEFIB)
        .args(["rehearse", "vip-lost", "--speed", "max", "--keep", "--listen", &free, "--journal"])
        .arg(&journal)
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut told = String::new();
    let mut lines = std::io::BufRead::lines(std::io::BufReader::new(child.stdout.take().unwrap()));
    while let Some(Ok(line)) = lines.next() {
        told.push_str(&line);
        told.push('\n');
        if line.contains("it goes on") {
            break;
        }
    }
    let _daemon = Daemon(child);
    assert!(
        told.split_whitespace().collect::<Vec<_>>().join(" ").contains("named a node whose API worked")
            && told.contains(&free),
        "{told}"
    );
    let config = journal.join("defib.yaml");
    for command in ["status", "explain"] {
        let mut asking = Command::new(DEFIB);
        let (code, said, complained) = said(asking.arg("--config").arg(&config).arg(command).output().unwrap());
        assert!(code == 0 && said.contains("MODEL"), "{command} {code}: {said}{complained}");
    }
    let mut pausing = Command::new(DEFIB);
    pausing.arg("--config").arg(&config).args(["pause", "--reason", "a word", "--for", "1h", "--output", "json"]);
    let paused: Value = serde_json::from_str(&said(pausing.output().unwrap()).1).unwrap();
    assert_eq!((&paused["model"], &paused["answer"]), (&Value::Bool(true), &Value::from("done")), "{paused:#}");
    let get = |path: &str| {
        let mut stream = std::net::TcpStream::connect(&free).unwrap();
        write!(stream, "GET {path} HTTP/1.1\r\nHost: {free}\r\nConnection: close\r\n\r\n").unwrap();
        let mut said = String::new();
        stream.read_to_string(&mut said).unwrap();
        said
    };
    let (page, figures) = (get("/clusters/model"), get("/metrics"));
    assert!(page.contains("id=\"model\"") && page.contains("MODEL model"), "{page}");
    assert!(figures.contains("\ndefib_model 1\n"), "{figures}");
}

#[test]
fn status_looks_the_same_with_and_without_a_daemon() {
    // A node stays frozen, and a cluster is healthy again.
    for (story, first) in [("back-off", "▼ DEGRADED model"), ("vip-lost", "✓ HEALTHY model")] {
        let folder = tempfile::tempdir().unwrap();
        let mut command = Command::new(DEFIB);
        command.args(["rehearse", story, "--speed", "max", "--keep", "--journal"]).arg(folder.path().join("kept"));
        let mut daemon = Daemon(command.stdin(Stdio::null()).stdout(Stdio::piped()).spawn().unwrap());
        let mut lines = std::io::BufRead::lines(std::io::BufReader::new(daemon.0.stdout.take().unwrap()));
        assert!(lines.any(|line| line.unwrap().contains("it goes on")));
        let defib = |arguments: &[&str]| {
            said(Command::new(DEFIB).args(arguments).current_dir(folder.path().join("kept")).output().unwrap())
        };
        // The answer comes when all rows before it are on the disk.
        assert_eq!(defib(&["pause", "--reason", "racks", "--for", "1h"]).0, 0);
        let with = defib(&["status"]).1;
        daemon.0.kill().unwrap();
        daemon.0.wait().unwrap();
        let (code, without, _) = defib(&["status"]);
        assert!(code == 4 && without.starts_with("? the rehearsal is over"), "{without}");
        assert!(with.contains(first) && with.contains("PAUSED"), "{with}");
        assert_eq!(about_the_cluster(&with), about_the_cluster(&without), "\n{with}\n{without}");
    }
}

/// The lines of `status` without those about the daemon, and without durations and times, which go on.
fn about_the_cluster(screen: &str) -> Vec<String> {
    // A line that is wrapped goes on behind at least four blanks, as further steps do.
    let screen = screen.replace("\n    ", " ");
    let of_daemon = ["? the rehearsal", "  defib ", "defib runs", "MORE", "last: ", "  … not shown"];
    let lines = screen.lines().filter(|line| !line.is_empty() && !of_daemon.iter().any(|own| line.starts_with(own)));
    let words = |line: &str| {
        let words = line.split_whitespace().filter(|word| !word.starts_with(|first: char| first.is_ascii_digit()));
        words.collect::<Vec<_>>().join(" ")
    };
    lines.map(words).collect()
}

#[test]
fn an_outage_fits_on_a_terminal() {
    // Quorum and the virtual address are lost, one machine is frozen, and defib has a plan.
    fits_on_a_terminal(&["incident-a", "--mode", "observe"], &["status", "explain"]);
    // The virtual address is lost, and it is too early to do anything.
    fits_on_a_terminal(&["vip-lost"], &["status", "recover", "explain"]);
}

fn fits_on_a_terminal(arguments: &[&str], commands: &[&str]) {
    let folder = tempfile::tempdir().unwrap();
    let journal = folder.path().join("rehearsed");
    let mut child = Command::new(DEFIB)
        .arg("rehearse")
        .args(arguments)
        .args(["--speed", "30", "--journal"])
        .arg(&journal)
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let lines = std::io::BufRead::lines(std::io::BufReader::new(child.stdout.take().unwrap()));
    let _daemon = Daemon(child);
    let mut story = String::new();
    for line in lines.map_while(Result::ok) {
        story.push_str(&format!("{line}\n"));
        if line.contains("sees that the API cannot be reached") {
            break;
        }
    }
    let fits = |text: &str| text.lines().all(|line| line.chars().count() <= 80) && !text.contains('\u{1b}');
    assert!(fits(&story) && !story.contains("cannot run "), "{story}");
    let config = journal.join("defib.yaml");
    for command in commands {
        let (more, expected, most) = match *command {
            "recover" => (Some("--dry-run"), 3, 24),
            "explain" => (None, 1, 100),
            _ => (None, 1, 24),
        };
        let mut asking = Command::new(DEFIB);
        let asked = asking.arg("--config").arg(&config).arg(command).args(more).output();
        let (code, said, complained) = said(asked.unwrap());
        assert_eq!(code, expected, "{command}: {said}{complained}");
        assert!(fits(&said) && said.lines().count() <= most, "{command}: {said}");
        assert!(said.contains("✗ OUTAGE model for ") && said.contains("  why     "), "{command}: {said}");
    }
}

#[test]
fn what_stands_still_beneath_a_machine_is_mended_there() {
    let cases = [("vm-stopped", "start-vm"), ("vm-paused", "resume-vm"), ("vm-frozen", "reset-vm")];
    for (story, action) in cases {
        let (code, told) = rehearse(&[story]);
        let actions = told["verdict"]["actions"].as_array().unwrap();
        assert_eq!((code, actions.len()), (0, 1), "{story}: {told}");
        assert_eq!(
            (&actions[0]["action"], &actions[0]["outcome"]),
            (&format!("{action} on cp1").into(), &"done".into()),
            "{story}: {told}"
        );
    }
    let (code, told) = rehearse(&["vm-stopped-by-person"]);
    assert_eq!((code, &told["verdict"]["actions"]), (0, &serde_json::json!([])), "{told}");
}

#[test]
fn every_story_is_rehearsed_to_its_end_and_what_a_playbook_cures_is_cured_by_it() {
    let listed = rehearse(&["--list"]).1;
    let stories: Vec<String> =
        listed["stories"].as_array().unwrap().iter().map(|story| story["story"].as_str().unwrap().to_owned()).collect();
    assert!(stories.len() > 40, "{stories:?}");
    let left = Mutex::new(stories.iter());
    let told = Mutex::new(BTreeMap::new());
    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().map_or(2, usize::from) {
            scope.spawn(|| {
                while let Some(story) = { left.lock().unwrap().next() } {
                    let (code, said) = rehearse(&[story]);
                    told.lock().unwrap().insert(story.clone(), (code, said["verdict"].clone()));
                }
            });
        }
    });
    let told = told.into_inner().unwrap();
    let wrong: Vec<_> = told.iter().filter(|(_, (code, _))| *code != 0).collect();
    assert!(wrong.is_empty() && told.len() == stories.len(), "{wrong:#?}");
    let done = |story: &str| -> Vec<&str> {
        let actions = told[story].1["actions"].as_array().unwrap().iter();
        actions.filter(|one| one["outcome"] == "done").map(|one| one["action"].as_str().unwrap()).collect()
    };
    assert_eq!(done("wedge-kubelet"), ["restart-service kubelet on cp1"]);
    assert_eq!(done("lose-pods"), ["restart-service kubelet on cp2", "reboot-node default on cp2"]);
    assert_eq!(done("hang-runtime"), ["reboot-node default on cp2"]);
    assert!(matches!(&done("vip-lost")[..], [one] if one.starts_with("restart-container kube-vip on cp")));
    let back = |story: &str| told[story].1["restored_ms"].as_u64().unwrap();
    assert!((75_000..110_000).contains(&back("vip-lost")), "{}", told["vip-lost"].1);
    // One agent of three: the others take the address, and nothing has to be done.
    assert!(done("kill-vip-agent").is_empty() && back("kill-vip-agent") < 30_000, "{}", told["kill-vip-agent"].1);
}

#[test]
fn an_open_page_follows_an_outage() {
    let free = format!("127.0.0.1:{}", crate::reserve_port());
    // Forty virtual seconds pass in a real one: from beat to beat more changes than in an outage.
    let mut command = Command::new(DEFIB);
    command.args(["rehearse", "incident-b", "--speed", "40", "--listen", &free]);
    let mut child = Daemon(command.stdin(Stdio::null()).stdout(Stdio::piped()).spawn().unwrap());
    let mut lines = std::io::BufRead::lines(std::io::BufReader::new(child.0.stdout.take().unwrap()));
    assert!(lines.any(|line| line.unwrap().contains("the dashboard: ")));
    let telling = std::thread::spawn(move || lines.count());
    let mut stream = std::net::TcpStream::connect(&free).unwrap();
    // As HTTP/1.0 the body comes as it is.
    write!(stream, "GET /events?cluster=model HTTP/1.0\r\nHost: {free}\r\n\r\n").unwrap();
    let mut sent = Vec::new();
    // It ends with the rehearsal.
    let _ = stream.read_to_end(&mut sent);
    telling.join().unwrap();
    let read = String::from_utf8_lossy(&sent);
    // A page is sent a beat a second, and what has changed with it.
    let (beats, parts) = (read.matches("event: beat").count(), read.matches("event: parts").count());
    assert!(beats >= 5 && parts >= 5 && read.contains("<main class=\"outage\""), "{beats} {parts}");
}

#[test]
fn a_node_that_only_defib_cannot_reach_is_left_alone() {
    let (code, told) = rehearse(&["hide-node"]);
    assert_eq!((code, told["verdict"]["actions"].as_array().unwrap().len()), (0, 0), "{:#}", told["verdict"]);
    assert!(told["lines"].to_string().contains("vip-hidden"), "{told:#}");
}

#[test]
fn without_a_story_it_is_incident_a_and_in_mode_ask_nothing_runs_unless_it_is_approved() {
    let (code, told) = rehearse(&["--mode", "ask"]);
    assert_eq!((code, told["story"].as_str(), told["mode"].as_str()), (0, Some("incident-a"), Some("ask")));
    assert!(told["verdict"]["actions"] == serde_json::json!([]) && told["lines"].to_string().contains("proposed for"));
}

#[test]
fn an_approval_is_practised_with_the_command_as_it_is_printed() {
    // At this speed the whole story would be over before the command is typed.
    let mut command = Command::new(DEFIB);
    command.args(["rehearse", "vip-lost", "--mode", "ask", "--speed", "100000"]);
    let mut child = Daemon(command.stdin(Stdio::null()).stdout(Stdio::piped()).spawn().unwrap());
    let mut lines =
        std::io::BufRead::lines(std::io::BufReader::new(child.0.stdout.take().unwrap())).map(Result::unwrap);
    let printed = lines.find(|line| line.contains(" approve R-")).unwrap();
    let typed = |line: &str| {
        said(Command::new("sh").args(["-c", &format!("defib() {{ \"$0\" \"$@\"; }}; {line}"), DEFIB]).output().unwrap())
    };
    // Steps name `check`, which cannot look at a model.
    let (code, text, _) = typed(&format!("{} check", printed.split(" approve ").next().unwrap()));
    assert!(code == 1 && text.contains("MODEL") && text.contains("OUTAGE"), "{text}");
    let (code, text, complained) = typed(&printed);
    assert_eq!(code, 0, "{text}{complained}");
    let rest = lines.collect::<Vec<_>>().join(" ").split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(rest.contains("ran revive-vip on cp") && rest.contains("(an unproven playbook)"), "{rest}");
    assert!(child.0.wait().unwrap().success());
}

#[test]
fn stories_are_listed_by_what_people_notice() {
    let listed = rehearse(&["--list"]).1;
    let stories = listed["stories"].as_array().unwrap();
    let mut groups: Vec<&str> = stories.iter().map(|one| one["looks"].as_str().unwrap()).collect();
    groups.dedup();
    assert_eq!(groups, ["down", "flapping", "refused", "brief", "unnoticed"]);
    let looks = |name: &str| stories.iter().find(|one| one["story"] == name).unwrap()["looks"].as_str().unwrap();
    assert_eq!(["incident-a", "incident-b", "wrong-clock"].map(looks), ["down", "flapping", "unnoticed"]);
}

#[test]
fn a_summary_names_what_defib_saw_or_could_not_check_even_without_an_incident() {
    for (story, cause) in [("wrong-clock", "cause the clock of cp1"), ("hypervisor-hung", "defib could not check")] {
        let (_, text, _) = said(Command::new(DEFIB).args(["rehearse", story, "--speed", "max"]).output().unwrap());
        assert!(text.split_whitespace().collect::<Vec<_>>().join(" ").contains(cause), "{text}");
    }
}
