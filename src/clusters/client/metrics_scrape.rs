//! Scrapes etcd's metrics: `GET /metrics` over HTTP/1.1, either over TLS with the etcd credential or in plain text.
//!
//! The body is streamed through the scanner and never stored. Each scrape uses its own connection (`http_request`). One
//! deadline covers the whole scrape, and a response is limited to [`BODY_BYTES_MAX`]. `probing::protocol_probes`
//! interprets the samples.

use std::net::SocketAddr;
use std::sync::Arc;

use defib_engine::observation::{ProbeFailure, TimeoutStage, UnknownStateCause};
use defib_formats::prometheus_text::{MetricsScanner, PrometheusSample};
use defib_formats::sanitize::{MAX_SERVER_TEXT_CHARS, sanitize_server_text};
use defib_system::timeout_clock::{StallExcludingInstant, timeout_at};
use defib_transport::ProbeError;
use defib_transport::credential_cache::CredentialCache;
use defib_transport::http_request::{classify_hyper_error, send_single_request};
use defib_transport::io_errors::dial;
use http_body_util::{BodyExt, Full};
use hyper::Response;
use hyper::body::{Bytes, Incoming};
use hyper::header::{ACCEPT, HOST, USER_AGENT};
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;

use super::handshake_queue;
use super::kubernetes::read_body_prefix;

/// Maximum size of a response body. An idle etcd returns about 150 KiB.
pub const BODY_BYTES_MAX: usize = 8 * 1024 * 1024;

/// Client for the metrics endpoint of one etcd member.
#[derive(Debug)]
pub struct EtcdMetricsClient {
    address: SocketAddr,
    credential: Option<Arc<CredentialCache>>,
}

impl EtcdMetricsClient {
    /// Creates a client without connecting. Uses plain HTTP if `credential` is `None`.
    pub fn new(address: SocketAddr, credential: Option<Arc<CredentialCache>>) -> EtcdMetricsClient {
        EtcdMetricsClient { address, credential }
    }

    /// Calls `on_sample` for every sample with one of these names, in order of arrival.
    ///
    /// # Errors
    /// [`ProbeError`], possibly in the middle of a response: the caller must then discard the samples received so far.
    /// Every status except 200 is a failure; 401 and 403 are [`UnknownStateCause::Unauthorized`].
    pub async fn scrape(
        &self,
        metric_names: &[&str],
        deadline: StallExcludingInstant,
        on_sample: impl FnMut(PrometheusSample<'_>),
    ) -> Result<(), ProbeError> {
        let Some(credential) = &self.credential else {
            let stream = dial(self.address, deadline).await?;
            return self.request_metrics(stream, metric_names, deadline, on_sample).await;
        };
        let config = credential.client_config(deadline).await?;
        let stream = dial(self.address, deadline).await?;
        let handshake = TlsConnector::from(config).connect(ServerName::from(self.address.ip()), stream);
        let stream = handshake_queue::run_concurrency_limited_handshake(deadline, handshake, || ()).await?;
        self.request_metrics(stream, metric_names, deadline, on_sample).await
    }

    async fn request_metrics(
        &self,
        stream: impl AsyncRead + AsyncWrite + Unpin,
        metric_names: &[&str],
        deadline: StallExcludingInstant,
        on_sample: impl FnMut(PrometheusSample<'_>),
    ) -> Result<(), ProbeError> {
        let request = hyper::Request::get("/metrics")
            .header(HOST, self.address.to_string())
            .header(USER_AGENT, defib_transport::DEFIB_USER_AGENT)
            .header(ACCEPT, "text/plain;version=0.0.4")
            .body(Full::<Bytes>::default())
            .map_err(ProbeError::from_local_error)?;
        let result = timeout_at(
            deadline,
            send_single_request(stream, request, |response| scan_response(response, metric_names, on_sample)),
        )
        .await;
        let (status, error_body) = result.unwrap_or(Err(ProbeFailure::Timeout(TimeoutStage::Response).into()))?;
        match status {
            200 => Ok(()),
            401 | 403 => {
                Err(ProbeError::ServerStateUnknown(UnknownStateCause::Unauthorized(format!("status {status}"))))
            }
            code => Err(ProbeFailure::ErrorStatus {
                code,
                detail: sanitize_server_text(&String::from_utf8_lossy(&error_body)),
            }
            .into()),
        }
    }
}

/// Returns the status, and the beginning of the body if the status is not 200.
async fn scan_response(
    response: Response<Incoming>,
    metric_names: &[&str],
    mut on_sample: impl FnMut(PrometheusSample<'_>),
) -> Result<(u16, Vec<u8>), ProbeError> {
    let status = response.status().as_u16();
    let mut body = response.into_body();
    if status != 200 {
        let (error_body, _) = read_body_prefix(body, MAX_SERVER_TEXT_CHARS).await?;
        return Ok((status, error_body));
    }
    let mut scanner = MetricsScanner::new(metric_names);
    let mut total_bytes = 0;
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|error| classify_hyper_error(&error))?;
        let Some(chunk) = frame.data_ref() else { continue };
        total_bytes += chunk.len();
        if total_bytes > BODY_BYTES_MAX {
            return Err(ProbeError::ServerFailed(ProbeFailure::ResponseTooLarge));
        }
        scanner.feed(chunk, &mut on_sample);
    }
    scanner.finish(&mut on_sample);
    Ok((status, Vec::new()))
}
