//! Clients for the components of a control plane: dialling, TLS, and the reason of a failure.
//!
//! A client gets one request and returns the answer, or a [`Trouble`]. One deadline covers everything that it does, the
//! dial included. The size of an answer has a limit. Each client connects to exactly one address, never through another
//! node. Not here: what an answer means, and when to ask or to repeat (`observe`).

pub mod certificate;
pub mod channel;
pub mod cluster_api;
mod cluster_info;
mod connection_age;
pub mod credential;
pub mod disconnect;
pub mod endpoint;
pub mod etcd;
pub mod exchange;
pub mod exposition;
pub mod failure;
pub(crate) mod handshake;
pub mod kept;
mod kubeconfig;
pub mod kubernetes;
pub mod named;
pub mod nodes;
pub mod talos;
pub mod tls;
pub(crate) mod turn;

#[cfg(test)]
pub(crate) mod testing;

use std::time::Duration;

use defib_engine::observation::{ProbeFailure, ProbeOutcome, UnknownCause};

/// A TCP connection attempt ends after this time, also if the whole deadline is longer. A machine that is up answers a
/// SYN in far less, and a lost SYN is sent again after 1 s.
pub const CONNECT_WITHIN: Duration = Duration::from_millis(1_500);

/// At most this many characters of a text from the server are shown.
pub(crate) const DETAIL_CHARS: usize = 160;

/// Why there is no answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Trouble {
    /// The other side failed.
    #[error("{0}")]
    Failed(ProbeFailure),
    /// The state of the other side is unknown.
    #[error("{0}")]
    Unknown(UnknownCause),
}

impl Trouble {
    /// A failure on our own side, before the request was sent. The text includes the causes, because the error itself
    /// is not shown again.
    pub(crate) fn own_side(error: impl std::error::Error) -> Trouble {
        let mut said = error.to_string();
        let mut source = error.source();
        while let Some(error) = source {
            said = format!("{said}: {error}");
            source = error.source();
        }
        Trouble::Unknown(UnknownCause::LocalError(said))
    }
}

impl From<ProbeFailure> for Trouble {
    fn from(failure: ProbeFailure) -> Trouble {
        Trouble::Failed(failure)
    }
}

impl From<Trouble> for ProbeOutcome {
    fn from(trouble: Trouble) -> ProbeOutcome {
        match trouble {
            Trouble::Failed(failure) => ProbeOutcome::Unhealthy(failure),
            Trouble::Unknown(why) => ProbeOutcome::Unknown(why),
        }
    }
}

/// The beginning of a text from the server, on one line and without control characters, which could move a terminal's
/// cursor. It has no backticks either, which mark defib's own commands.
pub fn detail(text: &str) -> String {
    let tame = |c: char| if c.is_control() { ' ' } else { c };
    defib_base::sanitize::replace_backticks(&text.trim().chars().take(DETAIL_CHARS).map(tame).collect::<String>())
}
