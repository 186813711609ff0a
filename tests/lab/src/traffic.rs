//! Generates traffic like that of `kubectl` and controllers over one route to an API server: watches, and lists of many
//! objects and of large ones, on persistent connections.
//!
//! A [`TrafficFixture`] creates and deletes the objects. A [`ListWatchClientPool`] holds [`POOL_CONNECTION_COUNT`]
//! connections to one address, half of them watches. Every list response is compared with the first one, and every
//! watch must report every [`TrafficFixture::create_watch_marker_object`]. Does not cover HTTP/2, which a TCP proxy
//! does not see, and does not judge speed.
//!
//! The *defib host* is the lab's network namespace in which defib runs. `LabLayout` has the paths of the lab's files.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use hyper::Method;
use hyper::body::Bytes;
use serde_json::json;
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::https::{LabHttpsClient, LabHttpsError, PersistentConnection};
use crate::layout::LabLayout;

/// Number of connections that a [`ListWatchClientPool`] holds.
pub const POOL_CONNECTION_COUNT: usize = 2 * WATCH_COUNT;
/// Number of watch connections, and also of list connections.
const WATCH_COUNT: usize = 100;
/// Count and text size of the small objects. The count is below `kubectl`'s page size of 500.
const SMALL_OBJECTS: (usize, usize) = (400, 100);
/// Count and text size of the large objects. etcd accepts at most 1.5 MB.
const LARGE_OBJECTS: (usize, usize) = (16, 128 << 10);
/// Size limit for a list response. The large objects total 2.1 MB.
const MAX_LIST_BYTES: usize = 16 << 20;
/// Timeout for creating one object, or deleting all of them.
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);
/// Timeout for an event to reach all watches, on a busy machine.
const EVENT_TIMEOUT: Duration = Duration::from_secs(60);
const CONFIGMAPS_PATH: &str = "/api/v1/namespaces/default/configmaps";
/// The two list requests, with `kubectl`'s page size.
const LIST_PATHS: [&str; 2] = [
    "/api/v1/namespaces/default/configmaps?labelSelector=traffic%3Dmany&limit=500",
    "/api/v1/namespaces/default/configmaps?labelSelector=traffic%3Dlarge&limit=500",
];
/// The `traffic` label of the marker objects, which is also part of their names.
const MARKER_KIND: &str = "bell";
/// Watches the marker objects.
const WATCH_PATH: &str = "/api/v1/namespaces/default/configmaps?watch=true&labelSelector=traffic%3Dbell";
/// The start of a marker object's name in a watch event.
const MARKER_PREFIX: &[u8] = b"\"name\":\"traffic-bell-";

/// The reason why generating traffic failed.
#[derive(Debug, thiserror::Error)]
pub enum TrafficError {
    #[error(transparent)]
    Https(#[from] LabHttpsError),
    /// The API server rejected a request.
    #[error("{address} returned {status} for {request}")]
    Refused {
        address: SocketAddr,
        status: u16,
        /// The method and path.
        request: String,
    },
    /// A list response has no items.
    #[error("{address} returned no list for {request}")]
    NoList { address: SocketAddr, request: &'static str },
    /// Some watches did not report a change.
    #[error(
        "{reported} of {WATCH_COUNT} watches through {address} reported marker {marker} within {} s, {broken} broke",
        EVENT_TIMEOUT.as_secs()
    )]
    MissedEvent {
        address: SocketAddr,
        /// The marker's number.
        marker: usize,
        /// Number of watches that reported it.
        reported: usize,
        /// Number of watches that ended.
        broken: usize,
    },
}

/// The ConfigMaps that the traffic requests, and the expected responses.
pub struct TrafficFixture {
    client: LabHttpsClient,
    address: SocketAddr,
    /// The items of the first responses, in the order of [`LIST_PATHS`].
    expected_items: [Bytes; 2],
}

impl TrafficFixture {
    /// Creates the objects through the API server at `address`, after deleting any leftovers. Like everything in this
    /// module, it must run on the defib host.
    ///
    /// # Errors
    /// Any request that fails.
    pub async fn create(layout: &LabLayout, address: SocketAddr) -> Result<Self, TrafficError> {
        let client = LabHttpsClient::for_admin(layout)?;
        let mut fixture = Self { client, address, expected_items: [Bytes::new(), Bytes::new()] };
        fixture.delete_all().await?;
        for (kind, (count, bytes)) in [("many", SMALL_OBJECTS), ("large", LARGE_OBJECTS)] {
            for number in 0..count {
                fixture.create_object(kind, number, bytes).await?;
            }
        }
        fixture.create_object(MARKER_KIND, 0, 0).await?;
        let mut connection = fixture.client.connect_persistent(address).await?;
        for (index, request) in LIST_PATHS.into_iter().enumerate() {
            let response = connection.get(request, MAX_LIST_BYTES).await?;
            fixture.expected_items[index] =
                list_items(&response.body).ok_or(TrafficError::NoList { address, request })?;
        }
        Ok(fixture)
    }

    /// Creates a marker object, which every watch must report. The caller numbers the markers from 1.
    ///
    /// # Errors
    /// The object could not be created.
    pub async fn create_watch_marker_object(&self, marker: usize) -> Result<(), TrafficError> {
        self.create_object(MARKER_KIND, marker, 0).await
    }

    /// Deletes all objects, including the markers.
    ///
    /// # Errors
    /// Some objects may be left.
    pub async fn delete_all(&self) -> Result<(), TrafficError> {
        let path = format!("{CONFIGMAPS_PATH}?labelSelector=traffic");
        self.write(Method::DELETE, &path, Vec::new()).await
    }

    async fn create_object(&self, kind: &str, number: usize, text_bytes: usize) -> Result<(), TrafficError> {
        let text: String = (b'a'..=b'z').cycle().take(text_bytes).map(char::from).collect();
        let object = json!({
            "apiVersion": "v1",
            "kind": "ConfigMap",
            "metadata": { "name": format!("traffic-{kind}-{number}"), "labels": { "traffic": kind } },
            "data": { "text": text },
        });
        self.write(Method::POST, CONFIGMAPS_PATH, object.to_string().into_bytes()).await
    }

    async fn write(&self, method: Method, path: &str, body: Vec<u8>) -> Result<(), TrafficError> {
        let request = format!("{method} {path}");
        let response =
            self.client.send_with_body_limit(self.address, (method, path, body), MAX_LIST_BYTES, WRITE_TIMEOUT).await?;
        match response.status {
            200 | 201 => Ok(()),
            status => Err(TrafficError::Refused { address: self.address, status, request }),
        }
    }
}

/// What the watches of a [`ListWatchClientPool`] have reported.
#[derive(Clone, Debug, Default)]
struct WatchProgress {
    /// The latest marker of each watch.
    markers: Vec<Option<usize>>,
    /// Number of watches that ended.
    broken: usize,
}

/// Persistent list and watch connections to one address.
pub struct ListWatchClientPool {
    address: SocketAddr,
    list_connections: Vec<PersistentConnection>,
    progress: watch::Receiver<WatchProgress>,
    _watch_tasks: JoinSet<()>,
}

/// The result of one round: both lists on each list connection, concurrently.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct ListStats {
    /// Number of complete responses.
    pub response_count: usize,
    /// Number of responses that were not status 200 with the expected items.
    pub wrong_response_count: usize,
    /// Bytes of the bodies.
    pub body_bytes: u64,
    /// From the first request to the last response.
    pub elapsed: Duration,
}

impl ListWatchClientPool {
    /// Connects and starts the watches. Returns once every watch has reported the initial state.
    ///
    /// # Errors
    /// A connection is refused, or a watch reports nothing.
    pub async fn connect(fixture: &TrafficFixture, address: SocketAddr) -> Result<Self, TrafficError> {
        let initial = WatchProgress { markers: vec![None; WATCH_COUNT], broken: 0 };
        let (progress_tx, progress) = watch::channel(initial);
        let mut watch_tasks = JoinSet::new();
        let mut list_connections = Vec::new();
        for index in 0..WATCH_COUNT {
            list_connections.push(fixture.client.connect_persistent(address).await?);
            let mut connection = fixture.client.connect_persistent(address).await?;
            let progress_tx = progress_tx.clone();
            watch_tasks.spawn(async move {
                let mut line = Vec::new();
                let on_data = |bytes: &[u8]| {
                    for marker in parse_markers(&mut line, bytes) {
                        progress_tx.send_modify(|progress| progress.markers[index] = Some(marker));
                    }
                };
                let _ = connection.get_streaming(WATCH_PATH, on_data).await;
                progress_tx.send_modify(|progress| progress.broken += 1);
            });
        }
        let pool = Self { address, list_connections, progress, _watch_tasks: watch_tasks };
        pool.wait_for_watch_marker(0).await?;
        Ok(pool)
    }

    /// Waits until every watch has reported marker `marker`.
    ///
    /// # Errors
    /// Some watches have not reported it after a minute.
    pub async fn wait_for_watch_marker(&self, marker: usize) -> Result<(), TrafficError> {
        let has_reported = |latest: &&Option<usize>| latest.is_some_and(|number| number >= marker);
        let mut progress = self.progress.clone();
        let wait = progress.wait_for(|progress| progress.markers.iter().filter(has_reported).count() == WATCH_COUNT);
        if tokio::time::timeout(EVENT_TIMEOUT, wait).await.is_ok_and(|wait| wait.is_ok()) {
            return Ok(());
        }
        let now = self.progress.borrow();
        let reported = now.markers.iter().filter(has_reported).count();
        Err(TrafficError::MissedEvent { address: self.address, marker, reported, broken: now.broken })
    }

    /// How many watches have ended.
    pub fn broken_watch_count(&self) -> usize {
        self.progress.borrow().broken
    }

    /// Requests both lists on every list connection, concurrently.
    ///
    /// # Errors
    /// The first connection that broke.
    pub async fn list_on_all_connections(&mut self, fixture: &TrafficFixture) -> Result<ListStats, TrafficError> {
        let start = Instant::now();
        let mut requests = JoinSet::new();
        for (number, mut connection) in std::mem::take(&mut self.list_connections).into_iter().enumerate() {
            let expected = fixture.expected_items.clone();
            requests.spawn(async move {
                let mut wrong = 0;
                let mut bytes = 0;
                // Alternate which list a connection requests first.
                for index in [number % 2, (number + 1) % 2] {
                    let response = connection.get(LIST_PATHS[index], MAX_LIST_BYTES).await?;
                    bytes += response.body.len() as u64;
                    wrong += usize::from(
                        response.status != 200 || list_items(&response.body).as_ref() != Some(&expected[index]),
                    );
                }
                Ok::<_, LabHttpsError>((connection, wrong, bytes))
            });
        }
        let mut stats =
            ListStats { response_count: 0, wrong_response_count: 0, body_bytes: 0, elapsed: Duration::ZERO };
        for result in requests.join_all().await {
            let (connection, wrong, bytes) = result?;
            self.list_connections.push(connection);
            stats.response_count += LIST_PATHS.len();
            stats.wrong_response_count += wrong;
            stats.body_bytes += bytes;
        }
        stats.elapsed = start.elapsed();
        Ok(stats)
    }
}

/// Returns the items of a list, without the metadata, which contains the resource version.
fn list_items(body: &Bytes) -> Option<Bytes> {
    const ITEMS: &[u8] = b"\"items\":[";
    let offset = body.windows(ITEMS.len()).position(|window| window == ITEMS)?;
    Some(body.slice(offset..))
}

/// Returns the markers in the complete lines of a watch stream. An incomplete line stays in `line`.
fn parse_markers(line: &mut Vec<u8>, bytes: &[u8]) -> Vec<usize> {
    line.extend_from_slice(bytes);
    let Some(end) = line.iter().rposition(|byte| *byte == b'\n') else { return Vec::new() };
    let rest = line.split_off(end + 1);
    let complete = std::mem::replace(line, rest);
    let parse_marker = |event: &[u8]| {
        let offset =
            event.windows(MARKER_PREFIX.len()).position(|window| window == MARKER_PREFIX)? + MARKER_PREFIX.len();
        let digits = event.get(offset..)?.split(|byte| *byte == b'"').next()?;
        std::str::from_utf8(digits).ok()?.parse().ok()
    };
    complete.split(|byte| *byte == b'\n').filter_map(parse_marker).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn markers_are_parsed_only_from_complete_lines() {
        let mut line = Vec::new();
        assert_eq!(parse_markers(&mut line, br#"{"object":{"metadata":{"name":"traffic-bell-1"#), [0; 0]);
        assert_eq!(parse_markers(&mut line, b"2\"}}}\n{\"type\":\"BOOKMARK\"}\n{\"obj"), [12]);
        assert_eq!(line, b"{\"obj");
        assert_eq!(parse_markers(&mut line, b"ect\":{\"name\":\"traffic-bell-13\"}}\n"), [13]);
        assert!(line.is_empty());
    }

    #[test]
    fn list_metadata_is_ignored() {
        let body = Bytes::from_static(br#"{"metadata":{"resourceVersion":"7"},"items":[{"a":1}]}"#);
        assert_eq!(list_items(&body), Some(Bytes::from_static(br#""items":[{"a":1}]}"#)));
        assert_eq!(list_items(&Bytes::from_static(br#"{"kind":"Status"}"#)), None);
    }
}
