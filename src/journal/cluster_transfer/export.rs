//! Converts the state that a restart would restore for one cluster into rows that restore it elsewhere.
//!
//! The original rows cannot be copied: renames may have spread them over several cluster and node names.

use std::collections::BTreeMap;
use std::path::Path;

use defib_engine::interface::record::{JournalRecord, RecordedCommand, RunOutcome};
use defib_engine::interface::saved_state::SavedState;
use defib_engine::safety::action_ledger::{RepairStatus, StepReservation};
use defib_engine::time::UnixMs;
use defib_system::clock::BootRelativeTime;

use super::{ClusterExport, ClusterTransferError, ExportedState, staged_imports};
use crate::engine_output_to_rows::{to_row, to_unresolved_findings_entry};
use crate::high_water_mark::{HighWaterMark, HighWaterMarkFile};
use crate::record_body::{OperatorCommandKind, OperatorCommandRecordBody, RunEndBody, UnresolvedFindingsEntry};
use crate::state_transfer_on_rename::KnownNode;
use crate::{
    JournalError, JournalReader, JournalStartupState, NewRecord, RecordBody, StepIntentOutcome, StepIntentRow, restore,
};

/// The stored outcome of a run whose exact outcome does not affect later repairs.
const IMPORTED_RUN_OUTCOME: &str = "imported";
const UNKNOWN_OPERATOR: &str = "an operator";
const IMPORTED_ROW_TEXT: &str = "see the journal from which the cluster was moved";

/// Exports a cluster that is or was monitored with the journal in `dir`. Works while a daemon has the journal open.
///
/// # Errors
/// The journal cannot be read, has lost data, does not know the cluster, or has a staged import for it.
pub fn export_cluster(
    dir: &Path,
    cluster: &str,
    now: UnixMs,
    uptime: Option<&BootRelativeTime>,
) -> Result<ClusterExport, ClusterTransferError> {
    if staged_imports(dir)?.iter().any(|staged| staged.cluster == cluster) {
        return Err(ClusterTransferError::ImportPending(cluster.to_owned()));
    }
    let reader = JournalReader::open(dir)?;
    let read_error = JournalError::sqlite("read", &reader.file);
    let snapshot = reader.connection.unchecked_transaction().map_err(&read_error)?;
    let nodes = node_addresses(&reader.known_nodes()?, cluster);
    if nodes.is_empty() {
        return Err(ClusterTransferError::ClusterNotMonitored(cluster.to_owned()));
    }
    let mark = HighWaterMark::load(&snapshot).map_err(&read_error)?;
    if let Some(loss) = HighWaterMarkFile::for_journal_dir(dir).detect_loss(Some(&mark))? {
        return Err(JournalError::DataLost { dir: dir.to_owned(), loss }.into());
    }
    let rows = JournalStartupState::load(&snapshot, Vec::new()).map_err(&read_error)?;
    let saved = restore::saved_state_from_rows(&rows, now, uptime);
    let reservations: Vec<&StepReservation> =
        saved.rate_limit_reservations.iter().filter(|reservation| reservation.cluster == cluster).collect();
    // Acknowledgements come first, because they would clear a regression or an unresolved finding.
    let mut records = command_records(&saved, cluster);
    records.extend(reservations.iter().filter_map(|reservation| run_end_record(reservation)));
    let last_step_at = reservations.iter().map(|reservation| reservation.reserved_at).max().unwrap_or(UnixMs(0));
    records.extend(repair_blocking_records(&saved, cluster, last_step_at));
    let intents = reservations.into_iter().map(intent_row).collect();
    ClusterExport::new(ExportedState { cluster: cluster.to_owned(), nodes, intents, records })
}

/// Returns the cluster's current nodes, or its former nodes if the cluster was removed from the configuration.
fn node_addresses(known: &[KnownNode], cluster: &str) -> BTreeMap<String, String> {
    let nodes = || known.iter().filter(|node| node.cluster == cluster);
    let is_configured = nodes().any(|node| node.is_in_current_config);
    nodes()
        .filter(|node| node.is_in_current_config == is_configured)
        .filter_map(|node| Some((node.node_name.clone(), node.apiserver_address.clone()?)))
        .collect()
}

/// The row has no uptime, which is meaningless on another host. The import assigns the step ID.
fn intent_row(reservation: &StepReservation) -> StepIntentRow {
    let outcome = match reservation.restart_with_unknown_outcome {
        Some(_) => StepIntentOutcome::Unknown,
        None if reservation.changed_nothing => StepIntentOutcome::Failed,
        None => StepIntentOutcome::Done,
    };
    StepIntentRow {
        run_id: reservation.run_id.clone(),
        cluster: reservation.cluster.clone(),
        playbook: reservation.playbook.clone(),
        action: reservation.action_text.clone(),
        node: reservation.node.clone(),
        risk_level: reservation.risk_level.name().to_owned(),
        reserved_at_ms: reservation.reserved_at.0,
        outcome: Some(outcome),
        outcome_detail: Some(IMPORTED_ROW_TEXT.to_owned()),
        ..StepIntentRow::default()
    }
}

/// Returns the row that restores the reservation's [`RepairStatus`]; `None` if its run has not ended.
fn run_end_record(reservation: &StepReservation) -> Option<NewRecord> {
    let (outcome_name, unresolved_findings) = match reservation.repair_status {
        RepairStatus::Unverified => return None,
        RepairStatus::FixedOrNotApplied => (IMPORTED_RUN_OUTCOME.to_owned(), None),
        // The empty entry marks the run as ineffective. The findings that are still open have their own rows.
        RepairStatus::Ineffective => (RunOutcome::Failed.to_string(), Some(UnresolvedFindingsEntry::default())),
        RepairStatus::Recurred => (RunOutcome::FindingRecurred.to_string(), None),
    };
    let text = format!("{} on {}; {IMPORTED_ROW_TEXT}", reservation.playbook, reservation.node);
    let body = RunEndBody { run_id: reservation.run_id.clone(), outcome_name, text, unresolved_findings };
    Some(NewRecord {
        at_ms: reservation.reserved_at.0,
        cluster: reservation.cluster.clone(),
        body: RecordBody::RunEnd(body),
    })
}

/// Returns the acknowledgements and the pause. A pause of all clusters becomes a pause of this cluster only.
fn command_records(saved: &SavedState, cluster: &str) -> Vec<NewRecord> {
    let command_row = |operator: &str, command, at| {
        to_row(&JournalRecord::OperatorCommand { operator: operator.to_owned(), command }, cluster, at, None)
    };
    let mut records = Vec::new();
    for ack in saved.exhausted_playbook_acks.iter().filter(|ack| ack.value.cluster == cluster) {
        let command = RecordedCommand::Ack { playbook: ack.value.playbook.clone(), node: ack.value.node.clone() };
        records.push(command_row(UNKNOWN_OPERATOR, command, ack.written_at));
    }
    // defib must not complete an interrupted restart after a pause, even if the cluster was resumed since.
    let was_paused_since = |step: &&StepReservation| {
        step.cluster == cluster
            && step.restart_with_unknown_outcome.is_some_and(|restart| restart.was_cluster_paused_since)
    };
    if let Some(at) = saved.rate_limit_reservations.iter().filter(was_paused_since).map(|step| step.reserved_at).max() {
        let reason = IMPORTED_ROW_TEXT.to_owned();
        let expired_pause = RecordedCommand::Pause { reason, expires_at: at, applies_to_all_clusters: false };
        records.push(command_row(UNKNOWN_OPERATOR, expired_pause, at));
    }
    if let Some(pause) = saved.per_cluster_pauses.get(cluster) {
        let body = OperatorCommandRecordBody {
            operator: pause.value.paused_by.clone(),
            command_kind: OperatorCommandKind::Pause,
            reason: Some(pause.value.reason.clone()),
            // `None` if the original row is damaged.
            pause_until_ms: pause.value.expires_at.map(|expires_at| expires_at.0),
            applies_to_all_clusters: Some(false),
            ..OperatorCommandRecordBody::default()
        };
        let body = RecordBody::OperatorCommand(body);
        records.push(NewRecord { at_ms: pause.written_at.0, cluster: cluster.to_owned(), body });
    }
    records
}

/// Returns the findings that playbooks left open, and the regression. Their time does not affect any decision.
fn repair_blocking_records(saved: &SavedState, cluster: &str, at: UnixMs) -> Vec<NewRecord> {
    let mut records = Vec::new();
    for unresolved in saved.findings_unresolved_by_runs.get(cluster).into_iter().flatten() {
        let body = RunEndBody {
            run_id: String::new(),
            outcome_name: IMPORTED_RUN_OUTCOME.to_owned(),
            text: format!("{} left findings open on {}", unresolved.playbook, unresolved.node),
            unresolved_findings: Some(to_unresolved_findings_entry(unresolved)),
        };
        records.push(NewRecord { at_ms: at.0, cluster: cluster.to_owned(), body: RecordBody::RunEnd(body) });
    }
    if let Some(regression) = saved.unacknowledged_regressions.get(cluster) {
        records.push(to_row(&JournalRecord::PostRepairRegression(regression.clone()), cluster, at, None));
    }
    records
}
