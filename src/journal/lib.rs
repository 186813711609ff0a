//! The durable record: what defib found, decided, reserved and did, and the result.
//!
//! The journal is one SQLite file in one directory, with one writer thread. Any number of readers may read it, even
//! after the writer has exited. The directory is locked, so that two processes cannot spend the same rate limits.
//!
//! A *step intent* is a write-ahead row for a repair step. It also counts against the rate limits, even after a crash.
//! An intent without an outcome becomes *unknown* at the next start.
//!
//! Guarantees:
//!
//! - A batch that was answered with `Ok` is on the disk (WAL, `synchronous=FULL`), in the files that the next
//!   process opens (`open_file_identity_check`, `high_water_mark`).
//! - A caller never waits for the disk.
//! - Nothing is deleted because it cannot be read, or because a clock says that it is old (`prune`).
//!
//! The journal does not interpret records and reads no clock: every timestamp comes from the caller.

mod blocking_evidence;
mod checksum;
mod cluster_change;
mod cluster_renames;
pub mod cluster_transfer;
mod daily_cluster_uptime;
pub mod engine_output_to_rows;
mod error;
mod etcd_data_versions;
mod headline_parts;
pub mod heartbeat;
mod high_water_mark;
mod lock;
pub mod metric_history;
mod notification;
mod open_file_identity_check;
mod permissions;
mod prune;
mod reader;
pub mod record_body;
pub mod recording;
pub mod restore;
mod row;
mod schema;
mod startup_state;
pub mod state_transfer_on_rename;
mod store;
pub mod vm_details;
mod writer;

#[cfg(test)]
mod tests;

pub use cluster_change::ClusterChangeRecordBody;
pub use cluster_renames::{ClusterRenames, StoredClusterName};
pub use daily_cluster_uptime::DailyUptime;
pub use error::{JournalError, JournalLoss};
pub use headline_parts::{CauseTextParts, HeadlineTextParts, ProcessExitText};
pub use high_water_mark::duplicate_journal_warning;
pub use lock::writer_pid;
pub use notification::{
    NotificationAck, NotificationBody, NotificationDeliveredBody, NotificationEvent, NotificationLine,
    NotificationLineKind,
};
pub use reader::{JournalReader, RecordFilter, RowPage, UnreadableRows};
pub use record_body::{FindingSteps, GuidedRepairOffer, RecordBody};
pub use row::{NewRecord, RECORD_VERSION, RecordRow, StepIntentOutcome, StepIntentRow, StepOutcomeRow, WriteBatch};
pub use startup_state::JournalStartupState;
pub use store::{Journal, OpenedJournal};

/// The journal's file name.
const JOURNAL_FILE: &str = "journal.sqlite";
