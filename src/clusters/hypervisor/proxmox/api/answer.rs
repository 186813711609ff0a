//! One request to one endpoint, and its answer: a status line, and a body that may be empty.
//!
//! Proxmox gives the reason of a refusal in the status line. Only since PVE 8.4 the body repeats it. After a refusal
//! Proxmox closes the connection without an end of TLS, so defib uses as much of such a body as arrived.

use std::collections::BTreeMap;

use defib_base::awake_time::{AwakeInstant, timeout_at};
use defib_engine::observation::{ProbeFailure, TimeoutStage, UnknownCause};
use http_body_util::{BodyExt, Full};
use hyper::body::{Bytes, Incoming};
use hyper::ext::ReasonPhrase;
use hyper::{Request, Response};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use tokio::net::TcpStream;
use tokio_rustls::client::TlsStream;

use crate::client::exchange::exchange;
use crate::client::kubernetes::of_hyper;
use crate::client::{Trouble, detail};

/// The limit of an answer; 10,000 guests take half of it.
const BODY_BYTES_MAX: usize = 8 * 1024 * 1024;
/// The limit of a refusal's body.
const REFUSAL_BYTES_MAX: usize = 16 * 1024;

/// What an endpoint answered.
#[derive(Debug)]
pub(super) struct Answer {
    status: u16,
    /// The text after the status in the status line.
    reason: String,
    body: Vec<u8>,
}

/// The format of the body. A refusal also has `message` and `errors`.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Refusal {
    message: Option<String>,
    errors: Option<BTreeMap<String, String>>,
}

#[derive(Deserialize)]
struct Envelope<T> {
    data: T,
}

/// Sends a request over a connection that is made for it.
///
/// # Errors
/// [`Trouble`]: no complete answer came by `until`.
pub(super) async fn ask(
    stream: TlsStream<TcpStream>,
    request: Request<Full<Bytes>>,
    until: AwakeInstant,
) -> Result<Answer, Trouble> {
    let answered = timeout_at(until, exchange(stream, request, read)).await;
    answered.unwrap_or(Err(ProbeFailure::Timeout(TimeoutStage::Response).into()))
}

async fn read(response: Response<Incoming>) -> Result<Answer, Trouble> {
    let status = response.status();
    let reason = match response.extensions().get::<ReasonPhrase>() {
        Some(reason) => String::from_utf8_lossy(reason.as_bytes()).into_owned(),
        None => status.canonical_reason().unwrap_or_default().to_owned(),
    };
    let bytes_max = if status.is_success() { BODY_BYTES_MAX } else { REFUSAL_BYTES_MAX };
    let (mut frames, mut body) = (response.into_body(), Vec::new());
    while let Some(frame) = frames.frame().await {
        match frame {
            Ok(frame) => body.extend_from_slice(frame.data_ref().map_or(&[][..], |chunk| &chunk[..])),
            Err(error) if status.is_success() => return Err(of_hyper(&error)),
            Err(_) => break,
        }
        if body.len() > bytes_max {
            if status.is_success() {
                return Err(ProbeFailure::TooLarge.into());
            }
            break;
        }
    }
    Ok(Answer { status: status.as_u16(), reason, body })
}

impl Answer {
    /// The endpoint reports that the host in question does not answer. Another endpoint may reach that host.
    pub(super) fn is_silence(&self) -> bool {
        (595..=599).contains(&self.status)
    }

    /// The same, if the request certainly did not reach that host.
    pub(super) fn was_not_passed_on(&self) -> bool {
        self.status == 595
    }

    /// The endpoint did what was requested.
    pub(super) fn is_well(&self) -> bool {
        self.status == 200
    }

    /// The requested data.
    ///
    /// # Errors
    /// [`Trouble`]: the refusal. 401 and 403 are [`UnknownCause::Unauthorized`].
    pub(super) fn data<T: DeserializeOwned>(&self) -> Result<T, Trouble> {
        if !self.is_well() {
            return Err(self.refusal());
        }
        let read = serde_json::from_slice(&self.body);
        let read = read.map_err(|error| ProbeFailure::Malformed(detail(&format!("not what Proxmox answers: {error}"))));
        Ok(read.map(|Envelope { data }| data)?)
    }

    /// The refusal as a [`Trouble`].
    pub(super) fn refusal(&self) -> Trouble {
        let text = self.text();
        match self.status {
            code @ (401 | 403) => Trouble::Unknown(UnknownCause::Unauthorized(format!("status {code}: {text}"))),
            code => ProbeFailure::Status { code, detail: text }.into(),
        }
    }

    /// The reason for people, with each wrong parameter.
    pub(super) fn text(&self) -> String {
        let refusal: Refusal = serde_json::from_slice(&self.body).unwrap_or_default();
        // The status line is empty if the text has letters outside ASCII.
        let reason = if self.reason.is_empty() { refusal.message.unwrap_or_default() } else { self.reason.clone() };
        let errors = refusal.errors.unwrap_or_default();
        let errors = errors.iter().map(|(key, why)| format!(" {key}: {why}"));
        detail(&(reason + &errors.collect::<Vec<_>>().join(",")))
    }
}
