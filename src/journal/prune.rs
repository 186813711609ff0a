//! Deletes old rows by count and by file size, never by time: a briefly wrong clock would permanently delete rows that
//! still count.
//!
//! Pruning is frequent and small, but deletes faster than rows are written. Rows that are in force are never deleted,
//! however many rows follow them: every cluster keeps its newest operator command and regression of each kind.
//!
//! In the SQL, the record kind `harm` is a regression after a repair, and `heirs` is a rename of clusters or nodes.

use rusqlite::{Connection, OptionalExtension, TransactionBehavior, params};

/// The number of records after which rows are pruned.
pub(super) const PRUNE_INTERVAL_RECORDS: usize = 256;
/// The most rows of a kind that are deleted at once. It is more than are written between two prunes.
const MAX_ROWS_PER_PRUNE: i64 = 512;

/// How much the journal keeps.
#[derive(Clone, Copy, Debug)]
pub(super) struct RetentionLimits {
    /// The file's limit in pages of 4 KiB. When three quarters are in use, the oldest records are deleted, so that the
    /// file reuses its pages and can always take the next row.
    pub(super) max_pages: u32,
    /// The number of records other than commands, regressions and renames.
    pub(super) max_records: i64,
    /// The number of commands and regressions. The same limit applies separately to renames.
    pub(super) max_operator_commands: i64,
    /// The number of intents, the rows written before repair steps. Rate limits are counted from them, and this is
    /// enough for five hundred clusters that each run seven steps a day.
    pub(super) max_step_intents: i64,
    /// The number of daily uptime rows: more than a year for five hundred clusters.
    pub(super) max_uptime_rows: i64,
}

impl Default for RetentionLimits {
    /// 512 MiB, of which intents, commands and regressions take at most 50 MiB.
    fn default() -> RetentionLimits {
        RetentionLimits {
            max_pages: 131_072,
            max_records: 200_000,
            max_operator_commands: 10_000,
            max_step_intents: 100_000,
            max_uptime_rows: 200_000,
        }
    }
}

/// Deletes the rows beyond the limits.
///
/// # Errors
/// Returns the SQLite error; nothing was deleted then.
pub(super) fn prune(connection: &mut Connection, limits: &RetentionLimits) -> rusqlite::Result<()> {
    let pages: i64 = connection.query_row("PRAGMA page_count", [], |row| row.get(0))?;
    let free: i64 = connection.query_row("PRAGMA freelist_count", [], |row| row.get(0))?;
    let nearly_full = pages - free > i64::from(limits.max_pages) / 4 * 3;

    let transaction = connection.transaction_with_behavior(TransactionBehavior::Immediate)?;
    transaction.execute(
        "DELETE FROM record WHERE seq IN (
             SELECT seq FROM (
                 SELECT seq FROM record WHERE kind NOT IN ('command', 'harm', 'heirs') ORDER BY seq LIMIT ?1)
             WHERE ?2 OR seq <= (SELECT max(seq) FROM record) - ?3)",
        params![MAX_ROWS_PER_PRUNE, nearly_full, limits.max_records],
    )?;
    prune_commands(&transaction, limits.max_operator_commands)?;
    transaction.execute(
        "DELETE FROM record WHERE seq IN (
             SELECT seq FROM record WHERE kind = 'heirs' ORDER BY seq DESC LIMIT ?1 OFFSET ?2)",
        params![MAX_ROWS_PER_PRUNE, limits.max_operator_commands],
    )?;
    // Each cluster keeps its newest intent, so that its run numbers are not reused.
    transaction.execute(
        "DELETE FROM intent WHERE outcome IS NOT NULL AND rowid IN (
             SELECT rowid FROM intent WHERE rowid <= (SELECT max(rowid) FROM intent) - ?2 ORDER BY rowid LIMIT ?1)
             AND rowid NOT IN (SELECT max(rowid) FROM intent GROUP BY cluster)",
        params![MAX_ROWS_PER_PRUNE, limits.max_step_intents],
    )?;
    transaction.commit()
}

/// Deletes commands and regressions that a later one of the same kind superseded. A rename between them keeps both,
/// because another cluster may have inherited the earlier one.
fn prune_commands(connection: &Connection, max_rows: i64) -> rusqlite::Result<()> {
    let newest_over_limit: Option<i64> = connection
        .query_row(
            "SELECT seq FROM record WHERE kind IN ('command', 'harm') ORDER BY seq DESC LIMIT 1 OFFSET ?1",
            [max_rows],
            |row| row.get(0),
        )
        .optional()?;
    let Some(newest_over_limit) = newest_over_limit else { return Ok(()) };
    // Keeps the newest row of each group. Every rename starts new groups, because it increases `rename_count`.
    connection.execute(
        "WITH candidate AS (
             SELECT seq, cluster, kind, CASE WHEN json_valid(body) THEN body ELSE '{}' END AS body,
                 sum(kind = 'heirs') OVER (ORDER BY seq) AS rename_count
             FROM record WHERE kind IN ('command', 'harm', 'heirs'))
         DELETE FROM record WHERE seq <= ?1 AND kind IN ('command', 'harm') AND seq NOT IN (
             SELECT max(seq) FROM candidate
             GROUP BY rename_count, cluster, kind, body ->> '$.command', body ->> '$.playbook', body ->> '$.node')",
        [newest_over_limit],
    )?;
    Ok(())
}
