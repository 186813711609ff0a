//! Why a kubelet does not run the API server's pod, according to one line of its log.
//!
//! A failed sync of a pod is one error with a reason that Kubernetes names (`ImagePullBackOff`,
//! `CreatePodSandboxError`, …). A pod that is not admitted has a line of its own. Only the reason decides, never the
//! text after it. A crash-loop back-off is not such a reason: that container can start, and ends again. Nor is a
//! container or sandbox that cannot be stopped, or a volume that is not mounted: a restart of the kubelet has solved
//! those (kubernetes 109596).

use defib_engine::observation::{APISERVER, PodStartProblem};
use serde_json::Value;

use crate::client::detail;

/// What one line says about the API server's pod.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Word {
    /// The pod does not run for this reason, with the kubelet's text.
    Fails(PodStartProblem, String),
    /// The pod has another problem.
    Else,
}

/// The message of a sync that failed.
const SYNC: &str = "Error syncing pod, skipping";
/// The runtime refused to create the sandbox. The line of the failed sync follows.
const NO_SANDBOX: [&str; 2] = ["Failed to create sandbox for pod", "CreatePodSandbox for pod failed"];
/// The pod may not run on this machine. The first text may go on, for example with ` to node`.
const NOT_ADMITTED: [&str; 3] = ["Failed to admit pod", "Predicate failed on Pod", "Pod admission denied"];

/// Kubernetes' names for the reasons, by what failed.
const REASONS: [(PodStartProblem, &[&str]); 4] = [
    (
        PodStartProblem::Image,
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
    (PodStartProblem::Sandbox, &["CreatePodSandboxError", "ConfigPodSandboxError"]),
    (PodStartProblem::Creation, &["CreateContainerConfigError", "CreateContainerError", "PreCreateHookError"]),
    (PodStartProblem::Start, &["RunContainerError", "PreStartHookError", "PostStartHookError"]),
];

/// Reads the text after klog's header: `"MESSAGE" key="value" …`, or one sentence up to Kubernetes 1.20.
pub(super) fn in_text(said: &str) -> Option<Word> {
    let Some((message, mut rest)) = quoted(said) else { return in_a_sentence(said) };
    if !of_interest(&message) {
        return None;
    }
    let (mut pod, mut told) = (String::new(), Vec::new());
    while let Some((key, after)) = rest.trim_start().split_once('=') {
        let (value, after) = quoted(after).unwrap_or_else(|| {
            let end = after.find(' ').unwrap_or(after.len());
            (after[..end].to_owned(), &after[end..])
        });
        rest = after;
        match key {
            "pod" => pod = value,
            "err" | "reason" | "message" => told.push(value),
            "nodeCondition" => told.push(format!("node condition {value}")),
            _ => {}
        }
    }
    let (namespace, name) = pod.split_once('/')?;
    is_api_server(namespace, name).then(|| word(&message, &told.join(": ")))
}

/// Reads a line in JSON, where the pod's namespace and name are separate.
pub(super) fn in_json(message: &str, line: &Value) -> Option<Word> {
    let text = |value: &Value| value.as_str().map(str::to_owned);
    let of_pod = |key: &str| line.get("pod")?.get(key)?.as_str();
    if !of_interest(message) || !is_api_server(of_pod("namespace")?, of_pod("name")?) {
        return None;
    }
    let told = ["err", "reason", "message"].iter().filter_map(|key| line.get(key).and_then(text));
    let condition = line.get("nodeCondition").map(|value| format!("node condition {value}"));
    Some(word(message, &told.chain(condition).collect::<Vec<_>>().join(": ")))
}

/// `Error syncing pod UID ("NAME_NAMESPACE(UID)"), skipping: ERROR` and `Predicate failed on Pod: NAME_NAMESPACE(UID),
/// for reason: ERROR`.
fn in_a_sentence(said: &str) -> Option<Word> {
    let of_api_server = |pod: &str| {
        let parts = pod.split_once('(').and_then(|(pod, _)| pod.rsplit_once('_'));
        parts.is_some_and(|(name, namespace)| is_api_server(namespace, name))
    };
    if let Some((pod, error)) =
        said.strip_prefix("Error syncing pod ").and_then(|said| said.split_once("), skipping: "))
    {
        let (_, pod) = pod.split_once("(\"")?;
        return of_api_server(pod).then(|| word(SYNC, error));
    }
    let (pod, reason) = said.strip_prefix("Predicate failed on Pod: ")?.split_once(", for reason: ")?;
    of_api_server(pod).then(|| Word::Fails(PodStartProblem::Admission, detail(reason)))
}

fn of_interest(message: &str) -> bool {
    message == SYNC || NO_SANDBOX.contains(&message) || NOT_ADMITTED.iter().any(|start| message.starts_with(start))
}

/// The name of a static pod is the name in its manifest, followed by the node's name.
fn is_api_server(namespace: &str, name: &str) -> bool {
    namespace == "kube-system" && name.strip_prefix(APISERVER).is_some_and(|node| node.starts_with('-'))
}

fn word(message: &str, told: &str) -> Word {
    if NO_SANDBOX.contains(&message) {
        return Word::Fails(PodStartProblem::Sandbox, detail(told));
    }
    if message != SYNC {
        return Word::Fails(PodStartProblem::Admission, detail(told));
    }
    // `failed to "ACTION" for "TARGET" with REASON: "WORDS"`. One error may be about several containers.
    let failed = |told: &str| {
        let (_, told) = told.split_once("\" for \"")?;
        let (target, told) = told.split_once("\" with ")?;
        let (reason, words) = told.split_once(": ")?;
        let own = target == APISERVER || target.split_once('_').is_some_and(|(pod, _)| pod.starts_with(APISERVER));
        let (what, _) = REASONS.iter().find(|(_, reasons)| own && reasons.contains(&reason))?;
        Some(Word::Fails(*what, detail(&quoted(words).map_or_else(|| words.to_owned(), |(words, _)| words))))
    };
    told.split("failed to \"").skip(1).find_map(failed).unwrap_or(Word::Else)
}

/// Reads a text that begins with a string in quotes, as Go writes it. Returns the string, and the rest of the text.
pub(super) fn quoted(text: &str) -> Option<(String, &str)> {
    let inner = text.strip_prefix('"')?;
    let (mut said, mut escaped) = (String::new(), false);
    for (at, letter) in inner.char_indices() {
        match (escaped, letter) {
            (false, '"') => return Some((said, &inner[at + 1..])),
            (false, '\\') => escaped = true,
            (true, 'n' | 't') => {
                said.push(' ');
                escaped = false;
            }
            (_, letter) => {
                said.push(letter);
                escaped = false;
            }
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fails(what: PodStartProblem, words: &str) -> Option<Word> {
        Some(Word::Fails(what, words.to_owned()))
    }

    #[test]
    fn every_reason_is_read_as_kubelets_write_it() {
        let image = r#""Error syncing pod, skipping" err="failed to \"StartContainer\" for \"kube-apiserver\" with ImagePullBackOff: \"Back-off pulling image \\\"registry.k8s.io/kube-apiserver:v1.34.4\\\": ErrImagePull: failed to pull and unpack image: dial tcp 192.0.2.250:443: connect: connection refused\"" pod="kube-system/kube-apiserver-cp1" podUID="0332406a2c4a3de48df62d6a3422892b""#;
        assert_eq!(
            in_text(image),
            fails(
                PodStartProblem::Image,
                "Back-off pulling image \"registry.k8s.io/kube-apiserver:v1.34.4\": ErrImagePull: failed to pull and unpack image: dial tcp 192.0.2.250:443: connect: connection re"
            )
        );
        let sandbox = r#""Error syncing pod, skipping" err="failed to \"CreatePodSandbox\" for \"kube-apiserver-cp1_kube-system(153c6847d61a86788cd0d5288d47f732)\" with CreatePodSandboxError: \"Failed to create sandbox for pod \\\"kube-apiserver-cp1_kube-system(153c6847d61a86788cd0d5288d47f732)\\\": rpc error: code = Unknown desc = failed to create containerd task: cgroups: cgroup mountpoint does not exist: unknown\"" pod="kube-system/kube-apiserver-cp1" podUID=153c6847d61a86788cd0d5288d47f732"#;
        assert!(
            matches!(in_text(sandbox), Some(Word::Fails(PodStartProblem::Sandbox, words)) if words.starts_with("Failed to create sandbox"))
        );
        let creation = r#""Error syncing pod, skipping" err="failed to \"StartContainer\" for \"kube-apiserver\" with CreateContainerError: \"failed to create containerd container: get apparmor_parser version: exec: \\\"apparmor_parser\\\": executable file not found in $PATH\"" pod="kube-system/kube-apiserver-cp1" podUID=d8429215a7530d61ed99b0c6d45b1806"#;
        assert!(matches!(in_text(creation), Some(Word::Fails(PodStartProblem::Creation, _))));
        let start = creation.replace("CreateContainerError", "RunContainerError");
        assert!(matches!(in_text(&start), Some(Word::Fails(PodStartProblem::Start, _))));
    }

    #[test]
    fn what_is_not_admitted_is_read_in_three_generations() {
        let disk =
            r#""Failed to admit pod to node" pod="kube-system/kube-apiserver-cp1" nodeCondition=["DiskPressure"]"#;
        assert_eq!(in_text(disk), fails(PodStartProblem::Admission, "node condition [\"DiskPressure\"]"));
        let memory = r#""Predicate failed on Pod" pod="kube-system/kube-apiserver-cp1" err="Node didn't have enough resource: memory, requested: 536870912, used: 3000000000, capacity: 3120562176""#;
        assert!(matches!(in_text(memory), Some(Word::Fails(PodStartProblem::Admission, _))));
        let old = "Predicate failed on Pod: kube-apiserver-cp1_kube-system(df3741555aee780230538b89b20b88ac7), for reason: Node didn't have enough resource: cpu, requested: 100, used: 2000, capacity: 2000";
        assert_eq!(
            in_text(old),
            fails(
                PodStartProblem::Admission,
                "Node didn't have enough resource: cpu, requested: 100, used: 2000, capacity: 2000"
            )
        );
    }

    #[test]
    fn the_sentence_of_older_kubelets_is_read() {
        let old = r#"Error syncing pod 1403dda53affdfee1130475a6d9609da ("kube-apiserver-pi-master1_kube-system(1403dda53affdfee1130475a6d9609da)"), skipping: failed to "StartContainer" for "kube-apiserver" with CreateContainerError: "Error response from daemon: Conflict. The container name is already in use""#;
        assert_eq!(
            in_text(old),
            fails(
                PodStartProblem::Creation,
                "Error response from daemon: Conflict. The container name is already in use"
            )
        );
        let other = old.replace("kube-apiserver-pi", "kube-scheduler-pi");
        assert_eq!(in_text(&other), None);
    }

    #[test]
    fn another_pods_trouble_and_a_sidecars_are_not_the_api_servers_and_a_crash_is_something_else() {
        let crash = r#""Error syncing pod, skipping" err="failed to \"StartContainer\" for \"kube-apiserver\" with CrashLoopBackOff: \"back-off 5m0s restarting failed container=kube-apiserver pod=kube-apiserver-cp1_kube-system(0332)\"" pod="kube-system/kube-apiserver-cp1" podUID="0332""#;
        assert_eq!(in_text(crash), Some(Word::Else));
        let image = crash.replace("CrashLoopBackOff", "ImagePullBackOff");
        assert!(matches!(in_text(&image), Some(Word::Fails(PodStartProblem::Image, _))));
        assert_eq!(in_text(&image.replace("pod=\"kube-system/", "pod=\"default/")), None);
        assert_eq!(in_text(&image.replace(r#"for \"kube-apiserver\""#, r#"for \"konnectivity\""#)), Some(Word::Else));
        let volumes = r#""Error syncing pod, skipping" err="unmounted volumes=[pki], unattached volumes=[pki]: timed out waiting for the condition" pod="kube-system/kube-apiserver-cp1" podUID=17b6"#;
        assert_eq!(in_text(volumes), Some(Word::Else));
    }

    proptest::proptest! {
        #[test]
        fn never_panics(text in "\\PC{0,200}") {
            let _ = in_text(&text);
            let _ = in_text(&format!("\"{SYNC}\" err=\"failed to \\\"{text}\" pod=\"kube-system/kube-apiserver-{text}"));
            let _ = in_json(SYNC, &serde_json::json!({ "pod": { "namespace": "kube-system", "name": "kube-apiserver-a" }, "err": text }));
        }
    }
}
