//! The drill `lost-caller`: whoever had Talos restart a kubelet goes away before Talos has started it again.
//!
//! Talos starts what it stopped only for a caller who still waits. In each round an API server dies under a kubelet
//! that stands still, and defib has that kubelet restarted, which takes seconds as it may on a real machine. At some
//! instant of it defib is told to end, is killed, is interrupted or loses its network. `ok`: within 60 s of defib's
//! end, or of the network's return, the kubelet runs and goes on running, by one restart and one start at most. In two
//! rounds of six it is somebody else whose restart is cut off, beside a defib that may act and, in one of the two, had
//! a restart of its own get lost on the way: nobody but that other one may start the kubelet. Every round has a fresh
//! journal. Left out: service, which other drills judge.

use std::path::{Path, PathBuf};
use std::time::Duration;

use nix::sys::signal::Signal;
use serde::Serialize;

use super::back_off::all_ready;
use super::clock::{UnixMs, now_ms, wait};
use super::defib::{self, Defib};
use super::journal::Journal;
use super::stage::{self, Stage};
use super::story::{Story, Told, Voice};
use super::{DrillError, keep};
use crate::layout::Node;
use crate::{Lab, LabError};

/// What the restart is for: the shipped playbook without its patience.
const PLAYBOOK: &str = "\
name: restart-kubelet
when: { finding: apiserver-down, for: 1s }
require: [ talos-reachable ]
limits: { per-node: 1 per 1h, per-cluster: 1 per 1h, cooldown: 5m }
steps:
  - restart-service: { service: kubelet, deadline: 60s }
verify: { cleared: apiserver-down, within: 180s, steady-for: 20s }
on-failure: reboot-unrevived
";
/// A kubelet that is told to end takes so long.
const STOPS_WITHIN: Duration = Duration::from_secs(2);
/// Callers go away at instants that are spread over so long: before the restart begins, during it, and after its end.
const SPREAD_MS: u64 = 3_000;
/// The kubelet must run again after so long, and go on for so long.
const RUNS_WITHIN: Duration = Duration::from_secs(60);
const RUNS_FOR: Duration = Duration::from_secs(8);
/// A supervisor starts a defib that was killed again after this.
const STARTED_AFTER: Duration = Duration::from_secs(2);
/// The network is away for so long.
const CUT_FOR: Duration = Duration::from_secs(10);
/// What somebody else stopped is watched for so long: more than a repair takes.
const LEFT_ALONE_FOR: Duration = Duration::from_secs(30);
/// Somebody else comes so long after a restart of ours that got lost: what stops earlier could be that restart's work.
const OTHER_AFTER: Duration = Duration::from_secs(10);
/// defib waits for Talos for two minutes at the longest.
const ENDS_WITHIN: Duration = Duration::from_secs(130);
const READY_WITHIN: Duration = Duration::from_secs(180);
const RESERVED_WITHIN: Duration = Duration::from_secs(60);

/// What to play.
#[derive(Clone, Debug)]
pub struct LostCallerOptions {
    /// How many rounds.
    pub rounds: u64,
    /// See [`super::DrillOptions::defib`].
    pub defib: Option<PathBuf>,
    /// A folder for the story and the lab's logs.
    pub keep: Option<PathBuf>,
}

/// Who went away, and how.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Loss {
    /// `defib run` got SIGTERM.
    Terminated,
    /// `defib run` got SIGKILL, and was started again.
    Killed,
    /// `defib recover` got SIGINT.
    Interrupted,
    /// The ops host lost its network for a while.
    CutOff,
    /// Another program's restart was cut off, of which defib knows nothing.
    SomebodyElses,
    /// The same, after a restart of defib's own never reached Talos.
    NeverBegun,
}

/// One round.
#[derive(Clone, Debug, Serialize)]
pub struct Round {
    /// Its number, from 1.
    pub number: u64,
    /// Who went away.
    pub loss: Loss,
    /// How long after the restart was reserved.
    pub after_ms: u64,
    /// Whose kubelet.
    pub node: String,
    /// How long after the caller's end, or the network's return, the kubelet ran for good; none: it did not.
    pub runs_after_ms: Option<u64>,
    /// It was started by a repair.
    pub repaired: bool,
    /// What should not be.
    pub violations: Vec<String>,
}

/// All rounds.
#[derive(Clone, Debug, Serialize)]
pub struct LostCallers {
    /// Every round went as it should.
    pub passed: bool,
    /// In their order.
    pub rounds: Vec<Round>,
}

/// Plays them all on the lab that is up, or on one that it raises and takes down; tells `tell` a line for each round.
///
/// # Errors
/// [`DrillError`] where a round could not be played.
pub fn lost_callers(options: &LostCallerOptions, tell: fn(&str)) -> Result<LostCallers, DrillError> {
    let program = defib::find(options.defib.clone())?;
    let story = std::sync::Arc::new(Story::new(Told::Nobody));
    let (lab, raised) = stage::lab(&story)?;
    let claim = lab.claim()?;
    let played = play(options, &lab, program, &story, tell);
    drop(claim);
    let kept = options.keep.as_deref().map_or(Ok(()), |folder| {
        keep::files(folder, lab.layout()).and_then(|()| keep::words(folder, &story.text(), None))
    });
    if raised {
        lab.down()?
    } else {
        lab.heal()?
    }
    kept?;
    played
}

fn play(
    options: &LostCallerOptions,
    lab: &Lab,
    program: PathBuf,
    story: &std::sync::Arc<Story>,
    tell: fn(&str),
) -> Result<LostCallers, DrillError> {
    let stage = Stage::set(lab, Some(program), std::sync::Arc::clone(story))?;
    let mut rounds = Vec::new();
    for number in 1..=options.rounds {
        stage.probes.wait("every API server and the VIP to be ready", READY_WITHIN, all_ready)?;
        let round = Playing::new(&stage, number)?.play()?;
        tell(&line(&round, options.rounds));
        rounds.push(round);
    }
    Ok(LostCallers { passed: rounds.iter().all(|round| round.violations.is_empty()), rounds })
}

/// A defib with a journal and a configuration of its own.
struct Observer {
    config: PathBuf,
    journal: PathBuf,
    log: PathBuf,
}

impl Observer {
    /// `arm`: it may restart kubelets by itself.
    fn new(stage: &Stage<'_>, name: &str, arm: bool) -> Result<Observer, DrillError> {
        let run = stage.layout.run();
        let file = |source, path: &Path| DrillError::Lab(LabError::File { path: path.to_owned(), source });
        let template = stage.layout.drill_config();
        let mut text = std::fs::read_to_string(&template).map_err(|source| file(source, &template))?;
        let (journal, playbooks) = (run.join(name), run.join("lost-caller-playbooks"));
        for path in [&journal.with_extension("mark"), &journal] {
            stage::empty(path).map_err(|source| DrillError::Left { path: path.clone(), source })?;
        }
        text = text.replace("journal: drill-journal", &format!("journal: {name}"));
        text = text.replace("playbooks: drill-playbooks", "playbooks: lost-caller-playbooks");
        if !arm {
            text = text.replace("arm-unproven: [restart-kubelet]", "arm: []");
        }
        std::fs::create_dir_all(&playbooks).map_err(|source| file(source, &playbooks))?;
        let playbook = playbooks.join("restart-kubelet.yaml");
        std::fs::write(&playbook, PLAYBOOK).map_err(|source| file(source, &playbook))?;
        let config = run.join(format!("{name}.yaml"));
        std::fs::write(&config, text).map_err(|source| file(source, &config))?;
        Ok(Observer { config, journal: journal.join("journal.sqlite"), log: run.join(format!("{name}.log")) })
    }

    fn run(&self, stage: &Stage<'_>) -> Result<Defib, DrillError> {
        let defib = stage.start(&self.config, &["run"], &self.log)?;
        wait("defib's /readyz", READY_WITHIN, || stage.defib_is_ready().then_some(()))?;
        Ok(defib)
    }

    fn recover(&self, stage: &Stage<'_>, node: Node) -> Result<Defib, DrillError> {
        let asked = ["recover", "--yes", "--waive-for", "--wait", "60s", "--playbook", "restart-kubelet", "--node"];
        stage.start(&self.config, &[&asked[..], &[node.name()]].concat(), &self.log)
    }

    /// When the restart was reserved.
    fn reserved(&self) -> Result<UnixMs, DrillError> {
        let reserved = || Journal::read(&self.journal).ok()?.intents.first().map(|intent| intent.reserved_at);
        Ok(wait("the restart to be reserved", RESERVED_WITHIN, reserved)?)
    }
}

struct Playing<'a> {
    stage: &'a Stage<'a>,
    node: Node,
    began: UnixMs,
    round: Round,
}

impl<'a> Playing<'a> {
    fn new(stage: &'a Stage<'a>, number: u64) -> Result<Playing<'a>, DrillError> {
        let losses =
            [Loss::Terminated, Loss::Killed, Loss::Interrupted, Loss::CutOff, Loss::SomebodyElses, Loss::NeverBegun];
        let at = |number: u64, of: usize| usize::try_from(number).unwrap_or(0) % of;
        let loss = losses.get(at(number - 1, losses.len())).copied().unwrap_or(Loss::Killed);
        // Each loss comes to each node.
        let turn = number + (number - 1) / losses.len() as u64;
        let node = Node::ALL.get(at(turn, Node::ALL.len())).copied().unwrap_or(Node::Cp1);
        // Steps of the golden section fall evenly, however many there are.
        let after_ms = match loss {
            // Nothing is to be seen but where the other one's is cut off for good.
            Loss::SomebodyElses | Loss::NeverBegun => 500,
            _ => number * 618 * SPREAD_MS / 1_000 % SPREAD_MS,
        };
        let round = Round {
            number,
            loss,
            after_ms,
            node: node.to_string(),
            runs_after_ms: None,
            repaired: false,
            violations: Vec::new(),
        };
        stage.story.say(Voice::Lab, format!("round {number}: {loss:?} on {node} after {after_ms} ms"));
        Ok(Playing { stage, node, began: now_ms(), round })
    }

    fn play(mut self) -> Result<Round, DrillError> {
        let stage = self.stage;
        let own = Observer::new(stage, "lost-caller", self.round.loss != Loss::SomebodyElses)?;
        match self.round.loss {
            Loss::Terminated => {
                let mut defib = own.run(stage)?;
                self.cut(&own, &mut defib, Signal::SIGTERM)?;
                self.ends(&mut defib);
                self.runs_since(now_ms());
            }
            Loss::Interrupted => {
                self.break_down()?;
                let mut defib = own.recover(stage, self.node)?;
                self.cut(&own, &mut defib, Signal::SIGINT)?;
                self.ends(&mut defib);
                self.runs_since(now_ms());
            }
            Loss::Killed => {
                let mut defib = own.run(stage)?;
                self.cut(&own, &mut defib, Signal::SIGKILL)?;
                let killed = now_ms();
                std::thread::sleep(STARTED_AFTER);
                let again = own.run(stage)?;
                self.runs_since(killed);
                drop(again);
            }
            Loss::CutOff => {
                let defib = own.run(stage)?;
                self.break_down()?;
                let reserved = own.reserved()?;
                let stage = self.stage;
                self.at(reserved, || stage.cut_off())?;
                std::thread::sleep(CUT_FOR);
                stage.isolate(false)?;
                self.runs_since(now_ms());
                drop(defib);
            }
            Loss::SomebodyElses | Loss::NeverBegun => self.somebody_elses(&own)?,
        }
        self.judge_calls()?;
        Ok(self.round)
    }

    /// A kubelet stands still, and its API server dies: defib will restart it.
    fn break_down(&self) -> Result<(), DrillError> {
        self.stage.signal_kubelet(self.node, Signal::SIGSTOP)?;
        self.stage.kill_api_server(self.node).map(drop)
    }

    /// Has the restart begin, and the caller go away by this signal in the middle of it.
    fn cut(&self, own: &Observer, defib: &mut Defib, by: Signal) -> Result<(), DrillError> {
        if by != Signal::SIGINT {
            self.break_down()?;
        }
        let reserved = own.reserved()?;
        self.at(reserved, || {
            defib.signal(by);
            Ok(())
        })
    }

    /// Does it at the round's instant, and lets the kubelet go on at its own.
    fn at(&self, reserved: UnixMs, mut act: impl FnMut() -> Result<(), DrillError>) -> Result<(), DrillError> {
        let ends = u64::try_from(STOPS_WITHIN.as_millis()).unwrap_or(0);
        let until = |after_ms: u64| {
            let left = (reserved + after_ms).saturating_sub(now_ms());
            std::thread::sleep(Duration::from_millis(left));
        };
        if self.round.after_ms <= ends {
            until(self.round.after_ms);
            act()?;
        }
        until(ends);
        self.stage.signal_kubelet(self.node, Signal::SIGCONT)?;
        if self.round.after_ms > ends {
            until(self.round.after_ms);
            act()?;
        }
        Ok(())
    }

    /// It has to end by itself: a program that is killed for its patience has waited for nothing.
    fn ends(&mut self, defib: &mut Defib) {
        if !defib.ended(ENDS_WITHIN) {
            self.round.violations.push("defib did not end by itself".to_owned());
        }
    }

    /// Waits until the kubelet runs for good.
    fn runs_since(&mut self, since: UnixMs) {
        let mut from = None;
        let long = u64::try_from(RUNS_FOR.as_millis()).unwrap_or(u64::MAX);
        let ran = wait("the kubelet to run for good", RUNS_WITHIN + RUNS_FOR, || {
            let now = now_ms();
            let runs = self.stage.kubelet_runs(self.node);
            from = runs.then(|| from.unwrap_or(now));
            from.filter(|from| now - from >= long)
        });
        match ran {
            Ok(from) => self.round.runs_after_ms = Some(from.saturating_sub(since)),
            Err(late) => self.round.violations.push(late.to_string()),
        }
    }

    /// Another program, with a journal of its own, is killed in the middle of its restart. What it left is its own.
    fn somebody_elses(&mut self, own: &Observer) -> Result<(), DrillError> {
        let stage = self.stage;
        let other = Observer::new(stage, "lost-caller-other", true)?;
        let defib = own.run(stage)?;
        if self.round.loss == Loss::NeverBegun {
            stage.lose_a_restart(self.node)?;
            self.break_down()?;
            own.reserved()?;
            let lost = || stage.lost_the_restart(self.node).then_some(());
            wait("defib's restart to get lost", RESERVED_WITHIN, lost)?;
            std::thread::sleep(OTHER_AFTER);
        } else {
            self.break_down()?;
        }
        let recovering = other.recover(stage, self.node)?;
        let reserved = other.reserved()?;
        self.at(reserved, || {
            recovering.signal(Signal::SIGKILL);
            Ok(())
        })?;
        drop(recovering);
        let stopped = wait("the kubelet to be left stopped", Duration::from_secs(15), || {
            (!stage.kubelet_runs(self.node)).then_some(())
        });
        if let Err(late) = stopped {
            self.round.violations.push(late.to_string());
        }
        let end = now_ms() + u64::try_from(LEFT_ALONE_FOR.as_millis()).unwrap_or(0);
        while now_ms() < end {
            if stage.kubelet_runs(self.node) {
                self.round.violations.push("defib started what somebody else left stopped".to_owned());
                break;
            }
            std::thread::sleep(super::clock::LOOK_EVERY);
        }
        drop(defib);
        let returned = now_ms();
        let again = other.run(stage)?;
        self.runs_since(returned);
        drop(again);
        Ok(())
    }

    /// One restart and one start at most, and nothing else.
    fn judge_calls(&mut self) -> Result<(), DrillError> {
        let calls = self.stage.mutating_calls(self.began)?;
        let count = |rpc: &str| calls.iter().filter(|call| call.rpc == rpc).count();
        let (restarts, starts) = (count("ServiceRestart"), count("ServiceStart"));
        self.round.repaired = starts > 0;
        if restarts > 1 || starts > 1 || calls.len() > restarts + starts {
            let made: Vec<String> = calls.iter().map(|call| format!("{} {}", call.rpc, call.node)).collect();
            self.round.violations.push(format!("calls that change something: {}", made.join(", ")));
        }
        Ok(())
    }
}

fn line(round: &Round, rounds: u64) -> String {
    let verdict = if round.violations.is_empty() { "ok    " } else { "FAILED" };
    let ran = round
        .runs_after_ms
        .map_or_else(|| "does not run".to_owned(), |ms| format!("runs after {}.{} s", ms / 1_000, ms % 1_000 / 100));
    let by = if round.repaired { ", repaired" } else { "" };
    let loss = format!("{:?}", round.loss);
    let mut line = format!(
        "{:>3}/{rounds}  {verdict}  {loss:<13} {:>4} ms into the restart of {}: {ran}{by}",
        round.number, round.after_ms, round.node
    );
    for violation in &round.violations {
        line.push_str("\n    ");
        line.push_str(violation);
    }
    line
}

impl LostCallers {
    /// The summary in a line.
    #[must_use]
    pub fn words(&self) -> String {
        let passed = self.rounds.iter().filter(|round| round.violations.is_empty()).count();
        let repaired = self.rounds.iter().filter(|round| round.repaired).count();
        let longest = self.rounds.iter().filter_map(|round| round.runs_after_ms).max().unwrap_or(0);
        format!(
            "{passed} of {} rounds passed; {repaired} kubelets were left stopped and started again; the longest took {}.{} s",
            self.rounds.len(),
            longest / 1_000,
            longest % 1_000 / 100
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_round_says_who_went_away_and_what_became_of_the_kubelet() {
        let mut round = Round {
            number: 7,
            loss: Loss::Killed,
            after_ms: 1_326,
            node: "cp2".to_owned(),
            runs_after_ms: Some(14_250),
            repaired: true,
            violations: Vec::new(),
        };
        let told = line(&round, 100);
        assert_eq!(told, "  7/100  ok      Killed        1326 ms into the restart of cp2: runs after 14.2 s, repaired");
        (round.runs_after_ms, round.violations) = (None, vec!["waited 68 s for the kubelet".to_owned()]);
        assert!(line(&round, 100).ends_with("does not run, repaired\n    waited 68 s for the kubelet"));
        let all = LostCallers { passed: false, rounds: vec![round] };
        assert!(all.words().starts_with("0 of 1 rounds passed; 1 kubelets"), "{}", all.words());
    }
}
