//! PagerDuty's Events API, version 2: <https://developer.pagerduty.com/docs/send-alert-event>.
//!
//! An outage is an open alert until the cluster recovers. Further triggers of an open alert only add to its log and
//! page nobody. So when a degraded cluster fails, it gets a second, critical alert, and the first is resolved.

use defib_journal::{NotificationBody, NotificationEvent};
use ring::digest::{SHA256, digest};
use serde_json::{Value, json};

use super::acknowledge::ACK_BUTTON_LABEL;
use super::http::NotificationHttpRequest;
use super::text::{TextSpan, spans_by_line, to_ascii_href, truncate};

const MAX_SUMMARY_LEN: usize = 1_024;

/// The links come from `unshortened`, because the length limit may have dropped the runbook from `notice`.
pub(super) fn build_requests(
    notice: &NotificationBody,
    unshortened: &NotificationBody,
    link: Option<&str>,
    routing_key: &str,
) -> Vec<NotificationHttpRequest> {
    // The key without its timestamp identifies the cluster and the thread, and distinguishes rehearsals.
    let thread = notice.idempotency_key.rsplit_once('/').map_or(notice.idempotency_key.as_str(), |(thread, _)| thread);
    let event = |action: &str, critical: bool| {
        let key = digest(&SHA256, format!("{thread}/{}/{critical}", notice.outage_started_at_ms).as_bytes());
        json!({ "routing_key": routing_key, "event_action": action, "dedup_key": super::to_hex(key.as_ref()) })
    };
    let trigger = || add_trigger_payload(event("trigger", notice.is_critical), notice, unshortened, link);
    let mut events = match notice.event {
        NotificationEvent::Recovered => vec![event("resolve", true), event("resolve", false)],
        NotificationEvent::Acknowledged => Vec::new(),
        _ if notice.is_critical => vec![trigger(), event("resolve", false)],
        _ => vec![trigger()],
    };
    if notice.ack.is_some() && !notice.is_final_notice() {
        events.push(event("acknowledge", notice.is_critical));
    }
    events.iter().map(NotificationHttpRequest::json).collect()
}

fn add_trigger_payload(
    mut event: Value,
    notice: &NotificationBody,
    unshortened: &NotificationBody,
    link: Option<&str>,
) -> Value {
    let severity = match notice.event {
        NotificationEvent::Test => "info",
        _ if notice.is_critical => "critical",
        _ => "warning",
    };
    let runbook = spans_by_line(unshortened).flatten().filter_map(|piece| match piece {
        TextSpan::Link(url) => Some((url, "Runbook")),
        TextSpan::Plain(_) | TextSpan::Code(_) => None,
    });
    let links = runbook
        .chain(link.map(|url| (url, ACK_BUTTON_LABEL)))
        .map(|(url, text)| json!({ "href": to_ascii_href(url), "text": text }));
    // A call or an SMS has only the summary.
    let first_lines: Vec<&str> = notice.text.lines().take(3).collect();
    event["client"] = json!("defib");
    event["links"] = links.collect();
    event["payload"] = json!({
        "summary": truncate(&format!("{}. {}", notice.title, first_lines.join(" ")), MAX_SUMMARY_LEN),
        "source": if notice.cluster.is_empty() { "defib" } else { &notice.cluster },
        "severity": severity,
        "component": "control plane",
        "custom_details": { "message": notice.text, "incident": notice.outage_id },
    });
    event
}
