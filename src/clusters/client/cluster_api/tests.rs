//! Tests the Cluster API (CAPI) client against a loopback server that replays recorded responses (`tests/cluster-api`).
//! Each recorded node is named after its Machine's state: `well` is healthy, `asked` has the remediation annotation.

use std::sync::Arc;

use defib_config::KubeconfigUser;
use defib_engine::observation::MachineReplacement;
use defib_transport::testing;
use defib_transport::testing::{LOOPBACK, TestCa, tls_acceptor, write_file};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::*;

const TIMEOUT: Duration = Duration::from_secs(20);
const BYPASS_CACHE: bool = true;
const USE_CACHE: bool = false;
const UNRELATED_IP: [u8; 4] = [198, 51, 100, 1];
const CERTIFICATE_EXPIRY_YEAR: i32 = 2100;

/// Returns a recorded response whose conditions have just changed.
fn recorded_response(name: &str) -> String {
    let path = format!("{}/../../tests/cluster-api/{name}", env!("CARGO_MANIFEST_DIR"));
    std::fs::read_to_string(path).unwrap().replace("2026-01-01T00:00:00Z", &minutes_ago(0))
}

fn minutes_ago(minutes: u64) -> String {
    humantime::format_rfc3339_seconds(time::SystemTime::now() - Duration::from_secs(60 * minutes)).to_string()
}

/// A fake management cluster, its client, and the requested paths.
struct CapiFixture {
    client: ClusterApiClient,
    requested_paths: Arc<std::sync::Mutex<Vec<String>>>,
    _server: testing::LoopbackServer,
    _dir: tempfile::TempDir,
}

impl CapiFixture {
    /// The server closes each connection after its second response, without notice.
    async fn new(respond: impl Fn(&str) -> (u16, String) + Send + Sync + 'static) -> CapiFixture {
        let ca = TestCa::new();
        let dir = tempfile::tempdir().unwrap();
        let respond = Arc::new(respond);
        let requested_paths = Arc::<std::sync::Mutex<Vec<String>>>::default();
        let log = Arc::clone(&requested_paths);
        let server = testing::LoopbackServer::start_tls(
            tls_acceptor(&ca.issue_for_address(LOOPBACK, CERTIFICATE_EXPIRY_YEAR)),
            move |mut stream| {
                let respond = Arc::clone(&respond);
                let log = Arc::clone(&log);
                async move {
                    for _ in 0..2 {
                        let mut head = Vec::new();
                        while !head.ends_with(b"\r\n\r\n") {
                            let Ok(byte) = stream.read_u8().await else { return };
                            head.push(byte);
                        }
                        let path = String::from_utf8(head).unwrap().split(' ').nth(1).unwrap().to_owned();
                        let (status, body) = respond(&path);
                        log.lock().unwrap().push(path);
                        let response = format!("HTTP/1.1 {status} X\r\ncontent-length: {}\r\n\r\n{body}", body.len());
                        let _ = stream.write_all(response.as_bytes()).await;
                        let _ = stream.flush().await;
                    }
                    let _ = stream.shutdown().await;
                }
            },
        )
        .await;
        ca.write_client_credential(dir.path());
        let text = format!(
            "current-context: a\ncontexts: [{{ name: a, context: {{ cluster: c, user: u }} }}]\n\
             clusters: [{{ name: c, cluster: {{ server: \"https://{}\", certificate-authority: ca.crt }} }}]\n\
             users: [{{ name: u, user: {{ client-certificate: client.crt, client-key: client.key }} }}]\n",
            server.address
        );
        let management_cluster_user =
            KubeconfigUser { kubeconfig_file: write_file(dir.path(), "kubeconfig", &text), context: None };
        let config = defib_config::ClusterApiConfig {
            management_cluster_user,
            namespace: "default".to_owned(),
            name: "prod".to_owned(),
        };
        CapiFixture { client: ClusterApiClient::new(&config), requested_paths, _server: server, _dir: dir }
    }

    /// Serves only this version; `cluster` names the recorded Cluster response.
    async fn serving_api_version(version: &'static str, cluster: &'static str) -> CapiFixture {
        let labels = "cluster.x-k8s.io%2Fcluster-name%3Dprod,cluster.x-k8s.io%2Fcontrol-plane";
        CapiFixture::new(move |path| {
            match path.strip_prefix(&format!("/apis/cluster.x-k8s.io/{version}/namespaces/default/")) {
                Some("clusters/prod") => (200, recorded_response(&format!("{version}/{cluster}.json"))),
                Some(list) if list == format!("machines?labelSelector={labels}") => {
                    (200, recorded_response(&format!("{version}/machines.json")))
                }
                _ => (404, "404 page not found\n".to_owned()),
            }
        })
        .await
    }

    async fn machine_status(&self, node: &str) -> Result<ClusterApiState, ProbeError> {
        self.client.machine_status(node, UNRELATED_IP.into(), USE_CACHE, TIMEOUT).await
    }

    /// Sets the age of the cached response.
    async fn set_cached_response_age(&self, age: Duration) {
        self.client.state.lock().await.last_fetch.as_mut().unwrap().0 = time::Instant::now().checked_sub(age).unwrap();
    }

    fn request_count(&self) -> usize {
        self.requested_paths.lock().unwrap().len()
    }
}

#[tokio::test]
async fn parses_every_machine_status_in_both_versions() {
    let untouched = ClusterApiState::default;
    let paused = |scope: &str| ClusterApiState { paused_resource_description: Some(scope.to_owned()), ..untouched() };
    let replaced = |reason| ClusterApiState { replacement_reason: Some(reason), ..untouched() };
    let remediated = || ClusterApiState { is_remediation_requested: true, ..untouched() };
    let unlisted = || ClusterApiState { has_no_matching_machine: true, ..untouched() };
    for version in CAPI_VERSIONS {
        let fixture = CapiFixture::serving_api_version(version, "cluster").await;
        for (node, expected) in [
            ("well", untouched()),
            ("unhealthy", untouched()),
            ("paused", paused("the machine")),
            ("prod-2", paused("the machine")),
            ("remediated", remediated()),
            ("external", remediated()),
            ("asked", remediated()),
            ("deleting", replaced(MachineReplacement::Deleting)),
            ("marked", replaced(MachineReplacement::MarkedForDeletion)),
            ("outdated", replaced(MachineReplacement::Outdated)),
            ("updating", replaced(MachineReplacement::UpdatingInPlace)),
            ("worker", unlisted()),
            ("foreign", unlisted()),
        ] {
            assert_eq!(fixture.machine_status(node).await, Ok(expected), "{version} {node}");
        }
        let status_at = |node| fixture.client.machine_status(node, [192, 0, 2, 11].into(), USE_CACHE, TIMEOUT);
        assert_eq!(status_at("cp9").await, Ok(paused("the machine")), "matched by address");
        assert_eq!(status_at("well").await, Ok(untouched()), "the name takes precedence");
        assert_eq!(
            CapiFixture::serving_api_version(version, "paused").await.machine_status("well").await,
            Ok(paused("the cluster"))
        );
    }
}

#[test]
fn a_remediation_counts_only_while_it_is_expected() {
    let condition = |name: &str, status: &str, reason: &str, minutes: u64| {
        let time = minutes_ago(minutes);
        serde_json::json!({ "type": name, "status": status, "reason": reason, "lastTransitionTime": time })
    };
    let is_remediated = |conditions: &[serde_json::Value], v1beta2_conditions: &[serde_json::Value]| {
        let status = serde_json::json!({ "conditions": conditions, "v1beta2": { "conditions": v1beta2_conditions } });
        let list = serde_json::json!({ "items": [{ "metadata": { "name": "cp1" }, "status": status }] });
        let cluster = serde_json::from_str(&recorded_response("v1beta2/cluster.json")).unwrap();
        let machines = serde_json::from_value(list).unwrap();
        objects::machine_status(&cluster, &machines, "cp1", UNRELATED_IP.into(), time::SystemTime::now())
            .is_remediation_requested
    };
    let check = |status, minutes| condition("HealthCheckSucceeded", status, "", minutes);
    for name in ["OwnerRemediated", "ExternallyRemediated"] {
        let request = |minutes| condition(name, "False", "WaitingForRemediation", minutes);
        assert!(is_remediated(&[check("False", 5), request(5)], &[]));
        assert!(!is_remediated(&[check("True", 1), request(5)], &[]), "the machine has recovered");
        assert!(!is_remediated(&[check("False", 16), request(16)], &[]), "no deletion followed");
        assert!(is_remediated(&[check("False", 1), request(600)], &[]), "the machine has failed again");
        assert!(is_remediated(&[check("False", 600), request(1)], &[]), "the request came late");
        let refused = condition(name, "False", "CannotBeRemediated", 1);
        assert!(!is_remediated(&[check("False", 1), request(1)], &[refused]));
    }
}

#[tokio::test]
async fn machine_list_cached_unless_bypassed() {
    let fixture = CapiFixture::serving_api_version("v1beta1", "cluster").await;
    let results = tokio::join!(
        fixture.machine_status("well"),
        fixture.machine_status("paused"),
        fixture.machine_status("marked")
    );
    assert!(results.0.is_ok() && results.1.is_ok() && results.2.is_ok(), "{results:?}");
    assert_eq!(fixture.request_count(), 3, "includes one request for the version that is not served");
    fixture.set_cached_response_age(RESPONSE_CACHE_TTL).await;
    fixture.machine_status("well").await.unwrap();
    assert_eq!(fixture.request_count(), 5, "the version is remembered");
    fixture.set_cached_response_age(PRE_ACTION_CACHE_TTL).await;
    fixture.client.machine_status("well", UNRELATED_IP.into(), BYPASS_CACHE, TIMEOUT).await.unwrap();
    assert_eq!(fixture.request_count(), 7);
}

#[tokio::test]
async fn failed_request_is_never_an_empty_machine_status() {
    for (status, body, expected) in [
        (404, String::new(), "Cluster \"prod\" not found in namespace default"),
        (403, String::new(), "credential was rejected"),
        (500, "etcdserver: request timed out".to_owned(), "status 500 \"etcdserver"),
        (200, "<html>".to_owned(), "malformed response"),
        (200, recorded_response("v1beta2/cluster.json"), "missing field 'items'"),
        (200, " ".repeat(MAX_BODY_BYTES + 1), "too large"),
    ] {
        let fixture = CapiFixture::new(move |_| (status, body.clone())).await;
        let error = fixture.machine_status("well").await.unwrap_err();
        assert!(error.to_string().contains(expected), "{error}");
        let request_count = fixture.request_count();
        assert_eq!(
            (fixture.machine_status("paused").await, fixture.request_count()),
            (Err(error), request_count),
            "a failure is shared"
        );
    }
}
