//! Playbooks other than the drills' own, on real parts: what they order is done, and what they wait for comes true.

use std::time::Duration;

use defib::client::talos::TalosClient;
use defib_engine::observation::PodContainer;
use defib_lab::{Fault, Node, Part};

use crate::scraped::Prometheus;
use crate::support::{Config, Stage, await_that};
use crate::wire::{WITHIN, leave_kubelet_stopped, soon, talos};

async fn apiserver(talos: &TalosClient) -> Option<PodContainer> {
    let containers = talos.containers(WITHIN).await.ok()?;
    containers.into_iter().find(|one| one.name == "kube-apiserver" && one.running)
}

/// The call alone: the container that runs is stopped, and the kubelet makes another. A kubelet that runs is left
/// alone.
pub(crate) fn container(stage: &Stage) {
    stage.in_ops(async || {
        let talos = talos(stage, Node::Cp3, "lab");
        let before = apiserver(&talos).await.unwrap();
        talos.restart_container(&before, soon(), Duration::from_secs(30)).await.unwrap();
        let since = std::time::Instant::now();
        loop {
            if apiserver(&talos).await.is_some_and(|now| now.id != before.id) {
                break;
            }
            assert!(since.elapsed() < Duration::from_secs(120), "the kubelet makes no other container");
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
        let said = talos.start_service("kubelet", soon(), WITHIN).await.unwrap();
        assert!(said.contains("kubelet"), "{said}");
    });
    let calls = stage.lab.call_log(Node::Cp3).unwrap();
    let restart = calls.iter().rfind(|call| call.rpc == "Restart").unwrap();
    assert!(
        restart.mutating && restart.argument.starts_with("kube-system/kube-apiserver-cp3:kube-apiserver:"),
        "{restart:?}"
    );
}

/// An API server that stands still is found, its container is stopped by Talos, and another one serves.
pub(crate) fn hung_apiserver(stage: &Stage) {
    let config = stage.config(
        "restart-apiserver",
        &[("mode: observe", "mode: act"), ("arm: [restart-kubelet]", "arm: [restart-apiserver]")],
    );
    let mut daemon = stage.daemon(&config);
    await_that("the daemon watches", Duration::from_secs(30), || !daemon.records("start").is_empty());
    let prometheus = Prometheus::start(stage);
    let before = stage.changes();
    stage.lab.break_(Fault::Hang(Node::Cp2, Some(Part::KubeApiserver))).unwrap();
    await_that("apiserver-hung is found", Duration::from_secs(60), || {
        daemon.found_on("apiserver-hung", "cp2", "raised")
    });
    await_that("the run recovers it", Duration::from_secs(240), || {
        daemon.records("run").iter().any(|row| row.json["state"] == "recovered")
    });
    assert_eq!((daemon.intents(), stage.changes() - before), (1, 1), "one intent, one call that changes something");
    let calls = stage.lab.call_log(Node::Cp2).unwrap();
    assert!(calls.iter().rfind(|call| call.mutating).is_some_and(|call| call.rpc == "Restart" && call.answer == "OK"));
    prometheus.fills_the_dashboard(stage);
    assert!(daemon.terminate().success());
}

/// On the simulated machined, which lists the calls that change something.
pub(crate) fn by_talosconfig_alone(stage: &Stage) {
    let before = stage.changes();
    started_by_talosconfig_alone(stage);
    assert_eq!(stage.changes() - before, 2, "the restart that was left, and one start");
}

/// A talosconfig is all that defib has: that etcd serves without the node, and who the node is, Talos alone tells it.
/// It starts a kubelet that a restart without its caller left stopped.
pub(crate) fn started_by_talosconfig_alone(stage: &Stage) {
    leave_kubelet_stopped(stage, Node::Cp2);
    let run = stage.lab.layout().run();
    let (file, journal, playbooks) =
        (run.join("e2e-talos-alone.yaml"), run.join("e2e-talos-alone"), run.join("e2e-talos-alone-playbooks"));
    let _ = std::fs::remove_dir_all(&journal);
    let _ = std::fs::remove_file(journal.with_extension("mark"));
    std::fs::create_dir_all(&playbooks).unwrap();
    // As shipped, and less patient.
    let text = defib::playbook::builtin_text("start-kubelet").unwrap();
    assert_eq!(text.matches("for: 5m").count(), 1);
    std::fs::write(playbooks.join("start-kubelet.yaml"), text.replace("for: 5m", "for: 20s")).unwrap();
    let nodes: String =
        Node::ALL.iter().map(|node| format!("      - {{ name: {node}, address: {} }}\n", node.address())).collect();
    let text = format!(
        "mode: act\njournal: e2e-talos-alone\nlisten: 127.0.0.1:9870\nplaybooks: e2e-talos-alone-playbooks\nclusters:\n  \
         - name: lab\n    arm-unproven: [start-kubelet]\n    nodes:\n{nodes}    \
         talos: {{ talosconfig: talosconfig, context: lab }}\n"
    );
    std::fs::write(&file, text).unwrap();
    let mut daemon = stage.daemon(&Config { file, journal });
    await_that("the kubelet is started and stays", Duration::from_secs(180), || {
        daemon.records("run").iter().any(|row| row.json["state"] == "recovered")
    });
    assert_eq!(daemon.intents(), 1);
    let decision = daemon.records("decision");
    let quorum = decision[0].json["passed"].as_array().unwrap().iter().find(|one| one["check"] == "quorum").unwrap();
    assert!(quorum["text"].as_str().unwrap().contains("3 of 3 voters answer reads"), "{quorum}");
    assert!(daemon.terminate().success());
}
