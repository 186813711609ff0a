//! Requests to one API server: `GET`, HTTP/1.1, over one held TLS connection.
//!
//! A request over a held connection costs a sixth of one over a fresh connection. HTTP/1.1 costs less than HTTP/2, and
//! shows the end of a connection as well. A held connection that does not answer does not show whether the process or
//! the machine is gone. So defib dials the address once more before the deadline passes, and the failure names the
//! stage that failed. [`OnDisconnect`] is called when a held connection ends between two requests.
//!
//! One deadline covers everything, and an answer has at most [`BODY_BYTES_MAX`]. A request that was sent is repeated
//! only over a fresh connection, if the connection that a caller kept turns out to be closed
//! ([`Kubernetes::get_over`]). Not here: what the answer of a path means (`observe::poll`).

#[cfg(test)]
pub(crate) mod tests;

use std::convert::Infallible;
use std::error::Error;
use std::future::pending;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use defib_base::awake_time::{AwakeInstant, sleep_until, timeout_at};
use defib_engine::observation::{ProbeFailure, TimeoutStage, UnknownCause};
use defib_engine::time::UnixMs;
use http_body_util::{BodyExt, Empty, LengthLimitError, Limited};
use hyper::body::Bytes;
use hyper::client::conn::http1::{Builder, SendRequest};
use hyper::header::{ACCEPT, AUTHORIZATION, CONNECTION, HOST, HeaderMap, HeaderValue, RETRY_AFTER, USER_AGENT};
use hyper_util::rt::TokioIo;
use ring::digest::{SHA256, digest};
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio::task::AbortHandle;
use tokio_rustls::TlsConnector;

use super::certificate::{not_after, unix_ms};
use super::connection_age::ConnectionAge;
use super::disconnect::{Line, OnDisconnect};
use super::failure::{dial, of_io};
use super::kept::{Access, Kept};
use super::{CONNECT_WITHIN, Trouble, detail};
use super::{named, tls, turn};

/// The refusal of a server that knows who asks, and finds no role that allows it.
pub(crate) const FORBIDDEN: &str = "status 403";

/// The limit of an answer's body; a verbose `/readyz` has 2 KiB.
pub const BODY_BYTES_MAX: usize = 64 * 1024;

/// The limit of an answer's head.
pub(super) const HEAD_BYTES_MAX: usize = 16 * 1024;

/// When a server does not answer, its address is dialled once more at most this long before the deadline. This is a
/// little longer than a dial may take, so that the dial ends first.
const BESIDE_MAX: Duration = CONNECT_WITHIN.saturating_add(Duration::from_millis(100));

/// A held connection is replaced after this time. An API server reloads its certificate without closing connections, so
/// only a new handshake shows a bad one.
const HELD_FOR_MAX: Duration = Duration::from_secs(5 * 60);

/// An API server's answer, with a status other than 401 and 403.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer {
    /// The HTTP status.
    pub status: u16,
    /// The body, within the limit of its connection; bytes that are not UTF-8 are replaced.
    pub body: String,
    /// The certificate of the connection that carried the answer.
    pub certificate: Shown,
    /// The pause that the server asks for: the whole seconds in `Retry-After`.
    pub retry_after: Option<Duration>,
}

/// The certificate that a server showed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Shown {
    /// The SHA-256 of its DER form, in hex.
    pub sha256: String,
    /// Until when it is valid. None if that cannot be read.
    pub not_after: Option<UnixMs>,
}

impl Shown {
    /// The details of a certificate in DER.
    #[must_use]
    pub fn of(der: &[u8]) -> Shown {
        let mut sha256 = String::with_capacity(2 * SHA256.output_len());
        for byte in digest(&SHA256, der).as_ref() {
            for half in [byte >> 4, byte & 0xf] {
                sha256.extend(char::from_digit(u32::from(half), 16));
            }
        }
        Shown { sha256, not_after: not_after(der).and_then(unix_ms) }
    }
}

/// One API server, or any other server at its address.
#[derive(Debug)]
pub struct Kubernetes {
    address: SocketAddr,
    credential: Arc<Kept>,
    on_disconnect: OnDisconnect,
    /// The newest `Retry-After`, in milliseconds; 0 for none.
    rest_ms: AtomicU64,
    held: Mutex<Option<Connection>>,
}

impl Kubernetes {
    /// Nothing is opened or dialled yet.
    #[must_use]
    pub fn new(address: SocketAddr, credential: Arc<Kept>) -> Kubernetes {
        Kubernetes {
            address,
            credential,
            on_disconnect: OnDisconnect::default(),
            rest_ms: AtomicU64::default(),
            held: Mutex::default(),
        }
    }

    /// Calls this when the held connection ends by itself.
    #[must_use]
    pub fn on_disconnect(self, on_disconnect: OnDisconnect) -> Kubernetes {
        Kubernetes { on_disconnect, ..self }
    }

    /// Asks for `path` over the held connection. A fresh connection replaces it if there is none, or if the credential
    /// has changed since. After a failure no connection is held.
    ///
    /// # Errors
    /// [`Trouble`]: how the server failed, or why its state is unknown. 401 and 403 are [`UnknownCause::Unauthorized`].
    pub async fn get(&self, path: &str, until: AwakeInstant) -> Result<Answer, Trouble> {
        let access = self.credential.access(until).await?;
        let held = self.held().take().filter(|held| held.serves(&access));
        let mut connection = match held {
            Some(held) => held,
            None => open(self.address, access, until, self.on_disconnect.line()).await?,
        };
        let answer = self.unless_silent(connection.get(path, until), until).await?;
        *self.held() = Some(connection);
        let rest = answer.retry_after.map_or(0, |rest| u64::try_from(rest.as_millis()).unwrap_or(u64::MAX));
        self.rest_ms.store(rest, Ordering::Relaxed);
        answer.authorized()
    }

    /// The pause that the newest answer to [`Kubernetes::get`] asks for, if any.
    #[must_use]
    pub fn asked_for_rest(&self) -> Option<Duration> {
        Some(self.rest_ms.load(Ordering::Relaxed)).filter(|rest| *rest > 0).map(Duration::from_millis)
    }

    /// Opens a separate connection, for a probe that must see which server answers *now*.
    ///
    /// # Errors
    /// As [`Kubernetes::get`].
    pub async fn open(&self, until: AwakeInstant) -> Result<Connection, Trouble> {
        let access = self.credential.access(until).await?;
        open(self.address, access, until, OnDisconnect::default().line()).await
    }

    /// Asks for `path` over a connection that the caller keeps in `kept`. If that is closed, a fresh connection
    /// replaces it. A kept connection that turns out to be closed says nothing about the server. After a failure no
    /// connection is kept.
    ///
    /// # Errors
    /// As [`Kubernetes::get`].
    pub async fn get_over(
        &self,
        kept: &mut Option<Connection>,
        path: &str,
        until: AwakeInstant,
    ) -> Result<Answer, Trouble> {
        if let Some(mut connection) = kept.take().filter(Connection::is_open) {
            match self.unless_silent(connection.get(path, until), until).await {
                Err(Trouble::Failed(ProbeFailure::Reset)) => {}
                answer => {
                    *kept = Some(connection).filter(|_| answer.is_ok());
                    return answer?.authorized();
                }
            }
        }
        let mut connection = self.open(until).await?;
        let answer = self.unless_silent(connection.get(path, until), until).await?;
        *kept = Some(connection);
        answer.authorized()
    }

    fn held(&self) -> std::sync::MutexGuard<'_, Option<Connection>> {
        self.held.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits for the answer. If it does not come, checks whether the machine still takes connections.
    async fn unless_silent(
        &self,
        answer: impl Future<Output = Result<Answer, Trouble>>,
        until: AwakeInstant,
    ) -> Result<Answer, Trouble> {
        let mut trouble = None;
        let beside = async {
            let lead = BESIDE_MAX.min(until.saturating_duration_since(AwakeInstant::now()) * 2 / 3);
            sleep_until(until.checked_sub(lead).unwrap_or(until)).await;
            trouble = dial(self.address, until).await.err();
            pending::<Infallible>().await
        };
        let answer = tokio::select! {
            biased;
            never = beside => match never {},
            answer = answer => answer,
        };
        match (answer, trouble) {
            (Err(Trouble::Failed(ProbeFailure::Timeout(_))), Some(trouble @ Trouble::Failed(_))) => Err(trouble),
            (answer, _) => answer,
        }
    }
}

/// An open connection, and how long it took to open. It is closed when it is dropped.
#[derive(Debug)]
pub struct Connection {
    host: HeaderValue,
    access: Access,
    sender: SendRequest<Empty<Bytes>>,
    driver: AbortHandle,
    line: Line,
    age: ConnectionAge,
    /// A request was sent and is not answered yet.
    busy: Arc<AtomicBool>,
    /// The limit of an answer's body.
    body_bytes_max: usize,
    /// How long TCP took.
    pub connect: Duration,
    /// How long TLS took after that.
    pub handshake: Duration,
    /// The certificate that the server showed.
    pub certificate: Shown,
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.line.let_go();
        self.driver.abort();
    }
}

async fn open(address: SocketAddr, access: Access, until: AwakeInstant, line: Line) -> Result<Connection, Trouble> {
    let began = AwakeInstant::now();
    let stream = dial(address, until).await?;
    greet(stream, (ServerName::from(address.ip()), address.to_string()), access, (began, until), line).await
}

/// Opens a connection to the first of a host's addresses that takes one. The certificate must name `host`.
///
/// # Errors
/// As [`Kubernetes::get`].
pub(super) async fn open_named(
    host: &str,
    addresses: &[SocketAddr],
    access: Access,
    until: AwakeInstant,
) -> Result<Connection, Trouble> {
    let began = AwakeInstant::now();
    let name = ServerName::try_from(host.to_owned()).map_err(Trouble::own_side)?;
    let stream = named::dial_first(addresses, until).await?;
    let address = stream.peer_addr().map_err(|error| of_io(&error, TimeoutStage::Connect))?;
    let host = match name {
        ServerName::DnsName(_) => format!("{host}:{}", address.port()),
        _ => address.to_string(),
    };
    greet(stream, (name, host), access, (began, until), OnDisconnect::default().line()).await
}

/// TLS and HTTP over a stream whose dial `began` then. `host` is for the header `Host`.
async fn greet(
    stream: TcpStream,
    (name, host): (ServerName<'static>, String),
    access: Access,
    (began, until): (AwakeInstant, AwakeInstant),
    line: Line,
) -> Result<Connection, Trouble> {
    let connected = AwakeInstant::now();
    let shake = TlsConnector::from(Arc::clone(&access.tls)).connect(name, stream);
    let mut begun = connected;
    let stream = turn::taken(until, shake, || begun = AwakeInstant::now()).await?;
    let agreed = AwakeInstant::now();
    let age = ConnectionAge::new(stream.get_ref().1.peer_certificates().unwrap_or_default(), Some(HELD_FOR_MAX));
    let certificate = stream.get_ref().1.peer_certificates().and_then(<[_]>::first).map(|leaf| Shown::of(leaf));
    let (sender, connection) = Builder::new()
        .max_buf_size(HEAD_BYTES_MAX)
        .handshake(TokioIo::new(stream))
        .await
        .map_err(|error| of_hyper(&error))?;
    let busy = Arc::new(AtomicBool::new(false));
    let (end, asked, address) = (line.clone(), Arc::clone(&busy), host.clone());
    let driver = tokio::spawn(async move {
        if let Err(error) = connection.await {
            tracing::trace!(%address, %error, "a held connection ended");
        }
        // If a request is waiting, its own failure reports the end.
        if !asked.load(Ordering::Relaxed) {
            end.ended();
        }
    });
    Ok(Connection {
        host: HeaderValue::from_maybe_shared(Bytes::from(host)).map_err(Trouble::own_side)?,
        access,
        sender,
        driver: driver.abort_handle(),
        line,
        age,
        busy,
        body_bytes_max: BODY_BYTES_MAX,
        connect: connected.saturating_duration_since(began),
        handshake: agreed.saturating_duration_since(begun),
        certificate: certificate.unwrap_or_default(),
    })
}

impl Connection {
    fn is_open(&self) -> bool {
        !self.sender.is_closed()
    }

    /// Whether it is open, was opened with this credential, and still shows what a new client would get.
    pub(super) fn serves(&self, access: &Access) -> bool {
        self.is_open() && self.access.is(access) && self.age.is_current()
    }

    /// With another limit for the body of an answer.
    pub(super) fn reading(mut self, body_bytes_max: usize) -> Connection {
        self.body_bytes_max = body_bytes_max;
        self
    }

    /// Asks for `path`, which begins with `/`, and reads the whole answer.
    ///
    /// # Errors
    /// As [`Kubernetes::get`], except that any status is an answer.
    pub async fn get(&mut self, path: &str, until: AwakeInstant) -> Result<Answer, Trouble> {
        self.get_as(path, "*/*", until).await
    }

    /// The same in this format.
    pub(super) async fn get_as(
        &mut self,
        path: &str,
        accept: &'static str,
        until: AwakeInstant,
    ) -> Result<Answer, Trouble> {
        let mut request = hyper::Request::get(path)
            .header(HOST, self.host.clone())
            .header(USER_AGENT, HeaderValue::from_static(concat!("defib/", env!("CARGO_PKG_VERSION"))))
            .header(ACCEPT, HeaderValue::from_static(accept))
            .body(Empty::new())
            .map_err(Trouble::own_side)?;
        request.headers_mut().extend(self.access.authorization.clone().map(|token| (AUTHORIZATION, token)));
        self.busy.store(true, Ordering::Relaxed);
        let exchange = async {
            let response = self.sender.send_request(request).await.map_err(|error| of_hyper(&error))?;
            let status = response.status().as_u16();
            let retry_after = retry_after(response.headers());
            if response.headers().get(CONNECTION).is_some_and(|value| value.as_bytes().eq_ignore_ascii_case(b"close")) {
                self.line.let_go();
            }
            let body = Limited::new(response.into_body(), self.body_bytes_max).collect().await;
            let body = body.map_err(|error| of_body(error.as_ref()))?.to_bytes();
            self.busy.store(false, Ordering::Relaxed);
            if self.sender.is_closed() {
                self.line.ended();
            }
            Ok(Answer {
                status,
                body: String::from_utf8_lossy(&body).into_owned(),
                certificate: self.certificate.clone(),
                retry_after,
            })
        };
        timeout_at(until, exchange).await.unwrap_or(Err(ProbeFailure::Timeout(TimeoutStage::Response).into()))
    }
}

/// `Retry-After` in seconds. A date in this header is ignored.
fn retry_after(headers: &HeaderMap) -> Option<Duration> {
    headers.get(RETRY_AFTER)?.to_str().ok()?.trim().parse().ok().map(Duration::from_secs)
}

impl Answer {
    /// The answer, unless its status refuses access.
    ///
    /// # Errors
    /// 401 and 403 are [`UnknownCause::Unauthorized`].
    pub fn authorized(self) -> Result<Answer, Trouble> {
        match self.status {
            401 => Err(Trouble::Unknown(UnknownCause::Unauthorized("status 401".to_owned()))),
            403 => Err(Trouble::Unknown(UnknownCause::Unauthorized(FORBIDDEN.to_owned()))),
            _ => Ok(self),
        }
    }

    /// The answer as a failure, for callers that need another status.
    #[must_use]
    pub fn into_failure(self) -> ProbeFailure {
        ProbeFailure::Status { code: self.status, detail: detail(&self.body) }
    }
}

fn of_body(error: &(dyn Error + Send + Sync + 'static)) -> Trouble {
    if error.is::<LengthLimitError>() {
        return ProbeFailure::TooLarge.into();
    }
    match error.downcast_ref::<hyper::Error>() {
        Some(error) => of_hyper(error),
        None => ProbeFailure::Protocol(detail(&error.to_string())).into(),
    }
}

pub(crate) fn of_hyper(error: &hyper::Error) -> Trouble {
    // The cause comes first, because hyper wraps the errors of the kernel and of rustls.
    let mut cause = error.source();
    while let Some(inner) = cause {
        if let Some(io) = inner.downcast_ref::<std::io::Error>() {
            if let Some(words) = tls::behind(io).and_then(tls::refuses_us) {
                return Trouble::Unknown(UnknownCause::Unauthorized(words.to_owned()));
            }
            return of_io(io, TimeoutStage::Response).into();
        }
        cause = inner.source();
    }
    let text = || detail(&error.to_string());
    if error.is_parse_too_large() {
        ProbeFailure::TooLarge.into()
    } else if error.is_parse() {
        ProbeFailure::Malformed(text()).into()
    } else if error.is_incomplete_message() || error.is_closed() || error.is_canceled() {
        ProbeFailure::Reset.into()
    } else {
        ProbeFailure::Protocol(text()).into()
    }
}
