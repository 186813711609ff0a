//! ntfy push notifications: <https://docs.ntfy.sh/publish/>.

use data_encoding::HEXLOWER;
use defib_journal::{NotificationBody, NotificationEvent};
use ring::digest::{SHA256, digest};
use serde_json::{Value, json};

use super::acknowledge::{ACK_BUTTON_LABEL, pending_ack_token};
use super::http::NotificationHttpRequest;

/// Builds the acknowledgement buttons, which publish the ack token to `ack_topic_url`. Without a topic, one button
/// opens `ack_link`.
pub(super) fn ack_buttons(
    notification: &NotificationBody,
    ack_link: Option<&str>,
    ack_topic_url: Option<&str>,
    operators: &[String],
) -> Vec<Value> {
    let (Some(ack_token), Some(ack_topic_url)) = (pending_ack_token(notification), ack_topic_url) else {
        return Vec::from_iter(ack_link.map(|url| json!({ "action": "view", "label": ACK_BUTTON_LABEL, "url": url })));
    };
    // defib's ntfy access token is never in a button: everybody who reads the topic would have it.
    let button = |label: &str, body: &str| {
        // `clear` dismisses the notification after the button is pressed.
        json!({ "action": "http", "label": label, "url": ack_topic_url, "body": body, "clear": true })
    };
    match operators {
        [] => vec![button(ACK_BUTTON_LABEL, ack_token)],
        operators => operators
            .iter()
            .map(|name| button(&format!("Acknowledge as {name}"), &format!("{ack_token} {name}")))
            .collect(),
    }
}

pub(super) fn build_request(
    notification: &NotificationBody,
    is_silent: bool,
    buttons: &[Value],
) -> NotificationHttpRequest {
    // 5 keeps ringing, 3 rings once, 2 makes no sound.
    let priority = if is_silent {
        "2"
    } else if notification.is_urgent() {
        "5"
    } else {
        "3"
    };
    let tag = match notification.event {
        NotificationEvent::Recovered => "white_check_mark",
        NotificationEvent::HealthUnknown => "question",
        NotificationEvent::Acknowledged => "eyes",
        _ if notification.is_urgent() => "rotating_light",
        _ => "warning",
    };
    let mut headers = vec![
        ("title", notification.title.clone()),
        ("priority", priority.to_owned()),
        ("tags", tag.to_owned()),
        // Since ntfy 2.16, a message with the same id replaces the earlier one. An id has up to 64 letters and digits.
        ("x-sequence-id", HEXLOWER.encode(digest(&SHA256, notification.idempotency_key.as_bytes()).as_ref())),
    ];
    if !buttons.is_empty() {
        headers.push(("actions", json!(buttons).to_string()));
    }
    NotificationHttpRequest { headers, body: notification.text.clone(), ..NotificationHttpRequest::default() }
}
