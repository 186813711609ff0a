//! The latest observation of each probe kind for one target.
//!
//! Every poll looks up thousands of these, so they are in an array. Search trees took a quarter of the engine's time.

use crate::observation::{Observation, ProbeKind};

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

    pub(super) fn remove(&mut self, kind: ProbeKind) {
        if let Some(slot) = self.0.get_mut(kind as usize) {
            *slot = None;
        }
    }

    /// Iterates in the order of [`ProbeKind`].
    pub(super) fn values(&self) -> impl Iterator<Item = &Observation> {
        self.0.iter().filter_map(Option::as_deref)
    }
}
