//! Programs of Talos's own judge the lab and defib: its client, its messages and its `talosctl`.
//!
//! The lab's machined and defib come from the same hands, and may be wrong together. Whatever one of these programs
//! says here, it says of a real cluster.

use std::io::Write;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::{Output, Stdio};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use defib::client::credential_cache::CredentialCache;
use defib::client::talos::{ConfigFileCredential, TalosClient};
use defib::config;
use defib_lab::layout::{API_PORT, TALOS_PORT, VIP};
use defib_lab::{Node, provide_judges};
use serde_json::{Value, json};

use crate::support::{Config, DEFIB, Stage, await_that};
use crate::wire::{WITHIN, soon};

/// Talos's service, the call and its request as JSON, and the code and text that a real Talos gives.
type Call = (&'static str, &'static str, Value, &'static str, &'static str);

/// Makes calls with Talos's client and gives what Talos's own types make of the answers.
pub(crate) fn ask(stage: &Stage, context: &str, node: Node, calls: &[Value]) -> Vec<Value> {
    let layout = stage.lab.layout();
    let questions = json!({
        "talosconfig": layout.talosconfig(),
        "context": context,
        "node": node.address().to_string(),
        "calls": calls,
    });
    let mut command = stage.lab.command_in_ops(&layout.program("lab-talos")).unwrap();
    let mut child = command.arg("ask").stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    child.stdin.take().unwrap().write_all(questions.to_string().as_bytes()).unwrap();
    let output = child.wait_with_output().unwrap();
    assert!(output.status.success(), "{questions:#}");
    serde_json::from_slice(&output.stdout).unwrap()
}

fn judged(stage: &Stage, context: &str, node: Node, calls: &[Call]) -> Vec<Value> {
    let asked: Vec<Value> = calls
        .iter()
        .map(|(service, call, request, ..)| json!({ "method": format!("{service}/{call}"), "request": request }))
        .collect();
    let answers = ask(stage, context, node, &asked);
    let mut wrong = Vec::new();
    for ((_, _, request, code, text), answer) in calls.iter().zip(&answers) {
        let right = answer["code"] == *code
            && answer["message"].as_str().is_some_and(|message| message.contains(text))
            && answer["unknown"] == json!([])
            && answer.get("unreadable").is_none();
        if !right {
            wrong.push(format!("{request}: {code} {text:?} was due, and this came: {answer}"));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    answers
}

/// Every call that the lab's machined answers, but for an erasure that is granted.
pub(crate) fn every_call(stage: &Stage) {
    const MACHINE: &str = "machine.MachineService";
    const STATE: &str = "cosi.resource.State";
    let none = || json!({});
    let id = |id: &str| json!({ "id": id });
    let pods = |id: &str| json!({ "namespace": "k8s.io", "driver": "CRI", "id": id });
    let resource = |namespace: &str, kind: &str, id: &str| json!({ "namespace": namespace, "type": kind, "id": id });
    let log = |id: &str| json!({ "namespace": "system", "driver": "CONTAINERD", "id": id, "tail_lines": 5 });
    let calls = [
        (MACHINE, "Version", none(), "OK", ""),
        (MACHINE, "ServiceList", none(), "OK", ""),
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
        (MACHINE, "Dmesg", none(), "OK", ""),
        (MACHINE, "EtcdStatus", none(), "OK", ""),
        (MACHINE, "EtcdMemberList", json!({ "query_local": true }), "OK", ""),
        (MACHINE, "EtcdAlarmList", none(), "OK", ""),
        (MACHINE, "Memory", none(), "OK", ""),
        (MACHINE, "SystemStat", none(), "OK", ""),
        (MACHINE, "LoadAvg", none(), "OK", ""),
        (MACHINE, "DiskStats", none(), "OK", ""),
        (MACHINE, "Mounts", none(), "OK", ""),
        ("time.TimeService", "Time", none(), "OK", ""),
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
    let answers = judged(stage, "lab", Node::Cp1, &calls);
    let of = |call: &str| answers.iter().find(|answer| answer["method"].as_str().unwrap().ends_with(call)).unwrap();
    assert_eq!(of("/Get")["resource"]["stage"], "running");
    assert_eq!(of("/EtcdMemberList")["messages"][0]["messages"][0]["members"].as_array().unwrap().len(), 3);
    assert_eq!(
        of("/Version")["messages"][0]["messages"][0]["metadata"],
        Value::Null,
        "as of a node that is asked itself"
    );

    let denied = [
        (MACHINE, "ServiceRestart", id("kubelet"), "PermissionDenied", "not authorized"),
        (MACHINE, "Reboot", none(), "PermissionDenied", "not authorized"),
    ];
    judged(stage, "reader", Node::Cp1, &denied);
    a_reboot_is_one(stage);
}

/// A call that reboots, and a later boot time after it.
fn a_reboot_is_one(stage: &Stage) {
    let booted = |answers: &[Value]| answers[0]["messages"][0]["messages"][0]["boot_time"].as_str().map(str::to_owned);
    let boot_time =
        || booted(&ask(stage, "reader", Node::Cp3, &[json!({ "method": "machine.MachineService/SystemStat" })]));
    let before = boot_time();
    judged(stage, "lab", Node::Cp3, &[("machine.MachineService", "Reboot", json!({}), "OK", "")]);
    await_that("cp3 boots anew", Duration::from_secs(60), || boot_time().is_some_and(|now| Some(now) != before));
}

fn talosctl(stage: &Stage, arguments: &[&str]) -> Output {
    static PROGRAM: OnceLock<PathBuf> = OnceLock::new();
    // `make test-lab` has built it; a person may run these tests alone.
    let program = PROGRAM.get_or_init(|| provide_judges(&|line| eprintln!("lab: {line}")).unwrap().remove(0).path);
    let mut command = stage.lab.command_in_ops(program).unwrap();
    command.args(arguments).stdin(Stdio::null()).output().unwrap()
}

/// What people type, of one node and through it, and a word of what they see.
pub(crate) fn commands(stage: &Stage) {
    let own = Node::Cp2.address().to_string();
    let talosconfig = stage.lab.layout().talosconfig().display().to_string();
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
    let mut wrong = Vec::new();
    for (arguments, seen) in table {
        let addressed = [&["--talosconfig", &talosconfig, "-e", &own, "-n", &own][..], arguments].concat();
        let output = talosctl(stage, &addressed);
        let (said, complained) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
        if !output.status.success() || !said.contains(seen) || !complained.is_empty() {
            wrong.push(format!("talosctl {}: {}\n{said}{complained}", arguments.join(" "), output.status));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// Every question through Talos is answered; on a busy machine one may come too late, so not always at the first look.
pub(crate) fn await_answers(stage: &Stage, config: &Config) {
    await_that("every question through Talos is answered", Duration::from_secs(60), || {
        let (_, report) = stage.check(config);
        let talos = |probe: &&Value| probe["kind"].as_str().is_some_and(|kind| kind.starts_with("talos."));
        let mut probes = report["probes"].as_array().into_iter().flatten().filter(talos).peekable();
        probes.peek().is_some() && probes.all(|probe| probe["outcome"] == "healthy")
    });
}

/// A cluster's first talosconfig, as everybody gets it, is enough for `init`, `check` and a restart.
pub(crate) fn first_talosconfig(stage: &Stage) {
    let layout = stage.lab.layout();
    let path = |name: &str| layout.run().join(format!("e2e-first-{name}"));
    let (talosconfig, written) = (path("talosconfig"), path("defib.yaml"));
    let text = |path: PathBuf| path.display().to_string();
    let said = |output: Output| {
        let all = String::from_utf8_lossy(&output.stdout).into_owned() + &String::from_utf8_lossy(&output.stderr);
        (output.status.code().unwrap(), all)
    };
    let secrets = text(layout.pki().join("secrets.yaml"));
    let (api, file) = (format!("https://{VIP}:{API_PORT}"), text(talosconfig.clone()));
    let made = ["gen", "config", "lab", &api, "--with-secrets", &secrets, "-t", "talosconfig", "-o", &file, "--force"];
    let (code, all) = said(talosctl(stage, &made));
    assert_eq!(code, 0, "{all}");
    let addresses = Node::ALL.map(|node| node.address().to_string());
    let endpoints = ["--talosconfig", &file, "config", "endpoint", &addresses[0], &addresses[1], &addresses[2]];
    let (code, all) = said(talosctl(stage, &endpoints));
    assert_eq!(code, 0, "{all}");

    let mut init = stage.lab.command_in_ops(DEFIB.as_ref()).unwrap();
    init.args(["init", "--force", "--talosconfig", &file, "--output"]).arg(&written);
    let (code, all) = said(init.output().unwrap());
    assert!(code == 0 && !all.contains("guess"), "{all}");
    let begun = std::fs::read_to_string(&written).unwrap();
    for node in Node::ALL {
        assert!(begun.contains(&format!("{{ name: \"{node}\", address: \"{}\" }}", node.address())), "{begun}");
    }

    let config = Config { file: written, journal: path("journal") };
    await_answers(stage, &config);

    stage.in_ops(async || {
        let source = config::TalosCredential { talosconfig, context: None };
        let address = SocketAddr::from((Node::Cp1.address(), TALOS_PORT));
        let talos = TalosClient::new(Arc::new(CredentialCache::new(ConfigFileCredential::new(&source))), address);
        let said = talos.restart_service("kubelet", soon(), WITHIN * 3).await.unwrap();
        assert_eq!(said, "Service \"kubelet\" restarted");
    });
}
