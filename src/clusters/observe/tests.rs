//! The observer and its rounds, against servers on loopback.

use std::time::Instant;

use defib_config::{EtcdMetricsConfig, NodeConfig, NodePorts, TalosCredential as TalosFile};
use defib_engine::event::EngineEvent;
use defib_engine::observation::ProbeData;
use tokio::sync::mpsc;

use super::*;
use crate::client::kubernetes::tests::{World, listen};

const LONG: Duration = Duration::from_secs(10);

pub(super) fn cluster(world: &World, apiserver: u16) -> ClusterConfig {
    ClusterConfig {
        name: "home".to_owned(),
        vip: Some(SocketAddr::from(([127, 0, 0, 1], apiserver)).into()),
        nodes: vec![NodeConfig { name: "cp1".to_owned(), address: [127, 0, 0, 1].into(), vm_id: None }],
        ports: NodePorts { apiserver, etcd: apiserver, talos: apiserver },
        kubernetes: Some(world.credential().into()),
        etcd: Some(world.credential()),
        etcd_metrics: Some(EtcdMetricsConfig { tls: true, port: apiserver }),
        talos: Some(TalosFile { talosconfig: world.folder.path().join("talosconfig"), context: None }),
        hypervisor: None,
        allowed_playbooks: Vec::new(),
        allowed_unproven: Vec::new(),
        snapshots: None,
        maintenance: Vec::new(),
        thresholds: defib_engine::threshold::ThresholdOverrides::default(),
        api_fallback: None,
        logs_dir: None,
        cluster_api: None,
        owner: None,
        runbook: None,
    }
}

fn node() -> ProbeTarget {
    ProbeTarget::Node("home".to_owned(), "cp1".to_owned())
}

fn names(observer: &Observer) -> Vec<String> {
    let name = |(target, path, kind): (ProbeTarget, ProbePath, ProbeKind)| format!("{target} {path:?} {}", kind.name());
    observer.wishes().into_iter().map(name).collect()
}

#[test]
fn wishes_for_all_that_the_configuration_allows() {
    let world = World::new();
    let canary = SocketAddr::from(([127, 0, 0, 1], 9));
    let mut cluster = cluster(&world, 1);
    let observer = Observer::new(std::slice::from_ref(&cluster), &[canary], Clock::start());
    let all = [
        "cp1 Talos talos.services",
        "cp1 Talos talos.containers",
        "cp1 Talos talos.kubelet-log",
        "cp1 Talos talos.machine",
        "cp1 Talos talos.dmesg",
        "cp1 Direct etcd.status",
        "cp1 Direct etcd.read-serializable",
        "cp1 Direct etcd.read-linearizable",
        "cp1 Direct etcd.members",
        "cp1 Direct etcd.metrics",
        "cp1 Direct apiserver",
        "cp1 Talos talos.stage",
        "cp1 Talos talos.identity",
        "cp1 Direct apiserver.version",
        "cp1 Direct etcd.node-leases",
        "cp1 Direct certificates",
        "cp1 Direct etcd.leaders",
        "vip Vip vip",
        "own Own credentials",
        "own Own safety-nets",
        "own Direct workers",
        "own Direct etcd.workloads",
        "canary 127.0.0.1:9 Outside canary",
    ];
    assert_eq!(names(&observer), all);
    let clients = &observer.clients;
    assert!(clients.talos("home", "cp1").is_some() && clients.talos("home", "cp2").is_none());

    cluster.etcd = None;
    cluster.etcd_metrics = None;
    cluster.kubernetes = None;
    let observer = Observer::new(std::slice::from_ref(&cluster), &[], Clock::start());
    let through_talos = [
        "cp1 Talos talos.services",
        "cp1 Talos talos.containers",
        "cp1 Talos talos.kubelet-log",
        "cp1 Talos talos.machine",
        "cp1 Talos talos.dmesg",
        "cp1 Talos etcd.status",
        "cp1 Talos etcd.read-linearizable",
        "cp1 Talos etcd.members",
        "cp1 Direct apiserver",
        "cp1 Talos talos.stage",
        "cp1 Talos talos.identity",
        "cp1 Direct certificates",
        "vip Vip vip",
        "own Own credentials",
        "own Own safety-nets",
    ];
    assert_eq!(names(&observer), through_talos);

    cluster.talos = None;
    let observer = Observer::new(&[cluster], &[], Clock::start());
    let without_credentials = [
        "cp1 Direct etcd.status",
        "cp1 Direct apiserver",
        "cp1 Direct certificates",
        "vip Vip vip",
        "own Own safety-nets",
    ];
    assert_eq!(names(&observer), without_credentials);
    assert!(observer.clients.talos("home", "cp1").is_none());
}

/// The list of what the engine expects and the list of what is asked have the same source. Neither may have an entry
/// that the other lacks.
#[test]
fn every_source_of_a_cluster_is_asked_of_all_its_targets() {
    let world = World::new();
    let all = cluster(&world, 1);
    let without = |leave_out: fn(&mut ClusterConfig)| {
        let mut cluster = all.clone();
        leave_out(&mut cluster);
        cluster
    };
    let clusters = [
        all.clone(),
        without(|cluster| cluster.vip = None),
        without(|cluster| cluster.kubernetes = None),
        without(|cluster| cluster.talos = None),
        without(|cluster| (cluster.etcd, cluster.etcd_metrics) = (None, None)),
    ];
    for cluster in clusters {
        let nodes = [cluster.nodes[0].name.clone()];
        let wanted = cluster
            .enabled_probes()
            .chain(cluster.port_only_probes())
            .flat_map(|spec| spec.kind.targets(&cluster.name, &nodes).into_iter().map(|t| (t, spec.kind)));
        let wanted: std::collections::BTreeSet<_> = wanted.collect();
        let observer = Observer::new(std::slice::from_ref(&cluster), &[], Clock::start());
        let asked = observer.wishes().into_iter().map(|(target, _, kind)| (target, kind)).collect();
        assert_eq!(wanted, asked);
    }
}

#[tokio::test]
async fn what_is_not_configured_or_cannot_be_read_is_unknown_by_our_own_side() {
    let world = World::new();
    let observer = Observer::new(&[cluster(&world, 1)], &[], Clock::start());
    let elsewhere = ProbeTarget::Vip("elsewhere".to_owned());
    for (target, kind) in [(elsewhere, ProbeKind::Vip), (node(), ProbeKind::TalosServices)] {
        let observation = observer.probe(&target, kind).await;
        assert!(matches!(observation.outcome, ProbeOutcome::Unknown(UnknownCause::LocalError(_))), "{observation:?}");
    }
}

#[tokio::test]
async fn two_callers_ask_one_after_the_other() {
    let world = World::new();
    // The server does not answer: each request lasts until its deadline.
    let (_listener, address) = listen().await;
    let observer = Observer::new(&[cluster(&world, address.port())], &[], Clock::start());
    let target = node();
    let kind = ProbeKind::EtcdStatus;
    let (first, second) = tokio::join!(observer.probe(&target, kind), observer.probe(&target, kind));
    assert_eq!(first.outcome, ProbeOutcome::Unhealthy(ProbeFailure::Timeout(TimeoutStage::Handshake)));
    assert!(second.sent_at >= first.finished_at);
    // A busy machine is late; without a deadline the request would last for minutes.
    assert!(first.finished_at.since(first.sent_at) < kind.deadline() * 10);
}

struct Running {
    wishes: mpsc::Sender<(ProbeTarget, ProbeKind)>,
    seen: mpsc::Receiver<EngineEvent>,
    task: tokio::task::JoinHandle<()>,
}

fn start(observer: Observer) -> Running {
    let (wishes, wished) = mpsc::channel(4);
    let (out, seen) = mpsc::channel(1);
    Running { wishes, seen, task: tokio::spawn(run::run(Arc::new(observer), wished, out)) }
}

impl Running {
    async fn next(&mut self, kind: ProbeKind) -> Observation {
        let next = async {
            loop {
                match self.seen.recv().await {
                    Some(EngineEvent::Observed(observation)) if observation.kind == kind => return observation,
                    Some(_) => {}
                    None => panic!("the rounds ended"),
                }
            }
        };
        tokio::time::timeout(LONG, next).await.unwrap()
    }
}

#[tokio::test]
async fn a_silent_target_delays_no_other_and_a_wish_is_asked_at_once() {
    let world = World::new();
    let (_silent, address) = listen().await;
    let (_canary, canary) = listen().await;
    let observer = Observer::new(&[cluster(&world, address.port())], &[canary], Clock::start());
    let target = ProbeTarget::NetworkCheck(canary.to_string());
    let mut running = start(observer);
    // The probe comes on schedule, within a fifth of its 5 s. The unanswered ones have not ended by then.
    let first = running.next(ProbeKind::Canary).await;
    assert_eq!(first.outcome, ProbeOutcome::Healthy(ProbeData::Canary));
    // The schedule alone gives at most one answer in every 4 s, so more answers prove that wishes are asked.
    let (began, mut answers) = (Instant::now(), 0);
    while answers < 3 + began.elapsed().as_secs() / 4 {
        assert!(answers < 10, "the answers come only on schedule");
        let wished = Instant::now();
        running.wishes.send((target.clone(), ProbeKind::Canary)).await.unwrap();
        running.next(ProbeKind::Canary).await;
        defib_harness::nightly_time_limit(wished.elapsed(), Duration::from_secs(1));
        answers += 1;
    }
}

#[tokio::test]
async fn a_wish_for_what_is_under_way_is_asked_right_after() {
    let world = World::new();
    let (_silent, address) = listen().await;
    let observer = Observer::new(&[cluster(&world, address.port())], &[], Clock::start());
    let clock = observer.clock();
    let mut running = start(observer);
    // It lasts 3 s, and is scheduled once a minute. So the schedule alone gives no second answer while the test waits.
    let kind = ProbeKind::ApiserverVersion;
    running.wishes.send((node(), kind)).await.unwrap();
    tokio::time::sleep(Duration::from_millis(100)).await;
    let wished = clock.tick();
    running.wishes.send((node(), kind)).await.unwrap();
    let first = running.next(kind).await;
    let second = running.next(kind).await;
    assert!(first.sent_at < wished && second.sent_at >= wished, "{first:?} {second:?}");
    defib_harness::nightly_time_limit(second.sent_at.since(first.finished_at), Duration::from_millis(500));
}

#[tokio::test]
async fn the_log_is_asked_on_a_wish_alone_while_no_container_is_known_to_be_dead() {
    let world = World::new();
    let (_silent, address) = listen().await;
    let observer = Observer::new(&[cluster(&world, address.port())], &[], Clock::start());
    let mut running = start(observer);
    let kind = ProbeKind::TalosKubeletLog;
    let none = tokio::time::timeout(Duration::from_millis(1_500), running.next(kind)).await;
    assert!(none.is_err(), "{none:?}");
    running.wishes.send((node(), kind)).await.unwrap();
    running.next(kind).await;
}

#[tokio::test]
async fn the_rounds_end_with_their_listener() {
    let running = start(Observer::new(&[], &[], Clock::start()));
    drop(running.seen);
    tokio::time::timeout(LONG, running.task).await.unwrap().unwrap();
    let running = start(Observer::new(&[], &[], Clock::start()));
    drop(running.wishes);
    tokio::time::timeout(LONG, running.task).await.unwrap().unwrap();
}
