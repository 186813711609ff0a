//! `metrics-listen`: a second listener, for a Prometheus on another host. It serves only the monitoring endpoints and
//! the maintenance gate.
//!
//! With a certificate it uses TLS. With a token it requires that bearer token. Its address may appear after defib has
//! started. If a file is unusable, connections are closed and defib keeps running; the reason is logged once.

use std::sync::{Arc, Mutex, PoisonError};

use defib_config::MetricsListenerConfig;
use defib_formats::sanitize::format_error_chain;
use defib_system::listener::bind_with_retry;
use defib_system::secret;
use defib_system::subsystem_health::{SubsystemHealthReporter, SubsystemKind};
use defib_transport::metrics_auth;
use defib_transport::metrics_auth::MetricsAuth;
use hyper::body::Incoming;
use hyper::header::{AUTHORIZATION, HeaderMap, HeaderValue, WWW_AUTHENTICATE};
use hyper::http::request::Parts;
use hyper::{Method, Request, StatusCode};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;

use super::blocking_pool::BlockingPool;
use super::monitoring::MonitoringEndpoints;
use super::write_timeout::WriteTimeoutStream;
use super::{
    HEADER_READ_TIMEOUT, HttpResponse, accept_loop, preflight, request_guard, serve_connection, text_response,
};

struct MetricsListener {
    config: MetricsListenerConfig,
    endpoints: Arc<MonitoringEndpoints>,
    /// Reads the certificate, key and token files.
    blocking_pool: BlockingPool,
    /// The last logged error about the files.
    last_error: Mutex<Option<String>>,
}

/// Serves until it is dropped.
pub async fn serve_metrics(config: MetricsListenerConfig, endpoints: Arc<MonitoringEndpoints>) {
    let address = config.address;
    let health = SubsystemHealthReporter::new(SubsystemKind::MetricsListener, &address.to_string());
    let on_bind_error = |error| {
        health.set_failure_reason(Some(format!("cannot listen ({error})")));
        tracing::error!(
            %error,
            "metrics-listen: cannot listen on {address}; retrying. Check that this host has the address and that the \
             port is free"
        );
    };
    let listener = bind_with_retry(address, on_bind_error).await;
    drop(health);
    let server = Arc::new(MetricsListener {
        config,
        endpoints,
        blocking_pool: BlockingPool::default(),
        last_error: Mutex::default(),
    });
    accept_loop(&listener, |stream| Arc::clone(&server).handle_connection(stream)).await;
}

impl MetricsListener {
    async fn handle_connection(self: Arc<MetricsListener>, stream: TcpStream) {
        let Some(MetricsAuth { tls_config, bearer_token }) = self.load_tls_and_token().await else {
            return;
        };
        let handler = move |request: Request<Incoming>| {
            let endpoints = Arc::clone(&self.endpoints);
            let bearer_token = bearer_token.clone();
            async move { handle_request(&endpoints, bearer_token.as_deref(), request.into_parts().0).await }
        };
        let stream = WriteTimeoutStream::new(stream);
        let Some(tls_config) = tls_config else { return serve_connection(stream, handler).await };
        match timeout(HEADER_READ_TIMEOUT, TlsAcceptor::from(tls_config).accept(stream)).await {
            Ok(Ok(stream)) => serve_connection(stream, handler).await,
            Ok(Err(error)) => tracing::debug!(%error, "TLS handshake failed for a scrape"),
            Err(_) => {}
        }
    }

    /// Reads the files again for every connection. Logs the error and returns `None` if a file is unusable.
    async fn load_tls_and_token(&self) -> Option<MetricsAuth> {
        let config = self.config.clone();
        let read =
            timeout(HEADER_READ_TIMEOUT, self.blocking_pool.run(move || metrics_auth::load_metrics_auth(&config)))
                .await;
        let message = match read {
            Ok(Some(Ok(auth))) => {
                *self.last_error.lock().unwrap_or_else(PoisonError::into_inner) = None;
                return Some(auth);
            }
            Ok(Some(Err(error))) => format_error_chain(&error),
            _ => format!("reading the token and TLS files timed out after {} s", HEADER_READ_TIMEOUT.as_secs()),
        };
        let mut last_error = self.last_error.lock().unwrap_or_else(PoisonError::into_inner);
        if last_error.as_ref() != Some(&message) {
            tracing::error!("metrics-listen cannot serve requests: {message}");
            *last_error = Some(message);
        }
        None
    }
}

async fn handle_request(endpoints: &MonitoringEndpoints, token: Option<&str>, request: Parts) -> HttpResponse {
    if token.is_some_and(|token| !has_bearer_token(&request.headers, token)) {
        let message = "missing or invalid token; send the header `Authorization: Bearer TOKEN`\n";
        let mut response = text_response(StatusCode::UNAUTHORIZED, "text/plain", message);
        response.headers_mut().insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        return response;
    }
    if request.method == Method::GET
        && let Some(response) = preflight::respond(&endpoints.hub, request.uri.path()).await
    {
        return response;
    }
    let message = "this listener serves only /metrics, /healthz, /readyz and the preflight route\n";
    let not_found = || text_response(StatusCode::NOT_FOUND, "text/plain", message);
    endpoints.respond(&request.method, request.uri.path()).unwrap_or_else(not_found)
}

fn has_bearer_token(headers: &HeaderMap, token: &str) -> bool {
    let presented = request_guard::unique_header_value(headers, &AUTHORIZATION).and_then(|value| value.split_once(' '));
    presented.is_some_and(|(scheme, presented)| {
        scheme.eq_ignore_ascii_case("bearer") && secret::constant_time_eq(presented, token)
    })
}
