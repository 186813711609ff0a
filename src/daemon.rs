//! `defib run`: composes the observer, the engine, the journal, the executor and the listener, and nothing else.
//!
//! The loop never waits for the disk, for a target or for the terminal: every port hands its work to another thread.
//! One thread talks to the clusters and decodes their answers. Before each turn, the loop takes all events that have
//! arrived.
//!
//! SIGTERM, SIGINT, SIGUSR1 and SIGUSR2 end the daemon within 2 s. If Talos would leave an action half done without us,
//! the daemon waits for Talos's answer first (`leaving`). An action whose end is not known is written as *unknown*, and
//! counts against its limits. SIGHUP reloads the configuration (`reload`).
//!
//! Without a usable journal, defib only observes, and says so everywhere. When the journal can be used again, defib
//! exits, so that its next start reads what the journal remembers. If another defib has the journal open, defib does
//! not start. `defib recover` without a daemon runs the same loop ([`once`]) for as long as its run takes, without the
//! listener.

#[cfg(test)]
mod agreement_tests;
mod backup;
mod binding;
mod kept;
mod logs;
mod own;
mod ports;
mod program;
mod real;
pub mod rehearsal;
mod reload;
pub mod replay;
mod serve;
mod settled;
mod shutdown;
mod systemd;
mod thread;
mod uptime;

use std::collections::VecDeque;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use defib_engine::event::{EngineEvent, StepPermit};
use defib_engine::observation::{ClusterId, ProbeKind, ProbeTarget};
use defib_engine::playbook::Playbook;
use defib_engine::route::ApiRoute;
use defib_engine::time::{ClockReading, MonotonicTime};
use thiserror::Error;
use tokio::sync::mpsc;

use crate::api_fallback::ApiFallbacks;
use crate::clock::Clock;
use crate::compose;
use crate::config::Config;
use crate::driver::Driver;
use crate::hub::StatusHub;
use crate::journal::body::{StartBody, TextBody};
use crate::journal::{JournalError, NewRecord, RecordBody, WriteBatch};
use crate::logs::LogDirectory;
use crate::metrics;
use crate::sanitize::format_error_chain;
use crate::web::{self, WebListener};
pub use binding::as_the_daemon_sees;
use kept::Kept;
use ports::{Live, story};
use program::{Parts, Program};
use real::Real;
use reload::{Loaded, Running, Telling};
use settled::{cluster_words, settled, started};
pub use shutdown::{Ends, signalled};
use shutdown::{HANGUP, Terminal, last_answers, leave, next_word};
use systemd::Systemd;

/// Observations and outcomes that wait for the loop. If the queue is full, the observers wait.
const EVENTS_MAX: usize = 1024;
/// Answers of the journal that wait for the loop. The queue is longer than the journal's own, so an answer always has
/// room.
const ANSWERS_MAX: usize = 1024;
/// The most events in one turn.
const TURN_MAX: usize = 256;
/// Without writes, the journal is checked this often, to see whether it is still there.
const ASK_JOURNAL_EVERY: Duration = Duration::from_secs(2);

/// Why the daemon does not run.
#[derive(Debug, Error)]
pub enum DaemonError {
    /// The journal cannot be opened.
    #[error(transparent)]
    Journal(#[from] JournalError),
    /// The listener's address is in use, or does not belong to this host.
    #[error("cannot listen on {address}")]
    Listen {
        /// The address.
        address: std::net::SocketAddr,
        /// The system's error.
        source: std::io::Error,
    },
    /// The journal belongs to a rehearsal. Its reservations and times are not those of a real cluster.
    #[error("the journal in {} is a rehearsal's; name another folder", .0.display())]
    Model(PathBuf),
    /// Another recorder for metrics is installed already.
    #[error("cannot install the metrics recorder")]
    Metrics(#[from] metrics_exporter_prometheus::BuildError),
    /// The API fallbacks got no thread.
    #[error("cannot start the lifelines")]
    Lifelines(#[source] std::io::Error),
    /// The thread that serves requests did not start.
    #[error("cannot start the thread that answers")]
    Serve(#[source] std::io::Error),
    /// The thread that talks to the clusters did not start.
    #[error("cannot start the thread that asks the clusters")]
    Ask(#[source] std::io::Error),
    /// The dashboard's token cannot be made.
    #[error("cannot make the dashboard's token")]
    Token(#[source] std::io::Error),
    /// The handlers for signals cannot be installed.
    #[error("cannot hear signals")]
    Signals(#[source] std::io::Error),
    /// `defib recover` needs the socket for its one command.
    #[error("cannot make the socket {}", path.display())]
    Socket {
        /// The socket's path.
        path: PathBuf,
        /// The system's error.
        source: std::io::Error,
    },
    /// The thread that sends messages did not start.
    #[error("cannot start the thread that notifies people")]
    Notify(#[source] std::io::Error),
    /// The thread that receives the machines' logs did not start.
    #[error("cannot start the thread that receives logs")]
    Logs(#[source] std::io::Error),
    /// The thread that prints the story did not start.
    #[error("cannot start the thread that prints the story")]
    Story(#[source] std::io::Error),
}

/// Why a daemon ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Left {
    /// A signal ended it.
    Ended,
    /// Its journal can be used again, or was removed or replaced. Only a new start reads the journal's contents, and
    /// without them defib may not act.
    AnotherJournal,
}

/// Runs until a signal ends it. `print` shows a line of the story. It may block, because it has its own thread.
///
/// # Errors
/// [`DaemonError`], before any cluster was probed.
pub async fn run(
    config: Config,
    playbooks: Vec<Playbook>,
    print: impl FnMut(&NewRecord) + Send + 'static,
) -> Result<Left, DaemonError> {
    let clock = Clock::start();
    let ends = signalled()?;
    let mut kept = Kept::open(&config, clock)?;
    let recorder = metrics::install_recorder()?;
    // This comes first: after a crash, clients that reconnect use the same route as before.
    let routes = &kept.binding.saved(clock.now()).routes;
    let lifelines = ApiFallbacks::start(&config.clusters, routes).map_err(DaemonError::Lifelines)?;
    let listener =
        web::bind(config.listen).await.map_err(|source| DaemonError::Listen { address: config.listen, source })?;
    let mut listening = WebListener::new(listener, recorder, &config.host_names).map_err(DaemonError::Token)?;
    listening.metrics_listen.clone_from(&config.metrics_listen);
    round(config, playbooks, print, kept, (lifelines, Some(listening)), ends).await
}

/// Runs for one cluster, without the listener, until `ends` says so: `defib recover` uses this if no daemon runs. The
/// caller sends its command over the journal's socket, as to a daemon.
///
/// # Errors
/// [`DaemonError`], before any cluster was probed. Here, an unusable journal is an error, too.
pub async fn once(
    mut config: Config,
    cluster: &str,
    playbooks: Vec<Playbook>,
    print: impl FnMut(&NewRecord) + Send + 'static,
    ends: Ends,
) -> Result<(), DaemonError> {
    let clock = Clock::start();
    let kept = Kept::open(&config, clock)?;
    if let Err(error) = &kept.journal {
        return Err(error.clone().into());
    }
    // Only now: for the journal, the other clusters are still there.
    config.clusters.retain(|one| one.name == cluster);
    round(config, playbooks, print, kept, (ApiFallbacks::default(), None), ends).await.map(drop)
}

/// Starts everything around the loop, and runs the loop.
async fn round(
    config: Config,
    playbooks: Vec<Playbook>,
    print: impl FnMut(&NewRecord) + Send + 'static,
    kept: Kept,
    (lifelines, listening): (ApiFallbacks, Option<WebListener>),
    mut ends: Ends,
) -> Result<Left, DaemonError> {
    let Kept { clock, journal, mut binding, watched, heirs, interrupted, unended, damaged, lived_until_ms } = kept;
    let without_journal = journal.as_ref().err().map(|error| format_error_chain(error));
    if let Some(why) = &without_journal {
        tracing::error!("observing only, nothing will be started: {why}");
    }
    let settings = compose::settings(&config, playbooks.clone());
    let lasts = listening.is_some();
    let returned = own::journal_returns(without_journal.as_ref().map(|_| config.journal_dir.clone()), clock);
    let started = StartBody {
        clusters: config.clusters.iter().map(cluster_words).collect(),
        journal: Some(config.journal_dir.display().to_string()),
        listen: Some(config.listen.to_string()),
        unproven: settings
            .playbooks
            .iter()
            .filter(|one| !one.proof.is_sufficient())
            .map(|one| one.name.clone())
            .collect(),
        last_heartbeat_ms: lived_until_ms,
        interrupted,
        unfinished_runs: unended,
        damaged,
        without_journal: without_journal.clone(),
        ..started(&settings)
    };
    let (events, mut incoming) = mpsc::channel(EVENTS_MAX);
    let journal = journal.map(Arc::new).map_err(|error| format_error_chain(&error));
    let kept = journal.as_ref().map(Arc::downgrade).unwrap_or_default();
    let saved = binding.saved(clock.now()).clone();
    let parts = Parts {
        clock,
        settings: &settings,
        settled: settled(&config, &settings, without_journal.clone()),
        binding,
        journal,
        folder: &config.journal_dir,
        listening,
        story: story(print)?,
        started,
    };
    let outside = |hub: &Arc<StatusHub>| {
        let snapshots = (lasts && without_journal.is_none()).then(|| Arc::clone(hub));
        Real::start(&config, lifelines, events, clock, snapshots)
    };
    let Program { hub, mut questions, mut answered, mut driver, begins, _served } = Program::new(parts, outside)?;
    driver.ports.append(watched);
    logs::move_folders(&LogDirectory::in_journal_dir(&config.journal_dir), &heirs);
    if without_journal.is_none() {
        tokio::spawn(own::live(config.journal_dir.clone()));
    }
    driver.ports.systemd = if lasts { Systemd::listening() } else { Systemd::default() };
    let taken = Arc::clone(&driver.ports.taken);
    let awaited = driver.ports.outside.awaited().clone();
    let telling = Telling::new(&hub, kept, lasts);
    let loaded = Loaded { config, playbooks };
    let receives = lasts && without_journal.is_none();
    let mut running = Running::start(loaded, (saved, begins), without_journal, telling)?;
    let _logs = receives.then(|| logs::start(running.current(), &hub)).transpose()?;
    let (fresh, mut loads) = mpsc::channel(1);
    if let Some(asked) = lasts.then(|| hub.take_reload_receiver()).flatten() {
        tokio::spawn(reload::read(asked, running.current(), fresh));
    }
    let terminal = Terminal::ours();

    let mut pending: VecDeque<EngineEvent> = VecDeque::new();
    let mut asked = clock.tick();
    tokio::pin!(returned);
    let (why, left) = loop {
        let wake = turn(&mut driver, pending.drain(..), clock.now());
        if clock.tick().since(asked) >= ASK_JOURNAL_EVERY {
            // The batch is usually empty, and writes nothing. It fails if the journal was removed or replaced.
            asked = clock.tick();
            let watched = driver.ports.binding.unwritten();
            driver.ports.append(WriteBatch { watched, ..WriteBatch::default() });
        }
        let wake = clock.to_instant(wake.unwrap_or_else(|| clock.tick()).max(clock.tick()));
        tokio::select! {
            biased;
            why = next_word(&mut ends) => {
                if !lasts || why != HANGUP || terminal.is_gone() {
                    break (why, Left::Ended);
                }
                let hub = Arc::clone(&hub);
                tokio::spawn(async move { hub.reload(why.to_owned()).await });
            }
            () = &mut returned => break ("its journal, which can be used again", Left::AnotherJournal),
            () = taken.notified(), if lasts => break ("its journal, which was taken from under it", Left::AnotherJournal),
            Some(fresh) = loads.recv() => running.take(fresh, &mut driver, clock),
            Some(answer) = answered.recv() => pending.push_back(answer),
            Some(question) = questions.recv() => pending.push_back(driver.ports.asked(question)),
            Some(event) = incoming.recv() => pending.push_back(event),
            () = tokio::time::sleep_until(wake.into()) => {}
        }
        while pending.len() < TURN_MAX {
            let Ok(event) = answered.try_recv().or_else(|_| incoming.try_recv()) else { break };
            pending.push_back(event);
        }
        for event in &mut pending {
            metrics::record_event(event);
            driver.identify(event, || running.settings(), clock.now());
        }
    };
    if left == Left::Ended {
        driver.ports.systemd.ending();
    }
    let say = |text: String| driver.ports.life(RecordBody::ShuttingDown(TextBody { text }), clock);
    let farewell = last_answers(&awaited, &mut incoming, &mut ends, say).await;
    driver.ports.end(why, farewell, clock);
    drop(running);
    leave(driver);
    Ok(left)
}

/// Runs one turn, and shows readers that the loop works.
fn turn<O: Outside>(
    driver: &mut Driver<Live<O>>,
    events: impl IntoIterator<Item = EngineEvent>,
    now: ClockReading,
) -> Option<MonotonicTime> {
    let wake = driver.turn(events, now);
    let Live { hub, systemd, .. } = &mut driver.ports;
    hub.record_iteration();
    systemd.turned(now.mono, || hub.all_states_known(), || hub.worst_state_line());
    driver.ports.states(now);
    driver.ports.layers(now);
    driver.ports.count_days(now);
    metrics::record_heartbeat(now.wall.0);
    wake
}

/// What the ports reach outside this program: the real world, or a modelled one.
trait Outside {
    /// Probes a target at once.
    fn ask(&mut self, target: ProbeTarget, kind: ProbeKind);
    /// Starts a step. `host_name`: the one that its node's machine showed at first.
    fn start(&mut self, step: StepPermit, host_name: Option<&str>);
    /// Sends clients of the cluster's API servers this way.
    fn lead(&mut self, cluster: &ClusterId, route: ApiRoute);
}
