//! Scheduled backups of a real etcd. etcdutl, the `age` program and SeaweedFS judge the results.

pub(crate) mod storage;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use defib_harness::has_program_or_skip;
use defib_lab::{Lab, LabNode, LabUpOptions};
use serde_json::Value;
use storage::{SeaweedFs, generate_age_key};

use crate::daemon::http_get;
use crate::etcd_quota::EtcdTestClient;
use crate::support::{
    DaemonProcess, E2eContext, TestConfig, parse_json_stdout, run_successfully, wait_until, wait_until_polling_fast,
};

const TIMEOUT: Duration = Duration::from_secs(300);
const MIB: usize = 1024 * 1024;
const LARGE_DATABASE_MIB: usize = 2_048;
/// The table of keys, one part of an upload, and the allocator's slack.
const MAX_MEMORY_GROWTH_MIB: usize = 48;

/// The lab of `Lab::start_etcd_and_apiservers_only` has neither a VIP nor a Talos API.
pub(crate) const WITHOUT_VIP_AND_TALOS: [(&str, &str); 3] =
    [("    vip:", "    # vip:"), ("    talos:", "    # talos:"), ("    lifeline:", "    # lifeline:")];

pub(crate) fn with_etcd_and_apiservers(options: &LabUpOptions, test: impl FnOnce(&E2eContext)) {
    let e2e = E2eContext { lab: Lab::start_etcd_and_apiservers_only(options).expect("the lab comes up") };
    test(&e2e);
    e2e.lab.tear_down().unwrap();
}

/// Returns the output of `defib snapshot --list`, newest first.
pub(crate) fn list_backups(mut defib: Command) -> Vec<Value> {
    let output = defib.args(["snapshot", "--list", "--output", "json"]).output().unwrap();
    parse_json_stdout(&output)["backups"].as_array().unwrap().clone()
}

/// Checks that etcdutl accepts the snapshot, and finds what defib has recorded.
pub(crate) fn assert_etcdutl_agrees(snapshot: &Path, record: &Value) {
    let tools = defib_lab::provide_kubernetes_and_etcd_clis(&|_| {}).unwrap();
    let mut command = Command::new(&tools.iter().find(|tool| tool.name == "etcdutl").unwrap().path);
    command.args(["snapshot", "status", "--write-out", "json"]).arg(snapshot);
    let status: Value = serde_json::from_str(&run_successfully(command)).unwrap();
    assert_eq!((&status["revision"], &status["totalKey"]), (&record["revision"], &record["counts"]["keys"]));
}

pub(crate) fn decrypt_with_age(key: &Path, encrypted: &Path) -> PathBuf {
    let plain = encrypted.with_extension("decrypted");
    let mut command = Command::new("age");
    command.arg("--decrypt").arg("--identity").arg(key).arg("--output").arg(&plain).arg(encrypted);
    run_successfully(command);
    plain
}

struct Setup<'a> {
    e2e: &'a E2eContext,
    bucket: SeaweedFs,
    /// Has the private key, and the directory `backups`.
    dir: tempfile::TempDir,
    config: TestConfig,
}

impl Setup<'_> {
    fn new<'a>(e2e: &'a E2eContext, edits: &[(&str, &str)]) -> Setup<'a> {
        let bucket = SeaweedFs::start(&e2e.lab);
        let dir = tempfile::tempdir_in(e2e.lab.layout().run_dir()).unwrap();
        let key = generate_age_key(dir.path());
        let folder = dir.path().join("backups");
        let schedule = format!(
            "    snapshots: {{ every: 1m, keep: 2, folder: {}, encrypt-to: [{key}], s3: {} }}\n    etcd: {{",
            folder.display(),
            bucket.config()
        );
        let config = e2e.write_config("backups", &[edits, &[("    etcd: {", &schedule)]].concat());
        Setup { e2e, bucket, dir, config }
    }

    fn folder(&self) -> PathBuf {
        self.dir.path().join("backups")
    }

    fn list(&self) -> Vec<Value> {
        list_backups(self.e2e.defib_command(&self.config, &[]))
    }

    fn await_newest(&self, goal: &str, condition: impl Fn(&Value) -> bool) -> Value {
        let mut newest = Value::Null;
        wait_until(goal, TIMEOUT, || {
            newest = self.list().first().cloned().unwrap_or_default();
            condition(&newest)
        });
        newest
    }

    fn await_finding(&self, name: &str, evidence: &str) {
        wait_until(&format!("{name}: {evidence}"), TIMEOUT, || {
            let status = self.e2e.run_status_json(&self.config);
            let mut findings = status["findings"].as_array().into_iter().flatten();
            findings.any(|finding| finding["finding"] == name && finding.to_string().contains(evidence))
        });
    }

    fn assert_restorable_from_bucket(&self, backup: &Value) {
        let file = self.dir.path().join("download");
        self.bucket.download(backup["name"].as_str().unwrap(), &file);
        self.assert_restorable(&file, backup);
        std::fs::remove_file(file).unwrap();
    }

    fn assert_restorable(&self, file: &Path, backup: &Value) {
        let plain = decrypt_with_age(&self.dir.path().join("key.txt"), file);
        assert_etcdutl_agrees(&plain, &backup["record"]);
        std::fs::remove_file(plain).unwrap();
    }

    /// Writes `count` keys of `bytes` each. Without `bytes`, deletes them.
    fn write_keys(&self, count: usize, bytes: Option<usize>) {
        self.e2e.run_on_defib_host(async || {
            let etcd = EtcdTestClient::new(self.e2e, LabNode::Cp1);
            for key in (0..count).map(|index| format!("/fill/{index}")) {
                let write = async |mut client: etcd_client::Client| match bytes {
                    Some(bytes) => client.put(key.as_str(), vec![7; bytes], None).await.map(drop),
                    None => client.delete(key.as_str(), None).await.map(drop),
                };
                etcd.request(write).await.unwrap();
            }
        });
    }
}

fn is_uploaded(backup: &Value) -> bool {
    backup["in_directory"] == true && backup["in_bucket"] == true
}

fn peak_memory_mib(daemon: &DaemonProcess) -> usize {
    let status = std::fs::read_to_string(format!("/proc/{}/status", daemon.child.id())).unwrap();
    let kib = status.split_once("VmHWM:").unwrap().1.split_whitespace().next().unwrap();
    kib.parse::<usize>().unwrap() / 1024
}

pub(crate) fn encrypts_uploads_and_prunes(e2e: &E2eContext) {
    if !has_program_or_skip("micromamba") {
        return;
    }
    let setup = Setup::new(e2e, &[]);
    let mut daemon = e2e.spawn_daemon(&setup.config);
    let backup = setup.await_newest("the first backup is in the bucket", is_uploaded);
    assert_eq!(backup["record"]["verdict"], "good");
    setup.assert_restorable_from_bucket(&backup);
    wait_until("the metrics and the dashboard show its age", TIMEOUT, || {
        let get = |url| e2e.run_on_defib_host(async || http_get(url).await).unwrap_or_default().1;
        let metrics = get("http://127.0.0.1:9870/metrics");
        let age =
            metrics.lines().find_map(|line| line.strip_prefix("defib_last_good_backup_age_seconds{cluster=\"lab\"} "));
        age.is_some_and(|age| age.parse::<f64>().unwrap() < 300.0)
            && get("http://127.0.0.1:9870/clusters/lab").contains("Last good backup")
    });
    assert!(daemon.terminate().success());

    // Older objects: two of this cluster, one of an earlier cluster, one that was replaced, and one without a record.
    let name = |day: u8| format!("lab-2020-01-0{day}T00-00-00Z");
    for day in 1..=5 {
        let mut record = backup["record"].clone();
        (record["file"], record["size_bytes"]) = (format!("{}.db.age", name(day)).into(), 3.into());
        if day == 3 {
            record["cluster_uid"] = "0000000000000001".into();
        }
        setup.bucket.put(&format!("{}.db.age", name(day)), if day == 2 { "theirs" } else { "old" });
        if day != 1 {
            setup.bucket.put(&format!("{}.json", name(day)), &record.to_string());
        }
    }
    let before = setup.bucket.objects();
    let mut daemon = e2e.spawn_daemon(&setup.config);
    let expired = format!("{}.json", name(4));
    wait_until("the retention is applied", TIMEOUT, || !setup.bucket.objects().contains(&expired));
    assert!(daemon.terminate().success());
    let after = setup.bucket.objects();
    let deleted = before.iter().filter(|object| !after.contains(object) && !object.starts_with(&name(5)));
    assert_eq!(Vec::from_iter(deleted), [&format!("{}.db.age", name(4)), &expired]);

    std::fs::remove_dir_all(setup.folder()).unwrap();
    let on_new_host = setup.list().into_iter().find(|listed| listed["name"] == backup["name"]).unwrap();
    assert_eq!((&on_new_host["record"], &on_new_host["in_directory"]), (&backup["record"], &false.into()));
}

pub(crate) fn survives_full_disk_failing_bucket_and_lost_objects() {
    with_etcd_and_apiservers(&LabUpOptions::default(), |e2e| {
        let mut setup = Setup::new(e2e, &WITHOUT_VIP_AND_TALOS);
        let shell = |line: &str| {
            let mut command = Command::new("sh");
            command.args(["-c", line]).current_dir(setup.dir.path());
            command
        };
        let mount = shell("mkdir backups && mount -t tmpfs -o size=32m tmpfs backups");
        let fill = shell("! cat /dev/zero > backups/other");
        let unmount = shell("umount backups");
        run_successfully(mount);
        setup.write_keys(1_000, Some(100));
        let mut daemon = e2e.spawn_daemon(&setup.config);
        let first = setup.await_newest("the first backup is in the bucket", is_uploaded);

        run_successfully(fill);
        setup.await_finding("backup-failed", "No space left");
        assert_eq!(setup.list(), std::slice::from_ref(&first));
        setup.assert_restorable_from_bucket(&first);
        std::fs::remove_file(setup.folder().join("other")).unwrap();
        setup.assert_restorable(&setup.folder().join(first["name"].as_str().unwrap()), &first);

        let secret = std::fs::read(setup.bucket.secret_file()).unwrap();
        std::fs::write(setup.bucket.secret_file(), "wrong").unwrap();
        setup.await_finding("backup-upload-failed", "403");
        std::fs::write(setup.bucket.secret_file(), secret).unwrap();
        setup.bucket.kill();
        setup.await_finding("backup-upload-failed", "refused");
        setup.write_keys(1_000, None);
        setup.bucket.resume();
        setup.assert_restorable_from_bucket(&first);

        // The last good backup reaches the bucket late, and outlives the two suspect ones that `keep` allows.
        setup.await_finding("backup-suspect", "has lost");
        wait_until("two suspect backups are uploaded", TIMEOUT, || {
            let backups = setup.list();
            let is_suspect = |backup: &Value| backup["record"]["verdict"].is_object();
            backups.len() == 3 && backups.iter().all(is_uploaded) && backups[..2].iter().all(is_suspect)
        });
        let last_good = setup.list().pop().unwrap();
        assert!(last_good["record"]["counts"]["objects"].as_u64() > Some(1_000), "{last_good}");
        setup.assert_restorable_from_bucket(&last_good);
        println!("{}", run_successfully(e2e.defib_command(&setup.config, &["snapshot", "--list"])));
        run_successfully(e2e.defib_command(&setup.config, &["snapshot", "--accept"]));
        wait_until("the finding closes", TIMEOUT, || daemon.has_finding_change("backup-suspect", "cleared"));
        assert!(daemon.terminate().success());
        run_successfully(unmount);
    });
}

pub(crate) fn large_database_survives_kill_in_constant_memory() {
    with_etcd_and_apiservers(&LabUpOptions { etcd_quota_bytes: Some(8 << 30), ..LabUpOptions::default() }, |e2e| {
        let setup = Setup::new(e2e, &WITHOUT_VIP_AND_TALOS);
        let mut daemon = e2e.spawn_daemon(&setup.config);
        let small = setup.await_newest("the small backup is in the bucket", is_uploaded);
        let baseline = peak_memory_mib(&daemon);
        assert!(daemon.terminate().success());
        setup.write_keys(LARGE_DATABASE_MIB, Some(MIB));

        let daemon = e2e.spawn_daemon(&setup.config);
        wait_until_polling_fast("the upload has begun", TIMEOUT * 2, || setup.folder().join(".lab.upload").exists());
        let peak_before_kill = peak_memory_mib(&daemon);
        drop(daemon);
        assert_eq!(setup.bucket.unfinished_uploads().len(), 1);
        let large = setup.list().remove(0);
        assert!(large["in_bucket"] == false && large["record"]["size_bytes"].as_u64() > Some(2 << 30), "{large}");
        setup.assert_restorable_from_bucket(&small);

        // No further backup is due, so the upload has the cores to itself.
        let text = std::fs::read_to_string(&setup.config.config_file).unwrap();
        std::fs::write(&setup.config.config_file, text.replace("every: 1m", "every: 1h")).unwrap();
        let mut daemon = e2e.spawn_daemon(&setup.config);
        setup.await_newest("the large backup is in the bucket", is_uploaded);
        let peak = peak_before_kill.max(peak_memory_mib(&daemon));
        assert!(daemon.terminate().success());
        println!(
            "peak memory: {baseline} MiB with {} bytes, {peak} MiB with {}",
            small["record"]["size_bytes"], large["record"]["size_bytes"]
        );
        assert!(peak < baseline + MAX_MEMORY_GROWTH_MIB);
        assert_eq!(setup.bucket.unfinished_uploads(), [""; 0]);
        setup.assert_restorable_from_bucket(&large);
    });
}
