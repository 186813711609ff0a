//! The diagnosis score as two tables, which `docs/development/test-results.md` shows.
//!
//! A *case* is a scenario with an expected diagnosis. A *generator* produces such cases programmatically.

use std::collections::BTreeMap;
use std::fmt;

use super::diagnosis::DiagnosisGrade;

/// The header of the case table.
const TABLE_HEADER: &str = "| kind | cases | correct | wrong | unknown | new to defib | correct on first run |";

/// The results of the cases by kind, and of each generator.
#[derive(Default)]
pub(crate) struct DiagnosisScore {
    /// The columns of [`TABLE_HEADER`] after the kind.
    counts_by_case_kind: BTreeMap<String, [usize; 6]>,
    /// Each generator's name, number of runs and number of correct runs.
    generator_rows: Vec<(&'static str, usize, usize)>,
}

impl DiagnosisScore {
    /// `correct_on_first_run` is set only for a case that was new to defib when it was added.
    pub(crate) fn record_case(&mut self, kind: &str, grade: DiagnosisGrade, correct_on_first_run: Option<bool>) {
        let grades = [DiagnosisGrade::Correct, DiagnosisGrade::Wrong, DiagnosisGrade::Incomplete]
            .map(|candidate| candidate == grade);
        let counts = [true]
            .into_iter()
            .chain(grades)
            .chain([correct_on_first_run.is_some(), correct_on_first_run == Some(true)]);
        let row = self.counts_by_case_kind.entry(kind.to_owned()).or_default();
        row.iter_mut().zip(counts).for_each(|(sum, counts)| *sum += usize::from(counts));
    }

    pub(crate) fn record_generator(&mut self, generator: &'static str, run_count: usize, correct: usize) {
        self.generator_rows.push((generator, run_count, correct));
    }

    /// Checks that the docs page shows this score, or updates it. Other rows of the second table are kept.
    pub(crate) fn check_or_update_docs(&self, update: bool) -> Result<(), String> {
        let page = super::repository_root().join("docs/development/test-results.md");
        let text = std::fs::read_to_string(&page).map_err(|error| format!("{}: {error}", page.display()))?;
        let before = text.lines().take_while(|line| *line != TABLE_HEADER);
        let after = text.lines().skip_while(|line| *line != TABLE_HEADER).skip_while(|line| line.starts_with('|'));
        let cases = self.case_table();
        let generators = self.generator_table();
        let refresh = |line| {
            let first_cell = |row: &str| row.split(" | ").next().map(str::to_owned);
            generators.lines().find(|row| first_cell(row) == first_cell(line)).unwrap_or(line)
        };
        let expected = Vec::from_iter(before.chain(cases.lines()).chain(after.map(refresh))).join("\n") + "\n";
        if expected == text && generators.lines().all(|row| text.contains(row)) {
            return Ok(());
        }
        if !update {
            return Err("docs/development/test-results.md is out of date: UPDATE_SCENARIOS=1 updates it".to_owned());
        }
        std::fs::write(&page, expected).map_err(|error| format!("{}: {error}", page.display()))
    }

    fn case_table(&self) -> String {
        let mut totals = [0; 6];
        self.counts_by_case_kind
            .values()
            .for_each(|row| totals.iter_mut().zip(row).for_each(|(sum, count)| *sum += count));
        let rows =
            self.counts_by_case_kind.iter().map(|(kind, row)| (kind.as_str(), row)).chain([("**all**", &totals)]);
        let rows = rows.map(|(kind, row)| format!("| {kind} | {} |\n", row.map(|count| count.to_string()).join(" | ")));
        format!("{TABLE_HEADER}\n|---|---|---|---|---|---|---|\n{}", String::from_iter(rows))
    }

    fn generator_table(&self) -> String {
        let rows = self
            .generator_rows
            .iter()
            .map(|(generator, run_count, correct)| format!("| {generator} | {run_count} | {correct} |\n"));
        format!("| generator | runs | correct |\n|---|---|---|\n{}", String::from_iter(rows))
    }
}

impl fmt::Display for DiagnosisScore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}\n{}", self.case_table(), self.generator_table())
    }
}
