//! Tests the probe against an API server on loopback. The objects are abridged responses of a kubeadm cluster.

use defib_config::NodeConfig;
use defib_engine::observation::{MirrorPod, PodExit, ProbeFailure, ProbeKind, ProbeTarget};
use defib_system::clock::Clock;
use defib_transport::testing::{LOOPBACK, LoopbackServer, TestCa};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};

use super::*;
use crate::probing::ClusterObserver;
use crate::probing::tests::kubernetes_only_config;

const CERTIFICATE_EXPIRY_YEAR: i32 = 2100;

/// An observer without etcd and Talos credentials. Its first node refuses connections, and its second is the server.
struct TestCluster {
    observer: ClusterObserver,
    /// The paths of all requests for API objects.
    requests: Arc<std::sync::Mutex<Vec<String>>>,
    _server: LoopbackServer,
    _directory: tempfile::TempDir,
}

impl TestCluster {
    async fn start(respond: fn(&str) -> (u16, Value)) -> TestCluster {
        TestCluster::start_with_vip(None, respond).await
    }

    async fn start_with_vip(vip: Option<&str>, respond: fn(&str) -> (u16, Value)) -> TestCluster {
        let ca = TestCa::new();
        let directory = tempfile::tempdir().unwrap();
        let requests = Arc::new(std::sync::Mutex::new(Vec::new()));
        let log = Arc::clone(&requests);
        let server = LoopbackServer::start_tls(ca.mtls_acceptor(LOOPBACK, CERTIFICATE_EXPIRY_YEAR), move |stream| {
            // The readiness probe keeps its connection, so connections are served concurrently.
            tokio::spawn(serve_requests(BufReader::new(stream), respond, Arc::clone(&log)));
            std::future::ready(())
        })
        .await;
        let nodes = vec![NodeConfig::new("down", [127, 0, 0, 2].into()), NodeConfig::new("first", LOOPBACK)];
        let mut cluster =
            kubernetes_only_config(nodes, ca.write_client_credential(directory.path()), server.address.port());
        cluster.vip = vip.map(|vip| vip.parse::<std::net::SocketAddr>().unwrap().into());
        let observer = ClusterObserver::new(&[cluster], &[], Clock::start());
        TestCluster { observer, requests, _server: server, _directory: directory }
    }

    /// Starts the probes at once, as a one-shot check does.
    async fn probe(&self) -> ProbeOutcome {
        let apiserver = async |name: &str| {
            let target = ProbeTarget::Node("home".to_owned(), name.to_owned());
            self.observer.probe_bypassing_result_cache(&target, ProbeKind::Apiserver).await
        };
        let target = ProbeTarget::WholeCluster("home".to_owned());
        let objects = self.observer.probe_bypassing_result_cache(&target, ProbeKind::ControlPlaneObjects);
        tokio::join!(objects, apiserver("down"), apiserver("first")).0.outcome
    }

    async fn objects(&self) -> ControlPlaneObjects {
        match self.probe().await {
            ProbeOutcome::Succeeded(ProbeData::ControlPlaneObjects(objects)) => objects,
            outcome => panic!("{outcome:?}"),
        }
    }

    fn take_requests(&self) -> Vec<String> {
        std::mem::take(&mut self.requests.lock().unwrap())
    }
}

async fn serve_requests(
    mut stream: impl AsyncBufReadExt + AsyncWriteExt + Unpin,
    respond: fn(&str) -> (u16, Value),
    log: Arc<std::sync::Mutex<Vec<String>>>,
) {
    loop {
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            if !matches!(stream.read_line(&mut head).await, Ok(1..)) {
                return;
            }
        }
        let target = head.split(' ').nth(1).unwrap();
        if target.starts_with("/api") {
            log.lock().unwrap().push(target.to_owned());
        }
        let (status, body) = respond(target);
        let body = body.to_string();
        let response = format!("HTTP/1.1 {status} X\r\ncontent-length: {}\r\n\r\n{body}", body.len());
        if stream.write_all(response.as_bytes()).await.is_err() || stream.flush().await.is_err() {
            return;
        }
    }
}

/// A time shortly after 10:00 on the cluster's clock, which is years away from the test's.
fn time(minute_and_second: &str) -> String {
    format!("2019-03-01T10:{minute_and_second}Z")
}

fn lease(name: &str, holder: &str, renewed: &str) -> Value {
    let renew_time = time(&format!("{renewed}.271828"));
    let spec = json!({"holderIdentity": holder, "leaseDurationSeconds": 15, "renewTime": renew_time});
    json!({"metadata": {"name": name}, "spec": spec})
}

fn pod(component: &str, status: &Value) -> Value {
    let mut status = status.clone();
    status["name"] = component.into();
    json!({
        "metadata": {"name": format!("{component}-cp1"), "labels": {"component": component, "tier": "control-plane"}},
        "spec": {"nodeName": "cp1"},
        "status": {"containerStatuses": [status]},
    })
}

/// The Node is named cp1. Its controller manager crash-loops, and there is no scheduler lease.
fn crash_looping_cluster(target: &str) -> (u16, Value) {
    let (path, _) = target.split_once('?').unwrap_or((target, ""));
    let list = |items: &[Value]| json!({"items": items});
    let body = match path.rsplit('/').next().unwrap() {
        "readyz" => json!("ok"),
        "leases" if path.contains("kube-system") => {
            let mut identity = lease("apiserver-abc", "apiserver-abc_1f3e", "30:00");
            identity["metadata"]["labels"] = json!({"kubernetes.io/hostname": "cp1"});
            list(&[identity])
        }
        "kube-controller-manager" => lease("kube-controller-manager", "cp1_9a7b", "28:30"),
        "cp1" => lease("cp1", "cp1", "29:55"),
        "nodes" => list(&[json!({"metadata": {"name": "cp1"}, "status": {
            "addresses": [{"type": "InternalIP", "address": "127.0.0.1"}, {"type": "Hostname", "address": "cp1"}],
            "conditions": [{"type": "DiskPressure", "status": "False"}, {"type": "Ready", "status": "True"}],
        }})]),
        "pods" => {
            let exit = json!({"exitCode": 137, "reason": "OOMKilled",
                "startedAt": time("29:00"), "finishedAt": time("29:30")});
            let waiting = json!({"ready": false, "restartCount": 4, "lastState": {"terminated": exit},
                "state": {"waiting": {"reason": "CrashLoopBackOff"}}});
            let running = json!({"ready": true, "restartCount": 0, "lastState": {},
                "state": {"running": {"startedAt": time("00:00")}}});
            list(&[pod("kube-controller-manager", &waiting), pod("etcd", &running), pod("kube-vip", &running)])
        }
        "events" => list(&[
            json!({"reason": "Unhealthy", "message": "Startup probe failed", "lastTimestamp": time("01:00")}),
            json!({"reason": "Unhealthy", "message": "Liveness probe failed\u{1b}", "lastTimestamp": time("29:20")}),
            json!({"reason": "BackOff", "message": "Back-off restarting", "lastTimestamp": time("29:50")}),
            json!({"reason": "Failed", "message": "no time", "lastTimestamp": null}),
        ]),
        _ => return (404, json!({})),
    };
    (200, body)
}

#[tokio::test]
async fn reads_leases_and_pods_from_the_ready_apiserver() {
    let cluster = TestCluster::start(crash_looping_cluster).await;
    let objects = cluster.objects().await;
    let leaders = objects.leader_leases.unwrap();
    assert_eq!(leaders.controller_manager_renewal_age, Some(Duration::from_secs(90)));
    assert_eq!(leaders.scheduler_renewal_age, None);
    assert_eq!(objects.node_leases.unwrap().stale_lease_count, 0);
    assert_eq!(Vec::from_iter(objects.kubelets.keys()), ["first"], "the Node is found by its address");
    let kubelet = &objects.kubelets["first"];
    assert_eq!((kubelet.is_node_ready, kubelet.lease_age), (Some(true), Some(Duration::from_secs(5))));
    let [etcd, controller_manager] = &kubelet.mirror_pods[..] else { panic!("{kubelet:?}") };
    assert_eq!((etcd.name.as_str(), etcd.running_for.map(|time| time.as_secs())), ("etcd", Some(1_800)));
    let last_exit = PodExit {
        exit_code: 137,
        reason: "OOMKilled".to_owned(),
        age: Duration::from_micros(30_271_828),
        run_duration: Duration::from_secs(30),
    };
    let expected = MirrorPod {
        name: "kube-controller-manager".to_owned(),
        is_ready: false,
        running_for: None,
        waiting_reason: Some("CrashLoopBackOff".to_owned()),
        restart_count: 4,
        last_exit: Some(last_exit),
        last_warning: Some("Liveness probe failed".to_owned()),
    };
    assert_eq!(*controller_manager, expected);
    let is_cached = |target: &String| target.contains("resourceVersion=0");
    let (cached, uncached): (Vec<_>, Vec<_>) = cluster.take_requests().into_iter().partition(is_cached);
    assert_eq!(cached.len(), 6, "{cached:?}");
    assert!(matches!(&uncached[..], [events] if events.ends_with("%3Dkube-controller-manager-cp1")), "{uncached:?}");

    let again = cluster.objects().await;
    assert_eq!(again.kubelets["first"].mirror_pods[1].last_warning, expected.last_warning);
    assert_eq!(cluster.take_requests(), cached, "events are not read at every probe");
}

#[tokio::test]
async fn reads_the_pods_of_kube_vip_only_if_its_lease_exists() {
    let vip = Some("127.0.0.3:6443");
    let cluster = TestCluster::start_with_vip(vip, |target| match target {
        _ if target.contains("plndr-cp-lock") => (200, lease("plndr-cp-lock", "cp1", "29:58")),
        _ if target.contains("kube-vip-ds") => (200, json!({"items": []})),
        _ if target.contains("pods/kube-vip-cp1") => {
            (200, pod("kube-vip", &json!({"state": {"waiting": {"reason": "ImagePullBackOff"}}})))
        }
        _ => crash_looping_cluster(target),
    })
    .await;
    let objects = cluster.objects().await;
    let lease = objects.vip_lease.unwrap();
    assert_eq!((lease.renewal_age.as_secs(), lease.duration), (2, Some(Duration::from_secs(15))));
    let kubelet = &objects.kubelets["first"];
    assert!(kubelet.holds_vip_lease);
    assert_eq!(kubelet.kube_vip_pod.as_ref().unwrap().waiting_reason.as_deref(), Some("ImagePullBackOff"));

    let cluster = TestCluster::start_with_vip(vip, crash_looping_cluster).await;
    assert_eq!([cluster.objects().await.vip_lease, cluster.objects().await.vip_lease], [None, None]);
    let is_about_vip = |target: &&String| target.contains("plndr") || target.contains("kube-vip");
    assert_eq!(cluster.take_requests().iter().filter(is_about_vip).count(), 1);
}

#[tokio::test]
async fn samples_other_leases_only_when_those_of_the_control_plane_have_stopped() {
    let cluster = TestCluster::start(|target| {
        if target.contains("kube-node-lease/leases/cp1") {
            return (200, lease("cp1", "cp1", "28:00"));
        }
        if target.contains("kube-node-lease/leases?limit=") {
            let leases = [("cp1", "28:00"), ("w1", "28:05"), ("w2", "29:58"), ("retired", "02:00")];
            return (200, json!({"items": leases.map(|(name, renewed)| lease(name, name, renewed))}));
        }
        crash_looping_cluster(target)
    })
    .await;
    let leases = cluster.objects().await.node_leases.unwrap();
    assert_eq!(leases.lease_count_before_renewals_stopped, 3);
    assert_eq!(leases.nodes_with_stale_lease, ["w1", "first"]);
    assert!(!cluster.take_requests().iter().any(|target| target.contains("events")), "the pod status is stale");
}

#[tokio::test]
async fn denied_request_reports_nothing_and_is_not_repeated() {
    let cluster = TestCluster::start(|target| (if target == "/readyz" { 200 } else { 403 }, json!({}))).await;
    assert_eq!(cluster.objects().await, ControlPlaneObjects::default());
    assert_eq!(cluster.objects().await, ControlPlaneObjects::default());
    assert_eq!(cluster.take_requests().len(), 1);

    let without_pods =
        |target: &str| if target.contains("pods") { (403, json!({})) } else { crash_looping_cluster(target) };
    let cluster = TestCluster::start(without_pods).await;
    cluster.objects().await;
    let kubelet = &cluster.objects().await.kubelets["first"];
    assert!(kubelet.lease_age.is_some() && kubelet.mirror_pods.is_empty(), "{kubelet:?}");
    assert_eq!(cluster.take_requests().iter().filter(|target| target.contains("pods")).count(), 1);
}

#[tokio::test]
async fn apiserver_that_is_not_ready_gets_no_request() {
    let cluster =
        TestCluster::start(|target| if target == "/readyz" { (500, json!("")) } else { crash_looping_cluster(target) })
            .await;
    assert!(matches!(cluster.probe().await, ProbeOutcome::Failed(_)));
    assert_eq!(cluster.take_requests(), [""; 0]);
}

#[tokio::test]
async fn malformed_object_is_a_failure_of_the_server() {
    let cluster = TestCluster::start(|_| (200, json!({"items": [{"spec": {"renewTime": 7}}]}))).await;
    let outcome = cluster.probe().await;
    assert!(matches!(outcome, ProbeOutcome::Failed(ProbeFailure::MalformedResponse(_))), "{outcome:?}");
}

#[test]
fn only_the_kubelet_explains_a_node_that_is_not_ready() {
    let node = |name: &str, status: &str| -> api_types::Node {
        let condition = json!({"type": "Ready", "status": status, "message": "container runtime is down"});
        serde_json::from_value(json!({"metadata": {"name": name}, "status": {"conditions": [condition]}})).unwrap()
    };
    assert_eq!(node("cp1", "False").not_ready_message().as_deref(), Some("container runtime is down"));
    assert_eq!((node("cp1", "Unknown").is_ready(), node("cp1", "Unknown").not_ready_message()), (Some(false), None));
    for name in ["", "..", "a/../../secrets", "a?watch=1", "a b"] {
        assert_eq!(node(name, "True").metadata.url_safe_name(), None, "{name}");
    }
}
