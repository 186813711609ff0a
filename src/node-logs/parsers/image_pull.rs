//! Detects an in-progress pull of the API server's image in the container runtime's log.
//!
//! The kubelet logs a pull only after it fails, and a pull can take 15 minutes. containerd logs its start and its end,
//! as JSON on Talos and as text elsewhere: `PullImage "IMAGE"`, then `PullImage "IMAGE" returns …` or `PullImage
//! "IMAGE" failed`. All other lines are ignored.

use std::time::Duration;

use defib_engine::observation::{APISERVER_POD_NAME, KubeletLog, PodStartFailure, PodStartFailureKind};
use defib_formats::sanitize::sanitize_server_text;
use serde_json::Value;

use super::log_time::{age_at, parse_rfc3339_ms};

/// Longer lines are ignored.
const MAX_LINE_BYTES: usize = 16 * 1024;

/// A log line about an image pull.
struct ImagePullEvent {
    image: String,
    finished: bool,
    age: Duration,
}

/// Merges the runtime's log into the parsed kubelet log. A pull that started later is the reason why the pod is not
/// running. A pull that finished later clears an image error.
pub fn merge_runtime_log(kubelet_log: KubeletLog, runtime_log: &str, now_unix_ms: i64) -> KubeletLog {
    let Some(pull) = runtime_log.lines().filter_map(|line| parse_pull_event(line, now_unix_ms)).next_back() else {
        return kubelet_log;
    };
    let pull_is_newer = kubelet_log.pod_start_failure.as_ref().is_none_or(|pod_error| pull.age < pod_error.age);
    let has_newer_backoff =
        kubelet_log.apiserver_back_off.as_ref().is_some_and(|backoff| backoff.last_log_line_age < pull.age);
    let is_image_error = kubelet_log
        .pod_start_failure
        .as_ref()
        .is_some_and(|pod_error| pod_error.kind == PodStartFailureKind::ImageUnavailable);
    if pull_is_newer && !pull.finished && !has_newer_backoff {
        let pod_error = PodStartFailure { kind: PodStartFailureKind::PullingImage, message: pull.image, age: pull.age };
        return KubeletLog { pod_start_failure: Some(pod_error), ..kubelet_log };
    }
    if pull_is_newer && pull.finished && is_image_error {
        return KubeletLog { pod_start_failure: None, ..kubelet_log };
    }
    kubelet_log
}

fn parse_pull_event(line: &str, now_unix_ms: i64) -> Option<ImagePullEvent> {
    if line.len() > MAX_LINE_BYTES || !line.contains("PullImage ") {
        return None;
    }
    let (time, message) = if line.starts_with('{') {
        let line: Value = serde_json::from_str(line).ok()?;
        (line.get("time")?.as_str()?.to_owned(), line.get("msg")?.as_str()?.to_owned())
    } else {
        let (_, rest) = line.split_once("time=\"")?;
        let (time, rest) = rest.split_once('"')?;
        let (_, message) = rest.split_once("msg=\"")?;
        (time.to_owned(), message.replace("\\\"", "\""))
    };
    let (image, after) = message.strip_prefix("PullImage \"")?.split_once('"')?;
    let name = image.rsplit('/').next()?;
    if !name.starts_with(APISERVER_POD_NAME) {
        return None;
    }
    let age = age_at(parse_rfc3339_ms(&time)?, now_unix_ms);
    let finished = after.starts_with(" returns ") || after.starts_with(" failed");
    Some(ImagePullEvent { image: sanitize_server_text(image), finished, age })
}

/// Whether a Talos service event says that the registry responded, but does not have the image.
pub fn reports_missing_image(event: &str) -> bool {
    event.contains("failed to pull image") && event.ends_with(": not found")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 2026-04-17T14:53:09Z.
    const NOW: i64 = 1_776_437_589_000;
    const PULL_STARTED: &str = r#"{"level":"info","msg":"PullImage \"registry.k8s.io/kube-apiserver:v1.34.2\"","time":"2026-04-17T14:52:09.944125027Z"}"#;
    const PULL_FINISHED: &str = r#"{"level":"info","msg":"PullImage \"registry.k8s.io/kube-apiserver:v1.34.2\" returns image reference \"sha256:a5f569d49a979d9f62c742edf7a6b6ee8b3cf5855e05dacb0647445bb62ffb85\"","time":"2026-04-17T14:52:11.398295207Z"}"#;

    fn image_error_log(age_s: u64) -> KubeletLog {
        let age = Duration::from_secs(age_s);
        let pod_error = PodStartFailure {
            kind: PodStartFailureKind::ImageUnavailable,
            message: "Back-off pulling image".to_owned(),
            age,
        };
        KubeletLog { pod_start_failure: Some(pod_error), ..KubeletLog::default() }
    }

    #[test]
    fn unfinished_pull_is_in_progress() {
        let pod_error = merge_runtime_log(KubeletLog::default(), PULL_STARTED, NOW).pod_start_failure.unwrap();
        let image = "registry.k8s.io/kube-apiserver:v1.34.2";
        assert_eq!(
            (pod_error.kind, pod_error.message.as_str(), pod_error.age.as_secs()),
            (PodStartFailureKind::PullingImage, image, 59)
        );
        assert_eq!(
            merge_runtime_log(KubeletLog::default(), &format!("{PULL_STARTED}\n{PULL_FINISHED}"), NOW),
            KubeletLog::default()
        );
        let text = r#"time="2026-04-17T14:52:09.944125027Z" level=info msg="PullImage \"registry.k8s.io/kube-apiserver:v1.34.2\"""#;
        assert_eq!(merge_runtime_log(KubeletLog::default(), text, NOW).pod_start_failure, Some(pod_error));
    }

    #[test]
    fn newest_event_wins() {
        assert_eq!(merge_runtime_log(image_error_log(10), PULL_STARTED, NOW), image_error_log(10));
        assert_eq!(
            merge_runtime_log(image_error_log(600), PULL_STARTED, NOW).pod_start_failure.unwrap().kind,
            PodStartFailureKind::PullingImage
        );
        assert_eq!(merge_runtime_log(image_error_log(600), PULL_FINISHED, NOW), KubeletLog::default());
        assert_eq!(merge_runtime_log(image_error_log(10), PULL_FINISHED, NOW), image_error_log(10));
    }

    #[test]
    fn ignores_other_images_and_malformed_lines() {
        let other_image = PULL_STARTED.replace("kube-apiserver", "pause");
        for line in [
            other_image.as_str(),
            "",
            "{",
            "PullImage ",
            "{\"msg\":\"PullImage \\\"\"}",
            "time=\"x\" msg=\"PullImage \\\"",
        ] {
            assert_eq!(merge_runtime_log(KubeletLog::default(), line, NOW), KubeletLog::default(), "{line}");
        }
    }
}
