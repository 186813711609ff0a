//! TLS failure kinds, as far as rules must distinguish them. The display text is in [`super::ProbeFailure::Tls`].

use crate::time::UnixMs;

/// Why a TLS connection failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TlsFault {
    /// The server's certificate has expired; the time, if the certificate shows it.
    Expired(Option<UnixMs>),
    /// The server's certificate is not valid before this time.
    NotYetValid(Option<UnixMs>),
    /// defib does not trust the CA of the server's certificate. The text has the CA's name and identifies its key. Two
    /// servers with the same text have certificates of the same CA.
    UnknownAuthority(String),
    /// The server's certificate is for another address.
    NameMismatch {
        /// The DNS names in the certificate. Bounded by the probe.
        names: Vec<String>,
    },
    /// The server ended the handshake with this alert.
    HandshakeAlert(u8),
    /// Anything else.
    Other,
}

impl TlsFault {
    /// Whether both have the same cause. Two expired certificates always do, whatever their dates. Two unknown CAs do
    /// only if they are the same CA.
    pub fn has_same_cause(&self, other: &TlsFault) -> bool {
        match (self, other) {
            (TlsFault::UnknownAuthority(issuer), TlsFault::UnknownAuthority(other_issuer)) => issuer == other_issuer,
            _ => std::mem::discriminant(self) == std::mem::discriminant(other),
        }
    }
}
