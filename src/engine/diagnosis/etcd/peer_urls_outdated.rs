//! Members that look for each other at addresses that the nodes no longer have (siderolabs/talos 12720).
//!
//! etcd stores its members' addresses in its data and changes them only with quorum. Members may also use a separate
//! network, so once etcd has served defib, this rule applies only if all members were down and then find no leader
//! (siderolabs/talos 11537).

use core::net::{IpAddr, SocketAddr};

use super::reports_etcd_leader;
use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag};
use crate::finding::{RuleVerdict, Severity};
use crate::observation::{EtcdMembers, NodeName, ProbeKind};
use crate::reason::reason;
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "etcd-peers-moved",
    description: "etcd has had no leader since defib or all members started, and the member list has a different \
                  peer address for every responding member. The nodes have moved, or their peer network is down",
    title: "the etcd peer URLs do not match the node addresses",
    past_title: "the etcd peer URLs did not match the node addresses",
    component: Component::EtcdPeers,
    failure_mode: FailureMode::AlwaysRootCause,
    severity: Severity::Risk,
    tags: &[RuleTag::Label("stale peer URLs")],
    probe_kinds: &[ProbeKind::EtcdMembers, ProbeKind::EtcdStatus],
    debounce_timing: DebounceTiming::open_after_ms(10_000).close_after_ms(1_000),
    thresholds: &[],
    assessor: Assessor::Cluster(assess),
};

fn assess(view: &ClusterView<'_>, _finding_was_open: bool) -> RuleVerdict {
    let liveness = |node| view.observations.etcd_member_liveness.get(node);
    let is_back = |node| liveness(node).last_down_at.is_some() && view.node_probe_data::<EtcdMembers>(node).is_ok();
    if view.etcd_nodes().any(|node| liveness(node).has_ever_served_read) && !view.etcd_nodes().all(is_back) {
        return RuleVerdict::ConditionAbsent;
    }
    let lists = view.etcd_nodes().filter_map(|node| Some((node, view.node_probe_data::<EtcdMembers>(node).ok()?)));
    let mut address_changes = Vec::new();
    for (node, list) in lists {
        let Some(description) = describe_address_change(view, node, list) else { return RuleVerdict::ConditionAbsent };
        address_changes.push(description);
    }
    if address_changes.is_empty() {
        return RuleVerdict::Unknown(reason!("no etcd member returned a member list").into());
    }
    if view.etcd_nodes().any(|node| reports_etcd_leader(view, node)) {
        return RuleVerdict::ConditionAbsent;
    }
    RuleVerdict::raised(address_changes.join("; "))
}

/// Describes how a node's address differs from its peer URLs. Returns `None` if they match, or if a URL has a host
/// name, which may resolve to the new address.
pub(crate) fn describe_address_change(view: &ClusterView<'_>, node: &NodeName, list: &EtcdMembers) -> Option<String> {
    let member =
        list.members.iter().find(|entry| Some(entry.id) == view.observations.etcd_membership.member_id(node))?;
    let current: IpAddr = list.probed_address.as_ref()?.parse().ok()?;
    let listed: Vec<IpAddr> = member.peer_urls.iter().map(|url| parse_url_ip(url)).collect::<Option<_>>()?;
    let is_current_listed =
        listed.contains(&current) || member.client_urls.iter().any(|url| parse_url_ip(url) == Some(current));
    if is_current_listed {
        return None;
    }
    listed.first().map(|listed| format!("{node} has the address {current}, but the etcd member list has {listed}"))
}

fn parse_url_ip(url: &str) -> Option<IpAddr> {
    url.split_once("://")?.1.trim_end_matches('/').parse().ok().map(|socket: SocketAddr| socket.ip())
}
