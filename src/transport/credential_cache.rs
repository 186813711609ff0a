//! In-memory credential cache. A separate thread reads the credential, so a hung disk blocks no caller.
//!
//! A credential is cached for [`CREDENTIAL_TTL`]. After that, the next caller starts a reload and waits for it only
//! briefly. If the disk hangs or the files are unusable (most likely a half-finished rotation), the previous credential
//! stays in use until its certificate expires, and the credentials probe reports the problem. Each credential has at
//! most one reader thread, however long it hangs, and that thread does not block process exit. Each
//! [`CredentialSource`] parses its own files.

use std::fmt::Debug;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use defib_engine::observation::UnknownStateCause;
use defib_system::timeout_clock::{StallExcludingInstant, timeout_at};
use hyper::header::HeaderValue;
use rustls::ClientConfig;
use tokio::sync::watch;

use crate::ProbeError;
use crate::server_route::KubeconfigRoute;

/// How long a credential is cached, and so the longest delay before a rotated certificate is used.
pub const CREDENTIAL_TTL: Duration = Duration::from_secs(5);

/// How long a failed read is cached. Shorter, because someone may be fixing the files.
pub const CREDENTIAL_ERROR_TTL: Duration = Duration::from_millis(500);

/// How long a caller waits for a reload before it gets the previous credential. A local file takes microseconds.
const RELOAD_WAIT: Duration = Duration::from_millis(100);

/// Stack size of the reader thread, which needs little.
const READER_STACK_BYTES: usize = 512 * 1024;

/// The source of a credential. Reading may block.
pub trait CredentialSource: Debug + Send + Sync + 'static {
    /// Reads the current credential. Implementations cache the parts that have not changed.
    ///
    /// # Errors
    /// [`ProbeError::ServerStateUnknown`] for a local problem.
    fn read(&self) -> Result<TlsConfigAndAuthHeader, ProbeError>;

    /// Returns the metadata of the most recently read credential, even if it has expired.
    fn metadata(&self) -> CredentialMetadata;

    /// Returns the route that connections with this credential take; `None` if they are direct. Must not block.
    fn route(&self) -> Option<Arc<KubeconfigRoute>> {
        None
    }

    /// Called when a server has rejected the credential. Must not block.
    fn mark_rejected(&self) {}

    /// Names what a slow read waits for.
    fn blocking_dependency_name(&self) -> &'static str {
        "the disk"
    }
}

/// The TLS configuration and authorization header that a connection needs.
#[derive(Clone, Debug)]
pub struct TlsConfigAndAuthHeader {
    /// The client certificate, if any, and the trusted CAs.
    pub tls_config: Arc<ClientConfig>,
    /// The `Authorization` header of every HTTP request, if the credential is a token.
    pub authorization_header: Option<HeaderValue>,
}

impl From<Arc<ClientConfig>> for TlsConfigAndAuthHeader {
    fn from(tls_config: Arc<ClientConfig>) -> TlsConfigAndAuthHeader {
        TlsConfigAndAuthHeader { tls_config, authorization_header: None }
    }
}

impl TlsConfigAndAuthHeader {
    /// Returns whether the credential is unchanged since `other` was read.
    pub fn is_same_as(&self, other: &TlsConfigAndAuthHeader) -> bool {
        Arc::ptr_eq(&self.tls_config, &other.tls_config) && self.authorization_header == other.authorization_header
    }
}

/// The metadata of a credential. Does not include the private key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CredentialMetadata {
    /// Expiry time of the certificate. `None` if it was never read.
    pub not_after: Option<SystemTime>,
    /// Total validity period of the certificate.
    pub lifetime: Option<Duration>,
    /// The certificate's organizations, in order: Talos roles or Kubernetes groups.
    pub roles_or_groups: Vec<String>,
    /// The endpoints listed in the credential file, if any.
    pub endpoints: Vec<String>,
    /// Paths of the certificate file and the CA file.
    pub certificate_and_ca_paths: Option<(PathBuf, PathBuf)>,
    /// The latest expiry time among the trusted CAs.
    pub ca_not_after: Option<SystemTime>,
}

/// A credential that is cached in memory and reloaded in the background.
#[derive(Debug)]
pub struct CredentialCache {
    source: Arc<dyn CredentialSource>,
    ttl: Duration,
    state: Arc<watch::Sender<CredentialCacheState>>,
}

#[derive(Debug, Default)]
struct CredentialCacheState {
    last_read: Option<CredentialRead>,
    /// The last usable credential and its metadata.
    last_good: Option<(TlsConfigAndAuthHeader, CredentialMetadata)>,
    /// When the reader thread started. `None` if no read is in progress.
    reading_since: Option<Instant>,
}

/// The result of one read of the credential.
#[derive(Clone, Debug)]
struct CredentialRead {
    finished_at: Instant,
    auth: Result<TlsConfigAndAuthHeader, ProbeError>,
    /// Why the current files are unusable, while the previous credential stays in use.
    reload_error: Option<ProbeError>,
    metadata: CredentialMetadata,
}

/// The status of one of defib's credentials.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CredentialStatus {
    /// Empty if the credential was never read.
    pub metadata: CredentialMetadata,
    /// Why the credential cannot be used or reloaded.
    pub load_error: Option<String>,
}

impl CredentialCache {
    /// Creates the cache without reading the source.
    pub fn new(source: impl CredentialSource) -> CredentialCache {
        CredentialCache { source: Arc::new(source), ttl: CREDENTIAL_TTL, state: Arc::default() }
    }

    /// See [`CredentialSource::route`].
    pub fn route(&self) -> Option<Arc<KubeconfigRoute>> {
        self.source.route()
    }

    /// See [`CredentialSource::mark_rejected`].
    pub fn mark_rejected(&self) {
        self.source.mark_rejected();
    }

    /// Returns the TLS configuration, for callers that send no authorization header. See
    /// [`CredentialCache::client_auth`].
    ///
    /// # Errors
    /// As [`CredentialCache::client_auth`].
    pub async fn client_config(&self, deadline: StallExcludingInstant) -> Result<Arc<ClientConfig>, ProbeError> {
        Ok(self.client_auth(deadline).await?.tls_config)
    }

    /// Returns the cached credential, reloading it if it is stale.
    ///
    /// # Errors
    /// [`ProbeError::ServerStateUnknown`] if the credential is unusable, or the first read did not finish by
    /// `deadline`.
    pub async fn client_auth(&self, deadline: StallExcludingInstant) -> Result<TlsConfigAndAuthHeader, ProbeError> {
        let now = Instant::now();
        let (last, started_at) = {
            let state = self.state.borrow();
            if let Some(last) = &state.last_read
                && last.is_fresh(now, self.ttl)
            {
                return last.auth.clone();
            }
            (state.last_read.clone(), state.reading_since)
        };
        let started_at = match started_at {
            Some(started_at) => started_at,
            None => self.start_read(now)?,
        };
        let remaining = RELOAD_WAIT.saturating_sub(started_at.elapsed());
        let wait_until = if last.is_some() { deadline.min(StallExcludingInstant::now() + remaining) } else { deadline };
        match (self.wait_for_read(started_at, wait_until).await, last) {
            (Some(read), _) | (None, Some(read)) => read.auth,
            (None, None) => {
                Err(ProbeError::ServerStateUnknown(UnknownStateCause::LocalError(self.hung_read_message(started_at))))
            }
        }
    }

    /// Reloads the credential and returns its status. A read that does not finish by `deadline` is reported as a
    /// problem.
    pub async fn reload_and_get_status(&self, deadline: StallExcludingInstant) -> CredentialStatus {
        let now = Instant::now();
        let reading_since = self.state.borrow().reading_since;
        let started = match reading_since {
            Some(started_at) => Ok(started_at),
            None => self.start_read(now),
        };
        let started_at = match started {
            Ok(started_at) => started_at,
            Err(error) => {
                return CredentialStatus {
                    metadata: CredentialMetadata::default(),
                    load_error: Some(error_message(&error)),
                };
            }
        };
        let finished = self.wait_for_read(started_at, deadline).await;
        let hang_problem = if finished.is_none() { Some(self.hung_read_message(started_at)) } else { None };
        let last = finished.or_else(|| self.state.borrow().last_read.clone());
        let describe_problem = |last: &CredentialRead| match (&last.reload_error, &last.auth) {
            (Some(error), _) => Some(format!("{}; still using the previously loaded credential", error_message(error))),
            (None, Err(error)) => Some(error_message(error)),
            (None, Ok(_)) => None,
        };
        let problem = last.as_ref().and_then(describe_problem);
        CredentialStatus {
            metadata: last.map(|last| last.metadata).unwrap_or_default(),
            load_error: hang_problem.or(problem),
        }
    }

    /// Starts a read unless one is in progress, and returns its start time.
    fn start_read(&self, now: Instant) -> Result<Instant, ProbeError> {
        let mut started_at = None;
        // Returning false updates the state without waking the callers that wait for a result.
        self.state.send_if_modified(|state| {
            started_at = state.reading_since;
            state.reading_since = Some(started_at.unwrap_or(now));
            false
        });
        if let Some(started_at) = started_at {
            return Ok(started_at);
        }
        let source = Arc::clone(&self.source);
        let state = Arc::clone(&self.state);
        let thread = std::thread::Builder::new().name("credential".to_owned()).stack_size(READER_STACK_BYTES);
        let spawned = thread.spawn(move || {
            let auth = source.read();
            let metadata = source.metadata();
            state.send_modify(|state| state.record_read(auth, metadata));
        });
        if let Err(error) = spawned {
            self.state.send_modify(|state| state.reading_since = None);
            return Err(ProbeError::ServerStateUnknown(UnknownStateCause::LocalError(format!(
                "cannot start a thread to read the credential: {error}"
            ))));
        }
        Ok(now)
    }

    fn hung_read_message(&self, started_at: Instant) -> String {
        let dependency = self.source.blocking_dependency_name();
        let millis = started_at.elapsed().as_millis();
        format!("cannot read the credential because {dependency} has not responded for {millis} ms")
    }

    /// Waits for the read that began at `started_at`. Returns `None` if it does not finish by `deadline`. A caller that
    /// runs late may find the next read in progress already, and must not wait for that one.
    async fn wait_for_read(&self, started_at: Instant, deadline: StallExcludingInstant) -> Option<CredentialRead> {
        let mut state = self.state.subscribe();
        let finished = timeout_at(deadline, state.wait_for(|state| state.reading_since != Some(started_at))).await;
        finished.ok()?.ok()?.last_read.clone()
    }
}

impl CredentialCacheState {
    /// Records the result of a read. Logs a fallback to the previous credential once.
    fn record_read(&mut self, auth: Result<TlsConfigAndAuthHeader, ProbeError>, metadata: CredentialMetadata) {
        let finished_at = Instant::now();
        self.reading_since = None;
        let is_unexpired =
            |metadata: &CredentialMetadata| metadata.not_after.is_none_or(|not_after| not_after > SystemTime::now());
        let read = match (auth, self.last_good.clone()) {
            (Ok(auth), _) => {
                self.last_good = Some((auth.clone(), metadata.clone()));
                CredentialRead { finished_at, auth: Ok(auth), reload_error: None, metadata }
            }
            (Err(error), Some((previous, metadata))) if is_unexpired(&metadata) => {
                if self.last_read.as_ref().is_none_or(|last| last.reload_error.is_none()) {
                    tracing::warn!("{}; still using the previously loaded credential", error_message(&error));
                }
                CredentialRead { finished_at, auth: Ok(previous), reload_error: Some(error), metadata }
            }
            (Err(error), _) => CredentialRead { finished_at, auth: Err(error), reload_error: None, metadata },
        };
        self.last_read = Some(read);
    }
}

impl CredentialRead {
    fn is_fresh(&self, now: Instant, ttl: Duration) -> bool {
        let ttl = if self.auth.is_ok() && self.reload_error.is_none() { ttl } else { CREDENTIAL_ERROR_TTL };
        now.saturating_duration_since(self.finished_at) < ttl
    }
}

fn error_message(error: &ProbeError) -> String {
    match error {
        ProbeError::ServerStateUnknown(UnknownStateCause::LocalError(text)) => text.clone(),
        error => error.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;
    use std::sync::mpsc::{Receiver, Sender, channel};

    use super::*;

    /// A source whose reads block until the test sends a result.
    #[derive(Debug)]
    struct BlockingSource {
        results: Mutex<Receiver<Result<Arc<ClientConfig>, ProbeError>>>,
    }

    impl CredentialSource for BlockingSource {
        fn read(&self) -> Result<TlsConfigAndAuthHeader, ProbeError> {
            let result = self.results.lock().unwrap().recv();
            result
                .unwrap_or(Err(ProbeError::ServerStateUnknown(UnknownStateCause::LocalError("gone".to_owned()))))
                .map(TlsConfigAndAuthHeader::from)
        }

        fn metadata(&self) -> CredentialMetadata {
            CredentialMetadata { not_after: Some(in_an_hour()), ..CredentialMetadata::default() }
        }
    }

    /// The same instant for the whole test.
    fn in_an_hour() -> SystemTime {
        static AT: std::sync::LazyLock<SystemTime> =
            std::sync::LazyLock::new(|| SystemTime::now() + Duration::from_secs(3_600));
        *AT
    }

    fn blocking_cache() -> (CredentialCache, Sender<Result<Arc<ClientConfig>, ProbeError>>) {
        let (sender, receiver) = channel();
        (
            CredentialCache {
                ttl: Duration::ZERO,
                ..CredentialCache::new(BlockingSource { results: Mutex::new(receiver) })
            },
            sender,
        )
    }

    fn empty_tls_config() -> Arc<ClientConfig> {
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let builder = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
        Arc::new(builder.with_root_certificates(rustls::RootCertStore::empty()).with_no_client_auth())
    }

    fn short_deadline() -> StallExcludingInstant {
        StallExcludingInstant::now() + Duration::from_millis(50)
    }

    fn local_error(text: &str) -> ProbeError {
        ProbeError::ServerStateUnknown(UnknownStateCause::LocalError(text.to_owned()))
    }

    #[tokio::test]
    async fn hung_first_read_fails_at_deadline() {
        let (cache, sender) = blocking_cache();
        for _ in 0..3 {
            let deadline = short_deadline();
            let Err(ProbeError::ServerStateUnknown(UnknownStateCause::LocalError(reason))) =
                cache.client_config(deadline).await
            else {
                unreachable!()
            };
            assert!(reason.contains("has not responded"), "{reason}");
            assert!(StallExcludingInstant::now() >= deadline);
        }
        let status = cache.reload_and_get_status(short_deadline()).await;
        assert!(status.load_error.unwrap().contains("has not responded"));
        assert_eq!(status.metadata.not_after, None);
        sender.send(Ok(empty_tls_config())).unwrap();
        cache.client_config(StallExcludingInstant::now() + Duration::from_secs(10)).await.unwrap();
        // Only one thread reads, however many callers wait, so no second result is consumed.
        drop(sender);
        let status = cache.reload_and_get_status(StallExcludingInstant::now() + Duration::from_secs(10)).await;
        assert_eq!(status.load_error.as_deref(), Some("gone; still using the previously loaded credential"));
    }

    #[tokio::test]
    async fn uses_cached_credential_while_disk_hangs() {
        let (cache, sender) = blocking_cache();
        let first = empty_tls_config();
        sender.send(Ok(Arc::clone(&first))).unwrap();
        cache.client_config(StallExcludingInstant::now() + Duration::from_secs(10)).await.unwrap();
        // The disk now hangs and the deadline is far away: callers get the previous credential.
        for _ in 0..3 {
            let again = cache.client_config(StallExcludingInstant::now() + Duration::from_secs(600)).await.unwrap();
            assert!(Arc::ptr_eq(&first, &again));
        }
        let status = cache.reload_and_get_status(short_deadline()).await;
        assert_eq!(status.metadata.not_after, Some(in_an_hour()));
        assert!(status.load_error.unwrap().contains("has not responded"));
    }

    #[tokio::test]
    async fn late_caller_does_not_wait_for_the_next_read() {
        let (cache, sender) = blocking_cache();
        let first_started_at = cache.start_read(Instant::now()).unwrap();
        sender.send(Ok(empty_tls_config())).unwrap();
        cache.wait_for_read(first_started_at, StallExcludingInstant::now() + Duration::from_secs(10)).await.unwrap();
        let second_started_at = cache.start_read(Instant::now()).unwrap();
        assert!(cache.wait_for_read(second_started_at, short_deadline()).await.is_none());
        assert!(cache.wait_for_read(first_started_at, short_deadline()).await.is_some());
    }

    /// Polls until the cache returns `expected`. On a busy machine a reload can take longer than the caller waits, and
    /// the caller then gets the previous credential again.
    async fn wait_for_config(cache: &CredentialCache, expected: &Arc<ClientConfig>) {
        let started_at = std::time::Instant::now();
        while !cache.client_config(short_deadline()).await.is_ok_and(|config| Arc::ptr_eq(&config, expected)) {
            assert!(started_at.elapsed() < Duration::from_secs(30), "the new credential was not loaded");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    #[tokio::test]
    async fn picks_up_rotation_and_retries_failed_read_soon() {
        let (cache, sender) = blocking_cache();
        let long_deadline = || StallExcludingInstant::now() + Duration::from_secs(10);
        sender.send(Err(local_error("half rotated"))).unwrap();
        assert_eq!(cache.client_config(long_deadline()).await.unwrap_err(), local_error("half rotated"));
        let fixed = empty_tls_config();
        sender.send(Ok(Arc::clone(&fixed))).unwrap();
        // The earlier error stays cached briefly.
        assert!(cache.client_config(long_deadline()).await.is_err());
        wait_for_config(&cache, &fixed).await;
        sender.send(Err(local_error("no pair"))).unwrap();
        let status = cache.reload_and_get_status(long_deadline()).await;
        assert_eq!(status.metadata.not_after, Some(in_an_hour()));
        assert_eq!(status.load_error.as_deref(), Some("no pair; still using the previously loaded credential"));
        assert!(
            Arc::ptr_eq(&cache.client_config(long_deadline()).await.unwrap(), &fixed),
            "the previous credential stays in use during an incomplete rotation"
        );
        let rotated = empty_tls_config();
        sender.send(Ok(Arc::clone(&rotated))).unwrap();
        wait_for_config(&cache, &rotated).await;
    }

    #[test]
    fn does_not_fall_back_to_expired_certificate() {
        let mut state = CredentialCacheState::default();
        state.record_read(
            Ok(empty_tls_config().into()),
            CredentialMetadata { not_after: Some(SystemTime::UNIX_EPOCH), ..CredentialMetadata::default() },
        );
        state.record_read(Err(local_error("no pair")), CredentialMetadata::default());
        assert_eq!(state.last_read.unwrap().auth.unwrap_err(), local_error("no pair"));
    }
}
