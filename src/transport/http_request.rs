//! Sends one HTTP/1.1 request over a dedicated connection, on any stream that the caller opened.
//!
//! For callers that send requests rarely: a cached connection would save little, and defib would have to monitor it.
//! The connection is driven alongside the request and always ends with it. The size of the response head is limited.
//! The caller must enforce the deadline and the body limit.

use std::error::Error as _;

use defib_engine::observation::{ProbeFailure, TimeoutStage, UnknownStateCause};
use defib_formats::sanitize::sanitize_server_text;
use http_body_util::Full;
use hyper::body::{Bytes, Incoming};
use hyper::client::conn::http1::Builder;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};

use crate::io_errors::classify_io_error;
use crate::{ProbeError, tls};

/// Sends `request`, and returns the result of `read_response` on the response.
///
/// # Errors
/// The error of `read_response`, or a converted [`ProbeError`] if no response begins.
pub async fn send_single_request<S, T, E, Read>(
    stream: S,
    request: Request<Full<Bytes>>,
    read_response: impl FnOnce(Response<Incoming>) -> Read,
) -> Result<T, E>
where
    S: AsyncRead + AsyncWrite + Unpin,
    E: From<ProbeError>,
    Read: Future<Output = Result<T, E>>,
{
    let to_error = |error: hyper::Error| E::from(classify_hyper_error(&error));
    let opened = Builder::new().max_buf_size(MAX_RESPONSE_HEAD_BYTES).handshake(TokioIo::new(stream)).await;
    let (mut sender, connection) = opened.map_err(to_error)?;
    let response = async { read_response(sender.send_request(request).await.map_err(to_error)?).await };
    tokio::pin!(connection);
    tokio::pin!(response);
    tokio::select! {
        biased;
        response = &mut response => response,
        // The connection ended first: the response has already arrived, or never will.
        _ = &mut connection => response.await,
    }
}

/// Maximum size of a response head.
pub const MAX_RESPONSE_HEAD_BYTES: usize = 16 * 1024;

pub fn classify_hyper_error(error: &hyper::Error) -> ProbeError {
    // Check the source chain first, because hyper wraps kernel and rustls errors.
    let mut cause = error.source();
    while let Some(inner) = cause {
        if let Some(io) = inner.downcast_ref::<std::io::Error>() {
            if let Some(reason) = tls::as_rustls_error(io).and_then(tls::client_cert_rejection_reason) {
                return ProbeError::ServerStateUnknown(UnknownStateCause::Unauthorized(reason.to_owned()));
            }
            return classify_io_error(io, TimeoutStage::Response).into();
        }
        cause = inner.source();
    }
    let text = || sanitize_server_text(&error.to_string());
    if error.is_parse_too_large() {
        ProbeFailure::ResponseTooLarge.into()
    } else if error.is_parse() {
        ProbeFailure::MalformedResponse(text()).into()
    } else if error.is_incomplete_message() || error.is_closed() || error.is_canceled() {
        ProbeFailure::ConnectionReset.into()
    } else {
        ProbeFailure::ProtocolViolation(text()).into()
    }
}
