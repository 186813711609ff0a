//! The cause tree: the user-visible finding is at the top, and its causes are below it.

use std::collections::{BTreeMap, BTreeSet};

use super::{finding_title, node_name_or_empty};
use crate::api::{ClusterStateJson, FindingKeyJson, OpenFindingJson, group_by_key};

/// A finding, merged across all nodes that have it.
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

/// The findings of one name, and the names of the findings that explain them.
type FindingGroup<'a> = (Vec<&'a OpenFindingJson>, Vec<&'a str>);

impl ClusterStateJson {
    /// Builds the trees of the open findings among `keys`, most severe first.
    pub(crate) fn cause_trees<'a>(&'a self, keys: &[FindingKeyJson]) -> Vec<CauseTree<'a>> {
        let open = self.open_findings.iter().filter(|open| keys.contains(&open.key));
        let by_name = group_by_key(open.map(|open| (open.key.finding.as_str(), open)));
        let mut names: Vec<&str> = by_name.iter().rev().map(|(name, _)| *name).collect();
        let group = |(name, instances): (&'a str, Vec<_>)| {
            let causes = self.immediate_causes(&instances);
            (name, (instances, causes))
        };
        let groups: BTreeMap<&str, FindingGroup<'a>> = by_name.into_iter().map(group).collect();
        let explains_another =
            |name: &str| groups.iter().any(|(other_name, (_, causes))| *other_name != name && causes.contains(&name));
        let severity_rank = |name: &str| {
            let first = groups.get(name).and_then(|(instances, _)| instances.first());
            match first.map(|open| open.severity.as_str()) {
                Some("outage") => 0,
                Some("degraded") => 1,
                _ => 2,
            }
        };
        // Findings that explain no other finding come first. If causes form a cycle, there is none.
        names.sort_by_key(|name| (explains_another(name), severity_rank(name)));
        let mut shown = BTreeSet::new();
        let mut trees = Vec::new();
        for name in names {
            if !shown.contains(name) {
                trees.extend(build_tree(name, &groups, &mut shown));
            }
        }
        trees
    }
}

/// Builds the tree of one finding. `None` if it is not in `groups`.
fn build_tree<'a>(
    name: &str,
    groups: &BTreeMap<&'a str, FindingGroup<'a>>,
    shown: &mut BTreeSet<&'a str>,
) -> Option<CauseTree<'a>> {
    let (&finding, (instances, causes)) = groups.get_key_value(name)?;
    let nodes: Vec<&str> = instances.iter().map(|open| node_name_or_empty(&open.key)).collect();
    let since_ms = instances.iter().map(|open| open.opened_at_ms).min()?;
    let is_shown_above = !shown.insert(finding);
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
    tree.causes = causes.iter().filter_map(|cause| build_tree(cause, groups, shown)).collect();
    Some(tree)
}
