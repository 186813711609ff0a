//! The first words of the program: what `defib` alone says, the list of commands in `--help`, and the completions.

use std::path::Path;

use clap::builder::PossibleValuesParser;
use clap_complete::Shell;
use defib_model::scenario;

use super::{Exit, again, out, show};
use crate::config::load_config_lenient;
use crate::report::wrap;

/// The commands by what people want, the most common first. A command that is not named here is set up with.
const GROUPS: [(&str, &[&str]); 3] = [
    ("Look", &["top", "status", "check", "explain", "logs", "history", "report", "evidence", "audit", "dashboard"]),
    ("Act", &["recover", "approve", "pause", "resume", "ack", "snapshot"]),
    ("Set up and try", &["rehearse", "init", "credentials", "config", "run", "reload", "notify", "playbook", "replay"]),
];
/// The man page has these lines, too, and indents them.
const COLUMNS: usize = 72;

/// The command line with its commands in groups. clap knows only one list.
pub(super) fn grouped(command: clap::Command) -> clap::Command {
    let place = |name: &str| {
        let within =
            |(group, (_, names)): (usize, &(&str, &[&str]))| Some((group, names.iter().position(|one| *one == name)?));
        GROUPS.iter().enumerate().find_map(within).unwrap_or((GROUPS.len() - 1, usize::MAX))
    };
    let mut commands: Vec<_> = command.get_subcommands().map(|one| (place(one.get_name()), one)).collect();
    commands.sort_by_key(|(place, _)| *place);
    let names = commands.iter().map(|(_, one)| one.get_name().len()).max().unwrap_or(0);
    // The package's script and the test of the released surface read this list: two blanks begin a command.
    let mut lines = vec!["Commands:".to_owned()];
    for group in commands.chunk_by(|(one, _), (next, _)| one.0 == next.0) {
        lines.extend(group.first().map(|((number, _), _)| format!(" {}", GROUPS[*number].0.to_uppercase())));
        for (_, one) in group {
            let about = one.get_about().map(ToString::to_string).unwrap_or_default();
            lines.extend(wrap(&format!("  {:<names$}  {about}", one.get_name()), names + 4, COLUMNS));
        }
    }
    let list = lines.join("\n");
    command.help_template(format!(
        "{{about}}\n\n{{usage-heading}} {{usage}}\n\n{list}\n\nOptions:\n{{options}}{{after-help}}"
    ))
}

/// What to do first, as far as this host has come. A script that lost its command must not read "healthy", so this is a
/// misuse.
pub(super) fn first(file: &Path) -> Exit {
    let config = load_config_lenient(file);
    let defib = config.as_ref().map_or_else(|| "defib".to_owned(), again);
    let (now, commands): (String, &[(&str, &str)]) = match &config {
        Some(config) if crate::journal::writer_pid(&config.journal_dir).is_some() => (
            "It runs on this host.".to_owned(),
            &[
                ("top", "the live screen"),
                ("status", "the same once: what is wrong, why, and what to do"),
                ("recover", "shows a plan of repair, and asks before it acts"),
            ],
        ),
        Some(_) => (
            format!("It is set up in {}, and does not run.", file.display()),
            &[("check", "looks at your cluster once, and changes nothing"), ("run", "watches until you stop it")],
        ),
        None if matches!(file.try_exists(), Ok(false)) => (
            format!("It is not set up here: there is no {}.", file.display()),
            &[
                ("rehearse", "plays an outage in ten seconds, without a cluster"),
                ("init", "writes defib.yaml for your own cluster"),
                ("check", "then looks at it once, and changes nothing"),
            ],
        ),
        None => (
            format!("It cannot read {}. The service's file needs sudo.", file.display()),
            &[("config check", "shows why"), ("rehearse", "plays an outage in ten seconds, without a cluster")],
        ),
    };
    show("defib watches Kubernetes control planes from outside, and names the cause of an");
    show(&format!("outage. {now}\n"));
    for (command, what) in commands.iter().chain([&("help", "lists all commands")]) {
        show(&format!("  {defib} {command:<14}# {what}"));
    }
    Exit::Misuse
}

/// Prints the completions, with the names of the stories.
pub(super) fn completions(command: clap::Command, shell: Shell) -> Exit {
    // clap takes only names that live as long as the program.
    let stories: Vec<&'static str> = scenario::all().into_iter().map(|story| &*story.name.leak()).collect();
    let names = PossibleValuesParser::new(stories.iter().copied());
    let mut command = command.mut_subcommand("rehearse", |one| one.mut_arg("story", |story| story.value_parser(names)));
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut command, "defib", &mut script);
    out(String::from_utf8_lossy(&script).trim_end());
    // clap completes no arguments for fish.
    if shell == Shell::Fish {
        out(&format!(
            "complete -c defib -n \"__fish_defib_using_subcommand rehearse\" -f -a \"{}\"",
            stories.join(" ")
        ));
    }
    Exit::Well
}
