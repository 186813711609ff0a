//! Tests the Talos client against the lab's machineds, which manage real components.
//!
//! The talosconfig context `reader` has the role os:reader, and `lab` has os:operator.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use defib_clusters::client::talos::{ConfigFileCredential, TalosActionError, TalosClient};
use defib_clusters::probing::{ClusterObserver, scheduler};
use defib_engine::interface::event::EngineEvent;
use defib_engine::observation::{
    CONTROLLER_MANAGER_POD_NAME, ProbeAccessRoute, ProbeData, ProbeFailure, ProbeOutcome, TimeoutStage,
    UnknownStateCause,
};
use defib_lab::layout::TALOS_PORT;
use defib_lab::{LabComponent, LabFault, LabNode};
use defib_system::clock::Clock;
use defib_transport::ProbeError;
use defib_transport::credential_cache::CredentialCache;
use nix::sys::signal::Signal;

use crate::support::{E2eContext, wait_until};

pub(crate) const TALOS_CALL_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) fn talos_call_deadline() -> tokio::time::Instant {
    tokio::time::Instant::now() + TALOS_CALL_TIMEOUT
}

pub(crate) fn talos_client(e2e: &E2eContext, node: LabNode, context: &str) -> TalosClient {
    let address = SocketAddr::from((node.address(), TALOS_PORT));
    client_from_talosconfig(e2e.lab.layout().talosconfig_file(), Some(context), address)
}

/// Without a `context`, the client uses the file's current one.
pub(crate) fn client_from_talosconfig(file: PathBuf, context: Option<&str>, address: SocketAddr) -> TalosClient {
    let source = defib_config::TalosCredential { talosconfig_file: file, context: context.map(str::to_owned) };
    TalosClient::new(Arc::new(CredentialCache::new(ConfigFileCredential::from_talosconfig(&source))), address)
}

#[track_caller]
pub(crate) fn assert_refused_as_unauthorized(error: &TalosActionError) {
    assert!(
        matches!(error, TalosActionError::Refused(ProbeError::ServerStateUnknown(UnknownStateCause::Unauthorized(_)))),
        "{error:?}"
    );
}

pub(crate) fn reads_node_state(e2e: &E2eContext) {
    e2e.run_on_defib_host(async || {
        let talos = talos_client(e2e, LabNode::Cp1, "reader");
        let services = talos.services(TALOS_CALL_TIMEOUT).await.unwrap();
        assert!(services.os_version.starts_with('v'), "{services:?}");
        for id in ["apid", "containerd", "cri", "etcd", "kubelet"] {
            assert!(
                services.services.iter().any(|service| service.id == id && service.is_running()),
                "{id}: {services:?}"
            );
        }
        let containers = talos.kube_system_containers(TALOS_CALL_TIMEOUT).await.unwrap();
        let apiserver =
            containers.iter().find(|container| container.name == "kube-apiserver" && container.is_running).unwrap();
        assert_eq!(apiserver.pod, "kube-system/kube-apiserver-cp1");
        assert!(!apiserver.pod_uid.is_empty() && apiserver.id.len() == 64, "{apiserver:?}");
        let etcd = talos.etcd_status(TALOS_CALL_TIMEOUT).await.unwrap();
        assert!(etcd.leader_id != 0 && etcd.member_id != 0 && etcd.raft_index >= etcd.raft_applied_index, "{etcd:?}");
    });
}

pub(crate) fn reader_may_not_restart(e2e: &E2eContext) {
    let before = e2e.mutating_talos_call_count();
    e2e.run_on_defib_host(async || {
        let error = talos_client(e2e, LabNode::Cp1, "reader")
            .restart_service("kubelet", talos_call_deadline(), TALOS_CALL_TIMEOUT)
            .await
            .unwrap_err();
        assert_refused_as_unauthorized(&error);
    });
    let calls = e2e.lab.read_talos_calls(LabNode::Cp1).unwrap();
    let denied = calls.iter().rfind(|call| call.rpc == "ServiceRestart").unwrap();
    assert!(denied.grpc_status.contains("not authorized") && denied.caller_roles == "os:reader", "{denied:?}");
    assert!(e2e.mutating_talos_call_count() <= before + 1);
}

pub(crate) fn etcd_restart_is_refused(e2e: &E2eContext) {
    e2e.run_on_defib_host(async || {
        let error = talos_client(e2e, LabNode::Cp1, "lab")
            .restart_service("etcd", talos_call_deadline(), TALOS_CALL_TIMEOUT)
            .await
            .unwrap_err();
        // Talos returns the code Unknown, as for a restart that failed halfway. Only the text proves that nothing was
        // done.
        let TalosActionError::Refused(ProbeError::ServerFailed(ProbeFailure::ErrorStatus { detail, .. })) = &error
        else {
            panic!("{error:?}");
        };
        assert!(detail.contains(r#"service "etcd" doesn't support restart operation via API"#), "{detail}");
    });
}

pub(crate) fn rejects_foreign_certificate(e2e: &E2eContext) {
    let before = e2e.lab.read_talos_calls(LabNode::Cp1).unwrap().len();
    // A client certificate from another CA: the Kubernetes CA, which Talos does not trust.
    let layout = e2e.lab.layout();
    let pem = |path: PathBuf| std::fs::read(path).unwrap();
    let encode = |bytes: Vec<u8>| {
        use base64::Engine as _;
        base64::engine::general_purpose::STANDARD.encode(bytes)
    };
    let text = format!(
        "context: lab\ncontexts:\n  lab:\n    endpoints: [192.0.2.1]\n    ca: {}\n    crt: {}\n    key: {}\n",
        encode(pem(layout.certificate_file("talos-ca"))),
        encode(pem(layout.certificate_file("defib-kubernetes"))),
        encode(pem(layout.key_file("defib-kubernetes"))),
    );
    let file = layout.run_dir().join("e2e-stranger-talosconfig");
    std::fs::write(&file, text).unwrap();
    e2e.run_on_defib_host(async || {
        let address = SocketAddr::from((LabNode::Cp1.address(), TALOS_PORT));
        let error = client_from_talosconfig(file, None, address).services(TALOS_CALL_TIMEOUT).await.unwrap_err();
        // The connection reset may arrive before the TLS alert.
        let refused = matches!(
            &error,
            ProbeError::ServerStateUnknown(UnknownStateCause::Unauthorized(_))
                | ProbeError::ServerFailed(ProbeFailure::Tls { .. } | ProbeFailure::ConnectionReset)
        );
        assert!(refused, "{error:?}");
    });
    assert_eq!(e2e.lab.read_talos_calls(LabNode::Cp1).unwrap().len(), before, "no call came through");
}

pub(crate) fn reads_kubelet_log(e2e: &E2eContext) {
    e2e.run_on_defib_host(async || {
        let talos = talos_client(e2e, LabNode::Cp1, "reader");
        let log = talos.kubelet_log(5, TALOS_CALL_TIMEOUT).await.unwrap();
        assert!((1..=5).contains(&log.lines().count()), "{log}");
        let longer = talos.kubelet_log(400, TALOS_CALL_TIMEOUT).await.unwrap();
        assert!(longer.lines().count() <= 400 && longer.len() > log.len());
        assert!(longer.lines().any(|line| line.starts_with("{\"ts\":")), "Talos's kubelet writes JSON: {log}");
    });
}

/// Returns the kubelet's service state as Talos reports it.
async fn kubelet_state(talos: &TalosClient) -> String {
    let services = talos.services(TALOS_CALL_TIMEOUT).await.unwrap();
    services.kubelet().unwrap().state_name.clone()
}

/// Waits until Talos reports this state for the kubelet.
pub(crate) async fn await_kubelet_state(talos: &TalosClient, state: &str) {
    let started = std::time::Instant::now();
    loop {
        let current = kubelet_state(talos).await;
        if current == state {
            return;
        }
        assert!(started.elapsed() < Duration::from_secs(60), "the kubelet is {current}, and does not become {state}");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// Requests a kubelet restart, and disconnects as soon as `watcher` sees that Talos has begun it.
pub(crate) async fn disconnect_during_kubelet_restart(caller: &TalosClient, watcher: &TalosClient) {
    tokio::select! {
        result = caller.restart_service("kubelet", talos_call_deadline(), Duration::from_secs(60)) => {
            panic!("the restart finished before the disconnect: {result:?}")
        }
        () = await_kubelet_state(watcher, "Stopping") => {}
    }
}

/// How many calls of `ServiceRestart` a node has logged. Real and simulated Talos log a call when it has ended.
fn finished_restart_count(e2e: &E2eContext, node: LabNode) -> usize {
    let is_real_talos = e2e.lab.layout().binary_symlink("machined").exists();
    if is_real_talos {
        let log = e2e.lab.talosctl(node, &["logs", "machined"]).unwrap();
        log.lines().filter(|line| line.contains("/ServiceRestart] ") && line.contains(" unary ")).count()
    } else {
        e2e.lab.read_talos_calls(node).unwrap().iter().filter(|call| call.rpc == "ServiceRestart").count()
    }
}

/// Leaves a node's kubelet stopped, through a restart whose caller disconnects.
pub(crate) fn leave_kubelet_stopped(e2e: &E2eContext, node: LabNode) {
    // A stopped kubelet exits only by SIGKILL, after 10 s, which leaves the caller time to disconnect. A frozen cgroup
    // would not do: runc 1.1 thaws it when it sends SIGTERM.
    let restarts_before = finished_restart_count(e2e, node);
    e2e.lab.signal_component(node, LabComponent::Kubelet, Signal::SIGSTOP).unwrap();
    e2e.run_on_defib_host(async || {
        disconnect_during_kubelet_restart(&talos_client(e2e, node, "lab"), &talos_client(e2e, node, "lab")).await;
        // Every connection ends with this runtime, as with a process that dies.
    });
    // If the kubelet exits before Talos notices that its caller is gone, Talos starts the kubelet again.
    wait_until("Talos has cancelled the restart", Duration::from_secs(60), || {
        finished_restart_count(e2e, node) > restarts_before
    });
    if let Err(error) = e2e.lab.signal_component(node, LabComponent::Kubelet, Signal::SIGCONT) {
        assert!(!e2e.lab.is_component_running(node, LabComponent::Kubelet), "{error}");
    }
    e2e.run_on_defib_host(async || await_kubelet_state(&talos_client(e2e, node, "lab"), "Finished").await);
}

/// Talos starts a stopped service again only if the caller of the restart is still connected.
pub(crate) fn disconnect_leaves_kubelet_stopped(e2e: &E2eContext) {
    leave_kubelet_stopped(e2e, LabNode::Cp2);
    e2e.run_on_defib_host(async || {
        let talos = talos_client(e2e, LabNode::Cp2, "lab");
        tokio::time::sleep(Duration::from_secs(7)).await;
        assert_eq!(
            kubelet_state(&talos).await,
            "Finished",
            "Talos restarts a crashed service after 5 s, but not a stopped one"
        );
        talos.start_service("kubelet", talos_call_deadline(), TALOS_CALL_TIMEOUT).await.unwrap();
        await_kubelet_state(&talos, "Running").await;
    });
    let calls = e2e.lab.read_talos_calls(LabNode::Cp2).unwrap();
    let cancelled = calls.iter().rfind(|call| call.rpc == "ServiceRestart").unwrap();
    assert!(cancelled.grpc_status.starts_with("Cancelled"), "{cancelled:?}");
}

/// Queried through Talos, a hung etcd times out, and one without a leader reports that after Talos's own retries.
pub(crate) fn reports_etcd_failures_through_talos(e2e: &E2eContext) {
    let timeout = Duration::from_secs(5);
    e2e.run_on_defib_host(async || {
        let members = talos_client(e2e, LabNode::Cp1, "reader").etcd_members(timeout).await.unwrap();
        assert_eq!(members.members.len(), 3);
    });
    let hung = [LabNode::Cp2, LabNode::Cp3].map(|node| LabFault::Hang(node, Some(LabComponent::Etcd)));
    for fault in hung {
        e2e.lab.inject_fault(fault).unwrap();
    }
    e2e.run_on_defib_host(async || {
        let timed_out = ProbeError::ServerFailed(ProbeFailure::Timeout(TimeoutStage::Response));
        let hung_node = talos_client(e2e, LabNode::Cp2, "reader");
        assert_eq!(hung_node.etcd_status(Duration::from_secs(2)).await, Err(timed_out.clone()));
        assert_eq!(hung_node.etcd_members(Duration::from_secs(2)).await, Err(timed_out));
        // The remaining member needs an election timeout to notice that it has no leader.
        let survivor = talos_client(e2e, LabNode::Cp1, "reader");
        let started = std::time::Instant::now();
        loop {
            let error = survivor.etcd_members(timeout).await.unwrap_err();
            if let ProbeError::ServerFailed(ProbeFailure::ErrorStatus { code: 2, detail }) = &error
                && detail == "etcdserver: no leader"
            {
                break;
            }
            assert!(started.elapsed() < Duration::from_secs(60), "{error:?}");
        }
        assert_eq!(survivor.etcd_status(timeout).await.unwrap().leader_id, 0);
    });
    for fault in hung {
        e2e.lab.remove_fault(fault).unwrap();
    }
}

/// Only the Talos probe shows that a controller manager has exited. Its watch makes defib probe again before the last
/// result is stale.
pub(crate) fn watch_reports_exited_container(e2e: &E2eContext) {
    e2e.run_on_defib_host(async || {
        let clusters = defib_config::load_config(&e2e.lab.layout().observe_mode_config_file()).unwrap().clusters;
        let observer = Arc::new(ClusterObserver::new(&clusters, &[], Clock::start()));
        let (_sender, requests) = tokio::sync::mpsc::channel(1);
        let (event_sender, mut events) = tokio::sync::mpsc::channel(64);
        tokio::spawn(scheduler::run_probe_scheduler(observer, requests, event_sender));
        let detection = async {
            let mut killed = None;
            while let Some(event) = events.recv().await {
                let EngineEvent::ProbeCompleted(observation) = event else { continue };
                let ProbeOutcome::Succeeded(ProbeData::NodeContainers(containers)) = &observation.outcome else {
                    continue;
                };
                let running = containers
                    .iter()
                    .find(|container| container.name == CONTROLLER_MANAGER_POD_NAME && container.is_running)
                    .cloned();
                match &killed {
                    None if observation.access_route == ProbeAccessRoute::Cached => {
                        let node = observation.target.node().unwrap().parse().unwrap();
                        e2e.lab.inject_fault(LabFault::Kill(node, LabComponent::KubeControllerManager)).unwrap();
                        killed = Some((observation, running));
                    }
                    Some((before, previous)) if before.target == observation.target && *previous != running => {
                        println!(
                            "a dead container was seen after {:?}",
                            observation.finished_at.duration_since(before.finished_at)
                        );
                        let probe_gap = observation.sent_at.duration_since(before.sent_at);
                        assert!(
                            Some(probe_gap) < observation.kind.max_result_age_with_talos_watch(),
                            "{observation:?}"
                        );
                        return;
                    }
                    _ => {}
                }
            }
            panic!("the observer ended");
        };
        tokio::time::timeout(Duration::from_secs(240), detection)
            .await
            .expect("a cached result is followed by a changed one");
    });
}
