//! Detects changes in a cluster by comparing each probe result with the previous one, and records defib's own actions.
//!
//! Memory is bounded: [`MAX_TRACKED_CHANGES`] changes, and the last result of each node and host. The first version and
//! the first member list are not changes. Changes made while defib was not running are detected only if a log still
//! contains them.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use crate::action::{Action, ActionWording};
use crate::interface::record::{JournalRecord, StepOutcome};
use crate::observation::{
    ChangeScope, ClusterChange, ClusterChangeKind, EtcdMember, EtcdMembers, HypervisorHost, LifecycleStage,
    NewWorkloads, NodeName, Observation, ProbeData, ProbeOutcome, StartedHostTask, VirtualMachine, VmState,
    VmStopInitiator,
};
use crate::platform::systemd;
use crate::reason::join_with_and;
use crate::state::node_map::NodeMap;
use crate::time::{ClockReading, MonotonicTime, UnixMs};

const MAX_TRACKED_CHANGES: usize = 64;
/// Talos derives a kernel log line's time from the boot time, so two readings of one line may differ by this much.
const LOG_TIME_TOLERANCE: Duration = Duration::from_secs(5);
/// A hypervisor may report an older uptime than before by this much.
const MAX_UPTIME_AGE: Duration = Duration::from_secs(60);

#[derive(Clone, Debug, Default)]
pub(crate) struct ChangeTracker {
    /// In the order in which defib noticed them.
    history: Arc<[ClusterChange]>,
    /// The changes that are not yet in the journal.
    pending: Vec<ClusterChange>,
    nodes: NodeMap<NodeBaseline>,
    /// The newest tasks of each node's host, by the host's name.
    tasks: BTreeMap<String, Vec<StartedHostTask>>,
    /// The members already recorded as joined (`true`) or left. Every other member reports the same event later.
    member_events: VecDeque<(u64, bool)>,
    webhooks: Option<(Vec<String>, MonotonicTime)>,
}

/// A node's last probe results, and their times.
#[derive(Clone, Debug, Default)]
struct NodeBaseline {
    /// By component: Talos, Kubernetes and etcd.
    versions: BTreeMap<&'static str, (String, MonotonicTime)>,
    members: (EtcdMembers, MonotonicTime),
    machine_config_applied_at: Option<UnixMs>,
    metrics_read_at: MonotonicTime,
    is_stage_running: bool,
    vm_last_running_at: Option<MonotonicTime>,
    /// The host's name and uptime.
    host: Option<((String, Duration), MonotonicTime)>,
}

/// The observation in which a change was detected.
#[derive(Clone, Copy)]
struct ChangeSource<'a> {
    node: &'a NodeName,
    sent_at: MonotonicTime,
    now: ClockReading,
}

/// A change that happened between `since` and now.
fn change_between(
    since: MonotonicTime,
    now: ClockReading,
    kind: ClusterChangeKind,
    node: Option<&NodeName>,
    description: String,
) -> ClusterChange {
    ClusterChange::new(kind, node, (now.wall.earlier_by(now.monotonic.duration_since(since)), now.wall), description)
}

/// A change at a time reported by another clock; `None` if it is too old to matter.
fn change_at(
    at: UnixMs,
    now: ClockReading,
    kind: ClusterChangeKind,
    node: Option<&NodeName>,
    description: String,
) -> Option<ClusterChange> {
    let at = at.min(now.wall);
    let change = ClusterChange::new(kind, node, (at, at), description);
    if change.may_have_occurred_in_hour_before(now.wall) { Some(change) } else { None }
}

impl ChangeTracker {
    /// Compares one observation with the previous one. `vm_ids` maps nodes to their VM IDs.
    pub(super) fn observe(&mut self, observation: &Observation, now: ClockReading, vm_ids: &NodeMap<u64>) {
        let ProbeOutcome::Succeeded(probe_data) = &observation.outcome else { return };
        if let ProbeData::NewWorkloads(workloads) = probe_data {
            self.observe_workloads(workloads, observation.sent_at, now);
            self.observe_webhooks(workloads, observation.sent_at, now);
        }
        let Some(node) = observation.target.node() else { return };
        let source = ChangeSource { node, sent_at: observation.sent_at, now };
        match probe_data {
            ProbeData::NodeServices(services) => {
                let has_systemd = services.services.iter().any(|service| systemd::role_of(&service.id).is_some());
                self.observe_version(source, if has_systemd { "Linux" } else { "Talos" }, &services.os_version);
            }
            ProbeData::ApiserverVersion(version) => self.observe_version(source, "Kubernetes", version),
            ProbeData::EtcdStatus(status) => self.observe_version(source, "etcd", &status.version),
            ProbeData::EtcdMembers(list) if !list.members.is_empty() => self.observe_members(source, list),
            ProbeData::KernelLog(log) => {
                if let Some(at) = log.machine_config_applied_at {
                    self.observe_configuration(source, at);
                }
            }
            ProbeData::MachineMetrics(_) => self.nodes.get_or_default(node).metrics_read_at = source.sent_at,
            ProbeData::LifecycleStage(stage) => {
                self.nodes.get_or_default(node).is_stage_running = *stage == LifecycleStage::Running;
            }
            ProbeData::HypervisorVm(vm) => self.observe_vm(source, vm),
            ProbeData::HypervisorHost(host) => {
                self.observe_host_uptime(source, host);
                self.observe_tasks(host, now, vm_ids);
            }
            _ => {}
        }
    }

    fn observe_workloads(&mut self, added: &NewWorkloads, sent_at: MonotonicTime, now: ClockReading) {
        if added.names.is_empty() {
            return;
        }
        let more = if added.omitted_name_count > 0 {
            format!(" and {} more", added.omitted_name_count)
        } else {
            String::new()
        };
        let text = match added.names.as_slice() {
            [name] if more.is_empty() => format!("{name} appeared"),
            names if more.is_empty() => format!("{} appeared", join_with_and(names)),
            names => format!("{}{more} appeared", names.join(", ")),
        };
        let change = change_between(sent_at - added.created_within, now, ClusterChangeKind::NewWorkloads, None, text);
        let scope = if added.are_all_namespaces { ChangeScope::Nothing } else { ChangeScope::Anything };
        self.pending.push(ClusterChange { scope, ..change });
    }

    fn observe_webhooks(&mut self, workloads: &NewWorkloads, sent_at: MonotonicTime, now: ClockReading) {
        let Some(current) = &workloads.webhooks else { return };
        let Some((known, since)) = self.webhooks.replace((current.clone(), sent_at)) else { return };
        for (listed, other, verb, [before, after]) in
            [(current, &known, "created", ["", "exists"]), (&known, current, "deleted", ["exists", ""])]
        {
            for name in listed.iter().filter(|name| !other.contains(name)) {
                let change = change_between(since, now, ClusterChangeKind::Webhook, None, format!("{name} was {verb}"));
                self.pending.push(change.with_transition(name, before, after));
            }
        }
    }

    /// Records a boot since the node last sent its metrics.
    pub(super) fn observe_boot(&mut self, node: &NodeName, now: ClockReading) {
        let since = self.nodes.get_or_default(node).metrics_read_at;
        self.pending.push(change_between(since, now, ClusterChangeKind::Boot, Some(node), format!("{node} booted")));
    }

    fn observe_vm(&mut self, ChangeSource { node, sent_at, now }: ChangeSource<'_>, vm: &VirtualMachine) {
        let baseline = self.nodes.get_or_default(node);
        if vm.state == VmState::Running {
            baseline.vm_last_running_at = Some(sent_at);
        } else if vm.state == VmState::Stopped
            && let Some(since) = baseline.vm_last_running_at.take()
        {
            let initiator = vm.stopped_by.as_ref().filter(|initiator| **initiator != VmStopInitiator::GuestOrCrash);
            let stop = match initiator {
                Some(initiator) => format!("{initiator} stopped the VM of {node}"),
                None => format!("the VM of {node} stopped"),
            };
            let text = if baseline.is_stage_running { format!("{stop} (defib saw no shutdown)") } else { stop };
            self.pending.push(change_between(since, now, ClusterChangeKind::VmStop, Some(node), text));
        }
    }

    fn observe_host_uptime(&mut self, ChangeSource { node, sent_at, now }: ChangeSource<'_>, host: &HypervisorHost) {
        let Some(uptime) = host.uptime else { return };
        let previous = self.nodes.get_or_default(node).host.replace(((host.name.clone(), uptime), sent_at));
        if let Some(((known_name, known_uptime), since)) = previous
            && known_name == host.name
            && uptime + MAX_UPTIME_AGE < known_uptime
        {
            let text = format!("{known_name}, the host of {node}, restarted");
            self.pending.push(change_between(since, now, ClusterChangeKind::HostRestart, Some(node), text));
        }
    }

    fn observe_version(
        &mut self,
        ChangeSource { node, sent_at, now }: ChangeSource<'_>,
        component: &'static str,
        version: &str,
    ) {
        if version.is_empty() {
            return;
        }
        let baseline = self.nodes.get_or_default(node);
        let (known, since) = baseline.versions.entry(component).or_default();
        if known != version {
            if !known.is_empty() {
                let text = format!("{component} on {node} changed from {known} to {version}");
                let change = change_between(*since, now, ClusterChangeKind::SoftwareVersion, Some(node), text);
                self.pending.push(change.with_transition(component, known, version));
            }
            version.clone_into(known);
        }
        *since = sent_at;
    }

    /// Compares a list with the same member's previous list, because the list of a partitioned member does not change.
    fn observe_members(&mut self, ChangeSource { node, sent_at, now }: ChangeSource<'_>, list: &EtcdMembers) {
        let (known, last_seen) = &mut self.nodes.get_or_default(node).members;
        let since = std::mem::replace(last_seen, sent_at);
        if known == list {
            return;
        }
        let before = std::mem::replace(known, list.clone());
        if before.members.is_empty() || before.cluster_id != list.cluster_id {
            return;
        }
        for (from, to, joined) in [(&before, list, false), (list, &before, true)] {
            for member in from.members.iter() {
                let in_both_lists = to.members.iter().any(|other| other.id == member.id);
                if in_both_lists || self.member_events.contains(&(member.id, joined)) {
                    continue;
                }
                self.member_events.truncate(MAX_TRACKED_CHANGES);
                self.member_events.push_front((member.id, joined));
                // A member that has lost its data also lists other members than before.
                let verb = if joined { "appeared in" } else { "disappeared from" };
                let text = format!("{} {verb} the member list on {node}", describe_member(member));
                self.pending.push(change_between(since, now, ClusterChangeKind::EtcdMembership, None, text));
            }
        }
    }

    fn observe_configuration(&mut self, ChangeSource { node, now, .. }: ChangeSource<'_>, at: UnixMs) {
        let baseline = self.nodes.get_or_default(node);
        if baseline
            .machine_config_applied_at
            .replace(at)
            .is_none_or(|known| at.duration_since(known) > LOG_TIME_TOLERANCE)
        {
            let change = ClusterChange::config_apply(node, at.min(now.wall));
            self.pending.extend(change.may_have_occurred_in_hour_before(now.wall).then_some(change));
        }
    }

    fn observe_tasks(&mut self, host: &HypervisorHost, now: ClockReading, vm_ids: &NodeMap<u64>) {
        if host.recently_started_tasks.is_empty() || self.tasks.get(&host.name) == Some(&host.recently_started_tasks) {
            return;
        }
        if self.tasks.len() >= MAX_TRACKED_CHANGES {
            self.tasks.clear();
        }
        let known = self.tasks.insert(host.name.clone(), host.recently_started_tasks.clone()).unwrap_or_default();
        // The nodes of one host may deliver its task lists out of order.
        let newest = known.iter().map(|task| task.started_at).max();
        for task in host.recently_started_tasks.iter().rev() {
            if Some(task.started_at) < newest || known.contains(task) {
                continue;
            }
            let node = vm_ids.iter().find(|(_, id)| Some(**id) == task.guest_id).map(|(node, _)| node);
            let guest = match task.guest_id {
                Some(id) => format!(" for VM {id}"),
                None => String::new(),
            };
            let text = format!("{} started a {} task{guest} on {}", task.user, task.kind, host.name);
            self.pending.extend(change_at(task.started_at, now, ClusterChangeKind::HypervisorTask, node, text));
        }
    }

    /// Appends the pending changes to the journal `records`, and extracts defib's own actions from those records.
    /// `fault_since` is when the current fault began.
    pub(crate) fn emit_changes_and_track_actions(
        &mut self,
        records: &mut Vec<JournalRecord>,
        fault_since: Option<UnixMs>,
        now: ClockReading,
    ) {
        let actions: Vec<ClusterChange> = records.iter().filter_map(|record| action_change(record, now)).collect();
        if actions.is_empty() && self.pending.is_empty() {
            return;
        }
        let mut history = self.history.to_vec();
        let fault_since = fault_since.unwrap_or(now.wall);
        for change in self.pending.drain(..).chain(actions) {
            // Two probes may read the same line of a log.
            let is_same = |known: &ClusterChange| {
                known.description == change.description
                    && known.latest_at.abs_diff(change.latest_at) <= LOG_TIME_TOLERANCE
            };
            if history.iter().any(is_same) {
                continue;
            }
            // Actions have their own journal rows.
            if change.kind != ClusterChangeKind::DefibAction {
                records.push(JournalRecord::ClusterChanged(change.clone()));
            }
            if history.len() == MAX_TRACKED_CHANGES {
                // Keep the changes that preceded a fault, however many occur during it.
                history.remove(
                    history.iter().position(|older| !older.may_have_occurred_in_hour_before(fault_since)).unwrap_or(0),
                );
            }
            history.push(change);
        }
        self.history = history.into();
    }

    pub(crate) fn add_changes(&mut self, changes: Vec<ClusterChange>) {
        self.pending.extend(changes);
    }

    /// Returns the name and version of the node's operating system, Kubernetes and etcd.
    pub(crate) fn last_known_versions(&self, node: &NodeName) -> impl Iterator<Item = (&'static str, &str)> {
        let versions = self.nodes.get(node).into_iter().flat_map(|baseline| &baseline.versions);
        versions.map(|(software, (version, _))| (*software, version.as_str()))
    }

    pub(crate) fn history(&self) -> Arc<[ClusterChange]> {
        Arc::clone(&self.history)
    }
}

/// Returns the change that one of defib's own steps made; `None` for other records and for steps that changed nothing.
fn action_change(record: &JournalRecord, now: ClockReading) -> Option<ClusterChange> {
    let JournalRecord::StepEnded { action, outcome, .. } = record else { return None };
    if outcome.changed_nothing() || action.action == Action::CollectDiagnostics {
        return None;
    }
    let ActionWording { verb, past_tense, object } = action.wording();
    let description = if matches!(outcome, StepOutcome::Done(_)) {
        format!("defib {past_tense} {object}")
    } else {
        format!("defib tried to {verb} {object}")
    };
    Some(change_between(now.monotonic, now, ClusterChangeKind::DefibAction, None, description))
}

/// A member has no name until it has started.
fn describe_member(member: &EtcdMember) -> String {
    match (member.name.as_str(), member.peer_urls.first()) {
        ("", Some(url)) => format!("an etcd member at {url}"),
        ("", None) => format!("etcd member {:x}", member.id),
        (name, _) => format!("etcd member {name}"),
    }
}

#[cfg(test)]
mod tests;
