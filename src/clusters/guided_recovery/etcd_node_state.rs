//! What `deploy/node/etcd-recovery.sh` reports about a node's etcd member.

use std::time::Duration;

use defib_engine::observation::ClusterUid;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::script_runner::{NodeScriptError, required_value};
use crate::node_driver::ssh::responses::{number_for_key, value_for_key, values_for_key};

/// The reasons for which etcd exits only if its own data is damaged or lost. A full disk or a permission error can
/// mention the same files, so these texts are narrower than those that select a log quote.
const DAMAGED_DATA_ERRORS: [&str; 8] = [
    "crc mismatch",
    "max entry size limit exceeded",
    "found data inconsistency with peers",
    "wal: file not found",
    "wal: slice bounds out of range",
    "snapshot file doesn't exist",
    "raft log corrupted, truncated, or lost",
    "has already been bootstrapped",
];

#[derive(Clone, Debug, Default)]
pub struct EtcdNodeState {
    pub member_name: String,
    pub peer_url: String,
    pub data_dir: String,
    pub is_running: bool,
    /// The member itself says so. Read only on Talos, where the member list comes from the database.
    pub is_learner: bool,
    /// An unfinished recovery has moved the member's data aside.
    pub is_data_moved_aside: bool,
    pub is_managed_by_cluster_api: bool,
    pub report: MemberReport,
    pub cluster_uid: ClusterUid,
    pub database: DatabaseState,
    /// The time since the database file last changed. `None` if the file was not read.
    pub time_since_last_write: Option<Duration>,
    /// The entry in [`DAMAGED_DATA_ERRORS`] that matches the last container's fatal error.
    pub damaged_data_error: Option<&'static str>,
}

/// What a running member reports.
#[derive(Clone, Debug, Default)]
pub struct MemberReport {
    pub status: Option<MemberStatus>,
    /// Empty if the member does not respond.
    pub members: Vec<ListedMember>,
    /// Whether the member is a voter that completed a linearizable request.
    pub has_quorum: bool,
}

#[derive(Clone, Debug, Default, Deserialize)]
pub struct MemberStatus {
    pub header: ResponseHeader,
    #[serde(default)]
    pub errors: Vec<String>,
}

#[derive(Clone, Copy, Debug, Default, Deserialize)]
pub struct ResponseHeader {
    pub cluster_id: u64,
    pub revision: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
pub struct ListedMember {
    pub id: u64,
    /// Empty if the member has never started.
    #[serde(default)]
    pub name: String,
    #[serde(rename = "peerURLs")]
    pub peer_urls: Vec<String>,
    #[serde(default, rename = "isLearner")]
    pub is_learner: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DatabaseState {
    /// The member has quorum, so its file changes constantly and was not read.
    #[default]
    InUse,
    Missing,
    /// The integrity check failed.
    Damaged,
    Intact(DatabaseSummary),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DatabaseSummary {
    pub revision: u64,
    /// `None` before etcd 3.6, whose tools count revisions and internal keys instead.
    pub key_count: Option<u64>,
}

/// A hash of all keys up to a revision. Hashes are comparable only if their `compact_revision` is the same.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
pub struct KeyValueHash {
    #[serde(default)]
    pub hash: u32,
    #[serde(default)]
    pub compact_revision: i64,
}

impl EtcdNodeState {
    pub(super) fn parse(output: &str) -> Result<EtcdNodeState, NodeScriptError> {
        let report = MemberReport::parse(output)?;
        let database = match value_for_key(output, "database") {
            None if report.has_quorum => DatabaseState::InUse,
            _ => DatabaseState::parse(output)?,
        };
        let fatal_lines = values_for_key(output, "fatal");
        let mut errors = fatal_lines.flat_map(|line| DAMAGED_DATA_ERRORS.into_iter().find(|text| line.contains(text)));
        Ok(EtcdNodeState {
            member_name: required_value(output, "name")?,
            peer_url: required_value(output, "peer_url")?,
            data_dir: required_value(output, "data_dir")?,
            is_running: value_for_key(output, "running").is_some(),
            is_learner: false,
            is_data_moved_aside: value_for_key(output, "moved_aside").is_some(),
            is_managed_by_cluster_api: value_for_key(output, "owner") == Some("cluster-api"),
            report,
            cluster_uid: match value_for_key(output, "namespace") {
                Some("missing") => ClusterUid::Missing,
                stored => ClusterUid::from_stored_namespace(stored.unwrap_or_default().as_bytes()),
            },
            database,
            time_since_last_write: number_for_key(output, "idle_seconds").map(Duration::from_secs),
            damaged_data_error: errors.next(),
        })
    }

    /// Returns the revision of the node's data, or 0 if it has no readable data.
    pub fn revision(&self) -> u64 {
        match self.database {
            DatabaseState::Intact(summary) => summary.revision,
            _ => self.report.status.as_ref().map_or(0, |status| status.header.revision),
        }
    }
}

impl MemberReport {
    pub(super) fn parse(output: &str) -> Result<MemberReport, NodeScriptError> {
        let response = |key| value_for_key(output, key).filter(|json| !["", "null", "[]"].contains(json));
        Ok(MemberReport {
            status: response("status").map(|json| parse_json(json, "/0/Status")).transpose()?,
            members: response("members").map_or(Ok(Vec::new()), |json| parse_json(json, ""))?,
            has_quorum: value_for_key(output, "quorum").is_some(),
        })
    }

    pub fn cluster_id(&self) -> Option<u64> {
        self.status.as_ref().map(|status| status.header.cluster_id)
    }

    pub fn find_member(&self, peer_url: &str) -> Option<&ListedMember> {
        self.members.iter().find(|member| member.has_peer_url(peer_url))
    }
}

impl ListedMember {
    pub fn has_peer_url(&self, peer_url: &str) -> bool {
        self.peer_urls.iter().any(|url| url == peer_url)
    }
}

impl DatabaseState {
    pub(super) fn parse(output: &str) -> Result<DatabaseState, NodeScriptError> {
        let json = match value_for_key(output, "database").ok_or(NodeScriptError::InvalidOutput("database status"))? {
            "missing" => return Ok(DatabaseState::Missing),
            "damaged" => return Ok(DatabaseState::Damaged),
            json => json,
        };
        let has_storage_version = parse_json::<String>(json, "/version").is_ok_and(|version| !version.is_empty());
        let key_count = has_storage_version.then_some(parse_json(json, "/totalKey")?);
        Ok(match parse_json(json, "/revision")? {
            // etcd creates an empty database at every start.
            0 => DatabaseState::Missing,
            revision => DatabaseState::Intact(DatabaseSummary { revision, key_count }),
        })
    }
}

/// Parses the value at a JSON pointer in the last line. A login shell may print other lines first.
pub(super) fn parse_json<T: DeserializeOwned>(output: &str, pointer: &str) -> Result<T, NodeScriptError> {
    let document: serde_json::Value =
        serde_json::from_str(output.lines().last().unwrap_or_default()).unwrap_or_default();
    let value = document.pointer(pointer).and_then(|value| T::deserialize(value).ok());
    value.ok_or(NodeScriptError::InvalidOutput("JSON"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(lines: &str) -> Result<EtcdNodeState, NodeScriptError> {
        EtcdNodeState::parse(&format!("Welcome\nname=cp1\npeer_url=https://192.0.2.1:2380\ndata_dir=/etcd\n{lines}"))
    }

    #[test]
    fn incomplete_output_is_not_evidence_of_lost_data() {
        for lines in ["", "database=", r#"database={"hash":1,"revi"#, "status=[{\ndatabase=missing"] {
            assert!(matches!(parse(lines), Err(NodeScriptError::InvalidOutput(_))), "{lines}");
        }
    }

    #[test]
    fn key_count_requires_a_storage_version() {
        for (version, key_count) in [("", None), (r#","version":"""#, None), (r#","version":"3.6.0""#, Some(329))] {
            let state = parse(&format!(r#"database={{"revision":624,"totalKey":329{version}}}"#)).unwrap();
            assert_eq!(state.database, DatabaseState::Intact(DatabaseSummary { revision: 624, key_count }));
        }
        assert_eq!(parse(r#"database={"revision":0,"totalKey":0}"#).unwrap().database, DatabaseState::Missing);
    }

    #[test]
    fn only_specific_fatal_errors_prove_damage() {
        let error = |line| parse(&format!("fatal={line}\ndatabase=missing")).unwrap().damaged_data_error;
        assert_eq!(error("walpb: crc mismatch: expected: 5e3b9c8d"), Some("crc mismatch"));
        assert_eq!(error("open /var/lib/etcd/member/wal: permission denied"), None);
        assert_eq!(error("failed to recover: no space left on device"), None);
    }
}
