//! PagerDuty's Events API, version 2: <https://developer.pagerduty.com/docs/send-alert-event>.
//!
//! An outage is an alert until it is over. Further triggers of an open alert only add to its log, and wake nobody. So a
//! degraded cluster that fails gets a second, critical alert, and its first alert is resolved.

use defib_journal::{NoticeBody, NoticeEvent};
use ring::digest::{SHA256, digest};
use serde_json::{Value, json};

use super::http::Post;
use super::seen::LABEL;
use super::text::{Piece, cut, href, pieces};

const SUMMARY_MAX: usize = 1_024;

pub(super) fn posts(notice: &NoticeBody, link: Option<&str>, routing_key: &str) -> Vec<Post> {
    // The key without its time names the cluster and the thread, and tells one rehearsal from another.
    let thread = notice.key.rsplit_once('/').map_or(notice.key.as_str(), |(thread, _)| thread);
    let event = |action: &str, critical: bool| {
        let key = digest(&SHA256, format!("{thread}/{}/{critical}", notice.since_ms).as_bytes());
        json!({ "routing_key": routing_key, "event_action": action, "dedup_key": super::hex(key.as_ref()) })
    };
    let trigger = || triggered(event("trigger", notice.critical), notice, link);
    let mut events = match notice.event {
        NoticeEvent::Recovered => vec![event("resolve", true), event("resolve", false)],
        NoticeEvent::Acknowledged => Vec::new(),
        _ if notice.critical => vec![trigger(), event("resolve", false)],
        _ => vec![trigger()],
    };
    events.extend((notice.ack.is_some() && !notice.ends_thread()).then(|| event("acknowledge", notice.critical)));
    events.iter().map(Post::json).collect()
}

fn triggered(mut event: Value, notice: &NoticeBody, link: Option<&str>) -> Value {
    let severity = match notice.event {
        NoticeEvent::Test => "info",
        _ if notice.critical => "critical",
        _ => "warning",
    };
    let runbook = notice.text.lines().flat_map(pieces).filter_map(|piece| match piece {
        Piece::Link(url) => Some((url, "Runbook")),
        Piece::Words(_) | Piece::Code(_) => None,
    });
    let links =
        runbook.chain(link.map(|url| (url, LABEL))).map(|(url, text)| json!({ "href": href(url), "text": text }));
    // A call or an SMS has only the summary.
    let first: Vec<&str> = notice.text.lines().take(3).collect();
    event["client"] = json!("defib");
    event["links"] = links.collect();
    event["payload"] = json!({
        "summary": cut(&format!("{}. {}", notice.title, first.join(" ")), SUMMARY_MAX),
        "source": if notice.cluster.is_empty() { "defib" } else { &notice.cluster },
        "severity": severity,
        "component": "control plane",
        "custom_details": { "message": notice.text, "incident": notice.thread },
    });
    event
}
