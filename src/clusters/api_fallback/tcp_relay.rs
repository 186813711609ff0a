//! Forwards bytes both ways between two connections. Each direction ends separately.
//!
//! When one side has finished sending, the other side is notified, and may go on sending. If a side reads slowly, only
//! the data towards it waits. An idle connection uses no buffer.

use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use metrics::Counter;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::net::tcp::{ReadHalf, WriteHalf};

use super::fallback_metrics::FallbackMetrics;

/// The maximum number of bytes read at once and buffered until the other side accepts them.
pub(super) const RELAY_BUFFER_BYTES: usize = 64 * 1024;
/// After this many consecutive chunks, the task yields to other connections.
const CHUNKS_PER_YIELD: usize = 16;

/// When an API server last sent a byte, over any connection.
#[derive(Debug)]
pub(super) struct LastServerActivity {
    epoch: Instant,
    /// Milliseconds from `epoch` to the last byte.
    last_ms: AtomicU64,
}

impl LastServerActivity {
    pub(super) fn now() -> LastServerActivity {
        LastServerActivity { epoch: Instant::now(), last_ms: AtomicU64::new(0) }
    }

    fn touch(&self) {
        self.last_ms.store(to_millis(self.epoch.elapsed()), Ordering::Relaxed);
    }

    /// The time since the last byte.
    pub(super) fn elapsed(&self) -> Duration {
        Duration::from_millis(to_millis(self.epoch.elapsed()).saturating_sub(self.last_ms.load(Ordering::Relaxed)))
    }
}

fn to_millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// Forwards bytes until both sides have finished sending.
///
/// # Errors
/// The first error of either side. Both connections must then be reset.
pub(super) async fn relay_bidirectional(
    client: &mut TcpStream,
    server: &mut TcpStream,
    metrics: &FallbackMetrics,
    last_activity: &LastServerActivity,
) -> io::Result<()> {
    let (from_client, to_client) = client.split();
    let (from_server, to_server) = server.split();
    tokio::try_join!(
        copy_direction(from_client, to_server, &metrics.sent_bytes, || ()),
        copy_direction(from_server, to_client, &metrics.received_bytes, || last_activity.touch())
    )?;
    Ok(())
}

async fn copy_direction(
    from: ReadHalf<'_>,
    mut to: WriteHalf<'_>,
    forwarded: &Counter,
    on_data: impl Fn(),
) -> io::Result<()> {
    loop {
        from.readable().await?;
        // The buffer exists only while there is something to read, because hundreds of watches wait for hours.
        let mut chunk = Vec::with_capacity(RELAY_BUFFER_BYTES);
        for _ in 0..CHUNKS_PER_YIELD {
            match from.try_read_buf(&mut chunk) {
                Ok(0) => {
                    // A side that was reset in the meantime needs no shutdown.
                    return to.shutdown().await.or_else(|error| match error.kind() {
                        io::ErrorKind::NotConnected => Ok(()),
                        _ => Err(error),
                    });
                }
                Ok(count) => {
                    on_data();
                    to.write_all(&chunk).await?;
                    forwarded.increment(count as u64);
                    chunk.clear();
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        tokio::task::yield_now().await;
    }
}
