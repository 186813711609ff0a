//! Reboots a machine through the RPC, and through a playbook on an operator's request.
//!
//! The talosconfig context `reader` has the role os:reader, and `lab` has os:operator.

use std::time::Duration;

use defib_engine::action::RebootMode;
use defib_lab::LabNode;
use defib_lab::fault::{LabFault, LabFaultKind};

use crate::metrics::machine_metrics;
use crate::support::{E2eContext, parse_json_stdout, wait_until};
use crate::talos_client::{TALOS_CALL_TIMEOUT, assert_refused_as_unauthorized, talos_call_deadline, talos_client};

/// The time for a node to come back, on a busy machine.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(120);

/// Only a reboot repairs a hung member, because Talos does not restart etcd. Replaces the shipped playbook of the same
/// name.
const PLAYBOOK: &str = "\
name: reboot-hung-etcd
when: { finding: etcd-member-hung, for: 5s }
limits: { per-node: 1 per 6h, per-cluster: 1 per 6h, cooldown: 10m }
steps:
  - collect-evidence
  - reboot-node: { mode: powercycle, deadline: 30s }
verify: { cleared: etcd-member-hung, within: 5m, steady-for: 5s }
on-failure: notify
";

/// When each node booted, in seconds since 1970.
fn boot_times(e2e: &E2eContext) -> Vec<u64> {
    e2e.run_on_defib_host(async || {
        let mut times = Vec::new();
        for node in LabNode::CONTROL_PLANES {
            times.push(machine_metrics(e2e, node).await.boot_time_s);
        }
        times
    })
}

#[derive(Debug)]
struct RebootCall {
    mode: String,
    roles: String,
    status: String,
}

fn reboot_calls(e2e: &E2eContext, node: LabNode) -> Vec<RebootCall> {
    let calls = e2e.lab.read_talos_calls(node).unwrap().into_iter().filter(|call| call.rpc == "Reboot");
    calls.map(|call| RebootCall { mode: call.argument, roles: call.caller_roles, status: call.grpc_status }).collect()
}

pub(crate) fn reboots_via_rpc(e2e: &E2eContext) {
    let node = LabNode::Cp2;
    let before = boot_times(e2e);
    let earlier_call_count = reboot_calls(e2e, node).len();
    e2e.run_on_defib_host(async || {
        let error = talos_client(e2e, node, "reader")
            .reboot(RebootMode::Default, talos_call_deadline(), TALOS_CALL_TIMEOUT)
            .await
            .unwrap_err();
        assert_refused_as_unauthorized(&error);
        // Talos returns an ID that tags the events of this reboot.
        let actor_id = talos_client(e2e, node, "lab")
            .reboot(RebootMode::Powercycle, talos_call_deadline(), TALOS_CALL_TIMEOUT)
            .await
            .unwrap();
        assert!(!actor_id.is_empty());
    });
    let received = reboot_calls(e2e, node).split_off(earlier_call_count);
    let modes_and_roles: Vec<_> = received.iter().map(|call| (call.mode.as_str(), call.roles.as_str())).collect();
    assert_eq!(modes_and_roles, [("DEFAULT", "os:reader"), ("POWERCYCLE", "os:operator")]);
    assert!(received[0].status.contains("not authorized") && received[1].status == "OK", "{received:?}");
    wait_until("the machine has booted and its services run", RECOVERY_TIMEOUT, || {
        e2e.run_on_defib_host(async || {
            let talos = talos_client(e2e, node, "reader");
            let (Ok(machine), Ok(services)) =
                (talos.machine_metrics(TALOS_CALL_TIMEOUT).await, talos.services(TALOS_CALL_TIMEOUT).await)
            else {
                return false;
            };
            let is_running =
                |id: &str| services.services.iter().any(|service| service.id == id && service.is_running());
            machine.boot_time_s > before[1] && ["cri", "etcd", "kubelet"].into_iter().all(is_running)
        })
    });
    e2e.heal_lab();
    let after = boot_times(e2e);
    assert_eq!((after[0], after[2]), (before[0], before[2]), "the other nodes did not reboot");
}

pub(crate) fn reboots_on_operator_request(e2e: &E2eContext) {
    let node = LabNode::Cp3;
    let dir = e2e.lab.layout().run_dir().join("e2e-playbooks");
    std::fs::create_dir_all(&dir).unwrap();
    std::fs::write(dir.join("reboot-hung-etcd.yaml"), PLAYBOOK).unwrap();
    let listen = "listen: 127.0.0.1:9870\n";
    let config = e2e.write_config("reboot", &[(listen, &format!("{listen}playbooks: e2e-playbooks\n"))]);
    let before = boot_times(e2e);
    let calls_before = LabNode::CONTROL_PLANES.map(|node| reboot_calls(e2e, node).len());
    let mutating_calls_before = e2e.mutating_talos_call_count();

    let fault: LabFaultKind = "hang-etcd".parse().unwrap();
    let fault: LabFault = fault.to_fault_on_node(Some(node)).unwrap();
    e2e.lab.inject_fault(fault).unwrap();
    // One source of evidence is not enough to reboot a node, and Talos checks its etcd every 20 s.
    wait_until("Talos reports etcd as unhealthy", RECOVERY_TIMEOUT, || {
        let services =
            e2e.run_on_defib_host(async || talos_client(e2e, node, "reader").services(TALOS_CALL_TIMEOUT).await);
        services.is_ok_and(|services| services.etcd().is_some_and(|etcd| etcd.is_healthy == Some(false)))
    });
    // A safety check blocks while any machine has booted within five minutes; the command then waits.
    let line = "recover --playbook reboot-hung-etcd --node cp3 --yes --confirm cp3 --wait 6m --output json";
    let output = e2e.run_defib(&config, &line.split(' ').collect::<Vec<_>>());
    let stderr = String::from_utf8_lossy(&output.stderr);
    let result = parse_json_stdout(&output);
    assert_eq!((output.status.code(), &result["result"]), (Some(0), &"recovered".into()), "{result:#}\n{stderr}");

    let after = boot_times(e2e);
    assert_eq!((after[0], after[1]), (before[0], before[1]), "the other nodes did not reboot");
    assert!(after[2] > before[2], "{before:?} {after:?}");
    let new_calls: Vec<usize> = LabNode::CONTROL_PLANES
        .iter()
        .zip(calls_before)
        .map(|(node, old)| reboot_calls(e2e, *node).len() - old)
        .collect();
    assert_eq!(new_calls, [0, 0, 1], "one machine was rebooted, once");
    assert_eq!(reboot_calls(e2e, node).last().unwrap().mode, "POWERCYCLE");
    assert_eq!(e2e.mutating_talos_call_count(), mutating_calls_before + 1, "the reboot was the only mutating call");
}
