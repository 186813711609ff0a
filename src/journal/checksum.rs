//! Per-row checksums, which detect corruption that SQLite does not: a flipped bit inside a cell.
//!
//! The checksum is computed from the row as read back, so writer and reader hash the same data. Rows of older journals
//! have no checksum and are accepted. An updated row gets a new checksum only if its old one was valid, so a write
//! never hides corruption. Does not protect against an attacker, who can rewrite the checksum too.
//!
//! The `intent` table has one row per playbook step, written before the step starts. The `record` table is the event
//! log: findings, decisions and so on.

use std::hash::Hasher;

use fnv::FnvHasher;
use rusqlite::types::ValueRef;
use rusqlite::{Connection, Row, Statement};

use super::row::{INTENT_READ_COLUMNS, RECORD_READ_COLUMNS};

/// Returns the checksum of the first `column_count` columns. Skips NULLs, so that a column can be added later.
fn row_checksum(row: &Row<'_>, column_count: usize) -> rusqlite::Result<i64> {
    // With FNV-1a, changing a single byte always changes the hash.
    let mut hasher = FnvHasher::default();
    for column in 0..column_count {
        let value = row.get_ref(column)?;
        if value != ValueRef::Null {
            hasher.write(&[u8::try_from(column).unwrap_or(u8::MAX)]);
        }
        match value {
            ValueRef::Null => {}
            ValueRef::Integer(number) => hasher.write(&number.to_le_bytes()),
            ValueRef::Real(number) => hasher.write(&number.to_le_bytes()),
            ValueRef::Text(bytes) | ValueRef::Blob(bytes) => {
                hasher.write(&bytes.len().to_le_bytes());
                hasher.write(bytes);
            }
        }
    }
    Ok(hasher.finish().cast_signed())
}

/// Returns whether the row matches its checksum, which follows the first `column_count` columns. A row without a
/// checksum is valid.
pub(super) fn has_valid_checksum(row: &Row<'_>, column_count: usize) -> rusqlite::Result<bool> {
    match row.get_ref(column_count)? {
        ValueRef::Null => Ok(true),
        ValueRef::Integer(sum) => Ok(sum == row_checksum(row, column_count)?),
        _ => Ok(false),
    }
}

/// Writes the checksums of one table's rows.
pub(super) struct ChecksumWriter<'c> {
    select: Statement<'c>,
    update: Statement<'c>,
    hashed_column_count: usize,
}

impl<'c> ChecksumWriter<'c> {
    pub(super) fn for_intent_table(connection: &'c Connection) -> rusqlite::Result<ChecksumWriter<'c>> {
        ChecksumWriter::for_table(connection, "intent", INTENT_READ_COLUMNS)
    }

    pub(super) fn for_record_table(connection: &'c Connection) -> rusqlite::Result<ChecksumWriter<'c>> {
        ChecksumWriter::for_table(connection, "record", RECORD_READ_COLUMNS)
    }

    fn for_table(connection: &'c Connection, table: &str, column_list: &str) -> rusqlite::Result<ChecksumWriter<'c>> {
        let select = connection.prepare(&format!("SELECT {column_list} FROM {table} WHERE rowid = ?1"))?;
        let update = connection.prepare(&format!("UPDATE {table} SET sum = ?2 WHERE rowid = ?1"))?;
        // The last two columns are the checksum and the rowid.
        let hashed_column_count = select.column_count().saturating_sub(2);
        Ok(ChecksumWriter { select, update, hashed_column_count })
    }

    /// Returns whether the row matches its checksum.
    pub(super) fn has_valid_checksum(&mut self, rowid: i64) -> rusqlite::Result<bool> {
        let column_count = self.hashed_column_count;
        self.select.query_row([rowid], |row| has_valid_checksum(row, column_count))
    }

    /// Recomputes and stores the row's checksum.
    pub(super) fn update_checksum(&mut self, rowid: i64) -> rusqlite::Result<()> {
        let column_count = self.hashed_column_count;
        let checksum = self.select.query_row([rowid], |row| row_checksum(row, column_count))?;
        self.update.execute([rowid, checksum]).map(drop)
    }
}
