//! Connects to the best API server that accepts. If one is slow, the next is tried concurrently. The total time is
//! limited.

use std::net::SocketAddr;
use std::time::Duration;

use defib_system::timeout_clock::{StallExcludingInstant, timeout_at};
use tokio::net::TcpStream;
use tokio::task::JoinSet;

/// Timeout for all attempts together. A client that waits longer concludes that defib is broken.
pub(super) const DIAL_TIMEOUT: Duration = Duration::from_secs(3);
/// The delay before the next API server is tried concurrently. A running node accepts within one round trip. After a
/// refused connection, the next API server is tried immediately.
const NEXT_ATTEMPT_DELAY: Duration = Duration::from_millis(300);

/// An API server to try: the node's index in the configuration, and its address.
pub(super) type DialCandidate = (usize, SocketAddr);

/// Connects to the first candidate that accepts, in order unless one is slow. Calls `on_failure` for each that fails,
/// and cancels the remaining attempts.
pub(super) async fn connect_to_first_accepting(
    candidates: &[DialCandidate],
    mut on_failure: impl FnMut(usize),
) -> Option<(usize, TcpStream)> {
    let deadline = StallExcludingInstant::now() + DIAL_TIMEOUT;
    let mut untried = candidates.iter().copied();
    let mut attempts = JoinSet::new();
    loop {
        if let Some((index, address)) = untried.next() {
            attempts.spawn(async move { (index, TcpStream::connect(address).await) });
        }
        let wait_until =
            if untried.len() == 0 { deadline } else { deadline.min(StallExcludingInstant::now() + NEXT_ATTEMPT_DELAY) };
        match timeout_at(wait_until, attempts.join_next()).await {
            Ok(Some(Ok((index, Ok(stream))))) => return Some((index, stream)),
            Ok(Some(Ok((index, Err(_))))) => on_failure(index),
            Ok(Some(Err(_))) => {}
            Ok(None) => return None,
            Err(_) if StallExcludingInstant::now() >= deadline => return None,
            Err(_) => {}
        }
    }
}
