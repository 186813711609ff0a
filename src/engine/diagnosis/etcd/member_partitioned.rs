//! A member that takes no part in quorum while the others have quorum: its peers do not reach it, or it does not reach
//! them.
//!
//! The cause is a network partition, a firewall on port 2380 or a rejected peer certificate. The member responds to
//! defib, so all its other probes look healthy. The API server on its node uses only this member and fails with it. If
//! only the member's own port 2380 is closed, its status names the right leader indefinitely without any error, and
//! linearizable reads through it time out (measured with etcd 3.6.16). No playbook handles this finding, because no
//! restart opens a port.

use super::member_stalling::has_recurring_read_timeouts;
use super::voter_state::{EtcdVoterState, voter_state};
use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag};
use crate::finding::{NodeImpact, RuleVerdict, Severity};
use crate::observation::{NodeName, ProbeKind};
use crate::reason::{join_with_and, reason};
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "etcd-member-cut-off",
    description: "this member responds to defib but does not participate in quorum, while the rest of the etcd \
                  cluster is healthy. Port 2380 is blocked or a peer certificate is rejected. The API server on this \
                  node also fails",
    title: "etcd on {node} is partitioned from its peers",
    past_title: "etcd on {node} was partitioned from its peers",
    component: Component::EtcdMember,
    failure_mode: FailureMode::Unresponsive,
    severity: Severity::Degraded(NodeImpact::ReducesRedundancy),
    tags: &[RuleTag::Label("partitioned")],
    probe_kinds: &[ProbeKind::EtcdReadLinearizable, ProbeKind::EtcdStatus, ProbeKind::NodeServices],
    // An election takes up to two election timeouts of 1 s, and a read that began in it another 2.5 s.
    debounce_timing: DebounceTiming::open_after_ms(5_000).close_after_ms(1_000),
    thresholds: &[],
    assessor: Assessor::Node(assess),
};

fn assess(view: &ClusterView<'_>, node: &NodeName, finding_was_open: bool) -> RuleVerdict {
    if has_recurring_read_timeouts(view, node) {
        return RuleVerdict::ConditionAbsent;
    }
    assess_member_out_of_quorum(view, node, finding_was_open)
}

/// Raises the finding if the member responds but serves no linearizable reads, while another member does.
pub(super) fn assess_member_out_of_quorum(
    view: &ClusterView<'_>,
    node: &NodeName,
    finding_was_open: bool,
) -> RuleVerdict {
    if view.is_etcd_learner(node) {
        return RuleVerdict::ConditionAbsent;
    }
    let symptom = match voter_state(view, node) {
        EtcdVoterState::NoLeader(term) => format!("etcd on {node} has no leader (raft term {term})"),
        EtcdVoterState::ReadsTimeOut => format!("reads from etcd on {node} time out"),
        EtcdVoterState::Unknown(reason) => return RuleVerdict::Unknown(reason),
        // Each has a finding of its own.
        EtcdVoterState::Serving
        | EtcdVoterState::Starting
        | EtcdVoterState::ProcessAbsent(_)
        | EtcdVoterState::Unresponsive => return RuleVerdict::ConditionAbsent,
    };
    let serving: Vec<&str> = view.serving_etcd_nodes().map(NodeName::as_str).collect();
    match serving.as_slice() {
        [] if finding_was_open => {
            RuleVerdict::Unknown(reason!("no other etcd member is serving requests either").into())
        }
        [] => RuleVerdict::ConditionAbsent,
        serving => RuleVerdict::raised(format!(
            "{symptom}, but etcd is healthy on {} ({} of {} voting members; quorum requires {})",
            join_with_and(serving),
            serving.len(),
            view.voter_count(),
            view.quorum_size()
        )),
    }
}
