//! The public surface that users' scripts, dashboards and configurations depend on, one fact per line: commands, flags,
//! defaults, keys, JSON, metrics, findings, playbooks, file names. Everything that was released must still exist.
//!
//! `tests/older/COMMIT/surface.txt` is the surface of the binary at that commit; bugs that were fixed since are listed
//! in `tests/older/corrected.txt`, with the reason. The binary is queried only through its public interfaces, so that a
//! released one can be queried too: `SURFACE_OF=PROGRAM` writes its facts into the file that `SURFACE_TO` names. Does
//! not cover human-readable text, or what a key means.

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use serde_json::Value;

use super::fake_apiserver::FakeApiServer;
use super::{ChildGuard, DEFIB_BIN, read_file, reserve_port};

type SurfaceFacts = BTreeSet<String>;

/// The rehearsals that show the most keys and metrics: with actions, and with advice alone.
const REHEARSAL_ARGS: [&[&str]; 3] =
    [&["incident-a"], &["incident-a", "--mode", "observe"], &["incident-b", "--mode", "observe"]];
/// Commands that are run repeatedly during a rehearsal.
const POLLED_COMMANDS: [&str; 8] = [
    "status",
    "explain",
    "history",
    "report",
    "evidence",
    "dashboard",
    "recover --dry-run --all",
    "pause --reason surface --for 1m",
];
/// The JSON paths of the values that are substituted into messages. Their keys are not stable.
const TEMPLATE_ARGUMENT_JSON_PATHS: [&str; 3] = ["passed[].figures", "holds[].figures", "reason.figures"];
/// Some keys exist only at some moments. A new baseline keeps only the keys seen in all of this many runs.
const BASELINE_RECORDING_RUNS: usize = 3;
const BASELINE_RECORDING_SPEEDUP: &str = "200";
/// The check runs each scenario once, slowly enough to see every such moment.
const BASELINE_CHECK_SPEEDUP: &str = "48";
/// A scenario takes less than a minute.
const REHEARSAL_TIMEOUT: Duration = Duration::from_secs(300);
/// Polling without a pause would slow the scenario down.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The binary whose surface is collected, linked under its usual name.
struct DefibBinary {
    dir: tempfile::TempDir,
    path: PathBuf,
}

impl DefibBinary {
    fn new(file: &Path) -> DefibBinary {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("defib");
        std::os::unix::fs::symlink(file, &path).unwrap();
        DefibBinary { dir, path }
    }

    fn command(&self, args: &[&str]) -> Command {
        let mut command = Command::new(&self.path);
        command.args(args).current_dir(self.dir.path()).stdin(Stdio::null());
        command.env_remove("DEFIB_CONFIG").env_remove("DEFIB_LOG");
        command
    }

    fn stdout_of(&self, args: &[&str]) -> String {
        String::from_utf8_lossy(&self.command(args).output().unwrap().stdout).into_owned()
    }

    /// Collects the facts that do not depend on timing.
    fn timing_independent_facts(&self) -> SurfaceFacts {
        let mut facts = SurfaceFacts::new();
        self.collect_help(&[], &mut facts);
        for (kind, args) in [("config", ["config", "schema"]), ("playbook", ["playbook", "schema"])] {
            let schema: Value = serde_json::from_str(&self.stdout_of(&args)).unwrap();
            collect_schema_keys(kind, &schema, &schema, "", &mut facts);
        }
        let listed = self.stdout_of(&["playbook", "list"]);
        let names = listed.lines().filter(|line| line.starts_with(|first: char| first.is_ascii_lowercase()));
        facts.extend(names.filter_map(|line| Some(format!("shipped {}", line.split_whitespace().next()?))));
        facts
    }

    /// Collects a command's arguments and flags, and those of its subcommands.
    fn collect_help(&self, args: &[&str], facts: &mut SurfaceFacts) {
        let text = self.stdout_of(&[args, &["--help"]].concat());
        let name = [&["defib"], args].concat().join(" ");
        facts.insert(format!("command {name}"));
        let usage = text.split("Usage: ").nth(1).unwrap_or_default();
        let usage = usage.split("\n\n").next().unwrap_or_default().split_whitespace().skip(name.split(' ').count());
        facts.extend(usage.filter(|token| !["[OPTIONS]", "[COMMAND]", "<COMMAND>"].contains(token)).map(|token| {
            let kind = if token.starts_with('[') { "optional" } else { "argument" };
            format!("{kind} {name} {}", token.trim_matches(['[', ']', '<', '>', '.']))
        }));
        let options = text.split("\nOptions:\n").nth(1).unwrap_or_default();
        let mut flag = String::new();
        for line in options.lines().take_while(|line| line.is_empty() || line.starts_with(' ')) {
            let trimmed = line.trim_start();
            let listed = |prefix: &str| Some(trimmed.strip_prefix(prefix)?.trim_end_matches(']').to_owned());
            if trimmed.starts_with('-') && trimmed.contains("--") && !trimmed.starts_with("- ") {
                flag = trimmed.split("  ").next().unwrap_or_default().to_owned();
                facts.insert(format!("flag {name} {flag}"));
            }
            if let Some((alias, _)) = trimmed.split_once("[alias: ").and_then(|(_, rest)| rest.split_once(']')) {
                facts.insert(format!("flag {name} {alias}"));
            }
            // The default follows a short description on the same line.
            if let Some((default, _)) = trimmed.split_once("[default: ").and_then(|(_, rest)| rest.split_once(']')) {
                facts.insert(format!("default {name} {flag} {default}"));
            } else if let Some(values) = listed("[possible values: ") {
                facts.extend(values.split(", ").map(|value| format!("value {name} {flag} {value}")));
            } else if let Some((value, _)) = trimmed.strip_prefix("- ").and_then(|rest| rest.split_once(':')) {
                facts.insert(format!("value {name} {flag} {value}"));
            }
        }
        let commands = text.split("\nCommands:\n").nth(1).unwrap_or_default();
        let lines = commands.lines().take_while(|line| line.starts_with(' '));
        let subcommands = lines.filter_map(|line| line.strip_prefix("  ").filter(|rest| !rest.starts_with(' ')));
        for command in
            subcommands.filter_map(|line| line.split_whitespace().next()).filter(|command| *command != "help")
        {
            self.collect_help(&[args, &[command]].concat(), facts);
        }
    }

    /// Runs a rehearsal, and queries its daemon through every interface until it ends.
    fn rehearsal_facts(&self, scenario_args: &[&str], speed: &str) -> SurfaceFacts {
        let port = reserve_port();
        let journal = tempfile::tempdir_in(self.dir.path()).unwrap();
        let listen = format!("127.0.0.1:{port}");
        let journal_dir = journal.path().join("kept");
        let mut command = self.command(&["rehearse"]);
        command
            .args(scenario_args)
            .args(["--speed", speed, "--output", "json", "--listen", &listen, "--journal"])
            .arg(&journal_dir);
        let mut child = ChildGuard(command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap());
        let mut pipe = child.0.stdout.take().unwrap();
        let reader = std::thread::spawn(move || {
            let mut text = String::new();
            pipe.read_to_string(&mut text).map(|_| text)
        });
        let config = journal_dir.join("defib.yaml").display().to_string();
        let mut facts = SurfaceFacts::new();
        let started = Instant::now();
        // The last round runs after the end, so that it sees the closed incident however slow the machine is.
        let mut has_ended = false;
        while !has_ended {
            has_ended = child.0.try_wait().unwrap().is_some();
            assert!(started.elapsed() < REHEARSAL_TIMEOUT, "{scenario_args:?} does not end");
            for line in POLLED_COMMANDS.into_iter().chain(["resume"]) {
                let args: Vec<&str> = line.split(' ').collect();
                let stdout = self.stdout_of(&[&["--config", &config], &args[..], &["--output", "json"]].concat());
                collect_json_keys(&format!("{}:", args[0]), &stdout, &mut facts);
            }
            for path in ["status", "history", "clusters/model/plans"] {
                if let Some(body) = get(&listen, &format!("/api/v1/{path}"), &mut facts) {
                    collect_json_keys(&format!("/api/v1/{path}:"), &body, &mut facts);
                }
            }
            ["/", "/healthz", "/readyz"].iter().for_each(|path| drop(get(&listen, path, &mut facts)));
            collect_metrics(&get(&listen, "/metrics", &mut facts).unwrap_or_default(), &mut facts);
            std::thread::sleep(POLL_INTERVAL);
        }
        collect_json_keys("rehearse:", &reader.join().unwrap().unwrap(), &mut facts);
        collect_file_names(&journal_dir, &mut facts);
        facts
    }

    /// Checks and monitors a cluster whose ports are closed. A rehearsal has no API fallback and no snapshots.
    fn closed_ports_facts(&self) -> SurfaceFacts {
        let dir = tempfile::tempdir_in(self.dir.path()).unwrap();
        let cert = rcgen::generate_simple_self_signed(["surface".to_owned()]).unwrap();
        std::fs::write(dir.path().join("own.crt"), cert.cert.pem()).unwrap();
        std::fs::write(dir.path().join("own.key"), cert.signing_key.serialize_pem()).unwrap();
        let [listen, fallback, apiserver, etcd, talos] = [(); 5].map(|()| reserve_port());
        let credential = "{ ca: own.crt, certificate: own.crt, key: own.key }";
        let text = format!(
            "listen: 127.0.0.1:{listen}\nclusters:\n  - name: prod\n    nodes: [{{ name: cp1, address: 127.0.0.1 }}]\n    \
             ports: {{ apiserver: {apiserver}, etcd: {etcd}, talos: {talos} }}\n    kubernetes: {credential}\n    \
             etcd: {credential}\n    lifeline: {{ listen: 127.0.0.1:{fallback} }}\n    \
             snapshots: {{ folder: snapshots, every: 6h }}\n"
        );
        let config = dir.path().join("defib.yaml");
        std::fs::write(&config, text).unwrap();
        let config = config.display().to_string();
        let mut facts = SurfaceFacts::new();
        collect_json_keys("check:", &self.stdout_of(&["--config", &config, "check", "--output", "json"]), &mut facts);
        let mut daemon = self.command(&["--config", &config, "run"]);
        let _daemon = ChildGuard(daemon.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap());
        super::wait_until("the API fallback has its metrics", || {
            let listen = format!("127.0.0.1:{listen}");
            collect_metrics(&get(&listen, "/metrics", &mut facts).unwrap_or_default(), &mut facts);
            facts.iter().any(|fact| fact.starts_with("metric defib_lifeline_listening"))
        });
        facts
    }

    /// Monitors an API server that fails, recovers and fails again. No rehearsal reopens an incident.
    fn reopened_incident_facts(&self) -> SurfaceFacts {
        let dir = tempfile::tempdir_in(self.dir.path()).unwrap();
        let cert = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
        std::fs::write(dir.path().join("own.crt"), cert.cert.pem()).unwrap();
        std::fs::write(dir.path().join("own.key"), cert.signing_key.serialize_pem()).unwrap();
        let [listen, apiserver, etcd, talos] = [(); 4].map(|()| reserve_port());
        let text = format!(
            "listen: 127.0.0.1:{listen}\nclusters:\n  - name: prod\n    nodes: [{{ name: cp1, address: 127.0.0.1 }}]\n    \
             ports: {{ apiserver: {apiserver}, etcd: {etcd}, talos: {talos} }}\n    \
             kubernetes: {{ ca: own.crt, certificate: own.crt, key: own.key }}\n"
        );
        let config = dir.path().join("defib.yaml");
        std::fs::write(&config, text).unwrap();
        let config = config.display().to_string();
        let listen = format!("127.0.0.1:{listen}");
        let server = FakeApiServer::start(apiserver, &cert, 500);
        let mut daemon = self.command(&["--config", &config, "run"]);
        let _daemon = ChildGuard(daemon.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap());
        let mut facts = SurfaceFacts::new();
        let mut await_text = |path: &str, text: &str| {
            super::wait_until(text, || {
                let body = get(&listen, &format!("/api/v1/{path}"), &mut facts).unwrap_or_default();
                collect_json_keys(&format!("/api/v1/{path}:"), &body, &mut facts);
                body.contains(text)
            });
        };
        await_text("history", "\"I-1\"");
        server.set_http_status(200);
        await_text("status", "\"incidents\":[]");
        server.set_http_status(500);
        await_text("status", "\"again\":");
        for command in ["status", "explain"] {
            collect_json_keys(
                &format!("{command}:"),
                &self.stdout_of(&["--config", &config, command, "--output", "json"]),
                &mut facts,
            );
        }
        facts
    }

    /// Collects all timing-dependent facts in parallel, since the collectors mostly wait.
    fn timing_dependent_facts(&self, speed: &str) -> SurfaceFacts {
        std::thread::scope(|scope| {
            let rehearsals =
                REHEARSAL_ARGS.map(|scenario_args| scope.spawn(move || self.rehearsal_facts(scenario_args, speed)));
            let closed_ports = scope.spawn(|| self.closed_ports_facts());
            let reopens = scope.spawn(|| self.reopened_incident_facts());
            rehearsals.into_iter().chain([closed_ports, reopens]).flat_map(|thread| thread.join().unwrap()).collect()
        })
    }
}

/// Collects keys and their allowed values from a JSON Schema. A key that becomes required loses a fact.
fn collect_schema_keys(kind: &str, node: &Value, root: &Value, path: &str, facts: &mut SurfaceFacts) {
    let target = node["$ref"].as_str().and_then(|pointer| root.pointer(pointer.trim_start_matches('#')));
    let node = target.unwrap_or(node);
    for child in ["anyOf", "oneOf", "allOf"].iter().filter_map(|key| node[key].as_array()).flatten() {
        collect_schema_keys(kind, child, root, path, facts);
    }
    let values = node["enum"].as_array().into_iter().flatten().chain(node.get("const"));
    facts.extend(values.map(|value| format!("{kind} {path} may be {value}")));
    if node["items"].is_object() {
        collect_schema_keys(kind, &node["items"], root, &format!("{path}[]"), facts);
    }
    for (key, child) in node["properties"].as_object().into_iter().flatten() {
        let path = format!("{path}.{key}");
        facts.insert(format!("{kind} {path}"));
        if !node["required"].as_array().into_iter().flatten().any(|name| name == key) {
            facts.insert(format!("{kind} {path} may be left out"));
        }
        collect_schema_keys(kind, child, root, &path, facts);
    }
    if node["additionalProperties"].is_object() {
        collect_schema_keys(kind, &node["additionalProperties"], root, &format!("{path}.*"), facts);
    }
}

/// Collects every key of a JSON document with its type. Null says nothing about the type.
fn collect_json_keys(prefix: &str, text: &str, facts: &mut SurfaceFacts) {
    fn walk(value: &Value, path: &str, facts: &mut SurfaceFacts) {
        let kind = match value {
            Value::Null => return,
            // Message values, which change with the wording.
            Value::Object(_) if TEMPLATE_ARGUMENT_JSON_PATHS.iter().any(|end| path.ends_with(end)) => "object",
            Value::Object(fields) => {
                let is_name = |key: &str| key.starts_with("cp") || key.contains(['-', '.', ' ']);
                return fields.iter().for_each(|(key, child)| {
                    let key = if is_name(key) || path.ends_with(".holds") { "*" } else { key };
                    walk(child, &format!("{path}.{key}"), facts);
                });
            }
            Value::Array(items) => return items.iter().for_each(|child| walk(child, &format!("{path}[]"), facts)),
            Value::Bool(_) => "boolean",
            Value::Number(_) => "number",
            Value::String(_) => "text",
        };
        facts.insert(format!("json {path} {kind}"));
    }
    if let Ok(value) = serde_json::from_str(text) {
        walk(&value, prefix, facts);
    }
}

/// Collects each metric with its labels.
fn collect_metrics(text: &str, facts: &mut SurfaceFacts) {
    for line in text.lines().filter(|line| line.starts_with("defib")) {
        let (name, labels) = line.split_once('{').unwrap_or((line.split(' ').next().unwrap_or_default(), ""));
        let labels = labels.split("=\"").filter_map(|part| part.rsplit(['"', ',', '{']).next());
        let labels: Vec<&str> = labels.filter(|label| !label.is_empty() && !label.contains('}')).collect();
        facts.insert(format!("metric {name} {}", labels.join(",")).trim_end().to_owned());
    }
}

/// Fetches a path, records its content type, and returns the body.
fn get(address: &str, path: &str, facts: &mut SurfaceFacts) -> Option<String> {
    let mut stream = std::net::TcpStream::connect(address).ok()?;
    stream.set_read_timeout(Some(REHEARSAL_TIMEOUT)).ok()?;
    write!(stream, "GET {path} HTTP/1.0\r\nHost: {address}\r\n\r\n").ok()?;
    let mut response = String::new();
    stream.read_to_string(&mut response).ok()?;
    let (head, body) = response.split_once("\r\n\r\n")?;
    let kind =
        head.lines().find_map(|line| line.to_ascii_lowercase().strip_prefix("content-type: ").map(str::to_owned));
    facts.insert(format!("http {path} {}", kind?));
    Some(body.to_owned())
}

/// Collects the file names in a journal directory.
fn collect_file_names(dir: &Path, facts: &mut SurfaceFacts) {
    for entry in std::fs::read_dir(dir).into_iter().flatten().flatten() {
        let name = entry.file_name().to_string_lossy().into_owned();
        let numbered = name.starts_with(|first: char| first.is_ascii_digit()) || name.contains("-I-");
        if !numbered {
            facts.insert(format!("file journal/{name}"));
        }
    }
}

fn released_baseline_path(file: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/older").join(file)
}

fn parse_facts(text: &str) -> SurfaceFacts {
    text.lines().filter(|line| !line.is_empty() && !line.starts_with('#')).map(str::to_owned).collect()
}

#[test]
fn released_interfaces_are_not_removed() {
    if let Some((binary, output_file)) = std::env::var_os("SURFACE_OF").zip(std::env::var_os("SURFACE_TO")) {
        let binary = DefibBinary::new(binary.as_ref());
        // Keeps only the facts of every run, so that the test does not depend on timing.
        let stable = std::iter::repeat_n(BASELINE_RECORDING_SPEEDUP, BASELINE_RECORDING_RUNS)
            .chain([BASELINE_CHECK_SPEEDUP])
            .map(|speedup| binary.timing_dependent_facts(speedup))
            .reduce(|common, run| &common & &run)
            .unwrap();
        let facts: String =
            (&binary.timing_independent_facts() | &stable).iter().map(|fact| format!("{fact}\n")).collect();
        return std::fs::write(output_file, facts).unwrap();
    }
    let releases = std::fs::read_dir(released_baseline_path("")).unwrap().map(|entry| entry.unwrap().path());
    // The two oldest versions predate the recorded interfaces.
    let released: SurfaceFacts = releases
        .filter(|release| release.is_dir() && !release.ends_with("6ca263c") && !release.ends_with("360212b"))
        .flat_map(|release| parse_facts(&read_file(&release.join("surface.txt"))))
        .collect();
    let corrected = read_file(&released_baseline_path("corrected.txt"));
    let corrected: SurfaceFacts =
        corrected.lines().filter_map(|line| Some(line.split_once("  # ")?.0.to_owned())).collect();
    assert!(released.len() > 1_000, "the released baselines have only {} facts", released.len());
    assert!(corrected.is_subset(&released), "never released: {:#?}", &corrected - &released);
    let binary = DefibBinary::new(DEFIB_BIN.as_ref());
    let facts = &binary.timing_independent_facts() | &binary.timing_dependent_facts(BASELINE_CHECK_SPEEDUP);
    let gone = &(&released - &corrected) - &facts;
    assert!(gone.is_empty(), "released but now missing (list bug fixes in tests/older/corrected.txt): {gone:#?}");
}
