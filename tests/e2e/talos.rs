//! Runs defib against three real Talos control plane nodes, with their own machined, apid, containerd, etcd, kubelet
//! and VIP.
//!
//! The cluster state `well` means healthy. In the journal, a `decision` starts a repair, the run state `helped` means
//! partially recovered, and `harm` is a regression after a repair.

use std::path::Path;
use std::time::Duration;

use defib_lab::{LabComponent, LabFault, LabNode, status};

use crate::daemon::http_get;
use crate::healthy_cluster::assert_stays_healthy;
use crate::support::{
    DEFIB_BIN, DaemonProcess, E2eContext, TestConfig, count_nodes_with_logs_read, first_cluster_report,
    stdout_and_stderr, user_command_on_defib_host, wait_until, wait_until_polling_fast,
};
use crate::{playbooks, printed_commands, talos_client, two_commands};

/// The time for the VIP to move, or for the API server to come back by itself, on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(240);
/// Calls to one healthy node in a minute, of which `node.consistency` makes four.
const MAX_CALLS_PER_MINUTE: usize = 24;
/// The configuration edit that makes defib receive logs on every address of its host.
const LOG_RECEIVER_EDIT: (&str, &str) = ("\nclusters:", "\nlogs: { listen: \"0.0.0.0:6050\" }\nclusters:");

pub(crate) fn repairs_real_nodes(e2e: &E2eContext) {
    monitor_healthy_nodes(e2e);
    check_worker_queries(e2e);
    printed_commands::run_on_talos(e2e);
    talos_client::watch_reports_exited_container(e2e);
    playbooks::start_kubelet_with_talosconfig_only(e2e);
}

pub(crate) fn releases_vip_and_quotes_logs(e2e: &E2eContext) {
    monitor_healthy_nodes(e2e);
    check_vip_leaves_dead_apiserver(e2e);
    check_log_quote_and_new_flag(e2e);
}

/// The API server on the VIP's node keeps crashing, so nobody reaches the API.
pub(crate) fn repairs_after_two_commands(e2e: &E2eContext) {
    let home = e2e.lab.layout().run_dir().join("two-commands");
    std::fs::create_dir(&home).unwrap();
    let flags = format!("--talosconfig {} --context admin", e2e.lab.layout().talosconfig_file().display());
    let defib = |arguments: &[&str]| {
        let mut command = user_command_on_defib_host(&e2e.lab, &home, Path::new(DEFIB_BIN));
        command.env("TALOSCONFIG", e2e.lab.layout().talosconfig_file()).args(arguments).output().unwrap()
    };
    wait_until("a check with only a talosconfig succeeds", TIMEOUT, || {
        let screen = stdout_and_stderr(&defib(&["check"]));
        println!("{screen}");
        screen.contains("HEALTHY") && screen.contains("NEXT  defib init\n")
    });
    two_commands::set_up_and_repair(&e2e.lab, &home, &flags, || {
        wait_until("the cluster is healthy, and each member has fsync figures", TIMEOUT, || {
            let report = first_cluster_report(&defib(&["status", "--output", "json"]));
            let has_figures = |node: LabNode| report["figures"][node.name()]["fsync_p99_ms"].is_number();
            report["state"] == "well" && LabNode::CONTROL_PLANES.into_iter().all(has_figures)
        });
        crash_apiserver_until_vip_moves(e2e);
    });
    let talosconfig = home.join("pki/talosconfig");
    let talos = defib_config::TalosCredential { talosconfig_file: talosconfig, context: None };
    let access = defib_clusters::client::talos::read_talos_access_level(&talos);
    assert_eq!(access, Some(defib_engine::observation::NodeAccessLevel::RestartAndReboot));
}

/// Leaves the nodes sending their logs to the defib host.
fn monitor_healthy_nodes(e2e: &E2eContext) {
    let expected_rows = [("node", "✓ ok"), ("etcd", "✓ ok"), ("apiserver", "✓ ok")];
    let config = e2e.write_config("real-talos", &[LOG_RECEIVER_EDIT]);
    apply_log_patch(e2e, &config);
    let mut daemon = assert_stays_healthy(e2e, &config, expected_rows);
    check_logs_arrive(e2e, &config);
    // On a busy machine a health check fails occasionally, and defib correctly probes more often for a while.
    wait_until("a node had a minute of few calls", TIMEOUT, || {
        LabNode::CONTROL_PLANES
            .into_iter()
            .filter_map(|node| min_talos_calls_per_minute(e2e, node))
            .any(|calls| calls <= MAX_CALLS_PER_MINUTE)
    });
    assert!(daemon.terminate().success());
}

/// No rule reads the controller manager's log. Leaves the controller managers broken.
fn check_log_quote_and_new_flag(e2e: &E2eContext) {
    let config = e2e.write_config("log-quote", &[]);
    let mut daemon = e2e.spawn_daemon(&config);
    wait_until("the cluster is healthy", TIMEOUT, || e2e.run_status_json(&config)["state"] == "well");
    wait_until("the daemon has read the options of the healthy nodes", TIMEOUT, || {
        let response = e2e.run_on_defib_host(async || http_get("http://127.0.0.1:9870/metrics").await);
        count_nodes_with_logs_read(&response.unwrap_or_default().1) >= LabNode::CONTROL_PLANES.len()
    });
    let patch = r#"{"cluster":{"controllerManager":{"extraArgs":{"removed-flag":"hidden-value"}}}}"#;
    for node in LabNode::CONTROL_PLANES {
        e2e.lab.talosctl(node, &["patch", "mc", "--mode", "no-reboot", "-p", patch]).unwrap();
    }
    for (key, text) in
        [("log_quotes", "unknown flag: --removed-flag"), ("differences", "had option --removed-flag added")]
    {
        wait_until(text, TIMEOUT, || e2e.run_status_json(&config)[key].to_string().contains(text));
    }
    assert!(!e2e.run_status_json(&config).to_string().contains("hidden-value"));
    assert!(daemon.terminate().success());
}

/// Real Talos lets a reader run the queries that defib sends to a worker through a control plane node. talosctl gives
/// the same result.
fn check_worker_queries(e2e: &E2eContext) {
    let version_from_talosctl = || {
        let record = e2e.lab.talosctl(LabNode::Cp3, &["get", "nodestatus", "cp3", "-o", "json"]).unwrap();
        serde_json::from_str::<serde_json::Value>(&record).unwrap()["metadata"]["version"].as_u64()
    };
    let before = version_from_talosctl();
    let version = e2e.run_on_defib_host(async || {
        let talos =
            talos_client::talos_client(e2e, LabNode::Cp1, "reader").with_proxy_target(LabNode::Cp3.address().into());
        assert_eq!(talos.machine_identity(talos_client::TALOS_CALL_TIMEOUT).await.unwrap().host_name, "cp3");
        let (total, available) = talos.total_and_available_memory(talos_client::TALOS_CALL_TIMEOUT).await.unwrap();
        assert!(0 < available && available < total, "{available} of {total}");
        assert!(talos.boot_time_unix_s(talos_client::TALOS_CALL_TIMEOUT).await.unwrap() > 0);
        talos.node_status_resource_version("cp3", talos_client::TALOS_CALL_TIMEOUT).await.unwrap()
    });
    assert!(before.is_some() && (before..=version_from_talosctl()).contains(&version), "{before:?}, {version:?}");
}

fn defib_stdout(e2e: &E2eContext, config: &TestConfig, arguments: &[&str]) -> String {
    String::from_utf8(e2e.run_defib(config, arguments).stdout).unwrap()
}

/// Runs the command that `defib audit` prints in a shell, with the administrator's talosconfig.
fn apply_log_patch(e2e: &E2eContext, config: &TestConfig) {
    let audit = defib_stdout(e2e, config, &["audit"]);
    let layout = e2e.lab.layout();
    let line = audit.lines().find(|line| line.contains("KmsgLogConfig")).unwrap_or_else(|| panic!("{audit}"));
    let mut shell = e2e.lab.command_on_defib_host(Path::new("/bin/bash")).unwrap();
    shell.args(["-c", &format!("{line} --context admin")]);
    shell.env("PATH", format!("{}:/usr/bin:/bin", layout.binary_symlink("").display()));
    let output = shell.env("TALOSCONFIG", layout.talosconfig_file()).env("HOME", layout.run_dir()).output().unwrap();
    assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
    // defib detects a new configuration by this line. In a container it goes to the console, not to the kernel log.
    let console = std::fs::read_to_string(layout.component_log_file(LabNode::Cp1, LabComponent::Machined)).unwrap();
    assert!(console.contains(" apply config request: mode "), "{console}");
}

/// In containers, the kernel's log is the host's. Each node still sends it itself.
fn check_logs_arrive(e2e: &E2eContext, config: &TestConfig) {
    for node in LabNode::CONTROL_PLANES {
        for service in ["kernel", "kubelet", "etcd"] {
            wait_until(&format!("a line of {service} came from {}", node.name()), TIMEOUT, || {
                let lines =
                    defib_stdout(e2e, config, &["logs", node.name(), "--since", "1h", "--grep", service, "-o", "json"]);
                lines.contains(&format!("\"service\":\"{service}\""))
            });
        }
    }
    let senders = defib_stdout(e2e, config, &["logs"]);
    assert!(!senders.contains("(unknown)"), "{senders}");
    assert!(!defib_stdout(e2e, config, &["audit"]).contains("logs-not-shipped"));
}

/// The fewest calls of defib within any whole minute, by Talos's own log.
fn min_talos_calls_per_minute(e2e: &E2eContext, node: LabNode) -> Option<usize> {
    let log = e2e.lab.talosctl(node, &["logs", "apid"]).unwrap();
    // `192.0.2.1: 2026/12/25 03:00:00.123456 log.go:94: OK [/machine.MachineService/Memory] …`
    let time = |line: &str| {
        let time: Vec<&str> = line.split(' ').skip(1).take(2).collect();
        humantime::parse_rfc3339_weak(&time.join(" ").replace('/', "-")).unwrap()
    };
    let calls: Vec<_> = log.lines().filter(|line| line.contains("user-agent=defib/")).map(time).collect();
    let calls_in_minute =
        |index: usize| calls[index..].iter().position(|later| *later >= calls[index] + Duration::from_secs(60));
    (0..calls.len())
        .filter(|index| *index == 0 || calls[*index] > calls[index - 1] + Duration::from_secs(1))
        .filter_map(calls_in_minute)
        .min()
}

/// Returns the node that holds the VIP; `None` while it moves.
fn vip_holder(e2e: &E2eContext) -> Option<LabNode> {
    let holders = status::collect_lab_status(&e2e.lab).unwrap().vip_holders;
    let [holder] = holders.as_slice() else { return None };
    holder.parse().ok()
}

/// Talos's election ignores the API server: while the holder's API server is in back-off, nobody reaches the API,
/// although two others are ready. defib makes the holder release the VIP, and changes nothing else.
fn check_vip_leaves_dead_apiserver(e2e: &E2eContext) {
    let edits = [("mode: observe", "mode: act"), ("arm: [restart-kubelet]", "arm: [release-vip]"), LOG_RECEIVER_EDIT];
    let config = e2e.write_config("release-vip", &edits);
    let mut daemon = e2e.spawn_daemon(&config);
    wait_until("the daemon has started", TIMEOUT, || daemon.has_started());
    let initial_holder = vip_holder(e2e).expect("a node holds the VIP");
    crash_apiserver_until_vip_moves(e2e);
    wait_until("the repair is verified", TIMEOUT, || daemon.has_successful_repair());
    assert_eq!(status::collect_lab_status(&e2e.lab).unwrap().vip_readyz_result, "200");
    let decisions = daemon.journal_records("decision");
    let failed_runs = daemon.journal_records("run").iter().filter(|run| run.raw_body["state"] == "failed").count();
    assert_eq!(decisions.len(), failed_runs + 1, "{decisions:?}");
    for decision in &decisions {
        assert_eq!(
            (&decision.raw_body["playbook"], &decision.raw_body["node"]),
            (&"release-vip".into(), &initial_holder.name().into())
        );
    }
    assert_eq!(daemon.journaled_action_count(), decisions.len());
    assert!(daemon.terminate().success());
    let report = defib_stdout(e2e, &config, &["report"]);
    let logged = report.split_once("## Node logs").map_or("", |(_, rest)| rest);
    let is_summary =
        |line: &str| line.starts_with(&format!("- {}: ", initial_holder.name())) && line.contains(" saved, ");
    assert!(logged.lines().any(is_summary) && logged.contains(" `["), "{report}");
    let evidence = defib_stdout(e2e, &config, &["evidence", "--full"]);
    let sent =
        evidence.split_once(&format!("== logs received from {}", initial_holder.name())).map_or("", |(_, rest)| rest);
    assert!(sent.contains("restarting failed container=kube-apiserver"), "{evidence}");
    await_all_ready(e2e);
}

fn crash_apiserver_until_vip_moves(e2e: &E2eContext) {
    let initial_holder = vip_holder(e2e).expect("a node holds the VIP");
    // Talos occasionally misses a restart (see the playbook). defib then repeats it after a cooldown of five minutes.
    wait_until_polling_fast("the VIP has left the node whose API server is crash-looping", TIMEOUT * 2, || {
        // Kill the API server as soon as it runs. Between two starts there is none to kill.
        if vip_holder(e2e) == Some(initial_holder) {
            let _ = e2e.lab.inject_fault(LabFault::Kill(initial_holder, LabComponent::KubeApiserver));
        }
        vip_holder(e2e).is_some_and(|current| current != initial_holder)
    });
}

fn await_all_ready(e2e: &E2eContext) {
    wait_until("every API server is ready", TIMEOUT, || {
        status::collect_lab_status(&e2e.lab).unwrap().nodes.iter().all(|node| node.readyz_result == "200")
    });
}

/// Runs the drills (scripted outages) that take minutes, all with one defib daemon.
pub(crate) fn run_long_outage_tests(e2e: &E2eContext) {
    let playbooks = e2e.lab.layout().run_dir().join("e2e-long-drills-playbooks");
    std::fs::create_dir_all(&playbooks).unwrap();
    let shorter_wait = defib_config::playbook::builtin_playbook_yaml("restart-kubelet")
        .unwrap()
        .replace("pod-settled: 5m", "pod-settled: 20s");
    std::fs::write(playbooks.join("restart-kubelet.yaml"), shorter_wait).unwrap();
    let edits = [
        ("mode: observe", "mode: act\nplaybooks: e2e-long-drills-playbooks"),
        ("arm: [restart-kubelet]", "arm-unproven: [restart-kubelet, release-vip]"),
    ];
    let config = e2e.write_config("long-drills", &edits);
    let mut daemon = e2e.spawn_daemon(&config);
    wait_until("the cluster is healthy", TIMEOUT, || e2e.run_status_json(&config)["state"] == "well");
    drill_all_in_back_off(e2e, &config, &daemon);
    drill_two_nodes_shut_down(e2e, &config, &daemon);
    drill_kubelet_fails_at_boot(e2e, &config);
    assert!(daemon.terminate().success());
}

/// Every API server is killed at each start. Then a restart of a kubelet brings one back, and the VIP is elsewhere.
fn drill_all_in_back_off(e2e: &E2eContext, config: &TestConfig, daemon: &DaemonProcess) {
    assert!(e2e.run_defib(config, &["pause", "--reason", "drill"]).status.success());
    wait_until_polling_fast("every API server has a backoff of minutes", TIMEOUT * 2, || {
        let is_backing_off = |node| {
            // Between two starts there is no API server to kill.
            let _ = e2e.lab.inject_fault(LabFault::Kill(node, LabComponent::KubeApiserver));
            let log = e2e.lab.talosctl(node, &["logs", "kubelet", "--tail", "200"]).unwrap();
            log.contains("back-off 2m40s restarting failed container=kube-apiserver")
        };
        LabNode::CONTROL_PLANES.map(is_backing_off) == [true; 3]
    });
    wait_until("the exit code is quoted", TIMEOUT, || {
        e2e.run_status_json(config).to_string().contains("exit code 137")
    });
    assert!(e2e.run_defib(config, &["resume"]).status.success());
    wait_until("the API is reachable", TIMEOUT, || {
        let status = e2e.run_status_json(config).to_string();
        assert!(!status.contains("credential was rejected"), "{status}");
        daemon.has_successful_repair()
    });
    assert_eq!(status::collect_lab_status(&e2e.lab).unwrap().vip_readyz_result, "200");
    // Talos decides how many broken nodes get the VIP first.
    let runs = daemon.journal_records("run");
    assert!(runs[1..].iter().all(|row| row.raw_body["state"] == "helped"), "{runs:#?}");
    assert!(!daemon.has_finding_change("node-leases-stopped", "raised"));
}

/// Minutes after a repair, somebody shuts the two other nodes down, and starts them again.
fn drill_two_nodes_shut_down(e2e: &E2eContext, config: &TestConfig, daemon: &DaemonProcess) {
    let repaired = daemon.journal_records("decision")[0].raw_body["node"].clone();
    let others = || LabNode::CONTROL_PLANES.into_iter().filter(|node| repaired != node.name());
    others().for_each(|node| e2e.lab.shut_down_talos_node(node).unwrap());
    wait_until("both are off", TIMEOUT, || {
        !others().any(|node| e2e.lab.is_component_running(node, LabComponent::Machined))
    });
    let (_, report) = e2e.run_check_json(config);
    assert!(report["findings"].to_string().contains("\"finding\":\"etcd-quorum-lost\""), "{report:#}");
    others().for_each(|node| e2e.lab.start_talos_node(node).unwrap());
    await_all_ready(e2e);
    assert!(daemon.has_finding_change("etcd-quorum-lost", "cleared"));
    assert!(daemon.journal_records("harm").is_empty(), "{:#?}", daemon.journal_records("harm"));
}

/// Talos gives up on a kubelet whose image it cannot pull, and the machine stays in the stage `booting`.
fn drill_kubelet_fails_at_boot(e2e: &E2eContext, config: &TestConfig) {
    let talosctl = |args: &[&str]| e2e.lab.talosctl(LabNode::Cp3, args).unwrap_or_default();
    let patch = r#"{"machine":{"kubelet":{"image":"lab.test/missing:v1.34.4"}}}"#;
    e2e.lab.talosctl(LabNode::Cp3, &["patch", "mc", "--mode", "staged", "-p", patch]).unwrap();
    e2e.lab.shut_down_talos_node(LabNode::Cp3).unwrap();
    wait_until("cp3 is off", TIMEOUT, || !e2e.lab.is_component_running(LabNode::Cp3, LabComponent::Machined));
    e2e.lab.start_talos_node(LabNode::Cp3).unwrap();
    wait_until("Talos has given up", TIMEOUT * 2, || talosctl(&["service", "kubelet"]).contains("[Failed]"));
    wait_until("the reason is quoted", TIMEOUT, || {
        e2e.run_status_json(config).to_string().contains("failed to pull image")
    });
    assert!(talosctl(&["get", "machinestatus"]).contains("booting"));
    wait_until("no safety check blocks start-kubelet", TIMEOUT, || {
        let plan = e2e
            .run_defib(config, &["recover", "--playbook", "start-kubelet", "--skip-wait", "--dry-run", "-o", "json"]);
        plan.status.success()
            && serde_json::from_slice::<serde_json::Value>(&plan.stdout).unwrap()["plan"]["node"] == "cp3"
    });
}
