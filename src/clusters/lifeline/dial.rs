//! Finds an API server that accepts a connection: the best one first. If it is slow, the next one is tried at the same
//! time. The total time is limited.

use std::net::SocketAddr;
use std::time::Duration;

use defib_base::awake_time::{AwakeInstant, timeout_at};
use tokio::net::TcpStream;
use tokio::task::JoinSet;

/// The time limit for all attempts together. A client that waits longer takes defib for the broken part.
pub(super) const WITHIN: Duration = Duration::from_secs(3);
/// A running machine accepts a connection within a round trip. After this time, the next one is tried as well. After a
/// refused connection, the next one is tried at once.
const NEXT_AFTER: Duration = Duration::from_millis(300);

/// An API server that can be tried: the node's place in the configuration, and its address.
pub(super) type Candidate = (usize, SocketAddr);

/// Connects to the first of these that accepts, in their order as far as they are quick. `failed` is called for each
/// that did not. The remaining attempts are cancelled.
pub(super) async fn dial(candidates: &[Candidate], mut failed: impl FnMut(usize)) -> Option<(usize, TcpStream)> {
    let until = AwakeInstant::now() + WITHIN;
    let mut waiting = candidates.iter().copied();
    let mut attempts = JoinSet::new();
    loop {
        if let Some((number, address)) = waiting.next() {
            attempts.spawn(async move { (number, TcpStream::connect(address).await) });
        }
        let patience = if waiting.len() == 0 { until } else { until.min(AwakeInstant::now() + NEXT_AFTER) };
        match timeout_at(patience, attempts.join_next()).await {
            Ok(Some(Ok((number, Ok(stream))))) => return Some((number, stream)),
            Ok(Some(Ok((number, Err(_))))) => failed(number),
            Ok(Some(Err(_))) => {}
            Ok(None) => return None,
            Err(_) if AwakeInstant::now() >= until => return None,
            Err(_) => {}
        }
    }
}
