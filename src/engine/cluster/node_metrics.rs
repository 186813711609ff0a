//! The metrics of every node, shown in the status alongside the findings.

use std::collections::BTreeMap;

use crate::diagnosis::apiserver::oom_killed;
use crate::diagnosis::etcd::{leader_flapping, slow_disk};
use crate::diagnosis::host::template_values;
use crate::diagnosis::host::vm_lacks_cpu_priority::has_cpu_priority;
use crate::diagnosis::placeholders::PlaceholderValues;
use crate::diagnosis::vip::multiple_holders;
use crate::diagnosis::{self, Component, oom_analysis};
use crate::finding::FindingKey;
use crate::interface::status::{MetricThresholds, NodeMetrics};
use crate::observation::{
    ApiserverStatus, EtcdMetrics, EtcdStatus, HypervisorHost, MachineMetrics, NodeName, VirtualMachine,
};
use crate::state::probe_history::ETCD_ELECTION_WINDOW;
use crate::state::view::ClusterView;

/// Returns the metrics of every configured node.
pub(crate) fn collect_node_metrics(view: &ClusterView<'_>) -> BTreeMap<NodeName, NodeMetrics> {
    view.nodes().iter().map(|node| (node.clone(), node_metrics(view, node))).collect()
}

pub(crate) fn metric_thresholds(view: &ClusterView<'_>) -> MetricThresholds {
    MetricThresholds {
        fsync_p99: view.threshold_duration(&slow_disk::FSYNC_LATENCY_THRESHOLD),
        commit_p99: view.threshold_duration(&slow_disk::COMMIT_LATENCY_THRESHOLD),
        recent_election_count: view.threshold_as_integer(&leader_flapping::ELECTIONS_OPEN_THRESHOLD),
    }
}

/// Returns the values for the placeholders in a finding's troubleshooting steps: the ID of the node's VM, the ID of its
/// noisy neighbour, and the remaining values by name.
pub(crate) fn next_step_placeholders(
    view: &ClusterView<'_>,
    key: &FindingKey,
) -> (Option<u64>, Option<u64>, PlaceholderValues) {
    let (Some(rule), Some(node)) = (diagnosis::find_rule(key.rule_name), key.subject.node()) else {
        let is_about_holders = key.rule_name == multiple_holders::ADDRESS_RULE.name;
        let values = is_about_holders.then(|| multiple_holders::placeholder_values(view));
        return (None, None, values.unwrap_or_default());
    };
    let is_about_memory =
        matches!(rule.component, Component::Memory | Component::EtcdMemory | Component::ApiserverMemory);
    let mut values = PlaceholderValues::new();
    if is_about_memory {
        values = oom_analysis::memory_placeholder_values(view, node, oom_killed::longest_oom_kill_lookback(view));
    } else if rule.component > Component::Machine {
        return Default::default();
    }
    values.extend(template_values::host_placeholder_values(view, node));
    let (vm_id, busiest_guest_id) = vm_ids(view, node);
    (vm_id, busiest_guest_id, values)
}

fn node_placeholder_values(view: &ClusterView<'_>, node: &NodeName) -> PlaceholderValues {
    let mut values = oom_analysis::memory_placeholder_values(view, node, oom_killed::longest_oom_kill_lookback(view));
    values.extend(template_values::host_placeholder_values(view, node));
    values.extend(multiple_holders::placeholder_values(view));
    values
}

/// Returns the ID of the node's VM and that of the guest that uses the most CPU on the same host.
fn vm_ids(view: &ClusterView<'_>, node: &NodeName) -> (Option<u64>, Option<u64>) {
    (view.observations.vm_ids.get(node).copied(), template_values::noisy_neighbor(view, node).map(|guest| guest.id))
}

#[expect(clippy::cast_precision_loss, reason = "sizes far below 2^53 bytes, shown rounded")]
fn node_metrics(view: &ClusterView<'_>, node: &NodeName) -> NodeMetrics {
    let window = view.etcd_metrics_window(node).ok();
    let status = view.node_probe_data::<EtcdStatus>(node).ok();
    let metrics = view.node_probe_data::<EtcdMetrics>(node).ok();
    let machine = view.node_probe_data::<MachineMetrics>(node).ok();
    let apiserver = view.node_probe_data::<ApiserverStatus>(node).ok();
    let (vm_id, busiest_guest_id) = vm_ids(view, node);
    let percent =
        |available: u64, total: u64| if total > 0 { Some(100.0 * available as f64 / total as f64) } else { None };
    NodeMetrics {
        fsync_p99: window.and_then(|window| window.wal_fsync_quantile(0.99)),
        fsync_p50: window.and_then(|window| window.wal_fsync_quantile(0.5)),
        commit_p99: window.and_then(|window| window.backend_commit_quantile(0.99)),
        commit_p50: window.and_then(|window| window.backend_commit_quantile(0.5)),
        peer_round_trip_p99: window.and_then(|window| window.peer_round_trip_quantile(0.99)),
        recent_election_count: status
            .map(|_| view.observations.probe_history.election_count_since(view.now - ETCD_ELECTION_WINDOW)),
        db_size_bytes: status
            .map(|status| status.db_size_bytes as f64)
            .or(metrics.and_then(|metrics| metrics.db_size_bytes)),
        db_quota_bytes: metrics.and_then(|metrics| metrics.quota_bytes),
        cpu_usage_percent: machine.and_then(|_| view.observations.probe_history.cpu_usage_percent(node)),
        cpu_steal_percent: view.cpu_steal_percent(node).ok(),
        memory_available_percent: machine
            .and_then(|machine| percent(machine.memory_available_bytes, machine.memory_total_bytes)),
        load_average_1m: machine.map(|machine| machine.load_average_1m),
        clock_offset_ms: machine.and_then(|machine| machine.clock_offset_ms),
        apiserver_latency: apiserver.map(|apiserver| apiserver.readyz_latency),
        certificate_not_after: apiserver.and_then(|apiserver| apiserver.certificate_not_after),
        vm_id,
        has_cpu_priority: view.node_probe_data::<VirtualMachine>(node).is_ok_and(has_cpu_priority),
        busiest_guest_id,
        // Set if defib itself runs on the node's hypervisor host or in one of its guests.
        defib_location_on_host: view
            .node_probe_data::<HypervisorHost>(node)
            .ok()
            .and_then(|host| host.defib_location_on_host.clone()),
        next_step_placeholder_values: node_placeholder_values(view, node),
        observed_node_conditions: diagnosis::observed_node_conditions(view, node),
    }
}
