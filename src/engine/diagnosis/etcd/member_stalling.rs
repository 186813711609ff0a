//! A member whose reads time out again soon after they recovered, although it never lost its leader.
//!
//! Large range requests queue up in this way (Obmondo/KubeAid 249). A single period of timeouts looks like a blocked
//! peer port and is reported as `etcd-member-cut-off`. A blocked port does not open and close by itself, and a member
//! whose link fails in both directions loses its leader. No playbook handles this finding, because a restart moves the
//! load to the other members.

use super::member_partitioned;
use super::voter_state::{EtcdVoterState, voter_state};
use crate::diagnosis::kubeadm_steps::READ_ETCD_LOG_STEP;
use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag};
use crate::finding::{NodeImpact, RuleVerdict, Severity};
use crate::observation::NodeName;
use crate::state::view::ClusterView;

const SLOW_REQUESTS_STEP: &str = "If the etcd logs show \"apply request took too long\", stop or throttle the client \
    that sends those requests. Otherwise, check the disk, CPU and peer network of {node}. A restart does not help.";

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "etcd-member-stalling",
    description: "linearizable reads through this member time out again within 2 minutes of recovering, although it \
                  never lost its leader and the rest of the etcd cluster is healthy. Common causes are large range \
                  requests and a slow disk. Uses the `opens-after` of etcd-member-cut-off by default",
    title: "etcd on {node} stalls repeatedly",
    troubleshooting_steps: &["Check the etcd logs on {node}: `talosctl -n {address} logs etcd`.", SLOW_REQUESTS_STEP],
    kubeadm_steps_override: &[READ_ETCD_LOG_STEP, SLOW_REQUESTS_STEP],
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
