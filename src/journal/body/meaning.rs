//! What the words and figures in a row mean, in the engine's types.

use std::time::Duration;

use defib_base::clock::BootTime;
use defib_engine::action::{Action, VmOperation};
use defib_engine::record::{IncidentState, RunOutcome};

use super::{Acted, Command, Incident, Run};
use crate::row::Outcome;

impl Incident {
    /// Whether it is in this state.
    #[must_use]
    pub fn is(&self, state: IncidentState) -> bool {
        self.state == state.to_string()
    }
}

impl Acted {
    /// The step only saved logs.
    #[must_use]
    pub fn is_evidence(&self) -> bool {
        self.action.starts_with(&Action::CollectEvidence.to_string())
    }

    /// The step gave the virtual machine priority on its host.
    #[must_use]
    pub fn prioritised(&self) -> bool {
        self.action.starts_with(VmOperation::Prioritise.name()) && self.outcome() == Some(Outcome::Done)
    }

    /// The step's outcome; `None` if this program does not know the word.
    #[must_use]
    pub fn outcome(&self) -> Option<Outcome> {
        Outcome::named(&self.outcome)
    }
}

impl Run {
    /// The run's result; `None` if this program does not know the word.
    #[must_use]
    pub fn end(&self) -> Option<RunOutcome> {
        RunOutcome::from_name(&self.state)
    }
}

impl Command {
    /// When the command was given, by the machine's uptime, if that was known.
    #[must_use]
    pub fn asked_at(&self) -> Option<BootTime> {
        Some(BootTime { id: self.boot.clone()?, uptime: Duration::from_millis(self.boot_ms?) })
    }
}
