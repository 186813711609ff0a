//! "I have seen it": by ntfy's button, and by the link behind a proxy.

use std::io::{BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};

use serde_json::{Value, json};

use super::services::{NAMES, Services};
use super::{Sent, Stage, await_that, request};
use crate::{exchange, exchange_at};

const TOKEN: &str = "tk_of-defib";

/// A simulated ntfy with the topics `outages` and `seen`, as `server/server.go` of ntfy 2.21 has them. Everybody may
/// write to `seen`; all else needs the token.
#[derive(Default)]
struct Ntfy {
    outages: Vec<Sent>,
    /// The lines of `seen`, and who follows them.
    cached: Vec<String>,
    subscribers: Vec<TcpStream>,
}

impl Ntfy {
    fn start() -> (Arc<Mutex<Ntfy>>, u16) {
        let (listener, ntfy) = (TcpListener::bind("127.0.0.1:0").unwrap(), Arc::<Mutex<Ntfy>>::default());
        let (port, own) = (listener.local_addr().unwrap().port(), Arc::clone(&ntfy));
        std::thread::spawn(move || {
            for mut reader in listener.incoming().flatten().map(BufReader::new) {
                let Ok(Some(sent)) = request(&mut reader) else { continue };
                let _ = own.lock().unwrap().take(sent, reader.into_inner());
            }
        });
        (ntfy, port)
    }

    fn take(&mut self, sent: Sent, mut stream: TcpStream) -> std::io::Result<()> {
        let line = json!({ "id": format!("id{}", self.cached.len()), "event": "message", "message": sent.body });
        if sent.path != "/seen" && sent.headers.get("authorization") != Some(&format!("Bearer {TOKEN}")) {
            return write!(stream, "HTTP/1.1 403 Forbidden\r\n\r\n{{\"code\":40301,\"error\":\"forbidden\"}}");
        }
        write!(stream, "HTTP/1.1 200 OK\r\nconnection: close\r\n\r\n")?;
        match sent.path.as_str() {
            "/outages" => self.outages.push(sent),
            "/seen" => {
                self.subscribers.retain_mut(|stream| writeln!(stream, "{line}").is_ok());
                self.cached.push(format!("{line}\n"));
            }
            path => {
                write!(stream, "{{\"id\":\"open\",\"event\":\"open\"}}\n{}", self.cached.concat())?;
                self.subscribers.extend(path.starts_with("/seen/json?since=").then_some(stream));
                return Ok(());
            }
        }
        writeln!(stream, "{line}")
    }
}

fn post(port: u16, path: &str, host: &str, body: &str) -> String {
    let head = format!("POST {path} HTTP/1.1\r\nHost: {host}\r\nContent-Length: {}\r\nConnection: close", body.len());
    exchange_at(port, &format!("{head}\r\n\r\n{body}"))
}

fn seen_by(stage: &Stage) -> Value {
    stage.json(&["status", "--output", "json"]).1["clusters"][0]["seen"]["by"].clone()
}

#[test]
fn the_button_of_ntfy_takes_the_outage_and_a_restart_remembers_who_pressed_it() {
    let (stage, (ntfy, port)) = (Stage::in_an_outage(), Ntfy::start());
    for topic in ["outages", "seen"] {
        std::fs::write(stage.path(topic), format!("http://127.0.0.1:{port}/{topic}")).unwrap();
    }
    std::fs::write(stage.path("token"), TOKEN).unwrap();
    stage.configure(
        "notify: [{ name: phone, to: ntfy, url-file: outages, token-file: token, seen-url-file: seen, people: [Kim, Zoë] }]\n",
    );
    let told = || ntfy.lock().unwrap().outages.clone();
    let daemon = stage.daemon();
    await_that("the phone rings", || !told().is_empty());
    let actions = &told()[0].headers["actions"];
    let buttons: Value = serde_json::from_str(actions).unwrap();
    assert_eq!((&buttons[1]["label"], &buttons[1]["action"]), (&json!("Zoë has seen it"), &json!("http")));
    assert!(buttons[1]["url"] == format!("http://127.0.0.1:{port}/seen") && !actions.contains(TOKEN), "{actions}");

    await_that("defib reads the second topic", || !ntfy.lock().unwrap().subscribers.is_empty());
    let body = |button: usize| buttons[button]["body"].as_str().unwrap();
    for written in ["", "pause", &format!("{} Eve", "0".repeat(24)), &"x".repeat(20_000), body(1), body(0)] {
        post(port, "/seen", "ntfy", written);
    }
    await_that("everybody is told", || {
        told().iter().any(|one| one.headers["title"] == "prod: Outage, Zoë has seen it")
    });
    let last = told().pop().unwrap();
    assert!(last.body.contains("\nSeen: by Zoë at ") && !last.headers.contains_key("actions"), "{last:#?}");
    assert!(stage.run(&["status"]).1.contains("seen    by Zoë at "));
    assert!(stage.pauses().is_empty());

    assert_eq!(daemon.end().1, 0);
    ntfy.lock().unwrap().cached.clear();
    let _daemon = stage.daemon();
    await_that("the next process knows it", || seen_by(&stage) == "Zoë");

    let (code, said, _) = stage.run(&["notify", "test"]);
    assert!(code == 0 && said.contains("defib can read the topic"), "{said}");
    // The token is not sent to another server's name.
    std::fs::write(stage.path("seen"), format!("http://localhost:{port}/seen")).unwrap();
    let (code, said, _) = stage.run(&["notify", "test"]);
    assert!(code == 4 && said.contains("cannot read the topic") && said.contains("403"), "{said}");
}

#[test]
fn the_link_outlives_previews_and_a_restart_and_works_once() {
    let (stage, services) = (Stage::in_an_outage(), Services::start(false));
    stage.configure(&format!("names: [ops.example]\n{}", services.configure(&stage)));
    let daemon = stage.daemon();
    await_that("the chat is told", || !services.taken("slack").is_empty());
    let message = services.taken("slack").remove(0);
    let path = message.split_once("https://ops.example").unwrap().1.split('"').next().unwrap();
    let get = |path: &str| {
        exchange(&stage, &format!("GET {path} HTTP/1.1\r\nHost: ops.example\r\nConnection: close\r\n\r\n"))
    };
    for _preview in 0..2 {
        assert!(get(path).contains("Do you take care of prod?"), "{}", get(path));
    }
    assert_eq!(daemon.end().1, 0);
    let _daemon = stage.daemon();
    await_that("the link still works", || get(path).contains("<form"));

    assert!(post(stage.port, "/seen/0123", "ops.example", "name=Eve").starts_with("HTTP/1.1 410"));
    assert!(post(stage.port, path, "other.example", "name=Eve").starts_with("HTTP/1.1 421"));
    assert_eq!(seen_by(&stage), Value::Null);
    for form in ["name=%40Kim+%3CLee%3E", "name=Ann"] {
        let page = post(stage.port, path, "ops.example", form);
        assert!(page.contains("Kim Lee has seen the outage of prod") && !page.contains("<form"), "{page}");
    }
    await_that("the state has it", || seen_by(&stage) == "Kim Lee");
    assert!(get("/clusters/prod").contains("Kim Lee"));
    for name in &NAMES[..4] {
        await_that(name, || services.taken(name).concat().contains("Seen: by Kim Lee"));
        assert!(!services.taken(name).pop().unwrap().contains("/seen/"), "{name}");
    }
    await_that("PagerDuty knows", || services.alerts() == ["critical acknowledged"]);
}
