//! Why an API server ended, according to the last lines of its dead container's log.
//!
//! Talos gives the container runtime's own file: `TIME STREAM TAG LINE`. An API server that gives up logs the reason in
//! one line: `"command failed" err=…`, a line of klog's severity F, or `Error: …` while it still reads its flags.
//! If the reason is a deadline that passed, the line names no server. Then the connections that failed just before show
//! the cause: an etcd that does not answer, or one whose certificate is not accepted. A server that was killed logs no
//! error, so its exit code comes first.

use defib_engine::observation::{ContainerExit, ExitCause};
use serde_json::Value;

use super::log_time::{ago, at_ms};
use super::pod_trouble::quoted;
use crate::client::detail;

/// Longer lines are ignored. The runtime cuts lines at 16 KiB.
const LINE_BYTES_MAX: usize = 20 * 1024;
/// An older failure of a connection does not count, because the connection may have been made since.
const JUST_BEFORE_MS: i64 = 60_000;
/// etcd's port for the API servers.
const ETCD: &str = ":2379";

/// Words in an error's text that show its cause, in this order.
const ABOUT: [(ExitCause, &[&str]); 5] = [
    (ExitCause::Port, &["address already in use"]),
    (ExitCause::Encryption, &["encryption provider", "encryption config", "kms"]),
    (ExitCause::File, &["no such file or directory", "permission denied", "is a directory"]),
    (ExitCause::Certificate, &["x509", "tls:", "certificate", "private key"]),
    (
        ExitCause::Setting,
        &["unknown flag", "unknown shorthand", "feature gate", "invalid argument", "invalid value", "flag "],
    ),
];
/// Errors that only show a wait or a stop, not a cause. The server that the API server waited for may be back. A hook
/// after the start fails if etcd, or the API server itself, is too slow for it.
const WAITED: [&str; 13] = [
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
/// etcd's answers while its members have no leader.
const NO_LEADER: [&str; 3] = ["etcdserver: no leader", "etcdserver: request timed out", "etcdserver: leader changed"];

/// How the container with this log ended. None if no line has the runtime's format. Ages count from `now_unix_ms`,
/// milliseconds since 1970.
#[must_use]
pub fn read(log: &str, now_unix_ms: i64) -> Option<ContainerExit> {
    let lines: Vec<(i64, &str)> = log.lines().filter(|line| line.len() <= LINE_BYTES_MAX).filter_map(line).collect();
    let (ended_ms, _) = *lines.last()?;
    let newest_first = || lines.iter().rev().map(|(_, said)| *said);
    let recent = lines.iter().rev().take_while(|(at, _)| ended_ms.saturating_sub(*at) <= JUST_BEFORE_MS);
    let failed: Vec<(ExitCause, String)> = recent.filter_map(|(_, said)| connection(said)).collect();
    // Among several failed connections the one to etcd counts, because no API server runs without etcd.
    let of_etcd = failed.iter().find(|(cause, _)| matches!(cause, ExitCause::Etcd | ExitCause::Certificate));
    let (cause, said) = match newest_first().find_map(error) {
        Some(error) => match about(&error) {
            Some(cause) => (cause, error),
            None => of_etcd.or(failed.first()).cloned().unwrap_or_else(|| (waited_for(&error), error)),
        },
        None => of_etcd.cloned().unwrap_or((ExitCause::NoErrorLogged, String::new())),
    };
    Some(ContainerExit { cause, log_line: detail(&said), age: ago(ended_ms, now_unix_ms) })
}

/// The ending of this container, corrected by its exit code in the runtime's log. Talos's status of the pod has the
/// code, too, but stands still while no API server answers.
#[must_use]
pub fn by_exit_code(ending: ContainerExit, container_id: &str, runtime_log: &str) -> ContainerExit {
    // The event of a command that ran in the container has an id of its own in second place.
    let own = |line: &&str| line.contains("exit event") && line.matches(container_id).count() >= 2;
    let code = runtime_log.lines().rfind(own).and_then(|line| line.split_once("exit_status:")?.1.split(' ').next());
    match code {
        // SIGKILL and SIGTERM.
        Some(code @ ("137" | "143")) => {
            ContainerExit { cause: ExitCause::Killed, log_line: format!("exit code {code}"), ..ending }
        }
        _ => ending,
    }
}

/// The time and the text of a line.
fn line(line: &str) -> Option<(i64, &str)> {
    let mut parts = line.splitn(4, ' ');
    let (time, stream, _tag, said) = (parts.next()?, parts.next()?, parts.next()?, parts.next()?);
    matches!(stream, "stdout" | "stderr").then_some((at_ms(time)?, said))
}

/// The error with which a server gives up.
fn error(said: &str) -> Option<String> {
    if said.starts_with('{') {
        let said: Value = serde_json::from_str(said).ok()?;
        let failed = said.get("msg")?.as_str()? == "command failed";
        return said.get("err")?.as_str().filter(|_| failed).map(str::to_owned);
    }
    if let Some((_, error)) = said.split_once("\"command failed\" err=") {
        return Some(quoted(error).map_or_else(|| error.to_owned(), |(error, _)| error));
    }
    // klog's header is `F1012 22:41:22.879839       1 instance.go:290] `.
    let is_fatal = said.strip_prefix('F').is_some_and(|rest| rest.starts_with(|first: char| first.is_ascii_digit()));
    if is_fatal {
        return said.split_once("] ").map(|(_, error)| error.to_owned());
    }
    ["Error: ", "error: ", "panic: ", "fatal error: "]
        .iter()
        .find_map(|start| said.strip_prefix(start))
        .map(str::to_owned)
}

/// The cause that an error shows. None if it only shows a wait.
fn about(error: &str) -> Option<ExitCause> {
    let error = error.to_lowercase();
    let names = |words: &[&str]| words.iter().any(|word| error.contains(word));
    match ABOUT.iter().find(|(_, words)| names(words)) {
        Some((cause, _)) => Some(*cause),
        None => (!names(&WAITED)).then_some(ExitCause::Other),
    }
}

/// The server that an error waited for, if no failed connection shows it. For etcd, older API servers only log `context
/// deadline exceeded`.
fn waited_for(error: &str) -> ExitCause {
    let of_etcd = error == "context deadline exceeded" || error.contains("storage") || error.contains("etcd");
    if of_etcd { ExitCause::Etcd } else { ExitCause::NoErrorLogged }
}

/// Why a connection of the API server failed, if this line reports one.
fn connection(said: &str) -> Option<(ExitCause, String)> {
    if NO_LEADER.iter().any(|words| said.contains(words)) {
        return Some((ExitCause::Etcd, said.split_once("etcdserver: ").map_or(said, |(_, why)| why).to_owned()));
    }
    let (_, told) = said.split_once("createTransport failed to connect to ")?;
    let (whom, why) = told.split_once("desc = ").or_else(|| told.split_once("Err"))?;
    let why = quoted(why).map_or_else(|| why.to_owned(), |(why, _)| why);
    // A connection that the API server cancelled or closed itself says nothing about the other side.
    if why.contains("cancel") || why.contains("use of closed network connection") {
        return None;
    }
    let cause = match about(&why) {
        _ if whom.contains(".sock") || whom.contains("unix:") => ExitCause::Encryption,
        _ if !whom.contains(ETCD) => ExitCause::Other,
        Some(ExitCause::Certificate) => ExitCause::Certificate,
        _ => ExitCause::Etcd,
    };
    Some((cause, why))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 2026-11-19T05:03:00Z.
    const NOW: i64 = 1_795_064_580_000;

    fn ended(lines: &[&str]) -> (ExitCause, String) {
        let lines =
            lines.iter().zip(10..).map(|(said, at)| format!("2026-11-19T05:02:{at}.573854496Z stderr F {said}"));
        let ending = read(&lines.collect::<Vec<_>>().join("\n"), NOW).unwrap();
        (ending.cause, ending.log_line)
    }

    fn dial(why: &str) -> String {
        format!(
            r#"W1119 05:02:10.442901       1 logging.go:55] [core] [Channel #5 SubChannel #6]grpc: addrConn.createTransport failed to connect to {{Addr: "127.0.0.1:2379", ServerName: "127.0.0.1:2379", }}. Err: connection error: desc = "{why}""#
        )
    }

    const GAVE_UP: &str = "F1119 05:02:11.879839       1 instance.go:290] Error creating leases: error creating storage factory: context deadline exceeded";

    #[test]
    fn an_exit_code_comes_before_a_guess_from_the_last_lines() {
        let guess =
            ContainerExit { cause: ExitCause::Etcd, log_line: "no leader".to_owned(), age: std::time::Duration::ZERO };
        let ended = |container: &str, process: &str, code: u8| {
            let line = format!(
                r#"{{"level":"info","msg":"received container exit event container_id:\"{container}\" id:\"{process}\" pid:412 exit_status:{code} exited_at:{{seconds:1}}"}}"#
            );
            by_exit_code(guess.clone(), "c0ffee", &line)
        };
        let killed = ended("c0ffee", "c0ffee", 137);
        assert_eq!((killed.cause, killed.log_line.as_str()), (ExitCause::Killed, "exit code 137"));
        for other in [ended("c0ffee", "c0ffee", 1), ended("c0ffee", "a-probe", 137), ended("beef", "beef", 137)] {
            assert_eq!(other, guess);
        }
    }

    #[test]
    fn a_deadline_that_passed_is_told_by_the_connection_before_it() {
        let refused = "transport: Error while dialing: dial tcp 127.0.0.1:2379: connect: connection refused";
        assert_eq!(ended(&[&dial(refused), GAVE_UP]), (ExitCause::Etcd, refused.to_owned()));
        let hangs = "transport: authentication handshake failed: context deadline exceeded";
        assert_eq!(ended(&[&dial(hangs), GAVE_UP]).0, ExitCause::Etcd);
        for why in [
            "transport: authentication handshake failed: tls: failed to verify certificate: x509: certificate signed by unknown authority",
            "transport: authentication handshake failed: tls: failed to verify certificate: x509: certificate has expired or is not yet valid: current time 2026-11-19T05:02:54Z is after 2026-11-14T06:11:31Z",
            "transport: authentication handshake failed: remote error: tls: bad certificate",
        ] {
            let (cause, said) = ended(&[&dial(why), GAVE_UP]);
            assert_eq!((cause, said.starts_with("transport: authentication")), (ExitCause::Certificate, true), "{why}");
        }
        let elsewhere = dial(refused).replace("2379", "23000");
        assert_eq!(ended(&[&elsewhere, GAVE_UP]).0, ExitCause::Other, "no etcd listens there");
        assert_eq!(ended(&[GAVE_UP]).0, ExitCause::Etcd);
        let old = r#"E1119 14:21:10.930501       1 run.go:74] "command failed" err="context deadline exceeded""#;
        assert_eq!(ended(&[old]), (ExitCause::Etcd, "context deadline exceeded".to_owned()));
    }

    #[test]
    fn what_stays_as_it_is_until_somebody_mends_it_is_told_apart() {
        let failed = |err: &str| format!(r#"E0219 15:18:59.855713       1 run.go:74] "command failed" err="{err}""#);
        let cases = [
            ("Error: unknown flag: --cloud-provider".to_owned(), ExitCause::Setting, "unknown flag: --cloud-provider"),
            (failed("unrecognized feature gate: APIServerTracing"), ExitCause::Setting, "unrecognized feature gate: APIServerTracing"),
            (
                failed("open /etc/kubernetes/pki/ca-authority.crt: no such file or directory"),
                ExitCause::File,
                "open /etc/kubernetes/pki/ca-authority.crt: no such file or directory",
            ),
            (
                failed(r#"loading audit policy file: failed to read file path \"/etc/kubernetes/audit/policy.yaml\": open /etc/kubernetes/audit/policy.yaml: no such file or directory"#),
                ExitCause::File,
                "loading audit policy file: ",
            ),
            (
                "Error: error while parsing encryption provider configuration file \"/etc/kubernetes/encryption-config.yaml\": could not obtain secret for named key key1: illegal base64 data at input byte 0".to_owned(),
                ExitCause::Encryption,
                "error while parsing encryption provider",
            ),
            (failed("tls: private key does not match public key"), ExitCause::Certificate, "tls: private key"),
            (
                failed("failed to create listener: failed to listen on 0.0.0.0:6443: listen tcp 0.0.0.0:6443: bind: address already in use"),
                ExitCause::Port,
                "failed to create listener",
            ),
            (
                r#"{"ts":1795064530000.1,"caller":"cli/run.go:72","msg":"command failed","err":"unknown flag: --x"}"#.to_owned(),
                ExitCause::Setting,
                "unknown flag: --x",
            ),
        ];
        for (said, cause, words) in cases {
            let (found, quoted) =
                ended(&["I1119 05:02:10.1       1 options.go:221] external host was not specified", &said]);
            assert_eq!((found, quoted.starts_with(words)), (cause, true), "{said}: {quoted}");
        }
    }

    #[test]
    fn a_server_that_was_killed_names_no_error_but_may_have_waited_for_etcd() {
        let works =
            "I1119 05:02:10.348180       1 shared_informer.go:197] Waiting for caches to sync for crd-autoregister";
        assert_eq!(ended(&[works]), (ExitCause::NoErrorLogged, String::new()));
        // Every start writes such lines, also with a healthy etcd.
        let given_up = dial("transport: Error while dialing: dial tcp 127.0.0.1:2379: operation was canceled");
        let closed = dial("error reading server preface: read tcp 127.0.0.1:41: use of closed network connection");
        assert_eq!(ended(&[&given_up, &closed, works]).0, ExitCause::NoErrorLogged);
        assert_eq!(ended(&[&dial("transport: Error while dialing: i/o timeout"), works]).0, ExitCause::Etcd);
        let leaderless = r#"{"level":"warn","ts":"2026-11-19T05:02:10.1Z","logger":"etcd-client","caller":"v3@v3.6.4/retry_interceptor.go:65","msg":"retrying of unary invoker failed","error":"rpc error: code = Unavailable desc = etcdserver: no leader"}"#;
        assert_eq!(ended(&[leaderless, works]).0, ExitCause::Etcd);
        let hook = r#"F1119 05:02:10.1       1 hooks.go:204] PostStartHook "rbac/bootstrap-roles" failed: unable to initialize roles: timed out waiting for the condition"#;
        assert_eq!(ended(&[hook]).0, ExitCause::NoErrorLogged);
        let slow = r#"F1119 05:02:10.1       1 hooks.go:203] PostStartHook "start-service-ip-repair-controllers" failed: unable to perform initial IP and Port allocation check"#;
        assert_eq!(ended(&[slow]).0, ExitCause::NoErrorLogged);
        assert_eq!(
            ended(&[r#"E1119 05:02:10.1       1 run.go:72] "command failed" err="context canceled""#]).0,
            ExitCause::NoErrorLogged
        );
    }

    #[test]
    fn an_old_failure_is_no_last_word_and_other_lines_are_no_log() {
        let refused = dial("transport: Error while dialing: dial tcp 127.0.0.1:2379: connect: connection refused");
        let log = format!("2026-11-19T04:02:10Z stderr F {refused}\n2026-11-19T05:02:10Z stdout F well");
        let ending = read(&log, NOW).unwrap();
        assert_eq!((ending.cause, ending.age.as_secs()), (ExitCause::NoErrorLogged, 50));
        for log in ["", "\n", "E1119 no runtime's", "2026-11-19T05:02:10Z stderr F", "yesterday stderr F x"] {
            assert_eq!(read(log, NOW), None, "{log}");
        }
    }

    proptest::proptest! {
        #[test]
        fn never_panics(text in "\\PC{0,200}") {
            let _ = read(&text, NOW);
            for start in ["", "F1 ] ", "\"command failed\" err=", "createTransport failed to connect to {:2379 desc = "] {
                let _ = read(&format!("2026-11-19T05:02:10Z stderr F {start}{text}"), NOW);
            }
        }
    }
}
