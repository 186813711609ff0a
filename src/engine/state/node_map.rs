//! A map for a cluster's few nodes.
//!
//! A cluster's state has dozens of these, and every poll reads them thousands of times. For three entries, a `BTreeMap`
//! allocates room for eleven, and is slower to search than a list.

use crate::observation::NodeName;

/// A value for each of some nodes, ordered by node name.
#[derive(Clone, Debug)]
pub(crate) struct NodeMap<T>(Vec<(NodeName, T)>);

impl<T> Default for NodeMap<T> {
    fn default() -> NodeMap<T> {
        NodeMap(Vec::new())
    }
}

impl<T> NodeMap<T> {
    #[inline]
    pub(crate) fn get(&self, node: &str) -> Option<&T> {
        self.position(node).map(|index| &self.0[index].1)
    }

    pub(crate) fn get_mut(&mut self, node: &str) -> Option<&mut T> {
        self.position(node).map(|index| &mut self.0[index].1)
    }

    pub(crate) fn get_or_insert_with(&mut self, node: &str, new_value: impl FnOnce() -> T) -> &mut T {
        let index = self.position(node).unwrap_or_else(|| self.insert_new(node.to_owned(), new_value()));
        &mut self.0[index].1
    }

    pub(crate) fn get_or_default(&mut self, node: &str) -> &mut T
    where
        T: Default,
    {
        self.get_or_insert_with(node, T::default)
    }

    /// Stores a node's value and returns its previous one.
    pub(crate) fn insert(&mut self, node: NodeName, value: T) -> Option<T> {
        if let Some(previous) = self.get_mut(&node) {
            return Some(std::mem::replace(previous, value));
        }
        self.insert_new(node, value);
        None
    }

    pub(crate) fn remove(&mut self, node: &str) -> Option<T> {
        self.position(node).map(|index| self.0.remove(index).1)
    }

    pub(crate) fn clear(&mut self) {
        self.0.clear();
    }

    pub(crate) fn contains_key(&self, node: &str) -> bool {
        self.position(node).is_some()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn iter(&self) -> impl DoubleEndedIterator<Item = (&NodeName, &T)> + Clone {
        self.0.iter().map(|(node, value)| (node, value))
    }

    pub(crate) fn values(&self) -> impl Iterator<Item = &T> + Clone {
        self.0.iter().map(|(_, value)| value)
    }

    pub(crate) fn values_mut(&mut self) -> impl Iterator<Item = &mut T> {
        self.0.iter_mut().map(|(_, value)| value)
    }

    /// Adds a node that is not in the map, and returns its index.
    fn insert_new(&mut self, node: NodeName, value: T) -> usize {
        let index = self.0.partition_point(|(name, _)| *name < node);
        self.0.reserve_exact(1);
        self.0.insert(index, (node, value));
        index
    }

    /// Compares from the last byte, because the names in one cluster usually differ there. For short names, this loop
    /// is faster than a call to `memcmp`.
    #[inline]
    fn position(&self, node: &str) -> Option<usize> {
        let is_node = |name: &str| name.len() == node.len() && name.bytes().rev().eq(node.bytes().rev());
        self.0.iter().position(|(name, _)| is_node(name))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn behaves_like_a_btree_map_for_every_sequence_of_four_operations() {
        const NODES: [&str; 3] = ["cp2", "cp10", "cp1"];
        for sequence in 0..9_usize.pow(4) {
            let mut map = NodeMap::default();
            let mut expected = BTreeMap::new();
            for step in 0..4 {
                let choice = sequence / 9_usize.pow(step) % 9;
                let node = NODES[choice % 3];
                match choice / 3 {
                    0 => assert_eq!(map.insert(node.to_owned(), step), expected.insert(node.to_owned(), step)),
                    1 => assert_eq!(map.remove(node), expected.remove(node)),
                    _ => assert_eq!(map.get_or_default(node), expected.entry(node.to_owned()).or_default()),
                }
                assert_eq!(map.get(node), expected.get(node));
                assert!(map.iter().eq(&expected), "{map:?}");
            }
        }
    }
}
