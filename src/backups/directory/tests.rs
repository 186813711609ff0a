//! Verdicts, retention and encryption, in a real directory.

use std::io::Write;
use std::path::Path;
use std::time::Duration;

use age::secrecy::ExposeSecret;
use defib_config::AgeRecipients;

use super::*;
use crate::encryption::{DecryptError, Identity};
use crate::testing::{TestDatabase, temp_file_with};

fn directory(dir: &Path, recipients: Option<AgeRecipients>) -> BackupDirectory {
    let interval = Duration::from_secs(3_600);
    let dir = dir.to_owned();
    let schedule =
        SnapshotSchedule { interval, retention_count: 2, dir, recipients, bucket: None, talos_credential: None };
    BackupDirectory::new("prod", &schedule)
}

fn at(hour: i64) -> UnixMs {
    UnixMs(1_795_492_761_000 + hour * 3_600_000)
}

fn store(directory: &BackupDirectory, hour: i64, snapshot: &[u8]) -> Result<BackupVerdict, DatabaseError> {
    let mut pending = directory.begin_backup(at(hour))?;
    pending.snapshot.file.write_all(snapshot)?;
    let last_good = directory.last_good()?.and_then(|backup| backup.record);
    let record = directory.finish_backup(pending, "cp2", last_good.as_ref())?;
    directory.prune()?;
    Ok(record.verdict)
}

fn cluster(uid: u16, secrets: usize) -> Vec<u8> {
    TestDatabase::with_secrets(uid, secrets).snapshot()
}

fn empty_cluster() -> Vec<u8> {
    let mut database = TestDatabase::default();
    database.put("compact_rev_key", b"1");
    database.snapshot()
}

fn times(directory: &BackupDirectory) -> Vec<UnixMs> {
    directory.backups().unwrap().map(|backup| backup.taken_at).collect()
}

fn file_count(dir: &Path) -> usize {
    std::fs::read_dir(dir).unwrap().count()
}

#[test]
fn last_good_backup_outlives_suspect_ones_until_one_is_accepted() {
    let dir = tempfile::tempdir().unwrap();
    let backups = directory(dir.path(), None);
    let lost = BackupVerdict::LostObjects { before: 61, after: 40 };
    for (hour, (snapshot, expected)) in (0..).zip([
        (cluster(1, 89), BackupVerdict::Good),
        (cluster(1, 60), BackupVerdict::Good),
        (empty_cluster(), BackupVerdict::Empty),
        (cluster(2, 99), BackupVerdict::OtherCluster),
        (cluster(1, 39), lost),
        (cluster(1, 39), lost),
    ]) {
        assert_eq!(store(&backups, hour, &snapshot).unwrap(), expected, "hour {hour}");
    }
    assert_eq!(times(&backups), [at(5), at(4), at(1)]);
    let status = backups.read_status().unwrap();
    assert_eq!((status.newest_verdict, status.last_good_at), (Some(lost), Some(at(1))));

    backups.accept(&backups.backups().unwrap().next().unwrap()).unwrap();
    for hour in [6, 7] {
        assert_eq!(store(&backups, hour, &cluster(1, 39)).unwrap(), BackupVerdict::Good);
    }
    assert_eq!((times(&backups), file_count(dir.path())), (vec![at(7), at(6)], 4));
}

#[test]
fn damaged_snapshot_is_not_stored_and_a_shortened_backup_is_not_good() {
    let dir = tempfile::tempdir().unwrap();
    let backups = directory(dir.path(), None);
    let snapshot = cluster(1, 50);
    for hour in [0, 1] {
        store(&backups, hour, &snapshot).unwrap();
    }
    for length in [0, 8_192, snapshot.len() - 32, snapshot.len() - 1] {
        assert!(store(&backups, 2, &snapshot[..length]).is_err(), "{length} bytes");
    }
    assert_eq!((times(&backups), file_count(dir.path())), (vec![at(1), at(0)], 4));
    std::fs::write(backups.path(at(1), FileKind::Snapshot), "").unwrap();
    assert_eq!(backups.read_status().unwrap().last_good_at, Some(at(0)));
}

#[test]
fn prunes_snapshots_of_older_versions_but_no_foreign_file() {
    let dir = tempfile::tempdir().unwrap();
    let backups = directory(dir.path(), None);
    let foreign = [
        "prod-2-2020-01-01T00-00-00Z.db",
        "prod-2020-01-01T00-00-00Z.db.sha256",
        "prod-2020-01-01T00-00-00Z.db.age",
        "prod-2020-01-01T00-00-00Z.json",
        "prod-mine.db",
    ];
    let own = ["prod-2021-01-01T00-00-00Z.db", "prod-2022-01-01T00-00-00Z.db", "prod-2023-01-01T00-00-00Z.db.partial"];
    foreign.iter().chain(&own).for_each(|name| std::fs::write(dir.path().join(name), "{}").unwrap());
    let remaining = || own.map(|name| dir.path().join(name).exists());
    for hour in [0, 1] {
        store(&backups, hour, &empty_cluster()).unwrap();
    }
    assert_eq!(remaining(), [false, true, false], "the newest unchecked snapshot may be the last good one");
    store(&backups, 2, &cluster(1, 5)).unwrap();
    assert_eq!(remaining(), [false; 3]);
    assert_eq!(file_count(dir.path()), foreign.len() + 4);
}

#[test]
fn plaintext_never_has_a_name_and_only_the_right_key_decrypts() {
    let dir = tempfile::tempdir().unwrap();
    let key_dir = tempfile::tempdir().unwrap();
    let [(public, right), (_, wrong)] = ["right", "wrong"].map(|name| {
        let key = age::pq::Identity::generate();
        std::fs::write(key_dir.path().join(name), key.to_string().expose_secret()).unwrap();
        (key.to_public().to_string(), Identity::read(&key_dir.path().join(name)).unwrap())
    });
    let backups = directory(dir.path(), Some(AgeRecipients(vec![public])));
    std::mem::forget(backups.begin_backup(at(0)).unwrap());
    assert_eq!(file_count(dir.path()), 0);

    let snapshot = cluster(1, 500);
    store(&backups, 1, &snapshot).unwrap();
    let encrypted = std::fs::read(backups.path_of(&backups.last_good().unwrap().unwrap())).unwrap();
    assert!(!encrypted.windows(6).any(|bytes| bytes == b"s3cret"));
    let decrypt = |identity: &Identity, bytes: &[u8]| {
        let output = tempfile::NamedTempFile::new().unwrap();
        identity.decrypt(&temp_file_with(bytes), output.as_file()).map(|()| std::fs::read(&output).unwrap())
    };
    assert_eq!(decrypt(&right, &encrypted).unwrap(), snapshot);
    assert!(matches!(decrypt(&wrong, &encrypted), Err(DecryptError::WrongKey(_))));
    assert!(matches!(decrypt(&right, &encrypted[..encrypted.len() - 1]), Err(DecryptError::Damaged(_))));
}

#[test]
fn missing_directory_is_empty_and_a_file_is_an_error() {
    let dir = tempfile::tempdir().unwrap();
    let backups = directory(&dir.path().join("backups"), None);
    assert_eq!(backups.read_status().unwrap().newest_snapshot, None);
    std::fs::write(&backups.schedule.dir, "").unwrap();
    assert!(backups.read_status().is_err() && backups.begin_backup(at(0)).is_err());
}
