//! The newest backup is intact, but a restore from it would not bring back the cluster.

use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag};
use crate::finding::{RuleVerdict, Severity};
use crate::observation::{BackupVerdict, ProbeKind};
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "backup-suspect",
    description: "the newest etcd backup is empty, has lost more than a third of its objects, Secrets, namespaces \
                  or nodes, or is of another cluster than the last good backup. Checked only if `snapshots` is \
                  configured",
    title: "the newest etcd backup lacks data",
    past_title: "an etcd backup lacked data",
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
        Ok(snapshots) => match snapshots.newest_verdict {
            None | Some(BackupVerdict::Good) => RuleVerdict::ConditionAbsent,
            Some(verdict) => RuleVerdict::raised(format!("the newest etcd backup {verdict}")),
        },
    }
}
