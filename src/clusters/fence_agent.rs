//! Reads and switches a machine's power with a fence agent of the ClusterLabs project.
//!
//! An agent reads its parameters from stdin, so no secret appears in its arguments or its environment.

use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::time::{Duration, Instant};

use defib_config::FenceConfig;
use defib_engine::action::PowerOperation;
use defib_engine::interface::record::StepOutcome;
use defib_engine::observation::{PowerState, ProbeData, ProbeOutcome, UnknownStateCause};
use defib_formats::sanitize::sanitize_server_text;
use defib_system::child_process::{ChildProcessError, run_with_input};
use defib_system::input_file;
use tokio::process::Command;
use tokio::sync::Mutex;

/// Packages install the agents here, which is not on an ordinary user's `PATH`.
const PACKAGE_DIR: &str = "/usr/sbin";
/// The exit code of `status` if the power is off. Some agents also use it for invalid arguments.
const EXIT_CODE_OFF: i32 = 2;

#[derive(Debug, thiserror::Error)]
enum AgentError {
    #[error("cannot read the secret file for `{0}`: {1}")]
    Secret(String, std::io::Error),
    #[error(transparent)]
    Process(#[from] ChildProcessError),
}

#[derive(Debug)]
pub struct FenceAgent {
    config: FenceConfig,
    /// Held while the agent runs, because a BMC has few sessions.
    turn: Mutex<()>,
}

/// Returns the program that defib runs for the agent.
pub fn agent_program(config: &FenceConfig) -> PathBuf {
    let packaged = Path::new(PACKAGE_DIR).join(&config.agent);
    if config.agent.components().count() == 1 && packaged.is_file() { packaged } else { config.agent.clone() }
}

impl FenceAgent {
    pub fn new(config: FenceConfig) -> FenceAgent {
        FenceAgent { config, turn: Mutex::default() }
    }

    /// An agent does not say whether its device or defib's side has failed, so a failure is never the node's.
    pub(crate) async fn probe(&self) -> ProbeOutcome {
        let device = self.config.describe();
        let is_on = match self.turn.try_lock() {
            Ok(_turn) => self.is_on(self.config.timeout).await,
            Err(_) => Err("a power operation is in progress".to_owned()),
        };
        match is_on {
            Ok(is_on) => ProbeOutcome::Succeeded(ProbeData::Power(PowerState { is_on, device })),
            Err(error) => ProbeOutcome::Unknown(UnknownStateCause::LocalError(format!("{device}: {error}"))),
        }
    }

    async fn is_on(&self, timeout: Duration) -> Result<bool, String> {
        let (status, output) = self.run("status", timeout).await.map_err(|error| error.to_string())?;
        match status.code() {
            Some(0) => Ok(true),
            Some(EXIT_CODE_OFF) if output.contains("OFF") => Ok(false),
            _ => Err(format!("{status}: {output}")),
        }
    }

    /// `reboot` reports success even if the machine stays off. Returns what the operator should know besides that.
    async fn ensure_on(&self, deadline: Instant) -> Result<&'static str, String> {
        let time_left = || deadline.saturating_duration_since(Instant::now());
        let is_on =
            async || self.is_on(time_left()).await.map_err(|error| format!("the power state is unknown: {error}"));
        if is_on().await? {
            return Ok("");
        }
        let output = self.run("on", time_left()).await.map_or_else(|error| error.to_string(), |(_, output)| output);
        if is_on().await? {
            Ok("; the power stayed off, so defib switched it on")
        } else {
            Err(format!("the power is still off: {output}"))
        }
    }

    /// An agent that fails may already have cut the power, so only the next boot shows the result.
    pub(crate) async fn switch(
        &self,
        operation: PowerOperation,
        send_before: Instant,
        timeout: Duration,
    ) -> StepOutcome {
        let device = self.config.describe();
        let Ok(_turn) = tokio::time::timeout_at(send_before.into(), self.turn.lock()).await else {
            return StepOutcome::CancelledBeforeStart(format!("{device} is still busy with a query"));
        };
        let action = match operation {
            PowerOperation::On => "on",
            PowerOperation::Cycle => "reboot",
        };
        let deadline = Instant::now() + timeout;
        match self.run(action, timeout).await {
            Ok((status, output)) if status.success() => match self.ensure_on(deadline).await {
                Ok(note) => StepOutcome::Done(format!("{device}: {output}{note}")),
                Err(problem) => StepOutcome::Unknown(format!("{device}: {problem}; before that: {output}")),
            },
            Ok((status, output)) => StepOutcome::Unknown(format!("{device}: {status}: {output}")),
            Err(error @ AgentError::Process(ChildProcessError::TimedOut)) => {
                StepOutcome::Unknown(format!("{device}: {error}"))
            }
            Err(error) => StepOutcome::Failed(format!("{device}: {error}")),
        }
    }

    /// Returns the agent's exit status, and its first error and its last line without any secret.
    async fn run(&self, action: &str, timeout: Duration) -> Result<(ExitStatus, String), AgentError> {
        let mut secrets = Vec::new();
        for (name, file) in &self.config.secret_files {
            let value = input_file::read_first_line(file).map_err(|error| AgentError::Secret(name.clone(), error))?;
            secrets.push((name, value));
        }
        let parameters = self.config.options.iter().chain(secrets.iter().map(|(name, value)| (*name, value)));
        let input = String::from_iter(parameters.map(|(name, value)| format!("{name}={value}\n")));
        let command = Command::new(agent_program(&self.config));
        let (status, output) = run_with_input(command, &format!("{input}action={action}\n"), timeout).await?;
        let output = secrets.iter().fold(output, |output, (_, secret)| output.replace(secret, "[redacted]"));
        let is_informative = |line: &&str| !line.trim().is_empty() && !line.contains("Please use '-h'");
        let last_line = output.lines().rfind(is_informative);
        let error = output.lines().find(|line| line.contains("ERROR")).filter(|line| Some(*line) != last_line);
        let lines = error.into_iter().chain(last_line).map(|line| sanitize_server_text(line.trim()));
        Ok((status, Vec::from_iter(lines).join("; ")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(30);

    /// The agent is `sh`, which runs its input: the options become variables, and the first one runs the script.
    fn shell_agent(dir: &Path, script: &str) -> FenceAgent {
        std::fs::write(dir.join("password"), "hunter2\n").unwrap();
        FenceAgent::new(FenceConfig {
            agent: "/bin/sh".into(),
            options: [("a".to_owned(), format!("; trap '{script}' EXIT"))].into(),
            secret_files: [("password".to_owned(), dir.join("password"))].into(),
            timeout: TIMEOUT,
        })
    }

    #[tokio::test]
    async fn only_a_clear_report_is_a_power_state() {
        let dir = tempfile::tempdir().unwrap();
        for (script, expected) in [
            ("test $action$password = statushunter2; exit $?", Some(true)),
            ("echo Status: OFF; exit 2", Some(false)),
            ("echo unknown option; exit 2", None),
            ("echo Status: OFF; exit 1", None),
        ] {
            let is_on = match shell_agent(dir.path(), script).probe().await {
                ProbeOutcome::Succeeded(ProbeData::Power(state)) => Some(state.is_on),
                _ => None,
            };
            assert_eq!(is_on, expected, "{script}");
        }
    }

    #[tokio::test]
    async fn failed_operation_has_an_unknown_outcome_without_the_secret() {
        let dir = tempfile::tempdir().unwrap();
        let agent = shell_agent(dir.path(), "echo $action with $password; exit 1");
        let outcome = agent.switch(PowerOperation::Cycle, Instant::now() + TIMEOUT, TIMEOUT).await;
        assert_eq!(outcome, StepOutcome::Unknown("sh: exit status: 1: reboot with [redacted]".to_owned()));
    }

    #[tokio::test]
    async fn reboot_succeeds_only_if_the_power_is_on_afterwards() {
        for (on_works, expected) in [(true, "so defib switched it on"), (false, "the power is still off")] {
            let dir = tempfile::tempdir().unwrap();
            let script = format!(
                "cd {}; case $action in reboot) echo ERROR: Timed out; echo Success: Rebooted;; \
                 on) {on_works} && touch on;; status) test -e on || {{ echo Status: OFF; exit 2; }};; esac",
                dir.path().display()
            );
            let outcome =
                shell_agent(dir.path(), &script).switch(PowerOperation::Cycle, Instant::now() + TIMEOUT, TIMEOUT).await;
            assert_eq!(matches!(outcome, StepOutcome::Done(_)), on_works);
            assert!(
                outcome.detail().contains(expected) && outcome.detail().contains("ERROR: Timed out"),
                "{outcome:?}"
            );
        }
    }
}
