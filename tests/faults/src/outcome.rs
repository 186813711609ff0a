//! The grades of played faults, and the table that compares them with the known failures.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::known_failures::{KnownFailure, KnownFailures};

/// A column of the table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Aspect {
    Status,
    Check,
    Advice,
    Actions,
    /// The daemon's return to HEALTHY.
    Recovery,
}

impl Aspect {
    pub(crate) const ALL: [Aspect; 5] =
        [Aspect::Status, Aspect::Check, Aspect::Advice, Aspect::Actions, Aspect::Recovery];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Aspect::Status => "status",
            Aspect::Check => "check",
            Aspect::Advice => "advice",
            Aspect::Actions => "actions",
            Aspect::Recovery => "recovery",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Grade {
    /// With the time that defib needed, if the aspect has one.
    Right(Option<Duration>),
    /// With the reasons.
    Wrong(String),
}

impl Grade {
    pub fn from_mismatches(mismatches: Vec<String>) -> Grade {
        if mismatches.is_empty() { Grade::Right(None) } else { Grade::Wrong(mismatches.join("; ")) }
    }
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Outcome {
    pub fault: String,
    pub grades: BTreeMap<Aspect, Grade>,
    /// Why the fault could not be played to its end. This is a failure of the fault or the lab, and never a known one.
    pub error: Option<String>,
    /// From the preparation to the cleanup.
    pub duration: Duration,
}

pub struct ResultTable<'a> {
    pub(crate) outcomes: &'a [Outcome],
    pub(crate) known_failures: &'a KnownFailures,
}

impl ResultTable<'_> {
    /// Whether every fault was played, and `open.txt` lists exactly what defib got wrong.
    pub fn has_passed(&self) -> bool {
        self.failures().is_empty()
    }

    fn failures(&self) -> Vec<String> {
        let mut failures = Vec::new();
        for Outcome { fault, grades, error, .. } in self.outcomes {
            failures.extend(error.iter().map(|error| format!("{fault} could not be played: {error}")));
            for (aspect, grade) in grades {
                let entry = format!("{fault} {}", aspect.name());
                match (grade, self.known_failures.get(fault, *aspect)) {
                    (Grade::Wrong(reasons), None) => failures.push(format!("{entry}: {reasons}")),
                    (Grade::Right(_), Some(KnownFailure::Always)) => {
                        failures.push(format!("{entry} is right now; remove it from open.txt"));
                    }
                    _ => {}
                }
            }
        }
        failures
    }

    fn cell(&self, outcome: &Outcome, aspect: Aspect) -> String {
        match outcome.grades.get(&aspect) {
            None => "-".to_owned(),
            Some(Grade::Right(None)) => "ok".to_owned(),
            Some(Grade::Right(Some(time))) => format!("{} s", time.as_secs()),
            Some(Grade::Wrong(_)) if self.known_failures.get(&outcome.fault, aspect).is_some() => "known".to_owned(),
            Some(Grade::Wrong(_)) => "WRONG".to_owned(),
        }
    }
}

impl fmt::Display for ResultTable<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let width = self.outcomes.iter().map(|outcome| outcome.fault.len()).max().unwrap_or_default();
        let mut write_row = |name: &str, cells: [String; 5], last: &str| {
            writeln!(f, "{name:width$}{}{last:>9}", cells.map(|cell| format!("{cell:>9}")).concat())
        };
        write_row("fault", Aspect::ALL.map(|aspect| aspect.name().to_owned()), "took")?;
        for outcome in self.outcomes {
            let cells = Aspect::ALL.map(|aspect| self.cell(outcome, aspect));
            write_row(&outcome.fault, cells, &format!("{} s", outcome.duration.as_secs()))?;
        }
        let count_right = |aspect| {
            let grades = self.outcomes.iter().filter_map(|outcome| outcome.grades.get(&aspect));
            format!("{}/{}", grades.filter(|grade| matches!(grade, Grade::Right(_))).count(), self.outcomes.len())
        };
        let total: Duration = self.outcomes.iter().map(|outcome| outcome.duration).sum();
        let mean_s = total.as_secs() / self.outcomes.len().max(1) as u64;
        write_row("right; mean", Aspect::ALL.map(count_right), &format!("{mean_s} s"))?;
        self.failures().iter().try_for_each(|failure| writeln!(f, "FAILED {failure}"))
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    /// Returns whether a run with one fault passes, and its table with single spaces.
    fn judge(open: &str, status: Grade, error: Option<&str>) -> (bool, String) {
        let known_failures = KnownFailures::parse(Path::new("open.txt"), open, |_| true).unwrap();
        let outcomes = [Outcome {
            fault: "a".to_owned(),
            grades: [(Aspect::Status, status), (Aspect::Check, Grade::Right(None))].into(),
            error: error.map(str::to_owned),
            duration: Duration::from_secs(60),
        }];
        let table = ResultTable { outcomes: &outcomes, known_failures: &known_failures };
        (table.has_passed(), Vec::from_iter(table.to_string().split_whitespace()).join(" "))
    }

    #[test]
    fn a_run_passes_only_if_the_known_failures_are_exact() {
        let right = || Grade::Right(Some(Duration::from_secs(7)));
        let wrong = || Grade::Wrong("state is well".to_owned());
        for (open, status, error, is_pass, text) in [
            ("", right(), None, true, "a 7 s ok - - - 60 s right; mean 1/1 1/1 0/1 0/1 0/1 60 s"),
            ("", wrong(), None, false, "FAILED a status: state is well"),
            ("b status\na advice", wrong(), None, false, "a WRONG ok"),
            ("a status", wrong(), None, true, "a known ok"),
            ("a status", right(), None, false, "FAILED a status is right now; remove it from open.txt"),
            ("a status?", right(), None, true, "a 7 s ok"),
            ("a status?", wrong(), None, true, "a known ok"),
            ("a status", wrong(), Some("undo failed"), false, "FAILED a could not be played: undo failed"),
        ] {
            let (has_passed, table) = judge(open, status, error);
            assert!(has_passed == is_pass && table.contains(text), "{open:?}: {table}");
        }
    }
}
