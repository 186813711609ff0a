//! etcd has no majority: nothing can be written, and no linearizable read succeeds.
//!
//! A successful read at one voter proves quorum. A failed read proves nothing, because a probe times out long before
//! the server's own 7 s. So defib probes all voters and relies only on what etcd and its machines report. Quorum is
//! lost if so many voters have no leader, time out on reads while responding, or are not running, that the rest are too
//! few. It is also lost if one voter reports such a failure and all others are unresponsive. A voter whose response
//! defib cannot read may still be serving. If the minority that responds reports no leader, defib does not wait for the
//! reads to time out.

use super::voter_state::{
    EtcdVoterState, VoterTally, is_in_use_but_hidden_from_defib, leaderless_minority_size, proof_etcd_is_not_running,
    tally_voters, voter_state,
};
use crate::diagnosis::apiserver::{apiserver_failed_etcd_check, is_vip_ready};
use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, OutageImpact, RuleTag};
use crate::finding::{RuleVerdict, Severity};
use crate::observation::{NodeName, ProbeKind};
use crate::reason::reason;
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "etcd-quorum-lost",
    description: "too few etcd members are healthy to form a quorum. All writes fail. Running pods are not affected",
    title: "etcd has lost quorum",
    past_title: "etcd lost quorum",
    component: Component::EtcdQuorum,
    failure_mode: FailureMode::Unresponsive,
    severity: Severity::Outage,
    tags: &[RuleTag::QuorumLost, RuleTag::Outage(OutageImpact::NoEtcdWrites, "etcd has lost quorum"), RuleTag::MayFlap],
    probe_kinds: &[ProbeKind::EtcdReadLinearizable, ProbeKind::EtcdStatus, ProbeKind::NodeServices],
    debounce_timing: DebounceTiming::open_after_ms(1_000),
    thresholds: &[],
    assessor: Assessor::Cluster(assess),
};

fn assess(view: &ClusterView<'_>, finding_was_open: bool) -> RuleVerdict {
    let Some(VoterTally { responding_voters, unknown_reason, has_too_few_for_quorum, .. }) = tally_voters(view) else {
        // A voter's last read succeeded, but its next one may be about to time out.
        return match leaderless_minority_size(view) {
            Some(responding_voters) => RuleVerdict::raised(describe_missing(view, responding_voters)),
            None => RuleVerdict::ConditionAbsent,
        };
    };
    let is_listening =
        |node: &&NodeName| view.lookup_node_probe(node, ProbeKind::EtcdStatus).is_port_open_without_credential();
    let is_ready_with_listening_member = |node: &NodeName| {
        view.is_apiserver_ready(node) && view.etcd_nodes_used_by(node).any(|member| is_listening(&member))
    };
    if responding_voters == 0 && (finding_was_open || has_too_few_for_quorum) && has_quorum_behind_firewall(view) {
        return RuleVerdict::ConditionAbsent;
    }
    let listening_voters = view.etcd_nodes().filter(is_listening).count();
    // Without a credential defib has no member list. A ready API server shows that fewer members are enough.
    if has_too_few_for_quorum && view.apiserver_nodes().any(is_ready_with_listening_member) {
        return RuleVerdict::ConditionAbsent;
    }
    if has_too_few_for_quorum || is_quorum_lost_by_port_checks(view) {
        return RuleVerdict::raised(describe_missing(view, responding_voters + listening_voters));
    }
    match unknown_reason {
        // Without a credential, closed ports opened the finding, so open ports close it.
        Some(_) if finding_was_open && listening_voters >= view.quorum_size() => RuleVerdict::ConditionAbsent,
        Some(reason) => RuleVerdict::Unknown(reason),
        None if responding_voters > 0 => RuleVerdict::raised(describe_missing(view, responding_voters)),
        None => RuleVerdict::Unknown(reason!("no etcd member has reported its leader status").into()),
    }
}

/// Whether a ready API server uses a member that defib cannot reach. `/readyz` can pass without etcd, so it does not
/// count if the nodes themselves report too many members as stopped.
fn has_quorum_behind_firewall(view: &ClusterView<'_>) -> bool {
    let is_hidden =
        |node: &NodeName| is_in_use_but_hidden_from_defib(view, node) && !voter_state(view, node).is_out_of_quorum();
    let stopped = view.etcd_voter_nodes().filter(|node| proof_etcd_is_not_running(view, node).is_some()).count();
    view.voter_count().saturating_sub(stopped) >= view.quorum_size() && view.etcd_nodes().any(is_hidden)
}

/// Whether too few etcd ports are open for a quorum, and an API server confirms that etcd fails. Applies only if defib
/// has no etcd credential.
fn is_quorum_lost_by_port_checks(view: &ClusterView<'_>) -> bool {
    let may_be_up = |node: &&NodeName| {
        !matches!(voter_state(view, node), EtcdVoterState::Unresponsive | EtcdVoterState::ProcessAbsent(_))
    };
    !view.settings.enabled_probes.contains(&ProbeKind::EtcdStatus)
        && view.etcd_nodes().filter(may_be_up).count() < view.quorum_size()
        && !view.apiserver_nodes().any(|node| view.is_apiserver_ready(node))
        && !is_vip_ready(view)
        && view.apiserver_nodes().any(|node| apiserver_failed_etcd_check(view, node))
}

/// Describes how many members are missing. `responding_voters` counts the voters that respond but cannot work without
/// the others.
fn describe_missing(view: &ClusterView<'_>, responding_voters: usize) -> String {
    let voters = view.voter_count();
    let quorum = view.quorum_size();
    let verb = if responding_voters == 1 { "is" } else { "are" };
    match quorum.saturating_sub(responding_voters) {
        0 => format!("{responding_voters} of {voters} etcd members {verb} up, but all reads fail"),
        _ => format!("{responding_voters} of {voters} etcd members {verb} up; quorum requires {quorum}"),
    }
}
