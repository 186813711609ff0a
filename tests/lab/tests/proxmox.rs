//! Clients of Proxmox VE that nobody here wrote judge the lab's: proxmoxer, prometheus-pve-exporter and go-proxmox,
//! each as it was published.
//!
//! The lab's Proxmox runs alone here, without root, and its guests are a model. `tests/e2e/proxmox.rs` has it over real
//! ones.

#![expect(clippy::unwrap_used, clippy::panic, reason = "a test says what went wrong by panicking")]
#![expect(clippy::print_stderr, reason = "the clients take a while to be fetched, and a person waits")]

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use defib_lab::proxmox::{EstateFile, HostFault};
use defib_lab::{Node, Program, provide_proxmox_judges};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use serde_json::{Value, json};

const ROOT: &str = "root@pam!lab";
const WATCH: &str = "defib@pve!watch";
const ACT: &str = "defib@pve!act";

/// A Proxmox that runs alone until this is dropped.
struct Alone {
    child: Child,
    serving: Value,
    folder: PathBuf,
}

impl Alone {
    fn start(name: &str, options: &[&str]) -> Self {
        let folder = std::env::temp_dir().join(format!("defib-lab-{name}-{}", std::process::id()));
        std::fs::create_dir_all(&folder).unwrap();
        let mut command = Command::new(env!("CARGO_BIN_EXE_defib-lab"));
        command.args(["--output", "json", "proxmox", "--listen", "127.0.0.1:0", "--ca-out"]).arg(folder.join("ca.pem"));
        let mut child = command.args(options).stdout(Stdio::piped()).spawn().unwrap();
        let mut line = String::new();
        BufReader::new(child.stdout.take().unwrap()).read_line(&mut line).unwrap();
        Self { child, serving: serde_json::from_str(&line).unwrap(), folder }
    }

    fn set(&self, fault: &str, node: Option<Node>, broken: bool) {
        let fault = HostFault::named(fault).unwrap();
        let file = EstateFile::at(self.serving["estate"].as_str().unwrap());
        file.change(|estate| fault.set(estate, node, broken)).unwrap();
    }

    fn address(&self, host: &str) -> &str {
        self.serving["hosts"][host].as_str().unwrap()
    }

    /// Makes calls with proxmoxer, one after the other.
    fn ask(&self, calls: &[Call]) -> Vec<Value> {
        let calls = calls.iter().map(|call| {
            json!({ "address": self.address(call.host), "token": call.token, "method": call.method, "path": call.path,
                "parameters": call.parameters, "wait": call.waits })
        });
        let asked =
            json!({ "ca": self.serving["ca"], "tokens": self.serving["tokens"], "calls": calls.collect::<Value>() });
        let mut command = Command::new("python3");
        command.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/programs/pypi/ask.py")).env("PYTHONPATH", &judges()[1].path);
        given(&mut command, &asked).as_array().unwrap().clone()
    }

    /// The same for one call.
    fn ask_one(&self, call: Call) -> Value {
        self.ask(&[call]).remove(0)
    }
}

impl Drop for Alone {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
        let _ = std::fs::remove_dir_all(&self.folder);
    }
}

/// `make test-lab` has fetched them; a person may run these tests alone.
fn judges() -> &'static [Program] {
    static JUDGES: OnceLock<Vec<Program>> = OnceLock::new();
    JUDGES.get_or_init(|| provide_proxmox_judges(&|line| eprintln!("lab: {line}")).unwrap())
}

/// What a program makes of a question in JSON.
fn given(command: &mut Command, asked: &Value) -> Value {
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    child.stdin.take().unwrap().write_all(asked.to_string().as_bytes()).unwrap();
    let output = child.wait_with_output().unwrap();
    assert!(output.status.success(), "{asked:#}");
    serde_json::from_slice(&output.stdout).unwrap()
}

#[derive(Clone)]
struct Call {
    host: &'static str,
    token: &'static str,
    method: &'static str,
    path: &'static str,
    parameters: Value,
    waits: bool,
}

fn get(path: &'static str) -> Call {
    Call { host: "pve1", token: ROOT, method: "get", path, parameters: json!({}), waits: false }
}

fn put(path: &'static str, parameters: Value) -> Call {
    Call { method: "put", parameters, ..get(path) }
}

/// Begins a task and waits for its end.
fn act(path: &'static str) -> Call {
    Call { method: "post", waits: true, ..get(path) }
}

/// A row of a list, by its id.
fn row<'a>(rows: &'a Value, id: &str) -> &'a Value {
    rows.as_array().unwrap().iter().find(|row| row["id"] == id).unwrap_or_else(|| panic!("no {id} in {rows:#}"))
}

#[test]
fn proxmoxer_reads_everything() {
    let proxmox = Alone::start("reads", &[]);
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
    let answers = proxmox.ask(&table.each_ref().map(|(path, ..)| get(path)));
    for ((path, pointer, expected), answer) in table.iter().zip(&answers) {
        assert_eq!(answer["data"].pointer(pointer), Some(expected), "{path}: {answer:#}");
    }

    let rows = proxmox.ask_one(get("cluster/resources"))["data"].clone();
    let node = row(&rows, "qemu/101");
    assert_eq!((&node["status"], &node["node"], &node["maxcpu"]), (&json!("running"), &json!("pve1"), &json!(2)));
    assert!(node["maxmem"].as_u64() > node["mem"].as_u64() && node["mem"].as_u64() > Some(0), "{node:#}");
    assert_eq!(row(&rows, "qemu/900")["template"], 1);
    assert_eq!(row(&rows, "qemu/401")["hastate"], "started");
    assert_eq!(row(&rows, "node/pve1")["cgroup-mode"], 2);
    assert_eq!(row(&rows, "storage/pve2/local")["status"], "available");
    let narrow = proxmox.ask_one(Call { token: ACT, parameters: json!({ "type": "vm" }), ..get("cluster/resources") });
    let seen: Vec<&Value> = narrow["data"].as_array().unwrap().iter().map(|row| &row["vmid"]).collect();
    assert_eq!(seen, [101, 102, 103], "a token sees what it has rights on");
}

#[test]
fn proxmoxer_changes_a_machine_and_awaits_its_tasks() {
    let proxmox = Alone::start("acts", &[]);
    let by_act = |call: Call| Call { token: ACT, ..call };
    let answers = proxmox.ask(&[
        by_act(put("nodes/pve1/qemu/101/config", json!({ "cpuunits": 1024 }))),
        get("nodes/pve1/qemu/101/config"),
        by_act(act("nodes/pve1/qemu/101/status/reset")),
        by_act(act("nodes/pve1/qemu/101/status/start")),
        act("nodes/pve1/qemu/101/status/suspend"),
        by_act(act("nodes/pve1/qemu/101/status/reset")),
        get("nodes/pve1/qemu/101/status/current"),
        by_act(act("nodes/pve1/qemu/101/status/resume")),
        get("nodes/pve1/qemu/101/status/current"),
        act("nodes/pve1/qemu/101/status/stop"),
        get("nodes/pve1/qemu/101/status/current"),
        by_act(act("nodes/pve1/qemu/101/status/reset")),
        by_act(act("nodes/pve1/qemu/101/status/start")),
        Call { parameters: json!({ "vmid": 101, "source": "all" }), ..get("nodes/pve1/tasks") },
    ]);
    let end = |at: usize| answers[at]["task"]["exitstatus"].as_str().unwrap_or_else(|| panic!("{:#}", answers[at]));
    assert_eq!((&answers[0]["data"], &answers[1]["data"]["cpuunits"]), (&Value::Null, &json!(1024)));
    assert_eq!((end(2), end(3)), ("OK", "VM 101 already running"));
    assert_eq!((end(4), end(5)), ("OK", "OK"));
    assert_eq!(answers[6]["data"]["qmpstatus"], "prelaunch", "a reset of what is paused leaves it standing");
    assert_eq!((end(7), &answers[8]["data"]["qmpstatus"]), ("OK", &json!("running")));
    assert_eq!((end(9), &answers[10]["data"]["status"]), ("OK", &json!("stopped")));
    assert_eq!(answers[11]["reason"], "VM 101 not running");
    assert_eq!(end(12), "OK");
    let newest = &answers[13]["data"][0];
    assert_eq!(
        (&newest["type"], &newest["tokenid"], &newest["status"]),
        (&json!("qmstart"), &json!("act"), &json!("OK"))
    );
}

/// Each call with the status and the reason that the real one gives, and how long that takes at least, in ms.
#[test]
fn refusals_come_as_from_the_real_one() {
    let proxmox = Alone::start("refuses", &[]);
    proxmox.set("lock-vm", Some(Node::Cp3), true);
    let reset = Call { waits: false, ..act("nodes/pve1/qemu/101/status/reset") };
    let table = [
        (Call { token: "none@pve!x", ..get("version") }, 401, "Authentication failed!", 3000),
        (Call { token: WATCH, ..reset }, 403, "Permission check failed (/vms/101, VM.PowerMgmt)", 0),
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
    let answers = proxmox.ask(&table.each_ref().map(|(call, ..)| call.clone()));
    for ((call, status, reason, least_ms), answer) in table.iter().zip(&answers) {
        assert_eq!((&answer["status"], &answer["reason"]), (&json!(status), &json!(reason)), "{}", call.path);
        assert!(answer["took_ms"].as_u64() >= Some(*least_ms), "{}: {answer}", call.path);
    }
    assert_eq!(answers[2]["errors"], json!({ "cpuunits": "value must have a minimum value of 1" }));

    let locked = proxmox.ask(&["reset", "resume"].map(|what| match what {
        "reset" => act("nodes/pve1/qemu/103/status/reset"),
        _ => act("nodes/pve1/qemu/103/status/resume"),
    }));
    let ends = [0, 1].map(|at| locked[at]["task"]["exitstatus"].as_str().unwrap_or_default().to_owned());
    assert_eq!(ends, ["VM is locked (backup)", "OK"], "the call was taken, and the task refuses");
}

#[test]
fn a_hung_machine_costs_three_seconds_and_a_lost_host_is_told_by_its_neighbour() {
    let proxmox = Alone::start("breaks", &[]);
    proxmox.set("hang-qemu", Some(Node::Cp2), true);
    let answers = proxmox.ask(&[get("nodes/pve1/qemu/102/status/current"), act("nodes/pve1/qemu/102/status/reset")]);
    let (hung, reset) = (&answers[0], &answers[1]);
    assert!(hung["took_ms"].as_u64() > Some(3100), "{hung:#}");
    assert_eq!((&hung["data"]["qmpstatus"], hung["data"].get("running-qemu")), (&json!("running"), None));
    let end = reset["task"]["exitstatus"].as_str().unwrap();
    assert!(end.starts_with("VM 102 qmp command 'system_reset' failed - unable to connect"), "{end}");

    proxmox.set("lose-host", None, true);
    let at_other = |path| Call { host: "pve2", ..get(path) };
    let answers =
        proxmox.ask(&[at_other("nodes/pve1/status"), at_other("cluster/status"), at_other("cluster/resources")]);
    assert_eq!((&answers[0]["status"], &answers[0]["reason"]), (&json!(595), &json!("No route to host")));
    assert!(answers[0]["took_ms"].as_u64() > Some(3000), "{}", answers[0]);
    assert_eq!(row(&answers[1]["data"], "node/pve1")["online"], 0);
    let rows = &answers[2]["data"];
    assert_eq!((&row(rows, "node/pve1")["status"], row(rows, "node/pve1").get("cpu")), (&json!("offline"), None));
    assert_eq!(row(rows, "qemu/101")["status"], "running", "what was told last is believed for five minutes");
}

/// A call on a machine of the high-availability manager's is a wish, and its task ends before anything was done.
#[test]
fn a_managed_machine_is_stopped_later_and_by_root() {
    let proxmox = Alone::start("manages", &[]);
    let current = get("nodes/pve2/qemu/401/status/current");
    let answers = proxmox.ask(&[act("nodes/pve2/qemu/401/status/stop"), current.clone()]);
    assert_eq!((&answers[0]["task"]["type"], &answers[0]["task"]["exitstatus"]), (&json!("hastop"), &json!("OK")));
    assert_eq!(answers[1]["data"]["status"], "running");
    let began = Instant::now();
    while proxmox.ask_one(current.clone())["data"]["status"] != "stopped" {
        assert!(began.elapsed() < Duration::from_secs(60), "the manager does nothing");
    }
    let newest =
        proxmox.ask_one(Call { parameters: json!({ "source": "all" }), ..get("nodes/pve2/tasks") })["data"][0].clone();
    assert_eq!((&newest["type"], &newest["user"], newest.get("tokenid")), (&json!("qmstop"), &json!("root@pam"), None));
}

/// Three workers answer in turn, and each knows only what it has seen itself.
#[test]
fn a_workers_first_figure_is_zero() {
    let proxmox = Alone::start("zeros", &[]);
    let cpu = |answer: &Value| answer["data"]["cpu"].as_f64().unwrap();
    let current = get("nodes/pve1/qemu/101/status/current");
    let first = proxmox.ask(&[current.clone(), current.clone(), current.clone()]);
    assert_eq!(first.iter().map(cpu).collect::<Vec<_>>(), [0.0, 0.0, 0.0]);
    let began = Instant::now();
    while cpu(&proxmox.ask_one(current.clone())) == 0.0 {
        assert!(began.elapsed() < Duration::from_secs(30), "it never tells a figure");
    }
}

#[test]
fn go_proxmox_reads_everything_and_changes_a_machine() {
    let proxmox = Alone::start("go", &[]);
    let asked = json!({
        "url": format!("https://{}/api2/json", proxmox.address("pve1")),
        "ca": proxmox.serving["ca"],
        "token": ROOT,
        "secret": proxmox.serving["tokens"][ROOT],
        "host": "pve1",
        "vm": 101,
    });
    let read = given(&mut Command::new(&judges()[0].path), &asked);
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
        assert_eq!(read.pointer(pointer), Some(&expected), "{pointer}: {read:#}");
    }
    assert!(read["node"]["Memory"]["Total"].as_u64() > Some(0), "{:#}", read["node"]);
    assert_eq!(read["machines"].as_array().unwrap().len(), 8);
}

/// The exporter with all its collectors, as a Prometheus would ask it.
#[test]
fn the_exporter_exports_what_it_knows_of() {
    let proxmox = Alone::start("exports", &[]);
    proxmox.set("lock-vm=snapshot", Some(Node::Cp2), true);
    let (config, socket) = (proxmox.folder.join("pve.json"), proxmox.folder.join("socket"));
    let (user, token) = ROOT.split_once('!').unwrap();
    // JSON is YAML.
    let module = json!({ "default": { "user": user, "token_name": token, "verify_ssl": proxmox.serving["ca"],
        "token_value": proxmox.serving["tokens"][ROOT] } });
    std::fs::write(&config, module.to_string()).unwrap();
    let mut command = Command::new("python3");
    command.args(["-m", "pve_exporter", "--collector.pve-api-metrics", "--collector.target-metrics", "--config.file"]);
    command.arg(&config).arg("--web.listen-address").arg(format!("unix:{}", socket.display()));
    let exporter = command.env("PYTHONPATH", &judges()[1].path).stderr(Stdio::null()).spawn().unwrap();
    let _exporter = Exporter(exporter);
    let text = scraped(&socket, &format!("/pve?target={}&cluster=1&node=1", proxmox.address("pve1")));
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
    let own = scraped(&socket, "/metrics");
    assert!(own.contains("pve_request_errors_total{module=\"default\"} 0.0"), "{own}");
}

/// Asked to end, it ends its workers, too.
struct Exporter(Child);

impl Drop for Exporter {
    fn drop(&mut self) {
        let pid = nix::unistd::Pid::from_raw(i32::try_from(self.0.id()).unwrap_or(i32::MAX));
        let _ = nix::sys::signal::kill(pid, nix::sys::signal::Signal::SIGTERM);
        let _ = self.0.wait();
    }
}

/// Waits until the exporter listens, and asks it.
fn scraped(socket: &std::path::Path, path: &str) -> String {
    let began = Instant::now();
    let mut stream = loop {
        match UnixStream::connect(socket) {
            Ok(stream) => break stream,
            Err(error) => assert!(began.elapsed() < Duration::from_secs(60), "the exporter does not listen: {error}"),
        }
        std::thread::sleep(Duration::from_millis(50));
    };
    write!(stream, "GET {path} HTTP/1.0\r\nHost: localhost\r\n\r\n").unwrap();
    let mut text = String::new();
    stream.read_to_string(&mut text).unwrap();
    assert!(text.starts_with("HTTP/1.0 200") || text.starts_with("HTTP/1.1 200"), "{text}");
    text
}

/// What is asked within five seconds is answered; then the connection ends.
#[test]
fn an_idle_connection_is_closed_after_five_seconds() {
    let proxmox = Alone::start("idles", &["--release", "8.3"]);
    let mut roots = rustls::RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(proxmox.serving["ca"].as_str().unwrap()).unwrap()).unwrap();
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let config = rustls::ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
    let config = config.with_root_certificates(roots).with_no_client_auth();
    let name = ServerName::try_from("pve1").unwrap();
    let client = rustls::ClientConnection::new(Arc::new(config), name).unwrap();
    let mut stream = rustls::StreamOwned::new(client, TcpStream::connect(proxmox.address("pve1")).unwrap());
    let secret = proxmox.serving["tokens"][WATCH].as_str().unwrap();
    write!(
        stream,
        "GET /api2/json/version HTTP/1.1\r\nHost: pve1\r\nAuthorization: PVEAPIToken={WATCH}={secret}\r\n\r\n"
    )
    .unwrap();
    let mut answer = Vec::new();
    let began = Instant::now();
    // It ends without a farewell of TLS, as the real one does.
    let _ = stream.read_to_end(&mut answer);
    let answer = String::from_utf8(answer).unwrap();
    assert!(answer.starts_with("HTTP/1.1 200 OK\r\n") && answer.contains(r#""release":"8.3""#), "{answer}");
    let open = began.elapsed();
    assert!((4500..9000).contains(&open.as_millis()), "it was closed after {open:?}");
}
