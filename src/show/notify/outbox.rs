//! Writes messages to the journal, then sends them to every receiver until it has accepted them.
//!
//! A message is in the journal before it is sent, and the journal records how far each receiver has got. So a process
//! that is killed at any moment loses no message: the next process sends the rest, with the same keys. Each receiver
//! has its own task and its own bounded queue, and gets its messages in order.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::{Arc, Weak};
use std::time::Duration;

use defib_base::clock::Clock;
use defib_base::subsystem_health::{self, SubsystemHealthReporter};
use defib_config::{ReceiverConfig, ReceiverKind};
use defib_engine::time::UnixMs;
use defib_journal::{DeliveredBody, Journal, NewRecord, NoticeBody, RecordBody, RecordRow, WriteBatch};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval, timeout};

use super::alertmanager::AGAIN_EVERY;
use super::answer::Doubt;
use super::receiver::{SendError, tell};
use super::{seen, together};
use crate::hub::Hub;

/// The most messages that wait for a receiver. It does not get further ones.
const QUEUE_MAX: usize = 1024;
/// How long a message waits for the journal. After that, it is sent without being saved, because that is better than
/// not sending it.
const KEPT_WITHIN: Duration = Duration::from_secs(2);
/// The first wait after a failure. Each wait is twice as long as the one before.
const RETRY_AFTER: Duration = Duration::from_secs(1);
const RETRY_WITHIN: Duration = Duration::from_secs(5 * 60);
/// After so many unfamiliar answers, a message is given up. Each may have delivered a copy.
const UNFAMILIAR_ANSWERS_MAX: u32 = 3;
/// Older messages are no longer sent.
const OLD: Duration = Duration::from_secs(24 * 60 * 60);

/// The queues of all receivers.
pub(super) struct Outbox {
    journal: Weak<Journal>,
    clock: Clock,
    /// Each with the task that sends its messages.
    queues: Vec<(ReceiverConfig, mpsc::Sender<NoticeBody>, JoinSet<()>)>,
    /// The names of the clusters.
    watched: Vec<String>,
}

impl Outbox {
    /// It has no receivers yet.
    pub(super) fn new(journal: &Weak<Journal>, clock: Clock) -> Outbox {
        Outbox { journal: journal.clone(), clock, queues: Vec::new(), watched: Vec::new() }
    }

    /// Ends the task of each receiver that is not among these. If a cluster is no longer `watched`, that of an
    /// Alertmanager ends, too: it would send the cluster's alert again for ever.
    pub(super) fn end_changed(&mut self, receivers: &[ReceiverConfig], watched: Vec<String>) {
        let one_left = self.watched.iter().any(|name| !watched.contains(name));
        self.queues.retain(|(to, ..)| receivers.contains(to) && !(one_left && to.kind == ReceiverKind::Alertmanager));
        self.watched = watched;
    }

    /// Starts a task for each receiver that has none. `rows` are those of the journal, the oldest first. `open` are the
    /// newest messages of outages that are not over.
    pub(super) async fn start_missing(
        &mut self,
        receivers: &[ReceiverConfig],
        rows: &[RecordRow],
        open: &[NoticeBody],
        hub: &Arc<Hub>,
    ) {
        let mut new = Vec::new();
        for to in receivers {
            if self.queues.iter().any(|(known, ..)| known == to) {
                continue;
            }
            let (queue, waiting) = mpsc::channel(QUEUE_MAX);
            let left = left(rows, &to.name).map(|left| sent(to, left));
            // A new receiver only gets messages from now on.
            new.extend(left.is_none().then(|| delivered(&to.name, "", self.clock)));
            for notice in left.into_iter().flatten() {
                let _ = queue.try_send(notice);
            }
            let repeats = to.kind == ReceiverKind::Alertmanager;
            let open = open.iter().filter(|_| repeats).map(|one| (alert_key(one), one.clone()));
            let mut task = JoinSet::new();
            task.spawn(deliver(to.clone(), waiting, open.collect(), self.journal.clone(), self.clock));
            if to.seen_url_file.is_some() {
                task.spawn(seen::listen(to.clone(), Arc::clone(hub)));
            }
            self.queues.push((to.clone(), queue, task));
        }
        keep(&self.journal, new).await;
    }

    /// Writes messages to the journal, and sends them.
    pub(super) async fn post(&self, mut notices: Vec<NoticeBody>) {
        if notices.is_empty() {
            return;
        }
        together::sort(&mut notices);
        let row = |notice: &NoticeBody| NewRecord {
            at_ms: notice.at_ms,
            cluster: notice.cluster.clone(),
            body: RecordBody::Notice(notice.clone()),
        };
        keep(&self.journal, notices.iter().map(row).collect()).await;
        for (to, queue, _) in &self.queues {
            for notice in sent(to, notices.clone()) {
                if let Err(error) = queue.try_send(notice) {
                    let (to, key) = (&to.name, error.into_inner().key);
                    tracing::error!(to, key, "a message is lost: {QUEUE_MAX} others wait for this receiver");
                }
            }
        }
    }
}

/// The messages in the form for this receiver. Alertmanager and PagerDuty keep an alert for each cluster.
fn sent(to: &ReceiverConfig, notices: Vec<NoticeBody>) -> Vec<NoticeBody> {
    if matches!(to.kind, ReceiverKind::Alertmanager | ReceiverKind::PagerDuty) {
        notices
    } else {
        together::joined(&notices)
    }
}

/// Writes rows to the journal. Returns whether they are on the disk.
pub(super) async fn keep(journal: &Weak<Journal>, records: Vec<NewRecord>) -> bool {
    let Some(journal) = journal.upgrade() else { return false };
    let (answer, answered) = oneshot::channel();
    journal.append(WriteBatch { records, ..WriteBatch::default() }, move |result| {
        let _ = answer.send(result.is_ok());
    });
    drop(journal);
    matches!(timeout(KEPT_WITHIN, answered).await, Ok(Ok(true)))
}

fn delivered(to: &str, key: &str, clock: Clock) -> NewRecord {
    let body = RecordBody::Delivered(DeliveredBody { receiver: to.to_owned(), key: key.to_owned() });
    NewRecord { at_ms: clock.now().wall.0, cluster: String::new(), body }
}

/// The messages that a receiver has not accepted yet; `None` if the receiver is new.
fn left(rows: &[RecordRow], to: &str) -> Option<Vec<NoticeBody>> {
    let (mut left, mut known) = (Vec::<NoticeBody>::new(), false);
    for row in rows {
        match &row.body {
            RecordBody::Notice(notice) => left.push(notice.clone()),
            RecordBody::Delivered(one) if one.receiver == to => {
                known = true;
                let taken = left.iter().position(|notice| notice.key == one.key).map_or(0, |at| at + 1);
                left.drain(..if one.key.is_empty() { left.len() } else { taken });
            }
            _ => {}
        }
    }
    known.then_some(left)
}

/// Identifies the alert of an outage, also after its cluster was renamed.
fn alert_key(notice: &NoticeBody) -> String {
    format!("{}/{}", notice.original_cluster(), notice.thread)
}

/// Sends messages in order. Alertmanager gets each alert again and again until it is over.
async fn deliver(
    to: ReceiverConfig,
    mut waiting: mpsc::Receiver<NoticeBody>,
    mut open: BTreeMap<String, NoticeBody>,
    journal: Weak<Journal>,
    clock: Clock,
) {
    let net = SubsystemHealthReporter::new(subsystem_health::SubsystemKind::Receiver, &to.name);
    let mut again = interval(AGAIN_EVERY);
    again.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            biased;
            notice = waiting.recv() => {
                let Some(notice) = notice else { return };
                until_taken(&to, &notice, &net, clock).await;
                keep(&journal, vec![delivered(&to.name, &notice.key, clock)]).await;
                if notice.ends_thread() {
                    open.remove(&alert_key(&notice));
                } else if to.kind == ReceiverKind::Alertmanager {
                    open.insert(alert_key(&notice), notice);
                }
            }
            _ = again.tick() => for notice in open.values() {
                if let Err(error) = send_once(&to, notice, &net, clock.now().wall).await {
                    tracing::warn!(to = to.name, %error, "an alert was not sent again");
                }
            }
        }
    }
}

/// Sends a message until it is accepted, refused for good, probably delivered, or too old.
async fn until_taken(to: &ReceiverConfig, notice: &NoticeBody, net: &SubsystemHealthReporter, clock: Clock) {
    let (mut wait, mut unfamiliar_answers) = (RETRY_AFTER, 0);
    loop {
        let now = clock.now().wall;
        if now.since(UnixMs(notice.at_ms)) > OLD {
            return tracing::error!(to = to.name, key = notice.key, "a message was not taken for a day: given up");
        }
        let error = match send_once(to, notice, net, now).await {
            Ok(said) => {
                if let Some(doubt) = Doubt::tolerated(to.kind, &said) {
                    tracing::warn!(to = to.name, key = notice.key, %doubt, "a message counts as taken");
                }
                return;
            }
            Err(error) => error,
        };
        if error.is_final(to.kind) {
            return tracing::error!(to = to.name, key = notice.key, %error, "a message was refused");
        }
        // A web page or an error says that the message was not delivered, so it does not count here.
        unfamiliar_answers += u32::from(matches!(error, SendError::Unconfirmed { doubt: Doubt::Foreign(_), .. }));
        if unfamiliar_answers == UNFAMILIAR_ANSWERS_MAX {
            return tracing::error!(to = to.name, key = notice.key, %error, "a message was not confirmed: given up");
        }
        if wait == RETRY_AFTER {
            tracing::warn!(to = to.name, key = notice.key, %error, "a message was not taken; it is sent again");
        }
        tokio::time::sleep(wait.mul_f64(jitter()).max(error.rest())).await;
        wait = (wait * 2).min(RETRY_WITHIN);
    }
}

/// Sends a message once. The receiver counts as broken until it accepts one.
async fn send_once(
    to: &ReceiverConfig,
    notice: &NoticeBody,
    net: &SubsystemHealthReporter,
    now: UnixMs,
) -> Result<String, SendError> {
    let sent = tell(to, notice, now).await;
    net.report(sent.as_ref().err().map(ToString::to_string));
    sent
}

/// A random factor from 0.75 to 1.25, so that not all retries come at once.
fn jitter() -> f64 {
    f64::from(RandomState::new().hash_one(()) as u32) / f64::from(u32::MAX) / 2.0 + 0.75
}

#[cfg(test)]
mod tests;
