//! A kubeadm or Talos lab, with defib set up to repair whatever it can.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use defib::engine_settings_from_config::{allowed_playbooks, load_config_and_playbooks};
use defib_config::playbook::{BUILTIN_PLAYBOOKS, load_playbooks};
use defib_faults::{Answer, Host, LabKind, Screen, Script};
use defib_lab::layout::VIP;
use defib_lab::{Lab, LabNode, LabUpOptions, status};
use serde_json::Value;

use crate::kubeadm;
use crate::support::{
    DEFIB_BIN, DaemonProcess, automatic_playbooks, count_nodes_with_logs_read, first_cluster_report, remove_journal,
    stdout_and_stderr, user_command_on_defib_host,
};

/// In a lab's directory, names the kind of a lab that the library has started.
const MARKER_FILE: &str = "fault-library";
const SCRIPT_TIMEOUT: &str = "180s";

pub(super) struct FaultCluster {
    lab: Lab,
    kind: LabKind,
    /// The directory with `defib.yaml` and the journal.
    home: PathBuf,
    /// The answers to the faults that this process has played on the cluster.
    pub(super) earlier_answers: Vec<Answer>,
}

impl FaultCluster {
    pub(super) fn new(lab: Lab, kind: LabKind, home: PathBuf) -> FaultCluster {
        drop_playbooks_that_cannot_run(&home.join("defib.yaml"));
        FaultCluster { lab, kind, home, earlier_answers: Vec::new() }
    }

    /// Reuses a lab of this kind that `KEEP=1` has left running. Any other user's lab is left alone.
    pub(super) fn reuse_or_start(kind: LabKind) -> FaultCluster {
        let home_in = |lab: &Lab| match kind {
            LabKind::Kubeadm | LabKind::KubeVip => kubeadm::home_dir(lab),
            LabKind::Talos => lab.layout().run_dir().to_owned(),
        };
        if let Ok(lab) = Lab::attach() {
            let marker = std::fs::read_to_string(lab.layout().run_dir().join(MARKER_FILE));
            if marker.expect("another lab is up: `defib-lab down` takes it down") == kind.name() {
                return FaultCluster::new(lab.clone(), kind, home_in(&lab));
            }
            lab.tear_down().unwrap();
        }
        println!("starting the {} lab", kind.name());
        let lab = super::tear_down_lab_on_panic(|| match kind {
            LabKind::Kubeadm => kubeadm::start_with_every_playbook_allowed(None),
            LabKind::KubeVip => kubeadm::start_with_every_playbook_allowed(kubeadm::kube_vip::binary().as_deref()),
            LabKind::Talos => start_talos_with_every_playbook_allowed(),
        });
        std::fs::write(lab.layout().run_dir().join(MARKER_FILE), kind.name()).unwrap();
        FaultCluster::new(lab.clone(), kind, home_in(&lab))
    }

    /// Returns whether the script succeeded. Talos has no shell, so its nodes' scripts run on the defib host.
    pub(super) fn run_script(&self, script: &Script, output: &File) -> bool {
        let mut variables = format!("VIP={VIP} LAB_DIR={}", self.lab.layout().run_dir().display());
        if let Host::Node(node) = script.host {
            variables += &format!(" NODE={node} ADDRESS={}", node.address());
        }
        let mut command = match script.host {
            Host::Node(node) if self.kind.uses_kubeadm() => self.lab.command_on_node(node, "timeout"),
            _ => self.command("timeout", &[]),
        };
        let functions =
            String::from_iter(self.kind.functions_files().iter().map(|file| std::fs::read_to_string(file).unwrap()));
        command.args([SCRIPT_TIMEOUT, "bash", "-ec", &format!("{variables}\n{functions}\n{}", script.commands)]);
        command.stdin(Stdio::null()).stdout(output.try_clone().unwrap()).stderr(output.try_clone().unwrap());
        command.status().unwrap().success()
    }

    /// Returns whether a guided repair succeeded, and its screens.
    pub(super) fn follow_printed_repair(&self) -> (bool, String) {
        kubeadm::follow_printed_repair(self.lab.clone())
    }

    /// Returns what does not work, by the lab's own probes.
    pub(super) fn failed_components(&self) -> Vec<String> {
        let status = status::collect_lab_status(&self.lab).unwrap();
        let mut failed = Vec::new();
        for node in &status.nodes {
            let stopped = node.running.iter().filter(|(_, is_running)| !**is_running).map(|(name, _)| *name);
            let unready = (node.readyz_result != "200").then_some("/readyz");
            failed.extend(stopped.chain(unready).map(|name| format!("{name} on {}", node.node)));
        }
        if status.vip_readyz_result != "200" || status.vip_holders.len() != 1 {
            failed.push("the VIP".to_owned());
        }
        failed
    }

    /// Starts a daemon that knows nothing of earlier faults, and has used up none of its limits.
    pub(super) fn spawn_new_daemon(&self, log: File) -> DaemonProcess {
        if self.kind.uses_kubeadm() {
            kubeadm::backdate_manifests(&self.lab);
        }
        let journal_dir = self.home.join("journal");
        remove_journal(&journal_dir);
        let child = self.command(DEFIB_BIN, &["run"]).stdout(Stdio::null()).stderr(log).spawn().unwrap();
        DaemonProcess { child, journal_dir }
    }

    /// Whether the daemon has read every node's logs and options, with which it compares later ones.
    pub(super) fn has_daemon_read_every_node(&self) -> bool {
        let metrics = self.command("curl", &["-sm5", "http://127.0.0.1:9870/metrics"]).output().unwrap();
        count_nodes_with_logs_read(&stdout_and_stderr(&metrics)) >= LabNode::CONTROL_PLANES.len()
    }

    /// Runs `status`, `check` or `explain` for its text, and again for its JSON.
    pub(super) fn screen_of(&self, command: &str) -> Screen {
        let text = self.defib_output(&[command]);
        Screen::new(text, self.report_of(command))
    }

    pub(super) fn report_of(&self, command: &str) -> Value {
        first_cluster_report(&self.command(DEFIB_BIN, &[command, "--output", "json"]).output().unwrap())
    }

    pub(super) fn defib_output(&self, arguments: &[&str]) -> String {
        stdout_and_stderr(&self.command(DEFIB_BIN, arguments).output().unwrap())
    }

    fn command(&self, program: &str, arguments: &[&str]) -> Command {
        let mut command = user_command_on_defib_host(&self.lab, &self.home, Path::new(program));
        command.args(arguments);
        command
    }
}

/// A listed playbook that needs a hypervisor or SSH access, and lacks it, would keep the cluster AT RISK.
fn drop_playbooks_that_cannot_run(file: &Path) {
    let (config, playbooks) = load_config_and_playbooks(file, |dir| load_playbooks(BUILTIN_PLAYBOOKS, dir)).unwrap();
    let allowed = Vec::from_iter(allowed_playbooks(&config.clusters[0], &playbooks).map(|playbook| &playbook.name));
    let text = std::fs::read_to_string(file).unwrap();
    let list = text.lines().map(str::trim_start).find(|line| line.starts_with("arm-unproven:")).unwrap();
    std::fs::write(file, text.replace(list, &format!("arm-unproven: {allowed:?}"))).unwrap();
}

fn start_talos_with_every_playbook_allowed() -> Lab {
    let options = LabUpOptions { keeps_files_in_memory: true, uses_real_talos: true, ..LabUpOptions::default() };
    let lab = Lab::up(&options).expect("the lab comes up");
    let file = lab.layout().observe_mode_config_file();
    let mut config = std::fs::read_to_string(&file).unwrap();
    let allowed = format!("arm-unproven: {:?}", automatic_playbooks());
    for (from, to) in [("mode: observe", "mode: act"), ("arm: [restart-kubelet]", &allowed)] {
        assert!(config.contains(from), "the lab's configuration has no {from:?}");
        config = config.replace(from, to);
    }
    std::fs::write(file, config).unwrap();
    let run_dir = lab.layout().run_dir();
    let script = format!(". {}; grant_role {DEFIB_BIN}", LabKind::Talos.functions_files()[0].display());
    let mut command = user_command_on_defib_host(&lab, run_dir, Path::new("bash"));
    command.args(["-ec", &script]).env("LAB_DIR", run_dir).env("ADDRESS", VIP.to_string());
    let output = command.output().unwrap();
    assert!(output.status.success(), "{}", stdout_and_stderr(&output));
    lab
}
