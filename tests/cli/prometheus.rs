//! A real Prometheus judges what defib gives it: the metrics, the alert rules, and the dashboard for Grafana.

use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{SystemTime, UNIX_EPOCH};

use serde_json::Value;

use super::{DEFIB, Daemon, Stage, await_that, exchange_at, read, reserve_port};

/// What /metrics may have of one cluster of three nodes.
const BYTES_MAX: usize = 10_000;

/// A folder below `deploy/`.
fn deployed(name: &str) -> String {
    format!("{}/deploy/{name}", env!("CARGO_MANIFEST_DIR"))
}

/// Runs promtool in the folder of the rules: all that it says, and whether it is content.
fn promtool(arguments: &[&str], input: &str) -> (bool, String) {
    let mut command = Command::new("promtool");
    command.args(arguments).current_dir(deployed("prometheus"));
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    child.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
    let ended = child.wait_with_output().unwrap();
    let said = [ended.stdout, ended.stderr].concat();
    (ended.status.success(), String::from_utf8(said).unwrap())
}

#[test]
fn promtool_finds_the_alert_rules_right_and_their_tests_pass() {
    if !defib_harness::has_program("promtool") {
        return;
    }
    for arguments in [["check", "rules", "defib.rules.yaml"], ["test", "rules", "defib.rules.test.yaml"]] {
        let (content, said) = promtool(&arguments, "");
        assert!(content && said.contains("SUCCESS"), "{arguments:?}: {said}");
    }
}

/// A rehearsal that goes on when its story is over.
struct Rehearsal {
    port: u16,
    lines: std::io::Lines<BufReader<std::process::ChildStdout>>,
    _daemon: Daemon,
}

impl Rehearsal {
    fn of(story: &str) -> Rehearsal {
        let port = reserve_port();
        let mut command = Command::new(DEFIB);
        command.args(["rehearse", story, "--speed", "40", "--keep", "--listen", &format!("127.0.0.1:{port}")]);
        let mut daemon = Daemon(command.stdin(Stdio::null()).stdout(Stdio::piped()).spawn().unwrap());
        let lines = BufReader::new(daemon.0.stdout.take().unwrap()).lines();
        Rehearsal { port, lines, _daemon: daemon }
    }

    /// Its story is over.
    fn is_over(&mut self) {
        assert!(self.lines.any(|line| line.unwrap().contains("it goes on")));
    }
}

/// A Prometheus on the loopback.
struct Prometheus {
    port: u16,
    _daemon: Daemon,
}

impl Prometheus {
    fn start(folder: &Path, scrapes: &str) -> Prometheus {
        let port = reserve_port();
        let (rules, file) = (deployed("prometheus/defib.rules.yaml"), folder.join("prometheus.yml"));
        let global = "global: { scrape_interval: 250ms, evaluation_interval: 500ms }";
        std::fs::write(&file, format!("{global}\nrule_files: ['{rules}']\nscrape_configs:\n{scrapes}")).unwrap();
        let mut command = Command::new("prometheus");
        command.arg(format!("--config.file={}", file.display()));
        command.arg(format!("--storage.tsdb.path={}", folder.join("data").display()));
        command.arg(format!("--web.listen-address=127.0.0.1:{port}")).stdout(Stdio::null()).stderr(Stdio::null());
        let daemon = Daemon(command.spawn().unwrap());
        await_that("Prometheus listens", || std::net::TcpStream::connect(("127.0.0.1", port)).is_ok());
        Prometheus { port, _daemon: daemon }
    }

    /// What its API answers; null while it does not.
    fn ask(&self, path: &str) -> Value {
        // As HTTP/1.0 the body comes as it is.
        let answer = exchange_at(self.port, &format!("GET /api/v1/{path} HTTP/1.0\r\n\r\n"));
        let body = answer.split_once("\r\n\r\n").map_or("", |(_, body)| body);
        serde_json::from_str::<Value>(body).map(|mut answer| answer["data"].take()).unwrap_or_default()
    }

    /// What a query gives over the time since then.
    fn since(&self, began: f64, query: &str) -> Value {
        let query: String = query.bytes().map(|byte| format!("%{byte:02X}")).collect();
        self.ask(&format!("query_range?query={query}&start={began}&end={}&step=0.5", now()))["result"].take()
    }

    fn firing(&self) -> Vec<Value> {
        let mut alerts = self.ask("alerts")["alerts"].take();
        let alerts = alerts.as_array_mut().map(std::mem::take).unwrap_or_default();
        alerts.into_iter().filter(|alert| alert["state"] == "firing").collect()
    }
}

fn now() -> f64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs_f64()
}

/// Every query of a dashboard for Grafana, with its panel.
fn queries(board: &Value) -> Vec<(String, String)> {
    let panels = board["panels"].as_array().unwrap();
    let of = |panel: &Value| {
        let title = panel["title"].as_str().unwrap().to_owned();
        let targets = panel["targets"].as_array().unwrap_or_else(|| panic!("{title} asks nothing"));
        let query = |target: &Value| (title.clone(), target["expr"].as_str().unwrap().to_owned());
        targets.iter().map(query).collect::<Vec<_>>()
    };
    panels.iter().flat_map(of).collect()
}

/// An outage, read over TLS and with a token, and a rehearsal.
#[test]
fn a_real_prometheus_alerts_of_an_outage_and_fills_the_dashboard() {
    if !defib_harness::has_program("prometheus")
        || !defib_harness::has_program("promtool")
        || !defib_harness::has_program("openssl")
    {
        return;
    }
    let stage = Stage::in_an_outage();
    let request = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -keyout metrics.key -out metrics.crt \
                   -subj /CN=defib -addext subjectAltName=IP:127.0.0.1";
    let made = Command::new("openssl").args(request.split_whitespace()).current_dir(stage.folder.path()).output();
    assert!(made.unwrap().status.success());
    std::fs::write(stage.path("token"), "a-token\n").unwrap();
    let port = reserve_port();
    let files = "certificate: metrics.crt, key: metrics.key, token-file: token";
    stage.configure(&format!("metrics-listen: {{ address: 127.0.0.1:{port}, {files} }}\n"));
    let _daemon = stage.daemon();

    let began = now();
    let mut rehearsal = Rehearsal::of("incident-a");
    let scrapes = format!(
        "  - job_name: rehearsal\n    static_configs: [{{ targets: ['127.0.0.1:{}'] }}]\n  \
         - job_name: defib\n    scheme: https\n    tls_config: {{ ca_file: metrics.crt }}\n    \
         authorization: {{ credentials_file: token }}\n    static_configs: [{{ targets: ['127.0.0.1:{port}'] }}]\n",
        rehearsal.port
    );
    let prometheus = Prometheus::start(stage.folder.path(), &scrapes);

    await_that("the outage fires", || !prometheus.firing().is_empty());
    let status = &stage.json(&["status", "--output", "json"]).1["clusters"][0];
    let root = status["root"]["finding"].as_str().unwrap();
    rehearsal.is_over();
    let alerts = prometheus.firing();
    let [alert] = alerts.as_slice() else { panic!("one outage and one rehearsal are one alert: {alerts:#?}") };
    let (labels, told) = (&alert["labels"], &alert["annotations"]);
    assert_eq!(
        (&labels["cluster"], &labels["severity"], &labels["root"]),
        (&"prod".into(), &"critical".into(), &root.into())
    );
    let summary = told["summary"].as_str().unwrap();
    assert!(summary.starts_with("prod: ") && summary.contains("cp1") && !summary.contains("error"), "{summary}");
    let runbook = told["runbook_url"].as_str().unwrap().strip_prefix("http://127.0.0.1:9870/findings").unwrap();
    let page = exchange_at(stage.port, "GET /findings HTTP/1.0\r\nHost: localhost\r\n\r\n");
    assert!(page.contains(&format!("id=\"{}\"", runbook.trim_start_matches('#'))), "{runbook}");

    let board: Value = serde_json::from_str(&read(Path::new(&deployed("grafana/defib.json")))).unwrap();
    let variable = board["templating"]["list"].as_array().unwrap().iter().find(|one| one["name"] == "cluster").unwrap();
    assert_eq!(variable["query"]["query"], "label_values(defib_cluster_state, cluster)");
    let clusters = || prometheus.ask("label/cluster/values?match[]=defib_cluster_state");
    await_that("both are scraped", || clusters() == serde_json::json!(["model", "prod"]));
    let queries = queries(&board);
    assert!(queries.len() >= 6, "{queries:?}");
    for (panel, query) in queries {
        let query = query.replace("$cluster", "(model|prod)").replace("$__rate_interval", "5s");
        assert!(!query.contains('$'), "{panel}: {query}");
        let shows = || prometheus.since(began, &query).as_array().is_some_and(|series| !series.is_empty());
        await_that(&format!("{panel} has data: {query}"), shows);
    }

    let answer = exchange_at(rehearsal.port, "GET /metrics HTTP/1.0\r\n\r\n");
    let metrics = answer.split_once("\r\n\r\n").unwrap().1;
    let bytes: usize =
        metrics.lines().filter(|line| line.contains("cluster=\"model\"")).map(|line| line.len() + 1).sum();
    assert!((1_000..BYTES_MAX).contains(&bytes), "{bytes} bytes of one cluster:\n{metrics}");
    let (content, said) = promtool(&["check", "metrics"], metrics);
    assert!(content, "{said}");
}

#[test]
fn the_full_metrics_have_the_series_of_every_released_version() {
    let stage = Stage::in_an_outage();
    let text = read(&stage.path("defib.yaml")).replace("arm: [restart-kubelet]", "arm-unproven: [mine]");
    let mine = "{ name: mine, when: { finding: apiserver-down, for: 1h }, steps: [collect-evidence] }";
    std::fs::create_dir(stage.path("mine")).unwrap();
    std::fs::write(stage.path("mine/mine.yaml"), mine).unwrap();
    std::fs::write(stage.path("defib.yaml"), text + "metrics: full\nplaybooks: mine\n").unwrap();
    let _daemon = stage.daemon();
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
        await_that(&series, || exchange_at(stage.port, "GET /metrics HTTP/1.0\r\n\r\n").contains(&series));
    }
}
