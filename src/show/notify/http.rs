//! Sends one request to a configured address, with limits on time and bytes, whatever the server does.
//!
//! A bad status is an error. After a good one, the caller judges the beginning of the body (`answer`). Redirects are
//! not followed, because the token would be sent there, too. No text here shows the address, because it may contain a
//! secret.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use base64::prelude::{BASE64_STANDARD, Engine};
use defib_base::clock::Clock;
use defib_base::pem;
use defib_clusters::client::exchange::request_once;
use defib_clusters::client::failure::probe_error_from_io;
use defib_clusters::client::tls::web_client_config;
use defib_engine::observation::TimeoutStage;
use defib_engine::time::UnixMs;
use http_body_util::{BodyExt, Full};
use hyper::body::{Bytes, Incoming};
use hyper::header::{CONTENT_TYPE, DATE, HOST, HeaderMap, RETRY_AFTER, USER_AGENT};
use hyper::{Method, Response, Uri};
use hyper_util::client::proxy::matcher::Intercept;
use percent_encoding::percent_decode_str;
use rustls::ClientConfig;
use rustls::pki_types::{CertificateDer, ServerName};
use serde_json::Value;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

use super::SendError;
use super::connect::{ProxySettings, connect, host_of};

/// The time limit for a request, from the DNS lookup to the status.
pub(super) const WITHIN: Duration = Duration::from_secs(10);
/// The most bytes that are read of the body, and the time limit for them.
const SAID_BYTES_MAX: usize = 32 * 1024;
const SAID_WITHIN: Duration = Duration::from_secs(2);
/// ntfy writes a line every 45 s. A stream that is silent for longer than this is broken.
const SILENT_MAX: Duration = Duration::from_secs(120);
/// The most bytes that are read of one stream, and of one line in it.
const STREAM_BYTES_MAX: usize = 1024 * 1024;
const LINE_BYTES_MAX: usize = 8 * 1024;
/// The public CAs take 250 KiB.
const AUTHORITIES_BYTES_MAX: u64 = 4 * 1024 * 1024;

/// The request that one kind of receiver expects.
#[derive(Debug, Default)]
pub(super) struct Post {
    /// Appended to the address's own path.
    pub(super) path: &'static str,
    /// Appended to the address's own query.
    pub(super) query: String,
    pub(super) headers: Vec<(&'static str, String)>,
    pub(super) body: String,
}

impl Post {
    pub(super) fn json(body: &Value) -> Post {
        Post {
            headers: vec![("content-type", "application/json".to_owned())],
            body: body.to_string(),
            ..Post::default()
        }
    }
}

/// The address of a receiver.
pub(super) struct Address {
    uri: Uri,
    port: u16,
    /// `None`: the connection is direct.
    proxy: Option<Intercept>,
    /// `None`: without TLS.
    tls: Option<Arc<ClientConfig>>,
}

impl Address {
    /// Reads an `http://` or `https://` address. The server's certificate must come from `ca`, or from a public CA if
    /// that is `None`.
    pub(super) fn read(text: &str, ca: Option<&Path>) -> Result<Address, SendError> {
        let (uri, port) = parts(text)?;
        let proxy = ProxySettings::from_env().proxy_for(&uri);
        let tls = (uri.scheme_str() == Some("https")).then(|| trust(ca)).transpose()?;
        Ok(Address { uri, port, proxy, tls })
    }

    /// The address's own path and query, each with what the request adds.
    fn path(&self, post: &Post) -> String {
        let fields = [self.uri.query().unwrap_or_default(), &post.query];
        let query = Vec::from_iter(fields.into_iter().filter(|part| !part.is_empty())).join("&");
        let path = self.uri.path();
        let path = if post.path.is_empty() { path } else { path.trim_end_matches('/') };
        format!("{path}{}{}{query}", post.path, if query.is_empty() { "" } else { "?" })
    }

    /// Sends the request, and returns the beginning of the answer.
    pub(super) async fn post(&self, post: Post) -> Result<String, SendError> {
        timeout(WITHIN, self.send(Method::POST, post, answered)).await.unwrap_or(Err(SendError::Late))
    }

    /// Sends the request as a GET, and passes each line of the answer to `take`, until the answer ends.
    pub(super) async fn follow(&self, get: Post, take: impl FnMut(&[u8])) -> Result<(), SendError> {
        let (begins, begun) = tokio::sync::oneshot::channel();
        let read = |response| {
            let _ = begins.send(());
            lines(response, take)
        };
        tokio::select! {
            ended = self.send(Method::GET, get, read) => ended,
            Err(_) = timeout(WITHIN, begun) => Err(SendError::Late),
        }
    }

    async fn send<T, Read: Future<Output = Result<T, SendError>>>(
        &self,
        method: Method,
        post: Post,
        read: impl FnOnce(Response<Incoming>) -> Read,
    ) -> Result<T, SendError> {
        let host = self.uri.authority().map(|authority| authority.as_str().to_owned()).unwrap_or_default();
        let mut request = hyper::Request::builder().method(method).uri(self.path(&post)).header(HOST, host);
        let agent = concat!("defib/", env!("CARGO_PKG_VERSION"));
        for (usual, value) in [(USER_AGENT, agent), (CONTENT_TYPE, "text/plain; charset=utf-8")] {
            if !post.headers.iter().any(|(name, _)| usual.as_str().eq_ignore_ascii_case(name)) {
                request = request.header(usual, value);
            }
        }
        for (name, value) in post.headers {
            request = request.header(name, value);
        }
        // This fails if the token cannot be a header's value.
        let request = request.body(Full::new(Bytes::from(post.body))).map_err(|_| SendError::NoRequest)?;
        let stream = connect(&self.uri, self.port, self.proxy.as_ref()).await?;
        let Some(tls) = &self.tls else { return request_once(stream, request, read).await };
        let name = ServerName::try_from(host_of(&self.uri).to_owned()).map_err(|_| SendError::NoAddress)?;
        let stream = TlsConnector::from(Arc::clone(tls)).connect(name, stream).await;
        request_once(stream.map_err(|error| probe_error_from_io(&error, TimeoutStage::Handshake))?, request, read).await
    }
}

/// The user name and password in an address, for basic authentication.
pub(super) struct Login {
    /// `USER:PASSWORD` in base64, as the header has it.
    pub(super) encoded: String,
    pub(super) password: String,
}

impl Login {
    pub(super) fn of(address: &str) -> Option<Login> {
        let (user_info, _) = split_user_info(address)?;
        let (user, password) = user_info.split_once(':').unwrap_or((user_info, ""));
        let encoded = BASE64_STANDARD.encode(Vec::from_iter(percent_decode_str(&format!("{user}:{password}"))));
        Some(Login { encoded, password: percent_decode_str(password).decode_utf8_lossy().into_owned() })
    }
}

/// `USER:PASSWORD`, and the address without it. `None`: the address has no such part.
fn split_user_info(address: &str) -> Option<(&str, String)> {
    let (scheme, rest) = address.split_once("://")?;
    let (user_info, _) = rest.split(['/', '?', '#']).next()?.rsplit_once('@')?;
    Some((user_info, format!("{scheme}://{}", &rest[user_info.len() + 1..])))
}

/// An `http://` or `https://` address without its [`Login`], and its port.
pub(super) fn parts(text: &str) -> Result<(Uri, u16), SendError> {
    let text = split_user_info(text).map_or_else(|| text.to_owned(), |(_, rest)| rest);
    // A `/` in a password ends the authority, so the beginning of the password is taken for a port.
    let bad_port = if text.contains('@') { SendError::UnescapedPassword } else { SendError::NoPort };
    let uri: Uri = text.parse().map_err(|_| SendError::NoAddress)?;
    let (authority, host) =
        (uri.authority().map_or("", |authority| authority.as_str()), uri.host().unwrap_or_default());
    let usual = match uri.scheme_str() {
        _ if host_of(&uri).is_empty() => return Err(SendError::NoAddress),
        Some("http") => 80,
        Some("https") => 443,
        _ => return Err(SendError::NoAddress),
    };
    let port = match authority.strip_prefix(host) {
        Some("" | ":") => usual,
        _ => uri.port_u16().filter(|port| *port != 0).ok_or(bad_port)?,
    };
    Ok((uri, port))
}

/// The beginning of the body, if the status is a success.
async fn answered(response: Response<Incoming>) -> Result<String, SendError> {
    let (head, mut body) = response.into_parts();
    let mut said = Vec::new();
    let reads = async {
        while said.len() < SAID_BYTES_MAX
            && let Some(Ok(frame)) = body.frame().await
        {
            let chunk = frame.data_ref().map_or(&[][..], |chunk| &chunk[..chunk.len().min(SAID_BYTES_MAX)]);
            said.extend_from_slice(chunk);
        }
    };
    // Of a body without an end, the beginning counts.
    let _ = timeout(SAID_WITHIN, reads).await;
    let said = String::from_utf8_lossy(&said).into_owned();
    match head.status {
        status if status.is_success() => Ok(said),
        status => Err(SendError::Answered { status: status.as_u16(), rest: rest(&head.headers, &said), said }),
    }
}

/// Passes each line of the body to `take`. Of a long line, it gets the beginning.
async fn lines(response: Response<Incoming>, mut take: impl FnMut(&[u8])) -> Result<(), SendError> {
    if !response.status().is_success() {
        return answered(response).await.map(drop);
    }
    let (mut body, mut line, mut read) = (response.into_body(), Vec::new(), 0);
    while read < STREAM_BYTES_MAX
        && let Ok(Some(Ok(frame))) = timeout(SILENT_MAX, body.frame()).await
    {
        for &byte in frame.data_ref().map_or(&[][..], |chunk| chunk) {
            read += 1;
            if byte == b'\n' {
                take(&std::mem::take(&mut line));
            } else if line.len() < LINE_BYTES_MAX {
                line.push(byte);
            }
        }
    }
    if !line.is_empty() {
        take(&line);
    }
    Ok(())
}

/// How long the server asks us to wait. Discord and Telegram say that in the body.
fn rest(headers: &HeaderMap, said: &str) -> Option<Duration> {
    let text = |name| headers.get(name).and_then(|value| value.to_str().ok()).map(str::trim);
    let date = |name| httpdate::parse_http_date(text(name)?).ok()?.duration_since(UNIX_EPOCH).ok();
    // A date is by the server's clock, which may differ from ours.
    let now = || date(DATE).unwrap_or_else(|| Clock::start().now().wall.since(UnixMs(0)));
    let until_date = || Some(date(RETRY_AFTER)?.saturating_sub(now()).as_secs_f64());
    let header = text(RETRY_AFTER).and_then(|seconds| seconds.parse().ok()).or_else(until_date);
    let said: Value = serde_json::from_str(said).unwrap_or_default();
    let asked = [header, said["retry_after"].as_f64(), said["parameters"]["retry_after"].as_f64()];
    asked.into_iter().filter_map(|seconds| Duration::try_from_secs_f64(seconds?).ok()).max()
}

/// TLS for a server whose certificate comes from this CA, or from one that the system trusts.
pub(super) fn trust(ca: Option<&Path>) -> Result<Arc<ClientConfig>, SendError> {
    let Some(file) = ca else {
        // A file that cannot be read leaves the CAs of the other files usable.
        return web_client_config(rustls_native_certs::load_native_certs().certs).ok_or(SendError::NoSystemAuthority);
    };
    let bytes = defib_base::file::read_limited(file, AUTHORITIES_BYTES_MAX).map_err(|_| SendError::NoAuthority)?;
    let blocks = pem::parse_blocks(&bytes).map_err(|_| SendError::NoAuthority)?;
    let authorities = blocks.into_iter().map(|block| CertificateDer::from(block.content));
    web_client_config(authorities.collect()).ok_or(SendError::NoAuthority)
}
