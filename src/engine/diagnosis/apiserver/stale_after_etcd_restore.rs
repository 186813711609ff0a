//! An API server that kept running while etcd was restored. Its caches hold data that etcd no longer has, and
//! controllers fail on every write while all health checks pass (kubernetes/kubernetes 95958).
//!
//! A restore is detected by a lower raft index or a different cluster ID on most members.

use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag};
use crate::finding::{RuleVerdict, Severity};
use crate::observation::{APISERVER_POD_NAME, EtcdStatus, NodeName, ProbeKind};
use crate::state::view::ClusterView;
use crate::time::HumanDuration;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "apiserver-older-than-etcd",
    description: "etcd was rolled back on most members (for example by a snapshot restore), and this API server has \
                  not restarted since",
    title: "the API server on {node} has a stale cache because etcd was rolled back",
    past_title: "the API server on {node} had a stale cache because etcd was rolled back",
    component: Component::Apiserver,
    failure_mode: FailureMode::UnrelatedToOtherFindings,
    severity: Severity::Risk,
    tags: &[
        RuleTag::Label("stale cache"),
        RuleTag::PluralTitle(
            "the API servers on {node} have stale caches because etcd was rolled back",
            "the API servers on {node} had stale caches because etcd was rolled back",
        ),
    ],
    probe_kinds: &[ProbeKind::EtcdStatus, ProbeKind::Apiserver],
    debounce_timing: DebounceTiming::open_after_ms(10_000),
    thresholds: &[],
    assessor: Assessor::Node(assess),
};

fn assess(view: &ClusterView<'_>, node: &NodeName, _finding_was_open: bool) -> RuleVerdict {
    let probe_history = &view.observations.probe_history;
    let membership = &view.observations.etcd_membership;
    let rolled_back: Vec<_> = view
        .etcd_nodes()
        .filter_map(|member| Some((member, membership.last_report_before_rollback(member)?)))
        .collect();
    if rolled_back.len() * 2 <= view.etcd_nodes().count() {
        return match view.node_probe_data::<EtcdStatus>(node) {
            Ok(_) => RuleVerdict::ConditionAbsent,
            Err(reason) => RuleVerdict::Unknown(reason),
        };
    }
    let (first_member, (before_rollback, detected_at)) = &rolled_back[0];
    let port_closed_since_report = view
        .observations
        .apiserver_failures
        .get(node)
        .is_some_and(|failure| failure.port_closed_at >= Some(before_rollback.reported_at));
    if port_closed_since_report
        || probe_history.static_pod_starts_since(node, APISERVER_POD_NAME, before_rollback.reported_at).next().is_some()
    {
        return RuleVerdict::ConditionAbsent;
    }
    let rollback_age = view.now.duration_since(*detected_at);
    let index = membership.last_member_status(first_member).map_or(0, |status| status.raft_index);
    RuleVerdict::raised(format!(
        "defib detected an etcd rollback {} ago (the raft index dropped from {} to {index})",
        HumanDuration(rollback_age),
        before_rollback.raft_index
    ))
    .with_time_since_onset(rollback_age)
}
