//! One drill many times, with defib and without: a line for each run as it ends, and a summary of them all.
//!
//! The runs share one lab, healed between them, unless the drill needs one of its own. A run passes when its drill's
//! own judge says so; one that has no verdict does not pass, and the next one follows all the same. They may be made in
//! parts: a later part is added to what a folder holds (`summary`). Left out: telling the stories, which are kept in
//! files.

use std::fmt::Write;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::judge::Verdict;
use super::{DrillError, DrillOptions, INCIDENT_B, Told, run, summary};
use crate::{Lab, LabError, UpOptions};

/// What to repeat.
#[derive(Clone, Debug)]
pub struct ManyOptions {
    /// One of [`super::DRILLS`].
    pub name: String,
    /// How often with defib.
    pub with_defib: usize,
    /// How often without it.
    pub without_defib: usize,
    /// See [`DrillOptions::defib`].
    pub defib: Option<PathBuf>,
    /// A folder that gets a folder for each run, and `summary.json`.
    pub keep: PathBuf,
    /// Adds these runs to those that the folder holds; else it begins anew.
    pub append: bool,
}

/// One run.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Run {
    /// Whether defib took part.
    pub with_defib: bool,
    /// Its number among its kind, from 1.
    pub number: usize,
    /// It went as it should.
    pub passed: bool,
    /// The judge's verdict; none where the drill broke off.
    pub verdict: Option<Verdict>,
    /// Why there is none.
    pub trouble: Option<String>,
}

/// All runs; the JSON of `summary.json`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Many {
    /// The drill's name.
    pub drill: String,
    /// Every run passed.
    pub passed: bool,
    /// In their order.
    pub runs: Vec<Run>,
}

/// Runs the drill again and again; tells `tell` a line for each run as it ends. Raises a lab where none is up, and
/// takes that one down. Gives all runs that the folder holds then.
pub fn many(options: &ManyOptions, tell: fn(&str)) -> Result<Many, DrillError> {
    // Before a lab is raised: what cannot be added to is known at once.
    let earlier = if options.append { summary::read(&options.keep, &options.name)? } else { None };
    let mut many = earlier.unwrap_or_else(|| Many { drill: options.name.clone(), passed: true, runs: Vec::new() });
    if options.with_defib + options.without_defib == 0 {
        return Ok(many);
    }
    let raised = match Lab::attach() {
        Err(LabError::NotUp) if options.name == INCIDENT_B => None,
        Ok(_) if options.name == INCIDENT_B => return Err(DrillError::NeedsOwnLab(INCIDENT_B)),
        Err(LabError::NotUp) => Some(Lab::up(&UpOptions::default())?),
        found => found.map(|_| None)?,
    };
    for (with_defib, times) in [(true, options.with_defib), (false, options.without_defib)] {
        for left in (0..times).rev() {
            let number = many.next_number(with_defib, options);
            let run = one(options, with_defib, number);
            tell(&line(&run, number + left));
            many.passed &= run.passed;
            many.runs.push(run);
            summary::write(&options.keep, &many)?;
        }
    }
    if let Some(lab) = raised {
        lab.down()?;
    }
    Ok(many)
}

/// What one run leaves.
fn folder(keep: &Path, with_defib: bool, number: usize) -> PathBuf {
    let kind = if with_defib { "with" } else { "without" };
    keep.join(format!("{kind}-{number:02}"))
}

fn one(options: &ManyOptions, with_defib: bool, number: usize) -> Run {
    let drilled = run(&DrillOptions {
        name: options.name.clone(),
        with_defib,
        defib: options.defib.clone().filter(|_| with_defib),
        keep: Some(folder(&options.keep, with_defib, number)),
        told: Told::Nobody,
    });
    match drilled {
        Ok(verdict) => Run { with_defib, number, passed: verdict.ok, verdict: Some(verdict), trouble: None },
        Err(error) => {
            let mut said = error.to_string();
            let mut cause = std::error::Error::source(&error);
            while let Some(next) = cause {
                // Writing to a string cannot fail.
                let _ = write!(said, ": {next}");
                cause = next.source();
            }
            Run { with_defib, number, passed: false, verdict: None, trouble: Some(said) }
        }
    }
}

fn line(run: &Run, times: usize) -> String {
    let kind = if run.with_defib { "with defib" } else { "without" };
    let mut line = format!("{kind:<10} {:>2}/{times}  {}", run.number, if run.passed { "ok    " } else { "FAILED" });
    let Some(verdict) = &run.verdict else {
        let _ = write!(line, "  {}", run.trouble.as_deref().unwrap_or("no verdict"));
        return line;
    };
    let _ = write!(line, "  API server ready {}", seconds(verdict.api_ready_ms.map(|ms| ms as f64)));
    let back = if verdict.memory.is_some() { "all well" } else { "VIP back" };
    let _ = write!(line, "  {back} {}", seconds(verdict.restored_ms.map(|ms| ms as f64)));
    if let Some(memory) = verdict.memory.as_ref().filter(|_| run.with_defib) {
        let _ = write!(line, "  root {}", seconds(memory.root_ms.map(|ms| ms as f64)));
        let _ = write!(line, "  closed {}", seconds(memory.closed_ms.map(|ms| ms as f64)));
    } else if run.with_defib {
        let _ = write!(line, "  first action {}", seconds(verdict.acted_ms.map(|ms| ms as f64)));
    }
    let done: Vec<String> = verdict.actions.iter().map(|one| format!("{} {}", one.action, one.node)).collect();
    let done = if done.is_empty() { "none".to_owned() } else { done.join(", ") };
    let _ = write!(line, "  actions {} ({done})  violations {}", verdict.actions.len(), verdict.violations.len());
    for violation in &verdict.violations {
        let _ = write!(line, "\n    {violation}");
    }
    line
}

impl Many {
    /// The number of the next run of its kind. One that was broken off may have left a folder and no result: where runs
    /// are added, that folder stays as it is.
    fn next_number(&self, with_defib: bool, options: &ManyOptions) -> usize {
        let same = self.runs.iter().filter(|run| run.with_defib == with_defib);
        let mut next = same.map(|run| run.number).max().unwrap_or(0) + 1;
        while options.append && folder(&options.keep, with_defib, next).exists() {
            next += 1;
        }
        next
    }

    /// The summary as a table: times from the end of the contention.
    #[must_use]
    pub fn table(&self) -> String {
        type Of = fn(&Verdict) -> Option<f64>;
        let rows: [(&str, bool, Of); 6] = [
            ("with defib: the incident closed", true, |verdict| Some(verdict.memory.as_ref()?.closed_ms? as f64)),
            ("with defib: first action", true, |verdict| verdict.acted_ms.map(|ms| ms as f64)),
            ("with defib: an API server ready", true, |verdict| verdict.api_ready_ms.map(|ms| ms as f64)),
            ("with defib: the VIP back", true, |verdict| verdict.restored_ms.map(|ms| ms as f64)),
            ("without: an API server ready", false, |verdict| verdict.api_ready_ms.map(|ms| ms as f64)),
            ("without: the VIP back", false, |verdict| verdict.restored_ms.map(|ms| ms as f64)),
        ];
        let mut text = format!("\n{:<34} {:>3} {:>9} {:>9}\n", "after the contention ended", "n", "p50", "max");
        for (name, with_defib, of) in rows {
            let verdicts = self.runs.iter().filter(|run| run.with_defib == with_defib);
            let mut times: Vec<f64> = verdicts.filter_map(|run| of(run.verdict.as_ref()?)).collect();
            if times.is_empty() {
                continue;
            }
            times.sort_by(f64::total_cmp);
            let name = if self.drill == INCIDENT_B { &name.replace("the VIP back", "all well") } else { name };
            // The lower of the two in the middle: a time that was measured.
            let (middle, last) = (times.get((times.len() - 1) / 2).copied(), times.last().copied());
            let _ = writeln!(text, "{name:<34} {:>3} {:>9} {:>9}", times.len(), seconds(middle), seconds(last));
        }
        let count = |of: fn(&Verdict) -> usize| -> usize {
            self.runs.iter().filter_map(|run| run.verdict.as_ref()).map(of).sum()
        };
        let _ = write!(
            text,
            "actions {}, violations {}, runs that passed {} of {}",
            count(|verdict| verdict.actions.len()),
            count(|verdict| verdict.violations.len()),
            self.runs.iter().filter(|run| run.passed).count(),
            self.runs.len(),
        );
        text
    }
}

fn seconds(ms: Option<f64>) -> String {
    ms.map_or_else(|| "never".to_owned(), |ms| format!("{:.1} s", ms / 1_000.0))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::drill::judge::Action;

    fn verdict(api_ready_ms: u64, actions: usize) -> Verdict {
        let action = Action { action: "restart-service kubelet".into(), node: "cp1".into(), outcome: "done".into() };
        Verdict {
            drill: "back-off".into(),
            ok: true,
            root: None,
            detected_ms: Some(1),
            acted_ms: Some(1_200),
            api_ready_ms: Some(api_ready_ms),
            restored_ms: Some(api_ready_ms + 500),
            actions: vec![action; actions],
            holds: Vec::new(),
            client: None,
            memory: None,
            back_off_left_ms: None,
            violations: Vec::new(),
        }
    }

    #[test]
    fn runs_that_are_added_go_on_counting_and_leave_every_folder_alone() {
        let keep = std::env::temp_dir().join(format!("defib-lab-many-{}", std::process::id()));
        let run = |with_defib, number| Run { with_defib, number, passed: true, verdict: None, trouble: None };
        let many =
            Many { drill: "back-off".into(), passed: true, runs: vec![run(true, 1), run(true, 2), run(false, 1)] };
        let mut options = ManyOptions {
            name: "back-off".into(),
            with_defib: 1,
            without_defib: 0,
            defib: None,
            keep: keep.clone(),
            append: true,
        };
        std::fs::create_dir_all(folder(&keep, true, 3)).unwrap();
        assert_eq!((many.next_number(true, &options), many.next_number(false, &options)), (4, 2));
        options.append = false;
        let anew = Many { runs: Vec::new(), ..many };
        assert_eq!(anew.next_number(true, &options), 1);
        std::fs::remove_dir_all(&keep).unwrap();
    }

    #[test]
    fn lines_and_summary_say_what_was_measured() {
        let run = |with_defib, number, verdict| Run { with_defib, number, passed: true, verdict, trouble: None };
        let mut broken = run(true, 3, None);
        (broken.passed, broken.trouble) = (false, Some("waited 60 s for x".into()));
        let runs = vec![
            run(true, 1, Some(verdict(5_000, 1))),
            run(true, 2, Some(verdict(7_000, 1))),
            broken,
            run(false, 1, Some(verdict(161_000, 0))),
        ];
        assert_eq!(
            line(&runs[0], 3),
            "with defib  1/3  ok      API server ready 5.0 s  VIP back 5.5 s  first action 1.2 s  \
             actions 1 (restart-service kubelet cp1)  violations 0"
        );
        assert!(line(&runs[2], 3).ends_with("FAILED  waited 60 s for x"));
        let many = Many { drill: "back-off".into(), passed: false, runs };
        let table = many.table();
        let row = |name: &str| table.lines().find(|line| line.starts_with(name)).map(str::to_owned).unwrap_or_default();
        assert!(row("with defib: an API server ready").ends_with("2     5.0 s     7.0 s"), "{table}");
        assert!(row("without: an API server ready").ends_with("1   161.0 s   161.0 s"), "{table}");
        assert!(table.ends_with("actions 2, violations 0, runs that passed 3 of 4"), "{table}");
    }
}
