//! Reads the journal alongside its writer, or after the writer has exited, without changing anything.
//!
//! A WAL reader needs the shared-memory file, so the database is opened read-write with writes disabled. In a read-only
//! directory it is opened as immutable, which is only correct if there is no WAL. Closing does not checkpoint the WAL:
//! what a crash left there stays as evidence. On a full disk, the WAL index is kept in memory instead of that file.
//!
//! A *record* is one logged event. A *step intent* is the write-ahead row for a repair step.

use std::path::{Path, PathBuf};
use std::time::Duration;

use defib_engine::observation::EtcdDataVersion;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC};
use rusqlite::config::DbConfig;
use rusqlite::types::Value;
use rusqlite::{Connection, ErrorCode, OpenFlags, ffi, params_from_iter};

use super::cluster_renames::{ClusterRenames, StoredClusterName};
use super::daily_cluster_uptime::{self, DailyUptime};
use super::error::JournalError;
use super::high_water_mark::HighWaterMarkFile;
use super::row::{self, INTENT_READ_COLUMNS, RECORD_READ_COLUMNS, RecordRow, StepIntentRow};
use super::state_transfer_on_rename::{KnownNode, machine_table};
use super::{JOURNAL_FILE, schema};

/// Maximum rows per page, even if the caller asks for more.
const MAX_PAGE_ROWS: usize = 100_000;
/// Maximum number of unreadable rows whose IDs are listed.
const MAX_LISTED_ROWS: usize = 5;
/// Maximum number of former and current cluster names in a query. SQLite limits the depth of a condition.
const MAX_STORED_NAMES: usize = 200;
/// How long a reader waits for a writer's checkpoint or recovery.
const BUSY_TIMEOUT: Duration = Duration::from_secs(2);
const READ_WRITE_FLAGS: OpenFlags = OpenFlags::SQLITE_OPEN_READ_WRITE.union(OpenFlags::SQLITE_OPEN_NO_MUTEX);

/// The journal, open for reading.
#[derive(Debug)]
pub struct JournalReader {
    pub(super) connection: Connection,
    pub(super) file: PathBuf,
    /// Older schemas lack checksums and some tables.
    schema_version: usize,
}

/// Rows, newest first, and the number of unreadable ones.
#[derive(Clone, Debug, PartialEq)]
pub struct RowPage<T> {
    pub rows: Vec<T>,
    /// Unreadable rows, from a newer version or with a damaged body. Such records are omitted. An intent with an
    /// unrecognized outcome is shown as *unknown*.
    pub unreadable_rows: UnreadableRows,
}

/// Unreadable rows: their number, and the newest of them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UnreadableRows {
    pub count: u64,
    /// The numbers of the newest five, the newest first: a record's `seq`, an intent's `rowid`.
    pub newest_row_ids: Vec<i64>,
}

impl UnreadableRows {
    /// Counts a row. Must be called from the newest row to the oldest.
    pub(super) fn add(&mut self, row_id: i64) {
        self.count += 1;
        if self.newest_row_ids.len() < MAX_LISTED_ROWS {
            self.newest_row_ids.push(row_id);
        }
    }

    /// Describes the rows by their count, table and newest IDs; `None` if all rows could be read.
    pub fn describe(&self, table: &str, id_column: &str) -> Option<String> {
        if self.count == 0 {
            return None;
        }
        let newest: Vec<String> = self.newest_row_ids.iter().map(ToString::to_string).collect();
        let more = if self.count > newest.len() as u64 { ", …" } else { "" };
        Some(format!("{} in table `{table}` ({id_column} {}{more})", self.count, newest.join(", ")))
    }
}

/// A selection of records.
#[derive(Clone, Copy, Debug, Default)]
pub struct RecordFilter<'a> {
    /// Only this cluster's records, including those under its earlier names; the rows then carry its current name.
    /// `None` selects all clusters, with their stored names.
    pub cluster: Option<&'a str>,
    /// Also select the records of the process itself, which belong to no cluster.
    pub include_clusterless_records: bool,
    /// Only these kinds; all kinds if empty.
    pub kinds: &'a [&'a str],
    pub excluded_kinds: &'a [&'a str],
    /// A start time in Unix milliseconds, and the kinds of record that hold the state at that time. The selection
    /// begins with the last such record before the start time, or with the first record if there is none.
    pub since_ms_and_lookback_kinds: Option<(i64, &'a [&'a str])>,
    /// Only until this time, Unix milliseconds. `None`: until now.
    pub until_ms: Option<i64>,
}

impl RecordFilter<'_> {
    /// Builds the SQL condition and its parameters.
    fn sql_condition(&self, renames: &ClusterRenames) -> (String, Vec<Value>) {
        let (mut filter, mut values) = self.kinds_to_sql(self.kinds, renames);
        if let Some((since_ms, lookback_kinds)) = self.since_ms_and_lookback_kinds {
            let (state_filter, state_values) = self.kinds_to_sql(lookback_kinds, renames);
            let last = format!("SELECT seq FROM record WHERE {state_filter} AND at_ms < ? ORDER BY seq DESC LIMIT 1");
            filter.push_str(&format!(" AND seq >= coalesce(({last}), 0)"));
            values.extend(state_values);
            values.push(Value::Integer(since_ms));
        }
        (filter, values)
    }

    /// Builds the SQL condition for these kinds, without the lower time bound.
    fn kinds_to_sql(&self, kinds: &[&str], renames: &ClusterRenames) -> (String, Vec<Value>) {
        let mut filter = String::from("1");
        let mut values: Vec<Value> = Vec::new();
        if let Some(cluster) = self.cluster {
            filter.push_str(if self.include_clusterless_records { " AND (cluster = ''" } else { " AND (0" });
            let name_history = renames.name_history(cluster).into_iter().take(MAX_STORED_NAMES);
            for StoredClusterName { name, after_seq, before_seq } in name_history {
                filter.push_str(" OR (cluster = ? AND seq > ? AND seq < ?)");
                values.extend([Value::Text(name), Value::Integer(after_seq), Value::Integer(before_seq)]);
            }
            filter.push(')');
        }
        for (operator, kinds) in [("IN", kinds), ("NOT IN", self.excluded_kinds)] {
            if kinds.is_empty() {
                continue;
            }
            filter.push_str(&format!(" AND kind {operator} ({})", vec!["?"; kinds.len()].join(", ")));
            values.extend(kinds.iter().map(|kind| Value::Text((*kind).to_owned())));
        }
        if let Some(until_ms) = self.until_ms {
            filter.push_str(" AND at_ms <= ?");
            values.push(Value::Integer(until_ms));
        }
        (filter, values)
    }
}

impl JournalReader {
    /// Opens the journal in this directory.
    ///
    /// # Errors
    /// - [`JournalError::Missing`]: there is no journal.
    /// - [`JournalError::DataLost`]: there was one.
    /// - [`JournalError::UnrecoveredWal`]: a crash left changes, and the directory is not writable.
    /// - [`JournalError::Io`]: the directory cannot be opened.
    /// - [`JournalError::Corrupt`], [`JournalError::NewerFormat`], and SQLite errors.
    pub fn open(dir: &Path) -> Result<JournalReader, JournalError> {
        let file = dir.join(JOURNAL_FILE);
        match std::fs::metadata(&file) {
            Err(error) if error.kind() == std::io::ErrorKind::PermissionDenied => {
                return Err(JournalError::io("open", &file)(error));
            }
            Ok(metadata) if metadata.is_file() => {}
            _ => return Err(missing_error(dir, file)),
        }
        let connection = match open_beside_writer(&file) {
            Err(error) if is_read_only(&error) && has_wal(&file) => return Err(JournalError::UnrecoveredWal(file)),
            Err(error) if is_read_only(&error) => open_immutable(&file),
            Err(error) if cannot_create_shared_memory(&error) => open_without_shared_memory(&file),
            other => other,
        }
        .map_err(JournalError::sqlite("open", &file))?;
        // A writer creates the file before its tables, so version 0 is an empty journal.
        let schema_version = schema::read_schema_version(&connection, &file)?;
        if schema_version == 0 {
            return Err(missing_error(dir, file));
        }
        Ok(JournalReader { connection, file, schema_version })
    }

    /// Whether the journal was written by `defib rehearse`. Its oldest row says so, and no other process writes to such
    /// a journal. `false` if that row cannot be read.
    pub fn is_simulated(&self) -> bool {
        // `start` is the stored kind of a process start, and `model` is the stored key of its `simulated` flag.
        let query = "SELECT body ->> '$.model' FROM (SELECT kind, body FROM record ORDER BY seq LIMIT 1)
                     WHERE kind = 'start' AND json_valid(body)";
        self.connection
            .query_row(query, [], |row| row.get::<_, Option<bool>>(0))
            .is_ok_and(|simulated| simulated == Some(true))
    }

    /// The newest records, newest first: at most `limit`. `cluster` and `kinds` restrict them, if given.
    ///
    /// # Errors
    /// Fails if SQLite does.
    pub fn recent_records(
        &self,
        limit: usize,
        cluster: Option<&str>,
        kinds: &[&str],
    ) -> Result<RowPage<RecordRow>, JournalError> {
        self.query_records(limit, &RecordFilter { cluster, kinds, ..RecordFilter::default() })
    }

    /// The newest records of a selection, newest first: at most `limit`.
    ///
    /// # Errors
    /// Fails if SQLite does.
    pub fn query_records(
        &self,
        limit: usize,
        selection: &RecordFilter<'_>,
    ) -> Result<RowPage<RecordRow>, JournalError> {
        let renames = if selection.cluster.is_some() { self.cluster_renames()? } else { ClusterRenames::default() };
        let (filter, values) = selection.sql_condition(&renames);
        let limit = limit.min(MAX_PAGE_ROWS);
        let columns = self.columns(RECORD_READ_COLUMNS);
        let query = format!("SELECT {columns} FROM record WHERE {filter} ORDER BY seq DESC LIMIT {limit}");
        let mut page = self.query_record_page(&query, values)?;
        for row in &mut page.rows {
            renames.apply_current_names(row);
        }
        Ok(page)
    }

    /// Counts the selected records, including unreadable ones.
    ///
    /// # Errors
    /// Fails if SQLite does.
    pub fn count_records(&self, selection: &RecordFilter<'_>) -> Result<u64, JournalError> {
        let (filter, values) = selection.sql_condition(&self.cluster_renames()?);
        let query = format!("SELECT count(*) FROM record WHERE {filter}");
        let count = self.connection.query_row(&query, params_from_iter(values), |row| row.get(0));
        count.map(i64::unsigned_abs).map_err(JournalError::sqlite("read", &self.file))
    }

    /// Returns the renames of clusters (record kind `heirs`). Unreadable rows are left out.
    ///
    /// # Errors
    /// Fails if SQLite does.
    pub fn cluster_renames(&self) -> Result<ClusterRenames, JournalError> {
        let columns = self.columns(RECORD_READ_COLUMNS);
        let query =
            format!("SELECT {columns} FROM record WHERE kind = 'heirs' ORDER BY seq DESC LIMIT {MAX_PAGE_ROWS}");
        let page = self.query_record_page(&query, Vec::new())?;
        Ok(ClusterRenames::new(page.rows.into_iter().rev()))
    }

    /// Returns the record with this sequence number. The page is empty if there is none or it is unreadable.
    ///
    /// # Errors
    /// Fails if SQLite does.
    pub fn record_by_seq(&self, seq: i64) -> Result<RowPage<RecordRow>, JournalError> {
        let query = format!("SELECT {} FROM record WHERE seq = ?", self.columns(RECORD_READ_COLUMNS));
        self.query_record_page(&query, vec![Value::Integer(seq)])
    }

    /// The newest intents, newest first: at most `limit`.
    ///
    /// # Errors
    /// Fails if SQLite does.
    pub fn recent_step_intents(&self, limit: usize) -> Result<RowPage<StepIntentRow>, JournalError> {
        let limit = limit.min(MAX_PAGE_ROWS);
        let query =
            format!("SELECT {} FROM intent ORDER BY rowid DESC LIMIT {limit}", self.columns(INTENT_READ_COLUMNS));
        self.query_page(&query, Vec::new(), |row| row::read_intent(row).map(|(intent, intact)| (Some(intent), intact)))
    }

    /// The nodes that are or were monitored. An older journal has none.
    ///
    /// # Errors
    /// Fails if SQLite does.
    pub fn known_nodes(&self) -> Result<Vec<KnownNode>, JournalError> {
        if self.schema_version < schema::FIRST_VERSION_WITH_MACHINE_TABLE {
            return Ok(Vec::new());
        }
        machine_table::load_known_nodes(&self.connection).map_err(JournalError::sqlite("read", &self.file))
    }

    /// The cluster's identity and highest etcd revision, as the daemon last saved them.
    ///
    /// # Errors
    /// Fails if SQLite does.
    pub fn etcd_data_version(&self, cluster: &str) -> Result<Option<EtcdDataVersion>, JournalError> {
        let versions = super::etcd_data_versions::load(&self.connection);
        Ok(versions.map_err(JournalError::sqlite("read", &self.file))?.remove(cluster))
    }

    /// A cluster's daily uptime, oldest first, from the day `since` on (UTC days since 1970). A day on which defib
    /// never knew the cluster's state has no row. The daemon adds to the current day once a minute.
    ///
    /// # Errors
    /// Fails if SQLite does.
    pub fn daily_uptime_since(&self, cluster: &str, since: i64) -> Result<Vec<DailyUptime>, JournalError> {
        if self.schema_version < schema::FIRST_VERSION_WITH_MACHINE_TABLE {
            return Ok(Vec::new());
        }
        daily_cluster_uptime::load_daily_uptime_since(&self.connection, cluster, since)
            .map_err(JournalError::sqlite("read", &self.file))
    }

    /// The columns to read. Older journals have no checksum.
    fn columns(&self, columns: &str) -> String {
        if self.schema_version >= schema::FIRST_VERSION_WITH_CHECKSUMS {
            columns.to_owned()
        } else {
            columns.replace(" sum,", " NULL,")
        }
    }

    #[cfg(test)]
    pub(super) fn connection_for_test(&self) -> &Connection {
        &self.connection
    }

    #[cfg(test)]
    pub(super) fn open_immutable_for_test(dir: &Path) -> rusqlite::Result<JournalReader> {
        let file = dir.join(JOURNAL_FILE);
        Ok(JournalReader {
            connection: open_immutable(&file)?,
            file,
            schema_version: schema::FIRST_VERSION_WITH_MACHINE_TABLE,
        })
    }

    fn query_record_page(&self, query: &str, values: Vec<Value>) -> Result<RowPage<RecordRow>, JournalError> {
        self.query_page(query, values, |row| row::read_record(row).map(|record| (record, true)))
    }

    /// `read` returns the row if it can be shown, and whether it is intact. The last column is the row's number.
    fn query_page<T>(
        &self,
        query: &str,
        values: Vec<Value>,
        read: impl Fn(&rusqlite::Row<'_>) -> rusqlite::Result<(Option<T>, bool)>,
    ) -> Result<RowPage<T>, JournalError> {
        let to_error = JournalError::sqlite("read", &self.file);
        let mut statement = self.connection.prepare(query).map_err(&to_error)?;
        let id_column = statement.column_count().saturating_sub(1);
        let mut rows = statement.query(params_from_iter(values)).map_err(&to_error)?;
        let mut page = RowPage { rows: Vec::new(), unreadable_rows: UnreadableRows::default() };
        while let Some(row) = rows.next().map_err(&to_error)? {
            let (parsed, intact) = read(row).unwrap_or((None, false));
            if !intact || parsed.is_none() {
                page.unreadable_rows.add(row.get(id_column).unwrap_or_default());
            }
            page.rows.extend(parsed);
        }
        Ok(page)
    }
}

/// The error if there is no journal: it never existed, or it is lost.
fn missing_error(dir: &Path, file: PathBuf) -> JournalError {
    // This file, kept outside the database, shows whether rows were ever written.
    match HighWaterMarkFile::for_journal_dir(dir).detect_loss(None) {
        Ok(Some(loss)) => JournalError::DataLost { dir: dir.to_owned(), loss },
        _ => JournalError::Missing(file),
    }
}

fn open_beside_writer(file: &Path) -> rusqlite::Result<Connection> {
    disable_writes(Connection::open_with_flags(file, READ_WRITE_FLAGS)?)
}

/// Only correct if no writer is running. A running writer would have created the shared-memory file.
fn open_without_shared_memory(file: &Path) -> rusqlite::Result<Connection> {
    // The exclusive mode needs no shared memory. This VFS takes no locks, so the reader cannot block a daemon's start.
    let connection = Connection::open_with_flags_and_vfs(file, READ_WRITE_FLAGS, "unix-none")?;
    connection.pragma_update(None, "locking_mode", "EXCLUSIVE")?;
    disable_writes(connection)
}

fn disable_writes(connection: Connection) -> rusqlite::Result<Connection> {
    connection.busy_timeout(BUSY_TIMEOUT)?;
    connection.set_db_config(DbConfig::SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, true)?;
    connection.pragma_update(None, "query_only", true)?;
    check_readable(&connection)?;
    Ok(connection)
}

fn open_immutable(file: &Path) -> rusqlite::Result<Connection> {
    let flags = OpenFlags::SQLITE_OPEN_READ_ONLY | OpenFlags::SQLITE_OPEN_NO_MUTEX | OpenFlags::SQLITE_OPEN_URI;
    let connection = Connection::open_with_flags(immutable_uri(file), flags)?;
    check_readable(&connection)?;
    Ok(connection)
}

/// SQLite opens files lazily, so only a read shows whether it works.
fn check_readable(connection: &Connection) -> rusqlite::Result<()> {
    connection.query_row("SELECT count(*) FROM sqlite_schema", [], |row| row.get::<_, i64>(0)).map(|_| ())
}

fn is_read_only(error: &rusqlite::Error) -> bool {
    matches!(error.sqlite_error_code(), Some(ErrorCode::CannotOpen | ErrorCode::ReadOnly | ErrorCode::PermissionDenied))
}

fn cannot_create_shared_memory(error: &rusqlite::Error) -> bool {
    let code = error.sqlite_error().map(|error| error.extended_code);
    matches!(code, Some(ffi::SQLITE_IOERR_SHMOPEN | ffi::SQLITE_IOERR_SHMSIZE))
}

fn has_wal(file: &Path) -> bool {
    let mut wal = file.as_os_str().to_owned();
    wal.push("-wal");
    std::fs::metadata(wal).is_ok_and(|metadata| metadata.len() > 0)
}

/// The path as a `file:` URI. Everything except the plainest bytes is escaped, because `?`, `#` and `%` have a meaning
/// there.
fn immutable_uri(file: &Path) -> String {
    const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'/').remove(b'.').remove(b'-').remove(b'_');
    format!("file:{}?immutable=1", percent_encoding::percent_encode(file.as_os_str().as_encoded_bytes(), ESCAPED))
}
