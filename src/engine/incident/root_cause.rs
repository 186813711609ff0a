//! Selects the root cause among findings that explain each other.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use super::FindingGraph;
use crate::diagnosis::{self, Component};
use crate::finding::{FindingKey, Severity};
use crate::time::MonotonicTime;

/// Returns the finding that no other finding in the group explains. If there are several, or if the causes form a
/// cycle, returns the first by [`root_rank`].
pub(super) fn find_root(group: &BTreeSet<FindingKey>, graph: &FindingGraph) -> Option<FindingKey> {
    let is_explained = |key: &FindingKey| graph.causes(key).iter().any(|cause| group.contains(cause));
    // Ranking walks all effects of a finding, so only candidates are ranked.
    let is_cycle = group.iter().all(is_explained);
    group.iter().filter(|key| is_cycle || !is_explained(key)).min_by_key(|key| root_rank(key, graph)).cloned()
}

/// Sort key for root candidates. The smallest is the best, and the fields are compared in order.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct RootRank {
    /// The finding was not observed recently, and other evidence contradicts it.
    is_contradicted: bool,
    /// The finding and all the failures that it explains are intermittent, and absent now.
    explains_no_present_failure: bool,
    caused_outages: Reverse<usize>,
    /// Components are ordered from the bottom of the stack up.
    component: Option<Component>,
    open_since: Option<MonotonicTime>,
    pub(super) key: FindingKey,
}

pub(super) fn root_rank(key: &FindingKey, graph: &FindingGraph) -> RootRank {
    let effects = graph.finding_and_all_effects(key);
    let rules = effects.iter().filter_map(|effect| diagnosis::find_rule(effect.rule_name));
    RootRank {
        is_contradicted: graph.stale_contradicted_findings.contains_key(key),
        explains_no_present_failure: !effects.iter().any(|effect| graph.is_ongoing_outage_or_degradation(effect)),
        caused_outages: Reverse(rules.filter(|rule| rule.severity == Severity::Outage).count()),
        component: diagnosis::find_rule(key.rule_name).map(|rule| rule.component),
        open_since: graph.finding_opened_at(key),
        key: key.clone(),
    }
}
