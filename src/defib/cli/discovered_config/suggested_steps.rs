//! Rewrites the commands in suggested steps, so that they work with a kubeconfig and without `defib.yaml`.
//!
//! It reads only the commands in backticks, which are a public interface, and does not depend on a step's wording.

use defib_presentation::api::DisplayText;

/// The commands that need neither a configuration file nor a daemon.
const STANDALONE_COMMANDS: [&str; 4] = ["check", "audit", "top", "init"];
/// Replaces a step that renews or replaces defib's own credential.
const CREDENTIAL_STEP: &str =
    "defib uses the credential in your kubeconfig. To create a dedicated one, run `defib init`.";

/// Rewrites the steps, and removes those that cannot work. `kubectl_flags` selects the cluster in `kubectl`, and
/// `init_command` replaces `init`.
pub(super) fn adapt_steps_to_kubeconfig(steps: &mut Vec<DisplayText>, kubectl_flags: &str, init_command: &str) {
    for step in steps.iter_mut() {
        *step = adapt_step(&step.to_string(), kubectl_flags)
            .replace("`defib init`", &format!("`defib {init_command}`"))
            .into();
    }
    steps.retain(|step| *step != DisplayText::default());
    steps.dedup();
}

fn adapt_step(step: &str, kubectl_flags: &str) -> String {
    if defib_commands(step).any(|command| command == "credentials") {
        return CREDENTIAL_STEP.to_owned();
    }
    let rewrite = |(index, part): (usize, &str)| {
        let is_in_backticks = index % 2 == 1;
        if is_in_backticks { adapt_command(part, kubectl_flags) } else { part.to_owned() }
    };
    let step = step.split('`').enumerate().map(rewrite).collect::<Vec<_>>().join("`");
    let works_standalone =
        |sentence: &&str| defib_commands(sentence).all(|command| STANDALONE_COMMANDS.contains(&command));
    split_sentences(&step).into_iter().filter(works_standalone).collect::<Vec<_>>().join(" ")
}

fn adapt_command(command: &str, kubectl_flags: &str) -> String {
    let words: Vec<&str> = command.split(' ').collect();
    // A command with its own kubeconfig runs on a node.
    let has_kubeconfig = words.iter().any(|word| word.starts_with("--kubeconfig"));
    match words.as_slice() {
        ["defib", "explain" | "status"] => "defib check".to_owned(),
        ["kubectl", arguments @ ..] if !has_kubeconfig && !arguments.is_empty() => {
            format!("kubectl{kubectl_flags} {}", arguments.join(" "))
        }
        _ => command.to_owned(),
    }
}

/// Returns the names of the defib commands in backticks.
fn defib_commands(text: &str) -> impl Iterator<Item = &str> {
    text.split('`').skip(1).step_by(2).filter_map(|command| {
        let mut words = command.split(' ');
        if words.next() == Some("defib") { words.next() } else { None }
    })
}

/// Splits after each period that is followed by a space and is outside backticks.
fn split_sentences(text: &str) -> Vec<&str> {
    let mut sentences = Vec::new();
    let mut start = 0;
    for (period, _) in text.match_indices(". ") {
        if text[..period].matches('`').count().is_multiple_of(2) {
            sentences.push(&text[start..=period]);
            start = period + 2;
        }
    }
    sentences.push(&text[start..]);
    sentences
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steps_keep_only_commands_that_work_with_a_kubeconfig() {
        let mut steps = Vec::from(
            [
                "Take a snapshot now: `defib snapshot`. Do not run `cp a. b` yet.",
                "Check for flapping API servers: `defib history`.",
                "Repair the member. `defib explain` shows why it is unavailable.",
                "Run `kubectl get nodes`, or on the node `kubectl --kubeconfig admin.conf get nodes`.",
                "Issue new certificates: `defib credentials issue --out pki`.",
                "Renew them: `defib credentials renew`.",
            ]
            .map(DisplayText::from),
        );
        adapt_steps_to_kubeconfig(&mut steps, " --context prod", "init --no-talos");
        let expected = [
            "Do not run `cp a. b` yet.",
            "Repair the member. `defib check` shows why it is unavailable.",
            "Run `kubectl --context prod get nodes`, or on the node `kubectl --kubeconfig admin.conf get nodes`.",
            "defib uses the credential in your kubeconfig. To create a dedicated one, run `defib init --no-talos`.",
        ];
        assert_eq!(steps, expected.map(DisplayText::from));
    }
}
