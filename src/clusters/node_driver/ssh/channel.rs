//! A persistent session with a node. Requests run one at a time, and failed logins are repeated with a backoff.

use std::time::{Duration, Instant};

use defib_engine::observation::{ProbeFailure, TimeoutStage};
use defib_system::timeout_clock::{StallAwareInstant, timeout_at};
use defib_transport::ProbeError;
use tokio::sync::Mutex;

use super::session::ScriptSession;

/// The script limits its own commands to seconds, so one that is silent for this long is stuck.
const STUCK_SESSION_AGE: Duration = Duration::from_secs(300);
const MAX_NETWORK_ERROR_BACKOFF: Duration = Duration::from_secs(5);
/// For all other errors, such as a changed host key or an outdated script.
const MAX_SETUP_ERROR_BACKOFF: Duration = Duration::from_secs(20);
/// Each rejected key is logged on the node, and may count towards a ban.
const REJECTED_KEY_BACKOFF: Duration = Duration::from_secs(300);

#[derive(Debug, Default)]
pub(super) struct SshChannel(Mutex<ChannelState>);

#[derive(Debug, Default)]
struct ChannelState {
    session: Option<ScriptSession>,
    /// The last error, and until when it is returned without a new attempt.
    last_error: Option<(ProbeError, Instant)>,
    backoff: Duration,
}

impl SshChannel {
    /// Returns the script's output. `connect` is called if there is no usable session.
    pub(super) async fn request(
        &self,
        request: &str,
        deadline: StallAwareInstant,
        connect: impl FnOnce() -> Result<ScriptSession, ProbeError>,
    ) -> Result<String, ProbeError> {
        let exchange = async { self.0.lock().await.request(request, connect).await };
        // Always a connect timeout: a later stage would mean that the node's kernel responds, which ssh does not show.
        timeout_at(deadline, exchange).await.unwrap_or(Err(ProbeFailure::Timeout(TimeoutStage::Connect).into()))
    }
}

impl ChannelState {
    async fn request(
        &mut self,
        request: &str,
        connect: impl FnOnce() -> Result<ScriptSession, ProbeError>,
    ) -> Result<String, ProbeError> {
        if let Some((error, retry_at)) = &self.last_error
            && Instant::now() < *retry_at
        {
            return Err(error.clone());
        }
        self.session.take_if(|session| session.has_closed() || session.pending_request_age() > STUCK_SESSION_AGE);
        let session = match &mut self.session {
            Some(session) => session,
            empty => empty.insert(connect()?),
        };
        match session.request(request).await {
            Ok(response) => {
                self.backoff = Duration::ZERO;
                response.into_output()
            }
            Err(error) => {
                let is_network_error =
                    matches!(&error, ProbeError::ServerFailed(failure) if !failure.is_inconclusive());
                let limit = if is_network_error { MAX_NETWORK_ERROR_BACKOFF } else { MAX_SETUP_ERROR_BACKOFF };
                self.backoff = if session.was_key_rejected {
                    REJECTED_KEY_BACKOFF
                } else {
                    (self.backoff * 4).clamp(Duration::from_secs(1), limit)
                };
                self.last_error = Some((error.clone(), Instant::now() + self.backoff));
                self.session = None;
                Err(error)
            }
        }
    }
}
