//! Limits the number of concurrent TLS handshakes.
//!
//! A handshake costs ten times as much as a request on an open connection. When hundreds start at once, all of them
//! time out and start again. A handshake with an unresponsive server holds its permit only briefly, so it does not
//! delay the others.

use std::time::{Duration, Instant};

use defib_engine::observation::{ProbeFailure, TimeoutStage, UnknownStateCause};
use defib_system::scheduling_delay;
use defib_system::timeout_clock::{StallExcludingInstant, timeout, timeout_at};
use defib_transport::{ProbeError, io_errors};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::Semaphore;
use tokio_rustls::Connect;
use tokio_rustls::client::TlsStream;

/// At most this many handshakes run at once.
const CONCURRENT_HANDSHAKES_MAX: usize = 32;
/// A handshake holds its permit for at most this long, and then continues without one.
const PERMIT_HOLD_MAX: Duration = Duration::from_millis(100);
/// A shorter wait for a permit takes too little of a probe's time to explain a timeout.
const MIN_REPORTED_WAIT: Duration = Duration::from_millis(50);

static HANDSHAKE_PERMITS: Semaphore = Semaphore::const_new(CONCURRENT_HANDSHAKES_MAX);

/// No handshake permit became free, so no request was sent to the server.
pub(crate) const HANDSHAKE_QUEUE_TIMEOUT_ERROR: ProbeError =
    ProbeError::ServerStateUnknown(UnknownStateCause::DefibOverloaded);

/// Waits for a permit, calls `on_start`, and performs the handshake.
///
/// # Errors
/// [`ProbeError`]. It is [`HANDSHAKE_QUEUE_TIMEOUT_ERROR`] if no permit was free by `deadline`.
pub(crate) async fn run_concurrency_limited_handshake<S: AsyncRead + AsyncWrite + Unpin>(
    deadline: StallExcludingInstant,
    mut handshake: Connect<S>,
    on_start: impl FnOnce(),
) -> Result<TlsStream<S>, ProbeError> {
    let queued_at = Instant::now();
    // The semaphore is never closed.
    let permit = timeout_at(deadline, HANDSHAKE_PERMITS.acquire()).await.map_err(|_| HANDSHAKE_QUEUE_TIMEOUT_ERROR)?;
    if queued_at.elapsed() >= MIN_REPORTED_WAIT {
        scheduling_delay::record_stall(queued_at.elapsed());
    }
    on_start();
    let limited = async {
        if let Ok(result) = timeout(PERMIT_HOLD_MAX, &mut handshake).await {
            return result;
        }
        drop(permit);
        handshake.await
    };
    let result = timeout_at(deadline, limited).await.map_err(|_| ProbeFailure::Timeout(TimeoutStage::Handshake))?;
    result.map_err(|error| io_errors::probe_error_from_io(&error, TimeoutStage::Handshake))
}

#[cfg(test)]
mod tests {
    use defib_transport::testing::{LOOPBACK, LoopbackServer, TestCa};
    use defib_transport::tls::PemCredentialLoader;

    use super::*;
    use crate::client::grpc_connection::CachedGrpcConnection;

    #[tokio::test]
    async fn missing_permit_is_blamed_on_defib() {
        let ca = TestCa::new();
        let directory = tempfile::tempdir().unwrap();
        let config = PemCredentialLoader::new(&ca.write_client_credential(directory.path())).client_config().unwrap();
        let server = LoopbackServer::start_tls(ca.mtls_acceptor(LOOPBACK, 2100), |_| std::future::pending()).await;
        let all_permits =
            HANDSHAKE_PERMITS.acquire_many(u32::try_from(CONCURRENT_HANDSHAKES_MAX).unwrap()).await.unwrap();
        let connection = CachedGrpcConnection::new(server.address);
        let query = connection.call(
            |_| std::future::ready(Ok(config.clone())),
            Duration::from_millis(50),
            |_| std::future::ready(Ok(())),
        );
        let result = query.await;
        drop(all_permits);
        assert_eq!(result, Err(ProbeError::ServerStateUnknown(UnknownStateCause::DefibOverloaded)));
    }
}
