//! The VIP is on a node that the other etcd members can reach, but defib cannot.
//!
//! The node is up, so it correctly keeps the VIP, and other clients may still reach it.

use std::time::Duration;

use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag};
use crate::finding::{RuleVerdict, Severity};
use crate::observation::{NodeName, ProbeKind};
use crate::state::view::{ClusterView, ProbeLookup};
use crate::time::MonotonicTime;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "vip-hidden",
    description: "defib cannot reach the VIP or the node that holds it, but the other etcd members still receive \
                  traffic from that node. The network path between defib and the node is down. Other clients may \
                  still reach the Kubernetes API",
    title: "defib cannot reach the VIP, although the node that holds it is up",
    past_title: "defib could not reach the VIP, although the node that held it was up",
    component: Component::Vip,
    failure_mode: FailureMode::SymptomOfOtherFault,
    severity: Severity::Risk,
    tags: &[RuleTag::Label("unreachable"), RuleTag::AboutDefib, RuleTag::MakesDefibBypassVip],
    probe_kinds: &[ProbeKind::Vip, ProbeKind::EtcdStatus, ProbeKind::EtcdReadLinearizable],
    debounce_timing: DebounceTiming::open_after_ms(1_000).close_after_ms(1_000),
    thresholds: &[],
    assessor: Assessor::Cluster(assess),
};

/// A slower read may have waited for the election of another leader.
const MAX_READ_LATENCY_WITHOUT_ELECTION: Duration = Duration::from_millis(500);

fn assess(view: &ClusterView<'_>, _finding_was_open: bool) -> RuleVerdict {
    let Some((holder, peer)) = unreachable_holder_and_connected_peer(view) else { return RuleVerdict::ConditionAbsent };
    RuleVerdict::raised(format!(
        "defib gets no response from {holder}, but etcd on {peer} still receives traffic from that node"
    ))
}

/// Returns the last VIP holder and since when it has been unresponsive, if nothing responds at the VIP either.
pub(crate) fn unresponsive_vip_holder<'a>(view: &ClusterView<'a>) -> Option<(&'a NodeName, MonotonicTime)> {
    let holder = view.observations.probe_history.last_known_vip_holder()?;
    let since = view.observations.etcd_member_liveness.get(holder).machine_unreachable_since?;
    let is_unreachable = |lookup: ProbeLookup<'_>| lookup.failure().is_some_and(|failure| !failure.proves_machine_up());
    let vip = view.lookup_vip_probe();
    let apiserver = view.lookup_node_probe(holder, ProbeKind::Apiserver);
    if is_unreachable(vip) && is_unreachable(apiserver) { Some((holder, since)) } else { None }
}

/// Returns the unresponsive VIP holder and a peer whose etcd member is still in contact with it. Either the holder is
/// the etcd leader and the peer has served a linearizable read, or the peer still receives the holder's messages.
pub(super) fn unreachable_holder_and_connected_peer<'a>(
    view: &ClusterView<'a>,
) -> Option<(&'a NodeName, &'a NodeName)> {
    let (holder, since) = unresponsive_vip_holder(view)?;
    let holder_member_id = view.observations.etcd_membership.member_id(holder)?;
    let is_holder_leader = view.etcd_statuses().all(|status| status.leader_id == holder_member_id);
    let is_in_contact = |peer: &&NodeName| {
        let ProbeLookup::Fresh(read) = view.lookup_node_probe(peer, ProbeKind::EtcdReadLinearizable) else {
            return false;
        };
        let read_served_under_holder = is_holder_leader
            && read.sent_at >= since
            && read.finished_at.duration_since(read.sent_at) < MAX_READ_LATENCY_WITHOUT_ELECTION;
        view.etcd_serves_linearizable_reads(peer)
            && (read_served_under_holder
                || view.etcd_metrics_window(peer).is_ok()
                    && view.observations.probe_history.has_peer_traffic_from(peer, holder_member_id, since))
    };
    Some((holder, view.nodes().iter().filter(|peer| *peer != holder).find(is_in_contact)?))
}
