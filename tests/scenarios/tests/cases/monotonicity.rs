//! Not checked is not healthy: neither another credential nor another lost node may hide a fault.

use std::collections::BTreeSet;

use defib_engine::finding::{FindingKey, Severity};
use defib_engine::interface::status::ClusterStatus;
use defib_scenarios::{ScenarioRunner, continue_scenario, map_in_parallel, run_scenario_with_extra_cluster_options};

use super::{DiagnosisCase, available_credentials, cases_dir, read_cases, should_test_credential_set};

fn observe(case: &DiagnosisCase, credentials: &str) -> Result<ScenarioRunner, String> {
    run_scenario_with_extra_cluster_options(&case.text, &format!("; observe; credentials {credentials}"))
        .map_err(|error| format!("{}: {error}", case.name))
}

fn status_of(runner: &ScenarioRunner) -> Result<&ClusterStatus, String> {
    runner.status().ok_or_else(|| "the cluster was never evaluated".to_owned())
}

fn failures(status: &ClusterStatus) -> BTreeSet<FindingKey> {
    let failures = status.currently_occurring_findings().filter(|finding| finding.severity.is_outage_or_degraded());
    failures.map(|finding| finding.key.clone()).collect()
}

/// Whether the status still reports this fault: as the same finding, as unknown, or as an outage of the whole cluster.
fn accounts_for(status: &ClusterStatus, key: &FindingKey) -> bool {
    status.findings.iter().any(|finding| finding.key == *key || finding.severity == Severity::Outage)
        || status.unevaluated_findings.iter().any(|unknown| unknown.key == *key)
}

fn assert_no_violations(check: impl Fn(&DiagnosisCase) -> Result<Vec<String>, String> + Sync) -> Result<(), String> {
    let violations = map_in_parallel(&read_cases(&cases_dir())?, check)?.concat();
    assert!(violations.is_empty(), "{}", violations.join("\n"));
    Ok(())
}

/// A finding is true if the case expects it as the root cause.
#[test]
fn more_credentials_never_remove_a_true_finding() -> Result<(), String> {
    assert_no_violations(|case| {
        let available = available_credentials(&case.text);
        let subset = |bits: usize| {
            let names = available.iter().enumerate().filter(|(index, _)| (bits >> index) & 1 == 1);
            Vec::from_iter(names.map(|(_, name)| *name)).join(" ")
        };
        let all = (1 << available.len()) - 1;
        let mut finds_root = Vec::new();
        for bits in (1..=all).filter(|bits| *bits == all || should_test_credential_set(&subset(*bits))) {
            let runner = observe(case, &subset(bits))?;
            let is_root = |key: &FindingKey| {
                case.expected_diagnosis.root_cause() == Some((key.rule_name.to_owned(), key.subject.to_string()))
            };
            finds_root.push((bits, status_of(&runner)?.findings.iter().any(|finding| is_root(&finding.key))));
        }
        let pairs = finds_root.iter().flat_map(|fewer| finds_root.iter().map(move |more| (fewer, more)));
        let lost =
            pairs.filter(|((fewer, found), (more, still_found))| fewer & more == *fewer && *found && !still_found);
        Ok(lost
            .map(|((fewer, _), (more, _))| {
                format!("{}: found with {}, not with {}", case.name, subset(*fewer), subset(*more))
            })
            .collect())
    })
}

#[test]
fn losing_another_node_never_clears_an_unrelated_fault() -> Result<(), String> {
    assert_no_violations(|case| {
        let credentials = available_credentials(&case.text).join(" ");
        let mut control = observe(case, &credentials)?;
        let before = status_of(&control)?.clone();
        let has_finding =
            |node: &&String| before.findings.iter().any(|finding| finding.key.subject.node() == Some(*node));
        let Some(node) = before.node_metrics.keys().rfind(|node| !has_finding(node)) else { return Ok(Vec::new()) };
        // A fault may also end by itself in this time.
        continue_scenario(&mut control, "run 90s")?;
        let lasting = &failures(&before) & &failures(status_of(&control)?);
        if lasting.is_empty() {
            return Ok(Vec::new());
        }
        let mut runner = observe(case, &credentials)?;
        continue_scenario(&mut runner, &format!("{node} machine: unreachable"))?;
        continue_scenario(&mut runner, "run 90s")?;
        let after = status_of(&runner)?;
        let cleared = lasting.iter().filter(|key| !accounts_for(after, key));
        Ok(cleared.map(|key| format!("{}: losing {node} clears {key}", case.name)).collect())
    })
}
