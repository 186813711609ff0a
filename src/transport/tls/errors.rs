//! Describes what a failed TLS handshake or a broken session says about the server.
//!
//! rustls describes most causes by its own identifiers, but the reader of a finding needs to know what is wrong and on
//! which side. Each cause that an operator can encounter has a sentence here; the others have a number.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use defib_engine::observation::{ProbeFailure, TlsFault};
use defib_engine::time::UnixMs;
use defib_formats::sanitize::sanitize_server_text;
use rustls::pki_types::UnixTime;
use rustls::{AlertDescription, CertificateError, Error, OtherError, PeerIncompatible};

use crate::certificate;

/// Classifies a rustls error as a failure of the server.
pub fn classify_tls_error(error: &Error) -> ProbeFailure {
    let text = match error {
        // One example is plain HTTP on the port.
        Error::InvalidMessage(_) => {
            return ProbeFailure::MalformedResponse("the server did not respond with TLS".to_owned());
        }
        Error::InvalidCertificate(fault) => return classify_certificate_error(fault),
        Error::AlertReceived(alert) => {
            return ProbeFailure::Tls {
                fault: TlsFault::HandshakeAlert(u8::from(*alert)),
                detail: sanitize_server_text(&describe_alert(*alert)),
            };
        }
        Error::PeerIncompatible(reason) => describe_incompatibility(reason).to_owned(),
        Error::NoCertificatesPresented => "the server presented no certificate".to_owned(),
        Error::DecryptError => "cannot decrypt the server's data (modified in transit)".to_owned(),
        Error::PeerSentOversizedRecord => "the server sent an oversized TLS record".to_owned(),
        _ => "the server violated the TLS protocol".to_owned(),
    };
    ProbeFailure::Tls { fault: TlsFault::Other, detail: sanitize_server_text(&text) }
}

/// The certificate was issued by this CA, which defib does not trust.
#[derive(Debug, thiserror::Error)]
#[error("unknown CA {0}")]
struct UnknownCaError(String);

/// Adds the CA's name, which rustls omits, to an unknown-issuer error.
pub(super) fn with_ca_name(error: Error, last_certificate: &[u8]) -> Error {
    match &error {
        // A CA that was recreated under its old name signs with a different key.
        Error::InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::BadSignature) => {
            match certificate::describe_issuer(last_certificate) {
                Some(name) => CertificateError::Other(OtherError(Arc::new(UnknownCaError(name)))).into(),
                None => error,
            }
        }
        _ => error,
    }
}

/// The certificate is not in the operator's list of pinned certificates. Holds its fingerprint.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct UnpinnedCertificateError(String);

/// Returns the error for a certificate that is not pinned.
pub fn unpinned_certificate_error(fingerprint: String) -> Error {
    CertificateError::Other(OtherError(Arc::new(UnpinnedCertificateError(fingerprint)))).into()
}

fn classify_certificate_error(error: &CertificateError) -> ProbeFailure {
    let format_time = |time: &UnixTime| {
        humantime::format_rfc3339_seconds(SystemTime::UNIX_EPOCH + Duration::from_secs(time.as_secs()))
    };
    let to_unix_ms =
        |time: &UnixTime| i64::try_from(time.as_secs()).ok().and_then(|secs| secs.checked_mul(1_000)).map(UnixMs);
    let (fault, text) = match error {
        CertificateError::ExpiredContext { not_after, .. } => (
            TlsFault::Expired(to_unix_ms(not_after)),
            format!("the server certificate expired at {}", format_time(not_after)),
        ),
        CertificateError::Expired => (TlsFault::Expired(None), "the server certificate has expired".to_owned()),
        CertificateError::NotValidYetContext { not_before, .. } => (
            TlsFault::NotYetValid(to_unix_ms(not_before)),
            format!("the server certificate is not valid until {}", format_time(not_before)),
        ),
        CertificateError::NotValidYet => {
            (TlsFault::NotYetValid(None), "the server certificate is not yet valid".to_owned())
        }
        CertificateError::UnknownIssuer | CertificateError::BadSignature => {
            (TlsFault::UnknownAuthority(String::new()), "the server certificate is signed by an unknown CA".to_owned())
        }
        CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => {
            let fault = TlsFault::NameMismatch { names: presented_dns_names(error) };
            (fault, "the server certificate is not valid for this address".to_owned())
        }
        CertificateError::Other(OtherError(error)) if error.is::<UnknownCaError>() => {
            let name = error.downcast_ref().map_or_else(String::new, |UnknownCaError(name)| name.clone());
            let text = format!("the server certificate is signed by an unknown CA (issuer {name})");
            (TlsFault::UnknownAuthority(name), text)
        }
        CertificateError::Other(OtherError(error)) if error.is::<UnpinnedCertificateError>() => {
            (TlsFault::Other, format!("the server's fingerprint is not in `fingerprints`; it is {error}"))
        }
        error => (TlsFault::Other, describe_other_certificate_error(error).to_owned()),
    };
    ProbeFailure::Tls { fault, detail: sanitize_server_text(&text) }
}

/// rustls lists each name as `DnsName("cp1")`.
fn presented_dns_names(error: &CertificateError) -> Vec<String> {
    const MAX_NAMES: usize = 32;
    let CertificateError::NotValidForNameContext { presented, .. } = error else { return Vec::new() };
    let names = presented.iter().filter_map(|name| name.strip_prefix("DnsName(\"")?.strip_suffix("\")"));
    names.take(MAX_NAMES).map(sanitize_server_text).collect()
}

fn describe_other_certificate_error(error: &CertificateError) -> &'static str {
    match error {
        CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. } => {
            "the certificate is not valid for server authentication"
        }
        CertificateError::Revoked => "the server certificate was revoked",
        CertificateError::BadEncoding | CertificateError::UnhandledCriticalExtension => {
            "cannot parse the server certificate"
        }
        // At present this means P-521 and DSA. rustls has the exact algorithm in a field that will be renamed.
        CertificateError::UnsupportedSignatureAlgorithmContext { .. }
        | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => {
            "the server certificate uses an unsupported signature algorithm (such as P-521)"
        }
        _ => "the server certificate failed verification",
    }
}

fn describe_incompatibility(reason: &PeerIncompatible) -> &'static str {
    match reason {
        PeerIncompatible::ServerDoesNotSupportTls12Or13
        | PeerIncompatible::ServerTlsVersionIsDisabledByOurConfig
        | PeerIncompatible::Tls12NotOffered
        | PeerIncompatible::Tls12NotOfferedOrEnabled => "the server does not support TLS 1.2 or TLS 1.3",
        PeerIncompatible::NoCertificateRequestSignatureSchemesInCommon => {
            "the server does not support the key type of defib's client certificate"
        }
        _ => "the server and defib have no cipher suite or TLS parameters in common",
    }
}

/// The alerts with which a server rejects the client certificate, and the meaning of each.
const CLIENT_REJECTION_ALERTS: [(AlertDescription, &str); 9] = [
    (AlertDescription::BadCertificate, "the server rejected the client certificate"),
    (
        AlertDescription::UnsupportedCertificate,
        "the server does not support this certificate type; check that it is a client certificate",
    ),
    (AlertDescription::CertificateRevoked, "the client certificate was revoked"),
    (AlertDescription::CertificateExpired, "the client certificate has expired according to the server's clock"),
    (AlertDescription::CertificateUnknown, "the server rejected the client certificate"),
    (AlertDescription::CertificateRequired, "the server requires a client certificate"),
    (AlertDescription::UnknownCA, "the server does not trust the client certificate's CA"),
    (AlertDescription::AccessDenied, "the server denied access"),
    // The client's CA was recreated under its old name.
    (AlertDescription::DecryptError, "the client certificate is not signed by the server's CA"),
];

fn describe_alert(alert: AlertDescription) -> String {
    if let Some(text) = describe_rejection_alert(alert) {
        return text.to_owned();
    }
    match alert {
        AlertDescription::HandshakeFailure | AlertDescription::InsufficientSecurity => {
            "the server and defib have no cipher suite or TLS parameters in common".to_owned()
        }
        AlertDescription::ProtocolVersion => "the server does not support TLS 1.2 or TLS 1.3".to_owned(),
        AlertDescription::UnrecognisedName => "the server does not recognize the requested SNI server name".to_owned(),
        AlertDescription::NoApplicationProtocol => "the server does not support the requested ALPN protocol".to_owned(),
        AlertDescription::InternalError => "the server reported an internal error during the TLS handshake".to_owned(),
        alert => format!("the server closed the connection with TLS alert {}", u8::from(alert)),
    }
}

fn describe_rejection_alert(alert: AlertDescription) -> Option<&'static str> {
    CLIENT_REJECTION_ALERTS.iter().find(|(known, _)| *known == alert).map(|(_, text)| *text)
}

/// Returns the reason if the server rejected the client certificate. A rejection says nothing about the server's
/// health. With TLS 1.3 it arrives with the first response, after a handshake that seemed to succeed.
pub fn client_cert_rejection_reason(error: &Error) -> Option<&'static str> {
    match error {
        Error::AlertReceived(alert) => describe_rejection_alert(*alert),
        _ => None,
    }
}

/// Like `client_cert_rejection_reason`, for an error of which only the message is left.
pub fn client_cert_rejection_in_message(text: &str) -> Option<&'static str> {
    let has_message = |(alert, _): &&(AlertDescription, &str)| Error::AlertReceived(*alert).to_string() == text;
    CLIENT_REJECTION_ALERTS.iter().find(has_message).map(|(_, text)| *text)
}

/// Returns the rustls error inside an I/O error, if any.
pub fn as_rustls_error(error: &std::io::Error) -> Option<&Error> {
    error.get_ref()?.downcast_ref()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(error: &Error) -> String {
        classify_tls_error(error).to_string()
    }

    /// Detects rustls identifiers, which join words in camel case, such as `UnknownCA`.
    fn is_plain_prose(text: &str) -> bool {
        let is_camel_case = |word: &str| {
            word.chars().zip(word.chars().skip(1)).any(|(letter, next)| letter.is_lowercase() && next.is_uppercase())
        };
        !text.split_whitespace().any(is_camel_case) && !text.contains(['{', '('])
    }

    #[test]
    fn alert_messages_contain_no_rustls_identifiers() {
        assert!(!is_plain_prose("received fatal alert: BadCertificate"), "the helper must detect identifiers");
        for number in 0..=255 {
            let error = Error::AlertReceived(AlertDescription::from(number));
            assert!(is_plain_prose(&message(&error)), "{}", message(&error));
            assert_eq!(client_cert_rejection_reason(&error), client_cert_rejection_in_message(&error.to_string()));
        }
    }

    #[test]
    fn fixable_errors_have_specific_messages() {
        let cases: [(Error, &str); 5] = [
            (CertificateError::UnknownIssuer.into(), "unknown CA"),
            (CertificateError::NotValidForName.into(), "not valid for this address"),
            (CertificateError::InvalidPurpose.into(), "not valid for server authentication"),
            (PeerIncompatible::ServerDoesNotSupportTls12Or13.into(), "does not support TLS 1.2 or TLS 1.3"),
            (Error::General("SomeThing { x: 1 }".to_owned()), "violated the TLS protocol"),
        ];
        for (error, expected) in cases {
            assert!(message(&error).contains(expected) && is_plain_prose(&message(&error)), "{}", message(&error));
        }
    }
}
