//! The measured figures of a node, for programs: milliseconds, percents, bytes. An unknown figure is null, never zero.

use std::collections::BTreeMap;
use std::time::Duration;

use defib_engine::status::ClusterStatus;
use serde::{Deserialize, Serialize};

/// The figures of one node.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Figures {
    /// Duration of etcd's syncs of its log, over a window of up to one minute.
    pub fsync_p50_ms: Option<f64>,
    /// The same.
    pub fsync_p99_ms: Option<f64>,
    /// Duration of etcd's commits to its database.
    pub commit_p50_ms: Option<f64>,
    /// The same.
    pub commit_p99_ms: Option<f64>,
    /// Round trips to the other etcd members.
    pub peer_round_trip_p99_ms: Option<f64>,
    /// Elections in the last 15 minutes, as far as defib watched.
    pub elections: Option<u64>,
    /// The size of etcd's database file.
    pub db_size_bytes: Option<f64>,
    /// The limit of that size.
    pub db_quota_bytes: Option<f64>,
    /// The share of processor time that the hypervisor gave to other machines.
    pub steal_percent: Option<f64>,
    /// The share of memory that is still available.
    pub memory_available_percent: Option<f64>,
    /// The node's load over one minute.
    pub load1: Option<f64>,
    /// The node's clock minus defib's clock.
    pub clock_offset_ms: Option<i64>,
    /// How long the last request to `/readyz` took.
    pub apiserver_took_ms: Option<f64>,
    /// When the API server's certificate expires, Unix milliseconds.
    pub certificate_not_after_ms: Option<i64>,
    /// The number of its virtual machine on the hypervisor.
    #[serde(default)]
    pub vm: Option<u64>,
}

/// The figures of every node.
pub(super) fn of(status: &ClusterStatus) -> BTreeMap<String, Figures> {
    let ms = |duration: Option<Duration>| duration.map(|duration| duration.as_secs_f64() * 1000.0);
    let figures = status.node_metrics.iter().map(|(node, one)| {
        let figures = Figures {
            fsync_p50_ms: ms(one.fsync_p50),
            fsync_p99_ms: ms(one.fsync_p99),
            commit_p50_ms: ms(one.commit_p50),
            commit_p99_ms: ms(one.commit_p99),
            peer_round_trip_p99_ms: ms(one.peer_round_trip_p99),
            elections: one.elections,
            db_size_bytes: one.db_size_bytes,
            db_quota_bytes: one.db_quota_bytes,
            steal_percent: one.steal_percent,
            memory_available_percent: one.memory_available_percent,
            load1: one.load1,
            clock_offset_ms: one.clock_offset_ms,
            apiserver_took_ms: ms(one.apiserver_latency),
            certificate_not_after_ms: one.certificate_not_after.map(|until| until.0),
            vm: one.vm_id,
        };
        (node.clone(), figures)
    });
    figures.collect()
}
