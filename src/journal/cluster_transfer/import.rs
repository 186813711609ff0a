//! Stages an export in a journal's directory, and applies it when the journal is opened for writing.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use defib_engine::interface::saved_state::SavedState;
use defib_engine::time::UnixMs;
use defib_system::private_files;
use rusqlite::{Connection, TransactionBehavior};

use super::{ClusterExport, ClusterTransferError};
use crate::engine_output_to_rows::new_daemon_wide_record;
use crate::high_water_mark::HighWaterMark;
use crate::state_transfer_on_rename::{
    ClusterRenameMapping, KnownNode, RenamesRecordBody, detect_renames, numeric_suffix,
};
use crate::{
    JournalError, JournalReader, JournalStartupState, NewRecord, RecordBody, StepIntentRow, WriteBatch, restore, writer,
};

const STAGED_FILE_PREFIX: &str = "import-";
const STAGED_FILE_SUFFIX: &str = ".json";

/// An import that the next start applies.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct StagedImport {
    pub cluster: String,
    file: PathBuf,
}

/// Lists the staged imports of the journal in `dir`.
///
/// # Errors
/// The directory exists, but cannot be read.
pub fn staged_imports(dir: &Path) -> Result<Vec<StagedImport>, JournalError> {
    let entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries.map_err(JournalError::io("list", dir))?,
    };
    let mut staged = Vec::new();
    for entry in entries {
        let entry = entry.map_err(JournalError::io("list", dir))?;
        if let Some(name) = entry.file_name().to_str()
            && name.ends_with(STAGED_FILE_SUFFIX)
            && let Some((cluster, _)) = name.strip_prefix(STAGED_FILE_PREFIX).and_then(|name| name.split_once('@'))
        {
            staged.push(StagedImport { cluster: cluster.to_owned(), file: entry.path() });
        }
    }
    staged.sort();
    Ok(staged)
}

/// Whether the journal in `dir` has applied this export.
///
/// # Errors
/// The journal cannot be read.
pub fn is_already_imported(dir: &Path, export: &ClusterExport) -> Result<bool, JournalError> {
    let reader = JournalReader::open(dir)?;
    has_rename_record(&reader.connection, export).map_err(JournalError::sqlite("read", &reader.file))
}

/// Durably stages an export for the journal in `dir`. Works while a daemon has the journal open.
///
/// # Errors
/// The cluster is not monitored with this journal, or the file cannot be written.
pub fn stage_import(dir: &Path, export: &ClusterExport) -> Result<(), ClusterTransferError> {
    // Must come first, because only the name of a monitored cluster is safe in a file name.
    map_to_monitored_cluster(export, &JournalReader::open(dir)?.known_nodes()?)?;
    let path = dir.join(format!("{STAGED_FILE_PREFIX}{}{STAGED_FILE_SUFFIX}", export.temporary_cluster_name()));
    let text = export.to_json()?;
    let write = || {
        private_files::chown_to_dir_owner(&private_files::write_atomic(&path, &text)?, &path)?;
        private_files::sync_parent_dir(&path)
    };
    Ok(write().map_err(JournalError::io("write", &path))?)
}

/// Writes each staged import in one transaction, and removes its file. Must run before the startup state is loaded.
///
/// # Errors
/// [`JournalError::StagedImport`]. defib must not act without the state in that file.
pub(crate) fn apply_staged_imports(connection: &mut Connection, dir: &Path, now: UnixMs) -> Result<(), JournalError> {
    for StagedImport { file, .. } in staged_imports(dir)? {
        if let Err(source) = apply_file(connection, dir, &file, now) {
            return Err(JournalError::StagedImport { file, source: Arc::new(source) });
        }
    }
    Ok(())
}

fn apply_file(connection: &mut Connection, dir: &Path, file: &Path, now: UnixMs) -> Result<(), ClusterTransferError> {
    let export = ClusterExport::parse(&fs::read(file).map_err(JournalError::io("read", file))?)?;
    let to_error = JournalError::sqlite("write to", dir);
    let transaction = connection.transaction_with_behavior(TransactionBehavior::Immediate).map_err(&to_error)?;
    // The file outlives its import if a process ends between the commit and the removal.
    if !has_rename_record(&transaction, &export).map_err(&to_error)? {
        let rows = JournalStartupState::load(&transaction, Vec::new()).map_err(&to_error)?;
        let mapping = map_to_monitored_cluster(&export, &rows.known_nodes)?;
        let batch = import_batch(&export, mapping, &restore::saved_state_from_rows(&rows, now, None), now);
        writer::insert_batch(&transaction, &batch, &to_error)?;
        HighWaterMark::increment(&transaction).map_err(&to_error)?;
    }
    transaction.commit().map_err(&to_error)?;
    Ok(fs::remove_file(file).map_err(JournalError::io("remove", file))?)
}

fn has_rename_record(connection: &Connection, export: &ClusterExport) -> rusqlite::Result<bool> {
    let query = "SELECT 1 FROM record WHERE kind = 'heirs' AND json_valid(body) AND body ->> '$.heirs[0].from' = ?1";
    connection.prepare(query)?.exists([export.temporary_cluster_name()])
}

/// Matches the exported nodes with those of the monitored cluster that has the same name.
fn map_to_monitored_cluster(
    export: &ClusterExport,
    known: &[KnownNode],
) -> Result<ClusterRenameMapping, ClusterTransferError> {
    let cluster = export.cluster();
    let monitored: Vec<KnownNode> =
        known.iter().filter(|node| node.cluster == cluster && node.is_in_current_config).cloned().collect();
    if monitored.is_empty() {
        return Err(ClusterTransferError::ClusterNotMonitored(cluster.to_owned()));
    }
    let exported_node = |(name, address): (&String, &String)| KnownNode {
        cluster: export.temporary_cluster_name(),
        node_name: name.clone(),
        apiserver_address: Some(address.clone()),
        is_in_current_config: true,
        ..KnownNode::default()
    };
    let exported: Vec<KnownNode> = export.state.nodes.iter().map(exported_node).collect();
    let unused_run_number = 0;
    let (renames, _) = detect_renames(&exported, &monitored, unused_run_number);
    let mapping = renames.successors.into_iter().find(|mapping| mapping.is_confirmed_rename);
    mapping.ok_or_else(|| ClusterTransferError::DifferentCluster(cluster.to_owned()))
}

/// Returns the export's rows under its import name, and the rename that merges them into `saved`.
fn import_batch(export: &ClusterExport, mapping: ClusterRenameMapping, saved: &SavedState, now: UnixMs) -> WriteBatch {
    let name = export.temporary_cluster_name();
    // A cluster that was here before already has some of the steps, perhaps under other run IDs.
    let is_new = |intent: &&StepIntentRow| {
        !saved.rate_limit_reservations.iter().any(|known| {
            known.cluster == export.cluster()
                && known.reserved_at.0 == intent.reserved_at_ms
                && known.playbook == intent.playbook
        })
    };
    let to_imported_intent = |(index, intent): (usize, &StepIntentRow)| StepIntentRow {
        step_id: format!("{name}/{}/{index}", intent.run_id),
        cluster: name.clone(),
        ..intent.clone()
    };
    let step_intents: Vec<StepIntentRow> =
        export.state.intents.iter().filter(is_new).enumerate().map(to_imported_intent).collect();
    let run_numbers = step_intents.iter().map(|intent| numeric_suffix(&intent.run_id));
    let renames = RenamesRecordBody {
        highest_run_number: run_numbers.chain(saved.last_run_number.values().copied()).max().unwrap_or(0),
        successors: vec![mapping],
        ..RenamesRecordBody::default()
    };
    let to_imported_record = |record: &NewRecord| NewRecord { cluster: name.clone(), ..record.clone() };
    let mut records: Vec<NewRecord> = export.state.records.iter().map(to_imported_record).collect();
    records.push(new_daemon_wide_record(RecordBody::ClusterOrNodeRenames(renames), now));
    WriteBatch { step_intents, records, ..WriteBatch::default() }
}
