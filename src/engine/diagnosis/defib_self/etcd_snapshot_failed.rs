//! The last scheduled snapshot of etcd failed. The next one may fail, too.

use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode};
use crate::finding::{RuleVerdict, Severity};
use crate::observation::ProbeKind;
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "backup-failed",
    description: "the last scheduled etcd snapshot could not be taken or saved. Checked only if `snapshots` is \
                  configured",
    title: "the last etcd snapshot failed",
    past_title: "the last etcd snapshot failed",
    component: Component::DefibSetup,
    failure_mode: FailureMode::UnrelatedToOtherFindings,
    severity: Severity::Risk,
    tags: &[],
    probe_kinds: &[ProbeKind::Snapshots],
    debounce_timing: DebounceTiming::IMMEDIATE,
    thresholds: &[],
    assessor: Assessor::Cluster(assess),
};

fn assess(view: &ClusterView<'_>, _finding_was_open: bool) -> RuleVerdict {
    match view.etcd_snapshot_status() {
        Err(reason) => RuleVerdict::Unknown(reason),
        Ok(snapshots) => match &snapshots.last_error {
            Some(error) => RuleVerdict::raised(error.clone()),
            None => RuleVerdict::ConditionAbsent,
        },
    }
}
