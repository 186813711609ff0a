//! Notifies people: a message when something happens that they should know, and a sign of life while nothing does.
//!
//! 1. A message is one type, [`NoticeBody`]. Its text is the first lines of `defib status` (`text`).
//! 2. `thread` decides which message is due. It is a pure function of the messages so far, the current state, and the
//!    time.
//! 3. The messages so far are read from the journal, and the events from its fold (`past`). So a restart
//!    neither repeats a message nor forgets an outage.
//! 4. `outbox` writes a message to the journal, sends it to every receiver, and records which receivers have it. After
//!    a crash, it sends the rest again with the same key. A message arrives at least once, and the key shows a repeated
//!    one.
//! 5. Messages that say the same about several clusters are joined into one (`together`).
//! 6. A receiver is one function from a message to a request, in its own file. `http` sends all requests,
//!    and `answer` judges whether the message was accepted.
//! 7. `heartbeat` is for a service that notices when defib is gone. It is sent only while the loop and the journal
//!    work.
//! 8. All of this has its own thread, and reads what the loop shows in the hub. The loop never waits for it.
//! 9. Addresses and secrets stand in files. They are read when they are needed, and never shown.
//! 10. Somebody can answer "I have seen it" (`seen`). That ends the reminders, and is itself a message.
//! 11. A thread and its alerts continue when their cluster is renamed, and end when it is no longer watched.

mod alertmanager;
mod answer;
mod command;
mod connect;
mod discord;
mod heartbeat;
mod http;
mod ntfy;
mod outbox;
mod pagerduty;
mod receiver;
pub mod seen;
mod slack;
mod teams;
mod telegram;
mod text;
pub mod thread;
mod together;
mod webhook;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::Duration;

use defib_config::{ReceiverConfig, ReceiverKind};
use defib_engine::time::ClockReading;
use defib_journal::{Journal, JournalReader, NoticeBody, NoticeEvent, RecordBody, RecordRow};
use tokio::sync::watch;

use crate::api::{Level, Watched};
use crate::hub::Hub;
use crate::past::{Past, Stamp};
pub use answer::Doubt;
use outbox::{Outbox, keep};
pub use receiver::{SendError, address_fault, authority_fault, program_fault, proxy_fault, tell, topic_fault};
use thread::{Thread, since};

/// How often the clusters' states are checked.
const LOOK_EVERY: Duration = Duration::from_millis(500);
/// The kinds of row about earlier messages, about renames, and about events that may need a message.
const KINDS: [&str; 7] = ["notice", "delivered", "heirs", "outcome", "run", "harm", "incident"];
/// The most rows that are read at the start.
const ROWS_MAX: usize = 10_000;

/// The receivers of the current configuration, and of every later one.
pub type Receivers = watch::Receiver<Vec<ReceiverConfig>>;

/// Sends messages about what the hub shows, until it is dropped. `folder` is the journal's. A change of the receivers
/// restarts only those that it concerns.
pub async fn run(mut receivers: Receivers, hub: Arc<Hub>, journal: Weak<Journal>, folder: PathBuf) {
    let hearts = heartbeat::follow(receivers.clone(), &hub, &journal);
    let messages = async {
        while receivers.wait_for(|all| all.iter().any(gets_messages)).await.is_ok() {
            send(&mut receivers, &hub, &journal, &folder).await;
        }
    };
    tokio::join!(hearts, messages);
}

fn gets_messages(to: &ReceiverConfig) -> bool {
    to.kind != ReceiverKind::Heartbeat
}

/// Sends messages for as long as a receiver gets them.
async fn send(receivers: &mut Receivers, hub: &Arc<Hub>, journal: &Weak<Journal>, folder: &Path) {
    // Everything up to now is read from the journal, together with the messages about it.
    let mut seen = hub.revision("");
    let written = rows(journal, folder).await;
    let now = hub.clock().now();
    let mut threads = Threads::default();
    written.iter().for_each(|row| threads.take(row.into(), &row.cluster, &row.body, now));
    let mut due = threads.close_others(&watched(hub), now);
    let (mut outbox, mut written) = (Outbox::new(journal, hub.clock()), Some(written));
    loop {
        // A reload shows its renames before it changes the receivers, so the records below include them.
        let changed = written.is_some() || receivers.has_changed().unwrap_or(false);
        let now = hub.clock().now();
        for (revision, record) in hub.records_after(seen) {
            seen = revision;
            threads.take(Stamp { seq: 0, at_ms: record.at_ms }, &record.cluster, &record.body, now);
            if let RecordBody::Reload(reload) = &record.body {
                due.extend(threads.close_others(&reload.watched, now));
            }
        }
        let threads = &mut threads.by_cluster;
        if changed {
            let all: Vec<ReceiverConfig> =
                receivers.borrow_and_update().iter().filter(|to| gets_messages(to)).cloned().collect();
            if all.is_empty() {
                return hub.offer(&[]);
            }
            let open = open(hub, threads);
            hub.offer(&open);
            outbox.end_changed(&all, watched(hub));
            let written = if let Some(written) = written.take() { written } else { rows(journal, folder).await };
            outbox.start_missing(&all, &written, &open, hub).await;
        }
        due.extend(say(hub, threads, now, &[]));
        if !due.is_empty() {
            let joins: Vec<NoticeEvent> = due.iter().map(|notice| notice.event).collect();
            due.extend(say(hub, threads, now, &joins));
            hub.offer(&open(hub, threads));
        }
        outbox.post(std::mem::take(&mut due)).await;
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

/// The thread of each cluster, by its current name.
#[derive(Default)]
struct Threads {
    by_cluster: BTreeMap<String, Thread>,
    past: Past,
}

impl Threads {
    /// Applies the next row of the journal.
    fn take(&mut self, row: Stamp, cluster: &str, body: &RecordBody, now: ClockReading) {
        if let RecordBody::Successors(heirs) = body {
            heirs.rename_keys(&mut self.past.clusters);
            heirs.rename_keys(&mut self.by_cluster);
            for name in heirs.renamed.values() {
                self.by_cluster.entry(name.clone()).or_default().rename(name);
            }
            return;
        }
        let news = self.past.follow(row, cluster, body);
        let thread = self.by_cluster.entry(cluster.to_owned()).or_default();
        thread.take(body, news, since(row.at_ms, now), since(now.wall.0, now));
    }

    /// Ends the open threads of all clusters that are not `watched`, and returns their last messages.
    fn close_others(&mut self, watched: &[String], now: ClockReading) -> Vec<NoticeBody> {
        let others = self.by_cluster.iter_mut().filter(|(name, _)| !watched.contains(name));
        others.filter_map(|(_, thread)| thread.close(now)).collect()
    }
}

fn watched(hub: &Hub) -> Vec<String> {
    hub.settled().watched.iter().map(|cluster| cluster.name.clone()).collect()
}

/// The newest message of each watched cluster whose outage is not over.
fn open(hub: &Hub, threads: &BTreeMap<String, Thread>) -> Vec<NoticeBody> {
    hub.settled().watched.iter().filter_map(|one| threads.get(&one.name)?.open().cloned()).collect()
}

/// The messages that are due now, and those that are due soon for one of the reasons in `joins`.
fn say(hub: &Hub, threads: &mut BTreeMap<String, Thread>, now: ClockReading, joins: &[NoticeEvent]) -> Vec<NoticeBody> {
    let due = |one: &Watched| {
        let thread = threads.entry(one.name.clone()).or_default();
        let level = hub.latest(&one.name).1.map_or(Level::Unknown, |status| Level::of(&status));
        let rests = thread.rests(level) && hub.late() <= LOOK_EVERY * 10;
        if rests { None } else { thread.say(&hub.state(one), now, joins) }
    };
    hub.settled().watched.iter().filter_map(due).collect()
}

/// The rows up to now, with those that still waited for the disk.
async fn rows(journal: &Weak<Journal>, folder: &Path) -> Vec<RecordRow> {
    keep(journal, Vec::new()).await;
    let folder = folder.to_owned();
    tokio::task::spawn_blocking(move || read(&folder)).await.unwrap_or_default()
}

/// The rows on the disk, the oldest first; empty if the journal cannot be read.
fn read(folder: &Path) -> Vec<RecordRow> {
    let read = JournalReader::open(folder).and_then(|reader| reader.recent_records(ROWS_MAX, None, &KINDS));
    match read {
        Ok(page) => page.rows.into_iter().rev().collect(),
        Err(error) => {
            tracing::warn!(%error, "what people were told before is not known");
            Vec::new()
        }
    }
}

/// Bytes in hexadecimal.
fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}
