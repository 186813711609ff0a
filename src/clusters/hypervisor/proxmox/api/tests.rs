//! The client against real answers of Proxmox (`tests/proxmox`), and against loopback servers that fail in every way.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use defib_config::{ProxmoxTokenConfig, ProxmoxTrust};
use defib_engine::observation::TimeoutStage;
use serde_json::Value;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use super::*;
use crate::client::testing::{Authority, LOOPBACK, serving, written};

const SHORT: Duration = Duration::from_millis(500);
const LONG: Duration = Duration::from_secs(30);

fn samples() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/proxmox")
}

pub(crate) fn sample(name: &str) -> Value {
    let text = std::fs::read_to_string(samples().join(name)).unwrap();
    serde_json::from_str(&text).unwrap()
}

/// Reads a sample as the client does.
fn read<T: DeserializeOwned>(name: &str) -> T {
    serde_json::from_value(sample(name)["data"].clone()).unwrap()
}

/// Samples of requests that this client does not send: one value from each, by its place.
const NOT_ASKED: [(&str, &str, &str); 6] = [
    ("7/qemu_101_rrddata.json", "/data/0/time", "1693110660"),
    ("8/qemu_101_rrddata.json", "/data/0/time", "1693110660"),
    ("9/qemu_101_rrddata.json", "/data/2/pressurecpusome", "71.2"),
    ("9/node_rrddata.json", "/data/0/pressurecpusome", "61.5"),
    ("9/ha_status_current.json", "/data/5/crm_state", "\"started\""),
    ("9/ha_resources.json", "/data/2/sid", "\"vm:101\""),
];

/// Takes note of every file that a test has read.
fn seen(names: &[&str], all: &mut BTreeSet<String>) {
    all.extend(names.iter().map(|name| (*name).to_owned()));
}

#[test]
fn every_answer_is_read() {
    let mut all = BTreeSet::new();
    guests_and_hosts(&mut all);
    machines(&mut all);
    tasks_and_the_rest(&mut all);
    for (name, place, value) in NOT_ASKED {
        assert_eq!(sample(name).pointer(place).unwrap().to_string(), value, "{name}");
        seen(&[name], &mut all);
    }
    let pending = sample("9/qemu_101_pending.json");
    assert_eq!(pending["data"][1]["key"], "cpuunits");
    seen(&["9/qemu_101_pending.json"], &mut all);
    let mut missed = Vec::new();
    for version in ["7", "8", "9"] {
        for file in std::fs::read_dir(samples().join(version)).unwrap() {
            let name = format!("{version}/{}", file.unwrap().file_name().to_str().unwrap());
            if !all.contains(&name) && !ERRORS.iter().any(|(error, _)| *error == name) {
                missed.push(name);
            }
        }
    }
    assert!(missed.is_empty(), "{missed:?}");
}

fn guests_and_hosts(all: &mut BTreeSet<String>) {
    for name in ["7/cluster_resources.json", "8/cluster_resources.json"] {
        let Resources { guests, hosts } = read(name);
        let (cp2, template) = (&guests[0], &guests[1]);
        assert_eq!((cp2.id, cp2.host.as_str(), cp2.state.as_str()), (100, "pve2", "running"));
        assert!(cp2.cpu.is_some_and(|cpu| (0.024..0.025).contains(&cpu)) && !cp2.template, "{cp2:?}");
        assert_eq!((template.template, template.cpu, template.memory_used_bytes), (true, None, None));
        assert_eq!((hosts.len(), hosts[1].cpus, hosts[1].cgroup_version), (4, Some(12), Some(2)));
        seen(&[name], all);
    }
    for name in ["7/nodes.json", "8/nodes.json", "9/nodes.json"] {
        let Resources { hosts, .. } = read(name);
        assert!(hosts.iter().any(|host| host.name == "pve1" && host.online), "{name}");
        seen(&[name], all);
    }
    let Resources { guests, .. } = read("9/cluster_resources_vm.json");
    let states: Vec<_> = guests.iter().map(|guest| (guest.id, guest.state.as_str(), guest.name.as_deref())).collect();
    assert_eq!(states[..3], [(101, "paused", Some("cp1")), (102, "stopped", Some("other")), (103, "unknown", None)]);
    assert_eq!((guests[1].lock.as_deref(), guests[4].ha.as_deref()), (Some("backup"), Some("ignored")));
    assert_eq!(read::<Resources>("9/cluster_resources_vm_least_privilege.json").guests.len(), 1);
    let Resources { hosts, .. } = read("9/cluster_resources_node.json");
    assert_eq!((hosts[0].online, hosts[0].cpu, hosts[1].cpu), (false, None, Some(0.37)));
    seen(
        &[
            "9/cluster_resources_vm.json",
            "9/cluster_resources_vm_least_privilege.json",
            "9/cluster_resources_node.json",
        ],
        all,
    );
    for (name, members, offline) in
        [("7/cluster_status.json", 4, 0), ("8/cluster_status.json", 4, 0), ("9/cluster_status.json", 2, 1)]
    {
        let cluster: Cluster = read(name);
        assert_eq!(
            (cluster.name.as_deref(), cluster.quorate, cluster.members.len()),
            (Some("lab"), Some(true), members)
        );
        assert_eq!(cluster.members.iter().filter(|member| !member.online).count(), offline, "{name}");
        let local: Vec<_> = cluster.members.iter().filter(|member| member.local).collect();
        assert_eq!((local.len(), local[0].address), (1, "192.0.2.11".parse().ok()));
        seen(&[name], all);
    }
    for (name, threads, load, cpu) in [
        ("7/node_status.json", 8, 0.0, true),
        ("9/node_status.json", 2, 7.29, false),
        ("9/node_status_first_of_worker.json", 2, 7.29, false),
    ] {
        let host: HostStatus = read(name);
        assert_eq!(
            (host.cpus, host.load, host.cpu.is_some(), host.wait),
            (Some(threads), Some(load), cpu, None),
            "{name}"
        );
        assert_eq!((host.swap_used_bytes, host.memory_shared_bytes), (Some(0), Some(0)), "these are truly none");
        assert!(host.memory_used_bytes < host.memory_bytes);
        seen(&[name], all);
    }
}

fn machines(all: &mut BTreeSet<String>) {
    for (name, state, answers) in [
        ("7/qemu_101_status_current_running.json", "running", Some(true)),
        ("8/qemu_101_status_current_running.json", "running", Some(true)),
        ("9/qemu_101_status_current_full.json", "running", Some(true)),
        ("9/qemu_101_status_current_paused.json", "paused", Some(true)),
        ("9/qemu_101_status_current_prelaunch.json", "prelaunch", Some(true)),
        ("9/qemu_101_status_current_qemu_hung.json", "running", Some(false)),
        // Debian's QEMU reports nothing about itself, like one that hangs.
        ("9/qemu_101_status_current_running.json", "running", Some(false)),
        ("9/qemu_101_status_current_fresh_worker.json", "running", Some(false)),
        ("9/qemu_101_status_current_stopped_ha.json", "stopped", None),
        ("9/qemu_103_status_current_ha_null.json", "stopped", None),
        ("9/qemu_104_status_current_template.json", "stopped", None),
    ] {
        let vm: VmStatus = read(name);
        assert_eq!((vm.state.as_str(), vm.answers), (state, answers), "{name}");
        seen(&[name], all);
    }
    let vm = |name: &str| read::<VmStatus>(&format!("9/{name}.json"));
    let full = vm("qemu_101_status_current_full");
    assert_eq!((full.cpu, full.pressure_cpu_percent, full.pressure_io_percent), (Some(0.48), Some(71.2), None));
    assert_eq!((full.memory_bytes, full.memory_left_bytes), (Some(8_589_934_592), Some(8_589_934_592)));
    assert_eq!(vm("qemu_101_status_current_fresh_worker").cpu, None, "0 is not idle");
    let managed = |vm: VmStatus| (vm.ha_managed, vm.ha);
    assert_eq!(managed(vm("qemu_101_status_current_stopped_ha")), (true, Some("started".to_owned())));
    assert_eq!(vm("qemu_103_status_current_ha_null").lock.as_deref(), Some("backup"));
    assert_eq!(managed(vm("qemu_103_status_current_ha_null")), (true, None));
    assert_eq!(managed(full), (false, None));
    assert!(vm("qemu_104_status_current_template").template);
    for (name, cpu_units, balloon) in
        [("8/qemu_101_config.json", 1_024, Some(8 << 30)), ("9/qemu_101_config.json", 100, None)]
    {
        let config: VmConfig = read(name);
        assert_eq!(config.uuid.as_deref(), Some("00000000-0000-4000-8000-000000000101"));
        assert_eq!((config.cpu_units, config.cpu_limit, config.starts_with_host), (Some(cpu_units), None, Some(true)));
        assert_eq!(config.memory_least_bytes, balloon);
        assert_eq!(
            (config.digest.map(|digest| digest.len()), config.macs),
            (Some(40), vec!["02:00:00:00:01:01".to_owned()])
        );
        seen(&[name], all);
    }
}

fn tasks_and_the_rest(all: &mut BTreeSet<String>) {
    for (name, done, end) in [
        ("7/task_status_running.json", None, ""),
        ("8/task_status_running.json", None, ""),
        ("7/task_status_completed.json", Some(true), "OK"),
        ("8/task_status_completed.json", Some(true), "OK"),
        ("7/task_status_failed.json", Some(false), "some error occurred"),
        ("8/task_status_failed.json", Some(false), "some error occurred"),
        ("9/task_status_locked.json", Some(false), "VM is locked (backup)"),
        ("9/task_status_already_running.json", Some(false), "VM 101 already running"),
        ("9/task_status_qemu_hung.json", Some(false), "VM 101 qmp command 'system_reset' failed - unable to connect"),
    ] {
        let task: Task = read(name);
        assert_eq!(task.is_done(), done, "{name}");
        assert!(task.end.unwrap_or_default().starts_with(end), "{name}");
        seen(&[name], all);
    }
    let wire::Tasks(tasks) = read("9/tasks_all.json");
    let done: Vec<_> = tasks.iter().map(|task| (task.upid.kind.as_str(), task.is_done() == Some(true))).collect();
    assert_eq!(done, [("qmreset", false), ("qmresume", true), ("qmresume", false), ("qmresume", true)]);
    assert_eq!((tasks[0].upid.guest, tasks[0].upid.user.as_str()), (Some(101), "root@pam!all"));
    assert_eq!(read::<String>("8/qemu_100_reset_answer.json").parse::<Upid>().unwrap().kind, "qmreset");
    for (name, release) in [("7/version.json", "7.4"), ("8/version.json", "8.4"), ("9/version.json", "9.2")] {
        assert_eq!(read::<Version>(name).release, release);
        seen(&[name], all);
    }
    let rights: Rights = read("9/access_permissions_least.json");
    assert_eq!((rights.lacks(ACT, "/vms/101"), rights.lacks(WATCH, "/")), (vec![], WATCH.privileges.to_vec()));
    // The body of a refusal before PVE 8.4. The reason is in the status line.
    assert_eq!(sample("7/node_status_unknown_node_500.json").to_string(), r#"{"data":null}"#);
    seen(
        &[
            "9/tasks_all.json",
            "8/qemu_100_reset_answer.json",
            "9/access_permissions_least.json",
            "7/node_status_unknown_node_500.json",
        ],
        all,
    );
}

/// Each refusal, and defib's text for it.
const ERRORS: [(&str, &str); 11] = [
    ("9/error_401_bad_token.json", "status 401: Authentication failed!"),
    ("9/error_401_no_token.json", "status 401: No ticket"),
    ("9/error_403.json", "status 403: Permission check failed (/vms/102, VM.PowerMgmt)"),
    (
        "9/error_400_parameter.json",
        "status 400: Parameter verification failed. cpuunits: value must have a minimum value of 1",
    ),
    ("9/error_500_locked.json", "status 500: VM is locked (backup)"),
    ("8/error_500_locked_before_8_4.json", "status 500: VM is locked (backup)"),
    ("9/error_500_digest.json", "status 500: checksum mismatch (file change by other user?)"),
    ("9/error_500_gone_from_host.json", "Configuration file 'nodes/pve1/qemu-server/105.conf' does not exist"),
    ("9/error_500_not_running.json", "status 500: VM 101 not running"),
    ("9/error_501_unknown_call.json", "status 501: Method 'GET /nope' not implemented"),
    ("9/error_595_host_down.json", "status 595: No route to host"),
];

/// A refusal as Proxmox sends it: it closes the connection afterwards, and an empty body has no length.
pub(crate) fn refusal(name: &str) -> String {
    let (line, body) = (sample(name)["status_line"].as_str().unwrap().to_owned(), sample(name)["body"].clone());
    let body = if body.is_null() { String::new() } else { body.to_string() };
    let length = if body.is_empty() { String::new() } else { format!("Content-Length: {}\r\n", body.len()) };
    format!("HTTP/1.1 {line}\r\nConnection: close\r\n{length}\r\n{body}")
}

pub(crate) fn well(data: &str) -> String {
    let body = format!("{{\"data\":{data}}}");
    format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{body}", body.len())
}

#[tokio::test]
async fn every_refusal_is_told_in_its_own_words_and_no_other_endpoint_is_asked() {
    let mut asked = JoinSet::new();
    for (name, expected) in ERRORS {
        asked.spawn(async move {
            let answer = refusal(name);
            let (pve, other) = (Pve::new(move |_| Some(answer.clone())).await, Pve::new(|_| None).await);
            let trouble = Proxmox::new(&pve.and(&other)).version(soon()).await.unwrap_err();
            assert!(trouble.to_string().contains(expected), "{name}: {trouble}");
            let unknown = matches!(trouble, Trouble::Unknown(UnknownCause::Unauthorized(_)));
            assert_eq!(unknown, name.contains("_401_") || name.contains("_403"), "{name}: {trouble:?}");
            assert_eq!((pve.asked().len(), other.asked().is_empty()), (1, !name.contains("_595_")), "{name}");
        });
    }
    asked.join_all().await;
}

#[tokio::test]
async fn a_machine_that_moved_is_not_there_and_a_reason_may_have_any_letter() {
    let answer = refusal("9/error_500_gone_from_host.json");
    let pve = Pve::new(move |_| Some(answer.clone())).await;
    let vm = Vm { host: "pve1", id: 105 };
    assert_eq!(pve.client().vm(vm, soon()).await, Ok(None), "it moved");
    // Text with letters outside ASCII does not get through the status line.
    let body = r#"{"data":null,"message":"gerät fehlt\n"}"#;
    let answer = format!("HTTP/1.1 500 gerät fehlt\r\nContent-Length: {}\r\n\r\n{body}", body.len());
    let pve = Pve::new(move |_| Some(answer.clone())).await;
    assert!(pve.client().version(soon()).await.unwrap_err().to_string().contains("gerät fehlt"));
}

/// Proxmox delays its answer to a wrong token by this time.
const PUNISHED_FOR: Duration = Duration::from_secs(3);

fn soon() -> AwakeInstant {
    AwakeInstant::now() + LONG
}

/// A Proxmox on the loopback. A function answers each request; for None the connection is closed.
pub(crate) struct Pve {
    authority: Authority,
    folder: TempDir,
    address: SocketAddr,
    /// The first line of each request, and its form.
    asked: Arc<Mutex<Vec<String>>>,
}

impl Pve {
    pub(crate) async fn new(answer: impl Fn(&str) -> Option<String> + Send + Sync + 'static) -> Pve {
        Pve::on(LOOPBACK, answer).await
    }

    async fn on(at: IpAddr, answer: impl Fn(&str) -> Option<String> + Send + Sync + 'static) -> Pve {
        let authority = Authority::new();
        let pair = authority.issue(at, 2100);
        Pve::showing(at, &pair, authority, answer).await
    }

    async fn showing(
        at: IpAddr,
        pair: &(String, String),
        authority: Authority,
        answer: impl Fn(&str) -> Option<String> + Send + Sync + 'static,
    ) -> Pve {
        let asked = Arc::new(Mutex::new(Vec::new()));
        let listener = TcpListener::bind((at, defib_harness::reserve_port())).await.unwrap();
        let address = listener.local_addr().unwrap();
        tokio::spawn(serve(listener, serving(pair), Arc::new(answer), Arc::clone(&asked)));
        Pve { authority, folder: tempfile::tempdir().unwrap(), address, asked }
    }

    fn config(&self) -> config::ProxmoxConfig {
        let secret_file = written(self.folder.path(), "secret", "11111111-2222-3333-4444-555555555555\n");
        let token = |id: &str| ProxmoxTokenConfig { id: id.to_owned(), secret_file: secret_file.clone() };
        config::ProxmoxConfig {
            endpoints: vec![at(self.address)],
            read_token: token("defib@pve!watch"),
            write_token: Some(token("defib@pve!act")),
            trust: ProxmoxTrust::Ca(written(self.folder.path(), "ca.pem", &self.authority.pem)),
        }
    }

    /// The configuration with another host of the same cluster.
    fn and(&self, other: &Pve) -> config::ProxmoxConfig {
        let authorities = self.authority.pem.clone() + &other.authority.pem;
        config::ProxmoxConfig {
            endpoints: vec![at(self.address), at(other.address)],
            trust: ProxmoxTrust::Ca(written(self.folder.path(), "both.pem", &authorities)),
            ..self.config()
        }
    }

    pub(crate) fn client(&self) -> Proxmox {
        Proxmox::new(&self.config())
    }

    pub(crate) fn asked(&self) -> Vec<String> {
        self.asked.lock().unwrap().clone()
    }
}

fn at(address: SocketAddr) -> config::ProxmoxEndpoint {
    config::ProxmoxEndpoint { host: address.ip().to_string(), port: address.port() }
}

/// The answer to the first line of a request and its form. None: the connection is closed. Empty: it stays open.
type Answers = dyn Fn(&str) -> Option<String> + Send + Sync;

async fn serve(listener: TcpListener, acceptor: TlsAcceptor, answer: Arc<Answers>, asked: Arc<Mutex<Vec<String>>>) {
    while let Ok((stream, _)) = listener.accept().await {
        let (acceptor, answer, asked) = (acceptor.clone(), Arc::clone(&answer), Arc::clone(&asked));
        tokio::spawn(async move {
            let Ok(mut stream) = acceptor.accept(stream).await else { return };
            let Some(request) = request(&mut stream).await else { return };
            asked.lock().unwrap().push(request.clone());
            if let Some(answer) = answer(&request) {
                if answer.is_empty() {
                    return std::future::pending().await;
                }
                if answer.starts_with("HTTP/1.1 401") {
                    tokio::time::sleep(PUNISHED_FOR).await;
                }
                let _ = stream.write_all(answer.as_bytes()).await;
                let _ = stream.flush().await;
            }
            // Proxmox closes like this: TCP ends without an end of TLS.
        });
    }
}

/// The first line of a request and its form, if the request has the token.
async fn request(stream: &mut TlsStream<TcpStream>) -> Option<String> {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(stream.read_u8().await.ok()?);
    }
    let head = String::from_utf8(head).ok()?;
    assert!(
        head.contains("PVEAPIToken=defib@pve!") && head.contains("=11111111-2222-3333-4444-555555555555\r\n"),
        "{head}"
    );
    let length = head.lines().find_map(|line| line.to_lowercase().strip_prefix("content-length: ")?.parse().ok());
    let mut form = vec![0; length.unwrap_or(0)];
    stream.read_exact(&mut form).await.ok()?;
    let line = head.lines().next()?.trim_end_matches(" HTTP/1.1").replace("/api2/json/", "");
    Some(format!("{line} {}", String::from_utf8(form).ok()?).trim_end().to_owned())
}

#[tokio::test]
async fn a_hostile_server_costs_a_deadline_and_bounded_bytes() {
    let failure = async |answer: fn() -> Option<String>| {
        let pve = Pve::new(move |_| answer()).await;
        let trouble = pve.client().resources(soon()).await.unwrap_err();
        (trouble, pve.asked().len())
    };
    let (closed, asked) = failure(|| None).await;
    assert_eq!((closed, asked), (Trouble::Failed(ProbeFailure::Reset), 2), "asked again over a fresh connection, once");
    let (large, _) = failure(|| Some(well(&format!("[\"{}\"]", "x".repeat(16 * 1024 * 1024))))).await;
    assert_eq!(large, Trouble::Failed(ProbeFailure::TooLarge));
    let (empty, _) = failure(|| Some(well(&format!("[{}{{}}]", "{},".repeat(100_000))))).await;
    assert!(empty.to_string().contains("more than 32768 rows"), "{empty}");
    for garbage in [|| Some("SSH-2.0-OpenSSH_9.2\r\n\r\n".to_owned()), || Some(well("7")), || Some(well("[{]"))] {
        let (trouble, _) = failure(garbage).await;
        assert!(matches!(trouble, Trouble::Failed(ProbeFailure::Malformed(_))), "{trouble:?}");
    }

    let hangs = Pve::new(|_| Some(String::new())).await;
    let trouble = hangs.client().version(AwakeInstant::now() + SHORT).await.unwrap_err();
    assert_eq!(trouble, Trouble::Failed(ProbeFailure::Timeout(TimeoutStage::Response)));
    // It takes connections, and does not answer.
    let silent = TcpListener::bind((LOOPBACK, 0)).await.unwrap();
    let pve = Pve::new(|_| None).await;
    let config = config::ProxmoxConfig { endpoints: vec![at(silent.local_addr().unwrap())], ..pve.config() };
    let trouble = Proxmox::new(&config).version(AwakeInstant::now() + SHORT).await.unwrap_err();
    assert_eq!(trouble, Trouble::Failed(ProbeFailure::Timeout(TimeoutStage::Handshake)));
}

#[tokio::test]
async fn ten_thousand_guests_fit() {
    let row = sample("9/cluster_resources_vm.json")["data"][0].to_string();
    let rows = well(&format!("[{}{row}]", format!("{row},").repeat(9_999)));
    let pve = Pve::new(move |_| Some(rows.clone())).await;
    assert_eq!(pve.client().resources(soon()).await.unwrap().guests.len(), 10_000);
}

#[tokio::test]
async fn only_a_certificate_that_is_trusted_is_told_the_token() {
    let authority = Authority::new();
    let pair = authority.issue(LOOPBACK, 2100);
    let pve = Pve::showing(LOOPBACK, &pair, authority, |_| Some(well(r#"{"release":"9.2"}"#))).await;
    let stranger = Authority::new();
    let version = async |trust| Proxmox::new(&config::ProxmoxConfig { trust, ..pve.config() }).version(soon()).await;
    let unknown = version(ProxmoxTrust::Ca(written(pve.folder.path(), "other.pem", &stranger.pem))).await.unwrap_err();
    assert!(unknown.to_string().contains("unknown CA"), "{unknown}");

    // The reported fingerprint is the one for the configuration.
    let unlisted = version(ProxmoxTrust::Fingerprints(vec![[7; 32]])).await.unwrap_err().to_string();
    let (_, shown) = unlisted.rsplit_once(' ').unwrap();
    let bytes: Vec<u8> = shown.split(':').map(|pair| u8::from_str_radix(pair, 16).unwrap()).collect();
    assert_eq!(pve.asked(), [""; 0], "neither was asked");
    let listed = ProxmoxTrust::Fingerprints(vec![[7; 32], bytes.try_into().unwrap()]);
    assert_eq!(version(listed.clone()).await.unwrap().release, "9.2");

    // A server with a listed certificate must have its key.
    let (_, other_key) = stranger.issue(LOOPBACK, 2100);
    let impostor = Pve::showing(LOOPBACK, &(pair.0, other_key), stranger, |_| Some(well("{}"))).await;
    let trust = config::ProxmoxConfig { trust: listed, ..impostor.config() };
    let trouble = Proxmox::new(&trust).version(soon()).await.unwrap_err();
    assert!(matches!(trouble, Trouble::Failed(ProbeFailure::Tls { .. })), "{trouble:?}");
    assert_eq!(impostor.asked(), [""; 0]);
}

#[tokio::test]
async fn the_next_endpoint_is_asked_where_one_is_silent_and_the_good_one_first_from_then_on() {
    let closed = defib_harness::reserve_address();
    let silence = refusal("9/error_595_host_down.json");
    let cut_off = Pve::new(move |_| Some(silence.clone())).await;
    let good = Pve::new(|_| Some(well(r#"{"release":"9.2"}"#))).await;
    let mut config = cut_off.and(&good);
    config.endpoints.insert(0, at(closed));
    let client = Proxmox::new(&config);
    assert_eq!(client.version(soon()).await.unwrap().release, "9.2");
    assert_eq!((cut_off.asked().len(), good.asked().len()), (1, 1));
    client.version(soon()).await.unwrap();
    assert_eq!((cut_off.asked().len(), good.asked().len()), (1, 2));
    config.endpoints.pop();
    let trouble = Proxmox::new(&config).host("pve2", soon()).await.unwrap_err();
    assert!(trouble.to_string().contains("595: No route to host"), "a peer's word counts: {trouble}");
}

#[tokio::test]
async fn a_host_is_asked_by_its_ipv6_address() {
    let pve = Pve::on(IpAddr::from(Ipv6Addr::LOCALHOST), |_| Some(well(r#"{"release":"9.2"}"#))).await;
    assert_eq!(pve.client().version(soon()).await.unwrap().release, "9.2");
}

#[tokio::test]
async fn whoever_is_the_host_in_question_is_asked_last() {
    let members = |local: &str| {
        let member = |name: &str| {
            format!(r#"{{"type":"node","name":"{name}","online":1,"local":{}}}"#, i32::from(name == local))
        };
        well(&format!("[{},{}]", member("pve1"), member("pve2")))
    };
    let one = Pve::new(move |_| Some(members("pve1"))).await;
    let other = Pve::new(|_| Some(well("{}"))).await;
    let client = Proxmox::new(&one.and(&other));
    // The endpoint reports which host it is.
    assert_eq!(client.cluster(soon()).await.unwrap().members.len(), 2);
    client.host("pve1", soon()).await.unwrap();
    assert_eq!((one.asked().len(), other.asked()), (1, vec!["GET nodes/pve1/status".to_owned()]));
    client.vm(Vm { host: "pve2", id: 101 }, soon()).await.unwrap();
    assert_eq!(other.asked()[1], "GET nodes/pve2/qemu/101/status/current", "the last good one goes on");
}

#[tokio::test]
async fn whoever_was_silent_a_moment_ago_is_asked_last_of_all() {
    let closed = defib_harness::reserve_address();
    let member = r#"[{"type":"node","name":"pve1","online":1,"local":1}]"#;
    let good = Pve::new(move |_| Some(well(member))).await;
    let mut config = good.config();
    config.endpoints.push(at(closed));
    let client = Proxmox::new(&config);
    client.cluster(soon()).await.unwrap();
    let first = || client.in_turn(Some("pve1"))[0].0;
    assert_eq!(first(), 1, "another than the host itself");
    drop(client.host("pve1", soon()).await);
    assert_eq!(first(), 0, "the other one is dead");
}

#[tokio::test]
async fn a_name_that_is_not_found_is_our_own_side() {
    let pve = Pve::new(|_| None).await;
    let endpoints = vec![config::ProxmoxEndpoint { host: "no-such-host.invalid".to_owned(), port: 8_006 }];
    let trouble = Proxmox::new(&config::ProxmoxConfig { endpoints, ..pve.config() }).version(soon()).await.unwrap_err();
    let Trouble::Unknown(UnknownCause::LocalError(why)) = trouble else { panic!("{trouble:?}") };
    assert!(why.contains("no-such-host.invalid is not found"), "{why}");
}

#[tokio::test]
async fn a_secret_that_changed_is_used_and_one_that_is_missing_named() {
    let pve = Pve::new(|_| None).await;
    let token = pve.config().read_token;
    let said = authorization(&token).unwrap();
    assert!(said.is_sensitive() && said == "PVEAPIToken=defib@pve!watch=11111111-2222-3333-4444-555555555555");
    std::fs::write(&token.secret_file, "99999999-2222-3333-4444-555555555555").unwrap();
    assert_ne!(authorization(&token).unwrap(), said);
    std::fs::write(&token.secret_file, "two words").unwrap();
    assert!(matches!(authorization(&token), Err(TokenError::NoSecret)));
    std::fs::write(&token.secret_file, "\n").unwrap();
    assert!(matches!(authorization(&token), Err(TokenError::File(_))));
}

const MACHINE: Vm<'_> = Vm { host: "pve1", id: 101 };
const UPID: &str = "UPID:pve1:000046C5:0002BBA8:6B0EEAB9:qmreset:101:defib@pve!act:";
const OLD: &str = "UPID:pve1:00000001:0002BBA8:6B0EEAB0:qmreset:101:defib@pve!act:";

/// Answers each request with the first entry whose beginning fits. If none fits, or the answer is empty, it closes the
/// connection.
async fn scripted(script: &'static [(&'static str, String)]) -> Pve {
    Pve::new(move |request| {
        let answer = script.iter().find(|(begins, _)| request.starts_with(begins));
        answer.map(|(_, answer)| answer.clone()).filter(|answer| !answer.is_empty())
    })
    .await
}

/// The same for the life of the process.
fn script(script: Vec<(&'static str, String)>) -> &'static [(&'static str, String)] {
    script.leak()
}

async fn give(pve: &Pve, order: Order<'_>, within: Duration) -> Result<Ended, OrderError> {
    pve.client().order(MACHINE, order, tokio::time::Instant::now() + LONG, within).await
}

fn posts(pve: &Pve) -> usize {
    pve.asked().iter().filter(|request| !request.starts_with("GET")).count()
}

fn task(upid: &str, status: &str, end: &str) -> String {
    well(&format!(r#"{{"upid":"{upid}","status":"{status}","exitstatus":"{end}"}}"#))
}

#[tokio::test]
async fn an_order_ends_as_its_task_does() {
    let refused = "VM is locked (backup)";
    let hung =
        "VM 101 qmp command 'system_reset' failed - unable to connect to VM 101 qmp socket - timeout after 51 retries";
    for (end, expected) in [
        ("OK", "Ok(Done)"),
        ("WARNINGS: 1", "Ok(Done)"),
        (refused, "Err(Refused("),
        (hung, "Err(Refused("),
        ("VM 101 qmp command 'system_reset' failed - got timeout", "Err(Unanswered("),
        ("interrupted by signal", "Err(Unanswered("),
    ] {
        let pve = scripted(script(vec![
            ("GET nodes/pve1/tasks?source=all&vmid=101", well("[]")),
            ("POST nodes/pve1/qemu/101/status/reset", well(&format!("\"{UPID}\""))),
            ("GET nodes/pve1/tasks/UPID:pve1:", task(UPID, "stopped", end)),
        ]));
        let pve = pve.await;
        let ended = format!("{:?}", give(&pve, Order::Reset, LONG).await);
        assert!(ended.starts_with(expected), "{end}: {ended}");
        assert_eq!(posts(&pve), 1);
    }
    let queued = UPID.replace("qmreset", "hastart");
    let pve = scripted(script(vec![
        ("GET nodes/pve1/tasks?", well("[]")),
        ("POST nodes/pve1/qemu/101/status/start", well(&format!("\"{queued}\""))),
        ("GET nodes/pve1/tasks/", task(&queued, "stopped", "OK")),
    ]));
    assert!(matches!(give(&pve.await, Order::Start, LONG).await, Ok(Ended::Queued)));
    let pve = scripted(script(vec![
        ("GET nodes/pve1/tasks?", well("[]")),
        ("POST", refusal("9/error_500_not_running.json")),
    ]));
    let refused = give(&pve.await, Order::Resume, LONG).await.unwrap_err().to_string();
    assert!(refused.starts_with("refused: ") && refused.ends_with("VM 101 not running"), "{refused}");
}

#[tokio::test]
async fn an_order_whose_answer_is_lost_is_looked_for_and_never_sent_again() {
    // The earlier task does not count, nor does the task of another user.
    let others =
        format!(r#"{{"upid":"{OLD}","status":"OK","endtime":1}},{{"upid":"{}"}}"#, UPID.replace("!act", "!all"));
    for (new, expected) in [(format!(r#",{{"upid":"{UPID}"}}"#), "Ok(Done)"), (String::new(), "Err(Unanswered(")] {
        let (before, after) = (well(&format!("[{others}]")), well(&format!("[{others}{new}]")));
        let posted = std::sync::atomic::AtomicBool::new(false);
        let pve = Pve::new(move |request| match request {
            request if request.starts_with("POST") => {
                posted.store(true, Ordering::SeqCst);
                None
            }
            request if request.contains("/status") => Some(task(UPID, "stopped", "OK")),
            _ => Some(if posted.load(Ordering::SeqCst) { after.clone() } else { before.clone() }),
        });
        let pve = pve.await;
        let within = if new.is_empty() { SHORT * 4 } else { LONG };
        let ended = format!("{:?}", give(&pve, Order::Reset, within).await);
        assert!(ended.starts_with(expected), "{ended}");
        assert_eq!(posts(&pve), 1, "{:?}", pve.asked());
    }
}

#[tokio::test]
async fn a_share_is_changed_in_the_configuration_that_was_read() {
    let order = Order::Share { cpu_units: 1_024, digest: "fa0d" };
    let pve = scripted(script(vec![("PUT", well("null"))])).await;
    assert!(matches!(give(&pve, order, LONG).await, Ok(Ended::Done)));
    assert_eq!(pve.asked(), ["PUT nodes/pve1/qemu/101/config cpuunits=1024&digest=fa0d"]);
    let pve = scripted(script(vec![("PUT", refusal("9/error_500_digest.json"))])).await;
    assert!(matches!(give(&pve, order, LONG).await, Err(OrderError::Refused(_))));
    // The answer is lost: the configuration shows the result.
    for (units, expected) in [(1_024, "Ok(Done)"), (100, "Err(Unanswered(")] {
        let config = well(&format!(r#"{{"cpuunits":"{units}"}}"#));
        let pve = scripted(script(vec![("PUT", String::new()), ("GET nodes/pve1/qemu/101/config", config)])).await;
        let ended = format!("{:?}", give(&pve, order, SHORT * 4).await);
        assert!(ended.starts_with(expected) && posts(&pve) == 1, "{ended}");
    }
}

#[tokio::test]
async fn nothing_is_sent_without_a_permission_or_a_token_that_may_act() {
    let pve = scripted(script(vec![("PUT", well("null"))])).await;
    let order = Order::Share { cpu_units: 1_024, digest: "fa0d" };
    let late = pve.client().order(MACHINE, order, tokio::time::Instant::now(), LONG).await;
    assert!(matches!(late, Err(OrderError::NotSent(_))), "{late:?}");
    let client = Proxmox::new(&config::ProxmoxConfig { write_token: None, ..pve.config() });
    let nobody = client.order(MACHINE, order, tokio::time::Instant::now() + LONG, LONG).await.unwrap_err();
    assert!(nobody.to_string().contains("no token that may act"), "{nobody}");
    assert_eq!(pve.asked(), [""; 0]);
}
