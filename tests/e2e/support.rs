//! Test support: access to the lab (a real control plane on this machine), running defib on the lab's defib host (a
//! network namespace outside the cluster), and waiting for conditions.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::time::{Duration, Instant};

use defib_journal::{JournalReader, RecordRow};
use defib_lab::layout::LAB_NAME_VAR;
use defib_lab::{Lab, LabNode};

/// The binary under test.
pub(crate) const DEFIB_BIN: &str = env!("CARGO_BIN_EXE_defib");
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Clone)]
pub(crate) struct E2eContext {
    pub(crate) lab: Lab,
}

impl E2eContext {
    /// Removes all faults and waits until the cluster is ready.
    pub(crate) fn heal_lab(&self) {
        self.lab.clear_faults_and_recover().expect("the lab heals");
    }

    /// Writes a copy of the lab's configuration, with its own journal and these replacements.
    pub(crate) fn write_config(&self, name: &str, edits: &[(&str, &str)]) -> TestConfig {
        let layout = self.lab.layout();
        let mut text = std::fs::read_to_string(layout.observe_mode_config_file()).unwrap();
        remove_journal(&layout.run_dir().join(format!("e2e-{name}")));
        for (from, to) in edits.iter().copied().chain([("journal: journal", format!("journal: e2e-{name}").as_str())]) {
            assert!(text.contains(from), "the lab's configuration has no {from:?}:\n{text}");
            text = text.replace(from, to);
        }
        let file = layout.observe_mode_config_file().with_file_name(format!("e2e-{name}.yaml"));
        std::fs::write(&file, text).unwrap();
        let journal_dir = file.with_file_name(format!("e2e-{name}"));
        TestConfig { config_file: file, journal_dir }
    }

    /// Builds a defib command that runs on the defib host.
    pub(crate) fn defib_command(&self, config: &TestConfig, arguments: &[&str]) -> Command {
        let mut command = self.lab.command_on_defib_host(Path::new(DEFIB_BIN)).unwrap();
        command.args(["--config".as_ref(), config.config_file.as_os_str()]).args(arguments);
        command
    }

    pub(crate) fn run_defib(&self, config: &TestConfig, arguments: &[&str]) -> Output {
        self.defib_command(config, arguments).output().unwrap()
    }

    /// `check --output json`: the exit code and the first report.
    pub(crate) fn run_check_json(&self, config: &TestConfig) -> (i32, serde_json::Value) {
        let output = self.run_defib(config, &["check", "--output", "json"]);
        let reports = parse_json_stdout(&output);
        (output.status.code().unwrap(), reports[0].clone())
    }

    /// Returns `status --output json` for the first cluster; null while there is none.
    pub(crate) fn run_status_json(&self, config: &TestConfig) -> serde_json::Value {
        first_cluster_report(&self.run_defib(config, &["status", "--output", "json"]))
    }

    pub(crate) fn spawn_daemon(&self, config: &TestConfig) -> DaemonProcess {
        let child =
            self.defib_command(config, &["run"]).stdout(Stdio::null()).stderr(Stdio::inherit()).spawn().unwrap();
        DaemonProcess { child, journal_dir: config.journal_dir.clone() }
    }

    /// Counts the mutating calls to all machineds since the lab came up.
    pub(crate) fn mutating_talos_call_count(&self) -> usize {
        let calls = |node| self.lab.read_talos_calls(node).unwrap().into_iter().filter(|call| call.is_mutating).count();
        LabNode::CONTROL_PLANES.into_iter().map(calls).sum()
    }

    /// Runs `work` in the network namespace of the defib host, on its own thread.
    pub(crate) fn run_on_defib_host<T: Send>(&self, work: impl AsyncFnOnce() -> T + Send) -> T {
        let namespace = self.lab.layout().namespace_file(defib_lab::LabNamespace::DefibHost);
        std::thread::scope(|scope| {
            let thread = scope.spawn(move || {
                let file = std::fs::File::open(&namespace).unwrap();
                nix::sched::setns(file, nix::sched::CloneFlags::CLONE_NEWNET).unwrap();
                let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
                runtime.block_on(work())
            });
            thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        })
    }
}

/// Returns a command for the defib host that runs in `home`, and sees none of the developer's environment.
pub(crate) fn user_command_on_defib_host(lab: &Lab, home: &Path, program: &Path) -> Command {
    let mut command = lab.command_on_defib_host(program).unwrap();
    let defib_dir = Path::new(DEFIB_BIN).with_file_name("");
    let programs_dir = lab.layout().binary_symlink("");
    command.env_clear().envs(std::env::var(LAB_NAME_VAR).map(|name| (LAB_NAME_VAR, name)));
    command.env("PATH", format!("{}:{}:/usr/bin:/bin", defib_dir.display(), programs_dir.display()));
    command.env("HOME", home).env("LANG", "C.UTF-8").current_dir(home);
    command
}

/// Returns the first cluster's report in the JSON of `check`, `status` or `explain`; null if there is none.
pub(crate) fn first_cluster_report(output: &Output) -> serde_json::Value {
    let json: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
    json.get("clusters").unwrap_or(&json)[0].clone()
}

/// Returns the names of the built-in playbooks, except those that replace or remove a voting member, which only
/// `defib recover` may run.
pub(crate) fn automatic_playbooks() -> Vec<&'static str> {
    let names = defib_config::playbook::BUILTIN_PLAYBOOKS.iter().map(|(name, _)| *name);
    names.filter(|name| !name.starts_with("replace-") && *name != "remove-gone-member").collect()
}

/// Removes a journal, if there is one, and the high-water mark by which defib would notice that it was deleted.
pub(crate) fn remove_journal(journal_dir: &Path) {
    let _ = std::fs::remove_dir_all(journal_dir);
    let _ = std::fs::remove_file(journal_dir.with_extension("mark"));
}

/// Panics with both output streams unless stdout is JSON.
#[track_caller]
pub(crate) fn parse_json_stdout(output: &Output) -> serde_json::Value {
    let stdout = String::from_utf8_lossy(&output.stdout);
    match serde_json::from_str(&stdout) {
        Ok(value) => value,
        Err(error) => panic!("{error}: {stdout}{}", String::from_utf8_lossy(&output.stderr)),
    }
}

/// Runs a third-party client that reads its calls from stdin and prints a JSON array of the responses.
pub(crate) fn run_json_client(command: &mut Command, request: &serde_json::Value) -> Vec<serde_json::Value> {
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    child.stdin.take().unwrap().write_all(request.to_string().as_bytes()).unwrap();
    let output = child.wait_with_output().unwrap();
    assert!(output.status.success(), "{request:#}");
    serde_json::from_slice(&output.stdout).unwrap()
}

pub(crate) struct TestConfig {
    pub(crate) config_file: PathBuf,
    pub(crate) journal_dir: PathBuf,
}

/// A daemon; killed when dropped, so that a failed test leaves none.
pub(crate) struct DaemonProcess {
    pub(crate) child: Child,
    pub(crate) journal_dir: PathBuf,
}

impl DaemonProcess {
    /// The newest records of a kind, newest first; empty while there is no journal.
    pub(crate) fn journal_records(&self, kind: &str) -> Vec<RecordRow> {
        let read = || JournalReader::open(&self.journal_dir)?.recent_records(1000, None, &[kind]);
        read().map(|page| page.rows).unwrap_or_default()
    }

    pub(crate) fn has_started(&self) -> bool {
        !self.journal_records("start").is_empty()
    }

    /// Whether a playbook run has ended with the outcome `recovered`.
    pub(crate) fn has_successful_repair(&self) -> bool {
        self.journal_records("run").iter().any(|row| row.raw_body["state"] == "recovered")
    }

    pub(crate) fn journaled_action_count(&self) -> usize {
        self.journaled_actions().len()
    }

    /// Returns each action as `PLAYBOOK NODE`, sorted.
    pub(crate) fn journaled_actions(&self) -> Vec<String> {
        let mut actions = self.journaled_actions_newest_first();
        actions.sort();
        actions
    }

    pub(crate) fn journaled_actions_newest_first(&self) -> Vec<String> {
        let rows = JournalReader::open(&self.journal_dir).unwrap().recent_step_intents(1000).unwrap().rows;
        rows.iter().map(|row| format!("{} {}", row.playbook, row.node)).collect()
    }

    /// Whether the finding was `raised` or `cleared` (see `change`) at least once.
    pub(crate) fn has_finding_change(&self, finding: &str, change: &str) -> bool {
        self.journal_records("finding")
            .iter()
            .any(|row| row.raw_body["finding"] == finding && row.raw_body["change"] == change)
    }

    /// Like `has_finding_change`, for one node.
    pub(crate) fn has_node_finding_change(&self, finding: &str, node: &str, change: &str) -> bool {
        self.journal_records("finding")
            .iter()
            .map(|row| &row.raw_body)
            .any(|body| body["finding"] == finding && body["scope"] == node && body["change"] == change)
    }

    /// Returns the latest change of a node's finding: `raised`, `cleared`, or empty if the journal has none.
    pub(crate) fn last_node_finding_change(&self, finding: &str, node: &str) -> String {
        let rows = self.journal_records("finding");
        let is_match = |body: &&serde_json::Value| body["finding"] == finding && body["scope"] == node;
        let changes = rows.iter().map(|row| &row.raw_body).filter(is_match).filter_map(|body| body["change"].as_str());
        changes.into_iter().find(|change| ["raised", "cleared"].contains(change)).unwrap_or_default().to_owned()
    }

    pub(crate) fn terminate(&mut self) -> std::process::ExitStatus {
        let pid = nix::unistd::Pid::from_raw(i32::try_from(self.child.id()).unwrap());
        nix::sys::signal::kill(pid, nix::sys::signal::Signal::SIGTERM).unwrap();
        let mut status = None;
        wait_until("the daemon exits after SIGTERM", Duration::from_secs(20), || {
            status = self.child.try_wait().unwrap();
            status.is_some()
        });
        status.unwrap()
    }
}

impl Drop for DaemonProcess {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Polls until the condition is true, and panics at the timeout. Timeouts are generous, for busy machines.
/// An expensive condition is polled less often, so that polling does not starve the cluster.
pub(crate) fn wait_until(description: &str, timeout: Duration, condition: impl FnMut() -> bool) {
    poll_until(description, timeout, Duration::from_secs(1), condition);
}

/// Like [`wait_until`], for a condition that also repeats a fault and must therefore run often.
pub(crate) fn wait_until_polling_fast(description: &str, timeout: Duration, condition: impl FnMut() -> bool) {
    poll_until(description, timeout, MIN_POLL_INTERVAL, condition);
}

fn poll_until(description: &str, timeout: Duration, max_interval: Duration, mut condition: impl FnMut() -> bool) {
    let started = Instant::now();
    loop {
        let poll_started = Instant::now();
        if condition() {
            return;
        }
        assert!(started.elapsed() < timeout, "not within {} s: {description}", timeout.as_secs());
        std::thread::sleep((poll_started.elapsed() * 5).clamp(MIN_POLL_INTERVAL, max_interval));
    }
}

/// Counts the nodes whose logs and options the daemon has read, according to its metrics.
pub(crate) fn count_nodes_with_logs_read(metrics: &str) -> usize {
    metrics.lines().filter(|line| line.contains("talos.components") && !line.ends_with("NaN")).count()
}

/// Returns the rounds in which a repair must succeed: five, or as many as `ROUNDS` says.
pub(crate) fn repair_test_rounds() -> std::ops::RangeInclusive<usize> {
    1..=std::env::var("ROUNDS").map_or(5, |count| count.parse().expect("ROUNDS is a number"))
}

pub(crate) fn stdout_and_stderr(output: &Output) -> String {
    [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes)).concat()
}

pub(crate) fn run_successfully(mut command: Command) -> String {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {}\n{}", output.status, stdout_and_stderr(&output));
    String::from_utf8(output.stdout).unwrap()
}
