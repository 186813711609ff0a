//! Sends one request to one endpoint and reads its response: a status line and a possibly empty body.
//!
//! Proxmox puts the reason for an error in the status line; the body repeats it only since PVE 8.4. After an error,
//! Proxmox closes the connection without a TLS `close_notify`, so defib uses as much of that body as arrived.

use std::collections::BTreeMap;

use defib_engine::observation::{ProbeFailure, TimeoutStage, UnknownStateCause};
use defib_formats::sanitize::sanitize_server_text;
use defib_system::timeout_clock::{StallExcludingInstant, timeout_at};
use defib_transport::ProbeError;
use defib_transport::http_request::{classify_hyper_error, send_single_request};
use http_body_util::{BodyExt, Full};
use hyper::body::{Bytes, Incoming};
use hyper::ext::ReasonPhrase;
use hyper::{Request, Response};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use tokio::net::TcpStream;
use tokio_rustls::client::TlsStream;

/// Maximum size of a response. 10,000 guests take half of it.
const BODY_BYTES_MAX: usize = 8 * 1024 * 1024;
/// Maximum size of an error body.
const ERROR_BYTES_MAX: usize = 16 * 1024;

#[derive(Debug)]
pub(super) struct ProxmoxResponse {
    status: u16,
    /// The reason phrase of the status line.
    reason: String,
    body: Vec<u8>,
}

/// The JSON body of an error response.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct ProxmoxErrorBody {
    message: Option<String>,
    errors: Option<BTreeMap<String, String>>,
}

#[derive(Deserialize)]
struct ProxmoxEnvelope<T> {
    data: T,
}

/// Sends a request on a dedicated connection.
///
/// # Errors
/// [`ProbeError`] if no complete response arrived by `deadline`.
pub(super) async fn send_request(
    stream: TlsStream<TcpStream>,
    request: Request<Full<Bytes>>,
    deadline: StallExcludingInstant,
) -> Result<ProxmoxResponse, ProbeError> {
    let result = timeout_at(deadline, send_single_request(stream, request, read_response)).await;
    result.unwrap_or(Err(ProbeFailure::Timeout(TimeoutStage::Response).into()))
}

async fn read_response(response: Response<Incoming>) -> Result<ProxmoxResponse, ProbeError> {
    let status = response.status();
    let reason = match response.extensions().get::<ReasonPhrase>() {
        Some(reason) => String::from_utf8_lossy(reason.as_bytes()).into_owned(),
        None => status.canonical_reason().unwrap_or_default().to_owned(),
    };
    let bytes_max = if status.is_success() { BODY_BYTES_MAX } else { ERROR_BYTES_MAX };
    let mut frames = response.into_body();
    let mut body = Vec::new();
    while let Some(frame) = frames.frame().await {
        match frame {
            Ok(frame) => body.extend_from_slice(frame.data_ref().map_or(&[][..], |chunk| &chunk[..])),
            Err(error) if status.is_success() => return Err(classify_hyper_error(&error)),
            Err(_) => break,
        }
        if body.len() > bytes_max {
            if status.is_success() {
                return Err(ProbeFailure::ResponseTooLarge.into());
            }
            break;
        }
    }
    Ok(ProxmoxResponse { status: status.as_u16(), reason, body })
}

impl ProxmoxResponse {
    /// Returns whether the endpoint reports the target host as unreachable. Another endpoint may reach that host.
    pub(super) fn is_host_unreachable(&self) -> bool {
        (595..=599).contains(&self.status)
    }

    /// Returns whether the request certainly did not reach the target host.
    pub(super) fn was_not_forwarded_to_host(&self) -> bool {
        self.status == 595
    }

    pub(super) fn is_success(&self) -> bool {
        self.status == 200
    }

    /// Parses the `data` field of the body.
    ///
    /// # Errors
    /// [`ProbeError`] for an error status. 401 and 403 are [`UnknownStateCause::Unauthorized`].
    pub(super) fn parse_data<T: DeserializeOwned>(&self) -> Result<T, ProbeError> {
        if !self.is_success() {
            return Err(self.to_probe_error());
        }
        let parsed = serde_json::from_slice(&self.body);
        let parsed = parsed.map_err(|error| {
            ProbeFailure::MalformedResponse(sanitize_server_text(&format!("not a Proxmox API response ({error})")))
        });
        Ok(parsed.map(|ProxmoxEnvelope { data }| data)?)
    }

    /// Converts an error response to a [`ProbeError`].
    pub(super) fn to_probe_error(&self) -> ProbeError {
        let detail = self.error_message();
        match self.status {
            code @ (401 | 403) => {
                ProbeError::ServerStateUnknown(UnknownStateCause::Unauthorized(format!("status {code}: {detail}")))
            }
            code => ProbeFailure::ErrorStatus { code, detail }.into(),
        }
    }

    /// Returns the human-readable reason, including each invalid parameter.
    pub(super) fn error_message(&self) -> String {
        let body: ProxmoxErrorBody = serde_json::from_slice(&self.body).unwrap_or_default();
        // The reason phrase is empty if the text has non-ASCII characters.
        let reason = if self.reason.is_empty() { body.message.unwrap_or_default() } else { self.reason.clone() };
        let errors = body.errors.unwrap_or_default();
        let errors = errors.iter().map(|(key, message)| format!(" {key}: {message}"));
        sanitize_server_text(&(reason + &errors.collect::<Vec<_>>().join(",")))
    }
}
