//! Tests how the driver interprets Proxmox responses, using real samples (`tests/proxmox`).

use std::sync::Arc;
use std::time::Duration;

use defib_engine::observation::{
    DefibLocation, HostTask, HypervisorHost, ProbeData, ProbeKind, ProbeOutcome, VmPermissions, VmState,
    VmStopInitiator,
};
use serde_json::{Value, json};

use super::api::tests::{ProxmoxStub, error_response, load_sample_response, ok_response};
use super::api::{ProxmoxClusterStatus, ProxmoxResources, ProxmoxTask};
use super::inventory::ProxmoxClusterInventory;
use super::stop_cause::find_stop_initiator;
use super::*;
use crate::hypervisor::run_hypervisor_probe;

const TIMEOUT: Duration = Duration::from_secs(30);
const BYPASS_CACHE: bool = true;
const USE_CACHE: bool = false;

/// Returns all guests and hosts of the sample, with `overrides` applied to the node's VM.
fn sample_resources(overrides: &Value) -> Value {
    let [mut guests, hosts] = ["vm", "node"].map(|kind| {
        load_sample_response(&format!("9/cluster_resources_{kind}.json"))["data"].as_array().unwrap().clone()
    });
    let vm = guests[0].as_object_mut().unwrap();
    vm.extend(overrides.as_object().unwrap().clone());
    guests.into_iter().chain(hosts).collect()
}

/// Starts a stub that runs the node's VM as 101, with `overrides` applied to its row in the guest list.
async fn start_stub(overrides: Value) -> ProxmoxStub {
    stub_with_resources(sample_resources(&overrides), load_sample_response("9/cluster_status.json")["data"].clone())
        .await
}

/// Starts a stub with these resources and cluster members.
async fn stub_with_resources(resources: Value, members: Value) -> ProxmoxStub {
    stub_with_qemu_state(resources, members, "running").await
}

/// Like `stub_with_resources`, with this QEMU state for the node's VM.
async fn stub_with_qemu_state(resources: Value, members: Value, qemu_state: &'static str) -> ProxmoxStub {
    stub_with_permissions(resources, members, qemu_state, json!({"/": {"VM.Audit": 1, "Sys.Audit": 1}})).await
}

/// Like `stub_with_qemu_state`, with these permissions for each token.
async fn stub_with_permissions(
    resources: Value,
    members: Value,
    qemu_state: &'static str,
    permissions: Value,
) -> ProxmoxStub {
    let respond = move |request: &str| {
        let sample_response = |name: &str| ok_response(&load_sample_response(name)["data"].to_string());
        Some(match request.strip_prefix("GET ")? {
            "cluster/resources" => ok_response(&resources.to_string()),
            "cluster/status" => ok_response(&members.to_string()),
            "access/permissions" => ok_response(&permissions.to_string()),
            "nodes/pve1/status" => sample_response("9/node_status.json"),
            "nodes/pve1/qemu/101/status/current" => {
                let mut status = load_sample_response("9/qemu_101_status_current_full.json")["data"].take();
                status["qmpstatus"] = qemu_state.into();
                ok_response(&status.to_string())
            }
            "nodes/pve1/qemu/101/config?current=1" => sample_response("9/qemu_101_config.json"),
            "nodes/pve1/lxc/301/config?current=1" => ok_response(
                r#"{"hostname": "tools", "net0": "name=eth0,bridge=vmbr0,hwaddr=02:00:00:00:03:01,type=veth"}"#,
            ),
            config if config.ends_with("config?current=1") => {
                ok_response(r#"{"smbios1": "uuid=00000000-0000-4000-8000-000000000999"}"#)
            }
            tasks if tasks.starts_with("nodes/pve1/tasks") => ok_response("[]"),
            "nodes/pve1/replication" => ok_response(r#"[{"guest": 101, "pid": 4711}, {"guest": 102}]"#),
            "nodes/pve1/disks/zfs" => ok_response(r#"[{"name": "rpool"}]"#),
            "nodes/pve1/disks/zfs/rpool" => {
                ok_response(r#"{"scan": "scrub in progress since Sun Dec 13 00:24:01 2026"}"#)
            }
            _ => error_response("9/error_500_gone_from_host.json"),
        })
    };
    ProxmoxStub::new(respond).await
}

fn vm_handle(stub: &ProxmoxStub, vm_id: Option<u64>, uuid: Option<&str>) -> ProxmoxVmHandle {
    let driver = Arc::new(ProxmoxDriver::new("rack1".to_owned(), stub.client()));
    let vm_search_criteria = NodeVmSearchCriteria {
        cluster: "prod".to_owned(),
        node_name: "cp1".to_owned(),
        vm_id,
        talos_client: None,
        etcd_clients: Vec::new(),
    };
    let handle = ProxmoxVmHandle { driver, vm_search_criteria, cache: Mutex::default() };
    handle.lock_cache().last_known_node_uuid = uuid.map(|uuid| (StallExcludingInstant::now(), uuid.to_owned()));
    handle
}

/// The node's UUID, as its Talos reported it earlier.
const NODE_UUID: Option<&str> = Some("00000000-0000-4000-8000-000000000101");

async fn probe_vm(handle: &ProxmoxVmHandle, bypass_cache: bool) -> Result<VirtualMachine, String> {
    match run_hypervisor_probe(handle, ProbeKind::HypervisorVm, bypass_cache, TIMEOUT).await {
        ProbeOutcome::Succeeded(ProbeData::HypervisorVm(vm)) => Ok(*vm),
        ProbeOutcome::Unknown(reason) => Err(reason.to_string()),
        unexpected => panic!("{unexpected:?}"),
    }
}

fn vm_status_request_count(stub: &ProxmoxStub) -> usize {
    stub.received_requests().iter().filter(|request| request.ends_with("status/current")).count()
}

#[tokio::test]
async fn queries_vm_in_detail_only_first_and_when_bypassing_cache() {
    let stub = start_stub(json!({"status": "running", "cpu": 0.4})).await;
    let handle = vm_handle(&stub, None, NODE_UUID);
    let detailed = probe_vm(&handle, USE_CACHE).await.unwrap();
    assert_eq!((detailed.id, detailed.host.as_str(), &detailed.state), (101, "pve1", &VmState::Running));
    assert_eq!(detailed.uuid.as_deref(), NODE_UUID);
    assert_eq!(
        (detailed.is_qemu_responding, detailed.cpu_units, detailed.cpu_units_default),
        (Some(true), Some(100), Some(100))
    );
    assert_eq!((detailed.max_neighbor_cpu_units, detailed.pressure_cpu_percent), (Some(100), Some(71.2)));
    assert_eq!((vm_status_request_count(&stub), detailed.cpu_percent), (1, Some(48.0)), "the first probe is detailed");
    let from_inventory = probe_vm(&handle, USE_CACHE).await.unwrap();
    assert_eq!(
        (vm_status_request_count(&stub), from_inventory.cpu_percent),
        (1, Some(40.0)),
        "served from the inventory"
    );
    assert_eq!(probe_vm(&handle, BYPASS_CACHE).await.unwrap(), detailed);
    assert_eq!(vm_status_request_count(&stub), 2);
    assert_eq!(
        stub.received_requests().iter().filter(|request| request.contains("qemu/102/config")).count(),
        1,
        "{:?}",
        stub.received_requests()
    );
}

#[tokio::test]
async fn queries_paused_or_locked_vm_in_detail_every_time() {
    for overrides in [json!({"status": "paused"}), json!({"status": "running", "lock": "backup"})] {
        let stub = start_stub(overrides).await;
        let handle = vm_handle(&stub, Some(101), None);
        for expected in 1..3 {
            probe_vm(&handle, USE_CACHE).await.unwrap();
            assert_eq!(vm_status_request_count(&stub), expected);
        }
    }
}

/// The hosts report the states of their machines to each other only every 10 s.
#[tokio::test]
async fn stale_guest_list_does_not_hide_paused_vm() {
    let members = load_sample_response("9/cluster_status.json")["data"].clone();
    let stub = stub_with_qemu_state(sample_resources(&json!({"status": "running"})), members, "paused").await;
    let handle = vm_handle(&stub, None, NODE_UUID);
    for bypass_cache in [true, false, false] {
        assert_eq!(probe_vm(&handle, bypass_cache).await.unwrap().state, VmState::Paused);
    }
}

#[tokio::test]
async fn ambiguous_vm_identity_is_unknown() {
    let stub = start_stub(json!({"status": "running"})).await;
    let cases = [
        (None, None, "cannot identify cp1's VM because neither Talos nor etcd"),
        (None, Some("00000000-0000-4000-8000-000000000999"), "have the same UUID. Set `vm` for cp1"),
        (
            None,
            Some("00000000-0000-4000-8000-000000000001"),
            "cannot identify cp1's VM until all VM configurations are read",
        ),
        (Some(101), Some("00000000-0000-4000-8000-000000000001"), "VM 101 is not node cp1"),
        (Some(999), NODE_UUID, "rack1 has no VM 999"),
    ];
    for (vm_id, uuid, expected) in cases {
        let reason = probe_vm(&vm_handle(&stub, vm_id, uuid), BYPASS_CACHE).await.unwrap_err();
        assert!(reason.contains(expected), "{reason}");
    }
}

#[tokio::test]
async fn vm_is_unlisted_only_if_token_sees_every_vm() {
    let sees_all = json!({"/": {"VM.Audit": 1, "Sys.Audit": 1}});
    let sees_one = json!({"/vms/102": {"VM.Audit": 1}});
    for (permissions, state) in [(sees_all, Some(VmState::NoLongerListed)), (sees_one, None)] {
        let members = load_sample_response("9/cluster_status.json")["data"].clone();
        let others = sample_resources(&json!({})).as_array().unwrap()[1..].into();
        let stub = stub_with_permissions(others, members, "running", permissions).await;
        let handle = vm_handle(&stub, Some(101), None);
        assert!(probe_vm(&handle, BYPASS_CACHE).await.is_err(), "a VM that was never seen is unknown, not unlisted");
        handle.lock_cache().last_detailed_status =
            Some((StallExcludingInstant::now(), VirtualMachine { id: 101, ..VirtualMachine::default() }));
        assert_eq!(probe_vm(&handle, BYPASS_CACHE).await.ok().map(|vm| vm.state), state);
    }
}

#[tokio::test]
async fn reports_host_capacity_and_busiest_guests() {
    let stub = start_stub(json!({"status": "running", "cpu": 0.5})).await;
    let outcome =
        run_hypervisor_probe(&vm_handle(&stub, Some(101), None), ProbeKind::HypervisorHost, BYPASS_CACHE, TIMEOUT)
            .await;
    let ProbeOutcome::Succeeded(ProbeData::HypervisorHost(host)) = outcome else { panic!("{outcome:?}") };
    let HypervisorHost { name, cpu_percent, cpu_thread_count, memory_allocated_bytes, busiest_guests, .. } = *host;
    assert_eq!((name.as_str(), cpu_percent, cpu_thread_count), ("pve1", Some(37.0), Some(16)));
    assert_eq!((busiest_guests[0].id, busiest_guests[0].cpus_used), (101, 2.0));
    assert_eq!(memory_allocated_bytes, None, "two guests have no metrics, so the sum is unknown");
}

#[tokio::test]
async fn allocated_memory_counts_running_guests_and_needs_full_visibility() {
    let gib = |count: u64| count << 30;
    let resources = sample_resources(&json!({"status": "running", "cpu": 0.5}));
    let hosts = resources.as_array().unwrap().iter().filter(|row| row["type"] == "node").cloned();
    let guest = |id: u64, kind: &str, status: &str, template: u64, memory: u64| {
        json!({"type": kind, "vmid": id, "node": "pve1", "name": "x", "status": status, "template": template,
            "maxmem": memory, "maxcpu": 2, "cpu": 0.1, "uptime": 1_000})
    };
    let guests = [
        guest(101, "qemu", "running", 0, gib(8)),
        guest(301, "lxc", "running", 0, gib(2)),
        guest(900, "qemu", "stopped", 1, gib(32)),
        guest(102, "qemu", "stopped", 0, gib(16)),
    ];
    let resources: Value = guests.into_iter().chain(hosts).collect();
    for (permissions, allocated, vm_permissions) in [
        (
            json!({"/": {"VM.Audit": 1, "Sys.Audit": 1, "VM.PowerMgmt": 1}}),
            Some(gib(10)),
            VmPermissions::StartAndStopOnly,
        ),
        (
            json!({"/": {"VM.Audit": 1, "Sys.Audit": 1, "VM.PowerMgmt": 1, "VM.Config.CPU": 1}}),
            Some(gib(10)),
            VmPermissions::Full,
        ),
        (
            json!({"/": {"Sys.Audit": 1}, "/vms/101": {"VM.Audit": 1}}),
            None,
            VmPermissions::TokenRejected("missing privilege VM.PowerMgmt on /vms/101".to_owned()),
        ),
    ] {
        let stub = stub_with_permissions(resources.clone(), json!([]), "running", permissions).await;
        let host = probe_host(&stub, DefibMachineIdentity::default()).await;
        assert_eq!((host.memory_allocated_bytes, host.vm_permissions), (allocated, vm_permissions));
    }
}

#[test]
fn parses_every_qemu_state() {
    let states = |names: &[&str]| names.iter().map(|name| super::vm_probe::parse_vm_state(name)).collect::<Vec<_>>();
    let plain = states(&["running", "paused", "prelaunch", "io-error", "suspended", "shutdown"]);
    use VmState::{GuestShutDown, IoError, Paused, Prelaunch, Running, Suspended};
    assert_eq!(plain, [Running, Paused, Prelaunch, IoError, Suspended, GuestShutDown]);
    let crashed = states(&["internal-error", "guest-panicked", "watchdog"]);
    assert!(crashed.iter().all(|state| matches!(state, VmState::Crashed(_))), "{crashed:?}");
    let busy = ["inmigrate", "postmigrate", "finish-migrate", "save-vm", "restore-vm", "debug", "colo"];
    let busy = states(&busy);
    assert!(busy.iter().all(|state| matches!(state, VmState::MigratingOrSaving(_))), "{busy:?}");
    assert_eq!(super::vm_probe::parse_vm_state("new-in-qemu-99"), VmState::Unknown("new-in-qemu-99".to_owned()));
}

async fn probe_host(stub: &ProxmoxStub, defib_machine: DefibMachineIdentity) -> HypervisorHost {
    let handle = vm_handle(stub, Some(101), None);
    handle.driver.defib_machine.set(defib_machine).unwrap();
    match run_hypervisor_probe(&handle, ProbeKind::HypervisorHost, BYPASS_CACHE, TIMEOUT).await {
        ProbeOutcome::Succeeded(ProbeData::HypervisorHost(host)) => *host,
        unexpected => panic!("{unexpected:?}"),
    }
}

#[tokio::test]
async fn busy_host_reports_cpu_pressure_and_background_tasks() {
    let task = |kind: &str, guest_id| HostTask { kind: kind.to_owned(), guest_id };
    let tasks = vec![task(HostTask::REPLICATION_KIND, Some(101)), task(HostTask::SCRUB_KIND, None)];
    for (cpu, queries, pressure, tasks) in [(0.37, 0, None, vec![]), (0.95, 1, Some(71.2), tasks)] {
        let mut resources = sample_resources(&json!({"status": "running", "cpu": 0.5}));
        let hosts = resources.as_array_mut().unwrap().iter_mut().filter(|row| row["type"] == "node");
        hosts.for_each(|host| host["cpu"] = cpu.into());
        let stub = stub_with_resources(resources, json!([])).await;
        let host = probe_host(&stub, DefibMachineIdentity::default()).await;
        assert_eq!(host.scrubbing_zfs_pool.is_some(), queries == 1);
        assert!(!host.other_online_hosts.contains(&host.name), "{:?}", host.other_online_hosts);
        assert_eq!(
            (vm_status_request_count(&stub), host.busiest_guests[0].pressure_cpu_percent, host.running_tasks),
            (queries, pressure, tasks)
        );
    }
}

#[tokio::test]
async fn dials_offline_host_at_its_own_address() {
    let mut resources = sample_resources(&json!({"status": "running"}));
    let rows = resources.as_array_mut().unwrap().iter_mut().filter(|row| row["type"] == "node");
    rows.for_each(|host| host["status"] = "offline".into());
    let member = |address: Value| json!([{"type": "node", "name": "pve1", "online": 0, "ip": address}]);
    let without_address = stub_with_resources(resources.clone(), member(Value::Null)).await;
    let outcome = run_hypervisor_probe(
        &vm_handle(&without_address, Some(101), None),
        ProbeKind::HypervisorHost,
        BYPASS_CACHE,
        TIMEOUT,
    )
    .await;
    assert!(
        matches!(&outcome, ProbeOutcome::Unknown(reason) if reason.to_string().contains("host pve1 is unreachable")),
        "{outcome:?}"
    );
    // No Proxmox runs on this machine, and its kernel refuses the connection. So the host is up.
    let with_address = stub_with_resources(resources, member("127.0.0.1".into())).await;
    let outcome = run_hypervisor_probe(
        &vm_handle(&with_address, Some(101), None),
        ProbeKind::HypervisorHost,
        BYPASS_CACHE,
        TIMEOUT,
    )
    .await;
    assert_eq!(outcome, ProbeOutcome::Failed(defib_engine::observation::ProbeFailure::ConnectionRefused));
}

#[tokio::test]
async fn finds_vm_on_renamed_host() {
    let renamed = Arc::new(std::sync::atomic::AtomicBool::new(false));
    let is_renamed = Arc::clone(&renamed);
    let name = move || if is_renamed.load(std::sync::atomic::Ordering::Relaxed) { "rack-a" } else { "pve1" };
    let sample_response = |name: &str| ok_response(&load_sample_response(name)["data"].to_string());
    let respond = move |request: &str| {
        let rows = sample_resources(&json!({"status": "running"})).to_string();
        let path = request.strip_prefix("GET ")?.replace(&format!("nodes/{}/", name()), "nodes/HOST/");
        Some(match path.as_str() {
            "cluster/resources" => ok_response(&rows.replace("pve1", name())),
            "cluster/status" => ok_response("[]"),
            "nodes/HOST/qemu/101/status/current" => sample_response("9/qemu_101_status_current_full.json"),
            "nodes/HOST/qemu/101/config?current=1" => sample_response("9/qemu_101_config.json"),
            tasks if tasks.starts_with("nodes/HOST/tasks") => ok_response("[]"),
            _ => error_response("9/error_500_gone_from_host.json"),
        })
    };
    let stub = ProxmoxStub::new(respond).await;
    let handle = vm_handle(&stub, Some(101), None);
    assert_eq!(probe_vm(&handle, BYPASS_CACHE).await.unwrap().host, "pve1");
    renamed.store(true, std::sync::atomic::Ordering::Relaxed);
    let host = async || probe_vm(&handle, BYPASS_CACHE).await.map(|vm| vm.host);
    let deadline = StallExcludingInstant::now() + TIMEOUT;
    // The inventory is cached briefly.
    while host().await != Ok("rack-a".to_owned()) {
        assert!(StallExcludingInstant::now() < deadline, "{:?}", host().await);
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

#[tokio::test]
async fn detects_where_defib_runs() {
    let container = json!({"type": "lxc", "vmid": 301, "node": "pve1", "name": "tools.example",
        "status": "running", "template": 0});
    let identity = |name: &str, uuid: Option<&str>, mac: &str| DefibMachineIdentity {
        hostname: Some(name.to_owned()),
        uuid: uuid.map(str::to_owned),
        mac_addresses: vec![mac.to_owned()],
    };
    let other_mac = "02:00:00:00:09:09";
    let vm = DefibLocation::Vm { id: 101, name: "cp1".to_owned() };
    let in_container = DefibLocation::Container { id: 301, name: "tools.example".to_owned() };
    for (defib_machine, address, expected) in [
        (identity("x", None, "02:00:00:00:01:01"), "192.0.2.11", Some(vm.clone())),
        (identity("x", NODE_UUID, other_mac), "192.0.2.11", Some(vm)),
        (identity("tools", None, "02:00:00:00:03:01"), "192.0.2.11", Some(in_container)),
        // Another user's container has the same name.
        (identity("tools", None, other_mac), "192.0.2.11", None),
        (identity("pve1", None, other_mac), "127.0.0.1", Some(DefibLocation::Host)),
    ] {
        let mut resources = sample_resources(&json!({"status": "running", "cpu": 0.5}));
        resources.as_array_mut().unwrap().push(container.clone());
        let stub =
            stub_with_resources(resources, json!([{"type": "node", "name": "pve1", "online": 1, "ip": address}])).await;
        let hostname = defib_machine.hostname.clone();
        assert_eq!(probe_host(&stub, defib_machine).await.defib_location_on_host, expected, "{hostname:?} {address}");
        let request_count =
            stub.received_requests().iter().filter(|request| request.contains("lxc/301/config")).count();
        assert_eq!(request_count, usize::from(hostname.as_deref() == Some("tools")), "no other container is read");
    }
}

#[test]
fn metric_is_stale_while_uptime_does_not_increase() {
    let read = || -> ProxmoxResources {
        serde_json::from_value(sample_resources(&json!({"status": "running", "cpu": 0.5}))).unwrap()
    };
    let cpu = |elapsed_s: u64, uptime_s: u64| {
        let since = StallExcludingInstant::now();
        let previous = BTreeMap::from([("101".to_owned(), (Duration::from_secs(uptime_s), since))]);
        let inventory = ProxmoxClusterInventory::new(
            read(),
            ProxmoxClusterStatus::default(),
            since + Duration::from_secs(elapsed_s),
            &previous,
        );
        inventory.guest_cpu_utilization(inventory.find_vm(101).unwrap())
    };
    // The uptime in the sample is 3000 s.
    assert_eq!((cpu(40, 2_990), cpu(20, 3_000), cpu(40, 3_000)), (Some(0.5), Some(0.5), None));
}

fn task(kind: &str, started_s: i64, exit_status: Option<&str>, guest: &str) -> ProxmoxTask {
    let upid = format!("UPID:pve1:00000001:00000001:{started_s:08X}:{kind}:{guest}:root@pam:");
    let (status, exit) = exit_status.map_or(("running", Value::Null), |exit_status| ("stopped", exit_status.into()));
    serde_json::from_value(json!({"upid": upid, "status": status, "exitstatus": exit})).unwrap()
}

#[test]
fn stop_cause_depends_on_tasks_not_on_user() {
    let vm_tasks = |kind: &str, started_s, exit_status| vec![task(kind, started_s, exit_status, "101")];
    let host_tasks = |kind: &str, started_s, exit_status| vec![task(kind, started_s, exit_status, "")];
    let operator = VmStopInitiator::User("root@pam".to_owned());
    let ok = Some("OK");
    let host_reboot = [host_tasks("startall", 1_300, ok), host_tasks("stopall", 990, ok)].concat();
    let cases = [
        (vm_tasks("qmshutdown", 1_000, ok), vec![], None, operator.clone()),
        (vm_tasks("qmstop", 1_000, ok), host_reboot.clone(), None, VmStopInitiator::Host),
        (vm_tasks("qmstop", 1_000, ok), host_tasks("stopall", 990, ok), None, operator.clone()),
        (vm_tasks("qmrollback", 1_000, ok), vec![], None, operator.clone()),
        (vm_tasks("qmstop", 100_000, ok), host_reboot, None, operator),
        (vm_tasks("qmstop", 1_000, Some("VM is locked (backup)")), vec![], None, VmStopInitiator::GuestOrCrash),
        (vm_tasks("qmstart", 1_000, ok), vec![], None, VmStopInitiator::GuestOrCrash),
        (vec![], host_tasks("startall", 2_000, None), None, VmStopInitiator::Host),
        (vec![], vec![], Some("stopped"), VmStopInitiator::HaManager),
        (vec![], vec![], Some("started"), VmStopInitiator::GuestOrCrash),
    ];
    for (vm_tasks, host_tasks, ha, expected) in cases {
        assert_eq!(find_stop_initiator(&vm_tasks, &host_tasks, ha), expected, "{vm_tasks:?} {host_tasks:?}");
    }
}
