//! Workers: two hundred in the real API server and etcd, and two with real kubelets on the simulated Proxmox.

use std::path::{Path, PathBuf};
use std::process::Output;
use std::time::Duration;

use defib_lab::proxmox::HypervisorFault;
use defib_lab::{LabComponent, LabFault, LabNode};
use serde_json::{Value, json};

use crate::proxmox;
use crate::support::{DaemonProcess, E2eContext, TestConfig, wait_until};

/// A lease must stall for 45 s, is read every 10 s, and the finding waits for 15 s; plus a margin for a busy machine.
const TIMEOUT: Duration = Duration::from_secs(240);
/// More than fit in one page of an etcd response.
const WORKER_COUNT: u64 = 200;

/// The evidence of an open finding; empty while there is none.
fn finding_evidence(e2e: &E2eContext, config: &TestConfig, finding: &str) -> String {
    let status = e2e.run_status_json(config);
    let found = status["findings"].as_array().into_iter().flatten().find(|entry| entry["finding"] == finding);
    found.and_then(|entry| entry["text"].as_str()).unwrap_or_default().to_owned()
}

/// Nodes and leases without a kubelet. Deleted on drop.
struct FakeWorkers<'a> {
    e2e: &'a E2eContext,
    kubectl: PathBuf,
}

impl FakeWorkers<'_> {
    fn new(e2e: &E2eContext) -> FakeWorkers<'_> {
        let kubectl =
            defib_lab::provide_kubernetes_and_etcd_clis(&|_| {}).unwrap().remove(0).path.with_file_name("kubectl");
        let objects = (1..=WORKER_COUNT).flat_map(|number| {
            let labels = json!({ "registered": if number <= WORKER_COUNT / 2 { "first" } else { "second" } });
            let name = format!("many-{number:03}");
            let status = json!({ "conditions": [{ "type": "Ready", "status": "True" }] });
            let node_metadata = json!({ "name": name, "labels": labels });
            let lease_metadata = json!({ "name": name, "namespace": "kube-node-lease", "labels": labels });
            [
                json!({ "apiVersion": "v1", "kind": "Node", "metadata": node_metadata, "status": status }),
                json!({ "apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": lease_metadata }),
            ]
        });
        let file = e2e.lab.layout().run_dir().join("e2e-workers.json");
        let list = json!({ "apiVersion": "v1", "kind": "List", "items": objects.collect::<Value>() });
        std::fs::write(&file, list.to_string()).unwrap();
        let workers = FakeWorkers { e2e, kubectl };
        workers.run_kubectl(&format!("create --validate=false -f {}", file.display()));
        workers
    }

    fn try_kubectl(&self, line: &str) -> std::io::Result<Output> {
        let layout = self.e2e.lab.layout();
        let mut kubectl =
            self.e2e.lab.command_on_defib_host(Path::new(&self.kubectl)).map_err(std::io::Error::other)?;
        kubectl.args(line.split(' ')).env("KUBECONFIG", layout.kubeconfig_file()).env("HOME", layout.run_dir()).output()
    }

    fn run_kubectl(&self, line: &str) {
        let output = self.try_kubectl(line).unwrap();
        assert!(output.status.success(), "kubectl {line}: {}", String::from_utf8_lossy(&output.stderr));
    }

    /// Writes the leases with this label every 10 s, as kubelets do, until the condition holds.
    fn renew_leases_until(&self, label: &str, description: &str, mut condition: impl FnMut() -> bool) {
        let mut last_renewal_period = 0;
        wait_until(description, TIMEOUT, || {
            let now = std::time::UNIX_EPOCH.elapsed().unwrap().as_secs() / 10;
            if std::mem::replace(&mut last_renewal_period, now) == now {
                return false;
            }
            self.run_kubectl(&format!("annotate leases -n kube-node-lease -l {label} --overwrite renewed={now}"));
            condition()
        });
    }
}

impl Drop for FakeWorkers<'_> {
    fn drop(&mut self) {
        let _ = self.try_kubectl("delete nodes,leases -n kube-node-lease -l registered --wait=false");
        let _ = self.try_kubectl("delete clusterrole,clusterrolebinding defib");
    }
}

fn all_workers_report(e2e: &E2eContext, config: &TestConfig) -> bool {
    e2e.run_status_json(config)["workers"]["reporting"] == WORKER_COUNT
}

/// Creates the workers and starts a daemon. Returns when the daemon has seen every lease being renewed.
fn monitor_fake_workers<'a>(e2e: &'a E2eContext, config_name: &str) -> (FakeWorkers<'a>, TestConfig, DaemonProcess) {
    let workers = FakeWorkers::new(e2e);
    let config = e2e.write_config(config_name, &[]);
    let daemon = e2e.spawn_daemon(&config);
    workers.renew_leases_until("registered", "all workers report", || all_workers_report(e2e, &config));
    (workers, config, daemon)
}

/// The daemon reads all pages of the workers' leases from etcd, and a one-shot check lists the workers in the API.
pub(crate) fn counts_many_workers(e2e: &E2eContext) {
    let (workers, config, mut daemon) = monitor_fake_workers(e2e, "count-workers");
    assert!(daemon.terminate().success());

    // A one-shot check cannot see leases being renewed. It needs permission to list nodes.
    let (_, report) = e2e.run_check_json(&config);
    assert_eq!(report["workers"], Value::Null);
    workers.run_kubectl("create clusterrole defib --verb=list --resource=nodes");
    workers.run_kubectl("create clusterrolebinding defib --clusterrole=defib --user=defib");
    wait_until("a one-time check lists the workers", TIMEOUT, || {
        let (_, report) = e2e.run_check_json(&config);
        report["workers"]["reporting"] == WORKER_COUNT
    });
}

/// The workers that stop sort last in etcd. Nothing marks them NotReady here, so only their leases show the loss.
pub(crate) fn detects_half_of_workers_lost(e2e: &E2eContext) {
    let (workers, config, mut daemon) = monitor_fake_workers(e2e, "many-workers");
    let nodes_lost_evidence = || finding_evidence(e2e, &config, "nodes-lost");
    workers.renew_leases_until("registered=first", "half are lost", || nodes_lost_evidence().starts_with("100 of 200"));
    let names = "many-101, many-102, many-103, many-104, many-105 and 95 more";
    assert_eq!(
        nodes_lost_evidence(),
        format!(
            "100 of 200 workers are NotReady or not reporting ({names}). At least 32 of these workers stopped \
             reporting within the same minute"
        )
    );
    workers.renew_leases_until("registered", "all are back", || {
        all_workers_report(e2e, &config) && nodes_lost_evidence().is_empty()
    });
    assert_eq!(daemon.journaled_action_count(), 0);
    assert!(daemon.terminate().success());
}

/// The Proxmox host starves one worker, then kills both. defib may start VMs, but never those of workers.
pub(crate) fn reports_starved_and_killed_workers(e2e: &E2eContext) {
    let edits = [("mode: observe", "mode: act"), ("arm: [restart-kubelet]", "arm-unproven: [revive-vm]")];
    let config = proxmox::write_config_with_hypervisor(e2e, "workers", &edits);
    let mut daemon = e2e.spawn_daemon(&config);
    let evidence_of = |finding| finding_evidence(e2e, &config, finding);
    wait_until("both report", TIMEOUT, || e2e.run_status_json(&config)["workers"]["reporting"] == 2);

    // A kubelet keeps reporting with a hundredth of a CPU, so this one is stopped as well.
    let noisy_neighbours = LabFault::Hypervisor(HypervisorFault::NoisyNeighbors, None);
    proxmox::raise_control_plane_cpu_weight(e2e);
    e2e.lab.inject_fault(noisy_neighbours).unwrap();
    e2e.lab.inject_fault(LabFault::Hang(LabNode::Worker1, Some(LabComponent::Kubelet))).unwrap();
    wait_until("worker1's CPU pressure is reported", TIMEOUT, || {
        let text = evidence_of("workers-starved");
        text.contains("worker1 on pve1 has ") && text.contains("% CPU pressure")
    });
    e2e.lab.remove_fault(noisy_neighbours).unwrap();
    e2e.lab.remove_fault(LabFault::Hang(LabNode::Worker1, Some(LabComponent::Kubelet))).unwrap();

    LabNode::WORKERS
        .into_iter()
        .for_each(|node| e2e.lab.inject_fault(LabFault::Hypervisor(HypervisorFault::KillQemu, Some(node))).unwrap());
    let expected =
        "worker1 (VM 201 on pve1) is stopped, worker2 (VM 202 on pve1) is stopped; no stop was requested in Proxmox";
    wait_until("both VMs are reported as stopped", TIMEOUT, || evidence_of("workers-vm-ended") == expected);
    wait_until("the shared host is named", TIMEOUT, || evidence_of("nodes-lost").contains("These workers run on pve1"));
    // The noisy neighbors may have starved the control plane, too, and `status` lists its steps first.
    wait_until("the control plane has enough CPU time", TIMEOUT, || evidence_of("host-starved").is_empty());
    let screen = String::from_utf8(e2e.run_defib(&config, &["status"]).stdout).unwrap();
    assert!(screen.contains("qm start 201"), "{screen}");
    assert_eq!(daemon.journaled_action_count(), 0);
    assert!(daemon.terminate().success());
}
