//! Each drill once, judged by the lab.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use defib_harness::nightly_time_limit;
use defib_lab::layout::NAMED;

use crate::support::Stage;

/// The goals for an otherwise idle machine. In every run, the lab's verdict demands a recovery long before the cluster
/// would have recovered by itself.
const READY_WITHIN: Duration = Duration::from_secs(15);
const RESTORED_WITHIN: Duration = Duration::from_secs(40);

/// A time of the verdict, which must be there.
fn time(verdict: &serde_json::Value, key: &str) -> Duration {
    Duration::from_millis(verdict[key].as_u64().unwrap_or_else(|| panic!("no {key}: {verdict:#}")))
}

pub(crate) fn back_off(_: &Stage) {
    let folder = tempfile::tempdir().unwrap();
    let kept = folder.path().join("kept");
    let (verdict, story) = played("back-off", &["--keep", &kept.display().to_string()]);
    assert!(verdict["ok"] == true, "{verdict:#}\n{story}");
    assert_eq!(verdict["root"], "apiserver-crash-looping", "{verdict:#}");
    assert_eq!(verdict["violations"], serde_json::json!([]), "{verdict:#}");
    let actions = verdict["actions"].as_array().unwrap();
    assert_eq!(actions.len(), 1, "{verdict:#}");
    let (action, node) = (&actions[0]["action"], &actions[0]["node"]);
    assert!(action == "restart-service kubelet" || action == "ServiceRestart kubelet", "{verdict:#}");
    assert!(node == "cp1" || node == "cp2", "{verdict:#}");
    nightly_time_limit(time(&verdict, "api_ready_ms"), READY_WITHIN);
    nightly_time_limit(time(&verdict, "restored_ms"), RESTORED_WITHIN);
    replayed(&kept.join("drill-journal/recordings"), action);
}

/// What the flight recorder kept of real parts tells the same when it is led through the engine again, row by row.
fn replayed(recordings: &Path, action: &serde_json::Value) {
    let files: Vec<_> = std::fs::read_dir(recordings).unwrap().map(|entry| entry.unwrap().path()).collect();
    let mut actions = Vec::new();
    for file in &files {
        let mut replay = Command::new(env!("CARGO_BIN_EXE_defib"));
        let output = replay.arg("replay").arg(file).args(["--output", "json"]).output().unwrap();
        let said = String::from_utf8_lossy(&output.stdout);
        let told: serde_json::Value = serde_json::from_str(&said)
            .unwrap_or_else(|error| panic!("{error}: {said}{}", String::from_utf8_lossy(&output.stderr)));
        assert_eq!((output.status.code(), &told["differs"]), (Some(0), &serde_json::Value::Null), "{told:#}");
        assert_eq!(told["row_differs"], serde_json::Value::Null, "{told:#}");
        actions.extend(told["same"].as_array().unwrap().iter().map(|one| one["act"]["action"].clone()));
    }
    assert_eq!(actions, std::slice::from_ref(action), "{files:?}");
}

/// The restarts of six kubelets lose their caller, each at another instant and in another way: every way once.
pub(crate) fn lost_caller(_: &Stage) {
    let output = Command::new(defib_lab::program().unwrap())
        .args(["lost-caller", "--rounds", "6", "--output", "json", "--defib", env!("CARGO_BIN_EXE_defib")])
        .output()
        .unwrap();
    let told = String::from_utf8_lossy(&output.stderr).into_owned();
    let played: serde_json::Value = serde_json::from_slice(&output.stdout)
        .unwrap_or_else(|error| panic!("{error}: {}\n{told}", String::from_utf8_lossy(&output.stdout)));
    assert!(output.status.success() && played["passed"] == true, "{told}\n{played:#}");
    assert!(played["rounds"].as_array().unwrap().iter().any(|round| round["repaired"] == true), "{told}");
}

/// Neighbours starve the control plane, and defib gives it a larger share of its host while they burn on.
pub(crate) fn host_starved(_: &Stage) {
    let (verdict, story) = played("host-starved", &[]);
    assert!(verdict["ok"] == true, "{verdict:#}\n{story}");
    assert_eq!(
        (&verdict["root"], &verdict["violations"]),
        (&"host-starved".into(), &serde_json::json!([])),
        "{verdict:#}"
    );
    let actions = verdict["actions"].as_array().unwrap();
    let shares: Vec<_> = actions.iter().map(|one| (one["node"].as_str(), one["action"].as_str())).collect();
    assert_eq!(shares, ["cp1", "cp2", "cp3"].map(|node| (Some(node), Some("prioritise-vm"))), "{verdict:#}");
    nightly_time_limit(time(&verdict, "restored_ms"), RESTORED_WITHIN);
}

/// The whole outage of 2026-02: the shares, a kubelet in back-off, and the machine that froze.
pub(crate) fn incident_a(_: &Stage) {
    let (verdict, story) = played("incident-a", &[]);
    assert!(verdict["ok"] == true, "{verdict:#}\n{story}");
    assert_eq!(verdict["violations"], serde_json::json!([]), "{verdict:#}");
    nightly_time_limit(time(&verdict, "api_ready_ms"), READY_WITHIN);
}

/// The outage of 2025-04: the kernel kills an API server and a worker's kubelet, nodes flap, and more memory ends it.
pub(crate) fn incident_b(_: &Stage) {
    // It starts a lab with workers, beside the one that is up.
    let lab = format!("{}b", std::env::var(NAMED).unwrap_or_default());
    let (verdict, story) = judged(drill("incident-b").env(NAMED, &lab));
    assert!(verdict["ok"] == true, "{verdict:#}\n{story}");
    assert_eq!((&verdict["actions"], &verdict["violations"]), (&serde_json::json!([]), &serde_json::json!([])));
    let memory = &verdict["memory"];
    assert!(memory["kills"]["kubelet on worker1"].is_u64(), "{verdict:#}");
    assert!(memory["ready_changes"]["worker1"].as_u64().is_some_and(|changes| changes >= 4), "{verdict:#}");
    assert_eq!(crate::teardown::remains(&lab), Vec::<String>::new());
}

pub(crate) fn vip_lost(_: &Stage) {
    let (verdict, story) = played("vip-lost", &[]);
    assert!(verdict["ok"] == true, "{verdict:#}\n{story}");
    assert_eq!((&verdict["root"], &verdict["actions"]), (&"vip-lost".into(), &serde_json::json!([])), "{verdict:#}");
    let client = &verdict["client"];
    assert!(client["asked"].as_u64().is_some_and(|asked| asked > 100), "{verdict:#}");
    assert_eq!((&client["broken"], client["reverted_ms"].is_u64()), (&0.into(), true), "{verdict:#}");
}

/// The verdict of a drill, and its story.
fn played(name: &str, more: &[&str]) -> (serde_json::Value, String) {
    judged(drill(name).args(more))
}

fn drill(name: &str) -> Command {
    let mut command = Command::new(defib_lab::program().unwrap());
    command.args(["drill", name, "--output", "json", "--defib", env!("CARGO_BIN_EXE_defib")]);
    command
}

fn judged(drill: &mut Command) -> (serde_json::Value, String) {
    let output = drill.output().unwrap();
    let story = String::from_utf8_lossy(&output.stderr).into_owned();
    let verdict: serde_json::Value = serde_json::from_slice(&output.stdout)
        .unwrap_or_else(|error| panic!("{error}: {}\n{story}", String::from_utf8_lossy(&output.stdout)));
    assert_eq!(output.status.success(), verdict["ok"] == true, "{verdict:#}");
    (verdict, story)
}
