//! Tests the probes against a simulated API server on loopback. `tests/faults` has them on real ones.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use defib_config::NodeConfig;
use defib_engine::observation::ProbeTarget;
use defib_system::clock::Clock;
use defib_transport::testing::{LOOPBACK, LoopbackServer, TestCa, tls_acceptor};
use http_body_util::{BodyExt, Full};
use hyper::body::{Bytes, Incoming};
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};

use super::*;
use crate::probing::ClusterObserver;
use crate::probing::tests::kubernetes_only_config;

#[derive(Default)]
struct Api {
    lacks_objects: bool,
    replicas: u64,
    is_controller_stuck: bool,
    is_scheduler_stuck: bool,
    rejects_pods: bool,
    rejects_updates: bool,
    is_webhook_down: bool,
    lacks_apps_api: bool,
    refuses_to_issue: bool,
    signs_with_wrong_key: bool,
    has_stale_group: bool,
    /// The claims of the tokens that it issues and accepts.
    issuer: &'static str,
    account_uid: &'static str,
    config_map: Value,
    /// Each as `METHOD PATH`, with the status of the response.
    requests: Vec<(String, u16)>,
}

impl Api {
    fn token(&self) -> String {
        let account = json!({ "serviceaccount": { "uid": self.account_uid } });
        let claims = json!({ "iss": self.issuer, "iat": 0, "exp": 3_600, "kubernetes.io": account });
        [json!({}), claims, json!(0)].map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".")
    }

    fn pods(&self) -> Value {
        let report = json!([{ "type": "PodScheduled", "reason": "Unschedulable" }]);
        let pod = json!({
            "metadata": { "namespace": "shop", "name": "web", "creationTimestamp": "2020-01-01T00:00:00Z" },
            "spec": { "schedulerName": "default-scheduler" },
            "status": { "conditions": if self.is_scheduler_stuck { json!([]) } else { report } },
        });
        let has_pod = self.replicas > 0 && !self.is_controller_stuck && !self.rejects_pods;
        json!({ "items": Vec::from_iter(has_pod.then_some(pod)) })
    }

    fn respond(&mut self, request: &hyper::http::request::Parts, body: &[u8]) -> (u16, Value) {
        let header = |name: &str| request.headers.get(name).map(|value| value.to_str().unwrap());
        let message =
            if self.is_webhook_down { "Internal error occurred: no route" } else { "denied by no-latest-tag" };
        let failure = json!({ "type": "ReplicaFailure", "message": message });
        let version = json!({ "version": "v1", "freshness": if self.has_stale_group { "Stale" } else { "Current" } });
        match request.uri.path().rsplit('/').next().unwrap() {
            "readyz" => (200, json!("ok")),
            "apis" if header("if-none-match") == Some(&self.has_stale_group.to_string()) => (304, Value::Null),
            "apis" => (200, json!({ "items": [{ "metadata": { "name": "metrics" }, "versions": [version] }] })),
            "api" if header("authorization") == Some(&format!("Bearer {}", self.token())) => (200, json!({})),
            "api" => (401, json!({})),
            "pods" => (200, self.pods()),
            _ if self.lacks_objects => (403, json!({ "message": "forbidden" })),
            "token" if self.refuses_to_issue => (403, json!({ "message": "denied" })),
            "token" if self.signs_with_wrong_key => (201, json!({ "status": { "token": self.token() + "x" } })),
            "token" => (201, json!({ "status": { "token": self.token() } })),
            _ if self.lacks_apps_api => (404, json!({ "message": "no such resource" })),
            _ if request.uri.path().contains("/configmaps/") => match (request.method.as_str(), request.uri.query()) {
                ("GET", _) => (200, self.config_map.clone()),
                _ if self.rejects_updates => (422, json!({ "message": "no params found" })),
                (_, Some("dryRun=All")) => (200, self.config_map.clone()),
                _ => {
                    let patch: Value = serde_json::from_slice(body).unwrap();
                    for (key, value) in patch["metadata"]["annotations"].as_object().unwrap() {
                        self.config_map["metadata"]["annotations"][key] = value.clone();
                    }
                    (200, json!({}))
                }
            },
            "scale" => {
                self.replicas = serde_json::from_slice::<Value>(body).unwrap()["spec"]["replicas"].as_u64().unwrap();
                (200, json!({}))
            }
            _ => {
                let status = json!({ "conditions": Vec::from_iter(self.rejects_pods.then_some(failure)) });
                (200, json!({ "spec": { "replicas": self.replicas }, "status": status }))
            }
        }
    }
}

struct TestCluster {
    observer: ClusterObserver,
    api: Arc<std::sync::Mutex<Api>>,
    _keep: (LoopbackServer, tempfile::TempDir),
}

impl TestCluster {
    async fn start(api: Api, is_daemon: bool) -> TestCluster {
        let ca = TestCa::new();
        let directory = tempfile::tempdir().unwrap();
        let api = Arc::new(std::sync::Mutex::new(api));
        let served = Arc::clone(&api);
        let service = hyper::service::service_fn(move |request: Request<Incoming>| {
            let api = Arc::clone(&served);
            async move {
                let (request, body) = request.into_parts();
                let body = body.collect().await?.to_bytes();
                let mut api = api.lock().unwrap();
                let (status, object) = api.respond(&request, &body);
                api.requests.push((format!("{} {}", request.method, request.uri.path()), status));
                let response = Response::builder().status(status).header("etag", api.has_stale_group.to_string());
                Ok::<_, hyper::Error>(response.body(Full::<Bytes>::from(object.to_string())).unwrap())
            }
        });
        let server = LoopbackServer::start_tls(tls_acceptor(&ca.issue_for_address(LOOPBACK, 2100)), move |stream| {
            let builder = hyper::server::conn::http1::Builder::new();
            tokio::spawn(builder.serve_connection(TokioIo::new(stream), service.clone()));
            std::future::ready(())
        })
        .await;
        let nodes = vec![NodeConfig::new("cp1", LOOPBACK)];
        let cluster =
            kubernetes_only_config(nodes, ca.write_client_credential(directory.path()), server.address.port());
        let observer = ClusterObserver::new(&[cluster], &[], Clock::start());
        if is_daemon {
            observer.allow_job_tests();
        }
        TestCluster { observer, api, _keep: (server, directory) }
    }

    /// Changes the server, runs the probe, and returns one line per result.
    async fn probe(&self, kind: ProbeKind, change: impl FnOnce(&mut Api)) -> Vec<String> {
        change(&mut self.api.lock().unwrap());
        let node = ProbeTarget::Node("home".to_owned(), "cp1".to_owned());
        self.observer.probe_bypassing_result_cache(&node, ProbeKind::Apiserver).await;
        let cluster = ProbeTarget::WholeCluster("home".to_owned());
        let outcome = self.observer.probe_bypassing_result_cache(&cluster, kind).await.outcome;
        let ProbeOutcome::Succeeded(ProbeData::Jobs(results)) = outcome else { panic!("{outcome:?}") };
        let describe = |result: &JobResult| match &result.outcome {
            JobOutcome::Done(_) => format!("{} done", result.job.name()),
            JobOutcome::Missed(miss) => format!("{} missed {}: {}", result.job.name(), miss.count, miss.detail),
            JobOutcome::NotSetUp => format!("{} not set up", result.job.name()),
            JobOutcome::NotTested(reason) => format!("{} not tested: {reason}", result.job.name()),
        };
        results.iter().map(describe).collect()
    }

    fn count_requests(&self, is_counted: impl Fn(&str, u16) -> bool) -> usize {
        self.api.lock().unwrap().requests.iter().filter(|(line, status)| is_counted(line, *status)).count()
    }
}

#[tokio::test]
async fn blames_the_component_that_stalls_and_always_scales_back() {
    let cluster = TestCluster::start(Api { replicas: 1, ..Api::default() }, true).await;
    let probe = |change: fn(&mut Api)| cluster.probe(ProbeKind::WorkloadJobs, change);
    assert_eq!(probe(|_| ()).await, ["writes done", "controllers done", "scheduling done"]);
    probe(|api| api.is_scheduler_stuck = true).await;
    let second_miss = "scheduling missed 2: defib's test pod got no PodScheduled condition within 1s";
    assert_eq!(probe(|_| ()).await, ["writes done", "controllers done", second_miss]);
    let first_miss = "controllers missed 1: defib's test pod was not created within 1s";
    assert_eq!(
        probe(|api| api.is_controller_stuck = true).await,
        ["writes done", first_miss, "scheduling not tested: there was no test pod"]
    );
    assert_eq!(cluster.api.lock().unwrap().replicas, 0);
}

#[tokio::test]
async fn rejected_pod_is_a_miss_only_after_one_was_admitted() {
    let cluster = TestCluster::start(Api { rejects_pods: true, ..Api::default() }, true).await;
    let probe = |change: fn(&mut Api)| cluster.probe(ProbeKind::WorkloadJobs, change);
    let reason = "the test pod is rejected (denied by no-latest-tag)";
    let untested = ["controllers", "scheduling"].map(|job| format!("{job} not tested: {reason}"));
    assert_eq!(probe(|_| ()).await, ["writes done", &untested[0], &untested[1]]);
    probe(|api| api.rejects_pods = false).await;
    assert!(probe(|api| api.rejects_pods = true).await.contains(&format!("writes missed 1: {reason}")));
}

#[tokio::test]
async fn refusal_is_a_miss_for_a_new_daemon_if_an_earlier_one_was_admitted() {
    for (kind, miss) in [(ProbeKind::WorkloadJobs, "writes missed 1"), (ProbeKind::TokenJob, "tokens missed 1")] {
        let first = TestCluster::start(Api::default(), true).await;
        first.probe(kind, |_| ()).await;
        let config_map = first.api.lock().unwrap().config_map.clone();
        let api = Api { config_map, rejects_pods: true, refuses_to_issue: true, ..Api::default() };
        let second = TestCluster::start(api, true).await;
        let has_miss = |results: Vec<String>| results.iter().any(|result| result.starts_with(miss));
        assert!(has_miss(second.probe(kind, |_| ()).await));
        let results = second.probe(kind, |api| api.config_map = json!({ "metadata": { "uid": "new" } })).await;
        assert!(!results.concat().contains("missed"), "{results:?}");
    }
}

#[tokio::test]
async fn rejected_update_is_a_miss_although_scaling_works() {
    let cluster = TestCluster::start(Api { rejects_updates: true, ..Api::default() }, true).await;
    let probe = |change: fn(&mut Api)| cluster.probe(ProbeKind::WorkloadJobs, change);
    assert!(probe(|_| ()).await[0].starts_with("writes not tested: a policy refuses updating"));
    probe(|api| api.rejects_updates = false).await;
    let miss = "writes missed 1: updating the test ConfigMap failed (status 422 \"no params found\")";
    assert_eq!(probe(|api| api.rejects_updates = true).await, [miss, "controllers done", "scheduling done"]);
}

#[tokio::test]
async fn old_token_fails_after_a_new_issuer_but_not_after_a_new_account() {
    let cluster = TestCluster::start(Api { issuer: "first", account_uid: "a", ..Api::default() }, true).await;
    let probe = |change: fn(&mut Api)| cluster.probe(ProbeKind::TokenJob, change);
    assert_eq!(probe(|_| ()).await, ["tokens done"]);
    probe(|api| api.account_uid = "b").await;
    assert_eq!(probe(|_| ()).await, ["tokens done"]);
    probe(|api| api.issuer = "second").await;
    let [miss] = &probe(|_| ()).await[..] else { panic!() };
    assert!(miss.starts_with("tokens missed 2") && miss.ends_with("issuer has changed from \"first\""), "{miss}");
    assert_eq!(probe(|api| api.issuer = "first").await, ["tokens done"]);
}

#[tokio::test]
async fn writes_nothing_outside_the_daemon_and_reads_pending_pods_instead() {
    let cluster = TestCluster::start(Api { replicas: 1, is_scheduler_stuck: true, ..Api::default() }, false).await;
    assert_eq!(cluster.probe(ProbeKind::TokenJob, |_| ()).await, [format!("tokens not tested: {NEEDS_DAEMON}")]);
    let results = cluster.probe(ProbeKind::WorkloadJobs, |_| ()).await;
    assert!(results[2].starts_with("scheduling missed 2: the scheduler has not looked at the pod shop/web"));
    assert_eq!(cluster.count_requests(|line, _| !line.starts_with("GET ")), 0);
}

#[tokio::test]
async fn denied_test_is_not_set_up_and_pauses() {
    let cluster = TestCluster::start(Api { lacks_objects: true, ..Api::default() }, true).await;
    for _ in 0..3 {
        assert_eq!(cluster.probe(ProbeKind::TokenJob, |_| ()).await, ["tokens not set up"]);
        assert_eq!(cluster.probe(ProbeKind::WorkloadJobs, |_| ()).await[0], "writes not set up");
    }
    assert_eq!(cluster.count_requests(|_, status| status == 403), 2);
    assert_eq!(cluster.count_requests(|line, _| !line.starts_with("GET ")), 0);
}

#[tokio::test]
async fn stale_group_names_its_service_until_the_document_changes() {
    let cluster = TestCluster::start(Api { has_stale_group: true, ..Api::default() }, false).await;
    cluster.probe(ProbeKind::ClientJobs, |_| ()).await;
    let miss = "apis missed 2: the APIService v1.metrics does not respond";
    assert_eq!(cluster.probe(ProbeKind::ClientJobs, |_| ()).await, ["clients done", miss]);
    assert_eq!(cluster.count_requests(|_, status| status == 304), 1);
    let results = cluster.probe(ProbeKind::ClientJobs, |api| api.has_stale_group = false).await;
    assert_eq!(results, ["clients done", "apis done"]);
}

#[tokio::test]
async fn server_errors_are_misses_from_the_start() {
    let cluster = TestCluster::start(Api { rejects_pods: true, is_webhook_down: true, ..Api::default() }, true).await;
    let miss = "writes missed 1: the test pod is rejected (Internal error occurred: no route)".to_owned();
    assert!(cluster.probe(ProbeKind::WorkloadJobs, |_| ()).await.contains(&miss));
    let results = cluster.probe(ProbeKind::WorkloadJobs, |api| api.lacks_apps_api = true).await;
    assert_eq!(results[0], "writes missed 1: reading the test ReplicaSet failed (status 404 \"no such resource\")");
}

#[tokio::test]
async fn bad_or_refused_new_tokens_are_misses_until_that_ends() {
    let cluster = TestCluster::start(Api { refuses_to_issue: true, ..Api::default() }, true).await;
    let probe = async |change: fn(&mut Api)| cluster.probe(ProbeKind::TokenJob, change).await.concat();
    assert!(probe(|_| ()).await.starts_with("tokens not tested: a policy refuses"));
    probe(|api| (api.refuses_to_issue, api.signs_with_wrong_key) = (false, true)).await;
    assert_eq!(probe(|_| ()).await, "tokens missed 2: the newest token, which cp1 issued, is rejected with status 401");
    assert!(probe(|api| api.refuses_to_issue = true).await.starts_with("tokens missed 3: the request for a new token"));
    assert_eq!(probe(|api| (api.refuses_to_issue, api.signs_with_wrong_key) = (false, false)).await, "tokens done");
    assert_eq!(probe(|_| ()).await, "tokens done");
}
