//! Checks that *certain*, *likely* and *unsure* are calibrated, by how often the root cause is correct at each level.
//!
//! A case is a scripted outage. It runs once for each set of credentials that defib could have.

use std::collections::BTreeMap;

use defib_engine::interface::verdict::CauseConfidence;

use super::{DiagnosisCase, ResultsByCredentialSet};

/// With fewer runs, as when only one case is selected, a ratio is meaningless.
const MIN_CASE_RUNS: usize = 50;

/// Returns the confidence levels whose root cause is correct less often than for *unsure*, over all runs of all cases.
pub(super) fn miscalibrated_confidence_levels(
    cases: &[DiagnosisCase],
    results_per_case: &[ResultsByCredentialSet],
) -> Vec<String> {
    let mut counts: BTreeMap<CauseConfidence, (usize, usize)> = BTreeMap::new();
    for (case, case_results) in cases.iter().zip(results_per_case) {
        for (confidence, actual) in case_results.iter().filter_map(|(_, actual)| Some((actual.confidence?, actual))) {
            let (correct, total) = counts.entry(confidence).or_default();
            *correct += usize::from(actual.diagnosis.root_cause() == case.expected_diagnosis.root_cause());
            *total += 1;
        }
    }
    let (unsure_correct, unsure_total) = counts.get(&CauseConfidence::Unsure).copied().unwrap_or_default();
    let describe_if_miscalibrated = |(confidence, (correct, total)): (CauseConfidence, (usize, usize))| {
        let text = format!("{}: correct root cause in {correct} of {total} runs", confidence.name());
        println!("{text}");
        let worse = total.min(unsure_total) >= MIN_CASE_RUNS && correct * unsure_total < unsure_correct * total;
        worse.then(|| format!("{text}, less often than for unsure"))
    };
    counts.into_iter().filter_map(describe_if_miscalibrated).collect()
}
