//! Microsoft Teams: an Adaptive Card for a workflow with the trigger "When a Teams webhook request is received",
//! <https://learn.microsoft.com/connectors/teams/#microsoft-teams-webhook>.
//!
//! All text is in `TextRun`s, in which Teams reads no Markdown. The card lists no `entities`, so it mentions nobody.

use defib_journal::{NotificationBody, NotificationEvent};
use serde_json::{Value, json};

use super::acknowledge::ACK_BUTTON_LABEL;
use super::http::NotificationHttpRequest;
use super::text::{TextSpan, spans_by_line, to_ascii_href};

pub(super) fn build_request(notification: &NotificationBody, ack_link: Option<&str>) -> NotificationHttpRequest {
    let open_url = |title: &str, url: &str| json!({ "type": "Action.OpenUrl", "title": title, "url": url });
    let text_run = |span: TextSpan<'_>| match span {
        TextSpan::Plain(text) => json!({ "type": "TextRun", "text": text }),
        TextSpan::Code(text) => json!({ "type": "TextRun", "text": text, "fontType": "Monospace" }),
        TextSpan::Link(url) => {
            json!({ "type": "TextRun", "text": url, "selectAction": open_url("Runbook", &to_ascii_href(url)) })
        }
    };
    let block = |inlines: Vec<Value>| json!({ "type": "RichTextBlock", "inlines": inlines });
    let color = if matches!(notification.event, NotificationEvent::Recovered | NotificationEvent::Test) {
        "Good"
    } else if notification.is_outage() {
        "Attention"
    } else {
        "Warning"
    };
    let title =
        json!({ "type": "TextRun", "text": notification.title, "size": "Large", "weight": "Bolder", "color": color });
    let lines = spans_by_line(notification).filter(|line| !line.is_empty());
    let lines = lines.map(|line| block(line.into_iter().map(text_run).collect()));
    let card = json!({
        "$schema": "http://adaptivecards.io/schemas/adaptive-card.json",
        "type": "AdaptiveCard",
        // The first version with `TextRun`.
        "version": "1.2",
        "body": Vec::from_iter([block(vec![title])].into_iter().chain(lines)),
        "actions": Vec::from_iter(ack_link.map(|url| open_url(ACK_BUTTON_LABEL, url))),
        "msteams": { "width": "Full" },
    });
    NotificationHttpRequest::json(&json!({
        "type": "message",
        "attachments": [{ "contentType": "application/vnd.microsoft.card.adaptive", "contentUrl": null, "content": card }],
    }))
}
