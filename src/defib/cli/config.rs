//! `defib config`: checks a configuration, and prints its schema. It contacts no cluster and changes nothing.

mod repair_summary;

use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use defib_clusters::client::talos::read_talos_access_level;
use defib_config::Config;
use defib_engine::playbook::Playbook;
use defib_presentation::plural::pluralize;

use self::repair_summary::RepairSummary;
use super::{CliExit, print_error, print_json, print_line, print_wrapped_text, run_with_config};
use crate::{config_file_checks, engine_settings_from_config};

#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
                  # Validate the configuration\n  \
                  defib config check\n\n  \
                  # Validate a file in CI, where the credentials are not available\n  \
                  defib config check prod.yaml --without-credentials\n\n  \
                  # Save the schema for your editor\n  \
                  defib config schema > defib.schema.json\n\nExit codes:\n  \
                  0  no problems found\n  \
                  2  problems found")]
pub(super) struct ConfigArgs {
    #[command(subcommand)]
    command: ConfigSubcommand,
}

#[derive(Debug, Subcommand)]
enum ConfigSubcommand {
    /// Validate a configuration, its playbooks and its credentials
    ///
    /// Every error is shown with its line number. If there are no errors, a summary says which repairs can run,
    /// and why the others cannot. This command does not contact any cluster.
    #[command(after_help = "Exit codes:\n  \
                      0  no problems found\n  \
                      2  problems found, or a playbook enabled in the file cannot run with this configuration")]
    Check {
        /// File to validate (default: same as --config)
        #[arg(value_name = "FILE")]
        file: Option<PathBuf>,
        /// Skip validation of certificate and key files
        #[arg(long)]
        without_credentials: bool,
    },
    /// Print the JSON Schema for defib.yaml
    ///
    /// Editors with a YAML language server use the schema for completion, documentation and validation. `defib init`
    /// writes it next to the configuration file.
    Schema,
}

pub(super) fn main(args: &ConfigArgs, default_file: &Path) -> CliExit {
    match &args.command {
        ConfigSubcommand::Schema => print_json(&defib_config::config_schema()),
        ConfigSubcommand::Check { file, without_credentials } => {
            run_with_config(file.as_deref().unwrap_or(default_file), |config, playbooks| {
                validate_config(&config, &playbooks, *without_credentials)
            })
        }
    }
}

fn validate_config(config: &Config, playbooks: &[Playbook], without_credentials: bool) -> CliExit {
    let problems = if without_credentials { Vec::new() } else { config_file_checks::check_referenced_files(config) };
    problems.iter().for_each(|problem| print_error(&problem.to_string()));
    engine_settings_from_config::config_warnings(config, playbooks)
        .iter()
        .for_each(|text| print_error(&format!("defib: {text}")));
    let corrections = engine_settings_from_config::playbook_allowlist_corrections(config, playbooks);
    for correction in &corrections {
        print_error(&format!("defib: review the playbooks with `defib playbook list`. Then, {correction}"));
    }
    if !corrections.is_empty() || problems.iter().any(|problem| !problem.is_warning) {
        return CliExit::UsageError;
    }
    let describe_cluster = |cluster: &defib_config::ClusterConfig| {
        let allowed: Vec<&str> = engine_settings_from_config::allowed_playbooks(cluster, playbooks)
            .map(|playbook| playbook.name.as_str())
            .collect();
        let allowed = if allowed.is_empty() { "no playbooks".to_owned() } else { allowed.join(", ") };
        let nodes = pluralize(cluster.nodes.len(), "node");
        format!("Cluster \"{}\" has {nodes} and allows {allowed}.", cluster.name)
    };
    let clusters: Vec<String> = config.clusters.iter().map(describe_cluster).collect();
    print_line(&format!("{} is valid ({} mode). {}", config.file.display(), config.mode, clusters.join(" ")));
    print_repair_summaries(config, playbooks, without_credentials);
    CliExit::Success
}

pub(super) fn print_repair_summaries(config: &Config, playbooks: &[Playbook], without_credentials: bool) {
    for cluster in &config.clusters {
        let talos = cluster.talos_credential.as_ref().filter(|_| !without_credentials);
        let summary = RepairSummary::new(config, cluster, playbooks, talos.and_then(read_talos_access_level));
        summary.warning().iter().for_each(|text| print_error(&format!("defib: warning: {text}")));
        for paragraph in summary.paragraphs() {
            print_line("");
            print_wrapped_text(&paragraph);
        }
    }
}
