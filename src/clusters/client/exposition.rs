//! Reads etcd's metrics: `GET /metrics`, HTTP/1.1, over TLS with etcd's credential or without TLS.
//!
//! The body goes through the scanner as it arrives and is never stored. Each scrape has a connection of its own
//! (`exchange`). One deadline covers everything, and an answer has at most [`BODY_BYTES_MAX`]. Not here: what a sample
//! means (`observe::poll`).

use std::net::SocketAddr;
use std::sync::Arc;

use defib_base::awake_time::{AwakeInstant, timeout_at};
use defib_base::promtext::{MetricsScanner, PrometheusSample};
use defib_engine::observation::{ProbeFailure, TimeoutStage, UnknownCause};
use http_body_util::{BodyExt, Full};
use hyper::Response;
use hyper::body::{Bytes, Incoming};
use hyper::header::{ACCEPT, HOST, USER_AGENT};
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;

use super::exchange::exchange;
use super::failure::dial;
use super::kept::Kept;
use super::kubernetes::of_hyper;
use super::{DETAIL_CHARS, Trouble, detail, turn};

/// The limit of an answer; an idle etcd's has some 150 KiB.
pub const BODY_BYTES_MAX: usize = 8 * 1024 * 1024;

/// The metrics endpoint of one member.
#[derive(Debug)]
pub struct Exposition {
    address: SocketAddr,
    credential: Option<Arc<Kept>>,
}

impl Exposition {
    /// Nothing is dialled yet. Without a credential defib uses no TLS.
    #[must_use]
    pub fn new(address: SocketAddr, credential: Option<Arc<Kept>>) -> Exposition {
        Exposition { address, credential }
    }

    /// Passes every sample with one of these names to `found`, in the order in which they arrive.
    ///
    /// # Errors
    /// [`Trouble`], also in the middle of an answer: then the caller must forget the samples so far. Every status but
    /// 200 is a failure; 401 and 403 are [`UnknownCause::Unauthorized`].
    pub async fn scrape(
        &self,
        names: &[&str],
        until: AwakeInstant,
        found: impl FnMut(PrometheusSample<'_>),
    ) -> Result<(), Trouble> {
        let Some(credential) = &self.credential else {
            let stream = dial(self.address, until).await?;
            return self.ask(stream, names, until, found).await;
        };
        let config = credential.client_config(until).await?;
        let stream = dial(self.address, until).await?;
        let shake = TlsConnector::from(config).connect(ServerName::from(self.address.ip()), stream);
        let stream = turn::taken(until, shake, || ()).await?;
        self.ask(stream, names, until, found).await
    }

    async fn ask(
        &self,
        stream: impl AsyncRead + AsyncWrite + Unpin,
        names: &[&str],
        until: AwakeInstant,
        found: impl FnMut(PrometheusSample<'_>),
    ) -> Result<(), Trouble> {
        let request = hyper::Request::get("/metrics")
            .header(HOST, self.address.to_string())
            .header(USER_AGENT, concat!("defib/", env!("CARGO_PKG_VERSION")))
            .header(ACCEPT, "text/plain;version=0.0.4")
            .body(Full::<Bytes>::default())
            .map_err(Trouble::own_side)?;
        let exchanged = timeout_at(until, exchange(stream, request, |response| scan(response, names, found))).await;
        let (status, said) = exchanged.unwrap_or(Err(ProbeFailure::Timeout(TimeoutStage::Response).into()))?;
        match status {
            200 => Ok(()),
            401 | 403 => Err(Trouble::Unknown(UnknownCause::Unauthorized(format!("status {status}")))),
            code => Err(ProbeFailure::Status { code, detail: detail(&String::from_utf8_lossy(&said)) }.into()),
        }
    }
}

/// Returns the status, and the beginning of the body if the status is not 200.
async fn scan(
    response: Response<Incoming>,
    names: &[&str],
    mut found: impl FnMut(PrometheusSample<'_>),
) -> Result<(u16, Vec<u8>), Trouble> {
    let status = response.status().as_u16();
    let mut body = response.into_body();
    let mut scanner = MetricsScanner::new(names);
    let (mut bytes, mut said) = (0, Vec::new());
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|error| of_hyper(&error))?;
        let Some(chunk) = frame.data_ref() else { continue };
        bytes += chunk.len();
        if bytes > BODY_BYTES_MAX {
            return Err(Trouble::Failed(ProbeFailure::TooLarge));
        }
        if status == 200 {
            scanner.feed(chunk, &mut found);
        } else if said.len() < DETAIL_CHARS {
            said.extend_from_slice(&chunk[..chunk.len().min(DETAIL_CHARS)]);
        }
    }
    scanner.finish(&mut found);
    Ok((status, said))
}
