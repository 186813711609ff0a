//! `defib snapshot --list` and `--accept`: the scheduled backups in the directory and the bucket.

use defib_backups::bucket::{BackupBucket, MAX_RECORDS_READ, SHORT_TIMEOUT};
use defib_backups::directory::{BackupDirectory, RECHECK_INTERVAL};
use defib_backups::inventory::{Backup, Inventory};
use defib_backups::record::BackupRecord;
use defib_engine::observation::{BackupVerdict, ClusterUid};
use defib_engine::time::{HumanDuration, UnixMs};
use defib_formats::sanitize::format_error_chain;
use defib_presentation::api::API_VERSION;
use defib_system::clock::Clock;
use serde::Serialize;

use crate::cli::{CliExit, OutputFormat, print_error, print_json, print_line, report_usage_error};

#[derive(Serialize)]
struct BackupListJson<'a> {
    version: u32,
    cluster: &'a str,
    backups: Vec<ListedBackup>,
}

#[derive(Serialize)]
struct ListedBackup {
    name: String,
    taken_at_ms: i64,
    in_directory: bool,
    in_bucket: bool,
    /// Null if the snapshot was not checked.
    record: Option<BackupRecord>,
    /// The file differs from its record. In the bucket, only its size is compared.
    damaged_in_directory: bool,
    damaged_in_bucket: bool,
    other_cluster: bool,
    dated_in_future: bool,
}

pub(super) async fn list(directory: &BackupDirectory, output: OutputFormat) -> CliExit {
    let mut exit = CliExit::Success;
    let mut or_report = |place: String, backups: Result<Vec<Backup>, String>| {
        backups.unwrap_or_else(|error| {
            print_error(&format!("defib: cannot list {place}: {error}"));
            exit = CliExit::StateUnknown;
            Vec::new()
        })
    };
    let now = Clock::start().now().wall;
    let local = directory.verified_inventory(now).map(|inventory| inventory.backups).map_err(|error| error.to_string());
    let local = or_report(directory.schedule.dir.display().to_string(), local);
    let mut remote = Vec::new();
    if let Some(config) = &directory.schedule.bucket {
        let backups = async {
            BackupBucket::new(directory.names(), config)?.with_timeout(SHORT_TIMEOUT).backups(|_| false).await
        }
        .await;
        remote = or_report(format!("the bucket {}", config.name), backups.map_err(|error| format_error_chain(&error)));
    }
    if remote.len() == MAX_RECORDS_READ {
        print_error(&format!("defib: only the newest {MAX_RECORDS_READ} backups in the bucket are listed"));
    }
    let backups = merge(directory, &local, &remote, now);
    if backups.iter().any(|backup| backup.other_cluster) {
        print_error("defib: another cluster has or had this name. defib neither counts nor deletes its backups");
    }
    if output == OutputFormat::Text {
        match (backups.is_empty(), exit) {
            (false, _) => print_table(&backups, now),
            (true, CliExit::Success) => print_line("No backups found. `defib run` takes them on schedule."),
            (true, _) => print_line("It is unknown whether there are any backups."),
        }
        return exit;
    }
    match print_json(&BackupListJson { version: API_VERSION, cluster: &directory.cluster, backups }) {
        CliExit::Success => exit,
        failure => failure,
    }
}

/// The directory's record takes precedence, because only there can a backup be accepted.
fn merge(directory: &BackupDirectory, local: &[Backup], remote: &[Backup], now: UnixMs) -> Vec<ListedBackup> {
    let find =
        |place: &'_ [Backup], file: &str| place.iter().find(|backup| backup.file == file).map(|it| it.is_damaged);
    let only_remote = remote.iter().filter(|backup| find(local, &backup.file).is_none());
    let served_uid = Some(directory.state().served_uid).filter(|uid| uid.is_known());
    // Only this host has written the directory.
    let served_uid = served_uid.or_else(|| local.iter().map(Backup::cluster_uid).find(|uid| uid.is_known()));
    let backups = local.iter().chain(only_remote).cloned().collect();
    let all = Inventory::new(backups, served_uid.unwrap_or_default(), now);
    let list = |backup: &Backup| {
        let [damaged_here, damaged_in_bucket] = [local, remote].map(|place| find(place, &backup.file));
        ListedBackup {
            name: backup.file.clone(),
            taken_at_ms: backup.id.taken_at.0,
            in_directory: damaged_here.is_some(),
            in_bucket: damaged_in_bucket.is_some(),
            record: backup.record.clone(),
            damaged_in_directory: damaged_here == Some(true),
            damaged_in_bucket: damaged_in_bucket == Some(true),
            other_cluster: backup.record.is_some() && !all.is_own(backup),
            dated_in_future: backup.is_dated_after(now),
        }
    };
    all.backups.iter().map(list).collect()
}

fn describe_check(backup: &ListedBackup) -> String {
    let Some(record) = &backup.record else { return "not checked".to_owned() };
    let problem = match record.verdict {
        _ if backup.other_cluster => return format!("is of another cluster ({})", describe_uid(record)),
        _ if backup.damaged_in_directory => "is damaged here",
        _ if backup.damaged_in_bucket => "is damaged in the bucket",
        _ if backup.dated_in_future => "is dated in the future",
        BackupVerdict::Good => "good",
        verdict => return verdict.to_string(),
    };
    problem.to_owned()
}

fn describe_uid(record: &BackupRecord) -> String {
    match record.cluster_uid() {
        ClusterUid::Known(uid) => format!("UID {:08x}-...", uid >> 32),
        _ => "unknown UID".to_owned(),
    }
}

fn print_table(backups: &[ListedBackup], now: UnixMs) {
    let mut rows = vec![["NAME", "AGE", "SIZE", "REVISION", "OBJECTS", "STORED", "CHECK"].map(str::to_owned)];
    for backup in backups {
        let field = |show: fn(&BackupRecord) -> String| backup.record.as_ref().map_or_else(|| "-".to_owned(), show);
        let places = [(backup.in_directory, "here"), (backup.in_bucket, "bucket")];
        rows.push([
            backup.name.clone(),
            if backup.dated_in_future {
                "-".to_owned()
            } else {
                HumanDuration(now.duration_since(UnixMs(backup.taken_at_ms))).to_string()
            },
            field(|record| format!("{} MiB", record.size_bytes.div_ceil(1 << 20))),
            field(|record| record.revision.to_string()),
            field(|record| record.counts.objects.to_string()),
            Vec::from_iter(places.into_iter().filter_map(|(is_there, place)| is_there.then_some(place))).join(", "),
            describe_check(backup),
        ]);
    }
    crate::cli::output::print_columns(&rows);
}

pub(super) fn accept_newest(directory: &BackupDirectory) -> CliExit {
    let accept = || {
        let now = Clock::start().now().wall;
        let inventory = directory.inventory(now)?;
        // The journal may not know the UID of a rebuilt cluster.
        let is_candidate = |backup: &&Backup| {
            (inventory.is_own(backup) || backup.verdict() == Some(BackupVerdict::OtherCluster))
                && !backup.is_dated_after(now)
        };
        let newest = inventory.backups.iter().find(is_candidate);
        let Some((verdict, backup)) = newest.and_then(|backup| Some((backup.verdict()?, backup))) else {
            return Ok(report_usage_error("there is no checked backup on this host to accept"));
        };
        match verdict {
            _ if !directory.verify(backup, RECHECK_INTERVAL)? => {
                print_error(&format!("defib: {} is damaged, so it cannot replace the last good backup", backup.file));
                return Ok(CliExit::Blocked);
            }
            BackupVerdict::Good => print_line(&format!("{} is already good", backup.file)),
            BackupVerdict::Empty => {
                print_error(&format!("defib: {} is empty, so it cannot replace the last good backup", backup.file));
                return Ok(CliExit::Blocked);
            }
            BackupVerdict::OtherCluster | BackupVerdict::LostObjects { .. } => {
                directory.accept(backup)?;
                print_line(&format!("accepted {}, which {verdict}", backup.file));
            }
        }
        Ok(CliExit::Success)
    };
    accept().unwrap_or_else(|error: std::io::Error| {
        print_error(&format!("defib: cannot use {}: {error}", directory.schedule.dir.display()));
        CliExit::StateUnknown
    })
}
