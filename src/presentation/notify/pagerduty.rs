//! PagerDuty's Events API, version 2: <https://developer.pagerduty.com/docs/send-alert-event>.
//!
//! An outage is an open alert until the cluster recovers. Further triggers of an open alert only add to its log and
//! page nobody. So when a degraded cluster fails, it gets a second, critical alert, and the first is resolved.

use data_encoding::HEXLOWER;
use defib_journal::{NotificationBody, NotificationEvent};
use ring::digest::{SHA256, digest};
use serde_json::{Value, json};

use super::acknowledge::ACK_BUTTON_LABEL;
use super::http::NotificationHttpRequest;
use super::text::{TextSpan, spans_by_line, to_ascii_href, truncate};

const MAX_SUMMARY_LEN: usize = 1_024;

/// The links come from `unshortened`, because the length limit may have dropped the runbook from `notification`.
pub(super) fn build_requests(
    notification: &NotificationBody,
    unshortened: &NotificationBody,
    ack_link: Option<&str>,
    routing_key: &str,
) -> Vec<NotificationHttpRequest> {
    // The idempotency key is `CLUSTER/OUTAGE/TIMESTAMP`. Without the timestamp it identifies the outage.
    let outage_key = notification
        .idempotency_key
        .rsplit_once('/')
        .map_or(notification.idempotency_key.as_str(), |(outage_key, _)| outage_key);
    let event = |action: &str, critical: bool| {
        let key = digest(&SHA256, format!("{outage_key}/{}/{critical}", notification.outage_started_at_ms).as_bytes());
        json!({ "routing_key": routing_key, "event_action": action, "dedup_key": HEXLOWER.encode(key.as_ref()) })
    };
    let trigger =
        || add_trigger_payload(event("trigger", notification.is_critical), notification, unshortened, ack_link);
    let resolve_critical = event("resolve", true);
    let resolve_warning = event("resolve", false);
    let mut events = if notification.event == NotificationEvent::Recovered {
        vec![resolve_critical, resolve_warning]
    } else if notification.event == NotificationEvent::Acknowledged {
        Vec::new()
    } else if notification.is_critical {
        vec![trigger(), resolve_warning]
    } else {
        vec![trigger()]
    };
    if notification.ack.is_some() && !notification.is_recovery_or_test() {
        events.push(event("acknowledge", notification.is_critical));
    }
    events.iter().map(NotificationHttpRequest::json).collect()
}

fn add_trigger_payload(
    mut event: Value,
    notification: &NotificationBody,
    unshortened: &NotificationBody,
    ack_link: Option<&str>,
) -> Value {
    let severity = if notification.event == NotificationEvent::Test || notification.is_warning() {
        "info"
    } else if notification.is_critical {
        "critical"
    } else {
        "warning"
    };
    let runbook = spans_by_line(unshortened).flatten().filter_map(|span| match span {
        TextSpan::Link(url) => Some((url, "Runbook")),
        TextSpan::Plain(_) | TextSpan::Code(_) => None,
    });
    let links = runbook
        .chain(ack_link.map(|url| (url, ACK_BUTTON_LABEL)))
        .map(|(url, text)| json!({ "href": to_ascii_href(url), "text": text }));
    // A call or an SMS has only the summary.
    let first_lines: Vec<&str> = notification.text.lines().take(3).collect();
    event["client"] = json!("defib");
    event["links"] = links.collect();
    event["payload"] = json!({
        "summary": truncate(&format!("{}. {}", notification.title, first_lines.join(" ")), MAX_SUMMARY_LEN),
        "source": if notification.cluster.is_empty() { "defib" } else { &notification.cluster },
        "severity": severity,
        "component": "control plane",
        "custom_details": { "message": notification.text, "incident": notification.outage_id },
    });
    event
}
