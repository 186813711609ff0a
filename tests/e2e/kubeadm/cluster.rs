//! A kubeadm lab as its operator sees it: a shell on each node, and defib in a home directory on the defib host.
//!
//! In defib's JSON reports, a finding's `scope` is a node name or `cluster`, `class` is its severity and `next` lists
//! the suggested steps. The cluster state `well` means healthy.

use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::time::{Duration, Instant};

use defib_lab::layout::LAB_NAME_VAR;
use defib_lab::{Lab, LabNode};
use serde_json::Value;

use super::host_state::HostState;
use super::setup::run_successfully;
use crate::support::{
    DEFIB_BIN, DaemonProcess, first_cluster_report, remove_journal, stdout_and_stderr, user_command_on_defib_host,
    wait_until,
};
use crate::teardown::leftover_lab_resources;

/// Longer than a node's grace period or a container's backoff in these tests, on a busy machine.
pub(super) const TIMEOUT: Duration = Duration::from_secs(240);
/// The time for a container that has just started to log why it exits, on a busy machine.
const LOG_TIMEOUT: Duration = Duration::from_secs(30);
/// Each `check` opens new connections to every server, so faster polling would overload a busy cluster.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// A command with one of these changes a node, so it is run only as a repair.
const REPAIR_COMMAND_FRAGMENTS: [&str; 4] = ["systemctl restart", "systemctl start", "crictl stop", "certs renew"];

/// The error of `crictl logs` without a container. It is acceptable only if the suggested steps explain it.
const NO_CONTAINER_ERROR: &str = "ID cannot be empty";

pub(super) struct KubeadmCluster {
    pub(super) lab: Lab,
    /// The home and working directory of defib's user.
    pub(super) home: PathBuf,
    started: Instant,
}

impl KubeadmCluster {
    pub(super) fn start(kubernetes_version: Option<&str>, kube_vip: Option<&Path>) -> KubeadmCluster {
        let started = Instant::now();
        let lab =
            Lab::up_with_kubeadm(kubernetes_version, kube_vip, |line| println!("{line}")).expect("the lab comes up");
        let cluster = KubeadmCluster { home: home_dir(&lab), lab, started };
        std::fs::create_dir(&cluster.home).unwrap();
        cluster.assert_nodes_cannot_change_host();
        cluster
    }

    pub(super) fn attach(lab: Lab) -> KubeadmCluster {
        KubeadmCluster { home: home_dir(&lab), lab, started: Instant::now() }
    }

    /// Starts a cluster, runs the test and removes the cluster. Checks that the host stays unchanged.
    pub(super) fn run_on_new_cluster(kubernetes_version: Option<&str>, test: impl FnOnce(&KubeadmCluster)) {
        KubeadmCluster::run_on(|| KubeadmCluster::start(kubernetes_version, None), test);
    }

    pub(super) fn run_on(start: impl FnOnce() -> KubeadmCluster, test: impl FnOnce(&KubeadmCluster)) {
        let host = HostState::read();
        let cluster = start();
        test(&cluster);
        host.assert_unchanged();
        cluster.lab.tear_down().unwrap();
        host.assert_unchanged();
        assert_eq!(leftover_lab_resources(&std::env::var(LAB_NAME_VAR).unwrap_or_default()), [""; 0]);
    }

    fn assert_nodes_cannot_change_host(&self) {
        let writable = "find /proc/sys /sys/kernel /sys/module -path /proc/sys/net -prune -o -type f -writable \
                        ! -fstype tmpfs -print";
        assert_eq!(self.run_on_node(LabNode::Cp1, writable), "");
        // CAP_SYS_MODULE, CAP_SYS_BOOT and CAP_SYS_TIME.
        let forbidden_capabilities = 1 << 16 | 1 << 22 | 1 << 25;
        for process in ["1", "self"] {
            let line = self.run_on_node(LabNode::Cp1, &format!("grep CapBnd /proc/{process}/status | cut -f 2"));
            assert_eq!(u64::from_str_radix(line.trim(), 16).unwrap() & forbidden_capabilities, 0, "{line}");
        }
    }

    /// Prints a line of the test's transcript.
    pub(super) fn log(&self, text: &str) {
        println!("[{:3} s] {}", self.started.elapsed().as_secs(), text.trim_end());
    }

    pub(super) fn run_on_node_unchecked(&self, node: LabNode, line: &str) -> Output {
        self.lab.command_on_node(node, "bash").args(["-c", line]).output().unwrap()
    }

    /// Runs a shell command as root on a node, and returns its stdout. It must succeed.
    pub(super) fn run_on_node(&self, node: LabNode, line: &str) -> String {
        let output = self.run_on_node_unchecked(node, &format!("set -e; {line}"));
        assert!(output.status.success(), "{node}# {line}\n{}", stdout_and_stderr(&output));
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    pub(super) fn run_on_all_nodes(&self, line: &str) {
        for node in LabNode::CONTROL_PLANES {
            self.run_on_node(node, line);
        }
    }

    /// Copies a file of this machine to a node, where it is executable.
    pub(super) fn copy_to_node(&self, node: LabNode, source: &Path, destination: &str) {
        let mut command = self.lab.command_on_node(node, "install");
        command.args(["-D", "/dev/stdin", destination]).stdin(std::fs::File::open(source).unwrap());
        run_successfully(command);
    }

    /// Repeats a shell command on a node until it succeeds.
    pub(super) fn retry_on_node(&self, node: LabNode, line: &str) {
        wait_until(&format!("{node}# {line}"), TIMEOUT, || self.run_on_node_unchecked(node, line).status.success());
    }

    pub(super) fn command_on_defib_host(&self, program: &Path) -> Command {
        user_command_on_defib_host(&self.lab, &self.home, program)
    }

    /// Returns a defib command that finds `defib.yaml` but no kubeconfig.
    pub(super) fn defib_command(&self, arguments: &[&str]) -> Command {
        let mut command = self.command_on_defib_host(Path::new(DEFIB_BIN));
        command.args(arguments);
        command
    }

    /// Returns a defib command that finds `admin.conf` in `KUBECONFIG`, but no `defib.yaml`.
    pub(super) fn defib_with_admin_kubeconfig(&self, arguments: &[&str]) -> Command {
        let mut command = self.defib_command(arguments);
        command.env("KUBECONFIG", self.lab.layout().kubeconfig_file()).current_dir("/");
        command
    }

    pub(super) fn spawn_daemon(&self) -> DaemonProcess {
        let child = self.defib_command(&["run"]).stdout(Stdio::null()).spawn().unwrap();
        DaemonProcess { child, journal_dir: self.home.join("journal") }
    }

    /// Runs a test on the recovered cluster, with a daemon whose journal has no earlier repair. Cooldowns and rate
    /// limits would otherwise block the next one.
    pub(super) fn with_new_daemon<T>(&self, test: impl FnOnce(&DaemonProcess) -> T) -> T {
        self.with_new_daemon_during_fault(|daemon| {
            self.await_recovery();
            test(daemon)
        })
    }

    /// Like [`Self::with_new_daemon`], without waiting for the cluster to recover.
    pub(super) fn with_new_daemon_during_fault<T>(&self, test: impl FnOnce(&DaemonProcess) -> T) -> T {
        let mut daemon = self.spawn_daemon();
        let result = test(&daemon);
        assert!(daemon.terminate().success());
        remove_journal(&daemon.journal_dir);
        result
    }

    /// Polls `check` or `status` until the report on the cluster satisfies the condition, and returns that report.
    pub(super) fn await_report(&self, mut command: Command, goal: &str, condition: impl Fn(&Value) -> bool) -> Value {
        command.args(["--output", "json"]);
        let started = Instant::now();
        loop {
            let output = command.output().unwrap();
            let report = &first_cluster_report(&output);
            if condition(report) {
                if command.get_args().any(|argument| argument == "check") {
                    assert_eq!(output.status.code(), Some(check_exit_code(report)), "{report:#}");
                }
                return report.clone();
            }
            let stderr = String::from_utf8_lossy(&output.stderr);
            assert!(started.elapsed() < TIMEOUT, "timed out: {goal}\n{command:?}\n{stderr}{report:#}");
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// Waits until the daemon and `check` both report every expected finding, given as name and scope. `check` must
    /// name one of them as the root cause. Returns the report of `check`.
    pub(super) fn await_diagnosis(&self, state: &str, expected: &[(&str, &str)]) -> Value {
        let goal = format!("{state} with {expected:?}");
        let has_findings = |report: &Value| {
            report["state"] == state && expected.iter().all(|(name, scope)| find_finding(report, name, scope).is_some())
        };
        self.await_report(self.defib_command(&["status"]), &goal, has_findings);
        let report = self.await_report(self.defib_command(&["check"]), &goal, |report| {
            has_findings(report) && expected.iter().any(|(name, scope)| is_finding(&report["root"], name, scope))
        });
        self.log(&format!("{goal}, root {}\n  {}\n  {}", report["root"], report["sentence"], report["cause"]));
        report
    }

    /// Waits until the daemon and `check` both find nothing worse than a risk. The daemon keeps a finding open for
    /// minutes after its third occurrence, but marks it as `passing`.
    pub(super) fn await_recovery(&self) {
        let is_fault = |finding: &Value| {
            (finding["class"] == "degraded" || finding["class"] == "outage") && finding["passing"] != true
        };
        let is_recovered = |report: &Value| match report["state"].as_str() {
            Some("well" | "risk") => true,
            Some("degraded") => !report["findings"].as_array().unwrap().iter().any(is_fault),
            _ => false,
        };
        for command in ["status", "check"] {
            self.await_report(self.defib_command(&[command]), "the cluster has recovered", is_recovered);
        }
        self.log("recovered");
    }

    /// Runs the read-only commands in a finding's steps on `node`, or on the defib host if they belong there. Each must
    /// work, and together their output must show `cause`. A crash-looping container has no log at the moment when it
    /// starts, so this waits for that condition.
    pub(super) fn assert_suggested_commands_show(
        &self,
        report: &Value,
        (finding, scope): (&str, &str),
        node: LabNode,
        cause: &str,
    ) {
        let mut lines = suggested_commands(report, finding, scope);
        lines.retain(|line| !REPAIR_COMMAND_FRAGMENTS.iter().any(|fragment| line.contains(fragment)));
        let steps = find_finding(report, finding, scope).unwrap()["next"].to_string();
        let started = Instant::now();
        loop {
            let mut transcript = String::new();
            let mut failures = Vec::new();
            for line in &lines {
                let output = self.run_on_node_or_defib_host(node, line);
                self.log(&format!("{node}# {line} ({})", output.status));
                let text = stdout_and_stderr(&output);
                let is_explained = text.contains(NO_CONTAINER_ERROR) && steps.contains(NO_CONTAINER_ERROR);
                if !has_expected_exit_code(line, &output) && !is_explained {
                    failures.push(line);
                }
                transcript += &text;
            }
            if failures.is_empty() && transcript.contains(cause) {
                return;
            }
            assert!(
                started.elapsed() < LOG_TIMEOUT,
                "{finding} on {scope} must show {cause:?}; failed: {failures:?}\n{transcript}"
            );
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    fn run_on_node_or_defib_host(&self, node: LabNode, line: &str) -> Output {
        if line.starts_with("defib ") || line.starts_with("ping ") {
            // As with Ctrl-C. After SIGTERM, ping would not write its buffered output.
            return self
                .command_on_defib_host(Path::new("timeout"))
                .args(["--signal=INT", "2", "bash", "-c", line])
                .output()
                .unwrap();
        }
        self.run_on_node_unchecked(node, line)
    }

    /// Runs the command in a finding's steps that contains `fragment`.
    pub(super) fn run_suggested_repair(
        &self,
        report: &Value,
        (finding, scope): (&str, &str),
        node: LabNode,
        fragment: &str,
    ) {
        let commands = suggested_commands(report, finding, scope);
        let line = commands.iter().find(|line| line.contains(fragment));
        let line = line.unwrap_or_else(|| panic!("{finding} on {scope} does not suggest {fragment:?}: {commands:#?}"));
        self.log(&format!("{node}# {line}"));
        self.run_on_node(node, line);
    }
}

pub(crate) fn home_dir(lab: &Lab) -> PathBuf {
    lab.layout().run_dir().join("home")
}

/// Returns the documented exit code of `defib check` for this report.
fn check_exit_code(report: &Value) -> i32 {
    match report["state"].as_str() {
        Some("well" | "risk") => 0,
        Some("outage") => 1,
        Some("degraded") => 5,
        _ => 4,
    }
}

pub(super) fn is_finding(finding: &Value, name: &str, scope: &str) -> bool {
    finding["finding"] == name && finding["scope"] == scope
}

pub(super) fn find_finding<'a>(report: &'a Value, name: &str, scope: &str) -> Option<&'a Value> {
    report["findings"].as_array()?.iter().find(|finding| is_finding(finding, name, scope) && finding["passing"] != true)
}

/// Returns the commands in a finding's steps. Other text in backticks is a single word, such as a path.
fn suggested_commands(report: &Value, name: &str, scope: &str) -> Vec<String> {
    let finding = find_finding(report, name, scope).unwrap_or_else(|| panic!("no {name} on {scope}: {report:#}"));
    let steps = finding["next"].as_array().unwrap().iter().filter_map(Value::as_str);
    let quoted = steps.flat_map(|step| step.split('`').skip(1).step_by(2));
    quoted.filter(|text| text.contains(' ')).map(str::to_owned).collect()
}

/// Some commands report what they found by their exit code.
fn has_expected_exit_code(line: &str, output: &Output) -> bool {
    match output.status.code() {
        Some(0) => true,
        // No line matches, or no reply came.
        Some(1) => (line.contains("| grep ") || line.starts_with("ping ")) && output.stderr.is_empty(),
        // A unit is not active.
        Some(3) => line.starts_with("systemctl "),
        // ping runs until it is stopped.
        Some(124) => line.starts_with("ping "),
        _ => false,
    }
}
