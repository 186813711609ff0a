//! Metrics of real components: etcd's counters, its member list, and machined's node metrics; and faults that show only
//! in them.

use std::net::SocketAddr;
use std::time::Duration;

use defib_clusters::probing::ClusterObserver;
use defib_engine::observation::{EtcdMetrics, MachineMetrics, ProbeData, ProbeKind, ProbeOutcome, ProbeTarget};
use defib_lab::LabNode;
use defib_lab::fault::LabFault;
use defib_lab::layout::ETCD_QUOTA_BYTES;
use defib_system::clock::Clock;

use crate::daemon::http_get;
use crate::support::{E2eContext, wait_until};

/// The mean fsync duration since the fault began that distinguishes a slow disk from a busy one.
const SLOW_FSYNC_S: f64 = 0.1;

/// How long a fault may take to show in counters, on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Runs one probe with the lab's configuration. `metrics` overrides the etcd metrics endpoint.
async fn probe(
    e2e: &E2eContext,
    node: LabNode,
    kind: ProbeKind,
    metrics: Option<defib_config::EtcdMetricsConfig>,
) -> ProbeData {
    let mut config = defib_config::load_config(&e2e.lab.layout().observe_mode_config_file()).unwrap();
    for cluster in &mut config.clusters {
        cluster.etcd_metrics = metrics.or(cluster.etcd_metrics);
    }
    let connectivity_check_addresses: [SocketAddr; 0] = [];
    let observer = ClusterObserver::new(&config.clusters, &connectivity_check_addresses, Clock::start());
    let target = match kind {
        ProbeKind::Credentials => ProbeTarget::WholeCluster(config.clusters[0].name.clone()),
        _ => ProbeTarget::Node(config.clusters[0].name.clone(), node.to_string()),
    };
    let observation = observer.probe_bypassing_result_cache(&target, kind).await;
    match observation.outcome {
        ProbeOutcome::Succeeded(data) => data,
        other => panic!("{} of {node}: {other:?}", kind.name()),
    }
}

async fn etcd_metrics(e2e: &E2eContext, node: LabNode) -> EtcdMetrics {
    match probe(e2e, node, ProbeKind::EtcdMetrics, None).await {
        ProbeData::EtcdMetrics(metrics) => *metrics,
        other => panic!("{other:?}"),
    }
}

pub(crate) async fn machine_metrics(e2e: &E2eContext, node: LabNode) -> MachineMetrics {
    match probe(e2e, node, ProbeKind::MachineMetrics, None).await {
        ProbeData::MachineMetrics(machine) => *machine,
        other => panic!("{other:?}"),
    }
}

async fn assert_node_metrics_are_read(e2e: &E2eContext, node: LabNode) {
    let sample = machine_metrics(e2e, node).await;
    assert!(sample.memory_total_bytes > 1 << 28 && sample.memory_available_bytes < sample.memory_total_bytes);
    assert!(
        sample.boot_time_s > 1_700_000_000 && sample.cpu_times.user_s > 0.0 && sample.cpu_times.idle_s > 0.0,
        "{sample:?}"
    );
    assert!(!sample.disks.is_empty(), "{sample:?}");
    let [filesystem] = sample.filesystems.as_slice() else { panic!("{sample:?}") };
    assert!(filesystem.mount_point == "/var" && filesystem.size_bytes > 1 << 30, "{sample:?}");
    assert!(0 < filesystem.available_bytes && filesystem.available_bytes < filesystem.size_bytes, "{sample:?}");
    assert_eq!(sample.has_hardware_watchdog, Some(false), "no watchdog is configured");
    let ProbeData::KernelLog(log) = probe(e2e, node, ProbeKind::KernelLog, None).await else { panic!("no kernel log") };
    assert!(log.oom_kills.len() <= 64, "{log:?}");
    let offset = sample.clock_offset_ms.unwrap().unsigned_abs();
    assert!(offset <= sample.clock_uncertainty_ms + 1, "the lab's nodes share the host's clock: {sample:?}");
}

pub(crate) fn all_metrics_are_read(e2e: &E2eContext) {
    e2e.run_on_defib_host(async || {
        let mut leaders = 0;
        for node in LabNode::CONTROL_PLANES {
            let sample = etcd_metrics(e2e, node).await;
            assert_eq!(sample.wal_fsync_duration.buckets.len(), 15, "{:?}", sample.wal_fsync_duration);
            assert!(
                sample.wal_fsync_duration.buckets.is_sorted_by(|lower, upper| lower.0 < upper.0 && lower.1 <= upper.1)
            );
            assert!(
                sample.wal_fsync_duration.count > 0.0
                    && sample.backend_commit_duration.count > 0.0
                    && sample.peer_round_trip_time.count > 0.0,
                "{sample:?}"
            );
            assert_eq!(sample.has_leader, Some(true));
            leaders += usize::from(sample.is_leader.unwrap());
            let start = sample.process_start_time_s.unwrap();
            assert!(start > 1.7e9 && sample.db_size_bytes.unwrap() > 0.0, "{sample:?}");
            assert_eq!(sample.quota_bytes, Some(ETCD_QUOTA_BYTES as f64));
            for counter in [
                sample.leader_changes,
                sample.heartbeat_send_failures,
                sample.slow_apply_count,
                sample.peer_sent_failures,
            ] {
                assert!(counter.is_some(), "{sample:?}");
            }

            // The same over plain HTTP, on the dedicated port.
            let plain = defib_config::EtcdMetricsConfig { uses_tls: false, port: 2381 };
            let ProbeData::EtcdMetrics(plain) = probe(e2e, node, ProbeKind::EtcdMetrics, Some(plain)).await else {
                panic!("no etcd metrics")
            };
            assert_eq!(
                (plain.process_start_time_s, plain.quota_bytes),
                (sample.process_start_time_s, sample.quota_bytes)
            );

            let ProbeData::EtcdMembers(list) = probe(e2e, node, ProbeKind::EtcdMembers, None).await else {
                panic!("no member list")
            };
            let mut names: Vec<&str> = list.members.iter().map(|member| member.name.as_str()).collect();
            names.sort_unstable();
            assert_eq!(names, ["cp1", "cp2", "cp3"]);
            assert!(list.cluster_id != 0 && list.members.iter().all(|member| !member.is_learner && member.id != 0));
            assert!(list.members.iter().all(|member| member.peer_urls[0].ends_with(":2380")), "{list:?}");

            assert_node_metrics_are_read(e2e, node).await;
        }
        assert_eq!(leaders, 1);
        let ProbeData::Credentials(credentials) = probe(e2e, LabNode::Cp1, ProbeKind::Credentials, None).await else {
            panic!("no credentials")
        };
        let target_services: Vec<&str> =
            credentials.iter().map(|credential| credential.target_service.as_str()).collect();
        assert_eq!(target_services, ["kubernetes", "etcd", "talos"]);
        assert!(
            credentials.iter().all(|credential| credential.not_after.is_some() && credential.unusable_reason.is_none()),
            "{credentials:?}"
        );
        assert_eq!(credentials[2].groups, ["os:operator"], "the role is in the certificate");
        assert!(credentials.iter().all(|credential| !credential.has_vip_as_server_address), "{credentials:?}");
    });
}

pub(crate) fn detects_slow_disk(e2e: &E2eContext) {
    let fault = LabFault::SlowDisk(LabNode::Cp2);
    let config = e2e.write_config("slow-disk", &[]);
    let mut daemon = e2e.spawn_daemon(&config);
    wait_until("the daemon has scraped every member", TIMEOUT, || {
        let metrics = e2e.run_on_defib_host(async || http_get("http://127.0.0.1:9870/metrics").await);
        let scraped =
            |line: &&str| line.starts_with("defib_probe_duration_seconds") && line.contains("\"etcd.metrics\"");
        let (_, text) = metrics.unwrap_or_default();
        text.lines().filter(scraped).count() == 3
    });
    e2e.run_on_defib_host(async || {
        let before = etcd_metrics(e2e, LabNode::Cp2).await.wal_fsync_duration;
        let peer_before = etcd_metrics(e2e, LabNode::Cp3).await.wal_fsync_duration;
        e2e.lab.inject_fault(fault).unwrap();
        assert!(e2e.lab.active_faults().unwrap().contains(&fault));
        let deadline = std::time::Instant::now() + TIMEOUT;
        let mean_s = loop {
            tokio::time::sleep(Duration::from_secs(2)).await;
            let now = etcd_metrics(e2e, LabNode::Cp2).await.wal_fsync_duration;
            let mean_s = (now.sum - before.sum) / (now.count - before.count).max(1.0);
            if mean_s > SLOW_FSYNC_S || std::time::Instant::now() > deadline {
                break mean_s;
            }
        };
        let peer = etcd_metrics(e2e, LabNode::Cp3).await.wal_fsync_duration;
        let peer_s = (peer.sum - peer_before.sum) / (peer.count - peer_before.count).max(1.0);
        assert!(mean_s > SLOW_FSYNC_S, "fsyncs of the slow disk took {mean_s} s");
        assert!(peer_s < mean_s / 2.0, "the peer's fsyncs took {peer_s} s versus {mean_s} s");
    });
    // The rule's window is a minute, so the finding is raised although the fault is over, and clears later.
    e2e.lab.remove_fault(fault).unwrap();
    assert!(e2e.lab.active_faults().unwrap().is_empty());
    for (change, timeout) in [("raised", TIMEOUT), ("cleared", 4 * TIMEOUT)] {
        wait_until(&format!("etcd-slow-disk of cp2 is {change}"), timeout, || {
            daemon.has_node_finding_change("etcd-slow-disk", "cp2", change)
        });
    }
    assert!(daemon.terminate().success());
}

pub(crate) fn detects_cpu_steal(e2e: &E2eContext) {
    let fault = LabFault::ThrottleCpu(LabNode::Cp3);
    e2e.run_on_defib_host(async || {
        let before = machine_metrics(e2e, LabNode::Cp3).await.cpu_times;
        e2e.lab.inject_fault(fault).unwrap();
        tokio::time::sleep(Duration::from_secs(5)).await;
        // Clears the fault before reading, because a starved machine responds late.
        e2e.lab.remove_fault(fault).unwrap();
        let after = machine_metrics(e2e, LabNode::Cp3).await.cpu_times;
        assert!(after.steal_s > before.steal_s + 0.5, "{before:?} {after:?}");
    });
    assert!(e2e.lab.active_faults().unwrap().is_empty());
}

pub(crate) fn detects_clock_skew(e2e: &E2eContext) {
    let skew_ms = -7_000;
    let fault = LabFault::SkewClock(LabNode::Cp1, skew_ms);
    e2e.lab.inject_fault(fault).unwrap();
    e2e.run_on_defib_host(async || {
        let sample = machine_metrics(e2e, LabNode::Cp1).await;
        let error_ms = sample.clock_offset_ms.unwrap() - skew_ms;
        assert!(error_ms.unsigned_abs() <= sample.clock_uncertainty_ms + 1, "{sample:?}");
        assert!(machine_metrics(e2e, LabNode::Cp2).await.clock_offset_ms.unwrap().abs() < 3_500);
    });
    e2e.lab.remove_fault(fault).unwrap();
    assert!(e2e.lab.active_faults().unwrap().is_empty());
}
