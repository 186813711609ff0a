//! The evidence that a playbook works, so that an operator can decide whether to allow it.
//!
//! Scenarios and the modelled cluster test whether defib *decides* correctly. What a step does to a machine is only an
//! assumption of the model there. Only a test on real components shows that the playbook repairs the fault. A table in
//! the binary assigns each playbook its proof.

use std::fmt;

/// The evidence that a playbook works.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PlaybookTestEvidence {
    /// A test on real components showed that it closes its finding.
    LabTested {
        /// The name of the test, as `make test-lab` shows it.
        test_name: &'static str,
        /// How often it worked, as text.
        success_rate: &'static str,
    },
    /// No evidence is needed, because no step changes anything.
    NotNeededForReadOnly,
    /// Only scenarios and the modelled cluster.
    #[default]
    SimulatedOnly,
}

impl PlaybookTestEvidence {
    /// Whether this is enough to allow the playbook under `arm`.
    pub fn is_tested_or_harmless(self) -> bool {
        matches!(self, PlaybookTestEvidence::LabTested { .. } | PlaybookTestEvidence::NotNeededForReadOnly)
    }
}

impl PlaybookTestEvidence {
    /// The warning in the announcement of a run; empty if the evidence is enough.
    pub fn untested_playbook_warning(self) -> String {
        if self.is_tested_or_harmless() {
            String::new()
        } else {
            format!("; this playbook is unproven ({})", PlaybookTestEvidence::SimulatedOnly)
        }
    }
}

impl fmt::Display for PlaybookTestEvidence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            PlaybookTestEvidence::LabTested { test_name: test, success_rate } => {
                write!(f, "fixed the outage on a real etcd, kubelet or API server; tested {success_rate} ({test})")
            }
            PlaybookTestEvidence::NotNeededForReadOnly => f.write_str("not needed because the playbook is read-only"),
            PlaybookTestEvidence::SimulatedOnly => {
                f.write_str("tested only in simulation, never on a real etcd, kubelet and API server")
            }
        }
    }
}
