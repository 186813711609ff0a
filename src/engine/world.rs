//! What is known of one cluster: the newest observation of each kind, and the few facts that need several observations,
//! such as the age of a pod and the last death of its container.
//!
//! Bounded by the configuration: one entry for each target and kind, one memory for each node. Left out: how old an
//! observation may be (`view`).

mod changes;
mod hosts;
pub(crate) mod memory;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use self::changes::Changes;
use crate::endings::Endings;
use crate::etcd_access::EtcdAccess;
use crate::hearing::Hearing;
use crate::lapses::Lapses;
use crate::membership::Membership;
use crate::observation::{
    APISERVER, ClusterApi, Container, Facts, NodeName, Observation, ProbeKind, Replaced, Seen, StoppedBy, Target,
    VmState,
};
use crate::pods::Troubles;
use crate::time::{Now, Tick};
use crate::window::{CLOCK_JUMP, Windows};

/// The last answer of Cluster API counts for this long, because its objects may lie in the very cluster that is down.
pub(crate) const MARKS_COUNT_FOR: Duration = Duration::from_secs(3_600);

/// The newest observations of one cluster.
#[derive(Clone, Debug, Default)]
pub struct World {
    /// By node, so that frequent look-ups need no [`Target`].
    pub(crate) nodes: BTreeMap<NodeName, BTreeMap<ProbeKind, Observation>>,
    others: BTreeMap<Target, BTreeMap<ProbeKind, Observation>>,
    pub(crate) pods: BTreeMap<NodeName, PodMemory>,
    /// The last known marks of Cluster API, and when it gave them.
    marks: BTreeMap<NodeName, (ClusterApi, Tick)>,
    /// What somebody changed.
    pub(crate) changes: Changes,
    /// The last known stage of each machine, in Talos's word. A machine that is off cannot report how it shut down.
    pub(crate) stages: BTreeMap<NodeName, String>,
    /// The last known numbers of the virtual machines. A person needs them when the hypervisor does not answer.
    pub(crate) vms: BTreeMap<NodeName, u64>,
    /// What a person needs to know of their hosts, also when those are calm again or do not answer.
    pub(crate) hosts: hosts::Hosts,
    /// How the memory of each machine has changed.
    pub(crate) memory: memory::Histories,
    /// What defib has heard of etcd's members.
    pub(crate) hearing: Hearing,
    /// How API servers last failed.
    pub(crate) lapses: Lapses,
    /// When each machine was last seen to go down on purpose: by its stage, or because a person stopped its VM.
    pub(crate) meant: BTreeMap<NodeName, Tick>,
    /// The nodes whose virtual machine a task has destroyed, and which has not run since.
    pub(crate) destroyed: BTreeSet<NodeName>,
    pub(crate) own_clock: OwnClock,
    /// The last kernel log of each node that could be read before one could not.
    pub(crate) kernel_logs: BTreeMap<NodeName, Observation>,
    /// The other machine that last answered at a node's address, and when.
    pub(crate) strangers: BTreeMap<NodeName, (String, Tick)>,
    /// What needs more than one observation.
    pub windows: Windows,
    /// The members of etcd.
    pub membership: Membership,
    /// Why kubelets do not run their API servers' pods.
    pub troubles: Troubles,
    /// Why API servers ended.
    pub endings: Endings,
    /// API servers that cannot use etcd although it works.
    pub etcd_access: EtcdAccess,
}

/// Whether the wall clock of defib's host moves evenly.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct OwnClock {
    last: Option<Now>,
    /// When it last jumped.
    pub(crate) jumped: Option<Tick>,
}

impl OwnClock {
    pub(crate) fn see(&mut self, now: Now) {
        let due = self.last.replace(now).map(|last| last.wall.after(now.mono.since(last.mono)));
        if due.is_some_and(|due| Duration::from_millis(due.0.abs_diff(now.wall.0)) >= CLOCK_JUMP) {
            self.jumped = Some(now.mono);
        }
    }
}

/// What defib remembers of a node's API server pod.
#[derive(Clone, Debug)]
pub struct PodMemory {
    /// The UIDs of its containers: usually one, and for a while also the previous one.
    uids: BTreeSet<String>,
    /// Since when it has been this pod, as far as defib saw it.
    pub since: Tick,
    /// The container that was last seen running.
    pub container: Option<String>,
    /// When that container was first seen dead.
    pub died: Option<Tick>,
}

impl World {
    /// Folds one observation in. An observation that was sent before the newest one of its kind is dropped.
    pub fn fold(&mut self, observation: Observation) {
        let known = self.latest(&observation.target, observation.kind);
        if known.is_some_and(|known| known.sent > observation.sent) {
            return;
        }
        let same = known.is_some_and(|known| known.seen == observation.seen);
        if let (false, Target::Node(_, node), Seen::Healthy(Facts::TalosContainers(containers))) =
            (same, &observation.target, &observation.seen)
        {
            self.remember_pod(node, containers, observation.at);
        }
        if let (Target::Node(_, node), Seen::Healthy(facts)) = (&observation.target, &observation.seen) {
            self.remember(node, facts, observation.at);
        }
        self.changes.fold(&observation, self.own_clock.last.unwrap_or_default(), &self.vms);
        self.hearing.fold(&observation);
        self.lapses.fold(&observation);
        self.hosts.fold(&observation);
        self.memory.fold(&observation);
        self.windows.fold(&observation);
        self.troubles.fold(&observation);
        self.endings.fold(&observation);
        let own_member = match &observation.target {
            Target::Node(_, node) => self.nodes.get(node).and_then(|kinds| kinds.get(&ProbeKind::EtcdReadLinearizable)),
            _ => None,
        };
        let etcd_serves = own_member.is_some_and(|read| {
            matches!(read.seen, Seen::Healthy(_)) && observation.at.since(read.at) <= read.kind.max_age()
        });
        self.etcd_access.fold(&observation, etcd_serves);
        if !same {
            self.membership.fold(&observation);
        }
        let kinds = match &observation.target {
            Target::Node(_, node) => match self.nodes.get_mut(node) {
                Some(kinds) => kinds,
                None => self.nodes.entry(node.clone()).or_default(),
            },
            other => match self.others.get_mut(other) {
                Some(kinds) => kinds,
                None => self.others.entry(other.clone()).or_default(),
            },
        };
        let unread = observation.kind == ProbeKind::TalosDmesg && !matches!(observation.seen, Seen::Healthy(_));
        let before = kinds.insert(observation.kind, observation);
        let read = before.filter(|before| unread && matches!(before.seen, Seen::Healthy(_)));
        self.kernel_logs.extend(read.and_then(|log| Some((log.target.node()?.clone(), log))));
    }

    /// Drops the observations of these kinds, because defib no longer asks for them.
    pub fn forget(&mut self, kinds: &BTreeSet<ProbeKind>) {
        for known in self.nodes.values_mut().chain(self.others.values_mut()) {
            known.retain(|kind, _| !kinds.contains(kind));
        }
        if kinds.contains(&ProbeKind::ClusterApi) {
            self.marks.clear();
        }
    }

    /// The marks of Cluster API on a node that still count, and their age.
    pub(crate) fn marks_of(&self, node: &NodeName, now: Tick) -> Option<(&ClusterApi, Duration)> {
        self.marks.get(node).map(|(marks, at)| (marks, now.since(*at))).filter(|(_, age)| *age < MARKS_COUNT_FOR)
    }

    /// Keeps what still counts when the node no longer says it.
    fn remember(&mut self, node: &NodeName, facts: &Facts, at: Tick) {
        match facts {
            Facts::TalosStage(stage) => {
                if self.stages.get(node) != Some(stage) {
                    self.stages.insert(node.clone(), stage.clone());
                }
                if !["running", "booting"].contains(&stage.as_str()) {
                    self.meant.insert(node.clone(), at);
                }
            }
            // Talos stops etcd first when it takes the machine down.
            Facts::TalosServices(all) if all.service("etcd").is_some_and(|etcd| etcd.state == "Stopping") => {
                self.meant.insert(node.clone(), at);
            }
            Facts::HypervisorVm(vm) => {
                if self.vms.get(node) != Some(&vm.id) {
                    self.vms.insert(node.clone(), vm.id);
                }
                if matches!(vm.stopped_by, Some(StoppedBy::Person(_) | StoppedBy::Manager)) || vm.is_restarted() {
                    self.meant.insert(node.clone(), at);
                }
                if vm.is_destroyed() {
                    self.destroyed.insert(node.clone());
                } else if vm.state == VmState::Running {
                    self.destroyed.remove(node);
                }
            }
            Facts::ClusterApi(marks) => {
                let deleted = marks.unlisted && self.marks.get(node).is_some_and(|(known, _)| known.is_removed());
                let replaced = if deleted { Some(Replaced::Deleted) } else { marks.replaced };
                self.marks.insert(node.clone(), (ClusterApi { replaced, ..marks.clone() }, at));
            }
            Facts::TalosIdentity(who) if !who.is(node) => {
                self.strangers.insert(node.clone(), (who.host_name.clone(), at));
            }
            _ => {}
        }
    }

    fn remember_pod(&mut self, node: &NodeName, containers: &[Container], at: Tick) {
        let ours = || containers.iter().filter(|container| container.name == APISERVER);
        let running = ours().find(|container| container.running);
        let told = |uid: &String| !uid.is_empty();
        let uids: BTreeSet<String> = ours().map(|container| container.pod_uid.clone()).filter(told).collect();
        if !uids.is_empty() {
            let new = |since| PodMemory { uids: uids.clone(), since, container: None, died: None };
            let memory = self.pods.entry(node.clone()).or_insert_with(|| new(at));
            // A new UID means a new pod, wherever it is in the list.
            if !uids.is_subset(&memory.uids) {
                *memory = new(at);
            }
            memory.uids = uids;
        }
        // Talos lists no container of a removed sandbox. So a container that is no longer listed is dead, too.
        let Some(memory) = self.pods.get_mut(node) else { return };
        match running {
            Some(running) => memory.container = Some(running.id.clone()),
            None if memory.container.is_some() => {
                memory.container = None;
                memory.died = Some(at);
            }
            None => {}
        }
    }

    /// The newest observation of a kind, whatever its age.
    #[must_use]
    pub fn latest(&self, target: &Target, kind: ProbeKind) -> Option<&Observation> {
        match target {
            Target::Node(_, node) => self.nodes.get(node)?.get(&kind),
            other => self.others.get(other)?.get(&kind),
        }
    }

    /// Every newest observation, in order.
    pub fn all(&self) -> impl Iterator<Item = &Observation> {
        self.nodes.values().chain(self.others.values()).flat_map(BTreeMap::values)
    }
}
