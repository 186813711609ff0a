//! Finds the error with which a service or a container exited: the kubelet, k3s, RKE2, containerd, etcd or HAProxy.

use serde_json::Value;

use super::apiserver_exit_reason::{parse_cri_line, parse_kubernetes_fatal_error};
use super::apiserver_pod_errors::unquote_go_string;
use super::secrets::mask_secrets_and_shorten;

/// Returns the fatal error of the last failed run in a log, with or without the container runtime's line prefix.
pub fn find_fatal_error(log: &str) -> Option<String> {
    // systemd logs this text after each failed run.
    let last_run = log.rmatch_indices(" process exited, code=").nth(1).map_or(log, |(start, _)| &log[start..]);
    let mut messages = last_run.lines().rev().map(|line| parse_cri_line(line).map_or(line, |(_, message)| message));
    messages.find_map(parse_any_fatal_error).map(|error| mask_secrets_and_shorten(&error))
}

pub(super) fn parse_any_fatal_error(message: &str) -> Option<String> {
    if let Some((_, error)) = message.split_once("level=fatal msg=") {
        return Some(unquote_go_string(error));
    }
    // HAProxy ends a list of errors with a summary that names no cause. Without a server, it keeps running.
    let other_alerts = [" found in configuration", "Exiting.", " has no server available"];
    if message.starts_with("[ALERT]") && !other_alerts.iter().any(|phrase| message.contains(phrase)) {
        return message.split_once(" : ").map(|(_, error)| error.to_owned());
    }
    let containerd_error = message.strip_prefix("containerd: ").map(str::to_owned);
    containerd_error.or_else(|| parse_etcd_fatal_error(message)).or_else(|| parse_kubernetes_fatal_error(message))
}

fn parse_etcd_fatal_error(message: &str) -> Option<String> {
    let json: Value = serde_json::from_str(message).ok()?;
    let field = |name| json.get(name).and_then(Value::as_str);
    if !matches!(field("level")?, "fatal" | "panic") {
        return None;
    }
    Some(Vec::from_iter([field("msg"), field("error")].into_iter().flatten()).join(": "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ignores_the_error_of_an_earlier_run() {
        let exit = "kubelet.service: Main process exited, code=exited, status=1/FAILURE";
        let one_run = format!("panic: no configuration\n{exit}\n");
        assert_eq!(find_fatal_error(&one_run).as_deref(), Some("no configuration"));
        assert_eq!(find_fatal_error(&format!("{one_run}starting\n{exit}\n")), None);
    }

    #[test]
    fn finds_the_error_in_each_log_format() {
        for line in [
            r#"E1228 10:00:00.000000     7 run.go:72] "command failed" err="write: disk full""#,
            r#"time="2026-12-28T10:00:00Z" level=fatal msg="write: disk full""#,
            r#"2026-12-28T11:00:00.1+01:00 stderr F {"level":"fatal","msg":"write","error":"disk full"}"#,
            "2026-12-28T10:00:00.1Z stderr F panic: write: disk full",
            "containerd: write: disk full",
            "[ALERT]    (7) : write: disk full\n[ALERT]    (7) : config : Fatal errors found in configuration.",
        ] {
            let log = format!("panic: an earlier error\n{line}\ngoroutine 1 [running]:\n");
            assert_eq!(find_fatal_error(&log).as_deref(), Some("write: disk full"), "{line}");
        }
        assert_eq!(find_fatal_error(r#"{"level":"warn","msg":"slow"}"#), None);
        assert_eq!(find_fatal_error("[ALERT]    (7) : proxy 'kubernetes' has no server available!"), None);
    }
}
