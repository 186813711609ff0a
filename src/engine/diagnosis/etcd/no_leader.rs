//! Every responding etcd voter reports that it has no leader. A voter whose response defib cannot read may still have a
//! leader, or be the leader.

use super::voter_state;
use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, OutageImpact, RuleTag};
use crate::finding::{RuleVerdict, Severity};
use crate::observation::ProbeKind;
use crate::reason::reason;
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "etcd-no-leader",
    description: "all responding etcd members report that they have no leader. All writes fail. Running pods are not \
                  affected",
    title: "etcd has no leader",
    past_title: "etcd had no leader",
    component: Component::EtcdQuorum,
    failure_mode: FailureMode::Unresponsive,
    severity: Severity::Outage,
    tags: &[RuleTag::Outage(OutageImpact::NoEtcdWrites, "etcd has no leader")],
    probe_kinds: &[ProbeKind::EtcdStatus],
    // An election takes one to two election timeouts of 1 s.
    debounce_timing: DebounceTiming::open_after_ms(2_500).close_after_ms(1_000),
    thresholds: &[],
    assessor: Assessor::Cluster(assess),
};

fn assess(view: &ClusterView<'_>, _finding_was_open: bool) -> RuleVerdict {
    let voters = || view.etcd_statuses().filter(|status| !status.is_learner);
    let responding = voters().count();
    let unknown_reason = || voter_state::unknown_quorum_reason(view);
    if responding == 0 {
        return RuleVerdict::Unknown(
            unknown_reason().unwrap_or_else(|| reason!("no etcd member is responding").into()),
        );
    }
    if voters().any(|status| status.leader_id != 0) {
        return RuleVerdict::ConditionAbsent;
    }
    if let Some(reason) = unknown_reason() {
        return RuleVerdict::Unknown(reason);
    }
    let term = voters().map(|status| status.raft_term).max().unwrap_or(0);
    RuleVerdict::raised(format!("every responding member reports leader ID 0 (raft term {term})"))
}
