//! The API over HTTP answers as the OpenAPI document says that it serves.

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::process::{Command, Stdio};
use std::time::Duration;

use serde_json::{Value, json};

use super::{Daemon, Stage, await_that, exchange, reserve_port, said};

/// Prints a line for each mistake. It is stricter than the document, which allows the keys and kinds of later versions.
const JUDGE: &str = r"
import json, sys
from jsonschema import Draft202012Validator as Validator
document, answers = json.load(open(sys.argv[1]))
for name, schema in document['components']['schemas'].items():
    Validator.check_schema(schema)
    if 'anyOf' in schema:
        schema['anyOf'] = [form for form in schema['anyOf'] if form.get('title') != 'of a later version']
    for form in schema.get('anyOf', [schema]):
        if 'properties' in form and 'allOf' not in form and name != 'JournalBody':
            form['additionalProperties'] = False
for path, status, answer in answers:
    schema = document['paths'][path]['get']['responses'][status]['content']['application/json']['schema']
    for error in Validator({**schema, 'components': document['components']}).iter_errors(answer):
        print(path, error.json_path, error.message[:300])
";

/// The status and the body; none if nobody answers.
fn get(port: u16, path: &str) -> Option<(String, Value)> {
    let (mut stream, mut answer) = (std::net::TcpStream::connect(("127.0.0.1", port)).ok()?, String::new());
    write!(stream, "GET {path} HTTP/1.0\r\nHost: localhost\r\n\r\n").ok()?;
    stream.read_to_string(&mut answer).ok()?;
    let (head, body) = answer.split_once("\r\n\r\n")?;
    Some((head.split(' ').nth(1)?.to_owned(), serde_json::from_str(body).ok()?))
}

#[test]
fn the_answers_during_an_outage_are_those_of_the_served_document() {
    let (stage, port) = (Stage::new(), reserve_port());
    let mut rehearse = stage.command(&["rehearse", "incident-a", "--keep", "--listen", &format!("127.0.0.1:{port}")]);
    let _rehearsal = Daemon(rehearse.env("TMPDIR", stage.folder.path()).stdout(Stdio::null()).spawn().unwrap());
    await_that("it listens", || get(port, "/api/v1/status").is_some());
    let (mut answers, mut states) = (Vec::new(), Vec::new());
    let mut ask = |documented: &str, more: &str| {
        let (status, answer) = get(port, &(documented.replace("{cluster}", "model") + more)).unwrap();
        answers.push(json!([documented, status, answer]));
        answer
    };
    // The story sets the pace, so a short state may pass between two requests.
    for asked in 0.. {
        assert!(asked < 600, "the story has no verified repair: {states:?}");
        let state = ask("/api/v1/status", "")[0]["state"].as_str().unwrap().to_owned();
        if states.last() != Some(&state) {
            ask("/api/v1/clusters/{cluster}/plans", "");
            states.push(state);
        }
        let (_, history) = get(port, "/api/v1/history").unwrap();
        if history.as_array().unwrap().iter().any(|record| record["kind"] == "run") {
            break;
        }
        std::thread::sleep(Duration::from_millis(200));
    }
    assert_eq!(ask("/api/v1/status", "?cluster=other")["answer"], "refused");
    let history = ask("/api/v1/history", "");
    let kinds: BTreeSet<&str> = history.as_array().unwrap().iter().filter_map(|one| one["kind"].as_str()).collect();
    assert!(kinds.is_superset(&["finding", "incident", "decision", "outcome"].into()), "{kinds:?}");
    let document = ask("/api/v1/openapi.json", "");

    // This outage lasts, so its answers are always among those that are judged.
    let outage = Stage::in_an_outage();
    let _daemon = outage.daemon();
    await_that("there is an outage", || {
        get(outage.port, "/api/v1/status").is_some_and(|(_, status)| status[0]["state"] == "outage")
    });
    for documented in ["/api/v1/status", "/api/v1/clusters/{cluster}/plans"] {
        let (status, answer) = get(outage.port, &documented.replace("{cluster}", "prod")).unwrap();
        answers.push(json!([documented, status, answer]));
    }

    let Some(python) = defib_harness::python_with("jsonschema") else { return };
    let judged = |answers: &[Value]| {
        std::fs::write(stage.path("judged.json"), json!([document, answers]).to_string()).unwrap();
        said(Command::new(python).args(["-c", JUDGE]).arg(stage.path("judged.json")).output().unwrap())
    };
    let (code, mistakes, complained) = judged(&answers);
    assert_eq!((code, mistakes.as_str()), (0, ""), "{complained}");
    let mut wrong = answers.swap_remove(0);
    (wrong[2][0]["state"], wrong[2][0]["unheard"]) = (json!("fine"), json!(1));
    let mistakes = judged(&[wrong]).1;
    assert!(mistakes.contains("$[0].state") && mistakes.contains("'unheard'"), "{mistakes}");
}

#[test]
fn a_monitor_may_send_head() {
    let stage = Stage::new();
    let _daemon = stage.daemon();
    let head =
        |path: &str| exchange(&stage, &format!("HEAD {path} HTTP/1.1\r\nHost: any\r\nConnection: close\r\n\r\n"));
    for path in ["/healthz", "/readyz", "/metrics"] {
        await_that(path, || head(path).starts_with("HTTP/1.1 200"));
        assert!(head(path).ends_with("\r\n\r\n"), "it has no body: {}", head(path));
    }
}
