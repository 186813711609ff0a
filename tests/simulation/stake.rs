//! For the invariant *no-harm*: what there was to lose when a step was started, and whether it is lost.

use std::collections::BTreeSet;
use std::time::Duration;

use defib_engine::time::MonotonicTime;
use defib_model::ClusterModel;

/// What is lost so soon after a step was lost with or without it.
const NO_STEP_ACTS_WITHIN: Duration = Duration::from_millis(200);
/// What got worse after a step counts once the program must have seen it: it waits 10 s for a loss to last, and knows
/// each answer late.
const HARM_KNOWN_WITHIN: Duration = Duration::from_secs(45);
/// So long after a step a loss is held against it here: a run may take longer, and then it counts for longer there.
const HARM_WITHIN: Duration = Duration::from_secs(5 * 60);

pub(crate) struct Stake {
    at: MonotonicTime,
    voters: usize,
    served: bool,
    /// The nodes whose API server was ready.
    ready: BTreeSet<String>,
    /// The nodes whose member has served since the step.
    members: BTreeSet<String>,
    /// Those of them that a person has stopped or upgraded since. What goes with them is not the step's doing.
    taken: BTreeSet<String>,
    lost_since: Option<MonotonicTime>,
}

impl Stake {
    pub(crate) fn new(at: MonotonicTime, voters: usize, served: bool, ready: BTreeSet<String>) -> Stake {
        Stake { at, voters, served, ready, members: BTreeSet::new(), taken: BTreeSet::new(), lost_since: None }
    }

    /// Whether some of it has been gone for so long that the program must know. `seen`: every answer reaches it.
    pub(crate) fn is_lost(&mut self, model: &ClusterModel, seen: bool, now: MonotonicTime) -> bool {
        if now.since(self.at) > HARM_WITHIN {
            return false;
        }
        for (name, node) in &model.nodes {
            if model.etcd.is_serving(name) && !self.members.contains(name) {
                self.members.insert(name.clone());
            }
            let stopped = model
                .hypervisor
                .as_ref()
                .and_then(|hypervisor| hypervisor.guests.get(name))
                .is_some_and(|guest| guest.stopped_on_purpose);
            if (stopped || node.faults.upgrading) && self.members.contains(name) {
                self.taken.insert(name.clone());
            }
        }
        let voters =
            model.nodes.keys().filter(|name| model.etcd.is_serving(name) || self.taken.contains(*name)).count();
        let served = model.nodes.keys().any(|name| model.is_ready(name));
        if now.since(self.at) <= NO_STEP_ACTS_WITHIN {
            (self.voters, self.served) = (self.voters.min(voters), self.served && served);
        }
        let some_taken = !self.taken.is_empty();
        let quorum_taken = some_taken && self.voters <= model.nodes.len() / 2 + self.taken.len();
        let service_taken = some_taken && self.ready.is_subset(&self.taken);
        let lost = seen && !quorum_taken && (voters < self.voters || (self.served && !served && !service_taken));
        self.lost_since = lost.then(|| self.lost_since.unwrap_or(now));
        self.lost_since.is_some_and(|since| now.since(since) > HARM_KNOWN_WITHIN)
    }
}
