//! Turns fragments into sentences.

/// Names that are lowercase even at the start of a sentence.
const LOWERCASE_PRODUCTS: [&str; 8] =
    ["containerd", "defib", "etcd", "keepalived", "kubeadm", "kubectl", "systemd", "talosctl"];
/// The verbs that follow the name of a node, host or user in findings and blockers.
const VERBS_AFTER_NAME: [&str; 12] =
    ["accepts", "booted", "does", "has", "held", "holds", "is", "paused", "rebooted", "reports", "stopped", "was"];
/// The ordinary words that can precede those verbs without an article.
const ORDINARY_SUBJECTS: [&str; 12] =
    ["ballooning", "it", "maintenance", "memory", "none", "nothing", "one", "quorum", "that", "there", "this", "time"];

/// Returns whether the text starts with an identifier, whose case must not change.
///
/// Most identifiers contain a digit or punctuation (`cp1`, `root@pam`). A name of only letters is recognized by being a
/// subject without an article: "alpha is unreachable", "alpha's VM", "alpha and beta are unreachable".
fn starts_with_identifier(text: &str) -> bool {
    let words: Vec<&str> = text.split(' ').collect();
    let first = words.first().copied().unwrap_or_default();
    let second = words.get(1).copied().unwrap_or_default();
    if first.contains(|ch: char| ch.is_ascii_digit() || "-.@_/".contains(ch))
        || LOWERCASE_PRODUCTS.iter().any(|name| first.starts_with(name))
    {
        return true;
    }
    if first.ends_with(',') || second == "and" {
        return words
            .windows(3)
            .any(|window| matches!(window, ["and", _, "accept" | "are" | "have" | "rebooted" | "started"]));
    }
    first.ends_with("'s") || (VERBS_AFTER_NAME.contains(&second) && !ORDINARY_SUBJECTS.contains(&first))
}

/// Capitalizes the first letter of a sentence, unless it starts with an identifier.
pub(crate) fn capitalize(text: &str) -> String {
    if starts_with_identifier(text) {
        return text.to_owned();
    }
    let mut chars = text.chars();
    let Some(initial) = chars.next() else { return String::new() };
    initial.to_uppercase().chain(chars).collect()
}

/// Capitalizes a fragment and ends it with a period.
pub(crate) fn to_sentence(fragment: &str) -> String {
    format!("{}.", capitalize(fragment.trim_end_matches('.')))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn identifiers_keep_their_case() {
        for text in [
            "root@pam stopped cp1's VM",
            "cp1 is unreachable",
            "alpha is unreachable",
            "alpha's VM is locked",
            "alpha, beta and gamma are unreachable",
            "alpha and beta started failing within 1s of each other",
            "keepalived on cp1 is not running",
        ] {
            assert_eq!(capitalize(text), text);
        }
    }

    #[test]
    fn ordinary_words_are_capitalized() {
        assert_eq!(capitalize("the port is closed"), "The port is closed");
        assert_eq!(capitalize("there is no response"), "There is no response");
        assert_eq!(capitalize("rollouts and kubectl may be slow"), "Rollouts and kubectl may be slow");
        assert_eq!(capitalize(""), "");
    }
}
