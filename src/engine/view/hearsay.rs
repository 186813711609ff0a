//! The kernel's lines that a machine has sent to defib, for the time when Talos does not give its kernel's log.
//!
//! Anybody on the network can send such a line. So no ordinary view has them: a caller asks for them, and may use them
//! only to name a cause or to block an action.

use super::{Look, View};
use crate::observation::{Facts, NodeName, Observation, ProbeKind, Seen, Target};

impl<'a> View<'a> {
    /// What `read` finds if the lines that were sent from this node's address are taken for its kernel's log. `None`:
    /// they say nothing, or Talos gives the log itself, or has not been asked yet.
    pub(crate) fn by_hearsay<T>(&self, node: &NodeName, read: impl FnOnce(&View<'_>) -> Option<T>) -> Option<T> {
        let own = self.look_node(node, ProbeKind::TalosDmesg);
        if own.facts().is_some() || matches!(own, Look::Missing) || !self.settings.sources.contains(&ProbeKind::Logs) {
            return None;
        }
        let Look::Fresh(Observation { seen: Seen::Healthy(Facts::Logs(logs)), path, sent, at, .. }) =
            self.look(&Target::Own(self.cluster.clone()), ProbeKind::Logs)
        else {
            return None;
        };
        let seen = Seen::Healthy(Facts::TalosDmesg(logs.kernel.get(node)?.clone()));
        let (target, kind) = (self.node(node), ProbeKind::TalosDmesg);
        read(&View { hearsay: Some(&Observation { target, path: *path, kind, sent: *sent, at: *at, seen }), ..*self })
    }

    /// The lines that stand for this probe of this node in this view.
    pub(super) fn hearsay_of(&self, node: &NodeName, kind: ProbeKind) -> Option<&'a Observation> {
        self.hearsay.filter(|said| said.kind == kind && said.target.node() == Some(node))
    }
}
