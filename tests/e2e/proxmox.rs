//! The Proxmox beneath the lab's nodes, over their real cgroups: asked by proxmoxer, which nobody here wrote.
//!
//! `tests/lab/tests/proxmox.rs` has what it answers to several clients; here is what that does to what runs.

use std::io::Write;
use std::process::Stdio;
use std::sync::OnceLock;
use std::time::Duration;

use defib_lab::layout::Host;
use defib_lab::proxmox::{HostFault, TOKENS};
use defib_lab::{Fault, Node, Program, provide_proxmox_judges, status};
use serde_json::{Value, json};

use crate::judges;
use crate::support::{Config, Stage, await_that};

/// For a machine that runs again to serve.
const WITHIN: Duration = Duration::from_secs(60);

/// A call by proxmoxer: method, path and parameters. One by `post` begins a task, whose end is awaited.
type Call<'a> = (&'a str, String, Value);

fn ask(stage: &Stage, calls: &[Call<'_>]) -> Vec<Value> {
    static JUDGES: OnceLock<Vec<Program>> = OnceLock::new();
    // `make test-lab` has fetched them; a person may run these tests alone.
    let judges = JUDGES.get_or_init(|| provide_proxmox_judges(&|line| eprintln!("lab: {line}")).unwrap());
    let tokens: Value = TOKENS.into_iter().map(|(name, secret, _)| (name.to_owned(), json!(secret))).collect();
    let calls = calls.iter().map(|(method, path, parameters)| {
        json!({ "address": Host::Pve2.address().to_string(), "token": "defib@pve!act", "method": method, "path": path,
            "parameters": parameters, "wait": *method == "post" })
    });
    let authority = stage.lab.layout().certificate("pve-root-ca");
    let asked = json!({ "ca": authority, "tokens": tokens, "calls": calls.collect::<Value>() });
    let mut command = stage.lab.command_in_ops("python3".as_ref()).unwrap();
    command
        .arg(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/lab/programs/pypi/ask.py"))
        .env("PYTHONPATH", &judges[1].path);
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    child.stdin.take().unwrap().write_all(asked.to_string().as_bytes()).unwrap();
    let output = child.wait_with_output().unwrap();
    assert!(output.status.success(), "{asked:#}");
    serde_json::from_slice(&output.stdout).unwrap()
}

fn machine(node: Node, what: &str) -> String {
    format!("nodes/pve1/qemu/{}/{what}", node.vm())
}

fn current(stage: &Stage, node: Node) -> Value {
    ask(stage, &[("get", machine(node, "status/current"), json!({}))])[0]["data"].clone()
}

/// Gives the control planes the share that lets them work beside noisy neighbours.
pub(crate) fn put_first(stage: &Stage) {
    ask(stage, &Node::ALL.map(|node| ("put", machine(node, "config"), json!({ "cpuunits": 1024 }))));
}

/// How many API servers are ready.
fn ready(stage: &Stage) -> usize {
    status::of(&stage.lab).unwrap().nodes.iter().filter(|node| node.readyz == "200").count()
}

/// What has defib ask the hypervisor, as changes of the lab's configuration. It names the machines, for here a kubelet
/// finds no UUID in the firmware.
pub(crate) fn beneath() -> Vec<(String, String)> {
    let endpoints = Host::ALL.map(|host| format!("https://{}:8006", host.address())).join(", ");
    let clusters = "clusters:\n  - name: lab\n";
    let hypervisor = format!(
        "hypervisors: {{ rack1: {{ proxmox: {{ endpoints: [{endpoints}], token-id: defib@pve!watch, \
         token-secret-file: pki/pve-watch.secret, ca-file: pki/pve-root-ca.crt, \
         act: {{ token-id: defib@pve!act, token-secret-file: pki/pve-act.secret }} }} }} }}\n\
         {clusters}    hypervisor: rack1\n"
    );
    let node = |node: Node| format!("name: {node}, address: {}", node.address());
    let named = Node::ALL.map(|one| (node(one), format!("{}, vm: {}", node(one), one.vm())));
    [(clusters.to_owned(), hypervisor)].into_iter().chain(named).collect()
}

/// A configuration with the hypervisor and one shipped playbook for it, which waits for seconds where it would wait for
/// minutes.
fn config(stage: &Stage, playbook: &str, sooner: &[(&str, &str)], changes: &[(&str, &str)]) -> Config {
    let folder = format!("e2e-{playbook}-playbooks");
    let file = stage.lab.layout().run().join(&folder).join(format!("{playbook}.yaml"));
    std::fs::create_dir_all(file.parent().unwrap()).unwrap();
    let shipped = defib::playbook::builtin_text(playbook).unwrap().to_owned();
    let sooner = sooner.iter().fold(shipped, |text, (from, to)| {
        assert!(text.contains(from), "{text}");
        text.replace(from, to)
    });
    std::fs::write(file, sooner).unwrap();
    let listen = "listen: 127.0.0.1:9870\n";
    let listens = format!("{listen}playbooks: {folder}\n");
    let beneath = beneath();
    let mut all: Vec<(&str, &str)> = beneath.iter().map(|(from, to)| (from.as_str(), to.as_str())).collect();
    all.push((listen, &listens));
    all.extend(changes);
    stage.config(playbook, &all)
}

/// defib has seen the node's machine run, and knows by its UUID that it is the node's.
fn await_seen(stage: &Stage, config: &Config, node: Node) {
    await_that("defib has seen the machine run", WITHIN, || {
        let said = stage.run(config, &["status", "--output", "json"]).stdout;
        let states: Value = serde_json::from_slice(&said).unwrap_or_default();
        states["clusters"][0]["figures"][node.name()]["vm"] == node.vm()
    });
}

/// A node that stands still beneath its system is woken by a person's word.
pub(crate) fn woken(stage: &Stage) {
    let config = config(stage, "resume-vm", &[("for: 5m", "for: 5s")], &[]);
    let mut daemon = stage.daemon(&config);
    let node = Node::Cp3;
    await_seen(stage, &config, node);
    stage.lab.break_(Fault::Beneath(HostFault::PauseVm, Some(node))).unwrap();
    // A guard waits for five minutes after any machine has booted.
    let line = "recover --playbook resume-vm --node cp3 --yes --confirm cp3 --wait 6m --output json";
    let output = stage.run(&config, &line.split(' ').collect::<Vec<_>>());
    let (said, complained) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert_eq!(output.status.code(), Some(0), "{said}{complained}");
    assert_eq!(current(stage, node)["qmpstatus"], "running");
    await_that("every API server is ready", WITHIN, || ready(stage) == Node::ALL.len());
    assert!(daemon.terminate().success());
}

/// A machine that crashed is started by defib alone. It saw the machine run, so it knows that nobody stopped it.
pub(crate) fn revived(stage: &Stage) {
    let sooner = [("for: 2m", "for: 5s"), ("veto: 60s", "veto: 2s")];
    let acts = [("mode: observe", "mode: act"), ("arm: [restart-kubelet]", "arm-unproven: [revive-vm]")];
    let config = config(stage, "revive-vm", &sooner, &acts);
    let mut daemon = stage.daemon(&config);
    let node = Node::Cp3;
    await_seen(stage, &config, node);
    let before = current(stage, node)["pid"].clone();
    stage.lab.break_(Fault::Beneath(HostFault::KillQemu, Some(node))).unwrap();
    // A guard waits for five minutes after any machine has booted.
    await_that("defib starts it", Duration::from_secs(8 * 60), || {
        daemon.records("run").iter().any(|row| row.json["state"] == "recovered")
    });
    assert_eq!(daemon.intents(), 1);
    assert_ne!(current(stage, node)["pid"], before, "its process is another one");
    await_that("every API server is ready", WITHIN, || ready(stage) == Node::ALL.len());
    assert!(daemon.terminate().success());
}

/// What its tasks do, seen from the machine itself.
pub(crate) fn acts(stage: &Stage) {
    let node = Node::Cp3;
    let act = |what: &str| {
        let answer = ask(stage, &[("post", machine(node, &format!("status/{what}")), json!({}))]).remove(0);
        assert_eq!(answer["task"]["exitstatus"], "OK", "{what}: {answer:#}");
    };
    let talos = |method: &str, request: Value| {
        let call = json!({ "method": method, "request": request });
        judges::ask(stage, "reader", node, &[call]).remove(0)
    };
    let uuid =
        json!({ "namespace": "hardware", "type": "SystemInformations.hardware.talos.dev", "id": "systeminformation" });
    let told = talos("cosi.resource.State/Get", uuid)["resource"]["uuid"].as_str().unwrap().to_owned();
    let config = ask(stage, &[("get", machine(node, "config"), json!({}))]).remove(0);
    assert_eq!(config["data"]["smbios1"], format!("uuid={told}"));

    let booted =
        || talos("machine.MachineService/SystemStat", json!({}))["messages"][0]["messages"][0]["boot_time"].clone();
    let (before, process) = (booted(), current(stage, node)["pid"].clone());
    act("reset");
    await_that("the machine boots anew", WITHIN, || booted().is_string() && booted() != before);
    assert_eq!(current(stage, node)["pid"], process, "its process is the same");

    act("stop");
    assert!(!stage.lab.runs(node, defib_lab::Part::Machined));
    act("start");
    await_that("every API server is ready", WITHIN, || ready(stage) == Node::ALL.len());
    assert_ne!(current(stage, node)["pid"], process, "its process is another one");
}
