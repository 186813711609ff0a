//! Limits how many TLS handshakes run at the same time.
//!
//! A handshake costs ten times as much as a request over a held connection. When hundreds begin at once, all of them
//! end too late, are dropped, and begin again. So only a few run at a time. A server that does not answer takes up a
//! place only for a moment, so it does not delay the others.

use std::time::Duration;

use defib_base::awake_time::{AwakeInstant, timeout, timeout_at};
use defib_engine::observation::{ProbeFailure, TimeoutStage};
use tokio::net::TcpStream;
use tokio::sync::Semaphore;
use tokio_rustls::Connect;
use tokio_rustls::client::TlsStream;

use super::{Trouble, failure};

/// At most this many handshakes run at once.
const TURNS: usize = 32;
/// A handshake takes up a place for at most this long. After that it goes on without a place.
const TURN: Duration = Duration::from_millis(100);

static FREE: Semaphore = Semaphore::const_new(TURNS);

/// No request was sent to the server.
#[derive(Debug, thiserror::Error)]
#[error("too many handshakes of ours were under way")]
pub(crate) struct NoTurn;

/// Waits for a place, calls `begins`, and makes the handshake.
///
/// # Errors
/// [`Trouble`]. It is a problem on our side if no place was free by `until`.
pub(crate) async fn taken(
    until: AwakeInstant,
    mut handshake: Connect<TcpStream>,
    begins: impl FnOnce(),
) -> Result<TlsStream<TcpStream>, Trouble> {
    // The semaphore is never closed.
    let turn = timeout_at(until, FREE.acquire()).await.map_err(|_| Trouble::own_side(NoTurn))?;
    begins();
    let shaken = async {
        if let Ok(done) = timeout(TURN, &mut handshake).await {
            return done;
        }
        drop(turn);
        handshake.await
    };
    let shaken = timeout_at(until, shaken).await.map_err(|_| ProbeFailure::Timeout(TimeoutStage::Handshake))?;
    shaken.map_err(|error| failure::trouble_of_io(&error, TimeoutStage::Handshake))
}

#[cfg(test)]
mod tests {
    use defib_engine::observation::UnknownCause;

    use super::*;
    use crate::client::channel::Held;
    use crate::client::testing::{Authority, LOOPBACK, Server};
    use crate::client::tls::Files;

    #[tokio::test]
    async fn who_could_not_be_asked_for_want_of_a_turn_is_not_silent() {
        let authority = Authority::new();
        let folder = tempfile::tempdir().unwrap();
        let config = Files::new(&authority.credential(folder.path())).client_config().unwrap();
        let server = Server::tls(authority.server(LOOPBACK, 2100), |_| std::future::pending()).await;
        let all = FREE.acquire_many(u32::try_from(TURNS).unwrap()).await.unwrap();
        let held = Held::new(server.address);
        let ask = held.ask(
            |_| std::future::ready(Ok(config.clone())),
            Duration::from_millis(50),
            |_| std::future::ready(Ok(())),
        );
        let asked = ask.await;
        drop(all);
        assert!(matches!(asked, Err(Trouble::Unknown(UnknownCause::LocalError(_)))), "{asked:?}");
    }
}
