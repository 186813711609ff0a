//! Scrapes etcd's metrics: `GET /metrics` over HTTP/1.1, either over TLS with the etcd credential or in plain text.
//!
//! The body is streamed through the scanner and never stored. Each scrape uses its own connection (`http_request`). One
//! deadline covers the whole scrape, and a response is limited to [`BODY_BYTES_MAX`]. `probing::protocol_probes`
//! interprets the samples.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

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
    /// Where the metrics are once etcd serves only gRPC at `address`, as after an upgrade of Talos.
    http_port: Option<u16>,
    /// Whether the last scrape that succeeded used `http_port`.
    uses_http_port: AtomicBool,
    credential: Option<Arc<CredentialCache>>,
}

impl EtcdMetricsClient {
    /// Creates a client without connecting. Uses plain HTTP if `credential` is `None`.
    pub fn new(address: SocketAddr, credential: Option<Arc<CredentialCache>>) -> EtcdMetricsClient {
        EtcdMetricsClient { address, http_port: None, uses_http_port: AtomicBool::new(false), credential }
    }

    /// Makes the client follow the metrics to this port, and back after a rollback. `is_there` says where to begin.
    pub fn with_http_port(self, port: u16, is_there: bool) -> EtcdMetricsClient {
        EtcdMetricsClient { http_port: Some(port), uses_http_port: AtomicBool::new(is_there), ..self }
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
        mut on_sample: impl FnMut(PrometheusSample<'_>),
    ) -> Result<(), ProbeError> {
        let Some(http_address) = self.http_port.map(|port| SocketAddr::new(self.address.ip(), port)) else {
            return self.scrape_at(self.address, metric_names, deadline, &mut on_sample).await;
        };
        let is_refused = |result: &Result<(), ProbeError>| *result == Err(ProbeFailure::ConnectionRefused.into());
        if self.uses_http_port.load(Ordering::Relaxed) {
            let result = self.scrape_at(http_address, metric_names, deadline, &mut on_sample).await;
            // After a failure, the next scrape looks at both ports again.
            self.uses_http_port.store(result.is_ok(), Ordering::Relaxed);
            if !is_refused(&result) {
                return result;
            }
        }
        let mut has_sample = false;
        let note_sample = |sample: PrometheusSample<'_>| {
            has_sample = true;
            on_sample(sample);
        };
        let result = self.scrape_at(self.address, metric_names, deadline, note_sample).await;
        // A port that serves only gRPC closes an HTTP/1.1 connection.
        if result != Err(ProbeFailure::ConnectionReset.into()) || has_sample {
            return result;
        }
        let moved = self.scrape_at(http_address, metric_names, deadline, on_sample).await;
        self.uses_http_port.store(moved.is_ok(), Ordering::Relaxed);
        if is_refused(&moved) { result } else { moved }
    }

    async fn scrape_at(
        &self,
        address: SocketAddr,
        metric_names: &[&str],
        deadline: StallExcludingInstant,
        on_sample: impl FnMut(PrometheusSample<'_>),
    ) -> Result<(), ProbeError> {
        let Some(credential) = &self.credential else {
            let stream = dial(address, deadline).await?;
            return Self::request_metrics(address, stream, metric_names, deadline, on_sample).await;
        };
        let config = credential.client_config(deadline).await?;
        let stream = dial(address, deadline).await?;
        let handshake = TlsConnector::from(config).connect(ServerName::from(address.ip()), stream);
        let stream = handshake_queue::run_concurrency_limited_handshake(deadline, handshake, || ()).await?;
        Self::request_metrics(address, stream, metric_names, deadline, on_sample).await
    }

    async fn request_metrics(
        address: SocketAddr,
        stream: impl AsyncRead + AsyncWrite + Unpin,
        metric_names: &[&str],
        deadline: StallExcludingInstant,
        on_sample: impl FnMut(PrometheusSample<'_>),
    ) -> Result<(), ProbeError> {
        let request = hyper::Request::get("/metrics")
            .header(HOST, address.to_string())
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

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicUsize;
    use std::time::Duration;

    use defib_transport::testing::LoopbackServer;
    use tokio::io::AsyncWriteExt;

    use super::*;
    use crate::client::kubernetes::tests::read_request_head;

    /// Counts the requests, and answers them while it serves HTTP.
    async fn serve(serves_http: &'static AtomicBool, requests: &'static AtomicUsize) -> LoopbackServer {
        LoopbackServer::start_tcp(move |mut stream| async move {
            read_request_head(&mut stream).await;
            requests.fetch_add(1, Ordering::Relaxed);
            if serves_http.load(Ordering::Relaxed) {
                stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 5\r\n\r\nup 1\n").await.unwrap();
            }
        })
        .await
    }

    #[tokio::test]
    async fn follows_the_metrics_through_an_upgrade_and_a_rollback() {
        static SERVES_HTTP: [AtomicBool; 2] = [AtomicBool::new(true), AtomicBool::new(true)];
        static REQUESTS: [AtomicUsize; 2] = [AtomicUsize::new(0), AtomicUsize::new(0)];
        let client_port = serve(&SERVES_HTTP[0], &REQUESTS[0]).await;
        let http_port = serve(&SERVES_HTTP[1], &REQUESTS[1]).await;
        let client = EtcdMetricsClient::new(client_port.address, None).with_http_port(http_port.address.port(), false);
        let requests_of_scrape = async || {
            let mut values = Vec::new();
            let deadline = StallExcludingInstant::now() + Duration::from_secs(10);
            client.scrape(&["up"], deadline, |sample| values.push(sample.value)).await.unwrap();
            assert_eq!(values, [1.0]);
            REQUESTS.each_ref().map(|count| count.swap(0, Ordering::Relaxed))
        };
        assert_eq!(requests_of_scrape().await, [1, 0]);
        SERVES_HTTP[0].store(false, Ordering::Relaxed);
        assert_eq!([requests_of_scrape().await, requests_of_scrape().await], [[1, 1], [0, 1]]);
        SERVES_HTTP[0].store(true, Ordering::Relaxed);
        let closed = http_port.address;
        drop(http_port);
        while tokio::net::TcpStream::connect(closed).await.is_ok() {
            tokio::task::yield_now().await;
        }
        REQUESTS[1].store(0, Ordering::Relaxed);
        assert_eq!([requests_of_scrape().await, requests_of_scrape().await], [[1, 0]; 2]);
    }
}
