//! The events in the model, for the report of a rehearsal.
//!
//! They describe the true state of the model, not what defib believes. Left out: what only a probe can show.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use defib_engine::observation::NodeName;
use defib_engine::time::HumanDuration;

use super::Model;

/// A kubelet's wait is reported from this length on.
const LONG: Duration = Duration::from_secs(10);

/// An effect of a fault, or of its end.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Seen {
    /// etcd has a quorum again, with this leader; `None`: it has lost quorum.
    Quorum(Option<NodeName>),
    /// A ready API server answers at the VIP again, on this node; `None`: none answers any more.
    Service(Option<NodeName>),
    /// The node's kubelet waits this long before it starts its API server again.
    Waits(NodeName, Duration),
}

impl fmt::Display for Seen {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Seen::Quorum(Some(leader)) => write!(f, "etcd has a quorum again, {leader} leads"),
            Seen::Quorum(None) => f.write_str("etcd has no leader: nothing can be written"),
            Seen::Service(Some(holder)) => write!(f, "service is back: {holder} answers ready at the VIP"),
            Seen::Service(None) => f.write_str("service is lost: nobody answers ready at the VIP"),
            Seen::Waits(node, wait) => {
                write!(f, "{node}'s kubelet waits {} before it starts its API server again", HumanDuration(*wait))
            }
        }
    }
}

/// Watches the model and reports what changes.
#[derive(Clone, Debug, Default)]
pub struct Bystander {
    quorum: Option<bool>,
    served: Option<bool>,
    waits: BTreeMap<NodeName, Duration>,
}

impl Bystander {
    /// What changed since the last look. The first look reports nothing.
    pub fn look(&mut self, model: &Model) -> Vec<Seen> {
        let mut said = Vec::new();
        let quorum = model.nodes.keys().any(|name| model.etcd.serves(name));
        if self.quorum.replace(quorum).is_some_and(|was| was != quorum) {
            said.push(Seen::Quorum(model.etcd.leader.clone().filter(|_| quorum)));
        }
        for (name, node) in &model.nodes {
            let Some((length, _)) = node.wait.filter(|(length, _)| *length >= LONG) else {
                self.waits.remove(name);
                continue;
            };
            if self.waits.insert(name.clone(), length) != Some(length) {
                said.push(Seen::Waits(name.clone(), length));
            }
        }
        let served = model.takes_writes();
        if self.served.replace(served).is_some_and(|was| was != served) {
            said.push(Seen::Service(model.vip.holder.clone().filter(|_| served)));
        }
        said
    }
}

#[cfg(test)]
mod tests {
    use defib_engine::time::MonotonicTime;

    use super::super::fault::{Fault, Kind};
    use super::super::vip::Way;
    use super::*;

    #[test]
    fn it_says_what_changed_and_nothing_twice() {
        let (mut model, mut bystander) = (Model::well(3, Way::KubeVip, 1), Bystander::default());
        model.advance(MonotonicTime(20_000));
        assert!(bystander.look(&model).is_empty() && bystander.look(&model).is_empty());
        for number in 1..=2 {
            model.inflict(&Fault { kind: Kind::HangEtcd, node: format!("cp{number}") });
        }
        model.advance(MonotonicTime(21_000));
        let said = bystander.look(&model);
        assert_eq!(said, [Seen::Quorum(None), Seen::Service(None)]);
        assert!(bystander.look(&model).is_empty());
    }
}
