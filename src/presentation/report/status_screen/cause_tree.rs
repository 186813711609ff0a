//! The cause tree: the user-visible finding is at the top, and its causes are below it.

use std::collections::BTreeSet;

use super::{finding_title, node_name_or_empty};
use crate::api::{ClusterStateJson, FindingKeyJson, OpenFindingJson, group_by_key};

/// A finding, merged across the nodes that have it for the same reasons.
#[derive(Debug)]
pub(crate) struct CauseTree<'a> {
    pub(crate) finding: &'a str,
    /// What is wrong, in a sentence.
    pub(crate) title: String,
    /// The evidence, with its node if the nodes differ.
    pub(crate) evidence: Vec<String>,
    /// Unix milliseconds.
    pub(crate) since_ms: i64,
    /// The findings that explain it.
    pub(crate) causes: Vec<CauseTree<'a>>,
    /// The finding is already shown above with its causes, so they are left out here.
    pub(crate) is_shown_above: bool,
}

/// Times are shown in whole seconds.
const DISPLAY_RESOLUTION_MS: i64 = 1_000;

impl ClusterStateJson {
    /// Builds the trees of the open findings among `keys`, most severe first.
    pub(crate) fn cause_trees<'a>(&'a self, keys: &[FindingKeyJson]) -> Vec<CauseTree<'a>> {
        cause_trees(&Vec::from_iter(self.open_findings.iter().filter(|open| keys.contains(&open.key))))
    }
}

/// Builds the trees of these findings, most severe first.
pub(crate) fn cause_trees<'a>(open: &[&'a OpenFindingJson]) -> Vec<CauseTree<'a>> {
    let explains_another =
        |cause: &&OpenFindingJson| open.iter().any(|effect| effect.explained_by.contains(&cause.key));
    let severity_rank = |group: &[&OpenFindingJson]| match group.first().map(|open| open.severity.as_str()) {
        Some("outage") => 0,
        Some("degraded") => 1,
        _ => 2,
    };
    let mut groups = group_by_name_and_causes(open.iter().copied());
    groups.reverse();
    // Findings that explain no other finding come first. If causes form a cycle, there is none.
    groups.sort_by_key(|group| (group.iter().any(explains_another), severity_rank(group)));
    let mut shown = BTreeSet::new();
    let mut trees = Vec::new();
    for mut group in groups {
        group.retain(|finding| !shown.contains(&finding.key));
        trees.extend(build_tree(&group, open, &mut shown));
    }
    trees
}

/// Merges only findings with the same kinds of causes, so that one node's cause is never shown for another node.
fn group_by_name_and_causes<'a>(findings: impl Iterator<Item = &'a OpenFindingJson>) -> Vec<Vec<&'a OpenFindingJson>> {
    let keyed = findings.map(|finding| {
        let causes: BTreeSet<&str> = finding.explained_by.iter().map(|cause| cause.finding.as_str()).collect();
        ((finding.key.finding.as_str(), causes), finding)
    });
    group_by_key(keyed).into_iter().map(|(_, group)| group).collect()
}

/// Builds the tree of one group, with its causes among `open`. `None` if the group is empty.
fn build_tree<'a>(
    instances: &[&'a OpenFindingJson],
    open: &[&'a OpenFindingJson],
    shown: &mut BTreeSet<&'a FindingKeyJson>,
) -> Option<CauseTree<'a>> {
    let finding = instances.first()?.key.finding.as_str();
    let nodes: Vec<&str> = instances.iter().map(|open| node_name_or_empty(&open.key)).collect();
    let since_ms = instances.iter().map(|open| open.opened_at_ms).min()?;
    let is_shown_above = instances.iter().all(|instance| shown.contains(&instance.key));
    shown.extend(instances.iter().map(|instance| &instance.key));
    let mut tree = CauseTree {
        finding,
        title: finding_title(finding, &nodes),
        evidence: Vec::new(),
        since_ms,
        causes: Vec::new(),
        is_shown_above,
    };
    if is_shown_above {
        return Some(tree);
    }
    let same_text = instances.iter().all(|open| Some(&open.evidence) == instances.first().map(|first| &first.evidence));
    let distinct =
        instances.iter().take(if same_text { 1 } else { instances.len() }).filter(|open| !open.evidence.is_empty());
    tree.evidence = distinct
        .map(|open| match node_name_or_empty(&open.key) {
            node if same_text || node.is_empty() => open.evidence.clone(),
            node => format!("{node}: {}", open.evidence),
        })
        .collect();
    let is_cause = |cause: &&OpenFindingJson| instances.iter().any(|effect| effect.explained_by.contains(&cause.key));
    let causes = Vec::from_iter(open.iter().copied().filter(is_cause));
    let is_direct = |cause: &&OpenFindingJson| causes.iter().all(|other| !other.explained_by.contains(&cause.key));
    let mut groups = group_by_name_and_causes(causes.iter().copied().filter(is_direct));
    groups.sort_by_key(|group| group.first().map(|cause| &cause.key.finding));
    for group in groups {
        let Some(mut cause) = build_tree(&group, open, shown) else { continue };
        if cause.since_ms - since_ms >= DISPLAY_RESOLUTION_MS {
            cause.evidence.push("detected after the finding above".to_owned());
        }
        tree.causes.push(cause);
    }
    Some(tree)
}
