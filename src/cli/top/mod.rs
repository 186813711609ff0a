//! `defib top`: the live screen in a terminal. It asks the daemon over its socket, never a cluster, and changes
//! nothing.
//!
//! [`watch`] keeps what the daemon said, [`screen`] makes lines of it, and [`terminal`] sends those that have changed.

mod draw;
mod keys;
mod nodes;
mod now;
mod screen;
mod terminal;
mod watch;

use std::io::{self, IsTerminal};
use std::time::{Duration, Instant};

use ratatui_core::terminal::Terminal;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;

use super::call::{CallError, Caller};
use super::{Exit, again, error_line, known, runtime, said};
use crate::api::{ClusterStateJson, EventRecordJson};
use crate::config::Config;
use crate::daemon::signalled;
use keys::Key;
use screen::Screen;
use terminal::{Ansi, Taken};
use watch::Watch;

/// The shortest time between two questions.
const ASKED_EVERY: Duration = Duration::from_secs(1);
/// A daemon that needs long for an answer gets a longer rest, up to this.
const REST_MAX: Duration = Duration::from_secs(3);
/// Often enough that the duration skips no second. Only cells that have changed are sent.
const DRAWN_EVERY: Duration = Duration::from_millis(250);

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    defib top\n  \
    defib top --cluster prod\n  \
    ssh -t HOST sudo defib top\n\n\
    Press ? for the keys, and q to leave. Without a terminal: defib status --watch\n\n\
    Exit codes: 0 you left it, 2 misuse or no terminal, 4 the terminal failed")]
pub(super) struct Typed {
    /// Begin with this cluster; else the screen follows the one that is worst off
    #[arg(long, value_name = "NAME")]
    cluster: Option<String>,
}

pub(super) fn main(typed: &Typed, config: &Config) -> Exit {
    if let Some(Err(exit)) = typed.cluster.as_deref().map(|name| known(name, config)) {
        return exit;
    }
    let defib = again(config);
    if !io::stdin().is_terminal() || !said::moves_cursor() {
        error_line(&format!("defib: top needs a terminal (over SSH: ssh -t). Without one: {defib} status --watch"));
        return Exit::Misuse;
    }
    let runtime = match runtime() {
        Ok(runtime) => runtime,
        Err(exit) => return exit,
    };
    match runtime.block_on(show(Screen::new(defib, typed.cluster.clone()), config)) {
        Ok(()) => Exit::Well,
        Err(error) => {
            error_line(&format!("defib: the terminal cannot be used: {error}"));
            Exit::CannotTell
        }
    }
}

/// Shows the screen until a key or a signal ends it.
async fn show(mut screen: Screen, config: &Config) -> io::Result<()> {
    // The handlers come first: a signal without one would leave the terminal as it is.
    let mut ends = signalled().map_err(io::Error::other)?;
    let (mut quits, mut resized) = (signal(SignalKind::quit())?, signal(SignalKind::window_change())?);
    let taken = Taken::take()?;
    let mut terminal = Terminal::new(Ansi::new(said::paints()))?;
    let (mut keys, mut watch) = (keys::pressed(), Watch::default());
    let (tell, mut answers) = mpsc::channel(1);
    tokio::spawn(ask(Caller::new(&config.journal_dir).silent(), tell));
    loop {
        terminal.draw(|frame| screen.draw(&watch, Instant::now(), frame.buffer_mut()))?;
        tokio::select! {
            _ = ends.recv() => return Ok(()),
            _ = quits.recv() => return Ok(()),
            key = keys.recv() => match key {
                None | Some(Key::Quit) => return Ok(()),
                Some(Key::Suspend) => taken.suspend().and_then(|()| terminal.clear())?,
                Some(Key::Redraw) => terminal.clear()?,
                Some(key) => screen.press(key, &watch),
            },
            Some(answer) = answers.recv() => match answer {
                Ok((states, records)) => watch.heard(states, &records, Instant::now()),
                Err(error) => watch.failed(unanswered(&error, config)),
            },
            _ = resized.recv() => terminal.clear()?,
            () = tokio::time::sleep(DRAWN_EVERY) => {}
        }
    }
}

/// The daemon's states, and its records since the last answer.
type Heard = Result<(Vec<ClusterStateJson>, Vec<EventRecordJson>), CallError>;

/// Asks the daemon for its states and its new records, one question at a time.
async fn ask(caller: Caller, tell: mpsc::Sender<Heard>) {
    let (mut process, mut after) = (String::new(), 0);
    loop {
        let began = Instant::now();
        let mut answer = caller.get::<Vec<ClusterStateJson>>("status").await.map(|states| (states, Vec::new()));
        if let Ok((states, records)) = &mut answer {
            // A new process counts its records from the start.
            if let Some(first) = states.first().filter(|first| first.process != process) {
                (process, after) = (first.process.clone(), 0);
            }
            *records = caller.get::<Vec<EventRecordJson>>(&format!("history?after={after}")).await.unwrap_or_default();
            after = records.last().map_or(after, |last| last.revision);
        }
        let took = began.elapsed();
        if tell.send(answer).await.is_err() {
            return;
        }
        tokio::time::sleep(ASKED_EVERY.saturating_sub(took).max(took * 2).min(REST_MAX)).await;
    }
}

/// Why there is no answer, and what to do.
fn unanswered(error: &CallError, config: &Config) -> String {
    match error {
        CallError::Absent(_) if super::is_model(config) => {
            "The rehearsal is over. `defib history` shows it.".to_owned()
        }
        CallError::Absent(_) if crate::journal::writer_pid(&config.journal_dir).is_none() => {
            "defib does not run, so nothing is watched. Start it: `defib run`. Or look once: `defib check`.".to_owned()
        }
        error => format!("No answer: {error}. To look without the daemon: `defib check`."),
    }
}

#[cfg(test)]
mod tests;
