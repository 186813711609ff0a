//! Turns the value of `--snapshot` into a checked, unencrypted file on this host, and says whose snapshot it is.

use std::fs::File;
use std::path::{Path, PathBuf};

use defib_backups::bucket::{BackupBucket, BucketError};
use defib_backups::database::{self, DatabaseContent, DatabaseError};
use defib_backups::directory::BackupDirectory;
use defib_backups::encryption::{Identity, is_encrypted};
use defib_backups::names::{FileKind, parse_file_name};
use defib_backups::partial_file::PartialFile;
use defib_config::ClusterConfig;
use defib_engine::etcd_copies::History;
use defib_engine::observation::ClusterUid;
use defib_journal::JournalReader;
use tokio::runtime::Runtime;

use super::plan_store::PlanStore;
use super::refusal::Refusal;
use super::survey::Survey;
use crate::guided_recovery::{RecoveryError, Result};

/// Stands for the last good backup.
const LATEST: &str = "latest";

pub(crate) struct OpenedSnapshot {
    /// The name of a backup, or the path that the operator gave.
    pub(crate) name: PathBuf,
    pub(crate) file: PathBuf,
    pub(crate) content: DatabaseContent,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SnapshotOrigin {
    ThisCluster,
    OtherCluster,
    Unknown,
}

/// Returns whether the value is a file, or may name one of the cluster's backups.
pub(crate) fn may_exist(value: &Path, cluster: &ClusterConfig) -> bool {
    let is_backup = |name| name == LATEST || parse_file_name(&cluster.name, name).is_some();
    value.is_file() || cluster.snapshot_schedule.is_some() && value.to_str().is_some_and(is_backup)
}

pub(crate) struct SnapshotFetcher<'a> {
    pub(crate) cluster: &'a ClusterConfig,
    pub(crate) store: &'a PlanStore,
    pub(crate) identity_file: Option<&'a Path>,
    pub(crate) runtime: &'a Runtime,
}

impl SnapshotFetcher<'_> {
    pub(crate) fn open(&self, value: &Path) -> Result<OpenedSnapshot> {
        let identity = self.identity_file.map(Identity::read).transpose()?;
        let (name, mut file) = match &self.cluster.snapshot_schedule {
            Some(schedule) if !value.is_file() => {
                self.fetch_backup(&value.to_string_lossy(), &BackupDirectory::new(&self.cluster.name, schedule))?
            }
            _ => (value.to_owned(), value.to_owned()),
        };
        let input = File::open(&file).map_err(RecoveryError::for_file(&file))?;
        if is_encrypted(&input) {
            let identity = identity.ok_or_else(|| Refusal::Encrypted(name.clone()))?;
            file = self.store.temporary_file("snapshot");
            let output = PartialFile::recreate(&file).map_err(RecoveryError::for_file(&file))?;
            identity.decrypt(&input, &output.file)?;
            output.persist().map_err(RecoveryError::for_file(&file))?;
        }
        let content =
            inspect_file(&file)?.map_err(|error| Refusal::DamagedSnapshot(name.clone(), error.to_string()))?;
        Ok(OpenedSnapshot { name, file, content })
    }

    /// Prefers the directory to the bucket. Returns the backup's name and its file on this host.
    fn fetch_backup(&self, value: &str, directory: &BackupDirectory) -> Result<(PathBuf, PathBuf)> {
        let bucket = || directory.schedule.bucket.as_ref().map(|config| BackupBucket::new(&directory.cluster, config));
        let name = match value {
            LATEST => {
                let local = directory.last_good().map_err(RecoveryError::for_file(&directory.schedule.dir))?;
                let remote = bucket().map(|bucket| self.runtime.block_on(async { bucket?.last_good().await }));
                let remote = match remote.transpose() {
                    // The plan shows the backup's age, and the outage may have taken the bucket with it.
                    Err(_) if local.is_some() => None,
                    remote => remote?.flatten(),
                };
                local.into_iter().chain(remote).map(|backup| backup.file).max().ok_or(Refusal::NoGoodBackup)?
            }
            name => name.to_owned(),
        };
        let local_file = directory.schedule.dir.join(&name);
        if local_file.is_file() {
            return Ok((name.into(), local_file));
        }
        let kind = parse_file_name(&directory.cluster, &name).map(|(_, kind)| kind);
        if kind == Some(FileKind::EncryptedSnapshot) && self.identity_file.is_none() {
            return Err(Refusal::Encrypted(name.into()).into());
        }
        let bucket = bucket().ok_or_else(|| Refusal::NoSuchBackup(name.clone()))??;
        let file = self.store.temporary_file("download");
        let output = PartialFile::recreate(&file).map_err(RecoveryError::for_file(&file))?;
        match self.runtime.block_on(bucket.download(&name, &output.file)) {
            Err(BucketError::NoSuchBackup) => return Err(Refusal::NoSuchBackup(name).into()),
            result => result?,
        }
        output.persist().map_err(RecoveryError::for_file(&file))?;
        Ok((name.into(), file))
    }
}

/// The inner error is about the file's content, and the outer one about this host.
pub(crate) fn inspect_file(file: &Path) -> Result<std::result::Result<DatabaseContent, DatabaseError>> {
    match File::open(file).map_err(DatabaseError::Io).and_then(|input| database::inspect(&input)) {
        Err(DatabaseError::Io(error)) => Err(RecoveryError::LocalFile(file.to_owned(), error)),
        result => Ok(result),
    }
}

/// Returns the identity that a daemon on this host has seen, in its journal or in its last good backup.
pub(crate) fn remembered_uid(cluster: &ClusterConfig, journal_dir: &Path) -> ClusterUid {
    let in_journal = JournalReader::open(journal_dir).and_then(|journal| journal.etcd_data_version(&cluster.name));
    let in_journal = in_journal.ok().flatten().map(|version| version.cluster_uid).filter(|uid| uid.is_known());
    let in_backup = || {
        let directory = BackupDirectory::new(&cluster.name, cluster.snapshot_schedule.as_ref()?);
        Some(directory.last_good().ok()??.record?.cluster_uid())
    };
    in_journal.or_else(in_backup).unwrap_or_default()
}

impl SnapshotOrigin {
    /// What defib remembers outranks the nodes, which may have started a new cluster.
    pub(crate) fn of(snapshot: &DatabaseContent, remembered: ClusterUid, survey: &Survey) -> SnapshotOrigin {
        let comparison = survey.compare_copies();
        let has_started_empty = |history: &History| {
            history.has_single_member && survey.node_count() > 1 && history.version.revision < snapshot.revision
        };
        let on_nodes = comparison.histories().filter(|history| !has_started_empty(history));
        let mut known =
            Vec::from_iter(on_nodes.map(|history| history.version.cluster_uid).filter(|uid| uid.is_known()));
        if remembered.is_known() {
            known = vec![remembered];
        }
        if known.contains(&snapshot.cluster_uid) {
            SnapshotOrigin::ThisCluster
        } else if known.iter().any(|uid| uid.conflicts_with(snapshot.cluster_uid)) {
            SnapshotOrigin::OtherCluster
        } else {
            SnapshotOrigin::Unknown
        }
    }
}
