//! How many answers are right, as two tables; `docs/diagnosis.md` shows them.

use std::collections::BTreeMap;
use std::fmt;

use super::answer::Grade;

/// How the table of the cases begins.
const HEAD: &str = "| kind | cases | right | wrong | unknown | new to defib | right at the first try |";

/// The cases by their kind, and what each other judge has played, with how much of it was right.
#[derive(Default)]
pub(crate) struct Score {
    /// The columns of [`HEAD`] behind the kind.
    kinds: BTreeMap<String, [usize; 6]>,
    judges: Vec<(&'static str, usize, usize)>,
}

impl Score {
    pub(crate) fn count(&mut self, kind: &str, grade: Grade, right_at_first: Option<bool>) {
        let grades = [Grade::Right, Grade::Wrong, Grade::Unknown].map(|one| one == grade);
        let counts = [true].into_iter().chain(grades).chain([right_at_first.is_some(), right_at_first == Some(true)]);
        let row = self.kinds.entry(kind.to_owned()).or_default();
        row.iter_mut().zip(counts).for_each(|(sum, counts)| *sum += usize::from(counts));
    }

    pub(crate) fn judged(&mut self, judge: &'static str, plays: usize, right: usize) {
        self.judges.push((judge, plays, right));
    }

    /// The page shows these figures, or is made to. Rows of the second table that others judge stay.
    pub(crate) fn is_shown(&self, updates: bool) -> Result<(), String> {
        let page = super::repository().join("docs/diagnosis.md");
        let text = std::fs::read_to_string(&page).map_err(|error| format!("{}: {error}", page.display()))?;
        let before = text.lines().take_while(|line| *line != HEAD);
        let after = text.lines().skip_while(|line| *line != HEAD).skip_while(|line| line.starts_with('|'));
        let (cases, judges) = (self.cases(), self.judges());
        let renewed = |line| {
            let start = |row: &str| row.split(" | ").next().map(str::to_owned);
            judges.lines().find(|row| start(row) == start(line)).unwrap_or(line)
        };
        let right = Vec::from_iter(before.chain(cases.lines()).chain(after.map(renewed))).join("\n") + "\n";
        if right == text && judges.lines().all(|row| text.contains(row)) {
            return Ok(());
        }
        if !updates {
            return Err("docs/diagnosis.md shows other figures: UPDATE_SCENARIOS=1 writes these".to_owned());
        }
        std::fs::write(&page, right).map_err(|error| format!("{}: {error}", page.display()))
    }

    fn cases(&self) -> String {
        let mut all = [0; 6];
        self.kinds.values().for_each(|row| all.iter_mut().zip(row).for_each(|(sum, count)| *sum += count));
        let rows = self.kinds.iter().map(|(kind, row)| (kind.as_str(), row)).chain([("**all**", &all)]);
        let rows = rows.map(|(kind, row)| format!("| {kind} | {} |\n", row.map(|it| it.to_string()).join(" | ")));
        format!("{HEAD}\n|---|---|---|---|---|---|---|\n{}", String::from_iter(rows))
    }

    fn judges(&self) -> String {
        let rows = self.judges.iter().map(|(judge, plays, right)| format!("| {judge} | {plays} | {right} |\n"));
        format!("| judge | plays | right root |\n|---|---|---|\n{}", String::from_iter(rows))
    }
}

impl fmt::Display for Score {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}\n{}", self.cases(), self.judges())
    }
}
