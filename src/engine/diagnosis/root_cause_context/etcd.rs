//! The context that etcd provides: its member list, the traffic between its members, and the size of its database.

use std::time::Duration;

use super::{FindingContext, RootCauseCandidate, Situation};
use crate::diagnosis::etcd::{
    self, etcd_service, member_unresponsive_since_start, peer_urls_outdated, voter_gone, voter_state,
};
use crate::diagnosis::oom_analysis::MIB;
use crate::diagnosis::{Component, apiserver};
use crate::finding::StackLayer;
use crate::observation::{EtcdStatus, NodeName, ServiceState};
use crate::platform::Platform;
use crate::reason::join_with_and;
use crate::state::view::ClusterView;
use crate::time::HumanDuration;

/// A member that left up to this long before a fault may be related to it.
const REMOVAL_WINDOW: Duration = Duration::from_secs(30 * 60);
/// Half of the default quota.
const LARGE_DATABASE_BYTES: u64 = 1024 * MIB;
/// A smaller file is cheap to read even on an SD card.
const MIN_FRAGMENTED_BYTES: u64 = 64 * MIB;
const MAX_START_TIME: Duration = Duration::from_secs(2 * 60);
const MAX_LARGE_DATABASE_START_TIME: Duration = Duration::from_secs(15 * 60);
/// etcd's default heartbeat interval.
const SLOW_PEER_ROUND_TRIP: Duration = Duration::from_millis(100);

pub(super) fn add_context(view: &ClusterView<'_>, finding: &RootCauseCandidate<'_>, context: &mut FindingContext) {
    let is_silent = |node| view.node_probe_data::<EtcdStatus>(node).is_err();
    if finding.is_raised_by_any_of(&[&etcd::no_space::RULE]) && view.etcd_nodes().all(is_silent) {
        context.add_fact("No member is responding now, and the alarm persists across restarts".to_owned());
        context.set_situation_unless_set(Situation::NospaceWithAllMembersDown);
    }
    if finding.is_raised_by_any_of(&[&etcd::data_lost::RULE])
        && view.platform() == Platform::Kubeadm
        && view.settings.topology.is_stacked()
        && !view.is_etcd_service()
    {
        context.set_situation_unless_set(Situation::GuidedDataRepair);
    }
    let needs_peers = finding.rule.component == Component::EtcdQuorum
        || finding.is_raised_by_any_of(&[&etcd::member_partitioned::RULE, &member_unresponsive_since_start::RULE]);
    if needs_peers {
        add_peer_addresses(view, finding, context);
    }
    if let Some(node) = finding.key.subject.node() {
        if finding.is_raised_by_any_of(&[&etcd::member_down::RULE])
            && view.observations.etcd_membership.was_removed(node)
        {
            context.set_situation_unless_set(Situation::MemberRemoved);
        }
        add_failed_start(view, finding, node, context);
    }
    let lacks_quorum = voter_state::tally_voters(view).is_some_and(|tally| tally.out_of_quorum > 0);
    let is_member_fault =
        needs_peers || finding.is_raised_by_any_of(&[&etcd::member_down::RULE, &etcd::member_hung::RULE]);
    if is_member_fault || lacks_quorum && finding.rule.layer() < StackLayer::Etcd {
        add_membership(view, finding, context);
    }
    if needs_peers {
        add_peer_traffic(view, context);
    }
    let has_leader = |node| voter_state::voter_state(view, node) == voter_state::EtcdVoterState::ReadsTimeOut;
    if finding.is_raised_by_any_of(&[&etcd::member_partitioned::RULE])
        && let Some(node) = finding.key.subject.node()
        && has_leader(node)
    {
        context
            .add_fact(format!("The member on {node} still reports a leader, so also check whether it is overloaded"));
    }
    add_database_size(view, finding, context);
}

/// Returns the finding's node, or all members for a finding about the cluster.
fn affected_members<'a>(view: &ClusterView<'a>, finding: &RootCauseCandidate<'_>) -> Vec<&'a NodeName> {
    view.etcd_nodes().filter(|member| finding.key.subject.node().is_none_or(|node| node == *member)).collect()
}

/// Uses the last known lists, because a member that waits for its peers returns none.
fn add_peer_addresses(view: &ClusterView<'_>, finding: &RootCauseCandidate<'_>, context: &mut FindingContext) {
    let describe = |node| {
        let list = view.observations.etcd_membership.last_member_list(node)?;
        peer_urls_outdated::describe_address_change(view, node, list)
    };
    let Some(example) = affected_members(view, finding).into_iter().find_map(describe) else { return };
    context.add_fact(format!("The etcd peer URLs do not match the node addresses ({example})"));
    if finding.age >= super::PERSISTENT_FAULT_AGE {
        context.set_situation_unless_set(Situation::OutdatedPeerAddresses);
    }
}

fn add_failed_start(
    view: &ClusterView<'_>,
    finding: &RootCauseCandidate<'_>,
    node: &NodeName,
    context: &mut FindingContext,
) {
    if finding.is_raised_by_any_of(&[&member_unresponsive_since_start::RULE]) {
        let reports =
            view.etcd_nodes().filter_map(|member| view.observations.etcd_membership.last_member_status(member));
        let is_large = reports.map(|report| report.db_size_bytes).max() >= Some(LARGE_DATABASE_BYTES);
        let limit = if is_large { MAX_LARGE_DATABASE_START_TIME } else { MAX_START_TIME };
        if finding.age >= limit {
            let peer_view = view
                .leader_receiving_nothing_from(node)
                .map(|leader| format!(". The leader on {leader} receives no traffic from {node}"))
                .unwrap_or_default();
            context.add_fact(format!(
                "etcd has been starting for more than {} and may be stuck{peer_view}",
                HumanDuration(limit)
            ));
            context.set_situation_unless_set(Situation::StuckStart);
        }
    }
    if !finding.is_raised_by_any_of(&[&etcd::member_down::RULE]) || finding.age < super::PERSISTENT_FAULT_AGE {
        return;
    }
    let has_quorum =
        view.nodes().iter().any(|peer| view.etcd_serves_linearizable_reads(peer) || view.is_apiserver_ready(peer));
    match etcd_service(view, node) {
        Some(service) if !view.uses_ssh() && service.state == ServiceState::Preparing => {
            context.set_situation_unless_set(if has_quorum {
                Situation::StuckJoin
            } else {
                Situation::StuckJoinWithoutQuorum
            });
        }
        Some(service) if !view.uses_ssh() && !service.has_failed() => {}
        _ if has_quorum => context.set_situation_unless_set(Situation::MemberExits),
        _ => context.set_situation_unless_set(Situation::MemberExitsWithoutQuorum),
    }
}

fn add_membership(view: &ClusterView<'_>, finding: &RootCauseCandidate<'_>, context: &mut FindingContext) {
    if let Some((name, at)) = view.observations.etcd_membership.last_voter_removal() {
        let age = view.now.duration_since(*at);
        if age <= finding.age + REMOVAL_WINDOW {
            context.add_fact(format!("Member {name} was removed from etcd {} ago", HumanDuration(age)));
        }
    }
    let unknown = view.voter_names_missing_from_config();
    if !unknown.is_empty() {
        context.add_fact(format!("Quorum also counts other voting members ({})", unknown.join("; ")));
        context.set_situation_unless_set(Situation::UnknownVoter);
    } else if let Some(member) = voter_gone::members_without_node(view).first() {
        // A node that cannot join has no member ID, so the members cannot be told apart by ID alone.
        let name = if member.name.is_empty() { "without a name" } else { &member.name };
        context.add_fact(format!(
            "The etcd member {name} (ID {:x}) matches no configured node. If it is stale, it can keep a node from \
             joining",
            member.id
        ));
    }
}

fn add_peer_traffic(view: &ClusterView<'_>, context: &mut FindingContext) {
    let windows = || view.etcd_nodes().filter_map(|node| Some((node, view.etcd_metrics_window(node).ok()?)));
    let failing: Vec<_> =
        windows().filter(|(_, window)| window.peer_send_failure_count() > Some(0.0)).map(|(node, _)| node).collect();
    if !failing.is_empty() {
        context.add_fact(format!("etcd on {} failed to send some messages to its peers", join_with_and(&failing)));
    } else if let Some(round_trip) = windows().filter_map(|(_, window)| window.peer_round_trip_quantile(0.99)).max()
        && round_trip >= SLOW_PEER_ROUND_TRIP
    {
        context.add_fact(format!("The p99 round-trip time between members is {}", HumanDuration(round_trip)));
    }
}

/// A large or fragmented database costs disk reads and memory, in etcd and in the API servers.
fn add_database_size(view: &ClusterView<'_>, finding: &RootCauseCandidate<'_>, context: &mut FindingContext) {
    let is_slow_member = finding.rule.component == Component::EtcdWal;
    let depends_on_size = is_slow_member
        || matches!(finding.rule.component, Component::Memory | Component::EtcdMemory | Component::ApiserverMemory)
        || finding.is_raised_by_any_of(&[
            &etcd::member_hung::RULE,
            &etcd::leader_flapping::RULE,
            &etcd::member_partitioned::RULE,
            &etcd::member_stalling::RULE,
            &apiserver::slow::RULE,
            &apiserver::hung::RULE,
        ]);
    if !depends_on_size {
        return;
    }
    let last_member_status = |node| view.observations.etcd_membership.last_member_status(node);
    let Some(report) = affected_members(view, finding).into_iter().find_map(last_member_status) else { return };
    let size_mib = report.db_size_bytes / MIB;
    let min_size = if is_slow_member { MIN_FRAGMENTED_BYTES } else { LARGE_DATABASE_BYTES };
    if report.db_size_bytes >= min_size && (1..report.db_size_bytes / 2).contains(&report.db_in_use_bytes) {
        let used_mib = report.db_in_use_bytes / MIB;
        context.add_fact(format!("The etcd database is fragmented ({used_mib} of {size_mib} MiB in use)"));
        if finding.key.subject.node().is_some() {
            context.set_situation_unless_set(Situation::Defragment);
        }
    } else if report.db_size_bytes >= LARGE_DATABASE_BYTES {
        context.add_fact(format!("The etcd database is large ({size_mib} MiB)"));
        context.set_situation_unless_set(Situation::LargeDatabase);
    }
}
