//! `defib snapshot --list` and `--accept`: the scheduled backups in the directory and the bucket.

use std::collections::BTreeMap;

use defib_backups::bucket::{BackupBucket, MAX_RECORDS_READ};
use defib_backups::directory::BackupDirectory;
use defib_backups::record::{Backup, BackupRecord};
use defib_engine::observation::BackupVerdict;
use defib_engine::time::HumanDuration;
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
    let local = directory.backups().map(Vec::from_iter).map_err(|error| error.to_string());
    let local = or_report(directory.schedule.dir.display().to_string(), local);
    let mut remote = Vec::new();
    if let Some(config) = &directory.schedule.bucket {
        let backups = async { BackupBucket::new(&directory.cluster, config)?.backups(|_| false).await }.await;
        remote = or_report(format!("the bucket {}", config.name), backups.map_err(|error| format_error_chain(&error)));
    }
    if remote.len() == MAX_RECORDS_READ {
        print_error(&format!("defib: only the newest {MAX_RECORDS_READ} backups in the bucket are listed"));
    }
    let backups = merge(local, remote);
    if output == OutputFormat::Text {
        print_table(&backups);
        return exit;
    }
    match print_json(&BackupListJson { version: API_VERSION, cluster: &directory.cluster, backups }) {
        CliExit::Success => exit,
        failure => failure,
    }
}

/// The directory's record takes precedence, because only there can a backup be accepted.
fn merge(local: Vec<Backup>, remote: Vec<Backup>) -> Vec<ListedBackup> {
    let mut by_name = BTreeMap::new();
    for (backups, is_local) in [(local, true), (remote, false)] {
        for Backup { taken_at, file, record } in backups {
            let listed = by_name.entry(file.clone()).or_insert(ListedBackup {
                name: file,
                taken_at_ms: taken_at.0,
                in_directory: is_local,
                in_bucket: false,
                record,
            });
            listed.in_bucket = !is_local;
        }
    }
    by_name.into_values().rev().collect()
}

fn print_table(backups: &[ListedBackup]) {
    if backups.is_empty() {
        return print_line("No backups found. `defib run` takes them on schedule.");
    }
    let now = Clock::start().now().wall;
    let mut rows = vec![["NAME", "AGE", "SIZE", "REVISION", "OBJECTS", "STORED", "CHECK"].map(str::to_owned)];
    for backup in backups {
        let field = |show: fn(&BackupRecord) -> String| backup.record.as_ref().map_or_else(|| "-".to_owned(), show);
        let places = [(backup.in_directory, "here"), (backup.in_bucket, "bucket")];
        rows.push([
            backup.name.clone(),
            HumanDuration(now.duration_since(defib_engine::time::UnixMs(backup.taken_at_ms))).to_string(),
            field(|record| format!("{} MiB", record.size_bytes.div_ceil(1 << 20))),
            field(|record| record.revision.to_string()),
            field(|record| record.counts.objects.to_string()),
            Vec::from_iter(places.into_iter().filter_map(|(is_there, place)| is_there.then_some(place))).join(", "),
            match backup.record.as_ref().map(|record| record.verdict) {
                None => "not checked".to_owned(),
                Some(BackupVerdict::Good) => "good".to_owned(),
                Some(verdict) => verdict.to_string(),
            },
        ]);
    }
    let width = |column: usize| rows.iter().map(|row| row[column].len()).max().unwrap_or(0);
    for row in &rows {
        let cells = row.iter().enumerate().map(|(column, cell)| format!("{cell:0$}", width(column) + 2));
        print_line(String::from_iter(cells).trim_end());
    }
}

pub(super) fn accept_newest(directory: &BackupDirectory) -> CliExit {
    let accept = || {
        let newest = directory.backups()?.next();
        let Some((verdict, backup)) = newest.and_then(|backup| Some((backup.verdict()?, backup))) else {
            return Ok(report_usage_error("there is no checked backup on this host to accept"));
        };
        match verdict {
            BackupVerdict::Good => print_line(&format!("{} is already good", backup.file)),
            BackupVerdict::Empty => {
                print_error(&format!("defib: {} is empty, so it cannot replace the last good backup", backup.file));
                return Ok(CliExit::Blocked);
            }
            BackupVerdict::OtherCluster | BackupVerdict::LostObjects { .. } => {
                directory.accept(&backup)?;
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
