//! Follows a run until it finishes, printing a line for each phase and record.
//!
//! A daemon that restarts meanwhile no longer knows the run, so the result is then read from the journal. A step
//! without a recorded outcome is unknown, never "not done".

use std::path::Path;
use std::time::Duration;

use defib_engine::action::ActionWording;
use defib_engine::interface::record::RunOutcome;
use defib_journal::record_body::StepOutcomeBody;
use defib_journal::{JournalReader, RecordBody, StepIntentOutcome};
use defib_presentation::api::{EventRecordJson, RecoverPlanJson};
use defib_presentation::report::journal_record_line;
use defib_system::wall_clock;

use super::workflow::RESULT_READ_ONLY_STEPS_RAN;
use super::{DAEMON_POLL_INTERVAL, RecoverOutcome, RecoverSession};
use crate::cli::daemon_client::DaemonClientError;
use crate::cli::{CliExit, OutputFormat, print_wrapped_text};

/// A step intent is a write-ahead journal entry, saved before the action starts.
const MAX_STEP_INTENTS_SEARCHED: usize = 200;
/// No run takes longer: an action's deadline and its verification take minutes.
const RUN_TIMEOUT: Duration = Duration::from_secs(30 * 60);

impl RecoverSession<'_> {
    /// Returns the sequence number (revision) of the daemon's newest record, or 0 if it is unknown.
    pub(super) async fn latest_record_revision(&self) -> u64 {
        let records: Result<Vec<EventRecordJson>, DaemonClientError> = self.daemon_client.get("history").await;
        records.ok().and_then(|records| records.last().map(|last| last.revision)).unwrap_or(0)
    }

    /// Follows a run that this process started until it has ended. Returns the result, and whether the run helped:
    /// the cluster recovered fully or partially.
    pub(super) async fn follow_run_to_end(
        &self,
        run: &str,
        mut last_seen_revision: u64,
        daemon_instance_id: &str,
    ) -> (RecoverOutcome, bool) {
        let started = tokio::time::Instant::now();
        let mut phase = String::new();
        loop {
            // Read the state before the records. If the state no longer has the run, the records then include its end.
            let polled = async {
                let state = self.fetch_cluster_state().await?;
                let records: Vec<EventRecordJson> =
                    self.daemon_client.get(&format!("history?after={last_seen_revision}")).await?;
                Ok::<_, DaemonClientError>((state, records))
            };
            let (state, records) = match polled.await {
                Ok(polled) => polled,
                Err(error) => {
                    let text = format!("{error}; {run} may still be in progress (check `defib status`)");
                    return (RecoverOutcome::unknown(text), false);
                }
            };
            if state.daemon_instance_id != daemon_instance_id {
                return (outcome_from_journal(self.daemon_client.journal_dir(), &self.cluster.name, run), false);
            }
            for record in &records {
                last_seen_revision = record.revision;
                if let Some(outcome) = self.handle_record(run, record) {
                    let helped =
                        |result| matches!(result, Some(RunOutcome::Recovered | RunOutcome::PartiallyRecovered));
                    return (outcome, matches!(&record.body, RecordBody::RunEnd(run_end) if helped(run_end.outcome())));
                }
            }
            let active = match state.active_run {
                Some(active) if active.run == run => active,
                _ => return (self.withdrawn_outcome(run).await, false),
            };
            if active.phase != phase {
                self.print_text(&format!("… {run} ({} on {}): defib {}", active.playbook, active.node, active.phase));
                phase = active.phase;
            }
            if started.elapsed() > RUN_TIMEOUT {
                let text = format!("{run} did not finish within {} minutes", RUN_TIMEOUT.as_secs() / 60);
                return (RecoverOutcome::unknown(text), false);
            }
            tokio::time::sleep(DAEMON_POLL_INTERVAL).await;
        }
    }

    pub(super) fn print_text(&self, text: &str) {
        if self.args.output == OutputFormat::Text {
            print_wrapped_text(text);
        }
    }

    /// Prints a record of the run. Returns the result if the record is the run's end.
    fn handle_record(&self, run: &str, record: &EventRecordJson) -> Option<RecoverOutcome> {
        if record.cluster != self.cluster.name || record.body.run_id() != Some(run) {
            return None;
        }
        if let Some(line) = journal_record_line::render_record_line(&record.body) {
            self.print_text(&format!("{} {line}", wall_clock::format_utc_time_of_day(record.at_ms)));
        }
        let RecordBody::RunEnd(finished) = &record.body else { return None };
        let text = format!("{run}: {}", finished.text);
        Some(match finished.outcome() {
            Some(RunOutcome::ReadOnlyStepsDispatched) => {
                RecoverOutcome::new(CliExit::Success, RESULT_READ_ONLY_STEPS_RAN, text)
            }
            Some(RunOutcome::Recovered) => RecoverOutcome::new(CliExit::Success, "recovered", text),
            Some(RunOutcome::PartiallyRecovered) => RecoverOutcome::new(
                CliExit::Failure,
                "not-recovered",
                format!("{text}. The problem is only partially fixed"),
            ),
            Some(RunOutcome::CancelledBeforeStart) => RecoverOutcome::blocked(text),
            Some(RunOutcome::RefusedByTarget) => RecoverOutcome::new(CliExit::Blocked, "refused", text),
            Some(RunOutcome::Interrupted) => {
                let text =
                    format!("{text}; run `defib status` to see whether the problem is fixed or needs manual steps");
                RecoverOutcome::unknown(text)
            }
            Some(RunOutcome::Failed | RunOutcome::FindingRecurred) | None => {
                RecoverOutcome::new(CliExit::Failure, "not-recovered", format!("{text}; operator action is required"))
            }
        })
    }

    /// The run disappeared without a record: a check failed on fresh probes, so nothing was done.
    async fn withdrawn_outcome(&self, run: &str) -> RecoverOutcome {
        let reason = match self.fetch_diagnosis_with_plans().await {
            Ok(diagnosis) => diagnosis.plans.iter().find(|plan| !plan.is_runnable).map(describe_blockers),
            Err(_) => None,
        };
        let reason = reason.unwrap_or_else(|| "a safety check failed on fresh probe results".to_owned());
        RecoverOutcome::blocked(format!("{run} was not started ({reason}); no changes were made"))
    }
}

/// Reads a run's outcome from the journal after its daemon has exited.
fn outcome_from_journal(journal: &Path, cluster: &str, run: &str) -> RecoverOutcome {
    let intents = match JournalReader::open(journal)
        .and_then(|reader| reader.recent_step_intents(MAX_STEP_INTENTS_SEARCHED))
    {
        Ok(intents) => intents.rows,
        Err(error) => {
            return RecoverOutcome::unknown(format!("defib restarted, and the result of {run} is unknown ({error})"));
        }
    };
    let run_intents: Vec<_> =
        intents.iter().filter(|intent| intent.cluster == cluster && intent.run_id == run).collect();
    let Some(intent) = run_intents.first() else {
        let text = format!("defib restarted before {run} started any action; no changes were made");
        return RecoverOutcome::blocked(text);
    };
    let step =
        StepOutcomeBody { action: format!("{} on {}", intent.action, intent.node), ..StepOutcomeBody::default() };
    let ActionWording { verb, past_tense, object } = step.wording();
    RecoverOutcome::unknown(match intent.outcome {
        Some(StepIntentOutcome::Done) => {
            format!(
                "defib restarted after {run} {past_tense} {object}; run `defib status` to see whether the \
                 problem is fixed"
            )
        }
        Some(StepIntentOutcome::Failed | StepIntentOutcome::Refused | StepIntentOutcome::CancelledBeforeStart) => {
            format!("defib restarted, and {run} failed to {verb} {object}; see `defib history` for details")
        }
        Some(StepIntentOutcome::Unknown) | None => {
            format!(
                "defib restarted while {run} was in progress. The result of the attempt to {verb} {object} is \
                 unknown, so defib assumes that the action ran"
            )
        }
    })
}

fn describe_blockers(plan: &RecoverPlanJson) -> String {
    let blockers: Vec<_> =
        plan.blockers.iter().map(|blocker| format!("{}: {}", blocker.safety_check_name, blocker.text)).collect();
    blockers.join("; ")
}

#[cfg(test)]
mod tests {
    use defib_engine::time::UnixMs;
    use defib_journal::{Journal, StepIntentRow, StepOutcomeRow, WriteBatch};

    use super::*;

    fn append_and_wait(journal: &Journal, batch: WriteBatch) {
        let (done, written) = std::sync::mpsc::channel();
        journal.append(batch, move |result| done.send(result).unwrap());
        written.recv().unwrap().unwrap();
    }

    #[test]
    fn run_outcome_survives_daemon_restart() {
        let dir = tempfile::tempdir().unwrap();
        let journal = Journal::open_for_simulation(dir.path(), UnixMs(1)).unwrap().journal;
        let intent = StepIntentRow {
            step_id: "prod/R-7/2".to_owned(),
            run_id: "R-7".to_owned(),
            cluster: "prod".to_owned(),
            action: "restart-service kubelet".to_owned(),
            node: "cp1".to_owned(),
            ..StepIntentRow::default()
        };
        append_and_wait(&journal, WriteBatch { step_intents: vec![intent], ..WriteBatch::default() });
        let outcome_of = |run: &str| {
            let outcome = outcome_from_journal(dir.path(), "prod", run);
            (outcome.exit_code, outcome.result_keyword, outcome.message)
        };
        // In the JSON output, `cannot-tell` means unknown and `held` means blocked.
        let (exit, result, text) = outcome_of("R-7");
        assert_eq!((exit, result), (CliExit::StateUnknown, "cannot-tell"));
        assert!(text.contains("The result of the attempt to restart the kubelet on cp1 is unknown"), "{text}");
        let (exit, result, text) = outcome_of("R-8");
        assert_eq!((exit, result), (CliExit::Blocked, "held"), "{text}");
        let outcome = StepIntentOutcome::Done;
        let detail = String::new();
        let ended = StepOutcomeRow { step_id: "prod/R-7/2".to_owned(), outcome, detail, ended_at_ms: 2 };
        append_and_wait(&journal, WriteBatch { outcomes: vec![ended], ..WriteBatch::default() });
        let (exit, _, text) = outcome_of("R-7");
        assert_eq!(exit, CliExit::StateUnknown);
        assert!(text.contains("R-7 restarted the kubelet on cp1"), "{text}");
    }
}
