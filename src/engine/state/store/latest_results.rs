//! The latest observation of each probe kind, for one target and for every node.
//!
//! Every poll looks up thousands of these, so they are arrays. Search trees took a quarter of the engine's time.

use crate::observation::{NodeName, Observation, ProbeKind};

/// The latest observations of one target, indexed by probe kind.
#[derive(Clone, Debug)]
pub(crate) struct LatestResults([Option<Box<Observation>>; ProbeKind::ALL.len()]);

impl Default for LatestResults {
    fn default() -> LatestResults {
        LatestResults([const { None }; ProbeKind::ALL.len()])
    }
}

impl LatestResults {
    pub(crate) fn get(&self, kind: &ProbeKind) -> Option<&Observation> {
        self.0.get(*kind as usize)?.as_deref()
    }

    /// Stores an observation and returns the previous one of its kind.
    pub(super) fn replace(&mut self, observation: Observation) -> Option<Observation> {
        let slot = self.0.get_mut(observation.kind as usize)?;
        if let Some(previous) = slot {
            return Some(std::mem::replace(previous, observation));
        }
        *slot = Some(Box::new(observation));
        None
    }

    pub(super) fn remove_kinds(&mut self, should_remove: impl Fn(&ProbeKind) -> bool) {
        for slot in &mut self.0 {
            slot.take_if(|observation| should_remove(&observation.kind));
        }
    }

    /// Iterates in the order of [`ProbeKind`].
    pub(super) fn values(&self) -> impl Iterator<Item = &Observation> {
        self.0.iter().filter_map(Option::as_deref)
    }
}

/// The latest observations of a cluster's few nodes, ordered by node name.
#[derive(Clone, Debug, Default)]
pub(crate) struct LatestResultsByNode(Vec<(NodeName, LatestResults)>);

impl LatestResultsByNode {
    #[inline]
    pub(crate) fn get(&self, node: &str) -> Option<&LatestResults> {
        self.position(node).map(|index| &self.0[index].1)
    }

    pub(super) fn get_or_insert(&mut self, node: &NodeName) -> &mut LatestResults {
        let index = self.position(node).unwrap_or_else(|| {
            let index = self.0.partition_point(|(name, _)| name < node);
            self.0.insert(index, (node.clone(), LatestResults::default()));
            index
        });
        &mut self.0[index].1
    }

    pub(crate) fn values(&self) -> impl Iterator<Item = &LatestResults> {
        self.0.iter().map(|(_, results)| results)
    }

    pub(super) fn values_mut(&mut self) -> impl Iterator<Item = &mut LatestResults> {
        self.0.iter_mut().map(|(_, results)| results)
    }

    /// Compares from the last byte, because the names in one cluster usually differ there. For short names, this loop
    /// is faster than a call to `memcmp`.
    #[inline]
    fn position(&self, node: &str) -> Option<usize> {
        let is_node = |name: &str| name.len() == node.len() && name.bytes().rev().eq(node.bytes().rev());
        self.0.iter().position(|(name, _)| is_node(name))
    }
}
