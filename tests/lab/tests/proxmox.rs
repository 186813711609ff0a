//! Verifies the lab's simulated Proxmox VE with unmodified third-party clients: proxmoxer, prometheus-pve-exporter and
//! go-proxmox.
//!
//! The simulated Proxmox runs standalone here, without root, and with simulated guests. `tests/e2e/proxmox.rs` tests it
//! with real ones.

#![expect(clippy::unwrap_used, clippy::panic, reason = "tests report failures by panicking")]
#![expect(clippy::print_stderr, reason = "shows progress while the clients are downloaded")]

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use defib_lab::proxmox::{HypervisorFault, InventoryFile};
use defib_lab::{AvailableLabBinary, LabNode, provide_proxmox_clients};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use serde_json::{Value, json};

const ROOT_TOKEN: &str = "root@pam!lab";
const READ_ONLY_TOKEN: &str = "defib@pve!watch";
const VM_CONTROL_TOKEN: &str = "defib@pve!act";
/// Indexes into [`reference_clients`].
const GO_CLIENT: usize = 0;
const PYTHON_CLIENTS: usize = 1;

/// A standalone simulated Proxmox that runs until dropped.
struct StandaloneProxmox {
    child: Child,
    /// The connection details that the server prints at startup. `estate` is the path of its state file.
    info: Value,
    dir: PathBuf,
}

impl StandaloneProxmox {
    fn start(name: &str, options: &[&str]) -> Self {
        let dir = std::env::temp_dir().join(format!("defib-lab-{name}-{}", std::process::id()));
        std::fs::create_dir_all(&dir).unwrap();
        let mut command = Command::new(env!("CARGO_BIN_EXE_defib-lab"));
        command.args(["--output", "json", "proxmox", "--listen", "127.0.0.1:0", "--ca-out"]).arg(dir.join("ca.pem"));
        let mut child = command.args(options).stdout(Stdio::piped()).spawn().unwrap();
        let mut line = String::new();
        BufReader::new(child.stdout.take().unwrap()).read_line(&mut line).unwrap();
        Self { child, info: serde_json::from_str(&line).unwrap(), dir }
    }

    fn inject_fault(&self, fault: &str, node: Option<LabNode>) {
        let fault = HypervisorFault::from_name(fault).unwrap();
        let file = InventoryFile::new(self.info["estate"].as_str().unwrap());
        file.update(|inventory| fault.set_active(inventory, node, true)).unwrap();
    }

    fn address(&self, host: &str) -> &str {
        self.info["hosts"][host].as_str().unwrap()
    }

    /// Makes the calls with proxmoxer, in order.
    fn call_all(&self, calls: &[ProxmoxCall]) -> Vec<Value> {
        let calls = calls.iter().map(|call| {
            json!({ "address": self.address(call.host), "token": call.token, "method": call.method, "path": call.path,
                "parameters": call.parameters, "wait": call.wait_for_task })
        });
        let request =
            json!({ "ca": self.info["ca"], "tokens": self.info["tokens"], "calls": calls.collect::<Value>() });
        let mut command = Command::new("python3");
        command
            .arg(concat!(env!("CARGO_MANIFEST_DIR"), "/programs/pypi/ask.py"))
            .env("PYTHONPATH", &reference_clients()[PYTHON_CLIENTS].path);
        run_json(&mut command, &request).as_array().unwrap().clone()
    }

    fn call(&self, call: ProxmoxCall) -> Value {
        self.call_all(&[call]).remove(0)
    }
}

impl Drop for StandaloneProxmox {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
        let _ = std::fs::remove_dir_all(&self.dir);
    }
}

/// Returns the third-party clients. `make test-lab` has fetched them already, but these tests also run on their own.
fn reference_clients() -> &'static [AvailableLabBinary] {
    static CLIENTS: OnceLock<Vec<AvailableLabBinary>> = OnceLock::new();
    CLIENTS.get_or_init(|| provide_proxmox_clients(&|line| eprintln!("lab: {line}")).unwrap())
}

/// Runs `command` with JSON on stdin, and parses its JSON output.
fn run_json(command: &mut Command, request: &Value) -> Value {
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    child.stdin.take().unwrap().write_all(request.to_string().as_bytes()).unwrap();
    let output = child.wait_with_output().unwrap();
    assert!(output.status.success(), "{request:#}");
    serde_json::from_slice(&output.stdout).unwrap()
}

#[derive(Clone)]
struct ProxmoxCall {
    host: &'static str,
    token: &'static str,
    method: &'static str,
    path: &'static str,
    parameters: Value,
    wait_for_task: bool,
}

fn get(path: &'static str) -> ProxmoxCall {
    ProxmoxCall { host: "pve1", token: ROOT_TOKEN, method: "get", path, parameters: json!({}), wait_for_task: false }
}

fn put(path: &'static str, parameters: Value) -> ProxmoxCall {
    ProxmoxCall { method: "put", parameters, ..get(path) }
}

/// A POST that starts a task and waits for it to finish.
fn post_task(path: &'static str) -> ProxmoxCall {
    ProxmoxCall { method: "post", wait_for_task: true, ..get(path) }
}

/// A row of a list, by its id.
fn find_row<'a>(rows: &'a Value, id: &str) -> &'a Value {
    rows.as_array().unwrap().iter().find(|row| row["id"] == id).unwrap_or_else(|| panic!("no {id} in {rows:#}"))
}

#[test]
fn proxmoxer_reads_everything() {
    let proxmox = StandaloneProxmox::start("reads", &[]);
    let table: [(&str, &str, Value); 22] = [
        ("version", "/release", json!("9.2")),
        ("access/permissions", "/~1vms/VM.PowerMgmt", json!(1)),
        ("cluster/status", "/0/quorate", json!(1)),
        ("cluster/status", "/2/name", json!("pve2")),
        ("cluster/tasks", "", json!([])),
        ("cluster/ha/resources", "/0/sid", json!("vm:401")),
        ("cluster/ha/status/current", "/0/status", json!("OK")),
        ("cluster/config/qdevice", "/State", json!("Connected")),
        ("cluster/backup-info/not-backed-up", "/0/vmid", json!(101)),
        ("nodes", "/0/status", json!("online")),
        ("nodes/pve1/status", "/cpuinfo/cpus", json!(4)),
        ("nodes/pve2/version", "/release", json!("9.2")),
        ("nodes/pve1/subscription", "/status", json!("notfound")),
        ("nodes/pve1/replication", "", json!([])),
        ("nodes/pve1/storage", "/0/storage", json!("local")),
        ("nodes/pve1/tasks", "", json!([])),
        ("nodes/pve1/qemu", "/0/name", json!("cp1")),
        ("nodes/pve1/lxc", "/0/name", json!("dns")),
        ("nodes/pve1/lxc/301/config", "/hostname", json!("dns")),
        ("nodes/pve1/qemu/101/config", "/smbios1", json!("uuid=00000000-0000-4000-8000-000000000101")),
        ("nodes/pve1/qemu/101/pending", "/0/key", json!("agent")),
        ("nodes/pve1/qemu/101/status/current", "/qmpstatus", json!("running")),
    ];
    let responses = proxmox.call_all(&table.each_ref().map(|(path, ..)| get(path)));
    for ((path, pointer, expected), response) in table.iter().zip(&responses) {
        assert_eq!(response["data"].pointer(pointer), Some(expected), "{path}: {response:#}");
    }

    let rows = proxmox.call(get("cluster/resources"))["data"].clone();
    let node = find_row(&rows, "qemu/101");
    assert_eq!((&node["status"], &node["node"], &node["maxcpu"]), (&json!("running"), &json!("pve1"), &json!(2)));
    assert!(node["maxmem"].as_u64() > node["mem"].as_u64() && node["mem"].as_u64() > Some(0), "{node:#}");
    assert_eq!(find_row(&rows, "qemu/900")["template"], 1);
    assert_eq!(find_row(&rows, "qemu/401")["hastate"], "started");
    assert_eq!(find_row(&rows, "node/pve1")["cgroup-mode"], 2);
    assert_eq!(find_row(&rows, "storage/pve2/local")["status"], "available");
    let restricted = proxmox.call(ProxmoxCall {
        token: VM_CONTROL_TOKEN,
        parameters: json!({ "type": "vm" }),
        ..get("cluster/resources")
    });
    let visible: Vec<&Value> = restricted["data"].as_array().unwrap().iter().map(|row| &row["vmid"]).collect();
    assert_eq!(visible, [101, 102, 103], "a token lists only the VMs that it may audit");
}

#[test]
fn proxmoxer_changes_a_machine_and_awaits_its_tasks() {
    let proxmox = StandaloneProxmox::start("acts", &[]);
    let with_vm_control_token = |call: ProxmoxCall| ProxmoxCall { token: VM_CONTROL_TOKEN, ..call };
    let responses = proxmox.call_all(&[
        with_vm_control_token(put("nodes/pve1/qemu/101/config", json!({ "cpuunits": 1024 }))),
        get("nodes/pve1/qemu/101/config"),
        with_vm_control_token(post_task("nodes/pve1/qemu/101/status/reset")),
        with_vm_control_token(post_task("nodes/pve1/qemu/101/status/start")),
        post_task("nodes/pve1/qemu/101/status/suspend"),
        with_vm_control_token(post_task("nodes/pve1/qemu/101/status/reset")),
        get("nodes/pve1/qemu/101/status/current"),
        with_vm_control_token(post_task("nodes/pve1/qemu/101/status/resume")),
        get("nodes/pve1/qemu/101/status/current"),
        post_task("nodes/pve1/qemu/101/status/stop"),
        get("nodes/pve1/qemu/101/status/current"),
        with_vm_control_token(post_task("nodes/pve1/qemu/101/status/reset")),
        with_vm_control_token(post_task("nodes/pve1/qemu/101/status/start")),
        ProxmoxCall { parameters: json!({ "vmid": 101, "source": "all" }), ..get("nodes/pve1/tasks") },
    ]);
    let exit_status = |index: usize| {
        responses[index]["task"]["exitstatus"].as_str().unwrap_or_else(|| panic!("{:#}", responses[index]))
    };
    assert_eq!((&responses[0]["data"], &responses[1]["data"]["cpuunits"]), (&Value::Null, &json!(1024)));
    assert_eq!((exit_status(2), exit_status(3)), ("OK", "VM 101 already running"));
    assert_eq!((exit_status(4), exit_status(5)), ("OK", "OK"));
    assert_eq!(responses[6]["data"]["qmpstatus"], "prelaunch", "a paused VM stays paused after a reset");
    assert_eq!((exit_status(7), &responses[8]["data"]["qmpstatus"]), ("OK", &json!("running")));
    assert_eq!((exit_status(9), &responses[10]["data"]["status"]), ("OK", &json!("stopped")));
    assert_eq!(responses[11]["reason"], "VM 101 not running");
    assert_eq!(exit_status(12), "OK");
    let newest = &responses[13]["data"][0];
    assert_eq!(
        (&newest["type"], &newest["tokenid"], &newest["status"]),
        (&json!("qmstart"), &json!("act"), &json!("OK"))
    );
}

/// Each call with the status and reason that real Proxmox returns, and its minimum duration in ms.
#[test]
fn errors_match_real_proxmox() {
    let proxmox = StandaloneProxmox::start("refuses", &[]);
    proxmox.inject_fault("lock-vm", Some(LabNode::Cp3));
    let reset = ProxmoxCall { wait_for_task: false, ..post_task("nodes/pve1/qemu/101/status/reset") };
    let table = [
        (ProxmoxCall { token: "none@pve!x", ..get("version") }, 401, "Authentication failed!", 3000),
        (ProxmoxCall { token: READ_ONLY_TOKEN, ..reset }, 403, "Permission check failed (/vms/101, VM.PowerMgmt)", 0),
        (put("nodes/pve1/qemu/101/config", json!({ "cpuunits": 0 })), 400, "Parameter verification failed.", 0),
        (
            put("nodes/pve1/qemu/101/config", json!({ "cpuunits": 9, "digest": "0" })),
            500,
            "checksum mismatch (file change by other user?)",
            0,
        ),
        (put("nodes/pve1/qemu/103/config", json!({ "cpuunits": 9 })), 500, "VM is locked (backup)", 0),
        (
            get("nodes/pve1/qemu/401/status/current"),
            500,
            "Configuration file 'nodes/pve1/qemu-server/401.conf' does not exist",
            0,
        ),
        (get("nope"), 501, "Method 'GET /nope' not implemented", 0),
    ];
    let responses = proxmox.call_all(&table.each_ref().map(|(call, ..)| call.clone()));
    for ((call, status, reason, min_ms), response) in table.iter().zip(&responses) {
        assert_eq!((&response["status"], &response["reason"]), (&json!(status), &json!(reason)), "{}", call.path);
        assert!(response["took_ms"].as_u64() >= Some(*min_ms), "{}: {response}", call.path);
    }
    assert_eq!(responses[2]["errors"], json!({ "cpuunits": "value must have a minimum value of 1" }));

    let locked = proxmox
        .call_all(&[post_task("nodes/pve1/qemu/103/status/reset"), post_task("nodes/pve1/qemu/103/status/resume")]);
    let exit_statuses = [0, 1].map(|index| locked[index]["task"]["exitstatus"].as_str().unwrap_or_default().to_owned());
    assert_eq!(exit_statuses, ["VM is locked (backup)", "OK"], "the lock fails the task, not the request");
}

#[test]
fn hung_vm_takes_three_seconds_and_peer_reports_lost_host() {
    let proxmox = StandaloneProxmox::start("breaks", &[]);
    proxmox.inject_fault("hang-qemu", Some(LabNode::Cp2));
    let responses =
        proxmox.call_all(&[get("nodes/pve1/qemu/102/status/current"), post_task("nodes/pve1/qemu/102/status/reset")]);
    let hung = &responses[0];
    let reset = &responses[1];
    assert!(hung["took_ms"].as_u64() > Some(3100), "{hung:#}");
    assert_eq!((&hung["data"]["qmpstatus"], hung["data"].get("running-qemu")), (&json!("running"), None));
    let exit_status = reset["task"]["exitstatus"].as_str().unwrap();
    assert!(exit_status.starts_with("VM 102 qmp command 'system_reset' failed - unable to connect"), "{exit_status}");

    proxmox.inject_fault("lose-host", None);
    let via_pve2 = |path| ProxmoxCall { host: "pve2", ..get(path) };
    let responses =
        proxmox.call_all(&[via_pve2("nodes/pve1/status"), via_pve2("cluster/status"), via_pve2("cluster/resources")]);
    assert_eq!((&responses[0]["status"], &responses[0]["reason"]), (&json!(595), &json!("No route to host")));
    assert!(responses[0]["took_ms"].as_u64() > Some(3000), "{}", responses[0]);
    assert_eq!(find_row(&responses[1]["data"], "node/pve1")["online"], 0);
    let rows = &responses[2]["data"];
    assert_eq!(
        (&find_row(rows, "node/pve1")["status"], find_row(rows, "node/pve1").get("cpu")),
        (&json!("offline"), None)
    );
    assert_eq!(find_row(rows, "qemu/101")["status"], "running", "the last broadcast is cached for five minutes");
}

/// A call on an HA-managed VM is only a request: its task finishes before anything is done.
#[test]
fn ha_managed_vm_is_stopped_later_by_root() {
    let proxmox = StandaloneProxmox::start("manages", &[]);
    let current = get("nodes/pve2/qemu/401/status/current");
    let responses = proxmox.call_all(&[post_task("nodes/pve2/qemu/401/status/stop"), current.clone()]);
    assert_eq!((&responses[0]["task"]["type"], &responses[0]["task"]["exitstatus"]), (&json!("hastop"), &json!("OK")));
    assert_eq!(responses[1]["data"]["status"], "running");
    let started = Instant::now();
    while proxmox.call(current.clone())["data"]["status"] != "stopped" {
        assert!(started.elapsed() < Duration::from_secs(60), "the HA manager did not stop the VM");
    }
    let newest =
        proxmox.call(ProxmoxCall { parameters: json!({ "source": "all" }), ..get("nodes/pve2/tasks") })["data"][0]
            .clone();
    assert_eq!((&newest["type"], &newest["user"], newest.get("tokenid")), (&json!("qmstop"), &json!("root@pam"), None));
}

/// Three workers respond in turn, and each knows only its own earlier samples.
#[test]
fn first_cpu_sample_of_each_worker_is_zero() {
    let proxmox = StandaloneProxmox::start("zeros", &[]);
    let cpu = |response: &Value| response["data"]["cpu"].as_f64().unwrap();
    let current = get("nodes/pve1/qemu/101/status/current");
    let first = proxmox.call_all(&[current.clone(), current.clone(), current.clone()]);
    assert_eq!(first.iter().map(cpu).collect::<Vec<_>>(), [0.0, 0.0, 0.0]);
    let started = Instant::now();
    while cpu(&proxmox.call(current.clone())) == 0.0 {
        assert!(started.elapsed() < Duration::from_secs(30), "the CPU usage stayed at zero");
    }
}

#[test]
fn go_proxmox_reads_everything_and_changes_a_machine() {
    let proxmox = StandaloneProxmox::start("go", &[]);
    let request = json!({
        "url": format!("https://{}/api2/json", proxmox.address("pve1")),
        "ca": proxmox.info["ca"],
        "token": ROOT_TOKEN,
        "secret": proxmox.info["tokens"][ROOT_TOKEN],
        "host": "pve1",
        "vm": 101,
    });
    let result = run_json(&mut Command::new(&reference_clients()[GO_CLIENT].path), &request);
    let table: [(&str, Value); 15] = [
        ("/version/release", json!("9.2")),
        ("/cluster/Name", json!("lab")),
        ("/cluster/Quorate", json!(1)),
        ("/cluster/Nodes/1/Name", json!("pve2")),
        ("/nodes/0/Status", json!("online")),
        ("/node/CPUInfo/CPUs", json!(4)),
        ("/containers/0/Name", json!("dns")),
        ("/machine/qmpstatus", json!("running")),
        ("/machine/VirtualMachineConfig/cpuunits", json!(100)),
        ("/machine afterwards/VirtualMachineConfig/cpuunits", json!(1024)),
        ("/ends/start while it runs", json!("VM 101 already running")),
        ("/ends/reset", json!("OK")),
        ("/ends/resume", json!("OK")),
        ("/ends/start", json!("OK")),
        ("/tasks/0/Type", json!("qmstart")),
    ];
    for (pointer, expected) in table {
        assert_eq!(result.pointer(pointer), Some(&expected), "{pointer}: {result:#}");
    }
    assert!(result["node"]["Memory"]["Total"].as_u64() > Some(0), "{:#}", result["node"]);
    assert_eq!(result["machines"].as_array().unwrap().len(), 8);
}

/// Runs the exporter with all its collectors, and scrapes it as Prometheus would.
#[test]
fn exporter_exports_expected_metrics() {
    let proxmox = StandaloneProxmox::start("exports", &[]);
    proxmox.inject_fault("lock-vm=snapshot", Some(LabNode::Cp2));
    let config = proxmox.dir.join("pve.json");
    let socket = proxmox.dir.join("socket");
    let (user, token) = ROOT_TOKEN.split_once('!').unwrap();
    // JSON is YAML.
    let module = json!({ "default": { "user": user, "token_name": token, "verify_ssl": proxmox.info["ca"],
        "token_value": proxmox.info["tokens"][ROOT_TOKEN] } });
    std::fs::write(&config, module.to_string()).unwrap();
    let mut command = Command::new("python3");
    command.args(["-m", "pve_exporter", "--collector.pve-api-metrics", "--collector.target-metrics", "--config.file"]);
    command.arg(&config).arg("--web.listen-address").arg(format!("unix:{}", socket.display()));
    let exporter =
        command.env("PYTHONPATH", &reference_clients()[PYTHON_CLIENTS].path).stderr(Stdio::null()).spawn().unwrap();
    let _exporter = ExporterProcess(exporter);
    let text = scrape(&socket, &format!("/pve?target={}&cluster=1&node=1", proxmox.address("pve1")));
    for line in [
        r#"pve_up{id="node/pve1"} 1.0"#,
        r#"pve_up{id="cluster/lab"} 1.0"#,
        r#"pve_up{id="qemu/101"} 1.0"#,
        r#"pve_up{id="qemu/900"} 0.0"#,
        r#"pve_up{id="storage/pve1/local-lvm"} 1.0"#,
        r#"pve_version_info{release="9.2",repoid="1ab0000000000000",version="9.2.11"} 1.0"#,
        r#"pve_node_info{id="node/pve2",level="",name="pve2",nodeid="2"} 1.0"#,
        r#"pve_cluster_info{id="cluster/lab",nodes="2",quorate="1",version="2"} 1.0"#,
        r#"pve_cpu_usage_limit{id="qemu/101"} 2.0"#,
        r#"pve_cpu_usage_limit{id="node/pve1"} 4.0"#,
        r#"pve_onboot_status{id="qemu/101",node="pve1",type="qemu"} 1.0"#,
        r#"pve_onboot_status{id="lxc/301",node="pve1",type="lxc"} 1.0"#,
        r#"pve_ha_state{id="qemu/401",state="started"} 1.0"#,
        r#"pve_lock_state{id="qemu/102",state="snapshot"} 1.0"#,
        r#"pve_guest_info{id="qemu/101",name="cp1",node="pve1",tags="control-plane;talos",template="0",type="qemu"} 1.0"#,
        r#"pve_qdevice_up{id="cluster/lab"} 1.0"#,
        r#"pve_not_backed_up_total{id="cluster/lab"} 11.0"#,
        r#"pve_subscription_status{id="node/pve1",status="notfound"} 1.0"#,
    ] {
        assert!(text.lines().any(|found| found == line), "no {line} in\n{text}");
    }
    let self_metrics = scrape(&socket, "/metrics");
    assert!(self_metrics.contains("pve_request_errors_total{module=\"default\"} 0.0"), "{self_metrics}");
}

/// Sends SIGTERM on drop, so that the exporter stops its workers too.
struct ExporterProcess(Child);

impl Drop for ExporterProcess {
    fn drop(&mut self) {
        let pid = nix::unistd::Pid::from_raw(i32::try_from(self.0.id()).unwrap_or(i32::MAX));
        let _ = nix::sys::signal::kill(pid, nix::sys::signal::Signal::SIGTERM);
        let _ = self.0.wait();
    }
}

/// Waits until the exporter listens, and scrapes it.
fn scrape(socket: &std::path::Path, path: &str) -> String {
    let started = Instant::now();
    let mut stream = loop {
        match UnixStream::connect(socket) {
            Ok(stream) => break stream,
            Err(error) => assert!(started.elapsed() < Duration::from_secs(60), "the exporter does not listen: {error}"),
        }
        std::thread::sleep(Duration::from_millis(50));
    };
    write!(stream, "GET {path} HTTP/1.0\r\nHost: localhost\r\n\r\n").unwrap();
    let mut text = String::new();
    stream.read_to_string(&mut text).unwrap();
    assert!(text.starts_with("HTTP/1.0 200") || text.starts_with("HTTP/1.1 200"), "{text}");
    text
}

/// A request within five seconds gets a response. Then the connection is closed.
#[test]
fn an_idle_connection_is_closed_after_five_seconds() {
    let proxmox = StandaloneProxmox::start("idles", &["--release", "8.3"]);
    let mut roots = rustls::RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(proxmox.info["ca"].as_str().unwrap()).unwrap()).unwrap();
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let config = rustls::ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
    let config = config.with_root_certificates(roots).with_no_client_auth();
    let name = ServerName::try_from("pve1").unwrap();
    let client = rustls::ClientConnection::new(Arc::new(config), name).unwrap();
    let mut stream = rustls::StreamOwned::new(client, TcpStream::connect(proxmox.address("pve1")).unwrap());
    let secret = proxmox.info["tokens"][READ_ONLY_TOKEN].as_str().unwrap();
    write!(
        stream,
        "GET /api2/json/version HTTP/1.1\r\nHost: pve1\r\nAuthorization: PVEAPIToken={READ_ONLY_TOKEN}={secret}\r\n\r\n"
    )
    .unwrap();
    let mut response = Vec::new();
    let started = Instant::now();
    // The server closes without a TLS close_notify, as real Proxmox does.
    let _ = stream.read_to_end(&mut response);
    let response = String::from_utf8(response).unwrap();
    assert!(response.starts_with("HTTP/1.1 200 OK\r\n") && response.contains(r#""release":"8.3""#), "{response}");
    let open = started.elapsed();
    assert!((4500..9000).contains(&open.as_millis()), "the connection was closed after {open:?}");
}
