//! Repeats one drill with and without defib, printing a line for each run as it ends, and a summary.
//!
//! The runs share one lab, which is restored between them, unless the drill needs its own. A run passes if its drill's
//! evaluation says so; a run without a verdict fails, and the next one still follows. A series may be run in parts: a
//! later part is appended to the results in a directory (`summary.json`). Timelines are saved, not printed.
//!
//! A *drill* injects an outage into the lab, and its *verdict* holds the recovery times and the violated expectations.

use std::fmt::Write;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::verdict::DrillVerdict;
use super::{APISERVER_OOM_DRILL, DrillError, DrillOptions, TimelineOutput, run_named_drill, series_summary};
use crate::{Lab, LabError, LabUpOptions};

/// What to repeat.
#[derive(Clone, Debug)]
pub struct DrillSeriesOptions {
    /// One of [`super::DRILL_NAMES`].
    pub drill_name: String,
    /// The number of runs with defib.
    pub runs_with_defib: usize,
    /// The number of baseline runs.
    pub runs_without_defib: usize,
    /// See [`DrillOptions::defib_binary`].
    pub defib_binary: Option<PathBuf>,
    /// A directory that gets a subdirectory for each run, and `summary.json`.
    pub artifacts_dir: PathBuf,
    /// Whether to append these runs to those in the directory instead of starting over.
    pub appends_to_existing: bool,
}

/// The result of one run.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct DrillRunResult {
    /// Whether defib took part.
    pub with_defib: bool,
    /// Counts from 1, separately for runs with and without defib.
    pub number: usize,
    /// Whether the run met all expectations.
    pub passed: bool,
    /// `None` if the drill was aborted.
    pub verdict: Option<DrillVerdict>,
    /// Why there is no verdict.
    #[serde(rename = "trouble")]
    pub error: Option<String>,
}

/// All runs; the JSON of `summary.json`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct DrillSeries {
    /// The drill's name.
    #[serde(rename = "drill")]
    pub drill_name: String,
    /// Every run passed.
    #[serde(rename = "passed")]
    pub has_passed: bool,
    pub runs: Vec<DrillRunResult>,
}

/// Runs the drill repeatedly, and passes a line to `report` as each run ends. Starts a lab if none is running, and
/// stops it afterwards. Returns all runs that are then in the directory.
pub fn run_series(options: &DrillSeriesOptions, report: fn(&str)) -> Result<DrillSeries, DrillError> {
    // Read before starting a lab, to fail early if the summary cannot be appended to.
    let earlier = if options.appends_to_existing {
        series_summary::read_series(&options.artifacts_dir, &options.drill_name)?
    } else {
        None
    };
    let mut series = earlier.unwrap_or_else(|| DrillSeries {
        drill_name: options.drill_name.clone(),
        has_passed: true,
        runs: Vec::new(),
    });
    if options.runs_with_defib + options.runs_without_defib == 0 {
        return Ok(series);
    }
    let started_lab = match Lab::attach() {
        Err(LabError::NotUp) if options.drill_name == APISERVER_OOM_DRILL => None,
        Ok(_) if options.drill_name == APISERVER_OOM_DRILL => return Err(DrillError::NeedsOwnLab(APISERVER_OOM_DRILL)),
        Err(LabError::NotUp) => Some(Lab::up(&LabUpOptions::default())?),
        found => found.map(|_| None)?,
    };
    for (with_defib, run_count) in [(true, options.runs_with_defib), (false, options.runs_without_defib)] {
        for remaining in (0..run_count).rev() {
            let number = series.next_number(with_defib, options);
            let run = run_once(options, with_defib, number);
            report(&format_run(&run, number + remaining));
            series.has_passed &= run.passed;
            series.runs.push(run);
            series_summary::write_series(&options.artifacts_dir, &series)?;
        }
    }
    if let Some(lab) = started_lab {
        lab.tear_down()?;
    }
    Ok(series)
}

/// Returns the artifact directory of one run.
fn run_dir(artifacts_dir: &Path, with_defib: bool, number: usize) -> PathBuf {
    let kind = if with_defib { "with" } else { "without" };
    artifacts_dir.join(format!("{kind}-{number:02}"))
}

fn run_once(options: &DrillSeriesOptions, with_defib: bool, number: usize) -> DrillRunResult {
    let result = run_named_drill(&DrillOptions {
        name: options.drill_name.clone(),
        with_defib,
        defib_binary: options.defib_binary.clone().filter(|_| with_defib),
        artifacts_dir: Some(run_dir(&options.artifacts_dir, with_defib, number)),
        timeline_output: TimelineOutput::Hidden,
    });
    match result {
        Ok(verdict) => {
            DrillRunResult { with_defib, number, passed: verdict.has_passed, verdict: Some(verdict), error: None }
        }
        Err(error) => {
            let mut message = error.to_string();
            let mut cause = std::error::Error::source(&error);
            while let Some(next) = cause {
                // Writing to a string cannot fail.
                let _ = write!(message, ": {next}");
                cause = next.source();
            }
            DrillRunResult { with_defib, number, passed: false, verdict: None, error: Some(message) }
        }
    }
}

fn format_run(run: &DrillRunResult, run_count: usize) -> String {
    let kind = if run.with_defib { "with defib" } else { "without" };
    let mut line =
        format!("{kind:<10} {:>2}/{run_count}  {}", run.number, if run.passed { "ok    " } else { "FAILED" });
    let Some(verdict) = &run.verdict else {
        let _ = write!(line, "  {}", run.error.as_deref().unwrap_or("no verdict"));
        return line;
    };
    let _ = write!(line, "  API server ready {}", format_seconds(verdict.time_to_api_ready_ms.map(|ms| ms as f64)));
    let label = if verdict.oom_drill_verdict.is_some() { "all healthy" } else { "VIP back" };
    let _ = write!(line, "  {label} {}", format_seconds(verdict.time_to_vip_restored_ms.map(|ms| ms as f64)));
    if let Some(oom_verdict) = verdict.oom_drill_verdict.as_ref().filter(|_| run.with_defib) {
        let _ = write!(line, "  root cause {}", format_seconds(oom_verdict.time_to_root_cause_ms.map(|ms| ms as f64)));
        let _ = write!(line, "  closed {}", format_seconds(oom_verdict.time_to_incident_close_ms.map(|ms| ms as f64)));
    } else if run.with_defib {
        let _ = write!(line, "  first action {}", format_seconds(verdict.time_to_action_ms.map(|ms| ms as f64)));
    }
    let actions: Vec<String> =
        verdict.actions.iter().map(|action| format!("{} {}", action.action, action.node)).collect();
    let actions = if actions.is_empty() { "none".to_owned() } else { actions.join(", ") };
    let _ = write!(line, "  actions {} ({actions})  violations {}", verdict.actions.len(), verdict.violations.len());
    for violation in &verdict.violations {
        let _ = write!(line, "\n    {violation}");
    }
    line
}

impl DrillSeries {
    /// Returns the number of the next run of this kind. An aborted run may have left a directory without a result; when
    /// appending, that directory is skipped.
    fn next_number(&self, with_defib: bool, options: &DrillSeriesOptions) -> usize {
        let same_kind = self.runs.iter().filter(|run| run.with_defib == with_defib);
        let mut next = same_kind.map(|run| run.number).max().unwrap_or(0) + 1;
        while options.appends_to_existing && run_dir(&options.artifacts_dir, with_defib, next).exists() {
            next += 1;
        }
        next
    }

    /// The summary as a table: times from the end of the fault.
    pub fn render_table(&self) -> String {
        type VerdictMetric = fn(&DrillVerdict) -> Option<f64>;
        let rows: [(&str, bool, VerdictMetric); 6] = [
            ("with defib: the incident closed", true, |verdict| {
                Some(verdict.oom_drill_verdict.as_ref()?.time_to_incident_close_ms? as f64)
            }),
            ("with defib: first action", true, |verdict| verdict.time_to_action_ms.map(|ms| ms as f64)),
            ("with defib: an API server ready", true, |verdict| verdict.time_to_api_ready_ms.map(|ms| ms as f64)),
            ("with defib: the VIP back", true, |verdict| verdict.time_to_vip_restored_ms.map(|ms| ms as f64)),
            ("without: an API server ready", false, |verdict| verdict.time_to_api_ready_ms.map(|ms| ms as f64)),
            ("without: the VIP back", false, |verdict| verdict.time_to_vip_restored_ms.map(|ms| ms as f64)),
        ];
        let mut text = format!("\n{:<34} {:>3} {:>9} {:>9}\n", "after the fault ended", "n", "p50", "max");
        for (name, with_defib, metric) in rows {
            let verdicts = self.runs.iter().filter(|run| run.with_defib == with_defib);
            let mut times: Vec<f64> = verdicts.filter_map(|run| metric(run.verdict.as_ref()?)).collect();
            if times.is_empty() {
                continue;
            }
            times.sort_by(f64::total_cmp);
            let name = if self.drill_name == APISERVER_OOM_DRILL {
                &name.replace("the VIP back", "all healthy")
            } else {
                name
            };
            // The lower median, so that the value is a measured time.
            let median = times.get((times.len() - 1) / 2).copied();
            let slowest = times.last().copied();
            let _ = writeln!(
                text,
                "{name:<34} {:>3} {:>9} {:>9}",
                times.len(),
                format_seconds(median),
                format_seconds(slowest)
            );
        }
        let count = |metric: fn(&DrillVerdict) -> usize| -> usize {
            self.runs.iter().filter_map(|run| run.verdict.as_ref()).map(metric).sum()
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

fn format_seconds(ms: Option<f64>) -> String {
    ms.map_or_else(|| "never".to_owned(), |ms| format!("{:.1} s", ms / 1_000.0))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::drill::verdict::PerformedAction;

    fn verdict(api_ready_ms: u64, actions: usize) -> DrillVerdict {
        let action =
            PerformedAction { action: "restart-service kubelet".into(), node: "cp1".into(), outcome: "done".into() };
        DrillVerdict {
            drill_name: "back-off".into(),
            has_passed: true,
            time_to_detection_ms: Some(1),
            time_to_action_ms: Some(1_200),
            time_to_api_ready_ms: Some(api_ready_ms),
            time_to_vip_restored_ms: Some(api_ready_ms + 500),
            actions: vec![action; actions],
            ..DrillVerdict::default()
        }
    }

    #[test]
    fn appended_runs_continue_numbering_and_skip_existing_directories() {
        let artifacts_dir = std::env::temp_dir().join(format!("defib-lab-many-{}", std::process::id()));
        let run = |with_defib, number| DrillRunResult { with_defib, number, passed: true, verdict: None, error: None };
        let series = DrillSeries {
            drill_name: "back-off".into(),
            has_passed: true,
            runs: vec![run(true, 1), run(true, 2), run(false, 1)],
        };
        let mut options = DrillSeriesOptions {
            drill_name: "back-off".into(),
            runs_with_defib: 1,
            runs_without_defib: 0,
            defib_binary: None,
            artifacts_dir: artifacts_dir.clone(),
            appends_to_existing: true,
        };
        std::fs::create_dir_all(run_dir(&artifacts_dir, true, 3)).unwrap();
        assert_eq!((series.next_number(true, &options), series.next_number(false, &options)), (4, 2));
        options.appends_to_existing = false;
        let empty = DrillSeries { runs: Vec::new(), ..series };
        assert_eq!(empty.next_number(true, &options), 1);
        std::fs::remove_dir_all(&artifacts_dir).unwrap();
    }

    #[test]
    fn lines_and_summary_show_measured_times() {
        let run =
            |with_defib, number, verdict| DrillRunResult { with_defib, number, passed: true, verdict, error: None };
        let mut broken = run(true, 3, None);
        broken.passed = false;
        broken.error = Some("waited 60 s for x".into());
        let runs = vec![
            run(true, 1, Some(verdict(5_000, 1))),
            run(true, 2, Some(verdict(7_000, 1))),
            broken,
            run(false, 1, Some(verdict(161_000, 0))),
        ];
        assert_eq!(
            format_run(&runs[0], 3),
            "with defib  1/3  ok      API server ready 5.0 s  VIP back 5.5 s  first action 1.2 s  \
             actions 1 (restart-service kubelet cp1)  violations 0"
        );
        assert!(format_run(&runs[2], 3).ends_with("FAILED  waited 60 s for x"));
        let series = DrillSeries { drill_name: "back-off".into(), has_passed: false, runs };
        let table = series.render_table();
        let row = |name: &str| table.lines().find(|line| line.starts_with(name)).map(str::to_owned).unwrap_or_default();
        assert!(row("with defib: an API server ready").ends_with("2     5.0 s     7.0 s"), "{table}");
        assert!(row("without: an API server ready").ends_with("1   161.0 s   161.0 s"), "{table}");
        assert!(table.ends_with("actions 2, violations 0, runs that passed 3 of 4"), "{table}");
    }
}
