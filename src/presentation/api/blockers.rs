//! Deduplicates and ranks *blockers*: the failed checks that prevent a playbook from running. Several checks often wait
//! for the same condition.
//!
//! A *finding* is a detected problem. A `PlaybookDecision` says whether a playbook that a finding triggers may run on a
//! node.

use std::cmp::Reverse;

use defib_engine::diagnosis::{RuleTag, finding_has_tag};
use defib_engine::interface::status::{ClusterStatus, PlaybookDecision};
use defib_engine::observation::ProbeKind;
use defib_engine::safety::blocker::OPERATOR_PERMISSION_CHECK_NAME;
use defib_engine::time::MonotonicTime;

use super::{
    BlockerJson, ClusterWithOperatingMode, PlaybookDecisionJson, UnblockCategory, UnblockConditionJson,
    decision_to_json,
};

/// Returns every playbook that an open finding triggers, closest to running first.
pub(super) fn playbooks_closest_to_running_first(
    context: ClusterWithOperatingMode<'_>,
    status: &ClusterStatus,
    now: MonotonicTime,
) -> Vec<PlaybookDecisionJson> {
    let to_json = |decision| {
        let converted = decision_to_json(context, decision, now);
        PlaybookDecisionJson {
            is_inapplicable_or_read_only: converted.is_read_only || is_disallowed_or_inapplicable(&converted.blockers),
            ..converted
        }
    };
    // A playbook for a cause ranks above one for its consequence, because repairing the cause ends both.
    let is_consequence = |decision: &PlaybookDecision| {
        status
            .findings
            .iter()
            .any(|finding| finding.key == decision.trigger_finding && !finding.explained_by.is_empty())
    };
    let mut decisions: Vec<(bool, PlaybookDecisionJson)> =
        status.playbook_decisions.iter().map(|decision| (is_consequence(decision), to_json(decision))).collect();
    decisions.sort_by_key(|(is_consequence, decision)| {
        (
            decision.is_inapplicable_or_read_only,
            decision.is_inapplicable_or_read_only && *is_consequence,
            !decision.lacks_only_operator_permission,
            count_blockers_by_category(&decision.blockers),
            *is_consequence,
            longest_wait_ms(&decision.blockers),
        )
    });
    decisions.into_iter().map(|(_, decision)| decision).collect()
}

/// Returns whether the playbook is not expected to run here: it is not allowed, or has nothing to do on this node.
pub fn is_disallowed_or_inapplicable(blockers: &[BlockerJson]) -> bool {
    blockers.iter().any(|blocker| {
        matches!(
            blocker.unblock_condition,
            UnblockConditionJson::RequiresAnotherNode | UnblockConditionJson::PlaybookAllowed
        )
    })
}

/// Returns a playbook that applies to the problem, but that the configuration does not allow.
pub fn find_disallowed_repair(plans: &[PlaybookDecisionJson]) -> Option<&PlaybookDecisionJson> {
    plans.iter().find(|plan| {
        let has = |condition| plan.blockers.iter().any(|blocker| blocker.unblock_condition == condition);
        !plan.is_read_only
            && has(UnblockConditionJson::PlaybookAllowed)
            && !has(UnblockConditionJson::RequiresAnotherNode)
    })
}

/// Counts the blockers that need an operator, a change, or only time. Measures how far a playbook is from running.
pub fn count_blockers_by_category(blockers: &[BlockerJson]) -> [usize; 3] {
    let distinct = distinct_blockers(blockers);
    [UnblockCategory::OperatorActs, UnblockCategory::StateChanges, UnblockCategory::TimePasses]
        .map(|category| distinct.iter().filter(|blocker| blocker.unblock_category == category).count())
}

/// Returns the longest wait among the time-based blockers.
fn longest_wait_ms(blockers: &[BlockerJson]) -> u64 {
    blockers.iter().map(remaining_ms).max().unwrap_or(0)
}

/// Returns the remaining time of a time-based blocker, or 0 for any other.
fn remaining_ms(blocker: &BlockerJson) -> u64 {
    if let UnblockConditionJson::TimePasses { remaining_ms } = blocker.unblock_condition { remaining_ms } else { 0 }
}

/// Returns one blocker per distinct cause, hardest to clear first. Excludes a missing permission.
pub fn distinct_blockers(blockers: &[BlockerJson]) -> Vec<&BlockerJson> {
    let no_quorum = blockers.iter().find_map(|blocker| match &blocker.unblock_condition {
        UnblockConditionJson::FindingClears { finding } if finding_has_tag(finding, RuleTag::QuorumLost) => {
            Some(finding.as_str())
        }
        _ => None,
    });
    let mut distinct: Vec<(&str, &BlockerJson)> = Vec::new();
    for blocker in blockers.iter().filter(|blocker| blocker.safety_check_name != OPERATOR_PERMISSION_CHECK_NAME) {
        let cause = blocker_cause(blocker, no_quorum);
        if !distinct.iter().any(|(known, _)| *known == cause) {
            distinct.push((cause, blocker));
        }
    }
    distinct.sort_by_key(|(_, blocker)| Reverse((blocker.unblock_category, remaining_ms(blocker))));
    distinct.into_iter().map(|(_, blocker)| blocker).collect()
}

/// Selects one blocker to display per playbook: the one that most playbooks share, then the hardest to clear.
pub fn main_blocker_per_playbook<'a>(per_playbook: &[&'a [BlockerJson]]) -> Vec<Option<&'a BlockerJson>> {
    let per_playbook: Vec<Vec<&BlockerJson>> =
        per_playbook.iter().map(|blockers| distinct_blockers(blockers)).collect();
    let blocked_playbook_count = |blocker: &BlockerJson| {
        per_playbook.iter().filter(|blockers| blockers.iter().any(|candidate| candidate.text == blocker.text)).count()
    };
    // `max_by_key` returns the last of equals, so the hardest, which is first, must come last.
    per_playbook
        .iter()
        .map(|blockers| blockers.iter().rev().max_by_key(|blocker| blocked_playbook_count(blocker)).copied())
        .collect()
}

/// Returns what the blocker waits for: a finding to clear, a probe source to respond, or else its own check.
fn blocker_cause<'a>(blocker: &'a BlockerJson, quorum_finding: Option<&'a str>) -> &'a str {
    match (&blocker.unblock_condition, quorum_finding) {
        (UnblockConditionJson::FindingClears { finding }, _) => finding,
        // Without quorum no member serves a linearizable read.
        (UnblockConditionJson::ProbeSucceeds { probe }, Some(finding))
            if probe == ProbeKind::EtcdReadLinearizable.name() =>
        {
            finding
        }
        (UnblockConditionJson::ProbeSucceeds { probe } | UnblockConditionJson::ProbeConfigured { probe }, _) => {
            // Probe names start with their source, as in `etcd.status`.
            probe.split('.').next().unwrap_or(probe)
        }
        _ => &blocker.safety_check_name,
    }
}

#[cfg(test)]
mod tests {
    use defib_engine::reason::ReasonMessage;
    use defib_engine::safety::blocker::{Blocker, UnblockCondition};

    use super::*;

    fn make_blockers(checks: &[(&'static str, UnblockCondition)]) -> Vec<BlockerJson> {
        let make_blocker = |(check, condition): &(&'static str, UnblockCondition)| Blocker {
            check_name: check,
            reason: ReasonMessage::new("why", Vec::new()),
            unblock_condition: condition.clone(),
        };
        checks.iter().map(|check| super::super::blocker_to_json(&make_blocker(check), MonotonicTime(0))).collect()
    }

    #[test]
    fn checks_with_the_same_cause_count_as_one_blocker() {
        let read = UnblockCondition::ProbeReturnsResult(ProbeKind::EtcdReadLinearizable);
        let kubelet_blockers = make_blockers(&[
            ("when", UnblockCondition::AtTime(MonotonicTime(8_000))),
            ("quorum", UnblockCondition::WhenFindingResolves("etcd-quorum-lost")),
            ("etcd-member-serving", read.clone()),
        ]);
        assert_eq!(
            distinct_blockers(&kubelet_blockers)
                .iter()
                .map(|blocker| blocker.safety_check_name.as_str())
                .collect::<Vec<_>>(),
            ["quorum", "when"]
        );
        let vip_blockers = make_blockers(&[
            ("quorum", UnblockCondition::WhenFindingResolves("etcd-quorum-lost")),
            ("apiserver-ready", UnblockCondition::ProbeReturnsResult(ProbeKind::Apiserver)),
        ]);
        assert!(
            count_blockers_by_category(&kubelet_blockers) < count_blockers_by_category(&vip_blockers),
            "a wait should rank as closer to running"
        );
        assert_eq!(
            count_blockers_by_category(&make_blockers(&[
                ("authority", UnblockCondition::OperatorIntervention),
                ("etcd-member-serving", read)
            ])),
            [0, 1, 0]
        );
        let unresponsive = [ProbeKind::NodeServices, ProbeKind::MachineIdentity, ProbeKind::MachineMetrics];
        let unresponsive = unresponsive.map(|kind| ("identity", UnblockCondition::ProbeReturnsResult(kind)));
        assert_eq!(distinct_blockers(&make_blockers(&unresponsive)).len(), 1, "one unresponsive node is one cause");
    }

    #[test]
    fn disallowed_or_other_node_playbook_is_inapplicable() {
        assert!(
            is_disallowed_or_inapplicable(&make_blockers(&[("authority", UnblockCondition::PlaybookAllowed)]))
                && is_disallowed_or_inapplicable(&make_blockers(&[(
                    "another-voter-fit",
                    UnblockCondition::NotApplicableToNode
                )]))
        );
        assert!(!is_disallowed_or_inapplicable(&make_blockers(&[
            ("authority", UnblockCondition::OperatorIntervention),
            ("quorum", UnblockCondition::ClusterStateChange)
        ])));
    }
}
