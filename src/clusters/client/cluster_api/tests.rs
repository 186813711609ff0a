//! The client against a server on the loopback that repeats the answers of a real one (`tests/cluster-api`).

use std::sync::Arc;

use defib_config::KubeconfigUser;
use defib_engine::observation::MachineReplacement;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::*;
use crate::client::testing::{self, Authority, LOOPBACK, serving, written};

const WITHIN: Duration = Duration::from_secs(20);
const ELSEWHERE: [u8; 4] = [198, 51, 100, 1];

/// A saved answer, with conditions that have just changed.
fn sample(name: &str) -> String {
    let path = format!("{}/../../tests/cluster-api/{name}", env!("CARGO_MANIFEST_DIR"));
    std::fs::read_to_string(path).unwrap().replace("2026-01-01T00:00:00Z", &minutes_ago(0))
}

fn minutes_ago(minutes: u64) -> String {
    humantime::format_rfc3339_seconds(time::SystemTime::now() - Duration::from_secs(60 * minutes)).to_string()
}

/// A management cluster, its client, and the paths that were asked.
struct Stage {
    client: Management,
    asked: Arc<std::sync::Mutex<Vec<String>>>,
    _server: testing::Server,
    _folder: tempfile::TempDir,
}

impl Stage {
    /// The server closes each connection after its second answer, without saying so.
    async fn new(answer: impl Fn(&str) -> (u16, String) + Send + Sync + 'static) -> Stage {
        let (authority, folder, answer) = (Authority::new(), tempfile::tempdir().unwrap(), Arc::new(answer));
        let asked = Arc::<std::sync::Mutex<Vec<String>>>::default();
        let log = Arc::clone(&asked);
        let server = testing::Server::tls(serving(&authority.issue(LOOPBACK, 2100)), move |mut stream| {
            let (answer, log) = (Arc::clone(&answer), Arc::clone(&log));
            async move {
                for _ in 0..2 {
                    let mut head = Vec::new();
                    while !head.ends_with(b"\r\n\r\n") {
                        let Ok(byte) = stream.read_u8().await else { return };
                        head.push(byte);
                    }
                    let path = String::from_utf8(head).unwrap().split(' ').nth(1).unwrap().to_owned();
                    let (status, body) = answer(&path);
                    log.lock().unwrap().push(path);
                    let whole = format!("HTTP/1.1 {status} X\r\ncontent-length: {}\r\n\r\n{body}", body.len());
                    let _ = stream.write_all(whole.as_bytes()).await;
                    let _ = stream.flush().await;
                }
                let _ = stream.shutdown().await;
            }
        })
        .await;
        authority.credential(folder.path());
        let text = format!(
            "current-context: a\ncontexts: [{{ name: a, context: {{ cluster: c, user: u }} }}]\n\
             clusters: [{{ name: c, cluster: {{ server: \"https://{}\", certificate-authority: ca.crt }} }}]\n\
             users: [{{ name: u, user: {{ client-certificate: client.crt, client-key: client.key }} }}]\n",
            server.address
        );
        let management = KubeconfigUser { kubeconfig: written(folder.path(), "kubeconfig", &text), context: None };
        let place =
            defib_config::ClusterApiConfig { management, namespace: "default".to_owned(), name: "prod".to_owned() };
        Stage { client: Management::new(&place), asked, _server: server, _folder: folder }
    }

    /// It serves only this version, and `cluster` is the answer about the Cluster.
    async fn serving(version: &'static str, cluster: &'static str) -> Stage {
        let labels = "cluster.x-k8s.io%2Fcluster-name%3Dprod,cluster.x-k8s.io%2Fcontrol-plane";
        Stage::new(move |path| {
            match path.strip_prefix(&format!("/apis/cluster.x-k8s.io/{version}/namespaces/default/")) {
                Some("clusters/prod") => (200, sample(&format!("{version}/{cluster}.json"))),
                Some(list) if list == format!("machines?labelSelector={labels}") => {
                    (200, sample(&format!("{version}/machines.json")))
                }
                _ => (404, "404 page not found\n".to_owned()),
            }
        })
        .await
    }

    async fn marks(&self, node: &str) -> Result<ClusterApiState, Trouble> {
        self.client.marks((node, ELSEWHERE.into()), false, WITHIN).await
    }

    /// Makes the last answer this old.
    async fn age(&self, age: Duration) {
        self.client.state.lock().await.last.as_mut().unwrap().0 = time::Instant::now().checked_sub(age).unwrap();
    }

    fn requests(&self) -> usize {
        self.asked.lock().unwrap().len()
    }
}

#[tokio::test]
async fn every_mark_is_read_in_both_versions() {
    let none = ClusterApiState::default;
    let paused = |what: &str| ClusterApiState { paused: Some(what.to_owned()), ..none() };
    let replaced = |why| ClusterApiState { replacement: Some(why), ..none() };
    let (remediated, unlisted) =
        (|| ClusterApiState { remediating: true, ..none() }, || ClusterApiState { unlisted: true, ..none() });
    for version in VERSIONS {
        let stage = Stage::serving(version, "cluster").await;
        for (node, marks) in [
            ("well", none()),
            ("unhealthy", none()),
            ("paused", paused("the machine")),
            ("prod-2", paused("the machine")),
            ("remediated", remediated()),
            ("external", remediated()),
            ("asked", remediated()),
            ("deleting", replaced(MachineReplacement::Deleting)),
            ("marked", replaced(MachineReplacement::Marked)),
            ("outdated", replaced(MachineReplacement::Outdated)),
            ("updating", replaced(MachineReplacement::Updating)),
            ("worker", unlisted()),
            ("foreign", unlisted()),
        ] {
            assert_eq!(stage.marks(node).await, Ok(marks), "{version} {node}");
        }
        let at = |node| stage.client.marks((node, [192, 0, 2, 11].into()), false, WITHIN);
        assert_eq!(at("cp9").await, Ok(paused("the machine")), "by its address");
        assert_eq!(at("well").await, Ok(none()), "the name comes first");
        assert_eq!(Stage::serving(version, "paused").await.marks("well").await, Ok(paused("the cluster")));
    }
}

#[test]
fn a_remediation_counts_only_while_it_is_expected() {
    let condition = |name: &str, status: &str, reason: &str, minutes: u64| {
        let time = minutes_ago(minutes);
        serde_json::json!({ "type": name, "status": status, "reason": reason, "lastTransitionTime": time })
    };
    let is_remediated = |conditions: &[serde_json::Value], newer: &[serde_json::Value]| {
        let status = serde_json::json!({ "conditions": conditions, "v1beta2": { "conditions": newer } });
        let list = serde_json::json!({ "items": [{ "metadata": { "name": "cp1" }, "status": status }] });
        let cluster = serde_json::from_str(&sample("v1beta2/cluster.json")).unwrap();
        let machines = serde_json::from_value(list).unwrap();
        objects::marks(&cluster, &machines, ("cp1", ELSEWHERE.into()), time::SystemTime::now()).remediating
    };
    let check = |status, minutes| condition("HealthCheckSucceeded", status, "", minutes);
    for name in ["OwnerRemediated", "ExternallyRemediated"] {
        let request = |minutes| condition(name, "False", "WaitingForRemediation", minutes);
        assert!(is_remediated(&[check("False", 5), request(5)], &[]));
        assert!(!is_remediated(&[check("True", 1), request(5)], &[]), "the machine has recovered");
        assert!(!is_remediated(&[check("False", 16), request(16)], &[]), "no deletion followed");
        assert!(is_remediated(&[check("False", 1), request(600)], &[]), "it has failed again");
        assert!(is_remediated(&[check("False", 600), request(1)], &[]), "the request came late");
        let refused = condition(name, "False", "CannotBeRemediated", 1);
        assert!(!is_remediated(&[check("False", 1), request(1)], &[refused]));
    }
}

#[tokio::test]
async fn one_list_serves_all_nodes_and_an_action_gets_a_new_one() {
    let stage = Stage::serving("v1beta1", "cluster").await;
    let all = tokio::join!(stage.marks("well"), stage.marks("paused"), stage.marks("marked"));
    assert!(all.0.is_ok() && all.1.is_ok() && all.2.is_ok(), "{all:?}");
    assert_eq!(stage.requests(), 3, "one for the version that is not served");
    stage.age(SERVES).await;
    stage.marks("well").await.unwrap();
    assert_eq!(stage.requests(), 5, "the version is remembered");
    stage.age(SERVES_CLOSELY).await;
    stage.client.marks(("well", ELSEWHERE.into()), true, WITHIN).await.unwrap();
    assert_eq!(stage.requests(), 7);
}

#[tokio::test]
async fn what_is_no_answer_is_never_taken_for_a_machine_without_marks() {
    for (status, body, said) in [
        (404, String::new(), "has no Cluster prod in the namespace default"),
        (403, String::new(), "credential was refused"),
        (500, "etcdserver: request timed out".to_owned(), "status 500: etcdserver"),
        (200, "<html>".to_owned(), "unreadable answer"),
        (200, sample("v1beta2/cluster.json"), "missing field 'items'"),
        (200, " ".repeat(BODY_BYTES_MAX + 1), "too large"),
    ] {
        let stage = Stage::new(move |_| (status, body.clone())).await;
        let trouble = stage.marks("well").await.unwrap_err();
        assert!(trouble.to_string().contains(said), "{trouble}");
        let requests = stage.requests();
        assert_eq!((stage.marks("paused").await, stage.requests()), (Err(trouble), requests), "a failure is shared");
    }
}
