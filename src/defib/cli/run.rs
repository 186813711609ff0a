//! `defib run`: the daemon. Its journal records go to stdout, its log to stderr.

use std::os::unix::process::CommandExt;

use defib_config::Config;
use defib_engine::interface::settings::OperatingMode;
use defib_engine::playbook::Playbook;
use defib_journal::{JournalError, NewRecord};
use defib_presentation::report::journal_record_line;
use defib_system::descriptor_limit;
use defib_system::wall_clock;

use super::{CliExit, build_tokio_runtime, credentials, init_logging, print_error, print_error_chain, print_line};
use crate::daemon::{self, ClaimError, DaemonError, DaemonExit};
use crate::engine_settings_from_config;

/// Warnings, and the state of each cluster whenever it changes.
const DEFAULT_LOG_FILTER: &str = "warn,defib::state=info";

pub(super) fn main(config: Config, playbooks: Vec<Playbook>) -> CliExit {
    let observe_only_clusters = credentials::print_credential_problems(&config);
    if !observe_only_clusters.is_empty() && config.mode != OperatingMode::Observe {
        print_error(&format!(
            "defib: only observing {} until the credentials are fixed; no playbook will run there automatically",
            Vec::from_iter(observe_only_clusters).join(", ")
        ));
    }
    init_logging(DEFAULT_LOG_FILTER);
    if let Err(error) = descriptor_limit::raise_to_maximum() {
        tracing::debug!(%error, "failed to raise the open file limit");
    }
    for text in engine_settings_from_config::config_warnings(&config, &playbooks) {
        tracing::warn!("{text}");
    }
    let runtime = match build_tokio_runtime() {
        Ok(runtime) => runtime,
        Err(exit) => return exit,
    };
    let sole_cluster = match config.clusters.as_slice() {
        [cluster] => Some(cluster.name.clone()),
        _ => None,
    };
    let print_record = move |record: &NewRecord| {
        if let Some(line) = journal_record_line::render_record_line(&record.body) {
            // A reload may add other clusters.
            let show_cluster =
                sole_cluster.is_none() || !record.cluster.is_empty() && sole_cluster.as_ref() != Some(&record.cluster);
            let cluster = if show_cluster { format!("{} ", record.cluster) } else { String::new() };
            print_line(&format!("{} {cluster}{line}", wall_clock::format_utc_time_of_day(record.at_ms)));
        }
    };
    let result = runtime.block_on(daemon::run(config, playbooks, print_record));
    // Do not wait for probes that still run, or for a disk that hangs.
    runtime.shutdown_timeout(std::time::Duration::from_millis(100));
    match result {
        Ok(DaemonExit::Signal) => CliExit::Success,
        Ok(DaemonExit::JournalMustBeReopened) => reexec(),
        Err(error) => {
            print_error_chain(&error);
            match error {
                DaemonError::OpenJournal(JournalError::Locked { .. })
                | DaemonError::ClusterClaimed(ClaimError::Taken { .. }) => CliExit::Blocked,
                _ => CliExit::UsageError,
            }
        }
    }
}

/// Re-executes this binary in the same process, with the same arguments.
fn reexec() -> CliExit {
    let binary = match std::env::current_exe() {
        Ok(binary) => binary,
        Err(error) => {
            print_error_chain(&error);
            return CliExit::StateUnknown;
        }
    };
    let error = std::process::Command::new(binary).args(std::env::args_os().skip(1)).exec();
    print_error_chain(&error);
    CliExit::StateUnknown
}
