//! Validates the metrics, the alert rules and the Grafana dashboard against a real Prometheus.

use std::io::{BufReader, Write};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{SystemTime, UNIX_EPOCH};

use serde_json::{Value, json};

use super::{
    ChildGuard, CliTestEnv, isolated_defib_command, read_file, reserve_port, send_raw_http_to_port, wait_until,
};

/// The size limit of /metrics for one cluster of three nodes.
const MAX_METRICS_BYTES: usize = 10_000;

/// Returns a path below `deploy/`.
fn deploy_path(name: &str) -> String {
    format!("{}/deploy/{name}", env!("CARGO_MANIFEST_DIR"))
}

/// Runs promtool in the rules directory. Returns whether it succeeded, and its combined output.
fn promtool(arguments: &[&str], input: &str) -> (bool, String) {
    let mut command = Command::new("promtool");
    command.args(arguments).current_dir(deploy_path("prometheus"));
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    child.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
    let output = child.wait_with_output().unwrap();
    let text = [output.stdout, output.stderr].concat();
    (output.status.success(), String::from_utf8(text).unwrap())
}

#[test]
fn promtool_accepts_the_alert_rules_and_their_tests_pass() {
    if !defib_harness::has_program_or_skip("promtool") {
        return;
    }
    for arguments in [["check", "rules", "defib.rules.yaml"], ["test", "rules", "defib.rules.test.yaml"]] {
        let (success, text) = promtool(&arguments, "");
        assert!(success && text.contains("SUCCESS"), "{arguments:?}: {text}");
    }
}

/// A `defib rehearse` process, which simulates an outage of the cluster `model` and keeps serving metrics afterwards.
struct RunningRehearsal {
    port: u16,
    lines: std::io::Lines<BufReader<std::process::ChildStdout>>,
    _daemon: ChildGuard,
    /// A killed rehearsal cannot remove its own journal.
    _temp_dir: tempfile::TempDir,
}

impl RunningRehearsal {
    fn start(scenario_name: &str) -> RunningRehearsal {
        let port = reserve_port();
        let mut command = isolated_defib_command();
        command.args(["rehearse", scenario_name, "--speed", "40", "--keep", "--listen", &format!("127.0.0.1:{port}")]);
        let temp_dir = tempfile::tempdir().unwrap();
        let (daemon, lines) = ChildGuard::spawn_with_stdout_lines(command.env("TMPDIR", temp_dir.path()));
        RunningRehearsal { port, lines, _daemon: daemon, _temp_dir: temp_dir }
    }

    fn await_scenario_end(&mut self) {
        assert!(self.lines.any(|line| line.unwrap().contains("The simulation continues")));
    }
}

/// A Prometheus server on the loopback interface.
struct PrometheusServer {
    port: u16,
    _daemon: ChildGuard,
}

impl PrometheusServer {
    fn start(dir: &Path, scrape_configs: &str) -> PrometheusServer {
        let port = reserve_port();
        let rules = deploy_path("prometheus/defib.rules.yaml");
        let file = dir.join("prometheus.yml");
        let global = "global: { scrape_interval: 250ms, evaluation_interval: 500ms }";
        std::fs::write(&file, format!("{global}\nrule_files: ['{rules}']\nscrape_configs:\n{scrape_configs}")).unwrap();
        let mut command = Command::new("prometheus");
        command.arg(format!("--config.file={}", file.display()));
        command.arg(format!("--storage.tsdb.path={}", dir.join("data").display()));
        command.arg(format!("--web.listen-address=127.0.0.1:{port}")).stdout(Stdio::null()).stderr(Stdio::null());
        let daemon = ChildGuard(command.spawn().unwrap());
        wait_until("Prometheus listens", || std::net::TcpStream::connect(("127.0.0.1", port)).is_ok());
        PrometheusServer { port, _daemon: daemon }
    }

    /// Returns the `data` of an API response; null while the API is unavailable.
    fn get(&self, path: &str) -> Value {
        // HTTP/1.0 avoids chunked encoding.
        let response = send_raw_http_to_port(self.port, &format!("GET /api/v1/{path} HTTP/1.0\r\n\r\n"));
        let body = response.split_once("\r\n\r\n").map_or("", |(_, body)| body);
        serde_json::from_str::<Value>(body).map(|mut response| response["data"].take()).unwrap_or_default()
    }

    /// Runs a range query from `start` until now.
    fn query_range(&self, start: f64, query: &str) -> Value {
        let query: String = query.bytes().map(|byte| format!("%{byte:02X}")).collect();
        self.get(&format!("query_range?query={query}&start={start}&end={}&step=0.5", unix_now()))["result"].take()
    }

    fn firing_alerts(&self) -> Vec<Value> {
        let mut alerts = self.get("alerts")["alerts"].take();
        let alerts = alerts.as_array_mut().map(std::mem::take).unwrap_or_default();
        alerts.into_iter().filter(|alert| alert["state"] == "firing").collect()
    }
}

fn unix_now() -> f64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs_f64()
}

/// Returns every query of a Grafana dashboard, with its panel title.
fn dashboard_queries(dashboard: &Value) -> Vec<(String, String)> {
    let panels = dashboard["panels"].as_array().unwrap();
    let panel_queries = |panel: &Value| {
        let title = panel["title"].as_str().unwrap().to_owned();
        let targets = panel["targets"].as_array().unwrap_or_else(|| panic!("{title} has no query"));
        let query = |target: &Value| (title.clone(), target["expr"].as_str().unwrap().to_owned());
        targets.iter().map(query).collect::<Vec<_>>()
    };
    panels.iter().flat_map(panel_queries).collect()
}

/// Asserts that the Grafana dashboard lists both clusters, and that each of its queries has data since `start`.
fn assert_dashboard_has_data(prometheus: &PrometheusServer, start: f64) {
    let dashboard: Value = serde_json::from_str(&read_file(Path::new(&deploy_path("grafana/defib.json")))).unwrap();
    let variable = dashboard["templating"]["list"]
        .as_array()
        .unwrap()
        .iter()
        .find(|variable| variable["name"] == "cluster")
        .unwrap();
    assert_eq!(variable["query"]["query"], r#"label_values(defib_cluster_state{instance=~"$instance"}, cluster)"#);
    let clusters = || prometheus.get("label/cluster/values?match[]=defib_cluster_state");
    wait_until("both clusters are scraped", || clusters() == serde_json::json!(["model", "prod"]));
    let queries = dashboard_queries(&dashboard);
    assert!(queries.len() >= 6, "{queries:?}");
    for (panel, query) in queries {
        let query =
            query.replace("$instance", ".*").replace("$cluster", "(model|prod)").replace("$__rate_interval", "5s");
        assert!(!query.contains('$'), "{panel}: {query}");
        let has_data = || prometheus.query_range(start, &query).as_array().is_some_and(|series| !series.is_empty());
        wait_until(&format!("{panel} has data: {query}"), has_data);
    }
}

/// Of four shards, two are up, one has just gone down, and one never started.
#[test]
fn the_dashboard_shows_every_shard() {
    if !defib_harness::has_program_or_skip("promtool") {
        return;
    }
    let dashboard: Value = serde_json::from_str(&read_file(Path::new(&deploy_path("grafana/defib.json")))).unwrap();
    let queries = dashboard_queries(&dashboard);
    let expect = |title: &str, instance: &str, samples: &[(&str, i32)]| {
        let (_, query) = queries.iter().find(|(panel, _)| panel == title).unwrap();
        let query = query.replace("$instance", instance).replace("$cluster", ".*");
        let samples = Vec::from_iter(samples.iter().map(|(labels, value)| json!({"labels": labels, "value": value})));
        json!({"expr": query, "eval_time": "10m", "exp_samples": samples})
    };
    let series = [
        (r#"defib:expected_instance{instance="east"}"#, "1x10"),
        (r#"defib:expected_instance{instance="west"}"#, "1x10"),
        (r#"defib:expected_instance{instance="down"}"#, "1x10"),
        (r#"defib:expected_instance{instance="absent"}"#, "1x10"),
        (r#"defib_heartbeat_timestamp_seconds{instance="east",job="defib"}"#, "0+60x10"),
        (r#"defib_heartbeat_timestamp_seconds{instance="west",job="defib"}"#, "0+60x10"),
        (r#"defib_heartbeat_timestamp_seconds{instance="down",job="defib"}"#, "0+60x2 stale"),
        (r#"defib_incident{instance="east",cluster="prod",root="vip-lost"}"#, "1x10"),
        (r#"defib_incident{instance="west",cluster="edge",root="vip-lost"}"#, "1x10"),
    ];
    let heartbeats = [
        (r#"{instance="east",job="defib"}"#, 0),
        (r#"{instance="west",job="defib"}"#, 0),
        (r#"{instance="down",job="defib"}"#, 480),
        (r#"{instance="absent"}"#, -1),
    ];
    let incidents = [(r#"{cluster="prod",root="vip-lost"}"#, 1), (r#"{cluster="edge",root="vip-lost"}"#, 1)];
    let test = json!({"tests": [{
        "interval": "1m",
        "input_series": series.map(|(series, values)| json!({"series": series, "values": values})),
        "promql_expr_test": [
            expect("Time since last heartbeat", ".*", &heartbeats),
            expect("Open incidents by root cause", ".*", &incidents),
            expect("Open incidents by root cause", "east", &incidents[..1]),
        ],
    }]});
    let (success, text) = promtool(&["test", "rules", "/dev/stdin"], &test.to_string());
    assert!(success && text.contains("SUCCESS"), "{text}");
}

/// Scrapes an outage over TLS with a token, and a rehearsal.
#[test]
fn real_prometheus_alerts_on_an_outage_and_fills_the_dashboard() {
    if !defib_harness::has_program_or_skip("prometheus")
        || !defib_harness::has_program_or_skip("promtool")
        || !defib_harness::has_program_or_skip("openssl")
    {
        return;
    }
    let env = CliTestEnv::with_outage();
    let request = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -keyout metrics.key -out \
        metrics.crt -subj /CN=defib -addext subjectAltName=IP:127.0.0.1";
    let generated = Command::new("openssl").args(request.split_whitespace()).current_dir(env.temp_dir.path()).output();
    assert!(generated.unwrap().status.success());
    env.write_file("token", "a-token\n");
    let port = reserve_port();
    let files = "certificate: metrics.crt, key: metrics.key, token-file: token";
    env.append_config(&format!("metrics-listen: {{ address: 127.0.0.1:{port}, {files} }}\n"));
    let _daemon = env.start_daemon();

    let start = unix_now();
    let mut rehearsal = RunningRehearsal::start("incident-a");
    let scrape_configs = format!(
        "  - job_name: rehearsal\n    static_configs: [{{ targets: ['127.0.0.1:{}'] }}]\n  \
         - job_name: defib\n    scheme: https\n    tls_config: {{ ca_file: metrics.crt }}\n    \
         authorization: {{ credentials_file: token }}\n    static_configs: [{{ targets: ['127.0.0.1:{port}'] }}]\n",
        rehearsal.port
    );
    let prometheus = PrometheusServer::start(env.temp_dir.path(), &scrape_configs);

    wait_until("the outage fires", || !prometheus.firing_alerts().is_empty());
    let status = &env.json_of(&["status", "--output", "json"])["clusters"][0];
    let root_cause = status["root"]["finding"].as_str().unwrap();
    rehearsal.await_scenario_end();
    let alerts = prometheus.firing_alerts();
    let [alert] = alerts.as_slice() else { panic!("one outage and one rehearsal are one alert: {alerts:#?}") };
    let labels = &alert["labels"];
    let annotations = &alert["annotations"];
    assert_eq!(
        (&labels["cluster"], &labels["severity"], &labels["root"]),
        (&"prod".into(), &"critical".into(), &root_cause.into())
    );
    let summary = annotations["summary"].as_str().unwrap();
    assert!(summary.starts_with("prod: ") && summary.contains("cp1") && !summary.contains("error"), "{summary}");
    let runbook = annotations["runbook_url"].as_str().unwrap().strip_prefix("http://127.0.0.1:9870/findings").unwrap();
    let page = send_raw_http_to_port(env.daemon_port, "GET /findings HTTP/1.0\r\nHost: localhost\r\n\r\n");
    assert!(page.contains(&format!("id=\"{}\"", runbook.trim_start_matches('#'))), "{runbook}");

    assert_dashboard_has_data(&prometheus, start);

    let response = send_raw_http_to_port(rehearsal.port, "GET /metrics HTTP/1.0\r\n\r\n");
    let metrics = response.split_once("\r\n\r\n").unwrap().1;
    let bytes: usize =
        metrics.lines().filter(|line| line.contains("cluster=\"model\"")).map(|line| line.len() + 1).sum();
    assert!((1_000..MAX_METRICS_BYTES).contains(&bytes), "{bytes} bytes of one cluster:\n{metrics}");
    let (success, text) = promtool(&["check", "metrics"], metrics);
    assert!(success, "{text}");
}

#[test]
fn the_full_metrics_have_the_series_of_every_released_version() {
    let env = CliTestEnv::with_outage();
    let text = env.read_config().replace("arm: [restart-kubelet]", "arm-unproven: [mine]");
    let playbook = "{ name: mine, when: { finding: apiserver-down, for: 1h }, steps: [collect-evidence] }";
    std::fs::create_dir(env.path_in_temp_dir("mine")).unwrap();
    env.write_file("mine/mine.yaml", playbook);
    env.write_config(text + "metrics: full\nplaybooks: mine\n");
    let _daemon = env.start_daemon();
    let probe = "cluster=\"prod\",target=\"cp1\",kind=\"apiserver\"";
    for series in [
        format!("defib_probe_duration_seconds{{{probe}}}"),
        format!("defib_probe_duration_seconds_bucket{{{probe},le=\"0.001\"}}"),
        format!("defib_probe_duration_seconds_bucket{{{probe},le=\"+Inf\"}}"),
        format!("defib_probe_duration_seconds_sum{{{probe}}}"),
        format!("defib_probe_duration_seconds_count{{{probe}}}"),
        format!("defib_probe_outcome_total{{{probe},outcome="),
        "defib_budget_remaining{cluster=\"prod\",playbook=\"reclaim-space\",scope=\"cp1\"}".to_owned(),
        "defib_hold{cluster=\"prod\",playbook=\"mine\",node=\"cp1\",check=\"when\"} 1".to_owned(),
    ] {
        wait_until(&series, || {
            send_raw_http_to_port(env.daemon_port, "GET /metrics HTTP/1.0\r\n\r\n").contains(&series)
        });
    }
}
