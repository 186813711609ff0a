//! Whether the API server's image is being pulled, according to the log of the container runtime.
//!
//! A kubelet logs a pull only after it failed, and a pull can take a quarter of an hour. containerd logs its beginning
//! and its end. On Talos containerd writes JSON, elsewhere it writes text: `PullImage "IMAGE"`, then `PullImage "IMAGE"
//! returns …` or `PullImage "IMAGE" failed`. All other lines are ignored.

use std::time::Duration;

use defib_engine::observation::{APISERVER, KubeletLog, PodStartFailure, PodStartProblem};
use serde_json::Value;

use super::log_time::{ago, at_ms};
use crate::client::detail;

/// Longer lines are ignored.
const LINE_BYTES_MAX: usize = 16 * 1024;

/// The last log line about a pull.
struct Pull {
    image: String,
    ended: bool,
    ago: Duration,
}

/// Completes the kubelet's log with the log of its runtime. A pull that began later is the reason why the pod does not
/// run. A pull that ended later has solved the problem with the image.
#[must_use]
pub fn complete(said: KubeletLog, runtime: &str, now_unix_ms: i64) -> KubeletLog {
    let Some(pull) = runtime.lines().filter_map(|line| read(line, now_unix_ms)).next_back() else { return said };
    let since = said.pod_failure.as_ref().is_none_or(|trouble| pull.ago < trouble.age);
    let waits = said.back_off.as_ref().is_some_and(|wait| wait.last_logged_ago < pull.ago);
    let of_image = said.pod_failure.as_ref().is_some_and(|trouble| trouble.kind == PodStartProblem::Image);
    match (pull.ended, since) {
        (false, true) if !waits => {
            let trouble = PodStartFailure { kind: PodStartProblem::Pulling, message: pull.image, age: pull.ago };
            KubeletLog { pod_failure: Some(trouble), ..said }
        }
        (true, true) if of_image => KubeletLog { pod_failure: None, ..said },
        _ => said,
    }
}

fn read(line: &str, now_unix_ms: i64) -> Option<Pull> {
    if line.len() > LINE_BYTES_MAX || !line.contains("PullImage ") {
        return None;
    }
    let (time, message) = if line.starts_with('{') {
        let line: Value = serde_json::from_str(line).ok()?;
        (line.get("time")?.as_str()?.to_owned(), line.get("msg")?.as_str()?.to_owned())
    } else {
        let (_, told) = line.split_once("time=\"")?;
        let (time, told) = told.split_once('"')?;
        let (_, message) = told.split_once("msg=\"")?;
        (time.to_owned(), message.replace("\\\"", "\""))
    };
    let (image, after) = message.strip_prefix("PullImage \"")?.split_once('"')?;
    let name = image.rsplit('/').next()?;
    if !name.starts_with(APISERVER) {
        return None;
    }
    let ago = ago(at_ms(&time)?, now_unix_ms);
    let ended = after.starts_with(" returns ") || after.starts_with(" failed");
    Some(Pull { image: detail(image), ended, ago })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 2026-04-17T14:53:09Z.
    const NOW: i64 = 1_776_437_589_000;
    const BEGUN: &str = r#"{"level":"info","msg":"PullImage \"registry.k8s.io/kube-apiserver:v1.34.2\"","time":"2026-04-17T14:52:09.944125027Z"}"#;
    const ENDED: &str = r#"{"level":"info","msg":"PullImage \"registry.k8s.io/kube-apiserver:v1.34.2\" returns image reference \"sha256:a5f569d49a979d9f62c742edf7a6b6ee8b3cf5855e05dacb0647445bb62ffb85\"","time":"2026-04-17T14:52:11.398295207Z"}"#;

    fn failed(ago_s: u64) -> KubeletLog {
        let ago = Duration::from_secs(ago_s);
        let trouble =
            PodStartFailure { kind: PodStartProblem::Image, message: "Back-off pulling image".to_owned(), age: ago };
        KubeletLog { pod_failure: Some(trouble), ..KubeletLog::default() }
    }

    #[test]
    fn a_pull_that_began_and_did_not_end_is_under_way() {
        let trouble = complete(KubeletLog::default(), BEGUN, NOW).pod_failure.unwrap();
        let image = "registry.k8s.io/kube-apiserver:v1.34.2";
        assert_eq!(
            (trouble.kind, trouble.message.as_str(), trouble.age.as_secs()),
            (PodStartProblem::Pulling, image, 59)
        );
        assert_eq!(complete(KubeletLog::default(), &format!("{BEGUN}\n{ENDED}"), NOW), KubeletLog::default());
        let text = r#"time="2026-04-17T14:52:09.944125027Z" level=info msg="PullImage \"registry.k8s.io/kube-apiserver:v1.34.2\"""#;
        assert_eq!(complete(KubeletLog::default(), text, NOW).pod_failure, Some(trouble));
    }

    #[test]
    fn what_was_said_last_counts() {
        assert_eq!(complete(failed(10), BEGUN, NOW), failed(10));
        assert_eq!(complete(failed(600), BEGUN, NOW).pod_failure.unwrap().kind, PodStartProblem::Pulling);
        assert_eq!(complete(failed(600), ENDED, NOW), KubeletLog::default());
        assert_eq!(complete(failed(10), ENDED, NOW), failed(10));
    }

    #[test]
    fn other_images_and_other_lines_are_passed_over() {
        let other = BEGUN.replace("kube-apiserver", "pause");
        for line in
            [other.as_str(), "", "{", "PullImage ", "{\"msg\":\"PullImage \\\"\"}", "time=\"x\" msg=\"PullImage \\\""]
        {
            assert_eq!(complete(KubeletLog::default(), line, NOW), KubeletLog::default(), "{line}");
        }
    }
}
