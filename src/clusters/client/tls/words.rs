//! Describes what a failed handshake, or a broken session, says about the server.
//!
//! rustls describes most causes with the names of its own code. The reader of a finding needs to know what is wrong and
//! on which side. So each cause that an operator can meet has a sentence here; the other causes have a number.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use defib_engine::observation::{ProbeFailure, TlsFault};
use defib_engine::time::UnixMs;
use rustls::pki_types::UnixTime;
use rustls::{AlertDescription, CertificateError, Error, OtherError, PeerIncompatible};

use crate::client::{certificate, detail};

/// The failure of the server that this error shows.
#[must_use]
pub fn classify(error: &Error) -> ProbeFailure {
    let text = match error {
        // One example is plain HTTP on the port.
        Error::InvalidMessage(_) => return ProbeFailure::Malformed("not TLS".to_owned()),
        Error::InvalidCertificate(fault) => return of_certificate(fault),
        Error::AlertReceived(alert) => {
            return ProbeFailure::Tls { fault: TlsFault::Alert(u8::from(*alert)), detail: detail(&of_alert(*alert)) };
        }
        Error::PeerIncompatible(why) => of_difference(why).to_owned(),
        Error::NoCertificatesPresented => "it shows no certificate".to_owned(),
        Error::DecryptError => "what it sent was changed on the way".to_owned(),
        Error::PeerSentOversizedRecord => "it sent more than TLS allows at once".to_owned(),
        _ => "it does not keep to the rules of TLS".to_owned(),
    };
    ProbeFailure::Tls { fault: TlsFault::Other, detail: detail(&text) }
}

/// The certificate comes from this CA, which defib does not trust.
#[derive(Debug, thiserror::Error)]
#[error("the CA {0} is unknown")]
struct Stranger(String);

/// The same refusal of a chain, with the name of its CA, which rustls leaves out.
pub(super) fn with_authority(error: Error, last: &[u8]) -> Error {
    match &error {
        // A CA that was made again under its old name signs with another key.
        Error::InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::BadSignature) => {
            match certificate::authority(last) {
                Some(name) => CertificateError::Other(OtherError(Arc::new(Stranger(name)))).into(),
                None => error,
            }
        }
        _ => error,
    }
}

/// The certificate is not in the operator's list. The text is its fingerprint.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct Unlisted(String);

/// The refusal of a certificate that is not in the list.
pub(crate) fn unlisted(fingerprint: String) -> Error {
    CertificateError::Other(OtherError(Arc::new(Unlisted(fingerprint)))).into()
}

fn of_certificate(error: &CertificateError) -> ProbeFailure {
    let at = |time: &UnixTime| {
        humantime::format_rfc3339_seconds(SystemTime::UNIX_EPOCH + Duration::from_secs(time.as_secs()))
    };
    let unix = |time: &UnixTime| i64::try_from(time.as_secs()).ok().and_then(|s| s.checked_mul(1_000)).map(UnixMs);
    let (fault, text) = match error {
        CertificateError::ExpiredContext { not_after, .. } => {
            (TlsFault::Expired(unix(not_after)), format!("its certificate expired at {}", at(not_after)))
        }
        CertificateError::Expired => (TlsFault::Expired(None), "its certificate expired".to_owned()),
        CertificateError::NotValidYetContext { not_before, .. } => {
            (TlsFault::NotYetValid(unix(not_before)), format!("its certificate is not valid before {}", at(not_before)))
        }
        CertificateError::NotValidYet => (TlsFault::NotYetValid(None), "its certificate is not valid yet".to_owned()),
        CertificateError::UnknownIssuer | CertificateError::BadSignature => {
            (TlsFault::UnknownAuthority(String::new()), "its certificate comes from an unknown CA".to_owned())
        }
        CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => {
            (TlsFault::WrongName, "its certificate is for another address".to_owned())
        }
        CertificateError::Other(OtherError(error)) if error.is::<Stranger>() => {
            let name = error.downcast_ref().map_or_else(String::new, |Stranger(name)| name.clone());
            let text = format!("its certificate comes from an unknown CA: {name}");
            (TlsFault::UnknownAuthority(name), text)
        }
        CertificateError::Other(OtherError(error)) if error.is::<Unlisted>() => {
            (TlsFault::Other, format!("its certificate is not listed; it has the fingerprint {error}"))
        }
        error => (TlsFault::Other, of_odd_certificate(error).to_owned()),
    };
    ProbeFailure::Tls { fault, detail: detail(&text) }
}

fn of_odd_certificate(error: &CertificateError) -> &'static str {
    match error {
        CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. } => {
            "its certificate is not a server's"
        }
        CertificateError::Revoked => "its certificate is revoked",
        CertificateError::BadEncoding | CertificateError::UnhandledCriticalExtension => {
            "its certificate cannot be understood"
        }
        // At present this means P-521 and DSA. rustls has the exact algorithm in a field that will be renamed.
        CertificateError::UnsupportedSignatureAlgorithmContext { .. }
        | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => {
            "its certificate is signed in a way that defib cannot check (P-521, for one)"
        }
        _ => "its certificate was not accepted",
    }
}

fn of_difference(why: &PeerIncompatible) -> &'static str {
    match why {
        PeerIncompatible::ServerDoesNotSupportTls12Or13
        | PeerIncompatible::ServerTlsVersionIsDisabledByOurConfig
        | PeerIncompatible::Tls12NotOffered
        | PeerIncompatible::Tls12NotOfferedOrEnabled => "it speaks neither TLS 1.2 nor TLS 1.3",
        PeerIncompatible::NoCertificateRequestSignatureSchemesInCommon => "it does not take a key of our kind",
        _ => "it knows no way of encryption that we know",
    }
}

/// The alerts with which a server refuses our certificate, and the meaning of each.
const REFUSALS: [(AlertDescription, &str); 9] = [
    (AlertDescription::BadCertificate, "it does not accept our certificate"),
    (AlertDescription::UnsupportedCertificate, "it does not accept a certificate of our kind: is it a client's?"),
    (AlertDescription::CertificateRevoked, "our certificate is revoked"),
    (AlertDescription::CertificateExpired, "our certificate has expired, by its clock"),
    (AlertDescription::CertificateUnknown, "it does not accept our certificate"),
    (AlertDescription::CertificateRequired, "it wants a client certificate"),
    (AlertDescription::UnknownCA, "it does not know the CA of our certificate"),
    (AlertDescription::AccessDenied, "it denies us access"),
    // Our CA was made again under its old name.
    (AlertDescription::DecryptError, "our certificate is signed by another CA than its own"),
];

fn of_alert(alert: AlertDescription) -> String {
    if let Some(text) = refusal(alert) {
        return text.to_owned();
    }
    match alert {
        AlertDescription::HandshakeFailure | AlertDescription::InsufficientSecurity => {
            "it knows no way of encryption that we know".to_owned()
        }
        AlertDescription::ProtocolVersion => "it speaks neither TLS 1.2 nor TLS 1.3".to_owned(),
        AlertDescription::UnrecognisedName => "it does not know the address by which we call it".to_owned(),
        AlertDescription::NoApplicationProtocol => "it does not speak the protocol that we want behind TLS".to_owned(),
        AlertDescription::InternalError => "it failed inside during the TLS handshake".to_owned(),
        alert => format!("it ended TLS with the alert {}", u8::from(alert)),
    }
}

fn refusal(alert: AlertDescription) -> Option<&'static str> {
    REFUSALS.iter().find(|(other, _)| *other == alert).map(|(_, text)| *text)
}

/// The reason if the server refuses our certificate. None if it does not. After a refusal nothing is known about the
/// health of the server. With TLS 1.3 the refusal comes with the first answer, after a handshake that seemed to
/// succeed.
#[must_use]
pub fn refuses_us(error: &Error) -> Option<&'static str> {
    match error {
        Error::AlertReceived(alert) => refusal(*alert),
        _ => None,
    }
}

/// The same, from the text of an error whose value was lost.
pub(crate) fn refuses_us_in_words(text: &str) -> Option<&'static str> {
    let told = |(alert, _): &&(AlertDescription, &str)| Error::AlertReceived(*alert).to_string() == text;
    REFUSALS.iter().find(told).map(|(_, text)| *text)
}

/// The rustls error inside an input or output error, if there is one.
#[must_use]
pub fn behind(error: &std::io::Error) -> Option<&Error> {
    error.get_ref()?.downcast_ref()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn said(error: &Error) -> String {
        classify(error).to_string()
    }

    /// The names in rustls's code join two words into one, such as `UnknownCA`.
    fn reads_as_a_sentence(text: &str) -> bool {
        let inner =
            |word: &str| word.chars().zip(word.chars().skip(1)).any(|(a, b)| a.is_lowercase() && b.is_uppercase());
        !text.split_whitespace().any(inner) && !text.contains(['{', '('])
    }

    #[test]
    fn no_alert_is_told_by_a_name_of_the_library() {
        assert!(!reads_as_a_sentence("received fatal alert: BadCertificate"), "the judge can fail");
        for number in 0..=255 {
            let error = Error::AlertReceived(AlertDescription::from(number));
            assert!(reads_as_a_sentence(&said(&error)), "{}", said(&error));
            assert_eq!(refuses_us(&error), refuses_us_in_words(&error.to_string()));
        }
    }

    #[test]
    fn what_an_operator_can_mend_has_its_own_sentence() {
        let cases: [(Error, &str); 5] = [
            (CertificateError::UnknownIssuer.into(), "unknown CA"),
            (CertificateError::NotValidForName.into(), "for another address"),
            (CertificateError::InvalidPurpose.into(), "not a server's"),
            (PeerIncompatible::ServerDoesNotSupportTls12Or13.into(), "neither TLS 1.2 nor TLS 1.3"),
            (Error::General("SomeThing { x: 1 }".to_owned()), "rules of TLS"),
        ];
        for (error, words) in cases {
            assert!(said(&error).contains(words) && reads_as_a_sentence(&said(&error)), "{}", said(&error));
        }
    }
}
