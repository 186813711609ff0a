//! Runs a kubeconfig's credential plugin (`exec`), and parses the `ExecCredential` that it prints.
//!
//! The plugin's output contains secrets, so no error quotes it.

use std::io::{ErrorKind, IsTerminal, Read};
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::mpsc;
use std::time::{Duration, Instant, SystemTime};

use defib_formats::sanitize::escape_invisible_chars;
use serde_json::{Value, json};

/// The maximum size of a plugin's output. A certificate chain with its key has a few KiB.
const MAX_OUTPUT_BYTES: usize = 1024 * 1024;
/// How long an operator at a terminal has to log in, for example in a browser.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(5 * 60);
/// The timeout if nobody can log in.
const UNATTENDED_TIMEOUT: Duration = Duration::from_secs(60);
const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Whether the plugin reads from the terminal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum InteractiveMode {
    Never,
    IfAvailable,
    Always,
}

/// A user's `exec` key.
pub(super) struct ExecPlugin {
    pub(super) command: PathBuf,
    pub(super) args: Vec<String>,
    pub(super) env: Vec<(String, String)>,
    pub(super) api_version: &'static str,
    pub(super) interactive_mode: InteractiveMode,
    /// `spec.cluster` of the plugin's input, if it asks for that.
    pub(super) cluster_info: Option<Value>,
    pub(super) install_hint: Option<String>,
}

/// What one run of a plugin may use.
#[derive(Clone, Copy, Debug)]
pub(super) struct ExecRunOptions {
    /// The standard input is a terminal that defib does not use.
    pub(super) has_terminal_input: bool,
    /// The plugin may write its prompts and errors to defib's standard error.
    pub(super) shows_stderr: bool,
    pub(super) timeout: Duration,
}

impl ExecRunOptions {
    /// For a renewal. By then, `defib top` draws on the terminal.
    pub(super) const BACKGROUND: ExecRunOptions =
        ExecRunOptions { has_terminal_input: false, shows_stderr: false, timeout: UNATTENDED_TIMEOUT };

    /// For the first run.
    pub(super) fn foreground() -> ExecRunOptions {
        let has_terminal_input = std::io::stdin().is_terminal();
        let is_attended = has_terminal_input || std::io::stderr().is_terminal();
        let timeout = if is_attended { LOGIN_TIMEOUT } else { UNATTENDED_TIMEOUT };
        ExecRunOptions { has_terminal_input, shows_stderr: true, timeout }
    }
}

/// A plugin's result. It has a token, a key pair, or both.
#[derive(Clone)]
pub(super) struct ExecCredential {
    pub(super) token: Option<String>,
    /// The client certificate and its key, in PEM.
    pub(super) key_pair: Option<(String, String)>,
    pub(super) expires_at: Option<SystemTime>,
}

/// Why a credential plugin gave no credential. The text continues a sentence that names the plugin.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ExecPluginError {
    /// Holds the kubeconfig's `installHint`.
    #[error("is not installed{}", format_install_hint(.0.as_deref()))]
    NotInstalled(Option<String>),
    #[error("cannot be run ({0})")]
    Io(String),
    #[error("needs a terminal to log in (`interactiveMode` is Always)")]
    NeedsTerminal,
    #[error("did not finish within {}", humantime::format_duration(*.0))]
    TimedOut(Duration),
    #[error("printed more than {} KiB", MAX_OUTPUT_BYTES / 1024)]
    OutputTooLarge,
    #[error("failed ({0})")]
    Failed(ExitStatus),
    #[error("returned {0}")]
    InvalidOutput(&'static str),
}

fn format_install_hint(hint: Option<&str>) -> String {
    hint.map(|hint| format!("\n{}", escape_invisible_chars(hint.trim()))).unwrap_or_default()
}

impl From<std::io::Error> for ExecPluginError {
    fn from(error: std::io::Error) -> ExecPluginError {
        ExecPluginError::Io(error.to_string())
    }
}

impl ExecPlugin {
    /// Runs the plugin, and blocks until it exits or is killed.
    pub(super) fn run(&self, options: ExecRunOptions) -> Result<ExecCredential, ExecPluginError> {
        if self.interactive_mode == InteractiveMode::Always && !options.has_terminal_input {
            return Err(ExecPluginError::NeedsTerminal);
        }
        let is_interactive = self.interactive_mode != InteractiveMode::Never && options.has_terminal_input;
        let mut input = json!({ "kind": "ExecCredential", "apiVersion": self.api_version });
        input["spec"]["interactive"] = is_interactive.into();
        if let Some(cluster) = &self.cluster_info {
            input["spec"]["cluster"] = cluster.clone();
        }
        let inherit_if = |condition| if condition { Stdio::inherit() } else { Stdio::null() };
        let spawned = Command::new(&self.command)
            .args(&self.args)
            .envs(self.env.iter().cloned())
            .env("KUBERNETES_EXEC_INFO", input.to_string())
            .stdin(inherit_if(is_interactive))
            .stdout(Stdio::piped())
            .stderr(inherit_if(options.shows_stderr))
            .spawn();
        let mut child = spawned.map_err(|error| match error.kind() {
            ErrorKind::NotFound => ExecPluginError::NotInstalled(self.install_hint.clone()),
            _ => error.into(),
        })?;
        let output = read_output(&mut child, options.timeout);
        // This fails only if the plugin has exited already.
        if output.is_err() && child.kill().is_ok() {
            child.wait()?;
        }
        parse_credential(&output?, self.api_version)
    }
}

/// Returns the standard output of a plugin that exits successfully within `timeout`.
fn read_output(child: &mut Child, timeout: Duration) -> Result<Vec<u8>, ExecPluginError> {
    let deadline = Instant::now() + timeout;
    let stdout = child.stdout.take().ok_or(std::io::Error::from(ErrorKind::BrokenPipe))?;
    let (sender, receiver) = mpsc::channel();
    std::thread::Builder::new().name("exec-plugin".to_owned()).spawn(move || {
        let mut output = Vec::new();
        let result = stdout.take(MAX_OUTPUT_BYTES as u64 + 1).read_to_end(&mut output);
        // After a timeout, nobody waits for the output.
        let _ = sender.send(result.map(|_| output));
    })?;
    let output = receiver.recv_timeout(timeout).map_err(|_| ExecPluginError::TimedOut(timeout))??;
    if output.len() > MAX_OUTPUT_BYTES {
        return Err(ExecPluginError::OutputTooLarge);
    }
    loop {
        match child.try_wait()? {
            Some(status) if status.success() => return Ok(output),
            Some(status) => return Err(ExecPluginError::Failed(status)),
            None if Instant::now() >= deadline => return Err(ExecPluginError::TimedOut(timeout)),
            None => std::thread::sleep(EXIT_POLL_INTERVAL),
        }
    }
}

fn parse_credential(output: &[u8], api_version: &str) -> Result<ExecCredential, ExecPluginError> {
    let invalid = ExecPluginError::InvalidOutput;
    let credential: Value = serde_json::from_slice(output).map_err(|_| invalid("invalid JSON"))?;
    if credential["apiVersion"] != api_version {
        return Err(invalid("an `apiVersion` other than the one in the kubeconfig"));
    }
    let field = |key: &str| credential["status"][key].as_str().filter(|text| !text.is_empty()).map(str::to_owned);
    let token = field("token");
    let key_pair = match (field("clientCertificateData"), field("clientKeyData")) {
        (Some(certificate), Some(key)) => Some((certificate, key)),
        (None, None) if token.is_some() => None,
        (None, None) => return Err(invalid("neither a token nor a client certificate")),
        _ => return Err(invalid("only one of a client certificate and its key")),
    };
    let expires_at = match field("expirationTimestamp") {
        Some(text) => Some(parse_timestamp(&text).ok_or(invalid("an invalid `expirationTimestamp`"))?),
        None => None,
    };
    Ok(ExecCredential { token, key_pair, expires_at })
}

/// Parses RFC 3339. Some plugins print the local time with its offset, which humantime does not accept.
fn parse_timestamp(text: &str) -> Option<SystemTime> {
    // Go's zero time, 0001-01-01, has long expired.
    if text.get(..4)?.parse::<u16>().ok()? < 1970 {
        return Some(SystemTime::UNIX_EPOCH);
    }
    if text.ends_with('Z') {
        return humantime::parse_rfc3339(text).ok();
    }
    let (local, offset) = text.split_at_checked(text.len().checked_sub("+00:00".len())?)?;
    let local = humantime::parse_rfc3339(&format!("{local}Z")).ok()?;
    let (hours, minutes) = offset.get(1..)?.split_once(':')?;
    let duration = Duration::from_secs(hours.parse::<u64>().ok()? * 3_600 + minutes.parse::<u64>().ok()? * 60);
    match offset.get(..1)? {
        "+" => local.checked_sub(duration),
        "-" => local.checked_add(duration),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const VERSION: &str = "client.authentication.k8s.io/v1";

    fn shell_plugin(script: &str) -> ExecPlugin {
        ExecPlugin {
            command: "sh".into(),
            args: vec!["-c".to_owned(), script.to_owned()],
            env: Vec::new(),
            api_version: VERSION,
            interactive_mode: InteractiveMode::IfAvailable,
            cluster_info: None,
            install_hint: None,
        }
    }

    #[test]
    fn stops_a_plugin_that_hangs_or_prints_too_much() {
        let timeout = Duration::from_millis(50);
        for script in ["exec sleep 600", "exec sleep 600 >&-"] {
            let result = shell_plugin(script).run(ExecRunOptions { timeout, ..ExecRunOptions::BACKGROUND });
            assert_eq!(result.err(), Some(ExecPluginError::TimedOut(timeout)), "{script}");
        }
        let result = shell_plugin("exec yes").run(ExecRunOptions::BACKGROUND);
        assert_eq!(result.err(), Some(ExecPluginError::OutputTooLarge));
    }

    #[test]
    fn interactive_mode_decides_whether_the_plugin_gets_the_terminal() {
        let script = format!(
            r#"case $KUBERNETES_EXEC_INFO in *'"interactive":true'*) t=yes;; *) t=no;; esac
            echo '{{"apiVersion":"{VERSION}","status":{{"token":"'$t'"}}}}'"#
        );
        for (interactive_mode, has_terminal_input, expected) in [
            (InteractiveMode::Never, true, Ok("no")),
            (InteractiveMode::IfAvailable, true, Ok("yes")),
            (InteractiveMode::IfAvailable, false, Ok("no")),
            (InteractiveMode::Always, true, Ok("yes")),
            (InteractiveMode::Always, false, Err(ExecPluginError::NeedsTerminal)),
        ] {
            let plugin = ExecPlugin { interactive_mode, ..shell_plugin(&script) };
            let result = plugin.run(ExecRunOptions { has_terminal_input, ..ExecRunOptions::BACKGROUND });
            assert_eq!(result.map(|credential| credential.token.unwrap()), expected.map(str::to_owned));
        }
    }

    #[test]
    fn rejects_invalid_output_without_quoting_it() {
        let with_status = |status: Value| json!({ "apiVersion": VERSION, "status": status }).to_string();
        for (output, expected) in [
            ("s3cret".to_owned(), "invalid JSON"),
            (r#"{"apiVersion":"s3cret","status":{"token":"a"}}"#.to_owned(), "`apiVersion`"),
            (with_status(Value::Null), "neither a token"),
            (with_status(json!({ "clientKeyData": "s3cret" })), "only one of"),
            (with_status(json!({ "token": "s3cret", "expirationTimestamp": "2030" })), "`expirationTimestamp`"),
        ] {
            let error = parse_credential(output.as_bytes(), VERSION).err().unwrap().to_string();
            assert!(error.contains(expected) && !error.contains("s3cret"), "{error}");
        }
    }

    #[test]
    fn parses_timestamps_with_offsets() {
        let noon = humantime::parse_rfc3339("2030-01-01T12:00:00Z").ok();
        for text in ["2030-01-01T12:00:00.000Z", "2030-01-01T17:30:00+05:30", "2030-01-01T04:00:00-08:00"] {
            assert_eq!(parse_timestamp(text), noon, "{text}");
        }
        assert_eq!(parse_timestamp("0001-01-01T00:00:00Z"), Some(SystemTime::UNIX_EPOCH));
    }
}
