//! Hosts with a name instead of an address. The system's resolver looks up the name beside the loop.

use std::fmt::Display;
use std::io::{Error, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use defib_base::awake_time::{AwakeInstant, timeout_at};
use defib_engine::observation::{ProbeFailure, UnknownCause};
use tokio::net::TcpStream;
use tokio::sync::Mutex;
use tokio::task::{JoinHandle, JoinSet};

use super::Trouble;
use super::failure::dial;

/// At most this many addresses of a name are tried.
const ADDRESSES_MAX: usize = 9;
/// The next address is tried after this time, while the earlier attempts go on.
const NEXT_ADDRESS_AFTER: Duration = Duration::from_millis(100);
/// How long the result of a lookup is used. The system's resolver does not report the TTL.
const CACHED_FOR: Duration = Duration::from_secs(10);
const FAILURE_CACHED_FOR: Duration = Duration::from_secs(2);

/// The addresses of a host, at least one. If `host` is an address, it is the only one.
///
/// # Errors
/// The resolver's error. The resolver may take long.
pub async fn addresses(host: &str, port: u16) -> Result<Vec<SocketAddr>, Error> {
    if let Ok(address) = host.parse::<IpAddr>() {
        return Ok(vec![SocketAddr::new(address, port)]);
    }
    let found: Vec<_> = tokio::net::lookup_host((host, port)).await?.take(ADDRESSES_MAX).collect();
    if found.is_empty() { Err(Error::new(ErrorKind::NotFound, "the name has no address")) } else { Ok(found) }
}

/// Connects to the first address that accepts a connection. An address that does not answer delays the next one only
/// by [`NEXT_ADDRESS_AFTER`].
///
/// # Errors
/// [`Trouble`] with the address that failed last.
pub async fn dial_first(addresses: &[SocketAddr], until: AwakeInstant) -> Result<TcpStream, Trouble> {
    if let [address] = addresses {
        return dial(*address, until).await;
    }
    let (mut untried, mut attempts, mut last) = (addresses.iter(), JoinSet::new(), ProbeFailure::Unreachable.into());
    loop {
        if let Some(address) = untried.next() {
            attempts.spawn(dial(*address, until));
        }
        let next_at =
            if untried.len() == 0 { until + NEXT_ADDRESS_AFTER } else { AwakeInstant::now() + NEXT_ADDRESS_AFTER };
        match timeout_at(next_at, attempts.join_next()).await {
            Ok(Some(Ok(Ok(stream)))) => return Ok(stream),
            Ok(Some(Ok(Err(trouble)))) => last = trouble,
            Ok(Some(Err(error))) => last = Trouble::own_side(error),
            Ok(None) => return Err(last),
            Err(_) => {}
        }
    }
}

/// The addresses of a name that is dialled every second. At most one lookup runs at a time.
#[derive(Debug, Default)]
pub(super) struct CachedName(Mutex<Lookups>);

type LookupResult = Result<Vec<SocketAddr>, Trouble>;

#[derive(Debug, Default)]
struct Lookups {
    running: Option<JoinHandle<Result<Vec<SocketAddr>, Error>>>,
    /// The newest result, and until when it is used.
    newest: Option<(LookupResult, AwakeInstant)>,
}

impl CachedName {
    /// The addresses of `name`, with port 0. A failed lookup counts as defib's own failure: the clients of the cluster
    /// may use another resolver.
    pub(super) async fn addresses(&self, name: &str, until: AwakeInstant) -> LookupResult {
        let failed =
            |why: &dyn Display| Trouble::Unknown(UnknownCause::LocalError(format!("{name} cannot be resolved: {why}")));
        let Lookups { running, newest } = &mut *self.0.lock().await;
        if let Some((result, _)) = newest.as_ref().filter(|(_, valid_until)| AwakeInstant::now() < *valid_until) {
            return result.clone();
        }
        let owned_name = name.to_owned();
        let lookup = running.get_or_insert_with(|| tokio::spawn(async move { addresses(&owned_name, 0).await }));
        let Ok(joined) = timeout_at(until, lookup).await else {
            return newest
                .as_ref()
                .map_or_else(|| Err(failed(&"the resolver does not answer")), |(old, _)| old.clone());
        };
        let result = joined.map_err(|error| failed(&error)).and_then(|found| found.map_err(|error| failed(&error)));
        let valid_for = if result.is_ok() { CACHED_FOR } else { FAILURE_CACHED_FOR };
        (*running, *newest) = (None, Some((result.clone(), AwakeInstant::now() + valid_for)));
        result
    }
}
