//! How defib was started: as `defib`, or by kubectl as the plugin `kubectl-defib`.

use std::ffi::OsString;
use std::path::Path;

/// Flags that `kubectl` users put before or after a command. Printed commands have them before it.
const CLUSTER_SELECTION_FLAGS: [&str; 3] = ["--kubeconfig", "--context", "--node"];
/// The global flags that take a value.
const GLOBAL_FLAGS: [&str; 3] = ["-c", "--config", "--color"];

pub(super) fn is_kubectl_plugin() -> bool {
    std::env::args_os().next().is_some_and(|program| Path::new(&program).ends_with("kubectl-defib"))
}

/// Returns what the user types to start defib.
pub(super) fn program_name() -> &'static str {
    if is_kubectl_plugin() { "kubectl defib" } else { "defib" }
}

/// Moves the cluster selection flags after the subcommand, which defines them. They cannot be global flags, because
/// other commands use `--node` for a node's name.
pub(super) fn move_kubeconfig_flags_after_subcommand(arguments: impl IntoIterator<Item = OsString>) -> Vec<OsString> {
    let mut arguments = arguments.into_iter();
    let mut ordered = Vec::from_iter(arguments.next());
    let mut moved = Vec::new();
    while let Some(argument) = arguments.next() {
        let text = argument.to_string_lossy().into_owned();
        if !text.starts_with('-') {
            ordered.push(argument);
            break;
        }
        let name = text.split('=').next().unwrap_or_default();
        let destination = if CLUSTER_SELECTION_FLAGS.contains(&name) { &mut moved } else { &mut ordered };
        destination.push(argument);
        if CLUSTER_SELECTION_FLAGS.contains(&text.as_str()) || GLOBAL_FLAGS.contains(&text.as_str()) {
            destination.extend(arguments.next());
        }
    }
    ordered.into_iter().chain(arguments).chain(moved).collect()
}

/// Puts `kubectl` before every defib command in a help text or a usage error.
pub(super) fn prefix_commands_with_kubectl(text: &str, commands: &[String]) -> String {
    let mut parts = text.split("defib ");
    let mut result = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let next_word = part.split(|letter: char| !letter.is_ascii_lowercase()).next().unwrap_or_default();
        let is_command = part.starts_with(['-', '[']) || commands.iter().any(|command| command == next_word);
        let starts_word = result.is_empty() || result.ends_with([' ', '\n', '`', '"', '(']);
        if is_command && starts_word {
            result.push_str("kubectl ");
        }
        result.push_str("defib ");
        result.push_str(part);
    }
    result
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_selection_flags_before_the_command_are_moved() {
        for (typed, expected) in [
            (
                "defib --context a --color never --node=b check -o json",
                "defib --color never check -o json --context a --node=b",
            ),
            ("defib --context check check", "defib check --context check"),
            ("defib -c --context recover --node cp1 --yes", "defib -c --context recover --node cp1 --yes"),
            ("defib --context", "defib --context"),
        ] {
            let moved = move_kubeconfig_flags_after_subcommand(typed.split(' ').map(OsString::from));
            assert_eq!(moved.join(" ".as_ref()), expected);
        }
    }

    #[test]
    fn plugin_help_renames_commands_but_not_sentences_or_paths() {
        let text = "Usage: defib [OPTIONS]\n  defib run\ndefib runs `defib run` in /etc/defib run";
        assert_eq!(
            prefix_commands_with_kubectl(text, &["run".to_owned()]),
            "Usage: kubectl defib [OPTIONS]\n  kubectl defib run\ndefib runs `kubectl defib run` in /etc/defib run"
        );
    }
}
