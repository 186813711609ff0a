//! The Talos client against the lab's machineds, which stand in front of real parts.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use defib::client::ProbeError;
use defib::client::credential_cache::CredentialCache;
use defib::client::talos::{ConfigFileCredential, TalosActionError, TalosClient};
use defib::clock::Clock;
use defib::config;
use defib::observe::{ClusterObserver, scheduler};
use defib_engine::event::EngineEvent;
use defib_engine::observation::{
    CONTROLLER_MANAGER, ProbeData, ProbeFailure, ProbeOutcome, ProbePath, TimeoutStage as Phase, UnknownCause,
};
use defib_lab::layout::TALOS_PORT;
use defib_lab::{Fault, Node, Part};
use nix::sys::signal::Signal;

use crate::support::{Stage, await_that};

pub(crate) const WITHIN: Duration = Duration::from_secs(10);

pub(crate) fn soon() -> tokio::time::Instant {
    tokio::time::Instant::now() + WITHIN
}

pub(crate) fn talos(stage: &Stage, node: Node, context: &str) -> TalosClient {
    let source =
        config::TalosCredential { talosconfig: stage.lab.layout().talosconfig(), context: Some(context.to_owned()) };
    TalosClient::new(
        Arc::new(CredentialCache::new(ConfigFileCredential::new(&source))),
        SocketAddr::from((node.address(), TALOS_PORT)),
    )
}

pub(crate) fn reads(stage: &Stage) {
    stage.in_ops(async || {
        let talos = talos(stage, Node::Cp1, "reader");
        let services = talos.services(WITHIN).await.unwrap();
        assert!(services.version.starts_with('v'), "{services:?}");
        for id in ["apid", "containerd", "cri", "etcd", "kubelet"] {
            assert!(services.service(id).is_some_and(|service| service.is_running()), "{id}: {services:?}");
        }
        let containers = talos.containers(WITHIN).await.unwrap();
        let apiserver = containers.iter().find(|one| one.name == "kube-apiserver" && one.running).unwrap();
        assert_eq!(apiserver.pod, "kube-system/kube-apiserver-cp1");
        assert!(!apiserver.pod_uid.is_empty() && apiserver.id.len() == 64, "{apiserver:?}");
        let etcd = talos.etcd_status(WITHIN).await.unwrap();
        assert!(etcd.leader != 0 && etcd.member_id != 0 && etcd.index >= etcd.applied_index, "{etcd:?}");
    });
}

pub(crate) fn reader_may_not_restart(stage: &Stage) {
    let before = stage.changes();
    stage.in_ops(async || {
        let error = talos(stage, Node::Cp1, "reader").restart_service("kubelet", soon(), WITHIN).await.unwrap_err();
        assert!(
            matches!(&error, TalosActionError::Refused(ProbeError::Unknown(UnknownCause::Unauthorized(_)))),
            "{error:?}"
        );
    });
    let calls = stage.lab.call_log(Node::Cp1).unwrap();
    let denied = calls.iter().rfind(|call| call.rpc == "ServiceRestart").unwrap();
    assert!(denied.answer.contains("not authorized") && denied.role == "os:reader", "{denied:?}");
    assert!(stage.changes() <= before + 1);
}

pub(crate) fn etcd_is_not_restarted(stage: &Stage) {
    stage.in_ops(async || {
        let error = talos(stage, Node::Cp1, "lab").restart_service("etcd", soon(), WITHIN).await.unwrap_err();
        // Talos says it with the code Unknown, as a restart that failed half-way: only the text proves that nothing was
        // done.
        let TalosActionError::Refused(ProbeError::Failed(ProbeFailure::Status { detail, .. })) = &error else {
            panic!("{error:?}");
        };
        assert!(detail.contains(r#"service "etcd" doesn't support restart operation via API"#), "{detail}");
    });
}

pub(crate) fn stranger(stage: &Stage) {
    let before = stage.lab.call_log(Node::Cp1).unwrap().len();
    // A client certificate of another authority: Kubernetes' own, which Talos does not know.
    let layout = stage.lab.layout();
    let pem = |path: std::path::PathBuf| std::fs::read(path).unwrap();
    let encode = |bytes: Vec<u8>| {
        use base64::Engine as _;
        base64::engine::general_purpose::STANDARD.encode(bytes)
    };
    let text = format!(
        "context: lab\ncontexts:\n  lab:\n    endpoints: [192.0.2.1]\n    ca: {}\n    crt: {}\n    key: {}\n",
        encode(pem(layout.certificate("talos-ca"))),
        encode(pem(layout.certificate("defib-kubernetes"))),
        encode(pem(layout.key("defib-kubernetes"))),
    );
    let file = layout.run().join("e2e-stranger-talosconfig");
    std::fs::write(&file, text).unwrap();
    stage.in_ops(async || {
        let source = config::TalosCredential { talosconfig: file, context: None };
        let address = SocketAddr::from((Node::Cp1.address(), TALOS_PORT));
        let error = TalosClient::new(Arc::new(CredentialCache::new(ConfigFileCredential::new(&source))), address)
            .services(WITHIN)
            .await
            .unwrap_err();
        // The alert may be overtaken by the reset of the connection that it ends.
        let refused = matches!(
            &error,
            ProbeError::Unknown(UnknownCause::Unauthorized(_))
                | ProbeError::Failed(ProbeFailure::Tls { .. } | ProbeFailure::Reset)
        );
        assert!(refused, "{error:?}");
    });
    assert_eq!(stage.lab.call_log(Node::Cp1).unwrap().len(), before, "no call came through");
}

pub(crate) fn kubelet_log(stage: &Stage) {
    stage.in_ops(async || {
        let talos = talos(stage, Node::Cp1, "reader");
        let log = talos.kubelet_log(5, WITHIN).await.unwrap();
        assert!((1..=5).contains(&log.lines().count()), "{log}");
        let longer = talos.kubelet_log(400, WITHIN).await.unwrap();
        assert!(longer.lines().count() <= 400 && longer.len() > log.len());
        assert!(longer.lines().any(|line| line.starts_with("{\"ts\":")), "Talos's kubelet writes JSON: {log}");
    });
}

/// What Talos says of a node's kubelet.
async fn kubelet(talos: &TalosClient) -> String {
    let services = talos.services(WITHIN).await.unwrap();
    services.service("kubelet").unwrap().state.clone()
}

/// Waits until Talos says this of the kubelet.
pub(crate) async fn until_kubelet(talos: &TalosClient, state: &str) {
    let since = std::time::Instant::now();
    loop {
        let current = kubelet(talos).await;
        if current == state {
            return;
        }
        assert!(since.elapsed() < Duration::from_secs(60), "the kubelet is {current}, and does not become {state}");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// Asks for a restart of the kubelet, and goes away as soon as another sees that Talos has begun it.
pub(crate) async fn restart_and_leave(caller: &TalosClient, watcher: &TalosClient) {
    tokio::select! {
        told = caller.restart_service("kubelet", soon(), Duration::from_secs(60)) => panic!("its caller heard the end: {told:?}"),
        () = until_kubelet(watcher, "Stopping") => {}
    }
}

/// How many calls of `ServiceRestart` a node has logged. Real and simulated Talos log a call when it has ended.
fn ended_restarts(stage: &Stage, node: Node) -> usize {
    let is_real_talos = stage.lab.layout().program("machined").exists();
    if is_real_talos {
        let log = stage.lab.talosctl(node, &["logs", "machined"]).unwrap();
        log.lines().filter(|line| line.contains("/ServiceRestart] ") && line.contains(" unary ")).count()
    } else {
        stage.lab.call_log(node).unwrap().iter().filter(|call| call.rpc == "ServiceRestart").count()
    }
}

/// Leaves a node's kubelet stopped, by a restart whose caller goes away.
pub(crate) fn leave_kubelet_stopped(stage: &Stage, node: Node) {
    // A stopped kubelet exits only by SIGKILL, after 10 s, which leaves the caller time to disconnect. A frozen cgroup
    // would not do: runc 1.1 thaws it when it sends SIGTERM.
    let restarts_before = ended_restarts(stage, node);
    stage.lab.signal(node, Part::Kubelet, Signal::SIGSTOP).unwrap();
    stage.in_ops(async || {
        restart_and_leave(&talos(stage, node, "lab"), &talos(stage, node, "lab")).await;
        // Every connection ends with this runtime, as with a process that dies.
    });
    // If the kubelet exits before Talos notices that its caller is gone, Talos starts the kubelet again.
    await_that("Talos has cancelled the restart", Duration::from_secs(60), || {
        ended_restarts(stage, node) > restarts_before
    });
    if let Err(error) = stage.lab.signal(node, Part::Kubelet, Signal::SIGCONT) {
        assert!(!stage.lab.runs(node, Part::Kubelet), "{error}");
    }
    stage.in_ops(async || until_kubelet(&talos(stage, node, "lab"), "Finished").await);
}

/// Talos stops a service for as long as its caller waits, and starts it for nobody.
pub(crate) fn restart_without_its_caller(stage: &Stage) {
    leave_kubelet_stopped(stage, Node::Cp2);
    stage.in_ops(async || {
        let talos = talos(stage, Node::Cp2, "lab");
        tokio::time::sleep(Duration::from_secs(7)).await;
        assert_eq!(
            kubelet(&talos).await,
            "Finished",
            "Talos starts again what ends by itself, after 5 s, and not this"
        );
        talos.start_service("kubelet", soon(), WITHIN).await.unwrap();
        until_kubelet(&talos, "Running").await;
    });
    let calls = stage.lab.call_log(Node::Cp2).unwrap();
    let cut = calls.iter().rfind(|call| call.rpc == "ServiceRestart").unwrap();
    assert!(cut.answer.starts_with("Cancelled"), "{cut:?}");
}

/// Asked through Talos, an etcd that stands still says nothing, and one without a leader says so after Talos's own
/// retries.
pub(crate) fn etcd_through_talos(stage: &Stage) {
    let within = Duration::from_secs(5);
    stage.in_ops(async || {
        let members = talos(stage, Node::Cp1, "reader").etcd_members(within).await.unwrap();
        assert_eq!(members.members.len(), 3);
    });
    let hung = [Node::Cp2, Node::Cp3].map(|node| Fault::Hang(node, Some(Part::Etcd)));
    for fault in hung {
        stage.lab.break_(fault).unwrap();
    }
    stage.in_ops(async || {
        let silent = ProbeError::Failed(ProbeFailure::Timeout(Phase::Response));
        let of_hung = talos(stage, Node::Cp2, "reader");
        assert_eq!(of_hung.etcd_status(Duration::from_secs(2)).await, Err(silent.clone()));
        assert_eq!(of_hung.etcd_members(Duration::from_secs(2)).await, Err(silent));
        // It takes an election timeout until the one that is left knows that it follows nobody.
        let left = talos(stage, Node::Cp1, "reader");
        let since = std::time::Instant::now();
        loop {
            let error = left.etcd_members(within).await.unwrap_err();
            if matches!(&error, ProbeError::Failed(ProbeFailure::Status { code: 2, detail }) if detail == "etcdserver: no leader") {
                break;
            }
            assert!(since.elapsed() < Duration::from_secs(60), "{error:?}");
        }
        assert_eq!(left.etcd_status(within).await.unwrap().leader, 0);
    });
    for fault in hung {
        stage.lab.mend(fault).unwrap();
    }
}

/// No probe but Talos's shows a controller manager that ends. Its watch has defib ask before the last answer is old.
pub(crate) fn a_watch_reports_a_dead_container(stage: &Stage) {
    stage.in_ops(async || {
        let clusters = config::load_config(&stage.lab.layout().config()).unwrap().clusters;
        let observer = Arc::new(ClusterObserver::new(&clusters, &[], Clock::start()));
        let ((_wish, wishes), (out, mut events)) = (tokio::sync::mpsc::channel(1), tokio::sync::mpsc::channel(64));
        tokio::spawn(scheduler::run(observer, wishes, out));
        let seen = async {
            let mut killed = None;
            while let Some(event) = events.recv().await {
                let EngineEvent::Observed(seen) = event else { continue };
                let ProbeOutcome::Healthy(ProbeData::TalosContainers(all)) = &seen.outcome else { continue };
                let runs = all.iter().find(|one| one.name == CONTROLLER_MANAGER && one.running).cloned();
                match &killed {
                    None if seen.path == ProbePath::Watch => {
                        let node = seen.target.node().unwrap().parse().unwrap();
                        stage.lab.break_(Fault::Kill(node, Part::KubeControllerManager)).unwrap();
                        killed = Some((seen, runs));
                    }
                    Some((before, ran)) if before.target == seen.target && *ran != runs => {
                        println!("a dead container was seen after {:?}", seen.finished_at.since(before.finished_at));
                        return assert!(
                            Some(seen.sent_at.since(before.sent_at)) < seen.kind.watch_validity(),
                            "{seen:?}"
                        );
                    }
                    _ => {}
                }
            }
            panic!("the observer ended");
        };
        tokio::time::timeout(Duration::from_secs(240), seen).await.expect("an answer is repeated, and then changes");
    });
}
