//! A network that loses some packets.
//!
//! A *link* joins a node with another node, or with its clients. It is lossy if either end retransmits, or if defib's
//! own connection attempts keep timing out briefly. A node with two lossy links is at fault. Otherwise both ends of a
//! lossy link are reported. If only the clients' links of several nodes are lossy, the fault is outside the cluster.

use std::time::Duration;

use crate::diagnosis::counter_evidence::describe_streak;
use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag};
use crate::finding::{RuleVerdict, Severity};
use crate::observation::{CounterKind, EtcdStatus, NodeName, ProbeKind};
use crate::reason::{UnknownVerdictReason, join_with_and};
use crate::state::counter_streaks::CounterStreak;
use crate::state::view::ClusterView;
use crate::time::HumanDuration;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "packet-loss",
    description: "the node keeps retransmitting 5% of its TCP segments to other nodes or to its clients (with SSH), \
                  or defib's connections to it timed out briefly 5 times in 2 minutes",
    title: "the network of {node} is losing packets",
    past_title: "the network of {node} was losing packets",
    component: Component::Network,
    failure_mode: FailureMode::ResourceExhaustedOrFaulty,
    severity: Severity::Risk,
    tags: &[RuleTag::PluralTitle(
        "the network of {node} is losing packets",
        "the network of {node} was losing packets",
    )],
    probe_kinds: &[ProbeKind::Apiserver, ProbeKind::NodeCounters],
    // Until every node has been sampled again, a faulty node looks like one lossy link.
    debounce_timing: DebounceTiming::open_after_ms(15_000),
    thresholds: &[],
    assessor: Assessor::Node(assess_node),
};

pub(crate) static OWN_NETWORK_RULE: DiagnosisRule = DiagnosisRule {
    name: "observer-packet-loss",
    description: "packets are lost between defib and several nodes, but not between the nodes",
    title: "the network between defib and the control plane is losing packets",
    past_title: "the network between defib and the control plane was losing packets",
    component: Component::DefibSetup,
    failure_mode: FailureMode::UnrelatedToOtherFindings,
    severity: Severity::Risk,
    tags: &[],
    probe_kinds: &[ProbeKind::Apiserver, ProbeKind::NodeCounters],
    debounce_timing: DebounceTiming::IMMEDIATE,
    thresholds: &[],
    assessor: Assessor::Cluster(assess_own_network),
};

const MIN_DROPOUTS: usize = 5;
const DROPOUT_WINDOW: Duration = Duration::from_secs(120);
/// The loss has ended if there was no dropout for this long.
const MAX_TIME_BETWEEN_DROPOUTS: Duration = Duration::from_secs(45);

fn retransmissions<'a>(
    view: &ClusterView<'a>,
    node: &NodeName,
) -> Result<Vec<&'a CounterStreak>, UnknownVerdictReason> {
    let finding_was_open = false;
    view.counter_streaks(node, ProbeKind::NodeCounters, CounterKind::Retransmissions, finding_was_open)
}

/// `peer` is empty for the node's clients.
fn retransmissions_to<'a>(view: &ClusterView<'a>, node: &NodeName, peer: &str) -> Option<&'a CounterStreak> {
    retransmissions(view, node).ok()?.into_iter().find(|streak| streak.latest.subject == peer)
}

/// Returns the number of recent dropouts, if they show packet loss.
fn dropout_count(view: &ClusterView<'_>, node: &NodeName) -> Option<usize> {
    let dropouts = &view.observations.node_baselines.get(node)?.dropouts;
    let count = dropouts.iter().filter(|at| view.now.duration_since(**at) < DROPOUT_WINDOW).count();
    (count >= MIN_DROPOUTS && view.now.duration_since(*dropouts.back()?) < MAX_TIME_BETWEEN_DROPOUTS).then_some(count)
}

fn has_lossy_client_link(view: &ClusterView<'_>, node: &NodeName) -> bool {
    dropout_count(view, node).is_some() || retransmissions_to(view, node, "").is_some()
}

fn lossy_peers<'a>(view: &ClusterView<'a>, node: &NodeName) -> Vec<&'a NodeName> {
    let is_lossy = |peer: &&NodeName| {
        retransmissions_to(view, node, peer).or_else(|| retransmissions_to(view, peer, node)).is_some()
    };
    view.nodes().iter().filter(is_lossy).collect()
}

fn has_two_lossy_links(view: &ClusterView<'_>, node: &NodeName) -> bool {
    lossy_peers(view, node).len() + usize::from(has_lossy_client_link(view, node)) >= 2
}

fn nodes_with_only_lossy_client_link<'a>(view: &ClusterView<'a>) -> Vec<&'a NodeName> {
    view.nodes().iter().filter(|node| has_lossy_client_link(view, node) && lossy_peers(view, node).is_empty()).collect()
}

/// Without SSH access, defib's own connections are the only evidence.
fn absent_if_counters_known(view: &ClusterView<'_>, node: &NodeName) -> RuleVerdict {
    match retransmissions(view, node) {
        Err(reason) if reason.unconfigured_probe().is_none() => RuleVerdict::Unknown(reason),
        _ => RuleVerdict::ConditionAbsent,
    }
}

fn assess_node(view: &ClusterView<'_>, node: &NodeName, _finding_was_open: bool) -> RuleVerdict {
    let peers = lossy_peers(view, node);
    let is_at_fault = match peers[..] {
        [] => has_lossy_client_link(view, node) && nodes_with_only_lossy_client_link(view).len() == 1,
        [peer] => has_lossy_client_link(view, node) || !has_two_lossy_links(view, peer),
        _ => true,
    };
    if !is_at_fault {
        return absent_if_counters_known(view, node);
    }
    let own = retransmissions(view, node).unwrap_or_default();
    let mut clauses = Vec::new();
    if !own.is_empty() {
        let shares = Vec::from_iter(own.iter().map(|streak| describe_streak(streak)));
        clauses.push(format!("{node} retransmits {}", join_with_and(&shares)));
    }
    let inbound = peers.iter().filter(|peer| own.iter().all(|streak| streak.latest.subject != ***peer));
    let inbound = inbound.filter_map(|peer| Some((peer, retransmissions_to(view, peer, node)?)));
    clauses.extend(inbound.map(|(peer, streak)| format!("{peer} retransmits {}", describe_streak(streak))));
    clauses.extend(dropout_count(view, node).map(|count| {
        format!("defib's connections timed out briefly {count} times in the last {}", HumanDuration(DROPOUT_WINDOW))
    }));
    let first_seen_at = own.iter().map(|streak| streak.first_seen_at).min().unwrap_or(view.now);
    let is_leader = view.node_probe_data::<EtcdStatus>(node).is_ok_and(|status| status.leader_id == status.member_id);
    RuleVerdict::raised_if_any(clauses)
        .with_time_since_onset(view.now.duration_since(first_seen_at))
        .with_onset_uncertainty(ProbeKind::NodeCounters.interval())
        .mark_severe_if(true)
        .mark_etcd_leader_fault_if(is_leader)
}

fn assess_own_network(view: &ClusterView<'_>, _finding_was_open: bool) -> RuleVerdict {
    let nodes = nodes_with_only_lossy_client_link(view);
    if nodes.len() >= 2 {
        let nodes = join_with_and(&nodes);
        RuleVerdict::raised(format!("packets are lost on the way to {nodes}, but no loss is seen between the nodes"))
    } else if view.is_first_look() {
        RuleVerdict::Unknown(UnknownVerdictReason::SingleSample(ProbeKind::Apiserver))
    } else {
        RuleVerdict::ConditionAbsent
    }
}
