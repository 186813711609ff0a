//! The tables and their migrations. Migrations only go forward; `PRAGMA user_version` counts them.

use std::fs;
use std::path::Path;

use defib_system::private_files;
use rusqlite::Connection;

use super::error::JournalError;

/// Entry `n` migrates from version `n` to `n + 1`. Only append entries; never change an existing one.
///
/// The SQL names are a stored format and must not change. The less obvious ones are:
///
/// - `intent`: one row per playbook step, written before the step runs and later updated with its outcome.
/// - `intent.class`: the risk level of the step's action.
/// - `intent.boot`: the boot ID of defib's host when the step was reserved, if known.
/// - `intent.boot_ms`: that host's uptime at the same moment, in milliseconds. Within one boot, it gives the step's age
///   even if the wall clock changes.
/// - `intent.sum`, `record.sum`: the row's checksum.
/// - `stand`: a single row with the journal's random ID (`journal`) and its count of safety records (`writes`). Both
///   are compared with the high-water mark file to detect a replaced or outdated journal.
/// - `machine.watched`: 1 if the node is in the current configuration, 0 if it was only monitored in the past.
/// - `machine.uuids`: the node's firmware UUIDs, separated by spaces. Added by [`add_machine_uuids_column`].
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
    // Older journals have no addresses, so `machine` is seeded with the names in their rows. `day` stores uptime: one
    // row per cluster and UTC day since 1970, which outlives the records of that day.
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

/// The schema version that this binary writes.
const SCHEMA_VERSION: i64 = MIGRATIONS.len() as i64;
/// The first schema version in which every row has a checksum.
pub(super) const FIRST_VERSION_WITH_CHECKSUMS: usize = 3;
/// The first schema version with the tables `machine` and `day`.
pub(super) const FIRST_VERSION_WITH_MACHINE_TABLE: usize = 4;

/// Returns the schema version of the file, or 0 if the file is empty.
///
/// # Errors
/// [`JournalError::NewerFormat`] if a newer binary wrote the file, and SQLite errors.
pub(super) fn read_schema_version(connection: &Connection, file: &Path) -> Result<usize, JournalError> {
    let found: i64 = connection
        .query_row("PRAGMA user_version", [], |row| row.get(0))
        .map_err(JournalError::sqlite("read the format of", file))?;
    match usize::try_from(found) {
        Ok(version) if found <= SCHEMA_VERSION => Ok(version),
        _ => Err(JournalError::NewerFormat {
            file: file.to_owned(),
            found_version: found,
            supported_version: SCHEMA_VERSION,
        }),
    }
}

/// Migrates the file to the current schema version, one transaction per step. Makes a backup first, because older
/// binaries reject the result.
pub(super) fn migrate(connection: &mut Connection, file: &Path) -> Result<(), JournalError> {
    let version = read_schema_version(connection, file)?;
    if (1..MIGRATIONS.len()).contains(&version) {
        write_backup(connection, &file.with_file_name(format!("journal-format-{version}.sqlite")))?;
    }
    for (from, statements) in MIGRATIONS.iter().enumerate().skip(version) {
        let apply_migration = |connection: &mut Connection| {
            let transaction = connection.transaction()?;
            transaction.execute_batch(statements)?;
            transaction.pragma_update(None, "user_version", from as i64 + 1)?;
            transaction.commit()
        };
        apply_migration(connection).map_err(JournalError::sqlite("migrate", file))?;
    }
    add_machine_uuids_column(connection).map_err(JournalError::sqlite("migrate", file))?;
    super::etcd_data_versions::create_table(connection).map_err(JournalError::sqlite("migrate", file))?;
    super::blocking_evidence::create_table(connection).map_err(JournalError::sqlite("migrate", file))?;
    create_rename_records_index(connection).map_err(JournalError::sqlite("migrate", file))
}

/// Indexes the rename records (stored kind `heirs`), which every reader of a cluster's rows needs. The index also stays
/// up to date under older binaries.
fn create_rename_records_index(connection: &Connection) -> rusqlite::Result<()> {
    connection.execute_batch("CREATE INDEX IF NOT EXISTS record_heirs ON record (seq) WHERE kind = 'heirs'")
}

/// Adds the column `uuids`, which is optional in schema version 4. No version bump is needed: a binary that does not
/// know the column can still read and write the table.
fn add_machine_uuids_column(connection: &Connection) -> rusqlite::Result<()> {
    if connection.prepare("SELECT 1 FROM pragma_table_info('machine') WHERE name = 'uuids'")?.exists([])? {
        return Ok(());
    }
    connection.execute_batch("ALTER TABLE machine ADD COLUMN uuids TEXT")
}

/// Atomically copies the journal, including its write-ahead log, to a single file.
fn write_backup(connection: &Connection, destination: &Path) -> Result<(), JournalError> {
    let partial = destination.with_extension("partial");
    let backup_file = private_files::write_atomic(&partial, "").map_err(JournalError::io("create", &partial))?;
    private_files::chown_to_dir_owner(&backup_file, &partial).map_err(JournalError::io("create", &partial))?;
    let copy_and_rename = || -> Result<(), JournalError> {
        connection
            .execute("VACUUM INTO CAST(? AS TEXT)", [partial.as_os_str().as_encoded_bytes()])
            .map_err(JournalError::sqlite("back up", destination))?;
        backup_file.sync_all().map_err(JournalError::io("write", destination))?;
        fs::rename(&partial, destination).map_err(JournalError::io("write", destination))?;
        private_files::sync_parent_dir(destination).map_err(JournalError::io("write", destination))
    };
    if let Err(error) = copy_and_rename() {
        // On a full disk, the partial file would use up the remaining space.
        let _ = fs::remove_file(&partial);
        return Err(error);
    }
    tracing::warn!(
        "upgrading the journal format; saved a backup for the previous defib version to {}",
        destination.display()
    );
    Ok(())
}
