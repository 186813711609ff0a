//! `defib playbook`: lists playbooks, and checks playbook files. It contacts no cluster and changes nothing.

use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use defib_config::playbook::{BUILTIN_PLAYBOOKS, PlaybookWithSource};
use defib_config::{ClusterConfig, Config, playbook};
use defib_engine::playbook::Playbook;
use defib_engine::safety::playbook_test_evidence::PlaybookTestEvidence;
use defib_engine::time::HumanDuration;
use defib_formats::yaml::{YamlErrors, suggest_or_list_candidates};
use defib_presentation::report::{TERMINAL_COLUMNS, wrap_words};
use serde_json::{Value, json};

use super::recover::plan_display::describe_risk_level;
use super::{CliExit, DEFAULT_CONFIG_FILE, OutputFormat, print_error, print_json, print_line, report_usage_error};
use crate::engine_settings_from_config;

#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
                  # List all playbooks\n  \
                  defib playbook list\n\n  \
                  # Copy a built-in playbook to customize it\n  \
                  defib playbook show restart-kubelet > mine/restart-kubelet.yaml\n\n  \
                  # Validate your playbooks\n  \
                  defib playbook lint mine/\n\n  \
                  # Save the schema for your editor\n  \
                  defib playbook schema > playbook.schema.json\n\nExit codes:\n  \
                  0  success, or no problems found\n  \
                  2  usage error, or problems found")]
pub(super) struct PlaybookArgs {
    #[command(subcommand)]
    command: PlaybookSubcommand,
}

#[derive(Debug, Subcommand)]
enum PlaybookSubcommand {
    /// List all playbooks with their triggers, and the clusters that allow them
    List {
        /// Also show the steps, the risk and the testing of each playbook
        #[arg(long)]
        long: bool,
        /// Output format
        #[arg(short, long, value_enum, default_value_t)]
        output: OutputFormat,
    },
    /// Print a playbook's source, including comments
    Show {
        /// Playbook name
        name: String,
    },
    /// Validate playbooks and show the location of each error
    ///
    /// Each playbook is validated on its own and together with the built-in playbooks, to catch errors in `on-failure`
    /// chains and conflicting triggers.
    Lint {
        /// Playbook files or directories (default: the configured playbook directory)
        files: Vec<PathBuf>,
    },
    /// Print the JSON Schema for playbooks, for use in editors
    Schema,
}

pub(super) fn main(args: &PlaybookArgs, config_file: &Path) -> CliExit {
    let result = match &args.command {
        PlaybookSubcommand::Schema => return print_json(&playbook::playbook_schema()),
        PlaybookSubcommand::Lint { files } => lint(files, config_file),
        PlaybookSubcommand::List { output, long } => load_config_and_playbooks(config_file)
            .map(|(config, sources)| list_playbooks(*output, *long, config.as_ref(), &sources)),
        PlaybookSubcommand::Show { name } => {
            load_config_and_playbooks(config_file).map(|(_, sources)| show_playbook(name, &sources))
        }
    };
    result.unwrap_or_else(|problems| {
        print_error(&problems.to_string());
        CliExit::UsageError
    })
}

/// Reads the configuration. `None` if the default file is absent; then only the built-in playbooks exist.
fn read_optional_config(file: &Path) -> Result<Option<Config>, YamlErrors> {
    if file == Path::new(DEFAULT_CONFIG_FILE) && !file.exists() {
        Ok(None)
    } else {
        defib_config::load_config(file).map(Some)
    }
}

fn load_config_and_playbooks(file: &Path) -> Result<(Option<Config>, Vec<PlaybookWithSource>), YamlErrors> {
    let config = read_optional_config(file)?;
    let dir = config.as_ref().and_then(|config| config.playbooks_dir.as_deref());
    let sources = load_sources(dir.as_slice())?;
    Ok((config, sources))
}

/// Loads the built-in playbooks and those at `paths`. Warns about skipped files.
fn load_sources(paths: &[&Path]) -> Result<Vec<PlaybookWithSource>, YamlErrors> {
    paths
        .iter()
        .filter_map(|path| playbook::skipped_playbook_files_warning(path))
        .for_each(|text| print_error(&format!("defib: {text}")));
    playbook::load_playbooks_with_source(BUILTIN_PLAYBOOKS, paths)
}

fn lint(files: &[PathBuf], config_file: &Path) -> Result<CliExit, YamlErrors> {
    let mut paths: Vec<PathBuf> = files.to_vec();
    if files.is_empty() {
        paths.extend(read_optional_config(config_file)?.and_then(|config| config.playbooks_dir));
    }
    let paths: Vec<&Path> = paths.iter().map(PathBuf::as_path).collect();
    let sources = load_sources(&paths)?;
    let custom_count = sources.iter().filter(|source| !source.is_builtin()).count();
    let playbooks = to_playbooks(&sources);
    let warnings = engine_settings_from_config::superseded_playbook_warnings(&playbooks);
    warnings.for_each(|text| print_error(&format!("defib: {text}")));
    print_line(&format!("all playbooks are valid ({custom_count} custom, {} built-in)", sources.len() - custom_count));
    Ok(CliExit::Success)
}

fn to_playbooks(sources: &[PlaybookWithSource]) -> Vec<Playbook> {
    sources.iter().map(|source| source.playbook.clone()).collect()
}

pub(super) fn report_playbook_not_found(name: &str, known_names: &[&str]) -> CliExit {
    let suggestion = suggest_or_list_candidates(name, known_names, "the available playbooks are");
    report_usage_error(&format!("playbook {name} not found; {suggestion}"))
}

fn show_playbook(name: &str, sources: &[PlaybookWithSource]) -> CliExit {
    let Some(source) = sources.iter().find(|source| source.playbook.name == name) else {
        let names: Vec<&str> = sources.iter().map(|source| source.playbook.name.as_str()).collect();
        return report_playbook_not_found(name, &names);
    };
    // Printed as a YAML comment, so that the output is a valid playbook.
    let copy_note = match source.playbook.test_evidence {
        PlaybookTestEvidence::LabTested { .. } => {
            ". If you edit this playbook, defib treats it as untested, so move it from `arm` to `arm-unproven` in \
             defib.yaml"
        }
        _ => "",
    };
    let testing_note = format!("Testing: {}{copy_note}.", source.playbook.test_evidence);
    wrap_words(&testing_note, 0, TERMINAL_COLUMNS - 2).iter().for_each(|line| print_line(&format!("# {line}")));
    print_line("#");
    print_line(source.playbook.source_yaml.trim_end());
    CliExit::Success
}

fn list_playbooks(
    output: OutputFormat,
    is_long: bool,
    config: Option<&Config>,
    sources: &[PlaybookWithSource],
) -> CliExit {
    let playbooks = to_playbooks(sources);
    let allowed_clusters = |playbook: &Playbook| -> Vec<&str> {
        let clusters = config.map(|config| config.clusters.as_slice()).unwrap_or_default();
        let allows_playbook = |cluster: &&ClusterConfig| {
            engine_settings_from_config::allowed_playbooks(cluster, &playbooks)
                .any(|allowed| allowed.name == playbook.name)
        };
        clusters.iter().filter(allows_playbook).map(|cluster| cluster.name.as_str()).collect()
    };
    if output == OutputFormat::Json {
        let to_json = |source: &PlaybookWithSource| -> Value {
            let playbook = &source.playbook;
            json!({
                "name": playbook.name,
                "file": source.file,
                "finding": playbook.trigger.rule.name,
                "for_ms": u64::try_from(playbook.trigger.min_finding_open_duration.as_millis()).unwrap_or(u64::MAX),
                "class": playbook.risk_level().to_string(),
                "steps": playbook.steps.iter().map(ToString::to_string).collect::<Vec<_>>(),
                "on_failure": playbook.next_playbook_on_failure,
                // The old name of `on-failure`, for programs that still read it.
                "otherwise": playbook.next_playbook_on_failure,
                // `proof` says how the playbook was tested. `unproven` is true if that was only in simulation.
                "proof": playbook.test_evidence.to_string(),
                "unproven": !playbook.test_evidence.is_lab_tested_or_read_only(),
                // The clusters that allow the playbook to run automatically.
                "armed": allowed_clusters(playbook),
            })
        };
        return print_json(&json!({ "playbooks": sources.iter().map(to_json).collect::<Vec<_>>() }));
    }
    if !is_long {
        print_table(&playbooks, |playbook| allowed_clusters(playbook).join(", "));
        return CliExit::Success;
    }
    for source in sources {
        let allowed = allowed_clusters(&source.playbook);
        let allowed = match (config, allowed.is_empty()) {
            (None, _) => "no (defib.yaml not found)".to_owned(),
            (Some(_), true) => "no".to_owned(),
            (Some(_), false) => format!("in {}", allowed.join(", ")),
        };
        print_details(source, &allowed);
    }
    CliExit::Success
}

fn print_table(playbooks: &[Playbook], allowed_clusters: impl Fn(&Playbook) -> String) {
    let rows = playbooks.iter().map(|playbook| {
        let is_proven = if playbook.test_evidence.is_lab_tested_or_read_only() { "yes" } else { "no" };
        let allowed = Some(allowed_clusters(playbook)).filter(|names| !names.is_empty()).unwrap_or("-".to_owned());
        [playbook.name.clone(), playbook.trigger.rule.name.to_owned(), is_proven.to_owned(), allowed]
    });
    let rows =
        Vec::from_iter([["PLAYBOOK", "TRIGGER", "PROVEN", "ALLOWED IN"].map(str::to_owned)].into_iter().chain(rows));
    super::output::print_columns(&rows);
}

fn print_details(source: &PlaybookWithSource, allowed: &str) {
    let print_row = |text: String| wrap_words(&text, 13, TERMINAL_COLUMNS).iter().for_each(|line| print_line(line));
    let playbook = &source.playbook;
    let steps: Vec<String> = playbook.steps.iter().map(ToString::to_string).collect();
    let trigger = &playbook.trigger;
    print_line(&playbook.name);
    print_row(format!("  trigger    {} for {}", trigger.rule.name, HumanDuration(trigger.min_finding_open_duration)));
    print_row(format!("  steps      {}", steps.join(", then ")));
    print_row(format!("  risk       {}", describe_risk_level(playbook.risk_level().name())));
    print_row(format!("  on failure {}", playbook.next_playbook_on_failure.as_deref().unwrap_or("notify")));
    print_row(format!("  testing    {}", playbook.test_evidence));
    print_row(format!("  allowed    {allowed}"));
    if !source.is_builtin() {
        print_row(format!("  file       {}", source.file.display()));
    }
}
