//! The state machine of one cluster: observations come in; findings, incidents and one run at a time come out.
//!
//! At every poll defib judges everything again from all that it knows. Between polls it keeps the latches, the
//! identities of the incidents, the run under way, operators' commands, and the ledger. Events only update what is
//! known; [`Cluster::poll`] decides: `commands` takes commands, `diagnose` finds what is wrong, `decide` judges and
//! chooses, `recover` moves a run.

mod aftermath;
mod breaker;
pub(crate) mod burst;
mod commands;
mod decide;
mod diagnose;
mod escalation;
mod figures;
mod holds;
mod news;
mod outage;
mod outbox;
mod propose;
mod recover;
mod relapse;
mod router;
mod run;
mod settle;
mod tracked;
mod verify;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use breaker::Breaker;
use burst::{Allowance, Bursts};
use commands::Desk;
use decide::Judged;
use escalation::Escalations;
use holds::Holds;
use outage::OutageTracker;
use outbox::Outbox;
use propose::Proposals;
use relapse::Cures;
use router::Router;
use run::{Phase, Run};
use tracked::{Tracked, Tracks};

use crate::action::{Action, ActionClass};
use crate::check::Guards;
use crate::diagnosis::observer::isolated;
use crate::diagnosis::{self, Rule, Tag};
use crate::event::{Event, Ready};
use crate::finding::{FindingKey, Layer};
use crate::harm::Harm;
use crate::hold::Lift;
use crate::incident::{Incidents, Open};
use crate::latch::Timing;
use crate::ledger::{Kept, Ledger, LimitUse};
use crate::observation::{ClusterId, Observation, ProbeKind, Target};
use crate::pause::Pause;
use crate::playbook::Playbook;
use crate::record::{Batch, IncidentState, Left, Record, RunEnd, StepId};
use crate::restoration;
use crate::route::Route;
use crate::saved::OpenIncident;
use crate::settings::{ClusterSettings, Mode};
use crate::status::{self, Status};
use crate::time::{Now, Tick};
use crate::view::{Elsewhere, View};
use crate::world::World;

/// A cluster is judged at least this often, so that defib notices when answers get too old.
const PACE: std::time::Duration = std::time::Duration::from_secs(1);

/// If an incident's findings have been unknown for this long, defib cannot say whether the incident is over.
const UNVERIFIABLE_AFTER: std::time::Duration = std::time::Duration::from_secs(15 * 60);

pub(crate) struct Cluster {
    id: ClusterId,
    settings: ClusterSettings,
    policy: Policy,
    sight: Sight,
    tracked: Tracks,
    incidents: Incidents,
    runs: Runs,
    past: Past,
    desk: Desk,
    router: Router,
    outbox: Outbox,
    pace: Pace,
    outages: OutageTracker,
    status: Status,
}

/// What defib may do, in all clusters alike.
struct Policy {
    mode: Mode,
    /// This is a single look: nothing waits, and nothing is done.
    seen_once: bool,
    guards: Guards,
    playbooks: Arc<[Arc<Playbook>]>,
}

/// What defib has seen, and what it asks ahead of the probes' intervals.
#[derive(Default)]
struct Sight {
    world: World,
    /// Answers to earlier probes are about machines that the cluster no longer has.
    since: Tick,
    bursts: Bursts,
    /// For each probe that was asked for a playbook: when the answer that was known then was seen.
    hurried: BTreeMap<(Target, ProbeKind), Tick>,
}

/// The run under way, and those that wait.
#[derive(Default)]
struct Runs {
    current: Option<Run>,
    /// The number of the newest run.
    last: u64,
    /// Actions that were handed out and have not ended, with their names.
    in_flight: BTreeMap<StepId, String>,
    choose_after: Tick,
    holds: Holds,
    proposals: Proposals,
}

/// What earlier runs did, as far as it limits the next one.
struct Past {
    ledger: Ledger,
    breaker: Breaker,
    escalations: Escalations,
    cures: Cures,
    /// When `vip-on-sick-node` opened, if a run helped since and left it open. It is the same outage, so the next
    /// holder's repair does not wait again.
    sick_vip_since: Option<Tick>,
}

/// When the cluster is judged again.
#[derive(Default)]
struct Pace {
    /// Something has happened since the last poll.
    dirty: bool,
    /// No outage is about to open and nothing is under way: an observation without news waits for the next regular
    /// poll.
    quiet: bool,
    wake_at: Tick,
}

/// One poll: what it judges by beside the cluster itself, and what it hands out.
struct Poll {
    /// Both clocks.
    now: Now,
    /// What the network check addresses and the other clusters show about defib itself.
    elsewhere: Elsewhere,
    /// What the journal must record.
    batch: Batch,
    /// What is to be done.
    ready: Ready,
}

/// What `restore` needs to make a cluster.
pub(crate) struct Seed {
    pub(crate) id: ClusterId,
    pub(crate) settings: ClusterSettings,
    pub(crate) mode: Mode,
    pub(crate) seen_once: bool,
    pub(crate) guards: Guards,
    pub(crate) playbooks: Arc<[Arc<Playbook>]>,
    pub(crate) ledger: Ledger,
    pub(crate) last_incident: u64,
    pub(crate) incidents: Vec<OpenIncident>,
    pub(crate) left: Vec<Left>,
    pub(crate) harm: Option<Harm>,
    pub(crate) last_run: u64,
    pub(crate) pause: Option<Kept<Pause>>,
    pub(crate) route: Route,
    pub(crate) now: Now,
}

impl Cluster {
    pub(crate) fn new(seed: Seed) -> Cluster {
        let tracked = settle::findings(&seed.settings).into_iter().map(|(key, rule)| (key, Tracked::new(rule)));
        Cluster {
            tracked: Tracks::new(tracked.collect()),
            router: Router::restored(&seed.route, &seed.settings.nodes),
            id: seed.id,
            settings: seed.settings,
            policy: Policy {
                mode: seed.mode,
                seen_once: seed.seen_once,
                guards: seed.guards,
                playbooks: seed.playbooks,
            },
            sight: Sight::default(),
            incidents: Incidents::restored(seed.last_incident, seed.incidents),
            runs: Runs { last: seed.last_run, ..Runs::default() },
            past: Past {
                ledger: seed.ledger,
                breaker: Breaker::restored(seed.harm),
                escalations: Escalations::restored(seed.left),
                cures: Cures::default(),
                sick_vip_since: None,
            },
            desk: Desk::open(seed.pause.as_ref(), seed.now),
            outbox: Outbox::default(),
            pace: Pace { dirty: true, ..Pace::default() },
            outages: OutageTracker::default(),
            status: Status::default(),
        }
    }

    pub(crate) fn id(&self) -> &ClusterId {
        &self.id
    }

    pub(crate) fn status(&self) -> &Status {
        &self.status
    }

    pub(crate) fn wake_at(&self) -> Tick {
        if self.pace.dirty { Tick(0) } else { self.pace.wake_at }
    }

    /// Something just failed here, and defib asks everything around it.
    pub(crate) fn looks_around(&self) -> bool {
        self.sight.bursts.wide()
    }

    pub(crate) fn handle(&mut self, event: Event, now: Now) {
        let dirty = std::mem::replace(&mut self.pace.dirty, true);
        match event {
            Event::Observed(observation) => self.pace.dirty = self.see(observation, now) || dirty,
            Event::Stored { batch, result, .. } => self.stored(batch, result, now),
            Event::Ended { step, outcome, .. } => self.ended(step, outcome, now),
            // A connection that ended by itself is no observation. The next probe is.
            Event::Suspected { target, kind } => self.sight.bursts.suspected(target, kind, now.mono),
            Event::Observer(health) => {
                if health.pause_file.is_some() {
                    self.past.ledger.paused();
                }
                self.desk.heard_file(health.pause_file, now);
            }
            Event::Asked(command) => self.desk.ask(command),
        }
    }

    /// Takes an observation; true if the cluster must be judged at once.
    fn see(&mut self, observation: Observation, now: Now) -> bool {
        if observation.sent < self.sight.since {
            return false;
        }
        let before = self.sight.world.latest(&observation.target, observation.kind);
        let news = news::is_news(before, &observation);
        if before.is_none_or(|before| before.sent <= observation.sent) {
            self.sight.bursts.seen(&observation, before, now.mono);
        }
        self.sight.world.own_clock.see(now);
        self.sight.world.fold(observation);
        news || !self.pace.quiet
    }

    fn stored(&mut self, batch: u64, result: Result<(), String>, now: Now) {
        self.desk.stored(batch, &result);
        if result.is_err() {
            self.forget_unwritten();
        }
        self.outbox.stored(batch, result.is_ok(), self.past.breaker.harm(), now.mono);
        let Some(run) =
            self.runs.current.as_mut().filter(|run| matches!(run.phase, Phase::Reserving { batch: b } if b == batch))
        else {
            return;
        };
        match result {
            Ok(()) => run.phase = Phase::Durable,
            Err(why) => {
                let text = format!("nothing was started: the journal refused the reservation: {why}");
                self.outbox.records.push(Record::Run {
                    run: run.id.clone(),
                    state: RunEnd::Withdrawn,
                    text,
                    left: None,
                });
                self.runs.current = None;
            }
        }
    }

    /// If an operator's command was not saved, the answer was that nothing had begun. So nothing may begin.
    fn forget_unwritten(&mut self) {
        if let Some(run) = self.runs.current.take_if(|run| run.person.is_some() && !run.is_reserved()) {
            let text = "nothing was reserved or started: the journal did not take the command".to_owned();
            self.outbox.records.push(Record::Run { run: run.id, state: RunEnd::Withdrawn, text, left: None });
        }
    }

    /// Judges everything again, if anything happened or the time has come.
    pub(crate) fn poll(&mut self, now: Now, elsewhere: Elsewhere, allowance: &mut Allowance) -> Option<Ready> {
        if !self.pace.dirty && now.mono < self.pace.wake_at {
            return None;
        }
        self.pace.dirty = false;
        if self.outbox.gives_up(now.mono) {
            self.desk.give_up_waiting();
            self.forget_unwritten();
        }
        let batch = self.outbox.begin(self.id.clone(), self.past.ledger.stamp(now));
        let ready = Ready { cluster: self.id.clone(), ..Ready::default() };
        let mut poll = Poll { now, elsewhere, batch, ready };
        let wishes = self.take_orders(&mut poll);
        self.diagnose(&mut poll);
        let found = self.gather(&poll);
        self.look_back(&mut poll);
        let open = |key: &FindingKey| self.tracked.get(key).is_some_and(|one| one.latch.open_since().is_some());
        self.past.escalations.keep_open(open, |key| self.tracked.get(key).is_some_and(Tracked::may_last));
        let judged = self.judge(&poll);
        self.note_holds(&judged, &mut poll);
        if self.runs.current.is_some() {
            self.advance(&judged, &mut poll);
            // These judgements were made beside a run, so everything is judged again before the next run is chosen.
            self.pace.dirty = self.runs.current.is_none();
        } else {
            self.choose(&judged, &mut poll);
        }
        self.take_wishes(wishes, &mut poll);
        self.write_incidents(&found, &judged, &mut poll);
        self.find_the_way(&mut poll);
        let fault = self.status.findings.iter().filter(|one| one.class.hurts()).map(|one| one.since).min();
        self.sight.world.changes.write(&mut poll.batch.records, fault, now);
        let lifts = judged.iter().flat_map(|one| &one.judgement.holds).filter_map(|hold| match hold.lifts {
            Lift::At(tick) => Some(tick),
            _ => None,
        });
        let lifts = lifts.filter(|&tick| tick > now.mono).min();
        let mut status = self.describe(&found, judged, &poll);
        status.outage = self.outages.update(&status);
        let Poll { batch, mut ready, .. } = poll;
        self.answer(&mut ready);
        if !self.policy.seen_once {
            ready.probes.extend(self.sight.bursts.ask(
                &self.id,
                &self.sight.world,
                &self.settings,
                allowance,
                now.mono,
            ));
            ready.probes.extend(self.sight.bursts.ask_renewed(&self.sight.world, now));
        }
        // Time alone is no change.
        self.status.now = status.now;
        ready.status_changed = status != self.status;
        self.status = status;
        ready.batch = self.outbox.send(batch, now.mono);
        self.pace.quiet &=
            self.runs.current.is_none() && self.sight.bursts.wake_at().is_none() && !self.policy.seen_once;
        let latches = self.tracked.values().filter_map(|tracked| tracked.latch.wake_at(self.timing(tracked.rule)));
        let wakes = latches.chain(self.sight.bursts.wake_at()).chain(self.incidents.wake_at());
        let wakes = wakes.filter(|&tick| tick > now.mono).chain(lifts);
        self.pace.wake_at = wakes.fold(now.mono + PACE, Tick::min);
        Some(ready)
    }

    fn timing(&self, rule: &Rule) -> Timing {
        if self.policy.seen_once { Timing::ms(0, 0) } else { self.settings.thresholds.timing(rule.name, rule.timing) }
    }

    fn view(&self, poll: &Poll) -> View<'_> {
        View {
            cluster: &self.id,
            settings: &self.settings,
            world: &self.sight.world,
            ledger: &self.past.ledger,
            elsewhere: poll.elsewhere,
            now: poll.now.mono,
            wall: poll.now.wall,
            seen_once: self.policy.seen_once,
            ages: self.policy.guards.wants_fresh(),
            hearsay: None,
        }
    }

    fn write_incidents(&mut self, open: &Open, judged: &[Judged], poll: &mut Poll) {
        let now = poll.now;
        let waits = |one: &&Judged| one.judgement.holds.iter().any(|hold| hold.lifts == Lift::Ack);
        let exhausted: BTreeSet<_> = judged.iter().filter(waits).map(Judged::key).collect();
        let tracked = &self.tracked;
        let unverifiable =
            |key: &FindingKey| tracked.get(key).is_some_and(|one| one.unknown_for(now.mono) >= UNVERIFIABLE_AFTER);
        let run = self.runs.current.as_ref();
        // A run belongs to the incident that has the finding of the run's node. After that finding has closed, the run
        // belongs to the incident that it was begun for.
        let is_for = |run: &Run, id: &str, findings: &BTreeSet<FindingKey>| {
            let key = run.patient_key();
            if open.contains_key(&key) { findings.contains(&key) } else { run.incident.as_deref() == Some(id) }
        };
        let state = |id: &str, findings: &BTreeSet<FindingKey>| match run {
            Some(run) if is_for(run, id, findings) => match run.phase {
                Phase::Announced { .. } | Phase::Preflight { .. } => IncidentState::Open,
                Phase::Verifying { .. } => IncidentState::Verifying,
                _ => IncidentState::Recovering,
            },
            _ if findings.iter().any(|key| exhausted.contains(key)) => IncidentState::Exhausted,
            _ if !findings.is_empty() && findings.iter().all(unverifiable) => IncidentState::Unverifiable,
            _ => IncidentState::Open,
        };
        let may_last = |key: &FindingKey| tracked.get(key).is_some_and(Tracked::may_last);
        poll.batch.records.extend(self.incidents.write(now.mono, self.policy.seen_once, state, may_last));
    }

    /// Judges the route again. A new route is handed out, and recorded if people would want to know it.
    fn find_the_way(&mut self, poll: &mut Poll) {
        let mut vip_lost = false;
        let mut lost = BTreeSet::new();
        for (key, tracked) in self.tracked.iter().filter(|(_, tracked)| tracked.latch.open_since().is_some()) {
            vip_lost |= tracked.rule.is(Tag::BypassVip);
            if tracked.rule.class.hurts() && matches!(tracked.rule.layer(), Layer::Machine | Layer::Apiserver) {
                lost.extend(key.subject.node().cloned());
            }
        }
        let mut router = std::mem::take(&mut self.router);
        let before = router.route().clone();
        let told = router.judge(self.view(poll), vip_lost, &lost);
        let route = router.route().clone();
        self.router = router;
        poll.batch.records.extend(told.map(|text| Record::Route { route: route.clone(), text }));
        poll.ready.route = (route != before).then_some(route);
    }

    fn describe(&self, open: &Open, judged: Vec<Judged>, poll: &Poll) -> Status {
        let now = poll.now;
        let findings = self.findings(open, now);
        let absent = findings.iter().map(|one| &one.key).filter(|key| !open.contains_key(key));
        let passing = open.passing.iter().chain(absent).cloned().collect();
        // An open finding is not listed a second time as unknown.
        let unknown = |(key, tracked): (&FindingKey, &Tracked)| {
            let why = tracked.why_unknown().filter(|_| !open.contains_key(key))?;
            Some(status::Unknown { key: key.clone(), layer: tracked.rule.layer(), class: tracked.rule.class, why })
        };
        // A quorum that comes and goes is not lost.
        let lost = |(key, tracked): (&FindingKey, &Tracked)| {
            key.rule == diagnosis::ETCD_QUORUM_LOST && tracked.latch.open_since().is_some()
        };
        let quorum_lost = self.tracked.iter().any(lost);
        let status = Status {
            now,
            findings,
            passing,
            shared: None,
            cut_off: poll.elsewhere.canaries > 0 && open.keys().any(|key| key.rule == isolated::RULE.name),
            unknown: self.tracked.iter().filter_map(unknown).collect(),
            incidents: self.incidents.open(),
            outages_over: self.incidents.outages_over(poll.now.mono),
            outage: None,
            pending: self.tracked.keys_where(Tracked::is_pending).collect(),
            unverified: self.tracked.keys_where(Tracked::is_hearsay).collect(),
            decisions: judged
                .into_iter()
                .map(|one| status::Decision {
                    playbook: one.playbook.name.clone(),
                    finding: one.playbook.when.finding.about(&one.node),
                    node: one.node,
                    judgement: one.judgement,
                    proof: one.playbook.proof,
                })
                .collect(),
            limits: self.limits(now),
            run: self.runs.current.as_ref().map(|run| status::RunStatus {
                id: run.id.clone(),
                playbook: run.playbook.name.clone(),
                node: run.patient.clone(),
                phase: run.phase.words(),
                effect: run.playbook.step_that_hurts().and_then(Action::effect),
                starts: run.phase.starts(),
                repairs: run.playbook.class() != ActionClass::Harmless && !run.playbook.only_prioritises(),
            }),
            proposal: self.proposed(now),
            restoration: quorum_lost.then(|| restoration::plan(&self.view(poll))).flatten(),
            harm: self.past.breaker.harm().cloned(),
            pauses: self.desk.pauses_since(None).map(|(pause, _)| pause.clone()).collect(),
            vip_holder: self.view(poll).vip_holder().cloned(),
            load_balancer_port: self.view(poll).load_balancer_port(),
            route: self.router.route().clone(),
            figures: figures::of(&self.view(poll)),
            workers: self.view(poll).workers().ok().cloned(),
            unread: self.view(poll).unread(),
            store_answers: self.outbox.journal_answers(),
            changes: self.sight.world.changes.all(),
        };
        Status { shared: status.root().and_then(|root| self.shared(root, open)), ..status }
    }

    fn limits(&self, now: Now) -> Arc<[LimitUse]> {
        // Without a reservation, the use of the limits does not change.
        if self.past.ledger.is_empty() && !self.status.limits.is_empty() {
            return Arc::clone(&self.status.limits);
        }
        let limited = self.policy.playbooks.iter().filter(|playbook| !playbook.only_tells());
        let (id, nodes) = (&self.id, &self.settings.nodes);
        let uses =
            |playbook: &Arc<Playbook>| self.past.ledger.limit_uses(id, nodes, &playbook.name, &playbook.limits, now);
        limited.flat_map(uses).collect()
    }
}
