//! The table `etcd_data`: each cluster's identity and highest etcd revision, so that a later process notices a loss.
//!
//! The table is optional in schema version 4, because a binary that does not know it can ignore it. SQLite's integers
//! are signed, so the values are stored with the same bits.

use std::collections::BTreeMap;

use defib_engine::observation::{ClusterId, ClusterUid, EtcdDataVersion};
use rusqlite::{Connection, params};

pub(super) fn create_table(connection: &Connection) -> rusqlite::Result<()> {
    connection.execute_batch(
        "CREATE TABLE IF NOT EXISTS etcd_data (cluster TEXT PRIMARY KEY, uid INTEGER, revision INTEGER NOT NULL) STRICT",
    )
}

pub(super) fn replace_all(
    connection: &Connection,
    versions: &BTreeMap<ClusterId, EtcdDataVersion>,
) -> rusqlite::Result<()> {
    connection.execute("DELETE FROM etcd_data", [])?;
    let mut insert = connection.prepare("INSERT INTO etcd_data VALUES (?1, ?2, ?3)")?;
    for (cluster, version) in versions {
        let uid = if let ClusterUid::Known(uid) = version.cluster_uid { Some(uid.cast_signed()) } else { None };
        insert.execute(params![cluster, uid, version.revision.cast_signed()])?;
    }
    Ok(())
}

/// Skips a row that is damaged. That cluster starts without a version.
pub(super) fn load(connection: &Connection) -> rusqlite::Result<BTreeMap<ClusterId, EtcdDataVersion>> {
    if !connection.table_exists(None, "etcd_data")? {
        return Ok(BTreeMap::new());
    }
    let mut statement = connection.prepare("SELECT cluster, uid, revision FROM etcd_data")?;
    let rows = statement.query_map([], |row| {
        let uid: Option<i64> = row.get(1)?;
        let cluster_uid = uid.map_or(ClusterUid::Unknown, |uid| ClusterUid::Known(uid.cast_unsigned()));
        Ok((row.get(0)?, EtcdDataVersion { cluster_uid, revision: row.get::<_, i64>(2)?.cast_unsigned() }))
    })?;
    Ok(rows.filter_map(Result::ok).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keeps_only_the_latest_versions() {
        let connection = Connection::open_in_memory().unwrap();
        assert_eq!(load(&connection).unwrap(), BTreeMap::new());
        create_table(&connection).unwrap();
        let version = |cluster_uid| EtcdDataVersion { cluster_uid, revision: 5_215 };
        replace_all(&connection, &[("removed".to_owned(), version(ClusterUid::Known(1)))].into()).unwrap();
        let uids = [("prod", ClusterUid::Known(u64::MAX)), ("encrypted", ClusterUid::Unknown)];
        let latest = BTreeMap::from(uids.map(|(cluster, uid)| (cluster.to_owned(), version(uid))));
        replace_all(&connection, &latest).unwrap();
        assert_eq!(load(&connection).unwrap(), latest);
    }
}
