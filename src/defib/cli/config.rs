//! `defib config`: checks a configuration, and prints its schema. It contacts no cluster and changes nothing.

use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use defib_config::Config;
use defib_engine::playbook::Playbook;

use super::{CliExit, print_error, print_json, print_line, with_config};
use crate::{compose, file_checks};

#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    defib config check\n  \
    defib config check prod.yaml --without-credentials    in CI, where the keys are not\n  \
    defib config schema > defib.schema.json               for an editor\n\n\
    Exit codes: 0 nothing is wrong, 2 something is wrong")]
pub(super) struct ConfigArgs {
    #[command(subcommand)]
    command: ConfigSubcommand,
}

#[derive(Debug, Subcommand)]
enum ConfigSubcommand {
    /// Show every mistake in a configuration, in its playbooks and in its credentials, each with its line
    ///
    /// It asks no cluster. If nothing is wrong, it says on one line what is configured.
    #[command(
        after_help = "Exit codes: 0 nothing is wrong, 2 something is wrong, or defib will not run a playbook that \
        the file allows"
    )]
    Check {
        /// Which; the one that every command reads if none is named
        #[arg(value_name = "FILE")]
        file: Option<PathBuf>,
        /// Do not look at the files that hold certificates and keys
        #[arg(long)]
        without_credentials: bool,
    },
    /// Print the JSON Schema of defib.yaml
    ///
    /// An editor with a YAML language server then completes keys, explains them and marks mistakes. `defib init` writes
    /// the schema beside the configuration.
    Schema,
}

pub(super) fn main(args: &ConfigArgs, config: &Path) -> CliExit {
    match &args.command {
        ConfigSubcommand::Schema => print_json(&defib_config::config_schema()),
        ConfigSubcommand::Check { file, without_credentials } => {
            with_config(file.as_deref().unwrap_or(config), |config, playbooks| {
                validate_config(&config, &playbooks, *without_credentials)
            })
        }
    }
}

fn validate_config(config: &Config, playbooks: &[Playbook], without_credentials: bool) -> CliExit {
    let faults = if without_credentials { Vec::new() } else { file_checks::check_config_files(config) };
    faults.iter().for_each(|fault| print_error(&fault.to_string()));
    compose::config_warnings(config, playbooks).iter().for_each(|text| print_error(&format!("defib: {text}")));
    let corrections = compose::allowlist_corrections(config, playbooks);
    for correction in &corrections {
        print_error(&format!("defib: What to do: see in `defib playbook list` what each does. Then, {correction}"));
    }
    if !corrections.is_empty() || faults.iter().any(|fault| !fault.is_warning) {
        return CliExit::UsageError;
    }
    let describe_cluster = |cluster: &defib_config::ClusterConfig| {
        let allowed: Vec<&str> =
            compose::allowed_playbooks(cluster, playbooks).map(|playbook| playbook.name.as_str()).collect();
        let allowed = if allowed.is_empty() { "nothing".to_owned() } else { allowed.join(", ") };
        format!("{} ({} nodes, allowed: {allowed})", cluster.name, cluster.nodes.len())
    };
    let clusters: Vec<String> = config.clusters.iter().map(describe_cluster).collect();
    print_line(&format!("{} is right: mode {}; {}", config.file.display(), config.mode, clusters.join(", ")));
    CliExit::Success
}
