//! The incidents that a journal has, and the rows from which the report of one is made.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use defib_engine::diagnosis;
use defib_engine::finding::{NodeLoss, Severity};
use defib_journal::body::FindingRef;
use defib_journal::{JournalError, JournalReader, RecordFilter, RecordRow, UnreadableRows};

use super::postmortem::BEFORE_MS;
use crate::past::Past;

/// The greatest number of incident rows that are searched.
const INCIDENT_ROWS: usize = 50_000;
/// The greatest number of rows that are read for one incident. The newest are kept.
pub const ROWS: usize = 50_000;
/// How long after the end of an incident its runs may still be watched.
const AFTER_MS: i64 = 15 * 60 * 1_000;

/// An incident of the journal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Known {
    /// The current name of its cluster.
    pub cluster: String,
    /// The names that its cluster had during the incident, the oldest first.
    pub stored_names: Vec<String>,
    /// Its id.
    pub id: String,
    /// The number of its newest row.
    seq: i64,
    /// The time of its first row, Unix milliseconds.
    pub first_ms: i64,
    last_ms: i64,
    closed: bool,
    /// People could not use the cluster, or a part of it.
    pub outage: bool,
}

/// What the journal has of an incident and of the time around it.
#[derive(Debug)]
pub struct Around {
    /// The rows of its cluster and of the program itself, the oldest first: all rows from an hour before the incident
    /// on, and only the findings from the time before that.
    pub rows: Vec<RecordRow>,
    /// The rows that could not be read.
    pub damaged: UnreadableRows,
    /// There are more than [`ROWS`] rows, and the oldest are left out.
    pub cut: bool,
}

/// Every incident, the one with the newest row first. `nodes` gives the number of nodes of a cluster.
///
/// # Errors
/// The journal cannot be read.
pub fn all(
    reader: &JournalReader,
    cluster: Option<&str>,
    nodes: impl Fn(&str) -> Option<usize>,
) -> Result<(Vec<Known>, UnreadableRows), JournalError> {
    let mut page = reader.recent_records(INCIDENT_ROWS, cluster, &["incident"])?;
    let renames = reader.renames()?;
    if cluster.is_none() {
        page.rows.iter_mut().for_each(|row| renames.apply(row));
    }
    let mut all: Vec<Known> = Vec::new();
    for (name, past) in Past::of(page.rows.iter().rev()).clusters {
        let nodes = nodes(&name).unwrap_or(usize::MAX);
        let stored_names = renames.stored_names(&name);
        for (id, rows) in &past.incident_rows {
            let (Some((first, _)), Some((last, _))) = (rows.first(), rows.last()) else { continue };
            let during =
                stored_names.iter().rev().filter(|stored| stored.after_seq < last.seq && first.seq < stored.before_seq);
            all.push(Known {
                cluster: name.clone(),
                stored_names: during.map(|stored| stored.name.clone()).collect(),
                id: id.clone(),
                seq: last.seq,
                first_ms: first.at_ms,
                last_ms: last.at_ms,
                closed: !past.incidents.contains_key(id),
                outage: rows.iter().any(|(_, one)| is_outage(&one.findings, nodes)),
            });
        }
    }
    all.sort_by_key(|one| Reverse(one.seq));
    Ok((all, page.unreadable))
}

/// An outage is open, or all `nodes` nodes have lost their API server.
fn is_outage(open: &[FindingRef], nodes: usize) -> bool {
    let of = |class: Severity| {
        let is = move |one: &&FindingRef| diagnosis::find_rule(&one.finding).is_some_and(|rule| rule.class == class);
        open.iter().filter(is).map(|one| one.scope.as_str()).collect::<BTreeSet<_>>()
    };
    !of(Severity::Outage).is_empty() || of(Severity::Degraded(NodeLoss::Api)).len() >= nodes
}

/// Reads the rows of an incident.
///
/// # Errors
/// The journal cannot be read.
pub fn around(reader: &JournalReader, one: &Known) -> Result<Around, JournalError> {
    // The first row of an incident is written seconds after its first finding.
    let from_ms = one.first_ms - BEFORE_MS - 60_000;
    let until_ms = one.closed.then_some(one.last_ms + AFTER_MS);
    let wanted = RecordFilter { cluster: Some(&one.cluster), include_process_records: true, ..RecordFilter::default() };
    let near = reader.query_records(ROWS, &RecordFilter { since: Some((from_ms, &[])), until_ms, ..wanted })?;
    let cut = near.rows.len() == ROWS;
    let (kinds, since) = (&["finding", "start"], Some((from_ms, &["start"][..])));
    let earlier = reader.query_records(ROWS, &RecordFilter { kinds, since, until_ms: Some(from_ms), ..wanted })?;
    let mut rows: Vec<RecordRow> = earlier.rows.into_iter().chain(near.rows).collect();
    rows.sort_by_key(|row| row.seq);
    rows.dedup_by_key(|row| row.seq);
    Ok(Around { rows, damaged: near.unreadable, cut })
}
