//! Runs the playbooks that the drills do not cover on real components: their steps are executed, and their verification
//! succeeds.
//!
//! Drills are the lab's scripted outages. `write_config` copies the lab's defib.yaml under a new name, with the given
//! text replacements. Its keys `arm` and `arm-unproven` list the playbooks that may run.

use std::time::Duration;

use defib_clusters::client::talos::TalosClient;
use defib_engine::observation::PodContainer;
use defib_lab::{LabComponent, LabFault, LabNode};

use crate::grafana::Prometheus;
use crate::support::{E2eContext, TestConfig, remove_journal, wait_until};
use crate::talos_client::{TALOS_CALL_TIMEOUT, leave_kubelet_stopped, talos_call_deadline, talos_client};

async fn running_apiserver(talos: &TalosClient) -> Option<PodContainer> {
    let containers = talos.kube_system_containers(TALOS_CALL_TIMEOUT).await.ok()?;
    containers.into_iter().find(|container| container.name == "kube-apiserver" && container.is_running)
}

/// Tests the RPC alone: the running container is stopped, and the kubelet creates another. A running kubelet is left
/// alone.
pub(crate) fn restarts_container_via_rpc(e2e: &E2eContext) {
    e2e.run_on_defib_host(async || {
        let talos = talos_client(e2e, LabNode::Cp3, "lab");
        let before = running_apiserver(&talos).await.unwrap();
        talos.restart_container(&before, talos_call_deadline(), Duration::from_secs(30)).await.unwrap();
        let started = std::time::Instant::now();
        loop {
            if running_apiserver(&talos).await.is_some_and(|current| current.id != before.id) {
                break;
            }
            assert!(started.elapsed() < Duration::from_secs(120), "the kubelet created no new container");
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
        let response = talos.start_service("kubelet", talos_call_deadline(), TALOS_CALL_TIMEOUT).await.unwrap();
        assert!(response.contains("kubelet"), "{response}");
    });
    let calls = e2e.lab.read_talos_calls(LabNode::Cp3).unwrap();
    let restart = calls.iter().rfind(|call| call.rpc == "Restart").unwrap();
    assert!(
        restart.is_mutating && restart.argument.starts_with("kube-system/kube-apiserver-cp3:kube-apiserver:"),
        "{restart:?}"
    );
}

/// A hung API server is detected, Talos stops its container, and a new one serves.
pub(crate) fn restarts_hung_apiserver(e2e: &E2eContext) {
    let config = e2e.write_config(
        "restart-apiserver",
        &[("mode: observe", "mode: act"), ("arm: [restart-kubelet]", "arm: [restart-apiserver]")],
    );
    let mut daemon = e2e.spawn_daemon(&config);
    wait_until("the daemon has started", Duration::from_secs(30), || daemon.has_started());
    let prometheus = Prometheus::start(e2e);
    let before = e2e.mutating_talos_call_count();
    e2e.lab.inject_fault(LabFault::Hang(LabNode::Cp2, Some(LabComponent::KubeApiserver))).unwrap();
    wait_until("apiserver-hung is detected", Duration::from_secs(60), || {
        daemon.has_node_finding_change("apiserver-hung", "cp2", "raised")
    });
    wait_until("the repair succeeds", Duration::from_secs(240), || daemon.has_successful_repair());
    assert_eq!(
        (daemon.journaled_action_count(), e2e.mutating_talos_call_count() - before),
        (1, 1),
        "one journaled action and one mutating call"
    );
    let calls = e2e.lab.read_talos_calls(LabNode::Cp2).unwrap();
    assert!(
        calls
            .iter()
            .rfind(|call| call.is_mutating)
            .is_some_and(|call| call.rpc == "Restart" && call.grpc_status == "OK")
    );
    prometheus.await_grafana_panel_data(e2e);
    assert!(daemon.terminate().success());
}

/// Runs on the simulated machined, which logs the mutating calls.
pub(crate) fn acts_with_talosconfig_only(e2e: &E2eContext) {
    let before = e2e.mutating_talos_call_count();
    start_kubelet_with_talosconfig_only(e2e);
    assert_eq!(e2e.mutating_talos_call_count() - before, 2, "the interrupted restart and one start");
}

/// defib has only a talosconfig, so Talos alone tells it the node's identity and that etcd serves without the node. It
/// starts a kubelet that an interrupted restart left stopped.
pub(crate) fn start_kubelet_with_talosconfig_only(e2e: &E2eContext) {
    leave_kubelet_stopped(e2e, LabNode::Cp2);
    let run_dir = e2e.lab.layout().run_dir();
    let config_file = run_dir.join("e2e-talos-alone.yaml");
    let journal_dir = run_dir.join("e2e-talos-alone");
    let playbooks = run_dir.join("e2e-talos-alone-playbooks");
    remove_journal(&journal_dir);
    std::fs::create_dir_all(&playbooks).unwrap();
    // The shipped playbook, with a shorter wait.
    let text = defib_config::playbook::builtin_playbook_yaml("start-kubelet").unwrap();
    assert_eq!(text.matches("for: 5m").count(), 1);
    std::fs::write(playbooks.join("start-kubelet.yaml"), text.replace("for: 5m", "for: 20s")).unwrap();
    let nodes: String = LabNode::CONTROL_PLANES
        .iter()
        .map(|node| format!("      - {{ name: {node}, address: {} }}\n", node.address()))
        .collect();
    let text = format!(
        "mode: act\njournal: e2e-talos-alone\nlisten: 127.0.0.1:9870\nplaybooks: \
         e2e-talos-alone-playbooks\nclusters:\n  \
         - name: lab\n    \
         arm-unproven: [start-kubelet]\n    \
         nodes:\n{nodes}    talos: {{ talosconfig: talosconfig, context: lab }}\n"
    );
    std::fs::write(&config_file, text).unwrap();
    let mut daemon = e2e.spawn_daemon(&TestConfig { config_file, journal_dir });
    wait_until("the kubelet is started and stays up", Duration::from_secs(180), || daemon.has_successful_repair());
    assert_eq!(daemon.journaled_action_count(), 1);
    let decision = daemon.journal_records("decision");
    let quorum =
        decision[0].raw_body["passed"].as_array().unwrap().iter().find(|check| check["check"] == "quorum").unwrap();
    assert!(quorum["text"].as_str().unwrap().contains("3 of 3 voting members are serving reads"), "{quorum}");
    assert!(daemon.terminate().success());
}
