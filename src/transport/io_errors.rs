//! Classifies operating system errors as probe failures.
//!
//! Every client connects through [`dial`] and converts its I/O errors through [`classify_io_error`], so that the same
//! cause is reported the same way for every protocol. rustls errors are classified in `tls`, HTTP and gRPC errors in
//! their clients.

use std::io::{Error, ErrorKind};
use std::net::SocketAddr;

use defib_engine::observation::{ProbeFailure, TimeoutStage, UnknownStateCause};
use defib_formats::sanitize::sanitize_server_text;
use defib_system::timeout_clock::{StallExcludingInstant, timeout_at};
use tokio::net::TcpStream;

use crate::{CONNECT_TIMEOUT, ProbeError, tls};

/// Linux errors that occur before any packet is sent: EPERM, ENOMEM, EACCES, ENFILE, EMFILE, EADDRINUSE, EADDRNOTAVAIL
/// and ENOBUFS.
const LOCAL_ERRNOS: [i32; 8] = [1, 12, 13, 23, 24, 98, 99, 105];

/// Classifies an I/O error in `stage` as a failure of the server.
pub fn classify_io_error(error: &Error, stage: TimeoutStage) -> ProbeFailure {
    if let Some(error) = tls::as_rustls_error(error) {
        return tls::classify_tls_error(error);
    }
    match error.kind() {
        ErrorKind::ConnectionRefused => ProbeFailure::ConnectionRefused,
        ErrorKind::ConnectionReset
        | ErrorKind::ConnectionAborted
        | ErrorKind::BrokenPipe
        | ErrorKind::NotConnected
        | ErrorKind::UnexpectedEof
        | ErrorKind::WriteZero => ProbeFailure::ConnectionReset,
        ErrorKind::HostUnreachable | ErrorKind::NetworkUnreachable | ErrorKind::NetworkDown => {
            ProbeFailure::Unreachable
        }
        // The kernel's own timeout for a peer that does not answer.
        ErrorKind::TimedOut => ProbeFailure::Timeout(stage),
        ErrorKind::InvalidData => ProbeFailure::MalformedResponse(sanitize_server_text(&error.to_string())),
        _ => ProbeFailure::ProtocolViolation(sanitize_server_text(&error.to_string())),
    }
}

/// Like [`classify_io_error`], but also recognizes local errors (no file descriptor, no port, no permission) and the
/// server's rejection of defib's certificate.
pub fn probe_error_from_io(error: &Error, stage: TimeoutStage) -> ProbeError {
    if let Some(reason) = tls::as_rustls_error(error).and_then(tls::client_cert_rejection_reason) {
        return ProbeError::ServerStateUnknown(UnknownStateCause::Unauthorized(reason.to_owned()));
    }
    if error.raw_os_error().is_some_and(|errno| LOCAL_ERRNOS.contains(&errno)) {
        return ProbeError::from_local_error(error);
    }
    ProbeError::ServerFailed(classify_io_error(error, stage))
}

/// Connects within [`CONNECT_TIMEOUT`] and before `deadline`, and sets `TCP_NODELAY`.
///
/// # Errors
/// A failure in [`TimeoutStage::Connect`], or a local error.
pub async fn dial(address: SocketAddr, deadline: StallExcludingInstant) -> Result<TcpStream, ProbeError> {
    let until = deadline.min(StallExcludingInstant::now() + CONNECT_TIMEOUT);
    match timeout_at(until, TcpStream::connect(address)).await {
        Err(_) => Err(ProbeFailure::Timeout(TimeoutStage::Connect).into()),
        Ok(Err(error)) => Err(probe_error_from_io(&error, TimeoutStage::Connect)),
        Ok(Ok(stream)) => {
            // Without this option a request may wait for an acknowledgement. If it cannot be set, that only costs time.
            if let Err(error) = stream.set_nodelay(true) {
                tracing::debug!(%address, %error, "cannot set TCP_NODELAY");
            }
            Ok(stream)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn classifies_kernel_errors() {
        let cases = [
            (ErrorKind::ConnectionRefused, ProbeFailure::ConnectionRefused),
            (ErrorKind::ConnectionReset, ProbeFailure::ConnectionReset),
            (ErrorKind::BrokenPipe, ProbeFailure::ConnectionReset),
            (ErrorKind::UnexpectedEof, ProbeFailure::ConnectionReset),
            (ErrorKind::HostUnreachable, ProbeFailure::Unreachable),
            (ErrorKind::NetworkUnreachable, ProbeFailure::Unreachable),
            (ErrorKind::TimedOut, ProbeFailure::Timeout(TimeoutStage::Handshake)),
        ];
        for (kind, expected) in cases {
            assert_eq!(classify_io_error(&Error::from(kind), TimeoutStage::Handshake), expected, "{kind:?}");
        }
    }

    #[test]
    fn local_descriptor_exhaustion_is_not_a_server_failure() {
        const EMFILE: i32 = 24;
        let error = Error::from_raw_os_error(EMFILE);
        assert!(matches!(probe_error_from_io(&error, TimeoutStage::Connect), ProbeError::ServerStateUnknown(_)));
    }
}
