//! Compares defib with Prometheus and blackbox_exporter, on the same mock clusters at the same time.
//!
//! Prometheus gets the closest equivalent of defib's frequent probes, at their intervals: `/readyz` of each API server
//! and of the VIP, etcd's `/health` in place of the status and the reads, a TLS connection in place of the Talos calls,
//! and a scrape of etcd's metrics. After the resource usage is measured, one cluster loses its quorum.

use std::fs::File;
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use defib_engine::observation::ProbeKind;
use serde_json::{Value, json};

use super::mock_fleet::{ClusterNodeCounts, MockFleet, MockNodeId, VIP_OCTET, cluster_name};
use super::{
    BenchTempDir, HEALTHY_STATUS_FRAGMENT, REQUEST_TIMEOUT, STARTUP_DEADLINE, STEADY_STATE_DELAY, await_quorum_finding,
    start_daemon,
};
use crate::daemon::now_ms;
use crate::error::{BenchError, poll_until};
use crate::measurement::Measurement;
use crate::{http, procfs};

/// With more, Prometheus and blackbox_exporter leave too little of two cores for the mock.
const CLUSTER_COUNT: u16 = 20;
/// The commands in Debian's packages.
const PROMETHEUS: &str = "prometheus";
const BLACKBOX_EXPORTER: &str = "prometheus-blackbox-exporter";
const PROMETHEUS_ADDRESS: ([u8; 4], u16) = ([127, 0, 0, 1], 9873);
const BLACKBOX_ADDRESS: ([u8; 4], u16) = ([127, 0, 0, 1], 9874);
/// defib may cost at most this share of what the other two cost together.
const MAX_COST_RATIO: f64 = 0.1;
const ALERT_TIMEOUT: Duration = Duration::from_secs(240);

/// A third-party process, killed on drop.
struct ServerProcess(Child);

impl ServerProcess {
    fn start(program: &str, arguments: &[String], dir: &Path) -> Result<ServerProcess, BenchError> {
        let log = dir.join(program).with_extension("log");
        let log = File::create(&log).map_err(BenchError::wrap_io_error(&log))?;
        let mut command = Command::new(program);
        let child = command.args(arguments).current_dir(dir).stdin(Stdio::null()).stderr(log).spawn();
        child.map(ServerProcess).map_err(|error| BenchError::Process {
            program: program.to_owned(),
            problem: format!("could not be started ({error}); run `deploy/setup.sh bench`"),
        })
    }
}

impl Drop for ServerProcess {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

pub(crate) fn compare_with_prometheus(duration: Duration, progress: fn(&str)) -> Result<Vec<Measurement>, BenchError> {
    let dir = BenchTempDir::new()?;
    let mock = MockFleet::start(&dir.0, CLUSTER_COUNT, ClusterNodeCounts::DEFAULT)?;
    progress(&format!("monitoring {CLUSTER_COUNT} mock clusters with defib and with Prometheus"));
    let daemon = start_daemon(&dir, &mock, HEALTHY_STATUS_FRAGMENT, CLUSTER_COUNT)?;
    let [prometheus, blackbox] = start_prometheus_and_blackbox(&dir.0, mock.port)?;
    std::thread::sleep(STEADY_STATE_DELAY);
    let costs = procfs::measure_costs(&[daemon.pid(), prometheus.0.id(), blackbox.0.id()], duration)?;
    let cpu_percents = Vec::from_iter(costs.iter().map(|cost| cost.cpu_percent));
    let memory_mb = Vec::from_iter(costs.iter().map(|cost| cost.resident_mb));

    progress("breaking the quorum of one cluster");
    mock.break_quorum(0);
    let fault_at = Instant::now();
    let defib_s = await_quorum_finding(&dir.journal(), &cluster_name(0), now_ms(), ALERT_TIMEOUT)?;
    let alert = poll_until("a firing alert", ALERT_TIMEOUT, Duration::from_millis(250), || {
        let firing = query("ALERTS%7Balertstate=%22firing%22%7D");
        Ok(firing.and_then(|result| Some(result["metric"]["alertname"].as_str()?.to_owned())))
    })?;
    let prometheus_s = fault_at.elapsed().as_secs_f64();
    let name = |label: &str| format!("{CLUSTER_COUNT} clusters, against Prometheus: {label}");
    let compare = |label, unit: &str, values: &[f64]| {
        let [defib, prometheus, blackbox] = values.try_into().unwrap_or([f64::NAN; 3]);
        Measurement::with_upper_limit(name(label), "ratio", defib / (prometheus + blackbox), MAX_COST_RATIO)
            .with_note(format!("defib {defib:.1}, Prometheus {prometheus:.1}, blackbox_exporter {blackbox:.1} {unit}"))
    };
    Ok(vec![
        compare("CPU", "% of a core", &cpu_percents),
        compare("resident memory", "MB", &memory_mb),
        Measurement {
            has_wrong_result: defib_s >= ALERT_TIMEOUT.as_secs_f64(),
            ..Measurement::from_samples(name("lost quorum -> first alert"), "ratio", vec![defib_s / prometheus_s], None)
                .with_note(format!("defib {defib_s:.1} s, Prometheus {prometheus_s:.1} s ({alert})"))
        },
    ])
}

/// Starts both, and waits until every probe and scrape succeeds.
fn start_prometheus_and_blackbox(dir: &Path, port: u16) -> Result<[ServerProcess; 2], BenchError> {
    let tls = json!({ "ca_file": "ca.crt", "cert_file": "client.crt", "key_file": "client.key" });
    let modules = json!({ "modules": {
        "https": { "prober": "http", "http": { "tls_config": tls, "preferred_ip_protocol": "ip4" } },
        "tls": { "prober": "tcp", "tcp": { "tls": true, "tls_config": tls, "preferred_ip_protocol": "ip4" } },
    } });
    let config = prometheus_config(port, &tls);
    // JSON is valid YAML.
    for (name, content) in [("blackbox.yaml", &modules), ("prometheus.yaml", &config), ("rules.yaml", &alert_rules())] {
        std::fs::write(dir.join(name), content.to_string()).map_err(BenchError::wrap_io_error(name))?;
    }
    let arguments = |config: &str, address| {
        vec![format!("--config.file={config}"), format!("--web.listen-address={}", SocketAddr::from(address))]
    };
    let blackbox = ServerProcess::start(BLACKBOX_EXPORTER, &arguments("blackbox.yaml", BLACKBOX_ADDRESS), dir)?;
    let mut arguments = arguments("prometheus.yaml", PROMETHEUS_ADDRESS);
    arguments.push("--storage.tsdb.path=prometheus-data".to_owned());
    let prometheus = ServerProcess::start(PROMETHEUS, &arguments, dir)?;
    // Each node has three probes and one scrape, and the VIP has one probe.
    let target_count = CLUSTER_COUNT * (4 * u16::from(ClusterNodeCounts::DEFAULT.control_plane_count) + 1);
    poll_until("every Prometheus target to be healthy", STARTUP_DEADLINE, Duration::from_secs(1), || {
        let healthy = query("sum(probe_success)%2Bsum(etcd_server_has_leader)");
        Ok(healthy.filter(|result| result["value"][1].as_str() == Some(&target_count.to_string())).map(drop))
    })?;
    Ok([prometheus, blackbox])
}

fn prometheus_config(port: u16, tls: &Value) -> Value {
    let nodes: Vec<u8> = (1..=ClusterNodeCounts::DEFAULT.control_plane_count).collect();
    let targets = |nodes: &[u8], prefix: &str, suffix: &str| -> Vec<Value> {
        let cluster_targets = |cluster_number| {
            let address = |&node_number| MockNodeId { cluster_number, node_number }.address();
            let targets: Vec<_> =
                nodes.iter().map(|node| format!("{prefix}{}:{port}{suffix}", address(node))).collect();
            json!({ "targets": targets, "labels": { "cluster": cluster_name(cluster_number) } })
        };
        (0..CLUSTER_COUNT).map(cluster_targets).collect()
    };
    let interval = |kind: ProbeKind| format!("{}s", kind.interval().as_secs());
    let probe_job = |name: &str, kind: ProbeKind, module: &str, targets: Vec<Value>| {
        json!({
            "job_name": name,
            "scrape_interval": interval(kind),
            "metrics_path": "/probe",
            "params": { "module": [module] },
            "static_configs": targets,
            "relabel_configs": [
                { "source_labels": ["__address__"], "target_label": "__param_target" },
                { "source_labels": ["__address__"], "target_label": "instance" },
                { "target_label": "__address__", "replacement": SocketAddr::from(BLACKBOX_ADDRESS).to_string() },
            ],
        })
    };
    json!({
        "global": { "evaluation_interval": interval(ProbeKind::EtcdMetrics) },
        "rule_files": ["rules.yaml"],
        "scrape_configs": [
            probe_job("apiserver", ProbeKind::Apiserver, "https", targets(&nodes, "https://", "/readyz")),
            probe_job("vip", ProbeKind::Vip, "https", targets(&[VIP_OCTET], "https://", "/readyz")),
            probe_job("etcd-health", ProbeKind::EtcdStatus, "https", targets(&nodes, "https://", "/health")),
            probe_job("talos", ProbeKind::NodeServices, "tls", targets(&nodes, "", "")),
            {
                "job_name": "etcd",
                "scrape_interval": interval(ProbeKind::EtcdMetrics),
                "scheme": "https",
                "tls_config": tls,
                "static_configs": targets(&nodes, "", ""),
            },
        ],
    })
}

/// The availability alerts of etcd's monitoring mixin and of kubernetes-mixin, with their names and delays.
fn alert_rules() -> Value {
    let rules = [
        ("etcdNoLeader", "1m", "etcd_server_has_leader == 0"),
        ("etcdInsufficientMembers", "3m", "avg by (cluster) (up{job='etcd'}) <= 0.5"),
        ("KubeAPIDown", "15m", "max by (cluster) (probe_success{job='apiserver'}) == 0"),
        ("etcdMembersDown", "20m", "min by (cluster) (up{job='etcd'}) == 0"),
    ];
    let rules = rules.map(|(name, delay, expression)| json!({ "alert": name, "for": delay, "expr": expression }));
    json!({ "groups": [{ "name": "control-plane", "rules": rules }] })
}

/// Returns the first result of a percent-encoded query, or `None` if there is none or Prometheus is still starting.
fn query(expression: &str) -> Option<Value> {
    let path = format!("/api/v1/query?query={expression}");
    let (_, body) = http::get(PROMETHEUS_ADDRESS.into(), &path, REQUEST_TIMEOUT).ok()?;
    serde_json::from_slice::<Value>(&body).ok()?.pointer("/data/result/0").cloned()
}
