//! Runs each drill (a scripted outage on real components) once, and checks its verdict, the lab's JSON result.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use defib_harness::assert_time_limit_if_enabled;
use defib_lab::layout::LAB_NAME_VAR;

use crate::support::{E2eContext, parse_json_stdout};

/// Optional time limits, for an otherwise idle machine. Even without them, a drill fails unless the cluster recovers
/// much sooner than it would by itself.
const API_READY_WITHIN: Duration = Duration::from_secs(15);
const VIP_RESTORED_WITHIN: Duration = Duration::from_secs(40);

/// Returns a required duration from the verdict.
fn verdict_duration(verdict: &serde_json::Value, key: &str) -> Duration {
    Duration::from_millis(verdict[key].as_u64().unwrap_or_else(|| panic!("no {key}: {verdict:#}")))
}

pub(crate) fn apiserver_crash_loop_back_off(_: &E2eContext) {
    let dir = tempfile::tempdir().unwrap();
    let artifacts_dir = dir.path().join("kept");
    let verdict = run_passing_drill("back-off", &["--keep", &artifacts_dir.display().to_string()]);
    assert_eq!(verdict["root"], "apiserver-crash-looping", "{verdict:#}");
    assert_eq!(verdict["violations"], serde_json::json!([]), "{verdict:#}");
    let actions = verdict["actions"].as_array().unwrap();
    assert_eq!(actions.len(), 1, "{verdict:#}");
    let action = &actions[0]["action"];
    let node = &actions[0]["node"];
    assert!(action == "restart-service kubelet" || action == "ServiceRestart kubelet", "{verdict:#}");
    assert!(node == "cp1" || node == "cp2", "{verdict:#}");
    assert_time_limit_if_enabled(verdict_duration(&verdict, "api_ready_ms"), API_READY_WITHIN);
    assert_time_limit_if_enabled(verdict_duration(&verdict, "restored_ms"), VIP_RESTORED_WITHIN);
    assert_replays(&artifacts_dir.join("drill-journal/recordings"), action);
}

/// Asserts that the recordings of real components replay to the same result, row by row.
fn assert_replays(recordings: &Path, action: &serde_json::Value) {
    let files: Vec<_> = std::fs::read_dir(recordings).unwrap().map(|entry| entry.unwrap().path()).collect();
    let mut actions = Vec::new();
    for file in &files {
        let mut replay = Command::new(env!("CARGO_BIN_EXE_defib"));
        let output = replay.arg("replay").arg(file).args(["--output", "json"]).output().unwrap();
        let report = parse_json_stdout(&output);
        assert_eq!((output.status.code(), &report["differs"]), (Some(0), &serde_json::Value::Null), "{report:#}");
        assert_eq!(report["row_differs"], serde_json::Value::Null, "{report:#}");
        actions.extend(report["same"].as_array().unwrap().iter().map(|entry| entry["act"]["action"].clone()));
    }
    assert_eq!(actions, std::slice::from_ref(action), "{files:?}");
}

/// A defib process is killed during a kubelet restart. A second one must leave that kubelet stopped, and the first must
/// start it after its own restart.
pub(crate) fn client_disconnect(_: &E2eContext) {
    run_client_disconnect_rounds("5", "5");
}

/// Six kubelet restarts lose their gRPC client, each at a different time and in a different way.
pub(crate) fn every_kind_of_client_disconnect(_: &E2eContext) {
    run_client_disconnect_rounds("1", "6");
}

fn run_client_disconnect_rounds(first: &str, last: &str) {
    let output = Command::new(defib_lab::find_defib_lab_executable().unwrap())
        .args(["lost-caller", "--from-round", first, "--rounds", last])
        .args(["--output", "json", "--defib", env!("CARGO_BIN_EXE_defib")])
        .output()
        .unwrap();
    let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
    let result: serde_json::Value = serde_json::from_slice(&output.stdout)
        .unwrap_or_else(|error| panic!("{error}: {}\n{stderr}", String::from_utf8_lossy(&output.stdout)));
    assert!(output.status.success() && result["passed"] == true, "{stderr}\n{result:#}");
    assert!(result["rounds"].as_array().unwrap().iter().any(|round| round["repaired"] == true), "{stderr}");
}

/// Other VMs starve the control plane, and defib raises its CPU share while their load continues.
pub(crate) fn cpu_starved_by_host(_: &E2eContext) {
    let verdict = run_passing_drill("host-starved", &[]);
    assert_eq!(
        (&verdict["root"], &verdict["violations"]),
        (&"host-starved".into(), &serde_json::json!([])),
        "{verdict:#}"
    );
    let actions = verdict["actions"].as_array().unwrap();
    let shares: Vec<_> = actions.iter().map(|entry| (entry["node"].as_str(), entry["action"].as_str())).collect();
    assert_eq!(shares, ["cp1", "cp2", "cp3"].map(|node| (Some(node), Some("prioritise-vm"))), "{verdict:#}");
    assert_time_limit_if_enabled(verdict_duration(&verdict, "restored_ms"), VIP_RESTORED_WITHIN);
}

/// The whole outage of 2026-02: CPU starvation, an API server in CrashLoopBackOff, and a frozen machine.
pub(crate) fn cpu_starvation_and_frozen_machine(_: &E2eContext) {
    let verdict = run_passing_drill("incident-a", &[]);
    assert_eq!(verdict["violations"], serde_json::json!([]), "{verdict:#}");
    assert_time_limit_if_enabled(verdict_duration(&verdict, "api_ready_ms"), API_READY_WITHIN);
}

/// The outage of 2025-04: the kernel kills an API server and a worker's kubelet, nodes flap, and more memory ends it.
pub(crate) fn oom_outage() {
    let lab = std::env::var(LAB_NAME_VAR).unwrap_or_default();
    let verdict = run_passing_drill("incident-b", &[]);
    assert_eq!((&verdict["actions"], &verdict["violations"]), (&serde_json::json!([]), &serde_json::json!([])));
    let memory = &verdict["memory"];
    assert!(memory["kills"]["kubelet on worker1"].is_u64(), "{verdict:#}");
    assert!(memory["ready_changes"]["worker1"].as_u64().is_some_and(|changes| changes >= 4), "{verdict:#}");
    assert_eq!(crate::teardown::leftover_lab_resources(&lab), Vec::<String>::new());
}

pub(crate) fn vip_lost(_: &E2eContext) {
    let verdict = run_passing_drill("vip-lost", &[]);
    assert_eq!((&verdict["root"], &verdict["actions"]), (&"vip-lost".into(), &serde_json::json!([])), "{verdict:#}");
    let client = &verdict["client"];
    assert!(client["asked"].as_u64().is_some_and(|requests| requests > 100), "{verdict:#}");
    assert_eq!((&client["broken"], client["reverted_ms"].is_u64()), (&0.into(), true), "{verdict:#}");
}

/// Runs a drill, asserts that it passed, and returns its verdict.
fn run_passing_drill(name: &str, extra_args: &[&str]) -> serde_json::Value {
    let mut command = Command::new(defib_lab::find_defib_lab_executable().unwrap());
    command.args(["drill", name, "--output", "json", "--defib", env!("CARGO_BIN_EXE_defib")]);
    let output = command.args(extra_args).output().unwrap();
    let log = String::from_utf8_lossy(&output.stderr).into_owned();
    let verdict: serde_json::Value = serde_json::from_slice(&output.stdout)
        .unwrap_or_else(|error| panic!("{error}: {}\n{log}", String::from_utf8_lossy(&output.stdout)));
    assert_eq!(output.status.success(), verdict["ok"] == true, "{verdict:#}");
    assert!(verdict["ok"] == true, "{verdict:#}\n{log}");
    verdict
}
