//! Connects the loop with its readers: the newest status of every cluster, the newest records, and incoming commands.
//!
//! The loop writes and never waits. Old records are dropped, even if nobody has read them. Readers come through the TCP
//! listener and the Unix socket, which share their handlers. A command gets one answer, after its change is durable.
//!
//! Limits: [`RECORDS_MAX`] records and [`ASKS_MAX`] waiting commands. At most [`PREVIEWS_MAX`] of those commands are
//! previews, so that many readers cannot block a pause. Left out: who may send commands (the listeners), what an answer
//! means (the engine), and how a configuration is loaded (the daemon).

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use defib_base::clock::Clock;
use defib_engine::command::{CommandReply, OperatorAction, OperatorCommand};
use defib_engine::settings::OperatingMode;
use defib_engine::status::ClusterStatus;
use defib_journal::{NewRecord, NoticeAck, NoticeBody};
use thiserror::Error;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot, watch};

use crate::api::{self, Level, State, Watched};

/// Records that are kept for readers that follow; older ones are in the journal.
const RECORDS_MAX: usize = 500;
/// Commands that wait for the loop.
const ASKS_MAX: usize = 64;
/// Previews that wait for the loop. Further ones wait before they reach its queue.
const PREVIEWS_MAX: usize = 2;
/// How long a command waits for its answer. This is longer than the engine waits for the journal before it reports
/// that.
const ANSWER_WITHIN: Duration = Duration::from_secs(15);

/// Why a command was not answered.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum HubError {
    /// Too many commands are waiting.
    #[error("{ASKS_MAX} commands wait already; try again in a second")]
    Full,
    /// The loop took the command and did not answer in time. It may have been carried out.
    #[error("no answer came within {} s: whether it was done is unknown, see `defib status`", ANSWER_WITHIN.as_secs())]
    Silent,
    /// The loop took the command and ended before it answered. It may have been carried out.
    #[error("the daemon ended before it answered: whether it was done is unknown, see `defib history`")]
    Cut,
    /// The loop had ended before it took the command.
    #[error("the daemon is ending; nothing was done")]
    Ended,
}

/// The settings that apply to the whole program.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Settled {
    /// Whether it may act.
    pub mode: OperatingMode,
    /// The clusters that it watches.
    pub watched: Vec<Watched>,
    /// Why there is no journal, in which case defib never acts. `None`: there is one.
    pub without_journal: Option<String>,
    /// The clusters are a model. Every reader is informed of this.
    pub model: bool,
    /// Network check addresses are configured.
    pub canaries: bool,
    /// The playbooks that change nothing.
    pub harmless: BTreeSet<String>,
}

/// A command and the way to return its answer.
#[derive(Debug)]
pub struct Question {
    /// The command.
    pub command: OperatorCommand,
    /// Where the answer goes. The sender of the command may be gone.
    pub answer: oneshot::Sender<CommandReply>,
    /// The permit of a preview. It is free again when the loop takes the preview, not when its sender disconnects.
    place: Option<OwnedSemaphorePermit>,
}

/// A request to reload the configuration.
#[derive(Debug)]
pub struct Reload {
    /// Who asked for it.
    pub by: String,
    /// Where the answer goes. The sender of the request may be gone.
    pub answer: oneshot::Sender<CommandReply>,
}

/// Connects the loop with its readers. The loop has one end, and the listeners share the other.
#[derive(Debug)]
pub struct Hub {
    /// A unique name of this process: its id and its start time.
    process: String,
    clock: Clock,
    settled: Mutex<Arc<Settled>>,
    board: Mutex<Board>,
    /// Increases with every status and every record.
    changes: watch::Sender<u64>,
    asks: mpsc::Sender<Question>,
    reloads: mpsc::Sender<Reload>,
    /// The incoming requests, until the daemon takes them. A process that cannot reload leaves them here.
    reloads_asked: Mutex<Option<mpsc::Receiver<Reload>>>,
    previews: Arc<Semaphore>,
    last_command: AtomicU64,
    turned_at_ms: AtomicU64,
}

#[derive(Debug, Default)]
struct Board {
    shown: BTreeMap<String, (u64, Arc<ClusterStatus>)>,
    records: VecDeque<(u64, Arc<NewRecord>)>,
    /// The outages that people were told of, by cluster.
    told: BTreeMap<String, Told>,
}

/// An outage about which somebody can say "I have seen it" (`notify::seen`).
#[derive(Debug)]
struct Told {
    ticket: String,
    seen: Option<NoticeAck>,
}

impl Told {
    /// Whether its ticket is among these. The time of the comparison does not show how much of a guess is right.
    fn is_among(&self, tickets: &str) -> bool {
        let differs = |ticket: &str| ticket.bytes().zip(self.ticket.bytes()).fold(0, |all, (a, b)| all | (a ^ b));
        tickets.split('-').any(|ticket| ticket.len() == self.ticket.len() && differs(ticket) == 0)
    }
}

impl Hub {
    /// Makes a hub, and the receiver for its commands.
    #[must_use]
    pub fn new(clock: Clock, settled: Settled) -> (Hub, mpsc::Receiver<Question>) {
        let (asks, questions) = mpsc::channel(ASKS_MAX);
        let (reloads, reloads_asked) = mpsc::channel(1);
        let hub = Hub {
            process: format!("{}-{}", std::process::id(), clock.now().wall.0),
            clock,
            settled: Mutex::new(Arc::new(settled)),
            board: Mutex::default(),
            changes: watch::Sender::new(0),
            asks,
            reloads,
            reloads_asked: Mutex::new(Some(reloads_asked)),
            previews: Arc::new(Semaphore::new(PREVIEWS_MAX)),
            last_command: AtomicU64::new(0),
            turned_at_ms: AtomicU64::new(clock.tick().0),
        };
        (hub, questions)
    }

    /// The unique name of this process. A client that asks twice can see whether the same process answered.
    #[must_use]
    pub fn process(&self) -> &str {
        &self.process
    }

    /// The program's current settings.
    #[must_use]
    pub fn settled(&self) -> Arc<Settled> {
        Arc::clone(&self.settled.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Another configuration was loaded. Clusters that are no longer watched are no longer shown.
    pub fn settle(&self, settled: Settled) {
        let settled = Arc::new(settled);
        *self.settled.lock().unwrap_or_else(PoisonError::into_inner) = Arc::clone(&settled);
        self.change(|board, _| board.shown.retain(|name, _| settled.watched.iter().any(|one| one.name == *name)));
    }

    /// The requests to reload the configuration. Only the first caller gets them.
    #[must_use]
    pub fn reloads(&self) -> Option<mpsc::Receiver<Reload>> {
        self.reloads_asked.lock().unwrap_or_else(PoisonError::into_inner).take()
    }

    /// Reloads the configuration, and waits for the result.
    ///
    /// # Errors
    /// [`HubError`]. If no answer came in time, the configuration may have been loaded.
    pub async fn reload(&self, by: String) -> Result<CommandReply, HubError> {
        if self.reloads_asked.lock().unwrap_or_else(PoisonError::into_inner).is_some() {
            return Ok(CommandReply::Refused(
                "this process loads no configuration while it runs; start it again".to_owned(),
            ));
        }
        let (answer, answered) = oneshot::channel();
        let whole = async {
            self.reloads.send(Reload { by, answer }).await.map_err(|_| HubError::Ended)?;
            answered.await.map_err(|_| HubError::Cut)
        };
        tokio::time::timeout(ANSWER_WITHIN, whole).await.unwrap_or(Err(HubError::Silent))
    }

    /// The process's clock.
    #[must_use]
    pub fn clock(&self) -> Clock {
        self.clock
    }

    /// Notes that the loop has completed a turn.
    pub fn turned(&self) {
        self.turned_at_ms.store(self.clock.tick().0, Ordering::Relaxed);
    }

    /// How long ago the loop last completed a turn.
    #[must_use]
    pub fn late(&self) -> Duration {
        let turned = self.turned_at_ms.load(Ordering::Relaxed);
        Duration::from_millis(self.clock.tick().0.saturating_sub(turned))
    }

    /// Shows a cluster's new status.
    pub fn publish(&self, cluster: &str, status: &ClusterStatus) {
        self.change(|board, revision| {
            board.shown.insert(cluster.to_owned(), (revision, Arc::new(status.clone())));
        });
    }

    /// Shows a record that was written to the journal, or would be if there were one.
    pub fn tell(&self, record: &NewRecord) {
        self.change(|board, revision| {
            board.records.push_back((revision, Arc::new(record.clone())));
            if board.records.len() > RECORDS_MAX {
                board.records.pop_front();
            }
        });
    }

    fn change(&self, change: impl FnOnce(&mut Board, u64)) {
        let mut board = self.board();
        let revision = *self.changes.borrow() + 1;
        change(&mut board, revision);
        self.changes.send_replace(revision);
    }

    /// The newest status with its revision; revision 0 if there is none yet.
    #[must_use]
    pub fn latest(&self, cluster: &str) -> (u64, Option<Arc<ClusterStatus>>) {
        let board = self.board();
        board.shown.get(cluster).map_or((0, None), |(revision, status)| (*revision, Some(Arc::clone(status))))
    }

    /// The state of a watched cluster, in the form that readers get.
    #[must_use]
    pub fn state(&self, watched: &Watched) -> State {
        let (now, late, settled) = (self.clock.now(), self.late(), self.settled());
        let age_ms = u64::try_from(late.as_millis()).unwrap_or(u64::MAX);
        let frame = api::Frame {
            process: self.process.clone(),
            watched: watched.clone(),
            model: settled.model,
            mode: settled.mode,
            without_journal: settled.without_journal.clone(),
            as_of_ms: now.wall.0.saturating_sub(i64::try_from(age_ms).unwrap_or(i64::MAX)),
            age_ms,
            now: now.mono,
        };
        let state = api::state(frame, self.latest(&watched.name).1.as_deref());
        let seen = self.board().told.get(&watched.name).and_then(|told| told.seen.clone());
        State { seen: seen.filter(|_| !matches!(state.headline.state, Level::Well | Level::Risk)), ..state }
    }

    /// Notes the newest message of every outage that is not over. The tickets of all others expire.
    pub(crate) fn offer(&self, open: &[NoticeBody]) {
        let mut board = self.board();
        let mut before = std::mem::take(&mut board.told);
        for notice in open.iter().filter(|notice| !notice.ack_token.is_empty()) {
            let same = before.remove(&notice.cluster).filter(|told| told.ticket == notice.ack_token);
            let new = || Told { ticket: notice.ack_token.clone(), seen: notice.ack.clone() };
            board.told.insert(notice.cluster.clone(), same.unwrap_or_else(new));
        }
    }

    /// Whether people were told of an outage that nobody has seen yet.
    pub(crate) fn awaits_somebody(&self) -> bool {
        self.board().told.values().any(|told| told.seen.is_none())
    }

    /// The clusters whose outages have one of these tickets, each with who has seen it. A hyphen separates tickets.
    pub(crate) fn outages(&self, tickets: &str) -> Vec<(String, Option<NoticeAck>)> {
        let board = self.board();
        let named = board.told.iter().filter(|(_, told)| told.is_among(tickets));
        named.map(|(cluster, told)| (cluster.clone(), told.seen.clone())).collect()
    }

    /// Notes that somebody has seen the outages with these tickets. Only the first one counts.
    pub(crate) fn see(&self, tickets: &str, by: &str) {
        if self.outages(tickets).iter().all(|(_, seen)| seen.is_some()) {
            return;
        }
        let seen = NoticeAck { name: by.to_owned(), at_ms: self.clock.now().wall.0 };
        self.change(|board, revision| {
            for (cluster, told) in board.told.iter_mut().filter(|(_, told)| told.is_among(tickets)) {
                told.seen.get_or_insert_with(|| seen.clone());
                board.shown.entry(cluster.clone()).and_modify(|(shown, _)| *shown = revision);
            }
        });
    }

    fn board(&self) -> MutexGuard<'_, Board> {
        self.board.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether the state of every cluster is known.
    #[must_use]
    pub fn knows(&self) -> bool {
        let known = |name: &str| self.latest(name).1.is_some_and(|status| Level::of(&status) != Level::Unknown);
        self.settled().watched.iter().all(|watched| known(&watched.name))
    }

    /// The state of the cluster that is worst off, on one line: `prod: Outage: The API cannot be reached at
    /// 192.0.2.100:6443.`
    #[must_use]
    pub fn verdict(&self) -> String {
        let settled = self.settled();
        let latest = settled.watched.iter().map(|watched| (watched, self.latest(&watched.name).1));
        let level = |status: &Option<Arc<ClusterStatus>>| status.as_deref().map_or(Level::Unknown, Level::of);
        let worst = latest.rev().max_by_key(|(_, status)| level(status).urgency());
        worst.map_or_else(String::new, |(watched, status)| {
            let headline = api::headline(watched.about(settled.mode), status.as_deref());
            format!("{}: {}: {}", watched.name, headline.state.title(), headline.sentence)
        })
    }

    /// The newest revision of a cluster's status, or of everything if `cluster` is empty.
    #[must_use]
    pub fn revision(&self, cluster: &str) -> u64 {
        if cluster.is_empty() { *self.changes.borrow() } else { self.latest(cluster).0 }
    }

    /// The records after this revision, each with its own revision, the oldest first.
    #[must_use]
    pub fn records_after(&self, revision: u64) -> Vec<(u64, Arc<NewRecord>)> {
        let board = self.board();
        board.records.iter().filter(|(own, _)| *own > revision).cloned().collect()
    }

    /// Notifies of every change from now on.
    #[must_use]
    pub fn changes(&self) -> watch::Receiver<u64> {
        self.changes.subscribe()
    }

    /// Sends a command to the loop, and waits for the answer, which comes after the command is durable.
    ///
    /// # Errors
    /// [`HubError`]. If no answer came in time, the command may have been carried out.
    pub async fn ask(&self, by: String, ask: OperatorAction) -> Result<CommandReply, HubError> {
        let place = match ask {
            OperatorAction::Preview(_) => Arc::clone(&self.previews).acquire_owned().await.ok(),
            _ => None,
        };
        let id = self.last_command.fetch_add(1, Ordering::Relaxed) + 1;
        let (answer, answered) = oneshot::channel();
        let question = Question { command: OperatorCommand { id, by, kind: ask }, answer, place };
        self.asks.try_send(question).map_err(|error| match error {
            mpsc::error::TrySendError::Full(_) => HubError::Full,
            mpsc::error::TrySendError::Closed(_) => HubError::Ended,
        })?;
        match tokio::time::timeout(ANSWER_WITHIN, answered).await {
            Ok(Ok(reply)) => Ok(reply),
            Ok(Err(_)) => Err(HubError::Cut),
            Err(_) => Err(HubError::Silent),
        }
    }
}

/// The loop's side: the answers that are still due, by the command's number.
#[derive(Debug, Default)]
pub struct Owed(BTreeMap<u64, oneshot::Sender<CommandReply>>);

impl Owed {
    /// Stores where the answer goes, and returns the command for the engine.
    pub fn take(&mut self, question: Question) -> OperatorCommand {
        self.0.retain(|_, answer| !answer.is_closed());
        drop(question.place);
        self.0.insert(question.command.id, question.answer);
        question.command
    }

    /// Sends an answer. The sender of the command may be gone.
    pub fn answer(&mut self, command: u64, reply: CommandReply) {
        if let Some(answer) = self.0.remove(&command) {
            let _ = answer.send(reply);
        }
    }
}

#[cfg(test)]
mod tests {
    use defib_journal::body::{RecordBody, TextBody};
    use defib_journal::records;

    use super::*;

    fn hub() -> (Hub, mpsc::Receiver<Question>) {
        let settled = Settled::default();
        Hub::new(Clock::start(), settled)
    }

    fn resume() -> OperatorAction {
        OperatorAction::Resume { cluster: None }
    }

    #[test]
    fn readers_see_the_newest_and_follow_from_where_they_were() {
        let (hub, _questions) = hub();
        assert_eq!((hub.revision(""), hub.latest("prod").0), (0, 0));
        hub.publish("prod", &ClusterStatus::default());
        let seen = hub.revision("");
        for number in 0..RECORDS_MAX + 5 {
            hub.tell(&records::process_record(
                RecordBody::ShuttingDown(TextBody { text: number.to_string() }),
                defib_engine::time::UnixMs(1),
            ));
        }
        let told = hub.records_after(seen);
        assert_eq!(told.len(), RECORDS_MAX, "what nobody reads is forgotten");
        assert_eq!(
            told.last().unwrap().1.body,
            RecordBody::ShuttingDown(TextBody { text: (RECORDS_MAX + 4).to_string() })
        );
        assert!(hub.records_after(told.last().unwrap().0).is_empty());
        assert_eq!(hub.latest("prod").0, seen, "a record is no change of a status");
    }

    #[test]
    fn a_ticket_takes_only_its_own_outage_and_only_once() {
        let (hub, _questions) = hub();
        let told = |cluster: &str, ticket: &str| NoticeBody {
            cluster: cluster.into(),
            ack_token: ticket.into(),
            ..NoticeBody::default()
        };
        let by =
            |ticket: &str| Vec::from_iter(hub.outages(ticket).into_iter().map(|(_, seen)| seen.map(|seen| seen.name)));
        hub.offer(&[told("prod", "aa"), told("edge", "bb"), told("old", "")]);
        for (tickets, by) in [("", "Eve"), ("a", "Eve"), ("aaa", "Eve"), ("cc-aa", "Kim"), ("aa", "Ann")] {
            hub.see(tickets, by);
        }
        assert_eq!((by("aa"), by("bb"), by("")), (vec![Some("Kim".to_owned())], vec![None], vec![]));
        hub.offer(&[told("prod", "aa")]);
        assert_eq!((by("aa"), by("bb"), hub.awaits_somebody()), (vec![Some("Kim".to_owned())], vec![], false));
        hub.offer(&[told("prod", "dd")]);
        assert_eq!((by("aa"), by("dd"), hub.awaits_somebody()), (vec![], vec![None], true));
    }

    #[tokio::test]
    async fn an_answer_reaches_the_one_who_asked() {
        let (hub, mut questions) = hub();
        let answering = async {
            let mut owed = Owed::default();
            let first = owed.take(questions.recv().await.unwrap());
            let second = owed.take(questions.recv().await.unwrap());
            owed.answer(second.id, CommandReply::Done(second.by));
            owed.answer(first.id, CommandReply::Done(first.by));
        };
        let (a, b, ()) = tokio::join!(hub.ask("a".into(), resume()), hub.ask("b".into(), resume()), answering);
        assert_eq!((a, b), (Ok(CommandReply::Done("a".into())), Ok(CommandReply::Done("b".into()))));
    }

    #[tokio::test]
    async fn no_number_of_readers_keeps_a_command_out() {
        let (hub, mut questions) = hub();
        let hub = Arc::new(hub);
        let mut reading = tokio::task::JoinSet::new();
        for _ in 0..2 * ASKS_MAX {
            let hub = Arc::clone(&hub);
            let ask = OperatorAction::Preview(defib_engine::command::RecoveryRequest::default());
            let reader = reading.spawn(async move { hub.ask("a".into(), ask).await });
            tokio::task::yield_now().await;
            // A client that disconnects does not free a place for the next one.
            reader.abort();
        }
        assert_eq!(questions.len(), PREVIEWS_MAX);
        let answering = async {
            for _ in 0..PREVIEWS_MAX {
                assert!(matches!(questions.recv().await.unwrap().command.kind, OperatorAction::Preview(_)));
            }
            let pause = questions.recv().await.unwrap();
            let _ = pause.answer.send(CommandReply::Done("paused".into()));
        };
        let (paused, ()) = tokio::join!(biased; hub.ask("b".into(), resume()), answering);
        assert_eq!(paused, Ok(CommandReply::Done("paused".into())));
    }

    #[tokio::test]
    async fn a_loop_that_is_gone_or_full_is_told_apart() {
        let (hub, mut questions) = hub();
        let mut waiting = tokio::task::JoinSet::new();
        let hub = Arc::new(hub);
        for _ in 0..ASKS_MAX {
            let hub = Arc::clone(&hub);
            waiting.spawn(async move { hub.ask("a".into(), resume()).await });
        }
        while questions.len() < ASKS_MAX {
            tokio::task::yield_now().await;
        }
        assert_eq!(hub.ask("a".into(), resume()).await, Err(HubError::Full));
        questions.close();
        while questions.recv().await.is_some() {}
        assert_eq!(waiting.join_next().await.unwrap().unwrap(), Err(HubError::Cut), "it was taken");
        assert_eq!(hub.ask("a".into(), resume()).await, Err(HubError::Ended));
    }
}
