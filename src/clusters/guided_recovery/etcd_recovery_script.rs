//! The functions of `deploy/node/etcd-recovery.sh`, with types. Every call blocks, and uses a new SSH connection.

use std::fs::File;
use std::io::{self, Read};
use std::net::IpAddr;
use std::path::Path;

use defib_backups::MAX_SNAPSHOT_BYTES;
use defib_backups::checksum::sha256_of;
use defib_backups::partial_file::{PartialFile, partial_path, remove_if_present};

use super::etcd_node_state::{DatabaseState, EtcdNodeState, KeyValueHash, MemberReport, parse_json};
use super::script_runner::{NodeScriptError, RepairLogin, ScriptRunner};
use crate::node_driver::ssh::responses::{value_for_key, values_for_key};

const SCRIPT: &str = include_str!("../../../deploy/node/etcd-recovery.sh");

type Result<T> = std::result::Result<T, NodeScriptError>;

/// A temporary database file on a node.
#[derive(Clone, Copy, Debug)]
pub enum DatabaseCopy {
    /// Written by [`EtcdRecoveryScript::inspect`] or [`EtcdNodeChange::SaveSnapshot`].
    FromLocalMember,
    Uploaded,
}

impl DatabaseCopy {
    fn file_name(self) -> &'static str {
        match self {
            DatabaseCopy::FromLocalMember => "member.db",
            DatabaseCopy::Uploaded => "uploaded.db",
        }
    }
}

/// The script documents each change.
#[derive(Clone, Copy, Debug)]
pub enum EtcdNodeChange<'a> {
    SaveSnapshot,
    PrepareRestore { copy: DatabaseCopy, cluster_token: &'a str, revision_bump: u64 },
    DiscardPreparedRestore,
    StopControlPlane,
    MoveDataAside { directory_name: &'a str },
    StartRestoredEtcd,
    StartJoiningEtcd { initial_cluster: &'a str },
    StartControlPlane,
    AddLearner { name: &'a str, peer_url: &'a str },
    PromoteMember(u64),
    RemoveMember(u64),
    DisarmAlarms,
}

/// A kubeadm control plane node with stacked etcd.
#[derive(Clone, Copy)]
pub struct EtcdRecoveryScript<'a>(ScriptRunner<'a>);

impl<'a> EtcdRecoveryScript<'a> {
    pub fn new(login: &'a RepairLogin, address: IpAddr) -> EtcdRecoveryScript<'a> {
        EtcdRecoveryScript(ScriptRunner { login, address, script: SCRIPT })
    }

    /// Returns what the image says about etcd's version.
    pub fn versions(&self) -> Result<Vec<String>> {
        Ok(values_for_key(&self.0.call(&["print_versions"])?, "version").map(str::to_owned).collect())
    }

    /// Also copies the database to a temporary file, unless the member has quorum.
    pub fn inspect(&self) -> Result<EtcdNodeState> {
        EtcdNodeState::parse(&self.0.call(&["inspect"])?)
    }

    pub fn query_member_report(&self) -> Result<MemberReport> {
        MemberReport::parse(&self.0.call(&["describe_member"])?)
    }

    pub fn check_database(&self, copy: DatabaseCopy) -> Result<DatabaseState> {
        DatabaseState::parse(&self.0.call(&["check_database", copy.file_name()])?)
    }

    pub fn require_prepared_restore(&self) -> Result<()> {
        self.0.call(&["require_prepared_restore"]).map(drop)
    }

    pub fn hash_at(&self, revision: u64) -> Result<KeyValueHash> {
        parse_json(&self.0.call(&["hash_keys", &revision.to_string()])?, "/0/HashKV")
    }

    pub fn count_keys_at(&self, revision: u64) -> Result<u64> {
        parse_json(&self.0.call(&["count_keys", &revision.to_string()])?, "/count")
    }

    pub fn apply(&self, change: EtcdNodeChange<'_>) -> Result<()> {
        let call = |arguments: &[&str]| self.0.call(arguments).map(drop);
        match change {
            EtcdNodeChange::SaveSnapshot => call(&["save_snapshot"]),
            EtcdNodeChange::PrepareRestore { copy, cluster_token, revision_bump } => {
                call(&["prepare_restore", copy.file_name(), cluster_token, &revision_bump.to_string()])
            }
            EtcdNodeChange::DiscardPreparedRestore => call(&["discard_prepared_restore"]),
            EtcdNodeChange::StopControlPlane => call(&["stop_control_plane"]),
            EtcdNodeChange::MoveDataAside { directory_name } => call(&["move_data_aside", directory_name]),
            EtcdNodeChange::StartRestoredEtcd => call(&["start_restored_etcd"]),
            EtcdNodeChange::StartJoiningEtcd { initial_cluster } => call(&["start_joining_etcd", initial_cluster]),
            EtcdNodeChange::StartControlPlane => call(&["start_control_plane"]),
            EtcdNodeChange::AddLearner { name, peer_url } => {
                call(&["local_etcdctl", "member", "add", name, "--learner", "--peer-urls", peer_url])
            }
            EtcdNodeChange::PromoteMember(id) => call(&["local_etcdctl", "member", "promote", &format!("{id:x}")]),
            EtcdNodeChange::RemoveMember(id) => call(&["local_etcdctl", "member", "remove", &format!("{id:x}")]),
            EtcdNodeChange::DisarmAlarms => call(&["local_etcdctl", "alarm", "disarm"]),
        }
    }

    /// Writes [`DatabaseCopy::Uploaded`].
    pub fn upload(&self, file: &Path, sha256: &str) -> Result<()> {
        let arguments = ["write_file", DatabaseCopy::Uploaded.file_name()];
        let mut input = File::open(file)?.take(MAX_SNAPSHOT_BYTES);
        self.0.call_with_streams(&arguments, &mut input, &mut io::sink(), MAX_SNAPSHOT_BYTES)?;
        self.verify_checksum(DatabaseCopy::Uploaded, sha256)
    }

    /// Saves [`DatabaseCopy::FromLocalMember`]. The file appears only after it is verified and synced.
    pub fn download(&self, file: &Path) -> Result<()> {
        remove_if_present(&partial_path(file))?;
        let mut output = PartialFile::new(file)?;
        let arguments = ["read_file", DatabaseCopy::FromLocalMember.file_name()];
        self.0.call_with_streams(&arguments, &mut io::empty(), &mut output.file, MAX_SNAPSHOT_BYTES)?;
        self.verify_checksum(DatabaseCopy::FromLocalMember, &sha256_of(&output.file)?)?;
        Ok(output.persist()?)
    }

    pub fn verify_checksum(&self, copy: DatabaseCopy, sha256: &str) -> Result<()> {
        let output = self.0.call(&["checksum", copy.file_name()])?;
        if value_for_key(&output, "sha256") != Some(sha256) {
            return Err(NodeScriptError::ChecksumMismatch);
        }
        Ok(())
    }
}
