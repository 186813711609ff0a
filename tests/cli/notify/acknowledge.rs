//! Acknowledging an outage: with ntfy's button, and with the link behind a proxy.

use std::io::{BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};

use defib_harness::exit_codes::EXIT_ERROR;
use serde_json::{Value, json};

use super::fake_services::{FakeNotificationServices, SERVICE_NAMES};
use super::{CliTestEnv, ReceivedRequest, read_request, wait_until};
use crate::{send_raw_http, send_raw_http_to_port};

const TOKEN: &str = "tk_of-defib";

/// A fake ntfy with the topics `outages` and `seen`, modeled on `server/server.go` of ntfy 2.21. Anyone may write to
/// `seen`; everything else needs the token.
#[derive(Default)]
struct FakeNtfy {
    outages_topic_requests: Vec<ReceivedRequest>,
    /// The messages in `seen`, the topic to which the Acknowledge button posts.
    ack_topic_messages: Vec<String>,
    subscribers: Vec<TcpStream>,
}

impl FakeNtfy {
    fn start() -> (Arc<Mutex<FakeNtfy>>, u16) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let ntfy = Arc::<Mutex<FakeNtfy>>::default();
        let port = listener.local_addr().unwrap().port();
        let shared = Arc::clone(&ntfy);
        std::thread::spawn(move || {
            for mut reader in listener.incoming().flatten().map(BufReader::new) {
                let Ok(Some(request)) = read_request(&mut reader) else { continue };
                let _ = shared.lock().unwrap().handle(request, reader.into_inner());
            }
        });
        (ntfy, port)
    }

    fn handle(&mut self, request: ReceivedRequest, mut stream: TcpStream) -> std::io::Result<()> {
        let id = format!("id{}", self.ack_topic_messages.len());
        let line = json!({ "id": id, "event": "message", "message": request.body });
        if request.path != "/seen" && request.headers.get("authorization") != Some(&format!("Bearer {TOKEN}")) {
            return write!(stream, "HTTP/1.1 403 Forbidden\r\n\r\n{{\"code\":40301,\"error\":\"forbidden\"}}");
        }
        write!(stream, "HTTP/1.1 200 OK\r\nconnection: close\r\n\r\n")?;
        match request.path.as_str() {
            "/outages" => self.outages_topic_requests.push(request),
            "/seen" => {
                self.subscribers.retain_mut(|stream| writeln!(stream, "{line}").is_ok());
                self.ack_topic_messages.push(format!("{line}\n"));
            }
            path => {
                write!(stream, "{{\"id\":\"open\",\"event\":\"open\"}}\n{}", self.ack_topic_messages.concat())?;
                if path.starts_with("/seen/json?since=") {
                    self.subscribers.push(stream);
                }
                return Ok(());
            }
        }
        writeln!(stream, "{line}")
    }
}

fn post(port: u16, path: &str, host: &str, body: &str) -> String {
    let head = format!("POST {path} HTTP/1.1\r\nHost: {host}\r\nContent-Length: {}\r\nConnection: close", body.len());
    send_raw_http_to_port(port, &format!("{head}\r\n\r\n{body}"))
}

fn acknowledged_by(env: &CliTestEnv) -> Value {
    env.json_of(&["status", "--output", "json"])["clusters"][0]["seen"]["by"].clone()
}

#[test]
fn ntfy_button_acknowledges_the_outage_and_survives_a_restart() {
    let env = CliTestEnv::with_outage();
    let (ntfy, port) = FakeNtfy::start();
    for topic in ["outages", "seen"] {
        env.write_file(topic, format!("http://127.0.0.1:{port}/{topic}"));
    }
    env.write_file("token", TOKEN);
    env.append_config(
        "notify: [{ name: phone, to: ntfy, url-file: outages, token-file: token, seen-url-file: seen, people: [Kim, \
         Zoë] }]\n",
    );
    let notifications = || ntfy.lock().unwrap().outages_topic_requests.clone();
    let daemon = env.start_daemon();
    wait_until("ntfy receives the notification", || !notifications().is_empty());
    let actions = &notifications()[0].headers["actions"];
    let buttons: Value = serde_json::from_str(actions).unwrap();
    assert_eq!((&buttons[1]["label"], &buttons[1]["action"]), (&json!("Acknowledge as Zoë"), &json!("http")));
    assert!(buttons[1]["url"] == format!("http://127.0.0.1:{port}/seen") && !actions.contains(TOKEN), "{actions}");

    wait_until("defib reads the second topic", || !ntfy.lock().unwrap().subscribers.is_empty());
    let body = |button: usize| buttons[button]["body"].as_str().unwrap();
    for payload in ["", "pause", &format!("{} Eve", "0".repeat(24)), &"x".repeat(20_000), body(1), body(0)] {
        post(port, "/seen", "ntfy", payload);
    }
    let title = format!("prod: Outage, acknowledged by Zoë - {}", super::OUTAGE_CAUSE);
    wait_until("the acknowledgment is announced", || {
        notifications().iter().any(|message| message.headers["title"] == title)
    });
    let last = notifications().pop().unwrap();
    assert!(last.headers["title"] == title && !last.headers.contains_key("actions"), "{last:#?}");
    assert!(env.stdout_of(&["status"]).contains("acked   by Zoë at "));
    assert!(env.pauses_from_status().is_empty());

    assert_eq!(daemon.terminate_for_exit_code(), 0);
    ntfy.lock().unwrap().ack_topic_messages.clear();
    let _daemon = env.start_daemon();
    wait_until("the acknowledgment survives the restart", || acknowledged_by(&env) == "Zoë");

    let (code, stdout, _) = env.run_defib(&["notify", "test"]);
    assert!(code == 0 && stdout.contains("defib can read the topic"), "{stdout}");
    // The token is not sent to another server's name.
    env.write_file("seen", format!("http://localhost:{port}/seen"));
    let (code, stdout, _) = env.run_defib(&["notify", "test"]);
    assert!(code == EXIT_ERROR && stdout.contains("cannot read the topic") && stdout.contains("403"), "{stdout}");
}

#[test]
fn link_survives_previews_and_a_restart_and_works_once() {
    let env = CliTestEnv::with_outage();
    let services = FakeNotificationServices::start();
    env.append_config(&format!("names: [ops.example]\n{}", services.write_receiver_config(&env)));
    let daemon = env.start_daemon();
    wait_until("Slack is notified", || !services.accepted_bodies("slack").is_empty());
    let message = services.accepted_bodies("slack").remove(0);
    let path = message.split_once("https://ops.example").unwrap().1.split('"').next().unwrap();
    let get = |path: &str| {
        send_raw_http(&env, &format!("GET {path} HTTP/1.1\r\nHost: ops.example\r\nConnection: close\r\n\r\n"))
    };
    for _preview in 0..2 {
        assert!(get(path).contains("Acknowledge the outage in prod?"), "{}", get(path));
    }
    assert_eq!(daemon.terminate_for_exit_code(), 0);
    let _daemon = env.start_daemon();
    wait_until("the link still works", || get(path).contains("<form"));

    assert!(post(env.daemon_port, "/seen/0123", "ops.example", "name=Eve").starts_with("HTTP/1.1 410"));
    assert!(post(env.daemon_port, path, "other.example", "name=Eve").starts_with("HTTP/1.1 421"));
    assert_eq!(acknowledged_by(&env), Value::Null);
    for form in ["name=%40Kim+%3CLee%3E", "name=Ann"] {
        let page = post(env.daemon_port, path, "ops.example", form);
        assert!(page.contains("Kim Lee acknowledged the outage in prod") && !page.contains("<form"), "{page}");
    }
    wait_until("the status shows the acknowledgment", || acknowledged_by(&env) == "Kim Lee");
    assert!(get("/clusters/prod").contains("Kim Lee"));
    for name in &SERVICE_NAMES[..4] {
        wait_until(name, || services.accepted_bodies(name).concat().contains("prod: Outage, acknowledged by Kim Lee"));
        assert!(!services.accepted_bodies(name).pop().unwrap().contains("/seen/"), "{name}");
    }
    wait_until("the PagerDuty alert is acknowledged", || services.pagerduty_alerts() == ["critical acknowledged"]);
}
