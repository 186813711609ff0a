//! The tables and their migrations. Migrations only go forward; `PRAGMA user_version` counts them.

use std::fs;
use std::path::Path;

use defib_base::private_files;
use rusqlite::Connection;

use super::error::JournalError;

/// One entry for each version; entry `n` leads from version `n` to `n + 1`. Only add entries, never change one.
const MIGRATIONS: &[&str] = &[
    "
    CREATE TABLE intent (
        step           TEXT PRIMARY KEY,
        run            TEXT NOT NULL,
        incident       TEXT,
        cluster        TEXT NOT NULL,
        playbook       TEXT NOT NULL,
        action         TEXT NOT NULL,
        node           TEXT NOT NULL,
        class          TEXT NOT NULL,
        reserved_at_ms INTEGER NOT NULL,
        outcome        TEXT,
        detail         TEXT,
        ended_at_ms    INTEGER
    ) STRICT;
    CREATE TABLE record (
        seq     INTEGER PRIMARY KEY AUTOINCREMENT,
        at_ms   INTEGER NOT NULL,
        cluster TEXT NOT NULL,
        kind    TEXT NOT NULL,
        version INTEGER NOT NULL,
        body    TEXT NOT NULL
    ) STRICT;
",
    "
    ALTER TABLE intent ADD COLUMN boot TEXT;
    ALTER TABLE intent ADD COLUMN boot_ms INTEGER;
",
    "
    ALTER TABLE intent ADD COLUMN sum INTEGER;
    ALTER TABLE record ADD COLUMN sum INTEGER;
    CREATE TABLE stand (journal TEXT NOT NULL, writes INTEGER NOT NULL) STRICT;
    INSERT INTO stand VALUES (lower(hex(randomblob(16))), 0);
",
    // Older journals have no addresses, so `machine` begins with the names in their rows. `day` is for the uptime: a
    // row for each cluster and day since 1970 in UTC, which outlives the records of that day.
    "
    CREATE TABLE machine (
        cluster   TEXT NOT NULL,
        node      TEXT NOT NULL,
        address   TEXT,
        watched   INTEGER NOT NULL,
        host_name TEXT
    ) STRICT;
    INSERT INTO machine (cluster, node, watched)
        SELECT cluster, node, 1 FROM intent
        UNION SELECT cluster, CASE WHEN json_valid(body)
            THEN CAST(coalesce(body ->> '$.node', nullif(body ->> '$.scope', 'cluster'), '') AS TEXT) ELSE '' END, 1
        FROM record WHERE cluster != '';
    CREATE TABLE day (
        cluster         TEXT NOT NULL,
        day             INTEGER NOT NULL,
        watched_minutes REAL NOT NULL,
        outage_minutes  REAL NOT NULL,
        PRIMARY KEY (cluster, day)
    ) STRICT;
",
];

/// The format that this program writes.
const VERSION: i64 = MIGRATIONS.len() as i64;
/// Since this format, every row has a checksum.
pub(super) const SUMS_SINCE: usize = 3;
/// Since this format, there are the tables `machine` and `day`.
pub(super) const MACHINES_SINCE: usize = 4;

/// The format of the file: 0 for an empty one.
///
/// # Errors
/// [`JournalError::Newer`] if the file is from a newer program, and errors of SQLite.
pub(super) fn check(connection: &Connection, file: &Path) -> Result<usize, JournalError> {
    let found: i64 = connection
        .query_row("PRAGMA user_version", [], |row| row.get(0))
        .map_err(JournalError::sqlite("read the format of", file))?;
    match usize::try_from(found) {
        Ok(version) if found <= VERSION => Ok(version),
        _ => Err(JournalError::Newer { file: file.to_owned(), found, known: VERSION }),
    }
}

/// Migrates the file to the current format, each step in its own transaction. An older program refuses the result, so
/// the file is copied first.
pub(super) fn migrate(connection: &mut Connection, file: &Path) -> Result<(), JournalError> {
    let version = check(connection, file)?;
    if (1..MIGRATIONS.len()).contains(&version) {
        copy(connection, &file.with_file_name(format!("journal-format-{version}.sqlite")))?;
    }
    for (from, statements) in MIGRATIONS.iter().enumerate().skip(version) {
        let step = |connection: &mut Connection| {
            let transaction = connection.transaction()?;
            transaction.execute_batch(statements)?;
            transaction.pragma_update(None, "user_version", from as i64 + 1)?;
            transaction.commit()
        };
        step(connection).map_err(JournalError::sqlite("migrate", file))?;
    }
    add_uuids(connection).and_then(|()| index_heirs(connection)).map_err(JournalError::sqlite("migrate", file))
}

/// Every reader of a cluster's rows needs the renames. Older programs keep the index up to date without knowing it.
fn index_heirs(connection: &Connection) -> rusqlite::Result<()> {
    connection.execute_batch("CREATE INDEX IF NOT EXISTS record_heirs ON record (seq) WHERE kind = 'heirs'")
}

/// Format 4 exists with and without this column. It needs no format of its own, because a program that does not know
/// the column still reads and writes the table.
fn add_uuids(connection: &Connection) -> rusqlite::Result<()> {
    if connection.prepare("SELECT 1 FROM pragma_table_info('machine') WHERE name = 'uuids'")?.exists([])? {
        return Ok(());
    }
    connection.execute_batch("ALTER TABLE machine ADD COLUMN uuids TEXT")
}

/// Writes the journal, with its write-ahead log, to one file. The file is complete, or absent.
fn copy(connection: &Connection, to: &Path) -> Result<(), JournalError> {
    let partial = to.with_extension("partial");
    let made = private_files::write_atomic(&partial, "")
        .and_then(|made| private_files::chown_to_dir_owner(&made, &partial).map(|()| made));
    let made = made.map_err(JournalError::io("create", &partial))?;
    let copied = connection.execute("VACUUM INTO CAST(? AS TEXT)", [partial.as_os_str().as_encoded_bytes()]);
    let kept = copied.map_err(JournalError::sqlite("copy the older", to)).and_then(|_| {
        let kept =
            made.sync_all().and_then(|()| fs::rename(&partial, to)).and_then(|()| private_files::sync_parent_dir(to));
        kept.map_err(JournalError::io("write", to))
    });
    // On a full disk it would take the last room.
    kept.inspect_err(|_| drop(fs::remove_file(&partial)))?;
    tracing::warn!("the journal gets a newer format; {} is a copy for the older program", to.display());
    Ok(())
}
