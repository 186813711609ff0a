//! Parses a kubelet log line for the reason why the API server's pod is not running.
//!
//! A failed pod sync is one error with a Kubernetes reason (`ImagePullBackOff`, `CreatePodSandboxError`, …). An
//! admission failure has its own line. Only the reason is classified, never the text after it. A crash-loop back-off is
//! not such a reason: that container can start, and exits again. Nor is a container or sandbox that cannot be stopped,
//! or an unmounted volume: restarting the kubelet has fixed those (kubernetes 109596).

use defib_engine::observation::{APISERVER_POD_NAME, PodStartFailureKind};
use serde_json::Value;

use super::secrets::mask_secrets_and_shorten;

/// What one log line reports about the API server's pod.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum PodLogEvent {
    /// The pod cannot run for this reason. Includes the kubelet's message.
    CannotRun(PodStartFailureKind, String),
    /// The pod has another problem.
    OtherError,
}

/// The message of a failed pod sync.
const SYNC_ERROR_MESSAGE: &str = "Error syncing pod, skipping";
/// The runtime refused to create the sandbox. The line of the failed sync follows.
const SANDBOX_ERROR_MESSAGES: [&str; 2] = ["Failed to create sandbox for pod", "CreatePodSandbox for pod failed"];
/// Admission failure messages. The first may have a suffix such as ` to node`.
const ADMISSION_ERROR_MESSAGES: [&str; 3] = ["Failed to admit pod", "Predicate failed on Pod", "Pod admission denied"];
/// The kubelet logs the first at each periodic read of the manifests, and the second when a file changes.
const MANIFEST_ERROR_MESSAGES: [&str; 2] = ["Could not process manifest file", "Unable to process watch event"];

/// Kubernetes' names for the reasons, by what failed.
const REASONS: [(PodStartFailureKind, &[&str]); 4] = [
    (
        PodStartFailureKind::ImageUnavailable,
        &[
            "ImagePullBackOff",
            "ErrImagePull",
            "ErrImageNeverPull",
            "ImageInspectError",
            "InvalidImageName",
            "RegistryUnavailable",
            "SignatureValidationFailed",
        ],
    ),
    (PodStartFailureKind::SandboxCreationFailed, &["CreatePodSandboxError", "ConfigPodSandboxError"]),
    (
        PodStartFailureKind::ContainerCreationFailed,
        &["CreateContainerConfigError", "CreateContainerError", "PreCreateHookError"],
    ),
    (PodStartFailureKind::ContainerStartFailed, &["RunContainerError", "PreStartHookError", "PostStartHookError"]),
];

/// Parses the text after the klog header: `"MESSAGE" key="value" …`, or unstructured text up to Kubernetes 1.20.
pub(super) fn parse_klog_text_line(text: &str) -> Option<PodLogEvent> {
    let Some((message, mut rest)) = split_leading_quoted_string(text) else { return parse_unstructured_line(text) };
    if MANIFEST_ERROR_MESSAGES.contains(&message.as_str()) {
        return parse_manifest_error(rest);
    }
    if !is_relevant_message(&message) {
        return None;
    }
    let mut pod = String::new();
    let mut details = Vec::new();
    while let Some((key, after)) = rest.trim_start().split_once('=') {
        let (value, after) = split_leading_quoted_string(after).unwrap_or_else(|| {
            let end = after.find(' ').unwrap_or(after.len());
            (after[..end].to_owned(), &after[end..])
        });
        rest = after;
        match key {
            "pod" => pod = value,
            "err" | "reason" | "message" => details.push(value),
            "nodeCondition" => details.push(format!("node condition {value}")),
            _ => {}
        }
    }
    let (namespace, name) = pod.split_once('/')?;
    if !is_apiserver(namespace, name) {
        return None;
    }
    Some(classify_message(&message, &details.join(": ")))
}

/// Parses a JSON line, in which the pod's namespace and name are separate fields.
pub(super) fn parse_klog_json_line(message: &str, line: &Value) -> Option<PodLogEvent> {
    let text = |value: &Value| value.as_str().map(str::to_owned);
    let pod_field = |key: &str| line.get("pod")?.get(key)?.as_str();
    if !is_relevant_message(message) || !is_apiserver(pod_field("namespace")?, pod_field("name")?) {
        return None;
    }
    let mut details: Vec<String> =
        ["err", "reason", "message"].iter().filter_map(|key| line.get(key).and_then(text)).collect();
    if let Some(value) = line.get("nodeCondition") {
        details.push(format!("node condition {value}"));
    }
    Some(classify_message(message, &details.join(": ")))
}

/// `Error syncing pod UID ("NAME_NAMESPACE(UID)"), skipping: ERROR` and `Predicate failed on Pod: NAME_NAMESPACE(UID),
/// for reason: ERROR`.
fn parse_unstructured_line(text: &str) -> Option<PodLogEvent> {
    let is_apiserver_pod = |pod: &str| {
        let parts = pod.split_once('(').and_then(|(pod, _)| pod.rsplit_once('_'));
        parts.is_some_and(|(name, namespace)| is_apiserver(namespace, name))
    };
    if let Some((pod, error)) =
        text.strip_prefix("Error syncing pod ").and_then(|text| text.split_once("), skipping: "))
    {
        let (_, pod) = pod.split_once("(\"")?;
        if !is_apiserver_pod(pod) {
            return None;
        }
        return Some(classify_message(SYNC_ERROR_MESSAGE, error));
    }
    let (pod, reason) = text.strip_prefix("Predicate failed on Pod: ")?.split_once(", for reason: ")?;
    if !is_apiserver_pod(pod) {
        return None;
    }
    Some(PodLogEvent::CannotRun(PodStartFailureKind::AdmissionRejected, mask_secrets_and_shorten(reason)))
}

/// Parses ` err="…/kube-apiserver.yaml: couldn't parse as pod(ERROR), please check config file"`.
fn parse_manifest_error(fields: &str) -> Option<PodLogEvent> {
    let error = unquote_go_string(fields.split_once("err=")?.1);
    let (_, error) = error.split_once("/kube-apiserver.yaml: ")?;
    Some(PodLogEvent::CannotRun(PodStartFailureKind::InvalidManifest, mask_secrets_and_shorten(error)))
}

fn is_relevant_message(message: &str) -> bool {
    message == SYNC_ERROR_MESSAGE
        || SANDBOX_ERROR_MESSAGES.contains(&message)
        || ADMISSION_ERROR_MESSAGES.iter().any(|prefix| message.starts_with(prefix))
}

/// The name of a static pod is the name in its manifest, followed by the node's name.
fn is_apiserver(namespace: &str, name: &str) -> bool {
    namespace == "kube-system" && name.strip_prefix(APISERVER_POD_NAME).is_some_and(|node| node.starts_with('-'))
}

fn classify_message(message: &str, details: &str) -> PodLogEvent {
    if SANDBOX_ERROR_MESSAGES.contains(&message) {
        return PodLogEvent::CannotRun(PodStartFailureKind::SandboxCreationFailed, mask_secrets_and_shorten(details));
    }
    if message != SYNC_ERROR_MESSAGE {
        return PodLogEvent::CannotRun(PodStartFailureKind::AdmissionRejected, mask_secrets_and_shorten(details));
    }
    // One error may be about several containers.
    details.split("failed to \"").skip(1).find_map(parse_sync_failure).unwrap_or(PodLogEvent::OtherError)
}

/// Parses what follows the first quote in `failed to "ACTION" for "TARGET" with REASON: "MESSAGE"`.
fn parse_sync_failure(text: &str) -> Option<PodLogEvent> {
    let (_, rest) = text.split_once("\" for \"")?;
    let (target, rest) = rest.split_once("\" with ")?;
    let (reason, error_text) = rest.split_once(": ")?;
    let targets_apiserver = target == APISERVER_POD_NAME
        || target.split_once('_').is_some_and(|(pod, _)| pod.starts_with(APISERVER_POD_NAME));
    if !targets_apiserver {
        return None;
    }
    let (kind, _) = REASONS.iter().find(|(_, reasons)| reasons.contains(&reason))?;
    Some(PodLogEvent::CannotRun(*kind, mask_secrets_and_shorten(&unquote_go_string(error_text))))
}

/// Returns the leading Go-quoted string without its quotes, or the whole text if it starts with none.
pub(super) fn unquote_go_string(text: &str) -> String {
    match split_leading_quoted_string(text) {
        Some((unquoted, _)) => unquoted,
        None => text.to_owned(),
    }
}

/// Parses a leading Go-quoted string. Returns the unquoted string and the remaining text.
pub(super) fn split_leading_quoted_string(text: &str) -> Option<(String, &str)> {
    let inner = text.strip_prefix('"')?;
    let mut unquoted = String::new();
    let mut escaped = false;
    for (index, character) in inner.char_indices() {
        match (escaped, character) {
            (false, '"') => return Some((unquoted, &inner[index + 1..])),
            (false, '\\') => escaped = true,
            (true, 'n' | 't') => {
                unquoted.push(' ');
                escaped = false;
            }
            (_, character) => {
                unquoted.push(character);
                escaped = false;
            }
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cannot_run(kind: PodStartFailureKind, message: &str) -> Option<PodLogEvent> {
        Some(PodLogEvent::CannotRun(kind, message.to_owned()))
    }

    #[test]
    fn parses_every_failure_reason() {
        let image = r#""Error syncing pod, skipping" err="failed to \"StartContainer\" for \"kube-apiserver\" with ImagePullBackOff: \"Back-off pulling image \\\"registry.k8s.io/kube-apiserver:v1.34.4\\\": ErrImagePull: failed to pull and unpack image: dial tcp 192.0.2.250:443: connect: connection refused\"" pod="kube-system/kube-apiserver-cp1" podUID="0332406a2c4a3de48df62d6a3422892b""#;
        assert_eq!(
            parse_klog_text_line(image),
            cannot_run(
                PodStartFailureKind::ImageUnavailable,
                "Back-off pulling image \"registry.k8s.io/kube-apiserver:v1.34.4\": ErrImagePull: failed to pull and unpack image: dial tcp 192.0.2.250:443: connect: connection refused"
            )
        );
        let sandbox = r#""Error syncing pod, skipping" err="failed to \"CreatePodSandbox\" for \"kube-apiserver-cp1_kube-system(153c6847d61a86788cd0d5288d47f732)\" with CreatePodSandboxError: \"Failed to create sandbox for pod \\\"kube-apiserver-cp1_kube-system(153c6847d61a86788cd0d5288d47f732)\\\": rpc error: code = Unknown desc = failed to create containerd task: cgroups: cgroup mountpoint does not exist: unknown\"" pod="kube-system/kube-apiserver-cp1" podUID=153c6847d61a86788cd0d5288d47f732"#;
        assert!(
            matches!(parse_klog_text_line(sandbox), Some(PodLogEvent::CannotRun(PodStartFailureKind::SandboxCreationFailed, message)) if message.starts_with("Failed to create sandbox"))
        );
        let creation = r#""Error syncing pod, skipping" err="failed to \"StartContainer\" for \"kube-apiserver\" with CreateContainerError: \"failed to create containerd container: get apparmor_parser version: exec: \\\"apparmor_parser\\\": executable file not found in $PATH\"" pod="kube-system/kube-apiserver-cp1" podUID=d8429215a7530d61ed99b0c6d45b1806"#;
        assert!(matches!(
            parse_klog_text_line(creation),
            Some(PodLogEvent::CannotRun(PodStartFailureKind::ContainerCreationFailed, _))
        ));
        let start = creation.replace("CreateContainerError", "RunContainerError");
        assert!(matches!(
            parse_klog_text_line(&start),
            Some(PodLogEvent::CannotRun(PodStartFailureKind::ContainerStartFailed, _))
        ));
    }

    #[test]
    fn parses_admission_failures_in_three_formats() {
        let disk =
            r#""Failed to admit pod to node" pod="kube-system/kube-apiserver-cp1" nodeCondition=["DiskPressure"]"#;
        assert_eq!(
            parse_klog_text_line(disk),
            cannot_run(PodStartFailureKind::AdmissionRejected, "node condition [\"DiskPressure\"]")
        );
        let memory = r#""Predicate failed on Pod" pod="kube-system/kube-apiserver-cp1" err="Node didn't have enough resource: memory, requested: 536870912, used: 3000000000, capacity: 3120562176""#;
        assert!(matches!(
            parse_klog_text_line(memory),
            Some(PodLogEvent::CannotRun(PodStartFailureKind::AdmissionRejected, _))
        ));
        let old = "Predicate failed on Pod: kube-apiserver-cp1_kube-system(df3741555aee780230538b89b20b88ac7), for reason: Node didn't have enough resource: cpu, requested: 100, used: 2000, capacity: 2000";
        assert_eq!(
            parse_klog_text_line(old),
            cannot_run(
                PodStartFailureKind::AdmissionRejected,
                "Node didn't have enough resource: cpu, requested: 100, used: 2000, capacity: 2000"
            )
        );
    }

    #[test]
    fn parses_unstructured_lines_of_older_kubelets() {
        let old = r#"Error syncing pod 1403dda53affdfee1130475a6d9609da ("kube-apiserver-pi-master1_kube-system(1403dda53affdfee1130475a6d9609da)"), skipping: failed to "StartContainer" for "kube-apiserver" with CreateContainerError: "Error response from daemon: Conflict. The container name is already in use""#;
        assert_eq!(
            parse_klog_text_line(old),
            cannot_run(
                PodStartFailureKind::ContainerCreationFailed,
                "Error response from daemon: Conflict. The container name is already in use"
            )
        );
        let other_pod = old.replace("kube-apiserver-pi", "kube-scheduler-pi");
        assert_eq!(parse_klog_text_line(&other_pod), None);
    }

    #[test]
    fn distinguishes_other_pods_sidecars_and_crash_loops() {
        let crash = r#""Error syncing pod, skipping" err="failed to \"StartContainer\" for \"kube-apiserver\" with CrashLoopBackOff: \"back-off 5m0s restarting failed container=kube-apiserver pod=kube-apiserver-cp1_kube-system(0332)\"" pod="kube-system/kube-apiserver-cp1" podUID="0332""#;
        assert_eq!(parse_klog_text_line(crash), Some(PodLogEvent::OtherError));
        let image = crash.replace("CrashLoopBackOff", "ImagePullBackOff");
        assert!(matches!(
            parse_klog_text_line(&image),
            Some(PodLogEvent::CannotRun(PodStartFailureKind::ImageUnavailable, _))
        ));
        assert_eq!(parse_klog_text_line(&image.replace("pod=\"kube-system/", "pod=\"default/")), None);
        assert_eq!(
            parse_klog_text_line(&image.replace(r#"for \"kube-apiserver\""#, r#"for \"konnectivity\""#)),
            Some(PodLogEvent::OtherError)
        );
        let volumes = r#""Error syncing pod, skipping" err="unmounted volumes=[pki], unattached volumes=[pki]: timed out waiting for the condition" pod="kube-system/kube-apiserver-cp1" podUID=17b6"#;
        assert_eq!(parse_klog_text_line(volumes), Some(PodLogEvent::OtherError));
    }

    proptest::proptest! {
        #[test]
        fn never_panics(text in "\\PC{0,200}") {
            let _ = parse_klog_text_line(&text);
            let _ = parse_klog_text_line(&format!("\"{SYNC_ERROR_MESSAGE}\" err=\"failed to \\\"{text}\" pod=\"kube-system/kube-apiserver-{text}"));
            let _ = parse_klog_json_line(SYNC_ERROR_MESSAGE, &serde_json::json!({ "pod": { "namespace": "kube-system", "name": "kube-apiserver-a" }, "err": text }));
        }
    }
}
