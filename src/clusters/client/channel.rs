//! One held gRPC connection to one address, over TLS with defib's own certificate.
//!
//! tonic's channel reconnects by itself and hides that a connection ended. So tonic gets one finished connection, and
//! defib drops the channel at the first trouble.
//!
//! - A held connection that turns out to be closed says nothing about the server. defib dials the address again, once,
//!   within the same deadline.
//! - A held connection that does not answer does not show whether the process or the machine is gone. defib dials the
//!   address at the same time, and the failure names the stage that failed.
//! - A held connection is dropped when the server's certificate expires.
//! - defib sends no HTTP/2 pings, because Talos answers them with GOAWAY.
//! - The end of a held connection calls [`OnDisconnect`]. It is read from the stream itself, which HTTP/2 always reads,
//!   also while no request is under way.

mod dialling;

use std::convert::Infallible;
use std::error::Error as _;
use std::fmt;
use std::future::{Ready, pending, ready};
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use defib_base::awake_time::{AwakeInstant, sleep_until, timeout_at};
use defib_engine::observation::{ProbeFailure, TimeoutStage, UnknownCause};
use http_body_util::LengthLimitError;
use hyper_util::rt::TokioIo;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tonic::codegen::{Service, http};
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Status};

use super::connection_age::ConnectionAge;
use super::disconnect::{Line, OnDisconnect};
use super::{CONNECT_WITHIN, Trouble, detail, failure, tls, turn};
use dialling::{DIALS_FOR, Dial, Dialling};

/// When a server does not answer, its address is dialled again at most this long before the deadline. This is a little
/// longer than a dial may take.
const LEAD_MAX: Duration = CONNECT_WITHIN.saturating_add(Duration::from_millis(100));

/// An address, and the held connection to it if there is one. Requests go through a `Speaker`.
pub struct Held<Speaker = Channel> {
    address: SocketAddr,
    on_disconnect: OnDisconnect,
    speaker: fn(Channel) -> Made<Speaker>,
    open: Arc<Mutex<Option<Open<Speaker>>>>,
    dialling: Dialling<(Speaker, Line)>,
}

/// The future that makes a speaker from a fresh connection, once a connection.
pub type Made<Speaker> = Pin<Box<dyn Future<Output = Result<Speaker, Status>> + Send>>;

/// A held connection. When it is dropped, its end is no longer reported.
struct Open<Speaker> {
    speaker: Speaker,
    line: Line,
    age: ConnectionAge,
}

impl<Speaker> Drop for Open<Speaker> {
    fn drop(&mut self) {
        self.line.let_go();
    }
}

impl<Speaker> fmt::Debug for Held<Speaker> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Held")
            .field("address", &self.address)
            .field("on_disconnect", &self.on_disconnect)
            .finish_non_exhaustive()
    }
}

impl Held {
    /// Requests go through the channel itself. Nothing is dialled yet.
    #[must_use]
    pub fn new(address: SocketAddr) -> Held {
        Held::speaking(address, |channel| Box::pin(ready(Ok(channel))))
    }
}

impl<Speaker: Clone + Send + Sync + 'static> Held<Speaker> {
    /// Requests go through the speaker of each connection. Nothing is dialled yet.
    #[must_use]
    pub fn speaking(address: SocketAddr, speaker: fn(Channel) -> Made<Speaker>) -> Held<Speaker> {
        Held {
            address,
            on_disconnect: OnDisconnect::default(),
            speaker,
            open: Arc::default(),
            dialling: Dialling::default(),
        }
    }

    /// Calls this when the held connection ends by itself.
    #[must_use]
    pub fn on_disconnect(self, on_disconnect: OnDisconnect) -> Held<Speaker> {
        Held { on_disconnect, ..self }
    }

    /// Asks over the held connection, or over a new one with the configuration from `config`. All callers share the
    /// connection. If there is none, they share the dial.
    ///
    /// # Errors
    /// [`Trouble`]; `deadline` includes the dial.
    pub async fn ask<
        T,
        F: Future<Output = Result<T, Status>>,
        C: Future<Output = Result<Arc<ClientConfig>, Trouble>>,
    >(
        &self,
        config: impl Fn(AwakeInstant) -> C,
        deadline: Duration,
        question: impl Fn(Speaker) -> F,
    ) -> Result<T, Trouble> {
        let until = AwakeInstant::now() + deadline;
        self.held().take_if(|open| !open.age.is_current());
        let held = self.held().as_ref().map(|open| open.speaker.clone());
        if let Some(speaker) = held {
            let lead = LEAD_MAX.min(deadline * 2 / 3);
            match self.unless_mute(self.answer(until, question(speaker)), until, lead).await {
                Err(Trouble::Failed(ProbeFailure::Reset)) => {}
                answer => return answer,
            }
        }
        let config = config(until).await?;
        let speaker = self.dialling.joined(until, |tell| {
            let by = AwakeInstant::now() + DIALS_FOR;
            self.made(config, by, move |reached| drop(tell.send_replace(reached)))
        });
        let (speaker, line) = speaker.await?;
        self.answer(until, question(speaker)).await.map_err(|trouble| refused(trouble, &line))
    }

    /// The address without its port.
    pub(crate) fn host(&self) -> String {
        self.address.ip().to_string()
    }

    /// Waits for an answer over a held connection. When the answer is late, the address is dialled at the same time,
    /// `lead` before the end. If that fails too, its failure counts, because then not even the machine's kernel
    /// answers.
    async fn unless_mute<T>(
        &self,
        answer: impl Future<Output = Result<T, Trouble>>,
        until: AwakeInstant,
        lead: Duration,
    ) -> Result<T, Trouble> {
        let mut dialled = None;
        let beside = async {
            sleep_until(until.checked_sub(lead).unwrap_or(until)).await;
            dialled = failure::dial(self.address, until).await.err();
            pending::<Infallible>().await
        };
        let answer = tokio::select! {
            biased;
            never = beside => match never {},
            answer = answer => answer,
        };
        match (answer, dialled) {
            (Err(Trouble::Failed(ProbeFailure::Timeout(_))), Some(Trouble::Failed(failure))) => Err(failure.into()),
            (answer, _) => answer,
        }
    }

    /// Makes a connection and holds it from then on, in place of any earlier one.
    ///
    /// # Errors
    /// [`Trouble`]; then no request was sent.
    pub async fn connect(&self, config: Arc<ClientConfig>, until: AwakeInstant) -> Result<Speaker, Trouble> {
        self.made(config, until, |_| ()).await.map(|(speaker, _)| speaker)
    }

    /// The same as a separate future, which reports its progress through `tell`.
    fn made<C: Fn(Dial<(Speaker, Line)>) + Send + 'static>(
        &self,
        config: Arc<ClientConfig>,
        until: AwakeInstant,
        tell: C,
    ) -> impl Future<Output = Result<(Speaker, Line), Trouble>> + Send + use<Speaker, C> {
        let (address, speaker, open, line) =
            (self.address, self.speaker, Arc::clone(&self.open), self.on_disconnect.line());
        async move {
            let made = async {
                let (channel, certificate) = dial(address, &config, until, line.clone(), tell).await?;
                let made = timeout_at(until, speaker(channel)).await;
                let speaker = made
                    .map_err(|_| ProbeFailure::Timeout(TimeoutStage::Handshake))?
                    .map_err(|status| of_status(&status))?;
                Ok((speaker, ConnectionAge::new(&[certificate], None)))
            };
            let (speaker, age) = made.await.map_err(|trouble| refused(trouble, &line))?;
            *open.lock().unwrap_or_else(PoisonError::into_inner) =
                Some(Open { speaker: speaker.clone(), line: line.clone(), age });
            Ok((speaker, line))
        }
    }

    /// Makes a connection beside the held one, and returns it with the server's certificate in DER form.
    ///
    /// # Errors
    /// [`Trouble`]; then no request was sent.
    pub async fn apart(&self, config: &ClientConfig, until: AwakeInstant) -> Result<(Channel, Vec<u8>), Trouble> {
        dial(self.address, config, until, OnDisconnect::default().line(), |_: Dial<()>| ()).await
    }

    /// Waits for the answer to one request, and drops the held connection if the connection failed.
    ///
    /// # Errors
    /// [`Trouble`]; the request may have arrived.
    pub async fn answer<T>(
        &self,
        until: AwakeInstant,
        question: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, Trouble> {
        let status = match timeout_at(until, question).await {
            Ok(Ok(answer)) => return Ok(answer),
            Ok(Err(status)) => status,
            Err(_) => {
                // The next request dials. That distinguishes a hanging process from a dead machine.
                *self.held() = None;
                return Err(ProbeFailure::Timeout(TimeoutStage::Response).into());
            }
        };
        if status.source().is_some() {
            *self.held() = None;
        }
        Err(of_status(&status))
    }

    /// The held connection, if there is one.
    pub(crate) fn current(&self) -> Option<(Speaker, Line)> {
        self.held().as_ref().map(|open| (open.speaker.clone(), open.line.clone()))
    }

    fn held(&self) -> std::sync::MutexGuard<'_, Option<Open<Speaker>>> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A connection that was closed at once may have been refused: then the refusal is the reason.
fn refused(trouble: Trouble, line: &Line) -> Trouble {
    match (trouble, line.refusal()) {
        (Trouble::Failed(ProbeFailure::Reset), Some(words)) => {
            Trouble::Unknown(UnknownCause::Unauthorized(words.to_owned()))
        }
        (trouble, _) => trouble,
    }
}

/// TCP, then TLS with the address as the name, then HTTP/2. Returns the server's certificate, too.
async fn dial<Speaker>(
    address: SocketAddr,
    config: &ClientConfig,
    until: AwakeInstant,
    line: Line,
    tell: impl Fn(Dial<Speaker>),
) -> Result<(Channel, Vec<u8>), Trouble> {
    let tcp = failure::dial(address, until).await?;
    tell(Dial::Waiting);
    let mut config = config.clone();
    config.alpn_protocols = vec![b"h2".to_vec()];
    let name = ServerName::from(address.ip());
    let shake = TlsConnector::from(Arc::new(config)).connect(name, tcp);
    let stream = turn::taken(until, shake, move || tell(Dial::Shaking)).await?;
    let shown = stream.get_ref().1.peer_certificates().and_then(|chain| chain.first());
    let shown = shown.map(|certificate| certificate.to_vec()).unwrap_or_default();
    let origin = http::Uri::try_from(format!("https://{address}")).map_err(Trouble::own_side)?;
    // The endpoint itself has the scheme http, because defib makes the TLS connection and not tonic.
    let endpoint = Endpoint::from_shared(format!("http://{address}")).map_err(Trouble::own_side)?.origin(origin);
    let made = endpoint.connect_with_connector(Once(Some(Watched { stream, line })));
    match timeout_at(until, made).await {
        Ok(Ok(channel)) => Ok((channel, shown)),
        Ok(Err(error)) => Err(of_status(&Status::from_error(Box::new(error)))),
        Err(_) => Err(ProbeFailure::Timeout(TimeoutStage::Handshake).into()),
    }
}

/// Gives its connection to the first caller, and an error to all others.
struct Once(Option<Watched>);

impl Service<http::Uri> for Once {
    type Response = TokioIo<Watched>;
    type Error = io::Error;
    type Future = Ready<io::Result<Self::Response>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: http::Uri) -> Self::Future {
        ready(self.0.take().map(TokioIo::new).ok_or_else(|| io::ErrorKind::ConnectionReset.into()))
    }
}

/// A stream that reports when the other side ends it.
struct Watched {
    stream: TlsStream<TcpStream>,
    line: Line,
}

impl Watched {
    fn hears_refusal<T>(&self, end: &io::Result<T>) {
        if let Some(words) = end.as_ref().err().and_then(tls::behind).and_then(tls::refuses_us) {
            self.line.refused(words);
        }
    }

    /// When writing fails, the server may have sent a reason before it closed. So that is read first.
    fn after_write<T>(&mut self, cx: &mut Context<'_>, written: Poll<io::Result<T>>) -> Poll<io::Result<T>> {
        if let Poll::Ready(Err(_)) = &written {
            let end = ready!(Pin::new(&mut self.stream).poll_read(cx, &mut ReadBuf::new(&mut [0; 1])));
            self.hears_refusal(&end);
        }
        written
    }
}

impl AsyncRead for Watched {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let (before, room) = (buffer.filled().len(), buffer.remaining());
        let read = Pin::new(&mut self.stream).poll_read(cx, buffer);
        match &read {
            Poll::Ready(Ok(())) if room == 0 || buffer.filled().len() > before => {}
            Poll::Ready(end) => {
                self.hears_refusal(end);
                self.line.ended();
            }
            Poll::Pending => {}
        }
        read
    }
}

impl AsyncWrite for Watched {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write(cx, bytes);
        self.after_write(cx, written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write_vectored(cx, parts);
        self.after_write(cx, written)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let written = Pin::new(&mut self.stream).poll_flush(cx);
        self.after_write(cx, written)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        // After a shutdown defib sends no more requests.
        self.line.let_go();
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

/// What a gRPC status means. A status with a source was made on our side, from a connection that failed.
pub(crate) fn of_status(status: &Status) -> Trouble {
    let mut source = status.source();
    while let Some(error) = source {
        if let Some(error) = error.downcast_ref::<io::Error>() {
            // HTTP/2 keeps the kind and the text of an error, not rustls's error itself.
            if let Some(words) = tls::refuses_us_in_words(&error.to_string()) {
                return Trouble::Unknown(UnknownCause::Unauthorized(words.to_owned()));
            }
            return failure::trouble_of_io(error, TimeoutStage::Response);
        }
        if error.is::<LengthLimitError>() {
            return ProbeFailure::TooLarge.into();
        }
        if error.downcast_ref::<hyper::Error>().is_some_and(|error| error.is_closed() || error.is_canceled()) {
            return ProbeFailure::Reset.into();
        }
        source = error.source();
    }
    if status.source().is_some() {
        return ProbeFailure::Protocol(detail(status.message())).into();
    }
    said(status.code(), status.message())
}

/// The meaning of a gRPC code and text from the server.
pub(crate) fn said(code: Code, text: &str) -> Trouble {
    let text = detail(text);
    match code {
        Code::Unauthenticated | Code::PermissionDenied => Trouble::Unknown(UnknownCause::Unauthorized(text)),
        // tonic marks a message that is too large only by this text.
        Code::OutOfRange if text.starts_with("Error, decoded message length too large") => {
            ProbeFailure::TooLarge.into()
        }
        code => {
            let code = u16::try_from(i32::from(code)).unwrap_or(u16::MAX);
            ProbeFailure::Status { code, detail: text }.into()
        }
    }
}

#[cfg(test)]
mod tests;
