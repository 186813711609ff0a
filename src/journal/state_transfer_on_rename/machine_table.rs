//! The `machine` table: the machines that the journal knows.

use rusqlite::{Connection, params};

use super::{EverMonitoredNode, RenamesRecordBody, detect_renames, detect_renames_by_uuid, numeric_suffix};
use crate::row::column_text;

const COLUMNS: &str = "cluster, node, address, watched, host_name, uuids";

/// The known machines, in the order in which they were written. A reader may find the table without its last column.
pub(crate) fn load_machines(connection: &Connection) -> rusqlite::Result<Vec<EverMonitoredNode>> {
    let mut statement = connection.prepare("SELECT * FROM machine ORDER BY rowid")?;
    let from_row = |row: &rusqlite::Row<'_>| {
        let address = column_text(row, 2).ok();
        let host_name = column_text(row, 4).ok();
        let uuids = column_text(row, 5).unwrap_or_default().split_whitespace().map(str::to_owned).collect();
        Ok(EverMonitoredNode {
            cluster: column_text(row, 0)?,
            node_name: column_text(row, 1)?,
            apiserver_address: address,
            is_in_current_config: row.get(3)?,
            host_name,
            firmware_uuids: uuids,
        })
    };
    statement.query_map([], from_row)?.collect()
}

/// Writes the currently monitored machines and returns the successors, whose rows must be written in the same
/// transaction. Successors are derived from the table itself, so a change that was never written is included in the
/// next one.
pub(crate) fn update_machines(
    connection: &Connection,
    watched: &[EverMonitoredNode],
) -> rusqlite::Result<Vec<RenamesRecordBody>> {
    let before = load_machines(connection)?;
    let (successors, mut after) = detect_renames(&before, watched, 0);
    let mut rows = vec![successors];
    // The monitored machines come first, in their order.
    for (index, machine) in watched.iter().enumerate() {
        rows.extend(machine.firmware_uuids.iter().map(|uuid| detect_renames_by_uuid(&mut after, index, uuid, 0)));
    }
    rows.retain(|successors| !successors.is_empty());
    if after == before {
        return Ok(rows);
    }
    connection.execute("DELETE FROM machine", [])?;
    let mut insert = connection.prepare(&format!("INSERT INTO machine ({COLUMNS}) VALUES (?, ?, ?, ?, ?, ?)"))?;
    for EverMonitoredNode {
        cluster,
        node_name: node,
        apiserver_address: address,
        is_in_current_config: watched,
        host_name,
        firmware_uuids: uuids,
    } in &after
    {
        insert.execute(params![cluster, node, address, watched, host_name, uuids.join(" ")])?;
    }
    let mut runs = connection.prepare("SELECT run FROM intent")?;
    let mut last_run: u64 = 0;
    for run in runs.query_map([], |row| column_text(row, 0))? {
        last_run = last_run.max(numeric_suffix(&run?));
    }
    Ok(rows
        .into_iter()
        .map(|successors| RenamesRecordBody { highest_playbook_run_number: last_run, ..successors })
        .collect())
}
