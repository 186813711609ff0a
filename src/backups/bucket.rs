//! The backups of one cluster in an S3-compatible bucket.
//!
//! As in the directory, the record is written first and deleted last. Retention deletes only what a record proves to
//! be defib's backup of this very cluster, and only once the bucket has the last good backup.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Write};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use defib_config::BucketConfig;
use defib_engine::observation::ClusterUid;
use defib_engine::time::UnixMs;
use defib_system::input_file::read_with_size_limit;
use defib_system::private_files;

use crate::directory::BackupDirectory;
use crate::inventory::{Backup, Inventory};
use crate::names::{BackupId, ClusterNames, FileIndex, FileKind};
use crate::partial_file::remove_if_present;
use crate::record::{BackupRecord, MAX_RECORD_BYTES};
use crate::run_blocking;
pub use crate::s3::BucketError;
use crate::s3::{PART_BYTES, Payload, S3Client};

/// Each record costs a request, so no more are read for a person who waits.
pub const MAX_RECORDS_READ: usize = 100;
/// The same for one round of retention: several clusters of one name, each with the largest `keep`.
const MAX_RECORDS_FOR_RETENTION: usize = 5_000;
/// How long a listing or a record may take while a person waits.
pub const SHORT_TIMEOUT: Duration = Duration::from_secs(10);
/// A failed part or range is sent again, so that a short interruption does not restart a transfer of gigabytes.
const ATTEMPTS_PER_PART: usize = 3;

type Result<T> = std::result::Result<T, BucketError>;

pub struct BackupBucket {
    names: ClusterNames,
    client: S3Client,
    retention_count: Option<usize>,
}

#[derive(Default)]
struct Listing {
    index: FileIndex,
    sizes: BTreeMap<String, u64>,
}

impl Listing {
    fn has_snapshot_of(&self, record: &BackupRecord) -> bool {
        self.sizes.get(&record.file) == Some(&record.size_bytes)
    }
}

impl BackupBucket {
    /// Reads the secret key and the CAs, and sends no request.
    pub fn new(names: ClusterNames, config: &BucketConfig) -> Result<BackupBucket> {
        Ok(BackupBucket { names, client: S3Client::new(config)?, retention_count: config.retention_count })
    }

    /// Gives up on each request of [`Self::backups`] after this time.
    pub fn with_timeout(mut self, timeout: Duration) -> BackupBucket {
        self.client.timeout = timeout;
        self
    }

    /// Returns the newest [`MAX_RECORDS_READ`] backups, newest first, or fewer as soon as they are `enough`.
    pub async fn backups(&self, enough: impl Fn(&[Backup]) -> bool) -> Result<Vec<Backup>> {
        self.read_backups(&self.list().await?, |read| read.len() == MAX_RECORDS_READ || enough(read)).await
    }

    async fn read_backups(&self, listing: &Listing, enough: impl Fn(&[Backup]) -> bool) -> Result<Vec<Backup>> {
        let mut backups = Vec::new();
        for (id, kind) in Vec::from_iter(listing.index.snapshots()) {
            let file = id.file_name(kind);
            let record = self.read_record(listing, id).await?.filter(|record| record.file == file);
            let is_damaged = record.as_ref().is_some_and(|record| !listing.has_snapshot_of(record));
            backups.push(Backup { id: id.clone(), file, record, is_damaged });
            if enough(&backups) {
                break;
            }
        }
        Ok(backups)
    }

    /// Blocks while it writes.
    pub async fn download(&self, name: &str, mut output: &File) -> Result<()> {
        let size = self.list().await?.sizes.get(name).copied().ok_or(BucketError::NoSuchBackup)?;
        for range in parts(size) {
            output.write_all(&with_retries(|| self.client.get(name, range.clone())).await?)?;
        }
        Ok(())
    }

    /// Uploads the directory's backups that the bucket lacks and would keep, and applies the retention. Returns whether
    /// it has seen backups of another cluster with the same name.
    pub async fn update_from(&self, directory: &Arc<BackupDirectory>, now: UnixMs) -> Result<bool> {
        let local = Arc::clone(directory);
        let inventory = run_blocking(move || local.verify_last_good(now).and_then(|()| local.inventory(now))).await?;
        let mut listing = self.list().await?;
        let newest = inventory.counted().take(self.retention_count.unwrap_or(usize::MAX));
        for backup in Vec::from_iter(inventory.last_good().into_iter().chain(newest)) {
            let Some(record) = &backup.record else { continue };
            let may_leave = !record.recipients.is_empty() || directory.schedule.uploads_unencrypted();
            if !may_leave || listing.has_snapshot_of(record) || !is_intact(directory, backup).await? {
                continue;
            }
            // Another cluster of this name may have taken a backup in the same second.
            let stored = self.read_record(&listing, &backup.id).await?;
            if stored.is_some_and(|stored| stored.cluster_uid().conflicts_with(record.cluster_uid())) {
                continue;
            }
            self.upload(&directory.schedule.dir, &backup.id, record).await?;
            listing = self.list().await?;
            if !listing.has_snapshot_of(record) {
                return Err(BucketError::InvalidResponse);
            }
        }
        match inventory.last_good().and_then(|backup| backup.record.as_ref()) {
            Some(last_good) if listing.has_snapshot_of(last_good) => self.prune(&listing, last_good, now).await,
            _ => Ok(false),
        }
    }

    async fn upload(&self, dir: &Path, backup: &BackupId, record: &BackupRecord) -> Result<()> {
        // The service keeps the parts of an unfinished upload, and charges for them, until it is aborted by its ID.
        let unfinished_file = dir.join(format!(".{}.upload", self.names.current));
        self.abort_unfinished_upload(&unfinished_file).await?;
        let path = dir.join(&record.file);
        let file = Arc::new(run_blocking(move || File::open(path)).await?);
        let record_name = backup.file_name(FileKind::Record);
        self.client.put(&record_name, Payload::new(record.to_json()?.into())).await?;
        let id = self.client.create_upload(&record.file).await?;
        let path = unfinished_file.clone();
        let note = format!("{} {id}", record.file);
        // A full disk must not keep a backup from leaving this host.
        let _ = run_blocking(move || private_files::write_atomic(&path, &note)).await;
        let mut etags = Vec::new();
        for (range, number) in parts(record.size_bytes).zip(1..=u16::MAX) {
            let file = Arc::clone(&file);
            let payload = run_blocking(move || {
                let mut bytes = vec![0; (range.end - range.start) as usize];
                file.read_exact_at(&mut bytes, range.start).map(|()| Payload::new(bytes))
            });
            let payload = payload.await?;
            etags.push(with_retries(|| self.client.upload_part(&record.file, &id, number, payload.clone())).await?);
        }
        self.client.complete_upload(&record.file, &id, &etags).await?;
        Ok(run_blocking(move || remove_if_present(&unfinished_file)).await?)
    }

    async fn abort_unfinished_upload(&self, file: &Path) -> Result<()> {
        let file = file.to_owned();
        let note = run_blocking(move || read_with_size_limit(&file, MAX_RECORD_BYTES)).await.unwrap_or_default();
        let note = String::from_utf8_lossy(&note);
        let Some((name, id)) = note.split_once(' ') else { return Ok(()) };
        match self.client.abort_upload(name, id).await {
            // The upload is gone, or this key may not abort it.
            Err(BucketError::Status { status: 400..500, .. }) => Ok(()),
            result => result,
        }
    }

    /// Returns whether the bucket has backups of another cluster.
    async fn prune(&self, listing: &Listing, last_good: &BackupRecord, now: UnixMs) -> Result<bool> {
        let Some(keep) = self.retention_count.filter(|keep| listing.index.0.len() > *keep) else { return Ok(false) };
        let uid = last_good.cluster_uid();
        let backups = self.read_backups(listing, |read| read.len() == MAX_RECORDS_FOR_RETENTION).await?;
        let inventory = Inventory::new(backups, uid, now);
        // The bucket's record of a backup does not show that it was accepted later.
        for backup in Vec::from_iter(inventory.expired(uid, keep).filter(|backup| backup.file != last_good.file)) {
            self.client.delete(&backup.file).await?;
            self.client.delete(&backup.id.file_name(FileKind::Record)).await?;
        }
        self.delete_records_without_snapshot(listing, uid).await?;
        Ok(inventory.backups.iter().any(|backup| backup.cluster_uid().conflicts_with(uid)))
    }

    /// An upload or a deletion that was interrupted leaves these.
    async fn delete_records_without_snapshot(&self, listing: &Listing, uid: ClusterUid) -> Result<()> {
        let ids = listing.index.0.iter().filter(|(_, kinds)| *kinds == &[FileKind::Record]).map(|(id, _)| id);
        for id in Vec::from_iter(ids.take(MAX_RECORDS_READ)) {
            if self.read_record(listing, id).await?.is_some_and(|record| record.cluster_uid() == uid) {
                self.client.delete(&id.file_name(FileKind::Record)).await?;
            }
        }
        Ok(())
    }

    async fn list(&self) -> Result<Listing> {
        let mut listing = Listing::default();
        for cluster in self.names.all() {
            let add = |name: &str, size| {
                if !listing.sizes.contains_key(name) && listing.index.add(&self.names, name) {
                    listing.sizes.insert(name.to_owned(), size);
                }
            };
            self.client.list(&format!("{cluster}-"), add).await?;
        }
        Ok(listing)
    }

    async fn read_record(&self, listing: &Listing, id: &BackupId) -> Result<Option<BackupRecord>> {
        let name = id.file_name(FileKind::Record);
        let Some(size @ 1..=MAX_RECORD_BYTES) = listing.sizes.get(&name).copied() else { return Ok(None) };
        Ok(BackupRecord::parse(&self.client.get(&name, 0..size).await?, id))
    }
}

/// Reads the file now. One that the retention has deleted in the meantime is not intact.
async fn is_intact(directory: &Arc<BackupDirectory>, backup: &Backup) -> io::Result<bool> {
    let directory = Arc::clone(directory);
    let backup = backup.clone();
    match run_blocking(move || directory.verify(&backup, Duration::ZERO)).await {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        result => result,
    }
}

fn parts(size: u64) -> impl Iterator<Item = Range<u64>> {
    (0..size.div_ceil(PART_BYTES)).map(move |index| index * PART_BYTES..size.min((index + 1) * PART_BYTES))
}

async fn with_retries<T, F: Future<Output = Result<T>>>(attempt: impl Fn() -> F) -> Result<T> {
    for _ in 1..ATTEMPTS_PER_PART {
        if let Ok(value) = attempt().await {
            return Ok(value);
        }
    }
    attempt().await
}
