//! Tests the lab's simulated Proxmox over the nodes' real cgroups, using proxmoxer, a third-party client.
//!
//! `tests/lab/tests/proxmox.rs` covers its responses to several clients; this file covers the effects on running nodes.
//!
//! `Pve2` is the lab's second Proxmox VE host, and machined is a node's Talos init process.

use std::sync::OnceLock;
use std::time::Duration;

use defib_lab::layout::LabHypervisorHost;
use defib_lab::proxmox::{HypervisorFault, LAB_API_TOKENS};
use defib_lab::{AvailableLabBinary, LabFault, LabNode, provide_proxmox_clients, status};
use serde_json::{Value, json};

use crate::official_talos_clients;
use crate::support::{E2eContext, TestConfig, run_json_client, wait_until};

/// The time for a restarted machine to serve again.
const TIMEOUT: Duration = Duration::from_secs(60);

/// A proxmoxer call: method, path and parameters. A `post` starts a task, whose end is awaited.
type ProxmoxCall<'a> = (&'a str, String, Value);

fn call_proxmox(e2e: &E2eContext, calls: &[ProxmoxCall<'_>]) -> Vec<Value> {
    static CLIENTS: OnceLock<Vec<AvailableLabBinary>> = OnceLock::new();
    // `make test-lab` has already fetched them, but these tests may also be run alone.
    let clients = CLIENTS.get_or_init(|| provide_proxmox_clients(&|line| eprintln!("lab: {line}")).unwrap());
    let python_clients_dir = &clients[1].path;
    let tokens: Value = LAB_API_TOKENS.into_iter().map(|(name, secret, _)| (name.to_owned(), json!(secret))).collect();
    let calls = calls.iter().map(|(method, path, parameters)| {
        json!({ "address": LabHypervisorHost::Pve2.address().to_string(), "token": "defib@pve!act", "method": method,
            "path": path, "parameters": parameters, "wait": *method == "post" })
    });
    let ca = e2e.lab.layout().certificate_file("pve-root-ca");
    let request = json!({ "ca": ca, "tokens": tokens, "calls": calls.collect::<Value>() });
    let mut command = e2e.lab.command_on_defib_host("python3".as_ref()).unwrap();
    command
        .arg(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/lab/programs/pypi/ask.py"))
        .env("PYTHONPATH", python_clients_dir);
    run_json_client(&mut command, &request)
}

fn vm_path(node: LabNode, suffix: &str) -> String {
    format!("nodes/pve1/qemu/{}/{suffix}", node.vm_id())
}

fn vm_status(e2e: &E2eContext, node: LabNode) -> Value {
    call_proxmox(e2e, &[("get", vm_path(node, "status/current"), json!({}))])[0]["data"].clone()
}

/// Gives the control planes enough CPU weight to work beside noisy neighbors.
pub(crate) fn raise_control_plane_cpu_weight(e2e: &E2eContext) {
    call_proxmox(
        e2e,
        &LabNode::CONTROL_PLANES.map(|node| ("put", vm_path(node, "config"), json!({ "cpuunits": 1024 }))),
    );
}

fn ready_apiserver_count(e2e: &E2eContext) -> usize {
    status::collect_lab_status(&e2e.lab).unwrap().nodes.iter().filter(|node| node.readyz_result == "200").count()
}

fn await_all_apiservers_ready(e2e: &E2eContext) {
    wait_until("every API server is ready", TIMEOUT, || ready_apiserver_count(e2e) == LabNode::CONTROL_PLANES.len());
}

/// Like `write_config`, for a defib that also probes the hypervisor. Sets the VM IDs, because a lab kubelet finds no
/// UUID in the firmware.
pub(crate) fn write_config_with_hypervisor(e2e: &E2eContext, name: &str, extra_edits: &[(&str, &str)]) -> TestConfig {
    let endpoints = LabHypervisorHost::ALL.map(|host| format!("https://{}:8006", host.address())).join(", ");
    let clusters = "clusters:\n  - name: lab\n";
    let hypervisor = format!(
        "hypervisors: {{ rack1: {{ proxmox: {{ endpoints: [{endpoints}], token-id: defib@pve!watch, \
         token-secret-file: pki/pve-watch.secret, ca-file: pki/pve-root-ca.crt, \
         act: {{ token-id: defib@pve!act, token-secret-file: pki/pve-act.secret }} }} }} }}\n\
         {clusters}    hypervisor: rack1\n"
    );
    let node_entry = |node: LabNode| format!("name: {node}, address: {}", node.address());
    let with_vm_ids =
        LabNode::CONTROL_PLANES.map(|node| (node_entry(node), format!("{}, vm: {}", node_entry(node), node.vm_id())));
    let mut edits = vec![(clusters, hypervisor.as_str())];
    edits.extend(with_vm_ids.iter().map(|(from, to)| (from.as_str(), to.as_str())));
    edits.extend_from_slice(extra_edits);
    e2e.write_config(name, &edits)
}

/// Builds a configuration with the hypervisor and one shipped playbook, whose waits are shortened from minutes to
/// seconds.
fn playbook_config(
    e2e: &E2eContext,
    playbook: &str,
    playbook_edits: &[(&str, &str)],
    config_edits: &[(&str, &str)],
) -> TestConfig {
    let dir = format!("e2e-{playbook}-playbooks");
    let file = e2e.lab.layout().run_dir().join(&dir).join(format!("{playbook}.yaml"));
    std::fs::create_dir_all(file.parent().unwrap()).unwrap();
    let shipped = defib_config::playbook::builtin_playbook_yaml(playbook).unwrap().to_owned();
    let edited = playbook_edits.iter().fold(shipped, |text, (from, to)| {
        assert!(text.contains(from), "{text}");
        text.replace(from, to)
    });
    std::fs::write(file, edited).unwrap();
    let listen = "listen: 127.0.0.1:9870\n";
    let listen_and_playbooks = format!("{listen}playbooks: {dir}\n");
    let mut edits = vec![(listen, listen_and_playbooks.as_str())];
    edits.extend_from_slice(config_edits);
    write_config_with_hypervisor(e2e, playbook, &edits)
}

/// Waits until defib has observed the node's VM running and matched it to the node by its UUID.
fn await_vm_observed(e2e: &E2eContext, config: &TestConfig, node: LabNode) {
    wait_until("defib has seen the VM running", TIMEOUT, || {
        e2e.run_status_json(config)["figures"][node.name()]["vm"] == node.vm_id()
    });
}

/// A paused VM is resumed on an operator's request.
pub(crate) fn resumes_paused_vm(e2e: &E2eContext) {
    let config = playbook_config(e2e, "resume-vm", &[("for: 5m", "for: 5s")], &[]);
    let mut daemon = e2e.spawn_daemon(&config);
    let node = LabNode::Cp3;
    await_vm_observed(e2e, &config, node);
    e2e.lab.inject_fault(LabFault::Hypervisor(HypervisorFault::PauseVm, Some(node))).unwrap();
    // A safety check waits for five minutes after any machine has booted.
    let line = "recover --playbook resume-vm --node cp3 --yes --confirm cp3 --wait 6m --output json";
    let output = e2e.run_defib(&config, &line.split(' ').collect::<Vec<_>>());
    let stdout = String::from_utf8_lossy(&output.stdout);
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(0), "{stdout}{stderr}");
    assert_eq!(vm_status(e2e, node)["qmpstatus"], "running");
    await_all_apiservers_ready(e2e);
    assert!(daemon.terminate().success());
}

/// defib starts a crashed VM by itself. It observed the VM running, so it knows that nobody stopped it.
pub(crate) fn restarts_crashed_vm(e2e: &E2eContext) {
    // `veto` is the time in which an operator can cancel the repair. `arm` and `arm-unproven` allow playbooks.
    let playbook_edits = [("for: 2m", "for: 5s"), ("veto: 60s", "veto: 2s")];
    let config_edits = [("mode: observe", "mode: act"), ("arm: [restart-kubelet]", "arm-unproven: [revive-vm]")];
    let config = playbook_config(e2e, "revive-vm", &playbook_edits, &config_edits);
    let mut daemon = e2e.spawn_daemon(&config);
    let node = LabNode::Cp3;
    await_vm_observed(e2e, &config, node);
    let before = vm_status(e2e, node)["pid"].clone();
    e2e.lab.inject_fault(LabFault::Hypervisor(HypervisorFault::KillQemu, Some(node))).unwrap();
    // A safety check waits for five minutes after any machine has booted.
    wait_until("defib starts the VM", Duration::from_secs(8 * 60), || daemon.has_successful_repair());
    assert_eq!(daemon.journaled_action_count(), 1);
    assert_ne!(vm_status(e2e, node)["pid"], before, "the VM has a new QEMU process");
    await_all_apiservers_ready(e2e);
    assert!(daemon.terminate().success());
}

/// Checks the effects of Proxmox tasks from inside the machine.
pub(crate) fn tasks_affect_machine(e2e: &E2eContext) {
    let node = LabNode::Cp3;
    let run_vm_task = |operation: &str| {
        let response =
            call_proxmox(e2e, &[("post", vm_path(node, &format!("status/{operation}")), json!({}))]).remove(0);
        assert_eq!(response["task"]["exitstatus"], "OK", "{operation}: {response:#}");
    };
    let talos = |method: &str, request: Value| {
        let call = json!({ "method": method, "request": request });
        official_talos_clients::call_talos(e2e, "reader", node, &[call]).remove(0)
    };
    let uuid =
        json!({ "namespace": "hardware", "type": "SystemInformations.hardware.talos.dev", "id": "systeminformation" });
    let reported_uuid = talos("cosi.resource.State/Get", uuid)["resource"]["uuid"].as_str().unwrap().to_owned();
    let config = call_proxmox(e2e, &[("get", vm_path(node, "config"), json!({}))]).remove(0);
    assert_eq!(config["data"]["smbios1"], format!("uuid={reported_uuid}"));

    let boot_time =
        || talos("machine.MachineService/SystemStat", json!({}))["messages"][0]["messages"][0]["boot_time"].clone();
    let before = boot_time();
    let qemu_pid = vm_status(e2e, node)["pid"].clone();
    run_vm_task("reset");
    wait_until("the machine has rebooted", TIMEOUT, || boot_time().is_string() && boot_time() != before);
    assert_eq!(vm_status(e2e, node)["pid"], qemu_pid, "a reset keeps the QEMU process");

    run_vm_task("stop");
    assert!(!e2e.lab.is_component_running(node, defib_lab::LabComponent::Machined));
    run_vm_task("start");
    await_all_apiservers_ready(e2e);
    assert_ne!(vm_status(e2e, node)["pid"], qemu_pid, "the VM has a new QEMU process");
}
