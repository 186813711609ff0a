//! The environment of the program's loop, in virtual time: the model answers probes and steps, with the contracts of
//! the real ones.
//!
//! Nothing waits: the caller jumps to [`World::next`]. At most one probe of a target and kind is under way. Further
//! requests for it are merged into one. Every step that was started ends once. The same seed, faults and steps give the
//! same answers. Left out: the loop, the journal and how fast time passes, which are the caller's.

use std::collections::BTreeMap;
use std::time::Duration;

use defib_engine::action::{Action, RestartableContainer, RestartableService};
use defib_engine::event::{EngineEvent, StepPermit};
use defib_engine::fleet::FleetSettings;
use defib_engine::observation::{
    ClusterId, NodeName, Observation, ProbeFailure, ProbeKind, ProbeOutcome, ProbePath, ProbeRequirement, ProbeTarget,
    TimeoutStage, UnknownCause,
};
use defib_engine::playbook::Playbook;
use defib_engine::record::{StepId, StepOutcome};
use defib_engine::settings::{ClusterSettings, OperatingMode};
use defib_engine::time::{MonotonicTime, UnixMs};

use super::Model;
use super::answer::came_later;
use super::node::Process;
use super::vip::Way;
use defib_engine::schedule::ProbeSchedule;

/// The name of the modelled cluster.
pub const CLUSTER: &str = "model";
/// The wall clock at tick 0: 2026-02-17, the day of incident A.
pub const BEGINS: UnixMs = UnixMs(1_771_286_400_000);
/// The network check address. It always answers, unless defib is isolated.
const CANARY: &str = "192.0.2.254:53";

/// The time from the call of a restart to its answer.
const RESTARTS_WITHIN: Duration = Duration::from_millis(700);

/// How often the world checks whether a stalled answer can be delivered.
const STALLED_FOR: Duration = Duration::from_millis(500);

/// A step that the world carries out.
#[derive(Clone, Debug, PartialEq)]
pub struct Deed {
    /// Its ID.
    pub id: StepId,
    /// The node.
    pub node: NodeName,
    /// The action.
    pub action: Action,
}

/// The model, and everything that is on its way to the program.
#[derive(Debug)]
pub struct World {
    /// The cluster.
    pub model: Model,
    now: MonotonicTime,
    /// The kinds that were added later are last and have their own rounds; see [`came_later`].
    probes: Vec<(ProbeTarget, ProbeKind)>,
    /// Probes that were sent, by their index. True: requested again since.
    under_way: BTreeMap<usize, bool>,
    schedule: ProbeSchedule,
    later: ProbeSchedule,
    /// The index of the first kind that was added later.
    first_later: usize,
    agenda: BTreeMap<(MonotonicTime, u64), Item>,
    numbered: u64,
    /// Restarts of kubelets under way, and when each ends. Without its caller, Talos does not start what it has
    /// stopped.
    restarts: Vec<(NodeName, MonotonicTime)>,
    /// The next restart loses its connection.
    pub cuts_next: bool,
    /// See [`ask_talos_alone`].
    talos_alone: bool,
}

#[derive(Debug)]
enum Item {
    Seen(usize, Observation),
    Told(EngineEvent),
}

/// Settings with one modelled cluster of this many nodes. Every common probe is configured, and every playbook that can
/// be allowed is allowed.
#[must_use]
pub fn settings(nodes: u64, mode: OperatingMode, playbooks: Vec<Playbook>) -> FleetSettings {
    // Not every model has a hypervisor; see `ask_hypervisor`.
    let sources = ProbeKind::common().filter(|kind| *kind != ProbeKind::Canary);
    let cluster = ClusterSettings {
        nodes: (1..=nodes).map(|number| format!("cp{number}")).collect(),
        enabled_probes: sources.collect(),
        allowed_playbooks: playbooks.iter().filter(|one| !one.is_manual_only()).map(|one| one.name.clone()).collect(),
        ..ClusterSettings::default()
    };
    FleetSettings {
        mode,
        clusters: BTreeMap::from([(CLUSTER.to_owned(), cluster)]),
        network_checks: vec![CANARY.to_owned()],
        playbooks,
        ..FleetSettings::default()
    }
}

/// Adds the probes of the hypervisor to these clusters. Only for models that have one.
pub fn ask_hypervisor(settings: &mut FleetSettings) {
    let hypervisor = || ProbeKind::requiring(ProbeRequirement::Hypervisor);
    settings.clusters.values_mut().for_each(|cluster| cluster.enabled_probes.extend(hypervisor()));
}

/// Leaves only the probes that a talosconfig alone makes possible. Then defib asks etcd through Talos.
pub fn ask_talos_alone(settings: &mut FleetSettings) {
    let own = |kind: &ProbeKind| matches!(kind.spec().requires, ProbeRequirement::Etcd | ProbeRequirement::EtcdMetrics);
    settings.clusters.values_mut().for_each(|cluster| cluster.enabled_probes.retain(|kind| !own(kind)));
}

impl World {
    /// A world with this model and every probe that the settings allow. The settings must have one cluster.
    #[must_use]
    pub fn new(settings: &FleetSettings, model: Model, seed: u64) -> World {
        let cluster = settings.clusters.keys().next().cloned().unwrap_or_default();
        let (later, mut probes): (Vec<_>, Vec<_>) =
            probes(&cluster, settings).into_iter().partition(|(_, kind)| came_later(*kind));
        let every = |probes: &[(ProbeTarget, ProbeKind)]| probes.iter().map(|(_, kind)| kind.interval()).collect();
        let (own, first_later) = (every(&later), probes.len());
        let talos_alone = !probes.iter().any(|(_, kind)| *kind == ProbeKind::EtcdReadSerializable);
        let schedule = ProbeSchedule::new(every(&probes), seed, MonotonicTime(0));
        probes.extend(later);
        World {
            model,
            now: MonotonicTime(0),
            schedule,
            later: ProbeSchedule::new(own, seed, MonotonicTime(0)),
            first_later,
            probes,
            under_way: BTreeMap::new(),
            agenda: BTreeMap::new(),
            numbered: 0,
            restarts: Vec::new(),
            cuts_next: false,
            talos_alone,
        }
    }

    /// The time of the next event if the program does nothing.
    #[must_use]
    pub fn next(&self) -> Option<MonotonicTime> {
        let told = self.agenda.keys().next().map(|(at, _)| *at);
        [told, self.schedule.next_due(), self.later.next_due()].into_iter().flatten().min()
    }

    /// Advances the time and returns the events for the program. Unless the program `listens`, no probe is sent.
    pub fn advance(&mut self, to: MonotonicTime, listens: bool) -> Vec<EngineEvent> {
        self.now = to.max(self.now);
        self.model.advance(self.now);
        while let Some(at) = self.take_due() {
            if listens && !self.under_way.contains_key(&at) {
                self.send(at);
            }
        }
        let mut events = Vec::new();
        while let Some(entry) = self.agenda.first_entry().filter(|entry| entry.key().0 <= self.now) {
            match entry.remove() {
                Item::Told(event) => events.push(event),
                Item::Seen(at, observation) if self.stalls(&observation) => {
                    self.put(self.now + STALLED_FOR, Item::Seen(at, observation));
                }
                Item::Seen(at, observation) => {
                    events.push(EngineEvent::Observed(observation));
                    if self.under_way.remove(&at) == Some(true) {
                        self.send(at);
                    }
                }
            }
        }
        events
    }

    /// Sends a probe at once, or right after the same probe that is under way.
    pub fn ask(&mut self, target: &ProbeTarget, kind: ProbeKind) {
        let Some(at) = self.probes.iter().position(|probe| (&probe.0, probe.1) == (target, kind)) else { return };
        match self.under_way.get_mut(&at) {
            Some(again) => *again = true,
            None => self.send(at),
        }
    }

    /// Carries out a step. Its result follows as an event later.
    pub fn start(&mut self, step: &StepPermit) -> Deed {
        let deed = Deed { id: step.id().clone(), node: step.node().clone(), action: step.action().clone() };
        let (after, outcome) = self.perform(&deed);
        self.tell(after, EngineEvent::StepEnded { cluster: step.cluster().clone(), step: step.id().clone(), outcome });
        deed
    }

    /// Sends an event to the program after this time.
    pub fn tell(&mut self, after: Duration, event: EngineEvent) {
        self.put(self.now + after, Item::Told(event));
    }

    /// The program has ended. Events on their way to it are lost, and a step that needs its caller stays half done.
    pub fn hang_up(&mut self) {
        for (name, _) in self.restarts.drain(..).filter(|(_, until)| *until > self.now) {
            if let Some(node) = self.model.nodes.get_mut(&name) {
                node.leave_kubelet_stopped(self.now);
            }
        }
        self.agenda.clear();
        self.under_way.clear();
    }

    fn take_due(&mut self) -> Option<usize> {
        let later = |due: usize| self.first_later + due;
        self.schedule.take_due(self.now).or_else(|| self.later.take_due(self.now).map(later))
    }

    fn send(&mut self, at: usize) {
        let Some((target, kind)) = self.probes.get(at).cloned() else { return };
        self.under_way.insert(at, false);
        let sent = self.now;
        let (mut after, mut seen) = self.model.answer(&target, kind);
        let relayed = self.talos_alone && kind.spec().requires == ProbeRequirement::EtcdOrTalos;
        if relayed {
            (after, seen) = self.relayed(&target, kind, after, seen);
        }
        let path = if relayed { ProbePath::Talos } else { kind.spec().path };
        let answered = sent + after;
        self.put(
            answered,
            Item::Seen(at, Observation { target, path, kind, sent_at: sent, finished_at: answered, outcome: seen }),
        );
    }

    /// How Talos passes on the answer of its own member. If the member fails, Talos waits for it. The member list needs
    /// a quorum.
    fn relayed(
        &self,
        target: &ProbeTarget,
        kind: ProbeKind,
        after: Duration,
        seen: ProbeOutcome,
    ) -> (Duration, ProbeOutcome) {
        let name = target.node().map(|node| self.model.reached(node).clone()).unwrap_or_default();
        if self.model.nodes.get(&name).is_some_and(|node| node.ills.refuses_us) {
            return (after, ProbeOutcome::Unknown(UnknownCause::Unauthorized("not authorized".to_owned())));
        }
        let leaderless = kind == ProbeKind::EtcdMembers && !self.model.etcd.serves(&name);
        match seen {
            ProbeOutcome::Unhealthy(ProbeFailure::Timeout(TimeoutStage::Connect) | ProbeFailure::Unreachable) => {
                (after, seen)
            }
            ProbeOutcome::Healthy(_) if !leaderless => (after, seen),
            _ => (kind.deadline(), ProbeOutcome::Unhealthy(ProbeFailure::Timeout(TimeoutStage::Response))),
        }
    }

    /// Whether the answer has come but defib's own side does not receive it.
    fn stalls(&self, observation: &Observation) -> bool {
        let own = matches!(observation.kind.spec().path, ProbePath::Talos | ProbePath::Hypervisor);
        !own && observation.target.node().is_some_and(|node| self.model.stalled.contains(node))
    }

    fn perform(&mut self, deed: &Deed) -> (Duration, StepOutcome) {
        let now = self.now;
        let hidden = self.model.isolated || self.model.hidden.contains(&deed.node);
        if let Action::Vm { operation: what, .. } = &deed.action {
            return self.model.order_beneath(&deed.node, *what);
        }
        let deed = &Deed { node: self.model.reached(&deed.node).clone(), ..deed.clone() };
        let Some(node) = self.model.nodes.get_mut(&deed.node).filter(|node| node.executes() && !hidden) else {
            let why = format!("cannot dial {}: connect-timeout", deed.node);
            return (Duration::from_secs(1), StepOutcome::Failed(why));
        };
        let refuses_us = node.ills.refuses_us;
        let refused =
            || (Duration::from_millis(5), StepOutcome::Refused("PermissionDenied: not authorized".to_owned()));
        match &deed.action {
            Action::CollectEvidence => (Duration::from_millis(200), StepOutcome::Done("collected".to_owned())),
            Action::ReclaimSpace { .. } | Action::MoveLeader { .. } if self.talos_alone => {
                (Duration::ZERO, StepOutcome::Failed("no credential for etcd is configured".to_owned()))
            }
            // defib asks each member directly, with its own credential for etcd.
            Action::ReclaimSpace { .. } => self.reclaim_space(),
            Action::MoveLeader { to, .. } => self.model.etcd.hand_over(&deed.node, to.as_ref()),
            Action::ReplaceMember { .. } => {
                let why = "the model's members lose no data and are never removed";
                (Duration::from_millis(5), StepOutcome::Failed(why.to_owned()))
            }
            _ if refuses_us => refused(),
            // The kubelet runs in a container, too.
            Action::RestartService { .. } | Action::StartService { .. } | Action::RestartContainer { .. }
                if node.ills.runtime_hangs =>
            {
                (Duration::from_secs(15), StepOutcome::Failed("the container runtime does not answer".to_owned()))
            }
            Action::RestartService { .. } if std::mem::take(&mut self.cuts_next) => {
                node.leave_kubelet_stopped(now);
                (RESTARTS_WITHIN / 2, StepOutcome::Unknown("no clear answer: reset".to_owned()))
            }
            Action::RestartService { service: RestartableService::Kubelet, .. } => {
                node.restart_kubelet(now);
                self.restarts.retain(|(_, until)| *until > now);
                self.restarts.push((deed.node.clone(), now + RESTARTS_WITHIN));
                (RESTARTS_WITHIN, StepOutcome::Done("restarted".to_owned()))
            }
            Action::StartService { service: RestartableService::Kubelet, .. } => {
                if !node.kubelet.runs() {
                    node.restart_kubelet(now);
                }
                (Duration::from_millis(300), StepOutcome::Done("started".to_owned()))
            }
            Action::RestartContainer { container, .. } => {
                let (process, listed) = match container {
                    RestartableContainer::KubeApiserver => (node.apiserver, true),
                    // No container holds Talos's own VIP.
                    RestartableContainer::KubeVip => (node.vip_agent, self.model.vip.way == Way::KubeVip),
                };
                if !listed || matches!(process, Process::Dead(_)) {
                    let why = format!("no container {} runs", container.name());
                    return (Duration::from_millis(200), StepOutcome::Failed(why));
                }
                match container {
                    RestartableContainer::KubeApiserver => node.kill_apiserver(now),
                    RestartableContainer::KubeVip => node.kill_vip_agent(now),
                }
                (Duration::from_secs(1), StepOutcome::Done("stopped".to_owned()))
            }
            Action::Vm { operation: what, .. } => self.model.order_beneath(&deed.node, *what),
            Action::RebootNode { .. } => {
                node.reboot(now);
                (Duration::from_millis(300), StepOutcome::Done("boots".to_owned()))
            }
        }
    }

    /// Every member must answer defib and follow a leader. Then no database is full any more.
    fn reclaim_space(&mut self) -> (Duration, StepOutcome) {
        let mute = |name: &&NodeName| self.model.hidden.contains(*name) || !self.model.etcd.serves(name);
        if let Some(name) = self.model.nodes.keys().find(mute) {
            let why = format!("{name} does not answer: response-timeout; so far: nothing was changed");
            return (Duration::from_secs(5), StepOutcome::Failed(why));
        }
        self.model.nodes.values_mut().for_each(|node| node.ills.no_space = false);
        (Duration::from_secs(20), StepOutcome::Done("compacted, defragmented, disarmed".to_owned()))
    }

    fn put(&mut self, at: MonotonicTime, item: Item) {
        self.numbered += 1;
        self.agenda.insert((at, self.numbered), item);
    }
}

/// Every probe that the settings allow.
fn probes(cluster: &ClusterId, settings: &FleetSettings) -> Vec<(ProbeTarget, ProbeKind)> {
    let Some(known) = settings.clusters.get(cluster) else { return Vec::new() };
    let of = |&kind: &ProbeKind| kind.targets(cluster, &known.nodes).into_iter().map(move |target| (target, kind));
    let canaries =
        settings.network_checks.iter().map(|address| (ProbeTarget::NetworkCheck(address.clone()), ProbeKind::Canary));
    known.enabled_probes.iter().flat_map(of).chain(canaries).collect()
}
