//! Verdicts, retention and encryption, in a real directory.

use std::io::Write;
use std::path::Path;

use age::secrecy::ExposeSecret;
use defib_config::AgeRecipients;
use defib_engine::observation::CountedObjects;

use super::*;
use crate::encryption::DecryptError;
use crate::testing::{TestDatabase, temp_file_with};
use crate::unpack::{UnpackError, unpack};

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
    let content = pending.inspect()?;
    directory.note_served(content.cluster_uid);
    let record = directory.finish_backup(pending, content, "cp2", directory.inventory(at(hour))?.baseline())?;
    directory.prune(at(hour))?;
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

fn inventory(directory: &BackupDirectory) -> Inventory {
    directory.inventory(at(24)).unwrap()
}

fn times(directory: &BackupDirectory) -> Vec<UnixMs> {
    inventory(directory).backups.iter().map(|backup| backup.id.taken_at).collect()
}

fn path_at(directory: &BackupDirectory, hour: i64) -> PathBuf {
    directory.path(&BackupId { taken_at: at(hour), cluster: directory.cluster.clone() }, FileKind::Snapshot)
}

fn file_count(dir: &Path) -> usize {
    std::fs::read_dir(dir).unwrap().count()
}

#[test]
fn last_good_backup_outlives_suspect_ones_until_one_is_accepted() {
    let dir = tempfile::tempdir().unwrap();
    let backups = directory(dir.path(), None);
    let lost = BackupVerdict::LostObjects { before: 61, after: 40, kind: CountedObjects::All };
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
    assert_eq!(times(&backups), [at(5), at(4), at(3), at(1)], "the other cluster's backup is its only one");
    let status = backups.read_status(at(24)).unwrap();
    assert_eq!((status.newest_verdict, status.last_good_at), (Some(lost), Some(at(1))));

    backups.accept(&inventory(&backups).backups[0]).unwrap();
    for hour in [6, 7] {
        assert_eq!(store(&backups, hour, &cluster(1, 39)).unwrap(), BackupVerdict::Good);
    }
    assert_eq!((times(&backups), file_count(dir.path())), (vec![at(7), at(6), at(3)], 6));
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
    std::fs::write(path_at(&backups, 1), "").unwrap();
    assert_eq!(backups.read_status(at(24)).unwrap().last_good_at, Some(at(0)));
}

#[test]
fn prunes_no_file_without_a_record() {
    let dir = tempfile::tempdir().unwrap();
    let backups = directory(dir.path(), None);
    let foreign = [
        "prod-2-2020-01-01T00-00-00Z.db",
        "prod-2020-01-01T00-00-00Z.db.sha256",
        "prod-2020-01-01T00-00-00Z.db.age",
        "prod-2020-01-01T00-00-00Z.json",
        "prod-mine.db",
        // As `defib snapshot` names it.
        "prod-2021-01-01T00-00-00Z.db",
    ];
    let partial = "prod-2023-01-01T00-00-00Z.db.partial";
    foreign.iter().chain([&partial]).for_each(|name| std::fs::write(dir.path().join(name), "{}").unwrap());
    for hour in 0..4 {
        store(&backups, hour, &cluster(1, 5)).unwrap();
    }
    assert!(foreign.iter().all(|name| dir.path().join(name).exists()));
    assert_eq!(file_count(dir.path()), foreign.len() + 4);
}

#[test]
fn damaged_backup_is_reported_and_displaces_no_intact_one() {
    let dir = tempfile::tempdir().unwrap();
    let backups = directory(dir.path(), None);
    for hour in [0, 1] {
        store(&backups, hour, &cluster(1, 50)).unwrap();
    }
    let file = std::fs::OpenOptions::new().write(true).open(path_at(&backups, 1)).unwrap();
    std::os::unix::fs::FileExt::write_all_at(&file, b"bad sector", 9_000).unwrap();
    let restarted = directory(dir.path(), None);
    restarted.verify_last_good(at(1)).unwrap();
    let status = restarted.read_status(at(1)).unwrap();
    assert_eq!(
        (status.last_good_at, status.damaged_files),
        (Some(at(0)), vec![path_at(&backups, 1).display().to_string()])
    );
    store(&directory(dir.path(), None), 2, &cluster(1, 50)).unwrap();
    assert_eq!(times(&backups), [at(2), at(1), at(0)]);
}

#[test]
fn backup_from_the_future_is_reported_and_not_counted() {
    let dir = tempfile::tempdir().unwrap();
    let backups = directory(dir.path(), None);
    store(&backups, 9_000, &cluster(1, 50)).unwrap();
    let status = backups.read_status(at(0)).unwrap();
    assert_eq!((status.newest_snapshot, status.last_good_at, status.future_files.len()), (None, None, 1));
    assert_ne!(store(&backups, 0, &cluster(1, 5)).unwrap(), BackupVerdict::Good, "it is still the baseline");
    for hour in 1..4 {
        store(&backups, hour, &cluster(1, 50)).unwrap();
    }
    assert_eq!(times(&backups), [at(3), at(2), at(9_000)]);
}

#[test]
fn clusters_of_one_name_keep_their_own_backups() {
    let dir = tempfile::tempdir().unwrap();
    let sites = [(); 2].map(|()| directory(dir.path(), None));
    store(&sites[0], 0, &cluster(1, 50)).unwrap();
    assert_eq!(store(&sites[1], 1, &cluster(2, 5)).unwrap(), BackupVerdict::OtherCluster);
    sites[1].accept(&inventory(&sites[1]).backups[0]).unwrap();
    for hour in 2..6 {
        assert_eq!(store(&sites[1], hour, &cluster(2, 5)).unwrap(), BackupVerdict::Good);
    }
    assert_eq!(sites[0].read_status(at(6)).unwrap().last_good_at, Some(at(0)));
    assert_eq!(store(&sites[0], 6, &cluster(1, 50)).unwrap(), BackupVerdict::Good);
    assert_eq!(times(&sites[0]), [at(6), at(5), at(4), at(0)]);
}

#[test]
fn backups_follow_a_rename() {
    let dir = tempfile::tempdir().unwrap();
    let before = directory(dir.path(), None);
    store(&before, 0, &cluster(1, 50)).unwrap();
    let renamed = BackupDirectory::new("prod-eu", &before.schedule);
    renamed.state().former_names.push(("prod".to_owned(), at(1)));
    assert_ne!(store(&renamed, 2, &cluster(1, 5)).unwrap(), BackupVerdict::Good);
    assert_eq!(renamed.read_status(at(2)).unwrap().last_good_at, Some(at(0)));
    store(&renamed, 3, &cluster(1, 50)).unwrap();
    assert_eq!(times(&renamed), [at(3), at(2)]);
}

#[test]
fn plaintext_never_has_a_name_and_only_the_right_key_decrypts() {
    let dir = tempfile::tempdir().unwrap();
    let key_dir = tempfile::tempdir().unwrap();
    let [(public, right), (_, wrong)] = ["right", "wrong"].map(|name| {
        let key = age::pq::Identity::generate();
        std::fs::write(key_dir.path().join(name), key.to_string().expose_secret()).unwrap();
        (key.to_public().to_string(), key_dir.path().join(name))
    });
    let backups = directory(dir.path(), Some(AgeRecipients(vec![public])));
    std::mem::forget(backups.begin_backup(at(0)).unwrap());
    assert_eq!(file_count(dir.path()), 0);

    let snapshot = cluster(1, 500);
    store(&backups, 1, &snapshot).unwrap();
    let encrypted = std::fs::read(backups.path_of(inventory(&backups).last_good().unwrap())).unwrap();
    assert!(!encrypted.windows(6).any(|bytes| bytes == b"s3cret"));
    let decrypt = |identity: &Path, bytes: &[u8]| {
        let output = tempfile::NamedTempFile::new().unwrap();
        unpack(&temp_file_with(bytes), Some(identity), output.as_file()).map(|()| std::fs::read(&output).unwrap())
    };
    assert_eq!(decrypt(&right, &encrypted).unwrap(), snapshot);
    assert!(matches!(decrypt(&wrong, &encrypted), Err(UnpackError::Decrypt(DecryptError::WrongKey(_), _))));
    assert!(matches!(decrypt(&right, &encrypted[..encrypted.len() - 1]), Err(UnpackError::Damaged(_))));
}

#[test]
fn missing_directory_is_empty_and_a_file_is_an_error() {
    let dir = tempfile::tempdir().unwrap();
    let backups = directory(&dir.path().join("backups"), None);
    assert_eq!(backups.read_status(at(0)).unwrap().newest_snapshot, None);
    std::fs::write(&backups.schedule.dir, "").unwrap();
    assert!(backups.read_status(at(0)).is_err() && backups.begin_backup(at(0)).is_err());
}
