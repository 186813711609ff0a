//! defib's exit codes, as `docs/api.md` lists them. They are repeated here so that a change fails the tests.

pub const EXIT_OUTAGE: i32 = 1;
pub const EXIT_NOT_RECOVERED: i32 = 1;
/// `defib replay` chose another action than the recording has.
pub const EXIT_REPLAY_DIFFERS: i32 = 1;
/// A usage or configuration error.
pub const EXIT_USAGE: i32 = 2;
/// The request was blocked, declined or rejected, or the journal is locked.
pub const EXIT_REJECTED: i32 = 3;
/// The cluster's health is unknown.
pub const EXIT_UNKNOWN: i32 = 4;
/// The daemon is not responding, data is missing, or an operation failed.
pub const EXIT_ERROR: i32 = 4;
pub const EXIT_DEGRADED: i32 = 5;
