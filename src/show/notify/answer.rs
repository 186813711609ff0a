//! Whether an answer with a good status says that the message was accepted.
//!
//! A login page in front of a receiver, or a proxy without a route to it, also answers with status 200. The real
//! receivers answer this:
//!
//! - ntfy: the stored message as JSON, with its `id` first (`handlePublish` in its `server/server.go`).
//! - Alertmanager: nothing (`PostAlertsOK` in its API, version 2). Programs that imitate it answer JSON.
//! - Healthchecks: `OK`, or `Created` for a new check (`hc/api/views.py`). The service healthchecks.io answers
//!   `OK (not found)` and `OK (rate limited)` for a sign of life that it drops. Other such services have other words.
//! - Slack: `ok`, or JSON with `"ok": true` from a workflow.
//! - Discord: the saved message as JSON, with its `id`. A workflow of Teams: nothing.
//! - Telegram: JSON with `"ok": true`. PagerDuty: JSON with `"status": "success"`.
//! - A webhook may answer anything, so only a clear refusal counts.

use defib_config::ReceiverKind;
use serde_json::Value;

/// Why an answer does not say that the message was accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Doubt {
    /// The answer is meant for a browser.
    #[error("it answers with a web page: is the address right, and is a login in front of it?")]
    Page,
    /// The answer is JSON that reports an error.
    #[error("its answer reports an error")]
    Error,
    /// Healthchecks dropped the sign of life.
    #[error("it has not counted the sign of life: does the check exist, and does only this defib use it?")]
    Dropped,
    /// A receiver of this kind answers something else.
    #[error("it does not answer as {} does: is the address right?", .0.name())]
    Foreign(ReceiverKind),
}

impl Doubt {
    /// The doubt about an answer that still counts as an acceptance, and gets only a warning. Programs that imitate
    /// Alertmanager or ntfy may answer a plain `ok`.
    #[must_use]
    pub fn tolerated(kind: ReceiverKind, said: &str) -> Option<Doubt> {
        let is_imitated = matches!(kind, ReceiverKind::Alertmanager | ReceiverKind::Ntfy);
        (is_imitated && said.trim().eq_ignore_ascii_case("ok")).then_some(Doubt::Foreign(kind))
    }
}

/// `None`: the message was accepted. `said` is the beginning of the answer.
pub(super) fn doubt(kind: ReceiverKind, said: &str) -> Option<Doubt> {
    let said = said.trim_start_matches('\u{feff}').trim();
    let json = serde_json::from_str::<Value>(said).ok();
    let small = said.to_ascii_lowercase();
    let is_page = small.starts_with('<') && small.contains("html");
    let is_login = is_page && small.replace(['"', '\''], "").contains("type=password");
    match kind {
        _ if json.as_ref().is_some_and(reports_error) => Some(Doubt::Error),
        ReceiverKind::Webhook | ReceiverKind::Command => is_login.then_some(Doubt::Page),
        _ if is_page => Some(Doubt::Page),
        // The end of a slow answer may be missing.
        ReceiverKind::Ntfy | ReceiverKind::Discord if said.starts_with('{') && said.contains("\"id\"") => None,
        ReceiverKind::Alertmanager if said.is_empty() || json.is_some() => None,
        ReceiverKind::Slack if said == "ok" => None,
        ReceiverKind::Teams if said.is_empty() => None,
        ReceiverKind::Slack | ReceiverKind::Telegram if json.as_ref().is_some_and(|json| json["ok"] == true) => None,
        ReceiverKind::PagerDuty if json.as_ref().is_some_and(|json| json["status"] == "success") => None,
        ReceiverKind::Heartbeat => said.strip_prefix("OK")?.trim_start().starts_with('(').then_some(Doubt::Dropped),
        _ => Some(Doubt::Foreign(kind)),
    }
}

/// `{"error": "forbidden"}` or `{"ok": false}`.
fn reports_error(answer: &Value) -> bool {
    let error = match &answer["error"] {
        Value::String(text) => !text.is_empty(),
        Value::Object(fields) => !fields.is_empty(),
        other => *other == true,
    };
    let said = ["ok", "success"].into_iter().find_map(|key| answer[key].as_bool());
    said.map_or(error, |ok| !ok)
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAGE: &str = "<!DOCTYPE html><html><p>Thank you</p></html>";
    const LOGIN: &str = "\n<html><form><input type=\"password\"></form></html>";

    #[test]
    fn what_real_receivers_answer_is_an_acceptance() {
        for (kind, said) in [
            (
                ReceiverKind::Ntfy,
                "{\"id\":\"hwQ2YpKdmg\",\"time\":1,\"event\":\"message\",\"message\":\"<html> error\"}\n",
            ),
            (ReceiverKind::Ntfy, "{\"id\":\"hwQ2YpKdmg\",\"ti"),
            (ReceiverKind::Alertmanager, ""),
            (ReceiverKind::Alertmanager, "{\"status\":\"success\"}"),
            (ReceiverKind::Heartbeat, "OK"),
            (ReceiverKind::Heartbeat, "Created"),
            (ReceiverKind::Heartbeat, ""),
            (ReceiverKind::Webhook, "{\"error\":null}"),
            (ReceiverKind::Webhook, "{\"ok\":true,\"error\":\"none\"}"),
            (ReceiverKind::Webhook, PAGE),
            (ReceiverKind::Slack, "{\"ok\":true}"),
        ] {
            assert_eq!(doubt(kind, said), None, "{kind:?}: {said}");
        }
    }

    #[test]
    fn other_answers_with_a_good_status_are_none() {
        for (kind, said, expected) in [
            (ReceiverKind::Ntfy, PAGE, Doubt::Page),
            (ReceiverKind::Ntfy, "", Doubt::Foreign(ReceiverKind::Ntfy)),
            (ReceiverKind::Ntfy, "{\"id\":7,\"error\":\"forbidden\"}", Doubt::Error),
            (ReceiverKind::Alertmanager, LOGIN, Doubt::Page),
            (ReceiverKind::Alertmanager, "OK", Doubt::Foreign(ReceiverKind::Alertmanager)),
            (ReceiverKind::Heartbeat, "OK (not found)", Doubt::Dropped),
            (ReceiverKind::Heartbeat, "OK (rate limited)\n", Doubt::Dropped),
            (ReceiverKind::Webhook, "{\"ok\":false}", Doubt::Error),
            (ReceiverKind::Webhook, LOGIN, Doubt::Page),
            (ReceiverKind::Slack, "", Doubt::Foreign(ReceiverKind::Slack)),
            (ReceiverKind::Discord, "", Doubt::Foreign(ReceiverKind::Discord)),
            (ReceiverKind::Teams, "Summary or Text is required.", Doubt::Foreign(ReceiverKind::Teams)),
            (ReceiverKind::Telegram, "{}", Doubt::Foreign(ReceiverKind::Telegram)),
            (ReceiverKind::PagerDuty, "{\"status\":\"invalid event\"}", Doubt::Foreign(ReceiverKind::PagerDuty)),
        ] {
            assert_eq!(doubt(kind, said), Some(expected), "{kind:?}: {said}");
        }
    }
}
