//! An even number of voters: the extra voter can fail too, but adds no failure tolerance.
//!
//! Four voters need three for quorum, so they survive the loss of one, as three voters do (etcd's FAQ, "why an odd
//! number"). defib uses the member list that etcd reports, which may contain a voter that is not in defib.yaml.

use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode};
use crate::finding::{RuleVerdict, Severity};
use crate::observation::{EtcdMembers, ProbeKind};
use crate::reason::{UnknownVerdictReason, reason};
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "etcd-even-voters",
    description: "etcd has an even number of voting members, which tolerates no more failures than a cluster with \
                  one member fewer",
    title: "etcd has an even number of members",
    past_title: "etcd had an even number of members",
    component: Component::EtcdPeers,
    failure_mode: FailureMode::UnrelatedToOtherFindings,
    severity: Severity::Advice,
    tags: &[],
    probe_kinds: &[ProbeKind::EtcdMembers],
    debounce_timing: DebounceTiming::open_after_ms(60_000).close_after_ms(10_000),
    thresholds: &[],
    assessor: Assessor::Cluster(assess),
};

fn assess(view: &ClusterView<'_>, _finding_was_open: bool) -> RuleVerdict {
    let Some(members) = view.etcd_nodes().find_map(|node| view.node_probe_data::<EtcdMembers>(node).ok()) else {
        let reason = view.etcd_nodes().next().map(|node| view.missing_data_reason(node, ProbeKind::EtcdMembers));
        return RuleVerdict::Unknown(reason.unwrap_or(UnknownVerdictReason::NotConfigured(ProbeKind::EtcdMembers)));
    };
    if members.members.iter().any(|member| member.is_learner) {
        // A learner becomes a voter within minutes. If it does not, that is a finding of its own.
        return RuleVerdict::ConditionAbsent;
    }
    let voters = members.members.len();
    if voters == 0 {
        return RuleVerdict::Unknown(UnknownVerdictReason::MissingData(
            ProbeKind::EtcdMembers,
            reason!("the etcd member list has no voting members"),
        ));
    }
    if voters % 2 == 1 {
        return RuleVerdict::ConditionAbsent;
    }
    let failures = voters / 2 - 1;
    let plural = if failures == 1 { "" } else { "s" };
    RuleVerdict::raised(format!(
        "etcd has {voters} voting members and tolerates {failures} failure{plural}, the same as a {}-member cluster",
        voters - 1
    ))
}
