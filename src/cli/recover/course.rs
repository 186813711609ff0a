//! The course of `recover`: plan, question, action, and again, until the cluster is well or the yes has ended.

use std::time::Duration;

use super::consent::{self, Consent, Moment, is_same, only_tells};
use super::{End, Found, LOOK_EVERY, Talk, asks, plan};
use crate::api::{ClusterStateJson, CommandOutcome, HealthLevel, OfferedPlanJson};
use crate::cli::call::CallError;
use crate::cli::{Exit, Output, wrapped};

/// How long the cluster gets after an action to become well, or to allow the next action.
const SETTLES_WITHIN: Duration = Duration::from_secs(60);
/// How often a plan may change between its choice and its start.
const CHANGES_MAX: usize = 20;

/// What the command has done so far.
#[derive(Default)]
struct Done {
    /// The plan that was chosen last.
    plan: Option<OfferedPlanJson>,
    /// The plans that were started. None is offered twice.
    started: Vec<OfferedPlanJson>,
    runs: Vec<String>,
    /// How the last run ended.
    last: Option<End>,
    changes: usize,
}

/// What comes next.
enum Turn {
    /// Show a plan and ask. The flag: the plan changed after it was shown.
    Ask(Box<Found>, bool),
    End(End),
}

/// What became of the request for a run.
enum Ran {
    /// The run has ended; it worked or helped if the flag is set.
    Ended(End, bool),
    /// Nothing was started, and these are the plans now.
    Changed(Vec<OfferedPlanJson>),
    Held(End, Vec<OfferedPlanJson>),
}

impl Done {
    /// The first plan that can run. A conversation prefers a repair to saving logs.
    fn choose<'a>(&self, plans: &'a [OfferedPlanJson], converses: bool) -> Option<&'a OfferedPlanJson> {
        let ready = plans.iter().filter(|plan| plan.would_run && !self.started.iter().any(|one| is_same(one, plan)));
        ready.min_by_key(|plan| converses && only_tells(plan))
    }

    /// The end for this reason. `exit` and `result` count if nothing has run.
    fn stop(&self, exit: Exit, result: &'static str, why: &str) -> End {
        End::new(exit, result, format!("{why}; nothing{} was done", if self.runs.is_empty() { "" } else { " more" }))
    }
}

impl Talk<'_> {
    /// Everything from the diagnosis to the last sentence.
    pub(super) async fn whole(&self) -> Exit {
        let mut first = match self.diagnose().await {
            Ok(found) => found,
            Err(error) => return self.lost(&error),
        };
        let (mut done, mut turn) = (Done::default(), Turn::Ask(Box::new(first.clone()), false));
        let mut end = loop {
            turn = match turn {
                Turn::End(end) => break end,
                Turn::Ask(found, again) => {
                    if done.runs.is_empty() {
                        first.clone_from(&found);
                    }
                    match self.round(*found, again, &mut done).await {
                        Ok(turn) => turn,
                        Err(error) if done.runs.is_empty() => return self.lost(&error),
                        Err(error) => Turn::End(End::new(Exit::CannotTell, "cannot-tell", error.to_string())),
                    }
                }
            };
        };
        if !done.runs.is_empty() {
            end = end.with_cluster(self.state().await.ok(), self.typed.converses());
        }
        self.say(end, &first, done.plan, done.runs)
    }

    /// Shows the plan, asks once, and does what the yes covers.
    async fn round(&self, found: Found, again: bool, done: &mut Done) -> Result<Turn, CallError> {
        let chosen = done.choose(&found.plans, self.typed.converses()).cloned();
        self.show(&found, chosen.as_ref(), again);
        let Some(plan) = chosen else { return Ok(Turn::End(plan::nothing(&found.state, &found.plans))) };
        done.plan = Some(plan.clone());
        let mut covered = consent::further(self.typed, &plan, &found.plans);
        covered.retain(|one| !done.started.iter().any(|started| is_same(one, started)));
        if self.typed.output == Output::Text {
            wrapped(consent::lines(&covered).into_iter());
        }
        if self.typed.dry_run {
            let OfferedPlanJson { playbook, node, .. } = &plan;
            let text = format!("every check passes: defib would run {playbook} on {node}. Nothing was changed");
            return Ok(Turn::End(End::new(Exit::Well, "would", text)));
        }
        // A consent on the command line was for the earlier plan.
        if again && (self.typed.yes || !asks(self.typed)) {
            let text = "the plan changed after it was chosen; nothing was done, ask again";
            return Ok(Turn::End(End::new(Exit::Held, "held", text)));
        }
        let more = covered.len();
        covered.insert(0, plan.clone());
        let mut consent = Consent::new(covered, &found.state);
        if let Err(why) = self.permitted(&plan, more).await {
            let exit = if asks(self.typed) { Exit::Held } else { Exit::Misuse };
            return Ok(Turn::End(done.stop(exit, "declined", &why)));
        }
        // The question may have been open for long.
        if self.typed.converses()
            && let Some(over) = consent.over(&self.state().await?)
        {
            return Ok(Turn::End(done.stop(Exit::Held, "held", &over.to_string())));
        }
        match self.run(&plan, &found.state, done).await? {
            Ran::Changed(plans) => Ok(Turn::Ask(Box::new(found.with(self.ours(plans))), true)),
            Ran::Held(end, plans) => {
                if !plans.is_empty() {
                    self.show(&found.with(self.ours(plans)), None, true);
                }
                Ok(Turn::End(end))
            }
            Ran::Ended(end, helped) if helped && self.typed.converses() => {
                consent.spend(&plan);
                done.last = Some(end);
                self.go_on(consent, done).await
            }
            Ran::Ended(end, _) => Ok(Turn::End(end)),
        }
    }

    /// After an action that helped: takes the other covered actions as they become possible, and awaits the cluster.
    async fn go_on(&self, mut consent: Consent, done: &mut Done) -> Result<Turn, CallError> {
        let (mut quiet, mut told) = (None, String::new());
        loop {
            let found = self.look().await?;
            let state = &found.state;
            if let Some(over) = consent.over(state) {
                return Ok(Turn::End(done.stop(Exit::Held, "held", &over.to_string())));
            }
            let next = found.plans.iter().find(|plan| plan.would_run && consent.covers(plan));
            if let Some(plan) = next.filter(|_| state.run.is_none() && done.changes < CHANGES_MAX) {
                done.plan = Some(plan.clone());
                match self.run(plan, state, done).await? {
                    Ran::Ended(end, false) => return Ok(Turn::End(end)),
                    Ran::Ended(end, true) => {
                        consent.spend(plan);
                        (done.last, quiet) = (Some(end), None);
                    }
                    Ran::Changed(_) | Ran::Held(..) => done.changes += 1,
                }
                continue;
            }
            let awaited = found.plans.iter().find(|plan| !plan.would_run && consent.awaits(plan, state));
            let busy = awaited.is_some() || state.run.is_some();
            if !busy && matches!(state.headline.state, HealthLevel::Healthy | HealthLevel::Risk) {
                return Ok(Turn::End(done.last.take().unwrap_or_else(|| plan::nothing(state, &[]))));
            }
            let other = done.choose(&found.plans, true).filter(|plan| !only_tells(plan) && !consent.covers(plan));
            if !busy && other.is_some() && !self.typed.yes {
                self.tell("");
                return Ok(Turn::Ask(Box::new(found), false));
            }
            quiet = quiet.filter(|_| !busy).or_else(|| Some(Moment::of(state)));
            if !busy && quiet.is_some_and(|since| since.ago(state) >= self.typed.wait.unwrap_or(SETTLES_WITHIN)) {
                let why = other.map_or_else(
                    || "no other playbook can run now".to_owned(),
                    |plan| format!("{} on {} was not in the plan, and needs a new yes", plan.playbook, plan.node),
                );
                return Ok(Turn::End(done.stop(Exit::Held, "held", &why)));
            }
            let text = awaited
                .map_or_else(|| "waiting for the cluster to get well; Ctrl-C ends this".to_owned(), plan::awaited);
            self.progress(&mut told, text);
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }

    /// Asks the daemon for one run, and follows it. The daemon judges it with every guard.
    async fn run(&self, plan: &OfferedPlanJson, state: &ClusterStateJson, done: &mut Done) -> Result<Ran, CallError> {
        let after = self.revision().await;
        self.asked_for.set(true);
        let answer = self.caller.command("recover", &self.asked(Some(plan), false)).await?;
        let (exit, result) = match answer.outcome {
            CommandOutcome::Started => {
                let run = answer.run.unwrap_or_default();
                let (end, helped) = self.follow(&run, after, &state.process).await;
                done.started.push(plan.clone());
                done.runs.push(run);
                return Ok(Ran::Ended(end, helped));
            }
            CommandOutcome::PlanChanged => {
                self.asked_for.set(!done.runs.is_empty());
                return Ok(Ran::Changed(answer.plans));
            }
            CommandOutcome::Unknown => {
                return Ok(Ran::Ended(End::new(Exit::CannotTell, "cannot-tell", answer.text), false));
            }
            CommandOutcome::Blocked | CommandOutcome::Refused => (Exit::Held, "held"),
            CommandOutcome::NothingToDo | CommandOutcome::Done | CommandOutcome::Preview => {
                (Exit::Well, "nothing-to-do")
            }
        };
        Ok(Ran::Held(End::new(exit, result, answer.text), answer.plans))
    }
}

impl End {
    /// The same with the cluster as it is now. After a conversation its state decides. After one action, a run that
    /// ended its own finding has not ended an outage that goes on.
    fn with_cluster(self, after: Option<ClusterStateJson>, conversation: bool) -> End {
        let level = after.as_ref().map(|after| after.headline.state);
        let (exit, result) = match level {
            _ if self.exit == Exit::CannotTell => (self.exit, self.result),
            Some(HealthLevel::Healthy | HealthLevel::Risk) if conversation => (Exit::Well, "recovered"),
            Some(HealthLevel::Unknown) | None if conversation => (Exit::CannotTell, "cannot-tell"),
            Some(level) if conversation => (Exit::at(level, false), "not-recovered"),
            Some(HealthLevel::Outage) if self.result == "recovered" => (Exit::Unhealthy, "not-recovered"),
            Some(HealthLevel::Outage) if self.exit == Exit::Well => (Exit::Unhealthy, self.result),
            _ => (self.exit, self.result),
        };
        let goes_on = if level == Some(HealthLevel::Outage) { ". The outage goes on" } else { "" };
        End { exit, result, text: self.text + goes_on, after: after.map(Box::new) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::{self, StateContext};

    #[test]
    fn a_run_that_worked_ends_with_1_while_the_outage_goes_on_and_a_conversation_with_the_state() {
        let ended = |level, conversation| {
            let mut after = api::build_cluster_state(StateContext::default(), None);
            after.headline.state = level;
            let end = End::new(Exit::Well, "recovered", "gone").with_cluster(Some(after), conversation);
            (end.exit, end.result)
        };
        for conversation in [false, true] {
            assert_eq!(ended(HealthLevel::Healthy, conversation), (Exit::Well, "recovered"));
            assert_eq!(ended(HealthLevel::Outage, conversation), (Exit::Unhealthy, "not-recovered"));
        }
        assert_eq!(ended(HealthLevel::Degraded, false), (Exit::Well, "recovered"));
        assert_eq!(ended(HealthLevel::Degraded, true), (Exit::Degraded, "not-recovered"));
        assert_eq!(ended(HealthLevel::Unknown, true), (Exit::CannotTell, "cannot-tell"));
    }
}
