//! Postmortem sections on what defib did and did not do: the runs with their steps and results, and what blocked the
//! other playbooks.
//!
//! A *run* is one execution of a playbook on a node. A `seq` is a journal row's sequence number.

use std::collections::{BTreeMap, BTreeSet};

use super::PostmortemBuilder;
use super::state_periods::ClusterStatePeriod;
use crate::report::journal_record_line::describe_guided_repair;
use defib_engine::action::ActionOnNode;
use defib_engine::interface::record::RunOutcome;
use defib_engine::reason::join_with_and;
use defib_engine::safety::blocker::{RATE_LIMIT_CHECK_NAME, TRIGGER_FINDING_CHECK_NAME};
use defib_journal::RecordBody;
use defib_journal::StepIntentOutcome;
use defib_journal::record_body::BlockerRecordBody;

use super::cited_statement;
use super::time_format::format_duration;
use crate::api::{PlaybookCatalog, ReportStatement, describe_completed_actions, group_by_key};
use crate::journal_replay::older_journals::{is_disallowed_by_config, is_not_applicable};
use crate::journal_replay::{ClusterHistory, RecordSeqAndTime, RunHistory};
use crate::report::journal_record_line::{describe_run_outcome, describe_step_with_response, summarize_checks};

/// Maximum number of reasons listed for why nothing was done.
const MAX_REASONS: usize = 8;

/// A run for the incident.
#[derive(Debug)]
pub(super) struct IncidentRun<'a> {
    history: &'a RunHistory,
    /// Whether the playbook can modify the cluster.
    is_mutating: bool,
}

/// Whether the run resolved its finding. `None` if the run is in progress or was interrupted.
fn run_succeeded(run: &RunHistory) -> Option<bool> {
    let (_, result) = run.end_record.as_ref()?;
    match result.outcome()? {
        RunOutcome::Interrupted => None,
        RunOutcome::Recovered | RunOutcome::PartiallyRecovered => Some(true),
        _ => Some(false),
    }
}

impl IncidentRun<'_> {
    pub(super) fn playbook(&self) -> &str {
        &self.history.start().playbook
    }

    pub(super) fn node(&self) -> &str {
        &self.history.start().node
    }

    fn succeeded(&self) -> Option<bool> {
        run_succeeded(self.history)
    }

    /// Returns the action that changed the cluster, if the target confirmed it.
    fn completed_action(&self) -> Option<ActionOnNode> {
        let (_, step) = self.history.step_outcomes.iter().find(|(_, step)| !step.is_log_collection_step())?;
        step.action().filter(|_| step.outcome() == Some(StepIntentOutcome::Done))
    }

    /// Returns the sequence numbers of the journal rows that started and ended the run.
    pub(super) fn row_seqs(&self) -> Vec<i64> {
        let mut rows = vec![self.history.start_position().seq];
        if let Some((row, _)) = &self.history.end_record {
            rows.push(row.seq);
        }
        rows
    }

    /// Describes the run in one statement, with its actions and result nested below.
    fn statements(&self) -> Vec<ReportStatement> {
        let row = &self.history.start_position();
        let start = self.history.start();
        let prefix = match &start.requested_by {
            Some(by) => format!("At the request of {by}, defib ran"),
            None => "defib ran".to_owned(),
        };
        let checks = summarize_checks(&start.passed_checks);
        let text = format!("{prefix} the playbook `{}` on {} ({checks})", self.playbook(), self.node());
        let mut lines = vec![ReportStatement { at_ms: Some(row.at_ms), ..cited_statement(text, [row.seq]) }];
        let nested =
            |text, row: &RecordSeqAndTime| ReportStatement { indent_level: 1, ..cited_statement(text, [row.seq]) };
        for (row, step) in self.history.step_outcomes.iter().filter(|(_, step)| !step.is_log_collection_step()) {
            lines.push(nested(format!("defib {}", describe_step_with_response(step)), row));
        }
        lines.push(match &self.history.end_record {
            Some((row, run)) => match run.outcome() {
                Some(RunOutcome::Recovered) => nested(format!("Verified: {}", run.text), row),
                Some(RunOutcome::PartiallyRecovered) => nested(format!("Partially fixed: {}", run.text), row),
                Some(RunOutcome::RefusedByTarget | RunOutcome::CancelledBeforeStart) => {
                    nested(format!("No changes made: {}", run.text), row)
                }
                Some(RunOutcome::Interrupted) | None => nested(
                    format!("The run {}, so its result is not known yet: {}", describe_run_outcome(run), run.text),
                    row,
                ),
                _ => nested(format!("The run {}: {}", describe_run_outcome(run), run.text), row),
            },
            None => nested("defib recorded no result for this run".to_owned(), row),
        });
        if let Some((row, regression)) = &self.history.repair_regression {
            lines.push(nested(format!("The cluster got worse afterward: {}", regression.text), row));
        }
        lines
    }
}

impl<'a> PostmortemBuilder<'a> {
    /// A run that no incident has claimed, such as one for a warning, belongs to those that were open when it started.
    pub(super) fn is_own_run(&self, run: &RunHistory) -> bool {
        let start = run.start();
        let is_listed = self
            .explanation
            .iter()
            .flat_map(|explanation| &explanation.repairs)
            .any(|repair| repair.run_id == start.run_id);
        let is_in_time = (self.incident_began_at_ms..=self.report_end_ms()).contains(&run.start_position().at_ms);
        is_listed || start.incident.as_deref().map_or(is_in_time, |incident| incident == self.input.incident)
    }

    pub(super) fn runs(&self) -> Vec<IncidentRun<'a>> {
        let catalog = &self.input.cluster_and_mode.cluster.playbooks;
        let runs = self.history.runs.iter().filter(|run| self.is_own_run(run));
        runs.map(|run| IncidentRun { history: run, is_mutating: !catalog.is_read_only(&run.start().playbook) })
            .collect()
    }

    /// Describes each guided repair that started during the incident, with its result if there is one.
    fn guided_repairs(&self) -> Vec<ReportStatement> {
        let notes = Vec::from_iter(self.input.rows.iter().filter_map(|row| match &row.body {
            RecordBody::OperatorCommand(command) => Some((row, command, command.guided_repair()?)),
            _ => None,
        }));
        let mut lines = Vec::new();
        for (index, (row, command, start)) in notes.iter().enumerate() {
            if start.has_succeeded.is_some() || !(self.incident_began_at_ms..=self.report_end_ms()).contains(&row.at_ms)
            {
                continue;
            }
            let end = notes.get(index + 1).filter(|(.., end)| end.kind == start.kind && end.has_succeeded.is_some());
            let text = describe_guided_repair(&command.operator, end.map_or(start, |(.., end)| end));
            let rows = [row.seq].into_iter().chain(end.map(|(row, ..)| row.seq));
            lines.push(ReportStatement { at_ms: Some(row.at_ms), ..cited_statement(text, rows) });
        }
        lines
    }

    /// Summarizes the runs and the guided repairs.
    pub(super) fn summarize_actions(
        &self,
        runs: &[IncidentRun<'_>],
        periods: &[ClusterStatePeriod],
    ) -> ReportStatement {
        let parts = Vec::from_iter(summarize_runs(runs).into_iter().chain(self.guided_repairs()));
        if parts.is_empty() {
            // Only a running daemon records a guided repair.
            let has_gaps = periods.iter().any(|period| period.level.is_none());
            let text = if has_gaps {
                "defib made no changes while it was monitoring the cluster"
            } else {
                "defib made no changes to the cluster"
            };
            return cited_statement(text.to_owned(), self.first_and_last_row_seq);
        }
        let text = Vec::from_iter(parts.iter().map(|part| part.text.as_str())).join(" ");
        cited_statement(text, parts.iter().flat_map(|part| part.cited_row_seqs.clone()))
    }

    /// Lists what defib did.
    pub(super) fn action_statements(
        &self,
        runs: &[IncidentRun<'_>],
        periods: &[ClusterStatePeriod],
    ) -> Vec<ReportStatement> {
        let mut lines: Vec<ReportStatement> =
            runs.iter().filter(|run| run.is_mutating).flat_map(IncidentRun::statements).collect();
        lines.extend(self.guided_repairs());
        if lines.is_empty() {
            lines.push(self.summarize_actions(runs, periods));
        }
        lines.extend(saved_logs_statement(runs, self.input.incident));
        lines
    }
}

/// Summarizes defib's runs in one sentence. Failures before a successful run are omitted.
fn summarize_runs(runs: &[IncidentRun<'_>]) -> Option<ReportStatement> {
    let mutating_runs = || runs.iter().filter(|run| run.is_mutating).enumerate();
    let last_success = mutating_runs().filter(|(_, run)| run.succeeded() == Some(true)).map(|(index, _)| index).last();
    let outcomes =
        [(Some(true), "succeeded"), (Some(false), "did not fix the problem"), (None, "result not known yet")];
    let mut sentences = Vec::new();
    let mut rows = Vec::new();
    for (succeeded, outcome) in outcomes {
        let is_relevant = |index: usize| succeeded != Some(false) || last_success.is_none_or(|last| index > last);
        let matching = mutating_runs().filter(|(index, run)| run.succeeded() == succeeded && is_relevant(*index));
        let matching: Vec<&IncidentRun<'_>> = matching.map(|(_, run)| run).collect();
        if !matching.is_empty() {
            sentences.push(format!("defib {} ({outcome})", describe_runs(&matching)));
            rows.extend(matching.iter().flat_map(|run| run.row_seqs()));
        }
    }
    (!sentences.is_empty()).then(|| cited_statement(sentences.join(". "), rows))
}

/// Says what the runs did. Names their playbooks instead, unless each completed its action.
fn describe_runs(runs: &[&IncidentRun<'_>]) -> String {
    if let Some(actions) = runs.iter().map(|run| run.completed_action()).collect::<Option<Vec<_>>>() {
        return describe_completed_actions(&actions);
    }
    let labels: BTreeSet<String> = runs.iter().map(|run| format!("{} on {}", run.playbook(), run.node())).collect();
    format!("ran {}", join_with_and(&Vec::from_iter(labels)))
}

fn saved_logs_statement(runs: &[IncidentRun<'_>], incident: &str) -> Option<ReportStatement> {
    let mut nodes = BTreeSet::new();
    let mut rows = Vec::new();
    // `defib evidence` lists only the logs of the runs for this incident.
    for run in runs.iter().filter(|run| run.history.start().incident.as_deref() == Some(incident)) {
        for (row, step) in &run.history.step_outcomes {
            if step.is_log_collection_step() && step.outcome() == Some(StepIntentOutcome::Done) {
                nodes.insert(run.node());
                rows.push(row.seq);
            }
        }
    }
    let names = join_with_and(&Vec::from_iter(&nodes));
    let text = format!("defib saved logs from {names}. Run `defib evidence {incident}` to view them");
    (!nodes.is_empty()).then(|| cited_statement(text, rows))
}

/// A check that blocked a playbook for a while.
#[derive(Clone, Copy, Debug)]
struct TimedBlocker<'a> {
    duration_ms: i64,
    seq: i64,
    blocker: &'a BlockerRecordBody,
}

/// How one check blocked one playbook.
#[derive(Debug, Default)]
struct BlockerSummary<'a> {
    /// The text of the check's longest-lasting blocker.
    text: &'a str,
    /// The node of that blocker.
    node: &'a str,
    longest_ms: i64,
    /// The total time on each node.
    blocked_ms_by_node: BTreeMap<&'a str, i64>,
    row_seqs: Vec<i64>,
}

impl BlockerSummary<'_> {
    fn duration_ms(&self) -> i64 {
        self.blocked_ms_by_node.values().copied().max().unwrap_or_default()
    }

    /// Lists the blocked nodes that the text applies to. A text that names its own node does not apply to the others.
    fn node_names(&self) -> Vec<&str> {
        let is_about_own_node = self.text.contains(self.node);
        let nodes = self.blocked_ms_by_node.keys().filter(|node| !is_about_own_node || self.text.contains(**node));
        nodes.copied().collect()
    }
}

/// Shorter blockers are not reported: they mean that one repair waited for another.
const MIN_BLOCKED_MS: i64 = 10_000;

/// Lists what blocked playbooks during `time_range_ms` (Unix milliseconds). Reports only the most significant check per
/// playbook.
pub(super) fn blocked_playbook_statements(
    cluster: &ClusterHistory,
    time_range_ms: (i64, i64),
    catalog: &PlaybookCatalog,
) -> Vec<ReportStatement> {
    let mut reasons: BTreeMap<(&str, &str), BlockerSummary<'_>> = BTreeMap::new();
    for TimedBlocker { duration_ms, seq, blocker } in timed_blockers(cluster, time_range_ms, catalog) {
        let reason = reasons.entry((blocker.playbook.as_str(), blocker.check.as_str())).or_default();
        *reason.blocked_ms_by_node.entry(&blocker.node).or_default() += duration_ms;
        reason.row_seqs.push(seq);
        if duration_ms > reason.longest_ms {
            reason.longest_ms = duration_ms;
            reason.text = blocker.text.as_str();
            reason.node = blocker.node.as_str();
        }
    }
    let playbooks: BTreeSet<&str> = reasons.keys().map(|(playbook, _)| *playbook).collect();
    let blocked_playbook_count = |check: &str| reasons.keys().filter(|(_, other_check)| *other_check == check).count();
    let main_reasons = playbooks.into_iter().filter_map(|playbook| {
        let playbook_checks = || reasons.iter().filter(move |((other_playbook, _), _)| *other_playbook == playbook);
        let longest_ms = playbook_checks().map(|(_, reason)| reason.duration_ms()).max()?;
        // Only checks that blocked for at least half of the longest time count. Among them, the check that blocked most
        // playbooks explains most.
        let candidates = playbook_checks().filter(|(_, reason)| reason.duration_ms() * 2 >= longest_ms);
        let (_, reason) =
            candidates.max_by_key(|((_, check), reason)| (blocked_playbook_count(check), reason.duration_ms()))?;
        Some((reason.text, (playbook, reason)))
    });
    let mut main_reasons = group_by_key(main_reasons);
    let max_duration = |blocked: &[(&str, &BlockerSummary<'_>)]| {
        blocked.iter().map(|(_, summary)| summary.duration_ms()).max().unwrap_or_default()
    };
    main_reasons.sort_by_key(|(_, blocked)| std::cmp::Reverse(max_duration(blocked)));
    main_reasons.retain(|(_, blocked)| max_duration(blocked) >= MIN_BLOCKED_MS);
    let lines = main_reasons.iter().take(MAX_REASONS).map(|(text, blocked)| {
        let actions = blocked
            .iter()
            .map(|(playbook, summary)| catalog.describe_action_with_name(playbook, &summary.node_names()));
        let actions = Vec::from_iter(actions).join("; ");
        let duration = format_duration(max_duration(blocked));
        let row_seqs = blocked.iter().flat_map(|(_, summary)| summary.row_seqs.clone());
        cited_statement(format!("Blocked for {duration}: {actions}. Reason: {text}"), row_seqs)
    });
    lines.collect()
}

/// Returns every blocker with its duration within the time range. Excludes missing permissions, playbooks that no
/// finding triggered, and playbooks that had nothing to do on their node.
fn timed_blockers<'a>(
    cluster: &'a ClusterHistory,
    (from_ms, until_ms): (i64, i64),
    catalog: &PlaybookCatalog,
) -> Vec<TimedBlocker<'a>> {
    // A run counts against its own rate limit, which raises a blocker. If that run succeeded, no repair was prevented.
    let is_self_blocked = |row: &RecordSeqAndTime, blocker: &BlockerRecordBody| {
        let is_same_playbook_and_node =
            |run: &&RunHistory| (&run.start().playbook, &run.start().node) == (&blocker.playbook, &blocker.node);
        let mut ends = cluster.runs.iter().filter(is_same_playbook_and_node).filter_map(|run| run.end_record.as_ref());
        blocker.check == RATE_LIMIT_CHECK_NAME
            && ends.any(|(end, run)| {
                row.at_ms <= end.at_ms
                    && matches!(run.outcome(), Some(RunOutcome::Recovered | RunOutcome::PartiallyRecovered))
            })
    };
    let ended = cluster.cleared_blockers.iter().map(|(blocker, end_ms)| (blocker, *end_ms));
    let blockers = ended.chain(cluster.active_blockers.values().map(|blocker| (blocker, until_ms)));
    let mut timed = Vec::new();
    for ((row, blocker), end_ms) in blockers {
        let duration_ms = end_ms.min(until_ms) - row.at_ms.max(from_ms);
        let is_relevant = blocker.check != TRIGGER_FINDING_CHECK_NAME
            && !is_not_applicable(blocker)
            && !catalog.is_read_only(&blocker.playbook);
        if is_relevant && !is_disallowed_by_config(blocker) && duration_ms > 0 && !is_self_blocked(row, blocker) {
            timed.push(TimedBlocker { duration_ms, seq: row.seq, blocker });
        }
    }
    timed
}
