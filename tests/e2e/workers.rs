//! Workers: two hundred in the real API server and etcd, and two with real kubelets on the simulated Proxmox.

use std::path::{Path, PathBuf};
use std::process::Output;
use std::time::Duration;

use defib_lab::proxmox::HostFault;
use defib_lab::{Fault, Node, Part};
use serde_json::{Value, json};

use crate::proxmox;
use crate::support::{Config, Stage, await_that};

/// A lease stands still for 45 s, is read every 10 s, and the finding waits for 15 s; and room for a busy machine.
const WITHIN: Duration = Duration::from_secs(240);
/// More than one page of etcd's answers holds.
const MANY: u64 = 200;

/// The evidence of an open finding; empty while there is none.
fn evidence(stage: &Stage, config: &Config, finding: &str) -> String {
    let status = stage.status(config);
    let found = status["findings"].as_array().into_iter().flatten().find(|one| one["finding"] == finding);
    found.and_then(|one| one["text"].as_str()).unwrap_or_default().to_owned()
}

/// Nodes and leases that no kubelet stands behind. They are deleted when this is dropped.
struct Registered<'a> {
    stage: &'a Stage,
    kubectl: PathBuf,
}

impl Registered<'_> {
    fn new(stage: &Stage) -> Registered<'_> {
        let kubectl = defib_lab::provide_clients(&|_| {}).unwrap().remove(0).path.with_file_name("kubectl");
        let objects = (1..=MANY).flat_map(|number| {
            let labels = json!({ "registered": if number <= MANY / 2 { "first" } else { "second" } });
            let name = format!("many-{number:03}");
            let status = json!({ "conditions": [{ "type": "Ready", "status": "True" }] });
            let in_leases = json!({ "name": name, "namespace": "kube-node-lease", "labels": labels });
            [
                json!({ "apiVersion": "v1", "kind": "Node", "metadata": { "name": name, "labels": labels }, "status": status }),
                json!({ "apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": in_leases }),
            ]
        });
        let file = stage.lab.layout().run().join("e2e-workers.json");
        let list = json!({ "apiVersion": "v1", "kind": "List", "items": objects.collect::<Value>() });
        std::fs::write(&file, list.to_string()).unwrap();
        let registered = Registered { stage, kubectl };
        registered.run(&format!("create --validate=false -f {}", file.display()));
        registered
    }

    fn try_to(&self, line: &str) -> std::io::Result<Output> {
        let layout = self.stage.lab.layout();
        let mut kubectl = self.stage.lab.command_in_ops(Path::new(&self.kubectl)).map_err(std::io::Error::other)?;
        kubectl.args(line.split(' ')).env("KUBECONFIG", layout.kubeconfig()).env("HOME", layout.run()).output()
    }

    fn run(&self, line: &str) {
        let ran = self.try_to(line).unwrap();
        assert!(ran.status.success(), "kubectl {line}: {}", String::from_utf8_lossy(&ran.stderr));
    }

    /// Writes the leases with this label every 10 s, as kubelets do, until the condition holds.
    fn renew_until(&self, label: &str, what: &str, mut holds: impl FnMut() -> bool) {
        let mut last = 0;
        await_that(what, WITHIN, || {
            let now = std::time::UNIX_EPOCH.elapsed().unwrap().as_secs() / 10;
            if std::mem::replace(&mut last, now) == now {
                return false;
            }
            self.run(&format!("annotate leases -n kube-node-lease -l {label} --overwrite renewed={now}"));
            holds()
        });
    }
}

impl Drop for Registered<'_> {
    fn drop(&mut self) {
        let _ = self.try_to("delete nodes,leases -n kube-node-lease -l registered --wait=false");
        let _ = self.try_to("delete clusterrole,clusterrolebinding defib");
    }
}

/// The half that stops has the last keys. Nobody marks it NotReady here, so the leases alone tell.
pub(crate) fn half_of_two_hundred(stage: &Stage) {
    let registered = Registered::new(stage);
    let config = stage.config("many-workers", &[]);
    let mut daemon = stage.daemon(&config);
    let reporting = |count: u64| stage.status(&config)["workers"]["reporting"] == count;
    registered.renew_until("registered", "all report", || reporting(MANY));
    let lost = || evidence(stage, &config, "nodes-lost");
    registered.renew_until("registered=first", "half are lost", || lost().starts_with("100 of 200"));
    let names = "many-101, many-102, many-103, many-104, many-105 and 95 more";
    assert_eq!(lost(), format!("100 of 200 workers: {names}. At least 32 of them stopped in the same minute"));
    registered.renew_until("registered", "all are back", || reporting(MANY) && lost().is_empty());
    assert_eq!(daemon.intents(), 0);
    assert!(daemon.terminate().success());

    // One look sees no lease move. It needs the role that `credentials issue` prints.
    assert_eq!(stage.check(&config).1["workers"], Value::Null);
    registered.run("create clusterrole defib --verb=list --resource=nodes");
    registered.run("create clusterrolebinding defib --clusterrole=defib --user=defib");
    await_that("one look lists them", WITHIN, || stage.check(&config).1["workers"]["reporting"] == MANY);
}

/// Their host starves one worker, and then kills both. defib may start VMs, and leaves these alone.
pub(crate) fn starved_and_killed_by_their_host(stage: &Stage) {
    let beneath = proxmox::beneath();
    let mut changes: Vec<(&str, &str)> = beneath.iter().map(|(from, to)| (from.as_str(), to.as_str())).collect();
    changes.extend([("mode: observe", "mode: act"), ("arm: [restart-kubelet]", "arm-unproven: [revive-vm]")]);
    let config = stage.config("workers", &changes);
    let mut daemon = stage.daemon(&config);
    let said = |finding| evidence(stage, &config, finding);
    await_that("both report", WITHIN, || stage.status(&config)["workers"]["reporting"] == 2);

    // A kubelet goes on reporting with a hundredth of a processor, so this one is stopped as well.
    let noisy = Fault::Beneath(HostFault::NoisyNeighbours, None);
    proxmox::put_first(stage);
    stage.lab.break_(noisy).unwrap();
    stage.lab.break_(Fault::Hang(Node::Worker1, Some(Part::Kubelet))).unwrap();
    await_that("its wait is named", WITHIN, || said("workers-starved").contains("worker1 on pve1 waits"));
    stage.lab.mend(noisy).unwrap();
    stage.lab.mend(Fault::Hang(Node::Worker1, Some(Part::Kubelet))).unwrap();

    Node::WORKERS
        .into_iter()
        .for_each(|node| stage.lab.break_(Fault::Beneath(HostFault::KillQemu, Some(node))).unwrap());
    let ended = "worker1 (VM 201 on pve1) is stopped, worker2 (VM 202 on pve1) is stopped, and nobody stopped it";
    await_that("both VMs have ended", WITHIN, || said("workers-vm-ended") == ended);
    await_that("what they share is named", WITHIN, || said("nodes-lost").contains("They run on pve1"));
    let screen = String::from_utf8(stage.run(&config, &["status"]).stdout).unwrap();
    assert!(screen.contains("qm start 201"), "{screen}");
    assert_eq!(daemon.intents(), 0);
    assert!(daemon.terminate().success());
}
