//! Checks the shipped Grafana dashboard against a real cluster: a real Prometheus scrapes the daemon, and every
//! dashboard query finds data.

use std::path::Path;
use std::process::{Child, Stdio};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde_json::Value;
use tempfile::TempDir;

use crate::support::{E2eContext, wait_until};

const LISTEN_ADDRESS: &str = "127.0.0.1:9090";
const DASHBOARD: &str = include_str!("../../deploy/grafana/defib.json");

/// A Prometheus on the host of the daemon.
pub(crate) struct Prometheus {
    child: Child,
    started_s: u64,
    _dir: TempDir,
}

fn now_s() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs()
}

impl Prometheus {
    pub(crate) fn start(e2e: &E2eContext) -> Prometheus {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("prometheus.yml");
        let scrapes = "global: { scrape_interval: 1s }\n\
                       scrape_configs: [{ job_name: defib, static_configs: [{ targets: ['127.0.0.1:9870'] }] }]\n";
        std::fs::write(&file, scrapes).unwrap();
        let mut command = e2e.lab.command_on_defib_host(Path::new("prometheus")).unwrap();
        command.arg(format!("--config.file={}", file.display())).arg(format!("--web.listen-address={LISTEN_ADDRESS}"));
        command.arg(format!("--storage.tsdb.path={}", dir.path().join("data").display()));
        let child = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
        Prometheus { child, started_s: now_s(), _dir: dir }
    }

    /// Waits until every panel has data for the lab.
    pub(crate) fn await_grafana_panel_data(&self, e2e: &E2eContext) {
        let dashboard: Value = serde_json::from_str(DASHBOARD).unwrap();
        let panels = dashboard["panels"].as_array().unwrap().iter();
        let targets = panels.flat_map(|panel| panel["targets"].as_array().into_iter().flatten());
        let queries: Vec<&str> = targets.map(|target| target["expr"].as_str().unwrap()).collect();
        assert!(queries.len() >= 6, "{queries:?}");
        for query in queries {
            let query = query.replace("$instance", ".*").replace("$cluster", "lab").replace("$__rate_interval", "5s");
            wait_until(&format!("this has data: {query}"), Duration::from_secs(30), || self.has_data(e2e, &query));
        }
    }

    fn has_data(&self, e2e: &E2eContext, query: &str) -> bool {
        let mut promtool = e2e.lab.command_on_defib_host(Path::new("promtool")).unwrap();
        promtool.args(["query", "range", "--format=json", "--step=1s"]);
        promtool.arg(format!("--start={}", self.started_s)).arg(format!("--end={}", now_s()));
        let output = promtool.arg(format!("http://{LISTEN_ADDRESS}")).arg(query).output().unwrap();
        let series: Option<Vec<Value>> = serde_json::from_slice(&output.stdout).ok();
        series.is_some_and(|series| !series.is_empty())
    }
}

impl Drop for Prometheus {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
