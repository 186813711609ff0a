//! What changed in a cluster: defib compares each answer with the one before, and notes its own actions.
//!
//! Bounded: [`KEPT`] changes, and the last answer of each node and host. The first version and the first member list
//! are no change. Left out: what changed while defib did not run, unless a log still has it.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use crate::action::Action;
use crate::observation::{
    BegunTask, Changed, EtcdMember, EtcdMembers, Facts, HypervisorHost, NodeName, Observation, Seen, Sort, Workloads,
};
use crate::record::Record;
use crate::time::{Now, Tick, UnixMs};

/// At most this many changes are kept.
const KEPT: usize = 64;
/// Talos computes the time of a kernel's line from the boot time, so two readings of one line may differ by this much.
const SAME_LINE: Duration = Duration::from_secs(5);
/// The programs whose versions are compared.
const PROGRAMS: [&str; 3] = ["Talos", "Kubernetes", "etcd"];

/// The changes of one cluster.
#[derive(Clone, Debug, Default)]
pub(crate) struct Changes {
    /// In the order in which defib noticed them.
    kept: Arc<[Changed]>,
    /// The changes that the journal does not have yet.
    noticed: Vec<Changed>,
    nodes: BTreeMap<NodeName, Last>,
    /// The newest tasks of each node's host, by the host's name.
    tasks: BTreeMap<String, Vec<BegunTask>>,
    /// The members whose arrival (true) or leaving was noted. Every other member reports the same later.
    members: VecDeque<(u64, bool)>,
}

/// What a node answered last, and when.
#[derive(Clone, Debug, Default)]
struct Last {
    /// In the order of [`PROGRAMS`].
    versions: [(String, Tick); 3],
    members: (EtcdMembers, Tick),
    configured: Option<UnixMs>,
}

/// One observation, as the source of changes.
#[derive(Clone, Copy)]
struct Look<'a> {
    node: &'a NodeName,
    sent: Tick,
    now: Now,
}

/// A change that happened between `since` and now.
fn between(since: Tick, now: Now, sort: Sort, node: Option<&NodeName>, text: String) -> Changed {
    Changed { sort, node: node.cloned(), earliest: now.wall.before(now.mono.since(since)), latest: now.wall, text }
}

/// A change at a time that another clock gives; `None`: it is too old to matter.
fn dated(at: UnixMs, now: Now, sort: Sort, node: Option<&NodeName>, text: String) -> Option<Changed> {
    let at = at.min(now.wall);
    Some(Changed { sort, node: node.cloned(), earliest: at, latest: at, text }).filter(|one| one.is_before(now.wall))
}

impl Changes {
    /// Folds one observation in. `vms`: the numbers of the nodes' virtual machines.
    pub(super) fn fold(&mut self, observation: &Observation, now: Now, vms: &BTreeMap<NodeName, u64>) {
        let Seen::Healthy(facts) = &observation.seen else { return };
        if let Facts::EtcdWorkloads(new) = facts {
            self.workloads(new, observation.sent, now);
        }
        let Some(node) = observation.target.node() else { return };
        if !self.nodes.contains_key(node) {
            self.nodes.insert(node.clone(), Last::default());
        }
        let look = Look { node, sent: observation.sent, now };
        match facts {
            Facts::TalosServices(all) => self.version(look, 0, &all.version),
            Facts::ApiserverVersion(version) => self.version(look, 1, version),
            Facts::EtcdStatus(status) => self.version(look, 2, &status.version),
            Facts::EtcdMembers(list) if !list.members.is_empty() => self.members(look, list),
            Facts::TalosDmesg(log) => log.configured.into_iter().for_each(|at| self.configured(look, at)),
            Facts::HypervisorHost(host) if !host.begun.is_empty() => self.tasks(host, now, vms),
            _ => {}
        }
    }

    fn workloads(&mut self, new: &Workloads, sent: Tick, now: Now) {
        if new.named.is_empty() {
            return;
        }
        let more = if new.more > 0 { format!(" and {} more", new.more) } else { String::new() };
        let text = format!("new {}{more}", new.named.join(", "));
        self.noticed.push(between(sent - new.within, now, Sort::Workloads, None, text));
    }

    fn version(&mut self, Look { node, sent, now }: Look<'_>, program: usize, version: &str) {
        let last = self.nodes.get_mut(node).and_then(|last| last.versions.get_mut(program));
        let Some(((known, since), program)) = last.zip(PROGRAMS.get(program)).filter(|_| !version.is_empty()) else {
            return;
        };
        if known != version {
            if !known.is_empty() {
                let text = format!("{program} on {node} went from {known} to {version}");
                self.noticed.push(between(*since, now, Sort::Version, Some(node), text));
            }
            version.clone_into(known);
        }
        *since = sent;
    }

    /// A list is compared with the same member's list before: the list of a member that is cut off stands still.
    fn members(&mut self, Look { node, sent, now }: Look<'_>, list: &EtcdMembers) {
        let Some((known, seen)) = self.nodes.get_mut(node).map(|last| &mut last.members) else { return };
        let since = std::mem::replace(seen, sent);
        if known == list {
            return;
        }
        let before = std::mem::replace(known, list.clone());
        if before.members.is_empty() || before.cluster_id != list.cluster_id {
            return;
        }
        for (from, to, joined) in [(&before, list, false), (list, &before, true)] {
            for member in from.members.iter().filter(|one| to.members.iter().all(|other| other.id != one.id)) {
                if self.members.contains(&(member.id, joined)) {
                    continue;
                }
                self.members.truncate(KEPT);
                self.members.push_front((member.id, joined));
                let text = format!("{} {} etcd", called(member), if joined { "joined" } else { "left" });
                self.noticed.push(between(since, now, Sort::Member, None, text));
            }
        }
    }

    fn configured(&mut self, Look { node, now, .. }: Look<'_>, at: UnixMs) {
        let Some(last) = self.nodes.get_mut(node) else { return };
        if last.configured.replace(at).is_none_or(|known| at.since(known) > SAME_LINE) {
            let text = format!("a machine configuration was applied to {node}");
            self.noticed.extend(dated(at, now, Sort::Configuration, Some(node), text));
        }
    }

    fn tasks(&mut self, host: &HypervisorHost, now: Now, vms: &BTreeMap<NodeName, u64>) {
        if self.tasks.get(&host.name) == Some(&host.begun) {
            return;
        }
        if self.tasks.len() >= KEPT {
            self.tasks.clear();
        }
        let known = self.tasks.insert(host.name.clone(), host.begun.clone()).unwrap_or_default();
        // The nodes of one host may hand in its lists in another order than the host gave them.
        let newest = known.iter().map(|task| task.at).max();
        for task in host.begun.iter().rev().filter(|task| Some(task.at) >= newest && !known.contains(task)) {
            let node = vms.iter().find(|(_, id)| Some(**id) == task.guest).map(|(node, _)| node);
            let guest = task.guest.map_or_else(String::new, |id| format!(" for guest {id}"));
            let text = format!("{} began the task {}{guest} on {}", task.user, task.kind, host.name);
            self.noticed.extend(dated(task.at, now, Sort::Task, node, text));
        }
    }

    /// Adds what was noticed to the journal's `records`, and takes defib's own actions from them. `fault`: since when
    /// something is wrong.
    pub(crate) fn write(&mut self, records: &mut Vec<Record>, fault: Option<UnixMs>, now: Now) {
        let acted = |record: &Record| match record {
            Record::Outcome { action, outcome, .. } if !outcome.changed_nothing() => {
                let text = format!("defib ran {action}");
                let only_logs = action.starts_with(&Action::CollectEvidence.to_string());
                (!only_logs).then(|| between(now.mono, now, Sort::Action, None, text))
            }
            _ => None,
        };
        let own: Vec<Changed> = records.iter().filter_map(acted).collect();
        if own.is_empty() && self.noticed.is_empty() {
            return;
        }
        let mut kept = self.kept.to_vec();
        let fault = fault.unwrap_or(now.wall);
        for change in self.noticed.drain(..).chain(own) {
            if kept.contains(&change) {
                continue;
            }
            // An action has its own rows.
            records.extend((change.sort != Sort::Action).then(|| Record::Changed(change.clone())));
            if kept.len() == KEPT {
                // What came before a fault stays, however much changes during it.
                kept.remove(kept.iter().position(|one| !one.is_before(fault)).unwrap_or(0));
            }
            kept.push(change);
        }
        self.kept = kept.into();
    }

    /// The changes that are kept.
    pub(crate) fn all(&self) -> Arc<[Changed]> {
        Arc::clone(&self.kept)
    }
}

/// A member has no name until it has started.
fn called(member: &EtcdMember) -> String {
    match (member.name.as_str(), member.peer_urls.first()) {
        ("", Some(url)) => format!("a member at {url}"),
        ("", None) => format!("the member {:x}", member.id),
        (name, _) => format!("the member {name}"),
    }
}

#[cfg(test)]
mod tests;
