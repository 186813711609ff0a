//! What pages read from the journal about the longer past: the days with their uptime, and the reports of incidents.
//! Left out: drawing (`page::days`, `page::incident`).

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use defib_journal::{DailyUptime, JournalError, JournalReader};

use crate::api::{Postmortem, Watched};
use crate::hub::Settled;
use crate::report::incidents::{self, Known};
use crate::report::postmortem::{self, Source};

/// How many days a page shows, with today.
pub(super) const DAYS: i64 = 30;
pub(super) const DAY_MS: i64 = 86_400_000;

/// The days of a cluster that a page shows at this time, the oldest first. A day that defib did not watch is missing.
pub(super) fn days(reader: &JournalReader, cluster: &str, now_ms: i64) -> Result<Vec<DailyUptime>, JournalError> {
    let today = now_ms.div_euclid(DAY_MS);
    let mut days = reader.days(cluster, today - DAYS + 1)?;
    // A clock that was set back has left days in the future.
    days.retain(|one| one.day <= today);
    Ok(days)
}

/// The incidents of a cluster, the newest first.
pub(super) fn incidents(reader: &JournalReader, watched: &Watched) -> Result<Vec<Known>, JournalError> {
    Ok(incidents::all(reader, Some(&watched.name), |_| Some(watched.nodes.len()))?.0)
}

/// The report that `defib report` writes at this time.
pub(super) fn report(
    reader: &JournalReader,
    (watched, settled): (&Watched, &Settled),
    one: &Known,
    now_ms: i64,
) -> Result<Option<Postmortem>, JournalError> {
    let around = incidents::around(reader, one)?;
    Ok(postmortem::made(Source {
        about: watched.about(settled.mode),
        incident: &one.id,
        rows: &around.rows,
        damaged: &around.damaged.newest,
        until_ms: around.rows.last().map_or(now_ms, |row| row.at_ms.max(now_ms)),
        watched: true,
        model: settled.model,
        canaries: settled.canaries,
        harmless: &settled.harmless,
    }))
}

/// A report, if the journal has enough for one.
pub(super) type Report = Option<Arc<Postmortem>>;

/// The report of each cluster's last outage. An open page needs it again and again, and it costs many rows.
#[derive(Debug, Default)]
pub(super) struct LastOutages(Mutex<BTreeMap<String, Kept>>);

#[derive(Clone, Debug)]
struct Kept {
    /// The number of the cluster's newest incident row when the report was made.
    seq: Option<i64>,
    report: Report,
}

impl LastOutages {
    /// The report of the newest incident with an outage; none if the journal has none.
    pub(super) fn of(
        &self,
        reader: &JournalReader,
        (watched, settled): (&Watched, &Settled),
        now_ms: i64,
    ) -> Result<Report, JournalError> {
        let kept = || self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let seq = reader.recent_records(1, Some(&watched.name), &["incident"])?.rows.first().map(|row| row.seq);
        let known = kept().get(&watched.name).filter(|known| known.seq == seq).cloned();
        // The report of an incident that is not closed changes with other rows, too.
        if let Some(known) = known.filter(|known| known.report.as_ref().is_none_or(|one| one.ended_ms.is_some())) {
            return Ok(known.report);
        }
        let report = match incidents(reader, watched)?.iter().find(|one| one.outage) {
            Some(one) => report(reader, (watched, settled), one, now_ms)?.map(Arc::new),
            None => None,
        };
        let mut kept = kept();
        kept.retain(|name, _| settled.watched.iter().any(|one| one.name == *name));
        kept.insert(watched.name.clone(), Kept { seq, report: report.clone() });
        Ok(report)
    }
}
