//! Watches a run to its end: a line for each phase and each record.
//!
//! If the daemon restarts meanwhile, it no longer knows the run. Then the journal shows how the run ended. A step
//! without a recorded end is unknown, never "not done".

use std::path::Path;
use std::time::Duration;

use defib_engine::record::RunOutcome;

use super::{End, LOOK_EVERY, Talk};
use crate::api::{EventRecordJson, OfferedPlanJson};
use crate::cli::call::CallError;
use crate::cli::{Exit, Output, sentence};
use crate::journal::{IntentOutcome, JournalReader, RecordBody};
use crate::report::line;
use crate::wall_clock;

/// How many of the newest intents are searched for the run.
const INTENTS_MAX: usize = 200;
/// No run takes longer: an action's deadline and its verification take minutes.
const RUN_WITHIN: Duration = Duration::from_secs(30 * 60);

impl Talk<'_> {
    /// The number of the newest record; 0 if it is unknown.
    pub(super) async fn revision(&self) -> u64 {
        let told: Result<Vec<EventRecordJson>, CallError> = self.caller.get("history").await;
        told.ok().and_then(|told| told.last().map(|last| last.revision)).unwrap_or(0)
    }

    /// Follows a run that this process started until it has ended. Returns the result, and whether the run helped.
    pub(super) async fn follow(&self, run: &str, mut after: u64, process: &str) -> (End, bool) {
        let began = tokio::time::Instant::now();
        let mut phase = String::new();
        loop {
            // The state must be read first: once a run is missing in it, the run's last record is available.
            let looked = async {
                let state = self.state().await?;
                let told: Vec<EventRecordJson> = self.caller.get(&format!("history?after={after}")).await?;
                Ok::<_, CallError>((state, told))
            };
            let (state, told) = match looked.await {
                Ok(looked) => looked,
                Err(error) => {
                    let text = format!("{error}; whether {run} goes on is unknown, `defib status` tells");
                    return (End::new(Exit::CannotTell, "cannot-tell", text), false);
                }
            };
            if state.process != process {
                return (remembered(self.caller.journal(), self.cluster, run), false);
            }
            for record in &told {
                after = record.revision;
                if let Some(end) = self.heard(run, record) {
                    let helped = |ended| matches!(ended, Some(RunOutcome::Recovered | RunOutcome::PartiallyRecovered));
                    return (end, matches!(&record.body, RecordBody::Run(run) if helped(run.outcome())));
                }
            }
            match state.run.filter(|under_way| under_way.run == run) {
                Some(under_way) if under_way.phase != phase => {
                    self.tell(&format!("… {run} {} on {}: {}", under_way.playbook, under_way.node, under_way.phase));
                    phase = under_way.phase;
                }
                Some(_) => {}
                None => return (self.withdrawn(run).await, false),
            }
            if began.elapsed() > RUN_WITHIN {
                let text = format!("{run} has not ended within {} minutes", RUN_WITHIN.as_secs() / 60);
                return (End::new(Exit::CannotTell, "cannot-tell", text), false);
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }

    pub(super) fn tell(&self, text: &str) {
        if self.typed.output == Output::Text {
            sentence(text);
        }
    }

    /// Prints a record of the run. Returns the result if the record is the run's end.
    fn heard(&self, run: &str, record: &EventRecordJson) -> Option<End> {
        if record.cluster != self.cluster || record.body.run() != Some(run) {
            return None;
        }
        if let Some(line) = line::from_body(&record.body) {
            self.tell(&format!("{} {line}", wall_clock::format_time(record.at_ms)));
        }
        let RecordBody::Run(ended) = &record.body else { return None };
        let text = format!("{run}: {}", ended.text);
        Some(match ended.outcome() {
            Some(RunOutcome::InstructionsIssued) => End::new(Exit::Well, "told", text),
            Some(RunOutcome::Recovered) => End::new(Exit::Well, "recovered", text),
            Some(RunOutcome::PartiallyRecovered) => {
                End::new(Exit::Unhealthy, "not-recovered", format!("{text}. It helped, but not enough"))
            }
            Some(RunOutcome::Withdrawn) => End::new(Exit::Held, "held", text),
            Some(RunOutcome::Refused) => End::new(Exit::Held, "refused", text),
            Some(RunOutcome::Interrupted) => {
                let text = format!("{text}; `defib status` tells whether that is repaired, or how to do it by hand");
                End::new(Exit::CannotTell, "cannot-tell", text)
            }
            Some(RunOutcome::Failed | RunOutcome::Recurred) | None => {
                End::new(Exit::Unhealthy, "not-recovered", format!("{text}; a person is needed"))
            }
        })
    }

    /// The run disappeared without a record: a check failed on fresh probes, so nothing was done.
    async fn withdrawn(&self, run: &str) -> End {
        let why = match self.look().await {
            Ok(found) => found.plans.iter().find(|plan| !plan.would_run).map(why),
            Err(_) => None,
        };
        let why = why.unwrap_or_else(|| "a check no longer passed on fresh probes".to_owned());
        End::new(Exit::Held, "held", format!("{run} was not begun: {why}; nothing was done"))
    }
}

/// What the journal says about a run after its daemon has ended.
fn remembered(journal: &Path, cluster: &str, run: &str) -> End {
    let cannot_tell = |text: String| End::new(Exit::CannotTell, "cannot-tell", text);
    let intents = match JournalReader::open(journal).and_then(|reader| reader.intents(INTENTS_MAX)) {
        Ok(intents) => intents.rows,
        Err(error) => return cannot_tell(format!("defib started again, and what became of {run} is unknown: {error}")),
    };
    let ours: Vec<_> = intents.iter().filter(|intent| intent.cluster == cluster && intent.run == run).collect();
    let Some(intent) = ours.first() else {
        let text = format!("defib started again before {run} had reserved anything; nothing was done");
        return End::new(Exit::Held, "held", text);
    };
    let (action, node) = (&intent.action, &intent.node);
    cannot_tell(match intent.outcome {
        Some(IntentOutcome::Done) => {
            format!("defib started again: {run} did {action} on {node}; whether it helped, `defib status` tells")
        }
        Some(IntentOutcome::Failed | IntentOutcome::Refused | IntentOutcome::Withdrawn) => {
            format!("defib started again: {action} on {node} of {run} was not done; `defib history` tells")
        }
        Some(IntentOutcome::Unknown) | None => {
            format!(
                "defib started again while {run} was under way: whether {action} on {node} was done is unknown, and counts as done"
            )
        }
    })
}

fn why(plan: &OfferedPlanJson) -> String {
    let holds: Vec<_> = plan.blockers.iter().map(|hold| format!("{}: {}", hold.check, hold.text)).collect();
    holds.join("; ")
}

#[cfg(test)]
mod tests {
    use defib_engine::time::UnixMs;

    use super::*;
    use crate::journal::{IntentRow, Journal, OutcomeRow, WriteBatch};

    fn write(journal: &Journal, batch: WriteBatch) {
        let (done, written) = std::sync::mpsc::channel();
        journal.append(batch, move |result| done.send(result).unwrap());
        written.recv().unwrap().unwrap();
    }

    #[test]
    fn what_became_of_a_run_is_never_undone_by_a_restart() {
        let folder = tempfile::tempdir().unwrap();
        let journal = Journal::open_simulated(folder.path(), UnixMs(1)).unwrap().journal;
        let intent = IntentRow {
            step: "prod/R-7/2".to_owned(),
            run: "R-7".to_owned(),
            cluster: "prod".to_owned(),
            action: "restart-service kubelet".to_owned(),
            node: "cp1".to_owned(),
            ..IntentRow::default()
        };
        write(&journal, WriteBatch { intents: vec![intent], ..WriteBatch::default() });
        let told = |run: &str| {
            let end = remembered(folder.path(), "prod", run);
            (end.exit, end.result, end.text)
        };
        let (exit, result, text) = told("R-7");
        assert_eq!((exit, result), (Exit::CannotTell, "cannot-tell"));
        assert!(text.contains("whether restart-service kubelet on cp1 was done is unknown"), "{text}");
        let (exit, result, text) = told("R-8");
        assert_eq!((exit, result), (Exit::Held, "held"), "{text}");
        let (outcome, detail) = (IntentOutcome::Done, String::new());
        let ended = OutcomeRow { step: "prod/R-7/2".to_owned(), outcome, detail, ended_at_ms: 2 };
        write(&journal, WriteBatch { outcomes: vec![ended], ..WriteBatch::default() });
        let (exit, _, text) = told("R-7");
        assert_eq!(exit, Exit::CannotTell);
        assert!(text.contains("did restart-service kubelet on cp1"), "{text}");
    }
}
