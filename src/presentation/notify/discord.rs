//! Discord's webhooks: <https://discord.com/developers/docs/resources/webhook#execute-webhook>.
//!
//! The title is the message's content, which a phone's notification shows. The text is an embed, because content has
//! only 2,000 characters. Both are Markdown.

use defib_journal::{NotificationBody, NotificationEvent};
use serde_json::json;

use super::acknowledge::ACK_BUTTON_LABEL;
use super::http::NotificationHttpRequest;
use super::text::{TextSpan, spans_by_line, to_ascii_href, truncate, truncate_lines};

const MAX_CONTENT_LEN: usize = 2_000;
const MAX_EMBED_DESCRIPTION_LEN: usize = 4_096;
const SUPPRESS_NOTIFICATIONS: u32 = 1 << 12;
const GREEN: u32 = 0x002e_7d32;
const AMBER: u32 = 0x00f9_a825;
const RED: u32 = 0x00c6_2828;
/// Discord may block a request whose user agent has another form.
const USER_AGENT: &str = concat!("DiscordBot (defib, ", env!("CARGO_PKG_VERSION"), ")");

/// Adds the API version to `address`. Copied webhook URLs lack it, and Discord then uses the deprecated version 6,
/// which may give the retry delay of a 429 response in milliseconds.
pub(super) fn base_url(address: &str) -> String {
    address.replacen("/api/webhooks/", "/api/v10/webhooks/", 1)
}

pub(super) fn build_request(
    notification: &NotificationBody,
    is_silent: bool,
    ack_link: Option<&str>,
) -> NotificationHttpRequest {
    let span = |span: TextSpan<'_>| match span {
        TextSpan::Plain(text) => escape_markdown(text),
        TextSpan::Code(text) => format!("`{text}`"),
        TextSpan::Link(url) => format!("<{}>", to_ascii_href(url)),
    };
    let lines: Vec<String> = spans_by_line(notification).map(|line| line.into_iter().map(span).collect()).collect();
    let ack_link = ack_link.map_or_else(String::new, |url| format!("\n[{ACK_BUTTON_LABEL}]({url})"));
    let description = truncate_lines(&lines.join("\n"), MAX_EMBED_DESCRIPTION_LEN - ack_link.len()) + &ack_link;
    let color = if matches!(notification.event, NotificationEvent::Recovered | NotificationEvent::Test) {
        GREEN
    } else if notification.is_outage() {
        RED
    } else {
        AMBER
    };
    let message = json!({
        "content": truncate(&escape_markdown(&notification.title), MAX_CONTENT_LEN),
        "embeds": [{ "description": description, "color": color }],
        "allowed_mentions": { "parse": [] },
        "flags": if is_silent { SUPPRESS_NOTIFICATIONS } else { 0 },
    });
    // Without this, Discord reports no error for a message that it has not saved.
    let mut request =
        NotificationHttpRequest { query: "wait=true".to_owned(), ..NotificationHttpRequest::json(&message) };
    request.headers.push(("user-agent", USER_AGENT.to_owned()));
    request
}

fn escape_markdown(text: &str) -> String {
    let mut escaped = String::new();
    for ch in text.chars() {
        if "\\*_~`|<>[]#".contains(ch) {
            escaped.push('\\');
        }
        escaped.push(ch);
    }
    escaped
}
