//! Fake Slack, Discord, Teams, Telegram and PagerDuty. Each rejects what its documentation forbids, in the service's
//! own error format. They also reject what the real service would turn into a mention or into markup.

use std::collections::BTreeSet;
use std::io::{BufReader, Write};
use std::net::TcpListener;
use std::sync::{Arc, Mutex};

use serde_json::{Value, json};

use super::{CliTestEnv, ReceivedRequest, read_request};

pub(super) const SERVICE_NAMES: [&str; 5] = ["slack", "discord", "teams", "telegram", "pagerduty"];
/// Part of every URL, and PagerDuty's routing key.
pub(super) const SERVICE_SECRET: &str = "0123456789abcdef0123456789abcdef";
/// The retry delay after status 429, in seconds. Longer than defib's own first retry delay.
pub(super) const RETRY_AFTER_S: i64 = 3;

type Validation = Result<(), &'static str>;

fn ensure(condition: bool, error: &'static str) -> Validation {
    if condition { Ok(()) } else { Err(error) }
}

/// Whether the value is a string of 1 to `max_len` UTF-16 code units.
fn has_valid_length(text: &Value, max_len: usize) -> bool {
    text.as_str().is_some_and(|text| (1..=max_len).contains(&text.encode_utf16().count()))
}

fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

fn is_url(value: &Value) -> bool {
    value.as_str().is_some_and(|url| url.starts_with("https://") && !url.contains(' '))
}

fn validate_slack(message: &Value) -> Validation {
    ensure(has_valid_length(&message["text"], 40_000), "no_text")?;
    ensure(!message["text"].to_string().contains(['<', '>']), "invalid_payload")?;
    let is_valid_inline = |element: &Value| match element["type"].as_str() {
        Some("text") => has_valid_length(&element["text"], 12_000),
        Some("link") => is_url(&element["url"]),
        _ => false,
    };
    let is_valid_section = |element: &Value| {
        element["type"] == "rich_text_section" && items(&element["elements"]).iter().all(is_valid_inline)
    };
    let is_valid_block = |element: &Value| match element["type"].as_str() {
        Some("header") => element["text"]["type"] == "plain_text" && has_valid_length(&element["text"]["text"], 150),
        Some("rich_text") => items(&element["elements"]).iter().all(is_valid_section),
        _ => false,
    };
    ensure(
        items(&message["blocks"]).len() <= 50 && items(&message["blocks"]).iter().all(is_valid_block),
        "invalid_blocks",
    )
}

fn validate_discord(message: &Value) -> Validation {
    ensure(has_valid_length(&message["content"], 2_000), "content: Must be 2000 or fewer in length.")?;
    let [embed] = items(&message["embeds"]) else { return Err("embeds") };
    ensure(has_valid_length(&embed["description"], 4_096), "description: Must be 4096 or fewer in length.")?;
    ensure([0, 4, 4_096, 4_100].contains(&message["flags"].as_u64().unwrap_or(0)), "flags")?;
    ensure(message["allowed_mentions"] == json!({ "parse": [] }), "it would mention people")?;
    let text = embed["description"].as_str().unwrap_or_default().replace("\\\\", "").replace("\\`", "");
    let prose: String = text.split('`').step_by(2).collect();
    ensure(!prose.replace("\\*", "").contains('*'), "it would be read as Markdown")
}

fn validate_teams(message: &Value) -> Validation {
    ensure(message.to_string().len() <= 28_000, "RequestEntityTooLarge")?;
    let [attachment] = items(&message["attachments"]) else { return Err("attachments") };
    ensure(message["type"] == "message", "type")?;
    ensure(attachment["contentType"] == "application/vnd.microsoft.card.adaptive", "contentType")?;
    let card = &attachment["content"];
    ensure(card["type"] == "AdaptiveCard" && card["version"].as_str().is_some_and(|version| version >= "1.2"), "card")?;
    ensure(card["msteams"]["entities"].is_null(), "it would mention people")?;
    let is_valid_text_run =
        |element: &Value| element["type"] == "TextRun" && has_valid_length(&element["text"], 28_000);
    let is_valid_block = |element: &Value| {
        element["type"] == "RichTextBlock" && items(&element["inlines"]).iter().all(is_valid_text_run)
    };
    ensure(!items(&card["body"]).is_empty() && items(&card["body"]).iter().all(is_valid_block), "body")?;
    ensure(
        items(&card["actions"]).iter().all(|element| element["type"] == "Action.OpenUrl" && is_url(&element["url"])),
        "actions",
    )
}

fn validate_telegram(message: &Value) -> Validation {
    const PARSE_ERROR: &str = "Bad Request: can't parse entities";
    ensure(message["chat_id"] == "-1001", "Bad Request: chat not found")?;
    ensure(message["parse_mode"] == "HTML", "Bad Request: unsupported parse_mode")?;
    ensure(message["text"].to_string().matches("</").count() <= 100, "it would lose its last tags")?;
    let mut parts = message["text"].as_str().unwrap_or_default().split('<');
    let mut rendered = parts.next().unwrap_or_default().to_owned();
    let mut open = Vec::new();
    for part in parts {
        let (tag, text) = part.split_once('>').ok_or(PARSE_ERROR)?;
        match tag.split(' ').next().unwrap_or_default() {
            name @ ("a" | "b" | "code") => open.push(name),
            name => ensure(open.pop().is_some_and(|last| name == format!("/{last}")), PARSE_ERROR)?,
        }
        ensure(!open.is_empty() || !(text.contains('@') || text.contains(".example")), "it would mention or link")?;
        rendered.push_str(text);
    }
    let rendered = rendered.replace("&lt;", "<").replace("&gt;", ">").replace("&amp;", "+");
    ensure(open.is_empty() && !rendered.contains('&'), PARSE_ERROR)?;
    ensure(has_valid_length(&json!(rendered), 4_096), "Bad Request: message is too long")
}

fn validate_pagerduty(event: &Value) -> Validation {
    ensure(event["routing_key"] == SERVICE_SECRET, "Invalid routing key")?;
    ensure(has_valid_length(&event["dedup_key"], 255), "'dedup_key' is missing or too long")?;
    if event["event_action"] == "acknowledge" || event["event_action"] == "resolve" {
        return Ok(());
    }
    let payload = &event["payload"];
    ensure(event["event_action"] == "trigger", "'event_action' is invalid")?;
    ensure(has_valid_length(&payload["summary"], 1_024), "'summary' is missing or too long")?;
    ensure(has_valid_length(&payload["source"], 255), "'source' is missing or blank")?;
    ensure(
        ["critical", "error", "warning", "info"].iter().any(|severity| payload["severity"] == *severity),
        "'severity'",
    )?;
    ensure(items(&event["links"]).iter().all(|link| is_url(&link["href"])), "'href' is missing")
}

pub(super) struct FakeResponse {
    pub(super) status: u16,
    extra_headers: String,
    body: String,
}

/// Responds as the service that the request's path names.
pub(super) fn fake_service_response(request: &ReceivedRequest, rate_limited: bool) -> FakeResponse {
    let body: Value = serde_json::from_str(&request.body).unwrap_or_default();
    let is_json = request.headers.get("content-type").is_some_and(|kind| kind == "application/json");
    let is_bot = request.headers.get("user-agent").is_some_and(|agent| agent.starts_with("DiscordBot ("));
    let validate =
        |validator: fn(&Value) -> Validation| ensure(is_json, "invalid_payload").and_then(|()| validator(&body));
    let plain = |status, text: &str| FakeResponse { status, extra_headers: String::new(), body: text.to_owned() };
    let retry_header = format!("retry-after: {RETRY_AFTER_S}\r\n");
    let json = |status, body: Value| plain(status, &body.to_string());
    match request.path.replace(SERVICE_SECRET, "SECRET").as_str() {
        "/slack/SECRET" | "/teams/invoke?sig=SECRET" | "/pagerduty/v2/enqueue" if rate_limited => {
            FakeResponse { status: 429, extra_headers: retry_header, body: String::new() }
        }
        "/slack/SECRET" => validate(validate_slack).map_or_else(|error| plain(400, error), |()| plain(200, "ok")),
        path if path.starts_with("/discord/") && !is_bot => json(403, json!({ "code": 40_333 })),
        "/discord/api/v10/webhooks/1/SECRET?wait=true" if rate_limited => {
            json(429, json!({ "message": "You are being rate limited.", "retry_after": RETRY_AFTER_S as f64 + 0.25 }))
        }
        "/discord/api/v10/webhooks/1/SECRET?wait=true" => match validate(validate_discord) {
            Ok(()) => json(200, json!({ "id": "1", "type": 0 })),
            Err(error) => json(400, json!({ "message": "Invalid Form Body", "code": 50_035, "errors": error })),
        },
        "/teams/invoke?sig=SECRET" => validate(validate_teams)
            .map_or_else(|error| json(400, json!({ "error": { "code": error } })), |()| plain(202, "")),
        "/telegram/bot1:SECRET/sendMessage" if rate_limited => {
            json(429, json!({ "ok": false, "error_code": 429, "parameters": { "retry_after": RETRY_AFTER_S } }))
        }
        "/telegram/bot1:SECRET/sendMessage" => match validate(validate_telegram) {
            Ok(()) => json(200, json!({ "ok": true, "result": { "message_id": 1 } })),
            Err(error) => json(400, json!({ "ok": false, "error_code": 400, "description": error })),
        },
        "/pagerduty/v2/enqueue" => match validate(validate_pagerduty) {
            Ok(()) => json(202, json!({ "status": "success", "message": "Event processed" })),
            Err(error) => json(400, json!({ "status": "invalid event", "errors": [error] })),
        },
        _ => plain(404, &format!("no_service {}", request.path)),
    }
}

/// All fake services on one port.
#[derive(Clone)]
pub(super) struct FakeNotificationServices {
    port: u16,
    /// Each request with the status of its response.
    requests: Arc<Mutex<Vec<(u16, ReceivedRequest)>>>,
}

impl FakeNotificationServices {
    pub(super) fn start() -> FakeNotificationServices {
        FakeNotificationServices::listen(false)
    }

    /// Each service responds to its first request with status 429.
    pub(super) fn start_rate_limited() -> FakeNotificationServices {
        FakeNotificationServices::listen(true)
    }

    fn listen(rate_limited: bool) -> FakeNotificationServices {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let services =
            FakeNotificationServices { port: listener.local_addr().unwrap().port(), requests: Arc::default() };
        let requests = Arc::clone(&services.requests);
        let mut seen_paths = BTreeSet::new();
        std::thread::spawn(move || {
            for mut reader in listener.incoming().flatten().map(BufReader::new) {
                let Ok(Some(request)) = read_request(&mut reader) else { continue };
                let FakeResponse { status, extra_headers, body } =
                    fake_service_response(&request, rate_limited && seen_paths.insert(request.path.clone()));
                requests.lock().unwrap().push((status, request));
                let head = format!(
                    "HTTP/1.1 {status} x\r\n{extra_headers}content-length: {}\r\nconnection: close",
                    body.len()
                );
                let _ = write!(reader.get_mut(), "{head}\r\n\r\n{body}");
            }
        });
        services
    }

    /// Writes the services' URL files, and returns their configuration lines.
    pub(super) fn write_receiver_config(&self, env: &CliTestEnv) -> String {
        let paths = ["SECRET", "api/webhooks/1/SECRET", "invoke?sig=SECRET", "bot1:SECRET", "v2/enqueue"];
        let keys = ["", "", "", ", chat: \"-1001\"", ", token-file: key"];
        env.write_file("key", SERVICE_SECRET);
        let mut text = "notify:\n".to_owned();
        for ((name, path), keys) in SERVICE_NAMES.iter().zip(paths).zip(keys) {
            let address = format!("http://127.0.0.1:{}/{name}/{}", self.port, path.replace("SECRET", SERVICE_SECRET));
            env.write_file(name, address);
            text.push_str(&format!("  - {{ name: {name}, to: {name}, url-file: {name}{keys} }}\n"));
        }
        text
    }

    /// Returns the requests to one service, each with the status of its response.
    pub(super) fn requests_with_status(&self, name: &str) -> Vec<(u16, ReceivedRequest)> {
        self.requests
            .lock()
            .unwrap()
            .iter()
            .filter(|(_, request)| request.path[1..].starts_with(name))
            .cloned()
            .collect()
    }

    /// Returns the bodies that one service accepted.
    pub(super) fn accepted_bodies(&self, name: &str) -> Vec<String> {
        self.requests_with_status(name)
            .into_iter()
            .filter(|(status, _)| *status < 300)
            .map(|(_, request)| request.body)
            .collect()
    }

    /// PagerDuty's alerts, the oldest first: each with its severity and its last state.
    pub(super) fn pagerduty_alerts(&self) -> Vec<String> {
        struct Alert {
            dedup_key: Value,
            severity: Value,
            state: &'static str,
        }
        let mut alerts: Vec<Alert> = Vec::new();
        for event in self.accepted_bodies("pagerduty").iter().map(|body| serde_json::from_str::<Value>(body).unwrap()) {
            let open =
                alerts.iter_mut().find(|alert| alert.dedup_key == event["dedup_key"] && alert.state != "resolved");
            match (event["event_action"].as_str().unwrap(), open) {
                ("trigger", None) => alerts.push(Alert {
                    dedup_key: event["dedup_key"].clone(),
                    severity: event["payload"]["severity"].clone(),
                    state: "triggered",
                }),
                ("acknowledge", Some(alert)) => alert.state = "acknowledged",
                ("resolve", Some(alert)) => alert.state = "resolved",
                _ => {}
            }
        }
        alerts.iter().map(|Alert { severity, state, .. }| format!("{} {state}", severity.as_str().unwrap())).collect()
    }
}
