//! What an operator's yes covers, and what ends it.
//!
//! A yes covers the printed playbooks on the printed nodes, each once, for half an hour. It lives in this process only:
//! the daemon gets one command for each action, and judges each like any other.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use defib_engine::action::ActionClass;
use tokio::time::Instant;

use super::{Talk, Typed, asks, plan};
use crate::api::{ClusterStateJson, FindingKeyJson, OfferedPlanJson, PauseEntry, UnblockConditionJson};
use crate::report::finding_title;

/// How long a yes lasts.
const LASTS: Duration = Duration::from_secs(30 * 60);

/// A moment by this process's clock and by the daemon's, which is faster in a rehearsal.
#[derive(Clone, Copy, Debug)]
pub(super) struct Moment {
    here: Instant,
    there_ms: i64,
}

impl Moment {
    pub(super) fn of(state: &ClusterStateJson) -> Moment {
        Moment { here: Instant::now(), there_ms: state.as_of_ms }
    }

    /// The time since then, by the clock that has gone further.
    pub(super) fn ago(self, now: &ClusterStateJson) -> Duration {
        let there = u64::try_from(now.as_of_ms.saturating_sub(self.there_ms)).unwrap_or(0);
        self.here.elapsed().max(Duration::from_millis(there))
    }
}

/// An operator's yes, with what the operator knew.
#[derive(Debug)]
pub(super) struct Consent {
    /// The plans that were printed and have not run yet.
    left: Vec<OfferedPlanJson>,
    printed: Moment,
    process: String,
    pauses: Vec<PauseEntry>,
    findings: BTreeSet<FindingKeyJson>,
    /// The findings that were a root, on whichever node.
    causes: BTreeSet<String>,
}

/// Why a yes no longer counts.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Over {
    /// What got worse after an action.
    Harm(String),
    /// Who paused, and why.
    Pause(String, String),
    NewCause(FindingKeyJson),
    Restarted,
    Expired,
}

impl fmt::Display for Over {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Over::Harm(text) => write!(f, "things got worse after an action: {text}"),
            Over::Pause(by, reason) => write!(f, "{by} paused defib: {reason}"),
            Over::NewCause(FindingKeyJson { finding, scope }) => {
                let node = if scope == "cluster" { "" } else { scope };
                write!(f, "there is a new cause: {}", finding_title(finding, &[node]))
            }
            Over::Restarted => f.write_str("the daemon has restarted"),
            Over::Expired => write!(f, "the plan is older than {} minutes", LASTS.as_secs() / 60),
        }
    }
}

impl Consent {
    /// The yes to these plans, which are printed now below this state.
    pub(super) fn new(plans: Vec<OfferedPlanJson>, state: &ClusterStateJson) -> Consent {
        Consent {
            left: plans,
            printed: Moment::of(state),
            process: state.process.clone(),
            pauses: state.pauses.clone(),
            findings: state.findings.iter().map(|one| one.key.clone()).collect(),
            causes: state.incidents.iter().map(|one| one.root.finding.clone()).collect(),
        }
    }

    /// Whether this plan was printed, with the same actions, and has not run yet.
    pub(super) fn covers(&self, plan: &OfferedPlanJson) -> bool {
        self.left.iter().any(|one| is_same(one, plan) && one.steps == plan.steps)
    }

    pub(super) fn spend(&mut self, plan: &OfferedPlanJson) {
        self.left.retain(|one| !is_same(one, plan));
    }

    /// Whether a covered plan is blocked only for a time that ends before the yes does.
    pub(super) fn awaits(&self, plan: &OfferedPlanJson, state: &ClusterStateJson) -> bool {
        let left = LASTS.saturating_sub(self.printed.ago(state));
        let soon = |until: &UnblockConditionJson| matches!(until, UnblockConditionJson::Time { in_ms } if Duration::from_millis(*in_ms) < left);
        self.covers(plan) && plan.blockers.iter().all(|hold| soon(&hold.until))
    }

    /// None: the yes still counts.
    pub(super) fn over(&self, state: &ClusterStateJson) -> Option<Over> {
        let pause = state.pauses.iter().find(|pause| !self.pauses.contains(pause));
        let is_new = |root: &&FindingKeyJson| {
            let unexplained = state.findings.iter().any(|one| one.key == **root && one.explained_by.is_empty());
            unexplained && !self.findings.contains(root) && !self.causes.contains(&root.finding)
        };
        let cause = state.incidents.iter().map(|one| &one.root).find(is_new);
        (state.harm.as_ref().map(|harm| Over::Harm(harm.text.clone())))
            .or_else(|| pause.map(|pause| Over::Pause(pause.requested_by.clone(), pause.reason.clone())))
            .or_else(|| (state.process != self.process).then_some(Over::Restarted))
            .or_else(|| cause.cloned().map(Over::NewCause))
            .or_else(|| (self.printed.ago(state) > LASTS).then_some(Over::Expired))
    }
}

/// The same playbook on the same node.
pub(super) fn is_same(one: &OfferedPlanJson, other: &OfferedPlanJson) -> bool {
    (&one.playbook, &one.node) == (&other.playbook, &other.node)
}

pub(super) fn only_tells(plan: &OfferedPlanJson) -> bool {
    plan.class == ActionClass::Harmless.name()
}

/// Whether the operator must give the node's name. A class that this version does not know needs it, too.
fn by_name(typed: &Typed, plan: &OfferedPlanJson) -> bool {
    let gentle = [ActionClass::Harmless, ActionClass::Service, ActionClass::Data];
    typed.pass_limits || gentle.iter().all(|class| class.name() != plan.class)
}

/// The other plans that a yes to the `first` covers. A node's name is a consent to one action.
pub(super) fn further(typed: &Typed, first: &OfferedPlanJson, plans: &[OfferedPlanJson]) -> Vec<OfferedPlanJson> {
    let plain = |plan: &OfferedPlanJson| !by_name(typed, plan) && !only_tells(plan);
    let goes_on = typed.converses() && typed.confirm.is_none() && plain(first);
    plans.iter().filter(|plan| goes_on && plan.would_run && plain(plan) && !is_same(plan, first)).cloned().collect()
}

/// The further plans, and the terms of the yes.
pub(super) fn lines(further: &[OfferedPlanJson]) -> Vec<String> {
    let mut lines = Vec::new();
    for plan in further {
        lines.push(format!("THEN  {} on {}: {}", plan.playbook, plan.node, plan.steps.join(", ")));
        lines.extend(plan.unproven.then(|| plan::UNPROVEN.to_owned()));
    }
    lines.extend((!further.is_empty()).then(|| {
        let minutes = LASTS.as_secs() / 60;
        format!("One at a time, each only if it is still needed and passes all checks again. A harm, a pause or a new cause ends it. Your yes lasts {minutes} minutes.")
    }));
    lines
}

impl Talk<'_> {
    /// The operator's consent to this plan and so many `more`, or the reason why there is none.
    pub(super) async fn permitted(&self, plan: &OfferedPlanJson, more: usize) -> Result<(), String> {
        let typed = self.typed;
        if let Some(node) = typed.confirm.as_ref().filter(|node| **node != plan.node) {
            return Err(format!("the plan is for {}, and --confirm names {node}", plan.node));
        }
        let erases = plan.class == ActionClass::Erasing.name();
        let by_name = by_name(typed, plan);
        if typed.yes && (!by_name || typed.confirm.is_some()) {
            return Ok(());
        }
        if !asks(typed) {
            let (class, node) = (&plan.class, &plan.node);
            return Err(format!("an action that is {class} demands the node's name: say --confirm {node}"));
        }
        let what = format!("Run {} on {} of cluster {}", plan.playbook, plan.node, self.cluster);
        let (question, wanted) = if by_name && typed.confirm.is_none() {
            let hurts = match (erases, typed.pass_limits) {
                (true, _) => "which takes the whole node down and erases what it keeps, volumes of pods too",
                (false, true) => "past its limits",
                (false, false) => "which takes the whole node down",
            };
            (format!("{what}, {hurts}? Type the node's name to do it: "), vec![plan.node.as_str()])
        } else {
            let only = match more {
                _ if only_tells(plan) => ", which only saves logs and changes nothing".to_owned(),
                0 => String::new(),
                _ => format!(", and then {more} more as listed"),
            };
            (format!("{what}{only}? [y/N] "), vec!["y", "Y", "yes"])
        };
        let answer = plan::ask(&question).await;
        if wanted.contains(&answer.trim()) { Ok(()) } else { Err("declined".to_owned()) }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::api::{self, IncidentJson, OpenFindingJson, StateContext};

    fn offer(playbook: &str, node: &str, class: &str) -> OfferedPlanJson {
        let offer = json!({
            "playbook": playbook, "node": node, "called_for": null, "steps": ["restart"], "class": class, "would": true,
            "passed": [], "holds": [], "limits": "", "verify": "", "fingerprint": "",
        });
        serde_json::from_value(offer).unwrap()
    }

    fn typed(line: &str) -> Typed {
        #[derive(clap::Parser)]
        struct Line {
            #[command(flatten)]
            typed: Typed,
        }
        <Line as clap::Parser>::parse_from(line.split(' ')).typed
    }

    /// A cluster with these roots, each on a node.
    fn state(roots: &[(&str, &str)]) -> ClusterStateJson {
        let mut state = api::build_cluster_state(StateContext::default(), None);
        for (finding, scope) in roots {
            let open =
                json!({"finding": finding, "scope": scope, "layer": "", "since_ms": 0, "text": "", "explained_by": []});
            let open: OpenFindingJson = serde_json::from_value(open).unwrap();
            state.incidents.push(IncidentJson {
                incident: String::new(),
                root: open.key.clone(),
                recurrence: None,
                findings: Vec::new(),
            });
            state.findings.push(open);
        }
        state
    }

    #[test]
    fn a_wait_names_the_repair_that_needs_only_time() {
        let held = |node, lifted_by| {
            let hold = json!({"check": "when", "text": "", "lifts": "", "lifted_by": lifted_by});
            OfferedPlanJson { blockers: vec![serde_json::from_value(hold).unwrap()], ..offer("a", node, "service") }
        };
        let plans = [held("cp1", api::UnblockCategory::Operator), held("cp2", api::UnblockCategory::Time)];
        assert_eq!(plan::waiting_for(&plans, true), "waiting until a may run on cp2; Ctrl-C ends this");
    }

    #[test]
    fn a_yes_covers_no_reboot_no_erasure_and_for_older_scripts_one_action() {
        let plans =
            ["service", "data", "harmless", "disruptive", "erasing", "novel"].map(|class| offer(class, "cp1", class));
        let further = |line, first: usize| {
            Vec::from_iter(further(&typed(line), &plans[first], &plans).into_iter().map(|plan| plan.playbook))
        };
        assert_eq!(further("recover --yes --until-well", 0), ["data"]);
        for (line, first) in [
            ("recover --yes", 0),
            ("recover --yes --until-well --confirm cp1", 0),
            ("recover --yes --until-well --pass-limits", 0),
            ("recover --yes --until-well", 2),
            ("recover --yes --until-well", 3),
        ] {
            assert_eq!(further(line, first), [""; 0], "{line} {first}");
        }
    }

    #[test]
    fn a_yes_covers_what_was_printed_once() {
        let printed = offer("restart-kubelet", "cp1", "service");
        let mut consent = Consent::new(vec![printed.clone()], &state(&[]));
        assert!(consent.covers(&printed) && !consent.covers(&offer("restart-kubelet", "cp2", "service")));
        assert!(
            !consent.covers(&OfferedPlanJson { steps: vec!["reboot".to_owned()], ..printed.clone() }),
            "after a reload"
        );
        consent.spend(&printed);
        assert!(!consent.covers(&printed));
    }

    #[test]
    fn a_new_cause_a_restart_and_half_an_hour_end_a_yes() {
        let before = state(&[("host-starved", "cp1")]);
        let consent = Consent::new(Vec::new(), &before);
        assert_eq!(consent.over(&state(&[("host-starved", "cp2")])), None, "the same cause");
        let mut frozen = state(&[("host-starved", "cp1"), ("machine-frozen", "cp3")]);
        assert_eq!(consent.over(&frozen), Some(Over::NewCause(frozen.findings[1].key.clone())));
        frozen.findings[1].explained_by = vec![frozen.findings[0].key.clone()];
        assert_eq!(consent.over(&frozen), None, "an effect");
        assert_eq!(
            consent.over(&ClusterStateJson { process: "other".to_owned(), ..before.clone() }),
            Some(Over::Restarted)
        );
        assert_eq!(consent.over(&ClusterStateJson { as_of_ms: 1_799_000, ..before.clone() }), None);
        assert_eq!(consent.over(&ClusterStateJson { as_of_ms: 1_801_000, ..before }), Some(Over::Expired));
    }
}
