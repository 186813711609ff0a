//! The evidence that a playbook works, so that an operator can decide whether to allow it.
//!
//! Simulations test whether defib *decides* correctly, but they only assume what a step does to a machine. Only a test
//! on real components shows that the playbook repairs the fault.

use std::fmt;

use crate::platform::Platform;

/// The evidence that a playbook works.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PlaybookTestEvidence {
    /// A test on real components showed that it closes its finding.
    LabTested {
        /// The name of the test, as `make test-lab` shows it.
        test_name: &'static str,
        /// How often it worked, as text.
        test_run_summary: &'static str,
        /// Whether it has also closed its finding over SSH, on a real kubeadm cluster.
        is_tested_on_kubeadm: bool,
    },
    /// No evidence is needed, because no step changes anything.
    NotNeededForReadOnly,
    /// The playbook was tested only in simulation, or the machine or program that it restarts was a mock.
    #[default]
    SimulatedOnly,
}

impl PlaybookTestEvidence {
    /// Returns the evidence that counts for nodes of this platform that defib reaches over SSH.
    pub fn for_ssh_platform(self, platform: Platform) -> PlaybookTestEvidence {
        match self {
            PlaybookTestEvidence::LabTested { is_tested_on_kubeadm: true, .. } if platform == Platform::Kubeadm => self,
            PlaybookTestEvidence::NotNeededForReadOnly => self,
            _ => PlaybookTestEvidence::SimulatedOnly,
        }
    }

    /// Whether the configuration may allow the playbook under the key `arm`. Other playbooks need `arm-unproven`.
    pub fn is_lab_tested_or_read_only(self) -> bool {
        matches!(self, PlaybookTestEvidence::LabTested { .. } | PlaybookTestEvidence::NotNeededForReadOnly)
    }

    /// The warning in the announcement of a run; empty if the evidence is enough.
    pub fn untested_playbook_warning(self) -> String {
        if self.is_lab_tested_or_read_only() {
            String::new()
        } else {
            format!(". This playbook has been {}", PlaybookTestEvidence::SimulatedOnly)
        }
    }
}

impl fmt::Display for PlaybookTestEvidence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            PlaybookTestEvidence::LabTested { test_name, test_run_summary, .. } => {
                write!(f, "verified with an injected fault {test_run_summary} ({test_name})")
            }
            PlaybookTestEvidence::NotNeededForReadOnly => f.write_str("not needed because the playbook is read-only"),
            PlaybookTestEvidence::SimulatedOnly => f.write_str("tested only in simulation or with mock components"),
        }
    }
}
