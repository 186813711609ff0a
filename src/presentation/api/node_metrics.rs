//! A node's machine-readable metrics, in milliseconds, percent and bytes. An unknown value is null, never zero.

use std::collections::BTreeMap;
use std::time::Duration;

use defib_engine::interface::status::ClusterStatus;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The metrics of one node.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename = "Figures")]
pub struct NodeMetricsJson {
    /// Median duration of etcd's WAL fsyncs, over a window of up to one minute.
    pub fsync_p50_ms: Option<f64>,
    /// The 99th percentile of etcd's WAL fsync duration.
    pub fsync_p99_ms: Option<f64>,
    /// Median duration of etcd's backend commits.
    pub commit_p50_ms: Option<f64>,
    /// The 99th percentile of etcd's backend commit duration.
    pub commit_p99_ms: Option<f64>,
    /// The 99th percentile of the round-trip time to the other etcd members.
    pub peer_round_trip_p99_ms: Option<f64>,
    /// Leader elections that defib observed in the last 15 minutes.
    #[serde(rename = "elections")]
    pub recent_etcd_elections: Option<u64>,
    /// The size of etcd's database file.
    pub db_size_bytes: Option<f64>,
    /// etcd's space quota.
    pub db_quota_bytes: Option<f64>,
    /// CPU steal, the percentage of CPU time that the hypervisor gave to other VMs.
    #[serde(rename = "steal_percent")]
    pub cpu_steal_percent: Option<f64>,
    /// The percentage of memory that is available.
    pub memory_available_percent: Option<f64>,
    /// The node's one-minute load average.
    pub load1: Option<f64>,
    /// The node's clock minus defib's clock.
    pub clock_offset_ms: Option<i64>,
    /// How long the last request to `/readyz` took.
    #[serde(rename = "apiserver_took_ms")]
    pub readyz_latency_ms: Option<f64>,
    /// When the API server's certificate expires, Unix milliseconds.
    pub certificate_not_after_ms: Option<i64>,
    /// The ID of the node's VM on the hypervisor.
    #[serde(default)]
    #[serde(rename = "vm")]
    pub vm_id: Option<u64>,
}

/// Returns the metrics of every node.
pub(super) fn metrics_by_node(status: &ClusterStatus) -> BTreeMap<String, NodeMetricsJson> {
    let to_ms = |duration: Option<Duration>| duration.map(|duration| duration.as_secs_f64() * 1000.0);
    let by_node = status.node_metrics.iter().map(|(node, metrics)| {
        let json = NodeMetricsJson {
            fsync_p50_ms: to_ms(metrics.fsync_p50),
            fsync_p99_ms: to_ms(metrics.fsync_p99),
            commit_p50_ms: to_ms(metrics.commit_p50),
            commit_p99_ms: to_ms(metrics.commit_p99),
            peer_round_trip_p99_ms: to_ms(metrics.peer_round_trip_p99),
            recent_etcd_elections: metrics.recent_election_count,
            db_size_bytes: metrics.db_size_bytes,
            db_quota_bytes: metrics.db_quota_bytes,
            cpu_steal_percent: metrics.cpu_steal_percent,
            memory_available_percent: metrics.memory_available_percent,
            load1: metrics.load_average_1m,
            clock_offset_ms: metrics.clock_offset_ms,
            readyz_latency_ms: to_ms(metrics.apiserver_latency),
            certificate_not_after_ms: metrics.certificate_not_after.map(|until| until.0),
            vm_id: metrics.vm_id,
        };
        (node.clone(), json)
    });
    by_node.collect()
}
