//! How defib reads Proxmox's answers, with samples of real ones (`tests/proxmox`).

use std::sync::Arc;
use std::time::Duration;

use defib_engine::observation::{DefibLocation, HostTask, HypervisorHost, VmPermissions, VmState, VmStopInitiator};
use serde_json::{Value, json};

use super::api::tests::{Pve, refusal, sample, well};
use super::api::{Cluster, Resources, Task};
use super::round::Round;
use super::stopped::stopped_by;
use super::*;
use crate::hypervisor::poll;
use defib_engine::observation::{ProbeData, ProbeKind, ProbeOutcome};

const WITHIN: Duration = Duration::from_secs(30);

/// All guests and hosts of the sample, with changes to the node's machine.
fn resources(changed: &Value) -> Value {
    let [mut guests, hosts] = ["vm", "node"]
        .map(|kind| sample(&format!("9/cluster_resources_{kind}.json"))["data"].as_array().unwrap().clone());
    let machine = guests[0].as_object_mut().unwrap();
    machine.extend(changed.as_object().unwrap().clone());
    guests.into_iter().chain(hosts).collect()
}

/// A Proxmox that runs the node's machine as 101. `changed`: the changed fields in its list of guests.
async fn pve(changed: Value) -> Pve {
    pve_with(resources(&changed), sample("9/cluster_status.json")["data"].clone()).await
}

/// A Proxmox with these guests and hosts, and these members.
async fn pve_with(resources: Value, members: Value) -> Pve {
    pve_where(resources, members, "running").await
}

/// The same, with this QEMU state of the node's machine.
async fn pve_where(resources: Value, members: Value, qemu: &'static str) -> Pve {
    pve_allowing(resources, members, qemu, json!({"/": {"VM.Audit": 1, "Sys.Audit": 1}})).await
}

/// The same, which allows this to each of our tokens.
async fn pve_allowing(resources: Value, members: Value, qemu: &'static str, rights: Value) -> Pve {
    let answer = move |request: &str| {
        let of = |name: &str| well(&sample(name)["data"].to_string());
        Some(match request.strip_prefix("GET ")? {
            "cluster/resources" => well(&resources.to_string()),
            "cluster/status" => well(&members.to_string()),
            "access/permissions" => well(&rights.to_string()),
            "nodes/pve1/status" => of("9/node_status.json"),
            "nodes/pve1/qemu/101/status/current" => {
                let mut status = sample("9/qemu_101_status_current_full.json")["data"].take();
                status["qmpstatus"] = qemu.into();
                well(&status.to_string())
            }
            "nodes/pve1/qemu/101/config?current=1" => of("9/qemu_101_config.json"),
            "nodes/pve1/lxc/301/config?current=1" => {
                well(r#"{"hostname": "tools", "net0": "name=eth0,bridge=vmbr0,hwaddr=02:00:00:00:03:01,type=veth"}"#)
            }
            config if config.ends_with("config?current=1") => {
                well(r#"{"smbios1": "uuid=00000000-0000-4000-8000-000000000999"}"#)
            }
            tasks if tasks.starts_with("nodes/pve1/tasks") => well("[]"),
            "nodes/pve1/replication" => well(r#"[{"guest": 101, "pid": 4711}, {"guest": 102}]"#),
            "nodes/pve1/disks/zfs" => well(r#"[{"name": "rpool"}]"#),
            "nodes/pve1/disks/zfs/rpool" => well(r#"{"scan": "scrub in progress since Sun Dec 13 00:24:01 2026"}"#),
            _ => refusal("9/error_500_gone_from_host.json"),
        })
    };
    Pve::new(answer).await
}

fn guest(pve: &Pve, named: Option<u64>, uuid: Option<&str>) -> Guest {
    let datacenter = Arc::new(Datacenter::new("rack1".to_owned(), pve.client()));
    let node = Node { cluster: "prod".to_owned(), name: "cp1".to_owned(), vm: named, talos: None, members: Vec::new() };
    let guest = Guest { datacenter, node, known: Mutex::default() };
    guest.known().uuid = uuid.map(|uuid| (AwakeInstant::now(), uuid.to_owned()));
    guest
}

/// The node's own UUID, as its Talos reported it before.
const OWN: Option<&str> = Some("00000000-0000-4000-8000-000000000101");

async fn machine(guest: &Guest, closely: bool) -> Result<VirtualMachine, String> {
    match poll(guest, ProbeKind::HypervisorVm, closely, WITHIN).await {
        ProbeOutcome::Healthy(ProbeData::HypervisorVm(machine)) => Ok(*machine),
        ProbeOutcome::Unknown(why) => Err(why.to_string()),
        other => panic!("{other:?}"),
    }
}

fn looks(pve: &Pve) -> usize {
    pve.asked().iter().filter(|asked| asked.ends_with("status/current")).count()
}

#[tokio::test]
async fn a_machine_is_looked_at_closely_where_somebody_waits_and_in_passing_otherwise() {
    let pve = pve(json!({"status": "running", "cpu": 0.4})).await;
    let guest = guest(&pve, None, OWN);
    let close = machine(&guest, false).await.unwrap();
    assert_eq!((close.id, close.host.as_str(), &close.state), (101, "pve1", &VmState::Running));
    assert_eq!(close.uuid.as_deref(), OWN);
    assert_eq!((close.qmp_responds, close.cpu_units, close.cpu_units_default), (Some(true), Some(100), Some(100)));
    assert_eq!((close.neighbour_cpu_units, close.pressure_cpu_percent), (Some(100), Some(71.2)));
    assert_eq!((looks(&pve), close.cpu_percent), (1, Some(48.0)), "the first look is a close one");
    let passing = machine(&guest, false).await.unwrap();
    assert_eq!((looks(&pve), passing.cpu_percent), (1, Some(40.0)), "the round tells");
    assert_eq!(machine(&guest, true).await.unwrap(), close);
    assert_eq!(looks(&pve), 2);
    assert_eq!(pve.asked().iter().filter(|asked| asked.contains("qemu/102/config")).count(), 1, "{:?}", pve.asked());
}

#[tokio::test]
async fn what_does_not_simply_run_is_looked_at_closely_each_time() {
    for changed in [json!({"status": "paused"}), json!({"status": "running", "lock": "backup"})] {
        let pve = pve(changed).await;
        let guest = guest(&pve, Some(101), None);
        for look in 1..3 {
            machine(&guest, false).await.unwrap();
            assert_eq!(looks(&pve), look);
        }
    }
}

/// The hosts report the states of their machines to each other only every 10 s.
#[tokio::test]
async fn a_list_that_is_behind_does_not_wake_a_machine_that_stands_still() {
    let members = sample("9/cluster_status.json")["data"].clone();
    let pve = pve_where(resources(&json!({"status": "running"})), members, "paused").await;
    let guest = guest(&pve, None, OWN);
    for closely in [true, false, false] {
        assert_eq!(machine(&guest, closely).await.unwrap().state, VmState::Paused);
    }
}

#[tokio::test]
async fn a_node_whose_machine_is_not_certain_has_none() {
    let pve = pve(json!({"status": "running"})).await;
    let cases = [
        (None, None, "defib cannot tell which VM cp1 is"),
        (None, Some("00000000-0000-4000-8000-000000000999"), "have the same UUID. Set `vm` for cp1"),
        (None, Some("00000000-0000-4000-8000-000000000001"), "defib cannot tell yet which VM cp1 is"),
        (Some(101), Some("00000000-0000-4000-8000-000000000001"), "VM 101 is another machine than cp1"),
        (Some(999), OWN, "rack1 has no VM 999"),
    ];
    for (named, uuid, said) in cases {
        let why = machine(&guest(&pve, named, uuid), true).await.unwrap_err();
        assert!(why.contains(said), "{why}");
    }
}

#[tokio::test]
async fn a_machine_that_left_the_list_is_gone_only_for_a_token_that_sees_every_machine() {
    let (all, one) = (json!({"/": {"VM.Audit": 1, "Sys.Audit": 1}}), json!({"/vms/102": {"VM.Audit": 1}}));
    for (rights, state) in [(all, Some(VmState::Unlisted)), (one, None)] {
        let members = sample("9/cluster_status.json")["data"].clone();
        let others = resources(&json!({})).as_array().unwrap()[1..].into();
        let pve = pve_allowing(others, members, "running", rights).await;
        let guest = guest(&pve, Some(101), None);
        assert!(machine(&guest, true).await.is_err(), "a machine that defib never saw is not gone");
        guest.known().close = Some((AwakeInstant::now(), VirtualMachine { id: 101, ..VirtualMachine::default() }));
        assert_eq!(machine(&guest, true).await.ok().map(|machine| machine.state), state);
    }
}

#[tokio::test]
async fn a_host_tells_what_it_has_and_who_uses_it() {
    let pve = pve(json!({"status": "running", "cpu": 0.5})).await;
    let seen = poll(&guest(&pve, Some(101), None), ProbeKind::HypervisorHost, true, WITHIN).await;
    let ProbeOutcome::Healthy(ProbeData::HypervisorHost(host)) = seen else { panic!("{seen:?}") };
    let HypervisorHost { name, cpu_percent, cpus, memory_allocated_bytes: memory_promised_bytes, guests, .. } = *host;
    assert_eq!((name.as_str(), cpu_percent, cpus), ("pve1", Some(37.0), Some(16)));
    assert_eq!((guests[0].id, guests[0].cpus_used), (101, 2.0));
    assert_eq!(memory_promised_bytes, None, "Proxmox knows nothing of two guests, so there is no sum");
}

#[tokio::test]
async fn promised_memory_counts_what_runs_and_is_unknown_where_a_guest_may_be_hidden() {
    let gib = |many: u64| many << 30;
    let all = resources(&json!({"status": "running", "cpu": 0.5}));
    let hosts = all.as_array().unwrap().iter().filter(|row| row["type"] == "node").cloned();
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
    let all: Value = guests.into_iter().chain(hosts).collect();
    for (rights, promised, obeys) in [
        (json!({"/": {"VM.Audit": 1, "Sys.Audit": 1, "VM.PowerMgmt": 1}}), Some(gib(10)), VmPermissions::PowerOnly),
        (
            json!({"/": {"VM.Audit": 1, "Sys.Audit": 1, "VM.PowerMgmt": 1, "VM.Config.CPU": 1}}),
            Some(gib(10)),
            VmPermissions::Full,
        ),
        (
            json!({"/": {"Sys.Audit": 1}, "/vms/101": {"VM.Audit": 1}}),
            None,
            VmPermissions::Denied("it lacks VM.PowerMgmt on /vms/101".to_owned()),
        ),
    ] {
        let pve = pve_allowing(all.clone(), json!([]), "running", rights).await;
        let host = host(&pve, Own::default()).await;
        assert_eq!((host.memory_allocated_bytes, host.permissions), (promised, obeys));
    }
}

#[test]
fn every_word_of_qemu_has_a_meaning() {
    let states = |words: &[&str]| words.iter().map(|word| super::machine::state(word)).collect::<Vec<_>>();
    let plain = states(&["running", "paused", "prelaunch", "io-error", "suspended", "shutdown"]);
    use VmState::{IoError, Paused, Prelaunch, Running, ShutDown, Suspended};
    assert_eq!(plain, [Running, Paused, Prelaunch, IoError, Suspended, ShutDown]);
    let crashed = states(&["internal-error", "guest-panicked", "watchdog"]);
    assert!(crashed.iter().all(|state| matches!(state, VmState::Crashed(_))), "{crashed:?}");
    let busy = ["inmigrate", "postmigrate", "finish-migrate", "save-vm", "restore-vm", "debug", "colo"];
    let busy = states(&busy);
    assert!(busy.iter().all(|state| matches!(state, VmState::Busy(_))), "{busy:?}");
    assert_eq!(super::machine::state("new-in-qemu-99"), VmState::Unknown("new-in-qemu-99".to_owned()));
}

async fn host(pve: &Pve, own: Own) -> HypervisorHost {
    let guest = guest(pve, Some(101), None);
    guest.datacenter.own.set(own).unwrap();
    match poll(&guest, ProbeKind::HypervisorHost, true, WITHIN).await {
        ProbeOutcome::Healthy(ProbeData::HypervisorHost(host)) => *host,
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn a_busy_host_tells_how_long_guests_wait_and_what_else_runs() {
    let task = |kind: &str, guest| HostTask { kind: kind.to_owned(), guest };
    let runs = vec![task(HostTask::REPLICATION, Some(101)), task(HostTask::SCRUB, None)];
    for (cpu, looked, waits, runs) in [(0.37, 0, None, vec![]), (0.95, 1, Some(71.2), runs)] {
        let mut all = resources(&json!({"status": "running", "cpu": 0.5}));
        let hosts = all.as_array_mut().unwrap().iter_mut().filter(|row| row["type"] == "node");
        hosts.for_each(|host| host["cpu"] = cpu.into());
        let pve = pve_with(all, json!([])).await;
        let host = host(&pve, Own::default()).await;
        assert_eq!(host.scrubbing_pool.is_some(), looked == 1);
        assert!(!host.other_hosts.contains(&host.name), "{:?}", host.other_hosts);
        assert_eq!((looks(&pve), host.guests[0].pressure_cpu_percent, host.tasks), (looked, waits, runs));
    }
}

#[tokio::test]
async fn a_host_that_its_peers_have_lost_is_asked_at_its_own_address() {
    let mut all = resources(&json!({"status": "running"}));
    let rows = all.as_array_mut().unwrap().iter_mut().filter(|row| row["type"] == "node");
    rows.for_each(|host| host["status"] = "offline".into());
    let member = |address: Value| json!([{"type": "node", "name": "pve1", "online": 0, "ip": address}]);
    let nobody = pve_with(all.clone(), member(Value::Null)).await;
    let seen = poll(&guest(&nobody, Some(101), None), ProbeKind::HypervisorHost, true, WITHIN).await;
    assert!(matches!(&seen, ProbeOutcome::Unknown(why) if why.to_string().contains("nobody reaches pve1")), "{seen:?}");
    // No Proxmox runs on this machine, and its kernel refuses the connection. So the host is up.
    let lives = pve_with(all, member("127.0.0.1".into())).await;
    let seen = poll(&guest(&lives, Some(101), None), ProbeKind::HypervisorHost, true, WITHIN).await;
    assert_eq!(seen, ProbeOutcome::Unhealthy(defib_engine::observation::ProbeFailure::Refused));
}

#[tokio::test]
async fn a_machine_is_found_on_a_host_that_was_renamed() {
    let renamed = Arc::new(std::sync::atomic::AtomicBool::new(false));
    let now = Arc::clone(&renamed);
    let name = move || if now.load(std::sync::atomic::Ordering::Relaxed) { "rack-a" } else { "pve1" };
    let of = |name: &str| well(&sample(name)["data"].to_string());
    let answer = move |request: &str| {
        let rows = resources(&json!({"status": "running"})).to_string();
        let path = request.strip_prefix("GET ")?.replace(&format!("nodes/{}/", name()), "nodes/HOST/");
        Some(match path.as_str() {
            "cluster/resources" => well(&rows.replace("pve1", name())),
            "cluster/status" => well("[]"),
            "nodes/HOST/qemu/101/status/current" => of("9/qemu_101_status_current_full.json"),
            "nodes/HOST/qemu/101/config?current=1" => of("9/qemu_101_config.json"),
            tasks if tasks.starts_with("nodes/HOST/tasks") => well("[]"),
            _ => refusal("9/error_500_gone_from_host.json"),
        })
    };
    let pve = Pve::new(answer).await;
    let guest = guest(&pve, Some(101), None);
    assert_eq!(machine(&guest, true).await.unwrap().host, "pve1");
    renamed.store(true, std::sync::atomic::Ordering::Relaxed);
    let host = async || machine(&guest, true).await.map(|machine| machine.host);
    let until = AwakeInstant::now() + WITHIN;
    // The result of a round is used for a moment.
    while host().await != Ok("rack-a".to_owned()) {
        assert!(AwakeInstant::now() < until, "{:?}", host().await);
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

#[tokio::test]
async fn defib_finds_itself_among_the_guests_of_a_host_and_on_the_host() {
    let container = json!({"type": "lxc", "vmid": 301, "node": "pve1", "name": "tools.example", "status": "running", "template": 0});
    let own = |name: &str, uuid: Option<&str>, mac: &str| Own {
        name: Some(name.to_owned()),
        uuid: uuid.map(str::to_owned),
        macs: vec![mac.to_owned()],
    };
    let (other, vm) = ("02:00:00:00:09:09", DefibLocation::Vm { id: 101, name: "cp1".to_owned() });
    let in_container = DefibLocation::Container { id: 301, name: "tools.example".to_owned() };
    for (own, address, expected) in [
        (own("x", None, "02:00:00:00:01:01"), "192.0.2.11", Some(vm.clone())),
        (own("x", OWN, other), "192.0.2.11", Some(vm)),
        (own("tools", None, "02:00:00:00:03:01"), "192.0.2.11", Some(in_container)),
        // Another user's container has the same name.
        (own("tools", None, other), "192.0.2.11", None),
        (own("pve1", None, other), "127.0.0.1", Some(DefibLocation::Host)),
    ] {
        let mut all = resources(&json!({"status": "running", "cpu": 0.5}));
        all.as_array_mut().unwrap().push(container.clone());
        let pve = pve_with(all, json!([{"type": "node", "name": "pve1", "online": 1, "ip": address}])).await;
        let named = own.name.clone();
        assert_eq!(host(&pve, own).await.defib_location, expected, "{named:?} {address}");
        let asked = pve.asked().iter().filter(|asked| asked.contains("lxc/301/config")).count();
        assert_eq!(asked, usize::from(named.as_deref() == Some("tools")), "no other container is read");
    }
}

#[test]
fn a_figure_whose_machine_does_not_grow_older_is_none() {
    let read =
        || -> Resources { serde_json::from_value(resources(&json!({"status": "running", "cpu": 0.5}))).unwrap() };
    let cpu = |before_s: u64, uptime_s: u64| {
        let since = AwakeInstant::now();
        let before = BTreeMap::from([("101".to_owned(), (Duration::from_secs(uptime_s), since))]);
        let round = Round::of(read(), Cluster::default(), since + Duration::from_secs(before_s), &before);
        round.cpu(round.machine(101).unwrap())
    };
    // The uptime in the sample is 3000 s.
    assert_eq!((cpu(40, 2_990), cpu(20, 3_000), cpu(40, 3_000)), (Some(0.5), Some(0.5), None));
}

fn task(kind: &str, began_s: i64, end: Option<&str>, guest: &str) -> Task {
    let upid = format!("UPID:pve1:00000001:00000001:{began_s:08X}:{kind}:{guest}:root@pam:");
    let (status, exit) = end.map_or(("running", Value::Null), |end| ("stopped", end.into()));
    serde_json::from_value(json!({"upid": upid, "status": status, "exitstatus": exit})).unwrap()
}

#[test]
fn who_stopped_a_machine_is_told_by_what_happened_and_not_by_a_name() {
    let own = |kind: &str, began_s, end| vec![task(kind, began_s, end, "101")];
    let whole = |kind: &str, began_s, end| vec![task(kind, began_s, end, "")];
    let (person, ok) = (VmStopInitiator::User("root@pam".to_owned()), Some("OK"));
    let down = [whole("startall", 1_300, ok), whole("stopall", 990, ok)].concat();
    let cases = [
        (own("qmshutdown", 1_000, ok), vec![], None, person.clone()),
        (own("qmstop", 1_000, ok), down.clone(), None, VmStopInitiator::Host),
        (own("qmstop", 1_000, ok), whole("stopall", 990, ok), None, person.clone()),
        (own("qmrollback", 1_000, ok), vec![], None, person.clone()),
        (own("qmstop", 100_000, ok), down, None, person),
        (own("qmstop", 1_000, Some("VM is locked (backup)")), vec![], None, VmStopInitiator::Guest),
        (own("qmstart", 1_000, ok), vec![], None, VmStopInitiator::Guest),
        (vec![], whole("startall", 2_000, None), None, VmStopInitiator::Host),
        (vec![], vec![], Some("stopped"), VmStopInitiator::HaManager),
        (vec![], vec![], Some("started"), VmStopInitiator::Guest),
    ];
    for (own, whole, ha, expected) in cases {
        assert_eq!(stopped_by(&own, &whole, ha), expected, "{own:?} {whole:?}");
    }
}
