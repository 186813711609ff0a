//! What people's scripts, boards and configurations rest on, one fact a line: commands, flags, defaults, keys, JSON,
//! metrics, findings, playbooks, file names. What was released must still be there.
//!
//! `tests/older/COMMIT/surface.txt` is what the program at that commit had; a fault that was corrected since stands in
//! `tests/older/corrected.txt`, with its reason. The program is asked as people ask it, so that a released one can be
//! asked, too: `SURFACE_OF=PROGRAM` writes its facts into the file that `SURFACE_TO` names. Left out: the words that
//! people read, and what a key means.

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use serde_json::Value;

use super::fake_apiserver::FakeApiServer;
use super::{DEFIB, Daemon, read, reserve_port};

type Facts = BTreeSet<String>;

/// The rehearsals in which most keys and metrics are there: with actions, and with advice alone.
const STORIES: [&[&str]; 3] =
    [&["incident-a"], &["incident-a", "--mode", "observe"], &["incident-b", "--mode", "observe"]];
/// Commands that are typed again and again meanwhile.
const TYPED: [&str; 8] = [
    "status",
    "explain",
    "history",
    "report",
    "evidence",
    "dashboard",
    "recover --dry-run --all",
    "pause --reason surface --for 1m",
];
/// Where the figures of a sentence are.
const SENTENCES: [&str; 3] = ["passed[].figures", "holds[].figures", "reason.figures"];
/// Some keys exist only at some moments. A new surface has only the keys that this many fast plays all show.
const SAVED_PLAYS: usize = 3;
const SAVED_SPEED: &str = "200";
/// The check plays each story once, and so much slower that it sees every such moment.
const CHECKED_SPEED: &str = "48";
/// A story takes less than a minute.
const STORY_WITHIN: Duration = Duration::from_secs(300);
/// Questions without a pause would slow the story down.
const ASKED_EVERY: Duration = Duration::from_millis(200);

/// A program whose facts are read, under its usual name.
struct Program {
    folder: tempfile::TempDir,
    path: PathBuf,
}

impl Program {
    fn new(file: &Path) -> Program {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("defib");
        std::os::unix::fs::symlink(file, &path).unwrap();
        Program { folder, path }
    }

    fn command(&self, words: &[&str]) -> Command {
        let mut command = Command::new(&self.path);
        command.args(words).current_dir(self.folder.path()).stdin(Stdio::null());
        command.env_remove("DEFIB_CONFIG").env_remove("DEFIB_LOG");
        command
    }

    fn says(&self, words: &[&str]) -> String {
        String::from_utf8_lossy(&self.command(words).output().unwrap().stdout).into_owned()
    }

    /// What does not depend on a moment.
    fn lasting(&self) -> Facts {
        let mut facts = Facts::new();
        self.help(&[], &mut facts);
        for (kind, words) in [("config", ["config", "schema"]), ("playbook", ["playbook", "schema"])] {
            let schema: Value = serde_json::from_str(&self.says(&words)).unwrap();
            keys(kind, &schema, &schema, "", &mut facts);
        }
        let listed = self.says(&["playbook", "list"]);
        let names = listed.lines().filter(|line| line.starts_with(|first: char| first.is_ascii_lowercase()));
        facts.extend(names.filter_map(|line| Some(format!("shipped {}", line.split_whitespace().next()?))));
        facts
    }

    /// A command's arguments and flags, and those of the commands below it.
    fn help(&self, words: &[&str], facts: &mut Facts) {
        let text = self.says(&[words, &["--help"]].concat());
        let name = [&["defib"], words].concat().join(" ");
        facts.insert(format!("command {name}"));
        let usage = text.split("Usage: ").nth(1).unwrap_or_default();
        let usage = usage.split("\n\n").next().unwrap_or_default().split_whitespace().skip(name.split(' ').count());
        facts.extend(usage.filter(|word| !["[OPTIONS]", "[COMMAND]", "<COMMAND>"].contains(word)).map(|word| {
            let kind = if word.starts_with('[') { "optional" } else { "argument" };
            format!("{kind} {name} {}", word.trim_matches(['[', ']', '<', '>', '.']))
        }));
        let options = text.split("\nOptions:\n").nth(1).unwrap_or_default();
        let mut flag = String::new();
        for line in options.lines().take_while(|line| line.is_empty() || line.starts_with(' ')) {
            let told = line.trim_start();
            let listed = |begin: &str| Some(told.strip_prefix(begin)?.trim_end_matches(']').to_owned());
            if told.starts_with('-') && told.contains("--") && !told.starts_with("- ") {
                flag = told.split("  ").next().unwrap_or_default().to_owned();
                facts.insert(format!("flag {name} {flag}"));
            } else if let Some(default) = listed("[default: ") {
                facts.insert(format!("default {name} {flag} {default}"));
            } else if let Some(values) = listed("[possible values: ") {
                facts.extend(values.split(", ").map(|value| format!("value {name} {flag} {value}")));
            } else if let Some((value, _)) = told.strip_prefix("- ").and_then(|rest| rest.split_once(':')) {
                facts.insert(format!("value {name} {flag} {value}"));
            }
        }
        let commands = text.split("\nCommands:\n").nth(1).unwrap_or_default();
        let lines = commands.lines().take_while(|line| line.starts_with(' '));
        let below = lines.filter_map(|line| line.strip_prefix("  ").filter(|rest| !rest.starts_with(' ')));
        for command in below.filter_map(|line| line.split_whitespace().next()).filter(|command| *command != "help") {
            self.help(&[words, &[command]].concat(), facts);
        }
    }

    /// Plays a rehearsal, and asks its daemon in every way until it ends.
    fn plays(&self, story: &[&str], speed: &str) -> Facts {
        let (port, journal) = (reserve_port(), tempfile::tempdir_in(self.folder.path()).unwrap());
        let (listen, kept) = (format!("127.0.0.1:{port}"), journal.path().join("kept"));
        let mut command = self.command(&["rehearse"]);
        command.args(story).args(["--speed", speed, "--output", "json", "--listen", &listen, "--journal"]).arg(&kept);
        let mut child = Daemon(command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap());
        let mut told = child.0.stdout.take().unwrap();
        let telling = std::thread::spawn(move || {
            let mut text = String::new();
            told.read_to_string(&mut text).map(|_| text)
        });
        let config = kept.join("defib.yaml").display().to_string();
        let (mut facts, began) = (Facts::new(), Instant::now());
        while child.0.try_wait().unwrap().is_none() {
            assert!(began.elapsed() < STORY_WITHIN, "{story:?} does not end");
            for line in TYPED.into_iter().chain(["resume"]) {
                let words: Vec<&str> = line.split(' ').collect();
                let said = self.says(&[&["--config", &config], &words[..], &["--output", "json"]].concat());
                json(&format!("{}:", words[0]), &said, &mut facts);
            }
            for path in ["status", "history", "clusters/model/plans"] {
                if let Some(body) = get(&listen, &format!("/api/v1/{path}"), &mut facts) {
                    json(&format!("/api/v1/{path}:"), &body, &mut facts);
                }
            }
            ["/", "/healthz", "/readyz"].iter().for_each(|path| drop(get(&listen, path, &mut facts)));
            metrics(&get(&listen, "/metrics", &mut facts).unwrap_or_default(), &mut facts);
            std::thread::sleep(ASKED_EVERY);
        }
        json("rehearse:", &telling.join().unwrap().unwrap(), &mut facts);
        files(&kept, &mut facts);
        facts
    }

    /// Looks at a cluster whose ports are closed, and watches it. A rehearsal has no API fallback and no snapshots.
    fn watches(&self) -> Facts {
        let folder = tempfile::tempdir_in(self.folder.path()).unwrap();
        let own = rcgen::generate_simple_self_signed(["surface".to_owned()]).unwrap();
        std::fs::write(folder.path().join("own.crt"), own.cert.pem()).unwrap();
        std::fs::write(folder.path().join("own.key"), own.signing_key.serialize_pem()).unwrap();
        let [listen, lifeline, apiserver, etcd, talos] = [(); 5].map(|()| reserve_port());
        let credential = "{ ca: own.crt, certificate: own.crt, key: own.key }";
        let text = format!(
            "listen: 127.0.0.1:{listen}\nclusters:\n  - name: prod\n    nodes: [{{ name: cp1, address: 127.0.0.1 }}]\n    \
             ports: {{ apiserver: {apiserver}, etcd: {etcd}, talos: {talos} }}\n    kubernetes: {credential}\n    \
             etcd: {credential}\n    lifeline: {{ listen: 127.0.0.1:{lifeline} }}\n    \
             snapshots: {{ folder: snapshots, every: 6h }}\n"
        );
        let config = folder.path().join("defib.yaml");
        std::fs::write(&config, text).unwrap();
        let config = config.display().to_string();
        let mut facts = Facts::new();
        json("check:", &self.says(&["--config", &config, "check", "--output", "json"]), &mut facts);
        let mut daemon = self.command(&["--config", &config, "run"]);
        let _daemon = Daemon(daemon.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap());
        super::await_that("the API fallback has its metrics", || {
            let listen = format!("127.0.0.1:{listen}");
            metrics(&get(&listen, "/metrics", &mut facts).unwrap_or_default(), &mut facts);
            facts.iter().any(|fact| fact.starts_with("metric defib_lifeline_listening"))
        });
        facts
    }

    /// Monitors an API server that fails, recovers and fails again. In no rehearsal does an incident reopen.
    fn reopens_an_incident(&self) -> Facts {
        let folder = tempfile::tempdir_in(self.folder.path()).unwrap();
        let own = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
        std::fs::write(folder.path().join("own.crt"), own.cert.pem()).unwrap();
        std::fs::write(folder.path().join("own.key"), own.signing_key.serialize_pem()).unwrap();
        let [listen, apiserver, etcd, talos] = [(); 4].map(|()| reserve_port());
        let text = format!(
            "listen: 127.0.0.1:{listen}\nclusters:\n  - name: prod\n    nodes: [{{ name: cp1, address: 127.0.0.1 }}]\n    \
             ports: {{ apiserver: {apiserver}, etcd: {etcd}, talos: {talos} }}\n    \
             kubernetes: {{ ca: own.crt, certificate: own.crt, key: own.key }}\n"
        );
        let config = folder.path().join("defib.yaml");
        std::fs::write(&config, text).unwrap();
        let (config, listen) = (config.display().to_string(), format!("127.0.0.1:{listen}"));
        let server = FakeApiServer::start(apiserver, &own, 500);
        let mut daemon = self.command(&["--config", &config, "run"]);
        let _daemon = Daemon(daemon.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap());
        let mut facts = Facts::new();
        let mut shows = |path: &str, text: &str| {
            super::await_that(text, || {
                let body = get(&listen, &format!("/api/v1/{path}"), &mut facts).unwrap_or_default();
                json(&format!("/api/v1/{path}:"), &body, &mut facts);
                body.contains(text)
            });
        };
        shows("history", "\"I-1\"");
        server.answer_with(200);
        shows("status", "\"incidents\":[]");
        server.answer_with(500);
        shows("status", "\"again\":");
        for command in ["status", "explain"] {
            json(&format!("{command}:"), &self.says(&["--config", &config, command, "--output", "json"]), &mut facts);
        }
        facts
    }

    /// All of it, one beside the other: they mostly wait.
    fn played(&self, speed: &str) -> Facts {
        std::thread::scope(|scope| {
            let plays = STORIES.map(|story| scope.spawn(move || self.plays(story, speed)));
            let watches = scope.spawn(|| self.watches());
            let reopens = scope.spawn(|| self.reopens_an_incident());
            plays.into_iter().chain([watches, reopens]).flat_map(|one| one.join().unwrap()).collect()
        })
    }
}

/// Keys with what they may hold, from a JSON Schema. A key that becomes required is a fact less.
fn keys(kind: &str, node: &Value, root: &Value, path: &str, facts: &mut Facts) {
    let target = node["$ref"].as_str().and_then(|place| root.pointer(place.trim_start_matches('#')));
    let node = target.unwrap_or(node);
    for one in ["anyOf", "oneOf", "allOf"].iter().filter_map(|key| node[key].as_array()).flatten() {
        keys(kind, one, root, path, facts);
    }
    let values = node["enum"].as_array().into_iter().flatten().chain(node.get("const"));
    facts.extend(values.map(|value| format!("{kind} {path} may be {value}")));
    if node["items"].is_object() {
        keys(kind, &node["items"], root, &format!("{path}[]"), facts);
    }
    for (key, one) in node["properties"].as_object().into_iter().flatten() {
        let path = format!("{path}.{key}");
        facts.insert(format!("{kind} {path}"));
        if !node["required"].as_array().into_iter().flatten().any(|name| name == key) {
            facts.insert(format!("{kind} {path} may be left out"));
        }
        keys(kind, one, root, &path, facts);
    }
    if node["additionalProperties"].is_object() {
        keys(kind, &node["additionalProperties"], root, &format!("{path}.*"), facts);
    }
}

/// Every key of a JSON document with its type. Null says nothing of the type.
fn json(place: &str, text: &str, facts: &mut Facts) {
    fn walk(value: &Value, path: &str, facts: &mut Facts) {
        let kind = match value {
            Value::Null => return,
            // The figures of a sentence, which differ with its words.
            Value::Object(_) if SENTENCES.iter().any(|end| path.ends_with(end)) => "object",
            Value::Object(fields) => {
                let is_name = |key: &str| key.starts_with("cp") || key.contains(['-', '.', ' ']);
                return fields.iter().for_each(|(key, one)| {
                    let key = if is_name(key) || path.ends_with(".holds") { "*" } else { key };
                    walk(one, &format!("{path}.{key}"), facts);
                });
            }
            Value::Array(all) => return all.iter().for_each(|one| walk(one, &format!("{path}[]"), facts)),
            Value::Bool(_) => "boolean",
            Value::Number(_) => "number",
            Value::String(_) => "text",
        };
        facts.insert(format!("json {path} {kind}"));
    }
    if let Ok(value) = serde_json::from_str(text) {
        walk(&value, place, facts);
    }
}

/// Each metric with its labels.
fn metrics(text: &str, facts: &mut Facts) {
    for line in text.lines().filter(|line| line.starts_with("defib")) {
        let (name, labels) = line.split_once('{').unwrap_or((line.split(' ').next().unwrap_or_default(), ""));
        let labels = labels.split("=\"").filter_map(|part| part.rsplit(['"', ',', '{']).next());
        let labels: Vec<&str> = labels.filter(|label| !label.is_empty() && !label.contains('}')).collect();
        facts.insert(format!("metric {name} {}", labels.join(",")).trim_end().to_owned());
    }
}

/// What is served at a path: the kind of its content, and the body.
fn get(address: &str, path: &str, facts: &mut Facts) -> Option<String> {
    let mut stream = std::net::TcpStream::connect(address).ok()?;
    stream.set_read_timeout(Some(STORY_WITHIN)).ok()?;
    write!(stream, "GET {path} HTTP/1.0\r\nHost: {address}\r\n\r\n").ok()?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).ok()?;
    let (head, body) = answer.split_once("\r\n\r\n")?;
    let kind =
        head.lines().find_map(|line| line.to_ascii_lowercase().strip_prefix("content-type: ").map(str::to_owned));
    facts.insert(format!("http {path} {}", kind?));
    Some(body.to_owned())
}

/// The names in a journal's folder.
fn files(folder: &Path, facts: &mut Facts) {
    for entry in std::fs::read_dir(folder).into_iter().flatten().flatten() {
        let name = entry.file_name().to_string_lossy().into_owned();
        let numbered = name.starts_with(|first: char| first.is_ascii_digit()) || name.contains("-I-");
        facts.extend((!numbered).then(|| format!("file journal/{name}")));
    }
}

fn older(file: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/older").join(file)
}

fn lines(text: &str) -> Facts {
    text.lines().filter(|line| !line.is_empty() && !line.starts_with('#')).map(str::to_owned).collect()
}

#[test]
fn what_was_released_is_still_there() {
    if let Some((program, to)) = std::env::var_os("SURFACE_OF").zip(std::env::var_os("SURFACE_TO")) {
        let program = Program::new(program.as_ref());
        // What is there in every play alone, so that the test does not depend on a moment.
        let plays = (0..SAVED_PLAYS).map(|_| program.played(SAVED_SPEED)).reduce(|all, one| &all & &one).unwrap();
        let facts: String = (&program.lasting() | &plays).iter().map(|fact| format!("{fact}\n")).collect();
        return std::fs::write(to, facts).unwrap();
    }
    let released = &lines(&read(&older("bdcaaef6/surface.txt"))) | &lines(&read(&older("d08f6dbb/surface.txt")));
    let corrected = read(&older("corrected.txt"));
    let corrected: Facts = corrected.lines().filter_map(|line| Some(line.split_once("  # ")?.0.to_owned())).collect();
    assert!(released.len() > 1_000, "only {} facts are known of what was released", released.len());
    assert!(corrected.is_subset(&released), "never released: {:#?}", &corrected - &released);
    let program = Program::new(DEFIB.as_ref());
    let facts = &program.lasting() | &program.played(CHECKED_SPEED);
    let gone = &(&released - &corrected) - &facts;
    assert!(gone.is_empty(), "released, and gone now (tests/older/corrected.txt lists corrected faults): {gone:#?}");
}
