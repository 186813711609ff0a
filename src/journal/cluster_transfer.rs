//! Moves a cluster's pauses, rate limit usage and disabled repairs from one journal to another.
//!
//! An *export* is a JSON document with the rows that reproduce this state. The destination's daemon has its journal
//! locked, so an import is only *staged* as a file in the journal's directory. The next process that opens the journal
//! writes the rows under a cluster name that is unique to the export, followed by a rename to the real name. The state
//! is therefore merged like that of any renamed cluster ([`crate::state_transfer_on_rename`]), and the journal format
//! stays the same.
//!
//! The source journal is not changed. Incidents, history, logs and snapshots stay there.

mod export;
mod import;

use std::collections::BTreeMap;

use data_encoding::HEXLOWER;
use defib_system::input_file::decode_utf8_or_utf16;
pub use export::export_cluster;
pub(crate) use import::apply_staged_imports;
pub use import::{StagedImport, is_already_imported, stage_import, staged_imports};
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::{JournalError, NewRecord, RecordBody, StepIntentRow};

/// The version of the export format that this build writes and reads.
const FORMAT_VERSION: u64 = 1;
/// The bytes of the SHA-256 hash that form the checksum. It detects accidents, not attacks.
const CHECKSUM_BYTES: usize = 8;
/// Enough for about 10,000 repair steps. Limits the memory for parsing, because a value takes up to 700 bytes.
const MAX_JSON_VALUES: usize = 200_000;

/// Why a cluster cannot be exported or imported. No journal was changed.
#[derive(Debug, thiserror::Error)]
pub enum ClusterTransferError {
    #[error(transparent)]
    Journal(#[from] JournalError),
    #[error("the file is not a complete export from `defib journal export`")]
    Malformed(#[from] serde_json::Error),
    #[error("the file has more than {MAX_JSON_VALUES} JSON values, which is too many for an export")]
    TooManyValues,
    #[error("the export has format version {0}, but this binary reads only version {FORMAT_VERSION}")]
    UnsupportedFormat(u64),
    #[error("the export does not match its checksum; export the cluster again and do not edit the file")]
    ChecksumMismatch,
    #[error("the export has an entry that this version does not know; use a newer defib")]
    UnknownRecord,
    #[error("cluster {0} is not monitored with this journal; add it to the configuration and start defib first")]
    ClusterNotMonitored(String),
    #[error("cluster {0} has no node address in common with the exported cluster of that name")]
    DifferentCluster(String),
    #[error("an import for cluster {0} is not applied yet; restart defib first")]
    ImportPending(String),
}

/// The state of one cluster, with a verified checksum.
#[derive(Clone, Debug)]
pub struct ClusterExport {
    state: ExportedState,
    document: ExportDocument,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct ExportDocument {
    format: u64,
    /// Also identifies the export. Two exports of the same state are equal.
    checksum: String,
    /// An [`ExportedState`].
    state: Value,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct ExportedState {
    cluster: String,
    /// The address of each node's API server, by the node's name.
    nodes: BTreeMap<String, String>,
    intents: Vec<StepIntentRow>,
    /// In the order in which they must be applied.
    records: Vec<NewRecord>,
}

impl ClusterExport {
    fn new(state: ExportedState) -> Result<ClusterExport, ClusterTransferError> {
        let json = serde_json::to_value(&state)?;
        let document = ExportDocument { format: FORMAT_VERSION, checksum: checksum_of(&json), state: json };
        Ok(ClusterExport { state, document })
    }

    /// Parses and verifies an export in UTF-8 or UTF-16.
    ///
    /// # Errors
    /// The text is incomplete or too large, was edited, or comes from a newer version.
    pub fn parse(bytes: &[u8]) -> Result<ClusterExport, ClusterTransferError> {
        let (Ok(text) | Err(text)) = decode_utf8_or_utf16(bytes);
        // Each nested value follows one of these characters.
        if text.matches(['{', '[', ',']).count() > MAX_JSON_VALUES {
            return Err(ClusterTransferError::TooManyValues);
        }
        let document: ExportDocument = serde_json::from_str(&text)?;
        if document.format != FORMAT_VERSION {
            return Err(ClusterTransferError::UnsupportedFormat(document.format));
        }
        if document.checksum != checksum_of(&document.state) {
            return Err(ClusterTransferError::ChecksumMismatch);
        }
        let state = ExportedState::deserialize(&document.state)?;
        let is_known = |record: &NewRecord| {
            matches!(
                record.body,
                RecordBody::OperatorCommand(_) | RecordBody::RunEnd(_) | RecordBody::PostRepairRegression(_)
            )
        };
        if !state.records.iter().all(is_known) {
            return Err(ClusterTransferError::UnknownRecord);
        }
        Ok(ClusterExport { state, document })
    }

    /// Returns the text that [`ClusterExport::parse`] reads.
    ///
    /// # Errors
    /// Never fails, because the document is already a JSON value.
    pub fn to_json(&self) -> Result<String, ClusterTransferError> {
        Ok(serde_json::to_string_pretty(&self.document)?)
    }

    pub fn cluster(&self) -> &str {
        &self.state.cluster
    }

    /// Returns when the exported pause ends, if there is one.
    pub fn pause_expires_at_ms(&self) -> Option<i64> {
        self.state.records.iter().rev().find_map(|record| match &record.body {
            RecordBody::OperatorCommand(command) => command.pause_until_ms,
            _ => None,
        })
    }

    /// The cluster name under which the rows are imported. A configured name cannot contain `@`.
    fn temporary_cluster_name(&self) -> String {
        format!("{}@{}", self.state.cluster, self.document.checksum)
    }
}

fn checksum_of(state: &Value) -> String {
    let hash = digest(&SHA256, state.to_string().as_bytes());
    HEXLOWER.encode(&hash.as_ref()[..CHECKSUM_BYTES])
}
