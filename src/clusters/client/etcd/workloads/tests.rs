//! The reading of workloads against a simulated etcd that answers `Range`, and refuses to send a value unless the test
//! has set one.

use std::collections::BTreeMap;
use std::convert::Infallible;

use http_body_util::{BodyExt, Full};
use hyper::body::{Bytes, Incoming};
use hyper::header::{HeaderMap, HeaderName, HeaderValue};
use hyper_util::rt::TokioIo;
use prost::Message;

use super::*;
use crate::client::kept::Kept;
use crate::client::testing::{Authority, LOOPBACK, Server};
use crate::client::tls::Files;

// etcd's `rpc.proto` and `kv.proto`.

#[derive(Clone, PartialEq, Message)]
struct Range {
    #[prost(bytes = "vec", tag = "1")]
    key: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    end: Vec<u8>,
    #[prost(uint64, tag = "3")]
    limit: u64,
    #[prost(bool, tag = "8")]
    keys_only: bool,
    #[prost(bool, tag = "9")]
    count_only: bool,
}

#[derive(Clone, PartialEq, Message)]
struct Ranged {
    #[prost(message, optional, tag = "1")]
    header: Option<Header>,
    #[prost(message, repeated, tag = "2")]
    kvs: Vec<Key>,
    #[prost(bool, tag = "3")]
    more: bool,
    #[prost(uint64, tag = "4")]
    count: u64,
}

#[derive(Clone, PartialEq, Message)]
struct Header {
    #[prost(int64, tag = "3")]
    revision: i64,
}

#[derive(Clone, PartialEq, Message)]
struct Key {
    #[prost(bytes = "vec", tag = "1")]
    key: Vec<u8>,
    #[prost(int64, tag = "2")]
    created: i64,
    #[prost(bytes = "vec", tag = "5")]
    value: Vec<u8>,
}

#[derive(Default)]
struct Store {
    keys: BTreeMap<Vec<u8>, i64>,
    revision: i64,
    pages: usize,
    refuses_pages: bool,
    /// The value of every key.
    value: Option<Vec<u8>>,
    counts: usize,
}

impl Store {
    fn put(&mut self, key: &str) {
        self.revision += 1;
        self.keys.entry(format!("/registry/{key}").into_bytes()).or_insert(self.revision);
    }

    fn range(&mut self, asked: &Range) -> Option<Ranged> {
        let single = asked.end.is_empty();
        let end = if single { [&asked.key[..], &[0]].concat() } else { asked.end.clone() };
        let all = || self.keys.range(asked.key.clone()..end.clone());
        let page = all().take(if single { 1 } else { usize::try_from(asked.limit).unwrap() });
        let value = self.value.clone().unwrap_or_default();
        let kvs = page.map(|(key, created)| Key { key: key.clone(), created: *created, value: value.clone() });
        let kvs: Vec<Key> = kvs.collect();
        let (header, count) = (Some(Header { revision: self.revision }), all().count() as u64);
        self.pages += usize::from(!asked.count_only);
        self.counts += usize::from(asked.count_only);
        let is_page = asked.keys_only && asked.limit > 0;
        let allowed = asked.count_only || is_page && !self.refuses_pages || self.value.is_some();
        allowed.then_some(Ranged { header, more: count > asked.limit, kvs, count })
    }
}

#[derive(Clone)]
struct Spawns;

impl<F: Future<Output: Send + 'static> + Send + 'static> hyper::rt::Executor<F> for Spawns {
    fn execute(&self, future: F) {
        tokio::spawn(future);
    }
}

struct Stage {
    inventory: Inventory,
    store: Arc<std::sync::Mutex<Store>>,
    began: Instant,
    _server: Server,
    _folder: tempfile::TempDir,
}

impl Stage {
    /// The first `dead` members have a closed port.
    async fn new(dead: usize) -> Stage {
        let (authority, folder) = (Authority::new(), tempfile::tempdir().unwrap());
        let store = Arc::<std::sync::Mutex<Store>>::default();
        store.lock().unwrap().put("namespaces/default");
        let shared = Arc::clone(&store);
        let server = Server::tls(authority.server(LOOPBACK, 2100), move |stream| {
            let store = Arc::clone(&shared);
            let service = hyper::service::service_fn(move |request: hyper::Request<Incoming>| {
                let store = Arc::clone(&store);
                async move {
                    let asked = request.into_body().collect().await.unwrap().to_bytes();
                    let answer = store.lock().unwrap().range(&Range::decode(&asked[5..]).unwrap());
                    let status = HeaderValue::from_static(if answer.is_some() { "0" } else { "8" });
                    let trailers = HeaderMap::from_iter([(HeaderName::from_static("grpc-status"), status)]);
                    let framed = answer.map(|answer| answer.encode_to_vec()).map_or_else(Vec::new, |bytes| {
                        [&[0][..], &u32::try_from(bytes.len()).unwrap().to_be_bytes(), &bytes].concat()
                    });
                    let body = Full::new(Bytes::from(framed)).with_trailers(std::future::ready(Some(Ok(trailers))));
                    Ok::<_, Infallible>(hyper::Response::new(body))
                }
            });
            tokio::spawn(
                hyper::server::conn::http2::Builder::new(Spawns).serve_connection(TokioIo::new(stream), service),
            );
            async {}
        })
        .await;
        let credential = Arc::new(Kept::new(Files::new(&authority.credential(folder.path()))));
        let closed = defib_harness::reserve_address();
        let addresses = std::iter::repeat_n(closed, dead).chain([server.address]);
        let members = addresses.map(|address| Arc::new(Member::new(Arc::clone(&credential), address))).collect();
        Stage { inventory: Inventory::new(members), store, began: Instant::now(), _server: server, _folder: folder }
    }

    fn store(&self) -> std::sync::MutexGuard<'_, Store> {
        self.store.lock().unwrap()
    }

    /// A look in this minute: the names, how many more, and within how many minutes.
    async fn look(&self, minute: u64) -> Result<(String, u64, u64), Trouble> {
        let (now, until) = (self.began + Duration::from_secs(60 * minute), Instant::now() + Duration::from_secs(20));
        let NewWorkloads { names: named, more, within } = self.inventory.look(now, until).await?;
        Ok((named.join(", "), more, within.as_secs() / 60))
    }
}

fn new(names: &str, more: u64, minutes: u64) -> (String, u64, u64) {
    (names.to_owned(), more, minutes)
}

#[tokio::test]
async fn only_what_is_created_is_new_and_a_quiet_cluster_is_only_counted() {
    let stage = Stage::new(0).await;
    (0..250).for_each(|number| stage.store().put(&format!("deployments/a/old-{number}")));
    assert_eq!(stage.look(0).await.unwrap(), new("", 0, 0));
    stage.store().put("deployments/a/old-7");
    assert_eq!((stage.look(1).await.unwrap(), stage.store().pages), (new("", 0, 0), 0));
    let keys = ["namespaces/z", "secrets/z/password", "secrets/z/sh.helm.release.v1.s.v8.v1", "deployments/z/ui"];
    keys.into_iter().chain(["daemonsets/z/agent", "statefulsets/z/db"]).for_each(|key| stage.store().put(key));
    assert_eq!(stage.look(2).await.unwrap(), new("Helm release z/s.v8, DaemonSet z/agent", 3, 1));
    assert_eq!((stage.look(3).await.unwrap(), stage.store().pages), (new("", 0, 0), 7));
}

#[tokio::test]
async fn a_revision_that_replaces_the_oldest_is_found_later() {
    let stage = Stage::new(0).await;
    stage.store().put("secrets/a/sh.helm.release.v1.web.v1");
    stage.look(0).await.unwrap();
    stage.store().keys.clear();
    stage.store().put("secrets/a/sh.helm.release.v1.web.v11");
    assert_eq!(stage.look(4).await.unwrap(), new("", 0, 0));
    assert_eq!(stage.look(5).await.unwrap(), new("revision 11 of Helm release a/web", 0, 5));
}

#[tokio::test]
async fn a_listing_that_failed_rests_and_loses_nothing() {
    let stage = Stage::new(0).await;
    stage.look(0).await.unwrap();
    stage.store().put("namespaces/a");
    stage.store().refuses_pages = true;
    assert!(stage.look(1).await.is_err());
    stage.store().put("namespaces/b");
    stage.store().refuses_pages = false;
    assert_eq!((stage.look(2).await.unwrap(), stage.store().pages), (new("", 0, 0), 1));
    assert_eq!(stage.look(6).await.unwrap(), new("namespace a, namespace b", 0, 6));
}

#[tokio::test]
async fn the_next_member_a_restored_etcd_and_a_huge_one_begin_anew() {
    let stage = Stage::new(1).await;
    stage.store().revision = 9_000;
    assert!(stage.look(0).await.is_err());
    assert_eq!(stage.look(1).await.unwrap(), new("", 0, 0));
    stage.store().revision = 10;
    assert_eq!(stage.look(2).await.unwrap(), new("", 0, 0));
    stage.store().put("namespaces/a");
    (0..=KEYS_MAX).for_each(|number| stage.store().put(&format!("secrets/a/{number}")));
    assert_eq!((stage.look(3).await.unwrap(), stage.store().pages), (new("namespace a", 0, 1), 1));
}

const WITHIN: Duration = Duration::from_secs(20);

#[tokio::test]
async fn another_prefix_is_unreadable_and_an_empty_etcd_only_until_its_first_namespace() {
    let stage = Stage::new(0).await;
    let member = &stage.inventory.members[0];
    stage.store().keys = BTreeMap::from([(b"/other/namespaces/default".to_vec(), 1)]);
    stage.store().value = Some(Vec::new());
    let errors = async |minute| {
        let (leases, leaders) = (member.node_leases(WITHIN).await, member.leaders(WITHIN).await);
        [leases.err(), leaders.err(), member.node("w1", WITHIN).await.err(), stage.look(minute).await.err()]
    };
    assert_eq!(errors(0).await, [(); 4].map(|()| Some(registry::missing())));
    assert_eq!(member.renewals(WITHIN), None);
    stage.store().put("namespaces/default");
    assert_eq!(errors(1).await, [None, None, None, None]);
    stage.store().counts = 0;
    errors(2).await;
    assert_eq!(stage.store().counts, KINDS.len(), "the prefix is not checked again");
}

#[tokio::test]
async fn an_encrypted_node_is_unreadable_and_not_absent() {
    let stage = Stage::new(0).await;
    let member = &stage.inventory.members[0];
    stage.store().put("minions/w1");
    stage.store().value = Some(b"k8s:enc:aescbc:v1:key1:".to_vec());
    let answer = member.node("w1", WITHIN).await;
    assert!(
        matches!(&answer, Err(Trouble::Unknown(UnknownCause::Unreadable(why))) if why.contains("encrypted")),
        "{answer:?}"
    );
    assert_eq!(member.node("w2", WITHIN).await, Ok(None));
}
