//! Runs `defib recover` on a terminal, with the administrator's SSH login.

use std::io::{BufReader, Read, Write};
use std::path::Path;
use std::process::Stdio;
use std::time::{Duration, Instant};

use defib_harness::exit_codes::EXIT_REJECTED;

use super::cluster::{KubeadmCluster, TIMEOUT};
use super::setup::run_successfully;
use super::ssh_setup::shell_on_defib_host;
use crate::support::{stdout_and_stderr, wait_until};

const MAX_REFUSALS: usize = 4;

/// What the operator does at a prompt or step. By default, the operator types the requested names.
#[derive(Clone, Copy)]
pub(super) enum OperatorBehavior<'a> {
    Confirms,
    MistypesConfirmation,
    ConfirmsAfter(&'a dyn Fn()),
    KillsDefibDuringStep(usize),
}

/// Returns the exit code and the screen, without line breaks.
pub(super) fn recover(cluster: &KubeadmCluster, flags: &str, mut operator: OperatorBehavior<'_>) -> (i32, String) {
    let started = Instant::now();
    let line = format!("echo $$ > pid; exec defib recover {flags} --user admin --ssh-config admin-config");
    let mut command = cluster.command_on_defib_host(Path::new("script"));
    command.args(["--quiet", "--return", "--command", &line, "/dev/null"]).env("NO_COLOR", "1");
    let mut terminal = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    let mut keys = terminal.stdin.take().unwrap();
    let mut bytes = Vec::new();
    for byte in BufReader::new(terminal.stdout.take().unwrap()).bytes() {
        bytes.push(byte.unwrap());
        let screen = String::from_utf8_lossy(&bytes);
        if let Some(prompt) = screen.strip_suffix(") to continue: ") {
            if let OperatorBehavior::ConfirmsAfter(event) = operator {
                event();
                operator = OperatorBehavior::Confirms;
            }
            let name = if let OperatorBehavior::MistypesConfirmation = operator {
                "yes"
            } else {
                prompt.rsplit('(').next().unwrap()
            };
            writeln!(keys, "{name}").unwrap();
        }
        if let OperatorBehavior::KillsDefibDuringStep(step) = operator
            && screen.ends_with(&format!("\n[{step}/"))
        {
            // The pause lets the step's first command reach a node.
            std::thread::sleep(Duration::from_millis(400));
            run_successfully(shell_on_defib_host(cluster, "kill -KILL $(cat pid)"));
        }
    }
    let code = terminal.wait().unwrap().code().unwrap();
    let screen = String::from_utf8_lossy(&bytes).replace('\r', "");
    cluster.log(&format!("defib recover {flags}: exit code {code} after {:.0?}\n{screen}", started.elapsed()));
    (code, Vec::from_iter(screen.split_whitespace()).join(" "))
}

pub(super) fn assert_refused(cluster: &KubeadmCluster, flags: &str, operator: OperatorBehavior<'_>, reason: &str) {
    let (code, screen) = recover(cluster, flags, operator);
    assert!(code == EXIT_REJECTED && screen.contains(reason), "expected {reason:?}: {screen}");
}

pub(super) fn assert_recovers(cluster: &KubeadmCluster, flags: &str, evidence: &str) -> String {
    let (code, screen) = recover(cluster, flags, OperatorBehavior::Confirms);
    assert!(code == 0 && screen.contains(evidence), "expected {evidence:?}: {screen}");
    screen
}

pub(super) fn await_recover_suggestion(cluster: &KubeadmCluster, arguments: &str) {
    wait_until(&format!("defib recover offers {arguments}"), TIMEOUT, || {
        let screen = stdout_and_stderr(&cluster.defib_command(&["recover", "--dry-run"]).output().unwrap());
        cluster.log(&screen);
        screen.contains(&format!("defib recover {arguments} --cluster kubernetes\n"))
    });
}

/// Types the repair on the status screen, or else the one that `defib recover --dry-run` offers, and then each command
/// that a refusal prints. Returns whether a repair succeeded, and all screens.
pub(super) fn follow_printed_repair(cluster: &KubeadmCluster) -> (bool, String) {
    let output = |arguments: &[&str]| stdout_and_stderr(&cluster.defib_command(arguments).output().unwrap());
    let mut screens = String::new();
    let mut flags =
        find_etcd_repair(&output(&["status"])).or_else(|| find_etcd_repair(&output(&["recover", "--dry-run"])));
    for _ in 0..MAX_REFUSALS {
        let Some(typed) = flags else { break };
        let (code, screen) = recover(cluster, &typed, OperatorBehavior::Confirms);
        screens += &format!("defib recover {typed}\n{screen}\n");
        if code != EXIT_REJECTED {
            return (code == 0, screens);
        }
        flags = find_etcd_repair(&screen);
    }
    (false, screens)
}

/// Returns the flags of the first etcd repair on a screen, without those for the login, which [`recover`] adds.
fn find_etcd_repair(screen: &str) -> Option<String> {
    let text = Vec::from_iter(screen.split_whitespace()).join(" ");
    let is_repair = |rest: &&str| rest.starts_with("--restore-etcd") || rest.starts_with("--replace-etcd-member");
    let rest = text.split("defib recover ").skip(1).find(is_repair)?;
    ["`", " --user", " --cluster "].into_iter().try_fold(rest, |flags, end| flags.split(end).next()).map(str::to_owned)
}
