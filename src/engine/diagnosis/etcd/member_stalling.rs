//! A member whose reads time out again soon after they recovered, although it never lost its leader.
//!
//! Large range requests queue up in this way (Obmondo/KubeAid 249). A single period of timeouts looks like a blocked
//! peer port and is reported as `etcd-member-cut-off`. A blocked port does not open and close by itself, and a member
//! whose link fails in both directions loses its leader. No playbook handles this finding, because a restart moves the
//! load to the other members.

use super::member_partitioned;
use super::voter_state::{EtcdVoterState, voter_state};
use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag};
use crate::finding::{NodeImpact, RuleVerdict, Severity};
use crate::observation::NodeName;
use crate::state::view::ClusterView;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "etcd-member-stalling",
    description: "linearizable reads through this member time out again within 2 minutes of recovering, although it \
                  never lost its leader and the rest of the etcd cluster is healthy. Common causes are large range \
                  requests and a slow disk. Uses the `opens-after` of etcd-member-cut-off by default",
    title: "etcd on {node} stalls repeatedly",
    past_title: "etcd on {node} stalled repeatedly",
    component: Component::EtcdMember,
    failure_mode: FailureMode::Unresponsive,
    severity: Severity::Degraded(NodeImpact::ReducesRedundancy),
    tags: &[RuleTag::MayFlap, RuleTag::InheritsOpeningDelay(member_partitioned::RULE.name)],
    probe_kinds: member_partitioned::RULE.probe_kinds,
    // If a stall becomes permanent, `etcd-member-cut-off` opens before this finding closes.
    debounce_timing: member_partitioned::RULE.debounce_timing.close_after_ms(7_000),
    thresholds: &[],
    assessor: Assessor::Node(assess),
};

fn assess(view: &ClusterView<'_>, node: &NodeName, finding_was_open: bool) -> RuleVerdict {
    match member_partitioned::assess_member_out_of_quorum(view, node, finding_was_open) {
        RuleVerdict::Raised(_) if !has_recurring_read_timeouts(view, node) => RuleVerdict::ConditionAbsent,
        verdict => verdict,
    }
}

pub(super) fn has_recurring_read_timeouts(view: &ClusterView<'_>, node: &NodeName) -> bool {
    view.observations.etcd_member_liveness.get(node).read_stalls.is_recurring(view.now)
        && voter_state(view, node) == EtcdVoterState::ReadsTimeOut
}
