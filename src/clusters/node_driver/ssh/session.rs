//! One `ssh` process, and the protocol of the node script (`deploy/node/defib-node.sh`) on its stdin and stdout.
//!
//! A random tag delimits each response, so neither a login banner nor a log line can pass for one.

use std::hash::{BuildHasher, RandomState};
use std::net::IpAddr;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use defib_engine::observation::{ProbeFailure, TimeoutStage, UnknownStateCause, is_same_hostname};
use defib_formats::sanitize::sanitize_server_text;
use defib_transport::ProbeError;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::process::{Child, ChildStdin, ChildStdout};

use super::SshRole;
use super::responses::value_for_key;

/// Changes whenever defib and an installed script no longer understand each other.
const PROTOCOL_VERSION: &str = "3";
/// Every request is padded with spaces to this length.
pub(super) const REQUEST_BYTES: usize = 64;
/// Includes any text before the response.
const MAX_RESPONSE_BYTES: usize = 4 << 20;
const MAX_STDERR_BYTES: u64 = 16 << 10;
/// The statuses with which the script refuses a request before it changes anything: invalid, unavailable, forbidden.
const REFUSAL_STATUSES: [u16; 3] = [INVALID_REQUEST_STATUS, 69, 77];
const INVALID_REQUEST_STATUS: u16 = 64;
const OUTDATED_SCRIPT: &str = "the node script is outdated; `defib node install` updates it";

#[derive(Debug)]
pub(super) struct NodeScriptSession {
    child: Child,
    stdin: ChildStdin,
    stdout: BufReader<ChildStdout>,
    address: IpAddr,
    role: SshRole,
    /// The login fails with any other hostname, because cloned VMs often have the same host key.
    expected_hostnames: Vec<String>,
    /// Whether the script has reported the right version, role and hostname.
    is_logged_in: bool,
    pending: Option<PendingResponse>,
    pub(super) was_key_rejected: bool,
}

#[derive(Debug)]
struct PendingResponse {
    tag: String,
    requested_at: Instant,
    bytes: Vec<u8>,
    /// The offset of the first line in `bytes` that has not been examined.
    line_start: usize,
    output_start: Option<usize>,
}

#[derive(Debug)]
pub(super) struct ScriptResponse {
    pub(super) status: u16,
    pub(super) output: String,
}

impl ScriptResponse {
    pub(super) fn is_refused(&self) -> bool {
        REFUSAL_STATUSES.contains(&self.status)
    }

    pub(super) fn into_output(self) -> Result<String, ProbeError> {
        match self.status {
            0 => Ok(self.output),
            INVALID_REQUEST_STATUS => {
                Err(ProbeError::ServerStateUnknown(UnknownStateCause::OutdatedAccess(OUTDATED_SCRIPT.to_owned())))
            }
            _ if self.is_refused() => {
                Err(ssh_setup_error(&format!("on the node, {}", sanitized_last_line(&self.output))))
            }
            code => Err(ProbeFailure::ErrorStatus { code, detail: sanitized_last_line(&self.output) }.into()),
        }
    }
}

pub(super) fn ssh_setup_error(reason: &str) -> ProbeError {
    ProbeError::ServerStateUnknown(UnknownStateCause::SshSetup(reason.to_owned()))
}

pub(super) fn sanitized_last_line(text: &str) -> String {
    sanitize_server_text(text.trim_end().lines().last().unwrap_or("no output"))
}

impl NodeScriptSession {
    pub(super) fn spawn(
        command: Command,
        address: IpAddr,
        role: SshRole,
        expected_hostnames: Vec<String>,
    ) -> Result<NodeScriptSession, ProbeError> {
        let mut command = tokio::process::Command::from(command);
        // In its own process group, ssh does not receive the Ctrl-C that is meant for defib.
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).process_group(0).kill_on_drop(true);
        let local_error = |reason| ProbeError::ServerStateUnknown(UnknownStateCause::LocalError(reason));
        let mut child = command.spawn().map_err(|error| local_error(format!("cannot run ssh: {error}")))?;
        let pipes = child.stdin.take().zip(child.stdout.take());
        let (stdin, stdout) = pipes.ok_or_else(|| local_error("ssh has no pipes".to_owned()))?;
        Ok(NodeScriptSession {
            child,
            stdin,
            stdout: BufReader::new(stdout),
            address,
            role,
            expected_hostnames,
            is_logged_in: false,
            pending: None,
            was_key_rejected: false,
        })
    }

    pub(super) fn is_logged_in(&self) -> bool {
        self.is_logged_in
    }

    /// Whether the session ended after a successful login, for example at the script's idle limit.
    pub(super) fn has_closed(&mut self) -> bool {
        self.is_logged_in() && !matches!(self.child.try_wait(), Ok(None))
    }

    /// Zero if no request is pending.
    pub(super) fn pending_request_age(&self) -> Duration {
        self.pending.as_ref().map_or(Duration::ZERO, |pending| pending.requested_at.elapsed())
    }

    /// Completes the login. Cancel safe.
    pub(super) async fn log_in(&mut self) -> Result<(), ProbeError> {
        if self.is_logged_in {
            return Ok(());
        }
        let version = self.resume_or_send("version", |_| {}).await?.into_output()?;
        if value_for_key(&version, "protocol") != Some(PROTOCOL_VERSION) {
            return Err(ssh_setup_error(
                "the node script belongs to another version of defib; run `defib node install`",
            ));
        }
        if value_for_key(&version, "role") != Some(self.role.name()) {
            return Err(ssh_setup_error(&format!("the {} key has another role on the node", self.role.name())));
        }
        let hostname = sanitize_server_text(value_for_key(&version, "hostname").unwrap_or_default());
        if !self.expected_hostnames.iter().any(|expected| is_same_hostname(expected, &hostname)) {
            let expected = self.expected_hostnames.last().map_or("", String::as_str);
            let reason = format!("the host at {} reports the hostname {hostname}, not {expected}", self.address);
            return Err(ssh_setup_error(&reason));
        }
        self.is_logged_in = true;
        Ok(())
    }

    /// Sends a request once the previous one has been answered. Cancel safe. After an error, the session is unusable.
    pub(super) async fn request(&mut self, request: &str) -> Result<ScriptResponse, ProbeError> {
        self.stream(request, |_| {}).await
    }

    /// Like [`Self::request`], and passes each line of the output to `on_line` as it arrives.
    pub(super) async fn stream(&mut self, request: &str, on_line: impl Fn(&str)) -> Result<ScriptResponse, ProbeError> {
        self.log_in().await?;
        if self.pending.is_some() {
            // Discard the response to an earlier request whose caller has stopped waiting.
            self.resume_or_send(request, |_| {}).await?;
        }
        self.resume_or_send(request, on_line).await
    }

    /// Returns the response to the pending request. If there is none, sends `request` first.
    async fn resume_or_send(&mut self, request: &str, on_line: impl Fn(&str)) -> Result<ScriptResponse, ProbeError> {
        let pending = match &mut self.pending {
            Some(pending) => pending,
            empty => {
                let tag = format!("{:016x}", RandomState::new().hash_one(()));
                // A write of this size to a pipe is atomic. If ssh has exited, the read below reports why.
                let _ = self.stdin.write_all(format!("{:REQUEST_BYTES$}", format!("{tag} {request}")).as_bytes()).await;
                empty.insert(PendingResponse::new(tag))
            }
        };
        loop {
            let remaining = MAX_RESPONSE_BYTES.saturating_sub(pending.bytes.len());
            if remaining == 0 {
                return Err(ProbeFailure::ResponseTooLarge.into());
            }
            let read = (&mut self.stdout).take(remaining as u64).read_until(b'\n', &mut pending.bytes).await;
            if read.unwrap_or(0) == 0 {
                return Err(self.read_exit_reason().await);
            }
            let line_start = pending.line_start;
            if let Some(response) = pending.response_if_complete() {
                self.pending = None;
                return Ok(response);
            }
            if pending.output_start.is_some_and(|start| start <= line_start) {
                on_line(String::from_utf8_lossy(&pending.bytes[line_start..]).trim_end());
            }
        }
    }

    async fn read_exit_reason(&mut self) -> ProbeError {
        let mut bytes = Vec::new();
        if let Some(stderr) = self.child.stderr.take() {
            let _ = stderr.take(MAX_STDERR_BYTES).read_to_end(&mut bytes).await;
        }
        let stderr = String::from_utf8_lossy(&bytes);
        let line = sanitized_last_line(&stderr);
        self.was_key_rejected = stderr.contains("Permission denied (");
        // An error that names another host is about a jump host.
        let is_connect_error = line.contains(&format!("connect to host {} port", self.address));
        if line.contains("timed out") || line.contains("not responding") {
            ProbeFailure::Timeout(TimeoutStage::Connect).into()
        } else if is_connect_error && line.contains("refused") {
            ProbeFailure::ConnectionRefused.into()
        } else if is_connect_error {
            ProbeFailure::Unreachable.into()
        } else if self.is_logged_in() {
            ProbeFailure::ConnectionReset.into()
        } else if stderr.contains("Host key verification failed") {
            ssh_setup_error("the SSH host key is unknown or has changed")
        } else {
            ssh_setup_error(&format!("the SSH login failed with \"{line}\""))
        }
    }
}

impl PendingResponse {
    fn new(tag: String) -> PendingResponse {
        PendingResponse { tag, requested_at: Instant::now(), bytes: Vec::new(), line_start: 0, output_start: None }
    }

    /// Examines the line that was just read. A response is `TAG begin`, the output, and `TAG end STATUS`.
    fn response_if_complete(&mut self) -> Option<ScriptResponse> {
        let line_start = std::mem::replace(&mut self.line_start, self.bytes.len());
        let marker = self.bytes[line_start..].strip_prefix(self.tag.as_bytes())?.strip_suffix(b"\n")?;
        if marker == b" begin" {
            self.output_start = Some(self.bytes.len());
        }
        let status = str::from_utf8(marker).ok()?.strip_prefix(" end ")?.parse().ok()?;
        let output = String::from_utf8_lossy(self.bytes.get(self.output_start?..line_start)?).into_owned();
        Some(ScriptResponse { status, output })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{any, prop_assert_eq, prop_oneof, proptest};
    use proptest::strategy::Strategy;

    use super::*;

    /// Returns the first complete response in `stream`, whose tag is `TAG`.
    fn parse_response(stream: &[u8]) -> Option<ScriptResponse> {
        let mut pending = PendingResponse::new("TAG".to_owned());
        stream.split_inclusive(|byte| *byte == b'\n').find_map(|line| {
            pending.bytes.extend(line);
            pending.response_if_complete()
        })
    }

    /// Random bytes, mixed with lines that resemble the markers.
    fn text_without_markers() -> impl Strategy<Value = Vec<u8>> {
        let near_marker = "\n(TAG|TAG begin.|TAG end|TAG end (-1|65536|0 0)|.TAG end 0|OLD begin|OLD end 0)\n";
        let part = prop_oneof![any::<Vec<u8>>(), near_marker.prop_map(String::into_bytes)];
        proptest::collection::vec(part, 0..8).prop_map(|parts| parts.concat())
    }

    proptest! {
        #[test]
        fn only_the_markers_delimit_a_response(
            banner in text_without_markers(),
            output in text_without_markers(),
            status in any::<u16>(),
        ) {
            let mut stream = [&banner[..], b"\nTAG end 0\nTAG begin\n", &output[..], b"\n"].concat();
            prop_assert_eq!(parse_response(&stream).map(|response| response.status), None);
            stream.extend(format!("TAG end {status}\n").bytes());
            let response = parse_response(&stream).unwrap();
            prop_assert_eq!(response.status, status);
            prop_assert_eq!(response.output, format!("{}\n", String::from_utf8_lossy(&output)));
        }
    }
}
