//! Reloads the configuration of a running daemon. It is read and validated off the main loop, then applied or rejected
//! as a whole.
//!
//! The engine keeps its state (`FleetEngine::reconfigure`). The journal, the socket and the dashboard stay up, as do
//! the probes and API fallback of unchanged clusters, and unchanged notification receivers. Does not apply settings
//! that need a restart (`defib_config::config_diff`).

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};

use defib_config::config_diff::{check_reloadable, describe_config_changes};
use defib_config::{ClusterConfig, Config, NotificationReceiverConfig, playbook};
use defib_engine::fleet::FleetSettings;
use defib_engine::interface::command::CommandReply;
use defib_engine::interface::saved_state::SavedState;
use defib_engine::observation::ClusterId;
use defib_engine::playbook::Playbook;
use defib_formats::yaml::YamlErrors;
use defib_journal::cluster_transfer::{self, ClusterTransferError};
use defib_journal::{Journal, RecordBody, record_body};
use defib_node_logs::ReceivedLogsRoot;
use defib_presentation::status_hub::{ReloadRequest, StatusHub};
use defib_presentation::{metrics, notify};
use defib_system::clock::Clock;
use defib_system::input_file;
use defib_transport::metrics_auth;
use tokio::sync::{mpsc, oneshot, watch};

use super::DaemonError;
use super::engine_io::DaemonEngineIo;
use super::hub_settings::status_hub_settings;
use super::log_receiver::move_renamed_log_dirs;
use super::real_backend::RealClusterBackend;
use super::runtime_thread::RuntimeThread;
use crate::engine_driver::EngineDriver;
use crate::{config_file_checks, engine_settings_from_config};

/// A configuration with its playbooks.
#[derive(Clone)]
pub(super) struct ConfigWithPlaybooks {
    pub(super) config: Config,
    pub(super) playbooks: Vec<Playbook>,
}

/// The result of reading the configuration for a reload request: the configuration and its changes, or all errors.
pub(super) struct ReloadAttempt {
    result: Result<(ConfigWithPlaybooks, Vec<String>), Vec<String>>,
    requested_by: String,
    reply_tx: oneshot::Sender<CommandReply>,
}

/// Reads the configuration for each request, on a blocking thread so that a hanging disk stalls nothing else.
pub(super) async fn serve_reload_requests(
    mut requests: mpsc::Receiver<ReloadRequest>,
    current: watch::Receiver<Arc<ConfigWithPlaybooks>>,
    attempt_tx: mpsc::Sender<ReloadAttempt>,
) {
    while let Some(ReloadRequest { requested_by, reply_tx }) = requests.recv().await {
        let old = Arc::clone(&current.borrow());
        let result = tokio::task::spawn_blocking(move || read_and_validate(&old)).await;
        let result = result.unwrap_or_else(|error| Err(vec![format!("failed to read the configuration: {error}")]));
        if attempt_tx.send(ReloadAttempt { result, requested_by, reply_tx }).await.is_err() {
            return;
        }
    }
}

/// Reads and validates the file. Returns the configuration and its changes, or all errors.
fn read_and_validate(old: &ConfigWithPlaybooks) -> Result<(ConfigWithPlaybooks, Vec<String>), Vec<String>> {
    let file = &old.config.file;
    // Without this check, systemd's copy would be read, and the next start would find no file.
    if matches!(file.try_exists(), Ok(false)) {
        return Err(vec![format!("{} does not exist. Restore it before you restart defib", file.display())]);
    }
    if input_file::uses_systemd_credential_copy(file) {
        return Err(vec![format!(
            "the defib user cannot read {} and only has the copy that systemd made at startup. Run `systemctl \
             restart defib`",
            file.display()
        )]);
    }
    // The new configuration could allow repairs without the imported limits. An unreadable directory already prevents
    // repairs, so it is no reason to reject the reload.
    if let Some(staged) = cluster_transfer::staged_imports(&old.config.journal_dir).unwrap_or_default().pop() {
        return Err(vec![ClusterTransferError::ImportPending(staged.cluster).to_string()]);
    }
    let to_messages = |problems: YamlErrors| problems.0.iter().map(ToString::to_string).collect::<Vec<_>>();
    let result = engine_settings_from_config::load_config_and_playbooks(&old.config.file, |dir| {
        playbook::load_playbooks(playbook::BUILTIN_PLAYBOOKS, dir)
    });
    let (config, playbooks) = result.map_err(to_messages)?;
    check_reloadable(&old.config, &config).map_err(to_messages)?;
    let new_problems = new_file_problems(&old.config, &config);
    if !new_problems.is_empty() {
        return Err(new_problems);
    }
    let mut changes = describe_config_changes(&old.config, &config);
    changes.extend(list_playbook_changes(&old.playbooks, &playbooks));
    changes.extend((old.config.custom_advice != config.custom_advice).then(|| "advice changed".to_owned()));
    for warning in engine_settings_from_config::config_warnings(&config, &playbooks) {
        tracing::warn!("{warning}");
    }
    Ok((ConfigWithPlaybooks { config, playbooks }, changes))
}

/// Returns the errors in the files of `new` that `old` does not have. A file that was already unusable is no reason to
/// reject the reload: a restart would run without it too.
fn new_file_problems(old: &Config, new: &Config) -> Vec<String> {
    let existing = config_file_checks::check_referenced_files(old);
    let mut problems = Vec::new();
    for problem in config_file_checks::check_referenced_files(new) {
        if !problem.is_warning && !existing.iter().any(|known| known.is_same_problem(&problem)) {
            problems.push(problem.to_string());
        }
    }
    problems
}

/// Describes each playbook that is new, removed or changed.
fn list_playbook_changes(old: &[Playbook], new: &[Playbook]) -> Vec<String> {
    let source_of = |playbooks: &[Playbook], name: &str| {
        playbooks.iter().find(|playbook| playbook.name == name).map(|playbook| playbook.source_yaml.clone())
    };
    let names: BTreeSet<&str> = old.iter().chain(new).map(|playbook| playbook.name.as_str()).collect();
    let mut changes = Vec::new();
    for name in names {
        match (source_of(old, name), source_of(new, name)) {
            (before, after) if before == after => {}
            (None, _) => changes.push(format!("playbook {name} added")),
            (_, None) => changes.push(format!("playbook {name} removed")),
            _ => changes.push(format!("playbook {name} changed")),
        }
    }
    changes
}

/// The current configuration, and the state at startup.
pub(super) struct ConfigManager {
    current: watch::Sender<Arc<ConfigWithPlaybooks>>,
    /// The state restored from the journal. An API fallback that a reload adds starts with the route in it.
    startup_state: SavedState,
    missing_journal_reason: Option<String>,
    notifier: NotifierThread,
}

impl ConfigManager {
    /// Installs the initial configuration and starts the notification thread.
    pub(super) fn start(
        loaded: ConfigWithPlaybooks,
        startup_state: SavedState,
        missing_journal_reason: Option<String>,
        mut notifier: NotifierThread,
    ) -> Result<ConfigManager, DaemonError> {
        if loaded.config.has_high_cardinality_metrics {
            metrics::enable_high_cardinality_metrics();
        }
        if notifier.is_daemon
            && let Some(listen) = loaded.config.metrics_listener.clone()
        {
            tokio::spawn(metrics_auth::monitor_metrics_auth(listen));
        }
        notifier.start_if_needed(&loaded.config).map_err(DaemonError::SpawnNotifierThread)?;
        notifier.receivers.send_replace(loaded.config.notification_receivers.clone());
        Ok(ConfigManager {
            current: watch::Sender::new(Arc::new(loaded)),
            startup_state,
            missing_journal_reason,
            notifier,
        })
    }

    /// Subscribes to the current configuration and every reload.
    pub(super) fn subscribe_to_config(&self) -> watch::Receiver<Arc<ConfigWithPlaybooks>> {
        self.current.subscribe()
    }

    /// The engine's settings of the current configuration.
    pub(super) fn engine_settings(&self) -> FleetSettings {
        let loaded = self.current.borrow();
        engine_settings_from_config::engine_settings(&loaded.config, loaded.playbooks.clone())
    }

    /// Applies or rejects a reload. Replies only after the decision is in the journal.
    pub(super) fn finish_reload(
        &mut self,
        attempt: ReloadAttempt,
        driver: &mut EngineDriver<DaemonEngineIo<RealClusterBackend>>,
        clock: Clock,
    ) {
        let ReloadAttempt { result, requested_by, reply_tx } = attempt;
        let file = self.current.borrow().config.file.display().to_string();
        let applied = match result {
            Ok((_, changes)) if changes.is_empty() => Ok(changes),
            Ok((loaded, changes)) => self.apply(loaded, driver, clock).map(|()| changes),
            Err(errors) => Err(errors),
        };
        let loaded = Arc::clone(&self.current.borrow());
        let to_record = |changes_or_errors: Vec<String>, refused| {
            let config = &loaded.config;
            let watched_clusters = config.clusters.iter().map(|cluster| cluster.name.clone()).collect();
            RecordBody::ConfigReload(record_body::ConfigReloadBody {
                requested_by,
                config_file: file.clone(),
                changes_or_errors,
                refused,
                mode: config.mode.to_string(),
                watched_clusters,
            })
        };
        match applied {
            Ok(changes) if changes.is_empty() => {
                let text = format!("{file} has not changed since it was loaded");
                drop(reply_tx.send(CommandReply::NothingToDo(text)));
            }
            Ok(changes) => {
                let text = format!("reloaded {file}:\n  {}", changes.join("\n  "));
                driver.io.write_daemon_lifecycle_record_then(to_record(changes, false), clock, move |written| {
                    let note = written
                        .err()
                        .map(|reason| format!("\nThe reload could not be recorded in the journal: {reason}"));
                    drop(reply_tx.send(CommandReply::Done(text + &note.unwrap_or_default())));
                });
            }
            Err(errors) => {
                // The source excerpts with carets go only into the reply, not into the journal.
                let lines = errors.iter().map(|error| error.lines().next().unwrap_or_default().to_owned());
                let text = format!("the configuration was not reloaded\n{}", errors.join("\n"));
                driver.io.write_daemon_lifecycle_record_then(to_record(lines.collect(), true), clock, move |_| {
                    drop(reply_tx.send(CommandReply::Refused(text)))
                });
            }
        }
    }

    /// Applies a configuration, or returns why it cannot be applied now.
    fn apply(
        &mut self,
        loaded: ConfigWithPlaybooks,
        driver: &mut EngineDriver<DaemonEngineIo<RealClusterBackend>>,
        clock: Clock,
    ) -> Result<(), Vec<String>> {
        let old = Arc::clone(&self.current.borrow());
        let ConfigWithPlaybooks { config, playbooks } = &loaded;
        let old = &old.config;
        let settings = engine_settings_from_config::engine_settings(config, playbooks.clone());
        let keeps_probe_targets = |before: &&ClusterConfig| {
            config.clusters.iter().any(|after| after.name == before.name && after.has_same_probe_targets(before))
        };
        let clusters_with_changed_nodes: BTreeSet<ClusterId> = old
            .clusters
            .iter()
            .filter(|before| !keeps_probe_targets(before))
            .map(|before| before.name.clone())
            .collect();
        // A cluster with an active run cannot change: defib must observe the result.
        let mut busy = Vec::new();
        for id in &clusters_with_changed_nodes {
            let Some(status) = driver.cluster_status(id) else { continue };
            let Some(active_run) = &status.active_run else { continue };
            let run = &active_run.id;
            let playbook = &active_run.playbook;
            let node = &active_run.node;
            busy.push(format!(
                "cannot change the nodes or addresses of {id} while run {run} ({playbook} on {node}) is in progress; \
                 reload after it finishes"
            ));
        }
        if !busy.is_empty() {
            return Err(busy);
        }

        // Everything that can fail comes first.
        let claims = driver.io.cluster_backend.claims.acquire_missing(config, &settings.playbooks);
        let claims = claims.map_err(|error| vec![defib_formats::sanitize::format_error_chain(&error)])?;
        let thread_error = |error: std::io::Error| vec![format!("cannot start a thread: {error}")];
        let fallbacks = driver
            .io
            .cluster_backend
            .api_fallbacks
            .with_new_config(&config.clusters, &self.startup_state.api_routes)
            .map_err(thread_error)?;
        self.notifier.start_if_needed(config).map_err(thread_error)?;

        let now = clock.now();
        driver.io.apply_hub_settings(status_hub_settings(config, &settings, self.missing_journal_reason.clone()));
        driver.io.cluster_backend.api_fallbacks = fallbacks;
        driver.io.cluster_backend.claims.update(claims, config, &settings.playbooks);
        driver.io.cluster_backend.reconfigure(config);
        let renames = driver.apply_reloaded_config(config, &settings, &clusters_with_changed_nodes, now);
        // A running log receiver moves the directories itself, because it must close its files first.
        if config.log_receiver.is_none() && renames.has_renames() {
            let log_dir = ReceivedLogsRoot::in_journal_dir(&config.journal_dir);
            tokio::task::spawn_blocking(move || move_renamed_log_dirs(&log_dir, &renames));
        }
        self.notifier.receivers.send_replace(config.notification_receivers.clone());
        self.current.send_replace(Arc::new(loaded));
        Ok(())
    }
}

/// Owns the notification thread.
pub(super) struct NotifierThread {
    hub: Arc<StatusHub>,
    journal: Weak<Journal>,
    /// False in a short-lived process, which sends no notifications.
    is_daemon: bool,
    thread: Option<RuntimeThread>,
    /// The thread watches this for changes.
    receivers: watch::Sender<Vec<NotificationReceiverConfig>>,
}

impl NotifierThread {
    pub(super) fn new(hub: &Arc<StatusHub>, journal: Weak<Journal>, is_daemon: bool) -> NotifierThread {
        NotifierThread { hub: Arc::clone(hub), journal, is_daemon, thread: None, receivers: watch::Sender::default() }
    }

    /// Starts the thread if this configuration is the first that needs it. The thread has no receivers yet.
    fn start_if_needed(&mut self, config: &Config) -> std::io::Result<()> {
        if self.is_daemon && self.thread.is_none() && !config.notification_receivers.is_empty() {
            let hub = Arc::clone(&self.hub);
            let journal = self.journal.clone();
            let task = notify::run_notifier(self.receivers.subscribe(), hub, journal, config.journal_dir.clone());
            self.thread = Some(RuntimeThread::start("notify", task)?);
        }
        Ok(())
    }
}
