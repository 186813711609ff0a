//! The durable record: what defib found, decided, reserved and did, and the result.
//!
//! The journal is one SQLite file in one directory, with one writer thread. Any number of readers may read it, even
//! after the writer has exited. An intent's row is also its reservation, so a crash never refunds a limit: the
//! reservation stays used, and an intent without an outcome becomes *unknown* at the next start. The directory is
//! locked, so that two processes cannot use the same limits twice.
//!
//! Guarantees:
//!
//! - A batch that was answered with `Ok` is on the disk (WAL, `synchronous=FULL`), under the names that the next
//!   process opens (`open_files`, `mark`).
//! - A caller never waits for the disk.
//! - Nothing is deleted because it cannot be read, or because a clock says that it is old (`prune`).
//!
//! The journal does not interpret records and reads no clock: every timestamp comes from the caller.

pub mod body;
mod checksum;
mod cluster_change;
mod cluster_renames;
mod error;
pub mod heartbeat;
mod high_water_mark;
mod lock;
mod notice;
mod open_files;
mod permissions;
mod prune;
mod reader;
pub mod recording;
pub mod records;
pub mod rename_inheritance;
pub mod restore;
mod row;
mod schema;
mod startup_state;
mod store;
mod uptime;
pub mod vm_metrics;
mod writer;

#[cfg(test)]
mod tests;

pub use body::RecordBody;
pub use cluster_change::ClusterChangeBody;
pub use cluster_renames::{ClusterRenames, StoredClusterName};
pub use error::{JournalError, JournalLoss};
pub use high_water_mark::duplicate_journal_warning;
pub use lock::writer_pid;
pub use notice::{NoticeAck, NoticeBody, NoticeDeliveredBody, NoticeEvent};
pub use reader::{JournalReader, RecordFilter, RowPage, UnreadableRows};
pub use row::{IntentOutcome, IntentRow, NewRecord, OutcomeRow, RECORD_VERSION, RecordRow, WriteBatch};
pub use startup_state::LoadedJournal;
pub use store::{Journal, OpenedJournal};
pub use uptime::DailyUptime;

/// The journal's file name.
const JOURNAL_FILE: &str = "journal.sqlite";
