//! The loopback TCP listener: `/metrics`, `/healthz` and `/readyz` (`monitoring`), and the dashboard (`dashboard`). If
//! configured, a second listener for other hosts serves only the monitoring endpoints (`metrics_listener`).
//!
//! Limits: [`MAX_CONNECTIONS`] connections, with the oldest evicted for the newest (`connection_limit`), so that slow
//! clients never lock out a scrape; [`HEADER_READ_TIMEOUT`] for a request head; [`MAX_CONNECTION_AGE`] for a whole
//! connection; stalled writes (`write_timeout`); slow work (`blocking_pool`); form size (`request_guard`); and event
//! streams (`server_sent_events`).

mod ack;
pub mod api_routes;
mod assets;
mod blocking_pool;
mod connection_limit;
pub mod control_socket;
mod dashboard;
mod forms;
mod layer_health_history;
mod login;
mod long_term_history;
mod metric_trend;
mod metrics_listener;
mod monitoring;
mod openapi;
mod page;
mod preflight;
mod request_guard;
mod server_sent_events;
mod write_timeout;

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use connection_limit::ConnectionLimiter;
pub use dashboard::DashboardSite;
use defib_config::MetricsListenerConfig;
use http_body_util::{BodyExt, Full};
use hyper::body::{Bytes, Incoming};
use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
pub use login::LoginTokens;
use metrics_exporter_prometheus::PrometheusHandle;
pub use metrics_listener::serve_metrics;
pub use monitoring::MonitoringEndpoints;
pub use page::render_page_without_history_or_forms;
pub use request_guard::RequestGuard;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};

/// Leaves room for scrapes, probes and users besides the event streams.
const MAX_CONNECTIONS: usize = 4 * server_sent_events::MAX_EVENT_STREAMS;
const HEADER_READ_TIMEOUT: Duration = Duration::from_secs(5);
/// Every connection is closed after this time. Event streams reconnect automatically.
const MAX_CONNECTION_AGE: Duration = Duration::from_secs(10 * 60);

/// Everything that the dashboard and the metrics need.
#[derive(Debug)]
pub struct WebServerSetup {
    /// The bound socket. It belongs to no runtime yet, because the serving thread has its own.
    pub listener: std::net::TcpListener,
    pub prometheus_handle: PrometheusHandle,
    /// Which requests are accepted.
    pub request_guard: RequestGuard,
    /// Which browsers may submit commands.
    pub login_tokens: Arc<LoginTokens>,
    /// The optional second listener, for scrapes from other hosts.
    pub metrics_listener_config: Option<MetricsListenerConfig>,
}

impl WebServerSetup {
    /// Generates a new CSRF token. `host_names` are the dashboard's host names besides the loopback ones.
    ///
    /// # Errors
    /// The listener's address is unavailable, or the system RNG fails.
    pub fn new(
        listener: TcpListener,
        prometheus_handle: PrometheusHandle,
        host_names: &[String],
    ) -> std::io::Result<WebServerSetup> {
        let address = listener.local_addr()?;
        let request_guard = RequestGuard::new(address.ip(), host_names);
        let request_guard =
            request_guard.ok_or_else(|| std::io::Error::other("the system's random number generator failed"))?;
        let login_tokens = Arc::new(LoginTokens::new(address, host_names.first().cloned()));
        Ok(WebServerSetup {
            listener: listener.into_std()?,
            prometheus_handle,
            request_guard,
            login_tokens,
            metrics_listener_config: None,
        })
    }
}

/// Binds the listener.
///
/// # Errors
/// The system's error.
pub async fn bind(address: SocketAddr) -> std::io::Result<TcpListener> {
    TcpListener::bind(address).await
}

/// A response with a complete body or an event stream.
type HttpResponse = api_routes::ApiResponse;

/// Serves until it is dropped.
pub async fn serve_dashboard(listener: std::net::TcpListener, site: Arc<DashboardSite>) {
    let listener = match TcpListener::from_std(listener) {
        Ok(listener) => listener,
        Err(error) => return tracing::error!(%error, "cannot serve the dashboard and metrics"),
    };
    accept_loop(&listener, |stream| {
        let site = Arc::clone(&site);
        let handler = move |request| {
            let site = Arc::clone(&site);
            async move { site.respond(request).await }
        };
        serve_connection(write_timeout::WriteTimeoutStream::new(stream), handler)
    })
    .await;
}

/// Accepts connections forever.
async fn accept_loop<C: Future<Output = ()> + Send + 'static>(
    listener: &TcpListener,
    handle_connection: impl Fn(TcpStream) -> C,
) {
    let mut connections = ConnectionLimiter::new(MAX_CONNECTIONS);
    loop {
        match listener.accept().await {
            Ok((stream, _)) => connections.spawn(handle_connection(stream)).await,
            Err(error) => {
                tracing::warn!(%error, "cannot accept a connection");
                // Most likely there are no file descriptors left, so other connections must end first.
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        }
    }
}

/// Serves HTTP/1 on one connection until it closes or times out.
async fn serve_connection<A: Future<Output = HttpResponse>>(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    handler: impl Fn(Request<Incoming>) -> A,
) {
    let service = hyper::service::service_fn(move |request: Request<Incoming>| {
        let response = handler(request);
        async move { Ok::<_, Infallible>(response.await) }
    });
    let connection = hyper::server::conn::http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEADER_READ_TIMEOUT)
        .serve_connection(TokioIo::new(stream), service);
    if let Ok(Err(error)) = tokio::time::timeout(MAX_CONNECTION_AGE, connection).await {
        tracing::debug!(%error, "HTTP connection failed");
    }
}

fn text_response(status: StatusCode, content_type: &'static str, body: impl Into<Bytes>) -> HttpResponse {
    let mut response = Response::new(Full::new(body.into()).boxed());
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}
