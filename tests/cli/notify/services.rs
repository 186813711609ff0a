//! Simulated Slack, Discord, Teams, Telegram and PagerDuty. Each refuses what its documentation forbids, in the
//! service's own form. They also refuse what the real one would turn into a mention or into markup.

use std::collections::BTreeSet;
use std::io::{BufReader, Write};
use std::net::TcpListener;
use std::sync::{Arc, Mutex};

use serde_json::{Value, json};

use super::{Sent, Stage, request};

pub(super) const NAMES: [&str; 5] = ["slack", "discord", "teams", "telegram", "pagerduty"];
/// It stands in every address, and is PagerDuty's key.
pub(super) const SECRET: &str = "0123456789abcdef0123456789abcdef";
/// The wait after status 429, in seconds. It is longer than defib's own first wait.
pub(super) const WAIT_S: i64 = 3;

type Judged = Result<(), &'static str>;

fn must(holds: bool, otherwise: &'static str) -> Judged {
    holds.then_some(()).ok_or(otherwise)
}

/// It is a text with at least one character, and at most so many.
fn fits(text: &Value, most: usize) -> bool {
    text.as_str().is_some_and(|text| (1..=most).contains(&text.encode_utf16().count()))
}

fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

fn is_url(value: &Value) -> bool {
    value.as_str().is_some_and(|url| url.starts_with("https://") && !url.contains(' '))
}

fn slack(message: &Value) -> Judged {
    must(fits(&message["text"], 40_000), "no_text")?;
    must(!message["text"].to_string().contains(['<', '>']), "invalid_payload")?;
    let inline = |one: &Value| match one["type"].as_str() {
        Some("text") => fits(&one["text"], 12_000),
        Some("link") => is_url(&one["url"]),
        _ => false,
    };
    let section = |one: &Value| one["type"] == "rich_text_section" && list(&one["elements"]).iter().all(inline);
    let block = |one: &Value| match one["type"].as_str() {
        Some("header") => one["text"]["type"] == "plain_text" && fits(&one["text"]["text"], 150),
        Some("rich_text") => list(&one["elements"]).iter().all(section),
        _ => false,
    };
    must(list(&message["blocks"]).len() <= 50 && list(&message["blocks"]).iter().all(block), "invalid_blocks")
}

fn discord(message: &Value) -> Judged {
    must(fits(&message["content"], 2_000), "content: Must be 2000 or fewer in length.")?;
    let [embed] = list(&message["embeds"]) else { return Err("embeds") };
    must(fits(&embed["description"], 4_096), "description: Must be 4096 or fewer in length.")?;
    must([0, 4, 4_096, 4_100].contains(&message["flags"].as_u64().unwrap_or(0)), "flags")?;
    must(message["allowed_mentions"] == json!({ "parse": [] }), "it would mention people")?;
    let text = embed["description"].as_str().unwrap_or_default().replace("\\\\", "").replace("\\`", "");
    let words: String = text.split('`').step_by(2).collect();
    must(!words.replace("\\*", "").contains('*'), "it would be read as Markdown")
}

fn teams(message: &Value) -> Judged {
    must(message.to_string().len() <= 28_000, "RequestEntityTooLarge")?;
    let [attachment] = list(&message["attachments"]) else { return Err("attachments") };
    must(message["type"] == "message", "type")?;
    must(attachment["contentType"] == "application/vnd.microsoft.card.adaptive", "contentType")?;
    let card = &attachment["content"];
    must(card["type"] == "AdaptiveCard" && card["version"].as_str().is_some_and(|it| it >= "1.2"), "card")?;
    must(card["msteams"]["entities"].is_null(), "it would mention people")?;
    let run = |one: &Value| one["type"] == "TextRun" && fits(&one["text"], 28_000);
    let block = |one: &Value| one["type"] == "RichTextBlock" && list(&one["inlines"]).iter().all(run);
    must(!list(&card["body"]).is_empty() && list(&card["body"]).iter().all(block), "body")?;
    must(list(&card["actions"]).iter().all(|one| one["type"] == "Action.OpenUrl" && is_url(&one["url"])), "actions")
}

fn telegram(message: &Value) -> Judged {
    const UNPARSED: &str = "Bad Request: can't parse entities";
    must(message["chat_id"] == "-1001", "Bad Request: chat not found")?;
    must(message["parse_mode"] == "HTML", "Bad Request: unsupported parse_mode")?;
    must(message["text"].to_string().matches("</").count() <= 100, "it would lose its last tags")?;
    let mut parts = message["text"].as_str().unwrap_or_default().split('<');
    let (mut shown, mut open) = (parts.next().unwrap_or_default().to_owned(), Vec::new());
    for part in parts {
        let (tag, text) = part.split_once('>').ok_or(UNPARSED)?;
        match tag.split(' ').next().unwrap_or_default() {
            name @ ("a" | "b" | "code") => open.push(name),
            name => must(open.pop().is_some_and(|last| name == format!("/{last}")), UNPARSED)?,
        }
        must(!open.is_empty() || !(text.contains('@') || text.contains(".example")), "it would mention or link")?;
        shown.push_str(text);
    }
    let shown = shown.replace("&lt;", "<").replace("&gt;", ">").replace("&amp;", "+");
    must(open.is_empty() && !shown.contains('&'), UNPARSED)?;
    must(fits(&json!(shown), 4_096), "Bad Request: message is too long")
}

fn pagerduty(event: &Value) -> Judged {
    must(event["routing_key"] == SECRET, "Invalid routing key")?;
    must(fits(&event["dedup_key"], 255), "'dedup_key' is missing or too long")?;
    if event["event_action"] == "acknowledge" || event["event_action"] == "resolve" {
        return Ok(());
    }
    let payload = &event["payload"];
    must(event["event_action"] == "trigger", "'event_action' is invalid")?;
    must(fits(&payload["summary"], 1_024), "'summary' is missing or too long")?;
    must(fits(&payload["source"], 255), "'source' is missing or blank")?;
    must(["critical", "error", "warning", "info"].iter().any(|word| payload["severity"] == *word), "'severity'")?;
    must(list(&event["links"]).iter().all(|link| is_url(&link["href"])), "'href' is missing")
}

/// The status, further headers, and the body. A `busy` service asks to wait.
pub(super) fn answer(sent: &Sent, busy: bool) -> (u16, String, String) {
    let body: Value = serde_json::from_str(&sent.body).unwrap_or_default();
    let is_json = sent.headers.get("content-type").is_some_and(|kind| kind == "application/json");
    let is_bot = sent.headers.get("user-agent").is_some_and(|agent| agent.starts_with("DiscordBot ("));
    let judged = |judge: fn(&Value) -> Judged| must(is_json, "invalid_payload").and_then(|()| judge(&body));
    let (plain, wait) =
        (|status, text: &str| (status, String::new(), text.to_owned()), format!("retry-after: {WAIT_S}\r\n"));
    let json = |status, body: Value| plain(status, &body.to_string());
    match sent.path.replace(SECRET, "SECRET").as_str() {
        "/slack/SECRET" | "/teams/invoke?sig=SECRET" | "/pagerduty/v2/enqueue" if busy => (429, wait, String::new()),
        "/slack/SECRET" => judged(slack).map_or_else(|why| plain(400, why), |()| plain(200, "ok")),
        path if path.starts_with("/discord/") && !is_bot => json(403, json!({ "code": 40_333 })),
        "/discord/api/v10/webhooks/1/SECRET?wait=true" => match judged(discord) {
            _ if busy => {
                json(429, json!({ "message": "You are being rate limited.", "retry_after": WAIT_S as f64 + 0.25 }))
            }
            Ok(()) => json(200, json!({ "id": "1", "type": 0 })),
            Err(why) => json(400, json!({ "message": "Invalid Form Body", "code": 50_035, "errors": why })),
        },
        "/teams/invoke?sig=SECRET" => {
            judged(teams).map_or_else(|why| json(400, json!({ "error": { "code": why } })), |()| plain(202, ""))
        }
        "/telegram/bot1:SECRET/sendMessage" => match judged(telegram) {
            _ if busy => json(429, json!({ "ok": false, "error_code": 429, "parameters": { "retry_after": WAIT_S } })),
            Ok(()) => json(200, json!({ "ok": true, "result": { "message_id": 1 } })),
            Err(why) => json(400, json!({ "ok": false, "error_code": 400, "description": why })),
        },
        "/pagerduty/v2/enqueue" => match judged(pagerduty) {
            Ok(()) => json(202, json!({ "status": "success", "message": "Event processed" })),
            Err(why) => json(400, json!({ "status": "invalid event", "errors": [why] })),
        },
        _ => plain(404, &format!("no_service {}", sent.path)),
    }
}

/// All of them on one port.
#[derive(Clone)]
pub(super) struct Services {
    port: u16,
    /// Each request with the status of its answer.
    asked: Arc<Mutex<Vec<(u16, Sent)>>>,
}

impl Services {
    /// If they are `busy`, each answers its first request with status 429.
    pub(super) fn start(busy: bool) -> Services {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let services = Services { port: listener.local_addr().unwrap().port(), asked: Arc::default() };
        let (asked, mut known) = (Arc::clone(&services.asked), BTreeSet::new());
        std::thread::spawn(move || {
            for mut reader in listener.incoming().flatten().map(BufReader::new) {
                let Ok(Some(sent)) = request(&mut reader) else { continue };
                let (status, headers, body) = answer(&sent, busy && known.insert(sent.path.clone()));
                asked.lock().unwrap().push((status, sent));
                let head =
                    format!("HTTP/1.1 {status} x\r\n{headers}content-length: {}\r\nconnection: close", body.len());
                let _ = write!(reader.get_mut(), "{head}\r\n\r\n{body}");
            }
        });
        services
    }

    /// Writes their files, and returns the lines of the configuration.
    pub(super) fn configure(&self, stage: &Stage) -> String {
        let paths = ["SECRET", "api/webhooks/1/SECRET", "invoke?sig=SECRET", "bot1:SECRET", "v2/enqueue"];
        let keys = ["", "", "", ", chat: \"-1001\"", ", token-file: key"];
        std::fs::write(stage.path("key"), SECRET).unwrap();
        let mut text = "notify:\n".to_owned();
        for ((name, path), keys) in NAMES.iter().zip(paths).zip(keys) {
            let address = format!("http://127.0.0.1:{}/{name}/{}", self.port, path.replace("SECRET", SECRET));
            std::fs::write(stage.path(name), address).unwrap();
            text.push_str(&format!("  - {{ name: {name}, to: {name}, url-file: {name}{keys} }}\n"));
        }
        text
    }

    /// The requests to one of them, each with the status of its answer.
    pub(super) fn asked(&self, name: &str) -> Vec<(u16, Sent)> {
        self.asked.lock().unwrap().iter().filter(|(_, sent)| sent.path[1..].starts_with(name)).cloned().collect()
    }

    /// The bodies that one of them has taken.
    pub(super) fn taken(&self, name: &str) -> Vec<String> {
        self.asked(name).into_iter().filter(|(status, _)| *status < 300).map(|(_, sent)| sent.body).collect()
    }

    /// PagerDuty's alerts, the oldest first: each with its severity and its last state.
    pub(super) fn alerts(&self) -> Vec<String> {
        let mut alerts: Vec<(Value, Value, &str)> = Vec::new();
        for event in self.taken("pagerduty").iter().map(|body| serde_json::from_str::<Value>(body).unwrap()) {
            let open = alerts.iter_mut().find(|(key, _, state)| *key == event["dedup_key"] && *state != "resolved");
            match (event["event_action"].as_str().unwrap(), open) {
                ("trigger", None) => {
                    alerts.push((event["dedup_key"].clone(), event["payload"]["severity"].clone(), "triggered"))
                }
                ("acknowledge", Some(alert)) => alert.2 = "acknowledged",
                ("resolve", Some(alert)) => alert.2 = "resolved",
                _ => {}
            }
        }
        alerts.iter().map(|(_, severity, state)| format!("{} {state}", severity.as_str().unwrap())).collect()
    }
}
