//! The workers of a cluster, as every screen shows them.

use defib_engine::observation::{self, WorkerNode};
use serde::{Deserialize, Serialize};

/// How many workers a line names.
const NAMED_MAX: usize = 4;

/// The nodes that are no control planes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Workers {
    /// How many there are.
    pub all: u64,
    /// How many of them report.
    pub reporting: u64,
    /// The names of those that do not, at most 32.
    pub lost: Vec<String>,
    /// The names of those that report again, and were lost within the last ten minutes.
    pub back: Vec<String>,
}

impl Workers {
    /// `None`: there are none, or defib may not see them.
    pub(super) fn of(workers: &observation::WorkerPool) -> Option<Workers> {
        let all = workers.total.filter(|all| *all > 0)?;
        let name = |worker: &WorkerNode| worker.name.clone();
        Some(Workers {
            all,
            reporting: all.saturating_sub(workers.lost),
            lost: workers.lost_workers().map(name).collect(),
            back: workers.unstable_workers().filter(|worker| !worker.lost).map(name).collect(),
        })
    }

    /// `4 of 6 report. Lost: w1, w2. Back again: w3`.
    #[must_use]
    pub fn line(&self) -> String {
        let names = |label: &str, names: &[String]| match names.get(..NAMED_MAX) {
            _ if names.is_empty() => String::new(),
            Some(first) if names.len() > NAMED_MAX => format!(". {label}: {} and more", first.join(", ")),
            _ => format!(". {label}: {}", names.join(", ")),
        };
        format!(
            "{} of {} report{}{}",
            self.reporting,
            self.all,
            names("Lost", &self.lost),
            names("Back again", &self.back)
        )
    }
}
