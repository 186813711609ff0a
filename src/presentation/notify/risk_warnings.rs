//! Decides which warnings about a cluster's risks are due, as a pure function of the earlier warnings and the status.
//!
//! A risk with a deadline gets one warning, and another when the deadline is near. A warning covers all nodes that have
//! the finding. It belongs to no outage, so it is never resolved, repeated or acknowledged. A few findings
//! are for all receivers, which are told at once and never again.

use std::collections::BTreeMap;
use std::time::Duration;

use defib_engine::diagnosis::{RuleTag, find_rule};
use defib_engine::interface::status::{ClusterStatus, Finding};
use defib_engine::time::UnixMs;
use defib_journal::record_body::FindingRef;
use defib_journal::{NotificationBody, NotificationEvent};

use super::text;
use crate::api::{ClusterStateJson, HealthLevel};
use crate::report::finding_title_for_scopes;

/// Leaves time for a playbook, or for the kubelet's garbage collection, to remove the risk.
const WARNING_DELAY: Duration = Duration::from_secs(10 * 60);
/// A risk that returns within this time is the same risk.
const RECURRENCE_WINDOW: Duration = Duration::from_secs(24 * 3_600);
/// The journal does not say whether a warned risk has ended since, so a restart forgets older warnings.
const MAX_RESTORED_AGE: Duration = Duration::from_secs(7 * 24 * 3_600);

/// The warnings that were sent about one cluster, by finding.
#[derive(Clone, Debug, Default)]
pub struct RiskWarnings(BTreeMap<String, SentWarning>);

#[derive(Clone, Copy, Debug)]
struct SentWarning {
    event: NotificationEvent,
    risk_last_seen_at: UnixMs,
}

impl RiskWarnings {
    /// Applies a warning from the journal.
    pub fn apply_sent(&mut self, warning: &NotificationBody, now: UnixMs) {
        let is_remembered =
            now.duration_since(UnixMs(warning.at_ms)) < MAX_RESTORED_AGE || is_for_all_receivers(warning);
        if let Some(cause) = warning.root_cause.as_ref().filter(|_| is_remembered) {
            self.0.insert(cause.finding.clone(), SentWarning { event: warning.event, risk_last_seen_at: now });
        }
    }

    /// Returns the warnings that are due, and records them as sent. `state` is called only if there is one.
    pub fn take_due(
        &mut self,
        status: &ClusterStatus,
        has_receiver_for_warnings: bool,
        state: impl Fn() -> ClusterStateJson,
    ) -> Vec<NotificationBody> {
        let now = status.evaluated_at.wall;
        let is_warned_of = |finding: &&Finding| {
            has_tag(finding.key.rule_name, RuleTag::WarnsAllReceiversOnce)
                || has_receiver_for_warnings && has_tag(finding.key.rule_name, RuleTag::HasDeadline)
        };
        let mut by_rule = BTreeMap::<_, Vec<_>>::new();
        for finding in status.findings.iter().filter(is_warned_of) {
            by_rule.entry(finding.key.rule_name).or_default().push(finding);
        }
        self.0.retain(|rule, sent| {
            if by_rule.contains_key(rule.as_str()) {
                sent.risk_last_seen_at = now;
            }
            now.duration_since(sent.risk_last_seen_at) < RECURRENCE_WINDOW
        });
        let mut due = Vec::new();
        for (rule, findings) in by_rule {
            let urgent = findings.iter().find(|finding| status.findings_near_deadline.contains(&finding.key));
            let event = if urgent.is_some() { NotificationEvent::LastWarning } else { NotificationEvent::Warning };
            let has_lasted = has_tag(rule, RuleTag::WarnsAllReceiversOnce)
                || findings.iter().any(|finding| now.duration_since(finding.started_at) >= WARNING_DELAY);
            if has_lasted && self.0.get(rule).is_none_or(|sent| sent.event < event) {
                self.0.insert(rule.to_owned(), SentWarning { event, risk_last_seen_at: now });
                let worst = urgent.or(findings.first());
                due.extend(worst.map(|worst| build_warning(event, worst, &findings, &state(), now)));
            }
        }
        due
    }
}

pub(super) fn is_for_all_receivers(warning: &NotificationBody) -> bool {
    warning.root_cause.as_ref().is_some_and(|cause| has_tag(&cause.finding, RuleTag::WarnsAllReceiversOnce))
}

fn has_tag(rule: &str, tag: RuleTag) -> bool {
    find_rule(rule).is_some_and(|rule| rule.has_tag(tag))
}

fn build_warning(
    event: NotificationEvent,
    worst: &Finding,
    findings: &[&Finding],
    state: &ClusterStateJson,
    now: UnixMs,
) -> NotificationBody {
    let rule = worst.key.rule_name;
    let scopes = Vec::from_iter(findings.iter().map(|finding| finding.key.subject.to_string()));
    let cause = finding_title_for_scopes(rule, Vec::from_iter(scopes.iter().map(String::as_str)));
    let label = if event == NotificationEvent::LastWarning { "Last warning" } else { "Warning" };
    let finding = FindingRef { finding: rule.to_owned(), scope: worst.key.subject.to_string() };
    let lines = text::warning_lines(state, &finding);
    NotificationBody {
        idempotency_key: format!("{}/{rule}/{}", state.cluster, now.0),
        event,
        cluster: state.cluster.clone(),
        outage_id: rule.to_owned(),
        outage_started_at_ms: worst.started_at.0,
        at_ms: now.0,
        health_level: HealthLevel::Risk.name().to_owned(),
        root_cause: Some(finding),
        title: format!("{}: {label}{}{cause}", text::title_cluster_label(state), text::CAUSE_SEPARATOR),
        title_cause: Some(cause),
        ..NotificationBody::default()
    }
    .with_lines(lines)
}

#[cfg(test)]
mod tests {
    use defib_engine::finding::{Severity, StackLayer};

    use super::*;
    use crate::api::{ClusterStateContext, build_cluster_state};
    use crate::testing::node_finding_key;

    const HOUR_MS: i64 = 3_600_000;

    /// The risk began at time 0.
    fn due(
        warnings: &mut RiskWarnings,
        at_ms: i64,
        rule: Option<&'static str>,
        is_near: bool,
    ) -> Vec<NotificationBody> {
        let finding = |rule, node| Finding {
            key: node_finding_key(rule, node),
            layer: StackLayer::Machine,
            severity: Severity::Risk,
            started_at: UnixMs(0),
            standing: defib_engine::finding::Standing::Present(UnixMs(0)),
            evidence_text: format!("little is free on {node}"),
            explained_by: Vec::new(),
        };
        let mut status = ClusterStatus::default();
        status.evaluated_at.wall = UnixMs(at_ms);
        status.findings.extend(rule.iter().flat_map(|rule| [finding(rule, "cp1"), finding(rule, "cp2")]));
        status.findings_near_deadline.extend(rule.filter(|_| is_near).map(|rule| node_finding_key(rule, "cp2")));
        warnings.take_due(&status, true, || build_cluster_state(ClusterStateContext::default(), Some(&status)))
    }

    #[test]
    fn warns_twice_although_the_risk_comes_and_goes() {
        let mut warnings = RiskWarnings::default();
        let disk = Some("machine-disk-low");
        assert_eq!(due(&mut warnings, 599_000, disk, false), []);
        let [first] = &due(&mut warnings, HOUR_MS, disk, false)[..] else { panic!("one warning for both nodes") };
        assert!(first.title.ends_with("Warning - disks on cp1 and cp2 are almost full"), "{}", first.title);
        assert!(!first.is_urgent());
        assert_eq!(due(&mut warnings, 20 * HOUR_MS, None, false), []);
        assert_eq!(due(&mut warnings, 21 * HOUR_MS, disk, false), []);
        let [last] = &due(&mut warnings, 22 * HOUR_MS, disk, true)[..] else { panic!("the deadline is near") };
        assert!(last.event == NotificationEvent::LastWarning && last.text.contains("is free on cp2"), "{last:?}");
        for (hour, is_near) in [(23, false), (24, true)] {
            assert_eq!(due(&mut warnings, hour * HOUR_MS, disk, is_near), []);
        }
        assert_eq!(due(&mut warnings, 49 * HOUR_MS, None, false), []);
        assert_eq!(due(&mut warnings, 50 * HOUR_MS, disk, false).len(), 1, "a day later, it is a new risk");
        assert_eq!(due(&mut warnings, 51 * HOUR_MS, Some("swap-enabled"), false), [], "swap has no deadline");
    }

    #[test]
    fn restart_repeats_only_a_warning_that_is_a_week_old() {
        let disk = Some("machine-disk-low");
        let sent = due(&mut RiskWarnings::default(), HOUR_MS, disk, false);
        for (hour, expected) in [(100, 0), (200, 1)] {
            let mut restarted = RiskWarnings::default();
            restarted.apply_sent(&sent[0], UnixMs(hour * HOUR_MS));
            assert_eq!(due(&mut restarted, hour * HOUR_MS, disk, false).len(), expected);
        }
    }

    #[test]
    fn withheld_uploads_are_told_at_once_and_never_again() {
        let rule = Some("backup-unencrypted");
        let [sent] = &due(&mut RiskWarnings::default(), 0, rule, false)[..] else { panic!("one warning") };
        assert!(is_for_all_receivers(sent));
        let mut restarted = RiskWarnings::default();
        restarted.apply_sent(sent, UnixMs(900 * HOUR_MS));
        assert_eq!(due(&mut restarted, 900 * HOUR_MS, rule, false), []);
    }
}
