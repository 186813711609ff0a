//! Takes snapshots of the lab's real etcd and verifies their bytes.

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use defib_harness::exit_codes::{EXIT_REJECTED, EXIT_USAGE};
use defib_lab::fault::LabFault;
use defib_lab::{LabComponent, LabNode};
use ring::digest::{SHA256, digest};

use crate::daemon::http_get;
use crate::support::{DEFIB_BIN, E2eContext, stdout_and_stderr, wait_until, wait_until_polling_fast};

pub(crate) fn contains_cluster_data(e2e: &E2eContext) {
    let config = e2e.write_config("snapshot", &[]);
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("lab.db");
    let name = file.to_str().unwrap();
    let mutating_calls_before = e2e.mutating_talos_call_count();
    let output = e2e.run_defib(&config, &["snapshot", name]);
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));

    let bytes = std::fs::read(&file).unwrap();
    let (database, hash) = bytes.split_at(bytes.len() - 32);
    assert_eq!(digest(&SHA256, database).as_ref(), hash, "the trailing hash matches");
    let key = b"/registry/namespaces/kube-system";
    assert!(database.windows(key.len()).any(|bytes| bytes == key), "the snapshot has Kubernetes objects");
    assert_eq!(std::fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600, "it contains Secrets");

    let again = e2e.run_defib(&config, &["snapshot", name]);
    assert_eq!(again.status.code(), Some(EXIT_USAGE), "an existing file is not overwritten");
    assert_eq!(std::fs::read(&file).unwrap(), bytes);
    assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 1, "no partial file is left");
    assert_eq!(e2e.mutating_talos_call_count(), mutating_calls_before);
}

pub(crate) fn saves_copy_for_talos_restore(e2e: &E2eContext) {
    let config = e2e.write_config("restore", &[]);
    let dir = tempfile::tempdir().unwrap();
    let recover = |arguments: &[&str]| {
        let mut command = e2e.lab.command_on_defib_host(Path::new(DEFIB_BIN)).unwrap();
        command.arg("--config").arg(&config.config_file).arg("recover").args(arguments).current_dir(&dir);
        let output = command.output().unwrap();
        assert_eq!(output.status.code(), Some(EXIT_REJECTED), "{output:?}");
        let screen = stdout_and_stderr(&output);
        println!("{screen}");
        Vec::from_iter(screen.split_whitespace()).join(" ")
    };
    let mutating_calls_before = e2e.mutating_talos_call_count();
    assert!(recover(&["--restore-etcd"]).contains("Do not restore etcd"));
    let daemon = e2e.spawn_daemon(&config);
    wait_until("defib has seen the healthy cluster", Duration::from_secs(120), || {
        daemon.has_started() && e2e.run_defib(&config, &["status"]).status.success()
    });
    let screen = recover(&["--revert-config", "cp2"]);
    assert!(screen.contains("no configuration change on cp2"));
    assert!(screen.contains(&format!("-e {} apply-config", LabNode::Cp2.address())));
    for node in [LabNode::Cp2, LabNode::Cp3] {
        e2e.lab.inject_fault(LabFault::Hang(node, Some(LabComponent::Etcd))).unwrap();
    }
    wait_until("defib reports the missing members", Duration::from_secs(120), || {
        recover(&["--restore-etcd", "--dry-run"]).contains("may still be running")
    });
    assert_eq!(list_files(dir.path()).len(), 0);

    let screen = recover(&["--restore-etcd"]);
    assert!(!screen.contains("talosctl"), "hung members may return: {screen}");
    let bytes = std::fs::read(dir.path().join("etcd-cp1.db")).unwrap();
    let (database, hash) = bytes.split_at(bytes.len() - 32);
    assert_eq!(digest(&SHA256, database).as_ref(), hash, "the trailing hash matches");

    std::fs::rename(dir.path().join("etcd-cp1.db"), dir.path().join("etcd-cp3.db")).unwrap();
    assert!(recover(&["--restore-etcd", "--dry-run"]).contains("could overwrite ./etcd-cp3.db"));
    std::fs::remove_file(dir.path().join("etcd-cp3.db")).unwrap();

    e2e.heal_lab();
    wait_until_polling_fast("defib prints the steps while two members crash", Duration::from_secs(120), || {
        for node in [LabNode::Cp2, LabNode::Cp3] {
            // Fails while the member waits for its restart.
            let _ = e2e.lab.inject_fault(LabFault::Kill(node, LabComponent::Etcd));
        }
        recover(&["--restore-etcd", "--dry-run"]).contains("bootstrap --recover-from=./etcd-")
    });
    assert_eq!(e2e.mutating_talos_call_count(), mutating_calls_before);
}

/// The snapshot directory is a file at first, as with a wrong path. Then it becomes a directory with the operator's
/// own files, one of which is named like a backup.
pub(crate) fn takes_scheduled_snapshots(e2e: &E2eContext) {
    let schedule = "    snapshots: { every: 1m, keep: 1, folder: e2e-kept }\n    etcd: {";
    let config = e2e.write_config("schedule", &[("    etcd: {", schedule)]);
    let dir = config.config_file.with_file_name("e2e-kept");
    let _ = std::fs::remove_dir_all(&dir);
    std::fs::write(&dir, "").unwrap();
    let mutating_calls_before = e2e.mutating_talos_call_count();
    let mut daemon = e2e.spawn_daemon(&config);
    wait_until("the failed snapshot is reported", Duration::from_secs(120), || {
        daemon.has_finding_change("backup-failed", "raised")
    });

    std::fs::remove_file(&dir).unwrap();
    std::fs::create_dir(&dir).unwrap();
    let unrelated_files = ["lab-before-upgrade.db", "lab2-2020-01-01T00-00-00Z.db", "lab-2020-01-01T00-00-00Z.db"];
    let unrelated_files = unrelated_files.map(|name| dir.join(name));
    unrelated_files.iter().for_each(|file| std::fs::write(file, "old").unwrap());
    let is_snapshot = |file: &PathBuf| file.extension().is_some_and(|extension| extension == "db");
    let is_backup = |file: &PathBuf| is_snapshot(file) && !unrelated_files.contains(file);
    let backups = || Vec::from_iter(list_files(&dir).into_iter().filter(is_backup));
    wait_until("the next attempt succeeds", Duration::from_secs(240), || {
        daemon.has_finding_change("backup-failed", "cleared") && !backups().is_empty()
    });
    let first = backups().remove(0);
    wait_until("the next backup replaces the first", Duration::from_secs(180), || !first.exists());
    let has_metric = || {
        let page = e2e.run_on_defib_host(async || http_get("http://127.0.0.1:9870/metrics").await);
        let (_, text) = page.unwrap_or_default();
        text.lines().any(|line| line.starts_with("defib_snapshot_timestamp_seconds{cluster=\"lab\"} 1"))
    };
    wait_until("the metrics report the newest snapshot", Duration::from_secs(120), has_metric);
    assert!(daemon.terminate().success());

    let retained = backups();
    assert_eq!(retained.len(), 1, "{retained:?}");
    let bytes = std::fs::read(retained.last().unwrap()).unwrap();
    let (database, hash) = bytes.split_at(bytes.len() - 32);
    assert_eq!(digest(&SHA256, database).as_ref(), hash, "the trailing hash matches");
    assert!(unrelated_files.iter().all(|file| file.exists()), "unrelated files are kept");
    assert_eq!(
        (daemon.journaled_action_count(), e2e.mutating_talos_call_count()),
        (0, mutating_calls_before),
        "snapshots are read-only"
    );
    std::fs::remove_dir_all(&dir).unwrap();
}

fn list_files(dir: &Path) -> Vec<PathBuf> {
    let mut files: Vec<_> = std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()).collect();
    files.sort();
    files
}
