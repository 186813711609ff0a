//! Determines why an API server exited from the last lines of its container log.
//!
//! Talos returns the container runtime's log file: `TIME STREAM TAG LINE`. An API server that exits with an error logs
//! the reason in one line: `"command failed" err=…`, a klog line of severity F, or `Error: …` during flag parsing. A
//! timeout error does not say what timed out, so the cause is taken from the connections that failed just before: etcd
//! is unresponsive, or its certificate is rejected. A killed server logs no error, so the exit code takes precedence.

use defib_engine::observation::{ContainerExit, ExitCause};
use serde_json::Value;

use super::apiserver_pod_errors::unquote_go_string;
use super::log_time::{age_at, parse_rfc3339_ms};
use super::secrets::mask_secrets_and_shorten;

/// Longer lines are ignored. The runtime splits lines at 16 KiB.
const MAX_LINE_BYTES: usize = 20 * 1024;
/// Older connection failures are ignored, because the connection may have succeeded since.
const CONNECTION_FAILURE_WINDOW_MS: i64 = 60_000;
const ETCD_CLIENT_PORT: &str = ":2379";

/// Substrings of an error message that identify its cause, in order of precedence.
const CAUSE_PATTERNS: [(ExitCause, &[&str]); 5] = [
    (ExitCause::PortInUse, &["address already in use"]),
    (ExitCause::EncryptionProviderError, &["encryption provider", "encryption config", "kms"]),
    (ExitCause::UnreadableFile, &["no such file or directory", "permission denied", "is a directory"]),
    (ExitCause::CertificateError, &["x509", "tls:", "certificate", "private key"]),
    (
        ExitCause::InvalidSetting,
        &["unknown flag", "unknown shorthand", "feature gate", "invalid argument", "invalid value", "flag "],
    ),
];
/// Errors that indicate only a timeout or a shutdown, not a cause. The dependency may have recovered since. A
/// post-start hook fails if etcd or the API server itself is too slow.
const TRANSIENT_PATTERNS: [&str; 13] = [
    "deadline exceeded",
    "timed out",
    "timeout",
    "connection refused",
    "connection reset",
    "transport is closing",
    "unavailable",
    "eof",
    "canceled",
    "server closed",
    "poststarthook",
    "etcdserver: no leader",
    "etcdserver: leader changed",
];
/// Errors that etcd returns while it has no leader.
const NO_LEADER_PATTERNS: [&str; 3] =
    ["etcdserver: no leader", "etcdserver: request timed out", "etcdserver: leader changed"];

/// Returns why the container exited, or `None` if no line has the runtime's format. Ages are relative to `now_unix_ms`.
pub fn parse_container_exit(log: &str, now_unix_ms: i64) -> Option<ContainerExit> {
    let lines: Vec<(i64, &str)> =
        log.lines().filter(|line| line.len() <= MAX_LINE_BYTES).filter_map(parse_cri_line).collect();
    let (exited_ms, _) = *lines.last()?;
    let newest_first = || lines.iter().rev().map(|(_, message)| *message);
    let recent = lines
        .iter()
        .rev()
        .take_while(|(line_ms, _)| exited_ms.saturating_sub(*line_ms) <= CONNECTION_FAILURE_WINDOW_MS);
    let failures: Vec<(ExitCause, String)> =
        recent.filter_map(|(_, message)| parse_connection_failure(message)).collect();
    // If several connections failed, prefer the one to etcd: no API server runs without etcd.
    let etcd_failure =
        failures.iter().find(|(cause, _)| matches!(cause, ExitCause::EtcdUnreachable | ExitCause::CertificateError));
    let (cause, message) = match newest_first().find_map(parse_kubernetes_fatal_error) {
        Some(error) => match classify_error(&error) {
            Some(cause) => (cause, error),
            None => etcd_failure.or(failures.first()).cloned().unwrap_or_else(|| (timeout_cause(&error), error)),
        },
        None => etcd_failure.cloned().unwrap_or((ExitCause::Undetermined, String::new())),
    };
    Some(ContainerExit { cause, log_line: mask_secrets_and_shorten(&message), age: age_at(exited_ms, now_unix_ms) })
}

/// Corrects the exit cause with the exit code in the runtime's log. Talos's pod status also has the code, but is not
/// updated while no API server responds.
pub fn correct_cause_from_runtime_log(exit: ContainerExit, container_id: &str, runtime_log: &str) -> ContainerExit {
    // The container's own exit event has its ID twice. The event of an exec has a different second ID.
    let is_container_exit = |line: &&str| line.contains("exit event") && line.matches(container_id).count() >= 2;
    let code = runtime_log
        .lines()
        .rfind(is_container_exit)
        .and_then(|line| line.split_once("exit_status:")?.1.split(' ').next());
    correct_cause_with_exit_code(exit, code)
}

/// Corrects the exit cause if the exit code shows that the container was killed.
pub fn correct_cause_with_exit_code(exit: ContainerExit, code: Option<&str>) -> ContainerExit {
    match code {
        // SIGKILL and SIGTERM.
        Some(code @ ("137" | "143")) => {
            ContainerExit { cause: ExitCause::Killed, log_line: format!("exit code {code}"), ..exit }
        }
        _ => exit,
    }
}

/// Splits a line in the container runtime's (CRI) log format into its time and message.
pub(super) fn parse_cri_line(line: &str) -> Option<(i64, &str)> {
    let mut parts = line.splitn(4, ' ');
    let time = parts.next()?;
    let stream = parts.next()?;
    let _tag = parts.next()?;
    let message = parts.next()?;
    if !matches!(stream, "stdout" | "stderr") {
        return None;
    }
    Some((parse_rfc3339_ms(time)?, message))
}

/// Returns the fatal error in a message, if any.
pub(super) fn parse_kubernetes_fatal_error(message: &str) -> Option<String> {
    if message.starts_with('{') {
        let json: Value = serde_json::from_str(message).ok()?;
        if json.get("msg")?.as_str()? != "command failed" {
            return None;
        }
        return json.get("err")?.as_str().map(str::to_owned);
    }
    if let Some((_, error)) = message.split_once("\"command failed\" err=") {
        return Some(unquote_go_string(error));
    }
    // klog's header is `F1012 22:41:22.879839       1 instance.go:290] `.
    let is_fatal = message.strip_prefix('F').is_some_and(|rest| rest.starts_with(|first: char| first.is_ascii_digit()));
    if is_fatal {
        return message.split_once("] ").map(|(_, error)| error.to_owned());
    }
    ["Error: ", "error: ", "panic: ", "fatal error: "]
        .iter()
        .find_map(|prefix| message.strip_prefix(prefix))
        .map(str::to_owned)
}

/// Returns the cause of an error, or `None` if the error is only a timeout or shutdown.
fn classify_error(error: &str) -> Option<ExitCause> {
    let error = error.to_lowercase();
    let contains_any = |patterns: &[&str]| patterns.iter().any(|pattern| error.contains(pattern));
    match CAUSE_PATTERNS.iter().find(|(_, patterns)| contains_any(patterns)) {
        Some((cause, _)) => Some(*cause),
        None if contains_any(&TRANSIENT_PATTERNS) => None,
        None => Some(ExitCause::Other),
    }
}

/// Infers which dependency timed out if no failed connection shows it. For etcd, older API servers log only `context
/// deadline exceeded`.
fn timeout_cause(error: &str) -> ExitCause {
    let is_etcd = error == "context deadline exceeded" || error.contains("storage") || error.contains("etcd");
    if is_etcd { ExitCause::EtcdUnreachable } else { ExitCause::Undetermined }
}

/// Parses a message about a failed outgoing connection of the API server.
fn parse_connection_failure(message: &str) -> Option<(ExitCause, String)> {
    if NO_LEADER_PATTERNS.iter().any(|pattern| message.contains(pattern)) {
        return Some((
            ExitCause::EtcdUnreachable,
            message.split_once("etcdserver: ").map_or(message, |(_, reason)| reason).to_owned(),
        ));
    }
    let (_, rest) = message.split_once("createTransport failed to connect to ")?;
    let (peer, reason) = rest.split_once("desc = ").or_else(|| rest.split_once("Err"))?;
    let reason = unquote_go_string(reason);
    // A connection that the API server cancelled or closed itself says nothing about the other side.
    if reason.contains("cancel") || reason.contains("use of closed network connection") {
        return None;
    }
    let cause = if peer.contains(".sock") || peer.contains("unix:") {
        ExitCause::EncryptionProviderError
    } else if !peer.contains(ETCD_CLIENT_PORT) {
        ExitCause::Other
    } else if classify_error(&reason) == Some(ExitCause::CertificateError) {
        ExitCause::CertificateError
    } else {
        ExitCause::EtcdUnreachable
    };
    Some((cause, reason))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 2026-11-19T05:03:00Z.
    const NOW: i64 = 1_795_064_580_000;

    fn exit_cause(lines: &[&str]) -> (ExitCause, String) {
        let lines = lines
            .iter()
            .zip(10..)
            .map(|(message, second)| format!("2026-11-19T05:02:{second}.573854496Z stderr F {message}"));
        let exit = parse_container_exit(&lines.collect::<Vec<_>>().join("\n"), NOW).unwrap();
        (exit.cause, exit.log_line)
    }

    fn dial_failure(reason: &str) -> String {
        format!(
            r#"W1119 05:02:10.442901       1 logging.go:55] [core] [Channel #5 SubChannel #6]grpc: addrConn.createTransport failed to connect to {{Addr: "127.0.0.1:2379", ServerName: "127.0.0.1:2379", }}. Err: connection error: desc = "{reason}""#
        )
    }

    const FATAL_TIMEOUT: &str = "F1119 05:02:11.879839       1 instance.go:290] Error creating leases: error creating storage factory: context deadline exceeded";

    #[test]
    fn exit_code_overrides_cause_from_log() {
        let guess = ContainerExit {
            cause: ExitCause::EtcdUnreachable,
            log_line: "no leader".to_owned(),
            age: std::time::Duration::ZERO,
        };
        let exit_with = |container: &str, process: &str, code: u8| {
            let line = format!(
                r#"{{"level":"info","msg":"received container exit event container_id:\"{container}\" id:\"{process}\" pid:412 exit_status:{code} exited_at:{{seconds:1}}"}}"#
            );
            correct_cause_from_runtime_log(guess.clone(), "c0ffee", &line)
        };
        let killed = exit_with("c0ffee", "c0ffee", 137);
        assert_eq!((killed.cause, killed.log_line.as_str()), (ExitCause::Killed, "exit code 137"));
        for exit in
            [exit_with("c0ffee", "c0ffee", 1), exit_with("c0ffee", "a-probe", 137), exit_with("beef", "beef", 137)]
        {
            assert_eq!(exit, guess);
        }
    }

    #[test]
    fn explains_timeout_by_preceding_connection_failure() {
        let refused = "transport: Error while dialing: dial tcp 127.0.0.1:2379: connect: connection refused";
        assert_eq!(
            exit_cause(&[&dial_failure(refused), FATAL_TIMEOUT]),
            (ExitCause::EtcdUnreachable, refused.to_owned())
        );
        let timed_out = "transport: authentication handshake failed: context deadline exceeded";
        assert_eq!(exit_cause(&[&dial_failure(timed_out), FATAL_TIMEOUT]).0, ExitCause::EtcdUnreachable);
        for reason in [
            "transport: authentication handshake failed: tls: failed to verify certificate: x509: certificate signed by unknown authority",
            "transport: authentication handshake failed: tls: failed to verify certificate: x509: certificate has expired or is not yet valid: current time 2026-11-19T05:02:54Z is after 2026-11-14T06:11:31Z",
            "transport: authentication handshake failed: remote error: tls: bad certificate",
        ] {
            let (cause, message) = exit_cause(&[&dial_failure(reason), FATAL_TIMEOUT]);
            assert_eq!(
                (cause, message.starts_with("transport: authentication")),
                (ExitCause::CertificateError, true),
                "{reason}"
            );
        }
        let other_port = dial_failure(refused).replace("2379", "23000");
        assert_eq!(exit_cause(&[&other_port, FATAL_TIMEOUT]).0, ExitCause::Other, "the port is not etcd's");
        assert_eq!(exit_cause(&[FATAL_TIMEOUT]).0, ExitCause::EtcdUnreachable);
        let old = r#"E1119 14:21:10.930501       1 run.go:74] "command failed" err="context deadline exceeded""#;
        assert_eq!(exit_cause(&[old]), (ExitCause::EtcdUnreachable, "context deadline exceeded".to_owned()));
    }

    #[test]
    fn classifies_persistent_configuration_errors() {
        let failed = |err: &str| format!(r#"E0219 15:18:59.855713       1 run.go:74] "command failed" err="{err}""#);
        let cases = [
            ("Error: unknown flag: --cloud-provider".to_owned(), ExitCause::InvalidSetting, "unknown flag: --cloud-provider"),
            (failed("unrecognized feature gate: APIServerTracing"), ExitCause::InvalidSetting, "unrecognized feature gate: APIServerTracing"),
            (
                failed("open /etc/kubernetes/pki/ca-authority.crt: no such file or directory"),
                ExitCause::UnreadableFile,
                "open /etc/kubernetes/pki/ca-authority.crt: no such file or directory",
            ),
            (
                failed(r#"loading audit policy file: failed to read file path \"/etc/kubernetes/audit/policy.yaml\": open /etc/kubernetes/audit/policy.yaml: no such file or directory"#),
                ExitCause::UnreadableFile,
                "loading audit policy file: ",
            ),
            (
                "Error: error while parsing encryption provider configuration file \"/etc/kubernetes/encryption-config.yaml\": could not obtain secret for named key key1: illegal base64 data at input byte 0".to_owned(),
                ExitCause::EncryptionProviderError,
                "error while parsing encryption provider",
            ),
            (failed("tls: private key does not match public key"), ExitCause::CertificateError, "tls: private key"),
            (
                failed("failed to create listener: failed to listen on 0.0.0.0:6443: listen tcp 0.0.0.0:6443: bind: address already in use"),
                ExitCause::PortInUse,
                "failed to create listener",
            ),
            (
                r#"{"ts":1795064530000.1,"caller":"cli/run.go:72","msg":"command failed","err":"unknown flag: --x"}"#.to_owned(),
                ExitCause::InvalidSetting,
                "unknown flag: --x",
            ),
        ];
        for (message, cause, prefix) in cases {
            let (found, quoted) =
                exit_cause(&["I1119 05:02:10.1       1 options.go:221] external host was not specified", &message]);
            assert_eq!((found, quoted.starts_with(prefix)), (cause, true), "{message}: {quoted}");
        }
    }

    #[test]
    fn killed_server_has_no_cause_unless_etcd_failed() {
        let normal_line =
            "I1119 05:02:10.348180       1 shared_informer.go:197] Waiting for caches to sync for crd-autoregister";
        assert_eq!(exit_cause(&[normal_line]), (ExitCause::Undetermined, String::new()));
        // Every start writes such lines, also with a healthy etcd.
        let cancelled = dial_failure("transport: Error while dialing: dial tcp 127.0.0.1:2379: operation was canceled");
        let closed =
            dial_failure("error reading server preface: read tcp 127.0.0.1:41: use of closed network connection");
        assert_eq!(exit_cause(&[&cancelled, &closed, normal_line]).0, ExitCause::Undetermined);
        assert_eq!(
            exit_cause(&[&dial_failure("transport: Error while dialing: i/o timeout"), normal_line]).0,
            ExitCause::EtcdUnreachable
        );
        let leaderless = r#"{"level":"warn","ts":"2026-11-19T05:02:10.1Z","logger":"etcd-client","caller":"v3@v3.6.4/retry_interceptor.go:65","msg":"retrying of unary invoker failed","error":"rpc error: code = Unavailable desc = etcdserver: no leader"}"#;
        assert_eq!(exit_cause(&[leaderless, normal_line]).0, ExitCause::EtcdUnreachable);
        let hook = r#"F1119 05:02:10.1       1 hooks.go:204] PostStartHook "rbac/bootstrap-roles" failed: unable to initialize roles: timed out waiting for the condition"#;
        assert_eq!(exit_cause(&[hook]).0, ExitCause::Undetermined);
        let slow = r#"F1119 05:02:10.1       1 hooks.go:203] PostStartHook "start-service-ip-repair-controllers" failed: unable to perform initial IP and Port allocation check"#;
        assert_eq!(exit_cause(&[slow]).0, ExitCause::Undetermined);
        assert_eq!(
            exit_cause(&[r#"E1119 05:02:10.1       1 run.go:72] "command failed" err="context canceled""#]).0,
            ExitCause::Undetermined
        );
    }

    #[test]
    fn ignores_old_failures_and_malformed_lines() {
        let refused =
            dial_failure("transport: Error while dialing: dial tcp 127.0.0.1:2379: connect: connection refused");
        let log = format!("2026-11-19T04:02:10Z stderr F {refused}\n2026-11-19T05:02:10Z stdout F well");
        let exit = parse_container_exit(&log, NOW).unwrap();
        assert_eq!((exit.cause, exit.age.as_secs()), (ExitCause::Undetermined, 50));
        for log in ["", "\n", "E1119 no runtime's", "2026-11-19T05:02:10Z stderr F", "yesterday stderr F x"] {
            assert_eq!(parse_container_exit(log, NOW), None, "{log}");
        }
    }

    proptest::proptest! {
        #[test]
        fn never_panics(text in "\\PC{0,200}") {
            let _ = parse_container_exit(&text, NOW);
            for prefix in ["", "F1 ] ", "\"command failed\" err=", "createTransport failed to connect to {:2379 desc = "] {
                let _ = parse_container_exit(&format!("2026-11-19T05:02:10Z stderr F {prefix}{text}"), NOW);
            }
        }
    }
}
