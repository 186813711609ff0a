//! `defib top`: a live terminal UI. It is read-only, and queries only the daemon's socket, never a cluster.
//!
//! [`daemon_data`] stores the daemon's responses, [`screen`] renders them to lines, and [`terminal`] writes the
//! changes.

mod daemon_data;
mod key_bindings;
mod node_view;
mod overview;
mod screen;
mod terminal;
mod widgets;

use std::io::{self, IsTerminal};
use std::time::{Duration, Instant};

use daemon_data::TopDaemonData;
use defib_config::Config;
use defib_presentation::api::{ClusterStateJson, EventRecordJson};
use key_bindings::KeyAction;
use ratatui_core::terminal::Terminal;
use screen::TopScreen;
use terminal::{AnsiBackend, RawModeGuard};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;

use super::daemon_client::{DaemonClient, DaemonClientError};
use super::{CliExit, build_tokio_runtime, defib_command_prefix, output, print_error, require_configured_cluster};
use crate::daemon::listen_for_signals;

/// Minimum interval between two requests.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// A slow daemon is polled less often, with a delay of at most this.
const MAX_POLL_DELAY: Duration = Duration::from_secs(3);
/// Often enough that the duration skips no second. Only cells that have changed are sent.
const REDRAW_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
                  defib top\n  \
                  defib top --cluster prod\n  \
                  ssh -t HOST sudo defib top\n\nPress ? for help and q to quit. Without a terminal, use `defib \
                  status --watch`.\n\nExit codes: 0 normal exit, 2 usage error or no terminal, 4 terminal error")]
pub(super) struct TopArgs {
    /// Cluster to show first (default: the cluster in the worst state)
    #[arg(long, value_name = "NAME")]
    cluster: Option<String>,
}

pub(super) fn main(args: &TopArgs, config: &Config) -> CliExit {
    if let Some(name) = args.cluster.as_deref()
        && let Err(exit) = require_configured_cluster(name, config)
    {
        return exit;
    }
    let command_prefix = defib_command_prefix(config);
    if !io::stdin().is_terminal() || !output::is_ansi_terminal() {
        print_error(&format!(
            "defib: top requires a terminal. Over SSH, use `ssh -t`. Otherwise, run `{command_prefix} status --watch`"
        ));
        return CliExit::UsageError;
    }
    let runtime = match build_tokio_runtime() {
        Ok(runtime) => runtime,
        Err(exit) => return exit,
    };
    match runtime.block_on(run_event_loop(TopScreen::new(command_prefix, args.cluster.clone()), config)) {
        Ok(()) => CliExit::Success,
        Err(error) => {
            print_error(&format!("defib: cannot use the terminal ({error})"));
            CliExit::StateUnknown
        }
    }
}

/// Shows the screen until a key, a signal or a hangup ends it.
async fn run_event_loop(mut screen: TopScreen, config: &Config) -> io::Result<()> {
    // Install the handlers first: an unhandled signal would leave the terminal in raw mode.
    let mut shutdown = listen_for_signals().map_err(io::Error::other)?;
    let mut sigquit = signal(SignalKind::quit())?;
    let mut resized = signal(SignalKind::window_change())?;
    let _raw_mode = RawModeGuard::enable()?;
    let mut terminal = Terminal::new(AnsiBackend::new(output::uses_color()))?;
    let mut keys = key_bindings::spawn_key_reader();
    let mut daemon_data = TopDaemonData::default();
    let (response_tx, mut responses) = mpsc::channel(1);
    tokio::spawn(poll_daemon(DaemonClient::new(&config.journal_dir).without_slow_response_notice(), response_tx));
    // After a hangup, stdin is no longer a terminal. The key reader does not report that.
    while io::stdin().is_terminal() {
        terminal.draw(|frame| screen.draw(&daemon_data, Instant::now(), frame.buffer_mut()))?;
        tokio::select! {
            _ = shutdown.recv() => return Ok(()),
            _ = sigquit.recv() => return Ok(()),
            key = keys.recv() => match key {
                None | Some(KeyAction::Quit) => return Ok(()),
                Some(KeyAction::Suspend) => terminal::suspend_to_shell().and_then(|()| terminal.clear())?,
                Some(KeyAction::Redraw) => terminal.clear()?,
                Some(key) => screen.handle_key(key, &daemon_data),
            },
            Some(response) = responses.recv() => match response {
                Ok((states, records)) => daemon_data.apply_response(states, &records, Instant::now()),
                Err(error) => daemon_data.set_fetch_error(error_hint(&error, config)),
            },
            _ = resized.recv() => terminal.clear()?,
            () = tokio::time::sleep(REDRAW_INTERVAL) => {}
        }
    }
    Ok(())
}

/// The daemon's states, and its records since the last answer.
type DaemonUpdate = Result<(Vec<ClusterStateJson>, Vec<EventRecordJson>), DaemonClientError>;

/// Polls the daemon for its states and new records, one request at a time.
async fn poll_daemon(client: DaemonClient, response_tx: mpsc::Sender<DaemonUpdate>) {
    let mut process = String::new();
    let mut last_seen_revision = 0;
    loop {
        let started = Instant::now();
        let mut response = client.get::<Vec<ClusterStateJson>>("status").await.map(|states| (states, Vec::new()));
        if let Ok((states, records)) = &mut response {
            // A new process counts its records from the start.
            if let Some(first) = states.first()
                && first.daemon_instance_id != process
            {
                process.clone_from(&first.daemon_instance_id);
                last_seen_revision = 0;
            }
            *records = client
                .get::<Vec<EventRecordJson>>(&format!("history?after={last_seen_revision}"))
                .await
                .unwrap_or_default();
            last_seen_revision = records.last().map_or(last_seen_revision, |last| last.revision);
        }
        let elapsed = started.elapsed();
        if response_tx.send(response).await.is_err() {
            return;
        }
        tokio::time::sleep(POLL_INTERVAL.saturating_sub(elapsed).max(elapsed * 2).min(MAX_POLL_DELAY)).await;
    }
}

/// Explains a failed request and suggests what to do.
fn error_hint(error: &DaemonClientError, config: &Config) -> String {
    match error {
        DaemonClientError::NotListening(_) if super::has_simulation_journal(config) => {
            "The rehearsal has ended. Run `defib history` to see its events.".to_owned()
        }
        DaemonClientError::NotListening(_) if defib_journal::writer_pid(&config.journal_dir).is_none() => {
            "defib is not running, so no cluster is monitored. Start defib with `defib run`, or run `defib check` \
             for a one-time check."
                .to_owned()
        }
        error => format!("Cannot query the daemon ({error}). Run `defib check`, which does not need the daemon."),
    }
}

#[cfg(test)]
mod tests;
