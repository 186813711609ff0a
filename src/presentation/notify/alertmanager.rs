//! Alertmanager API v2 receiver: an outage is a firing alert until the cluster recovers.
//!
//! An alert expires unless it is sent again, so defib sends it every minute. Alertmanager identifies an alert by its
//! labels, and the severity is one of them. So there are two alerts, and one of them is always resolved.
//! Once the alert is critical, it stays so until the outage is over.

use std::time::Duration;

use defib_engine::time::UnixMs;
use defib_journal::{NotificationBody, NotificationEvent};
use defib_system::wall_clock::format_utc_date_time;
use serde_json::json;

use super::http::NotificationHttpRequest;

pub(super) const RESEND_INTERVAL: Duration = Duration::from_secs(60);
/// An alert expires after this time unless defib resends it.
const ALERT_TTL: Duration = Duration::from_secs(5 * 60);
/// A warning is sent only once. Its alert must outlast a route's `group_wait`.
const WARNING_TTL: Duration = Duration::from_secs(60 * 60);
/// Alertmanager ignores an `endsAt` in its own future, and its clock may be behind.
const RESOLVE_BACKDATE: Duration = Duration::from_secs(30);

const ALERTS_PATH: &str = "/api/v2/alerts";

/// Strips the API path from `address`: [`build_request`] appends the path, and users often configure it too.
pub(super) fn base_url(address: &str) -> String {
    let (url, query) = address.split_at(address.find('?').unwrap_or(address.len()));
    let url = url.trim_end_matches('/');
    let stripped = [ALERTS_PATH, "/api/v2"].into_iter().find_map(|path| url.strip_suffix(path));
    format!("{}{query}", stripped.unwrap_or(url))
}

pub(super) fn build_request(notification: &NotificationBody, now: UnixMs) -> NotificationHttpRequest {
    // Messages from older journals lack `is_critical`.
    let is_critical =
        notification.is_critical || notification.is_outage() || notification.event == NotificationEvent::NeedsOperator;
    let starts_at = UnixMs(notification.outage_started_at_ms.min(now.0));
    let alert = |severity: &str, firing: bool| {
        let ends_at = if !firing || notification.event == NotificationEvent::Recovered {
            now.earlier_by(RESOLVE_BACKDATE)
        } else if notification.event == NotificationEvent::Test {
            now.later_by(RESEND_INTERVAL)
        } else if notification.is_warning() {
            now.later_by(WARNING_TTL)
        } else {
            now.later_by(ALERT_TTL)
        };
        json!({
            "labels": {
                "alertname": if notification.is_warning() { "ControlPlaneRisk" } else { "ControlPlane" },
                "cluster": notification.cluster_name_at_outage_start(),
                "incident": notification.outage_id,
                "severity": severity,
            },
            "annotations": { "summary": notification.title, "description": notification.text },
            "startsAt": format_utc_date_time(starts_at.min(ends_at).0),
            "endsAt": format_utc_date_time(ends_at.0),
        })
    };
    let alerts = if notification.is_warning() {
        json!([alert("info", true)])
    } else {
        json!([alert("critical", is_critical), alert("warning", !is_critical)])
    };
    NotificationHttpRequest { path: ALERTS_PATH, ..NotificationHttpRequest::json(&alerts) }
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    #[test]
    fn later_notification_keeps_critical_alert_firing() {
        let now = UnixMs(1_800_000_000_000);
        let firing_severities = |event, is_critical| {
            let notification = NotificationBody {
                event,
                is_critical,
                health_level: "degraded".to_owned(),
                ..NotificationBody::default()
            };
            let alerts: Vec<Value> = serde_json::from_str(&build_request(&notification, now).body).unwrap();
            let firing = alerts.iter().filter(|alert| alert["endsAt"].as_str() > Some(&format_utc_date_time(now.0)));
            firing.map(|alert| alert["labels"]["severity"].clone()).collect::<Vec<_>>()
        };
        assert_eq!(firing_severities(NotificationEvent::Degraded, false), ["warning"]);
        assert_eq!(firing_severities(NotificationEvent::NeedsOperator, false), ["critical"]);
        assert_eq!(firing_severities(NotificationEvent::Reminder, true), ["critical"]);
        assert_eq!(firing_severities(NotificationEvent::Recovered, true), [""; 0]);
    }
}
