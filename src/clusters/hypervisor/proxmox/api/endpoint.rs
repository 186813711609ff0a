//! One endpoint: a host of the Proxmox cluster, by name or by address.
//!
//! An outage may include the name server. So defib remembers the last addresses of a name, and uses them while the name
//! is not found.

use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use defib_base::awake_time::{AwakeInstant, timeout_at};
use defib_config as config;
use http_body_util::Full;
use hyper::body::Bytes;
use hyper::header::{AUTHORIZATION, CONTENT_LENGTH, CONTENT_TYPE, HOST, USER_AGENT};
use hyper::{Method, Request};
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::answer::{Answer, ask};
use crate::client::kept::Access;
use crate::client::named::{addresses, dial_first};
use crate::client::{Trouble, turn};

/// The time to look up a name. After that it counts as not found.
const NAME_WITHIN: Duration = Duration::from_secs(1);

/// An endpoint that did not answer comes after all others for this time.
const SHUNNED_FOR: Duration = Duration::from_secs(60);

/// A problem on our own side: the name of an endpoint has no address, and never had one.
#[derive(Debug, thiserror::Error)]
#[error("the name {0} is not found: does this host's DNS work?")]
struct NoAddress(String);

/// One host's API endpoint.
#[derive(Debug)]
pub(super) struct Endpoint {
    at: config::ProxmoxEndpoint,
    known: Mutex<Known>,
}

/// What defib has learned about the endpoint.
#[derive(Debug, Default)]
struct Known {
    /// The last addresses of its name.
    addresses: Vec<SocketAddr>,
    /// The host that answers there, by its name in Proxmox.
    host: Option<String>,
    /// When it last did not answer.
    silent: Option<AwakeInstant>,
}

impl Endpoint {
    /// Nothing is looked up or dialled yet.
    pub(super) fn new(at: config::ProxmoxEndpoint) -> Endpoint {
        let address = at.host.parse().ok().map(|address: IpAddr| SocketAddr::new(address, at.port));
        let known = Known { addresses: address.into_iter().collect(), ..Known::default() };
        Endpoint { at, known: Mutex::new(known) }
    }

    /// Whether this host answers there, as far as defib knows: by the host's own answer, or else by the first part of
    /// the endpoint's name.
    pub(super) fn is(&self, host: &str) -> bool {
        match &self.known().host {
            Some(known) => known == host,
            None => self.at.host.split('.').next() == Some(host),
        }
    }

    /// Whether the endpoint's name has this address.
    pub(super) fn leads_to(&self, address: IpAddr) -> bool {
        self.known().addresses.iter().any(|known| known.ip() == address)
    }

    /// Takes note that this host answers there.
    pub(super) fn learn(&self, host: &str) {
        self.known().host = Some(host.to_owned());
    }

    /// Whether it did not answer within the last minute, and has not answered since.
    pub(super) fn is_silent(&self) -> bool {
        self.known().silent.is_some_and(|at| at.elapsed() < SHUNNED_FOR)
    }

    /// Sends a GET request for a path.
    ///
    /// # Errors
    /// [`Trouble`]: no answer came by `until`.
    pub(super) async fn get(&self, access: &Access, path: &str, until: AwakeInstant) -> Result<Answer, Trouble> {
        let (began, request) = (AwakeInstant::now(), self.request(access, Method::GET, path, "")?);
        let connected = self.connect(access, until).await;
        // A problem on our own side, or a lack of time, says nothing about the endpoint.
        match &connected {
            Ok(_) => self.known().silent = None,
            Err(Trouble::Failed(_)) if until > began => self.known().silent = Some(AwakeInstant::now()),
            Err(_) => {}
        }
        ask(connected?, request, until).await
    }

    /// A request with a form. The form may be empty.
    ///
    /// # Errors
    /// A problem on our own side.
    pub(super) fn request(
        &self,
        access: &Access,
        method: Method,
        path: &str,
        form: &str,
    ) -> Result<Request<Full<Bytes>>, Trouble> {
        let mut request = Request::builder()
            .uri(format!("/api2/json/{path}"))
            .header(HOST, self.at.to_string())
            .header(USER_AGENT, concat!("defib/", env!("CARGO_PKG_VERSION")));
        if method != Method::GET {
            request = request.header(CONTENT_LENGTH, form.len());
        }
        if !form.is_empty() {
            request = request.header(CONTENT_TYPE, "application/x-www-form-urlencoded");
        }
        if let Some(token) = &access.authorization {
            request = request.header(AUTHORIZATION, token);
        }
        request.method(method).body(Full::new(Bytes::from(form.to_owned()))).map_err(Trouble::own_side)
    }

    /// Connects, and sends no request yet.
    ///
    /// # Errors
    /// [`Trouble`]: how the connection failed, or that the name is not found.
    pub(super) async fn connect(&self, access: &Access, until: AwakeInstant) -> Result<TlsStream<TcpStream>, Trouble> {
        let stream = dial_first(&self.addresses(until).await?, until).await?;
        let name = ServerName::try_from(self.at.host.clone()).map_err(Trouble::own_side)?;
        let shake = TlsConnector::from(Arc::clone(&access.tls)).connect(name, stream);
        turn::taken(until, shake, || ()).await
    }

    async fn addresses(&self, until: AwakeInstant) -> Result<Vec<SocketAddr>, Trouble> {
        let by = until.min(AwakeInstant::now() + NAME_WITHIN);
        let found = timeout_at(by, addresses(&self.at.host, self.at.port)).await;
        let mut known = self.known();
        if let Ok(Ok(found)) = found {
            known.addresses = found;
        }
        if known.addresses.is_empty() {
            return Err(Trouble::own_side(NoAddress(self.at.host.clone())));
        }
        Ok(known.addresses.clone())
    }

    fn known(&self) -> MutexGuard<'_, Known> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
