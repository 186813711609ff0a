//! `defib top`: a live terminal UI. It is read-only. With `defib.yaml` it queries only the daemon's socket. With only a
//! kubeconfig it runs the probes and the engine itself.
//!
//! [`daemon_data`] stores the daemon's responses, [`screen`] renders them to lines, and [`terminal`] writes the
//! changes.
//!
//! A revision is the sequence number of an event record since the daemon started.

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
use defib_presentation::report::substitute_cli_invocation;
use key_bindings::KeyAction;
use ratatui_core::terminal::Terminal;
use screen::TopScreen;
use terminal::{AnsiBackend, RawModeGuard};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;

use super::daemon_client::{DaemonClient, DaemonClientError};
use super::discovered_config::DiscoveredConfig;
use super::kubeconfig_args::KubeconfigArgs;
use super::{
    CliExit, build_tokio_runtime, defib_command_prefix, output, print_error, print_error_chain, report_usage_error,
    require_configured_cluster,
};
use crate::daemon::{InProcessMonitor, listen_for_signals};

/// Minimum interval between two requests.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// A slow daemon is polled less often, with a delay of at most this.
const MAX_POLL_DELAY: Duration = Duration::from_secs(3);
/// Short enough that displayed durations count every second. Only cells that have changed are sent.
const REDRAW_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
                  defib top\n  \
                  defib top --cluster prod\n  \
                  defib top --context prod\n  \
                  ssh -t HOST sudo defib top\n\nPress ? for help and q to quit. Without a terminal, use `defib \
                  status --watch`.\n\nExit codes: 0 normal exit, 2 usage error or no terminal, 4 terminal error")]
pub(super) struct TopArgs {
    /// Cluster to show first (default: the cluster in the worst state)
    #[arg(long, value_name = "NAME")]
    cluster: Option<String>,
    #[command(flatten)]
    pub(super) kubeconfig_args: KubeconfigArgs,
}

pub(super) fn main(args: &TopArgs, config: &Config) -> CliExit {
    if let Some(name) = args.cluster.as_deref()
        && let Err(exit) = require_configured_cluster(name, config)
    {
        return exit;
    }
    let command_prefix = defib_command_prefix(config);
    if let Err(exit) = require_terminal("`defib status --watch`", &command_prefix) {
        return exit;
    }
    let (update_tx, updates) = mpsc::channel(1);
    show_screen(TopScreen::new(command_prefix, args.cluster.clone()), poll_daemon(config, update_tx), updates)
}

/// Monitors the cluster that `kubectl` would use, without a daemon.
pub(super) fn main_with_kubeconfig(args: &TopArgs) -> CliExit {
    let result = require_terminal("`defib check`", &args.kubeconfig_args.command_prefix()).and_then(|()| {
        let discovered = DiscoveredConfig::discover(&args.kubeconfig_args, args.cluster.as_deref())?;
        let monitor = InProcessMonitor::start(&discovered.config).map_err(|error| {
            print_error_chain(&error);
            CliExit::StateUnknown
        })?;
        let screen = TopScreen::without_daemon(discovered.command_prefix.clone(), discovered.notes.clone());
        let (update_tx, updates) = mpsc::channel(1);
        Ok(show_screen(screen, poll_monitor(&monitor, &discovered, update_tx), updates))
    });
    result.unwrap_or_else(|exit| exit)
}

fn require_terminal(alternative: &str, command_prefix: &str) -> Result<(), CliExit> {
    if io::stdin().is_terminal() && output::is_ansi_terminal() {
        return Ok(());
    }
    let alternative = substitute_cli_invocation(alternative, command_prefix);
    Err(report_usage_error(&format!("top requires a terminal. Over SSH, use `ssh -t`. Otherwise, run {alternative}")))
}

/// Shows the `updates` that `poll` sends.
fn show_screen(screen: TopScreen, poll: impl Future<Output = ()>, updates: mpsc::Receiver<TopUpdate>) -> CliExit {
    let runtime = match build_tokio_runtime() {
        Ok(runtime) => runtime,
        Err(exit) => return exit,
    };
    let result = runtime.block_on(async {
        tokio::select! {
            result = run_event_loop(screen, updates) => result,
            () = poll => Ok(()),
        }
    });
    match result {
        Ok(()) => CliExit::Success,
        Err(error) => {
            print_error(&format!("defib: cannot use the terminal ({error})"));
            CliExit::StateUnknown
        }
    }
}

/// Shows the screen until a key, a signal or a hangup ends it.
async fn run_event_loop(mut screen: TopScreen, mut updates: mpsc::Receiver<TopUpdate>) -> io::Result<()> {
    // Install the handlers first: an unhandled signal would leave the terminal in raw mode.
    let mut shutdown = listen_for_signals().map_err(io::Error::other)?;
    let mut sigquit = signal(SignalKind::quit())?;
    let mut resized = signal(SignalKind::window_change())?;
    let _raw_mode = RawModeGuard::enable()?;
    let mut terminal = Terminal::new(AnsiBackend::new(output::uses_color()))?;
    let mut keys = key_bindings::spawn_key_reader();
    let mut daemon_data = TopDaemonData::default();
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
            Some(update) = updates.recv() => match update {
                Ok((states, records)) => daemon_data.apply_response(states, &records, Instant::now()),
                Err(hint) => daemon_data.set_fetch_error(hint),
            },
            _ = resized.recv() => terminal.clear()?,
            () = tokio::time::sleep(REDRAW_INTERVAL) => {}
        }
    }
    Ok(())
}

/// The current states and the records since the last update, or why there are none.
type TopUpdate = Result<(Vec<ClusterStateJson>, Vec<EventRecordJson>), String>;

async fn poll_monitor(monitor: &InProcessMonitor, discovered: &DiscoveredConfig, update_tx: mpsc::Sender<TopUpdate>) {
    let mut last_seen_revision = 0;
    loop {
        let mut states = monitor.cluster_states();
        states.iter_mut().for_each(|state| discovered.adapt_state_suggestions_to_kubeconfig(state));
        let records = monitor.records_after(last_seen_revision);
        last_seen_revision = records.last().map_or(last_seen_revision, |last| last.revision);
        if update_tx.send(Ok((states, records))).await.is_err() {
            return;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Polls the daemon for its states and new records, one request at a time.
async fn poll_daemon(config: &Config, update_tx: mpsc::Sender<TopUpdate>) {
    let client = DaemonClient::new(&config.journal_dir).without_slow_response_notice();
    let mut daemon_instance_id = String::new();
    let mut last_seen_revision = 0;
    loop {
        let started = Instant::now();
        let mut response = client.get::<Vec<ClusterStateJson>>("status").await.map(|states| (states, Vec::new()));
        if let Ok((states, records)) = &mut response {
            // Revisions start again from zero after a daemon restart.
            if let Some(first) = states.first()
                && first.daemon_instance_id != daemon_instance_id
            {
                daemon_instance_id.clone_from(&first.daemon_instance_id);
                last_seen_revision = 0;
            }
            *records = client
                .get::<Vec<EventRecordJson>>(&format!("history?after={last_seen_revision}"))
                .await
                .unwrap_or_default();
            last_seen_revision = records.last().map_or(last_seen_revision, |last| last.revision);
        }
        let elapsed = started.elapsed();
        if update_tx.send(response.map_err(|error| error_hint(&error, config))).await.is_err() {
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
