//! The playbooks that passed every safety check and lacked only the mode or a permission. Operators decide by this
//! list whether to allow repairs.

use std::collections::{BTreeMap, BTreeSet};

use defib_engine::blocker::AUTHORITY_GUARD;
use defib_journal::body::BlockerBody;

use super::statement;
use crate::api::{Statement, grouped};
use crate::past::Cluster;

/// The checks must have passed for this long: defib repeats them before it acts.
const PASSED_FOR_MS: i64 = 1_000;
/// How the blocks begin that older journals have without the field `lacks_permission`.
const OLDER_TEXTS: [&str; 2] = ["the mode is `observe`", "the mode is `ask`"];
const OLDER_LIFTS: [&str; 1] = ["until it is allowed"];

/// Whether the mode `act` and a permission in the configuration would lift this block.
pub(super) fn lacks_permission(hold: &BlockerBody) -> bool {
    let is_older =
        OLDER_TEXTS.iter().any(|text| hold.text.starts_with(text)) || OLDER_LIFTS.contains(&&*hold.unblock_condition);
    hold.lacks_permission || hold.check == AUTHORITY_GUARD && is_older
}

/// A block with its time, in Unix milliseconds.
struct Block<'a> {
    from_ms: i64,
    until_ms: i64,
    seq: i64,
    hold: &'a BlockerBody,
}

/// The first time at which only a missing permission blocked, and that block.
fn first_chance<'a>(blocks: &'a [Block<'a>]) -> Option<(i64, &'a Block<'a>)> {
    let (permissions, safety): (Vec<_>, Vec<_>) = blocks.iter().partition(|block| lacks_permission(block.hold));
    let chances = permissions.into_iter().flat_map(|block| {
        let starts = safety.iter().map(|other| other.until_ms).chain([block.from_ms]);
        let fits = move |at_ms: &i64| block.from_ms <= *at_ms && at_ms + PASSED_FOR_MS <= block.until_ms;
        starts.filter(fits).map(move |at_ms| (at_ms, block))
    });
    let is_free =
        |at_ms: i64| safety.iter().all(|other| other.until_ms <= at_ms || at_ms + PASSED_FOR_MS <= other.from_ms);
    chances.filter(|(at_ms, _)| is_free(*at_ms)).min_by_key(|(at_ms, _)| *at_ms)
}

/// One statement for each playbook that would have run within this time (Unix milliseconds), the earliest first.
pub(super) fn statements(cluster: &Cluster, time: (i64, i64), harmless: &BTreeSet<String>) -> Vec<Statement> {
    let mut blocks: BTreeMap<(&str, &str), Vec<Block<'_>>> = BTreeMap::new();
    let ended = cluster.ended_holds.iter().map(|(hold, end_ms)| (hold, *end_ms));
    for ((row, hold), end_ms) in ended.chain(cluster.holds.values().map(|hold| (hold, time.1))) {
        let block = Block { from_ms: row.at_ms.max(time.0), until_ms: end_ms.min(time.1), seq: row.seq, hold };
        blocks.entry((&hold.playbook, &hold.node)).or_default().push(block);
    }
    let has_run = |playbook: &str, node: &str| {
        let mut decisions = cluster.runs.iter().map(|run| &run.decided);
        decisions.any(|(row, run)| row.at_ms >= time.0 && run.playbook == playbook && run.node == node)
    };
    blocks.retain(|(playbook, node), _| !harmless.contains(*playbook) && !has_run(playbook, node));
    let mut chances: Vec<_> = blocks.values().filter_map(|blocks| first_chance(blocks)).collect();
    chances.sort_by_key(|(at_ms, _)| *at_ms);
    let playbooks = grouped(chances.into_iter().map(|(at_ms, block)| (block.hold.playbook.as_str(), (at_ms, block))));
    let describe = |(playbook, chances): (&str, Vec<(i64, &Block<'_>)>)| {
        let (at_ms, first) = chances.first()?;
        let nodes: BTreeSet<&str> = chances.iter().map(|(_, block)| block.hold.node.as_str()).collect();
        let nodes = Vec::from_iter(nodes).join(", ");
        let text = format!("{playbook} on {nodes} passed every safety check, but {}", first.hold.text);
        Some(Statement { at_ms: Some(*at_ms), ..statement(text, chances.iter().map(|(_, block)| block.seq)) })
    };
    playbooks.into_iter().filter_map(describe).collect()
}
