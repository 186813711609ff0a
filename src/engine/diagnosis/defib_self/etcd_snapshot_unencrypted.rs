//! The bucket receives no backups, because they would reveal every Secret.

use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag};
use crate::finding::{RuleVerdict, Severity};
use crate::observation::ProbeKind;
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "backup-unencrypted",
    description: "`s3` is set without `encrypt-to` or `unencrypted: allow`",
    title: "etcd backups are not uploaded because they are not encrypted",
    past_title: "etcd backups were not uploaded because they were not encrypted",
    component: Component::DefibSetup,
    failure_mode: FailureMode::UnrelatedToOtherFindings,
    severity: Severity::Risk,
    tags: &[RuleTag::WarnsAllReceiversOnce],
    probe_kinds: &[ProbeKind::Snapshots],
    debounce_timing: DebounceTiming::IMMEDIATE,
    thresholds: &[],
    assessor: Assessor::Cluster(assess),
};

fn assess(view: &ClusterView<'_>, _finding_was_open: bool) -> RuleVerdict {
    match view.etcd_snapshot_status() {
        Err(reason) => RuleVerdict::Unknown(reason),
        Ok(snapshots) if snapshots.is_upload_withheld => RuleVerdict::raised(
            "the bucket would receive every Secret in plain text, so new backups stay on defib's host".to_owned(),
        ),
        Ok(_) => RuleVerdict::ConditionAbsent,
    }
}
