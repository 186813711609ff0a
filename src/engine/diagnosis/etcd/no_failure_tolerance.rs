//! etcd has quorum, but no member to spare: if one more fails, the Kubernetes API fails, too.
//!
//! A voter works if a linearizable read through it succeeds or it reports a leader. It is missing if it is
//! unresponsive, reports no leader or is not running. It is unknown if defib cannot read its response. A voter that has
//! lost contact with its peers still reports a leader for seconds, and indefinitely if only inbound traffic is blocked.
//! So it is also missing if reads through it time out while reads through another voter succeed. A cluster of one or
//! two voters can never spare one, so this rule reports nothing there. Modeled on etcd's mixin `etcdMembersDown`,
//! which takes 20 minutes.

use super::reports_etcd_leader;
use super::voter_state::{EtcdVoterState, voter_state};
use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag};
use crate::finding::{RuleVerdict, Severity};
use crate::observation::{NodeName, NodeServices, ProbeKind};
use crate::reason::reason;
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "etcd-quorum-thin",
    description: "etcd has only the minimum number of healthy members for quorum. If one more member fails, the \
                  Kubernetes API goes down",
    title: "etcd has no failure tolerance left",
    past_title: "etcd had no failure tolerance left",
    component: Component::EtcdRedundancy,
    failure_mode: FailureMode::SymptomOfOtherFault,
    severity: Severity::Risk,
    tags: &[RuleTag::Label("quorum at risk")],
    probe_kinds: &[ProbeKind::EtcdReadLinearizable, ProbeKind::EtcdStatus, ProbeKind::EtcdMembers],
    debounce_timing: DebounceTiming::open_after_ms(5_000).close_after_ms(5_000),
    thresholds: &[],
    assessor: Assessor::Cluster(assess),
};

const MIN_VOTERS: usize = 3;

fn assess(view: &ClusterView<'_>, _finding_was_open: bool) -> RuleVerdict {
    let voters = view.voter_count();
    let quorum = view.quorum_size();
    if voters < MIN_VOTERS {
        return RuleVerdict::ConditionAbsent;
    }
    let any_serving = view.is_any_etcd_member_serving();
    let is_partitioned = |node: &NodeName| any_serving && voter_state(view, node).is_out_of_quorum();
    let serves = |node: &NodeName| {
        view.etcd_serves_linearizable_reads(node) || reports_etcd_leader(view, node) && !is_partitioned(node)
    };
    // If Talos itself does not answer, that says nothing about etcd.
    let talos_unresponsive = |node: &NodeName| {
        view.lookup_node_probe(node, ProbeKind::EtcdStatus).is_via_talos()
            && view.node_probe_data::<NodeServices>(node).is_err()
    };
    let is_missing = |node: &NodeName| match voter_state(view, node) {
        EtcdVoterState::Unresponsive => !talos_unresponsive(node),
        state => state.is_out_of_quorum(),
    };
    let (serving, not_serving): (Vec<_>, Vec<_>) = view.etcd_voter_nodes().partition(|node| serves(node));
    let (missing, unknown): (Vec<_>, Vec<_>) = not_serving.into_iter().partition(|node| is_missing(node));
    let names = |nodes: &[&NodeName]| nodes.iter().map(|node| node.as_str()).collect::<Vec<_>>().join(", ");
    if serving.len() > quorum {
        RuleVerdict::ConditionAbsent
    } else if !unknown.is_empty() {
        RuleVerdict::Unknown(
            reason!("defib cannot determine whether etcd is healthy on {nodes}", nodes = names(&unknown)).into(),
        )
    } else if serving.len() == quorum {
        let mut unavailable: Vec<String> = missing.into_iter().cloned().collect();
        // A node that is being replaced is also listed as a new member without a name. Do not count it twice.
        let other_count = (voters - quorum).saturating_sub(unavailable.len());
        let mut others = view.voters_missing_from_config();
        others.sort_by_key(|member| member.name.is_empty());
        unavailable.extend(others.iter().take(other_count).map(|member| match member.name.as_str() {
            "" => format!("unstarted member {:x}", member.id),
            name => format!("unmonitored member {name}"),
        }));
        RuleVerdict::raised(format!(
            "only {quorum} of {voters} etcd members are healthy ({} unavailable); quorum requires {quorum}",
            unavailable.join(", ")
        ))
    } else {
        // Less than a quorum has a finding of its own.
        RuleVerdict::ConditionAbsent
    }
}
