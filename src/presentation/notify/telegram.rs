//! Telegram's Bot API: <https://core.telegram.org/bots/api#sendmessage>.
//!
//! Telegram turns mentions, commands and host names into links, except in code spans, so such words are sent as code.

use defib_journal::NotificationBody;
use serde_json::json;

use super::acknowledge::ACK_BUTTON_LABEL;
use super::http::NotificationHttpRequest;
use super::text::{TextSpan, spans_by_line, to_ascii_href, truncate};

const SEND_MESSAGE_PATH: &str = "/sendMessage";
/// A message has 4,096 characters at most, without its tags.
const MAX_TITLE_LEN: usize = 500;
/// Telegram ignores tags beyond this limit, which would drop the acknowledgement link at the end. A text with more tags
/// is sent as a single code span.
const MAX_HTML_TAGS: usize = 100;

/// Strips the method from the bot's URL: [`build_request`] appends it, and users often configure it too.
pub(super) fn base_url(address: &str) -> String {
    let (url, query) = address.split_at(address.find('?').unwrap_or(address.len()));
    format!("{}{query}", url.trim_end_matches('/').trim_end_matches(SEND_MESSAGE_PATH))
}

pub(super) fn build_request(
    notification: &NotificationBody,
    is_silent: bool,
    ack_link: Option<&str>,
    chat_id: &str,
) -> NotificationHttpRequest {
    let anchor = |url: &str, text: &str| format!("<a href=\"{}\">{}</a>", escape_html(url), escape_html(text));
    let span = |span: TextSpan<'_>| match span {
        TextSpan::Plain(text) => text.split(' ').map(format_word).collect::<Vec<_>>().join(" "),
        TextSpan::Code(text) => code_tag(text),
        TextSpan::Link(url) => anchor(&to_ascii_href(url), url),
    };
    let mut lines = vec![format!("<b>{}</b>", escape_html(&truncate(&notification.title, MAX_TITLE_LEN)))];
    lines.extend(spans_by_line(notification).map(|line| line.into_iter().map(span).collect::<String>()));
    if lines.concat().matches("</").count() >= MAX_HTML_TAGS {
        lines.truncate(1);
        lines.push(code_tag(&notification.text));
    }
    lines.extend(ack_link.map(|url| anchor(url, ACK_BUTTON_LABEL)));
    let message = json!({
        "chat_id": chat_id,
        "text": lines.join("\n"),
        "parse_mode": "HTML",
        "link_preview_options": { "is_disabled": true },
        "disable_notification": is_silent,
    });
    NotificationHttpRequest { path: SEND_MESSAGE_PATH, ..NotificationHttpRequest::json(&message) }
}

/// Escapes a word, and marks it as code if Telegram would turn it into a link.
fn format_word(word: &str) -> String {
    let inner = word.trim_end_matches(['.', ',', ':', ';', ')']);
    let is_number = inner.trim_start_matches('(').parse::<f64>().is_ok();
    if inner.contains(['@', '/', '#', '.']) && !is_number {
        code_tag(inner) + &word[inner.len()..]
    } else {
        escape_html(word)
    }
}

fn code_tag(text: &str) -> String {
    format!("<code>{}</code>", escape_html(text))
}

fn escape_html(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}
