//! Listens for TCP and UDP, and hands the lines to the store.
//!
//! Each node has its own allowance of bytes and of connections, and all unknown senders share a small one. Beyond it,
//! TCP is read more slowly, and UDP is dropped. The receiver writes to the disk itself, so it needs a thread of its
//! own: if the disk hangs, the senders wait, and nobody else does.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::fs::File;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use defib_base::clock::Clock;
use defib_base::private_files;
use defib_base::subsystem_health::{SubsystemHealthReporter, SubsystemKind};
use defib_config::LogReceiverConfig;
use defib_engine::time::MonotonicTime;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::AsyncReadExt;
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::sleep;

use super::senders::Node;
use super::store::Store;
use super::{Folder, Line, Senders, present};

/// A longer line is dropped. Talos itself reads no longer one from a service.
pub(super) const LINE_MAX: usize = 64 * 1_024;
/// The most bytes that are read from a connection at once.
const READ_MAX: usize = 16 * 1_024;
/// A line counts for so many bytes more than it has, so that short lines are limited, too.
const LINE_COSTS: u64 = 128;
/// So many skipped bytes of a line that is too long count as one: skipping costs little.
const SKIPPED_PER_BYTE: u64 = 1_024;
/// The most connections of all senders together.
const CONNECTIONS_MAX: usize = 1_024;
/// While that limit is reached, the warning is repeated this often.
const WARN_EVERY: Duration = Duration::from_secs(600);
/// The receive buffer that is asked for: UDP has no other protection against a burst.
const UDP_BUFFER: usize = 4 << 20;
/// A connection is probed after this much silence, because a machine that was reset does not close it.
const KEEPALIVE: Duration = Duration::from_secs(60);
/// The wait after a socket has failed.
const AGAIN_AFTER: Duration = Duration::from_millis(250);
/// How often the folder is tended.
const TEND_EVERY: Duration = Duration::from_secs(2);
/// What is known of a sender is forgotten after this much silence.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(3_600);

/// What one node may send, or all unknown senders together. TCP and UDP count apart, because a forged packet must not
/// slow a connection down.
#[derive(Clone, Copy, Debug)]
pub(super) struct Allowance {
    pub(super) bytes_per_s: u64,
    pub(super) bytes_at_once: u64,
    pub(super) connections: usize,
}

/// A control plane writes some 5 kB a second. At its first connection Talos sends up to 1 MiB of each service's log. It
/// has one connection for its services and one for its kernel, and leaves both behind when it is reset.
pub(super) const OF_A_NODE: Allowance = Allowance { bytes_per_s: 256 << 10, bytes_at_once: 8 << 20, connections: 4 };
pub(super) const OF_UNKNOWN: Allowance = Allowance { bytes_per_s: 32 << 10, bytes_at_once: 256 << 10, connections: 32 };

impl Allowance {
    fn of(node: Option<&Node>) -> Allowance {
        if node.is_some() { OF_A_NODE } else { OF_UNKNOWN }
    }
}

/// Receives the lines of all machines.
#[derive(Debug)]
pub struct Receiver {
    listen: SocketAddr,
    bytes_max: u64,
    pub(super) connections_max: usize,
    folder: Folder,
    senders: Senders,
    clock: Clock,
    net: SubsystemHealthReporter,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// `None`: all unknown senders.
    accounts: BTreeMap<Option<Node>, Account>,
    /// `None`: it could not be opened yet.
    store: Option<Store>,
    /// The locked file that shows readers that lines can arrive. Without it, no node is blamed for its silence.
    mark: Option<File>,
    /// The last write has failed.
    failed: bool,
}

#[derive(Debug, Default)]
struct Account {
    tcp: Used,
    udp: Used,
    /// The lines that were dropped since the last one that was kept.
    dropped: u64,
    /// The log has a warning about this sender.
    warned: bool,
}

/// The bytes that a sender has used of its allowance.
#[derive(Debug, Default)]
struct Used {
    bytes: u64,
    at: MonotonicTime,
}

impl Used {
    /// Adds bytes. Returns how long it takes until the sender is within its allowance again.
    fn add(&mut self, bytes: u64, allowance: Allowance, now: MonotonicTime) -> Duration {
        let earned = now.0.saturating_sub(self.at.0).saturating_mul(allowance.bytes_per_s) / 1_000;
        (self.bytes, self.at) = (self.bytes.saturating_sub(earned).saturating_add(bytes), now);
        let over = self.bytes.saturating_sub(allowance.bytes_at_once);
        Duration::from_millis(over.saturating_mul(1_000).div_ceil(allowance.bytes_per_s))
    }
}

impl Receiver {
    /// A receiver that does not listen yet.
    #[must_use]
    pub fn new(logs: LogReceiverConfig, folder: Folder, senders: Senders, clock: Clock) -> Receiver {
        let LogReceiverConfig { listen, max_bytes: bytes_max } = logs;
        let net = SubsystemHealthReporter::new(SubsystemKind::Logs, &listen.to_string());
        let connections_max = CONNECTIONS_MAX;
        Receiver { listen, bytes_max, connections_max, folder, senders, clock, net, state: Mutex::default() }
    }

    /// Receives until it is dropped. It waits for an address that is taken, or does not exist yet.
    pub async fn run(self) -> Infallible {
        let (tcp, udp) = loop {
            match tokio::try_join!(TcpListener::bind(self.listen), UdpSocket::bind(self.listen)) {
                Ok(both) => break both,
                Err(error) => self.report(Some(format!("defib cannot listen there: {error}"))),
            }
            sleep(AGAIN_AFTER).await;
        };
        // The system grants what it allows.
        let _ = SockRef::from(&udp).set_recv_buffer_size(UDP_BUFFER);
        let this = Arc::new(self);
        tokio::select! {
            biased;
            never = this.tend() => never,
            never = this.connections(tcp) => never,
            never = this.packets(udp) => never,
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn report(&self, why: Option<String>) {
        if self.net.report(why.clone()) {
            match why {
                Some(why) => tracing::error!(listen = %self.listen, "logs are not received: {why}"),
                None => tracing::warn!(listen = %self.listen, "logs are received again"),
            }
        }
    }

    /// Opens the store, deletes old files, and shows readers whether lines can arrive.
    async fn tend(&self) -> Infallible {
        loop {
            {
                let (mut state, now) = (self.state(), self.clock.now());
                state.accounts.retain(|_, one| now.mono.since(one.tcp.at.max(one.udp.at)) < FORGOTTEN_AFTER);
                match self.prepare(&mut state, now.wall.0) {
                    Err(error) => self.cannot_write(&mut state, &error),
                    Ok(()) if state.failed => {}
                    Ok(()) => self.report(None),
                }
            }
            sleep(TEND_EVERY).await;
        }
    }

    fn prepare(&self, state: &mut State, now_ms: i64) -> io::Result<()> {
        let store = match &mut state.store {
            Some(store) => store,
            none => none.insert(Store::open(&self.folder, self.bytes_max)?),
        };
        store.expire(now_ms)?;
        let path = self.folder.mark();
        if !state.failed && (state.mark.is_none() || !path.exists()) {
            self.folder.make(self.folder.as_ref())?;
            present(std::fs::remove_file(&path))?;
            let mark = private_files::create_new(&path)?;
            // A reader holds it only for a moment.
            mark.lock()?;
            state.mark = Some(mark);
        }
        Ok(())
    }

    fn cannot_write(&self, state: &mut State, error: &io::Error) {
        state.mark = None;
        self.report(Some(format!("defib cannot write in {}: {error}", self.folder.as_ref().display())));
    }

    /// Takes connections. One beyond its sender's allowance ends that sender's oldest. One beyond the limit of all
    /// senders ends the oldest of the lowest priority, or is closed if no priority is lower than its own.
    async fn connections(self: &Arc<Self>, listener: TcpListener) -> Infallible {
        let (mut tasks, mut open) = (JoinSet::new(), Vec::<(IpAddr, AbortHandle)>::new());
        let mut warned_at: Option<MonotonicTime> = None;
        loop {
            let Ok((stream, from)) = listener.accept().await else {
                sleep(AGAIN_AFTER).await;
                continue;
            };
            while tasks.try_join_next().is_some() {}
            open.retain(|(_, task)| !task.is_finished());
            let from = from.ip().to_canonical();
            let node = self.senders.node(from).0;
            let own: Vec<usize> = (0..open.len()).filter(|at| self.senders.node(open[*at].0).0 == node).collect();
            if let Some(oldest) = own.first().filter(|_| own.len() >= Allowance::of(node.as_ref()).connections) {
                open.remove(*oldest).1.abort();
            }
            if open.len() >= self.connections_max {
                let lowest = open.iter().enumerate().map(|(at, (from, _))| (self.senders.priority(*from), at)).min();
                let evicted = lowest.filter(|(priority, _)| *priority < self.senders.priority(from));
                let evicted = evicted.map(|(_, at)| open.remove(at)).inspect(|(_, task)| task.abort());
                let (closed, now) = (evicted.map_or(from, |(address, _)| address), self.clock.tick());
                if warned_at.is_none_or(|at| now.since(at) >= WARN_EVERY) {
                    warned_at = Some(now);
                    tracing::warn!(
                        limit = self.connections_max, %closed,
                        "the log receiver has too many connections and closes some; let the workers send over udp://"
                    );
                }
            }
            if open.len() < self.connections_max {
                let _ = SockRef::from(&stream).set_tcp_keepalive(&TcpKeepalive::new().with_time(KEEPALIVE));
                open.push((from, tasks.spawn(Arc::clone(self).connection(stream, from))));
            }
            // The new connection is read before the next one can end it.
            tokio::task::yield_now().await;
        }
    }

    async fn connection(self: Arc<Self>, mut stream: TcpStream, from: IpAddr) {
        let (mut bytes, mut splitter) = (vec![0; READ_MAX], Splitter::default());
        let mut cost = 0;
        loop {
            let wait = self.charge(from, cost, |account| &mut account.tcp);
            if !wait.is_zero() {
                sleep(wait).await;
            }
            let read = stream.read(&mut bytes).await.unwrap_or(0);
            let mut batch = self.batch(from);
            // The last line needs no line feed.
            splitter.take(if read == 0 { b"\n" } else { &bytes[..read] }, &mut batch);
            cost = batch.cost;
            self.keep(batch);
            if read == 0 {
                self.charge(from, cost, |account| &mut account.tcp);
                return;
            }
            // Other senders have their turn, however fast this one writes.
            tokio::task::yield_now().await;
        }
    }

    async fn packets(&self, socket: UdpSocket) -> Infallible {
        let mut bytes = vec![0; LINE_MAX];
        loop {
            let Ok((read, from)) = socket.recv_from(&mut bytes).await else {
                sleep(AGAIN_AFTER).await;
                continue;
            };
            let from = from.ip().to_canonical();
            let mut batch = self.batch(from);
            if self.charge(from, 0, |account| &mut account.udp).is_zero() {
                batch.take(&bytes[..read]);
                self.charge(from, batch.cost, |account| &mut account.udp);
            } else {
                batch.dropped += 1;
            }
            self.keep(batch);
        }
    }

    fn batch(&self, from: IpAddr) -> Batch {
        Batch { from, at_ms: self.clock.now().wall.0, lines: Vec::new(), dropped: 0, cost: 0 }
    }

    /// Counts bytes against a sender's allowance. Returns how long it must wait.
    fn charge(&self, from: IpAddr, bytes: u64, used: fn(&mut Account) -> &mut Used) -> Duration {
        let node = self.senders.node(from).0;
        let allowance = Allowance::of(node.as_ref());
        used(self.state().accounts.entry(node).or_default()).add(bytes, allowance, self.clock.tick())
    }

    fn keep(&self, batch: Batch) {
        let Batch { from, mut lines, dropped, .. } = batch;
        let (node, from_vip) = self.senders.node(from);
        let state = &mut *self.state();
        let account = state.accounts.entry(node.clone()).or_default();
        let lost = dropped + lines.iter().map(|line| line.dropped).sum::<u64>();
        if lost > 0 && !std::mem::replace(&mut account.warned, true) {
            tracing::warn!(%from, "log lines are dropped: they are too many, too long, or not Talos's json_lines");
        }
        let (Some(first), Some(store)) = (lines.first_mut(), &mut state.store) else {
            account.dropped += lost + lines.len() as u64;
            return;
        };
        first.dropped += std::mem::replace(&mut account.dropped, dropped);
        let before = first.dropped;
        for line in &mut lines {
            line.from_vip = from_vip;
            // Unknown senders share an account, so the count may be another sender's.
            line.dropped *= u64::from(node.is_some());
        }
        let log = node.map_or_else(|| self.folder.unknown(), |(cluster, name)| self.folder.node(&cluster, &name));
        let written = store.append(&log, &lines);
        state.failed = written.is_err();
        if let Err(error) = written {
            account.dropped += before + lines.len() as u64;
            self.cannot_write(state, &error);
        }
    }
}

/// The lines of one read.
struct Batch {
    from: IpAddr,
    at_ms: i64,
    lines: Vec<Line>,
    /// The lines that were dropped after the last of `lines`.
    dropped: u64,
    /// What all of it counts against the sender's allowance.
    cost: u64,
}

impl Batch {
    fn take(&mut self, sent: &[u8]) {
        self.cost += sent.len() as u64 + LINE_COSTS;
        match Line::of(sent, self.from, self.at_ms) {
            Some(line) => self.lines.push(Line { dropped: std::mem::take(&mut self.dropped), ..line }),
            None => self.dropped += u64::from(!sent.trim_ascii().is_empty()),
        }
    }
}

/// Cuts the bytes of a connection into lines.
#[derive(Default)]
struct Splitter {
    /// The line so far; at most [`LINE_MAX`].
    line: Vec<u8>,
    /// The line is too long, and its rest is skipped.
    skips: bool,
}

impl Splitter {
    fn take(&mut self, bytes: &[u8], batch: &mut Batch) {
        batch.cost += (bytes.len() as u64).div_ceil(SKIPPED_PER_BYTE);
        if self.skips && !bytes.contains(&b'\n') {
            return;
        }
        for piece in bytes.split_inclusive(|byte| *byte == b'\n') {
            if !self.skips && self.line.len() + piece.len() > LINE_MAX {
                (self.line, self.skips) = (Vec::new(), true);
                batch.dropped += 1;
                batch.cost += LINE_MAX as u64;
            }
            if !self.skips {
                self.line.extend_from_slice(piece);
            }
            if piece.ends_with(b"\n") && !std::mem::take(&mut self.skips) {
                batch.take(&std::mem::take(&mut self.line));
            }
        }
    }
}
