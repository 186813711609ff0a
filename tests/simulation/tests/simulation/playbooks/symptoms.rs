//! Translates a cluster's true state into scenario input, which sets what defib's probes see.

use defib_engine::platform::Platform;

use super::cluster::Fault::*;
use super::cluster::{Cluster, Fault};

/// With two holders, connections to the VIP switch between them at this interval.
const ARP_FLIP_SECS: u64 = 6;
const PORT_CONFLICT: &str = "healthy, old container running, pod changed, container exited, logs Error: failed to \
                             create listener: listen tcp 0.0.0.0:6443: bind: address already in use";

/// Returns groups of input lines. A group keeps its position, and must be applied again only when its text changes.
pub(super) fn scenario_input(cluster: &Cluster) -> Vec<String> {
    let quorum = if cluster.has_quorum() { "restored" } else { "lost" };
    let mut groups = vec![format!("quorum: {quorum}"), format!("vip: {}", vip_response(cluster))];
    groups.push(if cluster.has_load_balancer {
        "vip: load balancer".to_owned()
    } else {
        format!("vip: leased to cp{}", cluster.elected_vip_holder)
    });
    for number in cluster.nodes() {
        let mut node = NodeSymptoms { cluster, number, groups: &mut groups };
        node.add_machine();
        if cluster.runs_etcd(number) {
            node.add_etcd();
            node.add_peer_metrics();
        }
        if cluster.runs_apiserver(number) {
            node.add_kubernetes();
        }
        if cluster.platform == Platform::Talos {
            node.add("containerd:", &[(RuntimeHung, "Waiting")], "Running");
            node.add("kubelet:", &[(KubeletUnitStopped, "Finished")], "Running");
        } else {
            node.add_units();
            node.add_certificates();
        }
    }
    groups
}

fn vip_response(cluster: &Cluster) -> String {
    let holders = cluster.vip_holders();
    let holder = holders.get((cluster.now_s / ARP_FLIP_SECS) as usize % holders.len().max(1));
    let Some(&holder) = holder else { return "unreachable".to_owned() };
    let ready_backend = cluster.nodes().find(|node| cluster.has_load_balancer && cluster.is_apiserver_ready(*node));
    let backend = ready_backend.unwrap_or(holder);
    let response = if cluster.has_fault(cluster.elected_vip_holder, StaleArpEntry) {
        "connect-timeout"
    } else if cluster.has_any_fault(holder, &[HaproxyCrashed, HaproxyStopped]) || cluster.is_apiserver_down(backend) {
        "connection refused"
    } else if cluster.has_fault(holder, HaproxyHung) || cluster.has_fault(backend, ApiserverHung) {
        "handshake-timeout"
    } else if cluster.has_fault(backend, CertificateExpired) {
        "tls expired"
    } else if cluster.is_apiserver_ready(backend) {
        "healthy, ready"
    } else {
        "healthy, not ready"
    };
    format!("{response}, held by cp{backend}")
}

struct NodeSymptoms<'a> {
    cluster: &'a Cluster,
    number: u64,
    groups: &'a mut Vec<String>,
}

impl NodeSymptoms<'_> {
    fn has_fault(&self, fault: Fault) -> bool {
        self.cluster.has_fault(self.number, fault)
    }

    /// Adds a line with the symptom of the first active fault.
    fn add(&mut self, subject: &str, symptoms: &[(Fault, &str)], default: &str) {
        let symptom = symptoms.iter().find(|(fault, _)| self.has_fault(*fault)).map_or(default, |(_, symptom)| symptom);
        self.groups.push(format!("cp{} {subject} {symptom}", self.number));
    }

    fn add_machine(&mut self) {
        let unreachable = [
            (PoweredOff, "unreachable, restarts"),
            (KernelDown, "unreachable, boots"),
            (UnreachableFromDefib, "unreachable from defib"),
        ];
        self.add("machine:", &unreachable, "healthy");
        self.add("fence: reports", &[(PoweredOff, "off")], "on");
        self.add("talos:", &[(Frozen, "unresponsive"), (SshOrTalosApiDown, "connection refused")], "healthy");
        let holds_vip = self.cluster.vip_holders().contains(&self.number);
        self.add("address:", &[], if holds_vip { "holds the vip" } else { "does not hold the vip" });
    }

    fn add_etcd(&mut self) {
        let cluster = self.cluster;
        let number = self.number;
        let mut lines = format!("cp{number} etcd: recovered, follows cp{}", cluster.leader);
        if let Some(corrupt) = cluster.nodes().find(|node| cluster.has_fault(*node, EtcdCorrupt)) {
            lines += &format!(", alarm CORRUPT of cp{corrupt}");
        }
        if let Some(removed) = cluster.nodes().find(|node| cluster.has_fault(*node, RemovedFromEtcd)) {
            lines += &format!(", member list omits cp{removed}");
        }
        if self.has_fault(Learner) {
            lines += &format!(", learner\ncp{number} etcd.read-linearizable: status 500");
        }
        if cluster.is_etcd_down(number) {
            lines += &format!("\ncp{number} etcd: connection refused, service Waiting, restarts");
        } else if cluster.has_any_fault(number, &[EtcdHung, Frozen, EtcdFirewalledFromDefib]) {
            lines += &format!("\ncp{number} etcd: unresponsive");
        }
        // `restarts` also resets the node's clock.
        let clock = if self.has_fault(ClockSkewed) { "ahead 5m" } else { "in sync" };
        self.groups.push(format!("{lines}\ncp{number} machine: clock {clock}"));

        let index = if cluster.was_etcd_restored { "9000" } else { "90000" };
        let growing_index = (1_000 + cluster.now_s / 30).to_string();
        let lagging = [(ReplicationSlow, growing_index.as_str()), (ReplicationStalled, "1000")];
        self.add("etcd: index", if self.has_fault(Learner) { &lagging } else { &[] }, index);
    }

    fn add_peer_metrics(&mut self) {
        let cluster = self.cluster;
        // A restart resets the metrics, so the line must change and apply again afterward.
        if cluster.is_etcd_down(self.number) {
            return self.groups.push(String::new());
        }
        // Sends to a hung member do not fail, because its kernel accepts them.
        let has_dead_peer = cluster.nodes().any(|peer| cluster.runs_etcd(peer) && cluster.is_etcd_down(peer));
        let mut clauses = String::from(if has_dead_peer { "peer sends fail 1/s" } else { "peer sends succeed" });
        for peer in cluster.nodes().filter(|peer| *peer != self.number && cluster.runs_etcd(*peer)) {
            let rate = if cluster.is_etcd_working(peer) { 1_000 } else { 0 };
            clauses += &format!(", receives {rate} B/s from cp{peer}");
        }
        self.add("etcd:", &[], &clauses);
    }

    fn add_kubernetes(&mut self) {
        if self.cluster.is_apiserver_down(self.number) {
            self.add("apiserver:", &[], "connection refused, container exited, old container exited");
        } else {
            let state = if self.has_fault(OldApiserverStillRunning) { PORT_CONFLICT } else { "healthy" };
            let mut lines = format!("cp{} apiserver: {state}", self.number);
            if self.has_fault(CertificateExpired) {
                lines += &format!("\ncp{} apiserver: tls expired, certificate expires in 0s", self.number);
            } else if self.has_fault(ApiserverHung) || self.has_fault(Frozen) {
                lines += &format!("\ncp{} apiserver: unresponsive", self.number);
            } else if !self.cluster.is_apiserver_ready(self.number) {
                lines += &format!("\ncp{} apiserver: failing etcd", self.number);
            }
            self.groups.push(lines);
        }
        let controller_manager = [(ControllerManagerDown, "exited"), (ControllerManagerHung, "running, hangs")];
        self.add("controller-manager:", &controller_manager, "running");
        self.add("scheduler:", &[(SchedulerDown, "exited"), (SchedulerHung, "running, hangs")], "running");
    }

    fn add_units(&mut self) {
        let haproxy = [(HaproxyStopped, "stopped"), (HaproxyCrashed, "failed")];
        self.add("systemd: haproxy.service", &haproxy, "running");
        let keepalived = [(KeepalivedStopped, "stopped"), (KeepalivedCrashed, "failed")];
        self.add("systemd: keepalived.service", &keepalived, "running");
        let server = match self.cluster.platform {
            Platform::K3s => "systemd: k3s.service",
            Platform::Rke2 => "systemd: rke2-server.service",
            _ => "systemd: kubelet.service",
        };
        let states =
            [(KubeletUnitStopped, "stopped"), (KubeletUnitCrashLooping, "restarting"), (KubeletUnitFailed, "failed")];
        self.add(server, &states, "running");
        if self.cluster.platform == Platform::Kubeadm {
            let runtime = [(RuntimeStopped, "stopped"), (RuntimeHung, "unhealthy")];
            self.add("systemd: containerd.service", &runtime, "running");
        }
    }

    fn add_certificates(&mut self) {
        let (directory, leaf, ca) = match self.cluster.platform {
            Platform::K3s => ("/var/lib/rancher/k3s/server/tls", "serving-kube-apiserver", "server-ca"),
            Platform::Rke2 => ("/var/lib/rancher/rke2/server/tls", "serving-kube-apiserver", "server-ca"),
            _ => ("/etc/kubernetes/pki", "apiserver", "ca"),
        };
        let expiries =
            [(CertificateExpired, "0s"), (CertificateExpiresInDays, "3d"), (CertificateExpiresInWeeks, "14d")];
        self.add(&format!("file: {directory}/{leaf}.crt expires in"), &expiries, "365d");
        self.add(&format!("file: {directory}/{ca}.crt expires in"), &[(CaExpiresInDays, "3d")], "365d");
    }
}
