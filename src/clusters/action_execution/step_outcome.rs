//! Maps the errors of a step to its outcome: either nothing is in progress any more, or the result is unknown. The
//! outcome of a multi-part step also lists the completed parts.

use std::time::Duration;

use defib_engine::interface::record::StepOutcome;
use defib_engine::observation::ProbeFailure;
use defib_engine::time::HumanDuration;
use defib_system::timeout_clock;
use defib_transport::ProbeError;

use crate::client::talos::TalosActionError;

/// Why a step stopped.
pub(crate) enum StepError {
    /// The step failed, and nothing is in progress any more.
    Failed(String),
    /// The other side refused, and did nothing.
    Refused(String),
    /// The last request may still be executed.
    OutcomeUnknown(String),
}

impl StepError {
    /// Classifies the error of a call to an etcd member.
    pub(super) fn from_etcd_error(operation: &str, error: &ProbeError) -> StepError {
        let reason = format!("{operation}: {error}");
        match error {
            ProbeError::ServerFailed(ProbeFailure::Timeout(_) | ProbeFailure::ConnectionReset) => {
                StepError::OutcomeUnknown(reason)
            }
            _ => StepError::Failed(reason),
        }
    }
}

impl From<TalosActionError> for StepError {
    fn from(error: TalosActionError) -> StepError {
        match error {
            TalosActionError::NotSent(_) | TalosActionError::WrongMachine { .. } => {
                StepError::Failed(error.to_string())
            }
            TalosActionError::Refused(_) => StepError::Refused(error.to_string()),
            TalosActionError::OutcomeUnknown(_) => StepError::OutcomeUnknown(error.to_string()),
        }
    }
}

impl From<StepError> for StepOutcome {
    fn from(error: StepError) -> StepOutcome {
        match error {
            StepError::Failed(reason) => StepOutcome::Failed(reason),
            StepError::Refused(reason) => StepOutcome::Refused(reason),
            StepError::OutcomeUnknown(reason) => StepOutcome::Unknown(reason),
        }
    }
}

/// Runs a multi-part step and returns its outcome. `run` appends each completed part to the list that it receives.
pub(super) async fn run_multi_part_step(
    timeout: Duration,
    run: impl AsyncFnOnce(&mut Vec<String>) -> Result<(), StepError>,
) -> StepOutcome {
    let mut completed = Vec::new();
    let result = timeout_clock::timeout(timeout, run(&mut completed)).await;
    let so_far = if completed.is_empty() { "no changes".to_owned() } else { completed.join(", ") };
    match result {
        Ok(Ok(())) => StepOutcome::Done(so_far),
        // If an earlier part was done, the outcome must not say that nothing was done.
        Ok(Err(StepError::Refused(reason))) if completed.is_empty() => StepOutcome::Refused(reason),
        Ok(Err(StepError::Failed(reason) | StepError::Refused(reason))) => {
            StepOutcome::Failed(format!("{reason}. Completed so far: {so_far}"))
        }
        Ok(Err(StepError::OutcomeUnknown(reason))) => {
            StepOutcome::Unknown(format!("{reason}. Completed so far: {so_far}"))
        }
        Err(_) => {
            StepOutcome::Unknown(format!("timed out after {}. Completed so far: {so_far}", HumanDuration(timeout)))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timed_out_call_has_unknown_outcome() {
        let timeout =
            ProbeError::ServerFailed(ProbeFailure::Timeout(defib_engine::observation::TimeoutStage::Response));
        assert!(matches!(StepError::from_etcd_error("compaction by cp1", &timeout), StepError::OutcomeUnknown(_)));
        assert!(matches!(
            StepError::from_etcd_error("compaction by cp1", &ProbeError::ServerFailed(ProbeFailure::ConnectionRefused)),
            StepError::Failed(_)
        ));
    }

    #[tokio::test]
    async fn outcome_lists_completed_parts() {
        let timeout = Duration::from_secs(30);
        let fails = async |completed: &mut Vec<String>| {
            completed.push("one".to_owned());
            Err(StepError::Failed("two failed".to_owned()))
        };
        assert_eq!(
            run_multi_part_step(timeout, fails).await,
            StepOutcome::Failed("two failed. Completed so far: one".to_owned())
        );
        let no_response = async |_: &mut Vec<String>| Err(StepError::OutcomeUnknown("silence".to_owned()));
        let expected = StepOutcome::Unknown("silence. Completed so far: no changes".to_owned());
        assert_eq!(run_multi_part_step(timeout, no_response).await, expected);
        let hangs = async |completed: &mut Vec<String>| {
            completed.push("one".to_owned());
            std::future::pending().await
        };
        let expected = StepOutcome::Unknown("timed out after 10ms. Completed so far: one".to_owned());
        assert_eq!(run_multi_part_step(Duration::from_millis(10), hangs).await, expected);
    }
}
