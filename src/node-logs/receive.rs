//! Listens on TCP and UDP and passes log lines to the store.
//!
//! Each node has its own byte rate and connection limits, and all unknown senders share small ones. Above the rate
//! limit, TCP is throttled and UDP is dropped. The receiver does blocking disk writes, so it needs a dedicated thread:
//! if the disk hangs, only the senders wait.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::fs::File;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use defib_config::LogReceiverConfig;
use defib_engine::time::MonotonicTime;
use defib_system::clock::Clock;
use defib_system::private_files;
use defib_system::subsystem_health::{SubsystemHealthReporter, SubsystemKind};
use socket2::{SockRef, TcpKeepalive};
use tokio::io::AsyncReadExt;
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::sleep;

use crate::senders::ClusterAndNodeName;
use crate::store::LogStore;
use crate::{LogLine, ReceivedLogsRoot, SenderAddressMap, ignore_not_found};

/// Longer lines are dropped. Talos applies the same limit when it reads from a service.
pub(super) const MAX_LINE_BYTES: usize = 64 * 1_024;
/// Maximum size of one read from a connection.
const MAX_READ_BYTES: usize = 16 * 1_024;
/// Fixed cost added to each line, so that short lines are rate-limited too.
const LINE_OVERHEAD_BYTES: u64 = 128;
/// Number of skipped bytes of an oversized line that count as one byte, because skipping is cheap.
const SKIP_COST_DIVISOR: u64 = 1_024;
/// Connection limit for all senders together.
const MAX_CONNECTIONS: usize = 1_024;
/// Interval between warnings while the connection limit is reached.
const WARN_INTERVAL: Duration = Duration::from_secs(600);
/// Requested receive buffer size. UDP has no other protection against bursts.
const UDP_BUFFER_BYTES: usize = 4 << 20;
/// Idle time before TCP keepalive probes start. A machine that was reset does not close its connections.
const KEEPALIVE: Duration = Duration::from_secs(60);
/// Delay after a socket error.
const RETRY_DELAY: Duration = Duration::from_millis(250);
const MAINTENANCE_INTERVAL: Duration = Duration::from_secs(2);
/// A sender's rate limit state is discarded after this idle time.
const SENDER_IDLE_TTL: Duration = Duration::from_secs(3_600);

/// The limits for one node, or for all unknown senders together. TCP and UDP are counted separately, because a spoofed
/// packet must not throttle a connection.
#[derive(Clone, Copy, Debug)]
pub(super) struct SenderLimits {
    pub(super) bytes_per_s: u64,
    pub(super) burst_bytes: u64,
    pub(super) max_connections: usize,
}

/// A control plane node writes about 5 kB/s. On its first connection Talos sends up to 1 MiB of each service's log. A
/// node has one connection for its services and one for its kernel, and leaves both open when it is reset.
pub(super) const KNOWN_NODE_LIMITS: SenderLimits =
    SenderLimits { bytes_per_s: 256 << 10, burst_bytes: 8 << 20, max_connections: 4 };
pub(super) const UNKNOWN_SENDER_LIMITS: SenderLimits =
    SenderLimits { bytes_per_s: 32 << 10, burst_bytes: 256 << 10, max_connections: 32 };

impl SenderLimits {
    fn for_node(node: Option<&ClusterAndNodeName>) -> SenderLimits {
        if node.is_some() { KNOWN_NODE_LIMITS } else { UNKNOWN_SENDER_LIMITS }
    }
}

/// Receives the log lines of all nodes.
#[derive(Debug)]
pub struct LogReceiver {
    listen: SocketAddr,
    max_storage_bytes: u64,
    pub(super) max_connections: usize,
    log_dir: ReceivedLogsRoot,
    senders: SenderAddressMap,
    clock: Clock,
    health: SubsystemHealthReporter,
    state: Mutex<ReceiverState>,
}

#[derive(Debug, Default)]
struct ReceiverState {
    /// The key `None` stands for all unknown senders.
    sender_states: BTreeMap<Option<ClusterAndNodeName>, SenderState>,
    /// `None` until the store has been opened.
    store: Option<LogStore>,
    /// The lock that tells readers that lines can arrive. Without it, no node is reported for sending no logs.
    lock_file: Option<File>,
    /// Whether the last write failed.
    write_failed: bool,
}

#[derive(Debug, Default)]
struct SenderState {
    tcp: LeakyBucket,
    udp: LeakyBucket,
    /// Number of lines dropped since the last stored line.
    dropped: u64,
    /// Whether a warning about this sender has been logged.
    warned: bool,
}

/// A TCP connection and the task that reads it.
struct OpenConnection {
    from: IpAddr,
    task: AbortHandle,
}

/// A sender's usage of its byte rate limit.
#[derive(Debug, Default)]
struct LeakyBucket {
    bytes: u64,
    updated_at: MonotonicTime,
}

impl LeakyBucket {
    /// Adds bytes. Returns how long until the sender is within its limit again.
    fn add(&mut self, bytes: u64, limits: SenderLimits, now: MonotonicTime) -> Duration {
        let drained = now.0.saturating_sub(self.updated_at.0).saturating_mul(limits.bytes_per_s) / 1_000;
        self.bytes = self.bytes.saturating_sub(drained).saturating_add(bytes);
        self.updated_at = now;
        let excess = self.bytes.saturating_sub(limits.burst_bytes);
        Duration::from_millis(excess.saturating_mul(1_000).div_ceil(limits.bytes_per_s))
    }
}

impl LogReceiver {
    /// Creates a receiver. Does not bind any socket.
    pub fn new(
        config: LogReceiverConfig,
        log_dir: ReceivedLogsRoot,
        senders: SenderAddressMap,
        clock: Clock,
    ) -> LogReceiver {
        let LogReceiverConfig { listen_address: listen, max_storage_bytes } = config;
        let health = SubsystemHealthReporter::new(SubsystemKind::LogReceiver, &listen.to_string());
        LogReceiver {
            listen,
            max_storage_bytes,
            max_connections: MAX_CONNECTIONS,
            log_dir,
            senders,
            clock,
            health,
            state: Mutex::default(),
        }
    }

    /// Receives until the future is dropped. Retries while the address is in use or does not exist yet.
    pub async fn run(self) -> Infallible {
        let (tcp, udp) = loop {
            match tokio::try_join!(TcpListener::bind(self.listen), UdpSocket::bind(self.listen)) {
                Ok(sockets) => break sockets,
                Err(error) => self.report_health(Some(format!("cannot listen on the configured address ({error})"))),
            }
            sleep(RETRY_DELAY).await;
        };
        // Best effort: the kernel caps the size.
        let _ = SockRef::from(&udp).set_recv_buffer_size(UDP_BUFFER_BYTES);
        let receiver = Arc::new(self);
        tokio::select! {
            biased;
            never = receiver.run_maintenance() => never,
            never = receiver.accept_connections(tcp) => never,
            never = receiver.receive_datagrams(udp) => never,
        }
    }

    fn lock_state(&self) -> MutexGuard<'_, ReceiverState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn report_health(&self, error: Option<String>) {
        if self.health.set_failure_reason(error.clone()) {
            match error {
                Some(error) => tracing::error!(listen = %self.listen, "the log receiver is not working: {error}"),
                None => tracing::warn!(listen = %self.listen, "the log receiver has recovered"),
            }
        }
    }

    /// Opens the store, deletes expired files, and maintains the lock that tells readers whether lines can arrive.
    async fn run_maintenance(&self) -> Infallible {
        loop {
            {
                let mut state = self.lock_state();
                let now = self.clock.now();
                state.sender_states.retain(|_, sender| {
                    now.monotonic.duration_since(sender.tcp.updated_at.max(sender.udp.updated_at)) < SENDER_IDLE_TTL
                });
                match self.prepare_store(&mut state, now.wall.0) {
                    Err(error) => self.report_write_error(&mut state, &error),
                    Ok(()) if state.write_failed => {}
                    Ok(()) => self.report_health(None),
                }
            }
            sleep(MAINTENANCE_INTERVAL).await;
        }
    }

    fn prepare_store(&self, state: &mut ReceiverState, now_ms: i64) -> io::Result<()> {
        let store = match &mut state.store {
            Some(store) => store,
            none => none.insert(LogStore::open(&self.log_dir, self.max_storage_bytes)?),
        };
        store.delete_expired_segments(now_ms)?;
        let path = self.log_dir.lock_path();
        if !state.write_failed && (state.lock_file.is_none() || !path.exists()) {
            self.log_dir.create_subdir(self.log_dir.as_ref())?;
            ignore_not_found(std::fs::remove_file(&path))?;
            let lock_file = private_files::create_new_private_file(&path)?;
            // Readers hold the lock only briefly.
            lock_file.lock()?;
            state.lock_file = Some(lock_file);
        }
        Ok(())
    }

    fn report_write_error(&self, state: &mut ReceiverState, error: &io::Error) {
        state.lock_file = None;
        self.report_health(Some(format!("cannot write to {} ({error})", self.log_dir.as_ref().display())));
    }

    /// Accepts connections. Above a sender's limit, that sender's oldest connection is closed. Above the global limit,
    /// the oldest connection with the lowest priority is closed, or the new one if none has a lower priority.
    async fn accept_connections(self: &Arc<Self>, listener: TcpListener) -> Infallible {
        let mut tasks = JoinSet::new();
        let mut connections = Vec::<OpenConnection>::new();
        let mut warned_at: Option<MonotonicTime> = None;
        loop {
            let Ok((stream, from)) = listener.accept().await else {
                sleep(RETRY_DELAY).await;
                continue;
            };
            while tasks.try_join_next().is_some() {}
            connections.retain(|connection| !connection.task.is_finished());
            let from = from.ip().to_canonical();
            let node = self.senders.node_for_address(from);
            let same_sender: Vec<usize> = (0..connections.len())
                .filter(|index| self.senders.node_for_address(connections[*index].from) == node)
                .collect();
            if same_sender.len() >= SenderLimits::for_node(node.as_ref()).max_connections
                && let Some(oldest) = same_sender.first()
            {
                connections.remove(*oldest).task.abort();
            }
            if connections.len() >= self.max_connections {
                let lowest = connections
                    .iter()
                    .enumerate()
                    .map(|(index, connection)| (self.senders.priority(connection.from), index))
                    .min();
                let closed = match lowest {
                    Some((priority, index)) if priority < self.senders.priority(from) => {
                        let evicted = connections.remove(index);
                        evicted.task.abort();
                        evicted.from
                    }
                    _ => from,
                };
                let now = self.clock.monotonic_now();
                if warned_at.is_none_or(|at| now.duration_since(at) >= WARN_INTERVAL) {
                    warned_at = Some(now);
                    tracing::warn!(
                        limit = self.max_connections, %closed,
                        "the log receiver is closing connections because it reached its limit; configure worker \
                         nodes to send logs over udp://"
                    );
                }
            }
            if connections.len() < self.max_connections {
                let _ = SockRef::from(&stream).set_tcp_keepalive(&TcpKeepalive::new().with_time(KEEPALIVE));
                let task = tasks.spawn(Arc::clone(self).read_connection(stream, from));
                connections.push(OpenConnection { from, task });
            }
            // Let the new connection be read before the next one can evict it.
            tokio::task::yield_now().await;
        }
    }

    async fn read_connection(self: Arc<Self>, mut stream: TcpStream, from: IpAddr) {
        let mut bytes = vec![0; MAX_READ_BYTES];
        let mut splitter = LineSplitter::default();
        let mut cost = 0;
        loop {
            let wait = self.charge_rate_limit(from, cost, |sender| &mut sender.tcp);
            if !wait.is_zero() {
                sleep(wait).await;
            }
            let len = stream.read(&mut bytes).await.unwrap_or(0);
            let mut batch = self.new_batch(from);
            // The last line needs no line feed.
            splitter.feed(if len == 0 { b"\n" } else { &bytes[..len] }, &mut batch);
            cost = batch.cost;
            self.store_batch(batch);
            if len == 0 {
                self.charge_rate_limit(from, cost, |sender| &mut sender.tcp);
                return;
            }
            // Yield so that a fast sender cannot starve the others.
            tokio::task::yield_now().await;
        }
    }

    async fn receive_datagrams(&self, socket: UdpSocket) -> Infallible {
        let mut bytes = vec![0; MAX_LINE_BYTES];
        loop {
            let Ok((len, from)) = socket.recv_from(&mut bytes).await else {
                sleep(RETRY_DELAY).await;
                continue;
            };
            let from = from.ip().to_canonical();
            let mut batch = self.new_batch(from);
            // Charging zero bytes only checks the limit.
            if self.charge_rate_limit(from, 0, |sender| &mut sender.udp).is_zero() {
                batch.push_line(&bytes[..len]);
                self.charge_rate_limit(from, batch.cost, |sender| &mut sender.udp);
            } else {
                batch.dropped += 1;
            }
            self.store_batch(batch);
        }
    }

    fn new_batch(&self, from: IpAddr) -> LineBatch {
        LineBatch { from, received_ms: self.clock.now().wall.0, lines: Vec::new(), dropped: 0, cost: 0 }
    }

    /// Counts bytes against a sender's rate limit. Returns how long the sender must wait.
    fn charge_rate_limit(
        &self,
        from: IpAddr,
        bytes: u64,
        bucket: fn(&mut SenderState) -> &mut LeakyBucket,
    ) -> Duration {
        let node = self.senders.node_for_address(from);
        let limits = SenderLimits::for_node(node.as_ref());
        bucket(self.lock_state().sender_states.entry(node).or_default()).add(bytes, limits, self.clock.monotonic_now())
    }

    fn store_batch(&self, batch: LineBatch) {
        let LineBatch { from, mut lines, dropped, .. } = batch;
        let (node, from_vip) = self.senders.resolve_sender(from);
        let state = &mut *self.lock_state();
        let sender = state.sender_states.entry(node.clone()).or_default();
        let lost = dropped + lines.iter().map(|line| line.dropped_line_count).sum::<u64>();
        if lost > 0 && !sender.warned {
            sender.warned = true;
            tracing::warn!(%from, "dropping log lines that exceed the rate or size limit, or are not in Talos \
                json_lines format");
        }
        let (Some(first), Some(store)) = (lines.first_mut(), &mut state.store) else {
            sender.dropped += lost + lines.len() as u64;
            return;
        };
        first.dropped_line_count += std::mem::replace(&mut sender.dropped, dropped);
        let dropped_before = first.dropped_line_count;
        for line in &mut lines {
            line.is_from_vip = from_vip;
            // Unknown senders share one counter, so the count may be another sender's.
            if node.is_none() {
                line.dropped_line_count = 0;
            }
        }
        let log = match node {
            Some((cluster, name)) => self.log_dir.node_log(&cluster, &name),
            None => self.log_dir.unknown_senders_log(),
        };
        let written = store.append(&log, &lines);
        state.write_failed = written.is_err();
        if let Err(error) = written {
            sender.dropped += dropped_before + lines.len() as u64;
            self.report_write_error(state, &error);
        }
    }
}

/// The lines of one read.
struct LineBatch {
    from: IpAddr,
    received_ms: i64,
    lines: Vec<LogLine>,
    /// The lines that were dropped after the last of `lines`.
    dropped: u64,
    /// The number of bytes charged against the sender's rate limit.
    cost: u64,
}

impl LineBatch {
    fn push_line(&mut self, raw: &[u8]) {
        self.cost += raw.len() as u64 + LINE_OVERHEAD_BYTES;
        match LogLine::parse(raw, self.from, self.received_ms) {
            Some(line) => self.lines.push(LogLine { dropped_line_count: std::mem::take(&mut self.dropped), ..line }),
            None if raw.trim_ascii().is_empty() => {}
            None => self.dropped += 1,
        }
    }
}

/// Splits a connection's byte stream into lines.
#[derive(Default)]
struct LineSplitter {
    /// The line so far; at most [`MAX_LINE_BYTES`].
    line: Vec<u8>,
    /// Whether the rest of an oversized line is being skipped.
    skipping: bool,
}

impl LineSplitter {
    fn feed(&mut self, bytes: &[u8], batch: &mut LineBatch) {
        batch.cost += (bytes.len() as u64).div_ceil(SKIP_COST_DIVISOR);
        if self.skipping && !bytes.contains(&b'\n') {
            return;
        }
        for piece in bytes.split_inclusive(|byte| *byte == b'\n') {
            if !self.skipping && self.line.len() + piece.len() > MAX_LINE_BYTES {
                self.line = Vec::new();
                self.skipping = true;
                batch.dropped += 1;
                batch.cost += MAX_LINE_BYTES as u64;
            }
            if !self.skipping {
                self.line.extend_from_slice(piece);
            }
            if piece.ends_with(b"\n") && !std::mem::take(&mut self.skipping) {
                batch.push_line(&std::mem::take(&mut self.line));
            }
        }
    }
}
