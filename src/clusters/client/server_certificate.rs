//! Fetches the certificate chain that a server presents. Needs no credential: defib presents no client certificate and
//! sends no request.
//!
//! The chain is not verified, because the purpose is to find certificates that are expired or signed by an unknown CA.
//! A server that requires a client certificate presents its own before it aborts the handshake.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};

use defib_engine::observation::{ProbeFailure, TimeoutStage};
use defib_system::timeout_clock::StallExcludingInstant;
use defib_transport::ProbeError;
use defib_transport::proxy::BoxedStream;
use defib_transport::server_route::{KubeconfigRoute, dial_address};
use defib_transport::tls::{anonymous_client_config, custom_verifier};
use rustls::pki_types::ServerName;
use tokio_rustls::TlsConnector;

use super::handshake_queue;

/// Maximum number of certificates kept from a chain (the leaf and its intermediates).
const CHAIN_LEN_MAX: usize = 8;

/// Returns the DER certificate chain of the server at `address`, leaf first. The chain is never empty.
///
/// # Errors
/// [`ProbeError`] if the server presents no certificate.
pub(crate) async fn fetch_certificate_chain(
    address: SocketAddr,
    route: Option<&KubeconfigRoute>,
    deadline: StallExcludingInstant,
) -> Result<Vec<Vec<u8>>, ProbeError> {
    let stream = dial_address(address, route, deadline).await?;
    let name = match route {
        Some(route) => route.server_name_indication(address.ip()),
        None => ServerName::from(address.ip()),
    };
    read_certificate_chain(stream, name, deadline).await
}

/// Like [`fetch_certificate_chain`], on an open connection.
pub(super) async fn read_certificate_chain(
    stream: BoxedStream,
    name: ServerName<'static>,
    deadline: StallExcludingInstant,
) -> Result<Vec<Vec<u8>>, ProbeError> {
    let captured = Arc::new(Mutex::new(Vec::new()));
    let capture_slot = Arc::clone(&captured);
    // Accepts and records every certificate.
    let verifier = custom_verifier::verifier_from_fn(move |leaf, intermediates, _, _| {
        let chain =
            std::iter::once(leaf).chain(intermediates).take(CHAIN_LEN_MAX).map(|certificate| certificate.to_vec());
        *capture_slot.lock().unwrap_or_else(PoisonError::into_inner) = chain.collect();
        Ok(())
    });
    let config = anonymous_client_config(verifier).map_err(ProbeError::from_local_error)?;
    let handshake = TlsConnector::from(config).connect(name, stream);
    let result = handshake_queue::run_concurrency_limited_handshake(deadline, handshake, || ()).await;
    let chain = std::mem::take(&mut *captured.lock().unwrap_or_else(PoisonError::into_inner));
    if !chain.is_empty() {
        return Ok(chain);
    }
    result?;
    Err(ProbeFailure::Timeout(TimeoutStage::Handshake).into())
}
