//! Simulated probe responses, and their scenario syntax.

use defib_engine::observation::{ProbeFailure, TimeoutStage, TlsFault};
use defib_engine::time::{MonotonicTime, UnixMs};

use super::world::{START_UNIX_MS, parse_duration};

/// How a simulated component responds to a probe.
#[derive(Clone)]
pub(crate) enum SimResponse {
    Healthy,
    Fails(ProbeFailure),
    Unauthorized,
    NameNotResolved,
    /// defib does not send the probe, because its own certificate has expired.
    DefibCertificateExpired,
    /// The probe times out while defib itself is late.
    DefibOverloaded,
    /// The probe itself is stuck: it yields no observation, not even a failure.
    ProbeStuck,
    /// Two listeners share the address: a healthy response and this response alternate every two seconds.
    AlternatesWithHealthy(Box<SimResponse>),
}

impl SimResponse {
    pub(crate) fn resolve_alternation_at(self, sent_at: MonotonicTime) -> SimResponse {
        match self {
            SimResponse::AlternatesWithHealthy(inner) if sent_at.0 / 2_000 % 2 == 1 => *inner,
            response => response,
        }
    }
}

/// Parses a response from its scenario syntax.
pub(crate) fn parse_response(text: &str) -> Result<SimResponse, String> {
    let fails = |failure: ProbeFailure| Ok(SimResponse::Fails(failure));
    match text {
        "well" => Ok(SimResponse::Healthy),
        "unauthorized" => Ok(SimResponse::Unauthorized),
        "name does not resolve" => Ok(SimResponse::NameNotResolved),
        "not probed" => Ok(SimResponse::DefibCertificateExpired),
        "defib overloaded" => Ok(SimResponse::DefibOverloaded),
        "stuck" => Ok(SimResponse::ProbeStuck),
        "refused" => fails(ProbeFailure::ConnectionRefused),
        "reset" => fails(ProbeFailure::ConnectionReset),
        "unreachable" => fails(ProbeFailure::Unreachable),
        "connect-timeout" => fails(ProbeFailure::Timeout(TimeoutStage::Connect)),
        "handshake-timeout" => fails(ProbeFailure::Timeout(TimeoutStage::Handshake)),
        "silent" => fails(ProbeFailure::Timeout(TimeoutStage::Response)),
        "garbage" => fails(ProbeFailure::MalformedResponse("unexpected protocol".to_owned())),
        _ => {
            if let Some(inner) = text.strip_prefix("by turns ") {
                return Ok(SimResponse::AlternatesWithHealthy(Box::new(parse_response(inner)?)));
            }
            if let Some(failure) = parse_tls_failure(text)? {
                return fails(failure);
            }
            let code = text.strip_prefix("status ").and_then(|code| code.parse().ok());
            let code = code.ok_or_else(|| format!("unknown response `{text}`"))?;
            fails(ProbeFailure::ErrorStatus { code, detail: String::new() })
        }
    }
}

/// Parses a certificate failure. `None` if the text describes something else.
fn parse_tls_failure(text: &str) -> Result<Option<ProbeFailure>, String> {
    let expired = text.strip_prefix("tls ended ").and_then(|text| text.strip_suffix(" before"));
    let (fault, problem) = if text == "tls" {
        (TlsFault::Expired(None), "has expired".to_owned())
    } else if text == "tls not yet valid" {
        (TlsFault::NotYetValid(None), "is not yet valid".to_owned())
    } else if text == "tls wrong purpose" {
        (TlsFault::Other, "is not valid for server authentication".to_owned())
    } else if let Some(names) = text.strip_prefix("tls wrong name") {
        let names = names.split_whitespace().map(str::to_owned).collect();
        (TlsFault::NameMismatch { names }, "is not valid for this address".to_owned())
    } else if let Some(age) = expired {
        let expired_at = UnixMs(START_UNIX_MS).earlier_by(parse_duration(age)?);
        (TlsFault::Expired(Some(expired_at)), "has expired".to_owned())
    } else if let Some(name) = text.strip_prefix("tls of ") {
        (TlsFault::UnknownAuthority(name.to_owned()), format!("is signed by an unknown CA ({name})"))
    } else {
        return Ok(None);
    };
    let detail = format!("the server certificate {problem}");
    Ok(Some(ProbeFailure::Tls { fault, detail }))
}
