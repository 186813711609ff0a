//! Runs a defib command on a terminal, and plays the operator.

use std::io::{BufReader, Read, Write};
use std::path::Path;
use std::process::Stdio;
use std::time::{Duration, Instant};

use defib_lab::Lab;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::support::user_command_on_defib_host;

/// What the operator does at a prompt or step. By default, the operator types the requested names.
#[derive(Clone, Copy)]
pub(crate) enum OperatorBehavior<'a> {
    Confirms,
    MistypesConfirmation,
    ConfirmsAfter(&'a dyn Fn()),
    KillsDefibDuringStep(usize),
    /// Types the second text whenever the screen ends with the first.
    Answers(&'a [(&'a str, &'a str)]),
}

/// Returns the exit code and the screen, without line breaks.
pub(crate) fn run_on_terminal(lab: &Lab, home: &Path, line: &str, mut operator: OperatorBehavior<'_>) -> (i32, String) {
    let started = Instant::now();
    let mut command = user_command_on_defib_host(lab, home, Path::new("script"));
    command.args(["--quiet", "--return", "--command", &format!("echo $$ > pid; exec {line}"), "/dev/null"]);
    let mut terminal = command.env("NO_COLOR", "1").stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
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
            let is_mistyped = matches!(operator, OperatorBehavior::MistypesConfirmation);
            writeln!(keys, "{}", if is_mistyped { "yes" } else { prompt.rsplit('(').next().unwrap() }).unwrap();
        }
        if let OperatorBehavior::Answers(answers) = operator
            && let Some((_, answer)) = answers.iter().find(|(question, _)| screen.ends_with(question))
        {
            writeln!(keys, "{answer}").unwrap();
        }
        if let OperatorBehavior::KillsDefibDuringStep(step) = operator
            && screen.ends_with(&format!("\n[{step}/"))
        {
            // The pause lets the step's first command reach a node.
            std::thread::sleep(Duration::from_millis(400));
            let pid = std::fs::read_to_string(home.join("pid")).unwrap().trim().parse().unwrap();
            kill(Pid::from_raw(pid), Signal::SIGKILL).unwrap();
        }
    }
    let code = terminal.wait().unwrap().code().unwrap();
    let screen = String::from_utf8_lossy(&bytes).replace('\r', "");
    println!("{line}: exit code {code} after {:.0?}\n{screen}", started.elapsed());
    (code, Vec::from_iter(screen.split_whitespace()).join(" "))
}

/// Kills a guided repair during each of its steps, and starts it again each time.
pub(crate) fn kill_during_each_step(step_count: usize, run: impl Fn(OperatorBehavior<'_>) -> (i32, String)) {
    let mut last_started_step = 0;
    for step in 1..=step_count {
        // A short step may have ended before the previous kill.
        let (code, screen) = run(OperatorBehavior::KillsDefibDuringStep(step.max(last_started_step)));
        assert_eq!(code, 128 + 9, "{screen}");
        last_started_step = screen.rsplit(" [").next().unwrap().split('/').next().unwrap().parse().unwrap();
    }
}

/// Returns the revision that the plan of a restore shows.
pub(crate) fn restored_revision(screen: &str) -> Option<u64> {
    screen.split_once("Restore etcd to revision ").map(|(_, rest)| rest.split(' ').next().unwrap().parse().unwrap())
}
