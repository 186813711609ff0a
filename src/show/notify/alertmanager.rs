//! Alertmanager's API, version 2: an outage is an alert until it is over.
//!
//! An alert expires unless it is sent again, so defib sends it every minute. Alertmanager identifies an alert by its
//! labels, and the severity is one of them. So there are two alerts, and one of them is always resolved.
//! Once the alert is critical, it stays so until the outage is over.

use std::time::Duration;

use defib_base::wall_clock::format_date_time;
use defib_engine::time::UnixMs;
use defib_journal::{NoticeBody, NoticeEvent};
use serde_json::json;

use super::http::Post;

/// How often an alert is sent again.
pub(super) const AGAIN_EVERY: Duration = Duration::from_secs(60);
/// After this time without defib, the alert expires.
const LASTS: Duration = Duration::from_secs(5 * 60);
/// Alertmanager ignores an end that is in its own future, and its clock may be behind.
const ENDED_AGO: Duration = Duration::from_secs(30);

const PATH: &str = "/api/v2/alerts";

/// The address without the path of the API, which [`post`] adds. People copy the address with it, too.
pub(super) fn base(address: &str) -> String {
    let (place, query) = address.split_at(address.find('?').unwrap_or(address.len()));
    let place = place.trim_end_matches('/');
    let base = [PATH, "/api/v2"].into_iter().find_map(|path| place.strip_suffix(path));
    format!("{}{query}", base.unwrap_or(place))
}

pub(super) fn post(notice: &NoticeBody, now: UnixMs) -> Post {
    // Messages from older journals lack `critical`.
    let critical = notice.critical || notice.is_outage() || notice.event == NoticeEvent::NeedsOperator;
    let begins = UnixMs(notice.since_ms.min(now.0));
    let alert = |severity: &str, is: bool| {
        let ends = match notice.event {
            _ if !is => now.before(ENDED_AGO),
            NoticeEvent::Recovered => now.before(ENDED_AGO),
            NoticeEvent::Test => now.after(AGAIN_EVERY),
            _ => now.after(LASTS),
        };
        json!({
            "labels": {
                "alertname": "ControlPlane",
                "cluster": notice.original_cluster(),
                "incident": notice.thread,
                "severity": severity,
            },
            "annotations": { "summary": notice.title, "description": notice.text },
            "startsAt": format_date_time(begins.min(ends).0),
            "endsAt": format_date_time(ends.0),
        })
    };
    let alerts = json!([alert("critical", critical), alert("warning", !critical)]);
    Post { path: PATH, ..Post::json(&alerts) }
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    #[test]
    fn a_later_message_does_not_resolve_the_critical_alert() {
        let now = UnixMs(1_800_000_000_000);
        let firing = |event, critical| {
            let notice = NoticeBody { event, critical, state: "degraded".to_owned(), ..NoticeBody::default() };
            let alerts: Vec<Value> = serde_json::from_str(&post(&notice, now).body).unwrap();
            let firing = alerts.iter().filter(|alert| alert["endsAt"].as_str() > Some(&format_date_time(now.0)));
            firing.map(|alert| alert["labels"]["severity"].clone()).collect::<Vec<_>>()
        };
        assert_eq!(firing(NoticeEvent::Degraded, false), ["warning"]);
        assert_eq!(firing(NoticeEvent::NeedsOperator, false), ["critical"]);
        assert_eq!(firing(NoticeEvent::Reminder, true), ["critical"]);
        assert_eq!(firing(NoticeEvent::Recovered, true), [""; 0]);
    }
}
