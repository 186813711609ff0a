//! Runs `defib recover` on a terminal, with the administrator's SSH login.

use defib_harness::exit_codes::EXIT_REJECTED;

use super::cluster::{KubeadmCluster, TIMEOUT};
use crate::support::{stdout_and_stderr, wait_until};
pub(super) use crate::terminal::OperatorBehavior;
use crate::terminal::run_on_terminal;

const MAX_REFUSALS: usize = 4;

/// Returns the exit code and the screen, without line breaks.
pub(super) fn recover(cluster: &KubeadmCluster, flags: &str, operator: OperatorBehavior<'_>) -> (i32, String) {
    let line = format!("defib recover {flags} --user admin --ssh-config admin-config");
    run_on_terminal(&cluster.lab, &cluster.home, &line, operator)
}

/// Runs a playbook as soon as no check blocks it. The operator declares the node failed, and types `answer`.
pub(super) fn run_playbook_for_failed_node(
    cluster: &KubeadmCluster,
    playbook: &str,
    node: &str,
    answer: &str,
) -> String {
    let line =
        format!("defib recover --playbook {playbook} --node {node} --declare-failed {node} --skip-wait --wait 30s");
    let answers = [("Type the node name to confirm: ", answer), ("[y/N] ", "y")];
    run_on_terminal(&cluster.lab, &cluster.home, &line, OperatorBehavior::Answers(&answers)).1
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
