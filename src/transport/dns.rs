//! Resolves and connects to host names. The system resolver runs outside the main loop.

use std::fmt::Display;
use std::io::{Error, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use defib_engine::observation::{ProbeFailure, UnknownStateCause};
use defib_system::timeout_clock::{StallExcludingInstant, timeout_at};
use tokio::net::TcpStream;
use tokio::sync::Mutex;
use tokio::task::{JoinHandle, JoinSet};

use crate::ProbeError;
use crate::io_errors::dial;

/// At most this many addresses of a name are tried.
const MAX_ADDRESSES: usize = 9;
/// The next address is tried after this delay, while earlier attempts continue.
const NEXT_ADDRESS_AFTER: Duration = Duration::from_millis(100);
/// How long the result of a lookup is used. The system's resolver does not report the TTL.
const LOOKUP_TTL: Duration = Duration::from_secs(10);
const FAILED_LOOKUP_TTL: Duration = Duration::from_secs(2);

/// Resolves `host` to at least one address. An IP address resolves to itself.
///
/// # Errors
/// The resolver's error. The resolver may be slow.
pub async fn resolve_host(host: &str, port: u16) -> Result<Vec<SocketAddr>, Error> {
    if let Ok(address) = host.parse::<IpAddr>() {
        return Ok(vec![SocketAddr::new(address, port)]);
    }
    let found: Vec<_> = tokio::net::lookup_host((host, port)).await?.take(MAX_ADDRESSES).collect();
    if found.is_empty() { Err(Error::new(ErrorKind::NotFound, "no addresses found")) } else { Ok(found) }
}

/// Connects to the first address that accepts a connection. An address that does not answer delays the next one only
/// by [`NEXT_ADDRESS_AFTER`].
///
/// # Errors
/// [`ProbeError`] with the address that failed last.
pub async fn dial_first_reachable(
    addresses: &[SocketAddr],
    deadline: StallExcludingInstant,
) -> Result<TcpStream, ProbeError> {
    if let [address] = addresses {
        return dial(*address, deadline).await;
    }
    let mut untried = addresses.iter();
    let mut attempts = JoinSet::new();
    let mut last_error = ProbeFailure::Unreachable.into();
    loop {
        if let Some(address) = untried.next() {
            attempts.spawn(dial(*address, deadline));
        }
        // After the last address, wait beyond the deadline, so that the attempts report their own timeouts.
        let next_at = if untried.len() == 0 {
            deadline + NEXT_ADDRESS_AFTER
        } else {
            StallExcludingInstant::now() + NEXT_ADDRESS_AFTER
        };
        match timeout_at(next_at, attempts.join_next()).await {
            Ok(Some(Ok(Ok(stream)))) => return Ok(stream),
            Ok(Some(Ok(Err(error)))) => last_error = error,
            Ok(Some(Err(error))) => last_error = ProbeError::from_local_error(error),
            Ok(None) => return Err(last_error),
            Err(_) => {}
        }
    }
}

/// Caches the addresses of a host name that is dialed every second. At most one lookup runs at a time.
#[derive(Debug, Default)]
pub struct DnsCache(Mutex<DnsCacheState>);

type LookupResult = Result<Vec<SocketAddr>, ProbeError>;

#[derive(Debug, Default)]
struct DnsCacheState {
    pending_lookup: Option<JoinHandle<Result<Vec<SocketAddr>, Error>>>,
    /// The most recent result and its expiry time.
    cached_result: Option<(LookupResult, StallExcludingInstant)>,
}

impl DnsCache {
    /// Resolves `host`, and connects to the first of its addresses that accepts.
    ///
    /// # Errors
    /// As [`DnsCache::resolve`] and [`dial_first_reachable`].
    pub async fn dial(&self, host: &str, port: u16, deadline: StallExcludingInstant) -> Result<TcpStream, ProbeError> {
        let mut addresses = self.resolve(host, deadline).await?;
        for address in &mut addresses {
            address.set_port(port);
        }
        dial_first_reachable(&addresses, deadline).await
    }

    /// Resolves `name`, with port 0. A failed lookup is a local error, because the cluster's clients may use a
    /// different resolver.
    pub async fn resolve(&self, name: &str, deadline: StallExcludingInstant) -> LookupResult {
        let resolve_error = |reason: &dyn Display| {
            ProbeError::ServerStateUnknown(UnknownStateCause::LocalError(format!("cannot resolve {name} ({reason})")))
        };
        let DnsCacheState { pending_lookup, cached_result } = &mut *self.0.lock().await;
        if let Some((result, valid_until)) = cached_result.as_ref()
            && StallExcludingInstant::now() < *valid_until
        {
            return result.clone();
        }
        let owned_name = name.to_owned();
        let lookup =
            pending_lookup.get_or_insert_with(|| tokio::spawn(async move { resolve_host(&owned_name, 0).await }));
        let Ok(joined) = timeout_at(deadline, lookup).await else {
            return match cached_result.as_ref() {
                Some((stale, _)) => stale.clone(),
                None => Err(resolve_error(&"DNS lookup timed out")),
            };
        };
        let result = match joined {
            Ok(Ok(addresses)) => Ok(addresses),
            Ok(Err(error)) => Err(resolve_error(&error)),
            Err(error) => Err(resolve_error(&error)),
        };
        let valid_for = if result.is_ok() { LOOKUP_TTL } else { FAILED_LOOKUP_TTL };
        *pending_lookup = None;
        *cached_result = Some((result.clone(), StallExcludingInstant::now() + valid_for));
        result
    }
}
