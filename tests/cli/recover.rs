//! Interactive `defib recover` against rehearsals in mode observe: what one confirmation covers, and what revokes it.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::Shutdown;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use defib_harness::exit_codes::{EXIT_DEGRADED, EXIT_NOT_RECOVERED, EXIT_OUTAGE, EXIT_REJECTED, EXIT_USAGE};
use serde_json::{Value, json};

use super::{ChildGuard, DEFIB_BIN, exit_code_stdout_stderr, isolated_defib_command, wait_until};
use crate::collapse_whitespace;

/// A playbook for a lost VIP that can run on every node, and always counts as a success: the finding that it
/// verifies never opens.
fn placebo_playbook(steady_s: u32) -> String {
    let cooldown_s = steady_s + 50;
    format!(
        "name: placebo\nwhen: {{ finding: vip-lost, for: 60s }}\nrequire: [ talos-reachable ]\n\
         limits: {{ per-node: 2 per 1h, per-cluster: 4 per 1h, cooldown: {cooldown_s}s }}\n\
         steps:\n  - restart-service: {{ service: kubelet, deadline: 60s }}\n\
         verify: {{ cleared: machine-frozen, within: 45s, steady-for: {steady_s}s }}\non-failure: notify\n"
    )
}

/// `--skip-wait` skips the `for` duration of the playbook's trigger.
const RECOVER_PLACEBO_ARGS: &str = "recover --playbook placebo --skip-wait";

struct SimulatedOutageDaemon {
    _daemon: ChildGuard,
    dir: tempfile::TempDir,
}

impl SimulatedOutageDaemon {
    fn start(outage_scenario: &str, speed: &str, playbook: Option<&str>) -> SimulatedOutageDaemon {
        let playbook = playbook.map(|text| ("placebo", text));
        SimulatedOutageDaemon::start_with_playbooks(outage_scenario, speed, playbook.as_slice())
    }

    /// Each playbook is a name and a YAML text.
    fn start_with_playbooks(outage_scenario: &str, speed: &str, playbooks: &[(&str, &str)]) -> SimulatedOutageDaemon {
        let dir = tempfile::tempdir().unwrap();
        let mut command = isolated_defib_command();
        command.args([
            "rehearse",
            outage_scenario,
            "--mode",
            "observe",
            "--keep",
            "--speed",
            speed,
            "--journal",
            "kept",
        ]);
        if !playbooks.is_empty() {
            std::fs::create_dir(dir.path().join("own")).unwrap();
            for (name, text) in playbooks {
                std::fs::write(dir.path().join(format!("own/{name}.yaml")), text).unwrap();
            }
            command.arg("--playbooks").arg(dir.path().join("own"));
        }
        let (daemon, mut lines) = ChildGuard::spawn_with_stdout_lines(command.arg("--all").current_dir(dir.path()));
        assert!(lines.any(|line| line.unwrap().contains("BREAK")), "the scenario did not start");
        std::thread::spawn(move || lines.count());
        SimulatedOutageDaemon { _daemon: daemon, dir }
    }

    fn command(&self, binary: impl AsRef<Path>) -> Command {
        let mut command = Command::new(binary.as_ref());
        command.current_dir(self.dir.path().join("kept")).env("NO_COLOR", "1").stdout(Stdio::piped());
        command
    }

    fn spawn(&self, line: &str) -> Child {
        let mut command = self.command(DEFIB_BIN);
        command.args(line.split(' ')).stdin(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap()
    }

    fn run_json(&self, line: &str) -> (i32, Value) {
        let (code, stdout, _) =
            exit_code_stdout_stderr(self.spawn(&format!("{line} -o json")).wait_with_output().unwrap());
        (code, serde_json::from_str(&stdout).unwrap_or_default())
    }

    /// In the JSON output, `would` marks a plan that can run now.
    fn wait_for_runnable_plans(&self, line: &str, min_count: usize) {
        wait_until("there are plans", || {
            let plans = self.run_json(&format!("{line} --dry-run")).1["plans"].take();
            plans.as_array().is_some_and(|list| list.iter().filter(|plan| plan["would"] == true).count() >= min_count)
        });
    }

    fn cluster_status(&self) -> Value {
        self.run_json("status").1["clusters"][0].take()
    }

    /// Returns the runs that an operator requested, such as `placebo on cp1`.
    fn requested_runs(&self) -> Vec<String> {
        let history = collapse_whitespace(
            &exit_code_stdout_stderr(self.spawn("history --limit 1000").wait_with_output().unwrap()).1,
        );
        let run = |after: &str| after.split([' ', ',']).skip(1).take(3).collect::<Vec<_>>().join(" ");
        let mut runs = Vec::from_iter(history.split("requested R-").skip(1).map(run));
        runs.sort();
        runs
    }

    /// Runs the command on a terminal and confirms its first prompt. Declines any later prompt.
    fn run_and_confirm(&self, line: &str, on_first_prompt: impl FnOnce()) -> (i32, String) {
        let mut script = self.command("script");
        script.args(["--quiet", "--return", "--command", &format!("{DEFIB_BIN} {line}"), "/dev/null"]);
        let mut terminal = ChildGuard(script.stdin(Stdio::piped()).spawn().unwrap());
        let mut keys = terminal.0.stdin.take().unwrap();
        let mut screen = BufReader::new(terminal.0.stdout.take().unwrap());
        let mut output = Vec::new();
        let mut on_first_prompt = Some(on_first_prompt);
        while screen.read_until(b']', &mut output).unwrap() > 0 {
            if output.ends_with(b"[y/N]") {
                if let Some(callback) = on_first_prompt.take() {
                    callback();
                    keys.write_all(b"y\n").unwrap();
                } else {
                    keys.write_all(b"n\n").unwrap();
                }
            }
        }
        (terminal.0.wait().unwrap().code().unwrap(), collapse_whitespace(&String::from_utf8_lossy(&output)))
    }
}

#[test]
fn one_confirmation_restores_the_cluster() {
    let rehearsal = SimulatedOutageDaemon::start("vip-lost", "4", None);
    rehearsal.wait_for_runnable_plans("recover --skip-wait", 2);
    let (code, output) = rehearsal.run_and_confirm("recover --skip-wait", || {});
    assert_eq!((code, output.matches("[y/N]").count()), (0, 1), "{output}");
    assert!(output.contains("THEN revive-vip on cp") && output.contains("✓ HEALTHY (cluster \"model\""), "{output}");
    assert_eq!(rehearsal.requested_runs().len(), 1, "repairs that are no longer needed are skipped: {output}");
}

#[test]
fn one_confirmation_covers_three_nodes_and_exit_code_reflects_the_cluster() {
    let rehearsal = SimulatedOutageDaemon::start("incident-a", "4", None);
    wait_until("cp3 is frozen", || rehearsal.cluster_status()["findings"].to_string().contains("machine-frozen"));
    rehearsal.wait_for_runnable_plans("recover", 3);
    let (code, output) = rehearsal.run_and_confirm("recover --playbook prioritise-control-plane --wait 10s", || {});
    assert_eq!(
        rehearsal.requested_runs(),
        ["cp1", "cp2", "cp3"].map(|node| format!("prioritise-control-plane on {node}"))
    );
    assert!(
        output.contains("followed by 2 more as listed above? [y/N]") && output.matches("[y/N]").count() == 1,
        "{output}"
    );
    // cp3 stays frozen, and the API servers may still be in back-off.
    let last = output.rsplit_once("SIMULATION").unwrap().1;
    assert!(
        code == EXIT_DEGRADED && last.contains("▼ DEGRADED") || code == EXIT_OUTAGE && last.contains("✗ OUTAGE"),
        "{code}: {output}"
    );
}

#[test]
fn yes_flag_runs_one_action_and_skips_nodes_not_in_the_plan() {
    let rehearsal = SimulatedOutageDaemon::start("vip-lost", "4", Some(&placebo_playbook(1)));
    rehearsal.wait_for_runnable_plans(RECOVER_PLACEBO_ARGS, 3);
    let (code, result) = rehearsal.run_json(&format!("{RECOVER_PLACEBO_ARGS} --yes"));
    assert_eq!(
        (code, &result["result"], &result["run"]),
        (EXIT_NOT_RECOVERED, &"not-recovered".into(), &result["runs"][0]),
        "{result:#}"
    );
    assert_eq!(rehearsal.requested_runs(), ["placebo on cp1"]);
    // cp1 cools down while the plan is printed, and could run again before the command ends.
    let finished =
        rehearsal.spawn(&format!("{RECOVER_PLACEBO_ARGS} --yes --until-healthy")).wait_with_output().unwrap();
    let code = finished.status.code();
    let output = collapse_whitespace(&exit_code_stdout_stderr(finished).1);
    assert!(
        code == Some(EXIT_NOT_RECOVERED)
            && output.contains("placebo on cp1 was not part of the plan and needs a new confirmation"),
        "{output}"
    );
    assert_eq!(rehearsal.requested_runs(), ["placebo on cp1", "placebo on cp2", "placebo on cp3"]);
}

#[test]
fn pause_revokes_the_confirmation() {
    let rehearsal = SimulatedOutageDaemon::start("vip-lost", "4", Some(&placebo_playbook(40)));
    rehearsal.wait_for_runnable_plans(RECOVER_PLACEBO_ARGS, 3);
    let recovering = rehearsal.spawn(&format!("{RECOVER_PLACEBO_ARGS} --yes --until-healthy"));
    wait_until("the first action is done", || {
        exit_code_stdout_stderr(rehearsal.spawn("history --limit 1000").wait_with_output().unwrap())
            .1
            .contains(" action    R-")
    });
    assert_eq!(rehearsal.run_json("pause --reason racks").0, 0);
    let (code, output, _) = exit_code_stdout_stderr(recovering.wait_with_output().unwrap());
    assert!(
        code == EXIT_NOT_RECOVERED
            && collapse_whitespace(&output).contains("paused defib (racks); no further changes were made"),
        "{code}: {output}"
    );
    assert_eq!(rehearsal.requested_runs(), ["placebo on cp1"]);
}

#[test]
fn new_root_cause_revokes_the_confirmation() {
    // cp3 freezes, and five seconds later etcd hangs on cp2.
    let playbook = "name: placebo\nwhen: { finding: machine-unreachable, for: 60s }\nsteps:\n  - collect-evidence\n";
    let rehearsal = SimulatedOutageDaemon::start("back-off", "0.4", Some(playbook));
    rehearsal.wait_for_runnable_plans(RECOVER_PLACEBO_ARGS, 1);
    let await_hang = || {
        wait_until("etcd hangs", || rehearsal.cluster_status()["incidents"].to_string().contains("etcd-member-hung"))
    };
    let (code, output) = rehearsal.run_and_confirm(RECOVER_PLACEBO_ARGS, await_hang);
    assert!(
        code == EXIT_REJECTED && output.contains("a new root cause was detected (etcd on cp2 is unresponsive)"),
        "{output}"
    );
    assert_eq!(rehearsal.requested_runs(), [""; 0]);
}

/// Relays one request to the daemon. Once a run has started, injects a regression (`harm`: the cluster got
/// worse after a repair) into the daemon's status.
fn relay_with_regression(mut client: UnixStream, daemon: &Path, regressed: &mut bool) {
    let mut daemon = UnixStream::connect(daemon).unwrap();
    let mut from = client.try_clone().unwrap();
    let mut to = daemon.try_clone().unwrap();
    std::thread::spawn(move || std::io::copy(&mut from, &mut to).and_then(|_| to.shutdown(Shutdown::Both)));
    let mut response = BufReader::new(&mut daemon);
    let head: Vec<String> = response.by_ref().lines().map(Result::unwrap).take_while(|line| !line.is_empty()).collect();
    let mut body: Value = serde_json::Deserializer::from_reader(response).into_iter().next().unwrap().unwrap();
    *regressed |= body["answer"] == "started";
    if let Some(regression) = body.pointer_mut("/0/harm").filter(|_| *regressed) {
        let text = "2 of 3 voters serve";
        *regression = json!({"run": "R-1", "playbook": "placebo", "node": "cp1", "text": text, "acknowledged_by": ""});
    }
    let body = body.to_string();
    write!(client, "{}\r\ncontent-length: {}\r\n\r\n{body}", head[0], body.len()).unwrap();
}

/// No scenario regresses after an action, so a relay fakes it. The safety check `no-harm` does not see that
/// regression: the command must stop by itself.
#[test]
fn regression_revokes_the_confirmation() {
    let rehearsal = SimulatedOutageDaemon::start("vip-lost", "4", Some(&placebo_playbook(1)));
    rehearsal.wait_for_runnable_plans(RECOVER_PLACEBO_ARGS, 3);
    let journal_dir = rehearsal.dir.path().join("kept");
    let relayed = rehearsal.dir.path().join("kept/relayed");
    std::fs::create_dir(&relayed).unwrap();
    std::fs::copy(journal_dir.join("defib.yaml"), relayed.join("defib.yaml")).unwrap();
    let listener = UnixListener::bind(relayed.join("defib.sock")).unwrap();
    std::thread::spawn(move || {
        let mut regressed = false;
        listener
            .incoming()
            .for_each(|client| relay_with_regression(client.unwrap(), &journal_dir.join("defib.sock"), &mut regressed));
    });
    let recovering =
        rehearsal.spawn(&format!("--config relayed/defib.yaml {RECOVER_PLACEBO_ARGS} --yes --until-healthy"));
    let (code, output, stderr) = exit_code_stdout_stderr(recovering.wait_with_output().unwrap());
    let output = collapse_whitespace(&output);
    assert!(
        code == EXIT_NOT_RECOVERED && output.contains("got worse after an action (2 of 3 voters serve)"),
        "{output}{stderr}"
    );
    assert!(output.contains("THEN placebo on cp2") && output.contains("REPAIRS ARE SUSPENDED"), "{output}");
    assert_eq!(rehearsal.requested_runs(), ["placebo on cp1"]);
}

/// Playbooks for a VIP holder whose API server only defib's probes see as hung. Both always count as a success.
const HUNG_APISERVER_PLAYBOOKS: [(&str, &str); 2] = [
    (
        "demote",
        "name: demote\nwhen: { finding: vip-lost, for: 1s }\nrequire: [ another-voter-fit ]\n\
         limits: { per-node: 1 per 1h, per-cluster: 2 per 6h, cooldown: 15m }\n\
         steps:\n  - move-leader: { deadline: 15s }\n\
         verify: { cleared: machine-frozen, within: 4m, steady-for: 1s }\n",
    ),
    (
        "reboot",
        "name: reboot\nwhen: { finding: apiserver-hung, for: 1s }\n\
         limits: { per-node: 1 per 6h, per-cluster: 2 per 6h, cooldown: 11m }\n\
         steps:\n  - reboot-node: { mode: default, deadline: 60s }\n\
         verify: { cleared: machine-frozen, within: 10m, steady-for: 1s }\n",
    ),
];

#[test]
fn declared_failure_is_the_second_source_only_on_a_terminal() {
    let rehearsal = SimulatedOutageDaemon::start_with_playbooks("swallow-apiserver", "2", &HUNG_APISERVER_PLAYBOOKS);
    let expect_output = |line: &str, expected_code: i32, expected_text: &str| {
        let (code, stdout, stderr) = exit_code_stdout_stderr(rehearsal.spawn(line).wait_with_output().unwrap());
        let output = collapse_whitespace(&(stdout + &stderr));
        assert!(code == expected_code && output.contains(expected_text), "{line}: {code}: {output}");
        output
    };
    let reboot = "recover --playbook reboot --node cp1 --skip-wait --ignore-limits --confirm cp1";
    let declared_reboot = format!("{reboot} --declare-failed cp1");
    expect_output(&declared_reboot, EXIT_USAGE, "--declare-failed requires a terminal");
    expect_output(&format!("{declared_reboot} --yes"), EXIT_USAGE, "cannot be used with");
    expect_output("recover --dry-run --declare-failed cp9", EXIT_USAGE, "cp9");

    rehearsal.wait_for_runnable_plans("recover --playbook demote", 1);
    let output = expect_output(&format!("{reboot} --dry-run"), EXIT_REJECTED, "cp1 is the active etcd leader");
    assert!(!output.contains("--declare-failed"), "the flag would not help: {output}");
    rehearsal.run_json("recover --playbook demote --yes");

    rehearsal.wait_for_runnable_plans(&declared_reboot, 1);
    expect_output(&format!("{reboot} --yes"), EXIT_REJECTED, "add --declare-failed cp1");
    let (_, output) = rehearsal.run_and_confirm(&format!("{declared_reboot} --wait 1s"), || {});
    assert_eq!(rehearsal.requested_runs(), ["demote on cp1", "reboot on cp1"], "{output}");
    expect_output("history --limit 1000 -o json", 0, "declared that cp1 has failed");
}

/// Replaces the kubelet restart with a reboot, whose cooldown ends before the simulated fault does.
const LEADER_REBOOT_PLAYBOOKS: [(&str, &str); 2] = [
    (
        "demote",
        "name: demote\nwhen: { finding: kubelet-wedged, for: 1s }\n\
         require: [ leadership-blocks-repair, another-voter-fit ]\n\
         limits: { per-node: 1 per 1h, per-cluster: 2 per 6h, cooldown: 5m }\n\
         steps:\n  - move-leader: { deadline: 15s }\n\
         verify: { cleared: etcd-no-leader, within: 2m, steady-for: 1s }\n",
    ),
    (
        "unwedge-kubelet",
        "name: unwedge-kubelet\nwhen: { finding: kubelet-wedged, for: 1s }\n\
         limits: { per-node: 1 per 6h, per-cluster: 2 per 6h, cooldown: 5m }\n\
         steps:\n  - reboot-node: { mode: default, deadline: 60s }\n\
         verify: { cleared: kubelet-wedged, within: 4m, steady-for: 1s }\non-failure: reboot-wedged\n",
    ),
];

#[test]
fn node_name_confirms_leadership_transfer_and_reboot() {
    let rehearsal = SimulatedOutageDaemon::start_with_playbooks("wedge-kubelet", "10", &LEADER_REBOOT_PLAYBOOKS);
    // The finding opens after three simulated minutes. Frequent polling would slow the simulation down.
    crate::poll_until("defib reports the kubelet", Duration::from_secs(1), Duration::from_secs(90), || {
        let findings = rehearsal.cluster_status()["findings"].take();
        findings.as_array().is_some_and(|list| list.iter().any(|finding| finding["finding"] == "kubelet-wedged"))
    });
    rehearsal.wait_for_runnable_plans("recover --playbook demote", 1);
    let recover = |answer: &str| {
        let mut script = rehearsal.command("script");
        script.args(["--quiet", "--command", &format!("{DEFIB_BIN} recover"), "/dev/null"]);
        let mut terminal = ChildGuard(script.stdin(Stdio::piped()).spawn().unwrap());
        let mut keys = terminal.0.stdin.take().unwrap();
        let mut screen = BufReader::new(terminal.0.stdout.take().unwrap());
        let mut output = Vec::new();
        while screen.read_until(b'?', &mut output).unwrap() > 0 && output.ends_with(b"?") {
            writeln!(keys, "{answer}").unwrap();
        }
        collapse_whitespace(&String::from_utf8_lossy(&output))
    };
    let output = recover("y");
    assert!(output.contains("THEN unwedge-kubelet on cp1") && output.contains("declined"), "{output}");
    let output = recover("cp1");
    assert_eq!(output.matches("Type the node name").count(), 1, "{output}");
    assert_eq!(rehearsal.requested_runs(), ["demote on cp1", "unwedge-kubelet on cp1"], "{output}");
}
