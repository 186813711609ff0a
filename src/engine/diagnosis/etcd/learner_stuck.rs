//! A member that was added as a learner and never became a voter: it replicates, but has no vote.
//!
//! Talos adds members as learners and promotes them within a minute or two. After ten minutes a learner is stuck.
//! A learner serves no client, so the API server beside it cannot work.

use std::time::Duration;

use super::etcd_service;
use super::voter_state::proof_etcd_is_not_running;
use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag};
use crate::finding::{RuleVerdict, Severity};
use crate::observation::{EtcdMembers, EtcdStatus, NodeName, ProbeKind, ServiceState};
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "etcd-learner-stuck",
    description: "an etcd member has been a learner for 10 minutes. A learner does not vote or count toward quorum",
    title: "etcd on {node} is stuck as a learner",
    past_title: "etcd on {node} was stuck as a learner",
    component: Component::EtcdMembership,
    failure_mode: FailureMode::Unavailable,
    severity: Severity::Risk,
    tags: &[
        RuleTag::NormalFor(Duration::from_secs(120)),
        RuleTag::PluralTitle(
            "the etcd members on {node} are stuck as learners",
            "the etcd members on {node} were stuck as learners",
        ),
    ],
    probe_kinds: &[ProbeKind::EtcdStatus, ProbeKind::EtcdMembers],
    debounce_timing: DebounceTiming::open_after_ms(600_000).close_after_ms(1_000),
    thresholds: &[],
    assessor: Assessor::Node(assess),
};

fn assess(view: &ClusterView<'_>, node: &NodeName, _finding_was_open: bool) -> RuleVerdict {
    match view.node_probe_data::<EtcdStatus>(node) {
        Err(_) if stale_learner_blocks_join(view, node) => RuleVerdict::raised(format!(
            "{node} was added as a learner, but its etcd is not running, so Talos cannot finish the join"
        )),
        // A learner that has exited has its own finding.
        Err(_) if proof_etcd_is_not_running(view, node).is_some() => RuleVerdict::ConditionAbsent,
        Err(reason) => RuleVerdict::Unknown(reason),
        Ok(status) if status.is_learner => {
            let lag = highest_raft_index(view).saturating_sub(status.raft_applied_index);
            RuleVerdict::raised(match lag {
                0 => "the learner has caught up but has not been promoted".to_owned(),
                1 => "the learner is 1 raft entry behind".to_owned(),
                _ => format!("the learner is {lag} raft entries behind"),
            })
        }
        Ok(_) => RuleVerdict::ConditionAbsent,
    }
}

/// Whether this node's etcd service is preparing while all other nodes are voters. A listed learner is then left over
/// from this node's earlier attempt, and etcd rejects a second member at its address.
fn stale_learner_blocks_join(view: &ClusterView<'_>, node: &NodeName) -> bool {
    let etcd = etcd_service(view, node);
    let peers = || view.etcd_nodes().filter(|peer| *peer != node);
    let lists_learner = |peer| {
        view.node_probe_data::<EtcdMembers>(peer).is_ok_and(|list| list.members.iter().any(|member| member.is_learner))
    };
    etcd.is_some_and(|etcd| etcd.state == ServiceState::Preparing)
        && peers().all(|peer| view.node_probe_data::<EtcdStatus>(peer).is_ok_and(|status| !status.is_learner))
        && peers().any(lists_learner)
}

fn highest_raft_index(view: &ClusterView<'_>) -> u64 {
    view.etcd_statuses().map(|status| status.raft_index).max().unwrap_or(0)
}
