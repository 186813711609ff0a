//! The journal's `machine` table: every node that is or was monitored. Comparing it with the configuration reveals
//! renamed nodes and clusters.

use rusqlite::{Connection, params};

use super::{KnownNode, RenamesRecordBody, detect_renames, detect_renames_by_uuid, numeric_suffix};
use crate::row::column_text;

/// `watched` is whether the node is in the current configuration.
const COLUMNS: &str = "cluster, node, address, watched, host_name, uuids";

/// The known nodes, in the order in which they were written. An older journal lacks the column `uuids`.
pub(crate) fn load_known_nodes(connection: &Connection) -> rusqlite::Result<Vec<KnownNode>> {
    let mut statement = connection.prepare("SELECT * FROM machine ORDER BY rowid")?;
    let from_row = |row: &rusqlite::Row<'_>| {
        let apiserver_address = column_text(row, 2).ok();
        let host_name = column_text(row, 4).ok();
        let firmware_uuids = column_text(row, 5).unwrap_or_default().split_whitespace().map(str::to_owned).collect();
        Ok(KnownNode {
            cluster: column_text(row, 0)?,
            node_name: column_text(row, 1)?,
            apiserver_address,
            is_in_current_config: row.get(3)?,
            host_name,
            firmware_uuids,
        })
    };
    statement.query_map([], from_row)?.collect()
}

/// Writes the currently monitored nodes and returns the rename records, which must be written in the same
/// transaction. Renames are derived from the table itself, so a change that was never written is included in the
/// next one.
pub(crate) fn save_nodes_and_detect_renames(
    connection: &Connection,
    configured: &[KnownNode],
) -> rusqlite::Result<Vec<RenamesRecordBody>> {
    let before = load_known_nodes(connection)?;
    // The number of the latest playbook run is filled in below, once the table is known to have changed.
    let placeholder_run_number = 0;
    let (renames, mut after) = detect_renames(&before, configured, placeholder_run_number);
    let mut rename_records = vec![renames];
    // `after` begins with the configured nodes, in the same order, so their indexes match.
    for (index, node) in configured.iter().enumerate() {
        rename_records.extend(
            node.firmware_uuids
                .iter()
                .map(|uuid| detect_renames_by_uuid(&mut after, index, uuid, placeholder_run_number)),
        );
    }
    rename_records.retain(|renames| !renames.is_empty());
    if after == before {
        return Ok(rename_records);
    }
    connection.execute("DELETE FROM machine", [])?;
    let mut insert = connection.prepare(&format!("INSERT INTO machine ({COLUMNS}) VALUES (?, ?, ?, ?, ?, ?)"))?;
    for node in &after {
        insert.execute(params![
            node.cluster,
            node.node_name,
            node.apiserver_address,
            node.is_in_current_config,
            node.host_name,
            node.firmware_uuids.join(" ")
        ])?;
    }
    // The `intent` table has a row for each playbook step. A run ID looks like `R-3`.
    let mut run_ids = connection.prepare("SELECT run FROM intent")?;
    let mut highest_run_number: u64 = 0;
    for run_id in run_ids.query_map([], |row| column_text(row, 0))? {
        highest_run_number = highest_run_number.max(numeric_suffix(&run_id?));
    }
    Ok(rename_records.into_iter().map(|renames| RenamesRecordBody { highest_run_number, ..renames }).collect())
}
