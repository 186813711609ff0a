//! Sends one HTTP request to a configured URL, with time and size limits that hold whatever the server does.
//!
//! A non-2xx status is an error. After a 2xx status, the caller checks the start of the body (`delivery_confirmation`).
//! Redirects are not followed, because the token would be sent along. No message includes the URL, because it may
//! contain a secret.

use std::time::{Duration, UNIX_EPOCH};

use base64::prelude::{BASE64_STANDARD, Engine};
use defib_config::NotificationReceiverConfig;
use defib_engine::time::UnixMs;
use defib_system::clock::Clock;
use defib_transport::http_request::send_single_request;
use defib_transport::remote_service::{RemoteService, host_without_brackets};
use http_body_util::{BodyExt, Full};
use hyper::body::{Bytes, Incoming};
use hyper::header::{CONTENT_TYPE, DATE, HOST, HeaderMap, RETRY_AFTER, USER_AGENT};
use hyper::{Method, Response, Uri};
use percent_encoding::percent_decode_str;
use serde_json::Value;
use tokio::time::timeout;

use super::NotificationSendError;

/// Timeout for a request, from the DNS lookup to the response status.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Size and time limits for reading the response body.
const MAX_BODY_BYTES: usize = 32 * 1024;
const BODY_TIMEOUT: Duration = Duration::from_secs(2);
/// ntfy writes a line every 45 s. A stream that is idle for longer than this is broken.
const STREAM_IDLE_TIMEOUT: Duration = Duration::from_secs(120);
/// Size limits for one stream, and for one line in it.
const MAX_STREAM_BYTES: usize = 1024 * 1024;
const MAX_LINE_BYTES: usize = 8 * 1024;

/// The request that one kind of receiver expects.
#[derive(Debug, Default)]
pub(super) struct NotificationHttpRequest {
    /// Appended to the configured URL's path.
    pub(super) path: &'static str,
    /// Appended to the configured URL's query.
    pub(super) query: String,
    pub(super) headers: Vec<(&'static str, String)>,
    pub(super) body: String,
}

impl NotificationHttpRequest {
    pub(super) fn json(body: &Value) -> NotificationHttpRequest {
        NotificationHttpRequest {
            headers: vec![("content-type", "application/json".to_owned())],
            body: body.to_string(),
            ..NotificationHttpRequest::default()
        }
    }
}

/// A receiver's parsed URL, with its proxy and TLS settings.
pub(super) struct ReceiverEndpoint(RemoteService);

impl ReceiverEndpoint {
    /// Parses an `http://` or `https://` URL of this receiver, and reads the CAs that verify the server.
    pub(super) fn parse(
        text: &str,
        receiver: NotificationReceiverConfig,
    ) -> Result<ReceiverEndpoint, NotificationSendError> {
        let NotificationReceiverConfig { name, ca_file, proxy_fallback, .. } = receiver;
        Ok(ReceiverEndpoint(RemoteService::new(name, parse_url(text)?, ca_file.as_deref(), proxy_fallback)?))
    }

    /// Returns the URL's path and query, extended by those of the request.
    fn path_and_query(&self, request: &NotificationHttpRequest) -> String {
        let fields = [self.0.uri().query().unwrap_or_default(), &request.query];
        let query = Vec::from_iter(fields.into_iter().filter(|part| !part.is_empty())).join("&");
        let base_path = self.0.uri().path();
        let base_path = if request.path.is_empty() { base_path } else { base_path.trim_end_matches('/') };
        format!("{base_path}{}{}{query}", request.path, if query.is_empty() { "" } else { "?" })
    }

    /// Sends the request and returns the start of the response body.
    pub(super) async fn post(&self, request: NotificationHttpRequest) -> Result<String, NotificationSendError> {
        timeout(REQUEST_TIMEOUT, self.send(Method::POST, request, read_response))
            .await
            .unwrap_or(Err(NotificationSendError::Timeout))
    }

    /// Sends the request as a GET and passes each line of the response to `on_line`, until the stream ends.
    pub(super) async fn stream_lines(
        &self,
        request: NotificationHttpRequest,
        on_line: impl FnMut(&[u8]),
    ) -> Result<(), NotificationSendError> {
        let (started_tx, started_rx) = tokio::sync::oneshot::channel();
        let read = |response| {
            let _ = started_tx.send(());
            read_lines(response, on_line)
        };
        tokio::select! {
            result = self.send(Method::GET, request, read) => result,
            Err(_) = timeout(REQUEST_TIMEOUT, started_rx) => Err(NotificationSendError::Timeout),
        }
    }

    async fn send<T, Read: Future<Output = Result<T, NotificationSendError>>>(
        &self,
        method: Method,
        spec: NotificationHttpRequest,
        read: impl FnOnce(Response<Incoming>) -> Read,
    ) -> Result<T, NotificationSendError> {
        let host = self.0.uri().authority().map(|authority| authority.as_str().to_owned()).unwrap_or_default();
        let mut request = hyper::Request::builder().method(method).uri(self.path_and_query(&spec)).header(HOST, host);
        let agent = defib_transport::DEFIB_USER_AGENT;
        for (header, value) in [(USER_AGENT, agent), (CONTENT_TYPE, "text/plain; charset=utf-8")] {
            if !spec.headers.iter().any(|(name, _)| header.as_str().eq_ignore_ascii_case(name)) {
                request = request.header(header, value);
            }
        }
        for (name, value) in spec.headers {
            request = request.header(name, value);
        }
        // This fails if the token cannot be a header's value.
        let request =
            request.body(Full::new(Bytes::from(spec.body))).map_err(|_| NotificationSendError::InvalidToken)?;
        send_single_request(self.0.connect().await?, request, read).await
    }
}

/// The user name and password in an address, for basic authentication.
pub(super) struct BasicAuth {
    /// `USER:PASSWORD` in base64, as the header has it.
    pub(super) base64_credentials: String,
    pub(super) password: String,
}

impl BasicAuth {
    pub(super) fn from_url(address: &str) -> Option<BasicAuth> {
        let (user_info, _) = split_user_info(address)?;
        let (user, password) = user_info.split_once(':').unwrap_or((user_info, ""));
        let base64_credentials =
            BASE64_STANDARD.encode(Vec::from_iter(percent_decode_str(&format!("{user}:{password}"))));
        Some(BasicAuth { base64_credentials, password: percent_decode_str(password).decode_utf8_lossy().into_owned() })
    }
}

/// Splits `address` into `USER:PASSWORD` and the remaining URL. `None` if it has no user info.
fn split_user_info(address: &str) -> Option<(&str, String)> {
    let (scheme, rest) = address.split_once("://")?;
    let (user_info, _) = rest.split(['/', '?', '#']).next()?.rsplit_once('@')?;
    Some((user_info, format!("{scheme}://{}", &rest[user_info.len() + 1..])))
}

/// Parses an `http://` or `https://` URL into a URI without its [`BasicAuth`], and the port.
pub(super) fn parse_url(text: &str) -> Result<(Uri, u16), NotificationSendError> {
    let text = match split_user_info(text) {
        Some((_, rest)) => rest,
        None => text.to_owned(),
    };
    // A `/` in a password ends the authority, so the beginning of the password is taken for a port.
    let bad_port =
        if text.contains('@') { NotificationSendError::UnescapedPassword } else { NotificationSendError::InvalidPort };
    let uri: Uri = text.parse().map_err(|_| NotificationSendError::InvalidUrl)?;
    let authority = uri.authority().map_or("", |authority| authority.as_str());
    let host = uri.host().unwrap_or_default();
    if host_without_brackets(&uri).is_empty() {
        return Err(NotificationSendError::InvalidUrl);
    }
    let default_port = match uri.scheme_str() {
        Some("http") => 80,
        Some("https") => 443,
        _ => return Err(NotificationSendError::InvalidUrl),
    };
    let port = match (authority.strip_prefix(host), uri.port_u16()) {
        (Some("" | ":"), _) => default_port,
        (_, None | Some(0)) => return Err(bad_port),
        (_, Some(port)) => port,
    };
    Ok((uri, port))
}

/// Returns the start of the body if the status is 2xx.
async fn read_response(response: Response<Incoming>) -> Result<String, NotificationSendError> {
    let (head, mut body) = response.into_parts();
    let mut bytes = Vec::new();
    let read_body = async {
        while bytes.len() < MAX_BODY_BYTES
            && let Some(Ok(frame)) = body.frame().await
        {
            let chunk = frame.data_ref().map_or(&[][..], |chunk| &chunk[..chunk.len().min(MAX_BODY_BYTES)]);
            bytes.extend_from_slice(chunk);
        }
    };
    // If the body does not end in time, use what has arrived.
    let _ = timeout(BODY_TIMEOUT, read_body).await;
    let text = String::from_utf8_lossy(&bytes).into_owned();
    match head.status {
        status if status.is_success() => Ok(text),
        status => Err(NotificationSendError::HttpStatus {
            status: status.as_u16(),
            retry_after: retry_delay(&head.headers, &text),
            body: text,
        }),
    }
}

/// Passes each line of the body to `on_line`. Long lines are truncated.
async fn read_lines(response: Response<Incoming>, mut on_line: impl FnMut(&[u8])) -> Result<(), NotificationSendError> {
    if !response.status().is_success() {
        return read_response(response).await.map(drop);
    }
    let mut body = response.into_body();
    let mut line = Vec::new();
    let mut bytes_read = 0;
    while bytes_read < MAX_STREAM_BYTES
        && let Ok(Some(Ok(frame))) = timeout(STREAM_IDLE_TIMEOUT, body.frame()).await
    {
        for &byte in frame.data_ref().map_or(&[][..], |chunk| chunk) {
            bytes_read += 1;
            if byte == b'\n' {
                on_line(&std::mem::take(&mut line));
            } else if line.len() < MAX_LINE_BYTES {
                line.push(byte);
            }
        }
    }
    if !line.is_empty() {
        on_line(&line);
    }
    Ok(())
}

/// Returns the retry delay that the server requests. Discord and Telegram put it in the body.
fn retry_delay(headers: &HeaderMap, body: &str) -> Option<Duration> {
    let text = |name| headers.get(name).and_then(|value| value.to_str().ok()).map(str::trim);
    let date = |name| httpdate::parse_http_date(text(name)?).ok()?.duration_since(UNIX_EPOCH).ok();
    // An HTTP date uses the server's clock, which may differ from the local one.
    let now = || date(DATE).unwrap_or_else(|| Clock::start().now().wall.duration_since(UnixMs(0)));
    let until_date = || Some(date(RETRY_AFTER)?.saturating_sub(now()).as_secs_f64());
    let header = text(RETRY_AFTER).and_then(|seconds| seconds.parse().ok()).or_else(until_date);
    let body: Value = serde_json::from_str(body).unwrap_or_default();
    let delays = [header, body["retry_after"].as_f64(), body["parameters"]["retry_after"].as_f64()];
    delays.into_iter().filter_map(|seconds| Duration::try_from_secs_f64(seconds?).ok()).max()
}
