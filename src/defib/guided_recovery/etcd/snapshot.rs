//! Turns the value of `--snapshot` into a checked, unencrypted file on this host, and says whose snapshot it is.

use std::fs::File;
use std::path::{Path, PathBuf};

use defib_backups::bucket::{BackupBucket, BucketError, SHORT_TIMEOUT};
use defib_backups::checksum::sha256_of;
use defib_backups::database::{self, DatabaseContent, DatabaseError};
use defib_backups::directory::BackupDirectory;
use defib_backups::encryption::DecryptError;
use defib_backups::inventory::{Backup, Inventory};
use defib_backups::names::BackupId;
use defib_backups::partial_file::PartialFile;
use defib_backups::unpack::{self, UnpackError};
use defib_config::ClusterConfig;
use defib_engine::etcd_copies::History;
use defib_engine::observation::ClusterUid;
use defib_engine::reviewed_versions::ReviewedProgram;
use defib_engine::time::UnixMs;
use tokio::runtime::Runtime;

use super::plan_store::PlanStore;
use super::refusal::{Refusal, Refused, check_version};
use super::survey::Survey;
use crate::guided_recovery::{RecoveryError, Result};

/// Stands for the last good backup.
const LATEST: &str = "latest";
/// `latest` tries no more backups, because each may be a long download.
const MAX_BACKUPS_TRIED: usize = 5;

pub(crate) struct OpenedSnapshot {
    /// The name of a backup, or the path that the operator gave.
    pub(crate) name: PathBuf,
    pub(crate) file: PathBuf,
    pub(crate) sha256: String,
    pub(crate) content: DatabaseContent,
}

impl OpenedSnapshot {
    /// Only the name of a backup says that. A file's own times change when it is copied.
    pub(crate) fn taken_at(&self) -> Option<UnixMs> {
        BackupId::parse(self.name.file_name()?.to_str()?).map(|(id, _)| id.taken_at)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SnapshotOrigin {
    ThisCluster,
    OtherCluster,
    Unknown,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BackupLocation {
    Directory,
    Bucket,
}

/// Why the restore may not use the newest backup.
pub(crate) enum Fallback<'a> {
    BucketUnreadable(&'a BucketError),
    CopyUnusable { name: &'a str, place: BackupLocation, error: &'a RecoveryError },
}

/// Returns whether the value is a file, or may name one of the cluster's backups.
pub(crate) fn may_exist(value: &Path, cluster: &ClusterConfig) -> bool {
    let is_backup = |name| name == LATEST || BackupId::parse(name).is_some() && !name.contains('/');
    value.is_file() || cluster.snapshot_schedule.is_some() && value.to_str().is_some_and(is_backup)
}

pub(crate) struct SnapshotFetcher<'a> {
    /// `None` if the cluster has no scheduled backups.
    pub(crate) directory: Option<&'a BackupDirectory>,
    /// The identities that this cluster may have.
    pub(crate) cluster_uids: &'a [ClusterUid],
    pub(crate) store: &'a PlanStore,
    pub(crate) identity_file: Option<&'a Path>,
    pub(crate) runtime: &'a Runtime,
    pub(crate) now: UnixMs,
    pub(crate) on_fallback: fn(Fallback<'_>),
}

impl SnapshotFetcher<'_> {
    pub(crate) fn open(&self, value: &Path) -> Result<OpenedSnapshot> {
        let Some(directory) = self.directory.filter(|_| !value.is_file()) else { return self.open_file(value, value) };
        let local = directory.inventory(self.now).map_err(RecoveryError::for_file(&directory.schedule.dir))?.backups;
        let name = value.to_string_lossy();
        if name != LATEST {
            let backup = local.iter().find(|backup| backup.file == name);
            return self
                .open_backup(directory, &name, backup)?
                .ok_or_else(|| Refusal::NoSuchBackup(name.into()).into());
        }
        let has_local = local.iter().any(|backup| backup.has_passed_checks() && !backup.is_damaged);
        let remote = match self.list_bucket(directory, has_local) {
            // The plan shows the backup's age, and the outage may have taken the bucket with it.
            Err(error) if has_local => {
                (self.on_fallback)(Fallback::BucketUnreadable(&error));
                Vec::new()
            }
            remote => remote?,
        };
        for backup in choose_latest(local, remote, self.cluster_uids, self.now)? {
            if let Some(snapshot) = self.open_backup(directory, &backup.file, Some(&backup))? {
                return Ok(snapshot);
            }
        }
        Err(Refusal::NoGoodBackup.into())
    }

    fn list_bucket(
        &self,
        directory: &BackupDirectory,
        is_optional: bool,
    ) -> std::result::Result<Vec<Backup>, BucketError> {
        let Some(config) = &directory.schedule.bucket else { return Ok(Vec::new()) };
        let bucket = BackupBucket::new(directory.names(), config)?;
        let bucket = if is_optional { bucket.with_timeout(SHORT_TIMEOUT) } else { bucket };
        let is_candidate = |backup: &&Backup| {
            backup.has_passed_checks()
                && !backup.is_dated_after(self.now)
                && self.cluster_uids.contains(&backup.cluster_uid())
        };
        self.runtime.block_on(bucket.backups(|read| read.iter().filter(is_candidate).count() == MAX_BACKUPS_TRIED))
    }

    /// Tries the directory, and then the bucket. Returns `None` if neither has an intact copy.
    fn open_backup(
        &self,
        directory: &BackupDirectory,
        name: &str,
        backup: Option<&Backup>,
    ) -> Result<Option<OpenedSnapshot>> {
        let record = backup.and_then(|backup| backup.record.as_ref());
        let open = |file: PathBuf| {
            let input = File::open(&file).map_err(RecoveryError::for_file(&file))?;
            if record.is_some_and(|record| !record.matches(&input)) {
                return Err(Refusal::DamagedSnapshot(name.into(), "it differs from its record".to_owned()).into());
            }
            self.open_file(name.as_ref(), &file)
        };
        for place in [BackupLocation::Directory, BackupLocation::Bucket] {
            let file = match place {
                BackupLocation::Directory => Ok(Some(directory.schedule.dir.join(name)).filter(|file| file.is_file())),
                BackupLocation::Bucket => self.download(directory, name),
            };
            match file.and_then(|file| file.map(open).transpose()) {
                Ok(None) => {}
                Err(error) if is_fault_of_copy(&error) => {
                    (self.on_fallback)(Fallback::CopyUnusable { name, place, error: &error })
                }
                result => return result,
            }
        }
        Ok(None)
    }

    fn download(&self, directory: &BackupDirectory, name: &str) -> Result<Option<PathBuf>> {
        let Some(config) = &directory.schedule.bucket else { return Ok(None) };
        let file = self.store.temporary_file("download");
        let output = PartialFile::recreate(&file).map_err(RecoveryError::for_file(&file))?;
        match self.runtime.block_on(BackupBucket::new(directory.names(), config)?.download(name, &output.file)) {
            Err(BucketError::NoSuchBackup) => return Ok(None),
            result => result?,
        }
        output.persist().map_err(RecoveryError::for_file(&file))?;
        Ok(Some(file))
    }

    fn open_file(&self, name: &Path, stored: &Path) -> Result<OpenedSnapshot> {
        let input = File::open(stored).map_err(RecoveryError::for_file(stored))?;
        let mut file = stored.to_owned();
        if unpack::is_packed(&input).map_err(RecoveryError::for_file(stored))? {
            file = self.store.temporary_file("snapshot");
            let output = PartialFile::recreate(&file).map_err(RecoveryError::for_file(&file))?;
            unpack::unpack(&input, self.identity_file, &output.file).map_err(|source| match source {
                UnpackError::Write(error) => RecoveryError::LocalFile(file.clone(), error),
                source => RecoveryError::Unpack { name: name.to_owned(), file: stored.to_owned(), source },
            })?;
            output.persist().map_err(RecoveryError::for_file(&file))?;
        }
        let sha256 = checksum_of(&file)?;
        let content =
            inspect_file(&file)?.map_err(|error| Refusal::DamagedSnapshot(name.to_owned(), error.to_string()))?;
        let version = content.cluster_version.as_deref().unwrap_or_default();
        check_version(ReviewedProgram::Etcd, version, &name.to_string_lossy())?;
        Ok(OpenedSnapshot { name: name.to_owned(), file, sha256, content })
    }
}

/// Whether another copy may work. A missing key or a full disk would only lead to an older backup.
fn is_fault_of_copy(error: &RecoveryError) -> bool {
    matches!(
        error,
        RecoveryError::EtcdRefused(Refused { reason: Refusal::DamagedSnapshot(..), .. })
            | RecoveryError::Unpack {
                source: UnpackError::Damaged(_) | UnpackError::Decrypt(DecryptError::Damaged(_), _),
                ..
            }
            | RecoveryError::Bucket(_)
    )
}

/// Returns the good backups of this cluster, best first. If it has none, those of a single other cluster are offered.
fn choose_latest(
    local: Vec<Backup>,
    remote: Vec<Backup>,
    uids: &[ClusterUid],
    now: UnixMs,
) -> std::result::Result<Vec<Backup>, Refusal> {
    let is_local = |backup: &Backup| local.iter().any(|known| known.file == backup.file && known.record.is_some());
    let only_remote = Vec::from_iter(remote.into_iter().filter(|backup| !is_local(backup)));
    let mut good = Inventory::new([local, only_remote].concat(), ClusterUid::Unknown, now).backups;
    good.retain(Backup::has_passed_checks);
    let is_own = |backup: &Backup| uids.contains(&backup.cluster_uid());
    if good.iter().any(is_own) {
        good.retain(is_own);
    } else if good.windows(2).any(|pair| pair[0].cluster_uid().conflicts_with(pair[1].cluster_uid())) {
        return Err(Refusal::BackupsOfSeveralClusters);
    }
    good.truncate(MAX_BACKUPS_TRIED);
    Ok(good)
}

pub(crate) fn checksum_of(file: &Path) -> Result<String> {
    File::open(file).and_then(|input| sha256_of(&input)).map_err(RecoveryError::for_file(file))
}

/// The inner error is about the file's content, and the outer one about this host.
pub(crate) fn inspect_file(file: &Path) -> Result<std::result::Result<DatabaseContent, DatabaseError>> {
    match File::open(file).map_err(DatabaseError::Io).and_then(|input| database::inspect(&input)) {
        Err(DatabaseError::Io(error)) => Err(RecoveryError::LocalFile(file.to_owned(), error)),
        result => Ok(result),
    }
}

/// Returns the identities that the cluster may have. What defib remembers outranks the nodes, which may have started a
/// new cluster. So may a single member below `snapshot_revision`.
pub(crate) fn possible_uids(remembered: ClusterUid, survey: &Survey, snapshot_revision: u64) -> Vec<ClusterUid> {
    if remembered.is_known() {
        return vec![remembered];
    }
    let has_started_empty = |history: &History| {
        history.has_single_member && survey.node_count() > 1 && history.version.revision < snapshot_revision
    };
    let comparison = survey.compare_copies();
    let on_nodes = comparison.histories().filter(|history| !has_started_empty(history));
    on_nodes.map(|history| history.version.cluster_uid).filter(|uid| uid.is_known()).collect()
}

impl SnapshotOrigin {
    pub(crate) fn of(snapshot: &DatabaseContent, remembered: ClusterUid, survey: &Survey) -> SnapshotOrigin {
        let known = possible_uids(remembered, survey, snapshot.revision);
        if known.contains(&snapshot.cluster_uid) {
            SnapshotOrigin::ThisCluster
        } else if known.iter().any(|uid| uid.conflicts_with(snapshot.cluster_uid)) {
            SnapshotOrigin::OtherCluster
        } else {
            SnapshotOrigin::Unknown
        }
    }
}
