//! A small run of the overload benchmark: a daemon that is short of CPU time raises no false finding, takes no action,
//! and still finds a real outage. Needs root for the CPU quota.

use std::process::Command;
use std::time::Duration;

use defib_harness::{assert_time_limit_if_enabled, has_root_or_skip};
use serde_json::Value;

/// The benchmark reports this time for what did not happen.
const NEVER_HAPPENED_SENTINEL_S: f64 = 60.0;

#[test]
fn overloaded_daemon_reports_only_itself_and_the_real_outage() {
    if !has_root_or_skip() {
        return;
    }
    let file = tempfile::NamedTempFile::new().unwrap();
    let mut bench = Command::new(env!("CARGO_BIN_EXE_defib-bench"));
    bench.args(["--only", "overload", "--clusters", "30", "--cpu-quota", "10", "--seconds", "24", "--json"]);
    let output = bench.arg(file.path()).output().unwrap();
    let table = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{table}{}", String::from_utf8_lossy(&output.stderr));
    let report: Value = serde_json::from_reader(file).unwrap();
    let value = |label: &str| {
        let name = format!("overload: {label}");
        let figure = report["figures"].as_array().unwrap().iter().find(|figure| figure["name"] == name);
        figure.and_then(|figure| figure["p50"].as_f64()).unwrap_or_else(|| panic!("no {name} in {table}"))
    };
    // The finding about defib also shows that the quota was an overload.
    let counts = ["false findings", "runs in healthy clusters", "findings about defib"].map(value);
    assert_eq!(counts, [0.0, 0.0, 1.0], "{table}");
    for (label, limit_s) in [("lost quorum -> finding", 15), ("end of the limit -> full pace", 30)] {
        assert!(value(label) < NEVER_HAPPENED_SENTINEL_S, "{table}");
        assert_time_limit_if_enabled(Duration::from_secs_f64(value(label)), Duration::from_secs(limit_s));
    }
}
