//! Loads another configuration into a running daemon. It is read and checked beside the loop, then accepted or refused
//! as a whole.
//!
//! The engine keeps everything that it knows (`FleetEngine::reconfigure`). The journal, the socket and the dashboard
//! stay. So do the probes and the API fallback of every cluster that has not changed, and every receiver that has not
//! changed. Left out: settings that need a restart (`config::changes`).

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};

use defib_engine::command::CommandReply;
use defib_engine::fleet::FleetSettings;
use defib_engine::observation::ClusterId;
use defib_engine::playbook::Playbook;
use defib_engine::saved::SavedState;
use defib_engine::time::ClockReading;
use tokio::sync::{mpsc, oneshot, watch};

use super::logs::move_folders;
use super::ports::Live;
use super::real::Real;
use super::thread::Thread;
use super::{DaemonError, settled};
use crate::clock::Clock;
use crate::config::changes::{check_reloadable, list_changes};
use crate::config::{ClusterConfig, Config, ReceiverConfig};
use crate::driver::Driver;
use crate::hub::{ReloadRequest, StatusHub};
use crate::journal::{Journal, RecordBody, body};
use crate::logs::LogDirectory;
use crate::yaml::YamlErrors;
use crate::{compose, faults, file, metrics, metrics_auth, notify, playbook};

/// A configuration with its playbooks.
#[derive(Clone)]
pub(super) struct Loaded {
    pub(super) config: Config,
    pub(super) playbooks: Vec<Playbook>,
}

/// The result of a request to reload: the configuration with its changes, or everything that is wrong with it.
pub(super) struct Fresh {
    read: Result<(Loaded, Vec<String>), Vec<String>>,
    by: String,
    answer: oneshot::Sender<CommandReply>,
}

/// Reads the configuration for each request. A disk that hangs blocks nothing else.
pub(super) async fn read(
    mut asked: mpsc::Receiver<ReloadRequest>,
    current: watch::Receiver<Arc<Loaded>>,
    fresh: mpsc::Sender<Fresh>,
) {
    while let Some(ReloadRequest { by, reply_tx: answer }) = asked.recv().await {
        let old = Arc::clone(&current.borrow());
        let read = tokio::task::spawn_blocking(move || judged(&old)).await;
        let read = read.unwrap_or_else(|error| Err(vec![format!("it could not be read: {error}")]));
        if fresh.send(Fresh { read, by, answer }).await.is_err() {
            return;
        }
    }
}

/// The file as it is now, with its changes, or everything that is wrong.
fn judged(old: &Loaded) -> Result<(Loaded, Vec<String>), Vec<String>> {
    let file = &old.config.file;
    // Without this check, systemd's copy would be read, and the next start would find no file.
    if matches!(file.try_exists(), Ok(false)) {
        return Err(vec![format!("{}: there is no such file. Put it back before you restart defib", file.display())]);
    }
    if file::uses_startup_copy(file) {
        return Err(vec![format!(
            "{}: defib's user may not read it, and has only the copy that systemd made at the start. Run `systemctl restart defib`",
            file.display()
        )]);
    }
    let wrong = |problems: YamlErrors| problems.0.iter().map(ToString::to_string).collect::<Vec<_>>();
    let read = compose::read(&old.config.file, |folder| playbook::load_playbooks(playbook::BUILTIN_PLAYBOOKS, folder));
    let (config, playbooks) = read.map_err(wrong)?;
    check_reloadable(&old.config, &config).map_err(wrong)?;
    // A file that is already unusable today is no reason to refuse: a restart would run without it, too.
    let known = faults::of(&old.config);
    let is_new = |fault: &faults::Fault| !fault.is_warning && !known.iter().any(|one| one.is(fault));
    let worse: Vec<String> = faults::of(&config).iter().filter(|one| is_new(one)).map(ToString::to_string).collect();
    if !worse.is_empty() {
        return Err(worse);
    }
    let mut told = list_changes(&old.config, &config);
    let text = |all: &[Playbook], name: &str| all.iter().find(|one| one.name == name).map(|one| one.source.clone());
    let names: BTreeSet<&str> = old.playbooks.iter().chain(&playbooks).map(|one| one.name.as_str()).collect();
    told.extend(names.into_iter().filter_map(|name| match (text(&old.playbooks, name), text(&playbooks, name)) {
        (was, is) if was == is => None,
        (None, _) => Some(format!("playbook {name}: new")),
        (_, None) => Some(format!("playbook {name}: removed")),
        _ => Some(format!("playbook {name}: changed")),
    }));
    compose::warnings(&config, &playbooks).iter().for_each(|text| tracing::warn!("{text}"));
    Ok((Loaded { config, playbooks }, told))
}

/// The current configuration, and the state at the start.
pub(super) struct Running {
    current: watch::Sender<Arc<Loaded>>,
    /// What an earlier process left, and the time of the start.
    began: (SavedState, ClockReading),
    without_journal: Option<String>,
    telling: Telling,
}

impl Running {
    /// Starts with this configuration, and starts the thread that sends messages.
    pub(super) fn start(
        loaded: Loaded,
        began: (SavedState, ClockReading),
        without_journal: Option<String>,
        mut telling: Telling,
    ) -> Result<Running, DaemonError> {
        if loaded.config.full_metrics {
            metrics::enable_full_metrics();
        }
        if let Some(listen) = loaded.config.metrics_listen.clone().filter(|_| telling.lasts) {
            tokio::spawn(metrics_auth::monitor_metrics_auth(listen));
        }
        telling.prepare(&loaded.config).map_err(DaemonError::Notify)?;
        telling.receivers.send_replace(loaded.config.receivers.clone());
        Ok(Running { current: watch::Sender::new(Arc::new(loaded)), began, without_journal, telling })
    }

    /// The current configuration, and every later one.
    pub(super) fn current(&self) -> watch::Receiver<Arc<Loaded>> {
        self.current.subscribe()
    }

    /// The engine's settings of the current configuration.
    pub(super) fn settings(&self) -> FleetSettings {
        let loaded = self.current.borrow();
        compose::settings(&loaded.config, loaded.playbooks.clone())
    }

    /// Accepts or refuses a configuration. The answer is sent after the decision is in the journal.
    pub(super) fn take(&mut self, fresh: Fresh, driver: &mut Driver<Live<Real>>, clock: Clock) {
        let Fresh { read, by, answer } = fresh;
        let file = self.current.borrow().config.file.display().to_string();
        let taken = read.and_then(|(loaded, changes)| {
            if changes.is_empty() { Ok(changes) } else { self.swap(loaded, driver, clock).map(|()| changes) }
        });
        let loaded = Arc::clone(&self.current.borrow());
        let row = |changes: Vec<String>, refused| {
            let config = &loaded.config;
            let watched = config.clusters.iter().map(|cluster| cluster.name.clone()).collect();
            RecordBody::Reload(body::ReloadBody {
                requested_by: by,
                file: file.clone(),
                changes,
                refused,
                mode: config.mode.to_string(),
                watched,
            })
        };
        match taken {
            Ok(changes) if changes.is_empty() => {
                drop(
                    answer
                        .send(CommandReply::NothingToDo(format!("nothing has changed in {file} since it was loaded"))),
                );
            }
            Ok(changes) => {
                let text = format!("{file} is loaded:\n  {}", changes.join("\n  "));
                driver.ports.life_then(row(changes, false), clock, move |written| {
                    let note = written.err().map(|why| format!("\nThe journal has no record of this: {why}"));
                    drop(answer.send(CommandReply::Done(text + &note.unwrap_or_default())));
                });
            }
            Err(wrong) => {
                // The lines with carets are only for the answer, not for the journal.
                let lines = wrong.iter().map(|one| one.lines().next().unwrap_or_default().to_owned());
                let text = format!("nothing has changed\n{}", wrong.join("\n"));
                driver.ports.life_then(row(lines.collect(), true), clock, move |_| {
                    drop(answer.send(CommandReply::Refused(text)))
                });
            }
        }
    }

    /// Applies a configuration, or returns why it cannot be applied now.
    fn swap(&mut self, loaded: Loaded, driver: &mut Driver<Live<Real>>, clock: Clock) -> Result<(), Vec<String>> {
        let (old, Loaded { config, playbooks }) = (Arc::clone(&self.current.borrow()), &loaded);
        let old = &old.config;
        let settings = compose::settings(config, playbooks.clone());
        let stays =
            |was: &&ClusterConfig| config.clusters.iter().any(|is| is.name == was.name && is.has_same_addresses(was));
        let moved: BTreeSet<ClusterId> =
            old.clusters.iter().filter(|was| !stays(was)).map(|was| was.name.clone()).collect();
        // A run needs its cluster: defib must see the result.
        let busy = moved.iter().filter_map(|id| Some((id, driver.status(id)?.run.as_ref()?)));
        let busy = busy.map(|(id, run)| {
            let (run, playbook, node) = (&run.id, &run.playbook, &run.node);
            format!("run {run} ({playbook} on {node}) is under way, so the nodes and addresses of {id} cannot change now; reload when it has ended")
        });
        let busy: Vec<String> = busy.collect();
        if !busy.is_empty() {
            return Err(busy);
        }

        // Everything that can fail comes first.
        let failed = |error: std::io::Error| vec![format!("the system gives no thread: {error}")];
        let lifelines =
            driver.ports.outside.lifelines.reconfigured(&config.clusters, &self.began.0.routes).map_err(failed)?;
        self.telling.prepare(config).map_err(failed)?;

        let now = clock.now();
        driver.ports.settle(settled(config, &settings, self.without_journal.clone()));
        driver.ports.outside.lifelines = lifelines;
        driver.ports.outside.look_at(config);
        let heirs = driver.reload(config, &settings, &moved, now);
        // Otherwise the thread that receives logs moves them.
        if config.logs.is_none() && heirs.has_renames() {
            let folder = LogDirectory::in_journal_dir(&config.journal_dir);
            tokio::task::spawn_blocking(move || move_folders(&folder, &heirs));
        }
        self.telling.receivers.send_replace(config.receivers.clone());
        self.current.send_replace(Arc::new(loaded));
        Ok(())
    }
}

/// Sends messages to people, on its own thread.
pub(super) struct Telling {
    hub: Arc<StatusHub>,
    journal: Weak<Journal>,
    /// False in a short-lived process: it sends no messages.
    lasts: bool,
    thread: Option<Thread>,
    /// The thread follows each change.
    receivers: watch::Sender<Vec<ReceiverConfig>>,
}

impl Telling {
    pub(super) fn new(hub: &Arc<StatusHub>, journal: Weak<Journal>, lasts: bool) -> Telling {
        Telling { hub: Arc::clone(hub), journal, lasts, thread: None, receivers: watch::Sender::default() }
    }

    /// Starts the thread if this configuration is the first that needs it. The thread has no receivers yet.
    fn prepare(&mut self, config: &Config) -> std::io::Result<()> {
        if self.lasts && self.thread.is_none() && !config.receivers.is_empty() {
            let (hub, journal) = (Arc::clone(&self.hub), self.journal.clone());
            let tells = notify::run(self.receivers.subscribe(), hub, journal, config.journal_dir.clone());
            self.thread = Some(Thread::start("notify", tells)?);
        }
        Ok(())
    }
}
