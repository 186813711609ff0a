//! `defib recover --restore-etcd --admin-talosconfig` on real Talos, on a terminal and under write load.

mod newer_talos;
mod stand_in;

use std::path::PathBuf;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use defib_harness::exit_codes::{EXIT_REJECTED, EXIT_USAGE};
use defib_lab::LabNode::{self, Cp1, Cp3};
use defib_lab::{Lab, LabComponent, LabFault};
use etcd_client::GetOptions;

use crate::backups::list_backups;
use crate::backups::storage::generate_age_key;
use crate::etcd_quota::EtcdTestClient;
use crate::support::{
    E2eContext, TestConfig, run_successfully, stdout_and_stderr, user_command_on_defib_host, wait_until,
};
use crate::terminal::OperatorBehavior::{self, Confirms, MistypesConfirmation};
use crate::terminal::{kill_during_each_step, restored_revision, run_on_terminal};

const TIMEOUT: Duration = Duration::from_secs(240);
/// The copy, three resets, the bootstrap, two joins, three restarts, the worker, and the verification.
const STEP_COUNT: usize = 12;
const WITHOUT_ETCD_CREDENTIAL: (&str, &str) = ("    etcd: {", "    # etcd: {");

/// What Talos calls EPHEMERAL.
fn var_dir(lab: &Lab, node: LabNode) -> PathBuf {
    lab.layout().node_dir(node).join("lasting/var")
}

struct Restore<'a> {
    e2e: &'a E2eContext,
    home: PathBuf,
    config: TestConfig,
    stand_in_calls: stand_in::StandInCalls,
}

/// A key that etcd has acknowledged, with its revision. The revision is `None` if the new cluster has.
type Write = (String, Option<u64>);

impl Restore<'_> {
    fn new(e2e: &E2eContext) -> Restore<'_> {
        let home = e2e.lab.layout().run_dir().join("home");
        std::fs::create_dir(&home).unwrap();
        let ports = format!(
            "    ports: {{ talos: {} }}\n    snapshots: {{ every: 1h, folder: kept }}\n    nodes:",
            stand_in::PORT
        );
        let config = e2e.write_config("restore", &[("    nodes:", &ports), WITHOUT_ETCD_CREDENTIAL]);
        let restore = Restore { e2e, home, config, stand_in_calls: stand_in::start(&e2e.lab) };
        let worker = r#"{"apiVersion":"v1","kind":"Node","metadata":{"name":"gone"},
            "status":{"addresses":[{"type":"InternalIP","address":"192.0.2.21"}]}}"#;
        let kubectl = defib_lab::provide_kubernetes_and_etcd_clis(&|_| {}).unwrap().remove(0).path;
        let kubeconfig = e2e.lab.layout().kubeconfig_file();
        restore.shell(&format!(
            "echo '{worker}' | {} --kubeconfig {} create -f -",
            kubectl.display(),
            kubeconfig.display()
        ));
        restore
    }

    fn shell(&self, line: &str) -> String {
        let mut command = user_command_on_defib_host(&self.e2e.lab, &self.home, "sh".as_ref());
        command.args(["-c", line]);
        run_successfully(command)
    }

    fn recover(&self, flags: &str, operator: OperatorBehavior<'_>) -> (i32, String) {
        let context = if flags.contains("--talos-context") { "" } else { "--talos-context admin" };
        let line = format!(
            "defib --config {} recover --restore-etcd --admin-talosconfig {} {context} {flags}",
            self.config.config_file.display(),
            self.e2e.lab.layout().talosconfig_file().display()
        );
        run_on_terminal(&self.e2e.lab, &self.home, &line, operator)
    }

    fn assert_exits(&self, flags: &str, operator: OperatorBehavior<'_>, code: i32, text: &str) -> String {
        let (actual, screen) = self.recover(flags, operator);
        assert!(actual == code && screen.contains(text), "expected {code} and {text:?}: {screen}");
        screen
    }

    fn damage_member(&self, node: LabNode) {
        self.e2e.lab.inject_fault(LabFault::Hang(node, Some(LabComponent::Etcd))).unwrap();
        std::fs::write(var_dir(&self.e2e.lab, node).join("lib/etcd/member/snap/db"), vec![7; 1 << 20]).unwrap();
        self.e2e.lab.signal_component(node, LabComponent::Etcd, nix::sys::signal::Signal::SIGKILL).unwrap();
        let _ = self.e2e.lab.remove_fault(LabFault::Hang(node, Some(LabComponent::Etcd)));
    }

    /// Writes before, during and after the test, which sets its flag once the old cluster can accept no more writes,
    /// and returns the screen. Each member must then have every key up to the revision shown, and every new one.
    fn run_under_load(&self, test: impl FnOnce(&AtomicBool) -> String + Send) {
        let writes = Mutex::new(Vec::<Write>::new());
        let is_old_cluster_down = AtomicBool::new(false);
        let count = || writes.lock().unwrap().len();
        let screen = std::thread::scope(|scope| {
            let test = scope.spawn(|| {
                wait_until("etcd accepts writes", TIMEOUT, || count() >= 20);
                test(&is_old_cluster_down)
            });
            for node in LabNode::CONTROL_PLANES.into_iter().cycle().take_while(|_| !test.is_finished()) {
                let key = format!("/load/{}", std::time::UNIX_EPOCH.elapsed().unwrap().as_micros());
                let is_new = is_old_cluster_down.load(Ordering::SeqCst);
                let written = self.e2e.run_on_defib_host(async || {
                    let etcd = EtcdTestClient::new(self.e2e, node);
                    let key = key.as_str();
                    let put = etcd.request(|mut client| async move { client.put(key, "value", None).await });
                    let response = tokio::time::timeout(Duration::from_secs(2), put).await.ok()?.ok()?;
                    Some(response.header()?.revision().cast_unsigned())
                });
                writes.lock().unwrap().extend(written.map(|revision| (key, (!is_new).then_some(revision))));
                // Limits the rate, to leave CPU time for the cluster.
                std::thread::sleep(Duration::from_millis(100));
            }
            test.join().unwrap()
        });
        self.assert_writes_kept(&writes.into_inner().unwrap(), restored_revision(&screen).unwrap());
    }

    fn assert_writes_kept(&self, writes: &[Write], shown: u64) {
        let old = writes.iter().filter(|(_, revision)| revision.is_some_and(|revision| revision <= shown));
        let old = Vec::from_iter(old);
        let new = Vec::from_iter(writes.iter().filter(|(_, revision)| revision.is_none()));
        assert!(old.len() >= 20, "{writes:?}");
        for node in LabNode::CONTROL_PLANES {
            let stored = self.e2e.run_on_defib_host(async || {
                let get = |mut client: etcd_client::Client| async move {
                    client.get("/load/", Some(GetOptions::new().with_prefix())).await
                };
                EtcdTestClient::new(self.e2e, node).request(get).await.unwrap()
            });
            for (key, revision) in old.iter().chain(&new) {
                assert!(stored.kvs().iter().any(|kv| kv.key() == key.as_bytes()), "{node} lost {key} ({revision:?})");
            }
        }
        // The last column is LEARNER.
        assert_eq!(self.e2e.lab.talosctl(Cp1, &["etcd", "members"]).unwrap().matches(" false").count(), 3);
        println!(
            "{} acknowledged writes; all {} old and {} new ones that must be kept are present",
            writes.len(),
            old.len(),
            new.len()
        );
    }

    /// Returns the calls since the last time, sorted, without the repetitions after a kill.
    fn take_stand_in_calls(&self) -> Vec<String> {
        let mut calls = std::mem::take(&mut *self.stand_in_calls.lock().unwrap());
        calls.sort();
        calls.dedup();
        calls
    }
}

pub(crate) fn from_survivor(e2e: &E2eContext) {
    let restore = Restore::new(e2e);
    restore.assert_exits("--talos-context lab", Confirms, EXIT_USAGE, "lacks the role os:admin");
    restore.assert_exits("--skip-wait", Confirms, EXIT_REJECTED, "has quorum");
    std::fs::create_dir_all(var_dir(&e2e.lab, Cp3).join("lib/longhorn")).unwrap();
    restore.run_under_load(|is_old_cluster_down| {
        restore.damage_member(Cp1);
        restore.damage_member(Cp3);
        is_old_cluster_down.store(true, Ordering::SeqCst);
        restore.assert_exits("--declare-failed cp1", Confirms, EXIT_REJECTED, "cp1 responds");
        let newer_talos = e2e.lab.layout().run_dir().join(stand_in::UNREVIEWED_TALOS_FILE);
        std::fs::write(&newer_talos, "").unwrap();
        restore.assert_exits("", Confirms, EXIT_REJECTED, "has Talos 1.19");
        std::fs::remove_file(newer_talos).unwrap();
        let screen = restore.assert_exits("", MistypesConfirmation, EXIT_REJECTED, "Source: the database on cp2");
        assert!(
            screen.contains("does not save: /var/lib/longhorn ") && screen.matches("no local volumes").count() == 2
        );
        assert_eq!(restore.take_stand_in_calls(), [""; 0]);
        kill_during_each_step(STEP_COUNT, |operator| restore.recover("", operator));
        restore.assert_exits("", Confirms, 0, "and accepts writes. defib could not restart the kubelet on gone")
    });
    assert_eq!(restore.take_stand_in_calls(), ["Reset cp1", "Reset cp2", "Reset cp3", "ServiceStart cp3"]);
    restore.shell("cd .local/state/defib/etcd-recovery/lab; grep -q /load/ *-cp2.db && ! ls temporary-*");
}

/// The stand-in adds what Talos 1.15 changes for defib: it hides the static pods, and lists no etcd that has no data.
pub(crate) fn works_with_talos_1_15_rules(e2e: &E2eContext) {
    let restore = Restore::new(e2e);
    std::fs::write(e2e.lab.layout().run_dir().join(stand_in::TALOS_1_15_FILE), "").unwrap();
    let ports = format!("    ports: {{ talos: {} }}\n    nodes:", stand_in::PORT);
    let reader = e2e.write_config("reader", &[("    nodes:", &ports), ("context: lab", "context: reader")]);
    wait_until("preflight says yes", TIMEOUT, || {
        let output = e2e.run_defib(&reader, &["preflight", "cp1"]);
        println!("{}", stdout_and_stderr(&output));
        output.status.success()
    });
    assert_eq!(restore.take_stand_in_calls(), ["Redact cp1", "Redact cp2", "Redact cp3"]);
    restore.run_under_load(|is_old_cluster_down| {
        restore.damage_member(Cp1);
        restore.damage_member(Cp3);
        is_old_cluster_down.store(true, Ordering::SeqCst);
        restore.assert_exits("", Confirms, 0, "✓ etcd is healthy on cp1, cp2 and cp3")
    });
    let mut calls = restore.take_stand_in_calls();
    calls.retain(|call| call != "ServiceStart cp3");
    assert_eq!(calls, ["Joining cp1", "Joining cp2", "Joining cp3", "Reset cp1", "Reset cp2", "Reset cp3"]);
}

pub(crate) fn from_backup(e2e: &E2eContext) {
    let restore = Restore::new(e2e);
    let talosconfig = restore.home.join("backup.talosconfig").display().to_string();
    e2e.lab.talosctl(Cp1, &["config", "new", "--roles", "os:etcd:backup", &talosconfig]).unwrap();
    let schedule = format!(
        "    snapshots: {{ every: 1h, folder: kept, encrypt-to: [{}], talos: {{ talosconfig: {talosconfig} }} }}\n    nodes:",
        generate_age_key(&restore.home)
    );
    let edits = [("    nodes:", schedule.as_str()), ("context: lab", "context: reader"), WITHOUT_ETCD_CREDENTIAL];
    let daemon_config = e2e.write_config("backup-role", &edits);
    let flags = "--snapshot latest --age-identity key.txt";
    restore.run_under_load(|is_old_cluster_down| {
        let mut daemon = e2e.spawn_daemon(&daemon_config);
        wait_until("a backup is taken", TIMEOUT, || !list_backups(e2e.defib_command(&daemon_config, &[])).is_empty());
        assert!(daemon.terminate().success());
        LabNode::CONTROL_PLANES.into_iter().for_each(|node| restore.damage_member(node));
        is_old_cluster_down.store(true, Ordering::SeqCst);
        restore.assert_exits("", Confirms, EXIT_REJECTED, "--snapshot FILE");
        let screen = restore.assert_exits(&format!("{flags} --dry-run"), Confirms, 0, "It belongs to this cluster");
        assert!(screen.contains("without the key secretbox:key2"), "{screen}");
        kill_during_each_step(STEP_COUNT, |operator| restore.recover(flags, operator));
        restore.assert_exits(flags, Confirms, 0, "✓ etcd is healthy on cp1, cp2 and cp3")
    });
    assert_eq!(restore.take_stand_in_calls(), ["Reset cp1", "Reset cp2", "Reset cp3", "ServiceStart cp3"]);
}

/// Follows the printed commands. Only the last member's node is wiped.
pub(crate) fn rolls_back_healthy_cluster(e2e: &E2eContext) {
    let restore = Restore::new(e2e);
    restore.run_under_load(|_| {
        restore.shell(&format!("defib --config {} snapshot etcd.db", restore.config.config_file.display()));
        let screen = restore.assert_exits("--snapshot etcd.db", Confirms, EXIT_REJECTED, "would replace its data");
        let commands = Vec::from_iter(screen.split("talosctl ").skip(1));
        assert_eq!(commands.len(), 2, "{screen}");
        for command in commands {
            restore.shell(&format!("talosctl {command}"));
        }
        restore.assert_exits("--snapshot etcd.db", Confirms, 0, "-n 192.0.2.21 service kubelet restart")
    });
    assert_eq!(restore.take_stand_in_calls(), ["Reboot cp2", "Reboot cp3", "Reset cp1", "ServiceStart cp3"]);
}
