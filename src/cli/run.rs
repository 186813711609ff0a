//! `defib run`: the daemon. Its records go to stdout, its log to stderr.

use std::os::unix::process::CommandExt;

use defib_engine::playbook::Playbook;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use super::{Exit, complain, credentials, error_line, log, out, runtime};
use crate::compose;
use crate::config::{Config, OperatingMode};
use crate::daemon::{self, DaemonError, Left};
use crate::journal::{JournalError, NewRecord};
use crate::report::line;
use crate::wall_clock;

/// Warnings, and the state of each cluster whenever it changes.
const USUALLY_LOGGED: &str = "warn,defib::state=info";

pub(super) fn main(config: Config, playbooks: Vec<Playbook>) -> Exit {
    let unread = credentials::tell(&config);
    if !unread.is_empty() && config.mode != OperatingMode::Observe {
        error_line(&format!(
            "defib: {}: only observed until that is mended; nothing is started there by itself",
            Vec::from_iter(unread).join(", ")
        ));
    }
    log(USUALLY_LOGGED);
    take_all_files();
    for text in compose::warnings(&config, &playbooks) {
        tracing::warn!("{text}");
    }
    let runtime = match runtime() {
        Ok(runtime) => runtime,
        Err(exit) => return exit,
    };
    let only = match config.clusters.as_slice() {
        [one] => Some(one.name.clone()),
        _ => None,
    };
    let print = move |record: &NewRecord| {
        if let Some(line) = line::from_body(&record.body) {
            // A reload may add other clusters.
            let named = only.is_none() || !record.cluster.is_empty() && only.as_ref() != Some(&record.cluster);
            let cluster = if named { format!("{} ", record.cluster) } else { String::new() };
            out(&format!("{} {cluster}{line}", wall_clock::format_time(record.at_ms)));
        }
    };
    let ended = runtime.block_on(daemon::run(config, playbooks, print));
    // Do not wait for probes that still run, or for a disk that hangs.
    runtime.shutdown_timeout(std::time::Duration::from_millis(100));
    match ended {
        Ok(Left::Ended) => Exit::Well,
        Ok(Left::AnotherJournal) => again(),
        Err(error) => {
            complain(&error);
            match error {
                DaemonError::Journal(JournalError::Locked { .. }) => Exit::Held,
                _ => Exit::Misuse,
            }
        }
    }
}

/// Raises the limit on open files as far as the system allows: each cluster needs nine connections, and a shell's
/// default is 1,024 files.
fn take_all_files() {
    let limit = getrlimit(Resource::Nofile);
    if let Err(error) = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit }) {
        tracing::debug!(%error, "the limit on open files stays as it is");
    }
}

/// Restarts this program in the same process, with the same arguments.
fn again() -> Exit {
    let program = match std::env::current_exe() {
        Ok(program) => program,
        Err(error) => {
            complain(&error);
            return Exit::CannotTell;
        }
    };
    let error = std::process::Command::new(program).args(std::env::args_os().skip(1)).exec();
    complain(&error);
    Exit::CannotTell
}
