//! The configuration lists a playbook as automatic (under `arm` or `arm-unproven`), but defib will not run it
//! automatically. Without this finding, the operator would learn that only during an outage.
//!
//! An older version may have accepted the same file, so defib starts with it.

use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode};
use crate::finding::{RuleVerdict, Severity};
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "playbook-not-allowed",
    description: "`arm` or `arm-unproven` lists a playbook that defib will not run automatically, because the \
                  playbook is unproven but listed under `arm`, is overridden by a custom playbook, or needs an API \
                  token that can manage VMs",
    title: "defib.yaml lists a playbook that will not run automatically",
    past_title: "defib.yaml listed a playbook that would not run automatically",
    component: Component::DefibSetup,
    failure_mode: FailureMode::UnrelatedToOtherFindings,
    severity: Severity::Risk,
    tags: &[],
    probe_kinds: &[],
    debounce_timing: DebounceTiming::IMMEDIATE,
    thresholds: &[],
    assessor: Assessor::Cluster(assess),
};

fn assess(view: &ClusterView<'_>, _finding_was_open: bool) -> RuleVerdict {
    let problems = &view.settings.disallowed_playbook_reasons;
    if problems.is_empty() { RuleVerdict::ConditionAbsent } else { RuleVerdict::raised(problems.join(". ")) }
}
