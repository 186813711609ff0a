//! The state of each etcd voter with respect to quorum, and the evidence for it.
//!
//! Only these prove that etcd has no quorum: members that report no leader, members that respond but time out on
//! linearizable reads, and members whose process is gone according to their machine or API server. A refused
//! connection, a rejected certificate, a missing permission or a response that is not from etcd only say something
//! about defib's access; the member may still serve other clients. But a machine that refuses every port runs nothing,
//! as during boot, so its member counts as unresponsive.

use super::etcd_service;
use crate::diagnosis::apiserver::{apiserver_failed_etcd_check, is_vip_ready};
use crate::diagnosis::service_evidence::describe_service_fault;
use crate::observation::{
    EtcdMembers, EtcdMetrics, EtcdStatus, NodeName, NodeServices, ProbeFailure, ProbeKind, TimeoutStage, VirtualMachine,
};
use crate::reason::{UnknownVerdictReason, reason};
use crate::state::view::{ClusterView, ProbeLookup};

/// One voter's state with respect to quorum.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum EtcdVoterState {
    /// A linearizable read through the member succeeded, which proves quorum.
    Serving,
    /// Reports no leader. Contains the raft term.
    NoLeader(u64),
    /// Responds, but linearizable reads time out.
    ReadsTimeOut,
    /// Has not responded since it started, and no API server shows that etcd serves other clients.
    Starting,
    /// The process is gone, with the evidence.
    ProcessAbsent(String),
    /// Neither the member nor anything on the path to it responds, or its machine refuses every port.
    Unresponsive,
    /// Unknown, with the reason.
    Unknown(UnknownVerdictReason),
}

impl EtcdVoterState {
    /// Whether etcd or its machine reports that the member takes no part in any quorum.
    pub(crate) fn is_out_of_quorum(&self) -> bool {
        matches!(
            self,
            EtcdVoterState::NoLeader(_)
                | EtcdVoterState::ReadsTimeOut
                | EtcdVoterState::Starting
                | EtcdVoterState::ProcessAbsent(_)
        )
    }
}

/// Returns the state of the member on this node.
pub(crate) fn voter_state(view: &ClusterView<'_>, node: &NodeName) -> EtcdVoterState {
    let read_probe = ProbeKind::EtcdReadLinearizable;
    let read = view.lookup_node_probe(node, read_probe);
    if read.probe_data().is_some() {
        return EtcdVoterState::Serving;
    }
    if let Ok(status) = view.node_probe_data::<EtcdStatus>(node) {
        return match read.failure() {
            Some(ProbeFailure::Timeout(TimeoutStage::Response)) if status.leader_id != 0 => {
                EtcdVoterState::ReadsTimeOut
            }
            Some(_) if status.leader_id == 0 => EtcdVoterState::NoLeader(status.raft_term),
            // If reads are not probed, the member's own report is the only evidence.
            None if status.leader_id == 0 && matches!(read, ProbeLookup::NotConfigured) => {
                EtcdVoterState::NoLeader(status.raft_term)
            }
            _ => EtcdVoterState::Unknown(view.missing_data_reason(node, read_probe)),
        };
    }
    state_after_failed_status_probe(view, node)
}

fn state_after_failed_status_probe(view: &ClusterView<'_>, node: &NodeName) -> EtcdVoterState {
    let status_probe = ProbeKind::EtcdStatus;
    if let Some(evidence) = proof_etcd_is_not_running(view, node).or_else(|| indirect_evidence_etcd_is_down(view, node))
    {
        return EtcdVoterState::ProcessAbsent(evidence);
    }
    if is_etcd_starting_on_live_node(view, node) && !view.apiserver_nodes().any(|peer| view.is_apiserver_ready(peer)) {
        return EtcdVoterState::Starting;
    }
    let lookup = view.lookup_node_probe(node, status_probe);
    match lookup.failure() {
        Some(ProbeFailure::ConnectionRefused) if node_and_apiserver_ports_closed(view, node) => {
            EtcdVoterState::Unresponsive
        }
        Some(ProbeFailure::ConnectionRefused) => EtcdVoterState::Unknown(port_refused_reason(view, node)),
        Some(failure) if failure.is_process_unresponsive() => EtcdVoterState::Unresponsive,
        // The machine responds but this port does not, so something on the path drops the traffic.
        Some(ProbeFailure::Unreachable | ProbeFailure::Timeout(_)) if machine_responds(view, node) => {
            EtcdVoterState::Unknown(
                reason!("{why}, but the node is reachable", why = view.missing_data_reason(node, status_probe)).into(),
            )
        }
        Some(ProbeFailure::Unreachable | ProbeFailure::Timeout(_)) => EtcdVoterState::Unresponsive,
        _ => EtcdVoterState::Unknown(view.missing_data_reason(node, status_probe)),
    }
}

/// Whether the member is running and has not responded since it started. If that is unknown, it counts as waiting.
pub(crate) fn is_etcd_unresponsive_since_start(view: &ClusterView<'_>, node: &NodeName) -> bool {
    let lookup = view.lookup_node_probe(node, ProbeKind::EtcdStatus);
    if !lookup.failure().is_some_and(ProbeFailure::is_process_unresponsive)
        || proof_etcd_is_not_running(view, node).is_some()
    {
        return false;
    }
    let etcd = etcd_service(view, node);
    let has_responded = view.observations.etcd_member_liveness.get(node).has_current_process_responded
        || etcd.is_some_and(|etcd| etcd.was_healthy_since_start);
    // A starting member serves its metrics and a hung one does not. So a scrape that succeeded after the client port
    // went silent, and that shows no leader, means that the member is waiting.
    let scraped_at = view
        .observations
        .latest_observation(&view.node_probe_target(node), ProbeKind::EtcdMetrics)
        .map(|observation| observation.sent_at);
    let leaderless = view.node_probe_data::<EtcdMetrics>(node).is_ok_and(|metrics| metrics.has_leader == Some(false))
        && scraped_at >= view.observations.etcd_member_liveness.get(node).unresponsive_since;
    // An unresponsive Talos says nothing about etcd.
    (leaderless || !has_responded) && (etcd.is_some() || !lookup.is_via_talos())
}

/// Like [`is_etcd_unresponsive_since_start`], but only on a machine that is not frozen.
pub(crate) fn is_etcd_starting_on_live_node(view: &ClusterView<'_>, node: &NodeName) -> bool {
    let services = view.lookup_node_probe(node, ProbeKind::NodeServices);
    let api = view.lookup_node_probe(node, ProbeKind::Apiserver);
    is_etcd_unresponsive_since_start(view, node)
        && (services.has_target_process_responded()
            || api.has_target_process_responded()
            || api.is_connection_refused())
}

/// Returns evidence from the service list, the hypervisor or the fence agent that no etcd process runs on this node.
pub(crate) fn proof_etcd_is_not_running(view: &ClusterView<'_>, node: &NodeName) -> Option<String> {
    if let Some(etcd) = etcd_service(view, node)
        && !etcd.is_running()
    {
        return Some(describe_service_fault(etcd));
    }
    match view.node_probe_data::<VirtualMachine>(node) {
        Ok(vm) if vm.state.is_off() => Some(format!("{} reports the VM as {}", vm.host, vm.state)),
        _ => view.power_off_report(node).map(|state| format!("{} reports that the power is off", state.device)),
    }
}

/// Like [`proof_etcd_is_not_running`] for a node without a service list. Needs two weak signals: the port refuses
/// connections, and a second signal that a firewall on this port would not cause.
pub(crate) fn indirect_evidence_etcd_is_down(view: &ClusterView<'_>, node: &NodeName) -> Option<String> {
    if !view.lookup_node_probe(node, ProbeKind::EtcdStatus).is_connection_refused()
        || view.node_probe_data::<NodeServices>(node).is_ok_and(|listed| !view.uses_ssh() || listed.etcd().is_some())
        // The cluster may turn out to have no etcd at all.
        || view.is_datastore_detection_pending()
    {
        return None;
    }
    match evidence_that_member_is_gone(view, node) {
        None if view.runs_apiserver(node) && both_ports_closed(view, node) => {
            Some("the etcd and API server ports are both closed".to_owned())
        }
        None if !view.runs_apiserver(node) || view.is_etcd_service() => closed_port_on_etcd_machine(view, node),
        evidence => evidence,
    }
}

/// Returns evidence from the API server or the peers that a member with a closed port is gone.
fn evidence_that_member_is_gone(view: &ClusterView<'_>, node: &NodeName) -> Option<String> {
    if apiserver_failed_etcd_check(view, node) {
        return Some("the etcd port is closed and the local API server failed its etcd check".to_owned());
    }
    let failed_etcd_check = |peer: &&NodeName| !view.runs_etcd(peer) && apiserver_failed_etcd_check(view, peer);
    if !view.runs_apiserver(node)
        && !view.etcd_nodes().any(|peer| accepts_connections(view, peer))
        && let Some(peer) = view.apiserver_nodes().find(failed_etcd_check)
    {
        return Some(format!("the etcd port is closed and the API server on {peer} failed its etcd check"));
    }
    // k3s runs etcd and the API server in one process, so both exit together.
    let leaderless =
        |peer: &&NodeName| view.node_probe_data::<EtcdStatus>(peer).is_ok_and(|status| status.leader_id == 0);
    if view.lookup_node_probe(node, ProbeKind::Apiserver).is_connection_refused()
        && let Some(peer) = view.etcd_nodes().find(leaderless)
    {
        return Some(format!("the etcd and API server ports are both closed, and etcd on {peer} reports no leader"));
    }
    if let Some(peer) = peer_disconnected_from(view, node) {
        return Some(format!("the etcd port is closed and etcd on {peer} has lost its connection to {node}"));
    }
    view.leader_receiving_nothing_from(node)
        .map(|peer| format!("the etcd port is closed and etcd on {peer} receives no traffic from {node}"))
}

/// Returns a peer that reports no connection to the member. When a process exits, the kernel closes its connections, so
/// its peers notice at once.
fn peer_disconnected_from<'a>(view: &ClusterView<'a>, node: &NodeName) -> Option<&'a NodeName> {
    let member_id = view.observations.etcd_membership.member_id(node)?;
    let is_disconnected = |metrics: &EtcdMetrics| metrics.disconnected_peer_ids.contains(&member_id);
    view.nodes().iter().find(|peer| view.node_probe_data::<EtcdMetrics>(peer).is_ok_and(is_disconnected))
}

/// Whether the API server's port is closed too, on a node that is known to be an etcd member. This is a weak signal,
/// because a firewall on both ports looks the same. Such a firewall is likely if the VIP works although no member
/// serves defib, so the signal does not count then.
fn both_ports_closed(view: &ClusterView<'_>, node: &NodeName) -> bool {
    let vip_works_anyway = is_vip_ready(view) && !view.is_any_etcd_member_serving();
    let lists_every_node = |peer: &NodeName| {
        view.etcd_serves_linearizable_reads(peer)
            && view.node_probe_data::<EtcdMembers>(peer).is_ok_and(|list| {
                list.members.iter().filter(|member| !member.is_learner).count() >= view.etcd_nodes().count()
            })
    };
    let is_member = || {
        view.observations.etcd_member_liveness.get(node).has_ever_served_read || view.etcd_nodes().any(lists_every_node)
    };
    // Without a credential, an open etcd port on another node shows that no firewall hides that port from defib.
    let is_open = |peer| view.lookup_node_probe(peer, ProbeKind::EtcdStatus).is_port_open_without_credential();
    view.lookup_node_probe(node, ProbeKind::Apiserver).is_connection_refused()
        && (view.etcd_nodes().any(is_open) || is_member() && !vip_works_anyway)
}

/// The weakest signals, for a member on which no single API server depends: the same port is open on another etcd
/// machine, or it was open before and nothing shows that etcd still serves the API servers.
fn closed_port_on_etcd_machine(view: &ClusterView<'_>, node: &NodeName) -> Option<String> {
    if let Some(peer) = view.etcd_nodes().find(|peer| accepts_connections(view, peer)) {
        return Some(format!("the etcd port is closed on this node but open on {peer}"));
    }
    let was_open = view.observations.etcd_member_liveness.get(node).has_ever_accepted_connection;
    let is_refused = |peer| view.lookup_node_probe(peer, ProbeKind::Apiserver).is_connection_refused();
    if was_open && view.apiserver_nodes().all(is_refused) {
        return Some("the etcd port and all API server ports are closed".to_owned());
    }
    None
}

fn accepts_connections(view: &ClusterView<'_>, node: &NodeName) -> bool {
    let lookup = view.lookup_node_probe(node, ProbeKind::EtcdStatus);
    lookup.has_target_process_responded() || lookup.is_port_open_without_credential()
}

/// Whether a ready API server uses the member although defib cannot connect to it, as behind a firewall. A port that
/// has closed while others stay open does not count, because the API server may be configured to use those.
pub(super) fn is_in_use_but_hidden_from_defib(view: &ClusterView<'_>, node: &NodeName) -> bool {
    let was_reachable = view.observations.etcd_member_liveness.get(node).has_ever_accepted_connection;
    let depends_on_hidden_member = |client: &NodeName| {
        view.etcd_nodes_used_by(client).any(|member| member == node)
            && !view.etcd_nodes_used_by(client).any(|member| accepts_connections(view, member))
    };
    view.lookup_node_probe(node, ProbeKind::EtcdStatus).failure().is_some()
        && !(was_reachable && view.etcd_nodes().any(|peer| accepts_connections(view, peer)))
        && view.apiserver_nodes().any(|client| view.is_apiserver_ready(client) && depends_on_hidden_member(client))
}

/// Whether the only evidence against the member is that defib cannot reach it. It may still serve others behind a
/// broken network or a firewall.
pub(crate) fn may_be_running_but_unreachable(view: &ClusterView<'_>, node: &NodeName) -> bool {
    match voter_state(view, node) {
        EtcdVoterState::Unresponsive => true,
        EtcdVoterState::ProcessAbsent(_) => {
            proof_etcd_is_not_running(view, node).is_none() && evidence_that_member_is_gone(view, node).is_none()
        }
        _ => false,
    }
}

/// Explains why a refused connection leaves the member's state unknown.
pub(crate) fn port_refused_reason(view: &ClusterView<'_>, node: &NodeName) -> UnknownVerdictReason {
    match etcd_service(view, node) {
        _ if view.uses_ssh() => {
            reason!("the etcd port refuses connections, but the node does not report etcd as stopped").into()
        }
        Some(_) => reason!("the etcd port refuses connections, but Talos reports the etcd service as running").into(),
        None => {
            let reason = view.missing_data_reason(node, ProbeKind::NodeServices);
            reason!(
                "the etcd port refuses connections, and the etcd service state is not available ({why})",
                why = reason
            )
            .into()
        }
    }
}

/// Whether the node API and the API server refuse connections, which a firewall on etcd's port would not cause.
pub(crate) fn node_and_apiserver_ports_closed(view: &ClusterView<'_>, node: &NodeName) -> bool {
    [ProbeKind::NodeServices, ProbeKind::Apiserver]
        .into_iter()
        .all(|kind| view.lookup_node_probe(node, kind).is_connection_refused())
}

fn machine_responds(view: &ClusterView<'_>, node: &NodeName) -> bool {
    let responds = |kind| view.lookup_node_probe(node, kind).has_machine_responded();
    [ProbeKind::NodeServices, ProbeKind::Apiserver].into_iter().any(responds)
}

/// A tally of the voters when none is serving.
#[derive(Default)]
pub(crate) struct VoterTally {
    /// Voters that are out of quorum according to themselves or their machines.
    pub(crate) out_of_quorum: usize,
    /// Voters that respond, but report no leader or time out on reads.
    pub(crate) responding_voters: usize,
    /// The reason for the first voter whose state is unknown.
    pub(crate) unknown_reason: Option<UnknownVerdictReason>,
    /// The remaining voters are too few for a quorum, whatever their state.
    pub(crate) has_too_few_for_quorum: bool,
}

/// Returns why quorum is unknown: no voter is serving, but enough of them may be.
pub(crate) fn unknown_quorum_reason(view: &ClusterView<'_>) -> Option<UnknownVerdictReason> {
    let tally = tally_voters(view)?;
    if tally.has_too_few_for_quorum { None } else { tally.unknown_reason }
}

/// Returns how many voters report no leader, if they are a minority and all others are unresponsive or not running.
/// Uses the status probes, which show this before the reads time out. A read that succeeded earlier does not count.
pub(crate) fn leaderless_minority_size(view: &ClusterView<'_>) -> Option<usize> {
    let mut leaderless_count = 0;
    for node in view.etcd_voter_nodes() {
        let ProbeLookup::Fresh(status_probe) = view.lookup_node_probe(node, ProbeKind::EtcdStatus) else { return None };
        match view.node_probe_data::<EtcdStatus>(node) {
            Ok(status) if status.leader_id == 0 => leaderless_count += 1,
            Ok(_) => return None,
            Err(_) => match state_after_failed_status_probe(view, node) {
                EtcdVoterState::Unresponsive | EtcdVoterState::ProcessAbsent(_) => {}
                _ => return None,
            },
        }
        let liveness = view.observations.etcd_member_liveness.get(node);
        let failing_since =
            liveness.unresponsive_since.or(liveness.machine_unreachable_since).unwrap_or(status_probe.sent_at);
        if let ProbeLookup::Fresh(read) = view.lookup_node_probe(node, ProbeKind::EtcdReadLinearizable)
            && view.etcd_serves_linearizable_reads(node)
            && read.finished_at >= failing_since
        {
            return None;
        }
    }
    (1..view.quorum_size()).contains(&leaderless_count).then_some(leaderless_count)
}

/// Tallies the voters. Returns `None` if one of them is serving.
pub(crate) fn tally_voters(view: &ClusterView<'_>) -> Option<VoterTally> {
    let mut tally = VoterTally::default();
    for node in view.etcd_voter_nodes() {
        match voter_state(view, node) {
            EtcdVoterState::Serving => return None,
            state if state.is_out_of_quorum() => {
                tally.out_of_quorum += 1;
                tally.responding_voters += usize::from(!matches!(state, EtcdVoterState::ProcessAbsent(_)));
            }
            EtcdVoterState::Unknown(reason) => {
                tally.unknown_reason = tally.unknown_reason.or_else(|| Some(reason.on_node(node)))
            }
            _ => {}
        }
    }
    tally.has_too_few_for_quorum = view.voter_count().saturating_sub(tally.out_of_quorum) < view.quorum_size();
    Some(tally)
}
