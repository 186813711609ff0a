//! defib beside three control planes of real Talos: its own machined, apid, containerd, etcd, kubelet and VIP.

use std::path::Path;
use std::time::Duration;

use defib_lab::{Fault, Node, Part, status};

use crate::healthy::stays_healthy;
use crate::support::{Config, Daemon, Stage, await_that};
use crate::{playbooks, printed, wire};

/// For the VIP to be another node's, or for the API server to be back by itself, on a busy machine.
const WITHIN: Duration = Duration::from_secs(240);
/// Calls to one healthy node in a minute.
const CALLS_MAX: usize = 20;
/// The change of a configuration with which defib receives logs, at every address of its host.
const RECEIVES: (&str, &str) = ("\nclusters:", "\nlogs: { listen: \"0.0.0.0:6050\" }\nclusters:");

pub(crate) fn real_nodes(stage: &Stage) {
    let layers = [("machine", "✓ ok"), ("etcd", "✓ ok"), ("apiserver", "✓ ok")];
    let config = stage.config("real-talos", &[RECEIVES]);
    apply_the_patch_for_logs(stage, &config);
    let mut daemon = stays_healthy(stage, &config, layers);
    logs_arrive(stage, &config);
    // On a busy machine a health check fails now and then, and defib rightly asks more for a while.
    await_that("a node had a minute of few calls", WITHIN, || {
        Node::ALL.into_iter().filter_map(|node| fewest_calls(stage, node)).any(|calls| calls <= CALLS_MAX)
    });
    assert!(daemon.terminate().success());
    asked_as_a_worker(stage);
    printed::on_talos(stage);
    wire::a_watch_reports_a_dead_container(stage);
    vip_leaves_a_dead_api_server(stage);
    playbooks::started_by_talosconfig_alone(stage);
}

/// What defib asks of a worker through a control plane, a reader may ask of real Talos. talosctl says the same.
fn asked_as_a_worker(stage: &Stage) {
    let by_talosctl = || {
        let record = stage.lab.talosctl(Node::Cp3, &["get", "nodestatus", "cp3", "-o", "json"]).unwrap();
        serde_json::from_str::<serde_json::Value>(&record).unwrap()["metadata"]["version"].as_u64()
    };
    let before = by_talosctl();
    let version = stage.in_ops(async || {
        let talos = wire::talos(stage, Node::Cp1, "reader").proxying_to(Node::Cp3.address().into());
        assert_eq!(talos.identity(wire::WITHIN).await.unwrap().host_name, "cp3");
        let (total, available) = talos.memory(wire::WITHIN).await.unwrap();
        assert!(0 < available && available < total, "{available} of {total}");
        assert!(talos.boot_time(wire::WITHIN).await.unwrap() > 0);
        talos.node_status_version("cp3", wire::WITHIN).await.unwrap()
    });
    assert!(before.is_some() && (before..=by_talosctl()).contains(&version), "{before:?}, {version:?}");
}

fn said(stage: &Stage, config: &Config, arguments: &[&str]) -> String {
    String::from_utf8(stage.run(config, arguments).stdout).unwrap()
}

/// Types the command that `defib audit` prints into a shell, with the administrator's talosconfig.
fn apply_the_patch_for_logs(stage: &Stage, config: &Config) {
    let (audit, layout) = (said(stage, config, &["audit"]), stage.lab.layout());
    let line = audit.lines().find(|line| line.contains("KmsgLogConfig")).unwrap_or_else(|| panic!("{audit}"));
    let mut shell = stage.lab.command_in_ops(Path::new("/bin/bash")).unwrap();
    shell.args(["-c", &format!("{line} --context admin")]);
    shell.env("PATH", format!("{}:/usr/bin:/bin", layout.program("").display()));
    let ran = shell.env("TALOSCONFIG", layout.talosconfig()).env("HOME", layout.run()).output().unwrap();
    assert!(ran.status.success(), "{line}: {}", String::from_utf8_lossy(&ran.stderr));
    // By this line defib knows of a new configuration. In a container it goes to the console, not to the kernel's log.
    let console = std::fs::read_to_string(layout.log(Node::Cp1, Part::Machined)).unwrap();
    assert!(console.contains(" apply config request: mode "), "{console}");
}

/// In containers, the kernel's log is the host's. Each node still sends it itself.
fn logs_arrive(stage: &Stage, config: &Config) {
    for node in Node::ALL {
        for service in ["kernel", "kubelet", "etcd"] {
            await_that(&format!("a line of {service} came from {}", node.name()), WITHIN, || {
                let lines =
                    said(stage, config, &["logs", node.name(), "--since", "1h", "--grep", service, "-o", "json"]);
                lines.contains(&format!("\"service\":\"{service}\""))
            });
        }
    }
    let senders = said(stage, config, &["logs"]);
    assert!(!senders.contains("(unknown)"), "{senders}");
    assert!(!said(stage, config, &["audit"]).contains("logs-not-shipped"));
}

/// The fewest calls of defib within any whole minute, by Talos's own log.
fn fewest_calls(stage: &Stage, node: Node) -> Option<usize> {
    let log = stage.lab.talosctl(node, &["logs", "apid"]).unwrap();
    // `192.0.2.1: 2026/12/25 03:00:00.123456 log.go:94: OK [/machine.MachineService/Memory] …`
    let time = |line: &str| {
        let time: Vec<&str> = line.split(' ').skip(1).take(2).collect();
        humantime::parse_rfc3339_weak(&time.join(" ").replace('/', "-")).unwrap()
    };
    let calls: Vec<_> = log.lines().filter(|line| line.contains("user-agent=tonic")).map(time).collect();
    let from = |at: usize| calls[at..].iter().position(|later| *later >= calls[at] + Duration::from_secs(60));
    (0..calls.len()).filter(|at| *at == 0 || calls[*at] > calls[at - 1] + Duration::from_secs(1)).filter_map(from).min()
}

/// Which node holds the VIP; none while it moves.
fn holder(stage: &Stage) -> Option<Node> {
    let holders = status::of(&stage.lab).unwrap().vip_holders;
    holders.first().filter(|_| holders.len() == 1).and_then(|name| name.parse().ok())
}

/// Talos's election does not look at the API server: while that of the holder is in back-off, nobody reaches the API,
/// although two others are ready. defib has the holder give the VIP up, and changes nothing else.
fn vip_leaves_a_dead_api_server(stage: &Stage) {
    let acts = [("mode: observe", "mode: act"), ("arm: [restart-kubelet]", "arm: [release-vip]"), RECEIVES];
    let config = stage.config("release-vip", &acts);
    let mut daemon = stage.daemon(&config);
    await_that("the daemon watches", WITHIN, || !daemon.records("start").is_empty());
    let first = holder(stage).expect("a node holds the VIP");
    await_that("the VIP has left the node whose API server ends at each start", WITHIN, || {
        // It is killed as soon as it runs. In between there is none.
        if holder(stage) == Some(first) {
            let _ = stage.lab.break_(Fault::Kill(first, Part::KubeApiserver));
        }
        holder(stage).is_some_and(|now| now != first)
    });
    await_that("the repair is proven", WITHIN, || {
        daemon.records("run").iter().any(|row| row.json["state"] == "recovered")
    });
    assert_eq!(status::of(&stage.lab).unwrap().vip, "200");
    let decisions = daemon.records("decision");
    let [decision] = decisions.as_slice() else { panic!("{decisions:?}") };
    assert_eq!((&decision.json["playbook"], &decision.json["node"]), (&"release-vip".into(), &first.name().into()));
    assert_eq!(daemon.intents(), 1);
    assert!(daemon.terminate().success());
    let report = said(stage, &config, &["report"]);
    let logged = report.split_once("## What the machines logged").map_or("", |(_, rest)| rest);
    assert!(logged.contains(&format!("- {}: defib kept", first.name())) && logged.contains(" `["), "{report}");
    let evidence = said(stage, &config, &["evidence", "--full"]);
    let sent = evidence.split_once(&format!("== lines that {} sent", first.name())).map_or("", |(_, rest)| rest);
    assert!(sent.contains("restarting failed container=kube-apiserver"), "{evidence}");
    all_ready(stage);
}

fn all_ready(stage: &Stage) {
    await_that("every API server is ready", WITHIN, || {
        status::of(&stage.lab).unwrap().nodes.iter().all(|node| node.readyz == "200")
    });
}

/// The drills that take minutes, under one daemon.
pub(crate) fn long_drills(stage: &Stage) {
    let playbooks = stage.lab.layout().run().join("e2e-long-drills-playbooks");
    std::fs::create_dir_all(&playbooks).unwrap();
    let less_patient =
        defib::playbook::builtin_text("restart-kubelet").unwrap().replace("pod-settled: 5m", "pod-settled: 20s");
    std::fs::write(playbooks.join("restart-kubelet.yaml"), less_patient).unwrap();
    let acts = [
        ("mode: observe", "mode: act\nplaybooks: e2e-long-drills-playbooks"),
        ("arm: [restart-kubelet]", "arm-unproven: [restart-kubelet, release-vip]"),
    ];
    let config = stage.config("long-drills", &acts);
    let mut daemon = stage.daemon(&config);
    await_that("the cluster is well", WITHIN, || stage.status(&config)["state"] == "well");
    all_in_back_off(stage, &config, &daemon);
    two_are_shut_down(stage, &config, &daemon);
    a_kubelet_fails_in_the_boot(stage, &config);
    assert!(daemon.terminate().success());
}

/// Every API server is killed at each start. Then a restart of a kubelet brings one back, and the VIP is elsewhere.
fn all_in_back_off(stage: &Stage, config: &Config, daemon: &Daemon) {
    assert!(stage.run(config, &["pause", "--reason", "drill"]).status.success());
    await_that("every kubelet waits for minutes", WITHIN * 2, || {
        let waits = |node| {
            // Between two starts there is none.
            let _ = stage.lab.break_(Fault::Kill(node, Part::KubeApiserver));
            let log = stage.lab.talosctl(node, &["logs", "kubelet", "--tail", "200"]).unwrap();
            log.contains("back-off 2m40s restarting failed container=kube-apiserver")
        };
        Node::ALL.map(waits) == [true; 3]
    });
    await_that("the exit code is quoted", WITHIN, || stage.status(config).to_string().contains("exit code 137"));
    assert!(stage.run(config, &["resume"]).status.success());
    await_that("people reach the API", WITHIN, || {
        let status = stage.status(config).to_string();
        assert!(!status.contains("credential was refused"), "{status}");
        daemon.records("run").iter().any(|row| row.json["state"] == "recovered")
    });
    assert_eq!(status::of(&stage.lab).unwrap().vip, "200");
    // Talos decides how many broken nodes get the VIP first.
    let runs = daemon.records("run");
    assert!(runs[1..].iter().all(|row| row.json["state"] == "helped"), "{runs:#?}");
    assert!(!daemon.found("node-leases-stopped", "raised"));
}

/// Minutes after a repair, somebody shuts the two other nodes down, and starts them again.
fn two_are_shut_down(stage: &Stage, config: &Config, daemon: &Daemon) {
    let repaired = daemon.records("decision")[0].json["node"].clone();
    let others = || Node::ALL.into_iter().filter(|node| repaired != node.name());
    others().for_each(|node| stage.lab.shut_down_talos(node).unwrap());
    await_that("both are off", WITHIN, || !others().any(|node| stage.lab.runs(node, Part::Machined)));
    let report = stage.check(config).1;
    assert!(report["findings"].to_string().contains("\"finding\":\"etcd-quorum-lost\""), "{report:#}");
    others().for_each(|node| stage.lab.start_talos(node).unwrap());
    all_ready(stage);
    assert!(daemon.found("etcd-quorum-lost", "cleared"));
    assert!(daemon.records("harm").is_empty(), "{:#?}", daemon.records("harm"));
}

/// Talos gives up on a kubelet whose image it cannot pull, and the machine stays in the stage `booting`.
fn a_kubelet_fails_in_the_boot(stage: &Stage, config: &Config) {
    let talosctl = |words: &[&str]| stage.lab.talosctl(Node::Cp3, words).unwrap_or_default();
    let patch = r#"{"machine":{"kubelet":{"image":"lab.test/missing:v1.34.4"}}}"#;
    stage.lab.talosctl(Node::Cp3, &["patch", "mc", "--mode", "staged", "-p", patch]).unwrap();
    stage.lab.shut_down_talos(Node::Cp3).unwrap();
    await_that("it is off", WITHIN, || !stage.lab.runs(Node::Cp3, Part::Machined));
    stage.lab.start_talos(Node::Cp3).unwrap();
    await_that("Talos has given up", WITHIN * 2, || talosctl(&["service", "kubelet"]).contains("[Failed]"));
    await_that("the reason is quoted", WITHIN, || stage.status(config).to_string().contains("failed to pull image"));
    assert!(talosctl(&["get", "machinestatus"]).contains("booting"));
    await_that("no guard blocks its start", WITHIN, || {
        let plan =
            stage.run(config, &["recover", "--playbook", "start-kubelet", "--waive-for", "--dry-run", "-o", "json"]);
        plan.status.success()
            && serde_json::from_slice::<serde_json::Value>(&plan.stdout).unwrap()["plan"]["node"] == "cp3"
    });
}
