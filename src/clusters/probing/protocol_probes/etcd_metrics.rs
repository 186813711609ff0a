//! The etcd.metrics probe: one scrape of one member. Per-peer metrics are summed.
//!
//! A metric that the member does not expose is `None`. Impossible counter values are ignored. The engine compares
//! consecutive scrapes.

use std::time::Duration;

use defib_engine::observation::{EtcdMetrics, HistogramSample, ProbeData, ProbeFailure, ProbeOutcome};
use defib_formats::prometheus_text::PrometheusSample;
use defib_system::timeout_clock::StallExcludingInstant;

use crate::client::metrics_scrape::EtcdMetricsClient;

/// Maximum buckets per histogram. etcd's have 14 to 16.
const MAX_BUCKETS: usize = 64;

/// Maximum peers per member. etcd recommends at most seven members.
const MAX_PEERS: usize = 16;

const METRIC_NAMES: [&str; 23] = [
    "etcd_disk_wal_fsync_duration_seconds_bucket",
    "etcd_disk_wal_fsync_duration_seconds_sum",
    "etcd_disk_wal_fsync_duration_seconds_count",
    "etcd_disk_backend_commit_duration_seconds_bucket",
    "etcd_disk_backend_commit_duration_seconds_sum",
    "etcd_disk_backend_commit_duration_seconds_count",
    "etcd_network_peer_round_trip_time_seconds_bucket",
    "etcd_network_peer_round_trip_time_seconds_sum",
    "etcd_network_peer_round_trip_time_seconds_count",
    "etcd_network_peer_sent_failures_total",
    "etcd_server_has_leader",
    "etcd_server_is_leader",
    "etcd_server_leader_changes_seen_total",
    "etcd_server_heartbeat_send_failures_total",
    "etcd_server_proposals_failed_total",
    "etcd_server_slow_apply_total",
    "etcd_server_quota_backend_bytes",
    "etcd_mvcc_db_total_size_in_bytes",
    "etcd_mvcc_db_total_size_in_use_in_bytes",
    "process_start_time_seconds",
    "etcd_network_peer_received_bytes_total",
    "process_resident_memory_bytes",
    "etcd_network_active_peers",
];

/// Scrapes once. A 200 response without etcd's metrics comes from some other server.
pub async fn probe_etcd_metrics(client: &EtcdMetricsClient, timeout: Duration) -> ProbeOutcome {
    let mut metrics = EtcdMetrics::default();
    let scraped = client
        .scrape(&METRIC_NAMES, StallExcludingInstant::now() + timeout, |sample| record_sample(&mut metrics, &sample))
        .await;
    match scraped {
        Err(error) => error.into(),
        Ok(()) if metrics.has_leader.is_none() && metrics.wal_fsync_duration.buckets.is_empty() => {
            ProbeOutcome::Failed(ProbeFailure::MalformedResponse("the response contains no etcd metrics".to_owned()))
        }
        Ok(()) => {
            // Go exposes a per-peer counter only after its first increment, so a missing counter means zero.
            metrics.peer_sent_failures.get_or_insert(0.0);
            for histogram in [
                &mut metrics.wal_fsync_duration,
                &mut metrics.backend_commit_duration,
                &mut metrics.peer_round_trip_time,
            ] {
                histogram.buckets.sort_by(|left, right| left.0.total_cmp(&right.0));
            }
            ProbeOutcome::Succeeded(ProbeData::EtcdMetrics(Box::new(metrics)))
        }
    }
}

fn record_sample(metrics: &mut EtcdMetrics, sample: &PrometheusSample<'_>) {
    // Every value here is a count, a size or a time since 1970.
    if !sample.value.is_finite() || sample.value < 0.0 {
        return;
    }
    let histograms = [
        ("etcd_disk_wal_fsync_duration_seconds", &mut metrics.wal_fsync_duration),
        ("etcd_disk_backend_commit_duration_seconds", &mut metrics.backend_commit_duration),
        ("etcd_network_peer_round_trip_time_seconds", &mut metrics.peer_round_trip_time),
    ];
    for (name, histogram) in histograms {
        if let Some(suffix) = sample.name.strip_prefix(name) {
            return add_to_histogram(histogram, suffix, sample);
        }
    }
    let value = sample.value;
    let field = match sample.name {
        "etcd_server_has_leader" => {
            metrics.has_leader = Some(value != 0.0);
            return;
        }
        "etcd_server_is_leader" => {
            metrics.is_leader = Some(value != 0.0);
            return;
        }
        "etcd_network_peer_sent_failures_total" => {
            metrics.peer_sent_failures = Some(metrics.peer_sent_failures.unwrap_or(0.0) + value);
            return;
        }
        "etcd_network_peer_received_bytes_total" => {
            // Keepalive messages are counted under member 0.
            if let Some(id) = member_id_label(sample, "From")
                && id != 0
                && metrics.received_bytes_by_peer.len() < MAX_PEERS
            {
                metrics.received_bytes_by_peer.push((id, value));
            }
            return;
        }
        "etcd_network_active_peers" => {
            if value == 0.0 && metrics.disconnected_peer_ids.len() < MAX_PEERS {
                metrics.disconnected_peer_ids.extend(member_id_label(sample, "Remote"));
            }
            return;
        }
        "etcd_server_leader_changes_seen_total" => &mut metrics.leader_changes,
        "etcd_server_heartbeat_send_failures_total" => &mut metrics.heartbeat_send_failures,
        "etcd_server_proposals_failed_total" => &mut metrics.proposals_failed,
        "etcd_server_slow_apply_total" => &mut metrics.slow_apply_count,
        "etcd_server_quota_backend_bytes" => &mut metrics.quota_bytes,
        "etcd_mvcc_db_total_size_in_bytes" => &mut metrics.db_size_bytes,
        "etcd_mvcc_db_total_size_in_use_in_bytes" => &mut metrics.db_in_use_bytes,
        "process_start_time_seconds" => &mut metrics.process_start_time_s,
        "process_resident_memory_bytes" => &mut metrics.resident_bytes,
        _ => return,
    };
    *field = Some(value);
}

fn member_id_label(sample: &PrometheusSample<'_>, label: &str) -> Option<u64> {
    u64::from_str_radix(&sample.label(label)?, 16).ok()
}

/// Adds a sample to a histogram. There may be one sample per peer.
fn add_to_histogram(histogram: &mut HistogramSample, suffix: &str, sample: &PrometheusSample<'_>) {
    match suffix {
        "_sum" => histogram.sum += sample.value,
        "_count" => histogram.count += sample.value,
        _ => {
            let Some(bound) = sample.label("le").and_then(|le| le.parse::<f64>().ok()) else { return };
            if bound.is_nan() {
                return;
            }
            let has_room = histogram.buckets.len() < MAX_BUCKETS;
            match histogram.buckets.iter_mut().find(|(known_bound, _)| *known_bound == bound) {
                Some((_, count)) => *count += sample.value,
                None if has_room => histogram.buckets.push((bound, sample.value)),
                None => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use defib_formats::prometheus_text::MetricsScanner;

    use super::*;

    fn parse_metrics(text: &str) -> EtcdMetrics {
        let mut metrics = EtcdMetrics::default();
        let mut scanner = MetricsScanner::new(&METRIC_NAMES);
        scanner.feed(text.as_bytes(), |sample| record_sample(&mut metrics, &sample));
        scanner.finish(|sample| record_sample(&mut metrics, &sample));
        metrics
    }

    /// The fixtures are from the leader of three members, one of which had been down for some seconds. They omit the
    /// metrics that defib does not read.
    #[test]
    fn parses_real_etcd_expositions() {
        let expositions = [
            (include_str!("../../../../tests/expositions/etcd-3.5.21.txt"), 59.0, 24_576.0),
            (include_str!("../../../../tests/expositions/etcd-3.6.16.txt"), 39.0, 24_576.0),
        ];
        for (text, send_failures, size_bytes) in expositions {
            let metrics = parse_metrics(text);
            assert_eq!(
                (metrics.wal_fsync_duration.buckets.len(), metrics.backend_commit_duration.buckets.len()),
                (15, 15),
                "{metrics:?}"
            );
            assert!(
                metrics.peer_round_trip_time.buckets.len() == 17 && metrics.peer_round_trip_time.count > 0.0,
                "{metrics:?}"
            );
            assert!(
                metrics.wal_fsync_duration.count > 0.0
                    && metrics.wal_fsync_duration.buckets.last().unwrap().1 == metrics.wal_fsync_duration.count,
                "{metrics:?}"
            );
            assert_eq!((metrics.has_leader, metrics.is_leader), (Some(true), Some(true)));
            assert_eq!((metrics.peer_sent_failures, metrics.db_size_bytes), (Some(send_failures), Some(size_bytes)));
            assert_eq!(metrics.received_bytes_by_peer.len(), 2, "{metrics:?}");
            assert_eq!(metrics.quota_bytes, Some(2_147_483_648.0));
            let counters = [
                metrics.leader_changes,
                metrics.heartbeat_send_failures,
                metrics.proposals_failed,
                metrics.slow_apply_count,
            ];
            assert!(
                counters.iter().all(Option::is_some) && metrics.process_start_time_s.unwrap() > 1.7e9,
                "{metrics:?}"
            );
        }
    }

    #[test]
    fn sums_per_peer_metrics() {
        let metrics = parse_metrics(
            r#"etcd_network_peer_round_trip_time_seconds_bucket{To="a",le="0.1"} 2
etcd_network_peer_round_trip_time_seconds_bucket{To="a",le="+Inf"} 3
etcd_network_peer_round_trip_time_seconds_sum{To="a"} 0.5
etcd_network_peer_round_trip_time_seconds_count{To="a"} 3
etcd_network_peer_round_trip_time_seconds_bucket{To="b",le="0.1"} 10
etcd_network_peer_round_trip_time_seconds_bucket{To="b",le="+Inf"} 10
etcd_network_peer_round_trip_time_seconds_sum{To="b"} 0.25
etcd_network_peer_round_trip_time_seconds_count{To="b"} 10
etcd_network_peer_sent_failures_total{To="a"} 4
etcd_network_peer_sent_failures_total{To="b"} 5
etcd_network_active_peers{Local="c",Remote="a"} 1
etcd_network_active_peers{Local="c",Remote="b"} 0
"#,
        );
        let expected = HistogramSample { buckets: vec![(0.1, 12.0), (f64::INFINITY, 13.0)], sum: 0.75, count: 13.0 };
        assert_eq!(metrics.peer_round_trip_time, expected);
        assert_eq!(metrics.peer_sent_failures, Some(9.0));
        assert_eq!(metrics.disconnected_peer_ids, [0xb]);
        assert_eq!((metrics.has_leader, metrics.quota_bytes), (None, None));
    }

    #[test]
    fn parses_every_metric() {
        let text: String = METRIC_NAMES
            .iter()
            .enumerate()
            .map(|(index, name)| {
                let labels = match name {
                    name if name.ends_with("_bucket") => r#"{le="+Inf"}"#,
                    name if name.ends_with("received_bytes_total") => r#"{From="1f"}"#,
                    _ => "",
                };
                format!("# TYPE {name} untyped\n{name}{labels} {}\n", index + 1)
            })
            .collect();
        let histogram =
            |base: f64| HistogramSample { buckets: vec![(f64::INFINITY, base)], sum: base + 1.0, count: base + 2.0 };
        let expected = EtcdMetrics {
            wal_fsync_duration: histogram(1.0),
            backend_commit_duration: histogram(4.0),
            peer_round_trip_time: histogram(7.0),
            peer_sent_failures: Some(10.0),
            has_leader: Some(true),
            is_leader: Some(true),
            leader_changes: Some(13.0),
            heartbeat_send_failures: Some(14.0),
            proposals_failed: Some(15.0),
            slow_apply_count: Some(16.0),
            quota_bytes: Some(17.0),
            db_size_bytes: Some(18.0),
            db_in_use_bytes: Some(19.0),
            process_start_time_s: Some(20.0),
            received_bytes_by_peer: vec![(0x1f, 21.0)],
            resident_bytes: Some(22.0),
            disconnected_peer_ids: Vec::new(),
        };
        assert_eq!(parse_metrics(&text), expected);
    }

    #[test]
    fn ignores_impossible_values_and_bounds_buckets() {
        assert_eq!(
            parse_metrics("etcd_server_quota_backend_bytes NaN\netcd_server_slow_apply_total -1\n"),
            EtcdMetrics::default()
        );
        let many: String = (0..1_000)
            .map(|index| format!("etcd_disk_wal_fsync_duration_seconds_bucket{{le=\"{index}\"}} 1\n"))
            .chain(["etcd_disk_wal_fsync_duration_seconds_bucket{le=\"NaN\"} 1\n".to_owned()])
            .collect();
        assert_eq!(parse_metrics(&many).wal_fsync_duration.buckets.len(), MAX_BUCKETS);
    }
}
