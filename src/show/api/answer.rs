//! The daemon's answer to a command, and the plans that it offers.

use defib_engine::command::{CommandReply, RecoveryPlan, RecoveryPreview};
use defib_engine::time::MonotonicTime;
use serde::{Deserialize, Serialize};

use super::{CheckText, HoldText, Named, VERSION};

/// The answer to a command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Answer {
    /// [`VERSION`].
    pub version: u32,
    /// The answer is about a model: nothing in it is real.
    #[serde(default)]
    pub model: bool,
    /// What kind of answer it is.
    pub answer: Said,
    /// The answer as a sentence.
    pub text: String,
    /// The run that was started.
    pub run: Option<String>,
    /// The plans, those that would run first at the top; empty if the command did not ask for plans.
    pub plans: Vec<Offer>,
}

/// The kinds of answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Said {
    /// Done, and durable.
    Done,
    /// A preview of the plans.
    Preview,
    /// A run was started.
    Started,
    /// A check blocks the run.
    Held,
    /// The plan is no longer the one that the operator saw.
    Changed,
    /// There was nothing to do.
    Nothing,
    /// The command cannot be carried out as given.
    Refused,
    /// No answer came in time: the command may have been carried out.
    Unknown,
}

/// What one playbook would do on one node, or what blocks it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Offer {
    /// The playbook.
    pub playbook: String,
    /// The node.
    pub node: String,
    /// The open finding that this playbook answers; none: there is no such finding.
    pub called_for: Option<Named>,
    /// The playbook's actions, in order.
    pub steps: Vec<String>,
    /// How much harm the actions can do: `harmless`, `service` or `disruptive`.
    pub class: String,
    /// Nothing blocks it.
    pub would: bool,
    /// It was never tested on real components.
    #[serde(default)]
    pub unproven: bool,
    /// The checks that passed.
    pub passed: Vec<CheckText>,
    /// The checks that block it.
    pub holds: Vec<HoldText>,
    /// The runs that the limits still allow.
    pub limits: String,
    /// How defib would check that it helped.
    pub verify: String,
    /// Stays equal while the plan stays the same.
    pub fingerprint: String,
}

impl Answer {
    /// Converts a reply of the engine. Times are relative to `now`.
    #[must_use]
    pub fn of(reply: &CommandReply, now: MonotonicTime) -> Answer {
        let bare = |answer, text: &str| Answer {
            version: VERSION,
            model: false,
            answer,
            text: text.to_owned(),
            run: None,
            plans: Vec::new(),
        };
        let with = |answer, text: &str, preview: &RecoveryPreview| Answer {
            plans: offered(preview, now),
            ..bare(answer, text)
        };
        match reply {
            CommandReply::Done(text) => bare(Said::Done, text),
            CommandReply::NothingToDo(text) => bare(Said::Nothing, text),
            CommandReply::Refused(text) => bare(Said::Refused, text),
            CommandReply::Started { run } => {
                Answer { run: Some(run.clone()), ..bare(Said::Started, &format!("run {run} is under way")) }
            }
            CommandReply::Preview(preview) => with(Said::Preview, "", preview),
            CommandReply::Blocked(preview) => with(Said::Held, "nothing was begun: a check holds", preview),
            CommandReply::PlanChanged(preview) => {
                with(Said::Changed, "nothing was begun: the plan has changed", preview)
            }
        }
    }
}

/// Every plan of a preview, in the preview's order.
#[must_use]
pub fn offered(preview: &RecoveryPreview, now: MonotonicTime) -> Vec<Offer> {
    preview.plans.iter().map(|plan| offer(plan, now)).collect()
}

fn offer(plan: &RecoveryPlan, now: MonotonicTime) -> Offer {
    let RecoveryPlan {
        playbook,
        node,
        trigger: called_for,
        steps,
        class,
        proof,
        check_results: judgement,
        limits,
        verify,
        fingerprint,
    } = plan;
    Offer {
        playbook: playbook.clone(),
        node: node.clone(),
        called_for: called_for.as_ref().map(Named::from),
        steps: steps.clone(),
        class: class.to_string(),
        would: plan.would_run(),
        unproven: !proof.is_sufficient(),
        passed: judgement.passed.iter().map(super::check_passed).collect(),
        holds: judgement.blockers.iter().map(|hold| super::hold(hold, now)).collect(),
        limits: limits.clone(),
        verify: verify.clone(),
        fingerprint: fingerprint.clone(),
    }
}
