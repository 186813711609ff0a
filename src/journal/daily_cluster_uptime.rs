//! Daily uptime: for each cluster and day, how long defib monitored it and how much of that time was an outage.
//!
//! These rows outlive the records of their day and follow a renamed cluster.

use rusqlite::{Connection, params};

use super::row::column_text;
use super::state_transfer_on_rename::RenamesRecordBody;

/// Adds to an existing row. The cap keeps a day at 24 hours if the clock is set back or two clusters are merged.
const ON_CONFLICT_ADD: &str = "ON CONFLICT (cluster, day) DO UPDATE SET
    watched_minutes = min(1440, watched_minutes + excluded.watched_minutes),
    outage_minutes = min(1440, outage_minutes + excluded.outage_minutes)";

/// One day of one cluster, or a part of it.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct DailyUptime {
    pub cluster: String,
    /// Days since 1970, in UTC.
    pub days_since_epoch: i64,
    /// How long defib ran and knew the cluster's state.
    pub watched_minutes: f64,
    /// How much of that the state was *outage*.
    pub outage_minutes: f64,
}

/// Adds `increments` to their days, and keeps only the `max_rows` most recently created rows.
pub(super) fn add_daily_uptime(
    connection: &Connection,
    increments: &[DailyUptime],
    max_rows: i64,
) -> rusqlite::Result<()> {
    let mut insert = connection.prepare(&format!("INSERT INTO day VALUES (?, ?, ?, ?) {ON_CONFLICT_ADD}"))?;
    for DailyUptime { cluster, days_since_epoch, watched_minutes, outage_minutes } in increments {
        insert.execute(params![cluster, days_since_epoch, watched_minutes, outage_minutes])?;
    }
    connection.execute("DELETE FROM day WHERE rowid <= (SELECT max(rowid) FROM day) - ?", [max_rows]).map(drop)
}

/// Moves the rows of each cluster that was renamed to its new name, if the rename is confirmed and no cluster uses the
/// old name now. A *successor* maps an old cluster name to a new one.
pub(super) fn transfer_daily_uptime(connection: &Connection, renames: &RenamesRecordBody) -> rusqlite::Result<()> {
    let moves = || {
        renames.successors.iter().filter(|successor| {
            successor.is_confirmed_rename
                && renames.successors.iter().all(|other| other.new_cluster != successor.old_cluster)
        })
    };
    let copy = "INSERT INTO day SELECT ?2, day, watched_minutes, outage_minutes FROM day WHERE cluster = ?1";
    for successor in moves() {
        connection.execute(&format!("{copy} {ON_CONFLICT_ADD}"), [&successor.old_cluster, &successor.new_cluster])?;
    }
    for successor in moves() {
        connection.execute("DELETE FROM day WHERE cluster = ?", [&successor.old_cluster])?;
    }
    Ok(())
}

/// The days of a cluster from this day on, the oldest first.
pub(super) fn load_daily_uptime_since(
    connection: &Connection,
    cluster: &str,
    day: i64,
) -> rusqlite::Result<Vec<DailyUptime>> {
    let from_row = |row: &rusqlite::Row<'_>| {
        Ok(DailyUptime {
            cluster: column_text(row, 0)?,
            days_since_epoch: row.get(1)?,
            watched_minutes: row.get(2)?,
            outage_minutes: row.get(3)?,
        })
    };
    let mut statement = connection.prepare("SELECT * FROM day WHERE cluster = ? AND day >= ? ORDER BY day")?;
    statement.query_map(params![cluster, day], from_row)?.collect()
}
