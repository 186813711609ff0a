//! The monitoring stack that exhausts the nodes' memory in the OOM drill.
//!
//! Its objects are real, but no scheduler runs their pods, so the lab simulates them. The operator writes large custom
//! resources and lists them, and the API server that it talks to keeps them all decoded in its watch cache. The log
//! collectors are processes on a worker that only hold memory.

use std::process::{Child, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use serde_json::json;

use crate::kube_api::{KubeApiClient, KubeApiError};
use crate::layout::{LabNamespace, LabNode};
use crate::{Lab, LabError};

const NAMESPACE: &str = "monitoring";
const CRD_API_GROUP: &str = "monitoring.lab.invalid";
/// The rules in one object: 300 kB of JSON, and about 10 MiB in an API server.
const RULES_PER_OBJECT: usize = 6_000;
/// The maximum number of objects, far more than an OOM kill needs. etcd's quota has room for them.
const MAX_OBJECTS: usize = 150;
/// The pause between two rounds of the operator while it adds rules.
const WRITE_INTERVAL: Duration = Duration::from_millis(200);
const IDLE_INTERVAL: Duration = Duration::from_secs(2);
/// What one log collector holds, in MiB. It is smaller than a kubelet, so the kernel kills the kubelet.
const COLLECTOR_MIB: usize = 8;
const COLLECTOR_NAME: &str = "log-collector";

/// Creates the namespace, the workloads and the definition of the rules.
pub(super) fn install(api: &KubeApiClient) -> Result<(), KubeApiError> {
    api.create("/api/v1/namespaces", &json!({ "metadata": { "name": NAMESPACE } }))?;
    for (kind, name) in [("deployments", "metrics-operator"), ("daemonsets", COLLECTOR_NAME)] {
        let labels = json!({ "app": name });
        let pod = json!({ "containers": [{ "name": name, "image": format!("docker.io/lab/{name}:1") }] });
        let template = json!({ "metadata": { "labels": labels }, "spec": pod });
        let spec = json!({ "selector": { "matchLabels": labels }, "template": template });
        let path = format!("/apis/apps/v1/namespaces/{NAMESPACE}/{kind}");
        api.create(&path, &json!({ "metadata": { "name": name }, "spec": spec }))?;
    }
    let schema = json!({ "openAPIV3Schema": { "type": "object", "x-kubernetes-preserve-unknown-fields": true } });
    let definition = json!({
        "metadata": { "name": format!("alertrules.{CRD_API_GROUP}") },
        "spec": {
            "group": CRD_API_GROUP,
            "scope": "Namespaced",
            "names": { "plural": "alertrules", "kind": "AlertRule" },
            "versions": [{ "name": "v1", "served": true, "storage": true, "schema": schema }],
        },
    });
    api.create("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", &definition)
}

/// The stack's operator.
#[derive(Default)]
pub(super) struct MonitoringStackOperator {
    done_writing: AtomicBool,
    stopped: AtomicBool,
}

impl MonitoringStackOperator {
    /// Lists its rules and adds more, until [`MonitoringStackOperator::stop`]. Retries every failure, as a Kubernetes
    /// operator does.
    pub(super) fn run(&self, api: &KubeApiClient) {
        let path = format!("/apis/{CRD_API_GROUP}/v1/namespaces/{NAMESPACE}/alertrules");
        let rules = vec![r#"{"alert":"Down","expr":"up<1","labels":{"team":"a"}}"#; RULES_PER_OBJECT].join(",");
        let mut written = 0;
        while !self.stopped.load(Ordering::Relaxed) {
            let is_writing = || !self.done_writing.load(Ordering::Relaxed) && written < MAX_OBJECTS;
            let pause = if is_writing() { WRITE_INTERVAL } else { IDLE_INTERVAL };
            // One object is enough to make the API server read them all.
            if api.get(&format!("{path}?limit=1")).is_ok()
                && is_writing()
                && api.create(&path, &alert_rule_json(written, &rules)).is_ok()
            {
                written += 1;
            }
            std::thread::sleep(pause);
        }
    }

    /// Stops adding rules. The existing ones stay in use.
    pub(super) fn stop_adding_rules(&self) {
        self.done_writing.store(true, Ordering::Relaxed);
    }

    pub(super) fn stop(&self) {
        self.stopped.store(true, Ordering::Relaxed);
    }
}

fn alert_rule_json(number: usize, rules: &str) -> String {
    let head =
        format!(r#""apiVersion":"{CRD_API_GROUP}/v1","kind":"AlertRule","metadata":{{"name":"rules-{number}"}}"#);
    format!(r#"{{{head},"spec":{{"rules":[{rules}]}}}}"#)
}

/// The log collectors on one worker. They are killed when this is dropped.
pub(super) struct LogCollectors {
    node: LabNode,
    running: Vec<Child>,
    peak_running_count: usize,
}

impl LogCollectors {
    pub(super) fn new(lab: &Lab, node: LabNode) -> Result<Self, LabError> {
        // The kernel names a process after the link that started it.
        let link = lab.layout().binary_symlink(COLLECTOR_NAME);
        std::os::unix::fs::symlink(lab.defib_lab_executable(), &link)
            .map_err(|source| LabError::FileWrite { path: link, source })?;
        Ok(Self { node, running: Vec::new(), peak_running_count: 0 })
    }

    pub(super) fn spawn_one(&mut self, lab: &Lab) -> Result<(), LabError> {
        self.running.retain_mut(|child| matches!(child.try_wait(), Ok(None)));
        let link = lab.layout().binary_symlink(COLLECTOR_NAME);
        let mut command = std::process::Command::new(lab.defib_lab_executable());
        command.args(["exec", LabNamespace::Node(self.node).name(), "--"]).arg(&link).arg("collector");
        let child = command.stdin(Stdio::piped()).stdout(Stdio::null()).spawn();
        self.running.push(child.map_err(|source| LabError::FileWrite { path: link, source })?);
        self.peak_running_count = self.peak_running_count.max(self.running.len());
        Ok(())
    }

    /// Starts a collector if fewer than the peak number are running.
    pub(super) fn replace_exited_collector(&mut self, lab: &Lab) -> Result<(), LabError> {
        if self.running.len() < self.peak_running_count { self.spawn_one(lab) } else { Ok(()) }
    }

    /// Whether a collector was started since the last [`Self::kill_all`].
    pub(super) fn is_burst_active(&self) -> bool {
        !self.running.is_empty()
    }

    pub(super) fn kill_all(&mut self) {
        for mut child in self.running.drain(..) {
            // The kernel may have killed it already.
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

impl Drop for LogCollectors {
    fn drop(&mut self) {
        self.kill_all();
    }
}

/// Runs as a log collector: holds memory until stdin is closed.
pub fn run_memory_holding_log_collector() -> std::io::Result<()> {
    // The kernel then kills a kubelet first, and a collector before the simulated Talos.
    std::fs::write("/proc/self/oom_score_adj", "100")?;
    // Non-zero, so that the kernel has to allocate the pages.
    let ballast = std::hint::black_box(vec![1_u8; COLLECTOR_MIB << 20]);
    std::io::copy(&mut std::io::stdin(), &mut std::io::sink())?;
    drop(std::hint::black_box(ballast));
    Ok(())
}
