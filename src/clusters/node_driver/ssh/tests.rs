//! Tests the SSH driver with a local shell in place of `ssh`, and its parsers with constructed responses.

use std::sync::Mutex;

use defib_engine::action::{RebootMode, RestartableContainer, RestartableService};
use defib_engine::interface::settings::NodeRoles;
use defib_engine::observation::{
    LifecycleStage, ManualChange, MissingManifests, ProbeFailure, ServiceState, TimeoutStage, UnknownStateCause,
};

use super::*;

const ADDRESS: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(192, 0, 2, 1));
const TIMEOUT: Duration = Duration::from_secs(60);
/// Shell functions for a fake node script: `receive`, `respond STATUS [OUTPUT]`, `log_in ROLE [HOSTNAME] [PROTOCOL]`.
const FAKE_NODE_FUNCTIONS: &str = r#"
receive() { set -- $(head -c 64); tag=$1; shift; request=$*; }
respond() { printf '\n%s begin\n%b\n%s end %s\n' "$tag" "$2" "$tag" "$1"; }
log_in() { receive; respond 0 "protocol=${3:-3}\nrole=$1\nhostname=${2:-cp1}"; }
"#;

fn fake_node(script: &str, role: SshRole) -> Result<NodeScriptSession, ProbeError> {
    let mut command = std::process::Command::new("sh");
    command.arg("-c").arg(format!("{FAKE_NODE_FUNCTIONS}{script}"));
    NodeScriptSession::spawn(command, ADDRESS, role, vec!["cp1".to_owned()])
}

fn driver_with_settings(cluster_settings: &str) -> SshDriver {
    let yaml = format!(
        "clusters: [{{ name: a, {cluster_settings}, ssh: {{ known-hosts: h, reader-key: r }}, \
         nodes: [{{ name: cp1, address: 192.0.2.1 }}] }}]"
    );
    let config = defib_config::UnvalidatedConfig::new("defib.yaml".as_ref(), &yaml).into_validated().unwrap();
    SshDriver::new(&config.clusters[0], &config.clusters[0].nodes[0]).unwrap()
}

async fn read(
    session: &PersistentSshSession,
    script: &str,
    request: &str,
    timeout: Duration,
) -> Result<String, ProbeError> {
    session.request(request, StallExcludingInstant::now() + timeout, || fake_node(script, SshRole::Reader)).await
}

#[tokio::test]
async fn banners_and_forged_end_markers_are_not_responses() {
    let script = r"printf 'x begin\nWelcome\nx end 0\n$ '; log_in reader; receive; respond 0 'a\nx end 0\nb'";
    assert_eq!(read(&PersistentSshSession::default(), script, "services", TIMEOUT).await.unwrap(), "a\nx end 0\nb\n");
}

#[tokio::test]
async fn each_broken_node_has_its_own_error() {
    for (script, expected) in [
        ("log_in reader; exec head -c 1000000000 /dev/zero", "response too large"),
        ("log_in reader cp1 0", "the node script belongs to another version of defib"),
        ("log_in reader cp3.example", "the host at 192.0.2.1 reports the hostname cp3.example, not cp1"),
        ("log_in operator", "the reader key has another role on the node"),
        ("receive; respond 69 'systemd is not running'", "on the node, systemd is not running"),
        ("echo 'sh: 1: sudo: not found' >&2", "the SSH login failed with \"sh: 1: sudo: not found\""),
        ("echo 'Host key verification failed.' >&2", "the SSH host key is unknown or has changed"),
        ("echo 'ssh: connect to host 192.0.2.1 port 22: Connection refused' >&2", "connection refused"),
        ("echo 'ssh: connect to host jump port 22: Connection refused' >&2", "the SSH login failed"),
        ("log_in reader; receive", "connection closed"),
    ] {
        let error = read(&PersistentSshSession::default(), script, "services", TIMEOUT).await.unwrap_err().to_string();
        assert!(error.starts_with(expected), "{script}: {error}");
    }
}

#[tokio::test]
async fn rejected_key_is_not_retried_at_once() {
    let session = PersistentSshSession::default();
    let rejection = read(&session, "echo 'Permission denied (publickey).' >&2", "services", TIMEOUT).await;
    assert!(rejection.is_err());
    for session in [session.new_session_to_same_node(), session] {
        assert_eq!(read(&session, "log_in reader; receive; respond 0", "services", TIMEOUT).await, rejection);
    }
}

#[tokio::test]
async fn only_one_session_retries_a_rejected_key() {
    let accepting = "log_in reader; receive; respond 0";
    let first = PersistentSshSession::default();
    let [retrying, waiting] = [(); 2].map(|()| first.new_session_to_same_node());
    let rejection = read(&first, "echo 'Permission denied (publickey).' >&2", "services", TIMEOUT).await;
    first.expire_key_rejection().await;
    // The retry is still logging in when its caller stops waiting.
    let dir = tempfile::tempdir().unwrap();
    let release_file = dir.path().join("release");
    let slow_login = format!("until [ -e {} ]; do sleep 0.05; done; {accepting}", release_file.display());
    read(&retrying, &slow_login, "services", Duration::from_millis(100)).await.unwrap_err();
    assert_eq!(read(&waiting, accepting, "services", TIMEOUT).await, rejection);
    std::fs::write(release_file, "").unwrap();
    for session in [retrying, waiting] {
        read(&session, accepting, "services", TIMEOUT).await.unwrap();
    }
}

/// `ssh -G` prints the effective options and does not connect.
#[test]
fn client_configuration_cannot_enable_sharing_forwarding_or_an_agent() {
    if !defib_harness::has_program_or_skip("ssh") {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let permissive = "ControlMaster auto\nControlPath shared-%C\nForwardAgent yes\nForwardX11 yes\nUser root\n\
                      LocalForward 8080 localhost:80\nStrictHostKeyChecking no\nIdentityAgent agent\n";
    for (name, content) in [("config", permissive), ("hosts", ""), ("reader", ""), ("operator", "")] {
        std::fs::write(dir.path().join(name), content).unwrap();
    }
    let config = SshConfig {
        known_hosts_file: dir.path().join("hosts"),
        reader_key_file: dir.path().join("reader"),
        operator_key_file: Some(dir.path().join("operator")),
        client_config_file: Some(dir.path().join("config")),
        port: 22,
    };
    for (role, user) in [(SshRole::Reader, "defib-node"), (SshRole::Operator, "defib-node-operator")] {
        let login = login::login_command(&config, ADDRESS, role).unwrap();
        let output = std::process::Command::new("ssh").arg("-G").args(login.get_args()).output().unwrap();
        let stdout = String::from_utf8(output.stdout).unwrap();
        let values = |key: &str| Vec::from_iter(stdout.lines().filter_map(|line| line.strip_prefix(key)));
        for (key, expected) in [
            ("user ", &[user][..]),
            ("controlmaster ", &["false"]),
            ("controlpath ", &[]),
            ("forwardagent ", &["no"]),
            ("forwardx11 ", &["no"]),
            ("localforward ", &[]),
            ("identityagent ", &["none"]),
            ("stricthostkeychecking ", &["true"]),
        ] {
            assert_eq!(values(key), expected, "{key}in {stdout}");
        }
        assert_eq!(values("identityfile "), [dir.path().join(role.name()).to_str().unwrap()]);
    }
}

#[test]
fn jump_host_configuration_cannot_enable_sharing_or_an_agent() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("config");
    let config = SshConfig {
        known_hosts_file: file.clone(),
        reader_key_file: file.clone(),
        operator_key_file: None,
        client_config_file: Some(file.clone()),
        port: 22,
    };
    for (text, expected_error) in [
        ("ProxyJump jump\n# ControlPath shared\nControlPath none\nIdentityAgent=none\n", None),
        ("ProxyJump jump\r\n\tcontrolpath = shared-%C\r\n", Some("config:2: remove ControlPath")),
        ("IdentityAgent \"my agent\"\nProxyJump=jump\n", Some("config:1: remove IdentityAgent")),
        ("Include other\n", Some("config:1: remove Include")),
        (&"#\n".repeat(40_000), Some("larger than 64 KiB")),
    ] {
        std::fs::write(&file, text).unwrap();
        match (login::login_command(&config, ADDRESS, SshRole::Reader), expected_error) {
            (Ok(_), None) => {}
            (Err(error), Some(expected)) => assert!(error.to_string().contains(expected), "{error}"),
            (result, _) => panic!("{text}: {result:?}"),
        }
    }
}

#[test]
fn pinned_hostname_is_expected_unless_it_names_another_node() {
    let dir = tempfile::tempdir().unwrap();
    let mut driver = driver_with_settings("distribution: kubeadm");
    driver.other_nodes.push("cp2".to_owned());
    driver.config.known_hosts_file = dir.path().join("hosts");
    for (known_hosts, expected) in [
        ("192.0.2.1 ssh-ed25519 KEY", &["cp1"][..]),
        ("192.0.2.10 ssh-ed25519 KEY vm-10\n192.0.2.1 ssh-ed25519 KEY vm-1\r\n", &["cp1", "vm-1"]),
        ("192.0.2.1 ssh-ed25519 KEY cp2.example", &["cp1"]),
    ] {
        std::fs::write(&driver.config.known_hosts_file, known_hosts).unwrap();
        assert_eq!(driver.expected_hostnames().unwrap(), expected, "{known_hosts}");
    }
}

#[test]
fn unknown_request_is_no_fault_of_the_node_and_names_the_update() {
    let error = session::ScriptResponse { status: 64, output: "invalid request".to_owned() }.into_output().unwrap_err();
    assert!(matches!(error, ProbeError::ServerStateUnknown(UnknownStateCause::OutdatedAccess(_))), "{error}");
    assert!(error.to_string().contains("`defib node install`"), "{error}");
}

#[tokio::test]
async fn stream_delivers_lines_before_the_response_ends() {
    let script = r"log_in reader; receive; printf 'banner\n%s begin\nfirst\nsecond\n' $tag";
    let lines = Mutex::new(Vec::new());
    let mut session = fake_node(script, SshRole::Reader).unwrap();
    session.stream("watch", |line| lines.lock().unwrap().push(line.to_owned())).await.unwrap_err();
    assert_eq!(*lines.lock().unwrap(), ["first", "second"]);
}

#[test]
fn watch_lines_select_the_probes_to_repeat() {
    use ProbeKind::{KernelLog, MachineIdentity, NodeContainers, NodeServices};
    let cases: [(&str, &[ProbeKind]); 10] = [
        ("UNIT=haproxy.service", &[NodeServices]),
        ("UNIT=cri-containerd-4f2a.scope", &[NodeContainers, NodeServices]),
        ("UNIT=run-containerd-runc-k8s.io-4f2a-runc.mount", &[]),
        ("MESSAGE=level=info msg=\"shim disconnected\" id=4f2a", &[NodeContainers, NodeServices]),
        ("MESSAGE=Out of memory: Killed process 7 (etcd) anon-rss:8kB", &[KernelLog]),
        ("MESSAGE=I/O error, dev sda, sector 2048 op 0x1:(WRITE)", &[KernelLog]),
        ("MESSAGE=heartbeat", &[]),
        ("curl: (28) Operation timed out after 800 milliseconds with 0 bytes received", &[NodeServices]),
        ("curl: (1) Received HTTP/0.9 when not allowed", &[]),
        ("[ADDR]Deleted 2: eth0    inet 192.0.2.100/32 scope global eth0", &[MachineIdentity]),
    ];
    for (line, kinds) in cases {
        let expected = (!kinds.is_empty()).then_some(watch::SshWatchEvent::Changed(kinds));
        assert_eq!(watch::parse_watch_line(line), expected, "{line}");
    }
}

#[tokio::test]
async fn no_request_is_sent_while_another_hangs() {
    let dir = tempfile::tempdir().unwrap();
    let release_file = dir.path().join("release");
    let script = format!(
        "log_in reader; receive; respond 0; receive; until [ -e {} ]; do sleep 0.05; done; respond 0 late; \
         receive; respond 0 $request",
        release_file.display()
    );
    let session = PersistentSshSession::default();
    read(&session, &script, "first", TIMEOUT).await.unwrap();
    for request in ["hangs", "never-sent"] {
        let error = read(&session, "exit", request, Duration::from_millis(100)).await.unwrap_err();
        assert_eq!(error, ProbeFailure::Timeout(TimeoutStage::Connect).into());
    }
    std::fs::write(release_file, "").unwrap();
    assert_eq!(read(&session, "exit", "last", TIMEOUT).await.unwrap(), "last\n");
}

#[tokio::test]
async fn action_needs_the_right_machine_and_is_unknown_without_a_response() {
    let driver = driver_with_settings("distribution: k3s");
    let accepting = "log_in operator; receive; [ \"$request\" = 'restart k3s.service' ]; respond $?";
    // The script's status 77 means forbidden, and 124 means that its command timed out.
    for (script, time_to_send, expected) in [
        (accepting, TIMEOUT, "Done"),
        (accepting, Duration::ZERO, "Failed(\"request not sent: the SSH login took too long"),
        ("log_in operator cp2", TIMEOUT, "Failed(\"request not sent: the host at 192.0.2.1 reports the hostname cp2"),
        ("log_in operator; receive; respond 77 no", TIMEOUT, "Refused"),
        ("log_in operator; receive; respond 124", TIMEOUT, "Unknown"),
        ("log_in operator; receive", TIMEOUT, "Unknown"),
    ] {
        let operation = NodeOperation::RestartService(RestartableService::Kubelet);
        let request = NodeOperationRequest { operation, send_before: Instant::now() + time_to_send, timeout: TIMEOUT };
        let outcome = driver.send_operation(|| fake_node(script, SshRole::Operator), request).await;
        assert!(format!("{outcome:?}").starts_with(expected), "{script}: {outcome:?}");
    }
}

#[tokio::test]
async fn failed_renewal_has_an_unknown_outcome() {
    let operation = NodeOperation::RenewCertificates;
    let request = NodeOperationRequest { operation, send_before: Instant::now() + TIMEOUT, timeout: TIMEOUT };
    let connect = || fake_node("log_in operator; receive; respond 1 broken", SshRole::Operator);
    let outcome = driver_with_settings("distribution: kubeadm").send_operation(connect, request).await;
    assert_eq!(outcome, StepOutcome::Unknown("broken".to_owned()));
}

#[tokio::test]
async fn each_operation_sends_its_request() {
    let driver = driver_with_settings("distribution: kubeadm");
    for (operation, expected) in [
        (NodeOperation::RestartService(RestartableService::Containerd), "restart containerd.service"),
        (NodeOperation::RestartService(RestartableService::Haproxy), "restart haproxy.service"),
        (NodeOperation::StartService(RestartableService::Kubelet), "start kubelet.service"),
        (NodeOperation::RestartContainer(RestartableContainer::KubeVip), "stop-container kube-vip"),
        (NodeOperation::RenewCertificates, "renew-certificates"),
        (NodeOperation::Reboot(RebootMode::Default), "reboot"),
    ] {
        let script = format!("log_in operator; receive; [ \"$request\" = '{expected}' ]; respond $? \"$request\"");
        let request = NodeOperationRequest { operation, send_before: Instant::now() + TIMEOUT, timeout: TIMEOUT };
        let outcome = driver.send_operation(|| fake_node(&script, SshRole::Operator), request).await;
        assert!(matches!(outcome, StepOutcome::Done(_)), "{expected}: {outcome:?}");
    }
}

#[test]
fn unit_state_tells_a_crash_from_a_stop_and_ignores_unused_units() {
    use ServiceState::{Failed, Restarting, Running, Stopped};
    for (unit, properties, expected) in [
        ("kubelet", "active NRestarts=4 ExecMainStartTimestampMonotonic=99000000", Some(Restarting)),
        ("kubelet", "active NRestarts=4 ExecMainStartTimestampMonotonic=9000000", Some(Running)),
        ("kubelet", "activating SubState=auto-restart", Some(Restarting)),
        ("kubelet", "failed Result=exit-code", Some(Stopped)),
        ("kubelet", "inactive LoadState=not-found", None),
        ("kubelet", "activating NRestarts=1", Some(ServiceState::Starting)),
        ("kubelet", "activating kubelet_health=0", Some(Running)),
        ("crio", "failed UnitFileState=enabled", Some(Failed)),
        ("k3s", "inactive UnitFileState=enabled", None),
        ("haproxy", "failed UnitFileState=enabled Result=signal", Some(Failed)),
        ("haproxy", "failed UnitFileState=enabled Result=timeout", Some(Stopped)),
        ("haproxy", "failed UnitFileState=disabled", None),
        ("keepalived", "inactive UnitFileState=enabled ConditionResult=yes", Some(Stopped)),
        ("keepalived", "inactive UnitFileState=enabled ConditionResult=no", None),
    ] {
        let output = format!("uptime=100.0\n\nId={unit}.service\nActiveState={}", properties.replace(' ', "\n"));
        let listed = units::parse_services(&output, Platform::Kubeadm).unwrap();
        assert_eq!(listed.services.first().map(|service| service.state), expected, "{unit} {properties}");
    }
}

fn lacking(missing: MissingManifests) -> LifecycleStage {
    LifecycleStage::ManualChange(ManualChange::ManifestMissing(missing))
}

#[test]
fn stage_shows_manual_changes() {
    for (output, expected) in [
        ("system=degraded", Some(LifecycleStage::Running)),
        ("system=starting\nprocess=dpkg", Some(LifecycleStage::ManualChange(ManualChange::ToolRunning))),
        ("system=running\nmissing=etcd", Some(lacking(MissingManifests::Etcd))),
        ("system=running\nmissing=kube-scheduler\nmissing=kube-apiserver", Some(lacking(MissingManifests::Apiserver))),
        ("system=running\nmissing=kube-scheduler", Some(lacking(MissingManifests::Other))),
        (
            "system=running\nmissing=etcd\nmissing=kube-apiserver\nmissing=kube-controller-manager\n\
             missing=kube-scheduler",
            Some(lacking(MissingManifests::All)),
        ),
        ("system=running\nchanged=yes", Some(LifecycleStage::ManualChange(ManualChange::ManifestChanged))),
        ("system=", None),
    ] {
        assert_eq!(responses::parse_lifecycle_stage(output, &probes::KUBEADM_STATIC_PODS).ok(), expected, "{output}");
    }
    // RKE2 has none of kubeadm's manifests, but its own can change.
    let rke2_stage = responses::parse_lifecycle_stage("system=running\nmissing=etcd\nchanged=yes", &[]);
    assert_eq!(rke2_stage, Ok(LifecycleStage::ManualChange(ManualChange::ManifestChanged)));
}

#[test]
fn etcd_manifest_is_required_only_on_kubeadm_nodes_that_run_etcd() {
    for (platform, roles, expected) in [
        (Platform::Kubeadm, NodeRoles::Stacked, lacking(MissingManifests::Etcd)),
        (Platform::Kubeadm, NodeRoles::ApiserverOnly, LifecycleStage::Running),
        (Platform::Rke2, NodeRoles::Stacked, LifecycleStage::Running),
    ] {
        let pods = probes::required_static_pods(platform, roles);
        let stage = responses::parse_lifecycle_stage("system=running\nmissing=etcd", pods);
        assert_eq!(stage, Ok(expected), "{platform:?} {roles:?}");
    }
}

#[test]
fn log_ages_use_the_clock_and_time_zone_of_the_node() {
    // 2026-12-28T10:00:00Z
    let time = "time=1798452000.0 +0530\n";
    let kubelet = "E1228 15:29:53.000000 7 pod_workers.go:1] \"Error syncing pod, skipping\" err=\"back-off 40s \
                   restarting failed container=kube-apiserver pod=kube-apiserver-cp1_kube-system(1)\"";
    let log = responses::parse_kubelet_log(&format!("{time}{kubelet}")).unwrap();
    assert_eq!(log.apiserver_back_off.unwrap().last_log_line_age, Duration::from_secs(7));
    let kernel = "uptime=100.00\n[   40.000000] Out of memory: Killed process 7 (etcd) anon-rss:8kB";
    let kills = responses::parse_kernel_log(&format!("{time}{kernel}")).unwrap().oom_kills;
    assert_eq!((kills[0].process_name.as_str(), kills[0].age), ("etcd", Duration::from_secs(60)));
}

#[test]
fn files_without_a_certificate_are_skipped() {
    let output = "\nfile=/kubelet.conf\n\nfile=/a.crt\n\
                  notBefore=Dec  8 10:00:00 2026 GMT\nnotAfter=Dec 28 10:00:00 2026 GMT\n";
    let [file] = &responses::parse_certificate_files(output)[..] else { panic!("expected one file") };
    let expected = ("/a.crt", 1_798_452_000_000, 20 * 86_400);
    assert_eq!((file.path.as_str(), file.not_after.0, file.validity_period.as_secs()), expected);
}

pub(super) const REQUIRED_METRICS: &str = "time=1 +0000\nMemTotal: 9\nMemAvailable: 8\ncpu  1 2 3 4 5 6 7 8 9 10\n\
                                           btime 1\nprocs_running 1\nprocs_blocked 0\n0.5 0.4 0.3 1/9 7\n";

#[test]
fn metrics_include_disks_but_no_loop_devices() {
    let counters = "1 2 3 4 5 6 7 8 9 10 11";
    let output = format!("{REQUIRED_METRICS}   7       0 loop0 {counters}\n 254       0 vda {counters}\n");
    let metrics = responses::parse_metrics(&output, Platform::Kubeadm, std::time::UNIX_EPOCH, Duration::ZERO).unwrap();
    let [disk] = &metrics.disks[..] else { panic!("{:?}", metrics.disks) };
    assert_eq!(disk.name, "vda");
    assert_eq!([disk.writes_completed, disk.write_time_ms, disk.io_in_progress, disk.io_time_ms], [5, 8, 9, 10]);
}

#[test]
fn metrics_include_swap_and_the_watchdog() {
    let swap = "SwapTotal: 5 kB\nSwapFree: 3 kB\nkubelet_rejects_swap=yes";
    for (lines, platform, expected_swap, expected_watchdog) in [
        (swap, Platform::Kubeadm, Some((2048, true)), None),
        (swap, Platform::K3s, Some((2048, false)), None),
        ("SwapTotal: 0 kB\nwatchdog=missing", Platform::Kubeadm, None, Some(false)),
        ("watchdog=inactive\nwatchdog=active", Platform::Kubeadm, None, Some(true)),
    ] {
        let output = format!("{REQUIRED_METRICS}{lines}");
        let metrics = responses::parse_metrics(&output, platform, std::time::UNIX_EPOCH, Duration::ZERO).unwrap();
        let swap = metrics.swap.map(|swap| (swap.used_bytes, swap.is_rejected_by_kubelet));
        assert_eq!((swap, metrics.has_hardware_watchdog), (expected_swap, expected_watchdog), "{lines}");
    }
}

#[test]
fn identity_names_the_interface_of_the_vip_only_if_that_is_safe_in_a_command() {
    let locate = |interface: &str| {
        let output = format!(
            "hostname=cp1\n1: lo    inet 127.0.0.1/8 scope host lo\n2: {interface}    inet {ADDRESS}/32 scope host x\n"
        );
        let identity = responses::parse_identity(&output, Some(ADDRESS)).unwrap();
        assert_eq!(identity.holds_vip, Some(true));
        (identity.vip_interface, identity.is_vip_on_loopback)
    };
    assert_eq!(locate("bond0.12"), (Some("bond0.12".to_owned()), false));
    assert_eq!(locate("lo"), (Some("lo".to_owned()), true));
    assert_eq!(locate("$(id)"), (None, false));
}
