//! The summary at the end of a run: the time of each suite, the slowest tests, and the tests that did not pass.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use defib_harness::{TestOutcome, TestResult};

const SLOWEST_SHOWN: usize = 10;

/// The results of a run, each with the name of its suite.
pub(crate) struct TestSummary {
    pub(crate) results: Vec<(String, TestResult)>,
    pub(crate) wall_duration: Duration,
}

impl TestSummary {
    pub(crate) fn failed_count(&self) -> usize {
        self.results.iter().filter(|(_, result)| matches!(result.outcome, TestOutcome::Failed(_))).count()
    }

    fn write_suites(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut suites: BTreeMap<&str, (Duration, usize)> = BTreeMap::new();
        for (suite, result) in &self.results {
            let (time, tests) = suites.entry(suite).or_default();
            *time += result.duration;
            *tests += 1;
        }
        let mut suites = Vec::from_iter(suites);
        suites.sort_by_key(|(_, (time, _))| Reverse(*time));
        writeln!(f, "\nTime of each suite (the sum of its tests, which overlap):")?;
        for (suite, (time, tests)) in suites {
            writeln!(f, "{:>8.1} s  {suite} ({tests})", time.as_secs_f64())?;
        }
        Ok(())
    }

    fn write_slowest(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut slowest = Vec::from_iter(&self.results);
        slowest.sort_by_key(|(_, result)| Reverse(result.duration));
        writeln!(f, "\nSlowest tests:")?;
        for (suite, result) in slowest.into_iter().take(SLOWEST_SHOWN) {
            writeln!(f, "{:>8.1} s  {suite} {}", result.duration.as_secs_f64(), result.name)?;
        }
        Ok(())
    }
}

impl fmt::Display for TestSummary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.write_suites(f)?;
        self.write_slowest(f)?;
        writeln!(f)?;
        let mut skipped = 0;
        for (suite, result) in &self.results {
            match &result.outcome {
                TestOutcome::Passed => {}
                TestOutcome::Failed(_) => writeln!(f, "FAILED   {suite} {}", result.name)?,
                TestOutcome::Skipped(reason) => {
                    skipped += 1;
                    writeln!(f, "skipped  {suite} {}: {reason}", result.name)?;
                }
            }
        }
        let failed = self.failed_count();
        let seconds = self.wall_duration.as_secs();
        writeln!(f, "The tests took {} min {} s.", seconds / 60, seconds % 60)?;
        write!(f, "{} passed, {failed} failed, {skipped} skipped", self.results.len() - failed - skipped)
    }
}
