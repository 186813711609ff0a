//! A member has quorum, but serves older data than the cluster had, or the data of another cluster.
//!
//! Every health check passes. A kubeadm node without data starts a new, empty cluster if it ran `kubeadm init`
//! or was upgraded, and its API server keeps listing the old objects from its cache. A restore looks the same, so only
//! the operator can say that the loss was intended.

use std::time::Duration;

use super::data_copies::{compare_last_known_copies, last_known_voters};
use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, OutageImpact, RuleTag};
use crate::finding::{RuleVerdict, Severity};
use crate::observation::{ClusterUid, EtcdDataVersion, EtcdStatus, NodeName, ProbeKind};
use crate::reason::{UnknownVerdictReason, join_with_and};
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "etcd-data-lost",
    description: "a member with quorum serves a lower revision than the cluster had reached, or another cluster's \
                  data. Requires an etcd credential",
    title: "etcd has lost data",
    past_title: "etcd lost data",
    component: Component::EtcdData,
    failure_mode: FailureMode::AlwaysRootCause,
    severity: Severity::Outage,
    tags: &[RuleTag::Outage(OutageImpact::DataLost, "etcd has lost data")],
    probe_kinds: &[ProbeKind::EtcdReadSerializable, ProbeKind::EtcdReadLinearizable, ProbeKind::EtcdMembers],
    debounce_timing: DebounceTiming::open_after_ms(0).close_after_ms(1_000),
    thresholds: &[],
    assessor: Assessor::Cluster(assess),
};

/// Returns the nodes whose members have quorum, but have lost data.
pub(crate) fn nodes_serving_lost_data<'a>(view: &ClusterView<'a>) -> Vec<&'a NodeName> {
    let nodes = nodes_missing_observed_writes(view);
    if nodes.is_empty() && !view.observations.etcd_data_history.has_reference() {
        nodes_behind_other_members(view)
    } else {
        nodes
    }
}

fn nodes_missing_observed_writes<'a>(view: &ClusterView<'a>) -> Vec<&'a NodeName> {
    let has_missed_writes = |node: &NodeName| view.observations.etcd_data_history.missed_revision(node).is_some();
    if !view.serving_etcd_nodes().any(has_missed_writes) {
        return Vec::new();
    }
    let comparison = compare_last_known_copies(view, &[]);
    // defib may first read a member after new writes have passed the old revision.
    let shares_lost_history = |node: &NodeName| {
        let peers = comparison.history_of(node).into_iter().flat_map(|own| &own.nodes);
        peers.filter(|peer| view.etcd_serves_linearizable_reads(peer)).any(has_missed_writes)
    };
    view.serving_etcd_nodes().filter(|node| has_missed_writes(node) || shares_lost_history(node)).collect()
}

/// Until defib knows which data the cluster should have, it can only compare the members.
fn nodes_behind_other_members<'a>(view: &ClusterView<'a>) -> Vec<&'a NodeName> {
    let comparison = compare_last_known_copies(view, &[]);
    let is_behind = |node: &&NodeName| {
        let revision = comparison.history_of(node).map(|own| own.version.revision);
        view.observations.etcd_data_history.last_version(node).is_some()
            && last_known_voters(view).contains(node)
            && (comparison.is_superseded(node)
                || comparison.candidates.iter().any(|other| Some(other.version.revision) > revision))
    };
    view.serving_etcd_nodes().filter(is_behind).collect()
}

fn assess(view: &ClusterView<'_>, finding_was_open: bool) -> RuleVerdict {
    if !view.settings.enabled_probes.contains(&ProbeKind::EtcdReadSerializable) {
        return RuleVerdict::Unknown(UnknownVerdictReason::NotConfigured(ProbeKind::EtcdReadSerializable));
    }
    let affected = nodes_serving_lost_data(view);
    let history = &view.observations.etcd_data_history;
    // The member lists differ for a moment whenever a restore adds a member.
    if !finding_was_open && !history.has_reference() && view.is_covered_by_guided_repair(None, Duration::ZERO) {
        return RuleVerdict::ConditionAbsent;
    }
    match history.highest_version() {
        Some(highest) if !affected.is_empty() => RuleVerdict::raised(describe(view, &affected, highest)),
        _ if finding_was_open => super::absent_if_any_member_responds(view),
        _ => RuleVerdict::ConditionAbsent,
    }
}

fn describe(view: &ClusterView<'_>, affected: &[&NodeName], highest: EtcdDataVersion) -> String {
    let comparison = compare_last_known_copies(view, &[]);
    let is_responding = |node: &NodeName| view.node_probe_data::<EtcdStatus>(node).is_ok();
    let revision = |node: &NodeName| match view.observations.etcd_data_history.last_version(node) {
        Some(version) if is_responding(node) => format!("{node} {}", version.revision),
        _ => format!("{node} unknown"),
    };
    let others = comparison.candidates.iter().filter(|history| !affected.iter().any(|node| history.contains(node)));
    let holders = Vec::from_iter(others.flat_map(|history| &history.nodes).filter(|node| is_responding(node)));
    let is_other_cluster = affected.iter().all(|node| comparison.is_superseded(node));
    let location = match holders.as_slice() {
        [] => "No member that responds has the missing data".to_owned(),
        _ if is_other_cluster => format!("The data is on {}", join_with_and(&holders)),
        _ => format!("The data on {} differs", join_with_and(&holders)),
    };
    let missed = affected.iter().filter_map(|node| view.observations.etcd_data_history.missed_revision(node)).min();
    let earlier = match highest.cluster_uid {
        ClusterUid::Missing if is_other_cluster => String::new(),
        _ => format!(", after the cluster had reached revision {}", missed.unwrap_or(highest.revision)),
    };
    format!(
        "etcd on {} serves {}{earlier}. {location} (revisions: {})",
        join_with_and(affected),
        if is_other_cluster { "a new or empty cluster" } else { "older data" },
        Vec::from_iter(view.etcd_nodes().map(revision)).join(", ")
    )
}
