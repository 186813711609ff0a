//! `defib journal`: moves a cluster's pauses, rate limit usage and disabled repairs to another defib.
//!
//! Both commands refuse while their defib may repair the cluster. The source then starts nothing that the export lacks,
//! and the destination starts nothing before it has the state.

use std::io::{Read, Write};
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use defib_config::Config;
use defib_engine::interface::settings::OperatingMode;
use defib_engine::safety::pause::PauseKind;
use defib_journal::cluster_transfer::{self, ClusterExport, ClusterTransferError};
use defib_presentation::api::ClusterStateJson;
use defib_system::clock::{self, Clock};

use super::daemon_client::{DaemonClient, DaemonClientError, report_daemon_unreachable};
use super::{
    CliExit, build_tokio_runtime, output, print_error, print_error_chain, print_line, reject_simulation_journal,
    report_journal_error, report_usage_error, resolve_journal_cluster_name,
};

/// Far more than the steps of one cluster in the longest rate limit window.
const MAX_EXPORT_BYTES: u64 = 16 * 1024 * 1024;

#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
                  # On the old host\n  \
                  defib journal export --cluster prod > prod.json\n\n  \
                  # On the new host, before you restart defib\n  \
                  defib journal import prod.json\n\nExit codes:\n  \
                  0  exported, imported, or already imported\n  \
                  2  usage error, or an invalid file\n  \
                  3  repairs are still enabled for the cluster, a pause is not saved, or an import is pending\n  \
                  4  the journal is missing or unreadable, or the daemon did not respond")]
pub(super) struct JournalArgs {
    #[command(subcommand)]
    command: JournalSubcommand,
}

#[derive(Debug, Subcommand)]
enum JournalSubcommand {
    /// Print a cluster's pauses, rate limit usage and disabled repairs
    ///
    /// Before you export, remove the cluster's `arm` and `arm-unproven` keys (or its whole entry) from defib.yaml and
    /// reload defib. This command is read-only. The output is JSON and contains no credentials.
    Export {
        /// Cluster name
        #[arg(long, value_name = "NAME")]
        cluster: String,
    },
    /// Import exported state; takes effect when the daemon restarts
    ///
    /// defib must already monitor the cluster under the same name, without `arm` and `arm-unproven`. Existing pauses,
    /// rate limit usage and disabled repairs are kept. Importing the same file again changes nothing.
    Import {
        /// File from `defib journal export`, or - for stdin
        #[arg(value_name = "FILE")]
        file: PathBuf,
    },
}

pub(super) fn main(args: &JournalArgs, config: &Config) -> CliExit {
    let result = reject_simulation_journal(config).and_then(|()| match &args.command {
        JournalSubcommand::Export { cluster } => export_cluster(cluster, config),
        JournalSubcommand::Import { file } => import_cluster(file, config),
    });
    result.err().unwrap_or(CliExit::Success)
}

fn export_cluster(name: &str, config: &Config) -> Result<(), CliExit> {
    let cluster = resolve_journal_cluster_name(name, config)?;
    let pauses = require_no_repairs(&cluster, config)?.map(|state| state.pauses).unwrap_or_default();
    let now = Clock::start().now().wall;
    let export =
        cluster_transfer::export_cluster(&config.journal_dir, &cluster, now, clock::boot_id_and_uptime().as_ref());
    let export = export.map_err(report_transfer_error)?;
    let mut command_pauses = pauses.iter().filter(|pause| pause.kind == PauseKind::OperatorCommand.name());
    if command_pauses.any(|pause| pause.expires_at_ms > export.pause_expires_at_ms()) {
        return refuse(&format!(
            "the pause of {cluster} is not in the journal yet. Make the journal writable and try again. If that does \
             not help, restart defib and repeat the pause"
        ));
    }
    let text = export.to_json().map_err(report_transfer_error)?;
    // `print_line` escapes invisible characters, which would invalidate the checksum.
    let mut stdout = std::io::stdout().lock();
    output::record_stdout_write_result(writeln!(stdout, "{text}").and_then(|()| stdout.flush()));
    let pause_file = config.journal_dir.join("pause");
    if pause_file.exists() {
        print_error(&format!(
            "defib: the pause file {} applies to all clusters and is not exported; pause {cluster} again after the move",
            pause_file.display()
        ));
    }
    Ok(())
}

fn import_cluster(file: &Path, config: &Config) -> Result<(), CliExit> {
    let text =
        read_export(file).map_err(|error| report_usage_error(&format!("cannot read {}: {error}", file.display())))?;
    let export = ClusterExport::parse(&text).map_err(report_transfer_error)?;
    let cluster = export.cluster();
    let dir = &config.journal_dir;
    if cluster_transfer::is_already_imported(dir, &export).map_err(|error| report_journal_error(&error))? {
        print_line(&format!("this export of {cluster} is already imported"));
        return Ok(());
    }
    require_no_repairs(cluster, config)?;
    cluster_transfer::stage_import(dir, &export).map_err(report_transfer_error)?;
    print_line(&format!(
        "saved the pauses, rate limit usage and disabled repairs of {cluster}; restart defib to apply them"
    ));
    Ok(())
}

/// A longer file is truncated, and then fails to parse.
fn read_export(file: &Path) -> std::io::Result<Vec<u8>> {
    let source: Box<dyn Read> =
        if file == Path::new("-") { Box::new(std::io::stdin()) } else { Box::new(std::fs::File::open(file)?) };
    let mut text = Vec::new();
    source.take(MAX_EXPORT_BYTES).read_to_end(&mut text)?;
    Ok(text)
}

/// Fails if the configuration file or the running daemon allows a playbook in the cluster, or if a run is in progress.
/// Returns the cluster's state if a daemon monitors it.
fn require_no_repairs(name: &str, config: &Config) -> Result<Option<ClusterStateJson>, CliExit> {
    if config.mode != OperatingMode::Observe
        && let Some(cluster) = config.clusters.iter().find(|cluster| cluster.name == name)
        && !(cluster.allowed_playbooks.is_empty() && cluster.allowed_simulation_only_playbooks.is_empty())
    {
        return refuse(&format!(
            "defib may repair {name}. Remove its `arm` and `arm-unproven` and reload, or list it in `moving` in the \
             Helm chart"
        ));
    }
    let client = DaemonClient::new(&config.journal_dir);
    let states: Vec<ClusterStateJson> = match build_tokio_runtime()?.block_on(client.get("status")) {
        Ok(states) => states,
        Err(DaemonClientError::NotListening(_)) => return Ok(None),
        Err(error) => return Err(report_daemon_unreachable(&error, config)),
    };
    let Some(state) = states.into_iter().find(|state| state.cluster == name) else { return Ok(None) };
    if state.mode != OperatingMode::Observe.to_string() && !state.allowed_playbooks.is_empty() {
        return refuse(&format!("the running daemon may still repair {name}; reload or restart it first"));
    }
    match &state.active_run {
        Some(active) => refuse(&format!("run {} is in progress in {name}; try again after it finishes", active.run)),
        None => Ok(Some(state)),
    }
}

fn refuse<T>(reason: &str) -> Result<T, CliExit> {
    print_error(&format!("defib: rejected: {reason}"));
    Err(CliExit::Blocked)
}

fn report_transfer_error(error: ClusterTransferError) -> CliExit {
    let exit = match error {
        ClusterTransferError::Journal(error) => return report_journal_error(&error),
        ClusterTransferError::ImportPending(_) => CliExit::Blocked,
        _ => CliExit::UsageError,
    };
    print_error_chain(&error);
    exit
}
