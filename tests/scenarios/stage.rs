//! The stage on which a scenario plays: virtual time, the engine, a journal, and the probes of one cluster.
//!
//! It keeps the engine's contract as a driver does: every event is followed by polling until nothing is ready, every
//! batch is answered in order, every step's end is reported. Left out: threads, sockets, chance.

#[path = "commands.rs"]
mod commands;
#[path = "reload.rs"]
mod reload;
#[path = "screen.rs"]
mod screen;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::LazyLock;
use std::time::Duration;

use defib::journal::{NewRecord, records, restore};
use defib_engine::action::ActionClass;
use defib_engine::command::CommandReply;
use defib_engine::diagnosis;
use defib_engine::event::{EngineEvent, ObserverHealth, PollOutput, StepPermit};
use defib_engine::fleet::{FleetEngine, FleetSettings};
use defib_engine::maintenance::MaintenanceWindow;
use defib_engine::observation::{
    ClusterId, NodeName, Observation, ProbeKind, ProbePath, ProbeRequirement, ProbeTarget,
};
use defib_engine::playbook::Playbook;
use defib_engine::record::{JournalBatch, JournalRecord, StepId, StepIntent, StepOutcome};
use defib_engine::saved::SavedState;
use defib_engine::settings::{ClusterSettings, OperatingMode, VipProvider};
use defib_engine::status::ClusterStatus;
use defib_engine::time::{ClockReading, HumanDuration, MonotonicTime, UnixMs};

use super::credentials;
use super::tell;
use super::world::{WALL_START_MS, World, duration};

/// A batch is durable after this.
const STORED_AFTER: Duration = Duration::from_millis(5);
/// A step is done after this, unless the scenario says otherwise.
const DONE_AFTER: Duration = Duration::from_millis(300);
/// More answers than this at one instant are an engine that never comes to rest.
const POLLS_MAX: usize = 1_000;
/// A scenario lasts so long at most: a window of the limits, and some more.
const LASTS_MAX: Duration = Duration::from_secs(3 * 3_600);

/// The shipped ones. To read them takes longer than to play some minutes.
static PLAYBOOKS: LazyLock<Result<Vec<Playbook>, String>> = LazyLock::new(|| {
    defib::playbook::load_playbooks(defib::playbook::BUILTIN_PLAYBOOKS, None).map_err(|problems| problems.to_string())
});

/// One cluster's world, engine and journal.
pub struct Stage {
    settings: FleetSettings,
    cluster: ClusterId,
    targets: Vec<(ProbeTarget, ProbeKind)>,
    /// Kinds without a credential here: they tell whether a port takes connections.
    alone: Vec<ProbeKind>,
    /// There is no credential for etcd itself.
    etcd_through_talos: bool,
    world: World,
    fleet: FleetEngine,
    now: MonotonicTime,
    /// How far the wall clock was moved.
    wall_moved_ms: i64,
    agenda: BTreeMap<(MonotonicTime, u64), Happening>,
    last_number: u64,
    store: Store,
    /// Batches that a silent store has not answered.
    unanswered: VecDeque<JournalBatch>,
    journal: SavedState,
    rows: Vec<NewRecord>,
    intents: BTreeMap<StepId, StepIntent>,
    /// When each reservation of the journal was made.
    reserved_at: Vec<MonotonicTime>,
    /// Every step that was started and could hurt, by its intent.
    acts: Vec<StepIntent>,
    /// The first plan of the last preview.
    seen_plan: Option<String>,
    next_step: Option<Fate>,
    at_reservation: Option<String>,
    reserved: bool,
    would: BTreeSet<(String, NodeName)>,
    full: tell::InFull,
    lines: Vec<String>,
}

enum Happening {
    Due(ProbeTarget, ProbeKind),
    Tell(EngineEvent),
}

#[derive(Clone, Copy, PartialEq)]
enum Store {
    Well,
    Refuses,
    Silent,
}

/// What becomes of a step.
enum Fate {
    Fails(String),
    Refused(String),
    NeverReports,
    /// The connection breaks before the answer comes.
    CutOff,
    Takes(Duration),
}

impl Stage {
    /// Sets the stage by the first input line: `cluster prod: cp1 cp2 cp3; vip; canaries 1; act; armed
    /// restart-kubelet`.
    pub(crate) fn new(words: &str, full: tell::InFull) -> Result<Stage, String> {
        let rest = words.strip_prefix("cluster ").ok_or("a scenario's first input is `cluster NAME: NODE…; …`")?;
        let (cluster, rest) = rest.split_once(": ").ok_or("a cluster is `cluster NAME: NODE…; …`")?;
        let mut clauses = rest.split("; ");
        let nodes: Vec<NodeName> = clauses.next().unwrap_or_default().split(' ').map(str::to_owned).collect();
        let mut own = ClusterSettings { nodes: nodes.clone(), ..ClusterSettings::default() };
        own.enabled_probes = ProbeKind::common().filter(|kind| *kind != ProbeKind::Vip).collect();
        let (mut etcd_through_talos, mut held) = (false, credentials::CREDENTIALS.to_vec());
        let mut alone = Vec::new();
        let mut settings = FleetSettings { playbooks: PLAYBOOKS.clone()?, ..FleetSettings::default() };
        for clause in clauses {
            match clause.split(' ').collect::<Vec<_>>().as_slice() {
                ["vip"] => drop(own.enabled_probes.insert(ProbeKind::Vip)),
                ["vip-provider", "talos"] => own.vip_provider = Some(VipProvider::Talos),
                ["vip-provider", "kube-vip"] => own.vip_provider = Some(VipProvider::KubeVip),
                ["logs"] => drop(own.enabled_probes.insert(ProbeKind::Logs)),
                ["snapshots"] => drop(own.enabled_probes.insert(ProbeKind::Snapshots)),
                ["safety", "nets"] => drop(own.enabled_probes.insert(ProbeKind::SafetyNets)),
                ["in", "vain", name] => own.disallowed_reasons.push(format!("defib will not run {name} by itself")),
                ["hypervisor"] => own.enabled_probes.extend(ProbeKind::requiring(ProbeRequirement::Hypervisor)),
                ["others", "at", "work"] => {
                    own.enabled_probes.extend(ProbeKind::requiring(ProbeRequirement::ClusterApi))
                }
                ["etcd", "through", "talos"] => {
                    etcd_through_talos = true;
                    own.enabled_probes.retain(|kind| {
                        !matches!(kind.spec().requires, ProbeRequirement::Etcd | ProbeRequirement::EtcdMetrics)
                    });
                }
                ["canaries", count] => {
                    let count: usize = count.parse().map_err(|_| format!("`{count}` is no number"))?;
                    settings.network_checks = (1..=count).map(|number| format!("192.0.2.25{number}")).collect();
                }
                ["observe"] => settings.mode = OperatingMode::Observe,
                ["ask"] => settings.mode = OperatingMode::Ask,
                ["act"] => settings.mode = OperatingMode::Act,
                ["once"] => settings.one_shot = true,
                ["armed", "everything"] => {
                    own.allowed_playbooks = settings.playbooks.iter().map(|one| one.name.clone()).collect()
                }
                ["credentials", names @ ..] => {
                    (etcd_through_talos, held) =
                        (!names.contains(&"etcd") && names.contains(&"talos"), credentials::held(names)?);
                    let suffice = |kind: &ProbeKind| credentials::suffice(names, kind.spec().requires);
                    alone.extend(
                        own.enabled_probes.iter().filter(|kind| kind.works_without_credential() && !suffice(kind)),
                    );
                    own.enabled_probes.retain(suffice);
                }
                ["armed", names @ ..] => own.allowed_playbooks = names.iter().map(ToString::to_string).collect(),
                ["maintenance", day, from, "to", to, hold] => {
                    own.maintenance_windows.push(window(day, from, to, hold)?)
                }
                ["threshold", finding, key, value] => {
                    let rule =
                        diagnosis::find_rule(finding).ok_or_else(|| format!("no finding is called {finding}"))?;
                    defib::config::set_threshold(&mut own.thresholds, rule, key, value)?;
                }
                ["without", kinds @ ..] => {
                    for name in kinds {
                        let kind = ProbeKind::from_name(name).ok_or_else(|| format!("no probe is called {name}"))?;
                        own.enabled_probes.remove(&kind);
                    }
                }
                _ => return Err(format!("a cluster knows no `{clause}`")),
            }
        }
        let targets = targets(cluster, &own, &alone, &settings.network_checks);
        settings.clusters.insert(cluster.to_owned(), own);
        let now = ClockReading { mono: MonotonicTime(0), wall: UnixMs(WALL_START_MS) };
        let mut stage = Stage {
            fleet: FleetEngine::restore(&settings, &SavedState::default(), now),
            settings,
            cluster: cluster.to_owned(),
            targets,
            alone,
            etcd_through_talos,
            world: World::new(&nodes, held),
            now: now.mono,
            wall_moved_ms: 0,
            agenda: BTreeMap::new(),
            last_number: 0,
            store: Store::Well,
            unanswered: VecDeque::new(),
            journal: SavedState::default(),
            rows: Vec::new(),
            intents: BTreeMap::new(),
            reserved_at: Vec::new(),
            acts: Vec::new(),
            seen_plan: None,
            next_step: None,
            at_reservation: None,
            reserved: false,
            would: BTreeSet::new(),
            full,
            lines: Vec::new(),
        };
        stage.begin_probing();
        Ok(stage)
    }

    /// Carries out one input line; gives what came out.
    pub(crate) fn input(&mut self, words: &str) -> Result<Vec<String>, String> {
        self.carry(words)?;
        Ok(std::mem::take(&mut self.lines))
    }

    /// What a scenario prepared must have happened by its end.
    pub(crate) fn end(&self) -> Result<(), String> {
        match (&self.next_step, &self.at_reservation) {
            (Some(_), _) => Err("no step came after `next step`".to_owned()),
            (_, Some(words)) => Err(format!("no reservation came for `{words}`")),
            _ => Ok(()),
        }
    }

    /// What the engine makes of the cluster now.
    pub fn status(&self) -> Option<&ClusterStatus> {
        self.fleet.status(&self.cluster)
    }

    /// Whether the configuration has a source for this probe.
    pub fn has_source(&self, kind: ProbeKind) -> bool {
        self.settings.clusters.get(&self.cluster).is_some_and(|cluster| cluster.enabled_probes.contains(&kind))
    }

    /// Every step that was started and could hurt.
    pub fn acts(&self) -> &[StepIntent] {
        &self.acts
    }

    fn carry(&mut self, words: &str) -> Result<(), String> {
        if let Some(time) = words.strip_prefix("run ") {
            return self.run(duration(time)?);
        }
        if let Some(by) = words.strip_prefix("wall clock jumps ") {
            let (sign, by) = by.strip_prefix('-').map_or((1, by), |by| (-1, by));
            let by = i64::try_from(duration(by)?.as_millis()).map_err(|error| error.to_string())?;
            self.wall_moved_ms += sign * by;
            return Ok(());
        }
        if let Some(clauses) = words.strip_prefix("defib reloads: ") {
            return self.reload(clauses);
        }
        if let Some(yaml) = words.strip_prefix("playbook ") {
            return self.playbook(yaml);
        }
        if let Some(ask) = words.strip_prefix("ask ") {
            return self.ask_engine(ask);
        }
        if let Some(reason) = words.strip_prefix("pause file: ") {
            let pause_file = (reason != "gone").then(|| reason.to_owned());
            self.fleet.handle(
                EngineEvent::ObserverHealth(ObserverHealth { pause_file, ..ObserverHealth::default() }),
                self.clocks(),
            );
            return self.drain();
        }
        match words {
            "everything is well" => {
                self.world.heal();
                self.set_store(Store::Well);
            }
            "status" | "status all" => {
                let all = words.ends_with("all");
                let status =
                    self.fleet.status(&self.cluster).map(|status| tell::status(status, self.now, all, &self.full));
                self.lines.extend(status.unwrap_or_default());
            }
            "screen" => self.lines.extend(self.screen()),
            "defib restarts" => {
                // The machine tells how long ago everything was, whatever the wall clock says.
                for (row, at) in self.journal.reservations.iter_mut().zip(&self.reserved_at) {
                    row.age = Some(self.now.since(*at));
                }
                self.restart();
            }
            "defib's machine reboots" => {
                self.journal.reservations.iter_mut().for_each(|row| row.age = None);
                self.restart();
            }
            _ => return self.set(words),
        }
        Ok(())
    }

    /// One more playbook, given as one line of YAML, before anything has happened.
    fn playbook(&mut self, yaml: &str) -> Result<(), String> {
        if self.now > MonotonicTime(0) {
            return Err("a playbook is given before time passes".to_owned());
        }
        let playbook =
            defib::playbook::parse_playbook(std::path::Path::new("scenario"), yaml).map_err(|why| why.to_string())?;
        match self.settings.playbooks.iter_mut().find(|known| known.name == playbook.name) {
            Some(known) => *known = playbook,
            None => self.settings.playbooks.push(playbook),
        }
        self.fleet = FleetEngine::restore(&self.settings, &self.journal, self.clocks());
        Ok(())
    }

    fn set(&mut self, words: &str) -> Result<(), String> {
        let (subject, clauses) = words.split_once(": ").ok_or_else(|| format!("unknown words `{words}`"))?;
        match (subject, clauses) {
            ("at the next reservation", _) => self.at_reservation = Some(clauses.to_owned()),
            ("observer", _) if clauses.starts_with("late ") => {
                let late = duration(&clauses["late ".len()..])?;
                let health = ObserverHealth { timer_lag: late, pause_file: None };
                self.fleet.handle(EngineEvent::ObserverHealth(health), self.clocks());
            }
            ("store", "well") => self.set_store(Store::Well),
            ("store", "refuses") => self.set_store(Store::Refuses),
            ("store", "silent") => self.set_store(Store::Silent),
            ("next step", "never reports") => self.next_step = Some(Fate::NeverReports),
            ("next step", "is cut off") => self.next_step = Some(Fate::CutOff),
            ("next step", _) => {
                let words = |how: &str| clauses.strip_prefix(how)?.strip_prefix(" \"")?.strip_suffix('"');
                self.next_step = Some(match (words("fails"), words("is refused"), clauses.strip_prefix("takes ")) {
                    (Some(why), ..) => Fate::Fails(why.to_owned()),
                    (_, Some(why), _) => Fate::Refused(why.to_owned()),
                    (.., Some(time)) => Fate::Takes(duration(time)?),
                    _ => return Err(format!("no step can `{clauses}`")),
                });
            }
            (node, "a held connection ends") => {
                let (name, kind) = node.split_once(' ').ok_or_else(|| format!("of which probe of `{node}`?"))?;
                let target = ProbeTarget::Node(self.cluster.clone(), name.to_owned());
                let kind = ProbeKind::from_name(kind).ok_or_else(|| format!("there is no probe `{kind}`"))?;
                self.fleet.handle(EngineEvent::ConnectionLost { target, kind }, self.clocks());
                return self.drain();
            }
            _ => self.world.set(subject, clauses, self.now)?,
        }
        Ok(())
    }

    fn run(&mut self, time: Duration) -> Result<(), String> {
        let end = self.now + time;
        if end.since(MonotonicTime(0)) > LASTS_MAX {
            return Err(format!("a scenario lasts {} at most", HumanDuration(LASTS_MAX)));
        }
        loop {
            let planned = self.agenda.keys().next().map(|(tick, _)| *tick);
            let Some(next) = planned.into_iter().chain(self.fleet.wake_at()).min().filter(|next| *next <= end) else {
                break;
            };
            self.now = self.now.max(next);
            while let Some(entry) = self.agenda.first_entry().filter(|entry| entry.key().0 <= self.now) {
                match entry.remove() {
                    Happening::Due(target, kind) => {
                        let took = self.ask(target.clone(), kind);
                        self.plan(kind.interval().max(took), Happening::Due(target, kind));
                    }
                    Happening::Tell(event) => self.fleet.handle(event, self.clocks()),
                }
            }
            self.drain()?;
        }
        self.now = end;
        Ok(())
    }

    fn drain(&mut self) -> Result<(), String> {
        for _ in 0..POLLS_MAX {
            let Some(ready) = self.fleet.poll(self.clocks()) else {
                self.tell_would();
                return if std::mem::take(&mut self.reserved) { self.interfere() } else { Ok(()) };
            };
            self.carry_out(ready);
        }
        Err(format!("the engine does not come to rest: {POLLS_MAX} polls at one instant"))
    }

    /// Between a reservation and its being durable: what the scenario prepared, and seen at once.
    fn interfere(&mut self) -> Result<(), String> {
        let Some(words) = self.at_reservation.take() else { return Ok(()) };
        self.carry(&words)?;
        for (target, kind) in self.targets.clone() {
            self.ask(target, kind);
        }
        Ok(())
    }

    fn carry_out(&mut self, ready: PollOutput) {
        if let Some(batch) = ready.batch {
            self.lines.extend(tell::batch(&batch, self.now, &self.full));
            self.reserved |= !batch.intents.is_empty();
            self.store(batch);
        }
        for (target, kind) in ready.probes {
            self.ask(target, kind);
        }
        for step in ready.steps {
            self.start(&step);
        }
        for (_, reply) in ready.replies {
            if let CommandReply::Preview(preview) = &reply {
                self.seen_plan = preview.plans.first().map(|plan| plan.fingerprint.clone());
            }
            self.lines.extend(tell::reply(&reply, self.now, &self.full));
        }
    }

    /// A probe leaves now; gives what it takes.
    fn ask(&mut self, target: ProbeTarget, kind: ProbeKind) -> Duration {
        let relayed = self.etcd_through_talos && kind.spec().requires == ProbeRequirement::EtcdOrTalos;
        let Some((seen, took)) = self.world.look(&target, kind, self.now, relayed) else { return Duration::ZERO };
        let seen = if self.alone.contains(&kind) { credentials::by_its_port(seen) } else { seen };
        let path = match self.world.load_balancer_port.filter(|_| kind == ProbeKind::Vip) {
            _ if relayed => ProbePath::Talos,
            Some(port) => ProbePath::LoadBalancer(port),
            None => kind.spec().path,
        };
        let observation =
            Observation { target, path, kind, sent_at: self.now, finished_at: self.now + took, outcome: seen };
        self.plan(took, Happening::Tell(EngineEvent::Observed(observation)));
        took
    }

    fn start(&mut self, step: &StepPermit) {
        self.lines.push(tell::start(step, self.now));
        self.acts.extend(self.intents.get(step.id()).filter(|act| act.class != ActionClass::Harmless).cloned());
        let harmless = step.action().class() == ActionClass::Harmless;
        let fate = if harmless { None } else { self.next_step.take() };
        let (after, outcome) = match fate {
            None => (DONE_AFTER, StepOutcome::Done("as asked".to_owned())),
            Some(Fate::Takes(time)) => (time, StepOutcome::Done("as asked".to_owned())),
            Some(Fate::Fails(why)) => (DONE_AFTER, StepOutcome::Failed(why)),
            Some(Fate::Refused(why)) => (DONE_AFTER, StepOutcome::Refused(why)),
            Some(Fate::CutOff) => (DONE_AFTER, StepOutcome::Unknown("no clear answer: reset".to_owned())),
            Some(Fate::NeverReports) => return,
        };
        let event = EngineEvent::StepEnded { cluster: step.cluster().clone(), step: step.id().clone(), outcome };
        self.plan(after, Happening::Tell(event));
    }

    fn store(&mut self, batch: JournalBatch) {
        match self.store {
            Store::Silent => self.unanswered.push_back(batch),
            Store::Refuses => self.answer_batch(&batch, Err("the disk is full".to_owned())),
            Store::Well => {
                self.write(&batch);
                self.answer_batch(&batch, Ok(()));
            }
        }
    }

    fn set_store(&mut self, store: Store) {
        self.store = store;
        if store != Store::Silent {
            std::mem::take(&mut self.unanswered).into_iter().for_each(|batch| self.store(batch));
        }
    }

    fn answer_batch(&mut self, batch: &JournalBatch, result: Result<(), String>) {
        let event = EngineEvent::BatchStored { cluster: batch.cluster.clone(), batch: batch.id, result };
        self.plan(STORED_AFTER, Happening::Tell(event));
    }

    /// What the journal keeps for a next process.
    fn write(&mut self, batch: &JournalBatch) {
        let number = |id: &str| id.split('-').nth(1).and_then(|number| number.parse().ok()).unwrap_or(0);
        for record in &batch.records {
            let row = records::to_row(record, &batch.cluster, batch.timestamp, None);
            restore::apply_record(&mut self.journal, &row, None);
            self.rows.push(row);
            match record {
                JournalRecord::Incident { incident, .. } => {
                    raise(&mut self.journal.last_incident, batch, number(incident))
                }
                JournalRecord::Decision { run, .. } | JournalRecord::Announced { run, .. } => {
                    raise(&mut self.journal.last_run, batch, number(run))
                }
                JournalRecord::Route { route, .. } => {
                    drop(self.journal.routes.insert(batch.cluster.clone(), route.clone()))
                }
                _ => {}
            }
        }
        for intent in &batch.intents {
            self.intents.insert(intent.step.clone(), intent.clone());
            self.reserved_at.push(self.now);
            self.journal.reservations.push(restore::to_reservation(intent, None));
        }
        restore::apply_outcomes(&mut self.journal, batch);
        for (step, _) in &batch.outcomes {
            self.intents.remove(step);
        }
    }

    /// The process dies, with everything that was on its way to it; the next one opens the journal.
    fn restart(&mut self) {
        self.agenda.clear();
        self.unanswered.clear();
        self.would.clear();
        self.lines.push(tell::line(self.now, "restart", "defib is another process, on the same journal"));
        for intent in std::mem::take(&mut self.intents).into_values() {
            let text = format!("{}: no outcome, so unknown, and spent", tell::intent(&intent));
            self.lines.push(tell::line(self.now, "journal", &text));
        }
        self.fleet = FleetEngine::restore(&self.settings, &self.journal, self.clocks());
        self.begin_probing();
    }

    fn begin_probing(&mut self) {
        for (target, kind) in self.targets.clone() {
            self.plan(Duration::ZERO, Happening::Due(target, kind));
        }
    }

    fn plan(&mut self, after: Duration, happening: Happening) {
        self.last_number += 1;
        self.agenda.insert((self.now + after, self.last_number), happening);
    }

    fn clocks(&self) -> ClockReading {
        let mono_ms = i64::try_from(self.now.0).unwrap_or(i64::MAX);
        ClockReading { mono: self.now, wall: UnixMs(WALL_START_MS + mono_ms + self.wall_moved_ms) }
    }

    /// In mode observe: what it would do, said once while it would.
    fn tell_would(&mut self) {
        let Some(status) = self.fleet.status(&self.cluster).filter(|_| self.settings.mode == OperatingMode::Observe)
        else {
            return;
        };
        let would = status.decisions.iter().filter(|decision| decision.would_run());
        let would: BTreeSet<_> = would.map(|one| (one.playbook.clone(), one.node.clone())).collect();
        for (playbook, node) in would.difference(&self.would) {
            self.lines.push(tell::line(self.now, "would", &format!("{playbook} {node}")));
        }
        self.would = would;
    }
}

/// `thu 00:10 to 00:20 disruptive`, in UTC.
fn window(day: &str, from: &str, to: &str, hold: &str) -> Result<MaintenanceWindow, String> {
    let minutes = |text: &str| {
        let (hours, minutes) = text.split_once(':')?;
        Some(hours.parse::<u64>().ok()? * 60 + minutes.parse::<u64>().ok()?)
    };
    let wrong = || format!("`{day} {from} to {to} {hold}` is no maintenance window");
    let (began, ended) = minutes(from).zip(minutes(to)).filter(|(began, ended)| began < ended).ok_or_else(wrong)?;
    let mut days = [false; 7];
    let names = ["mon", "tue", "wed", "thu", "fri", "sat", "sun"];
    *names.iter().position(|name| *name == day).and_then(|index| days.get_mut(index)).ok_or_else(wrong)? = true;
    Ok(MaintenanceWindow {
        days,
        start: Duration::from_secs(began * 60),
        length: Duration::from_secs((ended - began) * 60),
        offset_minutes: 0,
        offset_transitions: Vec::new(),
        blocks_from: match hold {
            "everything" => ActionClass::Service,
            "disruptive" => ActionClass::Disruptive,
            _ => return Err(wrong()),
        },
        description: format!("{day} {from} to {to} UTC"),
    })
}

fn raise(numbers: &mut BTreeMap<ClusterId, u64>, batch: &JournalBatch, number: u64) {
    let known = numbers.entry(batch.cluster.clone()).or_default();
    *known = number.max(*known);
}

/// Every probe that the configuration gives a source for.
fn targets(
    cluster: &str,
    settings: &ClusterSettings,
    alone: &[ProbeKind],
    canaries: &[String],
) -> Vec<(ProbeTarget, ProbeKind)> {
    let cluster = cluster.to_owned();
    let of = |&kind: &ProbeKind| kind.targets(&cluster, &settings.nodes).into_iter().map(move |target| (target, kind));
    let canaries = canaries.iter().map(|address| (ProbeTarget::NetworkCheck(address.clone()), ProbeKind::Canary));
    settings.enabled_probes.iter().chain(alone).flat_map(of).chain(canaries).collect()
}
