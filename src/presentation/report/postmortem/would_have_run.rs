//! The playbooks that passed every safety check and lacked only the mode or a permission. Operators use this
//! list to decide whether to allow repairs.
//!
//! A *blocker* is a failed check that kept a playbook from running on a node.

use std::collections::{BTreeMap, BTreeSet};

use crate::journal_replay::older_journals::is_disallowed_by_config;
use defib_journal::record_body::BlockerRecordBody;

use super::cited_statement;
use crate::api::{PlaybookCatalog, ReportStatement, group_by_key};
use crate::journal_replay::ClusterHistory;

/// The checks must have passed for this long: defib repeats them before it acts.
const MIN_PASSING_MS: i64 = 1_000;

/// A blocker with its time range, in Unix milliseconds.
struct BlockedInterval<'a> {
    from_ms: i64,
    until_ms: i64,
    journal_seq: i64,
    blocker: &'a BlockerRecordBody,
}

/// Returns the first time at which only a missing permission blocked, and that blocker.
fn first_opportunity<'a>(intervals: &'a [BlockedInterval<'a>]) -> Option<(i64, &'a BlockedInterval<'a>)> {
    let (permission_intervals, safety_intervals): (Vec<_>, Vec<_>) =
        intervals.iter().partition(|interval| is_disallowed_by_config(interval.blocker));
    let opportunities = permission_intervals.into_iter().flat_map(|interval| {
        let starts = safety_intervals.iter().map(|safety_interval| safety_interval.until_ms).chain([interval.from_ms]);
        let fits = move |at_ms: &i64| interval.from_ms <= *at_ms && at_ms + MIN_PASSING_MS <= interval.until_ms;
        starts.filter(fits).map(move |at_ms| (at_ms, interval))
    });
    let is_safe = |at_ms: i64| {
        safety_intervals.iter().all(|safety_interval| {
            safety_interval.until_ms <= at_ms || at_ms + MIN_PASSING_MS <= safety_interval.from_ms
        })
    };
    opportunities.filter(|(at_ms, _)| is_safe(*at_ms)).min_by_key(|(at_ms, _)| *at_ms)
}

/// Lists the playbooks that would have run in the time range (Unix milliseconds), earliest first.
pub(super) fn would_have_run_statements(
    cluster: &ClusterHistory,
    (from_ms, until_ms): (i64, i64),
    catalog: &PlaybookCatalog,
) -> Vec<ReportStatement> {
    let mut intervals: BTreeMap<(&str, &str), Vec<BlockedInterval<'_>>> = BTreeMap::new();
    let ended = cluster.cleared_blockers.iter().map(|(blocker, end_ms)| (blocker, *end_ms));
    for ((row, blocker), end_ms) in ended.chain(cluster.active_blockers.values().map(|blocker| (blocker, until_ms))) {
        let interval = BlockedInterval {
            from_ms: row.at_ms.max(from_ms),
            until_ms: end_ms.min(until_ms),
            journal_seq: row.seq,
            blocker,
        };
        intervals.entry((&blocker.playbook, &blocker.node)).or_default().push(interval);
    }
    let has_run = |playbook: &str, node: &str| {
        let mut runs = cluster.runs.iter().filter(|run| run.start_position().at_ms >= from_ms);
        runs.any(|run| run.start().playbook == playbook && run.start().node == node)
    };
    intervals.retain(|(playbook, node), _| !catalog.is_read_only(playbook) && !has_run(playbook, node));
    let mut opportunities: Vec<_> = intervals.values().filter_map(|intervals| first_opportunity(intervals)).collect();
    opportunities.sort_by_key(|(at_ms, _)| *at_ms);
    let playbooks = group_by_key(
        opportunities.into_iter().map(|(at_ms, interval)| (interval.blocker.playbook.as_str(), (at_ms, interval))),
    );
    let describe = |(playbook, opportunities): (&str, Vec<(i64, &BlockedInterval<'_>)>)| {
        let (at_ms, first) = opportunities.first()?;
        let nodes: BTreeSet<&str> = opportunities.iter().map(|(_, interval)| interval.blocker.node.as_str()).collect();
        let action = catalog.describe_action_with_name(playbook, &Vec::from_iter(nodes));
        let text = format!("All safety checks passed, but defib did not {action} because {}", first.blocker.text);
        Some(ReportStatement {
            at_ms: Some(*at_ms),
            ..cited_statement(text, opportunities.iter().map(|(_, interval)| interval.journal_seq))
        })
    };
    playbooks.into_iter().filter_map(describe).collect()
}
