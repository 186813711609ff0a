//! Network code that probes, notifications and listeners share: DNS, TCP, proxies, TLS, HTTP/1.1, and typed failures.

pub mod certificate;
pub mod credential_cache;
pub mod dns;
pub mod hosting_provider;
pub mod http_request;
pub mod io_errors;
pub mod metrics_auth;
pub mod proxy;
pub mod remote_service;
pub mod server_route;
#[cfg(any(test, feature = "testing"))]
#[expect(clippy::unwrap_used, reason = "a test helper fails by panicking")]
pub mod testing;
pub mod tls;

use std::time::Duration;

use defib_engine::observation::{ProbeFailure, ProbeOutcome, UnknownStateCause};

/// The timeout of a TCP connection attempt, even if the overall deadline is longer. A machine that is up answers a SYN
/// much sooner, and a lost SYN is retransmitted after 1 s.
pub const CONNECT_TIMEOUT: Duration = Duration::from_millis(1_500);

/// The `User-Agent` of every request that defib sends.
pub const DEFIB_USER_AGENT: &str = concat!("defib/", env!("CARGO_PKG_VERSION"));

/// Why a request got no response.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProbeError {
    /// The server failed.
    #[error("{0}")]
    ServerFailed(ProbeFailure),
    /// The state of the server is unknown.
    #[error("{0}")]
    ServerStateUnknown(UnknownStateCause),
}

impl ProbeError {
    /// Creates an error for a local failure before the request was sent. The text includes the causes, because the
    /// error itself is not shown again.
    pub fn from_local_error(error: impl std::error::Error) -> ProbeError {
        let mut message = error.to_string();
        let mut source = error.source();
        while let Some(error) = source {
            message = format!("{message}: {error}");
            source = error.source();
        }
        ProbeError::ServerStateUnknown(UnknownStateCause::LocalError(message))
    }
}

impl From<ProbeFailure> for ProbeError {
    fn from(failure: ProbeFailure) -> ProbeError {
        ProbeError::ServerFailed(failure)
    }
}

impl From<ProbeError> for ProbeOutcome {
    fn from(error: ProbeError) -> ProbeOutcome {
        match error {
            ProbeError::ServerFailed(failure) => ProbeOutcome::Failed(failure),
            ProbeError::ServerStateUnknown(cause) => ProbeOutcome::Unknown(cause),
        }
    }
}
