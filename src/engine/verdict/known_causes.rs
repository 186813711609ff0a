//! What an operator knew when they agreed to several repairs. A new root cause ends that consent.

use std::collections::BTreeSet;

use crate::diagnosis;

/// An open finding, by its name and its node or `cluster`, with those that explain it.
#[derive(Clone, Debug)]
pub struct CausedFinding {
    pub key: (String, String),
    pub causes: Vec<(String, String)>,
}

#[derive(Clone, Debug)]
pub struct KnownCauses {
    findings: BTreeSet<(String, String)>,
    /// The same cause on another node is not new.
    root_cause_names: BTreeSet<String>,
}

impl KnownCauses {
    pub fn new(open: &[CausedFinding]) -> KnownCauses {
        let root_causes = open.iter().filter(|finding| finding.causes.is_empty());
        KnownCauses {
            findings: open.iter().map(|finding| finding.key.clone()).collect(),
            root_cause_names: root_causes.map(|finding| finding.key.0.clone()).collect(),
        }
    }

    /// Returns the position of a finding that has no cause, is or explains a failure, and was unknown before.
    pub fn find_new_root_cause(&self, open: &[CausedFinding]) -> Option<usize> {
        open.iter().position(|finding| {
            finding.causes.is_empty()
                && !self.findings.contains(&finding.key)
                && !self.root_cause_names.contains(&finding.key.0)
                && leads_to_failure(finding, open)
        })
    }
}

fn leads_to_failure(cause: &CausedFinding, open: &[CausedFinding]) -> bool {
    let mut reached = BTreeSet::from([&cause.key]);
    while let Some(effect) = open
        .iter()
        .find(|finding| !reached.contains(&finding.key) && finding.causes.iter().any(|key| reached.contains(key)))
    {
        reached.insert(&effect.key);
    }
    reached.iter().any(|(name, _)| diagnosis::find_rule(name).is_none_or(|rule| rule.severity.is_outage_or_degraded()))
}
