//! Slack's incoming webhooks: <https://docs.slack.dev/messaging/sending-messages-using-incoming-webhooks>.
//!
//! The text is a `rich_text` block. Slack renders its elements verbatim, without parsing mentions or links.

use defib_journal::NotificationBody;
use serde_json::{Value, json};

use super::acknowledge::ACK_BUTTON_LABEL;
use super::http::NotificationHttpRequest;
use super::text::{TextSpan, spans_by_line, to_ascii_href, truncate};

const MAX_HEADER_LEN: usize = 150;

pub(super) fn build_request(notification: &NotificationBody, ack_link: Option<&str>) -> NotificationHttpRequest {
    let plain = |text: &str| json!({ "type": "text", "text": text });
    let element = |span: TextSpan<'_>| match span {
        TextSpan::Plain(text) => plain(text),
        TextSpan::Code(text) => json!({ "type": "text", "text": text, "style": { "code": true } }),
        TextSpan::Link(url) => json!({ "type": "link", "url": to_ascii_href(url) }),
    };

    let mut elements: Vec<Value> =
        spans_by_line(notification).flat_map(|line| line.into_iter().map(element).chain([plain("\n")])).collect();
    // A button would need an app that answers Slack's request about each click.
    elements.extend(ack_link.map(|url| json!({ "type": "link", "url": url, "text": ACK_BUTTON_LABEL })));
    let header = json!({ "type": "plain_text", "text": truncate(&notification.title, MAX_HEADER_LEN), "emoji": false });
    NotificationHttpRequest::json(&json!({
        // A phone's notification shows this.
        "text": notification.title.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;"),
        "mrkdwn": false,
        "unfurl_links": false,
        "unfurl_media": false,
        "blocks": [
            { "type": "header", "text": header },
            { "type": "rich_text", "elements": [{ "type": "rich_text_section", "elements": elements }] },
        ],
    }))
}
