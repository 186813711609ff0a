//! The bucket lacks the newest backup, or old backups cannot be deleted from it.

use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag};
use crate::finding::{RuleVerdict, Severity};
use crate::observation::ProbeKind;
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "backup-upload-failed",
    description: "the last attempt to copy an etcd backup to the bucket, or to delete an old one, failed. Checked \
                  only if `snapshots` has `s3`",
    title: "defib cannot update the bucket of etcd backups",
    past_title: "defib could not update the bucket of etcd backups",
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
    match view.etcd_snapshot_status() {
        Err(reason) => RuleVerdict::Unknown(reason),
        Ok(snapshots) => snapshots.upload_error.clone().map_or(RuleVerdict::ConditionAbsent, RuleVerdict::raised),
    }
}
