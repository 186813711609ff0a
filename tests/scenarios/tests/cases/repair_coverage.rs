//! Counts the public outages that defib ends. `make diagnose` prints the figures, and the docs state them.

use std::collections::BTreeSet;

use defib_presentation::api::HealthLevel;
use defib_scenarios::{
    RepairFailure, RepairStartMode, has_scripted_repair, map_in_parallel, play_scripted_repairs,
    run_scenario_with_extra_cluster_options,
};

use super::{DiagnosisCase, cases_dir, read_cases, repository_root};

fn guided_repair(case: &DiagnosisCase) -> Option<&str> {
    case.text.lines().find_map(|line| line.strip_prefix("guided repair: "))
}

/// A guided repair reads real nodes, so `make kubeadm` runs it. Checks that defib offers it, and that its test exists.
fn check_guided_repair(case: &DiagnosisCase, arguments: &str) -> Result<(), String> {
    let offers = run_scenario_with_extra_cluster_options(&case.text, "")?.offered_guided_repairs();
    if !offers.iter().any(|offer| offer == arguments) {
        return Err(format!("{}: defib offers only {offers:?}", case.name));
    }
    let files = std::fs::read_dir(repository_root().join("tests/e2e/kubeadm")).map_err(|error| error.to_string())?;
    let mut sources = files.flatten().filter_map(|file| std::fs::read_to_string(file.path()).ok());
    let has_test = sources.any(|source| source.contains(&format!("Reproduces the case `{}`", case.name)));
    if has_test { Ok(()) } else { Err(format!("{}: no lab test reproduces this case", case.name)) }
}

/// Returns how the case's repairs must be started. Fails if they do not improve the cluster's state either way.
fn play_case(case: &DiagnosisCase) -> Result<RepairStartMode, String> {
    if let Some(arguments) = guided_repair(case) {
        return check_guided_repair(case, arguments).map(|()| RepairStartMode::Confirmed);
    }
    let play = |start| play_scripted_repairs(&case.text, start).map(|runner| (start, runner));
    let result = match play(RepairStartMode::Automatic) {
        Err(RepairFailure::NotStarted(_)) => play(RepairStartMode::Confirmed),
        result => result,
    };
    let (start, runner) = result.map_err(|failure| format!("{}: {failure}", case.name))?;
    let health = HealthLevel::from_status(runner.status().ok_or("the cluster was never evaluated")?);
    if health == HealthLevel::Unknown || health >= case.expected_diagnosis.health {
        return Err(format!("{}: the state is {health:?} after the repairs", case.name));
    }
    Ok(start)
}

#[test]
fn diagnose_and_repair() -> Result<(), String> {
    let read = |path| std::fs::read_to_string(&path).map_err(|error| format!("{path:?}: {error}"));
    let list = read(cases_dir().join("repair-coverage.list"))?;
    let listed = BTreeSet::from_iter(list.lines().filter(|line| !line.starts_with('#')));
    let mut cases = read_cases(&cases_dir())?;
    assert_eq!(cases.iter().filter(|case| listed.contains(case.name.as_str())).count(), listed.len());
    cases.retain(|case| has_scripted_repair(&case.text) || guided_repair(case).is_some());

    let results = map_in_parallel(&cases, |case| Ok(play_case(case)))?;
    let failures = Vec::from_iter(results.iter().filter_map(|result| result.clone().err()));
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    let mut starts = Vec::new();
    for (case, start) in cases.iter().zip(results.into_iter().flatten()) {
        if listed.contains(case.name.as_str()) {
            let note = guided_repair(case).map_or("", |_| "; offered here, and run by `make kubeadm`");
            println!("ended: {} ({start:?}{note})", case.name);
            starts.push(start);
        }
    }
    let automatic = starts.iter().filter(|start| **start == RepairStartMode::Automatic).count();
    let summary = format!(
        "Of {} publicly reported outages, defib resolves {automatic} automatically and {} more after one confirmation",
        listed.len(),
        starts.len() - automatic
    );
    println!("{summary}");
    for page in ["README.md", "docs/development/test-results.md"] {
        let text = read(repository_root().join(page))?;
        assert!(Vec::from_iter(text.split_whitespace()).join(" ").contains(&summary), "{page} must say: {summary}");
    }
    Ok(())
}

#[test]
fn only_the_verified_repair_of_a_case_counts() {
    let faults = "# A hang.\n> cluster prod: cp1 cp2 cp3\n> run 6m\n> cp2 apiserver: unresponsive\n> run 1m\n";
    let play = |repair| play_scripted_repairs(&format!("{faults}{repair}"), RepairStartMode::Automatic).err();
    assert!(play("repair: restart-apiserver cp2\neffect: cp2 apiserver: healthy").is_none());
    assert!(matches!(play("repair: restart-apiserver cp2"), Some(RepairFailure::NotVerified(_))));
    assert!(matches!(play("repair: restart-kubelet cp2"), Some(RepairFailure::UnexpectedAction(_))));
    assert!(matches!(play("effect: cp2 apiserver: healthy"), Some(RepairFailure::InvalidCase(_))));
}

#[test]
fn revert_is_offered_after_a_changed_flag_but_not_after_a_reboot() -> Result<(), String> {
    let offers_after = |change: &str| {
        let text = format!(
            "# A crash.\n> cluster prod: cp1 cp2 cp3; distribution kubeadm; ssh operator\n> run 20m\n> cp2 {change}\n\
             > run 10s\n> cp2 apiserver: refused, container dead\n> run 2m\n"
        );
        run_scenario_with_extra_cluster_options(&text, "").map(|run| {
            assert!(run.status().is_some_and(|status| !status.component_evidence.differences.is_empty()), "{change}");
            run.offered_guided_repairs()
        })
    };
    assert_eq!(offers_after("apiserver config: flag --audit-policy-file=/etc/audit.yaml")?, ["--revert-config cp2"]);
    assert_eq!(offers_after("machine: boots")?, [""; 0]);
    Ok(())
}
