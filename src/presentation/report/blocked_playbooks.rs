//! Blocked playbooks, grouped by what blocks them: a missing quorum that blocks six playbooks is one line.

use defib_engine::reason::join_with_and;
use defib_engine::safety::blocker::TRIGGER_FINDING_CHECK_NAME;

use crate::api::{BlockerJson, UnblockCategory, distinct_blockers, group_by_key, main_blocker_per_playbook};

/// A playbook, its node and its blockers (the checks that failed).
type BlockedEntry<'a> = (&'a str, &'a str, &'a [BlockerJson]);

/// Returns one line per blocker, with all playbooks that it blocks. The playbooks keep their order.
pub fn render_lines_by_blocker<'a>(entries: impl Iterator<Item = BlockedEntry<'a>>) -> Vec<String> {
    let entries: Vec<BlockedEntry<'_>> = entries.collect();
    let main_blockers =
        main_blocker_per_playbook(&entries.iter().map(|(.., all_blockers)| *all_blockers).collect::<Vec<_>>());
    let mut by_blocker = Vec::new();
    for ((playbook, node, _), blocker) in entries.iter().zip(main_blockers) {
        if let Some(blocker) = blocker {
            by_blocker.push((blocker.text.as_str(), (*playbook, *node)));
        }
    }
    let render = |(text, plans): (&str, Vec<(&str, &str)>)| {
        let by_playbook = group_by_key(plans.into_iter());
        let plans: Vec<String> = group_by_key(by_playbook.into_iter().map(|(playbook, nodes)| (nodes, playbook)))
            .iter()
            .map(|(nodes, playbooks)| format!("{} on {}", join_with_and(playbooks), join_with_and(nodes)))
            .collect();
        format!("{}: {text}", plans.join(", "))
    };
    group_by_key(by_blocker.into_iter()).into_iter().map(render).collect()
}

/// A playbook with everything that blocks it.
#[derive(Debug)]
pub(crate) struct BlockedPlaybook<'a> {
    pub(crate) playbook: &'a str,
    pub(crate) nodes: Vec<&'a str>,
    /// One text per blocker, with its unblock condition unless the text states it.
    pub(crate) blocker_texts: Vec<String>,
}

/// The playbooks in their order. If the same checks block a playbook on several nodes, it is listed once.
pub(crate) fn group_by_playbook<'a>(entries: impl Iterator<Item = BlockedEntry<'a>>) -> Vec<BlockedPlaybook<'a>> {
    let entries = entries.map(|(playbook, node, all_blockers)| {
        let blockers = distinct_blockers(all_blockers);
        let checks: Vec<&str> = blockers.iter().map(|blocker| blocker.safety_check_name.as_str()).collect();
        ((playbook, checks), (node, blockers))
    });
    let describe = |blocker: &&BlockerJson| {
        // The reason already says how long the finding must persist.
        let states_wait = blocker.safety_check_name == TRIGGER_FINDING_CHECK_NAME
            && blocker.unblock_category == UnblockCategory::TimePasses;
        if states_wait { blocker.text.clone() } else { blocker.text_with_unblock_clause() }
    };
    let groups = group_by_key(entries).into_iter();
    groups
        .map(|((playbook, _), nodes)| BlockedPlaybook {
            playbook,
            blocker_texts: nodes.first().into_iter().flat_map(|(_, blockers)| blockers).map(describe).collect(),
            nodes: nodes.into_iter().map(|(node, _)| node).collect(),
        })
        .collect()
}

/// Renders [`group_by_playbook`] as lines.
pub fn render_lines_by_playbook<'a>(entries: impl Iterator<Item = BlockedEntry<'a>>) -> Vec<String> {
    let mut lines = Vec::new();
    for blocked in group_by_playbook(entries) {
        lines.push(format!("  {} on {}", blocked.playbook, join_with_and(&blocked.nodes)));
        lines.extend(blocked.blocker_texts.iter().map(|reason| format!("    ✗ {reason}")));
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::UnblockConditionJson;

    #[test]
    fn wait_for_a_finding_to_persist_is_stated_once() {
        let blockers = [BlockerJson {
            safety_check_name: TRIGGER_FINDING_CHECK_NAME.to_owned(),
            text: "etcd-starved has been open for only 45s (minimum 1m)".to_owned(),
            message_values: serde_json::Value::Null,
            unblock_text: "15s remain".to_owned(),
            unblock_category: UnblockCategory::TimePasses,
            unblock_condition: UnblockConditionJson::TimePasses { remaining_ms: 15_000 },
        }];
        let blocked = group_by_playbook(std::iter::once(("move-leader", "cp1", blockers.as_slice())));
        assert_eq!(blocked[0].blocker_texts, ["etcd-starved has been open for only 45s (minimum 1m)"]);
    }
}
