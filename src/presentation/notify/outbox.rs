//! Writes notifications to the journal, then retries each receiver until it accepts them.
//!
//! A notification is journaled before it is sent, and the journal records each receiver's progress. A process killed at
//! any moment therefore loses nothing: the next process sends the rest, with the same keys. Each receiver has its own
//! task and bounded queue, and gets its notifications in order.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::{Arc, Weak};
use std::time::Duration;

use defib_config::{NotificationReceiverConfig, NotificationReceiverKind};
use defib_engine::time::UnixMs;
use defib_journal::{
    Journal, NewRecord, NotificationBody, NotificationDeliveredBody, RecordBody, RecordRow, WriteBatch,
};
use defib_system::clock::Clock;
use defib_system::subsystem_health;
use defib_system::subsystem_health::SubsystemHealthReporter;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval, timeout};

use super::alertmanager::RESEND_INTERVAL;
use super::delivery_confirmation::DeliveryConfirmationError;
use super::receiver::{NotificationSendError, send_notification};
use super::{acknowledge, grouping};
use crate::status_hub::StatusHub;

/// Maximum number of queued notifications per receiver. Further ones are dropped.
const QUEUE_CAPACITY: usize = 1024;
/// In a delivery record, this key marks all earlier notifications as delivered.
const ALL_DELIVERED_KEY: &str = "";
/// Timeout for the journal write. After it, the notification is sent unsaved rather than not at all.
const JOURNAL_WRITE_TIMEOUT: Duration = Duration::from_secs(2);
/// First retry delay. It doubles after each failure.
const INITIAL_BACKOFF: Duration = Duration::from_secs(1);
const MAX_BACKOFF: Duration = Duration::from_secs(5 * 60);
/// A notification is abandoned after this many unexpected responses. Each attempt may have delivered a copy.
const MAX_UNEXPECTED_RESPONSES: u32 = 3;
/// Older messages are no longer sent.
const MAX_MESSAGE_AGE: Duration = Duration::from_secs(24 * 60 * 60);

/// The queues of all receivers.
pub(super) struct NotificationOutbox {
    journal: Weak<Journal>,
    clock: Clock,
    queues: Vec<ReceiverQueue>,
    cluster_names: Vec<String>,
}

struct ReceiverQueue {
    receiver: NotificationReceiverConfig,
    queue: mpsc::Sender<NotificationBody>,
    /// Dropping these tasks stops delivery to the receiver.
    _tasks: JoinSet<()>,
}

impl NotificationOutbox {
    /// Creates an outbox without receivers.
    pub(super) fn new(journal: &Weak<Journal>, clock: Clock) -> NotificationOutbox {
        NotificationOutbox { journal: journal.clone(), clock, queues: Vec::new(), cluster_names: Vec::new() }
    }

    pub(super) fn has_receiver(&self) -> bool {
        !self.queues.is_empty()
    }

    pub(super) fn has_receiver_for_warnings(&self) -> bool {
        self.queues.iter().any(|queue| queue.receiver.gets_warnings)
    }

    /// Stops the task of each receiver that is not in `receivers`. If a cluster was removed, Alertmanager tasks stop
    /// too, because they would resend that cluster's alert forever.
    pub(super) fn stop_outdated_receivers(
        &mut self,
        receivers: &[NotificationReceiverConfig],
        cluster_names: Vec<String>,
    ) {
        let cluster_removed = self.cluster_names.iter().any(|name| !cluster_names.contains(name));
        self.queues.retain(|ReceiverQueue { receiver, .. }| {
            receivers.contains(receiver)
                && !(cluster_removed && receiver.kind == NotificationReceiverKind::Alertmanager)
        });
        self.cluster_names = cluster_names;
    }

    /// Starts a task for each receiver that has none. `rows` are the journal records, oldest first.
    /// `unresolved_notifications` holds the latest notification of each ongoing outage.
    pub(super) async fn start_missing_receivers(
        &mut self,
        receivers: &[NotificationReceiverConfig],
        rows: &[RecordRow],
        unresolved_notifications: &[NotificationBody],
        hub: &Arc<StatusHub>,
    ) {
        let mut initial_delivery_records = Vec::new();
        for receiver in receivers {
            if self.queues.iter().any(|running| running.receiver == *receiver) {
                continue;
            }
            let (queue, queue_rx) = mpsc::channel(QUEUE_CAPACITY);
            match undelivered_notifications(rows, &receiver.name) {
                Some(pending) => {
                    for notification in group_for_receiver(receiver, pending) {
                        let _ = queue.try_send(notification);
                    }
                }
                // A new receiver gets only later messages.
                None => initial_delivery_records.push(delivery_record(&receiver.name, ALL_DELIVERED_KEY, self.clock)),
            }
            let mut open_alerts = BTreeMap::new();
            if receiver.kind == NotificationReceiverKind::Alertmanager {
                open_alerts.extend(
                    unresolved_notifications.iter().map(|notification| (alert_key(notification), notification.clone())),
                );
            }
            let mut tasks = JoinSet::new();
            tasks.spawn(delivery_loop(receiver.clone(), queue_rx, open_alerts, self.journal.clone(), self.clock));
            if receiver.ack_topic_url_file.is_some() {
                tasks.spawn(acknowledge::listen_for_acks(receiver.clone(), Arc::clone(hub)));
            }
            self.queues.push(ReceiverQueue { receiver: receiver.clone(), queue, _tasks: tasks });
        }
        append_records(&self.journal, initial_delivery_records).await;
    }

    /// Writes messages to the journal, and sends them.
    pub(super) async fn enqueue(&self, mut notifications: Vec<NotificationBody>) {
        if notifications.is_empty() {
            return;
        }
        grouping::sort_notifications_for_grouping(&mut notifications);
        let to_record = |notification: &NotificationBody| NewRecord {
            at_ms: notification.at_ms,
            cluster: notification.cluster.clone(),
            body: RecordBody::Notification(notification.clone()),
        };
        append_records(&self.journal, notifications.iter().map(to_record).collect()).await;
        for ReceiverQueue { receiver, queue, .. } in &self.queues {
            for notification in group_for_receiver(receiver, notifications.clone()) {
                if let Err(error) = queue.try_send(notification) {
                    let receiver = &receiver.name;
                    let key = error.into_inner().idempotency_key;
                    tracing::error!(
                        to = receiver,
                        key,
                        "notification dropped because the receiver's queue is full ({QUEUE_CAPACITY} notifications)"
                    );
                }
            }
        }
    }
}

/// Selects the notifications for this receiver. Groups them unless it is Alertmanager or PagerDuty, which keep one
/// alert per cluster.
fn group_for_receiver(
    receiver: &NotificationReceiverConfig,
    mut notifications: Vec<NotificationBody>,
) -> Vec<NotificationBody> {
    notifications.retain(|notification| {
        receiver.gets_warnings || !notification.is_warning() || super::risk_warnings::is_for_all_receivers(notification)
    });
    if matches!(receiver.kind, NotificationReceiverKind::Alertmanager | NotificationReceiverKind::PagerDuty) {
        notifications
    } else {
        grouping::group_notifications(&notifications)
    }
}

/// Appends records to the journal. Returns whether they reached the disk.
pub(super) async fn append_records(journal: &Weak<Journal>, records: Vec<NewRecord>) -> bool {
    let Some(journal) = journal.upgrade() else { return false };
    let (done_tx, done_rx) = oneshot::channel();
    journal.append(WriteBatch { records, ..WriteBatch::default() }, move |result| {
        let _ = done_tx.send(result.is_ok());
    });
    drop(journal);
    matches!(timeout(JOURNAL_WRITE_TIMEOUT, done_rx).await, Ok(Ok(true)))
}

fn delivery_record(receiver: &str, key: &str, clock: Clock) -> NewRecord {
    let body = RecordBody::NotificationDelivered(NotificationDeliveredBody {
        receiver: receiver.to_owned(),
        idempotency_key: key.to_owned(),
    });
    NewRecord { at_ms: clock.now().wall.0, cluster: String::new(), body }
}

/// The messages that a receiver has not accepted yet; `None` if the receiver is new.
fn undelivered_notifications(rows: &[RecordRow], receiver: &str) -> Option<Vec<NotificationBody>> {
    let mut pending = Vec::<NotificationBody>::new();
    let mut is_known_receiver = false;
    for row in rows {
        match &row.body {
            RecordBody::Notification(notification) => pending.push(notification.clone()),
            RecordBody::NotificationDelivered(delivery) if delivery.receiver == receiver => {
                is_known_receiver = true;
                if delivery.idempotency_key == ALL_DELIVERED_KEY {
                    pending.clear();
                } else if let Some(index) =
                    pending.iter().position(|notification| notification.idempotency_key == delivery.idempotency_key)
                {
                    pending.drain(..=index);
                }
            }
            _ => {}
        }
    }
    if is_known_receiver { Some(pending) } else { None }
}

/// Identifies the alert of an outage, also after its cluster was renamed.
fn alert_key(notification: &NotificationBody) -> String {
    format!("{}/{}", notification.cluster_name_at_outage_start(), notification.outage_id)
}

/// Sends notifications in order. Alertmanager alerts are resent periodically until they resolve.
async fn delivery_loop(
    receiver: NotificationReceiverConfig,
    mut queue: mpsc::Receiver<NotificationBody>,
    mut open_alerts: BTreeMap<String, NotificationBody>,
    journal: Weak<Journal>,
    clock: Clock,
) {
    let health = SubsystemHealthReporter::new(subsystem_health::SubsystemKind::NotificationReceiver, &receiver.name);
    let mut resend = interval(RESEND_INTERVAL);
    resend.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            biased;
            notification = queue.recv() => {
                let Some(notification) = notification else { return };
                send_with_retry(&receiver, &notification, &health, clock).await;
                let record = delivery_record(&receiver.name, &notification.idempotency_key, clock);
                append_records(&journal, vec![record]).await;
                if notification.is_recovery_or_test() {
                    open_alerts.remove(&alert_key(&notification));
                } else if receiver.kind == NotificationReceiverKind::Alertmanager && !notification.is_warning() {
                    open_alerts.insert(alert_key(&notification), notification);
                }
            }
            _ = resend.tick() => for notification in open_alerts.values() {
                if let Err(error) = send_once(&receiver, notification, &health, clock.now().wall).await {
                    tracing::warn!(to = receiver.name, %error, "failed to resend an alert");
                }
            }
        }
    }
}

/// Retries a notification until it is accepted, permanently rejected, probably delivered, or too old.
async fn send_with_retry(
    receiver: &NotificationReceiverConfig,
    notification: &NotificationBody,
    health: &SubsystemHealthReporter,
    clock: Clock,
) {
    let mut backoff = INITIAL_BACKOFF;
    let mut unexpected_responses = 0;
    loop {
        let now = clock.now().wall;
        if now.duration_since(UnixMs(notification.at_ms)) > MAX_MESSAGE_AGE {
            return tracing::error!(
                to = receiver.name,
                key = notification.idempotency_key,
                "notification dropped after failing to deliver it for 24 hours"
            );
        }
        let error = match send_once(receiver, notification, health, now).await {
            Ok(body) => {
                if let Some(warning) = DeliveryConfirmationError::find_warning_if_delivered(receiver.kind, &body) {
                    tracing::warn!(
                        to = receiver.name, key = notification.idempotency_key, doubt = %warning,
                        "unexpected response; assuming that the notification was delivered"
                    );
                }
                return;
            }
            Err(error) => error,
        };
        if error.is_permanent(receiver.kind) {
            return tracing::error!(
                to = receiver.name, key = notification.idempotency_key, %error,
                "the notification was rejected"
            );
        }
        // An HTML page or an error body means that nothing was delivered, so neither counts here.
        if matches!(
            error,
            NotificationSendError::DeliveryUnconfirmed { cause: DeliveryConfirmationError::UnexpectedBody(_), .. }
        ) {
            unexpected_responses += 1;
        }
        if unexpected_responses == MAX_UNEXPECTED_RESPONSES {
            return tracing::error!(
                to = receiver.name, key = notification.idempotency_key, %error,
                "the receiver did not confirm the notification; giving up"
            );
        }
        if backoff == INITIAL_BACKOFF {
            tracing::warn!(
                to = receiver.name, key = notification.idempotency_key, %error,
                "failed to deliver a notification; retrying"
            );
        }
        tokio::time::sleep(backoff.mul_f64(random_jitter_factor()).max(error.retry_after())).await;
        backoff = (backoff * 2).min(MAX_BACKOFF);
    }
}

/// Sends a notification once. After a failure, the receiver is unhealthy until it accepts one.
async fn send_once(
    receiver: &NotificationReceiverConfig,
    notification: &NotificationBody,
    health: &SubsystemHealthReporter,
    now: UnixMs,
) -> Result<String, NotificationSendError> {
    let result = send_notification(receiver, notification, now).await;
    health.set_failure_reason(result.as_ref().err().map(ToString::to_string));
    result
}

/// A random factor from 0.75 to 1.25, so that not all retries come at once.
fn random_jitter_factor() -> f64 {
    f64::from(RandomState::new().hash_one(()) as u32) / f64::from(u32::MAX) / 2.0 + 0.75
}

#[cfg(test)]
mod tests;
