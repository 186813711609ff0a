//! The drill `incident-b`: the outage of 2025-04, on machines with a quarter of its memory.
//!
//! A monitoring stack is installed. It makes one API server grow until the kernel kills it, again and again, and its
//! log collectors fill a worker until the kernel kills the kubelet. The node controller marks both nodes NotReady, and
//! their kubelets mark them Ready again. No restart helps, so defib must only name the cause. Then an operator gives
//! the machines the memory that defib advises, and the stack goes on at its full size.
//!
//! Left out: the reboot that more memory usually takes, and kills on several control planes at once.

mod advice;
mod judge;
mod kills;
mod stack;

use std::collections::BTreeMap;
use std::time::Duration;

pub use self::judge::Memory;
pub use self::stack::collect;

use self::advice::Advice;
use self::judge::{Seen, Turn};
use self::kills::Kills;
use self::stack::{Collectors, Operator};
use super::DrillError;
use super::back_off::observe;
use super::clock::{UnixMs, now_ms, wait};
use super::journal::Journal;
use super::judge::{Evidence, Verdict};
use super::probe::Tracks;
use super::stage::Stage;
use super::story::Voice;
use crate::api::Api;
use crate::layout::{Node, Part};
use crate::{LabError, UpOptions, files, status, workers};

/// The drill's name.
pub(super) const NAME: &str = "incident-b";
/// The memory of a control plane, in MiB: a quarter of the incident's 3 GiB.
const CONTROL_PLANE_MIB: u64 = 768;
/// The memory of a worker, in MiB. It runs no pods.
const WORKER_MIB: u64 = 192;
/// The worker whose memory the log collectors take.
const SHORT_WORKER: Node = Node::Worker1;
/// The collectors come in bursts, and each keeps the worker NotReady for so long. With Kubernetes's own grace period,
/// a lease stops for 50 s before that. So the first burst is long enough to show in leases that are read every 10 s.
const BURSTS_MS: [u64; 2] = [25_000, 12_000];
/// The operator comes so soon after a kill. The API server then has half of its back-off of 10 s left, and its start.
const OPERATOR_WITHIN_MS: u64 = 5_000;
/// Between two looks at the nodes.
const LOOK_AT_NODES_MS: u64 = 500;

/// Until the kills and the flapping have happened; about 100 s are usual.
const OUTAGE_DEADLINE: Duration = Duration::from_secs(300);
/// Until defib has an advice with figures.
const ADVICE_DEADLINE: Duration = Duration::from_secs(20);
/// Until the cluster is well with more memory. The kubelet of the killed API server can take two minutes to report.
const WELL_DEADLINE: Duration = Duration::from_secs(240);
/// Until defib has closed the incident after that.
const CLOSED_DEADLINE: Duration = Duration::from_secs(180);

/// The lab that it needs. In memory, so that a busy disk is no second incident.
pub(super) fn lab(options: UpOptions) -> UpOptions {
    UpOptions { workers: true, in_memory: true, back_off_cap_s: Some(10), ..options }
}

/// The memory that a machine has at first, in MiB.
fn memory_of(node: Node) -> u64 {
    if node.is_worker() { WORKER_MIB } else { CONTROL_PLANE_MIB }
}

/// Plays it and judges it, on a lab of its own.
pub(super) fn perform(stage: &mut Stage<'_>) -> Result<Verdict, DrillError> {
    let lab = stage.lab;
    let kills = Kills::follow().map_err(DrillError::KernelLog)?;
    Node::every().try_for_each(|node| lab.give_memory(node, memory_of(node)))?;
    stage
        .story
        .say(Voice::Lab, format!("each control plane has {CONTROL_PLANE_MIB} MiB, each worker {WORKER_MIB} MiB"));
    files::drill_fully_armed(&stage.layout).map_err(LabError::from)?;
    let began = observe(stage)?;

    let (victim, other) = choose(stage)?;
    let api_of = |node: Node| Api::at(lab.layout(), node.api()).map_err(LabError::from);
    let (api, operator) = (api_of(victim)?, Operator::default());
    let mut watch = Watch { api: api_of(other)?, kills, turns: Vec::new(), looked_at: 0 };
    let first_fault = now_ms();
    stage.story.first_fault(first_fault);
    stack::install(&api).map_err(LabError::from)?;
    stage.story.say(Voice::Lab, format!("a monitoring stack is installed; its operator talks to {victim}"));
    let Ended { advice, raised, well } = std::thread::scope(|scope| {
        scope.spawn(|| operator.run(&api));
        let ended = play(stage, &mut watch, victim, &operator);
        operator.end();
        ended
    })?;

    stage.stop_defib();
    let mut worker_calls = Vec::new();
    for worker in Node::WORKERS {
        worker_calls.extend(lab.call_log(worker)?);
    }
    let evidence = Evidence {
        drill: NAME,
        expected: stage.with_defib().then_some(&[]),
        alone_ms_min: 0,
        first_fault,
        relief: raised,
        api_ready: stage.probes.look(|tracks| tracks.get(victim.name())?.first_good),
        restored: well,
        calls: stage.mutating_calls(began)?,
        journal: if stage.with_defib() { Journal::read(&stage.journal())? } else { Journal::default() },
    };
    Ok(judge::judge(&evidence, &Seen { kills: watch.kills.all, turns: watch.turns, advice, worker_calls }))
}

/// The control plane whose API server grows, and another one. It has neither the VIP nor the node controller: a new
/// controller begins to count anew, and without the VIP both workers flap.
fn choose(stage: &Stage<'_>) -> Result<(Node, Node), DrillError> {
    let leads = || Node::ALL.into_iter().find(|node| workers::has_led(&stage.layout, *node));
    let leader = wait("a controller manager to lead", WELL_DEADLINE, leads)?;
    let [one, two] = match leader {
        Node::Cp1 => [Node::Cp2, Node::Cp3],
        Node::Cp2 => [Node::Cp1, Node::Cp3],
        _ => [Node::Cp1, Node::Cp2],
    };
    Ok((if status::holds_vip(stage.lab, one)? { two } else { one }, leader))
}

/// How the outage ended.
struct Ended {
    /// The steps that defib showed before the memory was raised.
    advice: Vec<String>,
    raised: UnixMs,
    well: Option<UnixMs>,
}

fn play(stage: &mut Stage<'_>, watch: &mut Watch, victim: Node, operator: &Operator) -> Result<Ended, DrillError> {
    let lab = stage.lab;
    let mut collectors = Collectors::on(lab, SHORT_WORKER)?;
    let mut bursts = 0;
    watch.until(stage, "the kernel's kills, and nodes that flap", OUTAGE_DEADLINE, |_, watch| {
        let killed = watch.kills.last(victim, Part::KubeApiserver.name());
        let lasts_ms = BURSTS_MS.get(bursts).copied().unwrap_or(0);
        match watch.not_ready_since(SHORT_WORKER) {
            Some(since) if now_ms() >= since + lasts_ms && collectors.run() => {
                collectors.end();
                bursts += 1;
            }
            Some(_) if !collectors.run() => {}
            _ if killed.is_some() && lab.runs(SHORT_WORKER, Part::Kubelet) => collectors.add(lab)?,
            _ => {}
        }
        // The operator comes just after a kill, so the outage is still there when the memory is raised.
        let flapped = bursts >= BURSTS_MS.len() && watch.turns.iter().any(|turn| turn.node == victim);
        let is_new = killed.is_some_and(|at| now_ms() < at + OPERATOR_WITHIN_MS);
        Ok((flapped && is_new).then_some(()))
    })?;
    operator.complete();
    let advice = if stage.with_defib() { ask(stage, watch)? } else { Vec::new() };
    raise(stage, &advice)?;
    let raised = now_ms();
    stage.probes.forget();

    let steady = |tracks: &Tracks| tracks.values().try_fold(0, |last, track| Some(track.steady.restored()?.max(last)));
    let well = watch.until(stage, "every API server, the VIP and every node", WELL_DEADLINE, |stage, watch| {
        collectors.fill(lab)?;
        let ready = Node::every().all(|node| watch.is_ready(node));
        let last_turn = watch.turns.last().map_or(0, |turn| turn.at);
        Ok(stage.probes.look(steady).filter(|_| ready).map(|at| at.max(last_turn)))
    });
    let well = unless_late(stage, well)?;
    if well.is_some() {
        stage.story.say(Voice::Lab, "the cluster is well, and the monitoring stack runs at its full size");
    }
    if stage.with_defib() && well.is_some() {
        let closed = watch.until(stage, "defib to close the incident", CLOSED_DEADLINE, |stage, _| {
            Ok(judge::closed(&Journal::read(&stage.journal())?))
        });
        unless_late(stage, closed)?;
    }
    Ok(Ended { advice, raised, well })
}

/// The steps that `defib status` shows, as soon as an incident is open and the first step has figures.
fn ask(stage: &mut Stage<'_>, watch: &mut Watch) -> Result<Vec<String>, DrillError> {
    let mut steps = Vec::new();
    let read = watch.until(stage, "an advice with figures", ADVICE_DEADLINE, |stage, _| {
        if !judge::is_open(&Journal::read(&stage.journal())?) {
            return Ok(None);
        }
        steps = serde_json::from_value(stage.defib_status()?["clusters"][0]["next"].take()).unwrap_or_default();
        Ok(steps.first().and_then(|step: &String| Advice::read(step)))
    });
    unless_late(stage, read)?;
    for step in &steps {
        stage.story.say(Voice::Defib, format!("NEXT {step}"));
    }
    Ok(steps)
}

/// An operator gives all machines of a kind what defib advises for one of them. Without advice they get 5/3 of their
/// memory, as the incident's control planes did.
fn raise(stage: &Stage<'_>, steps: &[String]) -> Result<(), DrillError> {
    let advice: Vec<Advice> = steps.iter().filter_map(|step| Advice::read(step)).collect();
    for node in Node::every() {
        let advised = advice.iter().find(|one| one.node.is_worker() == node.is_worker());
        let mib = advised.map_or(memory_of(node) * 5 / 3, |one| one.needs.max(memory_of(node)));
        stage.lab.give_memory(node, mib)?;
        stage.story.say(Voice::Lab, format!("an operator gives {node} {mib} MiB"));
    }
    Ok(())
}

/// What does not come in time is for the judge to name.
fn unless_late<T>(stage: &Stage<'_>, waited: Result<T, DrillError>) -> Result<Option<T>, DrillError> {
    match waited {
        Err(DrillError::Late(late)) => {
            stage.story.say(Voice::Lab, format!("goes on: {late}"));
            Ok(None)
        }
        waited => waited.map(Some),
    }
}

/// The lab's own view of kills and nodes.
struct Watch {
    /// An API server that stays well.
    api: Api,
    kills: Kills,
    /// Every node was Ready before the first of them.
    turns: Vec<Turn>,
    looked_at: UnixMs,
}

impl Watch {
    /// Looks again and again, until `done` gives something.
    fn until<T>(
        &mut self,
        stage: &mut Stage<'_>,
        what: &str,
        deadline: Duration,
        mut done: impl FnMut(&Stage<'_>, &Self) -> Result<Option<T>, DrillError>,
    ) -> Result<T, DrillError> {
        wait(what, deadline, || self.look(stage).and_then(|()| done(stage, self)).transpose())?
    }

    fn look(&mut self, stage: &mut Stage<'_>) -> Result<(), DrillError> {
        stage.check_defib()?;
        for kill in self.kills.look().map_err(DrillError::KernelLog)? {
            let size = kill.used.get(&kill.process).map_or(0, |used| *used.end());
            stage.story.say(Voice::Probe, format!("the kernel kills {} on {} at {size} MiB", kill.process, kill.node));
        }
        if now_ms() < self.looked_at + LOOK_AT_NODES_MS {
            return Ok(());
        }
        // The next look makes up for an answer that is missing.
        let nodes: BTreeMap<String, bool> = self.api.nodes().unwrap_or_default();
        self.looked_at = now_ms();
        for node in Node::every() {
            if let Some(&ready) = nodes.get(node.name()).filter(|ready| **ready != self.is_ready(node)) {
                self.turns.push(Turn { at: self.looked_at, node, ready });
                stage.story.say(Voice::Probe, format!("node {node} is {}", if ready { "Ready" } else { "NotReady" }));
            }
        }
        Ok(())
    }

    fn is_ready(&self, node: Node) -> bool {
        self.not_ready_since(node).is_none()
    }

    fn not_ready_since(&self, node: Node) -> Option<UnixMs> {
        self.turns.iter().rfind(|turn| turn.node == node).filter(|turn| !turn.ready).map(|turn| turn.at)
    }
}
