//! How an unsuccessful step ended: either nothing is under way any more, or the result is unknown. For a step with
//! several parts the outcome also lists the parts that were done.

use std::time::Duration;

use defib_base::awake_time;
use defib_engine::observation::ProbeFailure;
use defib_engine::record::StepOutcome;
use defib_engine::time::HumanDuration;

use crate::client::Trouble;
use crate::client::talos::ActError;

/// Why a step stopped.
pub(super) enum Stopped {
    /// Nothing is under way any more.
    Ended(String),
    /// The other side refused, and did nothing.
    Refused(String),
    /// The last request may still be carried out.
    Unanswered(String),
}

impl Stopped {
    /// The result of a failed call to an etcd member.
    pub(super) fn by(what: &str, trouble: &Trouble) -> Stopped {
        let why = format!("{what}: {trouble}");
        match trouble {
            Trouble::Failed(ProbeFailure::Timeout(_) | ProbeFailure::Reset) => Stopped::Unanswered(why),
            _ => Stopped::Ended(why),
        }
    }
}

impl From<ActError> for Stopped {
    fn from(error: ActError) -> Stopped {
        match error {
            ActError::NotSent(_) | ActError::AnotherMachine { .. } => Stopped::Ended(error.to_string()),
            ActError::Refused(_) => Stopped::Refused(error.to_string()),
            ActError::Unanswered(_) => Stopped::Unanswered(error.to_string()),
        }
    }
}

impl From<Stopped> for StepOutcome {
    fn from(stopped: Stopped) -> StepOutcome {
        match stopped {
            Stopped::Ended(why) => StepOutcome::Failed(why),
            Stopped::Refused(why) => StepOutcome::Refused(why),
            Stopped::Unanswered(why) => StepOutcome::Unknown(why),
        }
    }
}

/// The outcome of a step with several parts. `done` lists the changes so far.
pub(super) async fn of_parts(
    deadline: Duration,
    parts: impl AsyncFnOnce(&mut Vec<String>) -> Result<(), Stopped>,
) -> StepOutcome {
    let mut done = Vec::new();
    let ended = awake_time::timeout(deadline, parts(&mut done)).await;
    let so_far = if done.is_empty() { "nothing was changed".to_owned() } else { done.join(", ") };
    match ended {
        Ok(Ok(())) => StepOutcome::Done(so_far),
        // If an earlier part was done, the outcome must not say that nothing was done.
        Ok(Err(Stopped::Refused(why))) if done.is_empty() => StepOutcome::Refused(why),
        Ok(Err(Stopped::Ended(why) | Stopped::Refused(why))) => StepOutcome::Failed(format!("{why}; so far: {so_far}")),
        Ok(Err(Stopped::Unanswered(why))) => StepOutcome::Unknown(format!("{why}; so far: {so_far}")),
        Err(_) => StepOutcome::Unknown(format!("not done within {}; so far: {so_far}", HumanDuration(deadline))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_call_that_may_have_worked_is_unknown() {
        let timeout = Trouble::Failed(ProbeFailure::Timeout(defib_engine::observation::TimeoutStage::Response));
        assert!(matches!(Stopped::by("compaction by cp1", &timeout), Stopped::Unanswered(_)));
        assert!(matches!(Stopped::by("compaction by cp1", &Trouble::Failed(ProbeFailure::Refused)), Stopped::Ended(_)));
    }

    #[tokio::test]
    async fn what_was_done_before_is_told() {
        let deadline = Duration::from_secs(30);
        let fails = async |done: &mut Vec<String>| {
            done.push("one".to_owned());
            Err(Stopped::Ended("two failed".to_owned()))
        };
        assert_eq!(of_parts(deadline, fails).await, StepOutcome::Failed("two failed; so far: one".to_owned()));
        let unheard = async |_: &mut Vec<String>| Err(Stopped::Unanswered("silence".to_owned()));
        let told = StepOutcome::Unknown("silence; so far: nothing was changed".to_owned());
        assert_eq!(of_parts(deadline, unheard).await, told);
        let hangs = async |done: &mut Vec<String>| {
            done.push("one".to_owned());
            std::future::pending().await
        };
        let told = StepOutcome::Unknown("not done within 10ms; so far: one".to_owned());
        assert_eq!(of_parts(Duration::from_millis(10), hangs).await, told);
    }
}
