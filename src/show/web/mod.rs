//! The TCP listener on the loopback: `/metrics`, `/healthz` and `/readyz` (`programs`), and the dashboard (`site`). If
//! configured, a second listener for other hosts serves only programs (`scrape`).
//!
//! Bounded: [`CONNECTIONS_MAX`] connections, of which the oldest is closed for the newest (`connections`), so that slow
//! connections never keep a scrape out. Also bounded: [`HEADER_WITHIN`] for a request's head, [`CONNECTED_FOR`] for the
//! whole request, writes that the client does not take (`stall`), slow work (`workers`), the size of a form (`guard`),
//! and pages that listen (`events`).

mod act;
mod archive;
mod assets;
mod connections;
mod door;
mod events;
mod guard;
mod history;
mod openapi;
mod page;
mod programs;
pub mod routes;
mod scrape;
mod seen;
mod site;
pub mod socket;
mod stall;
mod workers;

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use defib_config::MetricsListenerConfig;
use http_body_util::{BodyExt, Full};
use hyper::body::{Bytes, Incoming};
use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use metrics_exporter_prometheus::PrometheusHandle;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};

use connections::Connections;
pub use door::Door;
pub use guard::Guard;
pub use page::of_state as page_of_state;
pub use programs::Programs;
pub use scrape::serve_metrics;
pub use site::Site;

/// Places for the pages that listen, and for scrapes, probes and people beside them.
const CONNECTIONS_MAX: usize = 4 * events::LISTENERS_MAX;
const HEADER_WITHIN: Duration = Duration::from_secs(5);
/// After this time every connection is closed. A page that listens connects again by itself.
const CONNECTED_FOR: Duration = Duration::from_secs(10 * 60);

/// Everything that the dashboard and the metrics need.
#[derive(Debug)]
pub struct Listening {
    /// The bound socket. It belongs to no runtime yet, because the serving thread has its own.
    pub listener: std::net::TcpListener,
    /// The program's metrics.
    pub metrics: PrometheusHandle,
    /// Which requests are accepted.
    pub guard: Guard,
    /// Who may act.
    pub door: Arc<Door>,
    /// Where other hosts read the metrics; none: nowhere.
    pub metrics_listen: Option<MetricsListenerConfig>,
}

impl Listening {
    /// Makes a new token. `names` are the dashboard's host names besides those of the loopback.
    ///
    /// # Errors
    /// The system does not report the listener's address, or gives no randomness for the token.
    pub fn new(listener: TcpListener, metrics: PrometheusHandle, names: &[String]) -> std::io::Result<Listening> {
        let address = listener.local_addr()?;
        let guard = Guard::new(address.ip(), names);
        let guard = guard.ok_or_else(|| std::io::Error::other("the system gives no randomness"))?;
        let door = Arc::new(Door::new(address));
        Ok(Listening { listener: listener.into_std()?, metrics, guard, door, metrics_listen: None })
    }
}

/// Binds the listener.
///
/// # Errors
/// The system's error.
pub async fn bind(address: SocketAddr) -> std::io::Result<TcpListener> {
    TcpListener::bind(address).await
}

/// An answer: whole, or a stream of events.
type Answer = routes::Reply;

/// Serves until it is dropped.
pub async fn serve(listener: std::net::TcpListener, site: Arc<Site>) {
    let listener = match TcpListener::from_std(listener) {
        Ok(listener) => listener,
        Err(error) => return tracing::error!(%error, "the dashboard and the metrics cannot be served"),
    };
    take(&listener, |stream| {
        let site = Arc::clone(&site);
        let answer = move |request| {
            let site = Arc::clone(&site);
            async move { site.respond(request).await }
        };
        speak(stall::Stall::new(stream), answer)
    })
    .await;
}

/// Accepts connections forever.
async fn take<C: Future<Output = ()> + Send + 'static>(listener: &TcpListener, connection: impl Fn(TcpStream) -> C) {
    let mut connections = Connections::new(CONNECTIONS_MAX);
    loop {
        match listener.accept().await {
            Ok((stream, _)) => connections.enter(connection(stream)).await,
            Err(error) => {
                tracing::warn!(%error, "cannot accept a connection");
                // Most likely there are no file descriptors left, so other connections must end first.
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        }
    }
}

/// One connection, from its first request to its end.
async fn speak<A: Future<Output = Answer>>(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    answer: impl Fn(Request<Incoming>) -> A,
) {
    let answer = hyper::service::service_fn(move |request: Request<Incoming>| {
        let answer = answer(request);
        async move { Ok::<_, Infallible>(answer.await) }
    });
    let connection = hyper::server::conn::http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEADER_WITHIN)
        .serve_connection(TokioIo::new(stream), answer);
    if let Ok(Err(error)) = tokio::time::timeout(CONNECTED_FOR, connection).await {
        tracing::debug!(%error, "a connection to the listener ended badly");
    }
}

fn text(status: StatusCode, kind: &'static str, body: impl Into<Bytes>) -> Answer {
    let mut answer = Response::new(Full::new(body.into()).boxed());
    *answer.status_mut() = status;
    answer.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(kind));
    answer
}
