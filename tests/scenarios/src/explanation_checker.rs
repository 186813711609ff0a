//! Checks that no explanation in a status contradicts itself. Runs in every scenario, case and simulation.
//!
//! The checker reads only published statuses, and shares no code with the engine's causal graph.

use std::collections::{BTreeMap, BTreeSet};

use defib_engine::diagnosis::{self, Component, FailureMode};
use defib_engine::finding::{FindingKey, StackLayer};
use defib_engine::interface::status::{ClusterStatus, Finding};
use defib_engine::time::UnixMs;

/// A cause may be seen this much later than its effect: a minute for a node or host to report it, and a timeout.
const MAX_DETECTION_LAG_MS: i64 = 65_000;
/// A boot may be seen this much later than a service that it has stopped.
const MAX_BOOT_LAG_MS: i64 = 15_000;
/// The findings that report a node whose services are still waiting to start.
const BOOT_FINDINGS: [&str; 2] = ["machine-booting", "machine-starting"];
/// The texts that precede a value that is a fault when it is too high.
const MEASURED_VALUE_PREFIXES: [&str; 11] = [
    "latency is ",
    "latency was ",
    "steal is ",
    "pressure is ",
    "etcd had ",
    "etcd sent ",
    "quota (",
    " is at ",
    "defib saw ",
    "clock is ",
    "firing ",
];

/// A contradiction in a status.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ExplanationViolation {
    CauseAfterEffect { cause: FindingKey, effect: FindingKey },
    CauseOnUnrelatedNode { cause: FindingKey, effect: FindingKey },
    ValueBelowThreshold { evidence: String },
    ServiceBlamedDuringBoot { service: FindingKey },
}

impl std::fmt::Display for ExplanationViolation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::CauseAfterEffect { cause, effect } => write!(f, "{cause} began after its effect {effect}"),
            Self::CauseOnUnrelatedNode { cause, effect } => write!(f, "{cause} explains {effect} on another node"),
            Self::ValueBelowThreshold { evidence } => write!(f, "a figure is below its threshold: {evidence}"),
            Self::ServiceBlamedDuringBoot { service } => write!(f, "{service} is blamed while its node boots"),
        }
    }
}

/// Checks the consecutive statuses of one cluster.
#[derive(Default)]
pub struct ExplanationChecker {
    histories: BTreeMap<FindingKey, FindingHistory>,
    /// The findings of the last status. Most statuses repeat them.
    checked_findings: Vec<Finding>,
}

struct FindingHistory {
    started_at: UnixMs,
    /// `started_at` on the monotonic clock, because the wall clock may jump.
    onset_ms: i64,
    /// The findings that were open, pending or unknown when the detection lag ended. They may have come first.
    possible_causes: Option<BTreeSet<FindingKey>>,
    /// A fault of another component has explained the finding.
    had_cause_in_other_component: bool,
}

impl FindingHistory {
    /// Whether `possible_causes` must be recorded now.
    fn is_snapshot_due(&self, now_ms: i64) -> bool {
        self.possible_causes.is_none() && now_ms > self.onset_ms + MAX_DETECTION_LAG_MS
    }
}

impl ExplanationChecker {
    /// Checks the next status.
    ///
    /// # Errors
    /// Returns the first contradiction.
    pub fn check(&mut self, status: &ClusterStatus) -> Result<(), ExplanationViolation> {
        let now_ms = i64::try_from(status.evaluated_at.monotonic.0).unwrap_or(i64::MAX);
        let is_snapshot_due = self.histories.values().any(|history| history.is_snapshot_due(now_ms));
        if !is_snapshot_due && self.checked_findings == status.findings {
            return Ok(());
        }
        self.checked_findings.clone_from(&status.findings);
        self.update_histories(status, now_ms);
        let result = status.currently_occurring_findings().try_for_each(|finding| self.check_finding(status, finding));
        for finding in &status.findings {
            if self.histories.get(&finding.key).is_some_and(|history| !history.had_cause_in_other_component)
                && finding.explained_by.iter().any(|cause| {
                    component(cause) != component(&finding.key)
                        || self.histories.get(cause).is_some_and(|history| history.had_cause_in_other_component)
                })
                && let Some(history) = self.histories.get_mut(&finding.key)
            {
                history.had_cause_in_other_component = true;
            }
        }
        result
    }

    fn update_histories(&mut self, status: &ClusterStatus, now_ms: i64) {
        self.histories.retain(|key, history| {
            status.findings.iter().any(|finding| finding.started_at == history.started_at && finding.key == *key)
        });
        for finding in &status.findings {
            let history = self.histories.entry(finding.key.clone()).or_insert(FindingHistory {
                started_at: finding.started_at,
                onset_ms: now_ms - (status.evaluated_at.wall.0 - finding.started_at.0),
                possible_causes: None,
                had_cause_in_other_component: false,
            });
            if history.is_snapshot_due(now_ms) {
                let unknown = status.unevaluated_findings.iter().map(|unknown| &unknown.key);
                let open = status.findings.iter().map(|open| &open.key);
                history.possible_causes = Some(unknown.chain(open).chain(&status.pending_findings).cloned().collect());
            }
        }
    }

    fn check_finding(&self, status: &ClusterStatus, finding: &Finding) -> Result<(), ExplanationViolation> {
        for cause in &finding.explained_by {
            if !are_nodes_linked(status, cause, finding) {
                return Err(ExplanationViolation::CauseOnUnrelatedNode {
                    cause: cause.clone(),
                    effect: finding.key.clone(),
                });
            }
            if self.is_cause_too_late(status, cause, finding) {
                return Err(ExplanationViolation::CauseAfterEffect {
                    cause: cause.clone(),
                    effect: finding.key.clone(),
                });
            }
        }
        if has_value_below_threshold(&finding.evidence_text) {
            return Err(ExplanationViolation::ValueBelowThreshold { evidence: finding.evidence_text.clone() });
        }
        if self.is_blamed_during_boot(status, finding) {
            return Err(ExplanationViolation::ServiceBlamedDuringBoot { service: finding.key.clone() });
        }
        Ok(())
    }

    fn is_cause_too_late(&self, status: &ClusterStatus, cause: &FindingKey, effect: &Finding) -> bool {
        let Some(history) = self.histories.get(&effect.key) else { return false };
        let is_later = self.onset_ms(cause) > Some(history.onset_ms + MAX_DETECTION_LAG_MS)
            && history.possible_causes.as_ref().is_some_and(|possible| !possible.contains(cause));
        // Within one component, a later finding is a more precise diagnosis of the same fault.
        if !is_later || !is_continuously_observed(effect) || component(cause) == component(&effect.key) {
            return false;
        }
        if has_unobservable_onset(cause) {
            return false;
        }
        // A later fault may prolong an effect whose first cause has ended.
        let has_first_cause = status.currently_occurring_findings().any(|first| {
            effect.explained_by.contains(&first.key)
                && first.severity.is_outage_or_degraded()
                && is_continuously_observed(first)
                && component(&first.key) != component(&effect.key)
                && self.onset_ms(&first.key) <= Some(history.onset_ms)
        });
        let blames_etcd = effect.key.rule_name == "apiserver-not-ready" && effect.evidence_text.contains("etcd");
        has_first_cause || !(history.had_cause_in_other_component || blames_etcd)
    }

    fn is_blamed_during_boot(&self, status: &ClusterStatus, finding: &Finding) -> bool {
        let is_boot = |boot: &Finding| {
            boot.key.subject == finding.key.subject
                && BOOT_FINDINGS.contains(&boot.key.rule_name)
                && !boot.is_stale()
                && self.onset_ms(&boot.key) <= self.onset_ms(&finding.key).map(|onset| onset + MAX_BOOT_LAG_MS)
        };
        finding.explained_by.is_empty()
            && finding.severity.is_outage_or_degraded()
            && status.currently_occurring_findings().any(is_boot)
            && diagnosis::find_rule(finding.key.rule_name)
                .is_some_and(|rule| rule.failure_mode == FailureMode::Exited && rule.component > Component::Machine)
    }

    fn onset_ms(&self, key: &FindingKey) -> Option<i64> {
        self.histories.get(key).map(|history| history.onset_ms)
    }
}

/// Whether the start time is only when defib concluded that the fault exists, or lost sight of the cluster.
fn has_unobservable_onset(key: &FindingKey) -> bool {
    ["kubelet-wedged", "kubelet-unhealthy", "observer-isolated"].contains(&key.rule_name)
        || diagnosis::find_rule(key.rule_name).is_some_and(|rule| rule.failure_mode == FailureMode::AlwaysRootCause)
}

/// Whether the start time belongs to what defib sees now, and not to an earlier occurrence.
fn is_continuously_observed(finding: &Finding) -> bool {
    !finding.is_stale()
        && !["this happened", "the last error was \"", "just cleared (was \""]
            .iter()
            .any(|note| finding.evidence_text.contains(note))
}

fn component(key: &FindingKey) -> Option<Component> {
    diagnosis::find_rule(key.rule_name).map(|rule| rule.component)
}

/// Two nodes are linked by the etcd leader's writes, which all clients wait for, and by an external etcd.
fn are_nodes_linked(status: &ClusterStatus, cause: &FindingKey, effect: &Finding) -> bool {
    let (Some(from), Some(to)) = (cause.subject.node(), effect.key.subject.node()) else { return true };
    from == to
        || component(cause) == Some(Component::EtcdWal) && component(&effect.key) > Some(Component::EtcdQuorum)
        || effect.layer == StackLayer::Apiserver && status.topology.runs_etcd(from) && !status.topology.runs_etcd(to)
}

/// Compares each threshold in the text with the value before it.
fn has_value_below_threshold(evidence: &str) -> bool {
    let parts = evidence.split("threshold ");
    parts.clone().zip(parts.skip(1)).any(|(before, after)| {
        let values = MEASURED_VALUE_PREFIXES.iter().filter_map(|label| before.rsplit_once(label));
        let value = values.map(|(_, rest)| rest).min_by_key(|rest| rest.len()).and_then(parse_value);
        value.zip(parse_value(after)).is_some_and(|(value, threshold)| value < threshold)
    })
}

/// Parses a leading count, percentage or duration.
fn parse_value(text: &str) -> Option<f64> {
    let word = text.split([' ', ')', ',', '%']).next()?;
    let number = word.strip_suffix('s').unwrap_or(word).parse().ok();
    number.or_else(|| humantime::parse_duration(word).ok().map(|duration| duration.as_secs_f64()))
}
