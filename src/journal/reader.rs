//! Reads the journal beside its writer, or after the writer has ended, without changing anything.
//!
//! A reader of a WAL needs the shared-memory file beside it, so the file is opened for writing, with writes switched
//! off. In a read-only folder it is opened as immutable, which is only right if there is no WAL. Closing does not
//! change the WAL: what a crash left there stays as evidence.

use std::path::{Path, PathBuf};
use std::time::Duration;

use rusqlite::config::DbConfig;
use rusqlite::{Connection, ErrorCode, OpenFlags, params_from_iter, types::Value};

use super::FILE;
use super::days::{self, Day};
use super::error::JournalError;
use super::heirs::{Machine, table};
use super::mark::Mark;
use super::renames::{Renames, StoredName};
use super::row::{self, INTENT_READ, IntentRow, RECORD_READ, RecordRow};
use super::schema;

/// The most rows of a page, even if the caller asks for more.
const ROWS_MAX: usize = 100_000;
/// Unreadable rows are counted, and the newest of them are named, up to this number.
const BAD_NAMED_MAX: usize = 5;
/// The most names of one cluster whose rows are selected. SQLite limits the depth of a condition.
const NAMES_MAX: usize = 200;
/// How long a reader waits for a writer's checkpoint or recovery.
const BUSY_TIMEOUT: Duration = Duration::from_secs(2);

/// The journal, open for reading.
#[derive(Debug)]
pub struct Reader {
    connection: Connection,
    file: PathBuf,
    /// The format of the file. Older ones lack checksums and tables.
    version: usize,
}

/// Rows, newest first, and the number of unreadable ones.
#[derive(Clone, Debug, PartialEq)]
pub struct Page<T> {
    /// The rows.
    pub rows: Vec<T>,
    /// Unreadable rows, from a newer version or with a damaged body. Such records are left out. An intent with an
    /// unknown word as its outcome is shown as *unknown*.
    pub bad: Bad,
}

/// Unreadable rows: their number, and the newest of them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Bad {
    /// How many.
    pub count: u64,
    /// The numbers of the newest five, the newest first: a record's `seq`, an intent's `rowid`.
    pub newest: Vec<i64>,
}

impl Bad {
    /// Counts a row. The caller goes from the newest to the oldest.
    pub(super) fn note(&mut self, number: i64) {
        self.count += 1;
        if self.newest.len() < BAD_NAMED_MAX {
            self.newest.push(number);
        }
    }

    /// `2 of \`record\` (seq 7, 4)`; `None` if all rows could be read.
    #[must_use]
    pub fn words(&self, table: &str, number: &str) -> Option<String> {
        let newest: Vec<String> = self.newest.iter().map(ToString::to_string).collect();
        let more = if self.count > newest.len() as u64 { ", …" } else { "" };
        (self.count > 0).then(|| format!("{} of `{table}` ({number} {}{more})", self.count, newest.join(", ")))
    }
}

/// A selection of records.
#[derive(Clone, Copy, Debug, Default)]
pub struct Wanted<'a> {
    /// Only of this cluster, also under its earlier names. The rows then have its current name. `None`: of all, with
    /// the names that they were stored under.
    pub cluster: Option<&'a str>,
    /// Also the records of the program itself, which belong to no cluster.
    pub own_life: bool,
    /// Only of these kinds. Empty: of all.
    pub kinds: &'a [&'a str],
    /// Not of these kinds.
    pub except: &'a [&'a str],
    /// Only since this time, Unix milliseconds. The last record of these kinds before that time is added, because it
    /// shows the state at that time.
    pub since: Option<(i64, &'a [&'a str])>,
    /// Only until this time, Unix milliseconds. `None`: until now.
    pub until_ms: Option<i64>,
}

impl Wanted<'_> {
    /// The selection as a condition of SQL, with its values.
    fn condition(&self, renames: &Renames) -> (String, Vec<Value>) {
        let (mut filter, mut values) = self.filter(self.kinds, renames);
        if let Some((since_ms, states)) = self.since {
            let (before, more) = self.filter(states, renames);
            let last = format!("SELECT seq FROM record WHERE {before} AND at_ms < ? ORDER BY seq DESC LIMIT 1");
            filter.push_str(&format!(" AND seq >= coalesce(({last}), 0)"));
            values.extend(more);
            values.push(Value::Integer(since_ms));
        }
        (filter, values)
    }

    /// The same for these kinds, without `since`.
    fn filter(&self, kinds: &[&str], renames: &Renames) -> (String, Vec<Value>) {
        let mut filter = String::from("1");
        let mut values: Vec<Value> = Vec::new();
        if let Some(cluster) = self.cluster {
            filter.push_str(if self.own_life { " AND (cluster = ''" } else { " AND (0" });
            for StoredName { name, after, before } in renames.stored_names(cluster).into_iter().take(NAMES_MAX) {
                filter.push_str(" OR (cluster = ? AND seq > ? AND seq < ?)");
                values.extend([Value::Text(name), Value::Integer(after), Value::Integer(before)]);
            }
            filter.push(')');
        }
        for (test, kinds) in [("IN", kinds), ("NOT IN", self.except)].into_iter().filter(|(_, kinds)| !kinds.is_empty())
        {
            filter.push_str(&format!(" AND kind {test} ({})", vec!["?"; kinds.len()].join(", ")));
            values.extend(kinds.iter().map(|kind| Value::Text((*kind).to_owned())));
        }
        if let Some(until_ms) = self.until_ms {
            filter.push_str(" AND at_ms <= ?");
            values.push(Value::Integer(until_ms));
        }
        (filter, values)
    }
}

impl Reader {
    /// Opens the journal in this folder.
    ///
    /// # Errors
    /// - [`JournalError::Missing`]: there is no journal.
    /// - [`JournalError::Lost`]: there was one.
    /// - [`JournalError::Unsettled`]: a crash left changes, and the folder cannot be written.
    /// - [`JournalError::Io`]: the folder cannot be opened.
    /// - [`JournalError::Corrupt`], [`JournalError::Newer`], and errors of SQLite.
    pub fn open(folder: &Path) -> Result<Reader, JournalError> {
        let file = folder.join(FILE);
        match std::fs::metadata(&file) {
            Err(error) if error.kind() == std::io::ErrorKind::PermissionDenied => {
                return Err(JournalError::io("open", &file)(error));
            }
            Ok(found) if found.is_file() => {}
            _ => return Err(missing(folder, file)),
        }
        let connection = match beside_writer(&file) {
            Err(error) if is_read_only(&error) && has_wal(&file) => return Err(JournalError::Unsettled(file)),
            Err(error) if is_read_only(&error) => immutable(&file),
            other => other,
        }
        .map_err(JournalError::sqlite("open", &file))?;
        // A writer creates the file before its tables, so version 0 is an empty journal.
        let version = schema::check(&connection, &file)?;
        if version == 0 {
            return Err(missing(folder, file));
        }
        Ok(Reader { connection, file, version })
    }

    /// Whether the journal belongs to a model, played by `defib rehearse`: its oldest row says so, and no other program
    /// writes to such a journal. False if that row cannot be read.
    #[must_use]
    pub fn is_model(&self) -> bool {
        let query = "SELECT body ->> '$.model' FROM (SELECT kind, body FROM record ORDER BY seq LIMIT 1)
                     WHERE kind = 'start' AND json_valid(body)";
        self.connection.query_row(query, [], |row| row.get::<_, Option<bool>>(0)).is_ok_and(|model| model == Some(true))
    }

    /// The newest records, newest first: at most `limit`. `cluster` and `kinds` restrict them, if given.
    ///
    /// # Errors
    /// The error of SQLite.
    pub fn recent_records(
        &self,
        limit: usize,
        cluster: Option<&str>,
        kinds: &[&str],
    ) -> Result<Page<RecordRow>, JournalError> {
        self.recent(limit, &Wanted { cluster, kinds, ..Wanted::default() })
    }

    /// The newest records of a selection, newest first: at most `limit`.
    ///
    /// # Errors
    /// The error of SQLite.
    pub fn recent(&self, limit: usize, wanted: &Wanted<'_>) -> Result<Page<RecordRow>, JournalError> {
        let renames = if wanted.cluster.is_some() { self.renames()? } else { Renames::default() };
        let (filter, values) = wanted.condition(&renames);
        let limit = limit.min(ROWS_MAX);
        let columns = self.columns(RECORD_READ);
        let query = format!("SELECT {columns} FROM record WHERE {filter} ORDER BY seq DESC LIMIT {limit}");
        let mut page = self.page(&query, values, |row| row::record(row).map(|record| (record, true)))?;
        page.rows.iter_mut().for_each(|row| renames.apply(row));
        Ok(page)
    }

    /// The number of records in a selection, with the unreadable ones.
    ///
    /// # Errors
    /// The error of SQLite.
    pub fn count(&self, wanted: &Wanted<'_>) -> Result<u64, JournalError> {
        let (filter, values) = wanted.condition(&self.renames()?);
        let query = format!("SELECT count(*) FROM record WHERE {filter}");
        let count = self.connection.query_row(&query, params_from_iter(values), |row| row.get(0));
        count.map(i64::unsigned_abs).map_err(JournalError::sqlite("read", &self.file))
    }

    /// The renames of clusters. Unreadable rows are left out.
    ///
    /// # Errors
    /// The error of SQLite.
    pub fn renames(&self) -> Result<Renames, JournalError> {
        let columns = self.columns(RECORD_READ);
        let query = format!("SELECT {columns} FROM record WHERE kind = 'heirs' ORDER BY seq DESC LIMIT {ROWS_MAX}");
        let page = self.page(&query, Vec::new(), |row| row::record(row).map(|record| (record, true)))?;
        Ok(Renames::new(page.rows.into_iter().rev()))
    }

    /// The record with this number. The page is empty if there is none, and counts an unreadable one as bad.
    ///
    /// # Errors
    /// The error of SQLite.
    pub fn record(&self, seq: i64) -> Result<Page<RecordRow>, JournalError> {
        let query = format!("SELECT {} FROM record WHERE seq = ?", self.columns(RECORD_READ));
        self.page(&query, vec![Value::Integer(seq)], |row| row::record(row).map(|record| (record, true)))
    }

    /// The newest intents, newest first: at most `limit`.
    ///
    /// # Errors
    /// The error of SQLite.
    pub fn intents(&self, limit: usize) -> Result<Page<IntentRow>, JournalError> {
        let limit = limit.min(ROWS_MAX);
        let query = format!("SELECT {} FROM intent ORDER BY rowid DESC LIMIT {limit}", self.columns(INTENT_READ));
        self.page(&query, Vec::new(), |row| row::intent(row).map(|(intent, sound)| (Some(intent), sound)))
    }

    /// The machines that are watched, or were. An older journal has none.
    ///
    /// # Errors
    /// The error of SQLite.
    pub fn machines(&self) -> Result<Vec<Machine>, JournalError> {
        if self.version < schema::MACHINES_SINCE {
            return Ok(Vec::new());
        }
        table::known(&self.connection).map_err(JournalError::sqlite("read", &self.file))
    }

    /// The days of a cluster, the oldest first, from the day `since` on (see [`Day::day`]). A day on which defib never
    /// knew the cluster's state has no row. The daemon adds to the current day once a minute.
    ///
    /// # Errors
    /// The error of SQLite.
    pub fn days(&self, cluster: &str, since: i64) -> Result<Vec<Day>, JournalError> {
        if self.version < schema::MACHINES_SINCE {
            return Ok(Vec::new());
        }
        days::since(&self.connection, cluster, since).map_err(JournalError::sqlite("read", &self.file))
    }

    /// The columns to read. Older journals have no checksum.
    fn columns(&self, read: &str) -> String {
        if self.version >= schema::SUMS_SINCE { read.to_owned() } else { read.replace(" sum,", " NULL,") }
    }

    #[cfg(test)]
    pub(super) fn connection_for_test(&self) -> &Connection {
        &self.connection
    }

    #[cfg(test)]
    pub(super) fn immutable_for_test(folder: &Path) -> rusqlite::Result<Reader> {
        let file = folder.join(FILE);
        Ok(Reader { connection: immutable(&file)?, file, version: schema::MACHINES_SINCE })
    }

    /// `read` returns the row if it can be shown, and whether it is intact. The last column is the row's number.
    fn page<T>(
        &self,
        query: &str,
        values: Vec<Value>,
        read: impl Fn(&rusqlite::Row<'_>) -> rusqlite::Result<(Option<T>, bool)>,
    ) -> Result<Page<T>, JournalError> {
        let failed = JournalError::sqlite("read", &self.file);
        let mut statement = self.connection.prepare(query).map_err(&failed)?;
        let number = statement.column_count().saturating_sub(1);
        let mut found = statement.query(params_from_iter(values)).map_err(&failed)?;
        let mut page = Page { rows: Vec::new(), bad: Bad::default() };
        while let Some(row) = found.next().map_err(&failed)? {
            let (shown, sound) = read(row).unwrap_or((None, false));
            if !sound || shown.is_none() {
                page.bad.note(row.get(number).unwrap_or_default());
            }
            page.rows.extend(shown);
        }
        Ok(page)
    }
}

/// The error if there is no journal: it never existed, or it is lost.
fn missing(folder: &Path, file: PathBuf) -> JournalError {
    match Mark::of(folder).lost(None) {
        Ok(Some(loss)) => JournalError::Lost { folder: folder.to_owned(), loss },
        _ => JournalError::Missing(file),
    }
}

fn beside_writer(file: &Path) -> rusqlite::Result<Connection> {
    let flags = OpenFlags::SQLITE_OPEN_READ_WRITE | OpenFlags::SQLITE_OPEN_NO_MUTEX;
    let connection = Connection::open_with_flags(file, flags)?;
    connection.busy_timeout(BUSY_TIMEOUT)?;
    connection.set_db_config(DbConfig::SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, true)?;
    connection.pragma_update(None, "query_only", true)?;
    touch(&connection)?;
    Ok(connection)
}

fn immutable(file: &Path) -> rusqlite::Result<Connection> {
    let flags = OpenFlags::SQLITE_OPEN_READ_ONLY | OpenFlags::SQLITE_OPEN_NO_MUTEX | OpenFlags::SQLITE_OPEN_URI;
    let connection = Connection::open_with_flags(uri(file), flags)?;
    touch(&connection)?;
    Ok(connection)
}

/// SQLite opens files lazily, so only a read shows whether it works.
fn touch(connection: &Connection) -> rusqlite::Result<()> {
    connection.query_row("SELECT count(*) FROM sqlite_schema", [], |row| row.get::<_, i64>(0)).map(|_| ())
}

fn is_read_only(error: &rusqlite::Error) -> bool {
    matches!(error.sqlite_error_code(), Some(ErrorCode::CannotOpen | ErrorCode::ReadOnly | ErrorCode::PermissionDenied))
}

fn has_wal(file: &Path) -> bool {
    let mut wal = file.as_os_str().to_owned();
    wal.push("-wal");
    std::fs::metadata(wal).is_ok_and(|metadata| metadata.len() > 0)
}

/// The path as a `file:` URI. Everything except the plainest bytes is escaped, because `?`, `#` and `%` have a meaning
/// there.
fn uri(file: &Path) -> String {
    let mut uri = String::from("file:");
    for byte in file.as_os_str().as_encoded_bytes() {
        match byte {
            b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'/' | b'.' | b'-' | b'_' => uri.push(char::from(*byte)),
            _ => uri.push_str(&format!("%{byte:02X}")),
        }
    }
    uri.push_str("?immutable=1");
    uri
}
