//! What defib did about an incident, and what it did not do: the runs with their steps and ends, and what blocked the
//! other playbooks.

use std::collections::{BTreeMap, BTreeSet};

use defib_engine::blocker::{BUDGET_GUARD, WHEN_CONDITION};
use defib_engine::record::RunOutcome;
use defib_journal::IntentOutcome;
use defib_journal::body::BlockerBody;

use super::statement;
use super::words::lasted;
use super::would_have_run::lacks_permission;
use crate::api::{Statement, grouped};
use crate::past::{Cluster, Run, Stamp};

/// The greatest number of reasons why nothing was done.
const REASONS_MAX: usize = 8;

/// A run of the incident's time.
#[derive(Debug)]
pub(super) struct Ran<'a> {
    run: &'a Run,
    /// Its playbook may change something.
    acts: bool,
}

impl Ran<'_> {
    pub(super) fn playbook(&self) -> &str {
        &self.run.decided.1.playbook
    }

    pub(super) fn node(&self) -> &str {
        &self.run.decided.1.node
    }

    /// Whether the finding that the run answered has ended. `None`: the run is under way, or was cut off.
    fn helped(&self) -> Option<bool> {
        let end = self.run.ended.as_ref()?.1.outcome().filter(|end| *end != RunOutcome::Interrupted)?;
        Some(matches!(end, RunOutcome::Recovered | RunOutcome::PartiallyRecovered))
    }

    /// The rows of its decision and its end.
    pub(super) fn rows(&self) -> Vec<i64> {
        [self.run.decided.0.seq].into_iter().chain(self.run.ended.as_ref().map(|(row, _)| row.seq)).collect()
    }

    /// The run in a sentence, with its actions and its result beneath.
    fn statements(&self, incident: &str) -> Vec<Statement> {
        let (row, one) = &self.run.decided;
        let who = one.operator.as_ref().map_or_else(|| "defib ran".to_owned(), |by| format!("{by} had defib run"));
        let other = one.incident.as_ref().filter(|other| *other != incident);
        let other = other.map_or_else(String::new, |other| format!(" for {other}"));
        let checks = one.passed_checks.len();
        let text = format!(
            "{who} the playbook {} on {}{other}, after all {checks} checks had passed",
            self.playbook(),
            self.node()
        );
        let mut lines = vec![Statement { at_ms: Some(row.at_ms), ..statement(text, [row.seq]) }];
        let beneath = |text, row: &Stamp| Statement { depth: 1, ..statement(text, [row.seq]) };
        for (row, step) in self.run.steps.iter().filter(|(_, step)| !step.is_evidence()) {
            lines.push(beneath(format!("{}: {}: {}", step.action, step.outcome, step.text), row));
        }
        lines.push(match &self.run.ended {
            Some((row, run)) => match run.outcome() {
                Some(RunOutcome::Recovered) => beneath(format!("It worked: {}", run.text), row),
                Some(RunOutcome::PartiallyRecovered) => {
                    beneath(format!("It helped, but not enough: {}", run.text), row)
                }
                Some(RunOutcome::Refused | RunOutcome::Withdrawn) => {
                    beneath(format!("It changed nothing: {}", run.text), row)
                }
                Some(RunOutcome::Interrupted) | None => {
                    beneath(format!("It is not known yet whether it helped ({}): {}", run.state, run.text), row)
                }
                _ => beneath(format!("It did not help ({}): {}", run.state, run.text), row),
            },
            None => beneath("The journal does not say whether it helped".to_owned(), row),
        });
        lines.extend(
            self.run.harm.as_ref().map(|(row, harm)| beneath(format!("Things got worse after it: {}", harm.text), row)),
        );
        lines
    }
}

/// The runs from this time on, Unix milliseconds. `harmless`: the playbooks that change nothing.
pub(super) fn runs<'a>(cluster: &'a Cluster, from_ms: i64, harmless: &BTreeSet<String>) -> Vec<Ran<'a>> {
    let runs = cluster.runs.iter().filter(|run| run.decided.0.at_ms >= from_ms);
    runs.map(|run| Ran { run, acts: !harmless.contains(&run.decided.1.playbook) }).collect()
}

/// What defib did, in a sentence. If a run worked, the failures before it are left out. `nothing`: the rows to name if
/// it did nothing.
pub(super) fn summary(runs: &[Ran<'_>], nothing: [i64; 2]) -> Statement {
    let acted = || runs.iter().filter(|run| run.acts).enumerate();
    let last_that_worked = acted().filter(|(_, run)| run.helped() == Some(true)).map(|(at, _)| at).last();
    let ends = [
        (Some(true), "it worked", "each worked"),
        (Some(false), "it did not help", "none of them helped"),
        (None, "it is not known yet whether it helped", "it is not known yet whether they helped"),
    ];
    let (mut said, mut rows) = (Vec::new(), Vec::new());
    for (helped, one, several) in ends {
        let counts = |at: usize| helped != Some(false) || last_that_worked.is_none_or(|last| at > last);
        let named = acted().filter(|(at, run)| run.helped() == helped && counts(*at));
        let named: Vec<&Ran<'_>> = named.map(|(_, run)| run).collect();
        if named.is_empty() {
            continue;
        }
        let playbooks = grouped(named.iter().map(|run| (run.playbook(), run.node())));
        let playbooks = playbooks.iter().map(|(playbook, nodes)| {
            let nodes = Vec::from_iter(nodes.iter().copied().collect::<BTreeSet<&str>>());
            format!("{playbook} on {}", nodes.join(", "))
        });
        let end = if named.len() == 1 { one } else { several };
        said.push(format!("{}, and {end}", Vec::from_iter(playbooks).join("; ")));
        rows.extend(named.iter().flat_map(|run| run.rows()));
    }
    if said.is_empty() {
        return statement("defib changed nothing in the cluster".to_owned(), nothing);
    }
    statement(format!("defib ran {}", said.join(". It also ran ")), rows)
}

/// What defib did. `nothing`: the rows to name if it did nothing.
pub(super) fn done(runs: &[Ran<'_>], incident: &str, nothing: [i64; 2]) -> Vec<Statement> {
    let mut lines: Vec<Statement> =
        runs.iter().filter(|run| run.acts).flat_map(|run| run.statements(incident)).collect();
    if lines.is_empty() {
        lines.push(statement("defib changed nothing in the cluster".to_owned(), nothing));
    }
    let saved =
        runs.iter().map(|ran| ran.run).flat_map(|run| run.steps.iter().map(move |step| (&run.decided.1.node, step)));
    let saved = saved.filter(|(_, (_, step))| step.is_evidence() && step.outcome() == Some(IntentOutcome::Done));
    let (nodes, rows): (BTreeSet<&str>, Vec<i64>) = saved.map(|(node, (row, _))| (node.as_str(), row.seq)).unzip();
    if !nodes.is_empty() {
        let nodes = Vec::from_iter(nodes).join(", ");
        lines.push(statement(format!("defib saved the logs of {nodes}: `defib evidence {incident}` shows them"), rows));
    }
    lines
}

/// A check that blocked a playbook for a while.
#[derive(Clone, Copy, Debug)]
struct Held<'a> {
    lasted_ms: i64,
    seq: i64,
    hold: &'a BlockerBody,
}

/// How one check blocked one playbook.
#[derive(Debug, Default)]
struct Reason<'a> {
    /// The text of the check's longest block.
    why: &'a str,
    longest_ms: i64,
    /// The total time on each node.
    nodes: BTreeMap<&'a str, i64>,
    rows: Vec<i64>,
}

impl Reason<'_> {
    fn lasted_ms(&self) -> i64 {
        self.nodes.values().copied().max().unwrap_or_default()
    }
}

/// A shorter block is not reported: one repair waits for another one.
const SHORT_MS: i64 = 10_000;

/// What blocked playbooks in this time (Unix milliseconds). For each playbook, only the check that explains most.
pub(super) fn blocked(cluster: &Cluster, time: (i64, i64), harmless: &BTreeSet<String>) -> Vec<Statement> {
    let mut reasons: BTreeMap<(&str, &str), Reason<'_>> = BTreeMap::new();
    for Held { lasted_ms, seq, hold } in held(cluster, time, harmless) {
        let reason = reasons.entry((hold.playbook.as_str(), hold.check.as_str())).or_default();
        *reason.nodes.entry(&hold.node).or_default() += lasted_ms;
        reason.rows.push(seq);
        if lasted_ms > reason.longest_ms {
            (reason.longest_ms, reason.why) = (lasted_ms, hold.text.as_str());
        }
    }
    let playbooks: BTreeSet<&str> = reasons.keys().map(|(playbook, _)| *playbook).collect();
    let shared = |check: &str| reasons.keys().filter(|(_, other)| *other == check).count();
    let main = playbooks.into_iter().filter_map(|playbook| {
        let own = || reasons.iter().filter(move |((other, _), _)| *other == playbook);
        let longest_ms = own().map(|(_, reason)| reason.lasted_ms()).max()?;
        // Only checks that blocked for at least half of the longest time count. Among them, the check that blocked most
        // playbooks explains most.
        let most = own().filter(|(_, reason)| reason.lasted_ms() * 2 >= longest_ms);
        let (_, reason) = most.max_by_key(|((_, check), reason)| (shared(check), reason.lasted_ms()))?;
        Some((reason.why, (playbook, reason)))
    });
    let mut main = grouped(main);
    let lasts = |plans: &[(&str, &Reason<'_>)]| plans.iter().map(|(_, one)| one.lasted_ms()).max().unwrap_or_default();
    main.sort_by_key(|(_, plans)| std::cmp::Reverse(lasts(plans)));
    main.retain(|(_, plans)| lasts(plans) >= SHORT_MS);
    let lines = main.iter().take(REASONS_MAX).map(|(why, plans)| {
        let nodes = |one: &Reason<'_>| one.nodes.keys().copied().collect::<Vec<_>>().join(", ");
        let named: Vec<String> = plans.iter().map(|(playbook, one)| format!("{playbook} ({})", nodes(one))).collect();
        let rows = plans.iter().flat_map(|(_, one)| one.rows.clone());
        statement(format!("{}: blocked for {}, because {why}", named.join(", "), lasted(lasts(plans))), rows)
    });
    lines.collect()
}

/// The texts of `lifts` that older records have instead of the field `elsewhere`.
const ELSEWHERE: [&str; 2] = ["as long as that is so", "nothing to do on this node"];

/// The playbook had nothing to do on the node.
fn elsewhere(hold: &BlockerBody) -> bool {
    hold.not_applicable || ELSEWHERE.contains(&hold.unblock_condition.as_str())
}

/// Every hold with its duration within this time. Not included: a missing permission, playbooks that no finding called
/// for, and playbooks that had nothing to do on their node.
fn held<'a>(cluster: &'a Cluster, (from_ms, until_ms): (i64, i64), harmless: &BTreeSet<String>) -> Vec<Held<'a>> {
    // A repair under way counts against its own limit. If it worked, that blocked nothing.
    let own = |row: &Stamp, hold: &BlockerBody| {
        let same = |run: &&Run| (&run.decided.1.playbook, &run.decided.1.node) == (&hold.playbook, &hold.node);
        let mut ends = cluster.runs.iter().filter(same).filter_map(|run| run.ended.as_ref());
        hold.check == BUDGET_GUARD
            && ends.any(|(end, run)| {
                row.at_ms <= end.at_ms
                    && matches!(run.outcome(), Some(RunOutcome::Recovered | RunOutcome::PartiallyRecovered))
            })
    };
    let ended = cluster.ended_holds.iter().map(|(hold, end_ms)| (hold, *end_ms));
    let all = ended.chain(cluster.holds.values().map(|hold| (hold, until_ms)));
    let held = all.filter_map(|((row, hold), end_ms)| {
        let lasted_ms = end_ms.min(until_ms) - row.at_ms.max(from_ms);
        let counts = hold.check != WHEN_CONDITION && !elsewhere(hold) && !harmless.contains(&hold.playbook);
        (counts && !lacks_permission(hold) && lasted_ms > 0 && !own(row, hold)).then_some(Held {
            lasted_ms,
            seq: row.seq,
            hold,
        })
    });
    held.collect()
}
