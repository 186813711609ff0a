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

use defib_config::BucketConfig;
use defib_engine::time::UnixMs;
use defib_system::input_file::read_with_size_limit;
use defib_system::private_files;

use crate::directory::BackupDirectory;
use crate::names::{FileIndex, FileKind, file_name};
use crate::partial_file::remove_if_present;
use crate::record::{Backup, BackupRecord, MAX_RECORD_BYTES};
use crate::run_blocking;
pub use crate::s3::BucketError;
use crate::s3::{PART_BYTES, Payload, S3Client};

/// Each record costs a request, so no more are read for one listing, or for one round of retention.
pub const MAX_RECORDS_READ: usize = 100;
/// A failed part or range is sent again, so that a short interruption does not restart a transfer of gigabytes.
const ATTEMPTS_PER_PART: usize = 3;

type Result<T> = std::result::Result<T, BucketError>;

pub struct BackupBucket {
    cluster: String,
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
    pub fn new(cluster: &str, config: &BucketConfig) -> Result<BackupBucket> {
        let client = S3Client::new(config)?;
        Ok(BackupBucket { cluster: cluster.to_owned(), client, retention_count: config.retention_count })
    }

    /// Returns the newest [`MAX_RECORDS_READ`] backups, newest first. The list ends early with the first that
    /// `is_last`.
    pub async fn backups(&self, is_last: fn(&Backup) -> bool) -> Result<Vec<Backup>> {
        let listing = self.list().await?;
        let mut backups = Vec::new();
        for (taken_at, kind) in Vec::from_iter(listing.index.snapshots().take(MAX_RECORDS_READ)) {
            let file = file_name(&self.cluster, taken_at, kind);
            let record = self.read_record(&listing, taken_at).await?;
            let record = record.filter(|record| record.file == file && listing.has_snapshot_of(record));
            backups.push(Backup { taken_at, file, record });
            if backups.last().is_some_and(is_last) {
                break;
            }
        }
        Ok(backups)
    }

    pub async fn last_good(&self) -> Result<Option<Backup>> {
        Ok(self.backups(Backup::is_good).await?.pop().filter(Backup::is_good))
    }

    /// Blocks while it writes.
    pub async fn download(&self, name: &str, mut output: &File) -> Result<()> {
        let size = self.list().await?.sizes.get(name).copied().ok_or(BucketError::NoSuchBackup)?;
        for range in parts(size) {
            output.write_all(&with_retries(|| self.client.get(name, range.clone())).await?)?;
        }
        Ok(())
    }

    /// Uploads the directory's last good backup and its newest, unless the bucket has them, and applies the retention.
    pub async fn update_from(&self, directory: &Arc<BackupDirectory>) -> Result<()> {
        let local = Arc::clone(directory);
        let (last_good, newest) =
            run_blocking(move || io::Result::Ok((local.last_good()?, local.backups()?.next()))).await?;
        let mut listing = self.list().await?;
        for backup in last_good.iter().chain(&newest) {
            // A snapshot from before `encrypt-to` was set stays on this host.
            let may_leave =
                |record: &&BackupRecord| directory.schedule.recipients.is_none() || !record.recipients.is_empty();
            if let Some(record) = backup.record.as_ref().filter(may_leave)
                && !listing.has_snapshot_of(record)
            {
                self.upload(&directory.schedule.dir, backup.taken_at, record).await?;
                listing = self.list().await?;
                if !listing.has_snapshot_of(record) {
                    return Err(BucketError::InvalidResponse);
                }
            }
        }
        match last_good.and_then(|backup| backup.record) {
            Some(last_good) if listing.has_snapshot_of(&last_good) => self.prune(&listing, &last_good).await,
            _ => Ok(()),
        }
    }

    async fn upload(&self, dir: &Path, taken_at: UnixMs, record: &BackupRecord) -> Result<()> {
        // The service keeps the parts of an unfinished upload, and charges for them, until it is aborted by its ID.
        let unfinished_file = dir.join(format!(".{}.upload", self.cluster));
        self.abort_unfinished_upload(&unfinished_file).await?;
        let path = dir.join(&record.file);
        let file = Arc::new(run_blocking(move || File::open(path)).await?);
        let record_name = file_name(&self.cluster, taken_at, FileKind::Record);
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

    async fn prune(&self, listing: &Listing, last_good: &BackupRecord) -> Result<()> {
        let oldest_kept = self.retention_count.and_then(|count| listing.index.snapshots().nth(count.checked_sub(1)?));
        let Some((oldest_kept, _)) = oldest_kept else { return Ok(()) };
        let expired = listing.index.0.range(..oldest_kept).rev().map(|(taken_at, _)| *taken_at);
        for taken_at in Vec::from_iter(expired.take(MAX_RECORDS_READ)) {
            let Some(record) = self.read_record(listing, taken_at).await? else { continue };
            // An earlier cluster of the same name may have left its only backups here.
            let is_this_cluster = record.cluster_uid() == last_good.cluster_uid() || record.counts.namespaces == 0;
            let was_replaced = listing.sizes.contains_key(&record.file) && !listing.has_snapshot_of(&record);
            if is_this_cluster && !was_replaced && record.file != last_good.file {
                self.client.delete(&record.file).await?;
                self.client.delete(&file_name(&self.cluster, taken_at, FileKind::Record)).await?;
            }
        }
        Ok(())
    }

    async fn list(&self) -> Result<Listing> {
        let mut listing = Listing::default();
        let add = |name: &str, size| {
            if listing.index.add(&self.cluster, name) {
                listing.sizes.insert(name.to_owned(), size);
            }
        };
        self.client.list(&format!("{}-", self.cluster), add).await?;
        Ok(listing)
    }

    async fn read_record(&self, listing: &Listing, taken_at: UnixMs) -> Result<Option<BackupRecord>> {
        let name = file_name(&self.cluster, taken_at, FileKind::Record);
        let Some(size @ 1..=MAX_RECORD_BYTES) = listing.sizes.get(&name).copied() else { return Ok(None) };
        Ok(BackupRecord::parse(&self.client.get(&name, 0..size).await?, &self.cluster, taken_at))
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
