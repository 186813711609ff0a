//! `summary.json`: the results of repeated runs of one drill, saved so that later runs can be appended.
//!
//! The file is written atomically after each run, so an aborted series loses no finished run. A file that cannot be
//! parsed is never overwritten. `artifacts` saves the other artifacts of a run.
//!
//! A drill injects one outage into the lab and evaluates the recovery. A series is a list of its runs.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use super::series::DrillSeries;

/// Why the summary cannot be read or written.
#[derive(Debug, thiserror::Error)]
pub enum DrillSummaryError {
    /// The file could not be read or written.
    #[error("cannot use {}", path.display())]
    File { path: PathBuf, source: std::io::Error },
    /// The file is not a valid summary.
    #[error("cannot add runs: {} is damaged. It was not changed. Repair it or move it away", path.display())]
    Damaged { path: PathBuf, source: serde_json::Error },
    /// The file belongs to another drill.
    #[error("cannot add runs: {} belongs to the drill {drill}. Choose another directory", path.display())]
    OtherDrill {
        path: PathBuf,
        /// The name of that drill.
        drill: String,
    },
}

/// Reads this drill's runs from a directory; `None` if it has no summary.
pub(super) fn read_series(dir: &Path, drill: &str) -> Result<Option<DrillSeries>, DrillSummaryError> {
    let path = summary_path(dir);
    let text = match std::fs::read(&path) {
        Ok(text) => text,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        Err(source) => return Err(DrillSummaryError::File { path, source }),
    };
    match serde_json::from_slice::<DrillSeries>(&text) {
        Ok(series) if series.drill_name == drill => Ok(Some(series)),
        Ok(series) => Err(DrillSummaryError::OtherDrill { path, drill: series.drill_name }),
        Err(source) => Err(DrillSummaryError::Damaged { path, source }),
    }
}

/// Writes the runs to an existing directory.
pub(super) fn write_series(dir: &Path, series: &DrillSeries) -> Result<(), DrillSummaryError> {
    let path = summary_path(dir);
    let temp_path = path.with_extension("json.new");
    let text = serde_json::to_vec_pretty(series).map_err(std::io::Error::from);
    let written =
        text.and_then(|text| std::fs::write(&temp_path, text)).and_then(|()| std::fs::rename(&temp_path, &path));
    written.map_err(|source| DrillSummaryError::File { path, source })
}

fn summary_path(dir: &Path) -> PathBuf {
    dir.join("summary.json")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn damaged_or_foreign_summary_is_not_overwritten() {
        let dir = std::env::temp_dir().join(format!("defib-lab-summary-{}", std::process::id()));
        std::fs::create_dir_all(&dir).unwrap();
        assert!(read_series(&dir, "back-off").unwrap().is_none(), "nothing was run yet");
        let series = DrillSeries { drill_name: "back-off".to_owned(), has_passed: true, runs: Vec::new() };
        write_series(&dir, &series).unwrap();
        assert!(read_series(&dir, "back-off").unwrap().is_some());
        assert!(matches!(read_series(&dir, "incident-a"), Err(DrillSummaryError::OtherDrill { .. })));

        let half = std::fs::read(summary_path(&dir)).unwrap()[..20].to_vec();
        std::fs::write(summary_path(&dir), &half).unwrap();
        let error = read_series(&dir, "back-off").unwrap_err().to_string();
        let contents = std::fs::read(summary_path(&dir)).unwrap();
        std::fs::remove_dir_all(&dir).unwrap();
        assert!(error.contains("summary.json is damaged. It was not changed") && contents == half, "{error}");
    }
}
