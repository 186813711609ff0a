//! Checks whether the body of a 2xx response confirms that the receiver accepted the notification.
//!
//! A login page in front of a receiver, or a proxy without a route to it, also returns status 200. Real receivers
//! respond with:
//!
//! - ntfy: the stored message as JSON, with its `id` first (`handlePublish` in its `server/server.go`).
//! - Alertmanager: nothing (`PostAlertsOK` in its API, version 2). Programs that imitate it answer JSON.
//! - Healthchecks: `OK`, or `Created` for a new check (`hc/api/views.py`). The service healthchecks.io answers
//!   `OK (not found)` and `OK (rate limited)` for a ping that it drops. Similar services respond differently.
//! - Slack: `ok`, or JSON with `"ok": true` from a workflow.
//! - Discord: the saved message as JSON, with its `id`. A Teams workflow: nothing.
//! - Telegram: JSON with `"ok": true`. PagerDuty: JSON with `"status": "success"`.
//! - A webhook may answer anything, so only a clear refusal counts.

use defib_config::NotificationReceiverKind;
use serde_json::Value;

/// The reason why a 2xx response does not confirm delivery.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DeliveryConfirmationError {
    /// The response is an HTML page.
    #[error("the receiver returned an HTML page. Check the URL, and whether it is behind a login")]
    HtmlPage,
    /// The response is JSON that reports an error.
    #[error("the receiver's response reports an error")]
    ErrorBody,
    /// Healthchecks dropped the heartbeat ping.
    #[error("the heartbeat was ignored. Make sure that the check exists and that only this defib instance uses it")]
    PingDropped,
    /// The body is not what a receiver of this kind returns.
    #[error("unexpected response for a receiver of type {}. Check the URL", .0.name())]
    UnexpectedBody(NotificationReceiverKind),
}

impl DeliveryConfirmationError {
    /// Returns the error for a response that still counts as delivered and only logs a warning. Servers that emulate
    /// Alertmanager or ntfy may return a plain `ok`.
    pub fn find_warning_if_delivered(kind: NotificationReceiverKind, body: &str) -> Option<DeliveryConfirmationError> {
        let is_emulated = matches!(kind, NotificationReceiverKind::Alertmanager | NotificationReceiverKind::Ntfy);
        if is_emulated && body.trim().eq_ignore_ascii_case("ok") {
            Some(DeliveryConfirmationError::UnexpectedBody(kind))
        } else {
            None
        }
    }
}

/// Returns `None` if the receiver accepted the notification. `body` is the start of the response body.
pub(super) fn find_delivery_confirmation_error(
    kind: NotificationReceiverKind,
    body: &str,
) -> Option<DeliveryConfirmationError> {
    let body = body.trim_start_matches('\u{feff}').trim();
    let json = serde_json::from_str::<Value>(body).ok();
    let lowercase = body.to_ascii_lowercase();
    let is_page = lowercase.starts_with('<') && lowercase.contains("html");
    let is_login = is_page && lowercase.replace(['"', '\''], "").contains("type=password");
    if json.as_ref().is_some_and(reports_error) {
        return Some(DeliveryConfirmationError::ErrorBody);
    }
    let may_return_any_body = matches!(kind, NotificationReceiverKind::Webhook | NotificationReceiverKind::Command);
    if is_login || (is_page && !may_return_any_body) {
        return Some(DeliveryConfirmationError::HtmlPage);
    }
    let is_json_ok = json.as_ref().is_some_and(|json| json["ok"] == true);
    let is_ping_dropped = body.strip_prefix("OK").is_some_and(|remark| remark.trim_start().starts_with('('));
    if kind == NotificationReceiverKind::Heartbeat && is_ping_dropped {
        return Some(DeliveryConfirmationError::PingDropped);
    }
    let is_confirmed = match kind {
        NotificationReceiverKind::Webhook | NotificationReceiverKind::Command | NotificationReceiverKind::Heartbeat => {
            true
        }
        // The body of a slow response may be truncated.
        NotificationReceiverKind::Ntfy | NotificationReceiverKind::Discord => {
            body.starts_with('{') && body.contains("\"id\"")
        }
        NotificationReceiverKind::Alertmanager => body.is_empty() || json.is_some(),
        NotificationReceiverKind::Slack => body == "ok" || is_json_ok,
        NotificationReceiverKind::Teams => body.is_empty(),
        NotificationReceiverKind::Telegram => is_json_ok,
        NotificationReceiverKind::PagerDuty => json.is_some_and(|json| json["status"] == "success"),
    };
    if is_confirmed { None } else { Some(DeliveryConfirmationError::UnexpectedBody(kind)) }
}

/// `{"error": "forbidden"}` or `{"ok": false}`.
fn reports_error(body: &Value) -> bool {
    let has_error = match &body["error"] {
        Value::String(text) => !text.is_empty(),
        Value::Object(fields) => !fields.is_empty(),
        value => *value == true,
    };
    let success = ["ok", "success"].into_iter().find_map(|key| body[key].as_bool());
    success.map_or(has_error, |ok| !ok)
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAGE: &str = "<!DOCTYPE html><html><p>Thank you</p></html>";
    const LOGIN: &str = "\n<html><form><input type=\"password\"></form></html>";

    #[test]
    fn accepts_responses_of_real_receivers() {
        for (kind, body) in [
            (
                NotificationReceiverKind::Ntfy,
                "{\"id\":\"hwQ2YpKdmg\",\"time\":1,\"event\":\"message\",\"message\":\"<html> error\"}\n",
            ),
            (NotificationReceiverKind::Ntfy, "{\"id\":\"hwQ2YpKdmg\",\"ti"),
            (NotificationReceiverKind::Alertmanager, ""),
            (NotificationReceiverKind::Alertmanager, "{\"status\":\"success\"}"),
            (NotificationReceiverKind::Heartbeat, "OK"),
            (NotificationReceiverKind::Heartbeat, "Created"),
            (NotificationReceiverKind::Heartbeat, ""),
            (NotificationReceiverKind::Webhook, "{\"error\":null}"),
            (NotificationReceiverKind::Webhook, "{\"ok\":true,\"error\":\"none\"}"),
            (NotificationReceiverKind::Webhook, PAGE),
            (NotificationReceiverKind::Slack, "{\"ok\":true}"),
        ] {
            assert_eq!(find_delivery_confirmation_error(kind, body), None, "{kind:?}: {body}");
        }
    }

    #[test]
    fn rejects_other_2xx_responses() {
        for (kind, body, expected) in [
            (NotificationReceiverKind::Ntfy, PAGE, DeliveryConfirmationError::HtmlPage),
            (
                NotificationReceiverKind::Ntfy,
                "",
                DeliveryConfirmationError::UnexpectedBody(NotificationReceiverKind::Ntfy),
            ),
            (
                NotificationReceiverKind::Ntfy,
                "{\"id\":7,\"error\":\"forbidden\"}",
                DeliveryConfirmationError::ErrorBody,
            ),
            (NotificationReceiverKind::Alertmanager, LOGIN, DeliveryConfirmationError::HtmlPage),
            (
                NotificationReceiverKind::Alertmanager,
                "OK",
                DeliveryConfirmationError::UnexpectedBody(NotificationReceiverKind::Alertmanager),
            ),
            (NotificationReceiverKind::Heartbeat, "OK (not found)", DeliveryConfirmationError::PingDropped),
            (NotificationReceiverKind::Heartbeat, "OK (rate limited)\n", DeliveryConfirmationError::PingDropped),
            (NotificationReceiverKind::Webhook, "{\"ok\":false}", DeliveryConfirmationError::ErrorBody),
            (NotificationReceiverKind::Webhook, LOGIN, DeliveryConfirmationError::HtmlPage),
            (
                NotificationReceiverKind::Slack,
                "",
                DeliveryConfirmationError::UnexpectedBody(NotificationReceiverKind::Slack),
            ),
            (
                NotificationReceiverKind::Discord,
                "",
                DeliveryConfirmationError::UnexpectedBody(NotificationReceiverKind::Discord),
            ),
            (
                NotificationReceiverKind::Teams,
                "Summary or Text is required.",
                DeliveryConfirmationError::UnexpectedBody(NotificationReceiverKind::Teams),
            ),
            (
                NotificationReceiverKind::Telegram,
                "{}",
                DeliveryConfirmationError::UnexpectedBody(NotificationReceiverKind::Telegram),
            ),
            (
                NotificationReceiverKind::PagerDuty,
                "{\"status\":\"invalid event\"}",
                DeliveryConfirmationError::UnexpectedBody(NotificationReceiverKind::PagerDuty),
            ),
        ] {
            assert_eq!(find_delivery_confirmation_error(kind, body), Some(expected), "{kind:?}: {body}");
        }
    }
}
