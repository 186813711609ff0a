//! Calls one function of a shell script as root on a node.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::io::{self, Read, Write};
use std::net::IpAddr;
use std::process::{Child, ExitStatus, Stdio};
use std::str::FromStr;
use std::time::Duration;

use defib_engine::time::HumanDuration;
use defib_formats::sanitize::sanitize_server_text;

use super::etcd_node_state::parse_json;
use crate::node_driver::ssh::installation::AdminLogin;
use crate::node_driver::ssh::responses::value_for_key;

const COMMON_SCRIPT: &str = include_str!("../../../deploy/node/common.sh");
const PASSTHROUGH_SCRIPT: &str = "\"$@\"";
const MAX_TEXT_BYTES: u64 = 4 << 20;
/// Long enough to transfer a database of several gigabytes.
const TIMEOUT_SECONDS: u32 = 1800;
const SSH_ERROR_STATUS: i32 = 255;
/// These errors of ssh show that a host is running.
const REJECTED_LOGIN_ERRORS: [&str; 3] = ["Permission denied (", "Host key verification", "authentication failures"];
const TIMEOUT_STATUS: i32 = 124;
/// As in `common.sh`.
const LOCKED_STATUS: i32 = 75;
const TAKEN_OVER_STATUS: i32 = 76;

#[derive(Debug, thiserror::Error)]
pub enum NodeScriptError {
    #[error("cannot run ssh")]
    Spawn(#[source] io::Error),
    #[error("cannot read or write a file on this host")]
    LocalIo(#[from] io::Error),
    /// Holds the last line that ssh printed.
    #[error("the SSH connection failed ({0})")]
    Unreachable(String),
    /// The login was rejected, or the script failed. Holds the last line of stderr.
    #[error("{0}")]
    Failed(String),
    #[error("the command timed out after {TIMEOUT_SECONDS} seconds")]
    TimedOut,
    #[error("the response is too large")]
    OutputTooLarge,
    #[error("the response contains no valid {0}")]
    InvalidOutput(&'static str),
    #[error("the copy failed its SHA-256 check")]
    ChecksumMismatch,
    #[error("a repair by {holder} holds this node, and was last active {} ago", HumanDuration(*.idle))]
    Locked { holder_id: String, holder: String, idle: Duration },
    #[error("another operator has taken over this node")]
    TakenOver,
}

/// One operator's repair, which holds each node that it uses.
#[derive(Debug)]
pub struct RepairLogin {
    pub admin: AdminLogin,
    /// Has no spaces.
    pub holder_id: String,
    pub holder_name: String,
    /// The ID of a holder whose locks this repair takes.
    pub takes_over_from: Option<String>,
    /// The nodes that may have this repair's lock.
    pub reached_nodes: RefCell<BTreeSet<IpAddr>>,
}

impl RepairLogin {
    /// Takes the node's lock, which every other function also does.
    pub fn lock(&self, address: IpAddr) -> Result<(), NodeScriptError> {
        ScriptRunner { login: self, address, script: PASSTHROUGH_SCRIPT }.call(&["lock_node"]).map(drop)
    }

    /// Ignores failures, because the next repair can take over.
    pub fn release_locks(&self) {
        for address in self.reached_nodes.take() {
            let _ = ScriptRunner { login: self, address, script: PASSTHROUGH_SCRIPT }.call(&["release_lock"]);
        }
    }

    fn shell_variables(&self) -> String {
        let [id, name] = [&self.holder_id, &self.holder_name].map(|value| quote(value));
        let former = quote(self.takes_over_from.as_deref().unwrap_or_default());
        format!("HOLDER_ID={id} HOLDER_NAME={name} TAKE_OVER_FROM={former}\n")
    }
}

/// Parses `IDLE_SECONDS ID NAME`.
fn parse_holder(line: &str) -> Option<NodeScriptError> {
    let [idle, holder_id, holder] = Vec::from_iter(line.splitn(3, ' '))[..] else { return None };
    let idle = Duration::from_secs(idle.parse().unwrap_or_default());
    Some(NodeScriptError::Locked { holder_id: holder_id.to_owned(), holder: holder.to_owned(), idle })
}

#[derive(Clone, Copy)]
pub(super) struct ScriptRunner<'a> {
    pub(super) login: &'a RepairLogin,
    pub(super) address: IpAddr,
    /// Must end by running its arguments.
    pub(super) script: &'static str,
}

impl ScriptRunner<'_> {
    /// Returns the function's stdout.
    pub(super) fn call(&self, arguments: &[&str]) -> Result<String, NodeScriptError> {
        let mut output = Vec::new();
        self.call_with_streams(arguments, &mut io::empty(), &mut output, MAX_TEXT_BYTES)?;
        Ok(String::from_utf8_lossy(&output).into_owned())
    }

    pub(super) fn call_with_streams(
        &self,
        arguments: &[&str],
        input: &mut (dyn Read + Send),
        output: &mut dyn Write,
        max_output_bytes: u64,
    ) -> Result<(), NodeScriptError> {
        let program = with_arguments(&[&self.login.shell_variables(), COMMON_SCRIPT, self.script].concat(), arguments);
        let mut command = self.login.admin.root_command(self.address, &remote_command(program.len()));
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let child = command.spawn().map_err(NodeScriptError::Spawn)?;
        let (status, stderr) = communicate(child, &mut program.as_bytes().chain(input), output, max_output_bytes)?;
        let message = stderr.trim_end().lines().last().map_or_else(|| status.to_string(), sanitize_server_text);
        if status.code() != Some(SSH_ERROR_STATUS) {
            self.login.reached_nodes.borrow_mut().insert(self.address);
        }
        match status.code() {
            Some(0) => Ok(()),
            Some(SSH_ERROR_STATUS) if !REJECTED_LOGIN_ERRORS.iter().any(|text| stderr.contains(text)) => {
                Err(NodeScriptError::Unreachable(message))
            }
            Some(LOCKED_STATUS) => Err(parse_holder(&message).unwrap_or(NodeScriptError::Failed(message))),
            Some(TAKEN_OVER_STATUS) => Err(NodeScriptError::TakenOver),
            Some(TIMEOUT_STATUS) => Err(NodeScriptError::TimedOut),
            _ => Err(NodeScriptError::Failed(message)),
        }
    }
}

/// Logs in, and does nothing else.
pub fn test_login(login: &RepairLogin, address: IpAddr) -> Result<(), NodeScriptError> {
    ScriptRunner { login, address, script: PASSTHROUGH_SCRIPT }.call(&["true"]).map(drop)
}

/// Returns when a lease was last renewed. Fails unless the kubeadm node at `address` has a ready API server.
pub fn lease_renewal_time(
    login: &RepairLogin,
    address: IpAddr,
    namespace: &str,
    name: &str,
) -> Result<String, NodeScriptError> {
    let output = ScriptRunner { login, address, script: PASSTHROUGH_SCRIPT }.call(&["print_lease", namespace, name])?;
    parse_json(&output, "/spec/renewTime")
}

/// Parses the first `KEY=VALUE` line.
pub(super) fn required_value<T: FromStr>(output: &str, key: &'static str) -> Result<T, NodeScriptError> {
    let value = value_for_key(output, key).and_then(|text| sanitize_server_text(text).parse().ok());
    value.ok_or(NodeScriptError::InvalidOutput(key))
}

/// Returns the rest of the line after each `heading`, with the lines up to the next one.
pub(super) fn sections<'a>(output: &'a str, heading: &'a str) -> impl Iterator<Item = (&'a str, &'a str)> {
    output.split(heading).skip(1).map(|section| section.split_once('\n').unwrap_or((section, "")))
}

/// With the braces, the shell runs nothing unless it has received the whole script.
fn with_arguments(script: &str, arguments: &[&str]) -> String {
    let quoted = Vec::from_iter(arguments.iter().map(|argument| quote(argument)));
    format!("{{\nset -- {}\n{script}\n}}", quoted.join(" "))
}

fn quote(text: &str) -> String {
    format!("'{}'", text.replace('\'', r"'\''"))
}

/// Runs the first bytes of stdin. The rest of stdin is the script's input.
fn remote_command(script_bytes: usize) -> String {
    format!(r#"timeout {TIMEOUT_SECONDS} sh -c 'eval "$(dd bs=1 count={script_bytes} 2> /dev/null)"'"#)
}

/// Copies all three streams at once, so that no pipe fills up. Returns the exit status and stderr.
fn communicate(
    mut child: Child,
    input: &mut (dyn Read + Send),
    output: &mut dyn Write,
    max_output_bytes: u64,
) -> Result<(ExitStatus, String), NodeScriptError> {
    let stdin = child.stdin.take();
    let stderr = child.stderr.take();
    let mut messages = Vec::new();
    let result = std::thread::scope(|scope| {
        // If the input is cut short, the exit status or the caller's checksum shows it.
        scope.spawn(|| stdin.map(|mut stdin| io::copy(input, &mut stdin)));
        scope.spawn(|| stderr.map(|stderr| stderr.take(MAX_TEXT_BYTES).read_to_end(&mut messages)));
        let copied = child.stdout.take().map_or(Ok(0), |stdout| io::copy(&mut stdout.take(max_output_bytes), output));
        let error = match copied {
            Ok(bytes) if bytes < max_output_bytes => return Ok(()),
            Ok(_) => NodeScriptError::OutputTooLarge,
            Err(error) => error.into(),
        };
        let _ = child.kill();
        Err(error)
    });
    let status = child.wait()?;
    result.map(|()| (status, String::from_utf8_lossy(&messages).into_owned()))
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    fn run_locally(program: &str) -> Result<String, NodeScriptError> {
        let child = Command::new("sh").stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
        let mut output = Vec::new();
        communicate(child.unwrap(), &mut program.as_bytes(), &mut output, 1000)?;
        Ok(String::from_utf8(output).unwrap())
    }

    #[test]
    fn arguments_reach_the_script_unchanged() {
        let program = with_arguments(r#"printf '<%s>' "$@""#, &["", "a b", "'; echo x; '", "$(echo y)\n*"]);
        assert_eq!(run_locally(&program).unwrap(), "<><a b><'; echo x; '><$(echo y)\n*>");
    }

    #[test]
    fn truncated_script_runs_nothing() {
        let program = with_arguments("echo first\necho second", &[]);
        assert_eq!(run_locally(&program[..program.len() - 1]).unwrap(), "");
    }

    #[test]
    fn endless_output_is_rejected() {
        assert!(matches!(run_locally("exec yes"), Err(NodeScriptError::OutputTooLarge)));
    }

    #[test]
    fn a_repair_holds_the_node_until_it_releases_it_or_is_taken_over() {
        let dir = tempfile::tempdir().unwrap();
        let root = format!("{}/", dir.path().display());
        let script = COMMON_SCRIPT.replace("/run/", &root).replace("/var/lib/", &root);
        let call = |id: &str, former: &str, function: &str| {
            let variables = format!("HOLDER_ID={id} HOLDER_NAME='{id} on ops' TAKE_OVER_FROM={former}");
            let output =
                Command::new("sh").arg("-c").arg(format!("{variables}\n{script}\n{function}")).output().unwrap();
            (output.status.code().unwrap(), String::from_utf8(output.stderr).unwrap())
        };
        assert_eq!(call("a", "", "lock_node; mkdir $WORK").0, 0);
        assert_eq!(call("b", "", "release_lock").0, 0);
        assert!(dir.path().join("defib-recovery").exists());
        let (status, message) = call("b", "c", "lock_node");
        let Some(NodeScriptError::Locked { holder_id, holder, .. }) = parse_holder(message.trim()) else {
            panic!("{message}")
        };
        assert_eq!((status, holder_id.as_str(), holder.as_str()), (LOCKED_STATUS, "a", "a on ops"));
        assert_eq!(call("a", "", "lock_node").0, 0);

        assert_eq!([call("b", "a", "lock_node").0, call("b", "", "release_lock").0], [0, 0]);
        assert!(!dir.path().join("defib-recovery").exists());
        assert_eq!([call("a", "", "lock_node").0, call("c", "", "lock_node").0], [TAKEN_OVER_STATUS, 0]);
    }
}
