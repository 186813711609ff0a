//! Decides how far the leading finding is the cause.

use std::cmp::Reverse;

use super::{is_worker_rule, rule_of};
use crate::diagnosis::{self, Component, DiagnosisRule, FailureMode, OutageImpact, RuleTag, causal_map};
use crate::finding::{FindingKey, StackLayer};
use crate::interface::status::{ClusterStatus, UnevaluatedFinding};
use crate::interface::verdict::{CauseAssessment, CauseConfidence, Level, UncheckedCause, Verdict};
use crate::reason::UnknownVerdictReason;

const UNIDENTIFIED: CauseAssessment =
    CauseAssessment { confidence: CauseConfidence::Unsure, is_only_symptom: true, unchecked_cause: None };

pub(super) fn assess(status: &ClusterStatus, verdict: &Verdict) -> Option<CauseAssessment> {
    let leading = verdict.leading.as_ref()?;
    let rule = rule_of(leading)?;
    if status.root_cause().is_none() {
        assess_risk(status, verdict.level, leading, rule)
    } else if verdict.evidence_against_outage.is_some() {
        Some(UNIDENTIFIED)
    } else {
        Some(assess_failure(status, leading, rule))
    }
}

fn identified(is_certain: bool) -> CauseAssessment {
    let confidence = if is_certain { CauseConfidence::Certain } else { CauseConfidence::Likely };
    CauseAssessment { confidence, is_only_symptom: false, unchecked_cause: None }
}

fn assess_failure(status: &ClusterStatus, key: &FindingKey, rule: &DiagnosisRule) -> CauseAssessment {
    let unchecked_cause = find_unchecked_cause(status, key, rule);
    // If all API servers fail, they probably share a cause that defib has not found, so the finding is only a symptom.
    // An API server that exited is the exception, because the evidence may include the reason that it logged.
    let all_apiservers_down = rule.component == Component::Apiserver
        && rule.severity.is_outage_or_degraded()
        && rule.failure_mode != FailureMode::Exited
        && status.are_all_apiservers_down();
    if rule.only_restates_outage() || all_apiservers_down {
        if status.component_evidence.log_quotes.iter().any(|quote| !quote.class.is_dependency_unavailable()) {
            // An unreachable VIP is never a cause, whatever the logs show.
            let is_only_symptom = matches!(rule.outage_impact(), Some((OutageImpact::VipUnreachable, _)));
            return CauseAssessment { is_only_symptom, ..UNIDENTIFIED };
        }
        // The kubelet is not at fault for a process that it keeps restarting.
        let is_restarting = matches!(rule.component, Component::ControllerManager | Component::Scheduler)
            && status.finding_facts_and_steps.iter().any(|context| context.key == *key && context.is_intermittent);
        return CauseAssessment { unchecked_cause: unchecked_cause.filter(|_| !is_restarting), ..UNIDENTIFIED };
    }
    if unchecked_cause.is_some() {
        return CauseAssessment { unchecked_cause, is_only_symptom: false, ..UNIDENTIFIED };
    }
    identified(rule.failure_mode == FailureMode::AlwaysRootCause && is_confirmed_by_probes(status, key))
}

fn assess_risk(
    status: &ClusterStatus,
    level: Level,
    key: &FindingKey,
    rule: &DiagnosisRule,
) -> Option<CauseAssessment> {
    let sets_level = level == Level::Risk;
    if !sets_level && !is_worker_rule(rule) && !rule.has_tag(RuleTag::PreventsObservingCluster) {
        return None;
    }
    // Any other risk's evidence is its reason.
    let is_only_symptom = matches!(
        (rule.component, rule.failure_mode),
        (
            Component::NodeLeases | Component::Machine | Component::TalosApi | Component::Vip,
            FailureMode::SymptomOfOtherFault
        ) | (Component::Machine, FailureMode::ResourceExhaustedOrFaulty)
            | (Component::EtcdQuorum | Component::Apiserver, FailureMode::Slow)
            | (Component::Host, FailureMode::Unavailable)
            | (Component::Vm, FailureMode::Unresponsive)
    );
    // Such a risk is that the fault returns, which its absence does not call into question.
    let is_expected_back = status.findings_between_episodes().any(|finding| finding.key == *key);
    let is_confirmed = is_expected_back || is_confirmed_by_probes(status, key);
    Some(if is_only_symptom { UNIDENTIFIED } else { identified(sets_level && is_confirmed) })
}

/// Returns whether defib's own probes currently confirm the finding.
fn is_confirmed_by_probes(status: &ClusterStatus, key: &FindingKey) -> bool {
    status.currently_occurring_findings().any(|finding| finding.key == *key && !finding.is_stale())
        && !status.findings_from_unauthenticated_logs.contains(key)
}

fn find_unchecked_cause(status: &ClusterStatus, key: &FindingKey, rule: &DiagnosisRule) -> Option<UncheckedCause> {
    let in_scope = |unknown: &&UnevaluatedFinding| {
        unknown.key.subject.node().zip(key.subject.node()).is_none_or(|(node, failing)| node == failing)
    };
    // An etcd fault that stops the scheduler or the controller manager would also affect an API server or the node
    // leases. If neither has a finding, etcd is not the cause, even if defib has no probe for it.
    let mut open_rules = status.findings.iter().filter_map(|finding| rule_of(&finding.key));
    let rules_out_etcd = matches!(rule.component, Component::ControllerManager | Component::Scheduler)
        && open_rules.all(|open| !matches!(open.component, Component::Apiserver | Component::NodeLeases));
    let candidates = status.unevaluated_findings.iter().filter(in_scope).filter_map(|unknown| {
        let cause = rule_of(&unknown.key).filter(|_| lowers_confidence(unknown))?;
        let is_ruled_out = rules_out_etcd && cause.layer() == StackLayer::Etcd && unknown.is_not_configured();
        // Lost data explains a failing member only once it is found. Most members fail for other reasons.
        if cause.component == Component::DefibNetwork || cause.name == diagnosis::ETCD_DATA_LOST_FINDING || is_ruled_out
        {
            return None;
        }
        causal_map::causal_link(cause, rule)?;
        // Prefer a cause that defib is about to confirm, then the nearest one, which is the highest in the stack.
        Some(((!unknown.is_pending(), Reverse(cause.component)), unknown))
    });
    let (_, unknown) = candidates.min_by_key(|(rank, _)| *rank)?;
    Some(UncheckedCause { key: unknown.key.clone(), reason: unknown.reason.innermost().clone() })
}

/// Not so for a mere risk, or for a probe that fails because of the leading finding.
fn lowers_confidence(unknown: &UnevaluatedFinding) -> bool {
    let can_be_fixed = match unknown.reason.innermost() {
        UnknownVerdictReason::NotConfigured(probe) => probe.enabling_config_keys().is_some(),
        reason => matches!(reason, UnknownVerdictReason::DefibSideFailure { .. }),
    };
    unknown.is_pending() || unknown.severity.is_outage_or_degraded() && can_be_fixed
}
