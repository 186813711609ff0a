//! Validates the lab and defib against Talos's own code: its client, its message types and `talosctl`.
//!
//! The lab's mock Talos API (machined) and defib have the same authors, and may share a mistake. Talos's own code
//! behaves here as it does against a real cluster.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::{Output, Stdio};
use std::sync::OnceLock;
use std::time::Duration;

use defib_lab::layout::{API_SERVER_PORT, TALOS_PORT, VIP};
use defib_lab::{LabNode, provide_talosctl};
use serde_json::{Value, json};

use crate::support::{DEFIB_BIN, E2eContext, TestConfig, run_json_client, stdout_and_stderr, wait_until};
use crate::talos_client::{TALOS_CALL_TIMEOUT, client_from_talosconfig, talos_call_deadline};

/// The gRPC service, the method, its request as JSON, and the code and message that a real Talos returns.
type ExpectedCall = (&'static str, &'static str, Value, &'static str, &'static str);

/// Makes calls with Talos's client, and returns the responses as decoded by Talos's own types.
pub(crate) fn call_talos(e2e: &E2eContext, talos_context: &str, node: LabNode, calls: &[Value]) -> Vec<Value> {
    // The paths of the lab's files and binaries.
    let layout = e2e.lab.layout();
    let input = json!({
        "talosconfig": layout.talosconfig_file(),
        "context": talos_context,
        "node": node.address().to_string(),
        "calls": calls,
    });
    let mut command = e2e.lab.command_on_defib_host(&layout.binary_symlink("lab-talos")).unwrap();
    run_json_client(command.arg("ask"), &input)
}

fn assert_calls(e2e: &E2eContext, talos_context: &str, node: LabNode, calls: &[ExpectedCall]) -> Vec<Value> {
    let requests: Vec<Value> = calls
        .iter()
        .map(|(service, call, request, ..)| json!({ "method": format!("{service}/{call}"), "request": request }))
        .collect();
    let responses = call_talos(e2e, talos_context, node, &requests);
    let mut failures = Vec::new();
    for ((_, _, request, code, text), response) in calls.iter().zip(&responses) {
        let messages_with_unknown_protobuf_fields = &response["unknown"];
        let matches = response["code"] == *code
            && response["message"].as_str().is_some_and(|message| message.contains(text))
            && *messages_with_unknown_protobuf_fields == json!([])
            && response.get("unreadable").is_none();
        if !matches {
            failures.push(format!("{request}: expected {code} {text:?}, got {response}"));
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    responses
}

/// Covers every call that the lab's machined serves, except a permitted reset.
pub(crate) fn talos_client_decodes_every_call(e2e: &E2eContext) {
    const MACHINE: &str = "machine.MachineService";
    const STATE: &str = "cosi.resource.State";
    let empty = || json!({});
    let id = |id: &str| json!({ "id": id });
    let pods = |id: &str| json!({ "namespace": "k8s.io", "driver": "CRI", "id": id });
    let resource = |namespace: &str, kind: &str, id: &str| json!({ "namespace": namespace, "type": kind, "id": id });
    let log = |id: &str| json!({ "namespace": "system", "driver": "CONTAINERD", "id": id, "tail_lines": 5 });
    let calls = [
        (MACHINE, "Version", empty(), "OK", ""),
        (MACHINE, "ServiceList", empty(), "OK", ""),
        (MACHINE, "ServiceStart", id("etcd"), "OK", ""),
        (MACHINE, "ServiceStart", id("none"), "Unknown", "service \"none\" not defined"),
        (
            MACHINE,
            "ServiceStop",
            id("kubelet"),
            "Unknown",
            "service \"kubelet\" doesn't support stop operation via API",
        ),
        (
            MACHINE,
            "ServiceRestart",
            id("etcd"),
            "Unknown",
            "service \"etcd\" doesn't support restart operation via API",
        ),
        (MACHINE, "ServiceRestart", id("kubelet"), "OK", ""),
        (MACHINE, "Restart", pods("kube-system/none:none"), "Unknown", "container \"kube-system/none:none\" not found"),
        (MACHINE, "Containers", json!({ "namespace": "k8s.io", "driver": "CRI" }), "OK", ""),
        (MACHINE, "Logs", log("kubelet"), "OK", ""),
        (MACHINE, "Logs", log("none"), "Unknown", "log \"none\" was not registered"),
        (MACHINE, "Dmesg", empty(), "OK", ""),
        (MACHINE, "EtcdStatus", empty(), "OK", ""),
        (MACHINE, "EtcdMemberList", json!({ "query_local": true }), "OK", ""),
        (MACHINE, "EtcdAlarmList", empty(), "OK", ""),
        (MACHINE, "Memory", empty(), "OK", ""),
        (MACHINE, "SystemStat", empty(), "OK", ""),
        (MACHINE, "LoadAvg", empty(), "OK", ""),
        (MACHINE, "DiskStats", empty(), "OK", ""),
        (MACHINE, "Mounts", empty(), "OK", ""),
        ("time.TimeService", "Time", empty(), "OK", ""),
        (STATE, "Get", resource("runtime", "MachineStatuses.runtime.talos.dev", "machine"), "OK", ""),
        (STATE, "Get", resource("runtime", "Services.v1alpha1.talos.dev", "kubelet"), "OK", ""),
        (STATE, "Get", resource("runtime", "VolumeStatuses.block.talos.dev", "ETCD"), "OK", ""),
        (STATE, "Get", resource("network", "HostnameStatuses.net.talos.dev", "hostname"), "OK", ""),
        (STATE, "Get", resource("network", "NodeAddresses.net.talos.dev", "current"), "OK", ""),
        (STATE, "Get", resource("etcd", "EtcdMembers.etcd.talos.dev", "local"), "OK", ""),
        (STATE, "Get", resource("hardware", "SystemInformations.hardware.talos.dev", "systeminformation"), "OK", ""),
        (STATE, "Get", resource("runtime", "MachineStatuses.runtime.talos.dev", "none"), "NotFound", ""),
        (STATE, "Get", resource("runtime", "Nones.talos.dev", "none"), "PermissionDenied", "is not supported"),
        (MACHINE, "Reset", json!({ "reboot": true }), "PermissionDenied", "not authorized"),
    ];
    let responses = assert_calls(e2e, "lab", LabNode::Cp1, &calls);
    assert_response_contents(&responses);

    let denied = [
        (MACHINE, "ServiceRestart", id("kubelet"), "PermissionDenied", "not authorized"),
        (MACHINE, "Reboot", empty(), "PermissionDenied", "not authorized"),
    ];
    assert_calls(e2e, "reader", LabNode::Cp1, &denied);
    assert_reboot_changes_boot_time(e2e);
}

/// Checks a few fields of the responses in [`talos_client_decodes_every_call`].
fn assert_response_contents(responses: &[Value]) {
    let response_to =
        |call: &str| responses.iter().find(|response| response["method"].as_str().unwrap().ends_with(call)).unwrap();
    assert_eq!(response_to("/Get")["resource"]["stage"], "running");
    assert_eq!(response_to("/EtcdMemberList")["messages"][0]["messages"][0]["members"].as_array().unwrap().len(), 3);
    assert_eq!(
        response_to("/Version")["messages"][0]["messages"][0]["metadata"],
        Value::Null,
        "a direct response has no proxy metadata"
    );
}

/// Asserts that a reboot call results in a later boot time.
fn assert_reboot_changes_boot_time(e2e: &E2eContext) {
    let parse_boot_time =
        |responses: &[Value]| responses[0]["messages"][0]["messages"][0]["boot_time"].as_str().map(str::to_owned);
    let boot_time = || {
        parse_boot_time(&call_talos(
            e2e,
            "reader",
            LabNode::Cp3,
            &[json!({ "method": "machine.MachineService/SystemStat" })],
        ))
    };
    let before = boot_time();
    assert_calls(e2e, "lab", LabNode::Cp3, &[("machine.MachineService", "Reboot", json!({}), "OK", "")]);
    wait_until("cp3 has rebooted", Duration::from_secs(60), || boot_time().is_some_and(|now| Some(now) != before));
}

fn talosctl(e2e: &E2eContext, arguments: &[&str]) -> Output {
    static BINARY: OnceLock<PathBuf> = OnceLock::new();
    // `make test-lab` has built it, but these tests may also be run alone.
    let binary = BINARY.get_or_init(|| provide_talosctl(&|line| eprintln!("lab: {line}")).unwrap().remove(0).path);
    let mut command = e2e.lab.command_on_defib_host(binary).unwrap();
    command.args(arguments).stdin(Stdio::null()).output().unwrap()
}

/// Runs common `talosctl` commands against one node, and checks a word of each output.
pub(crate) fn talosctl_commands(e2e: &E2eContext) {
    let address = LabNode::Cp2.address().to_string();
    let talosconfig = e2e.lab.layout().talosconfig_file().display().to_string();
    let table: [(&[&str], &str); 14] = [
        (&["version"], "v1.13"),
        (&["services"], "kubelet"),
        (&["service", "kubelet"], "Running"),
        (&["service", "kubelet", "restart"], "restarted"),
        (&["etcd", "members"], "https://192.0.2.3:2380"),
        (&["etcd", "status"], "LEADER"),
        (&["etcd", "alarm", "list"], ""),
        (&["dmesg"], ""),
        (&["logs", "kubelet", "--tail", "5"], ""),
        (&["containers", "-k"], "kube-system/kube-apiserver-cp2"),
        (&["memory"], "AVAILABLE"),
        (&["mounts"], "/var"),
        (&["time"], "192.0.2.2"),
        (&["logs", "etcd"], ""),
    ];
    let mut failures = Vec::new();
    for (arguments, expected) in table {
        let addressed = [&["--talosconfig", &talosconfig, "-e", &address, "-n", &address][..], arguments].concat();
        let output = talosctl(e2e, &addressed);
        let stdout = String::from_utf8_lossy(&output.stdout);
        let stderr = String::from_utf8_lossy(&output.stderr);
        if !output.status.success() || !stdout.contains(expected) || !stderr.is_empty() {
            failures.push(format!("talosctl {}: {}\n{stdout}{stderr}", arguments.join(" "), output.status));
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

/// Waits until every probe through Talos succeeds; on a busy machine one may time out at first.
pub(crate) fn await_successful_talos_probes(e2e: &E2eContext, config: &TestConfig) {
    wait_until("every Talos probe succeeds", Duration::from_secs(60), || {
        let (_, report) = e2e.run_check_json(config);
        let talos = |probe: &&Value| probe["kind"].as_str().is_some_and(|kind| kind.starts_with("talos."));
        let mut probes = report["probes"].as_array().into_iter().flatten().filter(talos).peekable();
        probes.peek().is_some() && probes.all(|probe| probe["outcome"] == "healthy")
    });
}

/// A cluster's initial talosconfig, as generated, is enough for `init`, `check` and a restart.
pub(crate) fn initial_talosconfig_suffices(e2e: &E2eContext) {
    let layout = e2e.lab.layout();
    let path = |name: &str| layout.run_dir().join(format!("e2e-first-{name}"));
    let talosconfig = path("talosconfig");
    let config_file = path("defib.yaml");
    let text = |path: PathBuf| path.display().to_string();
    let code_and_output = |output: Output| (output.status.code().unwrap(), stdout_and_stderr(&output));
    let secrets = text(layout.pki_dir().join("secrets.yaml"));
    let api = format!("https://{VIP}:{API_SERVER_PORT}");
    let file = text(talosconfig.clone());
    let gen_args =
        ["gen", "config", "lab", &api, "--with-secrets", &secrets, "-t", "talosconfig", "-o", &file, "--force"];
    let (code, combined) = code_and_output(talosctl(e2e, &gen_args));
    assert_eq!(code, 0, "{combined}");
    let addresses = LabNode::CONTROL_PLANES.map(|node| node.address().to_string());
    let endpoints = ["--talosconfig", &file, "config", "endpoint", &addresses[0], &addresses[1], &addresses[2]];
    let (code, combined) = code_and_output(talosctl(e2e, &endpoints));
    assert_eq!(code, 0, "{combined}");

    let mut init = e2e.lab.command_on_defib_host(DEFIB_BIN.as_ref()).unwrap();
    init.args(["init", "--force", "--talosconfig", &file, "--output"]).arg(&config_file);
    let (code, combined) = code_and_output(init.output().unwrap());
    assert!(code == 0 && !combined.contains("guess"), "{combined}");
    let generated = std::fs::read_to_string(&config_file).unwrap();
    for node in LabNode::CONTROL_PLANES {
        assert!(generated.contains(&format!("{{ name: \"{node}\", address: \"{}\" }}", node.address())), "{generated}");
    }

    let config = TestConfig { config_file, journal_dir: path("journal") };
    await_successful_talos_probes(e2e, &config);

    e2e.run_on_defib_host(async || {
        let address = SocketAddr::from((LabNode::Cp1.address(), TALOS_PORT));
        let talos = client_from_talosconfig(talosconfig, None, address);
        let message = talos.restart_service("kubelet", talos_call_deadline(), TALOS_CALL_TIMEOUT * 3).await.unwrap();
        assert_eq!(message, "Service \"kubelet\" restarted");
    });
}
