//! Reads what older versions recorded only as text, or not at all. No other module reads a journal's prose.

mod derived_state;

pub(crate) use self::derived_state::{derive_state, derive_status, status_without_findings};
use defib_engine::interface::record::{ExplainedFinding, Explanation};
use defib_engine::safety::blocker::{OPERATOR_PERMISSION_CHECK_NAME, UnblockCondition};
use defib_engine::time::{MonotonicTime, UnixMs};
use defib_journal::record_body::{BlockerRecordBody, ClusterStateBody, FindingRef, IncidentRecordBody};
use defib_journal::restore;

use super::WithSeqAndTime;

/// Builds the explanation of an incident without one: its last recorded root, and its findings without links.
pub(crate) fn flat_explanation(rows: &[WithSeqAndTime<IncidentRecordBody>]) -> Option<Explanation> {
    let root = |record: &IncidentRecordBody| {
        restore::parse_finding_key(record.root_finding.as_ref()?, record.root_scope.as_ref()?)
    };
    let mut explanation = Explanation::new(rows.iter().rev().find_map(|(_, record)| root(record))?);
    for (position, record) in rows {
        for key in record.open_findings.iter().filter_map(FindingRef::to_key) {
            let finding =
                ExplainedFinding { onset: UnixMs(position.at_ms), occurrences: 1, ..ExplainedFinding::default() };
            explanation.findings.entry(key).or_insert(finding);
        }
    }
    Some(explanation)
}

/// Whether users noticed nothing in this state.
pub(crate) fn has_no_impact(state: &ClusterStateBody) -> bool {
    state.has_no_impact || state.impact.as_ref().is_some_and(|impact| impact.starts_with("none"))
}

/// Whether the playbook had nothing to do on this node.
pub(crate) fn is_not_applicable(blocker: &BlockerRecordBody) -> bool {
    blocker.not_applicable
        || ["as long as that is so", "nothing to do on this node"].contains(&&*blocker.unblock_condition)
}

/// Whether mode `act` and a permission in the configuration would clear this blocker.
pub(crate) fn is_disallowed_by_config(blocker: &BlockerRecordBody) -> bool {
    let says_so = ["the mode is `observe`", "the mode is `ask`"].iter().any(|text| blocker.text.starts_with(text))
        || ["until it is allowed"].contains(&&*blocker.unblock_condition);
    blocker.is_missing_config_permission || blocker.check == OPERATOR_PERMISSION_CHECK_NAME && says_so
}

/// Whether the stored clause about what clears a blocker adds nothing to its reason.
pub(crate) fn is_unblock_clause_redundant(clause: &str) -> bool {
    let vague = [UnblockCondition::ClusterStateChange, UnblockCondition::OperatorIntervention];
    vague.iter().any(|condition| condition.describe(MonotonicTime(0)) == clause)
}
