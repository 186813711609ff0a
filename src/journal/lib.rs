//! The durable record: what defib found, decided, reserved and did, and the result.
//!
//! There is one SQLite file in one folder, with one writer thread. Any number of readers may read it, also after the
//! writer has ended. An intent's row is its reservation too, so a crash never gives a limit back: a reservation stays
//! used, and an intent without an outcome becomes *unknown* at the next start. The folder is locked, so that two
//! programs cannot use the same limits twice.
//!
//! Promised:
//!
//! - A batch that was answered with `Ok` is on the disk (WAL, `synchronous=FULL`), under the names that the next
//!   process opens (`in_use`, `mark`).
//! - A caller never waits for the disk.
//! - Nothing is deleted because it cannot be read, or because a clock says that it is old (`prune`).
//!
//! Left out: what the records mean, which the engine knows, and any clock: every time comes from the caller.

pub mod alive;
pub mod body;
mod changed;
mod days;
mod error;
pub mod heirs;
mod in_use;
mod lock;
pub mod machines;
mod mark;
mod notice;
mod owner;
mod prune;
mod reader;
pub mod recording;
pub mod records;
mod remembered;
mod renames;
pub mod restore;
mod row;
mod schema;
mod store;
mod sum;
mod writer;

#[cfg(test)]
mod tests;

pub use body::Body;
pub use changed::Changed;
pub use days::Day;
pub use error::{JournalError, Loss};
pub use lock::holder;
pub use mark::two_journals;
pub use notice::{Delivered, Event, Notice, Seen};
pub use reader::{Bad, Page, Reader, Wanted};
pub use remembered::Memory;
pub use renames::{Renames, StoredName};
pub use row::{Ended, IntentRow, NewRecord, Outcome, RECORD_VERSION, RecordRow, WriteBatch};
pub use store::{Journal, Opened};

/// The journal's file in its folder.
const FILE: &str = "journal.sqlite";
