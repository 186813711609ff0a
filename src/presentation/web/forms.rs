//! Parses the dashboard's command forms.
//!
//! A form carries this process's CSRF token and its own nonce. A form submitted twice is executed once, and both
//! requests get the same response. A recovery needs the node's name as confirmation. The command goes to the engine
//! like one from the CLI, and the journal records that it came from the dashboard.

use std::collections::VecDeque;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use defib_engine::interface::command::{CommandReply, OperatorCommandPayload, RecoveryRequest};

use super::request_guard::FormData;

/// The hidden form field that holds the nonce.
pub(super) const NONCE_FIELD: &str = "number";
/// The checkbox whose value lists the fingerprints of the follow-up plans, separated by commas.
pub(super) const FOLLOW_UPS_FIELD: &str = "follow_ups";
/// Number of results kept for resubmitted forms.
const MAX_RESULTS: usize = 64;

/// The nonce and result of each submitted form, the newest last.
#[derive(Debug, Default)]
pub(super) struct FormSubmissionLog(Mutex<VecDeque<(String, Option<String>)>>);

impl FormSubmissionLog {
    /// Claims a form's nonce. Returns `false` if it was already claimed.
    pub(super) fn try_claim_nonce(&self, nonce: &str) -> bool {
        let mut entries = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if entries.iter().any(|(entry_nonce, _)| entry_nonce == nonce) {
            return false;
        }
        entries.push_back((nonce.to_owned(), None));
        if entries.len() > MAX_RESULTS {
            entries.pop_front();
        }
        true
    }

    pub(super) fn set_result(&self, nonce: &str, text: &str) {
        let mut entries = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((_, result)) = entries.iter_mut().find(|(entry_nonce, _)| entry_nonce == nonce) {
            *result = Some(text.to_owned());
        }
    }

    pub(super) fn result(&self, nonce: &str) -> Option<String> {
        let entries = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        entries.iter().find(|(entry_nonce, _)| entry_nonce == nonce).and_then(|(_, text)| text.clone())
    }
}

/// Options of a recovery. Each waives a safety check, and so changes the plan.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct RecoverOptions {
    /// Do not wait until the finding has lasted for the playbook's `for` duration. The form field is `waive_for`.
    pub(super) skip_trigger_wait: bool,
    /// Ignore the limits on how often playbooks may run. The form field is `pass_limits`.
    pub(super) ignore_limits: bool,
}

impl RecoverOptions {
    /// Reads the options from a query string or a form.
    pub(super) fn from_form(form: &FormData) -> RecoverOptions {
        let is_set = |name: &str| form.get_or_empty(name) == "yes";
        RecoverOptions { skip_trigger_wait: is_set("waive_for"), ignore_limits: is_set("pass_limits") }
    }

    /// Returns the field names of the enabled options.
    pub(super) fn enabled_field_names(self) -> impl Iterator<Item = &'static str> {
        let options = [("waive_for", self.skip_trigger_wait), ("pass_limits", self.ignore_limits)];
        options.into_iter().filter(|(_, enabled)| *enabled).map(|(name, _)| name)
    }

    /// Returns the options as a query string with its `?`, or an empty string.
    pub(super) fn query_string(self) -> String {
        let fields: Vec<String> = self.enabled_field_names().map(|name| format!("{name}=yes")).collect();
        if fields.is_empty() { String::new() } else { format!("?{}", fields.join("&")) }
    }
}

/// Parses a submitted form into a command.
///
/// # Errors
/// A message for the user about what is missing.
pub(super) fn parse_command_form(
    action: &str,
    cluster: &str,
    form: &FormData,
) -> Result<OperatorCommandPayload, String> {
    let field = |name: &str| match form.get_or_empty(name) {
        "" => None,
        text => Some(text.to_owned()),
    };
    let cluster = cluster.to_owned();
    match action {
        "pause" => {
            let reason = field("reason").ok_or("enter a reason for the pause, so that other operators know why")?;
            let duration = parse_duration(form.get_or_empty("for"))?;
            Ok(OperatorCommandPayload::Pause { cluster: Some(cluster), reason, duration })
        }
        "resume" => Ok(OperatorCommandPayload::Resume { cluster: Some(cluster) }),
        "recover" => {
            let playbook = field("playbook").ok_or("no playbook was specified")?;
            let node = field("node").ok_or("no node was specified")?;
            let plan_fingerprint =
                field("plan").ok_or("the request does not include the reviewed plan; review the plan again")?;
            if form.get_or_empty("confirm") != node {
                return Err(format!("to confirm, type the node name ({node}) next to the button"));
            }
            let RecoverOptions { skip_trigger_wait, ignore_limits } = RecoverOptions::from_form(form);
            Ok(OperatorCommandPayload::Recover(RecoveryRequest {
                cluster,
                playbook: Some(playbook),
                node: Some(node),
                plan_fingerprint: Some(plan_fingerprint),
                skip_trigger_wait,
                ignore_limits,
                declared_failed_nodes: Vec::new(),
                follow_up_fingerprints: form
                    .get_or_empty(FOLLOW_UPS_FIELD)
                    .split_terminator(',')
                    .map(str::to_owned)
                    .collect(),
            }))
        }
        _ => Err("unknown action".to_owned()),
    }
}

fn parse_duration(text: &str) -> Result<Duration, String> {
    humantime::parse_duration(text)
        .map_err(|error| format!("invalid duration {text:?} ({error}); use a value such as 30m"))
}

/// Names who sent a command from the dashboard. A read-only session has no user, but can request a preview.
pub(super) fn requester_name(session_user: Option<&str>) -> String {
    format!("{} on the dashboard", session_user.unwrap_or("an operator"))
}

/// Renders the engine's reply as one sentence.
pub(super) fn reply_text(reply: &CommandReply) -> String {
    match reply {
        CommandReply::Done(text) | CommandReply::NothingToDo(text) | CommandReply::Refused(text) => text.clone(),
        CommandReply::Preview(_) => "no action was requested".to_owned(),
        CommandReply::RunStarted { run_id } => format!("run {run_id} is in progress"),
        CommandReply::Blocked(preview) => {
            let blockers = preview
                .plans
                .first()
                .map(|plan| plan.check_results.blockers.iter().map(ToString::to_string).collect::<Vec<_>>().join("; "));
            format!("the repair is blocked, so no action was taken. {}", blockers.unwrap_or_default())
        }
        CommandReply::PlanChanged(_) => {
            "no action was taken because the plan changed; review the plan again".to_owned()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requester_is_named_without_a_session() {
        assert_eq!(requester_name(Some("ann@ops")), "ann@ops on the dashboard");
        assert_eq!(requester_name(None), "an operator on the dashboard");
    }

    #[test]
    fn resubmitted_form_runs_once() {
        let log = FormSubmissionLog::default();
        assert!(log.try_claim_nonce("a"));
        assert!(!log.try_claim_nonce("a"));
        log.set_result("a", "R-1 is under way");
        assert!(!log.try_claim_nonce("a"));
        assert_eq!((log.result("a"), log.result("b")), (Some("R-1 is under way".to_owned()), None));
        for nonce in 0..MAX_RESULTS {
            log.try_claim_nonce(&nonce.to_string());
        }
        assert_eq!(log.result("a"), None, "the oldest result is evicted");
    }

    #[test]
    fn a_pause_needs_a_reason_and_an_end() {
        let parse = |text| parse_command_form("pause", "prod", &FormData::parse(text));
        assert!(parse("for=30m").unwrap_err().contains("reason"));
        assert!(parse("for=30m&reason=+").unwrap_err().contains("reason"));
        assert!(parse("reason=x").unwrap_err().contains("invalid duration"));
        assert!(parse("reason=x&for=soon").unwrap_err().contains("soon"));
        let duration = Duration::from_secs(1800);
        assert_eq!(
            parse("reason=x&for=30m"),
            Ok(OperatorCommandPayload::Pause { cluster: Some("prod".into()), reason: "x".into(), duration })
        );
    }

    #[test]
    fn a_recovery_needs_the_plan_and_the_nodes_name() {
        let parse = |text| parse_command_form("recover", "prod", &FormData::parse(text));
        assert!(parse("playbook=p&node=cp1&plan=f").unwrap_err().contains("type the node name"));
        assert!(parse("playbook=p&node=cp1&plan=f&confirm=cp2").is_err());
        assert!(parse("playbook=p&node=cp1&confirm=cp1").unwrap_err().contains("plan"));
        let Ok(OperatorCommandPayload::Recover(recover)) =
            parse("playbook=p&node=cp1&plan=f&confirm=cp1&waive_for=yes&follow_ups=g%2Ch&declare_failed=cp1")
        else {
            panic!("expected a recover command");
        };
        assert_eq!(
            (recover.plan_fingerprint.as_deref(), recover.skip_trigger_wait, recover.ignore_limits),
            (Some("f"), true, false)
        );
        assert_eq!(recover.follow_up_fingerprints, ["g", "h"]);
        assert!(recover.declared_failed_nodes.is_empty(), "a form cannot declare a failure");
        assert!(super::parse_command_form("erase", "prod", &FormData::default()).is_err());
    }
}
