//! Decides when a cached TLS connection no longer reflects what a new client would get. TLS checks certificates only in
//! the handshake, so an old connection keeps working after they have expired.

use std::time::{Duration, SystemTime};

use defib_system::timeout_clock::StallExcludingInstant;
use defib_transport::certificate::not_after;
use rustls::pki_types::UnixTime;

#[derive(Clone, Copy, Debug)]
pub(super) struct ConnectionExpiry {
    /// The earliest expiry of any certificate in the server's chain.
    expires: Option<SystemTime>,
    replace_at: Option<StallExcludingInstant>,
}

impl ConnectionExpiry {
    /// For a new connection to a server with this chain, in DER.
    pub(super) fn new(chain: &[impl AsRef<[u8]>], max_age: Option<Duration>) -> ConnectionExpiry {
        ConnectionExpiry {
            expires: chain.iter().filter_map(|certificate| not_after(certificate.as_ref())).min(),
            replace_at: max_age.map(|duration| StallExcludingInstant::now() + duration),
        }
    }

    /// Returns whether the connection may still be used, by the clock that rustls would use for a new handshake.
    pub(super) fn is_reusable(self) -> bool {
        let now = SystemTime::UNIX_EPOCH + Duration::from_secs(UnixTime::now().as_secs());
        self.expires.is_none_or(|expires| now <= expires)
            && self.replace_at.is_none_or(|at| StallExcludingInstant::now() < at)
    }
}

#[cfg(test)]
pub(super) mod tests {
    use defib_engine::observation::{ProbeFailure, TlsFault};
    use defib_transport::ProbeError;

    /// Repeats a request until it fails because the server's certificate has expired.
    pub(crate) async fn wait_for_certificate_expiry(request: impl AsyncFn() -> Option<ProbeError>) {
        for _ in 0..600 {
            if let Some(ProbeError::ServerFailed(ProbeFailure::Tls { fault: TlsFault::Expired(_), .. })) =
                request().await
            {
                return;
            }
            tokio::time::sleep(std::time::Duration::from_millis(100)).await;
        }
        panic!("the client still trusts the server a minute later");
    }
}
