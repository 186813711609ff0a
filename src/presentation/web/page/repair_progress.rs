//! The progress of the current repair, right below the headline: what is done, what is running and what is next. A
//! change that can be undone is shown with its command.

use defib_engine::interface::record::RunOutcome;
use defib_journal::record_body::{RunEndBody, StepOutcomeBody};
use defib_journal::{RecordBody, RecordRow};
use maud::{Markup, html};

use super::{ClusterPageContext, components, empty_section_placeholder};
use crate::api::{ClusterStateJson, HealthLevel};
use crate::report::journal_record_line;

pub(super) const SECTION_ID: &str = "progress";
/// How long a run stays on the page after it has ended. The incident report keeps it.
const FINISHED_RUN_RETENTION_MS: i64 = 15 * 60 * 1_000;
const MAX_FINISHED_RUNS: usize = 4;

/// What the journal says about one run.
#[derive(Default)]
struct RecordedRun<'a> {
    run_id: &'a str,
    /// `restart-kubelet on cp1`.
    label: String,
    /// The run was more than proposed or scheduled.
    is_started: bool,
    /// The step that changed something.
    step: Option<&'a StepOutcomeBody>,
    end: Option<(i64, &'a RunEndBody)>,
}

pub(super) fn render_section(ctx: &ClusterPageContext<'_>) -> Markup {
    let ClusterStateJson { active_run, approved_follow_ups, .. } = ctx.state;
    let runs = recorded_runs(ctx.timeline_rows);
    let mut finished: Vec<_> = runs.iter().filter_map(|run| Some((run, run.end?))).collect();
    // A proposal is canceled when the same repair starts in another way. Showing both would read as a contradiction.
    let is_superseded = |run: &RecordedRun<'_>| {
        let mut later_runs = runs.iter().skip_while(|other| other.run_id != run.run_id).skip(1);
        run.step.is_none() && later_runs.any(|later| later.is_started && later.label == run.label)
    };
    finished.retain(|(run, (at_ms, end))| {
        ctx.timestamps.evaluated_at_ms - at_ms < FINISHED_RUN_RETENTION_MS
            && end.outcome() != Some(RunOutcome::ReadOnlyStepsDispatched)
            && !is_superseded(run)
    });
    finished.sort_by_key(|(_, (at_ms, _))| *at_ms);
    finished.drain(..finished.len().saturating_sub(MAX_FINISHED_RUNS));
    if finished.is_empty() && active_run.is_none() && approved_follow_ups.is_empty() {
        return empty_section_placeholder(SECTION_ID);
    }
    let describe_action =
        |playbook: &str, node: &str| components::capitalize(&ctx.cluster.playbooks.describe_action(playbook, &[node]));
    let content = html! {
        ol.progress {
            @for (run, (_, end)) in finished { (render_finished_run(run, end)) }
            @if let Some(active) = active_run {
                li aria-current="step" {
                    b.label { span.sign { "▶" } " Running" }
                    div {
                        b { (describe_action(&active.playbook, &active.node)) "." } " defib " (active.phase) "."
                        (render_undo(runs.iter().find(|run| run.run_id == active.run).and_then(|run| run.step)))
                    }
                }
            }
            @for follow_up in approved_follow_ups {
                li {
                    b.label { span.sign { "…" } " Next" }
                    div { (describe_action(&follow_up.playbook, &follow_up.node)) ", if still needed." }
                }
            }
        }
    };
    super::auto_updated_section(SECTION_ID, "Repair progress", &content)
}

fn render_finished_run(run: &RecordedRun<'_>, end: &RunEndBody) -> Markup {
    let (level, label) = match end.outcome() {
        Some(RunOutcome::Recovered) => (Some(HealthLevel::Healthy), "Done"),
        Some(RunOutcome::PartiallyRecovered) => (Some(HealthLevel::Risk), "Partly done"),
        Some(RunOutcome::CancelledBeforeStart) => (None, "Skipped"),
        Some(RunOutcome::Interrupted) | None => (Some(HealthLevel::Unknown), "Unknown"),
        Some(_) => (Some(HealthLevel::Outage), "Failed"),
    };
    let title = run.step.map(|step| components::capitalize(&journal_record_line::describe_step_outcome(step)));
    html! {
        li {
            b.label {
                @match level {
                    Some(level) => (components::health_level_symbol(level)),
                    None => span.sign { "–" },
                }
                " " (label)
            }
            div {
                (title.as_ref().unwrap_or(&run.label)) ". "
                span.quiet { (components::render_inline_code(&components::to_sentence(&end.text))) }
                (render_undo(run.step))
            }
        }
    }
}

/// Renders the step's result if it has a command, which is the one that undoes the step.
fn render_undo(step: Option<&StepOutcomeBody>) -> Markup {
    html! {
        @if let Some(step) = step.filter(|step| step.text.contains('`')) {
            p.quiet { (components::render_operator_step(&crate::api::DisplayText::instruction(step.text.clone()))) }
        }
    }
}

/// Groups the rows, which are newest first, by run. Omits a run whose first row is missing.
fn recorded_runs(rows: &[RecordRow]) -> Vec<RecordedRun<'_>> {
    let mut runs: Vec<RecordedRun<'_>> = Vec::new();
    for row in rows.iter().rev() {
        let Some(run_id) = row.body.run_id() else { continue };
        if runs.iter().all(|run| run.run_id != run_id) {
            runs.extend(run_label(&row.body).map(|label| RecordedRun { run_id, label, ..RecordedRun::default() }));
        }
        let Some(run) = runs.iter_mut().find(|run| run.run_id == run_id) else { continue };
        match &row.body {
            RecordBody::RunStarting(_) | RecordBody::OperatorCommand(_) => run.is_started = true,
            RecordBody::StepOutcome(step) if !step.is_log_collection_step() => run.step = Some(step),
            RecordBody::RunEnd(end) => run.end = Some((row.at_ms, end)),
            _ => {}
        }
    }
    runs
}

fn run_label(body: &RecordBody) -> Option<String> {
    let (playbook, node) = match body {
        RecordBody::RunScheduled(run) => (&run.playbook, &run.node),
        RecordBody::RunStarting(run) => (&run.playbook, &run.node),
        RecordBody::OperatorCommand(command) => (command.playbook.as_ref()?, command.node.as_ref()?),
        _ => return None,
    };
    Some(format!("{playbook} on {node}"))
}
