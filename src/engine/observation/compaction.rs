//! How much history a SQL datastore keeps.

use std::time::Duration;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CompactionProgress {
    /// How many revisions are known to be still readable.
    pub retained_revisions: u64,
    /// For how long the oldest of them could have been compacted.
    pub overdue_for: Duration,
}
