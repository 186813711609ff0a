//! Errors between playbooks that are individually valid: an escalation that is dangling or circular, and two unordered
//! playbooks for one finding.
//!
//! Each finding has one escalation chain. The order of its playbooks must be explicit; their names do not decide it. If
//! a custom playbook and a built-in one are unordered, the custom one wins, so that an upgrade with a new built-in
//! playbook cannot prevent the daemon from starting. Playbooks that erase data are never part of an escalation, because
//! only an operator may start them.

use defib_engine::playbook::Playbook;
use defib_formats::yaml::{SourcePosition, YamlError, quote_value, unknown_value_hint};

use super::parse::ON_FAILURE_NOTIFY;
use super::{PlaybookWithSource, is_builtin};

/// Pairs of checks that never both pass for the same fault, so their playbooks need no order.
const MUTUALLY_EXCLUSIVE_CHECKS: [(&str, &str); 3] = [
    ("vip-unannounced", "keepalived-stuck"),
    ("container-restartable", "server-restart-needed"),
    ("learner-caught-up", "learner-stalled"),
];

/// Returns all errors in the set, in its order. Unknown names are errors only if `all_parsed` is set.
pub(super) fn lint_across_playbooks(
    sources: &[PlaybookWithSource],
    all_parsed: bool,
    is_exempt_from_conflict_check: impl Fn(&PlaybookWithSource) -> bool,
) -> Vec<YamlError> {
    let playbooks = || sources.iter().map(|source| &source.playbook);
    let mut errors = Vec::new();
    let mut report = |source: &PlaybookWithSource, position: SourcePosition, text: String| {
        errors.push(YamlError::at_position(&source.file, &source.playbook.source_yaml, position, text));
    };
    let find_source = |name: &str| sources.iter().find(|source| source.playbook.name == name);
    for source in sources {
        let Some(on_failure) = &source.playbook.next_playbook_on_failure else { continue };
        let Some(next) = find_source(on_failure) else {
            let names: Vec<&str> =
                sources.iter().map(|source| source.playbook.name.as_str()).chain([ON_FAILURE_NOTIFY]).collect();
            let text = format!(
                "unknown playbook {} in `on-failure`; {}",
                quote_value(on_failure),
                unknown_value_hint(on_failure, &names)
            );
            if all_parsed {
                report(source, source.on_failure_key_position, text);
            }
            continue;
        };
        if let Some(text) = escalation_error(&source.playbook, &next.playbook) {
            report(source, source.on_failure_key_position, text);
        }
    }
    for (index, source) in sources.iter().enumerate() {
        let chain = escalation_chain(playbooks(), &source.playbook);
        if chain.len() > 1 && chain.first() == chain.last() {
            report(
                source,
                source.on_failure_key_position,
                format!("`on-failure` forms a cycle ({})", chain.join(" → ")),
            );
            continue;
        }
        let conflicting = sources.iter().take(index).find(|candidate| {
            !is_exempt_from_conflict_check(source)
                && !is_exempt_from_conflict_check(candidate)
                && conflicts_with(playbooks(), &source.playbook, &candidate.playbook)
        });
        if let Some(conflicting) = conflicting {
            let name = &source.playbook.name;
            let other_name = &conflicting.playbook.name;
            let text = format!(
                "{name} and {other_name} both trigger on {} with no defined order; make one the `on-failure` of the \
                 other, or rename this playbook to {other_name} to replace it",
                source.playbook.trigger.rule.name
            );
            report(source, source.trigger_key_position, text);
        }
    }
    errors
}

/// Returns the custom playbook that supersedes this built-in one, if any. defib never starts a superseded playbook
/// automatically.
pub fn find_overriding_custom_playbook<'a>(playbooks: &'a [Playbook], playbook: &'a Playbook) -> Option<&'a Playbook> {
    playbooks.iter().find(|candidate| {
        conflicts_with(playbooks.iter(), playbook, candidate) && !is_builtin(candidate) && is_builtin(playbook)
    })
}

/// Returns whether both playbooks handle the same finding and neither escalates to the other.
fn conflicts_with<'a>(playbooks: impl Iterator<Item = &'a Playbook> + Clone, a: &'a Playbook, b: &'a Playbook) -> bool {
    let escalates_to = |from, to: &Playbook| escalation_chain(playbooks.clone(), from).contains(&to.name.as_str());
    // No escalation can order such a pair, because clusters without SSH or fence agents have only one of the two.
    let same_access = a.requires_ssh() == b.requires_ssh() && a.uses_fence_agent() == b.uses_fence_agent();
    let same_finding = a.trigger.rule.name == b.trigger.rule.name && same_access;
    let excludes = |left: &Playbook, right: &Playbook| {
        MUTUALLY_EXCLUSIVE_CHECKS
            .iter()
            .any(|(first, second)| left.requires_check(first) && right.requires_check(second))
    };
    // A leadership transfer runs only while the repair that it prepares is blocked.
    if excludes(a, b) || excludes(b, a) || a.is_preparatory_leader_move() != b.is_preparatory_leader_move() {
        return false;
    }
    same_finding && !a.is_manual_only() && !b.is_manual_only() && !escalates_to(a, b) && !escalates_to(b, a)
}

/// Returns an error if the next escalation level cannot or must not be reached.
fn escalation_error(playbook: &Playbook, next: &Playbook) -> Option<String> {
    if next.is_manual_only() {
        let effect = if next.removes_voter() { "removes an etcd member" } else { "erases data" };
        return Some(format!(
            "cannot escalate to {} because it {effect} and must be started by an operator",
            next.name
        ));
    }
    let next_finding = next.trigger.rule.name;
    let unresolved: Vec<&str> = playbook.verification.rules_to_clear.iter().map(|rule| rule.name).collect();
    if !unresolved.contains(&next_finding) {
        let unresolved = unresolved.join(" or ");
        return Some(format!(
            "invalid escalation; if {} fails, {unresolved} is still open, but {} triggers on {next_finding}",
            playbook.name, next.name
        ));
    }
    if next.risk_level() >= playbook.risk_level() {
        return None;
    }
    Some(format!(
        "cannot escalate from {} (class {}) to {} (class {}); the less disruptive playbook must run first",
        playbook.name,
        playbook.risk_level(),
        next.name,
        next.risk_level()
    ))
}

/// Returns the names in the escalation chain that starts at `from`. In a cycle, the last name is a repetition.
fn escalation_chain<'a>(playbooks: impl Iterator<Item = &'a Playbook> + Clone, from: &'a Playbook) -> Vec<&'a str> {
    let mut names = vec![from.name.as_str()];
    let mut current = from;
    while let Some(next) = current.next_playbook_on_failure.as_deref()
        && let Some(playbook) = playbooks.clone().find(|playbook| playbook.name == next)
    {
        let is_cycle = names.contains(&next);
        names.push(next);
        if is_cycle {
            break;
        }
        current = playbook;
    }
    names
}
