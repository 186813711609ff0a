//! The evidence that a playbook works, so that an operator can decide whether to allow it.
//!
//! Scenarios and the modelled cluster test whether defib *decides* correctly. What a step does to a machine is only an
//! assumption of the model there. Only a test on real components shows that the playbook repairs the fault. A table in
//! the binary assigns each playbook its proof.

use std::fmt;

/// The evidence that a playbook works.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PlaybookProof {
    /// A test on real components showed that it closes its finding.
    LabTested {
        /// The name of the test, as `make test-lab` shows it.
        test_name: &'static str,
        /// How often it worked, as text.
        success_rate: &'static str,
    },
    /// No evidence is needed, because no step changes anything.
    Harmless,
    /// Only scenarios and the modelled cluster.
    #[default]
    SimulatedOnly,
}

impl PlaybookProof {
    /// Whether this is enough to allow the playbook under `arm`.
    pub fn is_sufficient_to_arm(self) -> bool {
        matches!(self, PlaybookProof::LabTested { .. } | PlaybookProof::Harmless)
    }
}

impl PlaybookProof {
    /// The warning in the announcement of a run; empty if the evidence is enough.
    pub fn announcement_warning(self) -> String {
        if self.is_sufficient_to_arm() {
            String::new()
        } else {
            format!("; UNPROVEN ({})", PlaybookProof::SimulatedOnly)
        }
    }
}

impl fmt::Display for PlaybookProof {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            PlaybookProof::LabTested { test_name: test, success_rate: often } => {
                write!(f, "fixed the outage on a real etcd, kubelet or API server; tested {often} ({test})")
            }
            PlaybookProof::Harmless => f.write_str("not needed because the playbook is read-only"),
            PlaybookProof::SimulatedOnly => {
                f.write_str("tested only in simulation, never on a real etcd, kubelet and API server")
            }
        }
    }
}
