//! Output of `defib` without arguments, the command list in `--help`, and shell completions.

use std::path::Path;

use clap::builder::PossibleValuesParser;
use clap_complete::Shell;
use defib_config::load_config_lenient;
use defib_presentation::report::wrap_words;
use defib_simulator::scenario;

use super::invocation::{is_kubectl_plugin, prefix_commands_with_kubectl, program_name};
use super::{CliExit, defib_command_prefix, output, print_error, print_line, print_styled_line};

/// Commands grouped by purpose, most common first. An unlisted command goes into the last group.
const COMMAND_GROUPS: [(&str, &[&str]); 6] = [
    ("See what is wrong", &["top", "status", "check", "explain", "dashboard"]),
    ("Repair", &["recover", "approve", "pause", "resume", "ack"]),
    ("Prevent outages", &["preflight", "audit", "snapshot"]),
    ("Look back", &["incidents", "report", "history", "logs", "evidence", "bundle", "mcp"]),
    ("Set up", &["init", "run", "config", "reload", "notify", "node", "credentials"]),
    ("Test and tune", &["rehearse", "playbook", "replay", "journal"]),
];
/// Narrow, because the man page indents these lines.
const HELP_COLUMNS: usize = 72;

/// Installs a help template that groups the subcommands. clap supports only a flat list.
pub(super) fn with_grouped_help(command: clap::Command) -> clap::Command {
    let mut commands: Vec<_> =
        command.get_subcommands().map(|subcommand| (help_position(subcommand.get_name()), subcommand)).collect();
    commands.sort_by_key(|(key, _)| *key);
    let name_width = commands.iter().map(|(_, subcommand)| subcommand.get_name().len()).max().unwrap_or(0);
    // The packaging script and the released-interface test parse this list: a command line starts with two spaces.
    let mut lines = vec!["Commands:".to_owned()];
    for group in commands.chunk_by(|((previous_group, _), _), ((next_group, _), _)| previous_group == next_group) {
        if let Some(((group_index, _), _)) = group.first() {
            let (title, _) = COMMAND_GROUPS[*group_index];
            lines.push(format!(" {}", title.to_uppercase()));
        }
        for (_, subcommand) in group {
            let description = subcommand.get_about().map(ToString::to_string).unwrap_or_default();
            lines.extend(wrap_words(
                &format!("  {:<name_width$}  {description}", subcommand.get_name()),
                name_width + 4,
                HELP_COLUMNS,
            ));
        }
    }
    let list = lines.join("\n");
    command.help_template(format!(
        "{{about}}\n\n{{usage-heading}} {{usage}}\n\n{list}\n\nOptions:\n{{options}}{{after-help}}"
    ))
}

/// Returns the index of a command's group, and the command's position in it.
fn help_position(name: &str) -> (usize, usize) {
    for (group, (_, names)) in COMMAND_GROUPS.iter().enumerate() {
        if let Some(position) = names.iter().position(|listed| *listed == name) {
            return (group, position);
        }
    }
    (COMMAND_GROUPS.len() - 1, usize::MAX)
}

/// Prints clap's help or version to stdout, or its usage error to stderr.
pub(super) fn print_help_or_usage_error(error: &clap::Error, command: &clap::Command) {
    if !is_kubectl_plugin() {
        return output::record_stdout_write_result(error.print());
    }
    let names = command.get_subcommands().map(clap::Command::get_name).chain(["help"]);
    let text = prefix_commands_with_kubectl(&error.render().to_string(), &names.map(str::to_owned).collect::<Vec<_>>());
    if error.use_stderr() { print_error(text.trim_end()) } else { print_line(text.trim_end()) }
}

/// Suggests next steps for the setup state of this host. Exits with a usage error, so that a script that omits the
/// subcommand does not read the result as "healthy".
pub(super) fn print_getting_started(file: &Path, has_only_kubeconfig: bool) -> CliExit {
    let config = load_config_lenient(file);
    let command_prefix = match &config {
        Some(config) => defib_command_prefix(config),
        None => program_name().to_owned(),
    };
    let (situation, commands): (String, &[(&str, &str)]) = match &config {
        Some(config) if defib_journal::writer_pid(&config.journal_dir).is_some() => (
            "The daemon is running on this host.".to_owned(),
            &[
                ("top", "Show live status"),
                ("status", "Show the problem, root cause and next steps"),
                ("recover", "Show a repair plan and run it after confirmation"),
            ],
        ),
        Some(_) => (
            format!("The configuration is in {}, but the daemon is not running.", file.display()),
            &[("check", "Check your cluster once (read-only)"), ("run", "Monitor your cluster until stopped")],
        ),
        None if has_only_kubeconfig => (
            format!("There is no {}, so defib uses your kubeconfig's current context.", file.display()),
            &[
                ("check", "Check your cluster once (read-only)"),
                ("top", "Show live status (read-only)"),
                ("init", "Write defib.yaml for continuous monitoring"),
                ("rehearse", "Simulate an outage (no cluster needed)"),
            ],
        ),
        None if matches!(file.try_exists(), Ok(false)) => (
            format!("No configuration was found ({} does not exist).", file.display()),
            &[
                ("rehearse", "Simulate an outage in ten seconds (no cluster needed)"),
                ("check --kubeconfig FILE", "Check your cluster once (read-only)"),
                ("init", "Generate defib.yaml for your cluster"),
            ],
        ),
        None => (
            format!("Cannot read {}. To read the systemd service's configuration, use sudo.", file.display()),
            &[
                ("config check", "Show the error"),
                ("rehearse", "Simulate an outage in ten seconds (no cluster needed)"),
            ],
        ),
    };
    print_styled_line("defib monitors Kubernetes control planes from outside and diagnoses outages.");
    print_styled_line(&format!("{situation}\n"));
    for (command, description) in commands.iter().chain([&("help", "List all commands")]) {
        print_styled_line(&format!("  {command_prefix} {command:<13} # {description}"));
    }
    CliExit::UsageError
}

/// Prints shell completions, including the scenario names.
pub(super) fn print_completions(command: clap::Command, shell: Shell) -> CliExit {
    // clap requires `'static` names.
    let scenario_names: Vec<&'static str> =
        scenario::all_scenarios().into_iter().map(|scenario| &*scenario.name.leak()).collect();
    let names = PossibleValuesParser::new(scenario_names.iter().copied());
    // `story` is the ID of the scenario argument.
    let mut command =
        command.mut_subcommand("rehearse", |rehearse| rehearse.mut_arg("story", |arg| arg.value_parser(names)));
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut command, "defib", &mut script);
    print_line(String::from_utf8_lossy(&script).trim_end());
    // clap completes no arguments for fish.
    if shell == Shell::Fish {
        print_line(&format!(
            "complete -c defib -n \"__fish_defib_using_subcommand rehearse\" -f -a \"{}\"",
            scenario_names.join(" ")
        ));
    }
    CliExit::Success
}
