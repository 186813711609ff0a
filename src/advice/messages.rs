//! Recognizes known log messages, and gives the advice for a quoted line.

use defib_engine::interface::component_evidence::LogQuote;
use defib_engine::observation::ErrorClass;

use crate::catalog::{self, KnownMessage, LogAdvice};
use crate::conditions::Subject;
use crate::{CustomAdvice, Step, StepContext};

/// The ports of the API server, KubePrism, the kubelet and the RKE2 supervisor, and their usual errors.
const CONTROL_PLANE_PHRASES: [&str; 6] =
    [":6443", ":7445", ":10250", ":9345", "apiserver not ready", "unable to handle the request"];

/// URL parameters and names that contain one of the phrases but mean something else. Matching whole words instead would
/// miss names such as `vaultkms.socket` and `ValidatingAdmissionPolicy`.
const UNRELATED_WORDS: [&str; 7] = ["timeout=", "timeoutseconds=", "kmsg", "dkms", "drm_kms", "letsencrypt", "renewal"];

/// Classifies an error message of any program.
pub fn classify_log_message(lowercase_message: &str) -> ErrorClass {
    let is_about_control_plane = || CONTROL_PLANE_PHRASES.iter().any(|phrase| lowercase_message.contains(phrase));
    match find_builtin(lowercase_message).map(|message| message.class) {
        Some(ErrorClass::Connection) if is_about_control_plane() => ErrorClass::ControlPlaneConnection,
        class => class.unwrap_or(ErrorClass::Other),
    }
}

fn find_builtin(lowercase_message: &str) -> Option<&'static KnownMessage> {
    let line = UNRELATED_WORDS.iter().fold(without_arguments(lowercase_message), |text, word| text.replace(word, ""));
    catalog::builtin().messages.iter().find(|message| {
        let needs_whole_words = message.class.has_destructive_advice();
        message.phrases.iter().any(|phrase| line.contains(phrase) && (!needs_whole_words || has_words(&line, phrase)))
    })
}

/// Removes what users name as they like: etcd keys, the values of flags, and quoted names.
fn without_arguments(message: &str) -> String {
    let words = message.split(' ').map(|word| {
        let flag = word.split_once('=').map(|(name, _)| name).filter(|name| name.starts_with("--"));
        let word = flag.unwrap_or(word);
        let is_name = |name: &str| name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._\\".contains(&byte));
        match (word.split_once("/registry/"), Vec::from_iter(word.split('"')).as_slice()) {
            (Some((before, _)), _) if !before.ends_with('/') => before.to_owned(),
            (_, [before, name, after]) if is_name(name) => format!("{before}\"\"{after}"),
            _ => word.to_owned(),
        }
    });
    Vec::from_iter(words).join(" ")
}

/// Whether the line has the phrase outside a longer word, name or path.
fn has_words(line: &str, phrase: &str) -> bool {
    let continues_name = |character: char| character.is_alphanumeric() || "-_/".contains(character);
    line.match_indices(phrase).any(|(start, _)| {
        let is_joined_before = phrase.starts_with(continues_name) && line[..start].ends_with(continues_name);
        let is_joined_after =
            phrase.ends_with(continues_name) && line[start + phrase.len()..].starts_with(continues_name);
        !is_joined_before && !is_joined_after
    })
}

pub(crate) fn find_message<'a>(messages: &'a [KnownMessage], lowercase_line: &str) -> Option<&'a KnownMessage> {
    messages.iter().find(|message| message.phrases.iter().any(|phrase| lowercase_line.contains(phrase)))
}

impl StepContext<'_> {
    /// Returns the step for a quoted line: the operator's, else that of the known message, else that of its class.
    /// The context must be that of the quote's node.
    pub fn step_for_quote(&self, quote: &LogQuote, custom: &CustomAdvice) -> Option<Step> {
        let known = || find_builtin(&quote.text.to_lowercase()).filter(|message| message.class == quote.class);
        let of_class = || catalog::builtin().classes.iter().find(|(class, _)| *class == quote.class);
        let LogAdvice { problem, step } = custom
            .advice_for(quote)
            .or_else(|| known()?.advice.as_ref())
            .or_else(|| of_class().map(|(_, advice)| advice))?;
        let subject = Subject { platform: self.environment.platform, program: Some(quote.program) };
        let step = self.build(&self.select("log-message", step, subject)?)?;
        let introduction = format!("The {} logs on {} show {problem}.", quote.program.name(), quote.node);
        Some(Step { unnamed_node: None, ..step }.with_introduction(introduction))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_innermost_cause_decides() {
        for (message, class) in [
            ("failed to pull the image: dial tcp: lookup registry.example: i/o timeout", ErrorClass::Dns),
            ("inotify_add_watch /sys/fs/cgroup: no space left on device", ErrorClass::ResourceLimit),
            ("error mounting \"/a\" to rootfs at \"/a\": no space left on device", ErrorClass::ContainerMount),
            ("dial unix /run/containerd.sock: connect: no such file or directory", ErrorClass::Connection),
            ("open /var/lib/kubelet/config.yaml: no such file or directory", ErrorClass::MissingFile),
            ("stat /etc/kubernetes/bootstrap-kubelet.conf: no such file or directory", ErrorClass::KubeletCredential),
            ("unable to write event (retry limit exceeded!) reason:cgroupv1", ErrorClass::ControlPlaneConnection),
            ("update node status exceeds retry count", ErrorClass::ControlPlaneConnection),
            ("open /etc/encryption.yaml: permission denied", ErrorClass::FileAccess),
            ("failed to open database: permission denied", ErrorClass::FileAccess),
            ("cannot apply -experimental-initial-corrupt-check", ErrorClass::Other),
            ("get /leases?timeout=5s: the moon is full", ErrorClass::Other),
            ("failed to parse the response: dial tcp 192.0.2.1:2380: i/o timeout", ErrorClass::Connection),
            ("read tcp 192.0.2.1:54321->192.0.2.2:2380: connection reset", ErrorClass::Connection),
            ("overlayfs: failed to get redirect (-5)", ErrorClass::FilesystemFailure),
            ("error getting node: node \"cp1\" not found", ErrorClass::ControlPlaneConnection),
            ("failed to normalize token; must be in format k10<ca-hash>", ErrorClass::Authorization),
            ("failed to parse the setting", ErrorClass::InvalidSetting),
            ("dial tcp 127.0.0.1:6443: connect: connection refused", ErrorClass::ControlPlaneConnection),
            ("get https://192.0.2.1:6443: x509: certificate has expired", ErrorClass::CertificateValidity),
        ] {
            assert_eq!(classify_log_message(message), class, "{message}");
        }
    }

    #[test]
    fn phrase_inside_an_unrelated_word_is_ignored() {
        for (message, class) in [
            ("failed to create kubelet: open /dev/kmsg: no such file or directory", ErrorClass::MissingFile),
            ("modprobe: the dkms module was not built", ErrorClass::OsSetting),
            ("drm_kms_helper: panic occurred", ErrorClass::Other),
            ("cannot load /etc/letsencrypt/api.pem", ErrorClass::Other),
            ("lease renewal: context deadline exceeded", ErrorClass::Connection),
            ("dial unix /run/vaultkms.socket: connect: connection refused", ErrorClass::KmsProvider),
        ] {
            assert_eq!(classify_log_message(message), class, "{message}");
        }
    }

    #[test]
    fn keys_names_and_arguments_select_no_class() {
        for message in [
            r#"cannot list key:"/registry/leases/kube-system/kube-scheduler\x00""#,
            "cannot sync /registry/secrets/default/corrupted",
            r#"error syncing configmap "corrupted""#,
            r#"error syncing secret \"kms\""#,
            "error syncing load/webhook-corrupted-1",
            "cannot start with --backend-bbolt-freelist-type=map --tls-cipher=x509",
            "waiting for *k8s.io/api/admissionregistration/v1.validatingadmissionpolicybinding",
        ] {
            assert_eq!(classify_log_message(message), ErrorClass::Other, "{message}");
        }
        for (message, class) in [
            (r"invalid character '\x00' looking for beginning of value", ErrorClass::DamagedData),
            (r#"checkpoint "cpu" is corrupted"#, ErrorClass::DamagedData),
            ("validatingadmissionpolicy 'a' with binding 'b' denied request", ErrorClass::Webhook),
        ] {
            assert_eq!(classify_log_message(message), class, "{message}");
        }
    }
}
