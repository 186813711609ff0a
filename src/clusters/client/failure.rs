//! Turns errors of the operating system into typed failures.
//!
//! Every client dials through [`dial`] and converts its input and output errors through [`of_io`], so that the same
//! cause has the same name over every protocol. Not here: errors of rustls (`tls`), and errors of HTTP or gRPC (their
//! clients).

use std::io::{Error, ErrorKind};
use std::net::SocketAddr;

use defib_base::awake_time::{AwakeInstant, timeout_at};
use defib_engine::observation::{ProbeFailure, TimeoutStage, UnknownCause};
use tokio::net::TcpStream;

use super::{CONNECT_WITHIN, Trouble, detail, tls};

/// What an input or output error in this stage says about the server.
#[must_use]
pub fn of_io(error: &Error, stage: TimeoutStage) -> ProbeFailure {
    if let Some(error) = tls::behind(error) {
        return tls::classify(error);
    }
    match error.kind() {
        ErrorKind::ConnectionRefused => ProbeFailure::Refused,
        ErrorKind::ConnectionReset
        | ErrorKind::ConnectionAborted
        | ErrorKind::BrokenPipe
        | ErrorKind::NotConnected
        | ErrorKind::UnexpectedEof
        | ErrorKind::WriteZero => ProbeFailure::Reset,
        ErrorKind::HostUnreachable | ErrorKind::NetworkUnreachable | ErrorKind::NetworkDown => {
            ProbeFailure::Unreachable
        }
        // The kernel's own timeout for a peer that does not answer.
        ErrorKind::TimedOut => ProbeFailure::Timeout(stage),
        ErrorKind::InvalidData => ProbeFailure::Malformed(detail(&error.to_string())),
        _ => ProbeFailure::Protocol(detail(&error.to_string())),
    }
}

/// The same for errors that may lie on defib's side (no file descriptor, no port, no permission), or may be the
/// server's refusal of defib's certificate.
pub fn trouble_of_io(error: &Error, stage: TimeoutStage) -> Trouble {
    if let Some(words) = tls::behind(error).and_then(tls::refuses_us) {
        return Trouble::Unknown(UnknownCause::Unauthorized(words.to_owned()));
    }
    // Linux: EPERM, EMFILE, ENFILE, ENOMEM, ENOBUFS, EACCES, EADDRINUSE, EADDRNOTAVAIL come before any packet leaves.
    match error.raw_os_error() {
        Some(1 | 12 | 13 | 23 | 24 | 98 | 99 | 105) => Trouble::own_side(error),
        _ => Trouble::Failed(of_io(error, stage)),
    }
}

/// Connects within [`CONNECT_WITHIN`], and not after `until`. Small writes are sent at once.
///
/// # Errors
/// A failure of the stage [`TimeoutStage::Connect`], or a problem on defib's side.
pub(crate) async fn dial(address: SocketAddr, until: AwakeInstant) -> Result<TcpStream, Trouble> {
    let until = until.min(AwakeInstant::now() + CONNECT_WITHIN);
    match timeout_at(until, TcpStream::connect(address)).await {
        Err(_) => Err(ProbeFailure::Timeout(TimeoutStage::Connect).into()),
        Ok(Err(error)) => Err(trouble_of_io(&error, TimeoutStage::Connect)),
        Ok(Ok(stream)) => {
            // Without this option a request may wait for an acknowledgement. If it cannot be set, that only costs time.
            if let Err(error) = stream.set_nodelay(true) {
                tracing::debug!(%address, %error, "cannot send small writes at once");
            }
            Ok(stream)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_what_the_kernel_says() {
        let cases = [
            (ErrorKind::ConnectionRefused, ProbeFailure::Refused),
            (ErrorKind::ConnectionReset, ProbeFailure::Reset),
            (ErrorKind::BrokenPipe, ProbeFailure::Reset),
            (ErrorKind::UnexpectedEof, ProbeFailure::Reset),
            (ErrorKind::HostUnreachable, ProbeFailure::Unreachable),
            (ErrorKind::NetworkUnreachable, ProbeFailure::Unreachable),
            (ErrorKind::TimedOut, ProbeFailure::Timeout(TimeoutStage::Handshake)),
        ];
        for (kind, expected) in cases {
            assert_eq!(of_io(&Error::from(kind), TimeoutStage::Handshake), expected, "{kind:?}");
        }
    }

    #[test]
    fn our_own_lack_of_descriptors_says_nothing_of_the_other_side() {
        let error = Error::from_raw_os_error(24);
        assert!(matches!(trouble_of_io(&error, TimeoutStage::Connect), Trouble::Unknown(_)));
    }
}
