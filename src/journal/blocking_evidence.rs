//! The table `evidence`: for each cluster, what blocks repairs although a later process may be unable to observe it.
//!
//! The table is optional in schema version 4, because a binary that does not know it can ignore it. The facts are
//! encoded as in a recording.

use std::time::Duration;

use defib_engine::observation::ClusterId;
use defib_engine::safety::action_ledger::TimestampedJournalRow;
use defib_engine::safety::blocking_evidence::BlockingFact;
use defib_engine::time::UnixMs;
use defib_system::clock::BootRelativeTime;
use rusqlite::{Connection, params};
use serde_json::Value;

use super::recording::RecordingCodec;
use super::row::WriteBatch;

/// The facts of one cluster. A row without facts is deleted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EvidenceRow {
    pub(super) cluster: ClusterId,
    pub(super) facts: Vec<BlockingFact>,
    /// The moment from which the facts' times count.
    pub(super) written_at: UnixMs,
    pub(super) written_at_uptime: Option<BootRelativeTime>,
}

impl WriteBatch {
    /// Returns a batch that replaces the evidence of these clusters. Their ages must be those at `uptime`.
    pub fn for_blocking_evidence(
        saved: impl IntoIterator<Item = (ClusterId, TimestampedJournalRow<Vec<BlockingFact>>)>,
        uptime: Option<&BootRelativeTime>,
    ) -> WriteBatch {
        let uptime_before = |age: Option<Duration>| {
            let now = uptime?;
            Some(BootRelativeTime { boot_id: now.boot_id.clone(), uptime: now.uptime.checked_sub(age?)? })
        };
        let rows = saved.into_iter().map(|(cluster, TimestampedJournalRow { value, written_at, age })| EvidenceRow {
            cluster,
            facts: value,
            written_at,
            written_at_uptime: uptime_before(age),
        });
        WriteBatch { blocking_evidence: rows.collect(), ..WriteBatch::default() }
    }
}

pub(super) fn create_table(connection: &Connection) -> rusqlite::Result<()> {
    connection.execute_batch(
        "CREATE TABLE IF NOT EXISTS evidence (cluster TEXT PRIMARY KEY, at_ms INTEGER NOT NULL, boot_id TEXT, \
         uptime_ms INTEGER, facts TEXT NOT NULL) STRICT",
    )
}

pub(super) fn replace(connection: &Connection, row: &EvidenceRow) -> rusqlite::Result<()> {
    if row.facts.is_empty() {
        return connection.execute("DELETE FROM evidence WHERE cluster = ?1", [&row.cluster]).map(drop);
    }
    let uptime = row.written_at_uptime.as_ref();
    let boot_id = uptime.map(|time| &time.boot_id);
    let uptime_ms = uptime.and_then(|time| i64::try_from(time.uptime.as_millis()).ok());
    let values = params![row.cluster, row.written_at.0, boot_id, uptime_ms, row.facts.encode().to_string()];
    connection.execute("INSERT OR REPLACE INTO evidence VALUES (?1, ?2, ?3, ?4, ?5)", values).map(drop)
}

/// Skips a fact that is damaged, or that only a later version knows.
pub(super) fn load(connection: &Connection) -> rusqlite::Result<Vec<EvidenceRow>> {
    if !connection.table_exists(None, "evidence")? {
        return Ok(Vec::new());
    }
    let mut statement = connection.prepare("SELECT cluster, at_ms, boot_id, uptime_ms, facts FROM evidence")?;
    let rows = statement.query_map([], |row| {
        let uptime = row.get::<_, Option<String>>(2)?.zip(row.get::<_, Option<i64>>(3)?);
        let facts: Vec<Value> = serde_json::from_str(&row.get::<_, String>(4)?).unwrap_or_default();
        Ok(EvidenceRow {
            cluster: row.get(0)?,
            facts: facts.iter().filter_map(|fact| BlockingFact::decode(fact).ok()).collect(),
            written_at: UnixMs(row.get(1)?),
            written_at_uptime: uptime
                .map(|(boot_id, ms)| BootRelativeTime { boot_id, uptime: Duration::from_millis(ms.unsigned_abs()) }),
        })
    })?;
    Ok(rows.filter_map(Result::ok).collect())
}

#[cfg(test)]
mod tests {
    use defib_engine::observation::LifecycleStage;
    use defib_engine::safety::blocking_evidence::FactKind;
    use defib_engine::time::SignedMonotonicTime;

    use super::*;
    use crate::{Journal, restore};

    #[test]
    fn evidence_survives_with_its_age_until_it_is_replaced() {
        let dir = tempfile::tempdir().unwrap();
        let uptime = |seconds| BootRelativeTime { boot_id: "boot".to_owned(), uptime: Duration::from_secs(seconds) };
        let save_and_reopen = |facts: &[BlockingFact]| {
            let row = TimestampedJournalRow {
                value: facts.to_vec(),
                written_at: UnixMs(5),
                age: Some(Duration::from_secs(7)),
            };
            let batch = WriteBatch::for_blocking_evidence([("prod".to_owned(), row)], Some(&uptime(100)));
            Journal::open(dir.path(), UnixMs(0)).unwrap().journal.append(batch, Result::unwrap);
            restore::load_saved_state(&Journal::open(dir.path(), UnixMs(0)).unwrap(), Some(&uptime(130)))
        };
        let facts = [FactKind::Stage(LifecycleStage::Upgrading), FactKind::OtherHost("lb".to_owned())]
            .map(|kind| BlockingFact { node: Some("cp2".to_owned()), kind, at: SignedMonotonicTime(-4_000) });
        let saved = save_and_reopen(&facts).blocking_evidence.remove("prod").unwrap();
        assert_eq!((saved.value, saved.age), (facts.to_vec(), Some(Duration::from_secs(37))));
        assert!(save_and_reopen(&[]).blocking_evidence.is_empty());
    }
}
