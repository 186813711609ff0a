//! A healthy cluster is called healthy, and stays so: here on machines that never ran Talos, in [`crate::talos`] on
//! those that do.

use std::time::{Duration, Instant};

use defib_engine::diagnosis;
use defib_engine::finding::Severity;
use defib_lab::{Fault, Node};
use serde_json::Value;

use crate::support::{Config, Daemon, Stage, await_that};

/// `HEALTHY_MINUTES=10` is what `make nightly` plays.
const MINUTES: u64 = 2;

/// What was ever said to be wrong. Advice is for quiet days.
fn accusations(daemon: &Daemon) -> Vec<String> {
    let is_advice = |name: &str| diagnosis::find_rule(name).is_some_and(|rule| rule.class == Severity::Advice);
    let records = daemon.records("finding");
    let raised = records.iter().map(|row| &row.json).filter(|body| body["change"] == "raised");
    raised.filter(|body| !body["finding"].as_str().is_some_and(is_advice)).map(Value::to_string).collect()
}

/// The first look at which no API server is slow. One that has just started on a busy machine really is.
fn once_warm<T>(look: impl Fn() -> T, is_slow: impl Fn(&T) -> bool) -> T {
    let mut seen = None;
    await_that("the API servers have warmed up", Duration::from_secs(120), || {
        seen = Some(look()).filter(|seen| !is_slow(seen));
        seen.is_some()
    });
    seen.unwrap()
}

/// Looks once, then watches for minutes. `layers`: the lines of `check` that say how each layer is on the nodes.
/// The daemon still runs afterwards.
pub(crate) fn stays_healthy(stage: &Stage, config: &Config, layers: [(&str, &str); 3]) -> Daemon {
    let (code, report) = once_warm(|| stage.check(config), |(_, report)| report.to_string().contains("/readyz takes"));
    assert_eq!((code, &report["state"]), (0, &"well".into()), "{report:#}");
    let text = || String::from_utf8(stage.run(config, &["check"]).stdout).unwrap();
    let text = once_warm(text, |text| text.starts_with("! AT RISK") && text.contains("slow"));
    assert!(text.starts_with("✓ HEALTHY lab"), "{text}");
    for (layer, cell) in layers {
        let line = text.lines().find(|line| line.starts_with(layer)).unwrap_or_else(|| panic!("{text}"));
        assert_eq!(line.matches(cell).count(), Node::ALL.len(), "{text}");
    }

    let minutes = std::env::var("HEALTHY_MINUTES").map_or(MINUTES, |minutes| minutes.parse().unwrap());
    let daemon = stage.daemon(config);
    let state = || stage.status(config)["state"].clone();
    await_that("the cluster was judged", Duration::from_secs(60), || state() == "well");
    let since = Instant::now();
    while since.elapsed() < Duration::from_secs(minutes * 60) {
        let found = accusations(&daemon);
        assert!(found.is_empty(), "after {} s: {found:#?}", since.elapsed().as_secs());
        std::thread::sleep(Duration::from_secs(1));
    }
    assert_eq!(state(), "well");
    assert_eq!(daemon.intents(), 0);
    daemon
}

/// As on kubeadm, k3s or rke2: nobody listens at port 50000, and the configuration has no `talos`.
pub(crate) fn without_talos(stage: &Stage) {
    Node::ALL.into_iter().for_each(|node| stage.lab.break_(Fault::NoTalos(node)).unwrap());
    let config = stage.config("no-talos", &[("    talos: { talosconfig: talosconfig, context: lab }\n", "")]);
    let layers = [("machine", "- not watched"), ("etcd", "✓ ok"), ("apiserver", "✓ ok")];
    assert!(stays_healthy(stage, &config, layers).terminate().success());
}
