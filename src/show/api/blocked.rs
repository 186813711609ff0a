//! What blocks the playbooks, each reason once: several checks often wait for the same thing.

use std::cmp::Reverse;

use defib_engine::blocker::AUTHORITY_GUARD;
use defib_engine::diagnosis::ETCD_QUORUM_LOST;
use defib_engine::observation::ProbeKind;
use defib_engine::proof::PlaybookProof;
use defib_engine::status::{ClusterStatus, PlaybookDecision};
use defib_engine::time::MonotonicTime;

use super::{HoldText, LiftedBy, Plan, Until, plan};

/// Every playbook that an open finding calls for, the nearest first.
#[must_use]
pub(super) fn plans(status: &ClusterStatus, now: MonotonicTime) -> Vec<Plan> {
    let with_aside = |decision| {
        let made = plan(decision, now);
        Plan { aside: decision.proof == PlaybookProof::Harmless || aside(&made.holds), ..made }
    };
    // When a cause ends, its consequences end, too.
    let follows = |decision: &PlaybookDecision| {
        status.findings.iter().any(|one| one.key == decision.finding && !one.explained_by.is_empty())
    };
    let mut plans: Vec<(bool, Plan)> = status.decisions.iter().map(|one| (follows(one), with_aside(one))).collect();
    plans.sort_by_key(|(follows, plan)| {
        (plan.aside, !plan.would, distance(&plan.holds), *follows, longest_ms(&plan.holds))
    });
    plans.into_iter().map(|(_, plan)| plan).collect()
}

/// The playbook is not expected to run here: it is not armed, or has nothing to do on this node.
#[must_use]
pub fn aside(holds: &[HoldText]) -> bool {
    holds.iter().any(|hold| matches!(hold.until, Until::AnotherNode | Until::Armed))
}

/// How far a playbook is from running: how many blocks need a person, a change, or only time.
#[must_use]
pub fn distance(holds: &[HoldText]) -> [usize; 3] {
    let blockers = blockers(holds);
    [LiftedBy::Person, LiftedBy::Change, LiftedBy::Time]
        .map(|by| blockers.iter().filter(|hold| hold.lifted_by == by).count())
}

/// The longest wait among the blocks that only need time.
fn longest_ms(holds: &[HoldText]) -> u64 {
    holds.iter().map(left_ms).max().unwrap_or(0)
}

/// How long the hold still lasts, if only time ends it.
fn left_ms(hold: &HoldText) -> u64 {
    if let Until::Time { in_ms } = hold.until { in_ms } else { 0 }
}

/// One hold for each distinct cause, the hardest first. A missing permission is not included.
#[must_use]
pub fn blockers(holds: &[HoldText]) -> Vec<&HoldText> {
    let lost = |hold: &HoldText| matches!(&hold.until, Until::Clears { finding } if finding == ETCD_QUORUM_LOST);
    let no_quorum = holds.iter().any(lost);
    let mut found: Vec<(&str, &HoldText)> = Vec::new();
    for hold in holds.iter().filter(|hold| hold.check != AUTHORITY_GUARD) {
        let cause = cause(hold, no_quorum);
        if !found.iter().any(|(known, _)| *known == cause) {
            found.push((cause, hold));
        }
    }
    found.sort_by_key(|(_, hold)| Reverse((hold.lifted_by, left_ms(hold))));
    found.into_iter().map(|(_, hold)| hold).collect()
}

/// One block to show for each of these playbooks: the block that most of them share; among equals, the hardest.
#[must_use]
pub fn shown<'a>(held: &[&'a [HoldText]]) -> Vec<Option<&'a HoldText>> {
    let held: Vec<Vec<&HoldText>> = held.iter().map(|holds| blockers(holds)).collect();
    let shared = |hold: &HoldText| held.iter().filter(|all| all.iter().any(|one| one.text == hold.text)).count();
    // `max_by_key` returns the last of equals, so the hardest, which is first, must come last.
    held.iter().map(|all| all.iter().rev().max_by_key(|hold| shared(hold)).copied()).collect()
}

/// What the hold waits for: the end of a finding, answers of one source, or something that only its own check knows.
fn cause(hold: &HoldText, no_quorum: bool) -> &str {
    match &hold.until {
        Until::Clears { finding } => finding,
        // Without quorum no member serves a linearizable read.
        Until::Answer { probe } if no_quorum && probe == ProbeKind::EtcdReadLinearizable.name() => ETCD_QUORUM_LOST,
        Until::Answer { probe } | Until::Configured { probe } => probe.split('.').next().unwrap_or(probe),
        _ => &hold.check,
    }
}

#[cfg(test)]
mod tests {
    use defib_engine::blocker::{Blocker, UnblockCondition};
    use defib_engine::reason::ReasonMessage;

    use super::*;

    fn holds(of: &[(&'static str, UnblockCondition)]) -> Vec<HoldText> {
        let hold = |(check, lifts): &(&'static str, UnblockCondition)| Blocker {
            check,
            reason: ReasonMessage::new("why", Vec::new()),
            unblock_condition: lifts.clone(),
        };
        of.iter().map(|one| super::super::hold(&hold(one), MonotonicTime(0))).collect()
    }

    #[test]
    fn what_several_checks_wait_for_is_one_blocker_and_counts_once() {
        let read = UnblockCondition::FreshProbe(ProbeKind::EtcdReadLinearizable);
        let kubelet = holds(&[
            ("when", UnblockCondition::At(MonotonicTime(8_000))),
            ("quorum", UnblockCondition::FindingCloses(ETCD_QUORUM_LOST)),
            ("etcd-member-serving", read.clone()),
        ]);
        assert_eq!(blockers(&kubelet).iter().map(|hold| hold.check.as_str()).collect::<Vec<_>>(), ["quorum", "when"]);
        let vip = holds(&[
            ("quorum", UnblockCondition::FindingCloses(ETCD_QUORUM_LOST)),
            ("apiserver-ready", UnblockCondition::FreshProbe(ProbeKind::Apiserver)),
        ]);
        assert!(distance(&kubelet) < distance(&vip), "time passes by itself");
        assert_eq!(
            distance(&holds(&[("authority", UnblockCondition::OperatorChange), ("etcd-member-serving", read)])),
            [0, 1, 0]
        );
        let silent = [ProbeKind::TalosServices, ProbeKind::TalosIdentity, ProbeKind::TalosMachine];
        let silent = silent.map(|kind| ("identity", UnblockCondition::FreshProbe(kind)));
        assert_eq!(blockers(&holds(&silent)).len(), 1, "one machine that does not answer");
    }

    #[test]
    fn what_is_not_armed_or_belongs_elsewhere_is_left_aside() {
        assert!(
            aside(&holds(&[("authority", UnblockCondition::PlaybookAllowed)]))
                && aside(&holds(&[("heir", UnblockCondition::NotApplicable)]))
        );
        assert!(!aside(&holds(&[
            ("authority", UnblockCondition::OperatorChange),
            ("quorum", UnblockCondition::NodeStateChange)
        ])));
    }
}
