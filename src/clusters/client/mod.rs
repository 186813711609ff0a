//! Clients for the components of a control plane: dialing, TLS, and failure classification.
//!
//! A client takes one request and returns the response or a [`ProbeError`]. One deadline covers everything, including
//! the dial. The size of a response is limited. Each client connects to exactly one address, never through another
//! node. Interpreting responses and scheduling probes is the job of `observe`.

pub mod certificate;
pub mod channel;
pub mod cluster_api;
mod cluster_info;
mod connection_age;
pub mod credential;
pub mod credential_cache;
pub mod disconnect;
pub mod dns;
pub mod endpoint;
pub mod etcd;
pub mod exchange;
pub mod exposition;
pub mod failure;
pub(crate) mod handshake;
pub(crate) mod handshake_queue;
mod kubeconfig;
pub mod kubernetes;
pub mod nodes;
pub mod talos;
pub mod tls;

#[cfg(test)]
pub(crate) mod testing;

use std::time::Duration;

use defib_engine::observation::{ProbeFailure, ProbeOutcome, UnknownCause};

/// The timeout of a TCP connection attempt, even if the overall deadline is longer. A machine that is up answers a SYN
/// much sooner, and a lost SYN is retransmitted after 1 s.
pub const CONNECT_TIMEOUT: Duration = Duration::from_millis(1_500);

/// At most this many characters of a text from the server are shown.
pub(crate) const MAX_DETAIL_CHARS: usize = 160;

/// Why a request got no response.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProbeError {
    /// The server failed.
    #[error("{0}")]
    Failed(ProbeFailure),
    /// The state of the server is unknown.
    #[error("{0}")]
    Unknown(UnknownCause),
}

impl ProbeError {
    /// Creates an error for a local failure before the request was sent. The text includes the causes, because the
    /// error itself is not shown again.
    pub(crate) fn local(error: impl std::error::Error) -> ProbeError {
        let mut message = error.to_string();
        let mut source = error.source();
        while let Some(error) = source {
            message = format!("{message}: {error}");
            source = error.source();
        }
        ProbeError::Unknown(UnknownCause::LocalError(message))
    }
}

impl From<ProbeFailure> for ProbeError {
    fn from(failure: ProbeFailure) -> ProbeError {
        ProbeError::Failed(failure)
    }
}

impl From<ProbeError> for ProbeOutcome {
    fn from(error: ProbeError) -> ProbeOutcome {
        match error {
            ProbeError::Failed(failure) => ProbeOutcome::Unhealthy(failure),
            ProbeError::Unknown(cause) => ProbeOutcome::Unknown(cause),
        }
    }
}

/// Truncates text from the server to one line without control characters, which could move a terminal's cursor. Also
/// replaces backticks, which mark defib's own commands.
pub fn sanitize_detail(text: &str) -> String {
    let blank_control = |c: char| if c.is_control() { ' ' } else { c };
    defib_formats::sanitize::replace_backticks(
        &text.trim().chars().take(MAX_DETAIL_CHARS).map(blank_control).collect::<String>(),
    )
}
