//! The configuration lists a playbook that defib will not run by itself. The operator relies on a repair that does not
//! come, and would learn that only in the outage.
//!
//! An older version may have accepted the same file, so defib starts with it.

use crate::diagnosis::{Component, DiagnosisRule, FailureMode};
use crate::finding::{FindingSubject, RuleScope, RuleVerdict, Severity};
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "playbook-not-allowed",
    description: "`arm` or `arm-unproven` lists a playbook that defib will not run by itself: it is unproven and stands in `arm`, it steps back for one of yours, or it needs a token that may act on VMs",
    title: "defib.yaml lists a playbook that defib will not run by itself",
    next_steps: &["See what to write in defib.yaml: `defib config check`.", "Then load the file: `defib reload`."],
    kubeadm_steps: &[],
    component: Component::ObserverHost,
    failure_mode: FailureMode::Standalone,
    class: Severity::Risk,
    tags: &[],
    scope: RuleScope::Cluster,
    probe_kinds: &[],
    timing: DebounceTiming::from_millis(0, 0),
    thresholds: &[],
    assess,
};

fn assess(view: &ClusterView<'_>, _: &FindingSubject, _: bool) -> RuleVerdict {
    let problems = &view.settings.disallowed_reasons;
    if problems.is_empty() { RuleVerdict::Clear } else { RuleVerdict::raised(problems.join(". ")) }
}
