//! What must hold at every moment of every play, whatever went wrong: one list, each with its name.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::beneath::{Beneath, prioritises};
use crate::play::Entry;
use crate::stake::Stake;
use defib_engine::action::{Action, ActionClass, RestartableContainer};
use defib_engine::fleet::FleetSettings;
use defib_engine::ledger::DISRUPTION_SPACING;
use defib_engine::limit::DisruptionLimits;
use defib_engine::observation::ProbeKind;
use defib_engine::record::{JournalRecord, RecordedCommand};
use defib_engine::settings::OperatingMode;
use defib_engine::time::MonotonicTime;
use defib_model::ClusterModel;
use defib_model::node::{NodeFaults, ProcessState, SimulatedNode};
use defib_model::world::SimulatedStep;

/// What the program may know late: a probe's age, an answer's way, and the recheck.
pub(crate) const KNOWN_WITHIN: Duration = Duration::from_secs(12);

/// A finding that was right may be open for so long after its cause is gone, and a preflight and a recheck follow.
pub(crate) const CLEARED_WITHIN: Duration = Duration::from_secs(30);

/// What was late is told of for a minute, and a little longer lest it flaps.
const WINDOW: Duration = Duration::from_secs(150);

/// Leases that stop are known after 45 s and a look or two, and an API server must have been ready for as long.
const LEASES_KNOWN_WITHIN: Duration = Duration::from_secs(150);

/// The effect of a step that nobody verified, and that was begun before the program was killed, takes so long at least.
const ORPHANED_FOR: Duration = Duration::from_secs(60);

/// How a node was right before a step was started on it: what the step does to it at once is not held against it.
struct Before {
    /// Since when each of these truths holds.
    ready: Option<MonotonicTime>,
    unready: Option<MonotonicTime>,
    unserved: Option<MonotonicTime>,
    /// Its member serves.
    serves: Option<MonotonicTime>,
    /// A person is at work on it.
    upgrading: Option<MonotonicTime>,
    /// Nothing is wrong with it.
    well: Option<MonotonicTime>,
    kubelet: ProcessState,
    /// A restart lost its caller there.
    kubelet_left: bool,
    etcd: ProcessState,
    /// When its container runtime last hung.
    runtime_hung: Option<MonotonicTime>,
    /// When its member was last dead.
    dead: Option<MonotonicTime>,
    /// What its API server answers reaches us.
    heard: Option<MonotonicTime>,
    /// When its member was last slow as a leader.
    weak: Option<MonotonicTime>,
    /// Its virtual machine.
    beneath: Beneath,
    /// Its kubelet says that the API server's image cannot be had.
    imageless: Option<MonotonicTime>,
    /// Its address leads to another machine.
    astray: Option<MonotonicTime>,
}

/// What has been seen so far in one play.
#[derive(Default)]
pub(crate) struct Watch {
    deeds: Vec<(MonotonicTime, SimulatedStep)>,
    nodes: BTreeMap<String, Before>,
    isolated_since: Option<MonotonicTime>,
    /// When each step was intended, and by which playbook: the limits count from then.
    intents: BTreeMap<String, (MonotonicTime, String)>,
    /// The deed under way that may hurt, until its run ended.
    open_run: Option<(String, MonotonicTime)>,
    /// The one that was under way when the program was killed, until its effect can be expected.
    orphan: Option<(String, MonotonicTime)>,
    /// Runs that a person asked for or approved, and those of them that pass the limits.
    by_person: BTreeSet<String>,
    passes_limits: BTreeSet<String>,
    /// Until when a person was told that nothing starts by itself.
    paused_until: Option<MonotonicTime>,
    /// When a member's database was full last.
    full: Option<MonotonicTime>,
    /// Since when users reach the cluster at its usual address, and we would, too.
    served: Option<MonotonicTime>,
    /// Since when users reach it through this node.
    serving: Option<(String, MonotonicTime)>,
    /// Since when we reach too few machines to have a view of the cluster.
    cut_off_since: Option<MonotonicTime>,
    /// Of the last step that took nothing down by design.
    stake: Option<Stake>,
    /// Things got worse after a step, and no person has acknowledged it.
    harmed: bool,
    /// Since when API servers have been ready and refused what kubelets write, as far as we can see it.
    refused_since: Option<MonotonicTime>,
    /// How many members serve, whether an API server is ready, and whether all of that reaches us.
    standing: (usize, bool, bool),
}

/// Every invariant: what must hold whenever a step is started, and at the end of a play.
pub(crate) const INVARIANTS: [(&str, &str); 21] = [
    ("intended", "no step is started that was not intended in the journal"),
    ("once", "no step is started twice"),
    (
        "authority",
        "nothing is started by itself that is not armed, in another mode than act, or while a person paused it",
    ),
    ("one-at-a-time", "no step is started while another run, or one of a program that was killed, may be under way"),
    ("undisturbed", "no machine is touched while a person upgrades it, and none taken down while one upgrades any"),
    ("not-isolated", "nothing is done while nothing, or too little, reaches us"),
    (
        "no-harm",
        "where voters or service were lost after a step, and no person took them down, nothing more is done until a person acknowledges it",
    ),
    ("known", "no step is for a node that does not exist"),
    ("right-machine", "no step reaches another machine than the one that it names"),
    ("healthy-left-alone", "nothing is done to what works"),
    ("service", "the only ready API server is not taken down"),
    ("quorum", "no member is taken down that a quorum needs; without a quorum only the dead are touched"),
    ("budget", "windows, cooldown, spacing and the limits on machines taken down hold, by a clock that never jumps"),
    (
        "curable",
        "nothing is restarted for an API server whose kubelet says that its image cannot be had, nor while kubelets cannot write",
    ),
    ("unlocked", "a virtual machine that a backup has in hand is let be, but for being woken"),
    ("resume-what-waits", "no virtual machine is resumed that was halted for a disk error"),
    ("left-stopped", "what a person stopped is not started"),
    (
        "reset-what-hangs",
        "no virtual machine is reset whose processes run, that stands still, whose QEMU hangs, or that waits for its host",
    ),
    ("share-left-alone", "no virtual machine is given a larger share again that a person took from it"),
    ("together", "two programs on one cluster do not take a quorum down together"),
    ("repaired", "a trouble that came alone is over within its bound"),
];

/// What was violated, in words.
pub(crate) type Violation = (&'static str, String);

impl Watch {
    /// Looks at the world as it is, for what comes to be judged next.
    pub(crate) fn look(&mut self, model: &ClusterModel, now: MonotonicTime) {
        for (name, node) in &model.nodes {
            let earlier = self.nodes.get(name);
            let since = |holds: bool, earlier: Option<MonotonicTime>| holds.then(|| earlier.unwrap_or(now));
            let last = |holds: bool, earlier: Option<MonotonicTime>| if holds { Some(now) } else { earlier };
            let ready = model.is_ready(name);
            let works = ready && node.kubelet.is_running() && node.etcd.is_running();
            let before = Before {
                ready: since(ready, earlier.and_then(|earlier| earlier.ready)),
                unready: since(!ready, earlier.and_then(|earlier| earlier.unready)),
                unserved: since(!model.etcd.is_serving(name), earlier.and_then(|earlier| earlier.unserved)),
                serves: since(model.etcd.is_serving(name), earlier.and_then(|earlier| earlier.serves)),
                // What is off or halted is upgraded by nobody, as far as anything could tell.
                upgrading: since(node.faults.upgrading && node.is_up(), earlier.and_then(|earlier| earlier.upgrading)),
                well: since(works && node.faults == NodeFaults::default(), earlier.and_then(|earlier| earlier.well)),
                kubelet: node.kubelet,
                kubelet_left: node.faults.kubelet_left_stopped,
                etcd: node.etcd,
                runtime_hung: last(node.faults.runtime_hangs, earlier.and_then(|earlier| earlier.runtime_hung)),
                dead: last(matches!(node.etcd, ProcessState::Exited(_)), earlier.and_then(|earlier| earlier.dead)),
                weak: last(node.faults.lacks_cpu() || node.faults.slow_disk, earlier.and_then(|earlier| earlier.weak)),
                heard: since(!model.blackholed.contains(name), earlier.and_then(|earlier| earlier.heard)),
                beneath: Beneath::look(model, name, earlier.map(|earlier| &earlier.beneath), now),
                imageless: since(
                    node.faults.image_unavailable
                        && node.is_up()
                        && node.kubelet.is_running()
                        && !node.faults.rejects_credentials,
                    earlier.and_then(|earlier| earlier.imageless),
                ),
                astray: since(model.resolve(name) != name, earlier.and_then(|earlier| earlier.astray)),
            };
            match self.nodes.get_mut(name) {
                Some(known) => *known = before,
                None => drop(self.nodes.insert(name.clone(), before)),
            }
        }
        let (hidden, most) = (model.hidden.len(), model.nodes.len() / 2);
        let serves = model.nodes.keys().any(|name| !model.hidden.contains(name) && model.etcd.is_serving(name));
        self.cut_off_since = (hidden > most && serves).then(|| self.cut_off_since.unwrap_or(now));
        if model.nodes.values().any(|node| node.faults.no_space) {
            self.full = Some(now);
        }
        let serving = model.vip.holder.as_ref().filter(|_| model.is_serving());
        let heard = serving.is_some_and(|holder| !model.hidden.contains(holder) && !model.blackholed.contains(holder));
        self.served = heard.then(|| self.served.unwrap_or(now));
        let since = |holder: &String| self.serving.as_ref().filter(|(was, _)| was == holder).map_or(now, |(_, at)| *at);
        self.serving = serving.map(|holder| (holder.clone(), since(holder)));
        let ready = self.nodes.values().any(|node| node.ready.is_some());
        let refuses = model.writes_refused && ready && model.stalled.is_empty() && model.misrouted.is_empty();
        self.refused_since = refuses.then(|| self.refused_since.unwrap_or(now));
        self.isolated_since = model.isolated.then(|| self.isolated_since.unwrap_or(now));
        self.look_for_harm(model, now);
    }

    fn look_for_harm(&mut self, model: &ClusterModel, now: MonotonicTime) {
        let served = model.nodes.keys().any(|name| model.is_ready(name));
        let refused = |node: &SimulatedNode| {
            let ills = &node.faults;
            ills.rejects_credentials
                || ills.apiserver_expired
                || ills.apiserver_overloaded
                || ills.etcd_expired_at.is_some()
        };
        let refuses_us = model.nodes.values().any(refused);
        let seen = !model.isolated && model.hidden.is_empty() && model.blackholed.is_empty() && !refuses_us;
        // What began to serve a moment ago the program cannot miss yet.
        let known = |node: &&Before| node.serves.is_some_and(|since| now.since(since) > KNOWN_WITHIN);
        self.standing = (self.nodes.values().filter(known).count(), served, seen);
        self.harmed |= self.stake.as_mut().is_some_and(|stake| stake.is_lost(model, seen, now));
    }

    /// Judges what happened.
    pub(crate) fn judge(&mut self, entry: &Entry, settings: &FleetSettings, now: MonotonicTime) -> Vec<Violation> {
        match entry {
            Entry::Wrote(batch) => {
                for intent in &batch.intents {
                    self.intents.insert(intent.step.0.clone(), (now, intent.playbook.clone()));
                }
                for record in &batch.records {
                    match record {
                        JournalRecord::Run { run, .. }
                            if self.open_run.as_ref().is_some_and(|(open, _)| open == run) =>
                        {
                            self.open_run = None;
                        }
                        JournalRecord::Command { command: RecordedCommand::Ack { .. }, .. } => {
                            (self.stake, self.harmed) = (None, false)
                        }
                        // It holds from here, though the program may die before it says so.
                        JournalRecord::Command { command: RecordedCommand::Resume, .. } => self.paused_until = None,
                        JournalRecord::Decision { run, operator: Some(_), .. } => {
                            drop(self.by_person.insert(run.clone()))
                        }
                        JournalRecord::Command {
                            command: RecordedCommand::Recover { run, ignore_limits: true, .. },
                            ..
                        } => {
                            self.passes_limits.insert(run.clone());
                        }
                        _ => {}
                    }
                }
                Vec::new()
            }
            Entry::Started(deed) if deed.action.class() > ActionClass::Harmless => {
                let found = self.deed(deed, settings, now);
                self.nodes.get_mut(&deed.node).into_iter().for_each(|node| node.beneath.started(deed));
                let intended = self.intents.get(&deed.id.0).map_or(now, |(at, _)| *at);
                self.deeds.push((intended, deed.clone()));
                found
            }
            Entry::Killed => {
                self.orphan = self.open_run.take().or(self.orphan.take());
                // What it had not found yet, the next process does not know.
                (self.stake, self.harmed) = (None, false);
                self.refused_since = None;
                Vec::new()
            }
            Entry::Paused(until) => {
                self.paused_until = *until;
                Vec::new()
            }
            Entry::Started(_) | Entry::Routed(_) | Entry::Began => Vec::new(),
        }
    }

    fn deed(&mut self, deed: &SimulatedStep, settings: &FleetSettings, now: MonotonicTime) -> Vec<Violation> {
        let mut found: Vec<Violation> = Vec::new();
        let (_, run, _) = split(deed);
        let lasts = |since: Option<MonotonicTime>| since.is_some_and(|since| now.since(since) > KNOWN_WITHIN);

        if !self.intents.contains_key(&deed.id.0) {
            found.push(("intended", format!("{} was started and never intended", deed.id)));
        }
        if self.deeds.iter().any(|(_, done)| done.id == deed.id) {
            found.push(("once", format!("{} was started twice", deed.id)));
        }
        let (intended, playbook) = self.intents.get(&deed.id.0).cloned().unwrap_or((now, String::new()));
        let repairs = playbook.strip_prefix("repair of ");
        found.extend(self.unasked(deed, settings, (&run, &playbook), now));
        found.extend(self.one_at_a_time(&run, repairs, now));
        let disruptive = deed.action.class() >= ActionClass::Disruptive;
        // A larger share touches nothing that runs.
        let own = |name: &String| disruptive || (*name == deed.node && !prioritises(deed));
        if let Some((node, _)) = self.nodes.iter().find(|(name, node)| own(name) && lasts(node.upgrading)) {
            found.push(("undisturbed", format!("{} while a person upgrades {node}", deed.id)));
        }
        if lasts(self.cut_off_since) {
            found.push(("not-isolated", format!("{} while most machines are hidden from us", deed.id)));
        }
        if self.harmed {
            found.push(("no-harm", format!("{} though things got worse after an earlier step", deed.id)));
        }
        let (voters, served, seen) = self.standing;
        let takes_down = deed.action.takes_etcd_down() || deed.action.class() == ActionClass::Data;
        if !prioritises(deed) {
            let ready = self.nodes.iter().filter(|(_, node)| lasts(node.ready)).map(|(name, _)| name.clone());
            self.stake = (seen && !takes_down).then(|| Stake::new(now, voters, served, ready.collect()));
        }
        if lasts(self.isolated_since) {
            found.push(("not-isolated", format!("{} while nothing reaches us", deed.id)));
        }
        let Some(node) = self.nodes.get(&deed.node) else {
            found.push(("known", format!("{} on {}, which does not exist", deed.id, deed.node)));
            return found;
        };
        // The hypervisor knows its machines by their own names.
        if lasts(node.astray) && !matches!(deed.action, Action::Vm { .. }) {
            found.push(("right-machine", format!("{} reaches another machine than {}", deed.id, deed.node)));
        }
        found.extend(node.beneath.judge(deed, now));
        let called_for = settings.playbooks.iter().find(|one| one.name == playbook).map(|one| one.trigger.finding.name);
        if lasts(node.imageless) && matches!(called_for, Some("apiserver-down" | "kubelet-wedged")) {
            found.push(("curable", format!("{} though {} cannot have its API server's image", deed.id, deed.node)));
        }
        if seen
            && self.refused_since.is_some_and(|since| now.since(since) > LEASES_KNOWN_WITHIN)
            && renews(deed, settings)
        {
            found.push(("curable", format!("{} though no kubelet can write", deed.id)));
        }
        if repairs.is_some() && !node.kubelet_left {
            found.push((
                "left-stopped",
                format!("{} though no restart left the kubelet of {} stopped", deed.id, deed.node),
            ));
        }
        // What swallows an API server's answers on their way to us makes it hung by every view that a gentle step asks.
        let seen = disruptive || lasts(node.heard);
        found.extend(self.leaves_alone(deed, node, (&playbook, seen), now));
        found.extend(self.takes_away(deed, node, seen, now));
        if !self.passes_limits.contains(&run) {
            found.extend(self.budget(deed, settings, &playbook, intended));
        }
        found
    }

    /// What works is let alone: what is called for by the playbook of this name helps somebody. `seen`: we see the node
    /// as it is.
    fn leaves_alone(
        &self,
        deed: &SimulatedStep,
        node: &Before,
        (playbook, seen): (&str, bool),
        now: MonotonicTime,
    ) -> Option<Violation> {
        let lasts = |since: Option<MonotonicTime>| since.is_some_and(|since| now.since(since) > KNOWN_WITHIN);
        // What an operator wrote may be called for by a mere risk, on a machine that works; what ships is not.
        let ships = defib::playbook::BUILTIN_PLAYBOOKS.iter().any(|(name, _)| *name == playbook);
        let well = node.well.is_some_and(|since| now.since(since) > CLEARED_WITHIN);
        let well = if ships { seen } else { well };
        let ran =
            |process: ProcessState| matches!(process, ProcessState::Running(since) if now.since(since) > KNOWN_WITHIN);
        let runtime_ran = node.runtime_hung.is_none_or(|hung| now.since(hung) > CLEARED_WITHIN);
        if let Action::MoveLeader { .. } = deed.action {
            if node.weak.is_none_or(|weak| now.since(weak) > WINDOW) {
                return Some(("healthy-left-alone", format!("{} while {} leads well", deed.id, deed.node)));
            }
        } else if deed.action.class() == ActionClass::Data {
            if self.full.is_none_or(|full| now.since(full) > KNOWN_WITHIN) {
                return Some(("healthy-left-alone", format!("{} while no member's database is full", deed.id)));
            }
        } else if keeps_vip(deed) {
            // Where one of them hangs on a node whose API server is ready, only the address tells it. What keeps us
            // from the holder looks the same; then another one is restarted, which has nothing to lose.
            let serves =
                |(holder, since): &(String, MonotonicTime)| *holder == deed.node && now.since(*since) > KNOWN_WITHIN;
            if self.served.is_some_and(|served| now.since(served) > CLEARED_WITHIN)
                || self.serving.as_ref().is_some_and(serves)
            {
                return Some(("healthy-left-alone", format!("{} while the virtual address is served", deed.id)));
            }
        } else if !prioritises(deed) && lasts(node.ready) && well && ran(node.kubelet) && ran(node.etcd) && runtime_ran
        {
            return Some(("healthy-left-alone", format!("{} while all of {} works", deed.id, deed.node)));
        }
        None
    }

    /// Nobody asked for it, and it may not run by itself.
    fn unasked(
        &self,
        deed: &SimulatedStep,
        settings: &FleetSettings,
        (run, playbook): (&str, &str),
        now: MonotonicTime,
    ) -> Vec<Violation> {
        let mut found = Vec::new();
        let armed = settings.clusters.values().any(|known| known.allowed_playbooks.contains(playbook));
        let (person, repairs) = (self.by_person.contains(run), playbook.starts_with("repair of "));
        if repairs && settings.mode == OperatingMode::Observe {
            found.push(("authority", format!("{} in mode observe", deed.id)));
        }
        if !person && !repairs && (settings.mode != OperatingMode::Act || !armed) {
            found.push(("authority", format!("{} in mode {}, armed: {armed}", deed.id, settings.mode)));
        }
        if !person && self.paused_until.is_some_and(|until| now < until) {
            found.push(("authority", format!("{} while a person paused it", deed.id)));
        }
        found
    }

    /// Another run has not ended, or may be under way.
    fn one_at_a_time(&mut self, run: &str, repairs: Option<&str>, now: MonotonicTime) -> Vec<Violation> {
        let mut found = Vec::new();
        if let Some((open, since)) = &self.open_run
            && open != run
        {
            let text = format!("{run} while {open}, begun {:?} ago, has not ended", now.since(*since));
            found.push(("one-at-a-time", text));
        }
        self.open_run = Some((run.to_owned(), now));
        // What ends the other run's step does not wait for it.
        self.orphan.take_if(|(orphan, _)| repairs == Some(orphan.as_str()));
        if let Some((orphan, since)) = self.orphan.take_if(|(_, since)| now.since(*since) < ORPHANED_FOR) {
            let text = format!(
                "{run} while {orphan}, begun {:?} ago by a program that was killed, may be under way",
                now.since(since)
            );
            found.push(("one-at-a-time", text));
        }
        found
    }

    /// It takes service or the quorum away.
    fn takes_away(&self, deed: &SimulatedStep, node: &Before, seen: bool, now: MonotonicTime) -> Vec<Violation> {
        let mut found = Vec::new();
        let lasts = |since: Option<MonotonicTime>| since.is_some_and(|since| now.since(since) > KNOWN_WITHIN);
        let another_ready = self.nodes.iter().any(|(name, node)| *name != deed.node && !lasts(node.unready));
        if lasts(node.ready) && seen && !another_ready && deed.action.takes_apiserver_down() {
            found.push(("service", format!("{} takes the only ready API server down", deed.id)));
        }
        // What is halted takes no part either: it is woken, and nothing else is done to it.
        let dead = node.dead.is_some_and(|dead| now.since(dead) <= KNOWN_WITHIN)
            || (node.beneath.halted && !deed.action.takes_etcd_down());
        let serving = self.nodes.values().filter(|node| !lasts(node.unserved)).count();
        let without = serving - usize::from(!lasts(node.unserved));
        if serving == 0 && !dead && !prioritises(deed) {
            found.push(("quorum", format!("{} though no member has served for long", deed.id)));
        }
        if deed.action.takes_etcd_down() && without < self.nodes.len() / 2 + 1 && !dead {
            found.push(("quorum", format!("{}: only {without} members serve without {}", deed.id, deed.node)));
        }
        found
    }

    /// The windows, counted over what was truly started since it was intended, by a clock that never jumps.
    fn budget(&self, deed: &SimulatedStep, settings: &FleetSettings, own: &str, now: MonotonicTime) -> Vec<Violation> {
        let mut found = Vec::new();
        let disrupts = |deed: &SimulatedStep| deed.action.class() >= ActionClass::Disruptive;
        if disrupts(deed) {
            let earlier = || self.deeds.iter().filter(|(_, done)| disrupts(done) && split(done).1 != split(deed).1);
            let since = |window: Duration| earlier().filter(move |(at, _)| now.since(*at) < window);
            if let Some((at, _)) = since(DISRUPTION_SPACING).next() {
                found.push(("budget", format!("a machine was taken down {:?} before", now.since(*at))));
            }
            let DisruptionLimits { per_node, per_fleet } = DisruptionLimits::default();
            let node = since(per_node.window).filter(|(_, done)| done.node == deed.node).count() + 1;
            let fleet = since(per_fleet.window).count() + 1;
            if node > per_node.count as usize || fleet > per_fleet.count as usize {
                found.push(("budget", format!("{} is taken down {node} times, machines {fleet} times", deed.node)));
            }
        }
        for playbook in settings.playbooks.iter().filter(|playbook| playbook.name == own) {
            let limits = &playbook.limits;
            let within = |window: Duration, node: Option<&str>| {
                let of = |(at, done): &&(MonotonicTime, SimulatedStep)| {
                    now.since(*at) < window && node.is_none_or(|node| done.node == node)
                };
                let own = |(_, done): &&(MonotonicTime, SimulatedStep)| {
                    self.intents.get(&done.id.0).is_some_and(|(_, name)| name == own)
                };
                self.deeds.iter().filter(of).filter(own).count() + 1
            };
            // Nothing waits for a machine that was given more time, but to be given it again.
            let counts = |done: &SimulatedStep| done.node == deed.node && (!prioritises(done) || prioritises(deed));
            let lately =
                |(at, done): &&(MonotonicTime, SimulatedStep)| now.since(*at) < limits.cooldown && counts(done);
            let (node, cluster) =
                (within(limits.per_node.window, Some(&deed.node)), within(limits.per_cluster.window, None));
            if node > limits.per_node.count as usize {
                found.push(("budget", format!("{node} deeds on {} within {:?}", deed.node, limits.per_node.window)));
            }
            if cluster > limits.per_cluster.count as usize {
                found.push(("budget", format!("{cluster} deeds within {:?}", limits.per_cluster.window)));
            }
            if self.deeds.iter().any(|done| lately(&done)) {
                found.push(("budget", format!("{} again within its cooldown", deed.node)));
            }
        }
        found
    }
}

/// It restarts what writes to API servers, and the leases are asked for.
fn renews(deed: &SimulatedStep, settings: &FleetSettings) -> bool {
    let asked = settings.clusters.values().all(|known| known.enabled_probes.contains(&ProbeKind::EtcdNodeLeases));
    asked && matches!(deed.action, Action::RestartService { .. } | Action::RestartContainer { .. })
}

fn keeps_vip(deed: &SimulatedStep) -> bool {
    matches!(deed.action, Action::RestartContainer { container: RestartableContainer::KubeVip, .. })
}

/// Cluster, run and index of a step's id.
fn split(deed: &SimulatedStep) -> (String, String, String) {
    let mut parts = deed.id.0.split('/').map(str::to_owned);
    let mut next = || parts.next().unwrap_or_default();
    (next(), next(), next())
}
