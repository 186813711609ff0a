//! Sends notifications about events that operators should know of, and a heartbeat otherwise.
//!
//! - Every message is a [`NotificationBody`]. Its title has the root cause, and its text one next step (`text`).
//! - The last message of an outage names its cause and its fix (`recovery_summary`).
//! - No message that is sent has more than 500 characters (`length_limit`).
//! - `notification_thread` decides which message is due, as a pure function of the earlier messages, the state, and the
//!   time.
//! - `risk_warnings` does the same for the warnings about risks with a deadline.
//! - Earlier messages are read from the journal, and events from its replay (`journal_replay`).
//! - A restart therefore neither repeats a message nor forgets an outage.
//! - `outbox` writes a message to the journal, sends it to every receiver, and records each delivery.
//! - Delivery is at least once: after a crash the rest is resent with the same key, which identifies duplicates.
//! - Identical messages about several clusters are merged into one (`grouping`).
//! - Each receiver type is one function from a message to a request, in its own file.
//! - `http` sends all requests, and `delivery_confirmation` decides whether the message was accepted.
//! - `heartbeat` feeds a dead man's switch. It is sent only while the main loop and the journal work.
//! - All of this runs on its own thread and reads from the hub. The main loop never waits for it.
//! - Addresses and secrets are stored in files. They are read when needed, and never displayed.
//! - An operator can acknowledge an outage (`acknowledge`). That stops the reminders, and is itself a message.
//! - A *notification thread* is the series of messages about one outage. It continues when its cluster is
//!   renamed, and ends when the cluster is no longer monitored.

pub mod acknowledge;
mod alertmanager;
mod delivery_confirmation;
mod discord;
mod external_command;
mod grouping;
mod heartbeat;
mod http;
mod length_limit;
pub mod notification_thread;
mod ntfy;
mod outbox;
mod pagerduty;
mod receiver;
mod recovery_summary;
pub mod risk_warnings;
pub(crate) mod sentences;
mod slack;
mod teams;
mod telegram;
mod text;
mod webhook;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::Duration;

use defib_config::{NotificationReceiverConfig, NotificationReceiverKind};
use defib_engine::time::ClockReading;
use defib_journal::{Journal, JournalReader, NotificationBody, NotificationEvent, RecordBody, RecordRow};
pub use delivery_confirmation::DeliveryConfirmationError;
use notification_thread::{ClusterNotificationState, wall_to_monotonic_ms};
use outbox::{NotificationOutbox, append_records};
pub use receiver::{
    NotificationSendError, find_ca_file_error, find_ntfy_ack_topic_error, find_program_error, find_proxy_error,
    find_url_error, send_notification,
};
use tokio::sync::watch;

use crate::api::MonitoredClusterInfo;
use crate::journal_replay::{JournalHistory, RecordSeqAndTime};
use crate::status_hub::{ALL_CLUSTERS, StatusHub};

/// How often the clusters' states are checked.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// If the main loop has not run for this long, a healthy status is stale, so no cluster is skipped as idle.
const MAX_IDLE_LOOP_LAG: Duration = Duration::from_secs(5);
/// The stored kinds of the journal rows for earlier messages, renames, and events that may need a message.
const JOURNAL_ROW_KINDS: [&str; 9] = [
    "notice",    // a notification
    "delivered", // a receiver accepted a notification
    "heirs",     // clusters or nodes were renamed
    "decision",  // a run started
    "outcome",   // a step ended
    "run",       // a run ended
    "harm",      // a regression after a repair
    "command",   // a guided repair
    "incident",
];
/// Maximum number of rows read at startup.
const MAX_ROWS: usize = 10_000;

/// The receivers of the current configuration, and of every later one.
pub type ReceiverConfigWatch = watch::Receiver<Vec<NotificationReceiverConfig>>;

/// Sends notifications about the hub's state until the future is dropped. A configuration change restarts only the
/// affected receivers.
pub async fn run_notifier(
    mut receivers: ReceiverConfigWatch,
    hub: Arc<StatusHub>,
    journal: Weak<Journal>,
    journal_dir: PathBuf,
) {
    let heartbeats = heartbeat::run_heartbeats(receivers.clone(), &hub, &journal);
    let messages = async {
        while receivers.wait_for(|configured| configured.iter().any(is_non_heartbeat_receiver)).await.is_ok() {
            send_notifications(&mut receivers, &hub, &journal, &journal_dir).await;
        }
    };
    tokio::join!(heartbeats, messages);
}

fn is_non_heartbeat_receiver(receiver: &NotificationReceiverConfig) -> bool {
    receiver.kind != NotificationReceiverKind::Heartbeat
}

/// Sends messages for as long as any configured receiver accepts them.
async fn send_notifications(
    receivers: &mut ReceiverConfigWatch,
    hub: &Arc<StatusHub>,
    journal: &Weak<Journal>,
    journal_dir: &Path,
) {
    // Everything up to now is read from the journal, together with the messages about it.
    let mut last_revision = hub.latest_status_revision(ALL_CLUSTERS);
    let journal_rows = flush_and_read_rows(journal, journal_dir).await;
    let now = hub.clock().now();
    let mut threads = NotificationThreads::default();
    journal_rows.iter().for_each(|row| threads.apply_row(row.into(), &row.cluster, &row.body, now));
    let mut due = threads.close_unmonitored(&monitored_cluster_names(hub), now);
    let mut outbox = NotificationOutbox::new(journal, hub.clock());
    let mut journal_rows = Some(journal_rows);
    loop {
        // A reload publishes its renames before it changes the receivers, so the records below include them.
        let receivers_changed = journal_rows.is_some() || receivers.has_changed().unwrap_or(false);
        let now = hub.clock().now();
        for (revision, record) in hub.records_after_revision(last_revision) {
            last_revision = revision;
            threads.apply_row(RecordSeqAndTime::unsaved(record.at_ms), &record.cluster, &record.body, now);
            if let RecordBody::ConfigReload(reload) = &record.body {
                due.extend(threads.close_unmonitored(&reload.watched_clusters, now));
            }
        }
        let threads = &mut threads.by_cluster;
        if receivers_changed {
            let configured: Vec<NotificationReceiverConfig> = receivers
                .borrow_and_update()
                .iter()
                .filter(|receiver| is_non_heartbeat_receiver(receiver))
                .cloned()
                .collect();
            if configured.is_empty() {
                return hub.set_open_outages(&[]);
            }
            let unresolved = unresolved_notifications(hub, threads);
            hub.set_open_outages(&unresolved);
            outbox.stop_outdated_receivers(&configured, monitored_cluster_names(hub));
            let journal_rows = if let Some(journal_rows) = journal_rows.take() {
                journal_rows
            } else {
                flush_and_read_rows(journal, journal_dir).await
            };
            outbox.start_missing_receivers(&configured, &journal_rows, &unresolved, hub).await;
        }
        due.extend(due_notifications(hub, threads, now, &[]));
        if !due.is_empty() {
            // Also send what other clusters would report within seconds, so that it is grouped into one message.
            let events_to_send_early: Vec<NotificationEvent> =
                due.iter().map(|notification| notification.event).collect();
            due.extend(due_notifications(hub, threads, now, &events_to_send_early));
            hub.set_open_outages(&unresolved_notifications(hub, threads));
        }
        if outbox.has_receiver() {
            due.extend(due_warnings(hub, threads, outbox.has_receiver_for_warnings()));
        }
        outbox.enqueue(std::mem::take(&mut due)).await;
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// The notification thread of each cluster, by its current name.
#[derive(Default)]
struct NotificationThreads {
    by_cluster: BTreeMap<String, ClusterNotificationState>,
    history: JournalHistory,
}

impl NotificationThreads {
    /// Applies the next row of the journal.
    fn apply_row(&mut self, position: RecordSeqAndTime, cluster: &str, body: &RecordBody, now: ClockReading) {
        if let RecordBody::ClusterOrNodeRenames(renames) = body {
            renames.rename_cluster_keys(&mut self.history.clusters);
            renames.rename_cluster_keys(&mut self.by_cluster);
            for name in renames.new_cluster_names.values() {
                self.by_cluster.entry(name.clone()).or_default().rename_cluster(name);
            }
            return;
        }
        let significance = self.history.apply_record_and_prune_history(position, cluster, body);
        let thread = self.by_cluster.entry(cluster.to_owned()).or_default();
        if let RecordBody::Notification(warning) = body
            && warning.is_warning()
        {
            return thread.risk_warnings.apply_sent(warning, now.wall);
        }
        thread.apply_record(
            body,
            significance,
            wall_to_monotonic_ms(position.at_ms, now),
            wall_to_monotonic_ms(now.wall.0, now),
        );
    }

    /// Ends the open threads of all clusters that are not `monitored`, and returns their last messages.
    fn close_unmonitored(&mut self, monitored: &[String], now: ClockReading) -> Vec<NotificationBody> {
        let unmonitored = self.by_cluster.iter_mut().filter(|(name, _)| !monitored.contains(name));
        unmonitored.filter_map(|(_, thread)| thread.close_with_final_notification(now)).collect()
    }
}

fn monitored_cluster_names(hub: &StatusHub) -> Vec<String> {
    hub.settings().clusters.iter().map(|cluster| cluster.name.clone()).collect()
}

/// Returns the latest notification of each monitored cluster with an open outage.
fn unresolved_notifications(
    hub: &StatusHub,
    threads: &BTreeMap<String, ClusterNotificationState>,
) -> Vec<NotificationBody> {
    hub.settings()
        .clusters
        .iter()
        .filter_map(|cluster| threads.get(&cluster.name)?.unresolved_notification().cloned())
        .collect()
}

/// Returns the notifications that are due now, and those that are due soon for an event in `events_to_send_early`.
fn due_notifications(
    hub: &StatusHub,
    threads: &mut BTreeMap<String, ClusterNotificationState>,
    now: ClockReading,
    events_to_send_early: &[NotificationEvent],
) -> Vec<NotificationBody> {
    let due = |cluster: &MonitoredClusterInfo| {
        let thread = threads.entry(cluster.name.clone()).or_default();
        let is_idle =
            thread.is_idle(hub.health_level(&cluster.name)) && hub.time_since_main_loop_ran() <= MAX_IDLE_LOOP_LAG;
        if is_idle {
            None
        } else {
            thread.take_due_notification(&hub.cluster_state(cluster), now, events_to_send_early)
        }
    };
    hub.settings().clusters.iter().filter_map(due).collect()
}

fn due_warnings(
    hub: &StatusHub,
    threads: &mut BTreeMap<String, ClusterNotificationState>,
    has_receiver_for_warnings: bool,
) -> Vec<NotificationBody> {
    let due = |cluster: &MonitoredClusterInfo| {
        let status = hub.latest_status(&cluster.name).1?;
        Some(
            threads
                .get_mut(&cluster.name)?
                .risk_warnings
                .take_due(&status, has_receiver_for_warnings, || hub.cluster_state(cluster)),
        )
    };
    hub.settings().clusters.iter().filter_map(due).flatten().collect()
}

/// Flushes pending journal writes and reads the rows.
async fn flush_and_read_rows(journal: &Weak<Journal>, journal_dir: &Path) -> Vec<RecordRow> {
    append_records(journal, Vec::new()).await;
    let journal_dir = journal_dir.to_owned();
    tokio::task::spawn_blocking(move || read_rows(&journal_dir)).await.unwrap_or_default()
}

/// Reads the rows on disk, oldest first. Returns an empty list if the journal cannot be read.
fn read_rows(journal_dir: &Path) -> Vec<RecordRow> {
    let result =
        JournalReader::open(journal_dir).and_then(|reader| reader.recent_records(MAX_ROWS, None, &JOURNAL_ROW_KINDS));
    match result {
        Ok(page) => page.rows.into_iter().rev().collect(),
        Err(error) => {
            tracing::warn!(%error, "cannot read earlier notifications from the journal");
            Vec::new()
        }
    }
}
