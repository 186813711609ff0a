//! Tests the client against real Proxmox responses (`tests/proxmox`) and against loopback servers that fail in various
//! ways. The samples are in one directory per major Proxmox version (`7`, `8`, `9`).

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use defib_config::{ProxmoxCertificateTrust, ProxmoxTokenConfig};
use defib_engine::observation::TimeoutStage;
use defib_transport::testing::{LOOPBACK, TestCa, tls_acceptor, write_file};
use serde_json::Value;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use super::*;

const SHORT_TIMEOUT: Duration = Duration::from_millis(500);
const LONG_TIMEOUT: Duration = Duration::from_secs(30);
const CERTIFICATE_EXPIRY_YEAR: i32 = 2100;

fn samples_dir() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/proxmox")
}

pub(crate) fn load_sample_response(name: &str) -> Value {
    let text = std::fs::read_to_string(samples_dir().join(name)).unwrap();
    serde_json::from_str(&text).unwrap()
}

/// Reads a sample as the client does.
fn parse_sample<T: DeserializeOwned>(name: &str) -> T {
    serde_json::from_value(load_sample_response(name)["data"].clone()).unwrap()
}

/// Samples of requests that this client does not send, each with a JSON pointer and its expected value.
const UNUSED_SAMPLES: [(&str, &str, &str); 6] = [
    ("7/qemu_101_rrddata.json", "/data/0/time", "1693110660"),
    ("8/qemu_101_rrddata.json", "/data/0/time", "1693110660"),
    ("9/qemu_101_rrddata.json", "/data/2/pressurecpusome", "71.2"),
    ("9/node_rrddata.json", "/data/0/pressurecpusome", "61.5"),
    ("9/ha_status_current.json", "/data/5/crm_state", "\"started\""),
    ("9/ha_resources.json", "/data/2/sid", "\"vm:101\""),
];

/// Records that a test has read these sample files.
fn mark_covered(names: &[&str], covered: &mut BTreeSet<String>) {
    covered.extend(names.iter().map(|name| (*name).to_owned()));
}

#[test]
fn parses_every_sample() {
    let mut covered = BTreeSet::new();
    check_guests_and_hosts(&mut covered);
    check_vms(&mut covered);
    check_tasks_and_others(&mut covered);
    for (name, pointer, value) in UNUSED_SAMPLES {
        assert_eq!(load_sample_response(name).pointer(pointer).unwrap().to_string(), value, "{name}");
        mark_covered(&[name], &mut covered);
    }
    let pending = load_sample_response("9/qemu_101_pending.json");
    assert_eq!(pending["data"][1]["key"], "cpuunits");
    mark_covered(&["9/qemu_101_pending.json"], &mut covered);
    let mut missed = Vec::new();
    for version in ["7", "8", "9"] {
        for file in std::fs::read_dir(samples_dir().join(version)).unwrap() {
            let name = format!("{version}/{}", file.unwrap().file_name().to_str().unwrap());
            if !covered.contains(&name) && !ERROR_SAMPLES.iter().any(|(error, _)| *error == name) {
                missed.push(name);
            }
        }
    }
    assert!(missed.is_empty(), "{missed:?}");
}

fn check_guests_and_hosts(covered: &mut BTreeSet<String>) {
    for name in ["7/cluster_resources.json", "8/cluster_resources.json"] {
        let ProxmoxResources { guests, hosts } = parse_sample(name);
        let cp2 = &guests[0];
        let template = &guests[1];
        assert_eq!((cp2.id, cp2.host.as_str(), cp2.state.as_str()), (100, "pve2", "running"));
        assert!(cp2.cpu_utilization.is_some_and(|cpu| (0.024..0.025).contains(&cpu)) && !cp2.is_template, "{cp2:?}");
        assert_eq!((template.is_template, template.cpu_utilization, template.memory_used_bytes), (true, None, None));
        assert_eq!((hosts.len(), hosts[1].cpu_count, hosts[1].cgroup_version), (4, Some(12), Some(2)));
        mark_covered(&[name], covered);
    }
    for name in ["7/nodes.json", "8/nodes.json", "9/nodes.json"] {
        let ProxmoxResources { hosts, .. } = parse_sample(name);
        assert!(hosts.iter().any(|host| host.name == "pve1" && host.is_online), "{name}");
        mark_covered(&[name], covered);
    }
    let ProxmoxResources { guests, .. } = parse_sample("9/cluster_resources_vm.json");
    let states: Vec<_> = guests.iter().map(|guest| (guest.id, guest.state.as_str(), guest.name.as_deref())).collect();
    assert_eq!(states[..3], [(101, "paused", Some("cp1")), (102, "stopped", Some("other")), (103, "unknown", None)]);
    assert_eq!((guests[1].config_lock.as_deref(), guests[4].ha_state.as_deref()), (Some("backup"), Some("ignored")));
    assert_eq!(parse_sample::<ProxmoxResources>("9/cluster_resources_vm_least_privilege.json").guests.len(), 1);
    let ProxmoxResources { hosts, .. } = parse_sample("9/cluster_resources_node.json");
    assert_eq!((hosts[0].is_online, hosts[0].cpu_utilization, hosts[1].cpu_utilization), (false, None, Some(0.37)));
    mark_covered(
        &[
            "9/cluster_resources_vm.json",
            "9/cluster_resources_vm_least_privilege.json",
            "9/cluster_resources_node.json",
        ],
        covered,
    );
    for (name, members, offline) in
        [("7/cluster_status.json", 4, 0), ("8/cluster_status.json", 4, 0), ("9/cluster_status.json", 2, 1)]
    {
        let cluster: ProxmoxClusterStatus = parse_sample(name);
        assert_eq!(
            (cluster.name.as_deref(), cluster.has_quorum, cluster.members.len()),
            (Some("lab"), Some(true), members)
        );
        assert_eq!(cluster.members.iter().filter(|member| !member.is_online).count(), offline, "{name}");
        let local: Vec<_> = cluster.members.iter().filter(|member| member.is_queried_host).collect();
        assert_eq!((local.len(), local[0].address), (1, "192.0.2.11".parse().ok()));
        mark_covered(&[name], covered);
    }
    for (name, threads, load, has_cpu_utilization) in [
        ("7/node_status.json", 8, 0.0, true),
        ("9/node_status.json", 2, 7.29, false),
        ("9/node_status_first_of_worker.json", 2, 7.29, false),
    ] {
        let host: ProxmoxHostStatus = parse_sample(name);
        assert_eq!(
            (host.cpu_count, host.load_average_1m, host.cpu_utilization.is_some(), host.iowait_fraction),
            (Some(threads), Some(load), has_cpu_utilization, None),
            "{name}"
        );
        assert_eq!((host.swap_used_bytes, host.ksm_shared_bytes), (Some(0), Some(0)), "zero is a measured value here");
        assert!(host.memory_used_bytes < host.memory_total_bytes);
        mark_covered(&[name], covered);
    }
}

fn check_vms(covered: &mut BTreeSet<String>) {
    for (name, state, responds) in [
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
        let vm: ProxmoxVmStatus = parse_sample(name);
        assert_eq!((vm.state.as_str(), vm.is_qemu_responding), (state, responds), "{name}");
        mark_covered(&[name], covered);
    }
    let vm = |name: &str| parse_sample::<ProxmoxVmStatus>(&format!("9/{name}.json"));
    let full = vm("qemu_101_status_current_full");
    assert_eq!(
        (full.cpu_utilization, full.pressure_cpu_percent, full.pressure_io_percent),
        (Some(0.48), Some(71.2), None)
    );
    assert_eq!((full.memory_total_bytes, full.balloon_actual_bytes), (Some(8_589_934_592), Some(8_589_934_592)));
    assert_eq!(vm("qemu_101_status_current_fresh_worker").cpu_utilization, None, "0 means not measured");
    let managed = |vm: ProxmoxVmStatus| (vm.is_ha_managed, vm.ha_state);
    assert_eq!(managed(vm("qemu_101_status_current_stopped_ha")), (true, Some("started".to_owned())));
    assert_eq!(vm("qemu_103_status_current_ha_null").config_lock.as_deref(), Some("backup"));
    assert_eq!(managed(vm("qemu_103_status_current_ha_null")), (true, None));
    assert_eq!(managed(full), (false, None));
    assert!(vm("qemu_104_status_current_template").is_template);
    for (name, cpu_units, balloon) in
        [("8/qemu_101_config.json", 1_024, Some(8 << 30)), ("9/qemu_101_config.json", 100, None)]
    {
        let config: ProxmoxVmConfig = parse_sample(name);
        assert_eq!(config.firmware_uuid.as_deref(), Some("00000000-0000-4000-8000-000000000101"));
        assert_eq!(
            (config.cpu_units, config.cpu_limit, config.starts_on_host_boot),
            (Some(cpu_units), None, Some(true))
        );
        assert_eq!(config.balloon_min_bytes, balloon);
        assert_eq!(
            (config.digest.map(|digest| digest.len()), config.mac_addresses),
            (Some(40), vec!["02:00:00:00:01:01".to_owned()])
        );
        mark_covered(&[name], covered);
    }
}

fn check_tasks_and_others(covered: &mut BTreeSet<String>) {
    for (name, succeeded, exit_status) in [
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
        let task: ProxmoxTask = parse_sample(name);
        assert_eq!(task.succeeded(), succeeded, "{name}");
        assert!(task.exit_status.unwrap_or_default().starts_with(exit_status), "{name}");
        mark_covered(&[name], covered);
    }
    let wire::ProxmoxTaskList(tasks) = parse_sample("9/tasks_all.json");
    let done: Vec<_> =
        tasks.iter().map(|task| (task.upid.task_type.as_str(), task.succeeded() == Some(true))).collect();
    assert_eq!(done, [("qmreset", false), ("qmresume", true), ("qmresume", false), ("qmresume", true)]);
    assert_eq!((tasks[0].upid.guest_id, tasks[0].upid.user.as_str()), (Some(101), "root@pam!all"));
    assert_eq!(
        parse_sample::<String>("8/qemu_100_reset_answer.json").parse::<ProxmoxTaskId>().unwrap().task_type,
        "qmreset"
    );
    for (name, release) in [("7/version.json", "7.4"), ("8/version.json", "8.4"), ("9/version.json", "9.2")] {
        assert_eq!(parse_sample::<ProxmoxVersion>(name).release, release);
        mark_covered(&[name], covered);
    }
    let permissions: ProxmoxPermissions = parse_sample("9/access_permissions_least.json");
    assert_eq!(
        (
            permissions.missing_privileges(WRITE_TOKEN_ROLE, "/vms/101"),
            permissions.missing_privileges(READ_TOKEN_ROLE, "/")
        ),
        (vec![], READ_TOKEN_ROLE.privileges.to_vec())
    );
    // An error body before PVE 8.4. The reason is in the status line.
    assert_eq!(load_sample_response("7/node_status_unknown_node_500.json").to_string(), r#"{"data":null}"#);
    mark_covered(
        &[
            "9/tasks_all.json",
            "8/qemu_100_reset_answer.json",
            "9/access_permissions_least.json",
            "7/node_status_unknown_node_500.json",
        ],
        covered,
    );
}

/// Each error sample and defib's message for it.
const ERROR_SAMPLES: [(&str, &str); 11] = [
    ("9/error_401_bad_token.json", "status 401: Authentication failed!"),
    ("9/error_401_no_token.json", "status 401: No ticket"),
    ("9/error_403.json", "status 403: Permission check failed (/vms/102, VM.PowerMgmt)"),
    (
        "9/error_400_parameter.json",
        "status 400 \"Parameter verification failed. cpuunits: value must have a minimum value of 1",
    ),
    ("9/error_500_locked.json", "status 500 \"VM is locked (backup)\""),
    ("8/error_500_locked_before_8_4.json", "status 500 \"VM is locked (backup)\""),
    ("9/error_500_digest.json", "status 500 \"checksum mismatch (file change by other user?)\""),
    ("9/error_500_gone_from_host.json", "Configuration file 'nodes/pve1/qemu-server/105.conf' does not exist"),
    ("9/error_500_not_running.json", "status 500 \"VM 101 not running\""),
    ("9/error_501_unknown_call.json", "status 501 \"Method 'GET /nope' not implemented\""),
    ("9/error_595_host_down.json", "status 595 \"No route to host\""),
];

/// Builds an error response as Proxmox sends it: the connection closes afterwards, and an empty body has no length.
pub(crate) fn error_response(name: &str) -> String {
    let line = load_sample_response(name)["status_line"].as_str().unwrap().to_owned();
    let body = load_sample_response(name)["body"].clone();
    let body = if body.is_null() { String::new() } else { body.to_string() };
    let length = if body.is_empty() { String::new() } else { format!("Content-Length: {}\r\n", body.len()) };
    format!("HTTP/1.1 {line}\r\nConnection: close\r\n{length}\r\n{body}")
}

pub(crate) fn ok_response(data: &str) -> String {
    let body = format!("{{\"data\":{data}}}");
    format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{body}", body.len())
}

#[tokio::test]
async fn errors_keep_their_message_and_only_status_595_tries_next_endpoint() {
    let mut cases = JoinSet::new();
    for (name, expected) in ERROR_SAMPLES {
        cases.spawn(async move {
            let response = error_response(name);
            let stub = ProxmoxStub::new(move |_| Some(response.clone())).await;
            let other = ProxmoxStub::new(|_| None).await;
            let error = ProxmoxClient::new(&stub.config_with_peer(&other)).version(deadline()).await.unwrap_err();
            assert!(error.to_string().contains(expected), "{name}: {error}");
            let unknown = matches!(error, ProbeError::ServerStateUnknown(UnknownStateCause::Unauthorized(_)));
            assert_eq!(unknown, name.contains("_401_") || name.contains("_403"), "{name}: {error:?}");
            assert_eq!(
                (stub.received_requests().len(), other.received_requests().is_empty()),
                (1, !name.contains("_595_")),
                "{name}"
            );
        });
    }
    cases.join_all().await;
}

#[tokio::test]
async fn moved_vm_is_none_and_reason_may_be_non_ascii() {
    let response = error_response("9/error_500_gone_from_host.json");
    let stub = ProxmoxStub::new(move |_| Some(response.clone())).await;
    let vm = VmRef { host: "pve1", id: 105 };
    assert_eq!(stub.client().vm_status(vm, deadline()).await, Ok(None), "the VM moved to another host");
    // Text with letters outside ASCII does not get through the status line.
    let body = r#"{"data":null,"message":"gerät fehlt\n"}"#;
    let response = format!("HTTP/1.1 500 gerät fehlt\r\nContent-Length: {}\r\n\r\n{body}", body.len());
    let stub = ProxmoxStub::new(move |_| Some(response.clone())).await;
    assert!(stub.client().version(deadline()).await.unwrap_err().to_string().contains("gerät fehlt"));
}

/// Proxmox delays its answer to a wrong token by this time.
const AUTH_FAILURE_DELAY: Duration = Duration::from_secs(3);

fn deadline() -> StallExcludingInstant {
    StallExcludingInstant::now() + LONG_TIMEOUT
}

/// A fake Proxmox on loopback. A closure answers each request, or returns `None` to close the connection.
pub(crate) struct ProxmoxStub {
    ca: TestCa,
    directory: TempDir,
    address: SocketAddr,
    /// The first line of each request, and its form.
    requests: Arc<Mutex<Vec<String>>>,
}

impl ProxmoxStub {
    pub(crate) async fn new(handler: impl Fn(&str) -> Option<String> + Send + Sync + 'static) -> ProxmoxStub {
        ProxmoxStub::bound_to(LOOPBACK, handler).await
    }

    async fn bound_to(ip: IpAddr, handler: impl Fn(&str) -> Option<String> + Send + Sync + 'static) -> ProxmoxStub {
        let ca = TestCa::new();
        let pair = ca.issue_for_address(ip, CERTIFICATE_EXPIRY_YEAR);
        ProxmoxStub::with_certificate(ip, &pair, ca, handler).await
    }

    async fn with_certificate(
        ip: IpAddr,
        pair: &(String, String),
        ca: TestCa,
        handler: impl Fn(&str) -> Option<String> + Send + Sync + 'static,
    ) -> ProxmoxStub {
        let requests = Arc::new(Mutex::new(Vec::new()));
        let listener = TcpListener::bind((ip, defib_harness::reserve_port())).await.unwrap();
        let address = listener.local_addr().unwrap();
        tokio::spawn(serve(listener, tls_acceptor(pair), Arc::new(handler), Arc::clone(&requests)));
        ProxmoxStub { ca, directory: tempfile::tempdir().unwrap(), address, requests }
    }

    fn config(&self) -> defib_config::ProxmoxConfig {
        let secret_file = write_file(self.directory.path(), "secret", "11111111-2222-3333-4444-555555555555\n");
        let token = |id: &str| ProxmoxTokenConfig { id: id.to_owned(), secret_file: secret_file.clone() };
        defib_config::ProxmoxConfig {
            endpoints: vec![endpoint_at(self.address)],
            read_token: token("defib@pve!watch"),
            write_token: Some(token("defib@pve!act")),
            certificate_trust: ProxmoxCertificateTrust::CaFile(write_file(
                self.directory.path(),
                "ca.pem",
                &self.ca.certificate_pem,
            )),
        }
    }

    /// The configuration with another host of the same cluster.
    fn config_with_peer(&self, other: &ProxmoxStub) -> defib_config::ProxmoxConfig {
        let ca_bundle = self.ca.certificate_pem.clone() + &other.ca.certificate_pem;
        defib_config::ProxmoxConfig {
            endpoints: vec![endpoint_at(self.address), endpoint_at(other.address)],
            certificate_trust: ProxmoxCertificateTrust::CaFile(write_file(
                self.directory.path(),
                "both.pem",
                &ca_bundle,
            )),
            ..self.config()
        }
    }

    pub(crate) fn client(&self) -> ProxmoxClient {
        ProxmoxClient::new(&self.config())
    }

    pub(crate) fn received_requests(&self) -> Vec<String> {
        self.requests.lock().unwrap().clone()
    }
}

fn endpoint_at(address: SocketAddr) -> defib_config::ProxmoxEndpointConfig {
    defib_config::ProxmoxEndpointConfig { host: address.ip().to_string(), port: address.port() }
}

/// Maps a request line and form to a response. `None` closes the connection; see also [`HANG`].
type ProxmoxStubHandler = dyn Fn(&str) -> Option<String> + Send + Sync;

/// Instead of a response: the stub sends nothing and leaves the connection open.
const HANG: &str = "HANG";

async fn serve(
    listener: TcpListener,
    acceptor: TlsAcceptor,
    handler: Arc<ProxmoxStubHandler>,
    requests: Arc<Mutex<Vec<String>>>,
) {
    while let Ok((stream, _)) = listener.accept().await {
        let acceptor = acceptor.clone();
        let handler = Arc::clone(&handler);
        let requests = Arc::clone(&requests);
        tokio::spawn(async move {
            let Ok(mut stream) = acceptor.accept(stream).await else { return };
            let Some(request) = read_request(&mut stream).await else { return };
            requests.lock().unwrap().push(request.clone());
            if let Some(response) = handler(&request) {
                if response == HANG {
                    return std::future::pending().await;
                }
                if response.starts_with("HTTP/1.1 401") {
                    tokio::time::sleep(AUTH_FAILURE_DELAY).await;
                }
                let _ = stream.write_all(response.as_bytes()).await;
                let _ = stream.flush().await;
            }
            // Proxmox closes like this: TCP ends without a TLS `close_notify`.
        });
    }
}

/// Reads the request line and form, and asserts that the request has the token.
async fn read_request(stream: &mut TlsStream<TcpStream>) -> Option<String> {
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
async fn misbehaving_server_is_bounded_in_time_and_bytes() {
    let failure = async |response: fn() -> Option<String>| {
        let stub = ProxmoxStub::new(move |_| response()).await;
        let error = stub.client().cluster_resources(deadline()).await.unwrap_err();
        (error, stub.received_requests().len())
    };
    let (closed, requests) = failure(|| None).await;
    assert_eq!(
        (closed, requests),
        (ProbeError::ServerFailed(ProbeFailure::ConnectionReset), 2),
        "the request is retried once on a new connection"
    );
    let (large, _) = failure(|| Some(ok_response(&format!("[\"{}\"]", "x".repeat(16 * 1024 * 1024))))).await;
    assert_eq!(large, ProbeError::ServerFailed(ProbeFailure::ResponseTooLarge));
    let (too_many_rows, _) = failure(|| Some(ok_response(&format!("[{}{{}}]", "{},".repeat(100_000))))).await;
    assert!(too_many_rows.to_string().contains("more than 32768 rows"), "{too_many_rows}");
    for garbage in
        [|| Some("SSH-2.0-OpenSSH_9.2\r\n\r\n".to_owned()), || Some(ok_response("7")), || Some(ok_response("[{]"))]
    {
        let (error, _) = failure(garbage).await;
        assert!(matches!(error, ProbeError::ServerFailed(ProbeFailure::MalformedResponse(_))), "{error:?}");
    }

    let hangs = ProxmoxStub::new(|_| Some(HANG.to_owned())).await;
    let error = hangs.client().version(StallExcludingInstant::now() + SHORT_TIMEOUT).await.unwrap_err();
    assert_eq!(error, ProbeError::ServerFailed(ProbeFailure::Timeout(TimeoutStage::Response)));
    // Accepts connections but never responds.
    let unresponsive = TcpListener::bind((LOOPBACK, 0)).await.unwrap();
    let stub = ProxmoxStub::new(|_| None).await;
    let config = defib_config::ProxmoxConfig {
        endpoints: vec![endpoint_at(unresponsive.local_addr().unwrap())],
        ..stub.config()
    };
    let error = ProxmoxClient::new(&config).version(StallExcludingInstant::now() + SHORT_TIMEOUT).await.unwrap_err();
    assert_eq!(error, ProbeError::ServerFailed(ProbeFailure::Timeout(TimeoutStage::Handshake)));
}

#[tokio::test]
async fn ten_thousand_guests_are_within_the_size_limits() {
    let row = load_sample_response("9/cluster_resources_vm.json")["data"][0].to_string();
    let rows = ok_response(&format!("[{}{row}]", format!("{row},").repeat(9_999)));
    let stub = ProxmoxStub::new(move |_| Some(rows.clone())).await;
    assert_eq!(stub.client().cluster_resources(deadline()).await.unwrap().guests.len(), 10_000);
}

#[tokio::test]
async fn sends_token_only_to_trusted_certificate() {
    let ca = TestCa::new();
    let pair = ca.issue_for_address(LOOPBACK, CERTIFICATE_EXPIRY_YEAR);
    let stub = ProxmoxStub::with_certificate(LOOPBACK, &pair, ca, |_| Some(ok_response(r#"{"release":"9.2"}"#))).await;
    let other_ca = TestCa::new();
    let version = async |certificate_trust| {
        ProxmoxClient::new(&defib_config::ProxmoxConfig { certificate_trust, ..stub.config() })
            .version(deadline())
            .await
    };
    let unknown = version(ProxmoxCertificateTrust::CaFile(write_file(
        stub.directory.path(),
        "other.pem",
        &other_ca.certificate_pem,
    )))
    .await
    .unwrap_err();
    assert!(unknown.to_string().contains("unknown CA"), "{unknown}");

    // The error shows the fingerprint in the format that the configuration expects.
    let unpinned = version(ProxmoxCertificateTrust::Fingerprints(vec![[7; 32]])).await.unwrap_err().to_string();
    let (_, fingerprint) = unpinned.trim_end_matches('"').rsplit_once(' ').unwrap();
    let bytes: Vec<u8> = fingerprint.split(':').map(|pair| u8::from_str_radix(pair, 16).unwrap()).collect();
    assert_eq!(stub.received_requests(), [""; 0], "no request may be sent to an untrusted server");
    let pinned = ProxmoxCertificateTrust::Fingerprints(vec![[7; 32], bytes.try_into().unwrap()]);
    assert_eq!(version(pinned.clone()).await.unwrap().release, "9.2");

    // A server with a listed certificate must have its key.
    let (_, other_key) = other_ca.issue_for_address(LOOPBACK, CERTIFICATE_EXPIRY_YEAR);
    let impostor =
        ProxmoxStub::with_certificate(LOOPBACK, &(pair.0, other_key), other_ca, |_| Some(ok_response("{}"))).await;
    let config = defib_config::ProxmoxConfig { certificate_trust: pinned, ..impostor.config() };
    let error = ProxmoxClient::new(&config).version(deadline()).await.unwrap_err();
    assert!(matches!(error, ProbeError::ServerFailed(ProbeFailure::Tls { .. })), "{error:?}");
    assert_eq!(impostor.received_requests(), [""; 0]);
}

#[tokio::test]
async fn fails_over_and_then_prefers_working_endpoint() {
    let closed = defib_harness::reserve_unused_address();
    let host_down = error_response("9/error_595_host_down.json");
    let partitioned = ProxmoxStub::new(move |_| Some(host_down.clone())).await;
    let good = ProxmoxStub::new(|_| Some(ok_response(r#"{"release":"9.2"}"#))).await;
    let mut config = partitioned.config_with_peer(&good);
    config.endpoints.insert(0, endpoint_at(closed));
    let client = ProxmoxClient::new(&config);
    assert_eq!(client.version(deadline()).await.unwrap().release, "9.2");
    assert_eq!((partitioned.received_requests().len(), good.received_requests().len()), (1, 1));
    client.version(deadline()).await.unwrap();
    assert_eq!((partitioned.received_requests().len(), good.received_requests().len()), (1, 2));
    config.endpoints.pop();
    let error = ProxmoxClient::new(&config).host_status("pve2", deadline()).await.unwrap_err();
    assert!(error.to_string().contains("595 \"No route to host\""), "another host's report takes precedence: {error}");
}

#[tokio::test]
async fn connects_over_ipv6() {
    let stub =
        ProxmoxStub::bound_to(IpAddr::from(Ipv6Addr::LOCALHOST), |_| Some(ok_response(r#"{"release":"9.2"}"#))).await;
    assert_eq!(stub.client().version(deadline()).await.unwrap().release, "9.2");
}

#[tokio::test]
async fn tries_target_host_endpoint_last() {
    let members = |local: &str| {
        let member = |name: &str| {
            format!(r#"{{"type":"node","name":"{name}","online":1,"local":{}}}"#, i32::from(name == local))
        };
        ok_response(&format!("[{},{}]", member("pve1"), member("pve2")))
    };
    let first = ProxmoxStub::new(move |_| Some(members("pve1"))).await;
    let second = ProxmoxStub::new(|_| Some(ok_response("{}"))).await;
    let client = ProxmoxClient::new(&first.config_with_peer(&second));
    // The endpoint reports which host it is.
    assert_eq!(client.cluster_status(deadline()).await.unwrap().members.len(), 2);
    client.host_status("pve1", deadline()).await.unwrap();
    assert_eq!(
        (first.received_requests().len(), second.received_requests()),
        (1, vec!["GET nodes/pve1/status".to_owned()])
    );
    client.vm_status(VmRef { host: "pve2", id: 101 }, deadline()).await.unwrap();
    assert_eq!(
        second.received_requests()[1],
        "GET nodes/pve2/qemu/101/status/current",
        "the last working endpoint is reused"
    );
}

#[tokio::test]
async fn tries_recently_unresponsive_endpoint_last() {
    let closed = defib_harness::reserve_unused_address();
    let member = r#"[{"type":"node","name":"pve1","online":1,"local":1}]"#;
    let good = ProxmoxStub::new(move |_| Some(ok_response(member))).await;
    let mut config = good.config();
    config.endpoints.push(endpoint_at(closed));
    let client = ProxmoxClient::new(&config);
    client.cluster_status(deadline()).await.unwrap();
    let first_endpoint_index = || client.endpoints_by_preference(Some("pve1"))[0].0;
    assert_eq!(first_endpoint_index(), 1, "an endpoint on another host is preferred");
    drop(client.host_status("pve1", deadline()).await);
    assert_eq!(first_endpoint_index(), 0, "the unresponsive endpoint is tried last");
}

#[tokio::test]
async fn unresolved_name_is_a_local_error() {
    let stub = ProxmoxStub::new(|_| None).await;
    let endpoints = vec![defib_config::ProxmoxEndpointConfig { host: "no-such-host.invalid".to_owned(), port: 8_006 }];
    let error = ProxmoxClient::new(&defib_config::ProxmoxConfig { endpoints, ..stub.config() })
        .version(deadline())
        .await
        .unwrap_err();
    let ProbeError::ServerStateUnknown(UnknownStateCause::LocalError(reason)) = error else { panic!("{error:?}") };
    assert!(reason.contains("cannot resolve no-such-host.invalid"), "{reason}");
}

#[tokio::test]
async fn rereads_changed_secret_and_reports_invalid_one() {
    let stub = ProxmoxStub::new(|_| None).await;
    let token = stub.config().read_token;
    let header = authorization_header(&token).unwrap();
    assert!(header.is_sensitive() && header == "PVEAPIToken=defib@pve!watch=11111111-2222-3333-4444-555555555555");
    std::fs::write(&token.secret_file, "99999999-2222-3333-4444-555555555555").unwrap();
    assert_ne!(authorization_header(&token).unwrap(), header);
    std::fs::write(&token.secret_file, "two words").unwrap();
    assert!(matches!(authorization_header(&token), Err(ProxmoxTokenError::InvalidSecret)));
    std::fs::write(&token.secret_file, "\n").unwrap();
    assert!(matches!(authorization_header(&token), Err(ProxmoxTokenError::UnreadableSecretFile(_))));
}

const TEST_VM: VmRef<'_> = VmRef { host: "pve1", id: 101 };
const UPID: &str = "UPID:pve1:000046C5:0002BBA8:6B0EEAB9:qmreset:101:defib@pve!act:";
const OLD_UPID: &str = "UPID:pve1:00000001:0002BBA8:6B0EEAB0:qmreset:101:defib@pve!act:";

/// Starts a stub that answers each request with the first entry whose prefix matches. Closes the connection if none
/// matches.
async fn scripted_stub(script: Vec<(&'static str, String)>) -> ProxmoxStub {
    ProxmoxStub::new(move |request| {
        let response = script.iter().find(|(prefix, _)| request.starts_with(prefix));
        response.map(|(_, response)| response.clone())
    })
    .await
}

async fn send_command(
    stub: &ProxmoxStub,
    command: VmCommand<'_>,
    timeout: Duration,
) -> Result<VmCommandStatus, VmCommandError> {
    stub.client().execute_vm_command(TEST_VM, command, tokio::time::Instant::now() + LONG_TIMEOUT, timeout).await
}

fn count_writes(stub: &ProxmoxStub) -> usize {
    stub.received_requests().iter().filter(|request| !request.starts_with("GET")).count()
}

fn task_response(upid: &str, status: &str, exit_status: &str) -> String {
    ok_response(&format!(r#"{{"upid":"{upid}","status":"{status}","exitstatus":"{exit_status}"}}"#))
}

#[tokio::test]
async fn command_result_follows_task_exit_status() {
    let refused = "VM is locked (backup)";
    let hung =
        "VM 101 qmp command 'system_reset' failed - unable to connect to VM 101 qmp socket - timeout after 51 retries";
    for (exit_status, expected) in [
        ("OK", "Ok(Done)"),
        ("WARNINGS: 1", "Ok(Done)"),
        (refused, "Err(Refused("),
        (hung, "Err(Refused("),
        ("VM 101 qmp command 'system_reset' failed - got timeout", "Err(OutcomeUnknown("),
        ("interrupted by signal", "Err(OutcomeUnknown("),
    ] {
        let stub = scripted_stub(vec![
            ("GET nodes/pve1/tasks?source=all&vmid=101", ok_response("[]")),
            ("POST nodes/pve1/qemu/101/status/reset", ok_response(&format!("\"{UPID}\""))),
            ("GET nodes/pve1/tasks/UPID:pve1:", task_response(UPID, "stopped", exit_status)),
        ]);
        let stub = stub.await;
        let result = format!("{:?}", send_command(&stub, VmCommand::Reset, LONG_TIMEOUT).await);
        assert!(result.starts_with(expected), "{exit_status}: {result}");
        assert_eq!(count_writes(&stub), 1);
    }
    let queued = UPID.replace("qmreset", "hastart");
    let stub = scripted_stub(vec![
        ("GET nodes/pve1/tasks?", ok_response("[]")),
        ("POST nodes/pve1/qemu/101/status/start", ok_response(&format!("\"{queued}\""))),
        ("GET nodes/pve1/tasks/", task_response(&queued, "stopped", "OK")),
    ]);
    assert!(matches!(send_command(&stub.await, VmCommand::Start, LONG_TIMEOUT).await, Ok(VmCommandStatus::QueuedByHa)));
    let stub = scripted_stub(vec![
        ("GET nodes/pve1/tasks?", ok_response("[]")),
        ("POST", error_response("9/error_500_not_running.json")),
    ]);
    let refused = send_command(&stub.await, VmCommand::Resume, LONG_TIMEOUT).await.unwrap_err().to_string();
    assert!(refused.starts_with("request rejected: ") && refused.ends_with("\"VM 101 not running\""), "{refused}");
}

#[tokio::test]
async fn lost_response_looks_up_task_and_never_resends() {
    // The earlier task does not count, nor does the task of another user.
    let other_tasks =
        format!(r#"{{"upid":"{OLD_UPID}","status":"OK","endtime":1}},{{"upid":"{}"}}"#, UPID.replace("!act", "!all"));
    for (new, expected) in [(format!(r#",{{"upid":"{UPID}"}}"#), "Ok(Done)"), (String::new(), "Err(OutcomeUnknown(")] {
        let before = ok_response(&format!("[{other_tasks}]"));
        let after = ok_response(&format!("[{other_tasks}{new}]"));
        let posted = std::sync::atomic::AtomicBool::new(false);
        let stub = ProxmoxStub::new(move |request| match request {
            request if request.starts_with("POST") => {
                posted.store(true, Ordering::SeqCst);
                None
            }
            request if request.contains("/status") => Some(task_response(UPID, "stopped", "OK")),
            _ => Some(if posted.load(Ordering::SeqCst) { after.clone() } else { before.clone() }),
        });
        let stub = stub.await;
        let timeout = if new.is_empty() { SHORT_TIMEOUT * 4 } else { LONG_TIMEOUT };
        let result = format!("{:?}", send_command(&stub, VmCommand::Reset, timeout).await);
        assert!(result.starts_with(expected), "{result}");
        assert_eq!(count_writes(&stub), 1, "{:?}", stub.received_requests());
    }
}

#[tokio::test]
async fn sets_cpu_units_with_config_digest() {
    let command = VmCommand::SetCpuUnits { cpu_units: 1_024, config_digest: "fa0d" };
    let stub = scripted_stub(vec![("PUT", ok_response("null"))]).await;
    assert!(matches!(send_command(&stub, command, LONG_TIMEOUT).await, Ok(VmCommandStatus::Done)));
    assert_eq!(stub.received_requests(), ["PUT nodes/pve1/qemu/101/config cpuunits=1024&digest=fa0d"]);
    let stub = scripted_stub(vec![("PUT", error_response("9/error_500_digest.json"))]).await;
    assert!(matches!(send_command(&stub, command, LONG_TIMEOUT).await, Err(VmCommandError::Refused(_))));
    // The stub closes the connection instead of answering the PUT, so only the configuration shows the result.
    for (units, expected) in [(1_024, "Ok(Done)"), (100, "Err(OutcomeUnknown(")] {
        let config = ok_response(&format!(r#"{{"cpuunits":"{units}"}}"#));
        let stub = scripted_stub(vec![("GET nodes/pve1/qemu/101/config", config)]).await;
        let result = format!("{:?}", send_command(&stub, command, SHORT_TIMEOUT * 4).await);
        assert!(result.starts_with(expected) && count_writes(&stub) == 1, "{result}");
    }
}

#[tokio::test]
async fn command_is_not_sent_late_or_without_write_token() {
    let stub = scripted_stub(vec![("PUT", ok_response("null"))]).await;
    let command = VmCommand::SetCpuUnits { cpu_units: 1_024, config_digest: "fa0d" };
    let late = stub.client().execute_vm_command(TEST_VM, command, tokio::time::Instant::now(), LONG_TIMEOUT).await;
    assert!(matches!(late, Err(VmCommandError::NotSent(_))), "{late:?}");
    let client = ProxmoxClient::new(&defib_config::ProxmoxConfig { write_token: None, ..stub.config() });
    let no_token = client
        .execute_vm_command(TEST_VM, command, tokio::time::Instant::now() + LONG_TIMEOUT, LONG_TIMEOUT)
        .await
        .unwrap_err();
    assert!(no_token.to_string().contains("no Proxmox token for actions"), "{no_token}");
    assert_eq!(stub.received_requests(), [""; 0]);
}
