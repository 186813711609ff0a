//! Tests `ClusterObserver`, which sends the probes, and its scheduler against servers on loopback.

use std::time::Instant;

use defib_config::{EtcdMetricsConfig, NodeConfig, NodePorts, PemFilePaths, TalosCredential};
use defib_engine::interface::event::EngineEvent;
use defib_engine::observation::ProbeData;
use tokio::sync::mpsc;

use super::*;
use crate::client::kubernetes::tests::{TlsFixture, bind_loopback};

const TEST_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns a cluster without a VIP, credentials or optional features.
pub(crate) fn minimal_cluster_config(name: &str, nodes: Vec<NodeConfig>, ports: NodePorts) -> ClusterConfig {
    ClusterConfig {
        name: name.to_owned(),
        distribution: None,
        datastore: None,
        is_etcd_service: false,
        defragment_window: None,
        vip: None,
        nodes,
        ports,
        kubernetes_credential: None,
        etcd_credential: None,
        etcd_metrics: None,
        talos_credential: None,
        hypervisor: None,
        allowed_playbooks: Vec::new(),
        allowed_simulation_only_playbooks: Vec::new(),
        snapshot_schedule: None,
        maintenance_windows: Vec::new(),
        threshold_overrides: defib_engine::finding::threshold::ThresholdOverrides::default(),
        api_fallback: None,
        journal_dir_if_receiving_logs: None,
        cluster_api: None,
        owner_contact: None,
        runbook: None,
        ssh: None,
    }
}

/// Returns the cluster `home` with every credential. Its VIP and all servers of its node `cp1` are at this local port.
pub(super) fn cluster_config(fixture: &TlsFixture, port: u16) -> ClusterConfig {
    let nodes = vec![NodeConfig::new("cp1", [127, 0, 0, 1].into())];
    ClusterConfig {
        vip: Some(SocketAddr::from(([127, 0, 0, 1], port)).into()),
        kubernetes_credential: Some(fixture.client_pem_paths().into()),
        etcd_credential: Some(fixture.client_pem_paths()),
        etcd_metrics: Some(EtcdMetricsConfig { uses_tls: true, port }),
        talos_credential: Some(TalosCredential {
            talosconfig_file: fixture.directory.path().join("talosconfig"),
            context: None,
        }),
        ..minimal_cluster_config("home", nodes, NodePorts { apiserver: port, etcd: port, talos: port })
    }
}

/// A cluster whose only credential is for its API servers.
pub(super) fn kubernetes_only_config(nodes: Vec<NodeConfig>, credential: PemFilePaths, port: u16) -> ClusterConfig {
    ClusterConfig {
        kubernetes_credential: Some(credential.into()),
        ..minimal_cluster_config("home", nodes, NodePorts { apiserver: port, etcd: port, talos: port })
    }
}

fn cp1_target() -> ProbeTarget {
    ProbeTarget::Node("home".to_owned(), "cp1".to_owned())
}

/// Formats each probe as `TARGET ROUTE KIND`. The target `own` is cluster-wide, and `canary` is a network check.
/// The probe `safety-nets` checks defib's own notifications and API fallback proxy.
fn probe_names(observer: &ClusterObserver) -> Vec<String> {
    let name = |(target, route, kind): (ProbeTarget, ProbeAccessRoute, ProbeKind)| {
        format!("{target} {route:?} {}", kind.name())
    };
    observer.configured_probes().into_iter().map(name).collect()
}

#[test]
fn lists_all_configured_probes() {
    let fixture = TlsFixture::new();
    let network_check_address = SocketAddr::from(([127, 0, 0, 1], 9));
    let cluster = cluster_config(&fixture, 1);
    let observer = ClusterObserver::new(std::slice::from_ref(&cluster), &[network_check_address], Clock::start());
    let all_probes = [
        "cp1 TalosApi talos.services",
        "cp1 TalosApi talos.containers",
        "cp1 TalosApi talos.kubelet-log",
        "cp1 TalosApi talos.machine",
        "cp1 TalosApi talos.dmesg",
        "cp1 NodeAddress etcd.status",
        "cp1 NodeAddress etcd.read-serializable",
        "cp1 NodeAddress etcd.read-linearizable",
        "cp1 NodeAddress etcd.members",
        "cp1 NodeAddress etcd.metrics",
        "cp1 NodeAddress apiserver",
        "cp1 TalosApi talos.stage",
        "cp1 TalosApi talos.identity",
        "cp1 NodeAddress apiserver.version",
        "cp1 NodeAddress etcd.node-leases",
        "cp1 NodeAddress certificates",
        "cp1 NodeAddress etcd.leaders",
        "cp1 TalosApi talos.components",
        "cp1 NodeAddress apiserver.metrics",
        "cp1 NodeAddress apiserver.keys",
        "cp1 TalosApi node.consistency",
        "vip Vip vip",
        "own LocalDisk credentials",
        "own LocalDisk safety-nets",
        "own NodeAddress workers",
        "own NodeAddress etcd.workloads",
        "own NodeAddress apiserver.objects",
        "own NodeAddress jobs.clients",
        "own NodeAddress jobs.tokens",
        "own NodeAddress jobs.workload",
        "canary 127.0.0.1:9 ExternalAddress canary",
    ];
    assert_eq!(probe_names(&observer), all_probes);
    let clients = &observer.clients;
    assert!(clients.talos_client("home", "cp1").is_some() && clients.talos_client("home", "cp2").is_none());
}

#[test]
fn lists_fewer_probes_with_fewer_credentials() {
    let fixture = TlsFixture::new();
    let mut cluster = cluster_config(&fixture, 1);
    cluster.etcd_credential = None;
    cluster.etcd_metrics = None;
    cluster.kubernetes_credential = None;
    let observer = ClusterObserver::new(std::slice::from_ref(&cluster), &[], Clock::start());
    let through_talos = [
        "cp1 TalosApi talos.services",
        "cp1 TalosApi talos.containers",
        "cp1 TalosApi talos.kubelet-log",
        "cp1 TalosApi talos.machine",
        "cp1 TalosApi talos.dmesg",
        "cp1 TalosApi etcd.status",
        "cp1 TalosApi etcd.read-linearizable",
        "cp1 TalosApi etcd.members",
        "cp1 NodeAddress apiserver",
        "cp1 TalosApi talos.stage",
        "cp1 TalosApi talos.identity",
        "cp1 NodeAddress certificates",
        "cp1 TalosApi talos.components",
        "cp1 TalosApi node.consistency",
        "vip Vip vip",
        "own LocalDisk credentials",
        "own LocalDisk safety-nets",
    ];
    assert_eq!(probe_names(&observer), through_talos);

    cluster.talos_credential = None;
    let observer = ClusterObserver::new(&[cluster], &[], Clock::start());
    let without_credentials = [
        "cp1 NodeAddress etcd.status",
        "cp1 NodeAddress apiserver",
        "cp1 NodeAddress certificates",
        "vip Vip vip",
        "own LocalDisk safety-nets",
    ];
    assert_eq!(probe_names(&observer), without_credentials);
    assert!(observer.clients.talos_client("home", "cp1").is_none());
}

/// The probes that the engine expects and the probes that the observer runs must be the same set.
#[test]
fn configured_probes_match_engine_expectations() {
    let fixture = TlsFixture::new();
    let full_config = cluster_config(&fixture, 1);
    let without = |remove: fn(&mut ClusterConfig)| {
        let mut cluster = full_config.clone();
        remove(&mut cluster);
        cluster
    };
    let clusters = [
        full_config.clone(),
        without(|cluster| cluster.vip = None),
        without(|cluster| cluster.kubernetes_credential = None),
        without(|cluster| cluster.talos_credential = None),
        without(|cluster| (cluster.etcd_credential, cluster.etcd_metrics) = (None, None)),
    ];
    for cluster in clusters {
        let nodes = [cluster.nodes[0].name.clone()];
        let expected = cluster
            .enabled_probes()
            .chain(cluster.port_only_probes())
            .flat_map(|spec| spec.kind.targets(&cluster.name, &nodes).into_iter().map(|target| (target, spec.kind)));
        let expected: std::collections::BTreeSet<_> = expected.collect();
        let observer = ClusterObserver::new(std::slice::from_ref(&cluster), &[], Clock::start());
        let configured = observer.configured_probes().into_iter().map(|(target, _, kind)| (target, kind)).collect();
        assert_eq!(expected, configured);
    }
}

#[tokio::test]
async fn unconfigured_or_unreadable_probe_is_unknown_with_local_cause() {
    let fixture = TlsFixture::new();
    let observer = ClusterObserver::new(&[cluster_config(&fixture, 1)], &[], Clock::start());
    let elsewhere = ProbeTarget::Vip("elsewhere".to_owned());
    for (target, kind) in [(elsewhere, ProbeKind::Vip), (cp1_target(), ProbeKind::NodeServices)] {
        let observation = observer.probe_bypassing_result_cache(&target, kind).await;
        assert!(
            matches!(observation.outcome, ProbeOutcome::Unknown(UnknownStateCause::LocalError(_))),
            "{observation:?}"
        );
    }
}

#[tokio::test]
async fn serializes_concurrent_probes_of_one_target() {
    let fixture = TlsFixture::new();
    // The server never responds, so each request lasts until its deadline.
    let (_listener, address) = bind_loopback().await;
    let observer = ClusterObserver::new(&[cluster_config(&fixture, address.port())], &[], Clock::start());
    let target = cp1_target();
    let kind = ProbeKind::EtcdStatus;
    let (first, second) = tokio::join!(
        observer.probe_bypassing_result_cache(&target, kind),
        observer.probe_bypassing_result_cache(&target, kind)
    );
    assert_eq!(first.outcome, ProbeOutcome::Failed(ProbeFailure::Timeout(TimeoutStage::Handshake)));
    assert!(second.sent_at >= first.finished_at);
    // The bound is generous for busy machines. Without a deadline the request would last for minutes.
    assert!(first.finished_at.duration_since(first.sent_at) < kind.timeout() * 10);
}

struct RunningObserver {
    probe_requests: mpsc::Sender<(ProbeTarget, ProbeKind)>,
    events: mpsc::Receiver<EngineEvent>,
    task: tokio::task::JoinHandle<()>,
}

fn start_observer(observer: ClusterObserver) -> RunningObserver {
    let (probe_requests, requests_rx) = mpsc::channel(4);
    let (events_tx, events) = mpsc::channel(1);
    RunningObserver {
        probe_requests,
        events,
        task: tokio::spawn(scheduler::run_probe_scheduler(Arc::new(observer), requests_rx, events_tx)),
    }
}

impl RunningObserver {
    async fn next_observation(&mut self, kind: ProbeKind) -> Observation {
        let next = async {
            loop {
                match self.events.recv().await {
                    Some(EngineEvent::ProbeCompleted(observation)) if observation.kind == kind => return observation,
                    Some(_) => {}
                    None => panic!("the scheduler stopped"),
                }
            }
        };
        tokio::time::timeout(TEST_TIMEOUT, next).await.unwrap()
    }
}

#[tokio::test]
async fn requested_probe_runs_immediately_despite_unresponsive_target() {
    let fixture = TlsFixture::new();
    let (_unresponsive, address) = bind_loopback().await;
    let (_check_listener, network_check_address) = bind_loopback().await;
    let observer =
        ClusterObserver::new(&[cluster_config(&fixture, address.port())], &[network_check_address], Clock::start());
    let target = ProbeTarget::NetworkCheck(network_check_address.to_string());
    let mut running = start_observer(observer);
    // The scheduled probe runs within a fifth of its 5 s interval, before the unresponsive ones time out.
    let first = running.next_observation(ProbeKind::NetworkCheck).await;
    assert_eq!(first.outcome, ProbeOutcome::Succeeded(ProbeData::NetworkCheck));
    // The schedule alone yields at most one result every 4 s, so more results prove that requests are served.
    let started = Instant::now();
    let mut results = 0;
    while results < 3 + started.elapsed().as_secs() / 4 {
        assert!(results < 10, "requested probes ran only on schedule");
        let requested_at = Instant::now();
        running.probe_requests.send((target.clone(), ProbeKind::NetworkCheck)).await.unwrap();
        running.next_observation(ProbeKind::NetworkCheck).await;
        defib_harness::assert_time_limit_if_enabled(requested_at.elapsed(), Duration::from_secs(1));
        results += 1;
    }
}

#[tokio::test]
async fn request_for_in_flight_probe_runs_right_after_it() {
    let fixture = TlsFixture::new();
    let (_unresponsive, address) = bind_loopback().await;
    let observer = ClusterObserver::new(&[cluster_config(&fixture, address.port())], &[], Clock::start());
    let clock = observer.clock();
    let mut running = start_observer(observer);
    // This probe takes 3 s and is scheduled once a minute, so the schedule cannot yield the second result.
    let kind = ProbeKind::ApiserverVersion;
    running.probe_requests.send((cp1_target(), kind)).await.unwrap();
    tokio::time::sleep(Duration::from_millis(100)).await;
    let requested_at = clock.monotonic_now();
    running.probe_requests.send((cp1_target(), kind)).await.unwrap();
    let first = running.next_observation(kind).await;
    let second = running.next_observation(kind).await;
    assert!(first.sent_at < requested_at && second.sent_at >= requested_at, "{first:?} {second:?}");
    defib_harness::assert_time_limit_if_enabled(
        second.sent_at.duration_since(first.finished_at),
        Duration::from_millis(500),
    );
}

#[tokio::test]
async fn kubelet_log_is_probed_only_on_request_until_container_exits() {
    let fixture = TlsFixture::new();
    let (_unresponsive, address) = bind_loopback().await;
    let observer = ClusterObserver::new(&[cluster_config(&fixture, address.port())], &[], Clock::start());
    let mut running = start_observer(observer);
    let kind = ProbeKind::KubeletLog;
    let result = tokio::time::timeout(Duration::from_millis(1_500), running.next_observation(kind)).await;
    assert!(result.is_err(), "{result:?}");
    running.probe_requests.send((cp1_target(), kind)).await.unwrap();
    running.next_observation(kind).await;
}

#[tokio::test]
async fn scheduler_stops_when_a_channel_closes() {
    let running = start_observer(ClusterObserver::new(&[], &[], Clock::start()));
    drop(running.events);
    tokio::time::timeout(TEST_TIMEOUT, running.task).await.unwrap().unwrap();
    let running = start_observer(ClusterObserver::new(&[], &[], Clock::start()));
    drop(running.probe_requests);
    tokio::time::timeout(TEST_TIMEOUT, running.task).await.unwrap().unwrap();
}

#[test]
fn timeout_is_unknown_if_defib_took_more_than_half_of_the_wait() {
    let waited = Duration::from_millis(1_000);
    let outcome = |failure: &ProbeFailure, own_delay_ms| {
        let own_delay = Duration::from_millis(own_delay_ms);
        super::discard_timeout_if_defib_was_late(ProbeOutcome::Failed(failure.clone()), waited, || own_delay)
    };
    let timeout = ProbeFailure::Timeout(TimeoutStage::Response);
    assert_eq!(outcome(&timeout, 500), ProbeOutcome::Failed(timeout.clone()));
    assert_eq!(outcome(&timeout, 501), ProbeOutcome::Unknown(UnknownStateCause::DefibOverloaded));
    let refused = ProbeFailure::ConnectionRefused;
    assert_eq!(outcome(&refused, 1_000), ProbeOutcome::Failed(refused.clone()), "a delay cannot cause a refusal");
}
