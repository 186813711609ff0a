//! A stored backup cannot be relied on. defib neither counts nor deletes it, so an operator must.

use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag};
use crate::finding::{RuleVerdict, Severity};
use crate::observation::ProbeKind;
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "backup-unusable",
    description: "a local etcd backup fails its checksum, or is dated in the future",
    title: "a stored etcd backup is damaged or has a wrong date",
    past_title: "a stored etcd backup was damaged or had a wrong date",
    component: Component::DefibSetup,
    failure_mode: FailureMode::UnrelatedToOtherFindings,
    severity: Severity::Risk,
    tags: &[RuleTag::HasDeadline],
    probe_kinds: &[ProbeKind::Snapshots],
    debounce_timing: DebounceTiming::IMMEDIATE,
    thresholds: &[],
    assessor: Assessor::Cluster(assess),
};

fn assess(view: &ClusterView<'_>, _finding_was_open: bool) -> RuleVerdict {
    let snapshots = match view.etcd_snapshot_status() {
        Ok(snapshots) => snapshots,
        Err(reason) => return RuleVerdict::Unknown(reason),
    };
    let damaged = snapshots.damaged_files.iter().map(|file| format!("{file} is damaged"));
    let future = snapshots.future_files.iter().map(|file| format!("{file} is dated in the future"));
    let problems = Vec::from_iter(damaged.chain(future));
    if problems.is_empty() { RuleVerdict::ConditionAbsent } else { RuleVerdict::raised(problems.join("; ")) }
}
