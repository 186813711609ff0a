//! What people read: records as lines and as a story, the picture of a cluster, and the report of an incident.
//!
//! Everything is made from rows and from `api` shapes, so that the daemon's story, `history`, `status` and `check` use
//! the same words. Left out: printing, which the command line does.

pub mod blocked;
pub mod incidents;
pub mod layers;
pub mod line;
mod page;
pub mod picture;
pub mod postmortem;
pub mod recorded;
pub mod timeline;

pub use page::{COLUMNS, rows, wrap};
pub use picture::{titled, typed};

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use defib_engine::diagnosis;
use defib_engine::finding::{Severity, StackLayer};
use defib_journal::{RecordBody, RecordRow};

use crate::api::{self, Level};

/// The root's `title` as a cause. A symptom is none.
fn as_cause(finding: &str, title: String) -> String {
    if api::is_symptom(finding) { format!("not known why {title}") } else { title }
}

/// Who was affected for the longest time while the cluster was at its worst, and the first row that says so. `rows`
/// are those of one cluster, and `time` is in Unix milliseconds.
fn affected(rows: &[RecordRow], time: RangeInclusive<i64>) -> Option<(&str, i64)> {
    let states =
        rows.iter().filter_map(|row| if let RecordBody::State(shown) = &row.body { Some((row, shown)) } else { None });
    let mut states = states.filter(|(row, _)| time.contains(&row.at_ms)).peekable();
    let mut lasted = BTreeMap::new();
    while let Some((row, shown)) = states.next() {
        let until_ms = states.peek().map_or(*time.end(), |(next, _)| next.at_ms);
        if let Some(affected) = &shown.affected {
            lasted.entry((Level::named(&shown.state), affected.as_str())).or_insert((0, row.seq)).0 +=
                until_ms - row.at_ms;
        }
    }
    lasted.into_iter().max_by_key(|((level, _), (ms, _))| (*level, *ms)).map(|((_, text), (_, seq))| (text, seq))
}

/// Whether `finding` is the cause behind `other`, when an incident had both as its root. `other` is the outage that
/// people notice, and `finding` is a loss in a lower layer. `other` was the root only until `finding` was confirmed.
#[must_use]
pub fn is_behind(finding: &str, other: &str) -> bool {
    let (Some(one), Some(other)) = (diagnosis::find_rule(finding), diagnosis::find_rule(other)) else { return false };
    let lost = matches!(one.class, Severity::Degraded(_)) && one.layer() != StackLayer::Observer;
    lost && other.class == Severity::Outage && one.layer() < other.layer()
}
