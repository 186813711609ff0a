//! Finds the node that disagrees with the others.

use crate::finding::RuleVerdict;
use crate::observation::{FromProbeData, NodeName, are_disjoint};
use crate::reason::UnknownVerdictReason;
use crate::state::view::ClusterView;

/// Returns the nodes with which `node` shares no value, unless `node` is on the larger side. `values` has an entry for
/// each node whose values are known.
pub(super) fn nodes_outvoting<'a>(
    node: &NodeName,
    values: impl Iterator<Item = (&'a NodeName, &'a [String])> + Clone,
) -> Vec<&'a NodeName> {
    let Some((_, own)) = values.clone().find(|(name, _)| *name == node) else { return Vec::new() };
    let differing = values.clone().filter(|(_, other)| are_disjoint(own, other)).map(|(name, _)| name);
    if differing.clone().count() * 2 >= values.count() { differing.collect() } else { Vec::new() }
}

/// The verdict when no difference is seen. An open finding stays open while one of `peers` has no data of type `T`.
/// Before each peer's first result, there is nothing to compare.
pub(super) fn absent_unless_peer_unknown<'a, T: FromProbeData>(
    view: &ClusterView<'_>,
    mut peers: impl Iterator<Item = &'a NodeName>,
    finding_was_open: bool,
) -> RuleVerdict {
    let counts = |reason: &_| finding_was_open || matches!(reason, UnknownVerdictReason::NoResultYet(_));
    let unknown = peers.find_map(|peer| Some(view.node_probe_data::<T>(peer).err().filter(counts)?.on_node(peer)));
    unknown.map_or(RuleVerdict::ConditionAbsent, RuleVerdict::Unknown)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each letter of a word is one value of a node.
    fn outvoted(words: &str) -> Vec<usize> {
        let nodes = words.split(' ').enumerate();
        let nodes =
            Vec::from_iter(nodes.map(|(n, word)| (n.to_string(), Vec::from_iter(word.chars().map(String::from)))));
        let values = nodes.iter().map(|(name, values)| (name, values.as_slice()));
        (0..nodes.len()).filter(|n| !nodes_outvoting(&nodes[*n].0, values.clone()).is_empty()).collect()
    }

    #[test]
    fn blames_the_minority_or_both_halves_and_accepts_a_rotation() {
        assert_eq!(outvoted("a b a"), [1]);
        assert_eq!(outvoted("a b"), [0, 1]);
        assert_eq!(outvoted("a b c"), [0, 1, 2]);
        for rotation in ["a", "ab a a", "ab ab ab", "b ab ab", "b b ab"] {
            assert_eq!(outvoted(rotation), [0; 0], "{rotation}");
        }
    }
}
