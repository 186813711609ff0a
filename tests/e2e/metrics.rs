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
    e2e_context: &E2eContext,
    node: LabNode,
    kind: ProbeKind,
    metrics: Option<defib_config::EtcdMetricsConfig>,
) -> ProbeData {
    let mut config = defib_config::load_config(&e2e_context.lab.layout().observe_mode_config_file()).unwrap();
    for cluster in &mut config.clusters {
        cluster.etcd_metrics = metrics.or(cluster.etcd_metrics);
    }
    let network_checks: [SocketAddr; 0] = [];
    let observer = ClusterObserver::new(&config.clusters, &network_checks, Clock::start());
    let target = match kind {
        ProbeKind::Credentials => ProbeTarget::WholeCluster(config.clusters[0].name.clone()),
        _ => ProbeTarget::Node(config.clusters[0].name.clone(), node.to_string()),
    };
    let observation = observer.probe_bypassing_result_cache(&target, kind).await;
    match observation.outcome {
        ProbeOutcome::Healthy(facts) => facts,
        other => panic!("{} of {node}: {other:?}", kind.name()),
    }
}

async fn etcd_metrics(e2e_context: &E2eContext, node: LabNode) -> EtcdMetrics {
    match probe(e2e_context, node, ProbeKind::EtcdMetrics, None).await {
        ProbeData::EtcdMetrics(metrics) => *metrics,
        other => panic!("{other:?}"),
    }
}

pub(crate) async fn machine_metrics(e2e_context: &E2eContext, node: LabNode) -> MachineMetrics {
    match probe(e2e_context, node, ProbeKind::MachineMetrics, None).await {
        ProbeData::MachineMetrics(machine) => *machine,
        other => panic!("{other:?}"),
    }
}

async fn assert_node_metrics_are_read(e2e_context: &E2eContext, node: LabNode) {
    let sample = machine_metrics(e2e_context, node).await;
    assert!(sample.memory_total_bytes > 1 << 28 && sample.memory_available_bytes < sample.memory_total_bytes);
    assert!(
        sample.boot_time_s > 1_700_000_000 && sample.cpu_times.user_s > 0.0 && sample.cpu_times.idle_s > 0.0,
        "{sample:?}"
    );
    assert!(!sample.disks.is_empty(), "{sample:?}");
    let [filesystem] = sample.filesystems.as_slice() else { panic!("{sample:?}") };
    assert!(filesystem.mount_point == "/var" && filesystem.size_bytes > 1 << 30, "{sample:?}");
    assert!(0 < filesystem.available_bytes && filesystem.available_bytes < filesystem.size_bytes, "{sample:?}");
    assert_eq!(sample.has_hardware_watchdog, Some(false), "nobody told this Talos to feed one");
    let ProbeData::KernelLog(log) = probe(e2e_context, node, ProbeKind::KernelLog, None).await else {
        panic!("no kernel log")
    };
    assert!(log.oom_kills.len() <= 64, "{log:?}");
    let offset = sample.clock_offset_ms.unwrap().unsigned_abs();
    assert!(offset <= sample.clock_uncertainty_ms + 1, "one machine has one clock: {sample:?}");
}

pub(crate) fn all_metrics_are_read(e2e_context: &E2eContext) {
    e2e_context.run_on_defib_host(async || {
        let mut leaders = 0;
        for node in LabNode::CONTROL_PLANES {
            let sample = etcd_metrics(e2e_context, node).await;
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
            let ProbeData::EtcdMetrics(plain) = probe(e2e_context, node, ProbeKind::EtcdMetrics, Some(plain)).await
            else {
                panic!("no figures")
            };
            assert_eq!(
                (plain.process_start_time_s, plain.quota_bytes),
                (sample.process_start_time_s, sample.quota_bytes)
            );

            let ProbeData::EtcdMembers(list) = probe(e2e_context, node, ProbeKind::EtcdMembers, None).await else {
                panic!("no list")
            };
            let mut names: Vec<&str> = list.members.iter().map(|member| member.name.as_str()).collect();
            names.sort_unstable();
            assert_eq!(names, ["cp1", "cp2", "cp3"]);
            assert!(list.cluster_id != 0 && list.members.iter().all(|member| !member.is_learner && member.id != 0));
            assert!(list.members.iter().all(|member| member.peer_urls[0].ends_with(":2380")), "{list:?}");

            assert_node_metrics_are_read(e2e_context, node).await;
        }
        assert_eq!(leaders, 1);
        let ProbeData::Credentials(credentials) = probe(e2e_context, LabNode::Cp1, ProbeKind::Credentials, None).await
        else {
            panic!("no credentials")
        };
        let purposes: Vec<&str> = credentials.iter().map(|credential| credential.target_service.as_str()).collect();
        assert_eq!(purposes, ["kubernetes", "etcd", "talos"]);
        assert!(
            credentials.iter().all(|credential| credential.not_after.is_some() && credential.unusable_reason.is_none()),
            "{credentials:?}"
        );
        assert_eq!(credentials[2].groups, ["os:operator"], "the role stands in the certificate");
        assert!(credentials.iter().all(|credential| !credential.has_vip_as_server_address), "{credentials:?}");
    });
}

pub(crate) fn detects_slow_disk(e2e_context: &E2eContext) {
    let fault = LabFault::SlowDisk(LabNode::Cp2);
    let config = e2e_context.write_config("slow-disk", &[]);
    let mut daemon = e2e_context.spawn_daemon(&config);
    wait_until("the daemon has scraped every member", TIMEOUT, || {
        let metrics = e2e_context.run_on_defib_host(async || http_get("http://127.0.0.1:9870/metrics").await);
        let scraped =
            |line: &&str| line.starts_with("defib_probe_duration_seconds") && line.contains("\"etcd.metrics\"");
        let (_, text) = metrics.unwrap_or_default();
        text.lines().filter(scraped).count() == 3
    });
    e2e_context.run_on_defib_host(async || {
        let before = etcd_metrics(e2e_context, LabNode::Cp2).await.wal_fsync_duration;
        let neighbour_before = etcd_metrics(e2e_context, LabNode::Cp3).await.wal_fsync_duration;
        e2e_context.lab.inject_fault(fault).unwrap();
        assert!(e2e_context.lab.active_faults().unwrap().contains(&fault));
        let deadline = std::time::Instant::now() + TIMEOUT;
        let mean_s = loop {
            tokio::time::sleep(Duration::from_secs(2)).await;
            let now = etcd_metrics(e2e_context, LabNode::Cp2).await.wal_fsync_duration;
            let mean_s = (now.sum - before.sum) / (now.count - before.count).max(1.0);
            if mean_s > SLOW_FSYNC_S || std::time::Instant::now() > deadline {
                break mean_s;
            }
        };
        let neighbour = etcd_metrics(e2e_context, LabNode::Cp3).await.wal_fsync_duration;
        let neighbour_s = (neighbour.sum - neighbour_before.sum) / (neighbour.count - neighbour_before.count).max(1.0);
        assert!(mean_s > SLOW_FSYNC_S, "fsyncs of the slow disk took {mean_s} s");
        assert!(neighbour_s < mean_s / 2.0, "its neighbour's took {neighbour_s} s beside {mean_s} s");
    });
    // The rule's window is a minute, so the finding is raised although the fault is over, and clears later.
    e2e_context.lab.remove_fault(fault).unwrap();
    assert!(e2e_context.lab.active_faults().unwrap().is_empty());
    for (change, within) in [("raised", TIMEOUT), ("cleared", 4 * TIMEOUT)] {
        wait_until(&format!("etcd-slow-disk of cp2 is {change}"), within, || {
            let rows = daemon.journal_records("finding").into_iter().map(|row| row.raw_body);
            rows.filter(|body| body["finding"] == "etcd-slow-disk" && body["scope"] == "cp2")
                .any(|body| body["change"] == change)
        });
    }
    assert!(daemon.terminate().success());
}

pub(crate) fn detects_cpu_steal(e2e_context: &E2eContext) {
    let fault = LabFault::StarveCpu(LabNode::Cp3);
    e2e_context.run_on_defib_host(async || {
        let before = machine_metrics(e2e_context, LabNode::Cp3).await.cpu_times;
        e2e_context.lab.inject_fault(fault).unwrap();
        tokio::time::sleep(Duration::from_secs(5)).await;
        // Clears the fault before reading, because a starved machine responds late.
        e2e_context.lab.remove_fault(fault).unwrap();
        let after = machine_metrics(e2e_context, LabNode::Cp3).await.cpu_times;
        assert!(after.steal_s > before.steal_s + 0.5, "{before:?} {after:?}");
    });
    assert!(e2e_context.lab.active_faults().unwrap().is_empty());
}

pub(crate) fn detects_clock_skew(e2e_context: &E2eContext) {
    let fault = LabFault::SkewClock(LabNode::Cp1, -7_000);
    e2e_context.lab.inject_fault(fault).unwrap();
    e2e_context.run_on_defib_host(async || {
        let sample = machine_metrics(e2e_context, LabNode::Cp1).await;
        let off_ms = sample.clock_offset_ms.unwrap() + 7_000;
        assert!(off_ms.unsigned_abs() <= sample.clock_uncertainty_ms + 1, "{sample:?}");
        assert!(machine_metrics(e2e_context, LabNode::Cp2).await.clock_offset_ms.unwrap().abs() < 3_500);
    });
    e2e_context.lab.remove_fault(fault).unwrap();
    assert!(e2e_context.lab.active_faults().unwrap().is_empty());
}
