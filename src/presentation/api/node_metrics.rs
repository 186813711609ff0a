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
    pub elections: Option<u64>,
    /// The size of etcd's database file.
    pub db_size_bytes: Option<f64>,
    /// etcd's space quota.
    pub db_quota_bytes: Option<f64>,
    /// CPU steal, the percentage of CPU time that the hypervisor gave to other VMs.
    pub steal_percent: Option<f64>,
    /// The percentage of memory that is available.
    pub memory_available_percent: Option<f64>,
    /// The node's one-minute load average.
    pub load1: Option<f64>,
    /// The node's clock minus defib's clock.
    pub clock_offset_ms: Option<i64>,
    /// How long the last request to `/readyz` took.
    pub apiserver_took_ms: Option<f64>,
    /// When the API server's certificate expires, Unix milliseconds.
    pub certificate_not_after_ms: Option<i64>,
    /// The ID of the node's VM on the hypervisor.
    #[serde(default)]
    pub vm: Option<u64>,
}

/// Returns the metrics of every node.
pub(super) fn from_status(status: &ClusterStatus) -> BTreeMap<String, NodeMetricsJson> {
    let to_ms = |duration: Option<Duration>| duration.map(|duration| duration.as_secs_f64() * 1000.0);
    let by_node = status.node_metrics.iter().map(|(node, metrics)| {
        let json = NodeMetricsJson {
            fsync_p50_ms: to_ms(metrics.fsync_p50),
            fsync_p99_ms: to_ms(metrics.fsync_p99),
            commit_p50_ms: to_ms(metrics.commit_p50),
            commit_p99_ms: to_ms(metrics.commit_p99),
            peer_round_trip_p99_ms: to_ms(metrics.peer_round_trip_p99),
            elections: metrics.elections,
            db_size_bytes: metrics.db_size_bytes,
            db_quota_bytes: metrics.db_quota_bytes,
            steal_percent: metrics.steal_percent,
            memory_available_percent: metrics.memory_available_percent,
            load1: metrics.load1,
            clock_offset_ms: metrics.clock_offset_ms,
            apiserver_took_ms: to_ms(metrics.apiserver_latency),
            certificate_not_after_ms: metrics.certificate_not_after.map(|until| until.0),
            vm: metrics.vm_id,
        };
        (node.clone(), json)
    });
    by_node.collect()
}
