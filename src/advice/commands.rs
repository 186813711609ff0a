//! The commands in a step: which code an operator should run, and what it needs to work as printed.

use crate::TemplateVars;

/// In a template, the code between backticks that begins with this is a command. Other code is only mentioned.
pub(crate) const PROMPT: &str = "$ ";

/// The commands that apply to one cluster. With several clusters they need its name.
const SINGLE_CLUSTER_COMMANDS: [&str; 4] = ["ack", "approve", "recover", "snapshot"];

/// How a command selects the cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum CommandScope<'a> {
    #[default]
    OnlyCluster,
    /// One of several clusters in `defib.yaml`.
    NamedCluster(&'a str),
    /// There is no `defib.yaml`, and so no daemon and no journal.
    Kubeconfig {
        /// Each follows a space.
        kubectl_flags: &'a str,
        /// Plain `defib init` would set up the talosconfig's cluster.
        has_talosconfig: bool,
    },
}

impl CommandScope<'_> {
    /// Returns the command as the operator must type it, or `None` if it cannot work.
    pub fn complete(self, command: &str) -> Option<String> {
        let words = Vec::from_iter(command.split(' '));
        let has_flag = |flag: &str| words.iter().any(|word| word.starts_with(flag));
        Some(match (self, &words[..]) {
            (CommandScope::NamedCluster(name), ["defib", subcommand, arguments @ ..])
                if !has_flag("--cluster")
                    && (SINGLE_CLUSTER_COMMANDS.contains(subcommand) || arguments.first() == Some(&"renew")) =>
            {
                format!("{command} --cluster {name}")
            }
            (CommandScope::Kubeconfig { has_talosconfig, .. }, ["defib", arguments @ ..]) => match arguments {
                ["explain" | "status"] => "defib check".to_owned(),
                ["init"] if has_talosconfig => "defib init --no-talos".to_owned(),
                ["check" | "audit" | "top" | "init", ..] => command.to_owned(),
                _ => return None,
            },
            // A command with its own kubeconfig runs on a node.
            (CommandScope::Kubeconfig { kubectl_flags, .. }, ["kubectl", arguments @ ..])
                if !has_flag("--kubeconfig") =>
            {
                format!("kubectl{kubectl_flags} {}", arguments.join(" "))
            }
            _ => command.to_owned(),
        })
    }
}

/// A text with code between backticks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StepText {
    pub text: String,
    /// The code in `text` that the operator should run.
    pub commands: Vec<String>,
}

impl StepText {
    /// Fills in a template. Returns `None` if one of its commands cannot work.
    pub(crate) fn from_template(template: &str, vars: &TemplateVars<'_>) -> Option<StepText> {
        let mut commands = Vec::new();
        let mut parts = Vec::new();
        for (index, part) in vars.expand_phrases(template).split('`').enumerate() {
            match part.strip_prefix(PROMPT).filter(|_| index % 2 == 1) {
                Some(command) => {
                    let command = vars.command_scope.complete(&vars.render(command))?;
                    parts.push(command.clone());
                    commands.push(command);
                }
                None => parts.push(vars.render(part)),
            }
        }
        Some(StepText { text: parts.join("`"), commands })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn render(command_scope: CommandScope<'_>, template: &str) -> Option<String> {
        Some(StepText::from_template(template, &TemplateVars { command_scope, ..TemplateVars::default() })?.text)
    }

    #[test]
    fn only_marked_code_is_a_command() {
        let vars = TemplateVars { node: Some("`$ reboot`"), vm_id: Some(7), ..TemplateVars::default() };
        let step = StepText::from_template("Do not run `qm destroy {vm}` on {node}{how-to-reset}.", &vars).unwrap();
        assert_eq!(step.commands, ["qm reset 7"]);
    }

    #[test]
    fn commands_name_one_of_several_clusters() {
        let scope = CommandScope::NamedCluster("prod");
        assert_eq!(
            render(scope, "Run `$ defib snapshot`, `$ defib credentials renew` or `$ defib check`.").unwrap(),
            "Run `defib snapshot --cluster prod`, `defib credentials renew --cluster prod` or `defib check`."
        );
        assert_eq!(scope.complete("defib ack --cluster prod").unwrap(), "defib ack --cluster prod");
        assert_eq!(CommandScope::OnlyCluster.complete("defib snapshot").unwrap(), "defib snapshot");
    }

    #[test]
    fn steps_keep_only_commands_that_work_with_a_kubeconfig() {
        let scope = CommandScope::Kubeconfig { kubectl_flags: " --context prod", has_talosconfig: true };
        for (command, expected) in [
            ("defib explain", "defib check"),
            ("defib init", "defib init --no-talos"),
            ("kubectl get nodes", "kubectl --context prod get nodes"),
            ("kubectl --kubeconfig admin.conf get nodes", "kubectl --kubeconfig admin.conf get nodes"),
        ] {
            assert_eq!(scope.complete(command).unwrap(), expected);
        }
        assert_eq!(render(scope, "Take a snapshot now: `$ defib snapshot`."), None);
    }
}
