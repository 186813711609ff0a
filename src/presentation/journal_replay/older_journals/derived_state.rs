//! Derives a state from the findings alone, for a journal without `state` records.
//!
//! Such a journal does not show when an intermittent finding was present. It counts as present while another outage
//! lasts, and otherwise as absent. Nor does it show what defib could not check.

use defib_engine::diagnosis::ObservedNodeCondition;
use defib_engine::finding::StackLayer;
use defib_engine::interface::status::{ClusterStatus, NodeMetrics};
use defib_engine::time::{ClockReading, UnixMs};
use defib_journal::HeadlineTextParts;

use crate::api::{
    self, ClusterStateContext, ClusterStateJson, ClusterStateSource, ClusterWithOperatingMode, HealthLevel,
};
use crate::journal_replay::ClusterHistory;

/// This must not say that all is healthy: a condition that defib could not check opens no finding.
const NO_FINDINGS_NOTE: &str = "Checks that could not run are not recorded, so run `defib check` to confirm.";

/// Returns the status of a cluster with these nodes, and with the distribution and datastore that the daemon detected.
pub(crate) fn status_without_findings(
    history: &ClusterHistory,
    context: ClusterWithOperatingMode<'_>,
    at_ms: i64,
) -> ClusterStatus {
    let (detected_platform, topology) = history.detected_topology(context);
    ClusterStatus {
        evaluated_at: ClockReading { wall: UnixMs(at_ms), ..ClockReading::default() },
        node_metrics: context.cluster.nodes.iter().map(|node| (node.clone(), NodeMetrics::default())).collect(),
        detected_platform,
        topology,
        ..ClusterStatus::default()
    }
}

pub(crate) fn derive_status(
    history: &ClusterHistory,
    context: ClusterWithOperatingMode<'_>,
    checks_own_connectivity: bool,
    at_ms: i64,
) -> ClusterStatus {
    let has_lasting_outage = history.open_findings().iter().any(|(key, raised)| {
        !raised.is_flapping && HealthLevel::implied_by_rule(key.rule_name) == Some(HealthLevel::Outage)
    });
    let open_incidents = history.open_incidents();
    let mut status = ClusterStatus {
        findings: history.explained_findings(&open_incidents, |_, raised| raised.is_flapping && !has_lasting_outage),
        open_incidents,
        is_own_network_down: history.is_own_network_down(checks_own_connectivity),
        unacknowledged_repair_regression: history.unacknowledged_regression(),
        active_pauses: history.pause_at(at_ms).into_iter().collect(),
        api_route: history.recorded_api_route(),
        is_journal_available: true,
        ..status_without_findings(history, context, at_ms)
    };
    for (_, finding) in history.open_finding_rows.values() {
        let Some(metrics) = status.node_metrics.get_mut(&finding.node_or_cluster) else { continue };
        if finding.vm_id.is_some() {
            metrics.vm_id = finding.vm_id;
            metrics.busiest_guest_id = finding.busiest_guest_id;
        }
        metrics.next_step_placeholder_values.extend(finding.template_vars.clone());
    }
    mark_nodes_needed_for_quorum(&mut status);
    status.with_verdict(context.cluster.environment.platform)
}

/// No step may stop these nodes.
fn mark_nodes_needed_for_quorum(status: &mut ClusterStatus) {
    let failures = status.currently_occurring_findings().filter(|finding| finding.severity.is_outage_or_degraded());
    let failed = Vec::from_iter(
        failures
            .filter(|finding| finding.layer <= StackLayer::Etcd)
            .filter_map(|open| open.key.subject.node().cloned()),
    );
    let has_no_tolerance = status.has_no_failure_tolerance();
    for (node, metrics) in &mut status.node_metrics {
        if has_no_tolerance && status.topology.runs_etcd(node) && !failed.contains(node) {
            metrics.observed_node_conditions.push(ObservedNodeCondition::NeededForQuorum);
        }
    }
}

pub(crate) fn derive_state(
    history: &ClusterHistory,
    context: ClusterWithOperatingMode<'_>,
    checks_own_connectivity: bool,
    at_ms: i64,
) -> ClusterStateJson {
    let status = derive_status(history, context, checks_own_connectivity, at_ms);
    let mut state =
        api::build_cluster_state(ClusterStateContext::without_daemon(context, status.evaluated_at), Some(&status));
    // Findings alone do not say what could not be checked.
    state.headline.cause_confidence = None;
    if state.headline.health_level == HealthLevel::Healthy {
        state.headline.health_level = HealthLevel::Unknown;
        state.headline.set_description(HeadlineTextParts {
            notes: vec![NO_FINDINGS_NOTE.to_owned()],
            ..HeadlineTextParts::from_statement("The journal has no open findings")
        });
    }
    ClusterStateJson { source: ClusterStateSource::Journal(None), ..state }.with_legacy_health_level()
}
