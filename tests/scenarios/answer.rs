//! How something answers, and the words for it.

use defib_engine::observation::{ProbeFailure, TimeoutStage, TlsFault};
use defib_engine::time::{MonotonicTime, UnixMs};

use super::world::{WALL_START_MS, duration};

/// How something answers a probe.
#[derive(Clone)]
pub(crate) enum Answer {
    Well,
    Fails(ProbeFailure),
    Unauthorized,
    /// The probe itself is stuck: nothing is seen, not even a failure.
    Never,
    /// Two listeners have the address: the right one answers for two seconds, then this one.
    ByTurns(Box<Answer>),
}

impl Answer {
    /// What a probe gets that leaves now.
    pub(crate) fn at(self, sent: MonotonicTime) -> Answer {
        match self {
            Answer::ByTurns(other) if sent.0 / 2_000 % 2 == 1 => *other,
            answer => answer,
        }
    }
}

/// The words for how something answers.
pub(crate) fn answer(words: &str) -> Result<Answer, String> {
    let fails = |failure: ProbeFailure| Ok(Answer::Fails(failure));
    match words {
        "well" => Ok(Answer::Well),
        "unauthorized" => Ok(Answer::Unauthorized),
        "stuck" => Ok(Answer::Never),
        "refused" => fails(ProbeFailure::Refused),
        "reset" => fails(ProbeFailure::Reset),
        "unreachable" => fails(ProbeFailure::Unreachable),
        "connect-timeout" => fails(ProbeFailure::Timeout(TimeoutStage::Connect)),
        "handshake-timeout" => fails(ProbeFailure::Timeout(TimeoutStage::Handshake)),
        "silent" => fails(ProbeFailure::Timeout(TimeoutStage::Response)),
        "garbage" => fails(ProbeFailure::Malformed("not the protocol".to_owned())),
        _ => {
            if let Some(other) = words.strip_prefix("by turns ") {
                return Ok(Answer::ByTurns(Box::new(answer(other)?)));
            }
            if let Some(failure) = tls(words)? {
                return fails(failure);
            }
            let code = words.strip_prefix("status ").and_then(|code| code.parse().ok());
            let code = code.ok_or_else(|| format!("nothing answers with the words `{words}`"))?;
            fails(ProbeFailure::Status { code, detail: String::new() })
        }
    }
}

/// The words for servers whose certificate we do not accept. None where they speak of something else.
fn tls(words: &str) -> Result<Option<ProbeFailure>, String> {
    let ended = words.strip_prefix("tls ended ").and_then(|words| words.strip_suffix(" before"));
    let (fault, detail) = match (words, ended, words.strip_prefix("tls of ")) {
        ("tls", ..) => (TlsFault::Expired(None), "the certificate has expired".to_owned()),
        ("tls not yet valid", ..) => (TlsFault::NotYetValid(None), "its certificate is not valid yet".to_owned()),
        ("tls wrong name", ..) => (TlsFault::WrongName, "its certificate is for another address".to_owned()),
        (_, Some(ago), _) => {
            let at = UnixMs(WALL_START_MS).before(duration(ago)?);
            (TlsFault::Expired(Some(at)), "the certificate has expired".to_owned())
        }
        (_, _, Some(name)) => {
            let detail = format!("its certificate comes from an unknown CA: {name}");
            (TlsFault::UnknownAuthority(name.to_owned()), detail)
        }
        _ => return Ok(None),
    };
    Ok(Some(ProbeFailure::Tls { fault, detail }))
}
