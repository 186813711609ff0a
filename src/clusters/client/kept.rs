//! A credential in memory. A separate thread reads it, so a disk that hangs blocks no caller.
//!
//! A credential that was read serves for [`KEPT`]. Then the next caller starts another reading, and waits for it only a
//! moment. The disk may not answer, or the files may be unusable, most likely because a rotation is half done. Then the
//! earlier credential goes on serving until its certificate expires, and the probe of defib's credentials reports the
//! problem. At most one thread a credential reads, however long it hangs, and it does not keep the process from ending.
//! Not here: what the files contain (`tls`, `talos`).

use std::fmt::Debug;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use defib_base::awake_time::{self, timeout_at};
use defib_engine::observation::UnknownCause;
use hyper::header::HeaderValue;
use rustls::ClientConfig;
use tokio::sync::watch;

use super::Trouble;

/// A credential serves for this long after a reading. So a rotated certificate is used after this time at the latest.
pub const KEPT: Duration = Duration::from_secs(5);

/// After a failed reading the next one comes sooner, because somebody may be correcting the files.
pub const KEPT_BROKEN: Duration = Duration::from_millis(500);

/// How long a caller waits for a reading before it gets the earlier credential. A local file takes microseconds.
const PATIENCE: Duration = Duration::from_millis(100);

/// The stack of the reading thread, which needs little.
const STACK_BYTES: usize = 512 * 1024;

/// The source of a credential. Reading may block.
pub trait Source: Debug + Send + Sync + 'static {
    /// Reads the current credential. A source remembers what did not change.
    ///
    /// # Errors
    /// [`Trouble::Unknown`]: a problem on defib's side.
    fn read(&self) -> Result<Access, Trouble>;

    /// The details of the credential that was read last, also if it has expired.
    fn holds(&self) -> Holds;
}

/// What a connection needs from a credential.
#[derive(Clone, Debug)]
pub struct Access {
    /// Our certificate, if there is one, and the CAs that we trust.
    pub tls: Arc<ClientConfig>,
    /// The `Authorization` header of every HTTP request, if the credential is a token.
    pub authorization: Option<HeaderValue>,
}

impl From<Arc<ClientConfig>> for Access {
    fn from(tls: Arc<ClientConfig>) -> Access {
        Access { tls, authorization: None }
    }
}

impl Access {
    /// Nothing has changed since `other` was read.
    pub(super) fn is(&self, other: &Access) -> bool {
        Arc::ptr_eq(&self.tls, &other.tls) && self.authorization == other.authorization
    }
}

/// The details of a credential, without its key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Holds {
    /// Until when its certificate is valid. None if it was never read.
    pub not_after: Option<SystemTime>,
    /// How long its certificate is valid in all.
    pub lifetime: Option<Duration>,
    /// The organizations of its certificate, in order: Talos's roles, Kubernetes's groups.
    pub groups: Vec<String>,
    /// The endpoints that its file names. Empty if it names none.
    pub endpoints: Vec<String>,
    /// The files with its certificate, and with the CAs that it trusts.
    pub files: Option<(PathBuf, PathBuf)>,
    /// Until when the last of these CAs is valid.
    pub authority_not_after: Option<SystemTime>,
}

/// A credential that is kept in memory.
#[derive(Debug)]
pub struct Kept {
    source: Arc<dyn Source>,
    serves: Duration,
    state: Arc<watch::Sender<State>>,
}

#[derive(Debug, Default)]
struct State {
    last: Option<Reading>,
    /// The last usable credential, and its details.
    good: Option<(Access, Holds)>,
    /// When the reading thread started. None if no thread reads.
    reading: Option<Instant>,
}

/// The result of a reading.
#[derive(Clone, Debug)]
struct Reading {
    ended: Instant,
    access: Result<Access, Trouble>,
    /// Why the current files cannot be used, while the earlier credential still serves.
    broken: Option<Trouble>,
    holds: Holds,
}

/// The state of one of our credentials.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Look {
    /// Its details. Empty if it was never read.
    pub holds: Holds,
    /// Why it cannot be used, or cannot be read any more.
    pub problem: Option<String>,
}

impl Kept {
    /// Nothing is opened yet.
    #[must_use]
    pub fn new(source: impl Source) -> Kept {
        Kept { source: Arc::new(source), serves: KEPT, state: Arc::default() }
    }

    /// TLS for one connection, for callers that send no header; see [`Kept::access`].
    ///
    /// # Errors
    /// As [`Kept::access`].
    pub async fn client_config(&self, until: awake_time::AwakeInstant) -> Result<Arc<ClientConfig>, Trouble> {
        Ok(self.access(until).await?.tls)
    }

    /// Everything that one connection needs.
    ///
    /// # Errors
    /// [`Trouble::Unknown`]: the credential cannot be used, or the first reading did not end by `until`.
    pub async fn access(&self, until: awake_time::AwakeInstant) -> Result<Access, Trouble> {
        let now = Instant::now();
        let (last, began) = {
            let state = self.state.borrow();
            if let Some(last) = state.last.as_ref().filter(|last| last.serves(now, self.serves)) {
                return last.access.clone();
            }
            (state.last.clone(), state.reading)
        };
        let began = match began {
            Some(began) => began,
            None => self.begin(now)?,
        };
        let rest = PATIENCE.saturating_sub(began.elapsed());
        let patience = if last.is_some() { until.min(awake_time::AwakeInstant::now() + rest) } else { until };
        match (self.ended(patience).await, last) {
            (Some(reading), _) | (None, Some(reading)) => reading.access,
            (None, None) => Err(Trouble::Unknown(UnknownCause::LocalError(hangs(began)))),
        }
    }

    /// Reads the credential, and returns its state. A reading that does not end by `until` is a problem, too.
    pub async fn look(&self, until: awake_time::AwakeInstant) -> Look {
        let now = Instant::now();
        let began = self.state.borrow().reading;
        let began = match began.map_or_else(|| self.begin(now), Ok) {
            Ok(began) => began,
            Err(trouble) => return Look { holds: Holds::default(), problem: Some(said(&trouble)) },
        };
        let ended = self.ended(until).await;
        let hangs = ended.is_none().then(|| hangs(began));
        let last = ended.or_else(|| self.state.borrow().last.clone());
        let broken = |last: &Reading| match (&last.broken, &last.access) {
            (Some(trouble), _) => Some(format!("{}; the one that was read before still serves", said(trouble))),
            (None, Err(trouble)) => Some(said(trouble)),
            (None, Ok(_)) => None,
        };
        let problem = last.as_ref().and_then(broken);
        Look { holds: last.map(|last| last.holds).unwrap_or_default(), problem: hangs.or(problem) }
    }

    /// Starts a reading, unless another caller has started one.
    fn begin(&self, now: Instant) -> Result<Instant, Trouble> {
        let mut began = None;
        self.state.send_if_modified(|state| {
            began = state.reading;
            state.reading = Some(began.unwrap_or(now));
            false
        });
        if let Some(began) = began {
            return Ok(began);
        }
        let (source, state) = (Arc::clone(&self.source), Arc::clone(&self.state));
        let thread = std::thread::Builder::new().name("credential".to_owned()).stack_size(STACK_BYTES);
        let spawned = thread.spawn(move || {
            let (access, holds) = (source.read(), source.holds());
            state.send_modify(|state| state.take(access, holds));
        });
        if let Err(error) = spawned {
            self.state.send_modify(|state| state.reading = None);
            return Err(Trouble::Unknown(UnknownCause::LocalError(format!(
                "cannot start a thread that reads our credential: {error}"
            ))));
        }
        Ok(now)
    }

    /// The result of the current reading. None if it does not end by `until`.
    async fn ended(&self, until: awake_time::AwakeInstant) -> Option<Reading> {
        let mut state = self.state.subscribe();
        let ended = timeout_at(until, state.wait_for(|state| state.reading.is_none())).await;
        ended.ok()?.ok()?.last.clone()
    }
}

impl State {
    /// Takes the result of a reading. When an earlier credential goes on serving, that is logged once.
    fn take(&mut self, access: Result<Access, Trouble>, holds: Holds) {
        let ended = Instant::now();
        self.reading = None;
        let lasts = |holds: &Holds| holds.not_after.is_none_or(|until| until > SystemTime::now());
        let reading = match (access, self.good.clone().filter(|(_, holds)| lasts(holds))) {
            (Ok(access), _) => {
                self.good = Some((access.clone(), holds.clone()));
                Reading { ended, access: Ok(access), broken: None, holds }
            }
            (Err(trouble), Some((good, holds))) => {
                if self.last.as_ref().is_none_or(|last| last.broken.is_none()) {
                    tracing::warn!("{}; the one that was read before still serves", said(&trouble));
                }
                Reading { ended, access: Ok(good), broken: Some(trouble), holds }
            }
            (Err(trouble), None) => Reading { ended, access: Err(trouble), broken: None, holds },
        };
        self.last = Some(reading);
    }
}

impl Reading {
    fn serves(&self, now: Instant, serves: Duration) -> bool {
        let serves = if self.access.is_ok() && self.broken.is_none() { serves } else { KEPT_BROKEN };
        now.saturating_duration_since(self.ended) < serves
    }
}

fn hangs(began: Instant) -> String {
    format!("our credential is not read: its disk does not answer since {} ms", began.elapsed().as_millis())
}

fn said(trouble: &Trouble) -> String {
    match trouble {
        Trouble::Unknown(UnknownCause::LocalError(text)) => text.clone(),
        trouble => trouble.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;
    use std::sync::mpsc::{Receiver, Sender, channel};

    use super::*;

    /// A disk that answers when the test lets it.
    #[derive(Debug)]
    struct Disk {
        answers: Mutex<Receiver<Result<Arc<ClientConfig>, Trouble>>>,
    }

    impl Source for Disk {
        fn read(&self) -> Result<Access, Trouble> {
            let answer = self.answers.lock().unwrap().recv();
            answer.unwrap_or(Err(Trouble::Unknown(UnknownCause::LocalError("gone".to_owned())))).map(Access::from)
        }

        fn holds(&self) -> Holds {
            Holds { not_after: Some(in_an_hour()), ..Holds::default() }
        }
    }

    /// The same instant for the whole test.
    fn in_an_hour() -> SystemTime {
        static AT: std::sync::LazyLock<SystemTime> =
            std::sync::LazyLock::new(|| SystemTime::now() + Duration::from_secs(3_600));
        *AT
    }

    fn disk() -> (Kept, Sender<Result<Arc<ClientConfig>, Trouble>>) {
        let (answer, answers) = channel();
        (Kept { serves: Duration::ZERO, ..Kept::new(Disk { answers: Mutex::new(answers) }) }, answer)
    }

    fn config() -> Arc<ClientConfig> {
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let builder = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
        Arc::new(builder.with_root_certificates(rustls::RootCertStore::empty()).with_no_client_auth())
    }

    fn soon() -> awake_time::AwakeInstant {
        awake_time::AwakeInstant::now() + Duration::from_millis(50)
    }

    fn broken(text: &str) -> Trouble {
        Trouble::Unknown(UnknownCause::LocalError(text.to_owned()))
    }

    #[tokio::test]
    async fn a_disk_that_hangs_from_the_start_costs_a_deadline_and_no_more() {
        let (kept, answer) = disk();
        for _ in 0..3 {
            let until = soon();
            let Err(Trouble::Unknown(UnknownCause::LocalError(why))) = kept.client_config(until).await else {
                unreachable!()
            };
            assert!(why.contains("does not answer"), "{why}");
            assert!(awake_time::AwakeInstant::now() >= until);
        }
        let look = kept.look(soon()).await;
        assert!(look.problem.unwrap().contains("does not answer"));
        assert_eq!(look.holds.not_after, None);
        answer.send(Ok(config())).unwrap();
        kept.client_config(awake_time::AwakeInstant::now() + Duration::from_secs(10)).await.unwrap();
        // Only one thread reads, however many callers wait: a second answer is not used.
        drop(answer);
        let look = kept.look(awake_time::AwakeInstant::now() + Duration::from_secs(10)).await;
        assert_eq!(look.problem.as_deref(), Some("gone; the one that was read before still serves"));
    }

    #[tokio::test]
    async fn what_was_read_serves_while_the_disk_hangs() {
        let (kept, answer) = disk();
        let first = config();
        answer.send(Ok(Arc::clone(&first))).unwrap();
        kept.client_config(awake_time::AwakeInstant::now() + Duration::from_secs(10)).await.unwrap();
        // The disk no longer answers, and the deadline is far: callers get the earlier credential.
        for _ in 0..3 {
            let again = kept.client_config(awake_time::AwakeInstant::now() + Duration::from_secs(600)).await.unwrap();
            assert!(Arc::ptr_eq(&first, &again));
        }
        let look = kept.look(soon()).await;
        assert_eq!(look.holds.not_after, Some(in_an_hour()));
        assert!(look.problem.unwrap().contains("does not answer"));
    }

    /// On a busy machine a reading takes longer than its caller waits, and the caller gets the earlier credential once
    /// more.
    async fn comes(kept: &Kept, wanted: &Arc<ClientConfig>) {
        let since = std::time::Instant::now();
        while !kept.client_config(soon()).await.is_ok_and(|given| Arc::ptr_eq(&given, wanted)) {
            assert!(since.elapsed() < Duration::from_secs(30), "it is never picked up");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    #[tokio::test]
    async fn what_changed_is_picked_up_and_trouble_is_read_again_soon() {
        let (kept, answer) = disk();
        let late = || awake_time::AwakeInstant::now() + Duration::from_secs(10);
        answer.send(Err(broken("half rotated"))).unwrap();
        assert_eq!(kept.client_config(late()).await.unwrap_err(), broken("half rotated"));
        let mended = config();
        answer.send(Ok(Arc::clone(&mended))).unwrap();
        // For a moment the earlier trouble is still the answer.
        assert!(kept.client_config(late()).await.is_err());
        comes(&kept, &mended).await;
        answer.send(Err(broken("no pair"))).unwrap();
        let look = kept.look(late()).await;
        assert_eq!(look.holds.not_after, Some(in_an_hour()));
        assert_eq!(look.problem.as_deref(), Some("no pair; the one that was read before still serves"));
        assert!(
            Arc::ptr_eq(&kept.client_config(late()).await.unwrap(), &mended),
            "half a rotation takes no sight away"
        );
        let rotated = config();
        answer.send(Ok(Arc::clone(&rotated))).unwrap();
        comes(&kept, &rotated).await;
    }

    #[test]
    fn a_certificate_that_has_ended_does_not_go_on_serving() {
        let mut state = State::default();
        state.take(Ok(config().into()), Holds { not_after: Some(SystemTime::UNIX_EPOCH), ..Holds::default() });
        state.take(Err(broken("no pair")), Holds::default());
        assert_eq!(state.last.unwrap().access.unwrap_err(), broken("no pair"));
    }
}
