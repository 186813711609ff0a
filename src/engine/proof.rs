//! The evidence that a playbook works, so that an operator can decide whether to allow it.
//!
//! Scenarios and the modelled cluster test whether defib *decides* correctly. What a step does to a machine is only an
//! assumption of the model there. Only a test on real components shows that the playbook repairs the fault. Left out:
//! which playbook has which proof (the program's table).

use std::fmt;

/// The evidence that a playbook works.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Proof {
    /// A test on real components showed that it closes its finding.
    Drilled {
        /// The name of the test, as `make test-lab` shows it.
        test: &'static str,
        /// How often it worked, in words.
        often: &'static str,
    },
    /// No evidence is needed, because no step changes anything.
    Harmless,
    /// Only scenarios and the modelled cluster.
    #[default]
    Unproven,
}

impl Proof {
    /// Whether this is enough to allow the playbook under `arm`.
    #[must_use]
    pub fn suffices(self) -> bool {
        matches!(self, Proof::Drilled { .. } | Proof::Harmless)
    }
}

impl Proof {
    /// The warning in the announcement of a run; empty if the evidence is enough.
    #[must_use]
    pub fn warning(self) -> String {
        if self.suffices() { String::new() } else { format!("; UNPROVEN: {}", Proof::Unproven) }
    }
}

impl fmt::Display for Proof {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Proof::Drilled { test, often } => {
                write!(f, "it ended its outage on a real etcd, kubelet or API server: {often} ({test})")
            }
            Proof::Harmless => f.write_str("none is needed, for it changes nothing"),
            Proof::Unproven => f.write_str("tested only in simulation, never on a real etcd, kubelet and API server"),
        }
    }
}
