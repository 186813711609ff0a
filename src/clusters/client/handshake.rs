//! The certificates that a server shows to every client. This needs no credential: defib shows no certificate and sends
//! no request.
//!
//! Trust does not matter here, because this module looks for certificates that expired or come from an unknown CA. A
//! server that demands a client certificate shows its own before it ends the handshake.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};

use defib_base::awake_time::AwakeInstant;
use defib_engine::observation::{ProbeFailure, TimeoutStage};
use rustls::pki_types::ServerName;
use tokio_rustls::TlsConnector;

use super::failure::dial;
use super::tls::{anonymous, judged};
use super::{Trouble, turn};

/// At most this many certificates of a chain are kept: a leaf and its intermediates.
const CHAIN_MAX: usize = 8;

/// The certificate chain of the server at `address`, in DER, its own certificate first; at least one.
///
/// # Errors
/// [`Trouble`], if the server shows no certificate.
pub(crate) async fn shown_at(address: SocketAddr, until: AwakeInstant) -> Result<Vec<Vec<u8>>, Trouble> {
    let noted = Arc::new(Mutex::new(Vec::new()));
    let notes = Arc::clone(&noted);
    // Accepts every certificate, and keeps it.
    let verifier = judged::by(move |leaf, intermediates, _, _| {
        let chain = std::iter::once(leaf).chain(intermediates).take(CHAIN_MAX).map(|one| one.to_vec());
        *notes.lock().unwrap_or_else(PoisonError::into_inner) = chain.collect();
        Ok(())
    });
    let config = anonymous(verifier).map_err(Trouble::own_side)?;
    let stream = dial(address, until).await?;
    let shake = TlsConnector::from(config).connect(ServerName::from(address.ip()), stream);
    let shaken = turn::taken(until, shake, || ()).await;
    let chain = std::mem::take(&mut *noted.lock().unwrap_or_else(PoisonError::into_inner));
    match shaken {
        _ if !chain.is_empty() => Ok(chain),
        Err(trouble) => Err(trouble),
        Ok(_) => Err(ProbeFailure::Timeout(TimeoutStage::Handshake).into()),
    }
}
