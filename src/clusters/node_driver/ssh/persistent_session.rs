//! A persistent session with a node. Requests run one at a time, and failed logins are repeated with a backoff.

use std::sync::Arc;
use std::time::{Duration, Instant};

use defib_engine::observation::{ProbeFailure, TimeoutStage};
use defib_system::timeout_clock::{StallExcludingInstant, timeout_at};
use defib_transport::ProbeError;
use tokio::sync::Mutex;

use super::session::{NodeScriptSession, ScriptResponse};

/// The script limits a watch to two minutes and other commands to seconds, so a request of this age is stuck.
pub(super) const STUCK_REQUEST_AGE: Duration = Duration::from_secs(300);
const MAX_NETWORK_ERROR_BACKOFF: Duration = Duration::from_secs(5);
/// For all other errors, such as a changed host key or an outdated script.
const MAX_SETUP_ERROR_BACKOFF: Duration = Duration::from_secs(20);
/// Each rejected key is logged on the node, and may count towards a ban.
const REJECTED_KEY_BACKOFF: Duration = Duration::from_secs(300);

#[derive(Debug, Default)]
pub(super) struct PersistentSshSession {
    state: Mutex<PersistentSessionState>,
    /// Shared by all sessions with the same key.
    key_rejection: Arc<Mutex<Option<CachedError>>>,
}

#[derive(Debug, Default)]
struct PersistentSessionState {
    session: Option<NodeScriptSession>,
    last_error: Option<CachedError>,
    backoff: Duration,
}

/// An error that is returned without a new login until `retry_at`.
#[derive(Debug)]
struct CachedError {
    error: ProbeError,
    retry_at: Instant,
}

impl PersistentSshSession {
    /// Returns another session that logs in to the same node with the same key.
    pub(super) fn new_session_to_same_node(&self) -> PersistentSshSession {
        PersistentSshSession { state: Mutex::default(), key_rejection: Arc::clone(&self.key_rejection) }
    }

    /// Ends the wait after a rejected key.
    #[cfg(test)]
    pub(super) async fn expire_key_rejection(&self) {
        self.key_rejection.lock().await.iter_mut().for_each(|rejection| rejection.retry_at = Instant::now());
    }

    /// Returns the script's output. `connect` is called if there is no usable session.
    pub(super) async fn request(
        &self,
        request: &str,
        deadline: StallExcludingInstant,
        connect: impl FnOnce() -> Result<NodeScriptSession, ProbeError>,
    ) -> Result<String, ProbeError> {
        self.stream(request, deadline, connect, |_| {}).await
    }

    /// Like [`Self::request`], and passes each line of the output to `on_line` as it arrives.
    pub(super) async fn stream(
        &self,
        request: &str,
        deadline: StallExcludingInstant,
        connect: impl FnOnce() -> Result<NodeScriptSession, ProbeError>,
        on_line: impl Fn(&str),
    ) -> Result<String, ProbeError> {
        self.response_to(request, deadline, connect, on_line).await?.into_output()
    }

    /// Like [`Self::stream`], but returns the response whatever its status.
    pub(super) async fn response_to(
        &self,
        request: &str,
        deadline: StallExcludingInstant,
        connect: impl FnOnce() -> Result<NodeScriptSession, ProbeError>,
        on_line: impl Fn(&str),
    ) -> Result<ScriptResponse, ProbeError> {
        let exchange = self.exchange(request, connect, on_line);
        // Always a connect timeout: a later stage would mean that the node's kernel responds, which ssh does not show.
        timeout_at(deadline, exchange).await.unwrap_or(Err(ProbeFailure::Timeout(TimeoutStage::Connect).into()))
    }

    async fn exchange(
        &self,
        request: &str,
        connect: impl FnOnce() -> Result<NodeScriptSession, ProbeError>,
        on_line: impl Fn(&str),
    ) -> Result<ScriptResponse, ProbeError> {
        let state = &mut *self.state.lock().await;
        state.session.take_if(|session| session.has_closed() || session.pending_request_age() > STUCK_REQUEST_AGE);
        let session = match &mut state.session {
            Some(session) => session,
            empty => {
                self.reserve_login(state.last_error.as_ref()).await?;
                empty.insert(connect()?)
            }
        };
        let error = match self.log_in_and_stream(session, request, on_line).await {
            Ok(response) => {
                state.backoff = Duration::ZERO;
                return Ok(response);
            }
            Err(error) => error,
        };
        let cache_for = |backoff| Some(CachedError { error: error.clone(), retry_at: Instant::now() + backoff });
        if session.was_key_rejected {
            *self.key_rejection.lock().await = cache_for(REJECTED_KEY_BACKOFF);
        }
        let is_network_error = matches!(&error, ProbeError::ServerFailed(failure) if !failure.is_unusable_response());
        let limit = if is_network_error { MAX_NETWORK_ERROR_BACKOFF } else { MAX_SETUP_ERROR_BACKOFF };
        state.backoff = (state.backoff * 4).clamp(Duration::from_secs(1), limit);
        state.last_error = cache_for(state.backoff);
        state.session = None;
        Err(error)
    }

    /// Returns the cached error if no login is due. Only one session at a time retries a rejected key.
    async fn reserve_login(&self, last_error: Option<&CachedError>) -> Result<(), ProbeError> {
        let mut key_rejection = self.key_rejection.lock().await;
        if let Some(cached) = key_rejection.iter().chain(last_error).find(|cached| Instant::now() < cached.retry_at) {
            return Err(cached.error.clone());
        }
        if let Some(rejection) = key_rejection.as_mut() {
            rejection.retry_at = Instant::now() + MAX_SETUP_ERROR_BACKOFF;
        }
        Ok(())
    }

    async fn log_in_and_stream(
        &self,
        session: &mut NodeScriptSession,
        request: &str,
        on_line: impl Fn(&str),
    ) -> Result<ScriptResponse, ProbeError> {
        // An older session keeps working after its key is removed, so only a new login clears a rejection.
        if !session.is_logged_in() {
            session.log_in().await?;
            *self.key_rejection.lock().await = None;
        }
        session.stream(request, on_line).await
    }
}
