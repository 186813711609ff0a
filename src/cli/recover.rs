//! `defib recover`: diagnose, show the plan, ask, act, verify.
//!
//! With a daemon, the command goes through its socket, so that limits and single flight apply. Without one, the same
//! loop runs in this process under the journal's lock, and this command reaches it over the same socket. Nothing is
//! done without an operator's consent: an answer on a terminal (the default is No), or `--yes`. If the plan changes
//! after it was shown, it is shown again. What a yes covers is in `consent`, and what follows it in `course`.

mod consent;
mod course;
mod follow;
pub(super) mod plan;

use std::cell::Cell;
use std::io::IsTerminal;
use std::time::Duration;

use defib_engine::playbook::Playbook;
use serde::Serialize;

use super::call::{CallError, Caller, unreached};
use super::{Exit, Output, again, complain, error_line, known_node, out_json, real, runtime, show, the_one, wrapped};
use crate::api::{self, CONFIG_MISMATCH_HINT, ClusterStateJson, CommandRequest, OfferedPlanJson, UnblockCategory};
use crate::config::{ClusterConfig, Config, OperatingMode};
use crate::daemon::{self, DaemonError};
use crate::journal::{self, JournalError, NewRecord, RecordBody};
use crate::report::status_screen;
use crate::yaml::suggest_or_list;
use plan::Wanted;

/// How often the progress is checked.
const LOOK_EVERY: Duration = Duration::from_millis(250);
/// Whether to wait for the end of a block. By default only blocks that need time are worth it. If the operator `asked`
/// to wait, every block that ends without a person is.
fn may_lift(by: UnblockCategory, asked: bool) -> bool {
    if asked { by != UnblockCategory::Operator } else { by == UnblockCategory::Time }
}

/// Without a daemon: by then most findings have opened. Later ones are unknown until they open.
const SETTLED_AFTER: Duration = Duration::from_secs(7);
/// Without a daemon: a cluster that is not judged by then will probably never be.
const JUDGED_WITHIN: Duration = Duration::from_secs(20);

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    defib recover                                  show the plan, ask, act, until the cluster is well\n  \
    defib recover --dry-run                        show the plan with every check, and do nothing\n  \
    defib recover --dry-run --all                  the same, and why every other playbook would run or not\n  \
    defib recover --playbook restart-kubelet --node cp2\n  \
    defib recover --yes --output json              for programs: one action, and no question\n  \
    defib recover --yes --until-well               every action of the plan, and no question\n  \
    defib recover --yes --pass-limits --confirm cp2\n\n\
    Exit codes: 0 recovered, or nothing to do; 1 acted and not recovered, or the outage goes on;\n\
    2 misuse; 3 held; 4 cannot tell. After an action on a terminal or with --until-well, the state\n\
    of the cluster decides: 0 healthy or at risk, 1 outage, 4 unknown, 5 degraded.\n\
    With --dry-run 0 means that nothing holds the plan, or that there is nothing to do")]
pub(super) struct Typed {
    /// In which cluster; may be left out where there is one
    #[arg(long, value_name = "NAME")]
    cluster: Option<String>,
    /// Only by this playbook
    #[arg(long, value_name = "NAME")]
    playbook: Option<String>,
    /// Only on this node
    #[arg(long, value_name = "NODE")]
    node: Option<String>,
    /// Show what would be done, and do nothing
    #[arg(long, conflicts_with = "yes")]
    dry_run: bool,
    /// Show every playbook on every node, also those that no open finding calls for, and what blocks each
    #[arg(long, requires = "dry_run", conflicts_with = "yes")]
    all: bool,
    /// Do not ask, and take one action
    #[arg(short, long)]
    yes: bool,
    /// With --yes: take every action of the plan, one at a time, until the cluster is well
    #[arg(long, requires = "yes")]
    until_well: bool,
    /// Skip the time for which the playbook's finding must have been open
    #[arg(long)]
    waive_for: bool,
    /// Ignore limits and cooldowns; you must type the node's name, or give it by --confirm
    #[arg(long)]
    pass_limits: bool,
    /// The node's name, as your consent to a reboot or to --pass-limits
    #[arg(long, value_name = "NODE")]
    confirm: Option<String>,
    /// How long to wait for a blocked playbook (without a daemon: 45s), and for the cluster after an action (1m)
    #[arg(long, value_name = "DURATION", value_parser = super::duration)]
    wait: Option<Duration>,
    /// How to write the result
    #[arg(short, long, value_enum, default_value_t)]
    output: Output,
}

impl Typed {
    /// Whether the command goes on after its first action. Scripts that were written for one action get one.
    fn converses(&self) -> bool {
        self.until_well || !self.yes && self.output == Output::Text
    }
}

/// The result, for programs.
#[derive(Debug, Serialize)]
struct Ended {
    version: u32,
    cluster: String,
    /// The cluster is a model: nothing in it is real.
    model: bool,
    /// `nothing-to-do`, `would`, `held`, `declined`, `recovered`, `refused`, `told`, `not-recovered`, `cannot-tell`.
    result: &'static str,
    text: String,
    /// The state of the cluster before the command, as in `status`.
    state: api::HealthLevel,
    sentence: String,
    verdict: String,
    root: Option<api::FindingKeyJson>,
    /// The plan that was chosen.
    plan: Option<OfferedPlanJson>,
    /// Every plan that matches the arguments.
    plans: Vec<OfferedPlanJson>,
    /// The last run.
    run: Option<String>,
    /// Every run, the first one first.
    runs: Vec<String>,
    /// The cluster after the run, as in `status`; null: nothing ran, or the daemon no longer answers.
    after: Option<api::ClusterHeadline>,
}

/// A result with its exit code.
struct End {
    exit: Exit,
    result: &'static str,
    text: String,
    /// The cluster after a run.
    after: Option<Box<ClusterStateJson>>,
}

impl End {
    fn new(exit: Exit, result: &'static str, text: impl Into<String>) -> End {
        End { exit, result, text: text.into(), after: None }
    }
}

pub(super) fn main(typed: Typed, config: Config, playbooks: Vec<Playbook>) -> Exit {
    let cluster = match the_one(typed.cluster.as_deref(), &config) {
        Ok(cluster) => cluster,
        Err(exit) => return exit,
    };
    if let Err(exit) = sound(&typed, cluster, &playbooks) {
        return exit;
    }
    let cluster = cluster.name.clone();
    let runtime = match runtime() {
        Ok(runtime) => runtime,
        Err(exit) => return exit,
    };
    let caller = Caller::new(&config.journal_dir);
    let exit = runtime.block_on(async {
        let defib = again(&config);
        let through = Talk::new(&typed, &caller, &cluster, false, &defib);
        match through.answered().await {
            Ok(()) => return through.whole().await,
            Err(CallError::Absent(_)) if journal::writer_pid(&config.journal_dir).is_none() => {}
            Err(error) => return unreached(&error, &config),
        }
        if let Err(exit) = real(&config) {
            return exit;
        }
        if let Some(exit) = alone(&typed, &caller, &cluster, config.clone(), playbooks).await {
            return exit;
        }
        // Another daemon has locked the journal in the meantime.
        match through.answered().await {
            Ok(()) => through.whole().await,
            Err(error) => unreached(&error, &config),
        }
    });
    // Do not wait for probes that still run.
    runtime.shutdown_timeout(Duration::from_millis(100));
    exit
}

/// Checks the arguments. Without a terminal, they must contain the operator's consent.
fn sound(typed: &Typed, cluster: &ClusterConfig, playbooks: &[Playbook]) -> Result<(), Exit> {
    let misuse = |text: String| {
        error_line(&format!("defib: {text}"));
        Err(Exit::Misuse)
    };
    let names: Vec<_> = playbooks.iter().map(|playbook| playbook.name.as_str()).collect();
    if let Some(name) = typed.playbook.as_deref().filter(|name| !names.contains(name)) {
        return misuse(format!("no playbook {name}; {}", suggest_or_list(name, &names, "there are")));
    }
    for name in [&typed.node, &typed.confirm].into_iter().flatten() {
        known_node(name, cluster)?;
    }
    if typed.dry_run || typed.yes && (!typed.pass_limits || typed.confirm.is_some()) {
        return Ok(());
    }
    if !typed.yes && !asks(typed) {
        return misuse(
            "this is no terminal, so defib cannot ask you. Add --yes to act, or --dry-run to only look".to_owned(),
        );
    }
    if typed.pass_limits && typed.confirm.is_none() && !asks(typed) {
        return misuse(
            "with --pass-limits, defib asks for the node's name, and this is no terminal. Add --confirm NODE"
                .to_owned(),
        );
    }
    Ok(())
}

/// Whether there is a terminal on which the operator can read the plan and answer.
fn asks(typed: &Typed) -> bool {
    let (input, shown) = (std::io::stdin().is_terminal(), std::io::stdout().is_terminal());
    typed.output == Output::Text && input && shown && std::io::stderr().is_terminal()
}

/// Without a daemon: runs its loop in this process, in mode observe, so that only the operator's command acts. None:
/// another process had locked the journal, and nothing was started.
async fn alone(
    typed: &Typed,
    caller: &Caller,
    cluster: &str,
    mut config: Config,
    playbooks: Vec<Playbook>,
) -> Option<Exit> {
    config.mode = OperatingMode::Observe;
    let defib = again(&config);
    let mut signals = match daemon::signalled() {
        Ok(signals) => signals,
        Err(error) => {
            complain(&error);
            return Some(Exit::Misuse);
        }
    };
    let (end, ends) = tokio::sync::mpsc::channel(1);
    let running = daemon::once(config, cluster, playbooks, tell_the_end, ends);
    tokio::pin!(running);
    let talk = Talk::new(typed, caller, cluster, true, &defib);
    let talking = async {
        tokio::select! {
            exit = talk.whole() => (exit, "the end of defib recover", false),
            by = signals.recv() => (Exit::CannotTell, by.unwrap_or("a signal"), true),
        }
    };
    let (exit, why, interrupted) = tokio::select! {
        biased;
        result = &mut running => return failed(result),
        told = talking => told,
    };
    let _ = end.send(why).await;
    // The loop may wait for Talos. A second signal ends that wait, too.
    let insisting = async {
        while let Some(by) = signals.recv().await {
            let _ = end.send(by).await;
        }
    };
    let ended = tokio::select! {
        biased;
        result = &mut running => result,
        () = insisting => running.await,
    };
    match ended {
        Ok(()) if interrupted && talk.asked_for.get() => {
            error_line("defib: interrupted; whether what was begun has helped was not watched: `defib check` looks");
            Some(exit)
        }
        Ok(()) if interrupted => {
            error_line("defib: interrupted; nothing was done");
            Some(Exit::Held)
        }
        Ok(()) => Some(exit),
        Err(error) => failed(Err(error)),
    }
}

/// After an interruption, shows what defib still waits for, and the result.
fn tell_the_end(record: &NewRecord) {
    if let RecordBody::ShuttingDown(ending) = &record.body {
        error_line(&format!("defib: {}", ending.text));
    }
}

fn failed(result: Result<(), DaemonError>) -> Option<Exit> {
    match result {
        Ok(()) => Some(Exit::CannotTell),
        Err(DaemonError::Journal(JournalError::Locked { .. })) => None,
        Err(error) => {
            complain(&error);
            let why = if let DaemonError::Journal(_) = error {
                "without a journal nothing is done"
            } else {
                "nothing was done"
            };
            error_line(&format!("defib: {why}: `defib check` still works, and shows what you can do by hand"));
            Some(Exit::Held)
        }
    }
}

/// A conversation with the process that runs the loop.
struct Talk<'a> {
    typed: &'a Typed,
    caller: &'a Caller,
    cluster: &'a str,
    /// The loop runs in this process, and has no earlier observations.
    alone: bool,
    /// How to call this program again.
    defib: &'a str,
    /// A run was requested, so only the loop knows the result.
    asked_for: Cell<bool>,
}

/// The diagnosis and the plans.
#[derive(Clone)]
struct Found {
    state: ClusterStateJson,
    plans: Vec<OfferedPlanJson>,
    /// Plans that no open finding calls for, and that the operator did not name.
    rest: Vec<OfferedPlanJson>,
}

impl Found {
    /// The same, with other plans.
    fn with(self, (plans, rest): (Vec<OfferedPlanJson>, Vec<OfferedPlanJson>)) -> Found {
        Found { plans, rest, ..self }
    }
}

impl<'a> Talk<'a> {
    fn new(typed: &'a Typed, caller: &'a Caller, cluster: &'a str, alone: bool, defib: &'a str) -> Talk<'a> {
        Talk { typed, caller, cluster, alone, defib, asked_for: Cell::new(false) }
    }

    /// Checks that a daemon answers and watches the cluster.
    async fn answered(&self) -> Result<(), CallError> {
        self.state().await.map(drop)
    }

    /// The diagnosis and the plans, once the cluster is judged.
    async fn diagnose(&self) -> Result<Found, CallError> {
        let began = tokio::time::Instant::now();
        let wait = self.typed.wait.unwrap_or(Duration::from_secs(if self.alone { 45 } else { 0 }));
        let mut told = String::new();
        loop {
            match self.look().await {
                Ok(found) => {
                    let elapsed = began.elapsed();
                    let judged = !self.alone || elapsed >= SETTLED_AFTER;
                    let asked = self.typed.wait.is_some();
                    let lifts =
                        |plan: &OfferedPlanJson| plan.blockers.iter().all(|hold| may_lift(hold.unblocked_by, asked));
                    let ready = found.plans.iter().any(|plan| plan.would_run);
                    let hopeful = found.plans.iter().any(lifts) && elapsed < wait;
                    let blind = self.alone && found.state.is_inconclusive() && elapsed < JUDGED_WITHIN;
                    if judged && (ready || !hopeful && !blind) {
                        return Ok(found);
                    }
                    self.progress(&mut told, plan::waiting_for(&found.plans, judged));
                }
                // The loop has just started, and does not listen yet.
                Err(CallError::Absent(_)) if self.alone && began.elapsed() < JUDGED_WITHIN => {}
                Err(error) => return Err(error),
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }

    fn progress(&self, told: &mut String, text: String) {
        if *told != text && self.typed.output == Output::Text {
            error_line(&format!("… {text}"));
        }
        *told = text;
    }

    async fn look(&self) -> Result<Found, CallError> {
        let state = self.state().await?;
        let answer = self.caller.preview(&self.asked(None, true)).await?;
        let (plans, rest) = self.ours(answer.plans);
        Ok(Found { state, plans, rest })
    }

    async fn state(&self) -> Result<ClusterStateJson, CallError> {
        let states: Vec<ClusterStateJson> = self.caller.get(&format!("status?cluster={}", self.cluster)).await?;
        let absent = || CallError::Refused(format!("it does not watch {}: {CONFIG_MISMATCH_HINT}", self.cluster));
        states.into_iter().next().ok_or_else(absent)
    }

    /// The plans that match the arguments, and the rest. Without arguments, those that an open finding calls for match.
    fn ours(&self, plans: Vec<OfferedPlanJson>) -> (Vec<OfferedPlanJson>, Vec<OfferedPlanJson>) {
        let typed = self.typed;
        Wanted { playbook: typed.playbook.as_deref(), node: typed.node.as_deref(), all: typed.all }.split(plans)
    }

    fn asked(&self, plan: Option<&OfferedPlanJson>, preview: bool) -> CommandRequest {
        CommandRequest {
            cluster: Some(self.cluster.to_owned()),
            playbook: plan.map(|plan| plan.playbook.clone()).or_else(|| self.typed.playbook.clone()),
            node: plan.map(|plan| plan.node.clone()).or_else(|| self.typed.node.clone()),
            plan: plan.map(|plan| plan.fingerprint.clone()),
            waive_for: self.typed.waive_for,
            pass_limits: self.typed.pass_limits,
            preview,
            ..CommandRequest::default()
        }
    }

    /// The state of the cluster and the plan. `again`: only the plan, which has changed.
    fn show(&self, found: &Found, chosen: Option<&OfferedPlanJson>, again: bool) {
        if self.typed.output != Output::Text {
            return;
        }
        if again {
            show("The plan has changed:");
        } else {
            let mut state = found.state.clone();
            // The plan follows, so no step asks for this command.
            state.headline.next_steps.retain(|step| !step.starts_with(api::RECOVER_STEP_PREFIX));
            // What defib would do or waits for follows, too.
            let idle = self.alone || state.run.is_none() && state.harm.is_none();
            status_screen::render_header(&state, &plan::notices(&state), self.defib, idle)
                .iter()
                .for_each(|line| show(line));
        }
        let named = self.typed.playbook.is_some() || self.typed.node.is_some();
        let whole: Vec<_> = match chosen {
            Some(plan) => vec![plan],
            None if named && !self.typed.all => found.plans.iter().collect(),
            None => Vec::new(),
        };
        wrapped(whole.iter().flat_map(|plan| plan::lines(plan)));
        let mut shown = whole.len();
        if chosen.is_none() && whole.is_empty() {
            shown = found.plans.iter().filter(|plan| plan::counts(plan)).count();
            wrapped(plan::held(&found.plans).into_iter());
        }
        if self.typed.all {
            wrapped(plan::every(found.plans.iter().chain(&found.rest)).into_iter());
        } else if self.typed.dry_run {
            wrapped(plan::left_out(found.plans.len() + found.rest.len() - shown).into_iter());
        }
    }

    /// The daemon has ended, or does not answer.
    fn lost(&self, error: &CallError) -> Exit {
        error_line(&format!("defib: {error}"));
        Exit::CannotTell
    }

    /// The last sentence.
    fn say(&self, end: End, found: &Found, plan: Option<OfferedPlanJson>, runs: Vec<String>) -> Exit {
        if self.typed.output == Output::Json {
            let rest = found.rest.iter().filter(|_| self.typed.all);
            let ended = Ended {
                version: api::API_VERSION,
                cluster: self.cluster.to_owned(),
                model: found.state.simulated,
                result: end.result,
                text: end.text,
                state: found.state.headline.state,
                sentence: found.state.headline.sentence.clone(),
                verdict: found.state.verdict.clone(),
                root: found.state.root.clone(),
                plan,
                plans: found.plans.iter().chain(rest).cloned().collect(),
                run: runs.last().cloned(),
                runs,
                after: end.after.map(|after| after.headline),
            };
            return out_json(&ended).max(end.exit);
        }
        wrapped(std::iter::once(format!("{}: {}", self.cluster, end.text)));
        if let Some(after) = &end.after {
            show("");
            status_screen::render_header(after, &plan::notices(after), self.defib, self.alone)
                .iter()
                .for_each(|line| show(line));
        }
        end.exit
    }
}

#[cfg(test)]
mod tests {
    use defib_engine::blocker::UnblockCondition;
    use defib_engine::observation::ProbeKind;
    use defib_engine::time::MonotonicTime;

    use super::*;

    #[test]
    fn whoever_asks_to_wait_waits_for_all_but_a_persons_word() {
        let worth = |lift: UnblockCondition, asked| may_lift((&lift).into(), asked);
        assert!(
            worth(UnblockCondition::At(MonotonicTime(5_000)), false)
                && worth(UnblockCondition::At(MonotonicTime(5_000)), true)
        );
        for by_itself in [
            UnblockCondition::FindingCloses("etcd-quorum-lost"),
            UnblockCondition::FreshProbe(ProbeKind::Apiserver),
            UnblockCondition::RunEnds,
            UnblockCondition::JournalWritable,
            UnblockCondition::NodeStateChange,
        ] {
            assert!(worth(by_itself.clone(), true) && !worth(by_itself, false));
        }
        for word in [
            UnblockCondition::OperatorChange,
            UnblockCondition::Approval,
            UnblockCondition::Ack,
            UnblockCondition::ProbeConfigured(ProbeKind::Vip),
        ] {
            assert!(!worth(word.clone(), true) && !worth(word, false));
        }
    }
}
